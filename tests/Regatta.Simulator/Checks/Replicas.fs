/// Checks what each node holds, also when no client asks: one history in each epoch (G7), and an honest staleness (G5).
module Regatta.Simulator.Replicas

open System.Collections.Generic
open Regatta.Core
open Regatta.Testing.Simulation

let monitor (fleet: Fleet) (oracle: Oracle) =
    let journal = fleet.Journal
    let revisions = HashSet<struct (Incarnation * SiteEpoch * int64)>()

    let committed (node: Node, _, commit: Commit) =
        if not (revisions.Add(struct (commit.State.Incarnation, commit.Epoch, commit.Revision))) then
            let text =
                $"revision {commit.Revision} of {commit.Table} has another history at {node.Name}, in epoch {commit.Epoch.Number}"
            // No client sees the catalogue's revisions, so older disks use them again. That fences the sites that have had them.
            journal.Judge("one history", [ if commit.Table = Catalogue.name then OlderDisks ], commit.AsAnswer, Some text)

    let checkStaleness (node: Node) =
        for struct (table, store) in node.Tables do
            let age = oracle.OutdatedFor store.Applied

            match Option.ofNullable (node.StalenessOf table) with
            | Some bound when age * fleet.MinClockRate > bound.TotalSeconds ->
                let text = $"{node.Name} says that {table} is %.3f{bound.TotalSeconds} s stale, but lacks a write of %.3f{age} s ago"
                journal.Judge("staleness", [ OlderDisks ], journal.Answer(node.Name, table, store.Revision, journal.Seconds), Some text)
            | _ -> ()

    oracle.Lineage.Committed.Add committed
    oracle.Sampled.Add(fun () -> Seq.iter checkStaleness fleet.Nodes)
    fleet.Applied.Add(fun (_, entry) -> if entry.IsSnapshot then journal.Reach "snapshot")
