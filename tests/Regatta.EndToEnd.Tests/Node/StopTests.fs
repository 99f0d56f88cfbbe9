module Regatta.EndToEnd.Tests.StopTests

open System
open System.Collections.Concurrent
open System.Net.Sockets
open System.Text
open System.Threading
open System.Threading.Tasks
open Expecto
open Google.Protobuf
open Regatta.Client
open Regatta.Protocol.V1
open Regatta.Testing
open Regatta.Testing.Nodes

let private size = { Workers = 16; KeysPerWorker = 8; MaxValueBytes = 2000 }
let private tenSeconds = TimeSpan.FromSeconds 10.0

let private stopsCleanly =
    taskCase "SIGTERM under load: exit code 0 within 10 s, and all data exists after a restart" (fun () ->
        task {
            use scratch = new TempDirectory()
            use ports = Ports.Take()
            let random = Random Seed.current
            let workload = Workload(Seed.current, size)
            let start = Launch.dev (scratch.PathOf "data") ports
            let totals = Totals()
            let mutable state = TableState.empty
            let mutable operations = []
            let stops = Scale.pick 1 20

            for stop in 1 .. stops + 1 do
                use! node = Rounds.startReady start
                use client = Rounds.client ports
                let! round = Rounds.verify $"after stop {stop - 1}" node client workload state operations
                totals.Add round
                Expect.equal round.UnknownButApplied 0 $"writes that happened before stop {stop - 1} and were not answered"
                state <- round.State

                if stop <= stops then
                    let running = workload.Start(client, state, random.Next(100, 1500))
                    do! running.Loaded
                    let! code = node.Terminate tenSeconds
                    Expect.equal code 0 $"the exit code of stop {stop}; the node printed:\n{node.Output}"
                    let! calls = running.Finished
                    operations <- calls

            Report.record $"SIGTERM: {stops} stops under load, {totals.Summary}"
        })

let private waitForRevision (site: Site) (revision: int64) =
    task {
        use limit = new CancellationTokenSource(TimeSpan.FromMinutes 2.0)

        let reached () =
            task { let! status = site.Status 0 in return status |> Option.exists (fun table -> int64 table.Revision >= revision) }

        while! task { let! isReached = reached () in return not isReached } do
            do! Task.Delay(Readers.retryDelay, TimeProvider.System, limit.Token)
    }

/// Writes until `stop`, through a new connection after so many writes. The first node that it asks is `first`.
let private write (site: Site) (first: int) (perConnection: int) (stop: Task) (failures: ConcurrentQueue<string>) =
    task {
        let endpoints = [| for index in Site.All -> Endpoint("127.0.0.1", site.Port((first + index) % Site.All.Length)) |]
        let request = PutRequest(Table = ByteString.CopyFromUtf8 Launch.table, Key = ByteString.CopyFromUtf8 "key")
        let mutable written = 0L

        while not stop.IsCompleted do
            use client = new RegattaClient(ClientOptions(Endpoints = endpoints, Timeout = TimeSpan.FromMinutes 1.0))
            let mutable remaining = perConnection

            while remaining > 0 && not stop.IsCompleted do
                remaining <- remaining - 1

                try
                    let! _ = client.Kv.PutAsync(request, CancellationToken.None)
                    written <- written + 1L
                with :? RegattaException as e ->
                    failures.Enqueue e.Message

        return written
    }

/// A former leader has a second to answer for the writes that others have passed on to it: that depends on the machine.
let private isLate (failure: string) = failure.Contains "another node became the leader before it answered"

let private rollingRestart =
    taskCase "nodes that are restarted one after the other break no write off, and apply none twice" (fun () ->
        task {
            // No elections because the machine is busy: they may leave the outcome of a write unknown.
            use site = new Site([ "--raft.election-timeout"; "5s" ])
            do! site.StartAll()
            let restarts = 60
            let failures = ConcurrentQueue()
            let mutable written = 0L

            for index in Seq.init restarts (fun restart -> restart % Site.All.Length) do
                let stop = TaskCompletionSource()

                let writers =
                    [ for first in Site.All do
                          for perConnection in [ 1; 1; 10; Int32.MaxValue ] -> write site first perConnection stop.Task failures ]

                try
                    do! waitForRevision site (written + 200L)
                    let! code = site.Node(index).Terminate tenSeconds
                    if code <> 0 then site.Fail $"node {index + 1} ended with exit code {code}"
                finally
                    stop.SetResult()

                let! counts = Task.WhenAll writers
                written <- written + Array.sum counts
                let broken = failures |> Seq.filter (isLate >> not) |> Seq.countBy id |> List.ofSeq
                if not broken.IsEmpty then site.Fail $"failed writes: %A{broken}"
                site.Start index
                do! site.WaitUntilReady()

            let! revision = site.WaitForAgreement()
            Expect.isGreaterThanOrEqual revision written "no acknowledged write is missing"
            Expect.isLessThanOrEqual revision (written + int64 failures.Count) "no write was applied twice"

            Report.record
                $"SIGTERM in a site: {restarts} stops under load, {written} writes, none broken off; {failures.Count} answered too late"
        })

let private refusesASecondProcess =
    taskCase "a second process on the same data directory is refused with a message, and the first one continues" (fun () ->
        task {
            use scratch = new TempDirectory()
            use ports = Ports.Take()
            use otherPorts = Ports.Take()
            let data = scratch.PathOf "data"
            use! first = Rounds.startReady (Launch.leader data ports [])
            use client = Rounds.client ports
            let! before = client.Put("key", "before")
            use second = NodeProcess.Start(Launch.leader data otherPorts [])
            let! code = second.WaitForExit(TimeSpan.FromSeconds 60.0)
            Expect.notEqual code 0 "the second process's exit code"
            Expect.stringContains second.Output data "the second process names the directory"
            let! after = client.Put("key", "after")
            Expect.equal after (before + 1L) "the first process's revision moves on"
            Expect.isFalse first.HasExited "the first process runs"
        })

let private tellsSystemd =
    taskCase "systemd is told that the node is ready" (fun () ->
        task {
            use scratch = new TempDirectory()
            use ports = Ports.Take()
            Needs.linux "systemd"
            use socket = new Socket(AddressFamily.Unix, SocketType.Dgram, ProtocolType.Unspecified)
            socket.Bind(UnixDomainSocketEndPoint(scratch.PathOf "notify"))
            let asService = [ "env"; $"""NOTIFY_SOCKET={scratch.PathOf "notify"}""" ]
            use node = NodeProcess.Start { Launch.leader (scratch.PathOf "data") ports [] with Prefix = asService }
            let message = Array.zeroCreate<byte> 100
            use limit = new CancellationTokenSource(TimeSpan.FromMinutes 2.0)
            let! length = socket.ReceiveAsync(Memory message, limit.Token)
            Expect.equal (Encoding.UTF8.GetString(message, 0, length)) "READY=1" "the message"
            do! node.WaitForReady()
        })

let tests = testList "start and stop" [ stopsCleanly; refusesASecondProcess; tellsSystemd; Tier.long rollingRestart ]
