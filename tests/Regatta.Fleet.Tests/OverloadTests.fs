/// Memory that no call has reserved.
module Regatta.Fleet.Tests.OverloadTests

open System.Threading
open System.Threading.Tasks
open Expecto
open Google.Protobuf
open Grpc.Core
open Regatta.Protocol
open Regatta.Testing
open Regatta.Testing.Sites

let private never = CancellationToken.None

/// An import keeps the parts of a batch until the last one arrives.
let private hoard (invoker: CallInvoker) =
    task {
        let part = V1Ext.ImportApplyRequest(Table = "default", More = true)
        part.Changes.Add(V1Ext.ImportedKey(Kv = Mvcc.KeyValue(Value = ByteString.CopyFrom(Array.zeroCreate<byte> 100_000))))
        let calls = List.init 30 (fun _ -> V1Ext.Import.ImportClient(invoker).Apply(patiently ()))

        for call in List.concat (List.replicate 100 calls) do
            let! _ = Task.WhenAny [ call.RequestStream.WriteAsync part ]
            do! call.ResponseStream.MoveNext never :> Task
    }

let private shedding () =
    task {
        use fleet = Fleet.Real OwnProcesses
        let node = fleet.LeaderSite(1, []).Head
        node.Prefix <- [ "env"; $"DOTNET_GCHeapHardLimit={144 <<< 20:x}" ]
        do! node.Start()
        let! watch = ExpiringTokenTests.watch node.Etcd (Metadata())
        use channel = dial node.Ports.Clients None
        let! status = fullStatusOf (hoard channel.Current.Invoker)
        Expect.equal status.StatusCode StatusCode.Unavailable $"{status}"
        do! node.Run "kv put a 1" |> succeeds
        Expect.isFalse (node.Log.Contains "OutOfMemory") node.Log
        Expect.isFalse watch.IsCompleted "another client's watch has ended"
    }

let tests =
    testList "overload" [ Tier.medium (testCaseTask "a node whose heap is nearly full closes its busiest connection" shedding) ]
