namespace Regatta.EndToEnd.Tests

open System
open System.Threading.Tasks
open Regatta.Testing
open Regatta.Testing.Nodes

/// Runs writers and linearizable readers on all nodes of a site, repeatedly. After each run, when all nodes are up, every node must have
/// the same history, and it must be consistent with all calls since the last run.
type SiteLoad(site: Site, size: WorkloadSize, readers: int) =
    let workload = Workload(Seed.current, size)
    let access = site.Access size.Workers
    let totals = Totals()
    let mutable state = TableState.empty
    let mutable pending = []
    let mutable currentRun: (RunningWorkload * Task<Read list>) option = None
    let mutable targetedReads: Task<Read option> list = []
    let mutable rounds = 0
    let mutable reads = 0
    let mutable dumps = 0

    let running () =
        match currentRun with
        | Some(running, _) -> running
        | None -> failwith "nothing is under way"

    /// Time limit for reaching the last acknowledged revision; the measured time is reported.
    let timeout = TimeSpan.FromSeconds 120.0

    member _.State = state

    /// Starts the calls; completes when some were acknowledged.
    member _.Begin(threshold: int) =
        task {
            rounds <- rounds + 1
            let running = workload.Start(access, state, threshold)
            let used = [| for worker in 0 .. size.Workers - 1 -> $"w{worker:d3}/k000" |]
            let keys = Seq.append used (Map.keys state.Keys) |> Seq.distinct |> Array.ofSeq
            let reading = Readers.start (Seed.current + 1000 * rounds) readers site.Clients keys running
            currentRun <- Some(running, reading)
            do! running.Loaded
        }

    /// Waits until each of these nodes has acknowledged a new write, and returns the time needed. Fails after the test's time limit.
    member _.WaitForWritesOn(nodes: int list, sinceEvent: string) : Task<TimeSpan> =
        task {
            let nextWrites = nodes |> List.map (fun index -> index, running().Acknowledged.TimeToNextAck site.Clients[index])

            try
                let! gaps = (nextWrites |> List.map snd |> Task.WhenAll).WaitAsync timeout
                return Array.max gaps
            with :? TimeoutException ->
                let silent =
                    [ for index, nextWrite in nextWrites do
                          if not nextWrite.IsCompleted then index + 1 ]

                let! statuses = Site.All |> List.map site.Status |> Task.WhenAll
                let state index = $"{index + 1} says %O{statuses[index]}"
                let states = Site.All |> List.map state |> String.concat "; "
                return site.Fail $"through nodes %A{silent} no write was acknowledged within {timeout} after {sinceEvent}; {states}"
        }

    /// Starts reads on one node; the end of the run waits for them.
    member _.ReadOn(index: int, count: int) =
        let key reader = $"w{reader % size.Workers:d3}/k000"
        targetedReads <- List.init count (fun reader -> Readers.readOnce site.Clients index (key reader) (running ())) @ targetedReads

    /// Waits for this many more writes.
    member _.WaitForWrites(count: int) =
        let acknowledged = running().Acknowledged
        acknowledged.WaitForCount(acknowledged.Count + count)

    /// Ends the run and checks all acknowledged writes and reads. All nodes must be up.
    member _.StopAndVerify(description: string) =
        task {
            match currentRun with
            | None -> ()
            | Some(running, reading) ->
                running.Stop()
                let! calls = running.Finished
                let! completedReads = reading
                let! answers = Task.WhenAll targetedReads
                let completedReads = completedReads @ (answers |> Seq.choose id |> List.ofSeq)
                targetedReads <- []
                currentRun <- None
                let! _ = site.WaitForAgreement()
                let! actual = site.Clients[0].Dump()

                if not workload.WrongReads.IsEmpty then
                    site.Fail(String.concat Environment.NewLine ($"%s{description}: wrong reads of own writes" :: workload.WrongReads))

                match History.checkAfter pending state calls actual with
                | Error violations ->
                    site.Fail
                        $"%s{description}: {violations.Length} violations between revision {state.Revision} and {actual.Revision}, of them:{Environment.NewLine}{Rounds.show violations}"
                | Ok round ->
                    match Readers.check state calls round completedReads with
                    | [] -> ()
                    | wrong ->
                        site.Fail
                            $"%s{description}: {wrong.Length} of {completedReads.Length} linearizable reads are wrong, of them: %A{List.truncate 10 wrong}"

                    totals.Add round
                    reads <- reads + completedReads.Length
                    state <- round.State
                    pending <- round.Pending

                // An open call may still take effect; the revision shows it, and the next run checks it.
                for index in [ 1; 2 ] do
                    let! other = site.Clients[index].Dump()

                    if other.Revision = actual.Revision then
                        dumps <- dumps + 1

                        if other <> actual then
                            site.Fail $"%s{description}: nodes 1 and {index + 1} hold different data at revision {actual.Revision}"
        }

    member _.Summary =
        $"{totals.Summary}; {reads} linearizable reads, 0 stale or wrong; {totals.Rounds} times all nodes had the same revision and chain hash, {dumps} dumps equal to node 1's"
