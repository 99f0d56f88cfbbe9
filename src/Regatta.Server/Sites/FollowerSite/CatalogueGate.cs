using Microsoft.Extensions.Logging;
using Regatta.Protocol.Peer;
using Regatta.Replication.Pull;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;
using Regatta.Server.Sites.Members;

namespace Regatta.Server.Sites.FollowerSite;

/// <summary>
/// Holds back the changes of all tables while this site does not follow the catalogue. The catalogue has the access rules, and new data
/// must not meet old rules. A node that starts holds them back until it knows. Thread-safe.
/// </summary>
/// <param name="status">Of this node's puller of the catalogue; null: another node pulls it.</param>
internal sealed class CatalogueGate(
    Func<PullStatus?> status, TableCatalogue catalogue, SiteLeadership leadership, SiteRpc rpc, ServerOptions options, TimeProvider time,
    ILogger<CatalogueGate> logger)
{
    private const string Stopped = "this site takes no new data while it cannot follow the catalogue, which has the access rules";

    private static readonly TimeSpan Interval = TimeSpan.FromSeconds(1);
    private static readonly TimeSpan ShortestInterval = TimeSpan.FromMilliseconds(10);

    private readonly Signal _changed = new();

    // Null: the gate is open.
    private volatile string? _reason = "";
    private long _closed = time.GetTimestamp();

    /// <summary>Null: tables may take new data.</summary>
    public PullHold? Hold() => _reason is not null && _changed.Next is var changed && _reason is { } reason && !leadership.Leads
        ? new PullHold(reason, changed)
        : null;

    /// <summary>Runs until it is cancelled.</summary>
    public Task RunAsync(CancellationToken stopping) => WorkLoop.RunAsync(LookAsync, [leadership.Changed], time, logger, stopping);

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
        if (leadership.Leads || catalogue.FollowsGoRegatta)
        {
            Become(reason: null);
            return leadership.Leads ? Timeout.InfiniteTimeSpan : Interval;
        }

        long puller = catalogue.Group.LeaderNodeId;
        CatalogueVerdict? verdict = puller == 0 || puller == options.RaftNodeId
            ? Verdict()
            : (await rpc.TryAskAsync(puller, new NodeRequest { Catalogue = new() }, Interval, stopping))?.Catalogue;
        if (verdict is not null)
            Become(verdict.HasHold ? verdict.Hold : null);

        // Most holds end within a round trip.
        return _reason is null
            ? Interval
            : TimeSpan.FromTicks(Math.Clamp(time.GetElapsedTime(_closed).Ticks / 8, ShortestInterval.Ticks, Interval.Ticks / 4));
    }

    private void Become(string? reason)
    {
        if (reason == _reason)
            return;
        (_reason, _closed) = (reason, time.GetTimestamp());
        _changed.Raise();
    }
}
