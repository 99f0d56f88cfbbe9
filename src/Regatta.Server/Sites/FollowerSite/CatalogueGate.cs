using Microsoft.Extensions.Logging;
using Regatta.Protocol.Peer;
using Regatta.Replication.Pull;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;
using Regatta.Server.Sites.Members;

namespace Regatta.Server.Sites.FollowerSite;

/// <summary>
/// Pauses the replication of all tables while the catalogue is not being replicated. The catalogue holds the access rules, and new data
/// must not be served under outdated rules. Thread-safe.
/// </summary>
/// <remarks>
/// Each new stream waits until the catalogue has been checked again, because the upstream site might have a different history after a
/// reconnect.
/// </remarks>
/// <param name="status">Returns the catalogue's replication status on this node, or null if another node pulls the catalogue.</param>
internal sealed class CatalogueGate(
    Func<PullStatus?> status, TableCatalogue catalogue, SiteLeadership leadership, SiteRpc rpc, ServerOptions options, TimeProvider time,
    ILogger<CatalogueGate> logger)
{
    private const string Stopped = "replication is paused until this site can replicate the catalogue, which holds the access rules";

    private static readonly TimeSpan Interval = TimeSpan.FromSeconds(1);
    private static readonly TimeSpan ShortestInterval = TimeSpan.FromMilliseconds(10);

    private readonly Signal _changed = new();
    private readonly Signal _wanted = new();

    private volatile Look _last = new(Reason: "", time.GetTimestamp());

    // The backoff between checks of the catalogue starts from the later of these timestamps. _closed is when the reason for pausing
    // replication last changed. _asked is when a waiting table last requested a check.
    private long _closed = time.GetTimestamp();
    private long _asked = long.MinValue;

    /// <summary>
    /// The error for commands that depend on replication. Null unless replication is paused for a reason that an operator must fix.
    /// </summary>
    public ServerError? Refusal => _last.Reason is { Length: > 0 } reason && !IsNeedless
        ? ServerError.Precondition($"{reason}; `regatta status` shows what to do")
        : null;

    private bool IsNeedless => leadership.Leads || catalogue.FollowsGoRegatta;

    /// <summary>Returns the reason why a table must wait before applying replicated data, or null if it can proceed.</summary>
    /// <param name="answered">
    /// The timestamp of the first response on the table's replication stream. The table waits until the catalogue is confirmed to be
    /// replicating at or after this time.
    /// </param>
    public PullHold? Hold(long answered)
    {
        if (_last.Admits(answered))
            return null;
        (Task changed, Look last) = (_changed.Next, _last);
        if (last.Admits(answered) || IsNeedless)
            return null;
        if (last.Reason is null)
        {
            Volatile.Write(ref _asked, time.GetTimestamp());
            _wanted.Raise();
        }

        return new PullHold(last.Reason ?? "", changed);
    }

    /// <summary>
    /// Keeps checking whether the catalogue is being replicated, and pauses or resumes the other tables accordingly. Runs until cancelled.
    /// </summary>
    public Task RunAsync(CancellationToken stopping) => WorkLoop.RunAsync(LookAsync, [leadership.Changed, _wanted], time, logger, stopping);

    /// <summary>Decides whether all tables must pause their replication because the catalogue is not being replicated.</summary>
    /// <returns>Null if this node cannot tell yet, or if another node pulls the catalogue.</returns>
    public CatalogueVerdict? Verdict() => status() switch
    {
        { State: PullState.Following } or { State: PullState.CatchingUp, Reason: "", LeaderSiteRevision: > 0 } => new CatalogueVerdict(),
        { State: PullState.Fenced or PullState.LeaderBehind } => new CatalogueVerdict { Hold = Stopped },
        // Pause while the catalogue's stream is interrupted. The upstream might come back with a different history, and send data whose
        // access rules this site lacks. The empty reason means that the pause is not reported as an error.
        { State: PullState.Snapshot or PullState.Refused or PullState.LeaderUnreachable } => new CatalogueVerdict { Hold = "" },
        _ => null,
    };

    private async Task<TimeSpan> LookAsync(CancellationToken stopping)
    {
        long began = time.GetTimestamp();
        if (IsNeedless)
        {
            Become(new Look(Reason: null, began));
            return leadership.Leads ? Timeout.InfiniteTimeSpan : Interval;
        }

        long puller = catalogue.Group.LeaderNodeId;
        CatalogueVerdict? verdict = puller == 0 || puller == options.RaftNodeId
            ? Verdict()
            : (await rpc.TryAskAsync(puller, new NodeRequest { Catalogue = new() }, Interval, stopping))?.Catalogue;
        if (verdict is not null)
            Become(new Look(verdict.HasHold ? verdict.Hold : null, began));

        // While replication is paused, check the catalogue more often. Most pauses end within a round trip, so start with a short interval
        // and then back off.
        long asked = Volatile.Read(ref _asked);
        TimeSpan waited = time.GetElapsedTime(Math.Max(_closed, asked));
        return _last.Admits(asked)
            ? Interval
            : TimeSpan.FromTicks(Math.Clamp(waited.Ticks / 8, ShortestInterval.Ticks, Interval.Ticks / 4));
    }

    private void Become(Look look)
    {
        bool differs = look.Reason != _last.Reason;
        (_last, _closed) = (look, differs ? look.Began : _closed);
        if (differs || look.Reason is null)
            _changed.Raise();
    }

    /// <summary>The result of checking whether the catalogue is being replicated.</summary>
    /// <param name="Reason">Why the replication of tables must pause, or null if it can continue.</param>
    /// <param name="Began">The timestamp at which the check started.</param>
    private sealed record Look(string? Reason, long Began)
    {
        public bool Admits(long answered) => Reason is null && Began >= answered;
    }
}
