namespace Regatta.Chaos

open System
open System.Collections.Generic
open System.Threading
open System.Threading.Tasks

/// A shuffled list of faults that is repeated, so that each kind is as frequent as any other. Several schedulers can share it. Thread-safe.
type FaultSchedule(kinds: Nemesis list, seed: int, ?dueStep: unit -> Nemesis option) =
    let gate = obj ()
    let rng = Random seed
    let queue = Queue<Nemesis>()

    /// The next kind of fault, and its random seed.
    member _.Next() =
        lock gate (fun () ->
            if queue.Count = 0 then
                for nemesis in kinds |> List.sortBy (fun _ -> rng.Next()) do
                    queue.Enqueue nemesis

            queue.Dequeue(), rng.Next())

    /// A step of the run that is due, or else the next fault, if the schedule has any.
    member schedule.TryNext() =
        match dueStep |> Option.bind (fun take -> take ()) with
        | Some step -> Some(step, seed)
        | None -> if kinds.IsEmpty then None else Some(schedule.Next())

module FaultScheduler =
    let private crossSiteFaults = [ "isolate-site"; "isolate-follower-node"; "isolate-source"; "left-behind"; "slow-follower" ]

    /// The fault's row in the report's timeline: that of its node, or a shared one.
    let private lane (context: FaultContext) (nemesis: Nemesis) (target: string) =
        let hasPrefix (prefix: string) = nemesis.Name.StartsWith(prefix, StringComparison.Ordinal)

        if context.Fleet.Hosts |> List.exists (fun host -> host.Name = target) then
            target
        elif hasPrefix "client-" || nemesis.Name = "isolate-clients" then
            "link of clients"
        elif List.exists hasPrefix [ "site-"; "relay-"; "wan-" ] || List.contains nemesis.Name crossSiteFaults then
            "link between sites"
        elif nemesis.Lane = Network then
            "link within a site"
        elif nemesis.Lane = Nodes then
            "several nodes"
        else
            "tables, leaders, clocks"

    let private inject (context: FaultContext) (nemesis: Nemesis) (stop: CancellationToken) =
        task {
            let startedAt = context.Journal.Clock.Seconds
            context.Journal.Log $"{nemesis.Name} begins"
            let! fault = nemesis.Inject context

            try
                do! Task.Delay(fault.HoldTime, TimeProvider.System, stop)
            with :? OperationCanceledException ->
                ()

            let! outcome = fault.Heal()
            context.Journal.RecordFault(nemesis.Name, lane context nemesis fault.Target, startedAt, fault.Target, outcome)
        }

    /// Injects faults until it is stopped, and heals all of them.
    let run (context: Random -> FaultContext) (schedule: FaultSchedule) (stop: CancellationToken) : Task =
        task {
            while not stop.IsCancellationRequested do
                match schedule.TryNext() with
                | None -> do! Wait.pause ()
                | Some(nemesis, seed) ->
                    let rng = Random seed

                    try
                        do! inject (context rng) nemesis stop
                        do! Task.Delay(Nemesis.randomDuration rng 0.2 2.0, TimeProvider.System, stop)
                    with
                    | :? OperationCanceledException -> ()
                    | e -> (context rng).Journal.AddFailure $"{nemesis.Name} could not be inflicted or healed: {e}"
        }
