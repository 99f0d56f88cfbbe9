/// The log of slow requests, the busiest clients, and the pacing of health checks.
module Regatta.Node.Tests.SlowRequestTests

open System
open System.Threading
open Expecto
open Grpc.Core
open Microsoft.AspNetCore.Connections
open Microsoft.Extensions.Logging.Abstractions
open Microsoft.Extensions.Time.Testing
open Regatta.Api.Transport
open Regatta.Protocol.V1
open Regatta.Protocol.V1Ext
open Regatta.Server.Kv

let private slowWrites (node: RunningNode) =
    task {
        node.Host.Set("t", Hangs)
        let put = PutRequest(Table = Bytes.text "t", Key = Bytes.text "line\nbreak", Value = Bytes.text "secret")
        let! _ = Tasks.Task.WhenAll [ for _ in 1..20 -> Status.ofCall (node.Clients.Kv.PutAsync(put).ResponseAsync) ]

        let lines =
            node.Loggers.Entries |> Array.map _.Message |> Array.filter _.StartsWith("Slow request", StringComparison.Ordinal)

        Expect.isLessThan lines.Length 20 "lines for twenty requests"
        Expect.isMatch lines[0] @"KV.Put took \d+ ms, \d+ ms of it in stage Commit. Status DeadlineExceeded, client 127.0.0.1 at" "who"
        Expect.stringContains lines[0] $"table t, keys \"line\\x0abreak\", request {put.CalculateSize()} bytes" "what"
        Expect.isFalse (node.Loggers.Entries |> Array.exists _.Message.Contains("secret")) "the log has the value"
    }

let private slowRenewal (node: RunningNode) =
    task {
        node.Host.Set("t", Hangs)
        let leases = Leases.LeasesClient node.Clients.Invoker
        let! _ = Status.ofCall (leases.RenewAsync(LeaseRequest(Table = Bytes.text "t", Id = 1L)).ResponseAsync)
        let log = node.Loggers.Entries |> Array.map _.Message |> String.concat "\n"
        Expect.isMatch log @"Slow request: Leases.Renew took .* in stage Lease.*table t, keys none" "the line"
    }

let private streamMessages () =
    let hotKeys = HotKeyTracker(FakeTimeProvider())
    use meter = new Diagnostics.Metrics.Meter "Test"
    let guard = CallGuard(GrpcCallMetrics meter, NullLogger<_>.Instance)
    let port = PortCallPolicy(guard, Func<_, _> Regatta.Api.Messages.V1Errors.StatusOf, HotKeys = hotKeys)
    let context = FakeNodes.direct ()
    let call = IncomingGrpcCall(port, context)

    let endless =
        { new IAsyncStreamReader<string> with
            member _.Current = "renewal"
            member _.MoveNext _ = Tasks.Task.FromResult true }

    let messages = ErrorMappingStreamReader(endless, context)

    for _ in 1..3200 do
        messages.MoveNext(CancellationToken.None).Wait()

    let rates = [ for client in hotKeys.GetReport().Clients -> client.Client, client.RequestsPerSecond ]
    Expect.equal rates [ call.ClientName, 3200. ] "requests in the first second"

let private largestShares () =
    let part = HotKeysResponse()

    for number in 1..200 do
        part.Clients.Add(HotKey(Client = $"reader {number}", ReadsPerSecond = 1000., RequestsPerSecond = 1000., Connections = 1u))

    part.Clients.Add(HotKey(Client = "connections", Connections = 200u))
    part.Clients.Add(HotKey(Client = "watches", Watches = 9u))
    part.Clients.Add(HotKey(Client = "renewals", RequestsPerSecond = 3300.))
    let first = [ for client in Seq.take 3 (HotKeyTracker.Merge [| part; part |]).Clients -> client.Client, client.Watches ]
    Expect.equal first [ "watches", 18u; "connections", 0u; "renewals", 0u ] "the first clients of two nodes"

let private healthChecks () =
    let port = ClientConnections(ListenerLimits(10, 1L <<< 20, 10, 1000L), FakeTimeProvider(), NullLogger<_>.Instance)
    let connect () = ClientConnection(port, new DefaultConnectionContext())
    let isAnswered (connection: ClientConnection) = connection.WaitForHealthCheckAsync(CancellationToken.None).IsCompleted
    let countAnswered connection = [ for _ in 1..300 -> isAnswered connection ] |> List.filter id |> List.length
    Expect.equal (countAnswered (connect ())) 100 "the flood's checks that are answered in a tenth of a second"
    Expect.equal (countAnswered (connect ())) 50 "those of a second busy connection, which gets half as many"
    Expect.isTrue (isAnswered (connect ())) "a quiet connection's check is answered at once"

let tests =
    testList
        "slow requests and health checks"
        [ Nodes.test "slow writes are logged at a bounded rate, with their client, key and stage, but without their value" (fun () ->
              Nodes.using [ "tables.names", "t"; "api.default-deadline", "1s" ] slowWrites)

          Nodes.test "a slow lease renewal is logged" (fun () ->
              Nodes.using [ "tables.names", "t"; "api.default-deadline", "1s" ] slowRenewal)

          testCase "top counts the messages on a stream as requests of their client" streamMessages
          testCase "top puts the clients with most watches, connections or requests before many busy readers" largestShares
          testCase "a flood of health checks takes turns, and delays no other connection's check" healthChecks ]
