namespace Regatta.Simulator.Liveness

open System
open System.Collections.Generic
open System.Threading.Tasks
open Regatta.Testing.Simulation
open Regatta.Testing.Simulation.Networking

/// The nodes at the other end of a node's faulty links.
type Scope =
    /// The other nodes of its site.
    | Peers
    | NextPeer
    | OtherSites
    /// Every second node of the other sites.
    | SomeRemoteNodes

type Direction =
    | Inbound
    | Outbound
    | BothWays

/// A fault of one node that does not end by itself. The clients of its site still reach its machine, if that has power.
type NodeFault =
    | Drops of Scope * Direction
    /// Connections are reset and refused.
    | Rejects of Scope
    /// Its links to other sites carry less than it needs.
    | Trickles of bitsPerSecond: int
    | HungDisk
    /// It applies no entries, but takes part in Raft.
    | HungTables
    | Paused
    | Dead
    | NoPower

    static member Draw(random: Random) =
        let oneOf choices = List.randomChoiceWith random choices
        let direction = oneOf [ Inbound; Outbound; BothWays ]

        oneOf
            [ HungDisk
              Drops(Peers, direction)
              oneOf [ Drops(OtherSites, direction); Rejects OtherSites ]
              oneOf [ Drops(NextPeer, direction); Drops(SomeRemoteNodes, direction); Trickles(oneOf [ 300; 4000 ]) ]
              oneOf [ Paused; Dead; NoPower; HungTables ] ]

/// The present faults of single nodes.
type NodeFaults(sites: Site list) =
    let faults = List<Node * NodeFault>()

    let rec nodesIn (node: Node) scope =
        match scope with
        | Peers -> Seq.except [ node ] node.Site.Nodes
        | NextPeer -> Seq.except [ node ] [ node.Site.Nodes[int node.Id % node.Site.Nodes.Count] ]
        | OtherSites -> sites |> Seq.except [ node.Site ] |> Seq.collect _.Nodes
        | SomeRemoteNodes -> nodesIn node OtherSites |> Seq.filter (fun other -> other.Id % 2L = node.Id % 2L)

    let set (isOn: bool) (node: Node, fault) =
        let setPaths scope direction state bitsPerSecond =
            let state, rate = if isOn then state, Option.toNullable bitsPerSecond else LinkState.Up, Nullable()

            for other in nodesIn node scope do
                if direction <> Inbound then node.SetPath(other, state, rate)
                if direction <> Outbound then other.SetPath(node, state, rate)

        match fault with
        | Drops(scope, direction) -> setPaths scope direction LinkState.Stalled None
        | Rejects scope -> setPaths scope BothWays LinkState.Refusing None
        | Trickles rate -> setPaths OtherSites BothWays LinkState.Up (Some rate)
        | HungDisk -> node.IsDiskHung <- isOn
        | HungTables -> node.AreTablesHung <- isOn
        | Paused -> node.IsPaused <- isOn && node.IsServing
        | Dead
        | NoPower -> ()

    /// A thin link must not reopen one that another fault has cut.
    let restoreCuts () =
        for node, fault in faults do
            if fault.IsDrops || fault.IsRejects then set true (node, fault)

    member _.Of(node: Node) = faults |> Seq.filter (fst >> (=) node) |> Seq.map snd |> List.ofSeq

    /// Whether its link carries a few calls. The thinner one carries none in time.
    member all.HasThinLink(node: Node) = List.contains (Trickles 4000) (all.Of node)

    member _.Add(node: Node, fault: NodeFault) : Task =
        faults.Add((node, fault))

        match fault with
        | Dead -> node.KillAsync()
        | NoPower -> node.LosePowerAsync()
        | _ ->
            set true (node, fault)
            if fault.IsTrickles then restoreCuts ()
            Task.CompletedTask

    /// Ends the faults of a node, but does not start it.
    member all.Heal(node: Node) =
        for fault in all.Of node do
            faults.Remove((node, fault)) |> ignore
            set false (node, fault)
            // The faults of two nodes can share a link.
            Seq.iter (set true) faults
            restoreCuts ()
