using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.Replication;
using Regatta.Server.Catalogue;
using Kind = Regatta.Protocol.Replication.VoteRequest.Types.Kind;

namespace Regatta.Server.Leadership.Witnesses;

/// <summary>
/// Renews this node's <see cref="WitnessLease"/> while its site leads, and transfers the lease to the new leader site after a handover.
/// Does nothing if there are no witnesses. Thread-safe.
/// </summary>
internal sealed partial class WitnessLeaseRenewer(
    WitnessLease lease, SiteLeadership leadership, TableCatalogue catalogue, WitnessPollFactory polls, TimeProvider time,
    ILogger<WitnessLeaseRenewer> logger)
{
    private volatile WitnessVotePoller? _poll;
    private bool _hadLease;

    // The previous poll of the same epoch, until the current one has a result. Dropping its votes in flight would cost a round trip, which
    // on a slow link ends the lease. Counting them is as safe as learning of the new witnesses a moment later.
    private WitnessVotePoller? _previousPoll;

    /// <summary>The polls whose votes count for the lease. Not thread-safe.</summary>
    public (WitnessVotePoller? Latest, WitnessVotePoller? Previous) Polls => (_poll, _previousPoll);

    /// <summary>Null if no poll is running for the current epoch and witness set.</summary>
    public WitnessVotePoller? CurrentPoll
    {
        get
        {
            if (_poll is { } poll && leadership.Current is { IsLeaderSite: true, AppliedEpoch: var epoch }
                && CommandProtoMapper.FromProto(poll.Request.Epoch) == epoch && poll.Request.Set.Equals(lease.Witnesses))
                return poll;
            return null;
        }
    }

    /// <summary>
    /// Whether a witness will never renew this site's current permission to write, because it knows of a later epoch or a newer set of
    /// witnesses. This happens after an interrupted promotion, or if this site started from outdated disks.
    /// </summary>
    public bool IsSuperseded =>
        CurrentPoll is { } poll && (poll.PromisedEpoch > catalogue.Epoch || (poll.NewerWitnessSet is not null && !lease.IsValid));

    public async Task RunAsync(CancellationToken stopping)
    {
        await WorkLoop.RunAsync((next, _) => RenewAsync(next), [leadership.Changed], time, logger, stopping);
        await ReplacePollAsync(poll: null);
    }

    /// <summary>Returns warnings about the lease and the witnesses for the operator, the most urgent first.</summary>
    /// <param name="mayBeLocalFault">Whether the site's other nodes might hold the lease. A forced promotion is not advised then.</param>
    public IEnumerable<string> GetWarnings(bool mayBeLocalFault)
    {
        bool lacksLease = leadership.IsLeaderSite && !lease.IsValidFor(catalogue.Epoch);
        if (lacksLease && mayBeLocalFault && !lease.HasMissedWitnessConfig)
        {
            yield return "this node refuses writes, because it reaches no majority of the witnesses";
        }
        else if (lacksLease && !lease.HasMissedWitnessConfig && CurrentPoll is { HasLostMajority: true })
        {
            yield return $"the leader site refuses writes, because {WitnessVotePoller.LostMajorityMessage}";
        }
        else if (lacksLease)
        {
            yield return "the leader site refuses writes, because " + (lease.HasMissedWitnessConfig
                ? WitnessLease.MissedWitnessSetupMessage
                : "no majority of its witnesses confirms it as the leader site. If they are lost for good, and no other site leads, run "
                    + "`regatta site promote --force --without-witnesses`");
        }

        if (IsSuperseded)
            yield return "a witness has seen a newer promotion attempt or list of witnesses, and no longer votes for this site: unless "
                + "another site leads, run `regatta site promote --force` here";
        // Report no problems for a poll that has only just started, because some witnesses have not had time to answer.
        if (CurrentPoll is { } poll && (poll.HasEveryNodeRepliedOrFailed || poll.QuorumTimestamps is not { } quorum
            || time.GetElapsedTime(quorum.Since) > WitnessLease.Duration))
        {
            foreach (string problem in poll.Problems())
                yield return "witness " + problem;
        }
    }

    private async Task<TimeSpan> RenewAsync(ChangeWaiter next)
    {
        next.Register(catalogue.Group);
        SiteState state = leadership.Current;
        if (!(state.IsLeaderSite || (state.Role == SiteRole.HandedOver && lease.IsValid)) || lease.Witnesses is not { } set)
        {
            _hadLease = false;
            await ReplacePollAsync(poll: null);
            return Timeout.InfiniteTimeSpan;
        }

        VoteRequest request = polls.CreateRequest(Kind.Promise, set, state.AppliedEpoch);
        // When witnesses are first enabled, poll all promotable sites, because the set takes effect only when all of them know it.
        SiteNodeRecord[] nodes = lease.IsEnforced ? polls.PromotableNodesOf(set.AllNames()) : polls.PromotableNodes();
        if (_poll is not { } poll || !poll.Request.Equals(request) || !poll.Nodes.Select(Target).SequenceEqual(nodes.Select(Target)))
            await ReplacePollAsync(poll = polls.Start(request, nodes));
        next.Register(poll.Changed);
        if (_previousPoll is { } previous)
            next.Register(previous.Changed);
        if (state.IsLeaderSite)
            Renew(state.AppliedEpoch, poll);
        if (poll.QuorumTimestamps is not null || poll.HasEveryNodeRepliedOrFailed)
            await StopPreviousPollAsync();
        return ChangeWaiter.FallbackPollInterval;

        static (string, long, string) Target(SiteNodeRecord node) => (node.Name, node.NodeId, node.Address);
    }

    private void Renew(SiteEpoch epoch, WitnessVotePoller poll)
    {
        bool hadLease = lease.IsValidFor(epoch);
        if (_hadLease && !lease.IsValid)
            LogLost(string.Join("; ", poll.Problems()));
        if ((poll.QuorumTimestamps ?? _previousPoll?.QuorumTimestamps) is { } quorum)
            lease.Renew(epoch, quorum.RequestedAt);
        _hadLease = lease.IsValidFor(epoch);
        if (hadLease || !_hadLease)
            return;
        LogGranted(epoch.Number);
        leadership.Changed.Raise();
    }

    private async ValueTask ReplacePollAsync(WitnessVotePoller? poll)
    {
        await StopPreviousPollAsync();
        (_previousPoll, _poll) = (_poll, poll);
        if (!Equals(_previousPoll?.Request.Epoch, poll?.Request.Epoch) || poll is null)
            await StopPreviousPollAsync();
    }

    private ValueTask StopPreviousPollAsync()
    {
        (WitnessVotePoller? previous, _previousPoll) = (_previousPoll, null);
        return previous?.DisposeAsync() ?? ValueTask.CompletedTask;
    }

    [LoggerMessage(LogLevel.Information, "Site lease granted by the witnesses for epoch {Epoch}")]
    private partial void LogGranted(long epoch);

    [LoggerMessage(LogLevel.Warning, "Site lease expired, so this node refuses writes: {Reasons}")]
    private partial void LogLost(string reasons);
}
