namespace Regatta.RaftLog.Log;

/// <param name="record">The encoded entry. See <see cref="LogRecord"/>.</param>
/// <param name="proposal">The link to the callers that wait for the entry; null if none wait on this node.</param>
internal readonly struct StoredEntry(byte[] record, Task syncTask, ProposedEntry? proposal)
{
    public byte[] Record => record;

    public Task SyncTask => syncTask;

    public ProposedEntry? Proposal => proposal;

    public long Term => LogRecord.ReadTerm(record);

    public bool IsConfiguration => LogRecord.IsConfiguration(record);

    public ReadOnlyMemory<byte> Payload => LogRecord.GetPayload(record);
}
