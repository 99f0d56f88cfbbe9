/// The property that a table equals the specification of etcd's API, for any store.
module Regatta.Testing.Tables.EtcdModel

open System
open System.Collections.Immutable
open Expecto
open FsCheck.FSharp
open Regatta
open Regatta.Spec
open Regatta.Spec.EtcdTable

type Step =
    | Do of Command
    | Restart of flushes: bool

let private key = Gen.elements (List.map Bytes.OfText [ "a"; "a1"; "a2"; "b"; "c" ])
let private value = Gen.elements (Bytes.Empty :: List.map Bytes.OfText [ "v"; "w" ])
let private flag = Gen.elements [ true; false ]
let private lease = Gen.elements [ 1L; 2L; 3L ]
/// Near the newest of short histories.
let private revision = Gen.map int64 (Gen.choose (0, 25))

let private range =
    Gen.frequency
        [ 3, Gen.map KeyRange.single key
          1, Gen.map2 KeyRange.between key key
          1, Gen.constant (KeyRange.prefix (Bytes.OfText "a")) ]

let private comparison =
    gen {
        let! keys = range
        let! relation = Gen.elements [ Relation.Equal; Relation.NotEqual; Relation.Greater; Relation.Less ]

        let! operand =
            Gen.oneof
                [ Gen.map Operand.Value value
                  Gen.map Operand.Lease (Gen.elements [ 0L; 1L; 2L ])
                  Gen.map Operand.Version (Gen.elements [ 0L; 1L; 2L ])
                  Gen.map Operand.Create revision
                  Gen.map Operand.Mod revision ]

        return { Keys = keys; Relation = relation; Operand = operand }: Compare
    }

let private read =
    gen {
        let! keys = range
        let! limit = Gen.elements [ 0L; 0L; 1L; 2L ]
        let! at = Gen.frequency [ 4, Gen.constant 0L; 1, revision ]
        let! keysOnly = flag
        let! countOnly = flag
        return { Keys = keys; Limit = limit; At = at; KeysOnly = keysOnly; CountOnly = countOnly }: Read
    }

let private put =
    gen {
        let! key = key
        let! value = Gen.frequency [ 5, Gen.map Some value; 1, Gen.constant None ]
        let! lease = Gen.frequency [ 4, Gen.constant (Some 0L); 2, Gen.map Some lease; 1, Gen.constant None ]
        let! prevKv = flag
        return { Key = key; Value = value; Lease = lease; PrevKv = prevKv }
    }

let rec private txn depth =
    let operation =
        Gen.frequency
            [ 5, Gen.map Op.Put put
              2, Gen.map2 (fun keys prevKv -> Op.Delete(keys, prevKv)) range flag
              2, Gen.map Op.Read read
              if depth > 0 then 1, Gen.map Op.Txn (txn (depth - 1)) ]

    let shortList gen = Gen.choose (0, 3) |> Gen.bind (fun count -> Gen.listOfLength count gen)

    Gen.map3
        (fun compares success failure -> { Compares = compares; Success = success; Failure = failure }: Txn)
        (shortList comparison)
        (shortList operation)
        (shortList operation)

let private step =
    Gen.frequency
        [ 20, Gen.map (Command.Txn >> Do) (txn 2)
          3, Gen.map (fun lease -> Do(Command.Grant(lease, 60L))) lease
          2, Gen.map (Command.Revoke >> Do) lease
          1, Gen.map (Command.Compact >> Do) revision
          1, Gen.map Restart flag ]

let scripts = Gen.choose (1, 40) |> Gen.bind (fun count -> Gen.listOfLength count step)

let shrink (steps: Step list) =
    seq {
        for i in 0 .. List.length steps - 1 do
            List.removeAt i steps
    }

let private items (list: 'a list) = list.ToImmutableArray()

let private toCompare (comparison: Compare) =
    let relation =
        match comparison.Relation with
        | Relation.Equal -> Core.CompareOperator.Equal
        | Relation.NotEqual -> Core.CompareOperator.NotEqual
        | Relation.Greater -> Core.CompareOperator.Greater
        | Relation.Less -> Core.CompareOperator.Less

    let on target (value: Value) number = Core.Compare(Translation.range comparison.Keys, relation, target, value.Memory, number)

    match comparison.Operand with
    | Operand.Version number -> on Core.CompareTarget.Version Bytes.Empty number
    | Operand.Create number -> on Core.CompareTarget.CreateRevision Bytes.Empty number
    | Operand.Mod number -> on Core.CompareTarget.ModRevision Bytes.Empty number
    | Operand.Lease number -> on Core.CompareTarget.Lease Bytes.Empty number
    | Operand.Value value -> on Core.CompareTarget.Value value 0L

let rec private toTxn (txn: Txn) =
    Core.TxnCommand(
        items (List.map toCompare txn.Compares),
        items (List.map toOp txn.Success),
        items (List.map toOp txn.Failure),
        IsEtcd = true
    )

and private toOp op : Core.TxnOp =
    match op with
    | Op.Read read ->
        Core.TxnOp.Select(Core.EtcdRangeQuery(Translation.range read.Keys, read.Limit, read.At, read.KeysOnly, read.CountOnly))
    | Op.Put put ->
        Core.TxnOp.Put(
            put.Key.Memory,
            (defaultArg put.Value Bytes.Empty).Memory,
            put.PrevKv,
            IgnoreValue = put.Value.IsNone,
            IgnoreLease = put.Lease.IsNone,
            LeaseId = defaultArg put.Lease 0L
        )
    | Op.Delete(keys, prevKv) -> Core.TxnOp.DeleteRange(Translation.range keys, prevKv, true)
    | Op.Txn txn -> Core.TxnOp.Txn(toTxn txn)

let private toCommand command : Core.TableCommand =
    match command with
    | Command.Txn txn -> toTxn txn
    | Command.Compact revision -> Core.CompactCommand revision
    | Command.Grant(lease, ttl) -> Core.GrantLeaseCommand(lease, ttl)
    | Command.Revoke lease -> Core.RevokeLeaseCommand(lease, 0L, 0L)

let private record (header: Core.RecordHeader) value =
    { Value = Translation.bytes value
      Create = header.CreateRevision
      Mod = header.ModRevision
      Version = header.Version
      Lease = header.LeaseId }

let private pair (kv: Core.KeyRecord) = Translation.bytes kv.Key, record kv.Header kv.Value
let private pairs kvs = kvs |> Seq.map pair |> List.ofSeq

let rec private ofResult (result: Core.TxnOpResult) =
    match result with
    | :? Core.TxnOpResult.Range as r -> Response.Read { Records = pairs r.Records; More = r.More; Count = r.Count }
    | :? Core.TxnOpResult.Put as r -> Response.Put(r.Previous |> Option.ofObj |> Option.map pair)
    | :? Core.TxnOpResult.DeleteRange as r -> Response.Delete(r.Deleted, pairs r.Previous)
    | :? Core.TxnOpResult.Txn as r -> Response.Txn(r.Succeeded, r.Responses |> Seq.map ofResult |> List.ofSeq)
    | other -> failtest $"an operation was answered with {other}"

/// The node reads earlier revisions when the transaction was applied.
let rec private withoutPastReads (txn: Txn) response =
    match response with
    | Response.Txn(succeeded, responses) ->
        let step op response =
            match op, response with
            | Op.Read read, _ when read.At > 0L -> Response.Read { Records = []; More = false; Count = 0L }
            | Op.Txn inner, _ -> withoutPastReads inner response
            | _ -> response

        Response.Txn(succeeded, List.map2 step (if succeeded then txn.Success else txn.Failure) responses)
    | other -> other

let private toResponse (result: Core.CommandResult) =
    match result with
    | :? Core.TxnRefusedResult as refused ->
        Error(
            match refused.Reason with
            | Core.TxnRefusal.KeyNotFound -> Refusal.KeyNotFound
            | Core.TxnRefusal.FutureRevision -> Refusal.FutureRevision
            | Core.TxnRefusal.Compacted -> Refusal.Compacted
            | Core.TxnRefusal.LeaseNotFound -> Refusal.LeaseNotFound
            | _ -> Refusal.LeaseExists
        )
    | :? Core.TxnResult as r -> Ok(Some(Response.Txn(r.Succeeded, r.Responses |> Seq.map ofResult |> List.ofSeq)))
    | _ -> Ok None

let private content (view: Core.ITableView) =
    use cursor = view.Scan(Core.KeyRange.From(ReadOnlyMemory [||]))

    Map
        [ while cursor.MoveNext() do
              Bytes.OfSpan cursor.Key, record cursor.Header (ReadOnlyMemory(cursor.Value.ToArray())) ]

/// Checks each answer, and then the records of every revision. `restart` is told whether to flush first.
let run (store: unit -> Core.ITableStore) (execute: Core.TableCommand -> Core.CommandResult) (restart: bool -> unit) steps =
    let mutable state = create

    for number, step in List.indexed steps do
        match step with
        | Restart flushes -> restart flushes
        | Do command ->
            let next, expected = apply state command
            state <- next
            let result = execute (toCommand command)

            let expected =
                match command, expected with
                | Command.Txn txn, Ok(Some response) -> Ok(Some(withoutPastReads txn response))
                | _ -> expected

            Expect.equal (toResponse result) expected $"the answer to step {number}"
            Expect.equal (store().Revision, result.Revision) (state.Revision, state.Revision) $"the revision after step {number}"

    Expect.equal (store().CompactRevision) state.Compacted "what was compacted"

    let leases =
        [ for lease in store().ReadLeases true -> lease.Id, lease.TtlSeconds, [ for key in lease.Keys -> Translation.bytes key ] ]

    let ofLease id =
        [ for KeyValue(key, record) in records state do
              if record.Lease = id then key ]

    Expect.equal leases [ for KeyValue(id, ttl) in state.Leases -> id, ttl, ofLease id ] "leases and their keys"

    for KeyValue(revision, records) in state.Snapshots do
        use past = nonNull (store().OpenViewAt revision)
        Expect.equal (content past) records $"revision {revision}"
