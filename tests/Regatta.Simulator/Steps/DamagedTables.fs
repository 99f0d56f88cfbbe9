namespace Regatta.Simulator

open System.Threading.Tasks
open Regatta.Core
open Regatta.Testing.Simulation
open Regatta.Testing.Simulation.Groups

/// Damages tables, and checks their repairs. See docs/design/storage.md#damaged-tables.
type DamagedTables(fleet: Fleet, oracle: Oracle) =
    let journal = fleet.Journal

    /// A node would delay a fourth repair by a minute.
    let mutable remaining = 3

    let isAlone (node: Node) = node.Site.Nodes.Count = 1

    /// Whether a table is known not to continue a state.
    let lacks (state: AppliedState) (table: ITableStore) =
        table.Revision < state.Revision
        || (let read = table.ReadChainHash state.Revision in state.Revision > 0L && read.Found && read.Chain <> state.Chain)

    let repaired (node: Node) (entry: AppliedEntry) =
        let source = if isAlone node then "the upstream" else "a peer"
        journal.Log $"REPAIRED from {source}: {entry.Table.Name} at {node.Name}, revision {entry.Before.Revision} to {entry.Store.Revision}"
        journal.Reach $"repaired from {source}"
        if entry.Table.GroupId = 1L then journal.Reach "repaired catalogue"

        // A peer's snapshot is a state of the node's own Raft log.
        if isAlone node && lacks entry.Before entry.Store then
            journal.Fail("repair", $"{node.Name} loses revision {entry.Before.Revision} of {entry.Table.Name} in a repair")

    /// The cases of docs/reference/known-limits.md, and the leader site's only copy.
    let needsOperator (node: Node) (copy: DamagedTable) =
        let hasLed = List.contains node.Site oracle.Leaders

        let mayBeGivenUp (struct (_, led: ITableStore)) =
            led.Applied.Incarnation = copy.State.Incarnation
            && (lacks copy.State led || (hasLed && led.Break <> copy.Flushed.Break))

        let isFormerCatalogue = hasLed && copy.GroupId = 1L && copy.Flushed.Epoch <> oracle.LatestEpoch

        isAlone node
        && (node.Site = oracle.Leader
            || (copy.Damage = TableDamage.Closed && (isFormerCatalogue || Seq.exists mayBeGivenUp oracle.Leader.Nodes[0].Tables)))

    do fleet.World.Applied.Add(fun (struct (node, entry)) -> if entry.IsRepair then repaired node entry)

    /// Spares the last good copy of a larger site. At the leader site's only node, a table can only fail to open during an incident.
    /// Returns whether it has damaged the table.
    member _.TryDamage(node: Node, table: string, damage: TableDamage) =
        let hasGoodCopy (one: Node) = fleet.IntactTable(one, table).IsSome
        let peers = node.Site.Nodes |> Seq.except [ node ]
        let mayFailToOpen = damage = TableDamage.Closed && table <> Catalogue.name && oracle.Incidents.Count > 0

        let isAllowed =
            remaining > 0
            && hasGoodCopy node
            && if isAlone node then node.Site <> oracle.Leader || mayFailToOpen else Seq.exists hasGoodCopy peers

        if isAllowed then
            let isAwaited = oracle.Lineage.At(oracle.Leader, table) |> Option.forall (fun commit -> commit.Epoch <> oracle.LatestEpoch)

            let hasHandedOver = oracle.LatestEpoch.PromotedBy = node.Site.Id && not oracle.LatestEpoch.IsForced

            if isAlone node && isAwaited && hasHandedOver && damage = TableDamage.Closed then
                oracle.Incidents.Add((node.Site, HandoverDamaged))

            remaining <- remaining - 1
            node.Damage(fleet.Table(node, table).Value.Applied.Incarnation, damage)
            journal.Reach(if damage = TableDamage.Open then "damaged open table" else "damaged closed table")

        isAllowed

    /// Where a node must not repair a table, the disk returns the right bytes again, and the node restarts.
    member _.UndoUnrepairable() : Task =
        task {
            for node in fleet.Nodes do
                // The node gets the time to make a mistake.
                if Seq.exists (needsOperator node) node.DamagedTables then do! fleet.Sleep 5.0

                for copy in node.DamagedTables |> Seq.filter (needsOperator node) |> List.ofSeq do
                    journal.Log $"UNDO the damage to group {copy.GroupId} at {node.Name}"
                    journal.Reach "damage needs an operator"
                    do! node.StopAsync()
                    node.UndoDamage copy.GroupId
                    oracle.Sample()
                    node.StartAsync() |> ignore
        }
