using Microsoft.Extensions.Logging;
using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.Replication;
using Regatta.Server.Catalogue;
using Kind = Regatta.Protocol.Replication.VoteRequest.Types.Kind;

namespace Regatta.Server.Sites.Witnesses;

/// <summary>
/// Renews this node's <see cref="SiteLease"/> while its site leads, and transfers the lease to the new leader site after a handover. Does
/// nothing if there are no witnesses. Thread-safe.
/// </summary>
internal sealed partial class LeaseRenewal(
    SiteLease lease, SiteLeadership leadership, TableCatalogue catalogue, Polls polls, TimeProvider time, ILogger<LeaseRenewal> logger)
{
    private volatile Poll? _poll;
    private bool _wasHeld;

    // The previous poll of the same epoch, until the current one has a result. Dropping its votes in flight would cost a round trip, which
    // on a slow link ends the lease. Counting them is as safe as learning of the new witnesses a moment later.
    private Poll? _former;

    /// <summary>
    /// The poll that keeps asking the witnesses to renew this node's permission to accept writes (its <c>SiteLease</c>). Null if no poll is
    /// running for the current epoch and witness set.
    /// </summary>
    public Poll? Poll => _poll is { } poll && leadership.Current is { Leads: true, Own: var own }
        && CommandMessages.Read(poll.Request.Epoch) == own && poll.Request.Set.Equals(lease.Witnesses) ? poll : null;

    /// <summary>
    /// Whether a witness will never renew this site's current permission to write, because it knows of a later epoch or a newer set of
    /// witnesses. This happens after an interrupted promotion, or if this site started from outdated disks.
    /// </summary>
    public bool IsOutranked => Poll is { } poll && (poll.Promised > catalogue.Epoch || (poll.NewerSet is not null && !lease.IsValid));

    /// <summary>Keeps asking the witnesses to renew the lease while this is the leader site. Runs until cancelled.</summary>
    public async Task RunAsync(CancellationToken stopping)
    {
        await WorkLoop.RunAsync((next, _) => RenewAsync(next), [leadership.Changed], time, logger, stopping);
        await ReplaceAsync(poll: null);
    }

    /// <summary>Returns warnings about the lease and the witnesses for the operator, the most urgent first.</summary>
    /// <param name="mayBeOwnFault">Whether the site's other nodes might hold the lease. A forced promotion is not advised then.</param>
    public IEnumerable<string> Warnings(bool mayBeOwnFault)
    {
        bool isUnleased = leadership.Leads && !lease.Covers(catalogue.Epoch);
        if (isUnleased && mayBeOwnFault && !lease.HasMissedWitnesses)
        {
            yield return "this node refuses writes, because it reaches no majority of the witnesses";
        }
        else if (isUnleased)
        {
            yield return "the leader site refuses writes, because " + (lease.HasMissedWitnesses
                ? SiteLease.Missed
                : "no majority of its witnesses confirms it as the leader site. If they are lost for good, and no other site leads, run "
                    + "`regatta site promote --force --without-witnesses`");
        }

        if (IsOutranked)
            yield return "a witness has seen a newer promotion attempt or list of witnesses, and no longer votes for this site: unless "
                + "another site leads, run `regatta site promote --force` here";
        // Report no problems for a poll that has only just started, because some witnesses have not had time to answer.
        if (Poll is { } poll && (poll.IsComplete || poll.Quorum is not { } held || time.GetElapsedTime(held.Since) > SiteLease.Duration))
        {
            foreach (string problem in poll.Problems())
                yield return "witness " + problem;
        }
    }

    private async Task<TimeSpan> RenewAsync(NextChange next)
    {
        next.Of(catalogue.Group);
        SiteState state = leadership.Current;
        if (!(state.Leads || (state.Role == SiteRole.HandedOver && lease.IsValid)) || lease.Witnesses is not { } set)
        {
            _wasHeld = false;
            await ReplaceAsync(poll: null);
            return Timeout.InfiniteTimeSpan;
        }

        VoteRequest request = polls.Request(Kind.Promise, set, state.Own);
        // When witnesses are first enabled, poll all promotable sites, because the set takes effect only when all of them know it.
        SiteNodeRecord[] nodes = lease.IsInForce ? polls.NodesOf(set.AllNames()) : polls.Promotable();
        if (_poll is not { } poll || !poll.Request.Equals(request) || !poll.Nodes.Select(Target).SequenceEqual(nodes.Select(Target)))
            await ReplaceAsync(poll = polls.Start(request, nodes));
        next.Of(poll.Changed);
        if (_former is { } former)
            next.Of(former.Changed);
        if (state.Leads)
            Renew(state.Own, poll);
        if (poll.Quorum is not null || poll.IsComplete)
            await EndFormerAsync();
        return NextChange.Unsignalled;

        static (string, long, string) Target(SiteNodeRecord node) => (node.Name, node.NodeId, node.Address);
    }

    private void Renew(SiteEpoch epoch, Poll poll)
    {
        bool wasHeld = lease.Covers(epoch);
        if (_wasHeld && !lease.IsValid)
            LogLost(string.Join("; ", poll.Problems()));
        if ((poll.Quorum ?? _former?.Quorum) is { } quorum)
            lease.Renew(epoch, quorum.Asked);
        _wasHeld = lease.Covers(epoch);
        if (wasHeld || !_wasHeld)
            return;
        LogGranted(epoch.Number);
        leadership.Changed.Raise();
    }

    private async ValueTask ReplaceAsync(Poll? poll)
    {
        await EndFormerAsync();
        (_former, _poll) = (_poll, poll);
        if (!Equals(_former?.Request.Epoch, poll?.Request.Epoch) || poll is null)
            await EndFormerAsync();
    }

    private ValueTask EndFormerAsync()
    {
        (Poll? former, _former) = (_former, null);
        return former?.DisposeAsync() ?? ValueTask.CompletedTask;
    }

    [LoggerMessage(LogLevel.Information, "Site lease granted by the witnesses for epoch {Epoch}")]
    private partial void LogGranted(long epoch);

    [LoggerMessage(LogLevel.Warning, "Site lease expired, so this node refuses writes: {Reasons}")]
    private partial void LogLost(string reasons);
}
