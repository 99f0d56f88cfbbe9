using Regatta.Core;

namespace Regatta.Tables.Proposals;

/// <summary>
/// The writes of one table that wait for a log entry, oldest first. One exception keeps a client's flood from delaying other clients: a
/// client's small write may overtake clients' large writes. Not thread-safe: guarded by the lock of its <see cref="ProposalBatcher"/>.
/// </summary>
/// <remarks>
/// Writes that wait together are concurrent, so clients cannot rely on their order. The server's own commands can, so they neither overtake
/// nor are overtaken. Only a checkpoint of leases goes before everything, because renewals wait for it.
/// </remarks>
internal sealed class ProposalQueue
{
    private const int MaxSmallWriteBytes = 8 << 10;

    private readonly Queue<(long Sequence, Proposal Proposal)> _largeWrites = new();
    private readonly Queue<(long Sequence, Proposal Proposal)> _others = new();
    private readonly Queue<Proposal> _checkpoints = new();
    private long _lastSequence;

    /// <summary>Includes cancelled proposals that have not been removed yet.</summary>
    public int Count => _largeWrites.Count + _others.Count + _checkpoints.Count;

    /// <inheritdoc cref="Count"/>
    public long Bytes { get; private set; }

    public static bool IsSmallWrite(Proposal proposal) => proposal.EncodedBytes <= MaxSmallWriteBytes && IsFromClient(proposal);

    /// <summary>A table proposes one checkpoint at a time, so they cannot starve other writes.</summary>
    public static bool IsCheckpoint(Proposal proposal) => proposal.Command is CheckpointLeasesCommand;

    public void Enqueue(Proposal proposal)
    {
        Bytes += proposal.EncodedBytes;
        if (IsCheckpoint(proposal))
        {
            _checkpoints.Enqueue(proposal);
            return;
        }

        bool isLargeWrite = proposal.EncodedBytes > MaxSmallWriteBytes && IsFromClient(proposal);
        (isLargeWrite ? _largeWrites : _others).Enqueue((++_lastSequence, proposal));
    }

    /// <summary>Returns a checkpoint, or else the oldest proposal that is not cancelled. Null if there is none.</summary>
    public Proposal? PeekOldest()
    {
        RemoveCancelledHeads();
        if (_checkpoints.Count > 0)
            return _checkpoints.Peek();
        if (_largeWrites.Count == 0)
            return _others.Count == 0 ? null : _others.Peek().Proposal;
        bool isOtherOlder = _others.Count > 0 && _others.Peek().Sequence < _largeWrites.Peek().Sequence;
        return (isOtherOlder ? _others : _largeWrites).Peek().Proposal;
    }

    /// <summary>Returns the next small write if large ones wait beside it, and it may go first. Otherwise returns null.</summary>
    public Proposal? PeekOvertaking()
    {
        RemoveCancelledHeads();
        if (_largeWrites.Count == 0 || _others.Count == 0)
            return null;
        Proposal next = _others.Peek().Proposal;
        return IsSmallWrite(next) ? next : null;
    }

    /// <summary>Removes the proposal that was just peeked.</summary>
    public void Dequeue(Proposal proposal)
    {
        if (IsCheckpoint(proposal))
        {
            Bytes -= _checkpoints.Dequeue().EncodedBytes;
            return;
        }

        bool isLargeWrite = _largeWrites.Count > 0 && _largeWrites.Peek().Proposal == proposal;
        Bytes -= (isLargeWrite ? _largeWrites : _others).Dequeue().Proposal.EncodedBytes;
    }

    /// <summary>Empties the queue, and returns the proposals that are not cancelled, oldest first.</summary>
    public List<Proposal> TakeAll()
    {
        List<Proposal> proposals = [];
        while (PeekOldest() is { } proposal)
        {
            Dequeue(proposal);
            proposals.Add(proposal);
        }

        return proposals;
    }

    /// <summary>Keeps the queue from growing while the log is stalled.</summary>
    public void RemoveCancelled() => TakeAll().ForEach(Enqueue);

    private static bool IsFromClient(Proposal proposal) =>
        proposal.Command is (PutCommand or DeleteRangeCommand or TxnCommand) and { Origin: not null };

    private void RemoveCancelledHeads()
    {
        while (_checkpoints.Count > 0 && _checkpoints.Peek().Stage != ProposalStage.Waiting)
            Bytes -= _checkpoints.Dequeue().EncodedBytes;
        while (_largeWrites.Count > 0 && _largeWrites.Peek().Proposal.Stage != ProposalStage.Waiting)
            Bytes -= _largeWrites.Dequeue().Proposal.EncodedBytes;
        while (_others.Count > 0 && _others.Peek().Proposal.Stage != ProposalStage.Waiting)
            Bytes -= _others.Dequeue().Proposal.EncodedBytes;
    }
}
