/// Memory that no call has reserved.
module Regatta.Scenario.Tests.OverloadTests

open System.Text.RegularExpressions
open System.Threading
open System.Threading.Tasks
open Expecto
open Google.Protobuf
open Grpc.Core
open Regatta.Protocol
open Regatta.Testing
open Regatta.Testing.Sites

let private noCancellation = CancellationToken.None

/// An import keeps the parts of a batch until the last one arrives.
let private holdImportMemory (invoker: CallInvoker) =
    task {
        let part = V1Ext.ImportApplyRequest(Table = "default", More = true)
        part.Changes.Add(V1Ext.ImportedKey(Kv = Mvcc.KeyValue(Value = ByteString.CopyFrom(Array.zeroCreate<byte> 100_000))))
        let calls = List.init 30 (fun _ -> V1Ext.Import.ImportClient(invoker).Apply(withTestTimeout ()))

        for call in List.concat (List.replicate 100 calls) do
            let! _ = Task.WhenAny [ call.RequestStream.WriteAsync part ]
            do! call.ResponseStream.MoveNext noCancellation :> Task
    }

let private smallNodeTestWith (options: string list) (name: string) (body: Node -> Task<unit>) =
    taskCase name (fun () ->
        task {
            use fleet = Fleet.Real OwnProcesses
            let! node = SmallNodeTests.startSmall (fleet.LeaderSite(1, [])) options
            do! body node
            Expect.isFalse (node.Log.Contains "OutOfMemory") node.Log
        })

let private smallNodeTest = smallNodeTestWith []

let private floodOfImports (expected: StatusCode) (node: Node) =
    task {
        let! watch = ExpiringTokenTests.watch node.Etcd (Metadata())
        use channel = dial node.Ports.Clients None
        let! status = fullStatusOf (holdImportMemory channel.Current.Invoker)
        Expect.equal status.StatusCode expected $"{status}"
        do! node.Run "kv put a 1" |> succeeds
        Expect.isFalse watch.IsCompleted "another client's watch has ended"
    }

/// Each connection would keep the 4 MB of its last request.
let private malformed (name: string) (node: Node) =
    task {
        let raw = Marshallers.Create<byte array>(id, id)
        let method = Method(MethodType.Unary, "regatta.v1.KV", name, raw, raw)
        let headers = Metadata()
        headers.Add("grpc-internal-encoding-request", "gzip")
        let request = Array.zeroCreate<byte> 4_000_000
        let channels = List.init 50 (fun _ -> dial node.Ports.Clients None)

        try
            for channel in channels do
                use call = channel.Current.Invoker.AsyncUnaryCall(method, null, CallOptions(headers, deadlineIn testTimeout), request)
                let! status = fullStatusOf call.ResponseAsync
                Expect.equal status.StatusCode StatusCode.InvalidArgument $"{status}"
        finally
            channels |> List.iter _.Dispose()
    }

let private hugeName (node: Node) =
    task {
        let allocated (metrics: string) = float (Regex.Match(metrics, @"\nregatta_allocated_bytes_total (\S+)").Groups[1].Value)
        let request = V1.RangeRequest(Table = ByteString.CopyFrom(Array.create 3_000_000 0xFFuy), Key = bytes "a")
        let! before = node.Metrics()

        do!
            V1.KV.KVClient(node.V1).RangeAsync(request, withTestTimeout ()).ResponseAsync
            |> expectStatus StatusCode.NotFound "the read"

        let! after = node.Metrics()
        Expect.isLessThan (allocated after - allocated before) 50e6 "the allocated bytes"
    }

let tests =
    [ smallNodeTest "imports that exceed the memory of calls are refused" (floodOfImports StatusCode.ResourceExhausted)
      // This budget exceeds the heap, and so stops nothing.
      smallNodeTestWith
          [ "--limits.max-call-bytes"; "2GiB" ]
          "a node whose heap is nearly full closes its busiest connection"
          (floodOfImports StatusCode.Unavailable)
      smallNodeTest "a table name of megabytes is refused without being decoded" hugeName
      for name in [ "Put"; "Watch" ] do
          smallNodeTest $"a request for {name} that cannot be parsed does not stay in memory" (malformed name) ]
    |> List.map Tier.medium
    |> testList "overload"
