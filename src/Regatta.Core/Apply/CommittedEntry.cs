namespace Regatta.Core.Apply;

/// <summary>A committed Raft entry to apply to a table.</summary>
/// <param name="Payload">
/// The commands, encoded by <c>EntryWriter</c>. Empty for a new leader's no-op entry and for configuration entries.
/// </param>
/// <param name="Results">Receives the results of the entry's commands, in order; null if no caller on this node waits for them.</param>
public readonly record struct CommittedEntry(long Index, long Term, ReadOnlyMemory<byte> Payload, ICommandResults? Results);

/// <summary>
/// Collects command results while a Raft entry is applied. They must not reach the callers before the write to the store has succeeded.
/// </summary>
public interface ICommandResults
{
    /// <param name="position">Position of the command in its entry, from 0.</param>
    void Set(int position, CommandResult result);
}
