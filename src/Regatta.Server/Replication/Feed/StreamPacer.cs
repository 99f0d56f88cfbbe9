using System.Collections.Concurrent;
using Regatta.Protocol.Replication;
using Regatta.Server.Calls;
using Regatta.Transport;

namespace Regatta.Server.Replication.Feed;

/// <summary>
/// Sends a follower's stream no faster than its link delivers it, so that the catalogue, probes and small changes never queue up after a
/// large batch. Large batches go out in parts. They take turns, so a stream keeps at most one in memory.
/// </summary>
/// <remarks>The stream's receiving task calls <see cref="Acknowledge"/>. Only its sending task uses the other members.</remarks>
internal sealed class StreamPacer(IReplyMemoryBudget memory, TimeProvider time)
{
    private readonly ConcurrentQueue<(ulong Sequence, SentChunk Chunk)> _unacknowledged = new();

    // The subscriptions whose next batch is large. The first one has the turn.
    private readonly List<FollowerSubscription> _largeBatchQueue = [];

    private ulong _lastSequence;
    private int _bytesSinceLastSequence;

    public TransferWindow Window { get; } = new(time);

    public FollowerSubscription? CurrentLargeBatchSender => _largeBatchQueue.Count > 0 ? _largeBatchQueue[0] : null;

    public bool IsLarge(EncodedChanges batch) => batch.Commands.Length > Math.Max(Window.ChunkBytes, IReplyMemoryBudget.MaxUnreservedBytes);

    public bool IsWaiting(FollowerSubscription subscription) => _largeBatchQueue.IndexOf(subscription) > 0;

    /// <summary>Takes the turn, or queues for it. A queued subscription is woken when its turn has come.</summary>
    public bool TryTakeTurn(FollowerSubscription subscription)
    {
        if (CurrentLargeBatchSender != subscription)
            _largeBatchQueue.Add(subscription);
        return CurrentLargeBatchSender == subscription;
    }

    /// <summary>Reserves the port's memory for a batch until the turn ends.</summary>
    public bool TryReserveMemory(EncodedChanges batch) => memory.TryReserve(batch.Commands.Length);

    public void EndTurn(FollowerSubscription subscription)
    {
        if (CurrentLargeBatchSender != subscription)
            return;
        _largeBatchQueue.RemoveAt(0);
        _largeBatchQueue.RemoveAll(static waiting => waiting.IsClosed);
        memory.TrimReservation(0);
        CurrentLargeBatchSender?.Wake();
    }

    /// <summary>Counts a message that is about to be sent. Small messages share one acknowledgement.</summary>
    public void RecordSend(FollowResponse message, int bytes)
    {
        _bytesSinceLastSequence += bytes;
        if (_bytesSinceLastSequence < Window.ChunkBytes / 2)
            return;
        message.Sequence = ++_lastSequence;
        _unacknowledged.Enqueue((_lastSequence, Window.RecordSend(_bytesSinceLastSequence)));
        _bytesSinceLastSequence = 0;
    }

    public void Acknowledge(ulong sequence)
    {
        while (_unacknowledged.TryPeek(out var oldest) && oldest.Sequence <= sequence && _unacknowledged.TryDequeue(out _))
            Window.RecordDelivery(oldest.Chunk);
    }
}
