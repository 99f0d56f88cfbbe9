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
    let offline = HashSet<Site>()
    let mutable copy: DiskCopy option = None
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
            if incident <> SiteRecovered then journal.History.Add("operator", journal.History.Now, Wiped(fleet.EndpointOf(node).Site))

    /// The site has lost what it wrote after the copy.
    let exemptLost (taken: DiskCopy) =
        let restoredAt = journal.Seconds

        for { First = first; Last = last } in lineage.Segments do
            if last.At >= taken.TakenAt && last.Epoch = taken.Epoch then
                let kept = last.Ancestry |> Seq.tryFind (fun commit -> commit.At < taken.TakenAt) |> Option.defaultValue first

                journal.DeferGrant(fun () ->
                    // The catalogue uses the lost revisions again, whenever it gets to them.
                    let reused = if last.Table = Catalogue.name then [ kept.Revision .. last.Revision ] else []
                    let reusedAt = reused |> List.choose (fun revision -> lineage.Find(last.Table, revision)) |> List.map _.At
                    let until = List.max (oracle.AgreementAfter restoredAt :: reusedAt)
                    journal.Exemptions.Grant(OlderDisks, last.Table, (kept.Revision, last.Revision), (taken.TakenAt, until)))

    /// Nodes recognize an image only if a site that may be promoted answers at their start, and has newer data.
    let wouldNotice (site: Site) (taken: DiskCopy) =
        let isNewer (commit: Commit) =
            commit.At > taken.TakenAt + 1.0 && commit.Epoch = taken.Epoch

        let isAhead (other: Site) =
            fleet.PlanOf(other).MayLead
            && max (oracle.UpSince other) (oracle.LinkedSince(site, other)) < infinity
            && other.Nodes |> Seq.forall (fun node -> lineage.At(node, Layout.kept) |> Option.exists isNewer)

        taken.IsSettled && oracle.Incidents.Count = 0 && siteIds () = taken.SiteIds && List.exists isAhead fleet.Sites

    /// Starts a node, unless its disk is being replaced or was left out of a recovery.
    member _.Start(node: Node) = start node

    member _.Copy(site: Site) =
        whileOffline site _.StopAsync() (fun () ->
            let directories, images = site.CopyDisks false, site.CopyDisks true

            copy <-
                Some
                    { SiteIds = siteIds ()
                      Epoch = oracle.LatestEpoch
                      TakenAt = journal.Seconds
                      IsSettled = oracle.Incidents.Count = 0
                      Restore = fun kind -> (if kind = Images then images else directories).Invoke() }
                |> Option.filter (fun _ -> site = oracle.Leader))

    /// Does nothing after a promotion. Restores directories instead of images that the nodes could not recognize.
    member _.Restore(site: Site, kind: CopyKind) =
        whileOffline site _.StopAsync() (fun () ->
            match copy with
            | Some taken when taken.Epoch = oracle.LatestEpoch && List.contains site.Id taken.SiteIds ->
                let kind = if wouldNotice site taken then kind else Directories
                journal.Log $"RESTORE {kind} at {site.Name}"
                journal.Reach $"restored {kind}"
                record site DisksRestored
                exemptLost taken
                if not (oracle.HadWitnesses taken.TakenAt) then oracle.RecordWitnesses false
                taken.Restore kind
                // The guide asks for this.
                site.Nodes |> Seq.iter (fun node -> if kind = Images then IO.File.Delete(IO.Path.Combine(node.Data, "voter.json")))
            | _ -> ())

    /// `mayWipe`: no other step is under way.
    member _.Rebuild(site: Site, mayWipe: unit -> bool) =
        whileOffline site _.KillAsync() (fun () ->
            // A site that has led may have the only copy of an epoch or a revocation.
            if not (List.contains site oracle.Leaders) && mayWipe () then
                record site SiteRebuilt
                fleet.Configure(site, List.distinct (fleet.UpstreamsOf site @ [ oracle.Leader ]))
                site.Wipe())

    member _.Recover(node: Node) =
        whileOffline node.Site _.KillAsync() (fun () ->
            if node.Site.Recover node then
                oracle.Incidents.RemoveAll(fun incident -> incident = (node.Site, ForcedPromotion)) |> ignore
                record node.Site SiteRecovered
                lostWrites.RecordRecovery node.Site)
