namespace Regatta.Fleet.Tests.Simulation

open System
open Regatta.Replication.Tests

/// What followed when one relay failed in a healthy tree.
type Failover =
    {
        Fault: Fault
        /// Until a write of that moment was at all other sites.
        Delay: TimeSpan
        /// The most sites below the first level that pulled from the leader site.
        AtLeaderSite: int
    }

type Outcome =
    { Violations: Map<Violation, string>
      Counts: Map<Seen, int>
      Failovers: Failover list
      Duration: TimeSpan
      Trace: string list }

/// One history of a fleet, determined by its seed: each fault alone, an idle time, a cycle, then storms with both kinds of promotion.
[<Sealed>]
type internal History(shape: Shape, bug: PlantedBug, seed: int) =
    let context = SimulationContext(seed, true, IsStormy = false)
    let time = context.Time
    let oracle = Oracle context
    let fleet = Fleet(context, oracle, bug, shape)
    let writeAll () = fleet.LeaderSite.Tables |> Array.iter (_.Number >> fleet.Write)

    /// Returns how long it took.
    let advanceUntil (limit: TimeSpan) (step: TimeSpan) isDone =
        let start = time.Now

        while time.Now - start < limit && not (isDone ()) do
            time.Advance step

        time.Now - start

    /// A relay that lacks a table may keep its sites for 30 s.
    let settle () =
        writeAll ()
        advanceUntil (seconds 60.) (seconds 0.5) (fun () -> fleet.Unsettled.IsNone) |> ignore

        fleet.Unsettled
        |> Option.iter (fun site -> oracle.Blame(NoConvergence, $"site {site.Number} has not settled in a minute"))

    let failOver fault =
        time.Advance(seconds (2. + context.Random.NextDouble()))
        let victim = context.Choose fleet.Relays
        fleet.Inject(fault, victim, seconds 8.)
        writeAll ()
        let isSame (own: Replica) (leading: Replica) = own.Applied.Chain = leading.Applied.Chain
        let lags (site: Site) = site <> victim && not (Array.forall2 isSame site.Tables fleet.LeaderSite.Tables)
        let isDirect (site: Site) = site.Level > 1 && site.Upstream = Some fleet.LeaderSite.Number
        let direct = ref 0

        let delay =
            advanceUntil (seconds 10.) (seconds 0.05) (fun () ->
                direct.Value <- max direct.Value (Array.filter isDirect fleet.Sites).Length
                not (Array.exists lags fleet.Sites))

        if delay > seconds 5. then
            oracle.Blame(SlowMove, $"site {victim.Number} was {fault}, and a write took {delay} to reach all others")

        settle ()
        { Fault = fault; Delay = delay; AtLeaderSite = direct.Value }

    /// Without the leader site no upstream is fresher than another, so only a repeated trace can end the cycle.
    let hideCycle () =
        fleet.Inject(Stalled, fleet.LeaderSite, seconds 12.)
        fleet.CloseCycle()
        advanceUntil (seconds 12.) (seconds 0.1) (fun () -> not fleet.HasCycle) |> ignore
        if fleet.HasCycle then oracle.Blame(Cycle, "a hidden cycle has lasted for 12 s")
        settle ()

    /// Long enough for the edges to slow down their probes.
    let idle () =
        let asked () = fleet.Sites |> Array.filter (fun site -> site.Level = 3) |> Array.sumBy _.Process.OffersAsked
        time.Advance(seconds 30.)
        let before = asked ()
        time.Advance(seconds 5.)
        if asked () > before then oracle.Blame(IdleCost, $"idle sites have asked for {asked () - before} offers in 5 s")

    let faults = [| Killed; CutOff; Stalled; Stuck |]

    /// The last table stays idle, so that deltas do not name it.
    let storm (tenths: int) =
        for _ in 1..tenths do
            time.Advance(seconds 0.1)
            if context.Random.Next 2 = 0 then fleet.Write(context.Random.Next 2)

            for _ in 0 .. shape.Relays / 10 do
                let site = context.Choose(context.Choose [| fleet.Relays; fleet.Relays; fleet.Sites; [| fleet.LeaderSite |] |])

                match context.Random.Next 12 with
                | 0 -> fleet.Inject(context.Choose faults, site, seconds ((if site.Leads then 2. else 6.) * context.Random.NextDouble()))
                | 1 -> (context.Choose site.Tables).CompactChangelog()
                | _ -> ()

    let promote isForced =
        let former = fleet.LeaderSite
        let successor = context.Choose(Array.except [ former ] fleet.Relays)
        context.IsStormy <- true
        storm 50
        // It misses writes that other sites get.
        fleet.Inject(Stalled, successor, seconds 1.)
        storm 10
        let by = if isForced then successor else former
        advanceUntil (seconds 10.) (seconds 0.1) (fun () -> by.Process.IsAlive) |> ignore
        fleet.Promote(successor, by)
        storm 80
        context.IsStormy <- false
        settle ()

    member _.Run() : Outcome =
        settle ()
        let failovers = [ for fault in faults -> failOver fault ]
        idle ()
        let whileIdle = failOver (context.Choose faults)
        hideCycle ()
        List.iter promote [ seed % 2 = 0; seed % 2 <> 0 ]
        time.Strayed |> Option.iter (fun stack -> failwith $"the simulation has left its thread: {stack}")

        { Violations = oracle.Violations
          Counts = oracle.Counts
          Failovers = failovers @ [ whileIdle ]
          Duration = time.Now
          Trace = context.Trace }
