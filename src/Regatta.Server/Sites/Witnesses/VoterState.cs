using Regatta.Core;
using Regatta.Protocol.Replication;
using Regatta.Replication;
using Kind = Regatta.Protocol.Replication.VoteRequest.Types.Kind;

namespace Regatta.Server.Sites.Witnesses;

/// <summary>
/// The rules by which a node of a witness site votes. It lends its lease to one site at a time, and never for an epoch below the one that
/// it has promised. Immutable, without I/O or clock. The names are those of <c>tla/Witnesses.tla</c>.
/// </summary>
/// <param name="Promised">Durable.</param>
/// <param name="Set">The newest set that came with a promise. Durable.</param>
internal sealed record VoterState(SiteEpoch Promised, WitnessSet Set)
{
    /// <summary>How long a voter honours a grant. The margin allows clock rates to differ by 8 %.</summary>
    public static readonly TimeSpan Hold = SiteLease.Duration + TimeSpan.FromMilliseconds(500);

    private const string Waits = "it waits for an earlier lease to end";

    /// <summary>Times count from the node's start. A null site may be any.</summary>
    private (Guid? Site, TimeSpan Until) Holder { get; init; }

    private (Guid? Site, TimeSpan Until) Candidate { get; init; }

    /// <summary>Until then a site that has handed over may write to tables that lack its successor's epoch.</summary>
    private TimeSpan HandoverUntil { get; init; }

    /// <summary>The state after a start: the voter does not know who holds its lease.</summary>
    public VoterState Restart() => new(Promised, Set) { Holder = (null, Hold) };

    /// <param name="heard">The latest epoch that the node knows. It counts as promised.</param>
    /// <param name="now">Since the node's start.</param>
    /// <returns>The next state, and why the request is not granted; null: it is.</returns>
    /// <exception cref="InvalidDataException">An id is malformed.</exception>
    public (VoterState State, string? Refusal) Step(VoteRequest request, SiteEpoch heard, TimeSpan now)
    {
        (Guid site, SiteEpoch epoch) = (CommandMessages.Id(request.Site), CommandMessages.Read(request.Epoch));
        if (request.Epoch is not null && (epoch < Promised || epoch < heard))
            return (this, "it has promised a later epoch");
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
        // The reservation lasts until the epoch has begun. From then on a rival's set is too old.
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
