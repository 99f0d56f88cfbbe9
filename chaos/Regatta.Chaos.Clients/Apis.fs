namespace Regatta.Chaos.Operators

open System
open System.Threading
open System.Threading.Tasks
open Google.Protobuf
open Grpc.Core
open Regatta.Protocol

/// Connections to one node. etcd's API has a port for each table.
[<NoComparison; NoEquality>]
type Endpoint =
    { Site: int
      Name: string
      Port: int
      V1: CallInvoker
      Etcd: Map<string, CallInvoker>
      Clock: TimeProvider }

/// One change of a watch: revision, key, and the value unless the key was deleted.
type Change = int64 * string * string option

/// A table of one site, through one of the two APIs. Calls that fail throw RpcException.
type ITableClient =
    /// Returns the revision.
    abstract Put: key: string * value: string -> Task<int64>
    /// A serializable read.
    abstract List: unit -> Task<Listing>
    /// Passes on the changes after a revision, whole revisions at a time, until the watch ends. True: it ended with "compacted".
    abstract Watch: after: int64 * apply: (Change list -> unit) * CancellationToken -> Task<bool>
    /// Takes a lock and releases it. Returns its fencing number, unless it was lost at once.
    abstract Lock: name: string -> Task<int64 option>

module Calls =
    let bytes (text: string) = ByteString.CopyFromUtf8 text
    let range (prefix: string) = bytes prefix, bytes (prefix[.. prefix.Length - 2] + string (Seq.last prefix + char 1))
    let startKey, endKey = range Layout.prefix
    let leaseSeconds = 10L

    let headers (token: string) =
        let metadata = Metadata()
        if token <> "" then metadata.Add("authorization", $"Bearer {token}")
        metadata

    let withDeadline (clock: TimeProvider) (seconds: float) (token: string) =
        CallOptions(headers token, Nullable(clock.GetUtcNow().UtcDateTime.AddSeconds seconds))

    let withTimeout seconds token = withDeadline TimeProvider.System seconds token

    /// Short: a client that waits for a site that is cut off sees nothing meanwhile.
    let options token = withTimeout 2.0 token

    /// The same by the clock of an endpoint.
    let optionsFor (endpoint: Endpoint) token = withDeadline endpoint.Clock 2.0 token

    let toListing (reply: V1.RangeResponse) =
        { Revision = int64 reply.Header.Revision
          Content = Map [ for pair in reply.Kvs -> pair.Key.ToStringUtf8(), pair.Value.ToStringUtf8() ] }

    let applyChange (listing: Listing) ((revision, key, value): Change) =
        { Revision = revision; Content = listing.Content.Change(key, fun _ -> value) }

    /// None if the call failed or its connection broke.
    let tryCall (call: unit -> Task<'a>) : Task<'a option> =
        task {
            try
                let! result = call ()
                return Some result
            with
            | :? RpcException
            | :? IO.IOException
            | :? Net.Http.HttpRequestException
            | :? InvalidOperationException
            | :? OperationCanceledException -> return None
        }

/// With `position`, a watch resumes where the last list or watch has left it. Without, it has only a revision.
type V1Table(endpoint: Endpoint, table: string, token: string, ?prefix: string, ?position: string ref) =
    let savePosition (text: string) = position |> Option.iter (fun saved -> if text <> "" then saved.Value <- text)
    let startKey, endKey = Calls.range (defaultArg prefix Layout.prefix)
    let name = Calls.bytes table
    let kv = V1.KV.KVClient endpoint.V1
    let leases = V1Ext.Leases.LeasesClient endpoint.V1

    let change (event: V1.WatchEvent) : Change =
        let value = if event.Type = V1.WatchEvent.Types.Type.Put then Some(event.Kv.Value.ToStringUtf8()) else None
        event.Kv.ModRevision, event.Kv.Key.ToStringUtf8(), value

    member _.List(consistency: V1.Consistency) =
        task {
            let request = V1.RangeRequest(Table = name, Key = startKey, RangeEnd = endKey, Consistency = consistency)
            let! reply = kv.RangeAsync(request, Calls.optionsFor endpoint token).ResponseAsync
            savePosition reply.Position
            return Calls.toListing reply
        }

    interface ITableClient with
        member _.Put(key, value) =
            task {
                let request = V1.PutRequest(Table = name, Key = Calls.bytes key, Value = Calls.bytes value)
                let! reply = kv.PutAsync(request, Calls.optionsFor endpoint token).ResponseAsync
                return int64 reply.Header.Revision
            }

        member client.List() = client.List V1.Consistency.Local

        member _.Watch(after, apply, stop) =
            task {
                use call = kv.Watch(Calls.headers token, cancellationToken = stop)

                let create = V1.CreateWatch(WatchId = 1L, Table = name, Key = startKey, RangeEnd = endKey)

                match position with
                | Some saved -> create.Position <- saved.Value
                | None -> create.StartRevision <- uint64 after + 1UL

                do! call.RequestStream.WriteAsync(V1.WatchRequest(Create = create))
                let mutable pending = []
                let mutable isCompacted = None

                while isCompacted.IsNone do
                    let! isOpen = call.ResponseStream.MoveNext CancellationToken.None

                    if not isOpen then
                        isCompacted <- Some false
                    else
                        let message = call.ResponseStream.Current
                        pending <- pending @ List.ofSeq (Seq.map change message.Events)

                        if not (isNull message.End) then
                            isCompacted <-
                                Some(List.contains (enum message.End.Code) [ StatusCode.OutOfRange; StatusCode.FailedPrecondition ])
                        elif not message.More then
                            apply pending
                            savePosition message.Position
                            pending <- []

                return isCompacted.Value
            }

        member _.Lock lock =
            task {
                let grant = V1Ext.GrantLeaseRequest(Table = name, TtlSeconds = Calls.leaseSeconds)
                let! lease = leases.GrantAsync(grant, Calls.optionsFor endpoint token).ResponseAsync
                let request = V1Ext.LockRequest(Table = name, Name = Calls.bytes lock, Lease = lease.Id)
                let! acquired = leases.LockAsync(request, Calls.optionsFor endpoint token).ResponseAsync
                let! _ = leases.RevokeAsync(V1Ext.LeaseRequest(Table = name, Id = lease.Id), Calls.optionsFor endpoint token).ResponseAsync
                return Some acquired.CreateRevision
            }

type EtcdTable(endpoint: Endpoint, table: string, token: string, ?prefix: string) =
    let startKey, endKey = Calls.range (defaultArg prefix Layout.prefix)
    let invoker = endpoint.Etcd[table]
    let kv = Etcd.KV.KVClient invoker
    let leases = Etcd.Lease.LeaseClient invoker

    let change (event: Etcd.Event) : Change =
        let value = if event.Type = Etcd.Event.Types.EventType.Put then Some(event.Kv.Value.ToStringUtf8()) else None
        event.Kv.ModRevision, event.Kv.Key.ToStringUtf8(), value

    interface ITableClient with
        member _.Put(key, value) =
            task {
                let! reply =
                    kv
                        .PutAsync(Etcd.PutRequest(Key = Calls.bytes key, Value = Calls.bytes value), Calls.optionsFor endpoint token)
                        .ResponseAsync

                return reply.Header.Revision
            }

        member _.List() =
            task {
                let request = Etcd.RangeRequest(Key = startKey, RangeEnd = endKey, Serializable = true)
                let! reply = kv.RangeAsync(request, Calls.optionsFor endpoint token).ResponseAsync
                let content = Map [ for pair in reply.Kvs -> pair.Key.ToStringUtf8(), pair.Value.ToStringUtf8() ]
                return { Revision = reply.Header.Revision; Content = content }
            }

        member _.Watch(after, apply, stop) =
            task {
                use call = Etcd.Watch.WatchClient(invoker).Watch(Calls.headers token, cancellationToken = stop)
                let create = Etcd.WatchCreateRequest(Key = startKey, RangeEnd = endKey, StartRevision = after + 1L)
                do! call.RequestStream.WriteAsync(Etcd.WatchRequest(CreateRequest = create))
                let mutable isCompacted = None

                while isCompacted.IsNone do
                    let! isOpen = call.ResponseStream.MoveNext CancellationToken.None

                    if not isOpen then isCompacted <- Some false
                    elif call.ResponseStream.Current.Canceled then isCompacted <- Some(call.ResponseStream.Current.CompactRevision > 0L)
                    else apply (List.ofSeq (Seq.map change call.ResponseStream.Current.Events))

                return isCompacted.Value
            }

        member _.Lock lock =
            task {
                let! lease =
                    leases.LeaseGrantAsync(Etcd.LeaseGrantRequest(TTL = Calls.leaseSeconds), Calls.optionsFor endpoint token).ResponseAsync

                let request = Etcd.LockRequest(Name = Calls.bytes lock, Lease = lease.ID)
                let! acquired = Etcd.Lock.LockClient(invoker).LockAsync(request, Calls.optionsFor endpoint token).ResponseAsync
                let! lockRecord = kv.RangeAsync(Etcd.RangeRequest(Key = acquired.Key), Calls.optionsFor endpoint token).ResponseAsync
                let! _ = leases.LeaseRevokeAsync(Etcd.LeaseRevokeRequest(ID = lease.ID), Calls.optionsFor endpoint token).ResponseAsync
                return lockRecord.Kvs |> Seq.tryHead |> Option.map _.CreateRevision
            }
