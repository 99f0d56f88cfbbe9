module Regatta.EndToEnd.Tests.SiteKillTests

open System
open System.Threading.Tasks
open Expecto
open Regatta.Testing
open Regatta.Testing.Nodes

let private size = { Workers = 8; KeysPerWorker = 6; MaxValueBytes = 400 }

/// The kinds of faults. Their nodes are selected when they are injected.
type private Fault =
    | KillLeader
    | KillFollower
    | KillTwo
    | KillAll
    | StopLeader
    | StopFollower

let private kills = [ KillLeader; KillFollower; KillTwo; KillAll ]
let private stops = [ StopLeader; StopLeader; StopFollower ]

/// All kinds of faults in each repetition, in random order, so that a short run has all of them, too.
let private shuffled (random: Random) (faults: Fault list) =
    let shuffled = Array.ofList faults
    random.Shuffle shuffled
    List.ofArray shuffled

/// The longest and how often.
type private MaxDuration() =
    let mutable longest = TimeSpan.Zero
    let mutable count = 0

    member _.Add time =
        count <- count + 1
        longest <- max longest time

    member _.Summary description =
        if count = 0 then
            ""
        else
            $", writes through every other node went on within {longest.TotalSeconds:f2} s {description} ({count} times)"

type private FaultInjector(site: Site, load: SiteLoad, random: Random) =
    let afterKill = MaxDuration()
    let afterStop = MaxDuration()
    let mutable killed = 0
    let mutable whileStarting = 0
    let mutable events = 0

    let randomDelay (maxMs: int) = Task.Delay(TimeSpan.FromMilliseconds(float (random.Next maxMs)), TimeProvider.System)

    let victims fault =
        task {
            let! leader = site.Leader()
            let followers = Site.All |> List.except [ leader ]

            return
                match fault with
                | KillLeader
                | StopLeader -> [ leader ]
                | KillFollower
                | StopFollower -> [ followers[random.Next 2] ]
                | KillTwo -> Site.All |> List.except [ random.Next 3 ]
                | KillAll -> Site.All
        }

    /// Now and then one is killed again in the middle of its start.
    let restart index =
        task {
            site.Start index

            if random.Next 5 = 0 then
                do! randomDelay 2500
                do! site.Kill [ index ]
                whileStarting <- whileStarting + 1
                site.Start index
        }

    let kill fault (nodes: int list) =
        task {
            do! site.Kill nodes
            killed <- killed + nodes.Length

            if nodes.Length = 1 then
                let! gap = load.WaitForWritesOn(Site.Except nodes.Head, $"%A{fault}")
                afterKill.Add gap

            do! randomDelay 1500

            for index in nodes do
                do! restart index
        }

    /// Most stops of the leader last at least until the others write without it.
    let stop fault (node: int) =
        task {
            site.Node(node).Pause()
            let until = Task.Delay(TimeSpan.FromMilliseconds(float (random.Next(100, Scale.pick 2_000 10_000))), TimeProvider.System)
            let writesResumed = load.WaitForWritesOn(Site.Except node, $"%A{fault}")

            if fault = StopLeader && random.Next 4 > 0 then
                let! _ = writesResumed
                ()

            do! until
            // It reads them first when it continues, and may still believe that it is the leader.
            load.ReadOn(node, 16)
            site.Node(node).Resume()
            let! gap = writesResumed
            afterStop.Add gap
        }

    member _.Inject(fault: Fault) =
        task {
            events <- events + 1
            let! nodes = victims fault
            do! randomDelay 300

            match fault with
            | KillLeader
            | KillFollower
            | KillTwo
            | KillAll -> do! kill fault nodes
            | StopLeader
            | StopFollower -> do! stop fault nodes.Head

            do! site.WaitUntilReady()
            let! _ = load.WaitForWritesOn(Site.All, $"the site was whole again after %A{fault}")
            do! load.WaitForWrites 50
        }

    member _.Summary =
        let kills = if killed = 0 then "" else $" ({killed} nodes killed under load and {whileStarting} during the start after it)"
        $"""{events} faults{kills}{afterKill.Summary "of the kill of one node"}{afterStop.Summary "of a SIGSTOP"}"""

let private faultTest name (options: string list) (kinds: Fault list) (rounds: int) =
    taskCase name (fun () ->
        task {
            use site = new Site(options)
            let random = Random Seed.current
            do! site.StartAll()
            let load = SiteLoad(site, size, 6)
            let faults = FaultInjector(site, load, random)

            for round in 1..rounds do
                for fault in shuffled random kinds do
                    do! load.Begin(random.Next(1, 300))
                    do! faults.Inject fault
                    do! load.StopAndVerify $"after %A{fault}"

                // The long set takes the better part of an hour.
                if round % 10 = 0 then
                    printfn $"site, after {round} of {rounds} rounds with seed {Seed.current}: {faults.Summary}; {load.Summary}"

            Report.record $"site, %s{name}: {faults.Summary}; {load.Summary}"
        })

let tests =
    testList
        "a site of three nodes"
        [ faultTest
              "kill -9 of the leader, a follower, two and all: no acknowledged write is lost, no read is stale"
              []
              kills
              (Scale.pick 1 84)
          faultTest
              "SIGSTOP and SIGCONT of the leader and of followers: no acknowledged write is lost, no read is stale"
              []
              stops
              (Scale.pick 1 67)
          faultTest
              "on the DotNext engine, kill -9 of the leader and of all: no acknowledged write is lost, no read is stale"
              [ "--raft.engine"; "dotnext" ]
              [ KillLeader; KillAll ]
              (Scale.pick 1 10)
          |> Tier.long ]
