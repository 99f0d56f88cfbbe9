/// Faults that kill, pause, stop and start processes.
module Regatta.Chaos.Processes

open System
open System.Threading.Tasks

let private fault name description skipReason inject =
    { Name = name
      Description = description
      Lane = Nodes
      SkipReason = skipReason
      Inject = inject }

let private inParallel (hosts: Host list) (work: Host -> Task<unit>) =
    task {
        let! _ = hosts |> List.map work |> Task.WhenAll
        ()
    }

let private startAll (hosts: Host list) () =
    task {
        for host in hosts do
            host.Start()
    }

let private kill (minSeconds: float) (maxSeconds: float) (choose: FaultContext -> Task<Host list * FaultOutcome>) (context: FaultContext) =
    task {
        let! hosts, outcome = choose context
        do! inParallel hosts _.Kill()

        return
            { Target = Nemesis.names hosts
              HoldTime = Nemesis.randomDuration context.Rng minSeconds maxSeconds
              Heal = Nemesis.healWithOutcome outcome (startAll hosts) }
    }

let private pause (choose: FaultContext -> Task<Host list * FaultOutcome>) (context: FaultContext) =
    task {
        let! hosts, outcome = choose context

        for host in hosts do
            host.Pause()

        let resume () =
            task {
                for host in hosts do
                    host.Resume()
            }

        return
            { Target = Nemesis.names hosts
              HoldTime =
                if context.Rng.Next 3 = 0 then
                    Nemesis.randomDuration context.Rng 4.0 8.0
                else
                    Nemesis.randomDuration context.Rng 0.1 3.0
              Heal = Nemesis.healWithOutcome outcome resume }
    }

let private chosen (hosts: Host list) = Task.FromResult(hosts, Injected "")
let private oneHost (context: FaultContext) = chosen [ Nemesis.anyHost context ]
let private ofSite count (context: FaultContext) = chosen (Nemesis.sample context.Rng count (context.Fleet.Site(Nemesis.anySite context)))

let private leaderOf site (context: FaultContext) =
    task {
        let! node, outcome = Leaders.pick context (site context)
        return [ context.Fleet.Host node ], outcome
    }

let private terminate (context: FaultContext) =
    task {
        let host = Nemesis.anyHost context
        do! host.Terminate()

        return
            { Target = host.Name
              HoldTime = Nemesis.randomDuration context.Rng 0.0 2.0
              Heal = Nemesis.healWith (startAll [ host ]) }
    }

let restartInTurn (hosts: Host list) =
    task {
        for host in hosts do
            do! host.Terminate()
            let! _ = host.WaitForReady()
            ()

        return
            { Target = Nemesis.names hosts
              HoldTime = TimeSpan.Zero
              Heal = Nemesis.noHeal (Injected "each was ready again before the next one ended") }
    }

let private rollingRestart (context: FaultContext) = restartInTurn (context.Fleet.Site(Nemesis.anySite context))

let private killDuringStartup (context: FaultContext) =
    task {
        let host = Nemesis.anyHost context

        for _ in 1..3 do
            do! host.Kill()
            host.Start()
            do! Task.Delay(Nemesis.randomDuration context.Rng 0.1 2.0, TimeProvider.System)

        do! host.Kill()

        return
            { Target = host.Name
              HoldTime = TimeSpan.Zero
              Heal = Nemesis.healWith (startAll [ host ]) }
    }

let private leaderSite (_: FaultContext) = 0
let private followerSite (context: FaultContext) = Nemesis.pick context.Rng context.Fleet.Topology.Followers

let all =
    [ fault "kill-leader" "kill -9 of the table's leader in the leader site" Nemesis.needsNothing (kill 0.0 4.0 (leaderOf leaderSite))
      fault
          "kill-puller"
          "kill -9 of the table's leader in a follower site, which pulls"
          Nemesis.needsFollowers
          (kill 0.0 4.0 (leaderOf followerSite))
      fault "kill-node" "kill -9 of any node" Nemesis.needsNothing (kill 0.0 4.0 oneHost)
      fault
          "kill-majority"
          "kill -9 of a majority of a site at once"
          Nemesis.needsThreeNodes
          (kill 0.0 3.0 (fun context -> ofSite (1 + context.Fleet.Topology.NodesPerSite / 2) context))
      fault
          "kill-site"
          "kill -9 of all nodes of a site at once"
          Nemesis.needsNothing
          (kill 0.0 5.0 (fun context -> ofSite context.Fleet.Topology.NodesPerSite context))
      fault
          "kill-everything"
          "kill -9 of all nodes of all sites at once"
          Nemesis.needsNothing
          (kill 0.0 2.0 (fun context -> chosen context.Fleet.Hosts))
      fault "kill-in-the-start" "kill -9 of a node that is starting, three times" Nemesis.needsNothing killDuringStartup
      fault "pause-leader" "SIGSTOP of the table's leader in the leader site" Nemesis.needsNothing (pause (leaderOf leaderSite))
      fault
          "pause-puller"
          "SIGSTOP of the table's leader in a follower site, which pulls"
          Nemesis.needsFollowers
          (pause (leaderOf followerSite))
      fault "pause-node" "SIGSTOP of any node" Nemesis.needsNothing (pause oneHost)
      fault
          "pause-majority"
          "SIGSTOP of a majority of a site at once"
          Nemesis.needsThreeNodes
          (pause (fun context -> ofSite (1 + context.Fleet.Topology.NodesPerSite / 2) context))
      fault
          "pause-site"
          "SIGSTOP of all nodes of a site at once"
          Nemesis.needsNothing
          (pause (fun context -> ofSite context.Fleet.Topology.NodesPerSite context))
      fault "terminate-node" "SIGTERM of a node, which must stop with exit code 0" Nemesis.needsNothing terminate
      fault "rolling-restart" "SIGTERM and start of each node of a site, one after the other" Nemesis.needsNothing rollingRestart ]
