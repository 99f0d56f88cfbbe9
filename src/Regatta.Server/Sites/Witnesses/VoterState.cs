using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.Replication;
using Kind = Regatta.Protocol.Replication.VoteRequest.Types.Kind;

namespace Regatta.Server.Sites.Witnesses;

/// <summary>
/// The voting state machine of a witness node. A voter grants its lease to one site at a time, and never for an epoch below the one that it
/// has promised. The state is immutable, does no I/O, and reads no clock. Names follow the model in <c>tla/Witnesses.tla</c>.
/// </summary>
/// <param name="Promised">The highest epoch that this voter has promised. It refuses requests for lower ones. Stored on disk.</param>
/// <param name="Set">The newest set of witnesses received with a request for a promise. Stored on disk.</param>
internal sealed record VoterState(SiteEpoch Promised, WitnessSet Set)
{
    /// <summary>
    /// How long a voter honours a lease that it has granted. This is slightly longer than the holder uses the lease, so their clock rates
    /// can differ by up to 8%.
    /// </summary>
    public static readonly TimeSpan Hold = SiteLease.Duration + TimeSpan.FromMilliseconds(500);

    private const string Waits = "it is waiting for an earlier lease to end";

    /// <summary>
    /// The site that holds this voter's lease, or null if unknown, and when the lease expires. The time is measured from the node's
    /// startup.
    /// </summary>
    private (Guid? Site, TimeSpan Until) Holder { get; init; }

    private (Guid? Site, TimeSpan Until) Candidate { get; init; }

    /// <summary>
    /// When the former leader site's lease expires after a handover. Until then, it can still write to tables that it has not handed over.
    /// </summary>
    private TimeSpan HandoverUntil { get; init; }

    /// <summary>
    /// Returns the state after a restart. The voter has forgotten who holds its lease, so it grants none for one lease period.
    /// </summary>
    public VoterState Restart() => new(Promised, Set) { Holder = (null, Hold) };

    /// <param name="heard">The latest epoch that the node knows. It counts as promised.</param>
    /// <param name="now">The time since the node started.</param>
    /// <returns>The next state, and the reason for refusing the request. The reason is null if the request is granted.</returns>
    /// <exception cref="InvalidDataException">An id is malformed.</exception>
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
        // Keep the candidate's reservation until its epoch has started. After that the reservation is unnecessary, because rival candidates
        // have an outdated witness set and are refused anyway.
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
