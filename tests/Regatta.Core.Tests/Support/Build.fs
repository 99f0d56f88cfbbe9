/// Short functions for creating commands, and a table to apply them to.
module Regatta.Core.Tests.Build

open System
open System.Collections.Immutable
open System.Text
open Expecto
open Regatta.Core
open Regatta.Core.Apply
open Regatta.Core.Changes
open Regatta.Core.Codecs
open Regatta.Core.Queries
open Regatta.Testing.Tables

let bytes (text: string) = ReadOnlyMemory(Encoding.UTF8.GetBytes text)
let text (memory: ReadOnlyMemory<byte>) = Encoding.UTF8.GetString memory.Span
let incarnation = Incarnation(Guid "6f0e9d5c-3a41-4c5e-9a1b-2f7d8c3b4a59", 7L)
let localSite = Guid(1, 0s, 0s, Array.zeroCreate 8)
let remoteSite = Guid(2, 0s, 0s, Array.zeroCreate 8)

let single key = KeyRange.Single(bytes key)
let interval first last = KeyRange.Interval(bytes first, bytes last)
let from first = KeyRange.From(bytes first)
let allKeys = from "\000"

let put key value = PutCommand(bytes key, bytes value, true) :> TableCommand
let delete range = DeleteRangeCommand(range, true, true) :> TableCommand

let txn compares success failure =
    TxnCommand([| yield! compares |].ToImmutableArray(), [| yield! success |].ToImmutableArray(), [| yield! failure |].ToImmutableArray())

let etcd (compares: Compare list) (success: TxnOp list) =
    TxnCommand(compares.ToImmutableArray(), success.ToImmutableArray(), ImmutableArray.Empty, IsEtcd = true)

let txnOf success = txn [] success [] :> TableCommand

let putOp key value = TxnOp.Put(bytes key, bytes value, true) :> TxnOp
let deleteOp range = TxnOp.DeleteRange(range, true, true) :> TxnOp
let rangeOp range = TxnOp.Range(range, 0L, false, false) :> TxnOp
let compareNumber range operator target number = Compare(range, operator, target, ReadOnlyMemory.Empty, number)
let compareValue range operator value = Compare(range, operator, CompareTarget.Value, bytes value, 0L)

let payload (commands: TableCommand seq) =
    let writer = EntryWriter()
    Seq.iter writer.Append commands
    writer.ToPayload()

type private ResultCollector() =
    let results = ResizeArray<CommandResult>()
    member _.Results = List.ofSeq results

    interface ICommandResultSink with
        member _.SetResultAt(position, result) =
            Expect.equal position results.Count "positions are set in order"
            results.Add result

/// A table in memory with its machine, one entry per call.
type TableUnderTest(pageBytes: int, site: Guid) =
    let store = MemoryTableStore incarnation
    let mutable machine = TableStateMachine(store, pageBytes, site)
    new(site: Guid) = TableUnderTest(PageSize.DefaultBytes, site)
    new(pageBytes: int) = TableUnderTest(pageBytes, Guid.Empty)
    new() = TableUnderTest PageSize.DefaultBytes
    member _.Store = store :> ITableStore
    member _.Memory = store
    member _.Machine = machine
    member _.Applied = (store :> ITableStore).Applied

    member this.Apply(commands: TableCommand list) =
        let receiver = ResultCollector()
        machine.Apply(ReadOnlySpan [| CommittedEntry(this.Applied.Index + 1L, 1L, payload commands, receiver) |])
        receiver.Results

    member this.ApplyOne command = this.Apply [ command ] |> List.exactlyOne

    /// Forgets all that is not in the store.
    member _.Restart() = machine <- TableStateMachine(store, pageBytes, site)

    /// Applies the leader site's new changes as one batch.
    member this.Follow(leader: TableUnderTest) =
        let commands =
            [ for struct (_, part, record) in leader.Memory.Changes(this.Applied.Revision + 1L) do
                  if part = 0 then ChangeCodec.Read(ReadOnlyMemory record).ToCommand() ]

        this.ApplyOne(ReplicatedBatch(incarnation, this.Applied.Revision, commands.ToImmutableArray())) |> ignore

    /// Keys with create revision, mod revision, version and value.
    member _.Content =
        use view = (store :> ITableReader).OpenView()
        use reader = new RangeReader(view, RangeQuery(KeyRange.From ReadOnlyMemory.Empty, 0L, false, false), Int32.MaxValue)
        let page = Expect.wantSome (Option.ofObj (reader.NextPage())) "there is a page"
        [ for r in page.Records -> text r.Key, (r.Header.CreateRevision, r.Header.ModRevision, r.Header.Version), text r.Value ]

/// A table that has applied each command as an entry.
let tableAfter (commands: TableCommand list) =
    let table = TableUnderTest()
    List.iter (table.ApplyOne >> ignore) commands
    table

/// Repeats a step until it returns true, and counts the calls.
let stepsUntil (step: unit -> bool) =
    Expect.wantSome (seq { 1..1_000 } |> Seq.tryFind (fun _ -> step ())) "the work ends within 1,000 steps"

/// A result as the type that it must have.
let resultAs<'result when 'result :> CommandResult> (result: CommandResult) =
    match box result with
    | :? 'result as result -> result
    | other -> failtestf "a %s where a %s is due" (other.GetType().Name) typeof<'result>.Name

let responses result = (resultAs<TxnResult> result).Responses |> List.ofSeq

/// The keys of a range operation's answer.
let keysOf (result: TxnOpResult) =
    match result with
    | :? TxnOpResult.Range as range -> [ for record in range.Records -> text record.Key ]
    | other -> failtestf "a %s where a range is due" (other.GetType().Name)

/// An action that must throw, with a message that contains the text.
let throws<'error when 'error :> exn> (text: string) (action: unit -> unit) =
    try
        action ()
        failtestf "nothing was thrown; expected: %s" text
    with :? 'error as error ->
        Expect.stringContains error.Message text "the reason"

/// An action that must refuse data.
let refuses text action = throws<IO.InvalidDataException> text action
