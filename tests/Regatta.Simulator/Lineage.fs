namespace Regatta.Simulator

open System.Collections.Generic
open Regatta.Core
open Regatta.Testing.Simulation
open Regatta.Testing.Simulation.Groups

/// One state of a table or of the catalogue.
[<ReferenceEquality>]
type Commit =
    {
        Table: string
        State: AppliedState
        Parent: Commit option
        /// Where and when it was first applied.
        Origin: Site
        At: float
    }

    member commit.Revision = commit.State.Revision
    member commit.Epoch = commit.State.Epoch
    member commit.ParentEpoch = commit.Parent |> Option.fold (fun _ parent -> parent.Epoch) (SiteEpoch())
    member commit.IsBreak = commit.State.Break.Revision = commit.Revision

    /// From this commit back to the table's creation.
    member commit.Ancestry = Some commit |> Seq.unfold (Option.map (fun next -> next, next.Parent))

    /// Whether the other commit is this one, or one of its ancestors.
    member commit.Contains(other: Commit) =
        commit.Ancestry |> Seq.takeWhile (fun one -> one.Revision >= other.Revision) |> Seq.contains other

    /// Whether a watch gets from the earlier commit to this one: no break lies between them, except forced promotions of an ordinary table.
    member commit.Continues(earlier: Commit) =
        let isPromotion (one: Commit) = one.Epoch.IsForced && one.Epoch <> one.ParentEpoch && not one.State.Staging.IsStaged
        let later = commit.Ancestry |> Seq.takeWhile (fun one -> one.Revision > earlier.Revision)
        commit.Contains earlier && later |> Seq.filter _.IsBreak |> Seq.forall isPromotion

    /// A restored table has the epoch of its backup at first. Its incarnation says in which one it was created.
    member commit.EpochNumber = max commit.Epoch.Number (commit.State.Incarnation.Number >>> 32)

    member commit.AsAnswer: Answer =
        { Table = commit.Table
          Revision = commit.Revision
          Began = commit.At
          Ended = commit.At
          Source = commit.Origin.Name }

/// Commits that follow each other in one epoch, without a history break.
[<ReferenceEquality>]
type Segment = { First: Commit; mutable Last: Commit }

/// Records all states that any node has applied. By their chain hashes, those of a table form a tree, which forks at each recovery.
type Lineage(fleet: Fleet) =
    let commits = Dictionary<struct (string * ChainHash), Commit>()
    let byRevision = Dictionary<struct (string * int64), Commit>()
    let segments = List<Segment>()
    let highest = Dictionary<struct (Node * string), int64>()
    let committed = Event<Node * AppliedEntry * Commit>()
    let find table (state: AppliedState) = commits.TryFind(struct (table, state.Chain))

    let applied (node: Node, entry: AppliedEntry) =
        let table, state = Catalogue.nameOf entry, entry.Store.Applied
        highest[struct (node, table)] <- max state.Revision (highest.GetValueOrDefault(struct (node, table), 0L))

        if state.Revision > entry.Before.Revision && (find table state).IsNone then
            let commit =
                { Table = table
                  State = state
                  Parent = find table entry.Before
                  Origin = node.Site
                  At = fleet.Journal.Seconds }

            commits[struct (table, state.Chain)] <- commit
            byRevision[struct (table, state.Revision)] <- commit

            match segments |> Seq.tryFind (fun segment -> Some segment.Last = commit.Parent) with
            | Some segment when commit.Epoch = commit.ParentEpoch && not commit.IsBreak -> segment.Last <- commit
            | _ -> segments.Add { First = commit; Last = commit }

            committed.Trigger(node, entry, commit)

    do fleet.Applied.Add applied

    /// Raised when the first node applies a commit.
    member _.Committed = committed.Publish

    /// Oldest first.
    member _.Segments: Segment seq = segments

    member all.SegmentsOf(table: string) = all.Segments |> Seq.filter (fun segment -> segment.First.Table = table)

    /// The catalogue's commits that begin an epoch, oldest first.
    member all.Promotions =
        all.SegmentsOf Catalogue.name |> Seq.map _.First |> Seq.filter (fun first -> first.Epoch <> first.ParentEpoch)

    /// Only the catalogue uses a revision twice. The result is then the later commit.
    member _.Find(table: string, revision: int64) = byRevision.TryFind(struct (table, revision))

    /// None for an empty table.
    member _.Find(table: string, state: AppliedState) = find table state

    /// In any table of that name, such as one that the node serves while it fetches the replacement.
    member _.HighestApplied(node: Node, table: string) = highest.GetValueOrDefault(struct (node, table), 0L)

    /// What a node serves. A damaged table counts as missing.
    member _.At(node: Node, table: string) = fleet.IntactTable(node, table) |> Option.bind (fun store -> find table store.Applied)

    /// The newest commit that any node of a site serves.
    member all.At(site: Site, table: string) = site.Nodes |> Seq.choose (fun node -> all.At(node, table)) |> Seq.sortBy _.At |> Seq.tryLast

    /// The last revision of the leader site that a node follows.
    member all.LeaderRevision(node: Node, table: string) =
        let isFollowed (segment: Segment) = segment.First.Epoch.CompareTo(node.Epoch.GetValueOrDefault()) <= 0
        let newer (best: Commit) (next: Commit) = if next.Epoch.CompareTo best.Epoch >= 0 then next else best
        (all.SegmentsOf table |> Seq.filter isFollowed |> Seq.map _.Last |> Seq.reduce newer).Revision
