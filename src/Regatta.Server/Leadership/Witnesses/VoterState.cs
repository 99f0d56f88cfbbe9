using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.Replication;
using Kind = Regatta.Protocol.Replication.VoteRequest.Types.Kind;

namespace Regatta.Server.Leadership.Witnesses;

/// <summary>
/// The voting state machine of a witness node. A voter supports one leader site at a time by granting it a lease. As in Paxos, it also
/// promises to refuse older epochs. The state is immutable, does no I/O, and reads no clock. Names follow the model in
/// <c>tla/Witnesses.tla</c>.
/// </summary>
/// <param name="PromisedEpoch">The voter refuses requests for epochs below this one. Stored on disk.</param>
/// <param name="Witnesses">The newest witness set received in a <c>Promise</c> request. Stored on disk.</param>
internal sealed record VoterState(SiteEpoch PromisedEpoch, WitnessSet Witnesses)
{
    /// <summary>
    /// How long a witness node honours a lease that it has granted to the leader site. The leader site stops using the lease slightly
    /// earlier, so the lease is safe even if the two clocks differ in speed by up to 8%.
    /// </summary>
    public static readonly TimeSpan LeaseDuration = WitnessLease.Duration + TimeSpan.FromMilliseconds(500);

    private const string LeaseHeldReason = "it is waiting for an earlier lease to end";

    /// <summary>
    /// The lease that this voter has granted. <c>Site</c> is its holder, or null if unknown. <c>Until</c> is when it expires, measured from
    /// this node's startup.
    /// </summary>
    public (Guid? Site, TimeSpan Until) LeaseHolder { get; private init; }

    public (Guid? Site, TimeSpan Until) CandidateReservation { get; private init; }

    /// <summary>
    /// The time at which the former leader site's lease expires after a planned promotion. Until then, that site can still write to the
    /// tables that it has not yet handed over.
    /// </summary>
    private TimeSpan FormerLeaseExpiresAt { get; init; }

    /// <summary>
    /// Returns this witness node's state after a restart. The node no longer knows which site it last granted a leadership lease to, so it
    /// grants none until any such lease must have expired.
    /// </summary>
    public VoterState Restart() => new(PromisedEpoch, Witnesses) { LeaseHolder = (null, LeaseDuration) };

    /// <param name="latestEpoch">The latest epoch that the node has heard of. Requests for older epochs are refused.</param>
    /// <param name="now">The time since the node started.</param>
    /// <returns>The next state, and the reason for refusing the request. The reason is null if the request is granted.</returns>
    /// <exception cref="InvalidDataException">An id in the request is malformed.</exception>
    public (VoterState State, string? Refusal) Step(VoteRequest request, SiteEpoch latestEpoch, TimeSpan now)
    {
        (Guid site, SiteEpoch epoch) = (CommandProtoMapper.Id(request.Site), CommandProtoMapper.FromProto(request.Epoch));
        if (request.Epoch is not null && (epoch < PromisedEpoch || epoch < latestEpoch))
            return (this, "it has seen a newer promotion attempt");
        if (request.Set.IsOlderThan(Witnesses))
            return (this, "it knows a newer set of witnesses");
        return request.Kind switch
        {
            not (Kind.Reserve or Kind.Promise) => (this, null),
            _ when now < CandidateReservation.Until && CandidateReservation.Site != site => (this, "another site is being promoted"),
            Kind.Reserve => Reserve(site, now),
            _ => Promise(site, epoch, request.Set, now),
        };
    }

    private (VoterState, string?) Reserve(Guid site, TimeSpan now)
    {
        VoterState next = this with { CandidateReservation = (site, now + LeaseDuration) };
        if (IsFreeFor(site, now) && now >= FormerLeaseExpiresAt)
            return (next with { LeaseHolder = (site, now + LeaseDuration) }, null);
        return (next, LeaseHeldReason);
    }

    private (VoterState, string?) Promise(Guid site, SiteEpoch epoch, WitnessSet set, TimeSpan now)
    {
        // A site that is being promoted reserves this voter to keep rival sites out. Release the reservation once the new epoch has
        // started: from then on, rivals are refused anyway because their witness set is outdated.
        bool hasEpochBegun = CommandProtoMapper.FromProto(set.Epoch) == epoch && !set.Equals(Witnesses);
        VoterState next =
            this with { PromisedEpoch = epoch, Witnesses = set, CandidateReservation = hasEpochBegun ? default : CandidateReservation };
        if (!IsFreeFor(site, now))
            return (next, LeaseHeldReason);
        bool isHandover = epoch.Number > 0 && epoch.Site != site;
        if (isHandover)
            return (next with { LeaseHolder = (epoch.Site, now + LeaseDuration), FormerLeaseExpiresAt = LeaseHolder.Until }, null);
        return (next with { LeaseHolder = (site, now + LeaseDuration) }, null);
    }

    private bool IsFreeFor(Guid site, TimeSpan now) => now >= LeaseHolder.Until || LeaseHolder.Site == site;
}
