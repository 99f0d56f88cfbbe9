/// Faults that transfer or kill leaders.
module Regatta.Chaos.Leaders

open System
open System.Threading
open System.Threading.Tasks
open Google.Protobuf
open Grpc.Core
open Regatta.Protocol.V1
open Regatta.Protocol.V1Ext

let private shortDeadline () = Nullable(DateTime.UtcNow.AddSeconds 1.0)

/// The node's status of the table; None: it does not have the table, or does not answer.
let status (context: FaultContext) (node: NodeId) =
    task {
        try
            let! status =
                Cluster
                    .ClusterClient(context.NodeConnections.Invoker node)
                    .StatusAsync(StatusRequest(), deadline = shortDeadline ())
                    .ResponseAsync

            match status.Tables.TryGetValue context.Table with
            | true, table -> return Some table
            | _ -> return None
        with :? RpcException ->
            return None
    }

/// The leader of the table in a site, as reported by its nodes; None if no node answers in time.
let find (context: FaultContext) site =
    task {
        let! statuses = context.Fleet.Topology.NodesOf site |> List.map (status context) |> Task.WhenAll

        return
            statuses
            |> Seq.choose id
            |> Seq.sortByDescending _.RaftTerm
            |> Seq.tryHead
            |> Option.map (fun status -> { Site = site; Node = int status.Leader - 1 })
            |> Option.filter (fun node -> node.Node >= 0)
    }

/// The leader, or a random node if none is known: then the fault hits the wrong one.
let pick (context: FaultContext) site =
    task {
        match! find context site with
        | Some node -> return node, Injected ""
        | None ->
            return Nemesis.pick context.Rng (context.Fleet.Topology.NodesOf site), NotInjected "nobody knew who leads; done to any node"
    }

let private move (context: FaultContext) =
    task {
        let site = Nemesis.anySite context
        let! from, _ = pick context site
        let target = context.Fleet.Topology.NodesOf site |> List.except [ from ] |> Nemesis.pick context.Rng

        let! outcome =
            task {
                try
                    let request = MoveLeaderRequest(Table = ByteString.CopyFromUtf8 context.Table, NodeId = uint64 (target.Node + 1))
                    // Longer than a node tries.
                    let deadline = Nullable(DateTime.UtcNow.AddSeconds 10.0)

                    let! _ =
                        Site.SiteClient(context.NodeConnections.Invoker from).MoveLeaderAsync(request, deadline = deadline).ResponseAsync

                    return Injected "moved"
                with :? RpcException as e ->
                    return NotInjected $"not moved: {e.StatusCode}"
            }

        return
            { Target = $"from {NodeId.name from} to {NodeId.name target}"
              HoldTime = TimeSpan.Zero
              Heal = Nemesis.noHeal outcome }
    }

let all =
    [ { Name = "move-leader"
        Description = "the table's leadership is transferred to another node"
        Lane = Other
        SkipReason = Nemesis.needsThreeNodes
        Inject = move } ]
