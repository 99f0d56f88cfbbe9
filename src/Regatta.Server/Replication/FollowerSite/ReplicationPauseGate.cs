using Microsoft.Extensions.Logging;
using Regatta.Protocol.Peer;
using Regatta.Replication.Pull;
using Regatta.Server.Catalogue;
using Regatta.Server.Leadership;
using Regatta.Server.Options;
using Regatta.Server.Peers;

namespace Regatta.Server.Replication.FollowerSite;

/// <summary>
/// Pauses the replication of all tables while the catalogue is not being replicated. The catalogue holds the access rules, and new data
/// must not be served under outdated rules. Thread-safe.
/// </summary>
/// <remarks>
/// Each new stream waits until the catalogue has been checked again, because the upstream site might have a different history after a
/// reconnect.
/// </remarks>
/// <param name="getStatus">Returns the catalogue's replication status on this node, or null if another node pulls the catalogue.</param>
internal sealed class ReplicationPauseGate(
    Func<PullStatus?> getStatus, TableCatalogue catalogue, SiteLeadership leadership, PeerRpcClient rpc, ServerOptions options,
    TimeProvider time, ILogger<ReplicationPauseGate> logger)
{
    private const string PausedMessage = "replication is paused until this site can replicate the catalogue, which holds the access rules";

    private static readonly TimeSpan PollInterval = TimeSpan.FromSeconds(1);
    private static readonly TimeSpan MinPollInterval = TimeSpan.FromMilliseconds(10);

    private readonly WakeAllSignal _changed = new();
    private readonly WakeAllSignal _checkRequested = new();

    private volatile CataloguePullCheck _lastCheck = new(PauseReason: "", time.GetTimestamp());

    // The backoff between checks of the catalogue starts from the later of these timestamps. _reasonChangedAt is when the reason for
    // pausing replication last changed. _checkRequestedAt is when a waiting table last requested a check.
    private long _reasonChangedAt = time.GetTimestamp();
    private long _checkRequestedAt = long.MinValue;

    /// <summary>
    /// The error for commands that depend on replication. Null unless replication is paused for a reason that an operator must fix.
    /// </summary>
    public ServerError? PauseError
    {
        get
        {
            if (_lastCheck.PauseReason is { Length: > 0 } reason && !IsBypassed)
                return ServerError.FailedPrecondition($"{reason}; `regatta status` shows what to do");
            return null;
        }
    }

    private bool IsBypassed => leadership.IsLeaderSite || !catalogue.UpstreamKind.HasCatalogue;

    /// <summary>Returns the reason why a table must wait before applying replicated data, or null if it can proceed.</summary>
    /// <param name="firstResponseAt">
    /// The timestamp of the first response on the table's replication stream. The table waits until the catalogue is confirmed to be
    /// replicating at or after this time.
    /// </param>
    public PullPause? GetPause(long firstResponseAt)
    {
        if (_lastCheck.AllowsStream(firstResponseAt))
            return null;
        (Task changed, CataloguePullCheck last) = (_changed.Next, _lastCheck);
        if (last.AllowsStream(firstResponseAt) || IsBypassed)
            return null;
        if (last.PauseReason is null)
        {
            Volatile.Write(ref _checkRequestedAt, time.GetTimestamp());
            _checkRequested.Raise();
        }

        return new PullPause(last.PauseReason ?? "", changed);
    }

    public Task RunAsync(CancellationToken stopping) =>
        WorkLoop.RunAsync(CheckAsync, [leadership.Changed, _checkRequested], time, logger, stopping);

    /// <returns>Null if this node cannot tell yet, or if another node pulls the catalogue.</returns>
    public CatalogueVerdict? GetPauseVerdict() => getStatus() switch
    {
        { State: PullState.Following } or { State: PullState.CatchingUp, Reason: "", LeaderSiteRevision: > 0 } => new CatalogueVerdict(),
        { State: PullState.Fenced or PullState.LeaderBehind } => new CatalogueVerdict { Hold = PausedMessage },
        // Pause while the catalogue's stream is interrupted. The upstream might come back with a different history, and send data whose
        // access rules this site lacks. The empty reason means that the pause is not reported as an error.
        { State: PullState.Snapshot or PullState.Refused or PullState.LeaderUnreachable } => new CatalogueVerdict { Hold = "" },
        _ => null,
    };

    private async Task<TimeSpan> CheckAsync(CancellationToken stopping)
    {
        long startedAt = time.GetTimestamp();
        if (IsBypassed)
        {
            Publish(new CataloguePullCheck(PauseReason: null, startedAt));
            return leadership.IsLeaderSite ? Timeout.InfiniteTimeSpan : PollInterval;
        }

        long puller = catalogue.Group.LeaderNodeId;
        CatalogueVerdict? verdict;
        if (puller == 0 || puller == options.RaftNodeId)
            verdict = GetPauseVerdict();
        else
            verdict = (await rpc.TryCallAsync(puller, new NodeRequest { Catalogue = new() }, PollInterval, stopping))?.Catalogue;
        if (verdict is not null)
            Publish(new CataloguePullCheck(verdict.HasHold ? verdict.Hold : null, startedAt));

        // While replication is paused, check the catalogue more often. Most pauses end within a round trip, so start with a short interval
        // and then back off.
        long requestedAt = Volatile.Read(ref _checkRequestedAt);
        TimeSpan waited = time.GetElapsedTime(Math.Max(_reasonChangedAt, requestedAt));
        if (_lastCheck.AllowsStream(requestedAt))
            return PollInterval;
        return TimeSpan.FromTicks(Math.Clamp(waited.Ticks / 8, MinPollInterval.Ticks, PollInterval.Ticks / 4));
    }

    private void Publish(CataloguePullCheck result)
    {
        bool hasChanged = result.PauseReason != _lastCheck.PauseReason;
        (_lastCheck, _reasonChangedAt) = (result, hasChanged ? result.StartedAt : _reasonChangedAt);
        if (hasChanged || result.PauseReason is null)
            _changed.Raise();
    }

    /// <param name="PauseReason">Why the replication of tables must pause, or null if it can continue.</param>
    private sealed record CataloguePullCheck(string? PauseReason, long StartedAt)
    {
        public bool AllowsStream(long firstResponseAt) => PauseReason is null && StartedAt >= firstResponseAt;
    }
}
