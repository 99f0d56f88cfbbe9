/// The arithmetic of quotas, on a real store and without nodes.
module Regatta.Server.Tests.QuotaRuleTests

open System
open System.Collections.Immutable
open System.Threading.Tasks
open Expecto
open Regatta.Core
open Regatta.Core.Apply
open Regatta.Core.Codecs
open Regatta.Core.Queries
open Regatta.Server.Catalogue
open Regatta.Server.Features.Quotas
open Regatta.Storage
open Regatta.Storage.Rocks
open Regatta.Storage.Stores
open Regatta.Testing.TaskFixtures

let private key (number: int) = ReadOnlyMemory [| byte number + 1uy |]

let private put number length = TxnOp.Put(key number, ReadOnlyMemory(Array.zeroCreate<byte> length), false) :> TxnOp

let private delete range = TxnOp.DeleteRange(range, false, false) :> TxnOp

let private txn compares (success: TxnOp list) (failure: TxnOp list) =
    TxnCommand(ImmutableArray.CreateRange<Compare> compares, success.ToImmutableArray(), failure.ToImmutableArray(), IsEtcd = true)

let rec private randomTxn (random: Random) depth =
    let any () = random.Next 12

    let branch () =
        List.init (random.Next 4) (fun _ ->
            match random.Next 8 with
            | 0 -> delete (KeyRange.Single(key (any ())))
            | 1 -> delete (KeyRange.Interval(key (any ()), key (any ())))
            | 2 when depth > 0 -> TxnOp.Txn(randomTxn random (depth - 1)) :> TxnOp
            | _ -> put (any ()) (random.Next 200))

    let exists =
        Compare(KeyRange.Single(key (any ())), CompareOperator.Greater, CompareTarget.Version, ReadOnlyMemory.Empty, 0L)

    txn [ exists ] (branch ()) (branch ())

let private scanInto (counter: TableSizeCounter) (view: ITableView) =
    use _ = view
    use cursor = view.Scan(KeyRange.From(key 0))

    while not (SizeScan.Advance(cursor, counter, 1000L)) do
        ()

    counter.Bytes

/// The body gets a store, and a function that applies commands as one entry.
let private withTable name (body: TableStore -> (TxnCommand list -> unit) -> unit) =
    testCase name (fun () ->
        use scratch = new TempDirectory()
        use environment = new StorageEnvironment(StorageOptions(), TimeProvider.System)
        use store = TableStore.Open(scratch.PathOf "table", Incarnation(Guid.NewGuid(), 1L), environment)
        let machine = TableStateMachine(store, Guid.Empty)

        body store (fun commands ->
            let writer = EntryWriter()
            commands |> List.iter writer.Append
            machine.Apply(ReadOnlySpan [| CommittedEntry(store.Applied.Index + 1L, 1L, writer.ToPayload(), null) |])))

let private counting =
    withTable "the counted size equals a scan after random transactions, also those applied during the first scan" (fun store apply ->
        let random = Random 1
        let write () = apply (List.init (random.Next(1, 5)) (fun _ -> randomTxn random 2))

        for _ in 1..200 do
            let counter = TableSizeCounter()
            let view = store.StartCountingSize counter
            write ()
            scanInto counter view |> ignore
            write ()
            Expect.equal counter.Bytes (scanInto (TableSizeCounter()) (store.OpenView())) "the size")

let private missedWrite =
    withTable "a batch that began before the counter invalidates it, and a stopped counter costs batches nothing" (fun store _ ->
        let counter = TableSizeCounter()
        use early = store.NewBatch()
        store.StartCountingSize(counter).Dispose()
        let applied = store.Applied
        store.Write(early, &applied)
        Expect.isTrue counter.IsInvalid "invalid"
        counter.Stop()
        use late = store.NewBatch()
        Expect.isTrue (isNull (box late.SizeDelta)) "not counted")

let private bounds =
    withTable "no random transaction grows a table by more than its admission expects" (fun store apply ->
        let random = Random 2
        let counter = TableSizeCounter()
        store.StartCountingSize(counter).Dispose()

        for _ in 1..3000 do
            let command = randomTxn random 2
            let before, written, growth = counter.Bytes, WriteGrowth.WrittenBytes(command, store), WriteGrowth.Estimate(command, store)
            apply [ command ]

            Expect.isLessThanOrEqual
                (counter.Bytes - before)
                (List.min [ written; growth.AddedBytes; max 0L growth.NetBytes ])
                "the growth")

let private sharedDelete =
    withTable "two transactions in flight cannot both use the room of one deleted key" (fun store apply ->
        let size = TableSizeTracker(TableSizeCounter(), Task.CompletedTask)
        store.StartCountingSize(size.Counter).Dispose()
        apply [ txn [] [ put 0 100 ] [] ]
        let move target = size.TryReserve(WriteGrowth.Estimate(txn [] [ delete (KeyRange.Single(key 0)); put target 100 ] [], store), 133L)
        let first = nonNull (move 1)
        Expect.isTrue (isNull (box (move 2))) "the second is refused"
        first.Dispose()
        Expect.isFalse (isNull (box (move 2))) "it fits after the first has failed")

let private buckets =
    testCase "a write rate admits a second's worth at once, then the rate, and a large write delays the next" (fun () ->
        let now = ref 0L

        let rates =
            WriteRateLimiter
                { new TimeProvider() with
                    override _.TimestampFrequency = 1000L
                    override _.GetTimestamp() = now.Value }

        let take identity bytes = rates.Charge(identity, RateRecord(8L, 1000L), bytes).TotalSeconds
        let admitted identity = List.init 100 (fun _ -> take identity 1L) |> List.filter ((=) 0.) |> List.length
        Expect.equal (admitted "a", admitted "b") (9, 9) "each identity has its own burst"
        now.Value <- 500L
        Expect.equal (admitted "a") 4 "refused writes were not counted"
        Expect.equal (take "c" 100_000L, take "c" 1L) (0., 99.) "a large write"
        now.Value <- 70_500L
        Expect.equal (admitted "a", take "c" 1L) (9, 29.) "idle time is not saved up, and a debt is not forgotten")

let tests = testList "quota rules" [ counting; missedWrite; bounds; sharedDelete; buckets ]
