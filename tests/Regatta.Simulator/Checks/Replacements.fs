namespace Regatta.Simulator

open System
open System.Collections.Generic
open System.Text
open System.Text.Json
open Regatta.Chaos.Operators
open Regatta.Core
open Regatta.Testing.Simulation
open Regatta.Testing.Simulation.Groups

/// A restore or an import that has given a table's name to a new table.
[<NoComparison>]
type TableSwitch =
    {
        Site: Site
        /// The former table's last state when the site listed the hidden table.
        Former: Commit
        /// The new table's incarnation number.
        Successor: int64
        ListedAt: float
        SwitchedAt: float
    }

/// Checks that replacing a table loses no write that was acknowledged meanwhile. It does not look at freezes, only at their effect.
type Replacements(fleet: Fleet, lineage: Lineage) =
    let journal = fleet.Journal
    let pending = Dictionary<Site * string, Commit * float>()
    let switches = List<TableSwitch>()

    let read (catalogue: ITableStore) (key: string) = catalogue.Get(ReadOnlySpan(Encoding.UTF8.GetBytes key), true)

    /// Only a restored table stores its incarnation number.
    let incarnationOf (record: PointReadResult) =
        use json = JsonDocument.Parse record.Value

        match json.RootElement.TryGetProperty "incarnation" with
        | true, number -> number.GetInt64()
        | _ -> 0L

    let observe (catalogue: ITableStore) (change: Commit) (table: string) =
        let hidden, named = read catalogue $"restore/{table}", read catalogue $"table/{table}"
        let isChanged (record: PointReadResult) = record.Found && record.Header.ModRevision = change.Revision

        match pending.TryFind((change.Origin, table)), lineage.At(change.Origin, table) with
        | _, Some former when isChanged hidden -> pending[(change.Origin, table)] <- (former, change.At)
        | Some(former, listedAt), _ when not hidden.Found ->
            pending.Remove((change.Origin, table)) |> ignore

            if isChanged named then
                switches.Add
                    { Site = change.Origin
                      Former = former
                      Successor = incarnationOf named
                      ListedAt = listedAt
                      SwitchedAt = change.At }
        | _ -> ()

    do
        lineage.Committed.Add(fun (_, entry: AppliedEntry, commit: Commit) ->
            if commit.Table = Catalogue.name then Layout.tables |> List.iter (observe entry.Store commit))

    /// Whether one site, within one epoch, has replaced the table of the first commit by that of the second.
    member _.Separate(earlier: Commit, later: Commit) =
        let isBetween (switch: TableSwitch) =
            switch.Site = later.Origin && switch.Successor = later.State.Incarnation.Number && switch.Former.Contains earlier

        earlier.Origin = later.Origin && earlier.Epoch = later.Epoch && switches.Exists isBetween

    member _.Check(writes: Answer list) =
        for switch in switches do
            for write in writes |> List.filter (fun write -> switch.ListedAt <= write.Began && write.Began <= switch.SwitchedAt) do
                let isDiscarded (commit: Commit) = commit.Origin = switch.Site && commit.State.Incarnation = switch.Former.State.Incarnation

                if lineage.Find(write.Table, write.Revision) |> Option.exists isDiscarded then
                    let lost = $"revision {write.Revision} of {write.Table}, of {write.Source} at %.3f{write.Began} s"
                    journal.Fail("write during a replacement", $"{switch.Site.Name} has acknowledged {lost}, and then replaced the table")
