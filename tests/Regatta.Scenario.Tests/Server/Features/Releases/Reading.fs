/// Clients that read and watch the table `default`.
module Regatta.Scenario.Tests.Releases.Reading

open System
open System.Threading
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Protocol
open Regatta.Protocol.Sessions
open Regatta.Testing.Sites

let url (node: Node) (path: string) = $"http://127.0.0.1:{node.Ports.Rest}/v1/{path}"

/// The leader site `lab` in the ring `canary`, and a follower site in the ring `world`. The table has a=1, and is not staged yet.
let twoSites (fleet: Fleet) =
    task {
        let! lab = fleet.Leader(named "lab")
        let! _ = lab.Put("a", "1")
        let! edge = fleet.Follower(lab, named "edge")
        do! edge.WaitForContent("default", "a=1")
        return lab, edge
    }

/// Reads the key `a` through etcd's API, linearizably. Revision 0 is the latest.
let etcdGet (node: Node) (revision: int64) =
    Etcd.KV.KVClient(node.Etcd).RangeAsync(Etcd.RangeRequest(Key = bytes "a", Revision = revision), withTestTimeout ()).ResponseAsync

let revisionAt (node: Node) =
    task {
        let! reply = etcdGet node 0L
        return reply.Header.Revision
    }

/// Reads the key `a` in one session.
type Session() =
    let mutable token = ""
    let saveToken (trailers: Metadata) = token <- trailers.GetValue SessionToken.MetadataName |> Option.ofObj |> Option.defaultValue token

    member _.ExpectRead(node: Node, expected: string, ?request: V1.RangeRequest, ?within: TimeSpan) : Task =
        task {
            let request = V1.RangeRequest(defaultArg request (V1.RangeRequest()), Table = bytes "default", Key = bytes "a")
            let headers = Metadata()
            headers.Add(SessionToken.MetadataName, token)
            use call = V1.KV.KVClient(node.V1).RangeAsync(request, headers, deadlineIn (defaultArg within testTimeout))

            try
                let! reply = call.ResponseAsync
                Expect.equal (reply.Kvs[0].Value.ToStringUtf8()) expected "the value"
                saveToken (call.GetTrailers())
            with :? RpcException as e ->
                saveToken e.Trailers
                raise e
        }

let globalRead () = V1.RangeRequest(Consistency = V1.Consistency.Global)

/// A watch of all keys through etcd's API.
type Watcher(node: Node) =
    let call = Etcd.Watch.WatchClient(node.Etcd).Watch(withTestTimeout ())

    member _.Next() =
        task {
            let! _ = call.ResponseStream.MoveNext CancellationToken.None
            return call.ResponseStream.Current
        }

    member watcher.Send(request: Etcd.WatchRequest) =
        task {
            do! call.RequestStream.WriteAsync request
            return! watcher.Next()
        }

    /// Expects exactly these events next, each as "a=1", and no other message.
    member watcher.ExpectEvents(expected: string list) : Task =
        task {
            let events = ResizeArray()

            while events.Count < expected.Length do
                let! message = watcher.Next()
                Expect.isNonEmpty message.Events $"events in {message}"
                events.AddRange [ for event in message.Events -> $"{event.Kv.Key.ToStringUtf8()}={event.Kv.Value.ToStringUtf8()}" ]

            Expect.sequenceEqual events expected "events"
        }

    /// Expects the end of the watch next, and returns the compact revision.
    member watcher.ExpectCompacted() =
        task {
            let! message = watcher.Next()
            Expect.isGreaterThan message.CompactRevision 0L $"the compact revision in {message}"
            return message.CompactRevision
        }

    interface IDisposable with
        member _.Dispose() = call.Dispose()

/// Revision 0 is the next one.
let watch (node: Node) (revision: int64) =
    task {
        let watcher = new Watcher(node)
        let request = Etcd.WatchCreateRequest(Key = bytes "\000", RangeEnd = bytes "\000", StartRevision = revision)
        let! created = watcher.Send(Etcd.WatchRequest(CreateRequest = request))
        Expect.isFalse created.Canceled (string created)
        return watcher
    }

/// Reads, and watches from there.
let relist (node: Node) =
    task {
        let! revision = revisionAt node
        return! watch node (revision + 1L)
    }
