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
/// <remarks>See docs/design/failover.md#a-disk-that-went-back.</remarks>
/// <param name="isLeader">Returns whether this node is the Raft leader, whose copy is correct by definition.</param>
/// <param name="getAckedIndex">Returns the last log index that this node has acknowledged in the given term.</param>
/// <param name="onDiverged">
/// Called if this node's copy has diverged, with the leader's node id and the last log index that this node has acknowledged. Must be
/// cheap; called repeatedly, on any thread.
/// </param>
/// <param name="onVerified">Called when a copy that this node has not been serving turns out to match the leader's history.</param>
/// <param name="isVerified">
/// True if this node's applied state is known to be part of a leader's history, so it may be served at once.
/// </param>
internal sealed partial class HistoryCheck(
    GroupSpec spec, GroupContext context, ITableStore store, EntryLog log, Func<long> getLeaderId, Func<bool> isLeader,
    Func<long, long> getAckedIndex, Action<long, long> onDiverged, Action onVerified, bool isVerified) : IDivergenceTracker
{
    /// <summary>The interval between divergence checks against the leader while new entries are being applied.</summary>
    private static readonly TimeSpan CheckInterval = TimeSpan.FromSeconds(1);
    private static readonly TimeSpan RetryDelay = TimeSpan.FromMilliseconds(20);

    private readonly ILogger _logger = context.Loggers.CreateLogger<HistoryCheck>();
    private readonly Lock _gate = new();
    private volatile LeaderComparison? _lastComparison;

    // An empty group cannot have diverged from the leader, so it is served without a check.
    private volatile string? _unavailableReason =
        isVerified || context.Members.IsSingleNode || IsEmpty(store, log)
            ? null
            : "its state on this node has not been compared with the leader's since the node started";
    private int _isChecking;
    private long _checkedAt;

    public string? UnavailableReason => _unavailableReason;

    private static bool IsEmpty(ITableStore store, EntryLog log) => store.Applied.Index == 0 && log.LastIndex == 0;

    /// <summary>Starts a divergence check against the leader in the background, if one is due.</summary>
    /// <param name="now">The current timestamp.</param>
    /// <returns>
    /// True if the applied state has not been checked against the current leader yet, so the caller must call again later.
    /// </returns>
    public bool StartCheckIfDue(long now)
    {
        if (context.Members.IsSingleNode)
            return false;
        LeaderComparison? last = _unavailableReason is null ? GetValidComparison() : null;
        if (last?.Index == store.Applied.Index)
            return false;
        if ((last is null || context.Time.GetElapsedTime(_checkedAt, now) >= CheckInterval)
            && Interlocked.Exchange(ref _isChecking, 1) == 0)
        {
            _checkedAt = now;
            _ = RunCheckAsync();
        }

        return true;
    }

    /// <exception cref="OperationCanceledException">The call was cancelled before the state was confirmed.</exception>
    public async ValueTask WaitForLeaderMatchAsync(CancellationToken cancellationToken)
    {
        // The caller's read will see everything applied so far, so the check must cover the current applied index.
        long index = store.Applied.Index;
        while (!IsConfirmed(index))
        {
            await CompareWithLeaderAsync(cancellationToken).ConfigureAwait(false);
            if (!IsConfirmed(index))
                await Task.Delay(RetryDelay, context.Time, cancellationToken).ConfigureAwait(false);
        }
    }

    public bool RefusesLeader(long leader, long term)
    {
        LeaderComparison? last = _lastComparison;
        // After nodes are restored from backups, one term can have two leaders. If our copy matched a different leader in this term,
        // discard that result, because it says nothing about this leader.
        if (last is { IsMatch: true } && last.LeaderNodeId != leader && last.Term == term)
            Interlocked.CompareExchange(ref _lastComparison, null, last);
        return last is { IsMatch: false } && last.LeaderNodeId == leader && last.Term == term
            && last.Connection == GetRaftLeaderConnection(leader);
    }

    public void OnDivergence(long leader, long term) =>
        OnMismatch(new LeaderComparison(leader, GetRaftLeaderConnection(leader), term, store.Applied.Index, log.LastIndex, IsMatch: false));

    /// <summary>
    /// Whether this node's copy was found to differ from the given leader's in the current term. A new term resets the answer, because its
    /// leader may share this node's history. Also works after the group has stopped.
    /// </summary>
    public bool HasDivergedFrom(long leader) =>
        _lastComparison is { IsMatch: false } last && last.LeaderNodeId == leader && last.Term == log.Term;

    /// <summary>
    /// Returns the result of the last divergence check, or null if the leader, the term or the connection to the leader has changed since.
    /// A leader that was restored from a backup can reuse a term, so only the new connection reveals the change.
    /// </summary>
    private LeaderComparison? GetValidComparison()
    {
        if (_lastComparison is { } last && last.Term == log.Term && last.LeaderNodeId == getLeaderId()
            && last.Connection == GetRaftLeaderConnection(last.LeaderNodeId))
            return last;
        return null;
    }

    private bool IsConfirmed(long index) =>
        GetValidComparison() is { IsMatch: true } last && last.Index >= Math.Min(index, last.InitialLastIndex);

    private object? GetRaftLeaderConnection(long leader) => leader == 0 ? null : context.Members.GetPeer(leader)?.Connection;

    private async Task RunCheckAsync()
    {
        try
        {
            using TimeLimit timeout = new(context.Options.ReadBarrierTimeout, context.Time, context.FailStop.FailureToken);
            await CompareWithLeaderAsync(timeout.Token).ConfigureAwait(false);
        }
        catch (Exception e) when (e is OperationCanceledException or TableClosedException or ObjectDisposedException)
        {
            // The check timed out or the group has stopped. After a timeout, the next tick tries again.
        }
        finally
        {
            Volatile.Write(ref _isChecking, 0);
        }
    }

    private async Task CompareWithLeaderAsync(CancellationToken cancellationToken)
    {
        // Read the applied state before the term, so that all applied entries were committed in that term or an earlier one.
        AppliedState applied = store.Applied;
        long term = log.Term;
        long leader = getLeaderId();
        object? connection = GetRaftLeaderConnection(leader);
        // Remember where our log ended at the first check against this leader. Later entries come from that leader, so they need no check.
        long initialLastIndex = GetValidComparison() is { IsMatch: true } previous ? previous.InitialLastIndex : log.LastIndex;
        LeaderComparison match = new(leader, connection, term, applied.Index, initialLastIndex, IsMatch: true);
        if (isLeader())
        {
            OnMatch(match);
            return;
        }

        if (leader == 0 || context.Members.GetPeer(leader) is not { } peer)
            return;
        // Request the snapshot again, in case its fetch has failed. Nothing else would: the leader of an idle table sends no entries, and
        // asking it cannot reveal a divergence that is only in the Raft logs.
        if (GetValidComparison() is { IsMatch: false, Connection: not null } mismatch)
        {
            onDiverged(mismatch.LeaderNodeId, getAckedIndex(mismatch.Term));
            return;
        }

        switch (await RequestVerdictAsync(peer, HistoryPoint.Of(term, applied), cancellationToken).ConfigureAwait(false))
        {
            case HistoryVerdict.Matches:
                OnMatch(match);
                break;
            // A late answer from a former leader must not replace a divergence from the current one.
            case HistoryVerdict.Different when GetValidComparison() is not { IsMatch: false, Connection: not null }:
                OnMismatch(match with { IsMatch = false });
                break;
        }
    }

    private async Task<HistoryVerdict> RequestVerdictAsync(IPeer peer, HistoryPoint point, CancellationToken cancellationToken)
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

    private void OnMatch(LeaderComparison match)
    {
        LeaderComparison? previous = _lastComparison;
        // Once we have diverged from a leader, a later match with that leader proves nothing: the tables can be equal while the Raft logs
        // still differ in entries that carry no command. Only a snapshot or a new leader clears the divergence.
        if (match.Connection is not null && GetValidComparison() is { IsMatch: false })
            return;
        lock (_gate)
        {
            // The Raft thread might have found a divergence since the check above.
            if (_lastComparison is { IsMatch: false } last && !ReferenceEquals(last, previous))
                return;
            _lastComparison = match;
            if (_unavailableReason is null)
                return;
            _unavailableReason = null;
        }

        onVerified();
    }

    private void OnMismatch(LeaderComparison mismatch)
    {
        if (!HasDivergedFrom(mismatch.LeaderNodeId))
            LogDifferent(spec.Name, spec.GroupId, mismatch.LeaderNodeId);
        lock (_gate)
        {
            _lastComparison = mismatch;
            _unavailableReason = $"its state on this node differs from that of its leader, node {mismatch.LeaderNodeId}; "
                + "the node is fetching the leader's state";
        }

        onDiverged(mismatch.LeaderNodeId, getAckedIndex(mismatch.Term));
        // Schedule another divergence check, so that the leader's snapshot is requested again if fetching it fails.
        context.OnCommitOrMemberChange(spec.GroupId);
    }

    [LoggerMessage(Level = LogLevel.Error,
        Message = "Table {Table} (group {Group}) differs from the state of its leader, node {Leader}: an older copy of a data directory "
            + "was restored on some node. This node does not serve the table until it has fetched the leader's state")]
    private partial void LogDifferent(string table, long group, long leader);

    /// <summary>Valid only while the leader, the connection and the term stay the same.</summary>
    /// <param name="Connection">The connection to the leader at the time; null if this node was the leader.</param>
    /// <param name="Index">This node's applied index at the time.</param>
    /// <param name="InitialLastIndex">
    /// This node's last log index at its first check against this leader. Later entries came from that leader and need no check.
    /// </param>
    private sealed record LeaderComparison(
        long LeaderNodeId, object? Connection, long Term, long Index, long InitialLastIndex, bool IsMatch);
}
