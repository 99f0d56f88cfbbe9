namespace Regatta.Simulator

open System
open System.Collections.Generic
open System.Threading.Tasks
open Regatta.Chaos.Operators
open Regatta.Core
open Regatta.Testing.Simulation

/// The disks of a leader site at some time.
[<NoComparison; NoEquality>]
type private DiskCopy =
    {
        Site: Site
        SiteIds: Guid list
        Epoch: SiteEpoch
        TakenAt: float
        /// No incident was open, so it knows all sites and their rights.
        IsSettled: bool
        Restore: CopyKind -> unit
    }

/// The steps that replace the disks of a site.
type Disks(fleet: Fleet, oracle: Oracle, lostWrites: LostWrites) =
    let journal, lineage = fleet.Journal, oracle.Lineage
    let discardingOption = Text.RegularExpressions.Regex "--(skip-sites|accept-loss|give-up-tables)"
    let offline = HashSet<Site>()
    let mutable copy: DiskCopy option = None
    let mutable lastRestoreAt = 0.0
    let siteIds () = fleet.Sites |> List.map _.Id

    let start (node: Node) =
        if Seq.contains node node.Site.Nodes && not (offline.Contains node.Site) then
            oracle.Sample()
            node.StartAsync() |> ignore

    /// Ends the nodes of a site, works on their disks, and starts them.
    let whileOffline (site: Site) (stop: Site -> Task) (work: unit -> unit) : Task =
        task {
            if offline.Add site then
                do! stop site
                work ()
                offline.Remove site |> ignore
                Seq.iter start site.Nodes
        }

    let record (site: Site) (incident: Incident) =
        journal.Reach(string incident)
        oracle.Incidents.Add((site, incident))

        for node in site.Nodes do
            if incident <> SiteRecovered then
                journal.History.Add("operator", journal.History.Now, Wiped(fleet.EndpointOf(node).Site))

    let wipe (site: Site) =
        record site SiteRebuilt
        fleet.Configure(site, List.distinct (fleet.UpstreamsOf site @ [ oracle.Leader ]))
        site.Wipe()

    /// The site has lost what it wrote after the copy. `recovered`: at the end, the commit that a promotion had to fetch again.
    let exemptLost (taken: DiskCopy) (recovered: unit -> Commit option) =
        let restoredAt = journal.Seconds

        for { First = first; Last = last } in lineage.Segments do
            if last.At >= taken.TakenAt && last.Origin = taken.Site then
                let kept = last.Ancestry |> Seq.tryFind (fun commit -> commit.At < taken.TakenAt) |> Option.defaultValue first

                journal.DeferGrant(fun () ->
                    // The catalogue uses the lost revisions again, whenever it gets to them.
                    let reused = if last.Table = Catalogue.name then [ kept.Revision .. last.Revision ] else []
                    let reusedAt = reused |> List.choose (fun revision -> lineage.Find(last.Table, revision)) |> List.map _.At
                    let until = List.max (oracle.AgreementAfter restoredAt :: reusedAt)
                    let saved = recovered () |> Option.filter (fun commit -> commit.Table = last.Table && last.Contains commit)
                    let lowest = saved |> Option.fold (fun _ commit -> commit.Revision + 1L) kept.Revision
                    journal.Exemptions.Grant(OlderDisks, last.Table, (lowest, last.Revision), (taken.TakenAt, until)))

    let answersSince (site: Site) (other: Site) = max (oracle.UpSince other) (oracle.LinkedSince(site, other))

    /// The sites that the copy trusts, and that would tell it now that they have newer data.
    let sitesAhead (taken: DiskCopy) =
        let isNewer (commit: Commit) = commit.At > taken.TakenAt + 1.0 && commit.Epoch = oracle.LatestEpoch

        // A site without an address must call within the start's wait, and knows of no other epoch than that of the site it calls.
        let calls (other: Site) =
            fleet.IsTrusted other
            && taken.Epoch = oracle.LatestEpoch
            && oracle.IsNear(taken.Site, other)
            && other.Nodes |> Seq.forall (fun node -> node.Relay = "")

        let isAhead (other: Site) =
            (if other.HasAddress then fleet.PlanOf(other).MayLead else calls other)
            && answersSince taken.Site other < infinity
            && other.Nodes |> Seq.forall (fun node -> lineage.At(node, Layout.permanentTable) |> Option.exists isNewer)

        if taken.IsSettled && oracle.Incidents.Count = 0 && siteIds () = taken.SiteIds then
            List.filter isAhead fleet.Sites
        else
            []

    /// The site must hold writes until an operator decides. Once it has had time to ask, no silence and no restart ends that.
    let expectHold (site: Site) (ahead: Site list) =
        let restoredAt, epoch, hasAsked = journal.Seconds, oracle.LatestEpoch, ref false
        let answering () = ahead |> List.filter (fun other -> answersSince site other <= restoredAt)

        oracle.Sampled.Add(fun () ->
            if oracle.UpSince site + 4.0 < journal.Seconds && answering () |> List.exists (fun other -> oracle.IsNear(site, other)) then
                hasAsked.Value <- true)

        lineage.Committed.Add(fun (_, entry, commit) ->
            let isOwn = commit.Origin = site && entry.Proposed.TotalSeconds > restoredAt
            // A table that a later epoch creates as a copy begins in epoch 0.
            let createdInEpoch = commit.State.Incarnation.Number >>> 32
            let mustHold = lastRestoreAt = restoredAt && createdInEpoch <= epoch.Number

            if isOwn && mustHold && commit.Epoch = epoch && (hasAsked.Value || not (answering ()).IsEmpty) then
                journal.Fail(
                    "old disks",
                    $"{site.Name} writes revision {commit.Revision} of {commit.Table}, although {ahead.Head.Name} has newer data"
                ))

    /// If the operator only follows the advice to keep the newer data, the site must lead with all that these sites have.
    /// Returns a function that gives the commit which it had to fetch, once it has.
    let expectKept (site: Site) (ahead: Site list) =
        let restoredAt, isOpen, recovered = journal.Seconds, ref true, ref None
        let copiesAt (other: Site) = other.Nodes |> Seq.choose (fun node -> lineage.At(node, Layout.permanentTable))
        let wanted = ahead |> List.map (copiesAt >> Seq.minBy _.Revision) |> List.sortBy _.Revision |> List.tryLast

        let isUndisturbed () =
            lastRestoreAt = restoredAt
            && ahead |> List.forall (fun other -> answersSince site other <= restoredAt)
            && oracle.Incidents.TrueForAll(fun incident -> incident = (site, DisksRestored) || incident = (site, ForcedPromotion))

        fleet.Commands.Add(fun command -> if discardingOption.IsMatch command.Line then isOpen.Value <- false)

        lineage.Committed.Add(fun (_, _, commit) ->
            if isOpen.Value && commit.Table = Layout.permanentTable && commit.Epoch <> commit.ParentEpoch then
                isOpen.Value <- false

                for newer in Option.toList wanted do
                    if isUndisturbed () && commit.Origin = site && commit.State.Incarnation = newer.State.Incarnation then
                        journal.Reach "newer data kept"
                        recovered.Value <- Some newer

                        if not (commit.Contains newer) then
                            journal.Fail("old disks", $"{site.Name} was told to keep the newer data, but lacks revision {newer.Revision}"))

        fun () -> recovered.Value

    /// Starts a node, unless its disk is being replaced or was left out of a recovery.
    member _.Start(node: Node) = start node

    member _.Copy(site: Site) =
        whileOffline site _.StopAsync() (fun () ->
            let directories, images = site.CopyDisks false, site.CopyDisks true

            copy <-
                Some
                    { Site = site
                      SiteIds = siteIds ()
                      Epoch = oracle.LatestEpoch
                      TakenAt = journal.Seconds
                      IsSettled = oracle.Incidents.Count = 0
                      Restore = fun kind -> (if kind = Images then images else directories).Invoke() }
                |> Option.filter (fun _ -> site = oracle.Leader))

    /// Images, and copies from before a promotion, are restored only if another site will tell the nodes that they are old. The known
    /// limits promise nothing otherwise. `isIdle`: no other step is under way.
    member _.Restore(wanted: CopyKind, isIdle: bool) =
        let restore ({ Site = site } as taken: DiskCopy) () =
            let ahead, isSameEpoch = sitesAhead taken, taken.Epoch = oracle.LatestEpoch
            let isNoticed = isIdle && not ahead.IsEmpty
            let kind = if isNoticed && isSameEpoch then wanted else Directories

            if List.contains site.Id taken.SiteIds && (isSameEpoch || isNoticed) then
                journal.Log $"RESTORE {kind} at {site.Name}"
                journal.Reach(if isSameEpoch then $"restored {kind}" else "restored an earlier epoch")
                lastRestoreAt <- journal.Seconds
                record site DisksRestored
                exemptLost taken (expectKept site (if isSameEpoch then ahead else []))
                if isSameEpoch then expectHold site ahead

                if kind = Images && not (List.exists (fun (other: Site) -> other.HasAddress) ahead) then
                    journal.Reach "only callers ahead"

                if not (oracle.HadWitnesses taken.TakenAt) then oracle.RecordWitnesses false
                taken.Restore kind
                // G11 asks for this.
                site.Nodes |> Seq.iter (fun node -> if kind = Images then IO.File.Delete(IO.Path.Combine(node.Data, "voter.json")))

        task {
            for taken in Option.toList copy do
                do! whileOffline taken.Site _.StopAsync() (restore taken)
                // No later step may keep the other sites from answering.
                if wanted = Images || taken.Epoch <> oracle.LatestEpoch then do! fleet.Sleep 5.0
        }

    /// `mayWipe`: no other step is under way.
    member _.Rebuild(site: Site, mayWipe: unit -> bool) =
        whileOffline site _.KillAsync() (fun () ->
            // A site that has led may have the only copy of an epoch or a revocation.
            if not (List.contains site oracle.Leaders) && mayWipe () then wipe site)

    /// Rebuilds a promoted site of which no other site has heard.
    member _.Destroy(site: Site) =
        whileOffline site _.KillAsync() (fun () ->
            oracle.RecordLoss site
            wipe site)

    member _.Recover(node: Node) =
        whileOffline node.Site _.KillAsync() (fun () ->
            if node.Site.Recover node then
                oracle.Incidents.RemoveAll(fun incident -> incident = (node.Site, ForcedPromotion)) |> ignore
                record node.Site SiteRecovered
                lostWrites.RecordRecovery node.Site)
