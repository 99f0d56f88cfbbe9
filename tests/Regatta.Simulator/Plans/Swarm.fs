namespace Regatta.Simulator

open System
open Regatta.Chaos.Operators
open Regatta.Simulator.Liveness
open Regatta.Testing.Simulation.Groups
open Regatta.Testing.Simulation.Networking

/// Draws the plan of a seed, for swarm testing: each seed turns on its own few features and families of faults, so that these meet often.
type Swarm(seed: int) =
    // Neighbouring seeds would give Random similar first numbers.
    let random = Random(BitConverter.ToInt32(Security.Cryptography.SHA256.HashData(BitConverter.GetBytes seed), 0))

    let oneOf (choices: 'a list) = List.randomChoiceWith random choices
    let chance percent = random.Next 100 < percent
    let subset (choices: (int * 'a) list) = choices |> List.filter (fst >> chance) |> List.map snd
    let any () = random.Next 60
    let standby () = Standby(any ())
    let follower () = oneOf [ Former; Former; standby (); Follower(any ()) ]
    let site () = oneOf [ Leader; follower () ]
    let state () = oneOf [ LinkState.Stalled; LinkState.Refusing ]
    let loss () = oneOf [ Killed; PoweredOff; CutOff(state ()); CutOff(state ()) ]
    let seconds () = oneOf [ 1; 3; 12 ]
    let pause () = if chance 4 then 18_000 else random.Next(oneOf [ 100; 2000; 6000 ])
    let paced (steps: Step list) = [ for step in steps -> step, pause () ]
    let single (choices: Step list) = paced [ oneOf choices ]

    let drawSites (hasWitnesses: bool) =
        let names = List.take (oneOf [ 3; 3; 3; 3; 4; 4; 5 ]) [ "home"; "east"; "west"; "north"; "south" ]
        let isTree, isChain, areMutual, hasClusters = chance 50, chance 15, chance 15, chance 50

        [ for index, name in List.indexed names do
              let mayLead = index < 2 || (index = 2 && (areMutual || hasWitnesses || chance 60)) || (hasWitnesses && chance 85)

              { Name = name
                Nodes = if hasClusters && chance 35 then 3 else 1
                Upstreams =
                  if index = 0 then []
                  elif areMutual && index <= 2 then [ names[3 - index]; names.Head ]
                  elif isChain then [ names[index - 1] ]
                  elif isTree then List.take index names |> List.randomShuffleWith random |> List.truncate (random.Next(1, 3))
                  else [ names.Head ]
                MayLead = mayLead
                HasAddress = mayLead || index < names.Length - 1 || chance 50
                Distance = if chance 5 then random.Next(300, 1000) else random.Next(1, 60) } ]

    /// A site that may lead must not follow one that may not: `status` reports that as a mistake in the configuration.
    let sites (hasWitnesses: bool) =
        let drawn = drawSites hasWitnesses
        let mayLead name = drawn |> List.exists (fun site -> site.Name = name && site.MayLead)
        [ for site in drawn -> { site with MayLead = site.MayLead && List.forall mayLead site.Upstreams } ]

    let damage target =
        let table = oneOf [ Layout.permanentTable; Layout.permanentTable; Layout.recreatedTable; Catalogue.name ]
        Damage(target, any (), table, oneOf [ TableDamage.Open; TableDamage.Closed ])

    /// A fault between two steps of the next promotion or recovery.
    let aimedFault (hasWitnesses: bool) =
        let atActor =
            oneOf
                [ CrashSite(Actor, oneOf [ 0; 1 ])
                  oneOf [ CrashSite(Actor, 12); Crash(Actor, any (), 1); Elections Actor; Pause(Actor, any (), seconds ()) ]
                  FillDisks(Actor, DiskSpace.Full, oneOf [ 3; 6 ])
                  StallTable(Actor, oneOf [ 3; 8 ])
                  oneOf [ Partition(Actor, state (), oneOf [ 3; 8 ]); Force(standby ()); Create; damage Actor ] ]

        let atResponder =
            oneOf [ CrashSite(Responder, 0); CrashSite(Responder, 0); Restart(Responder, any ()); Partition(Responder, state (), 8) ]

        if hasWitnesses && chance 60 then
            When(oneOf [ VoteRefused; LeaseReserved; EpochPromised ], random.Next 2, oneOf [ atActor; atResponder; atResponder ])
        elif chance 35 then
            When(InventoryAnswered, random.Next 4, oneOf [ atActor; atActor; atResponder ])
        else
            When(oneOf [ EpochBegun; EpochBegun; TableMarked ], 0, atActor)

    /// Aims a fault at the restore or the last step of an episode, and may repeat the whole incident.
    let incident (hasWitnesses: bool) (episode: unit -> (Step * int) list) () =
        let aimed (steps: (Step * int) list) =
            let last = steps |> List.tryFindIndexBack (fst >> _.IsRestoreDisks) |> Option.defaultValue (steps.Length - 1)
            if chance 55 then List.insertAt last (aimedFault hasWitnesses, 0) steps else steps

        let first = episode ()
        aimed first @ if chance 25 then (oneOf [ Settle; Settle; Return Former ], 500) :: aimed first else []

    let failover () =
        let successor, link = standby (), state ()
        let hindrance = oneOf [ Slow(Standby 1, random.Next(100, 880)); Isolate(Standby 1, any (), 12); Restart(Standby 1, any ()) ]

        let lag =
            [ Cut(Leader, Standby 0, link), 0; oneOf [ Create; Recreate; Revoke(any ()); hindrance ], random.Next(1000, 4000) ]

        oneOf
            [ paced [ Failover(loss (), successor) ]
              [ Force(oneOf [ successor; site () ]), 8000 ]
              [ Cut(successor, Leader, link), 1000; Force successor, 9000 ]
              [ StallTable(successor, 3), 2000; Force successor, 8000 ]
              [ Rebuild successor, random.Next 1500; Failover(loss (), successor), pause () ]
              [ Partition(Standby 1, link, 12), 0; oneOf [ Force(Standby 0); Promote(Standby 0) ], 6000; Force(Standby 1), pause () ]
              lag @ paced [ Failover(loss (), Standby 0) ]
              paced [ Force successor; oneOf [ Force(standby ()); Promote(standby ()); Failover(loss (), standby ()) ] ] ]

    /// A replaced leader site starts again, with or without a way to learn of its successor.
    let formerLeaderReturns () =
        paced [ Failover(oneOf [ Killed; loss () ], standby ()) ]
        @ oneOf
            [ paced [ oneOf [ Distrust Former; Retire Former; Slow(Former, 800) ]; CrashSite(Former, 0) ]
              paced [ Recover(Former, any ()) ]
              [ FillDisks(Former, DiskSpace.Full, 20), 0; Return Former, 2000 ]
              [ Return Former, random.Next 2000 ] ]
        @ if chance 50 then [ Lose(Former, CutOff(state ())), 0; CrashSite(Former, 0), 13_000 ] else []

    let handover () = paced [ Promote(oneOf [ standby (); standby (); site () ]); if chance 30 then Force(standby ()) ]

    let siteRecovery () =
        let node = any ()

        oneOf
            [ single [ Recover(Leader, node); Recover(site (), node); Rebuild(Follower(any ())) ]
              [ Failover(CutOff LinkState.Refusing, standby ()), 2000; Recover(Former, node), 13_000 ]
              [ Isolate(Leader, node, 12), 1500; Promote(standby ()), 3000; Recover(Former, node), pause () ]
              [ Isolate(Leader, node, 6), random.Next(1000, 4000); Recover(Leader, node), random.Next 12_000 ] ]

    let oldDisks () =
        let change = oneOf [ Create; Recreate; Revoke(any ()); ChangeWitnesses(any ()) ]
        let promotion = oneOf [ Promote(standby ()); Force(standby ()) ]
        let restore = RestoreDisks(oneOf [ Directories; Images ])

        let hindrances =
            [ FillDisks(Leader, DiskSpace.Full, 3); When(InventoryAnswered, random.Next 4, Partition(Actor, state (), 8)) ]

        [ CopyDisks, 2500; if chance 50 then change, 1500 ]
        @ oneOf
            [ paced [ restore ]
              [ restore, 2000; oneOf hindrances, 0; Force Leader, 6000 ]
              [ restore, 1000; Partition(Leader, state (), 13), 0; CrashSite(Leader, 0), 12_000 ]
              [ Partition(Leader, state (), 13), 1000; RestoreDisks Directories, 12_000 ]
              // Only a site without an address may be left to report the newer data.
              [ Lose(Standby 0, Killed), 0; Lose(Standby 1, Killed), 500; restore, pause () ]
              [ promotion, 500; Settle, 0; restore, pause () ] ]

    let witnessFaults () =
        oneOf
            [ paced [ ChangeWitnesses(any ()); oneOf [ Failover(CutOff(state ()), standby ()); Partition(standby (), state (), 8) ] ]
              [ StallTable(Leader, 8), 0; Failover(CutOff(state ()), standby ()), pause () ]
              [ Lose(Standby 0, loss ()), 0; Outage(Standby 1, any ()), 9000 ]
              [ Slow(Leader, random.Next(300, 800)), 3000; Partition(Leader, state (), 9), 8000 ]
              [ Cut(Standby 0, Leader, LinkState.Refusing), 0; Force(Standby 0), 9000 ]
              [ When(oneOf [ VoteRefused; VoteRefused; EpochPromised ], 0, CrashSite(Responder, 0)), 0
                Failover(CutOff LinkState.Refusing, standby ()), pause () ] ]

    let relayFaults () =
        let relay = Follower(random.Next 2)
        let cut target = Cut(target, Leader, LinkState.Stalled), 0

        oneOf
            [ // Traces for cycles time out, and then no upstream is fresher than another.
              [ Slow(relay, random.Next(200, 400)), random.Next(2000, 8000); Lose(Leader, Killed), 3000; Return relay, 18_000 ]
              [ cut (Follower 1); cut (Follower 2); Limit relay, 5000 ]
              // Some sites hear of the new epoch before their relays do.
              [ cut (Standby 0); Cut(Standby 0, Follower 1, LinkState.Stalled), 4000; Force(Standby 0), 8000 ]
              paced [ Outage(oneOf [ Leader; relay ], any ()) ] ]

    let diskFaults () =
        let successor = standby ()
        let promotion = oneOf [ Promote successor; Failover(CutOff LinkState.Refusing, successor) ]

        oneOf
            [ paced [ FillDisks(site (), oneOf [ DiskSpace.Full; DiskSpace.FitsSnapshots ], oneOf [ 3; 12; 20 ]) ]
              paced [ damage (oneOf [ Leader; follower (); follower () ]) ]
              paced (oneOf [ [ damage successor; promotion ]; [ promotion; damage (follower ()); Return Former ] ]) ]

    let lostPromotion () =
        let lost = LosePromotion(Standby 0, random.Next(2, 7))

        oneOf
            [ paced [ lost ]
              paced [ lost; oneOf [ Promote(standby ()); Force Leader; Recreate; Replace(Leader, FromBackup) ] ]
              // The operator promotes a remaining site, before or after the clients have arrived there.
              paced [ Lose(Leader, loss ()); lost; Force(Standby 1) ]
              paced [ Force(standby ()); Settle; lost ] ]

    let replacement () =
        let kind, successor = oneOf [ FromBackup; FromFile ], standby ()
        let promotion = oneOf [ Failover(loss (), successor); Failover(Killed, successor); Force successor; Promote successor ]

        oneOf
            [ paced [ Replace(Leader, kind) ]
              [ Failover(CutOff(state ()), successor), random.Next 3000; Replace(Former, kind), 6000 ]
              [ When(SnapshotOpened, random.Next 2, promotion), 0; Replace(Leader, kind), 6000 ]
              [ FillDisks(successor, DiskSpace.Full, 3), 0; Replace(Leader, kind), 2900; promotion, pause () ]
              [ When(TableMarked, 0, promotion), 0; Replace(Leader, kind), 6000 ] ]

    let inspection () = oneOf [ "status --all"; "site list"; "site surplus"; "table hash kept"; "site promote --force --dry-run" ]

    /// Each family draws episodes, and is turned on in so many percent of the seeds.
    let families (hasWitnesses: bool) =
        [ 25, (fun () -> single [ Lose(site (), loss ()); Cut(site (), site (), state ()); Return(site ()) ])
          20, (fun () -> single [ Slow(site (), random.Next(100, 1000)); Skew(site (), any (), random.Next(-20, 20)) ])
          25, (fun () -> single [ Crash(site (), any (), seconds ()); Restart(site (), any ()); Elections(site ()) ])
          15, (fun () -> single [ Pause(site (), any (), seconds ()); Isolate(site (), any (), seconds ()) ])
          15, (fun () -> single [ StallTable(site (), seconds ()); SlowDisk(site (), any (), random.Next(20, 500)) ])
          20, (fun () -> single [ Retire(follower ()); Distrust(follower ()); Limit(Follower(any ())) ])
          25, (fun () -> single [ Backup(site ()); Restore; Recreate; Create; Revoke(any ()) ])
          15, (fun () -> single [ Chores(site ()); Chores(site ()); Join; Rehearse Leader; Inspect(site (), inspection ()) ])
          10, relayFaults
          20, diskFaults
          20, formerLeaderReturns
          // Witnesses hear of every promotion.
          (if hasWitnesses then 0 else 35), lostPromotion
          30, replacement
          25, incident hasWitnesses handover
          30, incident hasWitnesses failover
          30, incident hasWitnesses siteRecovery
          35, incident false oldDisks
          (if hasWitnesses then 70 else 0), incident hasWitnesses witnessFaults ]

    /// Adds a team's steps. The episodes begin at any point among them, so that some releases meet no fault.
    let withReleases (sites: SitePlan list) (episodes: (Step * int) list list) =
        let successor = Standby(random.Next 2)

        let stepOf move =
            match move with
            | Releases.AtLeader step -> Team(Leader, step)
            | Releases.AtStandby step -> Team(successor, step)
            | Releases.Anywhere step -> Team(oneOf [ Leader; Former; Follower(any ()) ], step)
            | Releases.KillStandby -> Lose(successor, Killed)
            | Releases.CutOffStandby -> Lose(successor, CutOff LinkState.Refusing)
            | Releases.ForceStandby -> Force successor
            | Releases.ReturnStandby -> Return successor
            | Releases.ReturnLeader -> Return Leader

        let moves = Releases.Episodes(random, sites |> List.map _.Name).Draw()
        let first = random.Next moves.Length

        [ for position, (move, pause) in List.indexed moves -> position, [ stepOf move, pause ]
          for episode in List.truncate 3 episodes -> random.Next(first, moves.Length), episode ]
        |> List.sortBy fst
        |> List.collect snd

    member _.SafetyPlan() =
        let features =
            subset
                [ 50, Feature.Tls
                  33, Feature.ShortChangelog
                  20, Feature.Releases
                  40, Feature.Witnesses
                  50, Feature.ClockDrift
                  2, Feature.IdleStart ]

        let hasWitnesses = List.contains Feature.Witnesses features
        let sites = sites hasWitnesses
        let enabled = Seq.initInfinite (fun _ -> subset (families hasWitnesses)) |> Seq.find (fun drawn -> drawn.Length > 1)
        let episodes = List.init (random.Next(2, 6)) (fun _ -> oneOf enabled () @ [ if chance 10 then Settle, 500 ])

        let hasReleases = List.contains Feature.Releases features
        let steps = if hasReleases then withReleases sites episodes else List.concat episodes

        // A follower site with default settings has no address. A release plan would have to name it.
        let defaultFollower =
            { Name = "shop"
              Nodes = 1
              Upstreams = [ sites.Head.Name ]
              MayLead = false
              HasAddress = false
              Distance = random.Next(1, 60) }

        let addsFollower = chance 30 && not hasReleases && sites |> List.forall _.HasAddress

        { Seed = seed
          Features = features @ subset [ 35, Feature.CarefulOperator ]
          Sites = if addsFollower then sites @ [ defaultFollower ] else sites
          Steps = steps }

    /// Larger sites, and only faults that need no operator.
    member _.LivenessPlan() =
        let hasWitnesses = chance 20
        let drawn = sites hasWitnesses |> List.truncate 4
        let site () = oneOf [ Leader; Follower 0; Follower(any ()) ]

        let enlarged (plan: SitePlan) =
            { plan with
                Nodes = oneOf [ 1; 1; 3; 3; 3; 3; 3; 5 ]
                // G12 assumes that the whole way to the leader site and back takes at most two seconds.
                Distance = min plan.Distance (if plan = List.last drawn then 600 else 60) }

        let fault _ =
            match random.Next 12 with
            | 0 -> Lose(site (), loss ())
            | 1 -> Cut(site (), site (), state ())
            | 2 -> Cut(Follower(any ()), Leader, state ())
            | 3 -> Throttle(site (), oneOf [ 256; 1000 ])
            | 4 -> oneOf [ Elections(site ()); Restart(site (), any ()) ]
            | _ -> Impair(site (), any (), NodeFault.Draw random)

        let steps = [ if chance 17 then yield! [ Promote(Standby 0); Settle ] ] @ List.init (random.Next(2, 9)) fault

        { Seed = seed
          Features =
            [ Feature.Liveness
              if hasWitnesses then Feature.Witnesses
              if chance 50 then Feature.Tls
              // It holds two seconds of writes. A distant site needs longer to connect, and G12 does not bound the time of snapshots.
              if chance 33 && (List.last drawn).Distance < 60 then Feature.ShortChangelog ]
          Sites = List.map enlarged drawn
          Steps = [ for step in steps -> step, random.Next(oneOf [ 100; 100; 5000 ]) ] }
