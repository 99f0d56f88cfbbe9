/// Tests of the limits for memory and connections, and that one client cannot use up those of others.
module Regatta.Node.Tests.ConnectionTests

open System
open System.Net
open System.Threading
open System.Threading.Tasks
open Expecto
open Google.Protobuf
open Grpc.Core
open Microsoft.AspNetCore.Server.Kestrel.Core
open Microsoft.Extensions.DependencyInjection
open Microsoft.Extensions.Hosting
open Microsoft.Extensions.Logging.Abstractions
open Microsoft.Extensions.Time.Testing
open Regatta.Api.Transport
open Regatta.Server.Options
open Regatta.Protocol.V1
open Regatta.Testing

let private noCancel = CancellationToken.None
let private megabyte = Bytes.ofLength 1_000_000
let private put key = PutRequest(Table = Bytes.text "t", Key = Bytes.text key, Value = megabyte)
let private get key = RangeRequest(Table = Bytes.text "t", Key = Bytes.text key)

/// Clients that each do the same, and the end of each one's connection.
let private startAttackers (node: RunningNode) count (attack: RawClient -> Task) =
    task {
        let clients = Array.init count (fun _ -> new RawClient(node.Node.ApiAddress.Port))

        for client in clients do
            do! client.Start(65535, noCancel)
            do! attack client

        return clients
    }

let private disconnectAll (clients: RawClient array) = clients |> Array.iter (fun client -> (client :> IDisposable).Dispose())

/// Repeats the call until it succeeds: it may be refused until a connection has held memory for long enough to be closed.
let private retried (call: unit -> Task) =
    task {
        let mutable status = Status(StatusCode.ResourceExhausted, "")

        while status.StatusCode = StatusCode.ResourceExhausted do
            let! next = Status.ofCall (call ())
            status <- next

        Expect.equal status.StatusCode StatusCode.OK $"another client's call: {status}"
    }

/// Tells when somebody begins to wait for it.
type private AwaitedClock() =
    inherit FakeTimeProvider()
    let awaited = TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously)
    member _.Awaited = awaited.Task

    override _.CreateTimer(callback, state, dueTime, period) =
        let timer = base.CreateTimer(callback, state, dueTime, period)
        awaited.TrySetResult() |> ignore
        timer

/// A port stops while a client's calls are on their way. The stop ends after `finish`.
let private lingers (finish: FakeTimeProvider -> RawClient -> unit) () =
    task {
        let clock, address = AwaitedClock(), ListenAddress(IPAddress.Loopback, 0)

        let connections =
            ClientConnections(ListenerLimits(10, 1_000_000L, 10, 1000L), clock, NullLogger<ClientConnections>.Instance)

        let builder = WebServer.NewBuilder(address, null, HttpProtocols.Http2, connections, NullLoggerFactory.Instance, ignore)

        builder.Services.Configure<HostOptions>(fun (host: HostOptions) -> host.ShutdownTimeout <- Timeout.InfiniteTimeSpan)
        |> ignore

        use server = new WebServer("api.address", address, builder.Build())
        do! server.StartAsync noCancel
        use client = new RawClient(server.Address.Port)
        do! client.Start(65535, noCancel)
        do! client.ReadSettings noCancel
        let stopped = server.StopAsync noCancel
        do! client.ReadGoAway noCancel
        let! _ = Task.WhenAny(stopped, clock.Awaited)

        // A closed socket would answer the first with a reset.
        for _ in 1..1000 do
            do! client.Call("/regatta.v1.KV/Range", (get "k").ToByteArray(), noCancel)

        Expect.isFalse stopped.IsCompleted "the port waits for the client"
        finish clock client
        do! stopped
    }

let private handshakes () =
    task {
        let clock = FakeTimeProvider()
        let limit = TlsHandshakeLimiter(1, clock)
        let quick, slow, last = TaskCompletionSource<string>(), TaskCompletionSource<string>(), TaskCompletionSource<string>()

        let enter (ended: TaskCompletionSource<_>) =
            limit.EnterAsync(ended.Task, (fun () -> ended.TrySetResult "aborted" |> ignore), noCancel)

        do! enter quick
        clock.Advance TlsHandshakeLimiter.TimeoutUnderContention
        let second = enter slow
        Expect.isFalse second.IsCompleted "a handshake too many has begun"
        Expect.isTrue (quick.TrySetResult "done") "a handshake may be slow while none waits"
        do! second
        let third = enter last
        clock.Advance TlsHandshakeLimiter.TimeoutUnderContention
        do! third
        Expect.equal slow.Task.Result "aborted" "the slow handshake"
    }

let private largeReads () =
    let clock = FakeTimeProvider()
    let port = LargeReadLimiter clock
    let connect () = LargeReadLimiter.LargeReadPredictor port
    let small, large = connect (), connect ()

    for _ in 1..16 do
        Expect.isFalse (small.RecordReadAndPredictLarge() || large.RecordReadAndPredictLarge()) "before any large reply"

    large.RecordReply 2_000_000L
    Expect.isTrue (large.RecordReadAndPredictLarge()) "the connection that got it"
    Expect.isTrue (connect().RecordReadAndPredictLarge()) "a new connection"
    Expect.isFalse (small.RecordReadAndPredictLarge()) "a connection with small reads"
    clock.Advance(TimeSpan.FromSeconds 1.0)
    Expect.isFalse (large.RecordReadAndPredictLarge()) "a second later"

let tests =
    testList
        "connections"
        [ Nodes.test "TLS handshakes wait for a slot, and displace only slow ones" handshakes
          Nodes.test "a port that stops lets the client close the connection" (lingers (fun _ client -> disconnectAll [| client |]))

          Nodes.test
              "a port that stops closes the connection of a client that does not, after a second"
              (lingers (fun clock _ -> clock.Advance(TimeSpan.FromSeconds 1.0)))

          testCase "after a large reply, reads take turns unless their connection makes small ones" largeReads

          Nodes.test "a client that requests more than the memory limit gets all replies, one after the other" (fun () ->
              Nodes.using [ "tables.names", "t"; "limits.max-call-bytes", "16MiB"; "api.default-deadline", "60s" ] (fun node ->
                  task {
                      let keys = [ for number in 1..40 -> $"k{number}" ]

                      for key in keys do
                          let! _ = node.Clients.Kv.PutAsync(put key)
                          ()

                      let! replies = keys |> List.map (fun key -> node.Clients.Kv.RangeAsync(get key).ResponseAsync) |> Task.WhenAll

                      for reply in replies do
                          Expect.equal reply.Kvs[0].Value megabyte "the whole value"
                  }))

          Nodes.test "connections with unread replies are closed if others need the memory for large replies" (fun () ->
              Nodes.using [ "tables.names", "t"; "limits.max-call-bytes", "16MiB"; "api.default-deadline", "60s" ] (fun node ->
                  task {
                      let! _ = node.Clients.Kv.PutAsync(put "k")

                      let! clients =
                          startAttackers node 20 (fun client ->
                              task {
                                  for _ in 1..10 do
                                      do! client.Call("/regatta.v1.KV/Range", (get "k").ToByteArray(), noCancel)
                              })

                      do! retried (fun () -> node.Clients.Kv.RangeAsync(get "k").ResponseAsync)
                      disconnectAll clients
                  }))

          Nodes.test "connections with incomplete requests are closed if others need the memory for large requests" (fun () ->
              Nodes.using [ "tables.names", "t"; "limits.max-call-bytes", "16MiB"; "api.default-deadline", "60s" ] (fun node ->
                  task {
                      let part = Array.sub (RawClient.Message((put "k").ToByteArray())) 0 500_000

                      let! clients =
                          startAttackers node 40 (fun client ->
                              task {
                                  let! call = client.Open("/regatta.v1.KV/Put", noCancel)
                                  do! client.SendData(call, part, false, noCancel)
                              })

                      do! retried (fun () -> node.Clients.Kv.PutAsync(put "k").ResponseAsync)
                      // Some of them were closed for it.
                      let! _ = clients |> Array.map (fun client -> client.ReadAll noCancel) |> Task.WhenAny
                      disconnectAll clients
                  })) ]
