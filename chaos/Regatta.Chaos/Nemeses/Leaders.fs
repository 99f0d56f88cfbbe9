/// Faults that transfer or kill leaders.
module Regatta.Chaos.Leaders

open System
open System.Threading
open System.Threading.Tasks
open Google.Protobuf
open Grpc.Core
open Regatta.Protocol.V1
open Regatta.Protocol.V1Ext

let private soon () = Nullable(DateTime.UtcNow.AddSeconds 1.0)

/// The node's status of the table; None: it does not have the table, or does not answer.
let status (context: FaultContext) (place: Place) =
    task {
        try
            let! status =
                Cluster.ClusterClient(context.NodeConnections.To place).StatusAsync(StatusRequest(), deadline = soon ()).ResponseAsync

            match status.Tables.TryGetValue context.Table with
            | true, table -> return Some table
            | _ -> return None
        with :? RpcException ->
            return None
    }

/// The leader of the table in a site, as reported by its nodes; None if no node answers in time.
let find (context: FaultContext) site =
    task {
        let! answers = context.Fleet.Shape.Of site |> List.map (status context) |> Task.WhenAll

        return
            answers
            |> Seq.choose id
            |> Seq.sortByDescending _.RaftTerm
            |> Seq.tryHead
            |> Option.map (fun status -> { Site = site; Node = int status.Leader - 1 })
            |> Option.filter (fun place -> place.Node >= 0)
    }

/// The leader, or a random node if none is known: then the fault hits the wrong one.
let pick (context: FaultContext) site =
    task {
        match! find context site with
        | Some place -> return place, Inflicted ""
        | None -> return Nemesis.one context.Draw (context.Fleet.Shape.Of site), NotInflicted "nobody knew who leads; done to any node"
    }

let private move (context: FaultContext) =
    task {
        let site = Nemesis.anySite context
        let! from, _ = pick context site
        let into = context.Fleet.Shape.Of site |> List.except [ from ] |> Nemesis.one context.Draw

        let! came =
            task {
                try
                    let request = MoveLeaderRequest(Table = ByteString.CopyFromUtf8 context.Table, NodeId = uint64 (into.Node + 1))
                    // Longer than a node tries.
                    let deadline = Nullable(DateTime.UtcNow.AddSeconds 10.0)
                    let! _ = Site.SiteClient(context.NodeConnections.To from).MoveLeaderAsync(request, deadline = deadline).ResponseAsync
                    return Inflicted "moved"
                with :? RpcException as e ->
                    return NotInflicted $"not moved: {e.StatusCode}"
            }

        return
            { Target = $"from {Place.name from} to {Place.name into}"
              Lasts = TimeSpan.Zero
              Heal = Nemesis.over came }
    }

let all =
    [ { Name = "move-leader"
        What = "the table's leadership is transferred to another node"
        Lane = Other
        Obstacle = Nemesis.needsThree
        Inflict = move } ]
