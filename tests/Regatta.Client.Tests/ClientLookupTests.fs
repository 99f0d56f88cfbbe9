/// Calls whose name lookups take longer than the connect timeout.
module ClientLookupTests

open System
open System.Collections.Concurrent
open System.Linq
open System.Net
open System.Threading.Tasks
open Expecto
open Microsoft.Extensions.Time.Testing
open Regatta.Client
open Regatta.Protocol.V1
open Regatta.Security.Connections
open FakeSite
open ClientCalls

/// Tells the test when the client waits for lookups, which it does for a minute at most. Short timers, such as backoffs, run by themselves.
type private Clock(onWait: FakeTimeProvider -> unit) =
    inherit FakeTimeProvider(DateTimeOffset.UtcNow)

    override clock.CreateTimer(callback, state, due, period) =
        if due >= TimeSpan.Zero && due <= TimeSpan.FromSeconds 1. then
            TimeProvider.System.CreateTimer(callback, state, due, period)
        else
            let timer = base.CreateTimer(callback, state, due, period)
            if due = TimeSpan.FromMinutes 1. then onWait clock
            timer

let private timeout = TimeSpan.FromMinutes 5.

/// The first lookup of each endpoint uses up the connect timeout. Once the client waits, `finish` gets that of the first endpoint.
let private connectByName (site: Site) (endpoints: int) (finish: FakeTimeProvider -> TaskCompletionSource<IPAddress array> -> unit) =
    let lookups = ConcurrentQueue<TaskCompletionSource<IPAddress array>>()
    let clock = Clock(fun clock -> finish clock (lookups.First()))
    let connectTimeout, port = TimeSpan.FromSeconds 3., IPEndPoint.Parse(site.Endpoint).Port

    let resolve (_: string) =
        let lookup = TaskCompletionSource<IPAddress array>()
        lookups.Enqueue lookup
        if lookups.Count <= endpoints then clock.Advance connectTimeout
        lookup.Task

    new RegattaClient(
        ClientOptions(
            Endpoints = [| for number in 1..endpoints -> Endpoint($"node-{number}.test", port) |],
            Timeout = timeout,
            ConnectTimeout = connectTimeout,
            Clock = clock,
            Resolver = HostNameResolver(resolve, clock)
        )
    )

let private answer _ (lookup: TaskCompletionSource<IPAddress array>) = lookup.TrySetResult [| IPAddress.Loopback |] |> ignore

let private first (messages: Collections.Generic.IAsyncEnumerable<'a>) : Task =
    task {
        use enumerator = messages.GetAsyncEnumerator()
        let! hasMessage = enumerator.MoveNextAsync()
        Expect.isTrue hasMessage "a message"
    }

let private calls: (string * int * (RegattaClient -> Task)) list =
    [ "a write with three endpoints", 3, (fun client -> client.Kv.PutAsync(put "a" "2", noCancellation))
      "a streamed read", 1, (fun client -> first (client.Kv.IterateAsync(get "a", noCancellation)))
      "a watch", 1, (fun client -> first (client.Kv.WatchAsync(CreateWatch(Table = table, Progress = true), noCancellation))) ]

let private late =
    [ for name, endpoints, call in calls ->
          taskCase $"{name} succeeds if a lookup ends within its timeout" (fun () ->
              task {
                  use! site = start ()
                  site.State.Put(bytes "a", bytes "1") |> ignore
                  use client = connectByName site endpoints answer
                  do! (call client).WaitAsync(TimeSpan.FromMinutes 2.)
              }) ]

let private never =
    taskCase "a write fails as not sent if no lookup ends within its timeout" (fun () ->
        task {
            use! site = start ()
            use client = connectByName site 2 (fun clock _ -> clock.Advance timeout)
            let! e = catchFailure (client.Kv.PutAsync(put "a" "1", noCancellation))
            Expect.equal e.Kind FailureKind.Unreachable "nothing can have happened"
            Expect.stringContains e.Message "name lookup timed out" "the message"
        })

let all = testList "slow name lookups" (never :: late)
