using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.Replication;
using Regatta.Server.Catalogue;
using Regatta.Server.Options;
using Regatta.Tables;

namespace Regatta.Server.Leadership.Witnesses;

/// <summary>
/// Changes the set of witnesses in two steps, like Raft's joint consensus. Between the steps, a vote needs majorities of both the old and
/// the new set. Thread-safe.
/// </summary>
/// <remarks>
/// The operator starts a change to add or remove sites. A change also starts automatically when a witness site's nodes or disks have
/// changed. Either way, this class performs the second step.
/// </remarks>
internal sealed partial class WitnessReconfiguration(
    WitnessLease lease, WitnessLeaseRenewer renewal, SiteLeadership leadership, TableCatalogue catalogue, ServerOptions options,
    TimeProvider time, WriteGate gate, ILogger<WitnessReconfiguration> logger)
{
    /// <summary>Null if no change of witnesses is in progress.</summary>
    public string? PendingReason
    {
        get
        {
            if (leadership.IsLeaderSite && lease.Witnesses is { IsChanging: true })
                return GetPendingReason(renewal.CurrentPoll) ?? "its last step";
            return null;
        }
    }

    public Task RunAsync(CancellationToken stopping) => WorkLoop.RunAsync(AdvanceAsync, [leadership.Changed], time, logger, stopping);

    /// <summary>
    /// Starts a change by writing the joint set of old and new witnesses to the catalogue. If witnesses are already configured, call this
    /// only after a quorum of them has granted this node a lease.
    /// </summary>
    /// <param name="current">
    /// The current witness set and its revision, from <see cref="WitnessLease.StoredWitnesses"/>. The write fails if the set has changed
    /// since.
    /// </param>
    public ValueTask<ProposalOutcome> BeginAsync(
        (WitnessSet Set, long ModRevision) current, IEnumerable<Witness> sites, CancellationToken cancellationToken) =>
        ProposeAsync(current, new WitnessSet { Sites = { sites }, Former = { current.Set.Sites }, IsChanging = true }, cancellationToken);

    /// <summary>Records that an operator wants no witnesses. There must be none, so this needs only one step.</summary>
    public ValueTask<ProposalOutcome> DeclineAsync((WitnessSet Set, long ModRevision) current, CancellationToken cancellationToken) =>
        ProposeAsync(current, new WitnessSet(), cancellationToken);

    /// <summary>
    /// Stamps a new witness set with the current epoch and a higher version than the present set. Versions are based on the clock, so that
    /// a site restored from older disks does not reuse a version.
    /// </summary>
    public WitnessSet WithNextVersion(WitnessSet current, WitnessSet next) => new(next)
    {
        Epoch = CommandProtoMapper.ToProto(catalogue.Epoch),
        Version = Math.Max(current.Version + 1, (ulong)time.GetUtcNow().ToUnixTimeMilliseconds()),
    };

    private async Task<TimeSpan> AdvanceAsync(ChangeWaiter next, CancellationToken stopping)
    {
        next.Register(catalogue.Group);
        // On old disks, a change would fork the catalogue from the newer copy that the operator might want to keep.
        if (!gate.HasPassedStartup || lease.Witnesses is null)
            return Timeout.InfiniteTimeSpan;
        (WitnessSet Set, long ModRevision) current = lease.StoredWitnesses;
        if (catalogue.Group.LeaderNodeId != options.RaftNodeId || renewal.CurrentPoll is not { QuorumTimestamps: not null } poll
            || !poll.Request.Set.Equals(current.Set))
            return ChangeWaiter.FallbackPollInterval;

        Witness[] observed = [.. current.Set.Sites.Select(site => poll.GetWitnessWithVoterIds(site.Name) ?? site)];
        if (current.Set.IsChanging && GetPendingReason(poll) is null)
            await ProposeAsync(current, new WitnessSet { Sites = { current.Set.Sites } }, stopping);
        else if (!current.Set.IsChanging && !observed.SequenceEqual(current.Set.Sites))
            await BeginAsync(current, observed, stopping);
        return ChangeWaiter.FallbackPollInterval;
    }

    /// <summary>Null if the joint set can now be replaced by the new set.</summary>
    private string? GetPendingReason(WitnessVotePoller? poll)
    {
        if (poll?.QuorumTimestamps is not { } quorum)
            return "a majority of the former and of the new witnesses";
        if (poll.Request.Set.Former.Count > 0)
            return time.GetElapsedTime(quorum.Since) < VoterState.LeaseDuration ? "earlier leases to end" : null;
        string[] unaware =
            [.. poll.Nodes.Select(static node => node.Name).Distinct().Where(site => !HasWitnessSet(poll.ResponsesOf(site)))];
        return unaware.Length > 0 ? $"{string.Join(", ", unaware)} to learn of the witnesses" : null;

        // At another site, it is enough that one node knows the witness set, because a promotion there starts with a read barrier on the
        // catalogue. At this site, every node must know the set, because writes use no such barrier.
        bool HasWitnessSet(VoteResponse[] site) => site is [var first, ..]
            && site.Count(node => node.CatalogueVersion == poll.Request.Set.Version)
                >= (CommandProtoMapper.Id(first.Node.Site) == leadership.SiteId ? first.SiteNodes.Count : 1);
    }

    private async ValueTask<ProposalOutcome> ProposeAsync(
        (WitnessSet Set, long ModRevision) current, WitnessSet next, CancellationToken cancellationToken)
    {
        Compare unchanged = TableCatalogue.ModRevisionEquals(CatalogueKeys.WitnessesKey.ToArray(), current.ModRevision);
        TxnOp.Put put = new(CatalogueKeys.WitnessesKey, WitnessLease.Encode(WithNextVersion(current.Set, next)), WantPrevious: false);
        ProposalOutcome outcome = await catalogue.Group.ProposeAsync(new TxnCommand([unchanged], [put], []), cancellationToken);
        string names = string.Join(", ", next.Sites.Names());
        if (outcome.Result is TxnResult { Succeeded: true })
            LogChanged(next.IsChanging ? "begun" : "completed", names);
        return outcome;
    }

    [LoggerMessage(LogLevel.Information, "Change of witnesses {Step}: [{Sites}]")]
    private partial void LogChanged(string step, string sites);
}
