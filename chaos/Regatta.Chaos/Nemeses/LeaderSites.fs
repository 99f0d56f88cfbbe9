/// Faults that change the leader site.
module Regatta.Chaos.LeaderSites

open System
open Grpc.Core
open Regatta.Protocol.V1Ext

[<Literal>]
let name = "move-leader-site"

/// Asks any node of a site to make it the leader site. Throws RpcException if that was refused, or not done in time.
let private promote (context: FaultContext) site (seconds: float) =
    let node = Nemesis.pick context.Rng (context.Fleet.Topology.NodesOf site)
    let deadline = Nullable(DateTime.UtcNow.AddSeconds seconds)
    Site.SiteClient(context.NodeConnections.Invoker node).PromoteAsync(PromoteRequest(), deadline = deadline).ResponseAsync

/// Repeats a planned promotion, which other faults may hinder. None, and a finding, if it never succeeds.
let promoteUntilDone (context: FaultContext) (site: int) =
    Wait.untilAnswered context.Journal $"the promotion of the {NodeId.siteName site} site" (fun () -> promote context site 20.0)

/// The history is read from the first site, so that one leads again in the end.
let private move (context: FaultContext) =
    task {
        let site = Nemesis.pick context.Rng context.Fleet.Topology.Followers

        let! outcome =
            task {
                try
                    let! _ = promote context site 10.0
                    return Injected "and back"
                with :? RpcException as e ->
                    return NotInjected $"{e.StatusCode}: {e.Status.Detail}"
            }

        return
            { Target = $"to the {NodeId.siteName site} site"
              HoldTime = Nemesis.randomDuration context.Rng 1.0 6.0
              Heal =
                fun () ->
                    task {
                        let! _ = promoteUntilDone context 0
                        return outcome
                    } }
    }

let all =
    [ { Name = name
        Description = "a follower site becomes the leader site, and after a while the former one again"
        // Not while a follower site loses its disks: it may be the one that leads.
        Lane = Nodes
        SkipReason = Nemesis.needsFollowers
        Inject = move } ]
