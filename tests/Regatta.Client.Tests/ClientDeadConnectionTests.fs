/// The connection to a client's only endpoint stops without a reset. The client closes it after 40 seconds, which fails its calls. So a
/// call that survives on the old connection proves that the client did not wait for that.
module ClientDeadConnectionTests

open System
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.Client
open Regatta.Protocol.Mvcc
open Regatta.Protocol.V1
open Regatta.Testing
open Regatta.Testing.Sites
open ClientCalls

let private withRelay name (body: FakeSite.State -> Relay -> RegattaClient -> Task<unit>) =
    taskCase name (fun () ->
        task {
            use! site = FakeSite.start ()
            use relay = new Relay()
            relay.ForwardTo(Some(Uri($"http://{site.Endpoint}").Port))

            use client =
                new RegattaClient(ClientOptions(Endpoints = ClientOptions.Of(relay.Address).Endpoints, Timeout = TimeSpan.FromMinutes 2.))

            let! _ = client.Kv.RangeAsync(get "a", noCancellation)
            do! body site.State relay client
        })

let private calls =
    withRelay "new calls use a new connection, and a write that is under way stays on the old one" (fun state relay client ->
        task {
            let resumed = TaskCompletionSource()
            relay.PauseUntil resumed.Task
            let write = client.Kv.PutAsync(put "a" "1", noCancellation)

            do!
                until "a read is answered" (fun () ->
                    task {
                        use impatient = new CancellationTokenSource(shortTimeout, TimeProvider.System)
                        let read = client.Kv.RangeAsync(get "a", impatient.Token)
                        let! _ = Task.WhenAny [ read ]
                        return read.IsCompletedSuccessfully
                    })

            resumed.SetResult()
            let! _ = write
            Expect.equal (state.Calls |> Seq.filter ((=) "Put") |> Seq.length) 1 "writes"
        })

let private watch =
    withRelay "a watch moves to a new connection, although the client sends nothing" (fun state relay client ->
        task {
            let arrived, resumed = TaskCompletionSource(), TaskCompletionSource()

            state.Fault <-
                fun name _ ->
                    if name = "Put" then arrived.SetResult()
                    if name = "Put" then resumed.Task else Task.CompletedTask

            let write = client.Kv.PutAsync(put "a" "1", noCancellation)
            do! arrived.Task

            use messages =
                client.Kv.WatchAsync(CreateWatch(Table = table, Key = bytes "a", Progress = true), noCancellation).GetAsyncEnumerator()

            let! _ = messages.MoveNextAsync()
            relay.PauseUntil resumed.Task
            state.Changes <- [ [ WatchEvent(Kv = KeyValue(Key = bytes "a", ModRevision = 1L)) ] ]
            let! _ = messages.MoveNextAsync()
            Expect.hasLength messages.Current.Events 1 "events"
            resumed.SetResult()
            let! _ = write
            ()
        })

let private refused =
    withRelay "calls stay on the old connection if a new one is refused" (fun _ relay client ->
        task {
            let resumed = TaskCompletionSource()
            relay.ForwardTo None
            relay.PauseUntil resumed.Task
            let write = client.Kv.PutAsync(put "a" "1", noCancellation)

            do!
                until "the client has tried twice to connect again" (fun () ->
                    Task.FromResult(relay.AcceptedCount > 2 || write.IsCompleted))

            resumed.SetResult()
            let! _ = write
            let! _ = client.Kv.PutAsync(put "a" "2", noCancellation)
            ()
        })

let all = testList "when a connection stops without a reset" [ calls; watch; refused ]
