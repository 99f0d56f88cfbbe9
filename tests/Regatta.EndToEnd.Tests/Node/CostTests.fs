/// Budgets for what a site of three nodes spends on a call, and while idle. They are counts, so they hold on a slow machine, too.
/// Each is a quarter to a third above what was measured. Lower it after an improvement; raise it only with a reason.
module Regatta.EndToEnd.Tests.CostTests

open System
open System.Diagnostics
open System.Net.Http
open System.Threading.Tasks
open Expecto
open Regatta.Protocol.V1
open Regatta.Testing
open Regatta.Testing.Nodes

/// Of all nodes together. A work item of the thread pool is a hand-over between threads, or a timer.
type private Cost = { Bytes: float; WorkItems: float; WakeUps: float; Seconds: float }

let private subtract (times: float) (part: Cost) (whole: Cost) =
    { Bytes = whole.Bytes - times * part.Bytes
      WorkItems = whole.WorkItems - times * part.WorkItems
      WakeUps = whole.WakeUps - times * part.WakeUps
      Seconds = whole.Seconds - times * part.Seconds }

let private divideBy (count: float) (cost: Cost) =
    { Bytes = cost.Bytes / count
      WorkItems = cost.WorkItems / count
      WakeUps = cost.WakeUps / count
      Seconds = cost.Seconds / count }

/// How often the threads of a process went to sleep. Only Linux tells.
let private wakeUps (node: NodeProcess) =
    let ofThread (path: string) =
        try
            float ((IO.File.ReadAllLines $"{path}/status" |> Array.find _.StartsWith("voluntary")).Split('\t')[1])
        with :? IO.IOException ->
            0.

    if OperatingSystem.IsLinux() then IO.Directory.GetDirectories $"/proc/{node.Id}/task" |> Array.sumBy ofThread else 0.

let private totalCost (http: HttpClient) (site: Site) =
    task {
        let! pages = Task.WhenAll [ for index in Site.All -> http.GetStringAsync $"http://127.0.0.1:{site.Rest index}/metrics" ]

        let total (name: string) =
            pages
            |> Array.sumBy (fun page -> page.Split '\n' |> Array.find _.StartsWith(name) |> (fun line -> float (line.Split(' ')[1])))

        return
            { Bytes = total "regatta_allocated_bytes_total"
              WorkItems = total "regatta_work_items_total"
              WakeUps = Site.All |> List.sumBy (site.Node >> wakeUps)
              Seconds = Stopwatch.GetElapsedTime(0L).TotalSeconds }
    }

/// The medians of five rounds: a flush or a compilation in one of them does not count.
let private measure http site (correct: Cost -> Cost) (work: unit -> Task) =
    task {
        let rounds = ResizeArray()

        for _ in 1..5 do
            let! before = totalCost http site
            do! work ()
            let! after = totalCost http site
            rounds.Add(after |> subtract 1.0 before |> correct)

        let median (part: Cost -> float) = rounds |> Seq.map part |> Seq.sort |> Seq.item 2

        return
            { Bytes = median _.Bytes
              WorkItems = median _.WorkItems
              WakeUps = median _.WakeUps
              Seconds = median _.Seconds }
    }

let private budgets =
    taskCase "a put, a get and an idle second stay within their allocated bytes, work items and wake-ups" (fun () ->
        task {
#if DEBUG
            skiptest "the budgets are for the Release build"
#endif
            use http = new HttpClient()
            // No leader is lost for want of a processor.
            use site = new Site([ "--raft.election-timeout"; "5s" ])
            site.EndTraces()
            do! site.StartAll()
            let! leader = site.Leader()
            use client = new Client(site.Port leader, Launch.table)
            // So that a timer for each table would show.
            let! _ =
                Task.WhenAll [ for number in 1..10 -> client.Tables.CreateAsync(CreateTableRequest(Name = $"t{number}")).ResponseAsync ]

            do! site.WaitUntilReady()
            let! scrape = measure http site id (fun () -> Task.CompletedTask)

            // A scrape allocates about 6 MB, which varies by a few percent. In a short round, that would distort the result.
            let! idle =
                measure http site (subtract 1.0 scrape >> fun cost -> divideBy cost.Seconds cost) (fun () ->
                    Task.Delay(TimeSpan.FromSeconds 5.0))

            // One caller, because the size of batches depends on the machine.
            let ofCall (count: int) (call: unit -> Task) =
                measure
                    http
                    site
                    (subtract 1.0 scrape >> (fun cost -> subtract cost.Seconds idle cost) >> divideBy (float count))
                    (fun () ->
                        task {
                            for _ in 1..count do
                                do! call ()
                        })

            let! put = ofCall 300 (fun () -> client.Put("key", String('v', 128)))
            let! get = ofCall 1000 (fun () -> client.Get("key", false))
            let all = [ "a put", put, 19_500., 20.; "a get", get, 3_200., 8.; "an idle second", idle, 530_000., 470. ]

            for name, cost, _, _ in all do
                Report.record $"%s{name} costs three nodes %.0f{cost.Bytes} allocated bytes and %.1f{cost.WorkItems} work items"

            Report.record $"three idle nodes wake up %.0f{idle.WakeUps} times a second"
            Expect.isLessThan idle.WakeUps 620. "wake-ups of an idle second"

            for name, cost, bytes, workItems in all do
                Expect.isLessThan cost.Bytes bytes $"allocated bytes of {name}"
                Expect.isLessThan cost.WorkItems workItems $"work items of {name}"
                Expect.isGreaterThan (min cost.Bytes cost.WorkItems) 0.0 $"the nodes have counted {name}"
        })

let private smallHeap (values: int) (bytes: int) =
    taskCase $"a follower node with a heap of 96 MiB fetches 20 tables of {values} values of {bytes} bytes" (fun () ->
        task {
            use scratch = new TempDirectory()
            use leaderPorts = Ports.Take()
            use ports = Ports.Take()
            use! _leader = Rounds.startReady (Launch.leader (scratch.PathOf "leader") leaderPorts [])
            let tables = [ for number in 1..20 -> $"t{number}" ]

            for table in tables do
                use client = new Client(leaderPorts.Clients, table)
                do! client.Tables.CreateAsync(CreateTableRequest(Name = table)).ResponseAsync :> Task
                do! Task.WhenAll [ for key in 1..values -> client.Put($"k{key}", String('v', bytes)) :> Task ]

            let start = Launch.followerNode [ $"http://127.0.0.1:{leaderPorts.Replication}" ] 1 (scratch.PathOf "follower") [ ports ] []
            use! follower = Rounds.startReady { start with Prefix = [ "env"; $"DOTNET_GCHeapHardLimit={96 <<< 20:x}" ] }

            for table in tables do
                use client = new Client(ports.Clients, table)
                do! client.WaitForRevision(int64 values) :> Task

            Expect.isFalse (follower.Output.Contains "OutOfMemory") follower.Output
        })

let tests = testList "costs" [ budgets; smallHeap 300 20_000; smallHeap 4 1_000_000 ]
