using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.RaftLog.Engines;
using Regatta.RaftLog.Log;
using Regatta.Transport;

namespace Regatta.Tables.Histories;

/// <summary>
/// Detects that this node's copy of a table has diverged from the Raft leader's, which can happen after an older copy of a data directory
/// was restored. Compares the applied state with the leader's after the start, with every new leader, and periodically. If they differ, the
/// node does not serve the table and acknowledges no entries until it has the leader's state. Thread-safe.
/// </summary>
/// <remarks>See docs/design/decisions/0017.</remarks>
/// <param name="leads">Returns whether this node is the Raft leader, whose copy is correct by definition.</param>
/// <param name="acknowledgedIn">Returns the last log index that this node has acknowledged in the given term.</param>
/// <param name="differs">
/// Called if this node's copy has diverged, with the leader's node id and the last log index that this node has acknowledged. Must be
/// cheap; called repeatedly, on any thread.
/// </param>
/// <param name="agrees">Called when a copy that this node has not been serving turns out to match the leader's history.</param>
/// <param name="isCompared">
/// True if this node's applied state is known to be part of a leader's history, so it may be served at once.
/// </param>
internal sealed partial class HistoryCheck(
    GroupSpec spec, GroupContext context, ITableStore store, EntryLog entries, Func<long> leaderNodeId, Func<bool> leads,
    Func<long, long> acknowledgedIn, Action<long, long> differs, Action agrees, bool isCompared) : ILeaderCheck
{
    /// <summary>The interval between divergence checks against the leader while new entries are being applied.</summary>
    private static readonly TimeSpan Interval = TimeSpan.FromSeconds(1);
    private static readonly TimeSpan AskAgain = TimeSpan.FromMilliseconds(20);

    private readonly ILogger _logger = context.Loggers.CreateLogger<HistoryCheck>();
    private readonly Lock _gate = new();
    private volatile Comparison? _last;

    // An empty group cannot have diverged from the leader, so it is served without a check.
    private volatile string? _withheld = isCompared || context.Members.IsAlone || (store.Applied.Index == 0 && entries.Last == 0)
        ? null
        : "its state on this node has not been compared with the leader's since the node started";
    private int _isAsking;
    private long _askedAt;

    /// <summary>The reason why this node must not serve the table, or null if serving is allowed.</summary>
    public string? Withheld => _withheld;

    /// <summary>Starts a divergence check against the leader in the background, if one is due.</summary>
    /// <param name="now">The current timestamp.</param>
    /// <returns>
    /// True if the applied state has not been checked against the current leader yet, so the caller must call again later.
    /// </returns>
    public bool Tick(long now)
    {
        if (context.Members.IsAlone)
            return false;
        Comparison? last = _withheld is null ? Present() : null;
        if (last?.Index == store.Applied.Index)
            return false;
        if ((last is null || context.Time.GetElapsedTime(_askedAt, now) >= Interval) && Interlocked.Exchange(ref _isAsking, 1) == 0)
        {
            _askedAt = now;
            _ = TickAsync();
        }

        return true;
    }

    /// <summary>Completes once this node's applied state is confirmed to match the current leader's history.</summary>
    /// <exception cref="OperationCanceledException">The call was cancelled before the state was confirmed.</exception>
    public async ValueTask ConfirmAsync(CancellationToken cancellationToken)
    {
        // The caller's read will see everything applied so far, so the check must cover the current applied index.
        long index = store.Applied.Index;
        while (!IsConfirmed(index))
        {
            await CompareAsync(cancellationToken).ConfigureAwait(false);
            if (!IsConfirmed(index))
                await Task.Delay(AskAgain, context.Time, cancellationToken).ConfigureAwait(false);
        }
    }

    public bool Refuses(long leader, long term)
    {
        Comparison? last = _last;
        // After nodes are restored from backups, one term can have two leaders. If our copy matched a different leader in this term,
        // discard that result, because it says nothing about this leader.
        if (last is { IsSame: true } && last.Leader != leader && last.Term == term)
            Interlocked.CompareExchange(ref _last, null, last);
        return last is { IsSame: false } && last.Leader == leader && last.Term == term && last.Connection == Connection(leader);
    }

    public void OnContradiction(long leader, long term) =>
        OnDifferent(new Comparison(leader, Connection(leader), term, store.Applied.Index, entries.Last, IsSame: false));

    /// <summary>
    /// Whether this node's copy was found to differ from the given leader's in the current term. A new term resets the answer, because its
    /// leader may share this node's history. Also works after the group has stopped.
    /// </summary>
    public bool DiffersFrom(long leader) => _last is { IsSame: false } last && last.Leader == leader && last.Term == entries.Term;

    /// <summary>
    /// Returns the result of the last divergence check, or null if the leader, the term or the connection to the leader has changed since.
    /// A leader that was restored from a backup can reuse a term, so only the new connection reveals the change.
    /// </summary>
    private Comparison? Present() =>
        _last is { } last && last.Term == entries.Term && last.Leader == leaderNodeId() && last.Connection == Connection(last.Leader)
            ? last
            : null;

    private bool IsConfirmed(long index) => Present() is { IsSame: true } last && last.Index >= Math.Min(index, last.Received);

    private object? Connection(long leader) => leader == 0 ? null : context.Members.Peer(leader)?.Connection;

    private async Task TickAsync()
    {
        try
        {
            using TimeLimit limit = new(context.Options.BarrierTimeout, context.Time, context.FailStop.Token);
            await CompareAsync(limit.Token).ConfigureAwait(false);
        }
        catch (Exception e) when (e is OperationCanceledException or TableClosedException or ObjectDisposedException)
        {
            // The check timed out or the group has stopped. After a timeout, the next tick tries again.
        }
        finally
        {
            Volatile.Write(ref _isAsking, 0);
        }
    }

    private async Task CompareAsync(CancellationToken cancellationToken)
    {
        // Read the applied state before the term, so that all applied entries were committed in that term or an earlier one.
        AppliedState applied = store.Applied;
        long term = entries.Term;
        long leader = leaderNodeId();
        object? connection = Connection(leader);
        // Remember where our log ended at the first check against this leader. Later entries come from that leader, so they need no check.
        long received = Present() is { IsSame: true } before ? before.Received : entries.Last;
        Comparison same = new(leader, connection, term, applied.Index, received, IsSame: true);
        if (leads())
        {
            OnSame(same);
            return;
        }

        if (leader == 0 || context.Members.Peer(leader) is not { } peer)
            return;
        // Request the snapshot again, in case its fetch has failed. Nothing else would: the leader of an idle table sends no entries, and
        // asking it cannot reveal a divergence that is only in the Raft logs.
        if (Present() is { IsSame: false, Connection: not null } known)
        {
            differs(known.Leader, acknowledgedIn(known.Term));
            return;
        }

        switch (await AskAsync(peer, HistoryPoint.Of(term, applied), cancellationToken).ConfigureAwait(false))
        {
            case HistoryVerdict.Same:
                OnSame(same);
                break;
            // A late answer from a former leader must not replace a divergence from the current one.
            case HistoryVerdict.Different when Present() is not { IsSame: false, Connection: not null }:
                OnDifferent(same with { IsSame = false });
                break;
        }
    }

    private async Task<HistoryVerdict> AskAsync(IPeer peer, HistoryPoint point, CancellationToken cancellationToken)
    {
        try
        {
            return HistoryPoint.DecodeVerdict(
                await peer.CallAsync(spec.GroupId, PeerMethod.Compare, point.Encode(), cancellationToken).ConfigureAwait(false));
        }
        catch (Exception e) when (e is PeerUnavailableException or PeerCallException or InvalidDataException)
        {
            return HistoryVerdict.Unknown;
        }
    }

    private void OnSame(Comparison same)
    {
        Comparison? before = _last;
        // Once we have diverged from a leader, a later match with that leader proves nothing: the tables can be equal while the Raft logs
        // still differ in entries that carry no command. Only a snapshot or a new leader clears the divergence.
        if (same.Connection is not null && Present() is { IsSame: false })
            return;
        lock (_gate)
        {
            // The Raft thread might have found a divergence since the check above.
            if (_last is { IsSame: false } last && !ReferenceEquals(last, before))
                return;
            _last = same;
            if (_withheld is null)
                return;
            _withheld = null;
        }

        agrees();
    }

    private void OnDifferent(Comparison difference)
    {
        if (!DiffersFrom(difference.Leader))
            LogDifferent(spec.Name, spec.GroupId, difference.Leader);
        lock (_gate)
        {
            _last = difference;
            _withheld = $"its state on this node differs from that of its leader, node {difference.Leader}; "
                + "the node is fetching the leader's state";
        }

        differs(difference.Leader, acknowledgedIn(difference.Term));
        // Schedule another divergence check, so that the leader's snapshot is requested again if fetching it fails.
        context.Changed(spec.GroupId);
    }

    [LoggerMessage(Level = LogLevel.Error,
        Message = "Table {Table} (group {Group}) differs from the state of its leader, node {Leader}: an older copy of a data directory "
            + "was restored on some node. This node does not serve the table until it has fetched the leader's state")]
    private partial void LogDifferent(string table, long group, long leader);

    /// <summary>
    /// The result of comparing this node's copy of the table with the Raft leader's history. It is valid only while the leader, the
    /// connection and the term stay the same.
    /// </summary>
    /// <param name="Leader">The leader's node id.</param>
    /// <param name="Connection">The connection to the leader at the time; null if this node was the leader.</param>
    /// <param name="Index">This node's applied index at the time.</param>
    /// <param name="Received">
    /// This node's last log index at its first check against this leader. Later entries came from that leader and need no check.
    /// </param>
    private sealed record Comparison(long Leader, object? Connection, long Term, long Index, long Received, bool IsSame);
}
