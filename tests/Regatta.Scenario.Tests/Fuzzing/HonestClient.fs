/// Writes and reads its own table during the attacks. It repeats no call.
module Regatta.Scenario.Tests.Fuzzing.HonestClient

open System
open System.Threading
open Expecto
open Grpc.Core
open Regatta.Scenario.Tests.Fuzzing.Target
open Regatta.Protocol.V1
open Regatta.Testing.Sites

/// Returns the number of calls, and the errors.
let run (target: Target) (deadline: TimeSpan) (stop: CancellationToken) =
    backgroundTask {
        use channel = target.Connect "honest"
        let errors = ResizeArray<string>()
        let mutable calls = 0

        while not stop.IsCancellationRequested do
            let client = KV.KVClient channel.Current.Invoker
            let table, key, value = bytes "honest", bytes $"key{calls % 1000}", bytes (string calls)

            try
                calls <- calls + 1
                let! _ = client.PutAsync(PutRequest(Table = table, Key = key, Value = value), deadline = deadlineIn deadline)
                calls <- calls + 1
                let! reply = client.RangeAsync(RangeRequest(Table = table, Key = key, Linearizable = true), deadline = deadlineIn deadline)
                Expect.equal [ for found in reply.Kvs -> found.Value ] [ value ] "the honest client reads what it wrote"
            with :? RpcException as error ->
                errors.Add $"{error.StatusCode}: {error.Status.Detail}"

            do! sleep 40.

        return calls, List.ofSeq errors
    }
