namespace Regatta.Chaos

open System
open System.Collections.Generic
open System.Threading
open System.Threading.Tasks
open Google.Protobuf
open Grpc.Core
open Regatta.Protocol.Channels
open Regatta.Protocol.V1
open Regatta.Protocol.V1Ext
open Regatta.Spec
open Regatta.Testing.Nodes

/// Connections to all nodes over the links for clients.
type NodeConnections(fleet: Fleet) =
    let connect node = Channels.withTimeouts (fleet.Links.Port { From = Clients; To = node }) fleet.ClientCertificates
    let channels = Map [ for node in fleet.Topology.AllNodes -> node, connect node ]
    let invokers = channels |> Map.map (fun _ channel -> channel.Current.Invoker)
    member _.Topology = fleet.Topology
    member _.Invoker node = invokers[node]

    interface IDisposable with
        member _.Dispose() =
            for channel in channels.Values do
                channel.Dispose()

/// The options of a call.
[<NoComparison; NoEquality>]
type CallMode =
    {
        Kind: string
        /// The session tokens that are sent; the first one is replaced with the answer's.
        Session: SessionTokens option
        Consistency: Consistency
        /// 0: any.
        MaxStaleness: TimeSpan
        /// Uses IterateRange: pages of one view.
        IsPaged: bool
        /// Of the keys that are put; 0: none.
        Lease: int64
    }

/// A session's state: its token as text, the greatest revision that it has received with one, and another session's.
and SessionTokens() =
    member val Token = "" with get, set
    member val SeenRevision = 0L with get, set
    member val SharedToken: (string * Revision) option = None with get, set

module CallMode =
    let plain kind =
        { Kind = kind
          Session = None
          Consistency = Consistency.Site
          MaxStaleness = TimeSpan.Zero
          IsPaged = false
          Lease = 0L }

    let local kind = { plain kind with Consistency = Consistency.Local }

/// A client: makes one call at a time and records it. Not thread-safe.
type Caller(number: int, connections: NodeConnections, table: string, recorder: Recorder, journal: Journal) =
    static let timeout = TimeSpan.FromSeconds 4.0
    let name = ByteString.CopyFromUtf8 table
    let leases = Map [ for node in connections.Topology.AllNodes -> node, Leases.LeasesClient(connections.Invoker node) ]
    let kvs = Map [ for node in connections.Topology.AllNodes -> node, KV.KVClient(connections.Invoker node) ]

    let headers (mode: CallMode) =
        let metadata = Metadata()

        match mode.Session with
        | Some tokens ->
            for token in tokens.Token :: (tokens.SharedToken |> Option.map fst |> Option.toList) do
                metadata.Add("regatta-session", token)
        | None -> ()

        metadata

    let updateToken (mode: CallMode) (revision: Revision) (trailers: Metadata) =
        match mode.Session, trailers.GetValue "regatta-session" |> Option.ofObj with
        | Some tokens, Some token ->
            tokens.Token <- token
            tokens.SeenRevision <- max tokens.SeenRevision revision
        | _ -> ()

    let sessionRevision (mode: CallMode) =
        match mode.Session with
        | Some tokens -> tokens.SharedToken |> Option.map snd |> Option.fold max tokens.SeenRevision
        | None -> 0L

    let staleness (trailers: Metadata) =
        trailers.GetValue "regatta-staleness-ms" |> Option.ofObj |> Option.map (fun text -> int64 text * 1000L)

    let unary (call: AsyncUnaryCall<'a>) (read: 'a -> Reply option) =
        task {
            use call = call
            let! reply = call.ResponseAsync
            return read reply, call.GetTrailers()
        }

    let readRange (kv: KV.KVClient) mode (options: CallOptions) (op: RangeOp) filter =
        task {
            let request = Wire.range name op filter
            request.Consistency <- mode.Consistency
            request.MaxStalenessMs <- uint64 mode.MaxStaleness.TotalMilliseconds

            if mode.IsPaged then
                use call = kv.IterateRange(request, options)
                let pages = List()

                while! call.ResponseStream.MoveNext CancellationToken.None do
                    pages.Add call.ResponseStream.Current

                return Wire.ofPages (List.ofSeq pages), call.GetTrailers()
            else
                return! unary (kv.RangeAsync(request, options)) (fun page -> Wire.ofPages [ page ])
        }

    let transact (kv: KV.KVClient) mode options txn =
        let request = Wire.txn name txn
        if Txn.isReadOnly txn then request.Consistency <- mode.Consistency
        unary (kv.TxnAsync(request, options)) (Wire.ofTxn >> Some)

    let send (kv: KV.KVClient) mode (request: Request) =
        let options = CallOptions(headers mode, Nullable(DateTime.UtcNow + timeout))

        match request with
        | Request.Write(Command.Put put) ->
            let message = Wire.put name put
            message.Lease <- mode.Lease
            unary (kv.PutAsync(message, options)) (Wire.ofPut >> Some)
        | Request.Write(Command.Delete delete) -> unary (kv.DeleteRangeAsync(Wire.delete name delete, options)) (Wire.ofDelete >> Some)
        | Request.Write(Command.Txn txn) -> transact kv mode options txn
        | Request.Write Command.Dummy -> invalidOp "no client asks for nothing"
        | Request.Read(Query.Txn txn)
        | Request.LocalRead(Query.Txn txn) -> transact kv mode options txn
        | Request.Read(Query.Range(op, filter))
        | Request.LocalRead(Query.Range(op, filter)) -> readRange kv mode options op filter

    /// The call had no effect and will have none: the status or the node's trailer says so. That is checked against the table's history.
    let isNotApplied (e: RpcException) =
        e.StatusCode = StatusCode.InvalidArgument
        || e.StatusCode = StatusCode.NotFound
        || e.StatusCode = StatusCode.FailedPrecondition
        || e.StatusCode = StatusCode.ResourceExhausted
        || WriteOutcomes.Of e = WriteOutcome.NotApplied

    let isMutation request =
        match request with
        | Request.Write command -> Command.mutates command
        | _ -> false

    member _.Number = number
    member _.Table = name
    member _.Now = recorder.Clock.Now

    /// A call of the service Leases: it is not recorded.
    member _.CallLeases(node: NodeId, call: Leases.LeasesClient -> CallOptions -> AsyncUnaryCall<'a>) : Task<Result<'a, Status>> =
        task {
            try
                let! reply = (call leases[node] (CallOptions(deadline = Nullable(DateTime.UtcNow + timeout)))).ResponseAsync
                return Ok reply
            with :? RpcException as e ->
                return Error e.Status
        }

    /// The client was told that the key with this value stays until then.
    member _.RecordPromise(value, until) = recorder.RecordPromise(value, until)

    /// The client does not need the key with this value any more.
    member _.RecordRelease value = recorder.RecordRelease value

    /// The answer, if there is one.
    member _.Call(node: NodeId, mode: CallMode, request: Request) : Task<Reply option> =
        task {
            let startedAt = recorder.Clock.Now
            let minRevision = sessionRevision mode

            let record outcome staleness failure =
                recorder.Add
                    { Observation =
                        { Client = number
                          Request = request
                          Began = startedAt
                          Ended = recorder.Clock.Now
                          Outcome = outcome }
                      Kind = mode.Kind
                      Client = $"{mode.Kind} {number}"
                      NodeId = node
                      InSession = mode.Session.IsSome
                      Staleness = staleness
                      StalenessLimit =
                        if mode.MaxStaleness = TimeSpan.Zero then None else Some(int64 mode.MaxStaleness.TotalMilliseconds * 1000L)
                      SessionRevision = minRevision
                      Failure = failure }

            try
                match! send kvs[node] mode request with
                | Some reply, trailers ->
                    updateToken mode reply.Revision trailers
                    record (Outcome.Answered reply) (staleness trailers) ""
                    return Some reply
                | None, _ ->
                    journal.AddFinding $"{NodeId.name node} gave one range in pages of several revisions"
                    record Outcome.Refused None "pages of several revisions"
                    return None
            with :? RpcException as e ->
                updateToken mode 0L e.Trailers
                let isKnown = isNotApplied e || not (isMutation request)
                record (if isKnown then Outcome.Refused else Outcome.Unknown) None $"{e.StatusCode}: {e.Status.Detail}"
                return None
        }
