/// Faults that change the leader site.
module Regatta.Chaos.LeaderSites

open System
open Grpc.Core
open Regatta.Protocol.V1Ext

[<Literal>]
let name = "move-leader-site"

/// Asks any node of a site to make it the leader site; the reason if that was refused, or not done in time.
let private promote (context: FaultContext) site (seconds: float) =
    task {
        let node = Nemesis.pick context.Rng (context.Fleet.Topology.NodesOf site)

        try
            let deadline = Nullable(DateTime.UtcNow.AddSeconds seconds)

            let! _ =
                Site.SiteClient(context.NodeConnections.Invoker node).PromoteAsync(PromoteRequest(), deadline = deadline).ResponseAsync

            return None
        with :? RpcException as e ->
            return Some $"{e.StatusCode}: {e.Status.Detail}"
    }

/// The history is read from the first site, so that one leads again in the end.
let private move (context: FaultContext) =
    task {
        let site = Nemesis.pick context.Rng context.Fleet.Topology.Followers
        let! error = promote context site 10.0

        return
            { Target = $"to the {NodeId.siteName site} site"
              HoldTime = Nemesis.randomDuration context.Rng 1.0 6.0
              Heal =
                fun () ->
                    task {
                        let! _ =
                            Wait.until context.Journal "the first site leads again" (fun () ->
                                task {
                                    let! error = promote context 0 20.0
                                    return if error.IsNone then Some() else None
                                })

                        return
                            match error with
                            | None -> Injected "and back"
                            | Some reason -> NotInjected reason
                    } }
    }

let all =
    [ { Name = name
        Description = "a follower site becomes the leader site, and after a while the former one again"
        // Not while a follower site loses its disks: it may be the one that leads.
        Lane = Nodes
        SkipReason = Nemesis.needsFollowers
        Inject = move } ]
