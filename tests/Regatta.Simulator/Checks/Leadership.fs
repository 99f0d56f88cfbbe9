namespace Regatta.Simulator

open System
open System.Collections.Generic
open Regatta.Chaos.Operators
open Regatta.Core
open Regatta.Testing.Simulation
open Regatta.Testing.Simulation.Groups

/// Checks who may write, begin an epoch or break a history, from what the nodes apply.
type Leadership(fleet: Fleet, oracle: Oracle) =
    /// A running site that can reach its successor learns of it within so many seconds, and the four round trips of a first call.
    static let gossipTimeout = 15.0

    let journal, lineage = fleet.Journal, oracle.Lineage
    let bootedAt = Dictionary<Site, float>()

    /// By site id: when all its nodes were first seen to know an epoch. A restart must not undo that.
    let knownSince = Dictionary<Guid * SiteEpoch, float>()

    let ledSince = Dictionary<SiteEpoch, float>()
    let received = HashSet<struct (Guid * ChainHash)>()
    let ordered = HashSet<Commit>()
    let mutable maxSkew = 0.0

    let sampled () =
        for site in fleet.Sites do
            maxSkew <- site.Nodes |> Seq.fold (fun skew node -> max skew (abs node.Machine.Skew.TotalSeconds)) maxSkew
            if not (site.Nodes |> Seq.exists _.IsRunning) then bootedAt[site] <- journal.Seconds

            if oracle.Incidents.Contains((site, DisksRestored)) && bootedAt.TryFind site = Some journal.Seconds then
                knownSince.Remove((site.Id, oracle.LatestEpoch)) |> ignore

            if site.Nodes |> Seq.forall (fun node -> node.Epoch = Nullable oracle.LatestEpoch) then
                knownSince.TryAdd((site.Id, oracle.LatestEpoch), journal.Seconds) |> ignore

    let knowsSince (site: Site) = knownSince.GetValueOrDefault((site.Id, oracle.LatestEpoch), infinity)

    /// Whether the site could have known of the leader site when it proposed the entry.
    let couldKnow (site: Site) (entry: AppliedEntry) =
        let leader, booted, proposed = oracle.Leader, bootedAt.GetValueOrDefault(site, 0.0), entry.Proposed.TotalSeconds

        let leads =
            if leader.Id = oracle.LatestEpoch.Site then ledSince.GetValueOrDefault(oracle.LatestEpoch, infinity) else infinity

        let reachable = List.max [ leads + 1.0; oracle.UpSince leader; oracle.LinkedSince(site, leader) ]

        knowsSince site + 1.0 < proposed
        || (reachable < booted && booted < proposed)
        || max reachable (oracle.UpSince site) + gossipTimeout + 4.0 * oracle.RoundTrip(site, leader) < proposed

    let checkForcedEpoch (entry: AppliedEntry) (commit: Commit) =
        let site = commit.Origin
        let had incident = oracle.Incidents.Contains((site, incident))
        let missed = lineage.Promotions |> Seq.filter (fun other -> other <> commit && other.Epoch.CompareTo commit.ParentEpoch > 0)
        let outranks (other: Commit) = commit.Epoch.CompareTo other.Epoch > 0

        // Either of two forced promotions in the same second may win: no epoch fits between them.
        let mustWin (other: Commit) =
            not other.Epoch.IsForced
            || (ordered.Contains other && not (commit.ParentEpoch.IsForced && commit.ParentEpoch.Number = other.Epoch.Number))

        if had ForcedPromotion then
            if not (had SiteRecovered) then
                ordered.Add commit |> ignore

                // Epochs count seconds, and each promotion adds up to two.
                for other in missed do
                    if not (outranks other) && other.At + 2.0 * (maxSkew + float ordered.Count) < entry.Proposed.TotalSeconds then
                        journal.Fail("forced promotion", $"that of {site.Name} ranks below the earlier one of {other.Origin.Name}")
        elif not (had SiteRecovered) then
            journal.Fail("takeover", $"{site.Name} begins a forced epoch, although nobody has promoted or recovered it")
        elif missed |> Seq.exists (fun other -> mustWin other && outranks other) then
            journal.Fail("takeover", $"the automatic recovery of {site.Name} outranks an operator's promotion")
        elif commit.ParentEpoch.Site = site.Id then
            journal.Fail("takeover", $"{site.Name} recovers a second time")
        elif site <> oracle.Leader && couldKnow site entry then
            let text = $"{site.Name} takes over by itself, although {oracle.Leader.Name} leads and answers"
            journal.Judge("takeover", [ UnrecognizedLeaderSite ], commit.AsAnswer, Some text)

    let checkWrite (entry: AppliedEntry) (commit: Commit) =
        let site, latest = commit.Origin, oracle.LatestEpoch

        if commit.Epoch.CompareTo latest < 0 && site <> oracle.Leader && latest.PromotedBy <> site.Id then
            journal.Reach "write at a replaced leader site"

            if couldKnow site entry then
                let text = $"{site.Name} writes to {commit.Table} in epoch {commit.Epoch.Number}, although {oracle.Leader.Name} leads"
                journal.Judge("two leader sites", [ UnrecognizedLeaderSite ], commit.AsAnswer, Some text)

    /// A break ends all watches and locks, so it needs a cause: a forced epoch, a restore, older disks, or a rival's higher revisions.
    let checkBreak (commit: Commit) (parent: Commit) =
        let isRival (other: Segment) = other.First <> commit && other.Last.Revision > parent.Revision

        let hasCause =
            (commit.Epoch.IsForced && commit.Epoch <> parent.Epoch)
            || commit.State.Incarnation <> parent.State.Incarnation
            || oracle.HasIncident [ DisksRestored ]
            || Seq.exists isRival (lineage.SegmentsOf commit.Table)

        if not hasCause then
            journal.Fail("needless break", $"{commit.Origin.Name} breaks {commit.Table} after revision {parent.Revision}")

    let committed (_, entry: AppliedEntry, commit: Commit) =
        let isForced = commit.Epoch.IsForced && commit.Epoch <> commit.ParentEpoch

        if commit.Table = Catalogue.name then
            if isForced then checkForcedEpoch entry commit
        elif commit.Epoch = entry.Before.Epoch && not entry.IsSnapshot then
            checkWrite entry commit

        if commit.Table = Layout.permanentTable then
            if commit.IsBreak then
                Option.iter (checkBreak commit) commit.Parent
            elif isForced && not (commit.Parent |> Option.exists _.IsBreak) then
                journal.Fail("revisions", $"{commit.Table} enters a forced epoch without a history break")

    /// A site that has heard of a forced epoch must not take writes that this epoch has given up.
    let checkSpread (node: Node) (entry: AppliedEntry) =
        let table, state, known = entry.Table.Name, entry.Store.Applied, max (knowsSince node.Site) (oracle.UpSince node.Site)

        // Older writes may have been on their way, or in the log of a site without a majority.
        let isLate =
            known + 1.0 < entry.Proposed.TotalSeconds
            || lineage.Find(table, state.Revision) |> Option.exists (fun commit -> commit.Origin <> node.Site && known < commit.At)

        match fleet.Table(oracle.Leader.Nodes[0], table) with
        | Some led when isLate && not (oracle.Incidents.Contains((node.Site, ForcedPromotion))) ->
            if led.Epoch = oracle.LatestEpoch && led.Applied.Incarnation = state.Incarnation && led.Break.Skips state.Revision then
                journal.Fail(
                    "lost write spreads",
                    $"{node.Name} takes revision {state.Revision} of {table}, which it knows may be given up"
                )
        | _ -> ()

    let applied (node: Node, entry: AppliedEntry) =
        let state, latest = entry.Store.Applied, oracle.LatestEpoch

        if received.Add(struct (node.Site.Id, state.Chain)) && latest.IsForced && state.Epoch <> latest then
            checkSpread node entry

        if Catalogue.nameOf entry = Catalogue.name && state.Epoch.Site = node.Site.Id then
            ledSince.TryAdd(state.Epoch, journal.Seconds) |> ignore

    /// A promotion that reports success has marked all tables, and has stopped a former leader site that it could reach.
    let checkPromotion (site: Site) (former: Site) (isForced: bool) (began: float) (outcome: CommandOutcome) =
        let latest = oracle.LatestEpoch
        let isOnlyPromotion = lineage.Promotions |> Seq.filter (fun promotion -> promotion.At > began) |> Seq.length = 1
        let isUndisturbed = latest.Site = site.Id && oracle.CouldReach(site, site, began) && fleet.FullAt site < began
        // A planned promotion may fail while another command forces the same site to lead.
        let mustComplete = latest.IsForced && (isForced || former = site)

        if isUndisturbed && outcome.Errors.Contains "is now the leader site" && isOnlyPromotion then
            if lineage.At(site, Layout.permanentTable) |> Option.exists (fun commit -> commit.Epoch <> latest) then
                journal.Fail("promotion", $"at {site.Name} it succeeds before {Layout.permanentTable} has entered the epoch")

            let isUnaware = former.Nodes |> Seq.forall (fun node -> node.Epoch <> Nullable latest)
            let isListed = outcome.Errors.Contains $"site {former.Name} answers and still"

            if isUnaware && isListed && oracle.CouldReach(site, former, began) && not (outcome.Errors.Contains "has not confirmed") then
                journal.Fail("promotion", $"at {site.Name} it succeeds before {former.Name} knows of it")
        elif isUndisturbed && mustComplete && outcome.Code <> 0 && journal.Seconds > began + 19.0 then
            let lacksWitnesses = fleet.Sites |> List.exists (fun other -> not (oracle.CouldReach(site, other, began)))

            if not (lacksWitnesses && outcome.Errors.Contains "witnesses") then
                journal.Fail("forced promotion", $"at {site.Name} it does not complete: {outcome.Errors}")

    do
        oracle.Sampled.Add sampled
        lineage.Committed.Add committed
        fleet.Applied.Add applied

        fleet.Commands.Add(fun command ->
            if command.IsForcedPromotion || command.Line = "site promote" then
                command.OnExit(checkPromotion command.Site oracle.Leader command.IsForcedPromotion journal.Seconds))
