/// Random calls of etcd's API, and what their answers have in common.
module Regatta.EndToEnd.Tests.Etcd.Calls

open System
open Google.Protobuf
open Google.Protobuf.Reflection
open Grpc.Core
open Regatta.Protocol.Etcd
open Regatta.EndToEnd.Tests.Etcd.Servers

[<NoComparison>]
type Call =
    | Range of RangeRequest
    | Put of PutRequest
    | Delete of DeleteRangeRequest
    | Txn of TxnRequest
    | Compact of CompactionRequest
    | Grant of LeaseGrantRequest
    | Revoke of LeaseRevokeRequest
    | TimeToLive of LeaseTimeToLiveRequest
    | Leases of LeaseLeasesRequest

let private zero = ByteString.CopyFrom 0uy
let private text (value: string) = ByteString.CopyFromUtf8 value
let private pick (random: Random) (items: 'a list) = items[random.Next items.Length]

/// Few keys, so that calls meet.
let private key (random: Random) = text (pick random [ "a"; "a/1"; "a/2"; "a/3"; "b"; "b/1"; "c"; "d"; "e" ])

/// The ends that clients use: of a prefix, of everything, and others.
let private rangeEnd (random: Random) =
    match random.Next 10 with
    | 0
    | 1
    | 2
    | 3
    | 4 -> ByteString.Empty
    | 5 -> zero
    | 6 -> text "a0"
    | _ -> key random

let private chance (random: Random) percent = random.Next 100 < percent

/// Few, and some of them do not exist.
let private lease (random: Random) = int64 (random.Next(1, 8))

/// Near the newest one: an older one, or none most of the time.
let private revision (random: Random) (newest: int64) =
    match random.Next 12 with
    | 0 -> newest
    | 1 -> newest + 1L
    | 2 -> -1L
    | 3
    | 4 -> max 1L (newest - int64 (random.Next 40))
    | _ -> 0L

let private range (random: Random) newest =
    let request =
        RangeRequest(
            Key = (if chance random 5 then zero else key random),
            RangeEnd = rangeEnd random,
            KeysOnly = chance random 15,
            CountOnly = chance random 15,
            Serializable = chance random 20,
            Revision = revision random newest
        )

    if chance random 2 then request.Key <- ByteString.Empty

    if chance random 30 then
        request.SortTarget <- enum (random.Next 5)
        request.SortOrder <- enum (random.Next 3)

    // Records that are equal in what they are sorted by have no order in etcd.
    if request.SortTarget = RangeRequest.Types.SortTarget.Key && chance random 40 then
        request.Limit <- int64 (random.Next 5)

    if chance random 10 then request.MinModRevision <- newest - int64 (random.Next 20)
    if chance random 10 then request.MaxModRevision <- newest - int64 (random.Next 20)
    if chance random 10 then request.MinCreateRevision <- newest - int64 (random.Next 20)
    if chance random 10 then request.MaxCreateRevision <- newest - int64 (random.Next 20)
    request

let private put (random: Random) =
    let request = PutRequest(Key = key random, Value = text $"v{random.Next 6}", PrevKv = chance random 30)

    match random.Next 40 with
    | 0 -> request.IgnoreValue <- true
    | 1
    | 2 ->
        request.IgnoreValue <- true
        request.Value <- ByteString.Empty
    | 3 -> request.IgnoreLease <- true
    | roll when roll < 14 && roll > 5 -> request.Lease <- lease random
    | 5 -> request.Key <- ByteString.Empty
    | _ -> ()

    request

let private delete (random: Random) =
    DeleteRangeRequest(
        Key = (if chance random 2 then ByteString.Empty else key random),
        RangeEnd = rangeEnd random,
        PrevKv = chance random 40
    )

let private compare (random: Random) newest =
    let compare =
        Compare(
            Key = key random,
            RangeEnd = (if chance random 70 then ByteString.Empty else rangeEnd random),
            Result = enum (random.Next 4)
        )

    match random.Next 6 with
    | 4 ->
        compare.Target <- Compare.Types.CompareTarget.Lease
        compare.Lease <- if chance random 50 then 0L else lease random
    | 0 ->
        compare.Target <- Compare.Types.CompareTarget.Version
        compare.Version <- int64 (random.Next 4)
    | 1 ->
        compare.Target <- Compare.Types.CompareTarget.Create
        compare.CreateRevision <- if chance random 60 then 0L else newest - int64 (random.Next 20)
    | 2 ->
        compare.Target <- Compare.Types.CompareTarget.Mod
        compare.ModRevision <- if chance random 50 then 0L else newest - int64 (random.Next 20)
    | 3 ->
        compare.Target <- Compare.Types.CompareTarget.Value
        compare.Value <- text $"v{random.Next 6}"
    | _ -> compare.Target <- enum (random.Next 5)

    compare

let rec private txn (random: Random) depth newest =
    let request = TxnRequest()

    for _ in 1 .. random.Next 3 do
        request.Compare.Add(compare random newest)

    let operation () =
        match random.Next 20 with
        | 0 when chance random 10 -> RequestOp()
        | 1
        | 2
        | 3 when depth > 0 -> RequestOp(RequestTxn = txn random (depth - 1) newest)
        | roll when roll < 8 -> RequestOp(RequestRange = range random newest)
        | roll when roll < 11 -> RequestOp(RequestDeleteRange = delete random)
        | _ -> RequestOp(RequestPut = put random)

    for branch in [ request.Success; request.Failure ] do
        for _ in 1 .. random.Next 4 do
            branch.Add(operation ())

    request

let rec private operations (txn: TxnRequest) =
    Seq.append txn.Success txn.Failure
    |> Seq.collect (fun operation -> if isNull operation.RequestTxn then Seq.singleton operation else operations operation.RequestTxn)

/// etcd ends with a panic when a transaction keeps the value or lease of a key that it has deleted itself. It only notices that before if the delete has an end.
let private avoidEtcdPanic (txn: TxnRequest) =
    let all = List.ofSeq (operations txn)

    if
        all
        |> List.exists (fun operation -> not (isNull operation.RequestDeleteRange) && operation.RequestDeleteRange.RangeEnd = zero)
    then
        for operation in all do
            if not (isNull operation.RequestPut) then
                operation.RequestPut.IgnoreValue <- false
                operation.RequestPut.IgnoreLease <- false

    txn

let randomCall (random: Random) newest =
    match random.Next 100 with
    | 0 when chance random 20 -> Compact(CompactionRequest(Revision = newest - int64 (random.Next 60) + 5L))
    | 1 -> Grant(LeaseGrantRequest(ID = lease random, TTL = (if chance random 3 then 9_000_000_001L else int64 (random.Next(3000, 4000)))))
    | 2 -> Revoke(LeaseRevokeRequest(ID = lease random))
    | 3 -> TimeToLive(LeaseTimeToLiveRequest(ID = lease random, Keys = chance random 80))
    | 4 when chance random 30 -> Leases(LeaseLeasesRequest())
    | part when part < 35 -> Range(range random newest)
    | part when part < 65 -> Put(put random)
    | part when part < 75 -> Delete(delete random)
    | _ -> Txn(avoidEtcdPanic (txn random 2 newest))

/// A watch of key `a` and maybe others, from some revision on.
let randomWatch (random: Random) (newest: int64) =
    let request =
        WatchCreateRequest(
            Key = text "a",
            RangeEnd = pick random [ ByteString.Empty; zero; text "a0"; text "c" ],
            StartRevision = max 1L (newest - int64 (random.Next 400)),
            PrevKv = chance random 50,
            WatchId = int64 (random.Next 3),
            Fragment = chance random 20
        )

    if chance random 10 then request.Filters.Add WatchCreateRequest.Types.FilterType.Nodelete
    request

/// One of the watches of a stream, which may get no event. It begins now, or at an earlier revision.
let randomProgressWatch (random: Random) (id: int) (newest: int64) =
    let request = randomWatch random newest
    request.WatchId <- int64 id

    if request.RangeEnd.IsEmpty then request.Key <- key random
    if chance random 50 then request.StartRevision <- 0L
    if chance random 10 then request.Filters.Add WatchCreateRequest.Types.FilterType.Noput
    request

/// What etcd leaves open: who answers, and the order of records that are equal in what they are sorted by.
/// HeaderTests.fs checks the fields that are blanked here.
let rec private normalize (message: IMessage) =
    match message with
    | :? ResponseHeader as header ->
        header.ClusterId <- 0UL
        header.MemberId <- 0UL
        header.RaftTerm <- 0UL
    | _ -> ()

    for field in message.Descriptor.Fields.InDeclarationOrder() do
        if field.FieldType = FieldType.Message then
            match field.Accessor.GetValue message with
            | :? IMessage as inner -> normalize inner
            | :? System.Collections.IEnumerable as many ->
                for inner in many do
                    normalize (inner :?> IMessage)
            | _ -> ()

    match message with
    | :? RangeResponse as reply ->
        let sorted = reply.Kvs |> Seq.sortBy (fun pair -> pair.Key.ToStringUtf8()) |> List.ofSeq
        reply.Kvs.Clear()
        reply.Kvs.AddRange sorted
    | :? LeaseTimeToLiveResponse as reply ->
        // The two leases have not begun at the same moment.
        if reply.TTL > 0L then reply.TTL <- 1L
        let sorted = reply.Keys |> Seq.sortBy _.ToStringUtf8() |> List.ofSeq
        reply.Keys.Clear()
        reply.Keys.AddRange sorted
    | :? LeaseLeasesResponse as reply ->
        let sorted = reply.Leases |> Seq.sortBy _.ID |> List.ofSeq
        reply.Leases.Clear()
        reply.Leases.AddRange sorted
    | _ -> ()

let private formatResponse (call: AsyncUnaryCall<'reply> when 'reply :> IMessage) (revision: 'reply -> int64) =
    task {
        try
            let! reply = call.ResponseAsync
            let newest = revision reply
            normalize reply
            return string reply, newest
        with :? RpcException as e ->
            return $"{e.StatusCode}: {e.Status.Detail}", 0L
    }

/// The answer or error as text, and the revision in its header.
let execute (client: EtcdClient) call =
    match call with
    | Range request -> formatResponse (client.Kv.RangeAsync(request, options ())) _.Header.Revision
    | Put request -> formatResponse (client.Kv.PutAsync(request, options ())) _.Header.Revision
    | Delete request -> formatResponse (client.Kv.DeleteRangeAsync(request, options ())) _.Header.Revision
    | Txn request -> formatResponse (client.Kv.TxnAsync(request, options ())) _.Header.Revision
    | Compact request -> formatResponse (client.Kv.CompactAsync(request, options ())) _.Header.Revision
    | Grant request -> formatResponse (client.Lease.LeaseGrantAsync(request, options ())) _.Header.Revision
    | Revoke request -> formatResponse (client.Lease.LeaseRevokeAsync(request, options ())) _.Header.Revision
    | TimeToLive request -> formatResponse (client.Lease.LeaseTimeToLiveAsync(request, options ())) _.Header.Revision
    | Leases request -> formatResponse (client.Lease.LeaseLeasesAsync(request, options ())) _.Header.Revision

/// All events of some keys from a revision up to another one, as text; in the end why the watch was cancelled, if it was.
let watch (client: EtcdClient) (request: WatchCreateRequest) (until: int64) =
    task {
        use cancellation = new Threading.CancellationTokenSource(TimeSpan.FromSeconds 60.)
        use stream = client.Watch.Watch(cancellationToken = cancellation.Token)
        do! stream.RequestStream.WriteAsync(WatchRequest(CreateRequest = request))
        let events = Collections.Generic.List<string>()
        let mutable isDone = false

        while not isDone do
            let! _ = stream.ResponseStream.MoveNext cancellation.Token
            let formatResponse = stream.ResponseStream.Current

            for event in formatResponse.Events do
                events.Add(string event)

            if formatResponse.Created then
                events.Add $"created {formatResponse.WatchId}"
                // When everything was sent, this has its own answer.
                do! stream.RequestStream.WriteAsync(WatchRequest(ProgressRequest = WatchProgressRequest()))

            if formatResponse.Canceled then
                events.Add $"canceled, compacted {formatResponse.CompactRevision}: {formatResponse.CancelReason}"

            isDone <- formatResponse.Canceled || formatResponse.Events |> Seq.exists (fun event -> event.Kv.ModRevision >= until)

        return List.ofSeq events
    }
