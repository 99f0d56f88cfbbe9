/// The log of slow requests, and the pacing of health checks.
module Regatta.Node.Tests.SlowRequestTests

open System
open System.Threading
open Expecto
open Microsoft.AspNetCore.Connections
open Microsoft.Extensions.Logging.Abstractions
open Microsoft.Extensions.Time.Testing
open Regatta.Api.Transport
open Regatta.Protocol.V1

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

          testCase "a flood of health checks takes turns, and delays no other connection's check" healthChecks ]
