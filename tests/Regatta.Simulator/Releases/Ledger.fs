namespace Regatta.Simulator.Releases

open System
open System.Collections.Generic
open System.Text
open Regatta.Core
open Regatta.Protocol
open Regatta.Simulator
open Regatta.Testing.Simulation
open Regatta.Testing.Simulation.Groups

type Content = Map<string, string>
type EventKind = V1Ext.ReleaseEvent.Types.Kind

/// One revision of the staged table or of a ring.
[<ReferenceEquality>]
type TableVersion =
    {
        /// Empty for the staged table.
        Ring: string
        Position: AppliedState
        Content: Content
        Decision: Peer.Decision option
        RingState: Peer.RingState option
        /// When the leader site wrote it.
        At: float
        /// When each site first served it.
        Served: Dictionary<string, float>
    }

    member version.AsAnswer: Answer =
        { Table = (if version.Ring = "" then Flags.table else $"{Flags.table}@{version.Ring}")
          Revision = version.Position.Revision
          Began = version.At
          Ended = version.At
          Source = "the leader site" }

    member version.Holds release = version.RingState |> Option.exists (fun held -> held.Release.Id = release)

    /// Whether it records the abort of the release that another version of its ring holds.
    member version.Retracts(other: TableVersion) =
        version.Position.Incarnation = other.Position.Incarnation
        && version.RingState |> Option.exists (fun held -> Seq.exists other.Holds held.Aborted)

/// A decision with the one before it, and what it has added to the log.
[<NoComparison; NoEquality>]
type Transition =
    { Before: Peer.Decision
      After: Peer.Decision
      Events: V1Ext.ReleaseEvent list
      Version: TableVersion }

/// How a release began. `Content` follows from the draft or from the target of a rollback, not from what the server has computed.
[<NoComparison; NoEquality>]
type Start =
    { Release: V1Ext.Release
      Content: Content
      Changes: (string * string option) list
      First: TableVersion }

module Rings =
    let ofSite (plan: V1Ext.ReleasePlan) (site: string) =
        let names (ring: V1Ext.RingPlan) =
            ring.Sites |> Seq.exists (fun name -> site.StartsWith(name.TrimEnd '*', StringComparison.Ordinal))

        (plan.Rings |> Seq.tryFind names |> Option.defaultValue (Seq.last plan.Rings)).Name

/// Records every revision of the staged table and its rings, at all sites and in all histories.
type Ledger(fleet: Fleet) =
    let versions = Dictionary<int64, TableVersion>()
    let drafts = Dictionary<Site * int64, Content>()
    let starts = Dictionary<int64, Start>()
    let transitions = List<Transition>()

    let written, decided, served =
        Event<TableVersion option * TableVersion>(), Event<Transition>(), Event<Site * TableVersion>()

    let find revision = if versions.ContainsKey revision then Some versions[revision] else None

    let contentOf (store: ITableStore) =
        use view = store.OpenView()
        use cursor = view.Scan(KeyRange.From ReadOnlyMemory.Empty)

        Map
            [ while cursor.MoveNext() do
                  Encoding.UTF8.GetString cursor.Key, Encoding.UTF8.GetString cursor.Value ]

    let read (entry: AppliedEntry) =
        use view = entry.Store.OpenView()
        let staging, record = entry.Store.RevisionScheme, view.GetHiddenRecord(0L).ToArray()

        { Ring = entry.Table.Name[Flags.table.Length + 1 ..]
          Position = entry.Store.Applied
          Content = contentOf entry.Store
          Decision = if staging.IsStaged && not staging.IsRingCopy then Some(Peer.Decision.Parser.ParseFrom record) else None
          RingState = if staging.IsRingCopy then Some(Peer.RingState.Parser.ParseFrom record) else None
          At = fleet.Journal.Seconds
          Served = Dictionary() }

    let start (site: Site) (version: TableVersion) (decision: Peer.Decision) (release: V1Ext.Release) =
        let isRollback = release.RollbackTo > 0L

        /// A rollback undoes releases, not hotfixes: such a key gets the value that the first later release has found.
        let withHotfix (content: Content) (key: string) =
            let found =
                decision.Releases
                |> Seq.filter (fun one -> one.Id > release.RollbackTo && one.State = V1Ext.Release.Types.State.Completed)
                |> Seq.map (fun one -> starts[one.Id])
                |> Seq.tryFind (fun later -> List.exists (fst >> (=) key) later.Changes)
                |> Option.fold (fun _ later -> later.First) version

            content.Change(key, fun _ -> found.Content.TryFind key)

        let hotfixed =
            versions.Values |> Seq.choose _.Decision |> Seq.collect _.Hotfixes |> Seq.map _.Key.ToStringUtf8() |> Seq.distinct

        let source =
            if isRollback then Seq.fold withHotfix starts[release.RollbackTo].Content hotfixed
            elif release.DraftRevision > 0L then drafts[(site, release.DraftRevision)]
            else version.Content

        let isFixed key = decision.Hotfixes |> Seq.exists (fun fix -> fix.Key.ToStringUtf8() = key && (isRollback || not fix.IsLifted))

        let changes =
            [ for key in Flags.keys do
                  if source.TryFind key <> version.Content.TryFind key && not (isFixed key) then key, source.TryFind key ]

        let content = (version.Content, changes) ||> List.fold (fun content (key, value) -> content.Change(key, fun _ -> value))
        { Release = release; Content = content; Changes = changes; First = version }

    let add (site: Site) (parent: TableVersion option) (version: TableVersion) =
        versions.Add(version.Position.Revision, version)

        for after in Option.toList version.Decision do
            for release in after.Releases do
                if not (starts.ContainsKey release.Id) then starts[release.Id] <- start site version after release

            for before in Option.toList (Option.bind _.Decision parent) do
                let events =
                    [ for event in after.Log do
                          if event.Sequence > (Seq.last before.Log).Sequence then event ]

                events |> List.iter (fun event -> fleet.Journal.Reach $"release {event.Kind}")
                transitions.Add { Before = before; After = after; Events = events; Version = version }
                decided.Trigger(Seq.last transitions)

        written.Trigger(parent, version)

    let applied (site: Site) (entry: AppliedEntry) =
        let revision = entry.Store.Revision

        if entry.Table.Name = Flags.draft then
            drafts[(site, revision)] <- contentOf entry.Store
        elif entry.Table.Name = Flags.table || entry.Store.RevisionScheme.IsRingCopy then
            if not (versions.ContainsKey revision) then
                add site (if entry.IsSnapshot then None else find entry.Before.Revision) (read entry)

            if versions[revision].Served.TryAdd(site.Name, fleet.Journal.Seconds) then served.Trigger(site, versions[revision])

    do fleet.Applied.Add(fun (node, entry) -> applied node.Site entry)

    /// A new version, with the one before it.
    member _.Written = written.Publish

    member _.Decided = decided.Publish

    /// A site serves a version for the first time.
    member _.Served = served.Publish

    /// Oldest first.
    member _.Versions: TableVersion seq = versions.Values

    member _.Transitions: Transition seq = transitions
    member _.Find revision = find revision
    member _.StartOf(release: int64) = starts[release]

    /// The failed releases since the last one that passed all rings. Regatta forgets failed changes once they have passed.
    member _.Failures(decision: Peer.Decision) =
        let own = decision.Releases |> Seq.filter (fun one -> one.RollbackTo = 0L) |> List.ofSeq
        let last = own |> List.tryFindIndexBack (fun one -> one.State = V1Ext.Release.Types.State.Completed)

        own[defaultArg last 0 ..]
        |> List.filter (fun one -> one.IsRolledBack || one.State = V1Ext.Release.Types.State.Aborted)
        |> List.map (fun one -> starts[one.Id])

    /// Exempts the revisions of a table from one version to another.
    member _.Exempt(limit: KnownLimit, first: TableVersion, last: TableVersion) =
        let revisions = min first.Position.Revision last.Position.Revision, last.Position.Revision
        fleet.Journal.Exemptions.Grant(limit, last.AsAnswer.Table, revisions, (first.At, last.At))

    member _.IsExempt(limit: KnownLimit, version: TableVersion) = fleet.Journal.Exemptions.Covers([ limit ], version.AsAnswer)

    /// When a ring first had a release.
    member _.Arrival(ring: string, release: int64) =
        versions.Values |> Seq.tryFind (fun version -> version.Ring = ring && version.Holds release) |> Option.map _.At

    /// What a node has of the staged table and its rings.
    member _.At(node: Node) =
        [ for struct (name, store) in node.Tables do
              if name = Flags.table || store.RevisionScheme.IsRingCopy then yield! Option.toList (find store.Revision) ]
