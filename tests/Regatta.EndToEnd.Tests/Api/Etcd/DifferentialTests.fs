/// The same random calls to etcd and to a node have the same answers and errors.
module Regatta.EndToEnd.Tests.Etcd.DifferentialTests

open System
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Protocol.Etcd
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.EndToEnd.Tests.Etcd.Servers
open Regatta.EndToEnd.Tests.Etcd.Calls

let private seed () = $"seed {Seed.current}, repeat: REGATTA_TEST_SEED={Seed.current}"

/// Of a transaction with a bad read and a bad put, etcd 3.4 and a node report the put. etcd 3.6 reports the operation that comes first.
let private haveTwoErrors call (etcd: string) (regatta: string) =
    match call with
    | Txn _ -> etcd.StartsWith "OutOfRange" && (regatta.EndsWith "requested lease not found" || regatta.EndsWith "key not found")
    | _ -> false

/// Sends a call to both servers and compares their answers. The result is the revision in them, or 0 after an error.
let private compareCall (etcd: EtcdClient) (regatta: EtcdClient) (number: int) call =
    task {
        let! answers = Task.WhenAll(execute etcd call, execute regatta call)
        let (expected, revision), (actual, _) = answers[0], answers[1]

        if expected <> actual && not (haveTwoErrors call expected actual) then
            failtest $"call {number} ({seed ()}):\n{call}\netcd: {expected}\nours: {actual}"

        return revision
    }

let private calls siteRole name count =
    testCase $"have etcd's answers and errors, at {name}" (fun () ->
        (sideBySide siteRole (fun etcd regatta ->
            task {
                let random = Random Seed.current
                let mutable newest = 1L

                for number in 1..count do
                    let! revision = compareCall etcd regatta number (randomCall random newest)
                    newest <- max newest revision

                // The last revision is known to all watches.
                let! last = etcd.Kv.PutAsync(PutRequest(Key = Google.Protobuf.ByteString.CopyFromUtf8 "a"), options ()).ResponseAsync
                let! _ = regatta.Kv.PutAsync(PutRequest(Key = Google.Protobuf.ByteString.CopyFromUtf8 "a"), options ()).ResponseAsync

                let mutable compared = 0

                for number in 1 .. Scale.pick 20 200 do
                    let request = randomWatch random newest
                    let! events = Task.WhenAll(watch etcd request last.Header.Revision, watch regatta request last.Header.Revision)
                    Expect.equal events[1] events[0] $"watch {number} ({seed ()}): {request}"
                    compared <- compared + events[0].Length

                printfn $"{count} calls and {compared} events of watches as in etcd"
            }))
            .GetAwaiter()
            .GetResult())

/// Skips the test with an etcd whose progress notifications overtake events, as those of Debian's 3.4.23 do.
let private needsCorrectProgress () =
    Machine.needsCommand "comparing progress notifications with etcd's" etcdCommand

    let version =
        System.Version(Text.RegularExpressions.Regex.Match(Machine.runOrFail etcdCommand [ "--version" ], @"\d+\.\d+\.\d+").Value)

    if version < System.Version(3, 6) then
        skiptest $"left out: comparing progress notifications needs etcd 3.6, not {version}; set REGATTA_TEST_ETCD to its path"

/// A stream of watches that collects their events.
type private Watches(client: EtcdClient, isEtcd: bool) =
    let stream = client.Watch.Watch(options ())
    let events = ResizeArray<int64 * string>()
    let requestProgress () = stream.RequestStream.WriteAsync(WatchRequest(ProgressRequest = WatchProgressRequest()))

    let next () =
        task {
            let! isOpen = stream.ResponseStream.MoveNext Threading.CancellationToken.None
            Expect.isTrue isOpen "the stream goes on"
            let answer = stream.ResponseStream.Current
            events.AddRange [ for event in answer.Events -> answer.WatchId, string event ]
            return answer
        }

    member _.Create(request: WatchCreateRequest) =
        task {
            do! stream.RequestStream.WriteAsync(WatchRequest(CreateRequest = request))
            let mutable isCreated = false

            while not isCreated do
                let! answer = next ()
                isCreated <- answer.Created
        }

    /// Asks for progress. The result has each watch's events before the notification, and the revision that it reports.
    member _.Progress() =
        task {
            let mutable reported = None
            do! requestProgress ()

            while reported.IsNone do
                let reading = next ()

                // etcd ignores the request while a watch catches up. A node must answer the first one.
                while isEtcd && not reading.IsCompleted do
                    let! _ = Task.WhenAny(reading, Task.Delay 50)
                    if not reading.IsCompleted then do! requestProgress ()

                let! answer = reading
                if answer.WatchId = -1L then reported <- Some answer.Header.Revision

            // The watches of a stream have no order among each other. The sort is stable.
            return List.sortBy fst (List.ofSeq events), reported.Value
        }

    interface IDisposable with
        member _.Dispose() = stream.Dispose()

/// Each round opens a stream of watches, some of which must catch up, makes random calls, and then asks for progress.
let private progress siteRole name rounds =
    testCase $"have etcd's events before each progress notification, at {name}" (fun () ->
        needsCorrectProgress ()

        (sideBySide siteRole (fun etcd regatta ->
            task {
                let random = Random Seed.current
                let mutable newest = 1L
                let mutable compared = 0

                for round in 1..rounds do
                    let requests = [ for id in 1 .. random.Next(1, 5) -> randomProgressWatch random id newest ]
                    use etcdWatches = new Watches(etcd, isEtcd = true)
                    use regattaWatches = new Watches(regatta, isEtcd = false)

                    for request in requests do
                        let! _ = Task.WhenAll(etcdWatches.Create request, regattaWatches.Create request)
                        ()

                    for _ in 1 .. random.Next 20 do
                        match randomCall random newest with
                        // It would end a watch that catches up, or not, by chance.
                        | Compact _ -> ()
                        | call ->
                            let! revision = compareCall etcd regatta round call
                            newest <- max newest revision

                    let! answers = Task.WhenAll(etcdWatches.Progress(), regattaWatches.Progress())
                    Expect.equal answers[1] answers[0] $"""round {round} ({seed ()}): {String.Join(", ", requests)}"""
                    compared <- compared + (fst answers[0]).Length

                printfn $"{rounds} progress notifications after {compared} events as in etcd"
            }))
            .GetAwaiter()
            .GetResult())

let tests =
    testList
        "random calls"
        [ calls LeaderSite "the leader site" (Scale.pick 3_000 100_000)
          calls FollowerSite "a follower site" (Scale.pick 1_000 20_000)
          progress LeaderSite "the leader site" (Scale.pick 100 2_000)
          progress FollowerSite "a follower site" (Scale.pick 50 1_000) ]
