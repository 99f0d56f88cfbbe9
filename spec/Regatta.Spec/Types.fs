namespace Regatta.Spec

open System

type Key = Bytes
type Value = Bytes

/// The table revision: 0 before the first command; each applied mutating command increments it.
type Revision = int64

/// Identifies an incarnation of a table. Revisions are only comparable within one incarnation.
type Incarnation = { History: Guid; Number: int64 }

/// The stored data of a key. 1 <= CreateRevision <= ModRevision; Version counts the puts since the key was created, from 1.
type Entry = { Value: Value; CreateRevision: Revision; ModRevision: Revision; Version: int64 }

type KeyValue = { Key: Key; Entry: Entry }

/// The requested data of each key: everything, everything except the value (which is empty then), or only the number of keys.
[<RequireQualifiedAccess>]
type Projection =
    | Full
    | KeysOnly
    | CountOnly

/// `Limit` is the maximum number of keys; 0 = no limit; negative ones are refused before.
type RangeOp = { Range: KeyRange; Limit: int64; Projection: Projection }

type PutOp = { Key: Key; Value: Value; PrevKv: bool }

/// `PrevKv` requests the deleted pairs (and their number), `Count` only their number.
type DeleteOp = { Range: KeyRange; PrevKv: bool; Count: bool }

[<RequireQualifiedAccess>]
type Op =
    | Range of RangeOp
    | Put of PutOp
    | Delete of DeleteOp

/// `stored OPERATOR operand`: `Less` holds if the stored value is less than the operand.
[<RequireQualifiedAccess>]
type Relation =
    | Equal
    | NotEqual
    | Greater
    | Less

/// The compared property. `Exists` is a request without a target_union: it only checks for existence, whatever its relation.
[<RequireQualifiedAccess>]
type Operand =
    | Value of Value
    | Version of int64
    | CreateRevision of Revision
    | ModRevision of Revision
    /// The number of keys in the range.
    | Count of int64
    | Exists

type Compare = { Range: KeyRange; Relation: Relation; Operand: Operand }

type Txn = { Compares: Compare list; Success: Op list; Failure: Op list }

[<RequireQualifiedAccess>]
type Command =
    | Put of PutOp
    | Delete of DeleteOp
    | Txn of Txn
    /// Changes nothing, but takes a revision.
    | Dummy

module Txn =
    /// Both branches are empty or have only ranges, whichever is executed. Takes no revision.
    let isReadOnly (txn: Txn) =
        let isRange op =
            match op with
            | Op.Range _ -> true
            | Op.Put _
            | Op.Delete _ -> false

        List.forall isRange txn.Success && List.forall isRange txn.Failure

module Command =
    let mutates command =
        match command with
        | Command.Txn txn -> not (Txn.isReadOnly txn)
        | Command.Put _
        | Command.Delete _
        | Command.Dummy -> true

/// Bounds on the revisions of the keys that a range returns, both ends included; 0 or less = not set.
type RevisionFilter =
    { MinMod: Revision
      MaxMod: Revision
      MinCreate: Revision
      MaxCreate: Revision }

    static member None = { MinMod = 0L; MaxMod = 0L; MinCreate = 0L; MaxCreate = 0L }

[<RequireQualifiedAccess>]
type Query =
    | Range of RangeOp * RevisionFilter
    /// Read-only: both branches are empty or have only ranges.
    | Txn of Txn

/// `Count` = number of keys in this answer, or with CountOnly the number that would be; `More` = another key matches.
type RangeReply = { Kvs: KeyValue list; More: bool; Count: int64 }

[<RequireQualifiedAccess>]
type Response =
    | Range of RangeReply
    /// The pair before the put, if requested and existing.
    | Put of prevKv: KeyValue option
    /// `deleted` is 0 unless the request set Count or PrevKv (as Go Regatta has it).
    | Delete of deleted: int64 * prevKvs: KeyValue list
    | Txn of succeeded: bool * responses: Response list
    | Dummy

/// An answer and its table revision: for a command its own, for a read that of the state.
type Reply = { Revision: Revision; Response: Response }
