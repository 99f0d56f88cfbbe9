/// Counts that are derived from earlier counts: their results, and their cost in scanned records.
module Regatta.Storage.Tests.CountTests

open System
open System.Collections.Immutable
open Expecto
open Regatta.Core
open Regatta.Core.Apply
open Regatta.Core.Codecs
open Regatta.Core.Queries
open Regatta.Storage
open Regatta.Storage.Stores
open Regatta.Testing

let private key (number: int) = ReadOnlyMemory(Bytes.ofText (number.ToString "D6"))
let private from number = KeyRange.From(key number)
let private between first last = KeyRange.Interval(key first, key last)

// A counter's turn passes about 30 such values.
let private value = ReadOnlyMemory(Array.zeroCreate<byte> 2000)
let private put number : TxnOp = TxnOp.Put(key number, value, false)
let private delete range : TxnOp = TxnOp.DeleteRange(range, false, false)

let private apply (store: TableStore) (command: TableCommand) =
    let writer = EntryWriter()
    writer.Append command
    TableStateMachine(store, Guid.Empty).Apply(ReadOnlySpan [| CommittedEntry(store.Applied.Index + 1L, 1L, writer.ToPayload(), null) |])

let private write (store: TableStore) (operations: TxnOp list) =
    if store.RevisionScheme.IsStaged then
        let next = store.RevisionScheme.NextRevision store.Revision

        apply
            store
            (ReleaseCommand(Store.incarnation, store.Revision, next, store.RevisionScheme, Operations = operations.ToImmutableArray()))
    else
        apply store (TxnCommand(ImmutableArray.Empty, operations.ToImmutableArray(), ImmutableArray.Empty))

/// A view that counts the steps of its cursors.
type private CountingView(view: ITableView, steps: int64 ref) =
    interface ITableView with
        member _.Revision = view.Revision
        member _.KeyCountCache = view.KeyCountCache
        member _.TryGetHeader(_, _) = raise (NotSupportedException())
        member _.TryGet(_, _, _) = raise (NotSupportedException())
        member _.Dispose() = view.Dispose()

        member _.Scan range =
            let cursor = view.Scan range

            { new ITableCursor with
                member _.Key = cursor.Key
                member _.Header = cursor.Header
                member _.Value = cursor.Value
                member _.Dispose() = cursor.Dispose()

                member _.MoveNext() =
                    steps.Value <- steps.Value + 1L
                    cursor.MoveNext()

                member _.Advance(isKeyOnly, bytes) =
                    steps.Value <- steps.Value + 1L
                    cursor.Advance(isKeyOnly, &bytes) }

/// None if the count needs more work than that.
let private countWithin units view range =
    use counter = new KeyCounter(view, range)
    if counter.Advance units then Some(counter.TakeResult().Count) else None

let private count view range = (countWithin Int64.MaxValue view range).Value

let private scanned (view: ITableView) range =
    use cursor = view.Scan range
    Seq.initInfinite ignore |> Seq.takeWhile cursor.MoveNext |> Seq.length |> int64

let private withKeys size name (body: TableStore -> unit) =
    testCase name (fun () ->
        use scratch = new TempDirectory()
        use environment = Store.environment StorageOptions.Default
        use store = Store.openAt (scratch.PathOf "table") environment
        store.OpenHistory()
        write store (List.init size put)
        body store)

let private exact =
    withKeys 600 "a count equals a scan at any revision, across cancellations, compactions, purges, breaks and releases" (fun store ->
        let draw = Random Seed.current
        let limits = ChangelogLimits(400L, Nullable(), Nullable())
        let revisions = ResizeArray [ store.Revision ]
        let rounds = Scale.pick 600 20_000
        let mutable derived = 0

        for round in 1..rounds do
            store.UpdateValueSaveCutoff limits

            match draw.Next 60 with
            | _ when round = rounds * 3 / 4 ->
                let since = StagedRevisionScheme().NextRevision store.Revision
                apply store (ReleaseCommand(Store.incarnation, store.Revision, since, StagedRevisionScheme(0, since, 0L)))
                Expect.isTrue store.RevisionScheme.IsStaged "the table is staged"
            | 0 when not store.RevisionScheme.IsStaged ->
                apply
                    store
                    (BreakCommand(store.Revision + 100L, SiteEpoch(), Store.incarnation, PreviousBreakRevision = store.Break.Revision))
            | 1 when round % 3 = 0 -> store.DeleteHistory(store.Revision, Threading.CancellationToken.None)
            | _ ->
                let around = draw.Next 600

                write
                    store
                    [ for _ in 0 .. draw.Next 12 do
                          match draw.Next 30, around + draw.Next 10 with
                          | 0, at -> delete (between at (at + draw.Next 20))
                          | (1 | 2 | 3), at -> delete (KeyRange.Single(key at))
                          | _, at -> put at ]

            revisions.Add store.Revision
            store.CompactChangelog limits |> ignore

            for _ in 1..3 do
                let past = if draw.Next 2 = 0 then null else store.OpenViewAt revisions[max 0 (revisions.Count - 1 - draw.Next 10)]
                let steps = ref 0L
                use view = new CountingView(Option.ofObj past |> Option.defaultWith store.OpenView, steps)
                let start = draw.Next(draw.Next(1, 600))
                let range = if draw.Next 2 = 0 then from start else between start (150 * draw.Next 5)
                // The view must not see this write.
                if draw.Next 10 = 0 then write store [ put start ]

                match countWithin (if draw.Next 4 = 0 then draw.NextInt64 500_000L else Int64.MaxValue) view range with
                | Some found ->
                    if steps.Value < found then derived <- derived + 1
                    Expect.equal found (scanned view range) $"round {round} (seed {Seed.current})"
                | None -> ()

        Expect.isGreaterThan derived (rounds / 4) $"counts that needed no whole scan (seed {Seed.current})")

let private paging (name: string) (viewAt: TableStore -> int64 -> ITableView) =
    withKeys 6000 $"two clients that page {name} during writes scan each key only a few times" (fun store ->
        let first = store.Revision
        let steps = ref 0L

        let page start =
            use view = new CountingView(viewAt store first, steps)
            let total = count view (from start)
            use reader = new EtcdRangeReader(view, EtcdRangeQuery(from start, 20L), Int64.MaxValue, TotalCount = total)
            reader.Advance Int64.MaxValue |> ignore
            let read = reader.TakeResult()
            let added = (view :> ITableView).Revision - first
            Expect.equal (read.Records.Length, read.More, read.Count) (20, total > 20L, int64 (6000 - start) + added) $"from {start}"

        // There are more pages than the cache has entries.
        for number in 0..299 do
            page (20 * number)
            if number % 3 = 0 then page (20 * number / 3)
            write store [ put (6000 + number) ]

        // Counting again for each page would take 1.4 million.
        Expect.isLessThan steps.Value 40_000L "scanned records"
        steps.Value <- 0L
        page 0
        Expect.isLessThan steps.Value 600L "scanned records for the next listing's first page")

let private resumed =
    withKeys 3000 "a count that is cancelled again and again during writes still ends" (fun store ->
        let attempt number =
            write store [ delete (KeyRange.Single(key number)) ]
            use view = store.OpenView()
            countWithin 500_000L view (from 0) |> Option.map (fun found -> number, found)

        let number, found = Expect.wantSome (List.tryPick attempt [ 1..30 ]) "a result"
        Expect.isGreaterThan number 5 "attempts"
        Expect.equal found (int64 (3000 - number)) "the count")

let private inTransaction =
    withKeys 3000 "a read-only transaction uses earlier counts" (fun store ->
        let steps = ref 0L
        use view = new CountingView(store.OpenView(), steps)
        let counts = [ for start in 0..9 -> TxnOp.Range(from start, 0L, false, true) :> TxnOp ].ToImmutableArray()

        let result =
            TableQueries.Evaluate(view, TxnCommand(ImmutableArray.Empty, counts, ImmutableArray.Empty), PageSize.DefaultBytes)

        Expect.equal [ for read in result.Responses -> (read :?> TxnOpResult.Range).Count ] [ 3000L .. (-1L) .. 2991L ] "counts"
        Expect.isLessThan steps.Value 4000L "scanned records")

let private replaced =
    testCase "a store shares no counts with an earlier one of the same directory, incarnation and revision" (fun () ->
        use scratch = new TempDirectory()
        use environment = Store.environment StorageOptions.Default

        // Closing a store drops its unflushed writes.
        for size in [ 300; 400 ] do
            use store = Store.openAt (scratch.PathOf "table") environment
            write store (List.init size put)
            use view = store.OpenView()
            Expect.equal (view.Revision, count view (from 0)) (1L, int64 size) "revision and count")

let private lastKeys =
    withKeys 6000 "the last keys of a range are read from its end, and are those of a whole scan" (fun store ->
        write store [ delete (between 5990 5995); delete (KeyRange.Single(key 2999)) ]
        use view = store.OpenView()

        for range in [ from 0; between 0 3000; between 5993 5997; between 5991 5993; between 7 7; from 7000 ] do
            for limit in [ 1L; 8L ] do
                let read (total: Nullable<int64>) (units: int64) =
                    let query = EtcdRangeQuery(range, limit, Order = EtcdSortOrder.Descending)
                    use reader = new EtcdRangeReader(view, query, Int64.MaxValue, TotalCount = total)
                    Expect.isTrue (reader.Advance units) $"the read ends within {units} units"
                    let page = reader.TakeResult()
                    [ for record in page.Records -> record.Key.ToArray() ], page.More, page.Count

                Expect.equal (read (Nullable(count view range)) 30_000L) (read (Nullable()) Int64.MaxValue) $"the last {limit} keys")

let tests =
    testList
        "counting keys"
        [ Tier.medium exact
          paging "at one revision" (fun store revision -> nonNull (store.OpenViewAt revision))
          paging "at the newest revision" (fun store _ -> store.OpenView())
          resumed
          lastKeys
          inTransaction
          replaced ]
