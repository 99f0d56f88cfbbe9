module Regatta.EndToEnd.Tests.HostileClientTests

open System
open System.Diagnostics
open System.IO
open System.Threading
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Protocol.V1
open Regatta.Testing
open Regatta.Testing.Nodes

/// The heap limit of a node, and the memory limit of its whole process, with RocksDB's caches and write buffers.
let private heapBytes = 512L <<< 20
let private maxResidentBytes = 1100L <<< 20
let private largeKeys = [| for number in 0..4 -> $"large{number}" |]
let private largeValue = String('x', 2_000_000)

/// Bytes of a process in memory.
let private residentBytes (node: NodeProcess) =
    Needs.linux "/proc"

    File.ReadLines $"/proc/{node.Id}/status"
    |> Seq.find (fun line -> line.StartsWith("VmRSS:", StringComparison.Ordinal))
    |> fun line -> 1024L * int64 (line.Replace("VmRSS:", "").Replace("kB", "").Trim())

/// The observations of normal clients: the latencies of their small calls in milliseconds, and their errors. A refused call that can be
/// repeated counts with its latency.
type private ClientResults = { Calls: (float * string) array; Refused: string list; Failures: string list }

/// How many of a thousand calls may be refused.
let private maxRefusedPerThousand = 1

let private percentile (part: float) (times: float array) =
    let sorted = Array.sort times
    sorted[min (sorted.Length - 1) (int (part * float sorted.Length))]

let private text served =
    let times = Array.map fst served.Calls
    let longest, description = Array.maxBy fst served.Calls
    $"{times.Length} calls, p50 {percentile 0.5 times:f1} ms, p99 {percentile 0.99 times:f1} ms, longest {longest:f0} ms ({description}), {served.Refused.Length} refused"

/// A client of each node that makes one call at a time; every twentieth is a read of a large value.
let private runClients (site: Site) (during: CancellationToken -> Task) =
    task {
        use stop = new CancellationTokenSource()
        let startedAt = Stopwatch.StartNew()

        let client index =
            task {
                use client = new Client(site.Port index, Launch.table, TimeSpan.FromSeconds 30.0)
                let calls = ResizeArray<float * string>()
                let refused = ResizeArray<string>()
                let failures = ResizeArray<string>()
                let mutable count = 0

                while not stop.IsCancellationRequested do
                    count <- count + 1
                    let stopwatch = Stopwatch.StartNew()

                    let done' description =
                        calls.Add(
                            stopwatch.Elapsed.TotalMilliseconds,
                            $"{description} at node {index + 1} until {startedAt.Elapsed.TotalSeconds:f1} s"
                        )

                    try
                        if count % 20 = 0 then
                            let! _ = client.Get(largeKeys[count / 20 % largeKeys.Length], false)
                            ()
                        elif count % 2 = 0 then
                            let! _ = client.Put($"good{index}/{count % 100}", $"{count}")
                            done' "put"
                        else
                            let! _ = client.Get($"good{index}/{count % 100}", count % 4 = 1)
                            done' (if count % 4 = 1 then "linearizable get" else "get")
                    with :? RpcException as e ->
                        let description = $"node {index + 1}, call {count}, after {stopwatch.Elapsed.TotalSeconds:f1} s: {e.Status}"

                        if e.Status.Detail.Contains("try again", StringComparison.Ordinal) then
                            refused.Add description
                            done' "refused call"
                        else
                            failures.Add description

                    do! Task.Delay(TimeSpan.FromMilliseconds 5.0, TimeProvider.System)

                return { Calls = calls.ToArray(); Refused = List.ofSeq refused; Failures = List.ofSeq failures }
            }

        let clients = Site.All |> List.map client
        do! during stop.Token
        stop.Cancel()
        let! all = Task.WhenAll clients
        let all = List.ofArray all

        return
            { Calls = all |> List.map _.Calls |> Array.concat
              Refused = List.collect _.Refused all
              Failures = List.collect _.Failures all }
    }

/// The most that each node had in memory, and what it has at the end, in MiB.
let private watchMemory (site: Site) (stop: CancellationToken) =
    task {
        let peakBytes = Array.zeroCreate<int64> 3
        let last = Array.zeroCreate<int64> 3

        while not stop.IsCancellationRequested do
            for index in Site.All do
                let node = site.Node index

                try
                    last[index] <- residentBytes node
                with _ when node.HasExited ->
                    site.Fail $"node {index + 1} ended by itself"

                peakBytes[index] <- max peakBytes[index] last[index]

            do! Task.Delay(TimeSpan.FromMilliseconds 200.0, TimeProvider.System)

        return peakBytes, last
    }

let private survives =
    longTaskCase "three nodes with a heap of 512 MB serve others during attacks of a hostile client" (fun () ->
        task {
            let limit = $"DOTNET_GCHeapHardLimit={heapBytes:x}"
            // A long election timeout, so that a busy machine does not cause elections.
            use site = new Site([ "--raft.election-timeout"; "5s" ])
            site.Nodes |> List.iter (fun node -> node.Prefix <- [ "env"; limit ])
            site.EndTraces()
            do! site.StartAll()

            for key in largeKeys do
                let! _ = site.Clients[0].Put(key, largeValue)
                ()

            let wait (seconds: int) (_: CancellationToken) = Task.Delay(TimeSpan.FromSeconds(float seconds), TimeProvider.System)
            let! usual = runClients site (wait (Scale.pick 3 60))
            use stop = new CancellationTokenSource()
            let memory = watchMemory site stop.Token
            let mutable attacks = 0

            let! attacked =
                runClients site (fun _ ->
                    task {
                        let hostile = HostileClient(site.Port 0, site.Rest 0, Launch.table, largeKeys)
                        let! count = hostile.Run(Random Seed.current, TimeSpan.FromSeconds(float (Scale.pick 1 540)), stop.Token)
                        attacks <- count
                    })

            stop.Cancel()
            let! peakBytes, last = memory
            let mebibytes (bytes: int64 array) = bytes |> Array.map (fun byteCount -> string (byteCount >>> 20)) |> String.concat ", "

            Report.record
                $"a hostile client, {attacks} attacks (seed {Seed.current}): others before: {text usual}; meanwhile: {text attacked}"

            Report.record $"memory of the three nodes: at most {mebibytes peakBytes} MiB, at the end {mebibytes last} MiB"

            for index in Site.All do
                Expect.equal (site.Node(index).InternalErrors) [] $"what node {index + 1} asks to be told of"
                Expect.isFalse (site.Node(index).Output.Contains("crit:", StringComparison.Ordinal)) $"node {index + 1} raises an alarm"

            let isTooMuch = 1000 * attacked.Refused.Length > maxRefusedPerThousand * attacked.Calls.Length

            match usual.Failures @ usual.Refused @ attacked.Failures @ (if isTooMuch then attacked.Refused else []) with
            | [] -> ()
            | failures -> site.Fail(String.concat Environment.NewLine ("calls of other clients failed:" :: List.truncate 20 failures))

            Expect.isLessThan (Array.max peakBytes) maxResidentBytes $"bytes in memory (seed {Seed.current})"
            let! _ = site.WaitForAgreement()
            use client = new Client(site.Port 0, Launch.table)
            let! reply = client.Hashes()
            let hashes = [ for node in reply.Nodes -> node.Revision, node.Hash, node.ChainHash, node.Error ]
            Expect.hasLength hashes 3 "the nodes that say what they hold"
            Expect.hasLength (List.distinct hashes) 1 $"all nodes hold the same: {reply}"
        })

let private keepsFiles =
    taskCase "a node whose process may open 700 files serves others while a client opens 1,000 idle connections" (fun () ->
        task {
            Machine.needsCommand "a limit of open files" "prlimit"
            use scratch = new TempDirectory()
            use ports = Ports.Take()

            use! node =
                Rounds.startReady
                    { Launch.leader (scratch.PathOf "data") ports [] with
                        Prefix = [ "prlimit"; "--nofile=700" ] }

            let idle = Array.init 1000 (fun _ -> new RawClient(ports.Clients))

            try
                for client in idle do
                    do! client.Connect CancellationToken.None

                use client = Rounds.client ports
                let! _ = client.Put("key", "value")
                // A table needs files, and the disk fails a node that cannot open them.
                let! _ = client.Tables.CreateAsync(CreateTableRequest(Name = "another"))
                let! _, stored = client.Get("key", true)
                Expect.equal (stored |> Option.map _.Value) (Some "value") "what was written"
                Expect.isFalse node.HasExited "the node runs"
            finally
                for client in idle do
                    (client :> IDisposable).Dispose()
        })

/// Requests more large values than the socket buffers and the port's memory hold, and reads none of them.
let private expectEviction (node: NodeProcess) (port: int) =
    task {
        let request = $"GET /v1/kv/{Launch.table}/{largeKeys[0]} HTTP/1.1\r\nHost: localhost\r\n\r\n"
        let clients = Array.init 20 (fun _ -> new RawClient(port))

        try
            for client in clients do
                do! client.Connect CancellationToken.None
                do! client.Send(System.Text.Encoding.ASCII.GetBytes(String.replicate 20 request), CancellationToken.None)

            Http.until "unread responses count against the memory limit" (fun () -> node.Output.Contains "closed to free memory")
        finally
            for client in clients do
                (client :> IDisposable).Dispose()
    }

let private survivesHttp =
    taskCase "a node with a heap of 512 MB survives attacks on its HTTP API, and logs no error" (fun () ->
        task {
            use scratch = new TempDirectory()
            use ports = Ports.Take()
            let start = Launch.leader (scratch.PathOf "data") ports Http.longDeadlineOptions
            use! node = Rounds.startReady { start with Prefix = [ "env"; $"DOTNET_GCHeapHardLimit={heapBytes:x}" ] }
            use client = Rounds.client ports
            let http = Http.Table(ports, Launch.table)

            for key in largeKeys do
                http.Put(key, largeValue) |> Http.expectStatus 200

            do! expectEviction node ports.Rest

            for name, attack in HostileHttp.attacks ports.Rest Launch.table largeKeys do
                let attacking = attack (Random Seed.current) CancellationToken.None
                let! _ = client.Put("attack", name)
                do! attacking
                Expect.isLessThan (residentBytes node) maxResidentBytes $"bytes in memory after {name}"

            // Large requests and replies succeed only if the attacks have released their memory.
            http.Put("after", largeValue) |> Http.expectStatus 200
            Expect.isTrue (http.Get("after").Text = largeValue) "a large value"
            Expect.isNotMatch node.Output "fail:|crit:" "the log"
        })

let tests = testList "hostile client" [ keepsFiles; survivesHttp; testSequenced survives ]
