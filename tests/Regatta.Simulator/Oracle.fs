namespace Regatta.Simulator

open System
open System.Collections.Generic
open Regatta.Core
open Regatta.Testing.Simulation

/// Something after which sites may need an operator to agree again.
type Incident =
    /// An operator has asked for it, with whatever result.
    | ForcedPromotion
    | RivalEpochs
    | SiteRecovered
    | SiteRebuilt
    | DisksRestored
    | RightsRevoked
    /// A site has handed over, and has then lost the only copy of its last writes.
    | HandoverDamaged

/// Knows what no client or operator could: which site has the latest epoch, and which sites can reach each other.
type Oracle(fleet: Fleet, lineage: Lineage) =
    /// In seconds. A slower link counts as broken.
    static let maxRoundTrip = 2.0

    let world, journal = fleet.World, fleet.Journal
    let sitesById = Dictionary<Guid, Site>()
    let upSince = Dictionary<Site, float>()
    let linkedSince = Dictionary<Site * Site, float>()
    let incidents = List<Site * Incident>()
    let agreements = List<float>()
    let witnessChanges = List<float * bool> [ 0.0, false ]
    let sampled = Event<unit>()
    let concluded = Event<(Answer * Commit) list>()
    let lostEpochs = List<SiteEpoch>()
    let outdatedAt = Dictionary<struct (Incarnation * ChainHash), float>()
    let mutable latest = SiteEpoch()
    let mutable leaders = [ fleet.Sites.Head ]

    let roundTrip (site: Site) (other: Site) = world.Network.RoundTrip(site.Name, other.Name).TotalSeconds
    let track (times: Dictionary<_, float>) key holds = (if holds then times.TryAdd(key, journal.Seconds) else times.Remove key) |> ignore

    let isUp (node: Node) =
        node.IsServing
        && not (node.IsPaused || node.IsIsolated)
        && node.DiskDelay = TimeSpan.Zero
        && fleet.Faults.Of(node).IsEmpty

    let sample () =
        for site in fleet.Sites do
            sitesById[site.Id] <- site
            track upSince site (Seq.forall isUp site.Nodes && not site.HasStalledTable)

            for other in fleet.Sites do
                track linkedSince (site, other) (world.Network.Connects(site.Name, other.Name) && roundTrip site other <= maxRoundTrip)

        sampled.Trigger()

    let committed (_, entry: Groups.AppliedEntry, commit: Commit) =
        if commit.Table = Catalogue.name && commit.Epoch <> commit.ParentEpoch then
            journal.Reach(if commit.Epoch.IsForced then "forced epoch" else "planned epoch")

            if commit.ParentEpoch <> latest then
                journal.Reach "rival epochs"
                incidents.Add((commit.Origin, RivalEpochs))

            if commit.Epoch.CompareTo latest > 0 then
                latest <- commit.Epoch
                leaders <- List.distinct (sitesById[latest.Site] :: leaders)

        if commit.Epoch = entry.Before.Epoch && commit.Epoch = latest && not entry.IsSnapshot then
            outdatedAt[struct (entry.Before.Incarnation, entry.Before.Chain)] <- commit.At

    let commanded (command: Invocation) =
        if command.IsForcedPromotion then incidents.Add((command.Site, ForcedPromotion))
        if command.Line.Contains "--without-witnesses" then witnessChanges.Add((journal.Seconds, false))

    do
        lineage.Committed.Add committed
        fleet.Commands.Add commanded
        world.Logged.Add(fun message -> if message.Name.EndsWith ".RoleChanged" then world.Scheduler.After(TimeSpan.Zero, sample))
        world.Clock.CreateTimer((fun _ -> sample ()), null, TimeSpan.Zero, TimeSpan.FromSeconds 0.5) |> ignore

    member _.Lineage = lineage

    /// The sites that have led, the one with the latest epoch first.
    member _.Leaders = leaders

    member _.Leader = leaders.Head
    member _.LatestEpoch = latest

    /// The seconds since the latest leader site wrote the revision after a state; negative if it has not.
    member _.OutdatedFor(state: AppliedState) =
        journal.Seconds - outdatedAt.GetValueOrDefault(struct (state.Incarnation, state.Chain), infinity)

    /// Forgets the promotions of a site that is lost for good, and of which no other site has heard.
    member _.RecordLoss(site: Site) =
        let lost, known = lineage.Promotions |> Seq.map _.Epoch |> List.ofSeq |> List.partition (fun epoch -> epoch.Site = site.Id)
        lostEpochs.AddRange lost
        latest <- SiteEpoch() :: List.except lostEpochs known |> List.sortWith (fun a b -> a.CompareTo b) |> List.last
        let leader = if latest.Number = 0L then fleet.Sites.Head else sitesById[latest.Site]
        leaders <- List.distinct (leader :: List.except [ site ] leaders)

    /// Whether a client may still bring a lost promotion that outranks the latest epoch.
    member _.IsOutrankedByLoss = lostEpochs.Exists(fun lost -> lost.CompareTo latest > 0)

    /// Call this after each change of a link or a process.
    member _.Sample() = sample ()

    /// Raised after each change of a link, a process or a role, and twice a second.
    member _.Sampled = sampled.Publish

    /// Since the sites last agreed, oldest first.
    member _.Incidents = incidents

    member _.HasIncident(kinds: Incident list) = incidents.Exists(fun (_, kind) -> List.contains kind kinds)
    member _.IsRefused(site: Site) = incidents.Contains((site, RightsRevoked))

    member _.RecordAgreement() =
        agreements.Add journal.Seconds
        incidents.Clear()

    /// The present time, if the sites have not agreed since.
    member _.AgreementAfter(time: float) = agreements |> Seq.tryFind ((<) time) |> Option.defaultValue journal.Seconds

    member _.RecordWitnesses(areInForce: bool) = witnessChanges.Add((journal.Seconds, areInForce))

    /// Whether G11 applied: all sites knew of witnesses, and no operator had removed them.
    member _.HadWitnesses(time: float) = witnessChanges |> Seq.findBack (fun (at, _) -> at <= time) |> snd

    /// Raised at the end of a run, with all acknowledged writes and global reads. With witnesses, each has needed a lease.
    member _.Concluded = concluded.Publish

    member _.Conclude(answers: (Answer * Commit) list) = concluded.Trigger answers

    /// In seconds, with the most jitter.
    member _.RoundTrip(site, other) = 1.1 * roundTrip site other

    /// Whether a call on a new connection takes less than a second.
    member oracle.IsNear(site, other) = 4.0 * oracle.RoundTrip(site, other) < 1.0

    /// Since when all its nodes have served without a fault; infinity if they do not.
    member _.UpSince(site: Site) = upSince.GetValueOrDefault(site, infinity)

    /// Since when packets have got there and back, and fast enough; infinity if they do not.
    member _.LinkedSince(site: Site, other: Site) = linkedSince.GetValueOrDefault((site, other), infinity)

    /// Whether one site has been able to call the other without a break since a time.
    member oracle.CouldReach(site: Site, other: Site, from: float) =
        List.max [ oracle.UpSince site; oracle.UpSince other; oracle.LinkedSince(site, other) ] < from
