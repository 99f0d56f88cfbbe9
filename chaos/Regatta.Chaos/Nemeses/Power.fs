/// Power losses and lost disks.
module Regatta.Chaos.Power

open System
open System.Threading.Tasks
open Regatta.Testing.Nodes

let private fault name description skipReason inject =
    { Name = name
      Description = description
      Lane = Nodes
      SkipReason = skipReason
      Inject = inject }

/// Unsynced data is lost.
let private cutPower (hosts: Host list) =
    task {
        for host in hosts do
            // Ignore its messages: it is killed at once.
            host.AllowExit ""

            match host.Storage with
            | Dedicated disk -> disk.CutPower()
            | Shared _ -> ()

        let! _ = hosts |> List.map _.Kill() |> Task.WhenAll

        for host in hosts do
            match host.Storage with
            | Dedicated disk -> disk.Restore()
            | Shared _ -> ()
    }

let private powerLoss (choose: FaultContext -> Host list) (context: FaultContext) =
    task {
        let hosts = choose context
        do! cutPower hosts

        let start () =
            task {
                for host in hosts do
                    host.Start()
            }

        return
            { Target = Nemesis.names hosts
              HoldTime = Nemesis.randomDuration context.Rng 0.0 3.0
              Heal = Nemesis.healWith start }
    }

/// At most one lost disk per site: it must recover before other faults are injected into nodes.
let private wipe (context: FaultContext) =
    task {
        let! host = Nemesis.pickReadyHost context
        do! host.Kill()
        host.Wipe()
        host.Start()
        let! isReady = host.WaitForReady()

        return
            { Target = host.Name
              HoldTime = TimeSpan.Zero
              Heal = Nemesis.noHeal (Injected(if isReady then "it came back by itself" else "it did not come back")) }
    }

let private wipeSite (context: FaultContext) =
    task {
        let site = Nemesis.pick context.Rng context.Fleet.Topology.Followers
        let hosts = context.Fleet.Site site
        let! _ = hosts |> List.map _.Kill() |> Task.WhenAll

        for host in hosts do
            host.Wipe()

        // From here on it is a new site without any acknowledged data.
        context.Fleet.BeginTraces site

        for host in hosts do
            host.Start()

        let! ready = hosts |> List.map _.WaitForReady() |> Task.WhenAll

        return
            { Target = $"the {NodeId.siteName site} site"
              HoldTime = TimeSpan.Zero
              Heal = Nemesis.noHeal (Injected(if Array.forall id ready then "it was founded anew" else "it was not founded anew")) }
    }

let all =
    [ fault
          "power-loss-node"
          "power loss of a node: unsynced data is lost"
          Nemesis.needsDedicatedDisks
          (powerLoss (fun context -> [ Nemesis.anyHost context ]))
      fault
          "power-loss-site"
          "power loss of all nodes of a site at once"
          Nemesis.needsDedicatedDisks
          (powerLoss (fun context -> context.Fleet.Site(Nemesis.anySite context)))
      fault "power-loss-everywhere" "power loss of all nodes of all sites at once" Nemesis.needsDedicatedDisks (powerLoss _.Fleet.Hosts)
      fault "wiped-disk" "a node's disk is lost, and it starts with an empty one" Nemesis.needsThreeNodes wipe
      fault "wiped-site" "all disks of a follower site are lost" Nemesis.needsFollowers wipeSite ]
