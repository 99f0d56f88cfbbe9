namespace Regatta.Core.Apply;

/// <param name="Payload">
/// The commands, encoded by <c>EntryWriter</c>. Empty for a new leader's no-op entry and for configuration entries.
/// </param>
/// <param name="Results">Receives the results of the entry's commands, in order; null if no caller on this node waits for them.</param>
public readonly record struct CommittedEntry(long Index, long Term, ReadOnlyMemory<byte> Payload, ICommandResultSink? Results);

/// <summary>
/// Collects the results of a Raft entry's commands while the entry is applied. Implementations must hold the results back from clients
/// until the entry's changes have been written to the store.
/// </summary>
public interface ICommandResultSink
{
    void SetResultAt(int position, CommandResult result);
}
