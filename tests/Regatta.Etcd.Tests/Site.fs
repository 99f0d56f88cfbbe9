/// A leader site and a follower site whose nodes have ports for etcd's clients.
module Regatta.Etcd.Tests.Site

open System
open System.IO
open System.Threading.Tasks
open Grpc.Core
open Regatta.Testing
open Regatta.Testing.Nodes

/// Nodes with ports for etcd's clients. The last one is the follower site's.
type Sites(starts: NodeStart list, leader: Ports list, follower: Ports) =
    let starts = Array.ofList starts
    let nodes = starts |> Array.map NodeProcess.Start
    member _.Leader = leader
    member _.Follower = follower
    member _.Nodes = List.ofArray nodes

    /// Kills a node and starts it again with its data.
    member _.Restart(index: int) =
        task {
            do! nodes[index].Kill()
            (nodes[index] :> IDisposable).Dispose()
            nodes[index] <- NodeProcess.Start starts[index]
            do! nodes[index].Ready()
        }

    interface IDisposable with
        member _.Dispose() =
            for node in nodes do
                (node :> IDisposable).Dispose()

/// Runs a test with a leader site of so many nodes, and a follower site of one, each node started as `adapt` says.
let withAdaptedSites (adapt: NodeStart -> NodeStart) count (body: Sites -> Task<unit>) =
    AsyncDisposal.run (fun () ->
        task {
            use scratch = new Scratch()
            let ports = [ for _ in 0..count -> Ports.Take() ]
            let follower, leader = List.head ports, List.tail ports
            let listen (ports: Ports) = [ "--etcd.listen"; $"{ports.Etcd}=default" ]
            let addresses = [ for ports in leader -> $"http://127.0.0.1:{ports.Replication}" ]

            let starts =
                [ for id in 1..count do
                      Launch.siteNode id (scratch.Sub $"leader-{id}") leader (listen leader[id - 1])

                  Launch.followerNode addresses 1 (scratch.Sub "follower") [ follower ] (listen follower) ]

            try
                use sites = new Sites(List.map adapt starts, leader, follower)

                for node in sites.Nodes do
                    do! node.Ready()

                do! body sites
            finally
                for taken in ports do
                    (taken :> IDisposable).Dispose()
        })

let withSites count body = withAdaptedSites id count body

/// One node at each site, started by the first test that needs them. Such a test has keys of its own, and leaves the nodes running.
module SharedSites =
    let private started = TaskCompletionSource<Sites> TaskCreationOptions.RunContinuationsAsynchronously
    let private released = TaskCompletionSource<unit> TaskCreationOptions.RunContinuationsAsynchronously

    let private running =
        lazy
            (task {
                try
                    do!
                        withSites 1 (fun sites ->
                            started.SetResult sites
                            released.Task)
                with error when not started.Task.IsCompleted ->
                    started.SetException error
            })

    let using (body: Sites -> Task<unit>) =
        AsyncDisposal.run (fun () ->
            task {
                running.Force() |> ignore
                let! sites = started.Task
                do! body sites
            })

    /// To be called after the last test.
    let stop () =
        released.SetResult()
        if running.IsValueCreated then running.Value.GetAwaiter().GetResult()

/// Errors that the loss of a node explains.
let isLoss (error: RpcException) =
    match error.StatusCode with
    | StatusCode.Unavailable
    | StatusCode.DeadlineExceeded
    | StatusCode.Cancelled -> true
    | StatusCode.Unknown ->
        // The fate of a write.
        [ "possibly due to previous leader failure"; "may or may not have been applied" ]
        |> List.exists error.Status.Detail.Contains
    | StatusCode.Internal -> not (isNull error.Status.DebugException)
    | _ -> false
