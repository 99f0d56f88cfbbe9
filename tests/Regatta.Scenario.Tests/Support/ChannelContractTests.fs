/// What nodes and clients rely on from a gRPC channel. The simulator's must behave like the one over TCP.
module Regatta.Scenario.Tests.ChannelContractTests

open System
open System.Threading
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Protocol
open Regatta.Protocol.Channels
open Regatta.Protocol.Sessions
open Regatta.Testing.Sites

/// Waits for the revision.
let private read (port: CallInvoker) (revision: uint64) (options: CallOptions) =
    V1.KV.KVClient(port).RangeAsync(V1.RangeRequest(Table = bytes "default", Key = bytes "a", MinRevision = revision), options)

let private failureOf (call: Task) =
    task {
        try
            do! call
            return failtest "the call has succeeded"
        with :? RpcException as e ->
            return
                e.StatusCode,
                (if BrokenCall.NeverSent e then "never sent"
                 elif BrokenCall.Broke e then "broke"
                 else "intact")
    }

let private watch (port: CallInvoker) (options: CallOptions) =
    task {
        let call = V1.KV.KVClient(port).Watch options
        do! call.RequestStream.WriteAsync(V1.WatchRequest(Create = V1.CreateWatch(WatchId = 1L, Table = bytes "default", Key = bytes "a")))
        let! _ = call.ResponseStream.MoveNext()

        return
            task {
                while! call.ResponseStream.MoveNext() do
                    ()
            }
    }

let private connections =
    contract "a refused call was never sent, a reset one broke, and the channel connects again" (fun fleet ->
        task {
            let! node = fleet.Leader()
            let link = fleet.Link()
            use refusingEndpoint = dial 1 None
            use port = dial (Uri link.Address).Port None

            for refusing in [ refusingEndpoint; port ] do
                let! failure = failureOf (read refusing.Current.Invoker 0UL (withTestTimeout ())).ResponseAsync
                Expect.equal (snd failure) "never sent" $"a call to {refusing.Current.Address}"

            link.ForwardTo(Some node.Ports.Clients)
            let! watching = watch port.Current.Invoker (withTestTimeout ())
            link.ResetConnections()
            let! failure = failureOf watching
            Expect.equal failure (StatusCode.Unavailable, "broke") "an open stream"
            do! (read port.Current.Invoker 0UL (withTestTimeout ())).ResponseAsync :> Task
        })

let private abandoned =
    contract "a deadline and a cancellation end a call, and are not taken for a broken connection" (fun fleet ->
        task {
            let! node = fleet.Leader()
            use cancel = new CancellationTokenSource()
            let! watching = watch node.V1 (CallOptions(cancellationToken = cancel.Token))
            use silent = V1.KV.KVClient(node.V1).Watch(deadline = deadlineIn (TimeSpan.FromMilliseconds 200.))
            let! late = failureOf (silent.ResponseStream.MoveNext())
            Expect.equal (fst late) StatusCode.DeadlineExceeded "after the deadline"
            Expect.isFalse watching.IsCompleted "the other call on the connection has ended"
            cancel.Cancel()
            let! cancelled = failureOf watching
            Expect.equal cancelled (StatusCode.Cancelled, "intact") "after the cancellation"
        })

let private metadata =
    contract "empty metadata reaches the node, and trailers and errors reach the client" (fun fleet ->
        task {
            let! node = fleet.Leader()
            let! revision = node.Put("a", "1")

            // An empty token starts a session.
            for headers in [ []; [ SessionToken.MetadataName ] ] do
                let sent = Metadata()
                headers |> List.iter (fun name -> sent.Add(name, ""))
                use call = read node.V1 (uint64 revision) (CallOptions(sent, deadlineIn testTimeout))
                let! _ = call.ResponseAsync
                Expect.equal (isNull (call.GetTrailers().GetValue SessionToken.MetadataName)) headers.IsEmpty "the token is missing"

            let! unknown = failureOf (read node.Etcd 0UL (withTestTimeout ())).ResponseAsync
            Expect.equal unknown (StatusCode.Unimplemented, "intact") "a method of another port"
        })

let tests = testList "contract of channels" [ connections; abandoned; metadata ]
