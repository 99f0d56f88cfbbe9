namespace Regatta.Simulator.Caches

open System
open System.Collections.Generic
open System.Text
open Regatta.Chaos.Operators
open Regatta.Core
open Regatta.Simulator
open Regatta.Testing.Simulation.Groups

/// The content of a table or a ring at one commit. Each value has the revision of its write, so every write changes the content.
[<ReferenceEquality>]
type TableState =
    { Commit: Commit
      Content: Map<string, string> }

    member state.Within(prefix: string) = state.Content |> Map.filter (fun key _ -> key.StartsWith(prefix, StringComparison.Ordinal))

    /// A watch continues from here into any ring. Later commits of the staged table itself are decisions, which no reader gets.
    member state.PrecedesRings = state.Commit.Table = Releases.Flags.table

    /// Whether a watch gets from this state to the other one, in one table or ring.
    member state.LeadsTo(later: TableState) = later.Commit.Continues state.Commit

module Values =
    let describe (value: ReadOnlySpan<byte>) (revision: int64) =
        $"{Encoding.UTF8.GetString(value.Slice(0, min value.Length 60))} ({value.Length} bytes, revision {revision})"

/// Records the content of every commit that a cache may see, in all histories, and what has caused each history break.
type TableStates(fleet: Fleet, oracle: Oracle) =
    static let otherCause = "another replacement"

    let states = Dictionary<struct (string * int64), TableState>()

    /// The first commit after each break, or of each incarnation.
    let causes = Dictionary<Commit, string>()

    let contentOf (store: ITableStore) =
        use view = store.OpenView()
        use cursor = view.Scan(KeyRange.From ReadOnlyMemory.Empty)

        Map
            [ while cursor.MoveNext() do
                  Encoding.UTF8.GetString cursor.Key, Values.describe cursor.Value cursor.Header.ModRevision ]

    /// Steps overlap, so this is a good guess. Only the counts of reached states use it.
    let causeOf (isServed: bool) (commit: Commit) =
        let replacementBy (record: StepRecord) =
            match record.Step with
            | Restore
            | Replace(_, FromBackup) -> Some "a restore"
            | Replace(_, FromFile) when commit.Table = Layout.recreatedTable -> Some "an import"
            | Recreate when commit.Table = Layout.recreatedTable -> Some "a recreation"
            | _ -> None

        // A restored table has its break before it gets its name.
        if commit.Parent.IsNone || not isServed then
            fleet.Journal.Steps |> Seq.rev |> Seq.tryPick replacementBy |> Option.defaultValue otherCause
        elif oracle.Incidents.Contains((commit.Origin, DisksRestored)) then
            "a start from copied disks"
        elif oracle.Incidents.Contains((commit.Origin, SiteRecovered)) then
            "a site recovery"
        else
            "a forced promotion"

    let committed (node, entry: AppliedEntry, commit: Commit) =
        let table = if entry.Store.RevisionScheme.IsRingCopy then Releases.Flags.table else commit.Table

        if List.contains table fleet.Tables then
            states[struct (table, commit.Revision)] <- { Commit = commit; Content = contentOf entry.Store }

            if commit.IsBreak || commit.Parent.IsNone then
                let isServed = fleet.Table(node, commit.Table) |> Option.exists (fun store -> obj.ReferenceEquals(store, entry.Store))
                causes[commit] <- causeOf isServed commit

    let originOf (state: TableState) = state.Commit.Ancestry |> Seq.find (fun commit -> commit.IsBreak || commit.Parent.IsNone)

    do oracle.Lineage.Committed.Add committed

    /// The name of a staged table also stands for its rings. None for a table that was never written.
    member _.Find(table: string, revision: int64) = states.TryFind(struct (table, revision))

    /// What began the history of a state.
    member _.CauseOf(state: TableState) = causes.GetValueOrDefault(originOf state, otherCause)

    /// Whether the table has had a break, or was replaced, since the history of a state began.
    member _.HasLaterBreak(state: TableState) =
        let origin = originOf state
        causes.Keys |> Seq.exists (fun other -> other.Table = origin.Table && other.At > origin.At)
