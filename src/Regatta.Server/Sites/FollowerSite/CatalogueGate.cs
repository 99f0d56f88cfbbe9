using Microsoft.Extensions.Logging;
using Regatta.Protocol.Peer;
using Regatta.Replication.Pull;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;
using Regatta.Server.Sites.Members;

namespace Regatta.Server.Sites.FollowerSite;

/// <summary>
/// Holds back the changes of all tables while this site does not follow the catalogue. The catalogue has the access rules, and new data
/// must not meet old rules. An upstream may return with another history at any time, so each new stream waits for a new verdict.
/// Thread-safe.
/// </summary>
/// <param name="status">Of this node's puller of the catalogue; null: another node pulls it.</param>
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

    // Timestamps: of the last change of the reason, and of the last call that needed a newer verdict.
    private long _closed = time.GetTimestamp();
    private long _asked = long.MinValue;

    /// <summary>The error for a command that needs new data, if only an operator can open the gate.</summary>
    public ServerError? Refusal => _last.Reason is { Length: > 0 } reason && !IsNeedless
        ? ServerError.Precondition($"{reason}; `regatta status` shows what to do")
        : null;

    private bool IsNeedless => leadership.Leads || catalogue.FollowsGoRegatta;

    /// <summary>Null: a table may take new data.</summary>
    /// <param name="answered">Timestamp of the first answer of the stream that has the data.</param>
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

    /// <summary>Runs until it is cancelled.</summary>
    public Task RunAsync(CancellationToken stopping) => WorkLoop.RunAsync(LookAsync, [leadership.Changed, _wanted], time, logger, stopping);

    /// <summary>What this node's puller says about the catalogue.</summary>
    /// <returns>Null: nothing yet.</returns>
    public CatalogueVerdict? Verdict() => status() switch
    {
        { State: PullState.Following } or { State: PullState.CatchingUp, Reason: "", LeaderSiteRevision: > 0 } => new CatalogueVerdict(),
        { State: PullState.Fenced or PullState.LeaderBehind } => new CatalogueVerdict { Hold = Stopped },
        // The upstream may return with another history, and with all data that was written since.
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

        // Most holds end within a round trip.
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

    /// <param name="Reason">Null: the site followed the catalogue.</param>
    /// <param name="Began">A timestamp from before the verdict.</param>
    private sealed record Look(string? Reason, long Began)
    {
        public bool Admits(long answered) => Reason is null && Began >= answered;
    }
}
