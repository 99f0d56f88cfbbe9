using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.Replication;
using Kind = Regatta.Protocol.Replication.VoteRequest.Types.Kind;

namespace Regatta.Server.Sites.Witnesses;

/// <summary>
/// The voting state machine of a witness node. A voter supports one leader site at a time by granting it a lease. As in Paxos, it also
/// promises to refuse older epochs. The state is immutable, does no I/O, and reads no clock. Names follow the model in
/// <c>tla/Witnesses.tla</c>.
/// </summary>
/// <param name="Promised">The voter refuses requests for epochs below this one. Stored on disk.</param>
/// <param name="Set">The newest witness set received in a <c>Promise</c> request. Stored on disk.</param>
internal sealed record VoterState(SiteEpoch Promised, WitnessSet Set)
{
    /// <summary>
    /// How long a witness node honours a lease that it has granted to the leader site. The leader site stops using the lease slightly
    /// earlier, so the lease is safe even if the two clocks differ in speed by up to 8%.
    /// </summary>
    public static readonly TimeSpan Hold = SiteLease.Duration + TimeSpan.FromMilliseconds(500);

    private const string Waits = "it is waiting for an earlier lease to end";

    /// <summary>
    /// The lease that this voter has granted. <c>Site</c> is its holder, or null if unknown. <c>Until</c> is when it expires, measured from
    /// this node's startup.
    /// </summary>
    private (Guid? Site, TimeSpan Until) Holder { get; init; }

    private (Guid? Site, TimeSpan Until) Candidate { get; init; }

    /// <summary>
    /// The time at which the former leader site's lease expires after a planned promotion. Until then, that site can still write to the
    /// tables that it has not yet handed over.
    /// </summary>
    private TimeSpan HandoverUntil { get; init; }

    /// <summary>
    /// Returns this witness node's state after a restart. The node no longer knows which site it last granted a leadership lease to, so it
    /// grants none until any such lease must have expired.
    /// </summary>
    public VoterState Restart() => new(Promised, Set) { Holder = (null, Hold) };

    /// <summary>Decides whether to grant a vote request.</summary>
    /// <param name="heard">The latest epoch that the node has heard of. Requests for older epochs are refused.</param>
    /// <param name="now">The time since the node started.</param>
    /// <returns>The next state, and the reason for refusing the request. The reason is null if the request is granted.</returns>
    /// <exception cref="InvalidDataException">An id in the request is malformed.</exception>
    public (VoterState State, string? Refusal) Step(VoteRequest request, SiteEpoch heard, TimeSpan now)
    {
        (Guid site, SiteEpoch epoch) = (CommandMessages.Id(request.Site), CommandMessages.Read(request.Epoch));
        if (request.Epoch is not null && (epoch < Promised || epoch < heard))
            return (this, "it has seen a newer promotion attempt");
        if (request.Set.IsOlderThan(Set))
            return (this, "it knows a newer set of witnesses");
        return request.Kind switch
        {
            not (Kind.Reserve or Kind.Promise) => (this, null),
            _ when now < Candidate.Until && Candidate.Site != site => (this, "another site is being promoted"),
            Kind.Reserve => Reserve(site, now),
            _ => Promise(site, epoch, request.Set, now),
        };
    }

    private (VoterState, string?) Reserve(Guid site, TimeSpan now)
    {
        VoterState next = this with { Candidate = (site, now + Hold) };
        return IsFreeFor(site, now) && now >= HandoverUntil ? (next with { Holder = (site, now + Hold) }, null) : (next, Waits);
    }

    private (VoterState, string?) Promise(Guid site, SiteEpoch epoch, WitnessSet set, TimeSpan now)
    {
        // A site that is being promoted reserves this voter to keep rival sites out. Release the reservation once the new epoch has
        // started: from then on, rivals are refused anyway because their witness set is outdated.
        bool hasBegun = CommandMessages.Read(set.Epoch) == epoch && !set.Equals(Set);
        VoterState next = this with { Promised = epoch, Set = set, Candidate = hasBegun ? default : Candidate };
        if (!IsFreeFor(site, now))
            return (next, Waits);
        bool handsOver = epoch.Number > 0 && epoch.Site != site;
        return (handsOver
            ? next with { Holder = (epoch.Site, now + Hold), HandoverUntil = Holder.Until }
            : next with { Holder = (site, now + Hold) }, null);
    }

    private bool IsFreeFor(Guid site, TimeSpan now) => now >= Holder.Until || Holder.Site == site;
}
