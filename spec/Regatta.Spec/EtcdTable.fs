/// A table as etcd's clients see it: with leases, earlier revisions and compaction. What changes nothing takes no revision.
module Regatta.Spec.EtcdTable

type Lease = int64

/// `Lease` is 0 if the key has none.
type Record = { Value: Value; Create: Revision; Mod: Revision; Version: int64; Lease: Lease }

type Records = Map<Key, Record>

[<RequireQualifiedAccess>]
type Operand =
    | Version of int64
    | Create of Revision
    | Mod of Revision
    | Lease of Lease
    | Value of Value

type Compare = { Keys: KeyRange; Relation: Relation; Operand: Operand }

/// `At` is 0 for the newest revision, `Limit` for any number of keys.
type Read = { Keys: KeyRange; Limit: int64; At: Revision; KeysOnly: bool; CountOnly: bool }

/// None keeps what the key has.
type Put = { Key: Key; Value: Value option; Lease: Lease option; PrevKv: bool }

type Txn = { Compares: Compare list; Success: Op list; Failure: Op list }

and [<RequireQualifiedAccess>] Op =
    | Read of Read
    | Put of Put
    | Delete of KeyRange * prevKv: bool
    | Txn of Txn

[<RequireQualifiedAccess>]
type Command =
    | Txn of Txn
    | Compact of Revision
    | Grant of Lease * ttl: int64
    /// Deletes the keys of the lease.
    | Revoke of Lease

[<RequireQualifiedAccess>]
type Refusal =
    | KeyNotFound
    | LeaseNotFound
    | LeaseExists
    | FutureRevision
    | Compacted

/// `Count` is the number of all keys in the range.
type RangeResult = { Records: (Key * Record) list; More: bool; Count: int64 }

[<RequireQualifiedAccess>]
type Response =
    | Read of RangeResult
    | Put of prevKv: (Key * Record) option
    | Delete of deleted: int64 * prevKvs: (Key * Record) list
    | Txn of succeeded: bool * responses: Response list

/// `Snapshots` has the records of every revision.
type State =
    { Revision: Revision
      Snapshots: Map<Revision, Records>
      Compacted: Revision
      Leases: Map<Lease, int64> }

let create = { Revision = 0L; Snapshots = Map [ 0L, Map.empty ]; Compacted = 0L; Leases = Map.empty }

let records (state: State) = state.Snapshots[state.Revision]

let private inRange (keys: KeyRange) (records: Records) = records |> Map.toList |> List.filter (fst >> KeyRange.contains keys)

/// A range without keys is compared like a missing key.
let private missing = { Value = Bytes.Empty; Create = 0L; Mod = 0L; Version = 0L; Lease = 0L }

let private holds (records: Records) (comparison: Compare) =
    let related order =
        match comparison.Relation with
        | Relation.Equal -> order = 0
        | Relation.NotEqual -> order <> 0
        | Relation.Greater -> order > 0
        | Relation.Less -> order < 0

    let matches record =
        match comparison.Operand with
        | Operand.Version number -> related (compare record.Version number)
        | Operand.Create revision -> related (compare record.Create revision)
        | Operand.Mod revision -> related (compare record.Mod revision)
        | Operand.Lease lease -> related (compare record.Lease lease)
        | Operand.Value value -> related (compare record.Value value)

    match inRange comparison.Keys records, comparison.Operand with
    | [], Operand.Value _ -> false
    | [], _ -> matches missing
    | kvs, _ -> kvs |> List.forall (snd >> matches)

/// A transaction whose branches are chosen, those of inner ones, too: all compares see the state before it.
type private ResolvedOp =
    | Plain of Op
    | Inner of succeeded: bool * ResolvedOp list

let rec private resolve records (txn: Txn) =
    let succeeded = List.forall (holds records) txn.Compares

    let resolved =
        (if succeeded then txn.Success else txn.Failure)
        |> List.map (function
            | Op.Txn inner -> Inner(resolve records inner)
            | op -> Plain op)

    succeeded, resolved

let rec private operations resolved =
    resolved
    |> List.collect (function
        | Plain op -> [ op ]
        | Inner(_, inner) -> operations inner)

/// Puts are checked before reads. Nothing has changed yet.
let private validate (state: State) operations =
    let ofPut (put: Put) =
        if (put.Value.IsNone || put.Lease.IsNone) && not (Map.containsKey put.Key (records state)) then
            Some Refusal.KeyNotFound
        else
            match put.Lease with
            | Some lease when lease <> 0L && not (Map.containsKey lease state.Leases) -> Some Refusal.LeaseNotFound
            | _ -> None

    let ofRead (read: Read) =
        if read.At > state.Revision then Some Refusal.FutureRevision
        elif read.At > 0L && read.At < state.Compacted then Some Refusal.Compacted
        else None

    let puts =
        operations
        |> List.tryPick (function
            | Op.Put put -> ofPut put
            | _ -> None)

    match puts with
    | Some error -> Some error
    | None ->
        operations
        |> List.tryPick (function
            | Op.Read read -> ofRead read
            | _ -> None)

let private read (read: Read) (records: Records) =
    let kvs = inRange read.Keys records

    let page =
        if read.CountOnly then []
        elif read.Limit > 0L then List.truncate (int read.Limit) kvs
        else kvs

    let strip (key, record: Record) = key, (if read.KeysOnly then { record with Value = Bytes.Empty } else record)

    { Records = List.map strip page
      More = not read.CountOnly && page.Length < kvs.Length
      Count = int64 kvs.Length }

/// The records during a transaction. A key that is put and deleted again is a change, too.
type private TxnState = { Records: Records; IsChanged: bool }

/// Executes one operation at a revision; each sees the earlier ones.
let rec private perform (state: State) revision resolved (work: TxnState) : Response * TxnState =
    match resolved with
    | Plain(Op.Read request) ->
        let snapshot = if request.At > 0L then state.Snapshots[request.At] else work.Records
        Response.Read(read request snapshot), work
    | Plain(Op.Put put) ->
        let previous = Map.tryFind put.Key work.Records
        let old = defaultArg previous missing

        let record =
            { Value = defaultArg put.Value old.Value
              Create = if previous.IsSome then old.Create else revision
              Mod = revision
              Version = old.Version + 1L
              Lease = defaultArg put.Lease old.Lease }

        let prevKv = if put.PrevKv then previous |> Option.map (fun previous -> put.Key, previous) else None
        Response.Put prevKv, { Records = Map.add put.Key record work.Records; IsChanged = true }
    | Plain(Op.Delete(keys, prevKv)) ->
        let kvs = inRange keys work.Records
        let remaining = List.fold (fun remaining (key, _) -> Map.remove key remaining) work.Records kvs

        Response.Delete(int64 kvs.Length, (if prevKv then kvs else [])),
        { Records = remaining; IsChanged = work.IsChanged || not kvs.IsEmpty }
    | Plain(Op.Txn _) -> invalidOp "its branch was chosen before"
    | Inner(succeeded, inner) ->
        let responses, work = List.mapFold (fun work op -> perform state revision op work) work inner
        Response.Txn(succeeded, responses), work

/// The next revision, unless nothing has changed.
let private advance (state: State) (work: TxnState) =
    if work.IsChanged then
        { state with
            Revision = state.Revision + 1L
            Snapshots = Map.add (state.Revision + 1L) work.Records state.Snapshots }
    else
        state

/// Applies a command. A refused one changes nothing; only transactions have a response.
let apply (state: State) command : State * Result<Response option, Refusal> =
    match command with
    | Command.Txn txn ->
        let resolved = resolve (records state) txn

        match validate state (operations (snd resolved)) with
        | Some error -> state, Error error
        | None ->
            let response, work = perform state (state.Revision + 1L) (Inner resolved) { Records = records state; IsChanged = false }
            advance state work, Ok(Some response)
    | Command.Compact revision when revision > state.Revision -> state, Error Refusal.FutureRevision
    | Command.Compact revision when revision <= state.Compacted -> state, Error Refusal.Compacted
    | Command.Compact revision -> { state with Compacted = revision }, Ok None
    | Command.Grant(lease, _) when Map.containsKey lease state.Leases -> state, Error Refusal.LeaseExists
    | Command.Grant(lease, ttl) -> { state with Leases = Map.add lease ttl state.Leases }, Ok None
    | Command.Revoke lease when not (Map.containsKey lease state.Leases) -> state, Error Refusal.LeaseNotFound
    | Command.Revoke lease ->
        let remaining = records state |> Map.filter (fun _ record -> record.Lease <> lease)
        let work = { Records = remaining; IsChanged = remaining.Count < (records state).Count }
        { advance state work with Leases = Map.remove lease state.Leases }, Ok None
