/// Tests of what only etcd's API has: sorted reads, leases, compaction and nested transactions.
module Regatta.Core.Tests.EtcdTests

open System
open System.Collections.Immutable
open Expecto
open Regatta.Core
open Regatta.Core.Codecs
open Regatta.Core.Queries
open Regatta.Core.Tests.Build
open Regatta.Testing
open Regatta.Testing.Tables

/// Keys, versions, create revisions, mod revisions and values have five different orders.
let private filled () = tableAfter [ put "c" "0"; put "a" "0"; put "b" "2"; put "c" "0"; put "c" "1"; put "a" "3"; put "d" "2" ]

let private selected (selection: EtcdRangeQuery) =
    let page = List.exactlyOne (responses (filled().ApplyOne(etcd [] [ TxnOp.Select selection ]))) :?> TxnOpResult.Range
    String.concat " " [ for record in page.Records -> text record.Key + text record.Value ], page.More, page.Count

let private reads =
    [ testCase "a read sorts by its target, then by key, before it applies the limit" (fun () ->
          for target, ascending, descending in
              [ EtcdSortTarget.Key, "a3 b2 c1 d2", "d c b"
                EtcdSortTarget.Version, "b2 d2 a3 c1", "c a d"
                EtcdSortTarget.CreateRevision, "c1 a3 b2 d2", "d b a"
                EtcdSortTarget.ModRevision, "b2 c1 a3 d2", "d a c"
                EtcdSortTarget.Value, "c1 b2 d2 a3", "a d b" ] do
              Expect.equal (selected (EtcdRangeQuery(allKeys, 4L, SortTarget = target))) (ascending, false, 4L) $"by {target}"
              let lastKeys = EtcdRangeQuery(allKeys, 3L, 0L, true, SortTarget = target, Order = EtcdSortOrder.Descending)
              Expect.equal (selected lastKeys) (descending, true, 4L) $"by {target}, descending")

      testCase "revision filters include both ends, and do not change the count" (fun () ->
          Expect.equal (selected (EtcdRangeQuery(allKeys, MinModRevision = 5L, MaxModRevision = 6L))) ("a3 c1", false, 4L) "mod"
          Expect.equal (selected (EtcdRangeQuery(allKeys, MinCreateRevision = 2L, MaxCreateRevision = 3L))) ("a3 b2", false, 4L) "create")

      testCase "a read works in steps, and is refused if the records that it keeps are too large" (fun () ->
          use view = filled().Store.OpenView()

          let steps limit selection =
              use reader = new EtcdRangeReader(view, selection, limit)
              stepsUntil (fun () -> reader.Advance 1L)

          // A record counts 48 bytes, its key and its value.
          for size, selection in
              [ 200L, EtcdRangeQuery allKeys; 100L, EtcdRangeQuery(allKeys, 2L); 196L, EtcdRangeQuery(allKeys, 0L, 0L, true) ] do
              Expect.equal (steps size selection) 5 "one step for each record, and one for the end"
              throws<ResponseTooLargeException> $"more than {size - 1L} bytes" (fun () -> steps (size - 1L) selection |> ignore))

      testCase "a read-only transaction is refused outside the kept revisions, and one that writes is not evaluated" (fun () ->
          use view = filled().Store.OpenView()

          let refusal compacted revision =
              use reader = new EtcdTxnReader(view, etcd [] [ TxnOp.Select(EtcdRangeQuery(allKeys, 0L, revision)) ], compacted, 1000L)
              reader.Advance Int64.MaxValue |> ignore

              match reader.TakeResult() with
              | :? TxnRefusedResult as refused -> string refused.Reason
              | _ -> ""

          Expect.equal
              (List.map (refusal 3L) [ -1L; 0L; 2L; 3L; 7L; 8L ])
              [ "Compacted"; ""; "Compacted"; ""; ""; "FutureRevision" ]
              "from 3"

          Expect.equal (List.map (refusal 0L) [ -2L; -1L ]) [ "Compacted"; "" ] "before the first compaction"
          let writes = etcd [] [ TxnOp.Select(EtcdRangeQuery allKeys); putOp "a" "" ]
          throws<ArgumentException> "that writes" (fun () -> new EtcdTxnReader(view, writes, 0L, 1000L) |> ignore))

      testCase "a read-only transaction works in steps, and its answers share one limit" (fun () ->
          use view = filled().Store.OpenView()

          let run maxBytes =
              use reader = new EtcdTxnReader(view, etcd [] (List.replicate 3 (TxnOp.Select(EtcdRangeQuery allKeys))), 0L, maxBytes)
              let steps = Seq.initInfinite ignore |> Seq.takeWhile (fun () -> not (reader.Advance 1L)) |> Seq.length
              Expect.isGreaterThanOrEqual steps 12 "a step for each record"
              [ for response in (reader.TakeResult() :?> TxnResult).Responses -> (response :?> TxnOpResult.Range).Records.Length ]

          Expect.equal (run 600L) [ 4; 4; 4 ] "the records"
          throws<ResponseTooLargeException> "more than 199 bytes" (fun () -> run 599L |> ignore))

      testCase "a read-only transaction stops at its limit on scanning, in steps of any size" (fun () ->
          use view = filled().Store.OpenView()

          let run (ranges: int) (units: int64) =
              let counts: TxnOp list = List.replicate ranges (TxnOp.Select(EtcdRangeQuery(allKeys, 0L, 0L, false, true)))
              use reader = new EtcdTxnReader(view, etcd [] counts, 0L, 1000L, MaxScanBytes = 100_000L)

              while not (reader.Advance units) do
                  ()

          for units in [ 1L; Int64.MaxValue ] do
              run 10 units
              throws<ScanLimitException> "reads too much" (fun () -> run 30 units))

      testCase "a sorted read keeps no more than twice its limit" (fun () ->
          use view = filled().Store.OpenView()

          for order, expected in [ EtcdSortOrder.Ascending, "b"; EtcdSortOrder.Descending, "d" ] do
              use reader =
                  new EtcdRangeReader(view, EtcdRangeQuery(allKeys, 1L, SortTarget = EtcdSortTarget.ModRevision, Order = order), 100L)

              reader.Advance Int64.MaxValue |> ignore
              let page = reader.TakeResult()

              Expect.equal
                  (Text.Encoding.UTF8.GetString (Seq.exactlyOne page.Records).Key.Span, page.More, page.Count)
                  (expected, true, 4L)
                  $"{order}") ]

let private leased key lease : TableCommand = etcd [] [ TxnOp.Put(bytes key, bytes "v", false, LeaseId = lease) ]

let private leasesOf (table: TableUnderTest) =
    [ for lease in table.Store.ReadLeases true -> lease.Id, lease.TtlSeconds, [ for key in lease.Keys -> text key ] ]

let private leasedOp key lease ttl : TxnOp = TxnOp.Put(bytes key, bytes "v", false, LeaseId = lease, LeaseTtl = ttl)

/// Entries that use three leases and four keys. Some are replicated, and some name a lease that does not exist.
let private randomLeaseEntries (random: Random) =
    let source = TableUnderTest()
    let key () = $"k{random.Next 4}"
    let lease () = random.NextInt64(1L, 4L)

    let operation _ =
        match random.Next 6 with
        | 0 -> deleteOp (single (key ()))
        | 1 -> deleteOp (KeyRange.From(bytes (key ())))
        | 2 -> putOp (key ()) "free"
        | _ -> leasedOp (key ()) (lease ()) (random.NextInt64 3L)

    let txn () : TableCommand =
        TxnCommand(ImmutableArray.Empty, ImmutableArray.CreateRange(List.init (random.Next(1, 4)) operation), ImmutableArray.Empty)

    let command () : TableCommand =
        match random.Next 10 with
        | 0
        | 1 -> GrantLeaseCommand(lease (), 5L, EndsWithLastKey = (random.Next 2 = 0))
        | 2 -> RevokeLeaseCommand(lease (), 0L, 0L)
        | 3 -> BreakCommand(source.Applied.Revision + 5L, SiteEpoch(), incarnation, PreviousBreakRevision = source.Applied.Break.Revision)
        | 4
        | 5 -> ReplicatedBatch(incarnation, source.Applied.Revision, ImmutableArray.Create(txn ()))
        | _ -> txn ()

    [| for index in 1L .. 40L do
           let next = command ()
           source.ApplyOne next |> ignore
           Apply.CommittedEntry(index, 1L, payload [ next ], null) |]

let private leases =
    [ testCase "an expiry ends a lease only in its own term and for its own grant, also after a restart" (fun () ->
          let table = tableAfter [ GrantLeaseCommand(7L, 5L); leased "a" 7L; leased "b" 7L; put "b" "free" ]

          let expires (term, granted) =
              table.Restart()
              table.ApplyOne(RevokeLeaseCommand(7L, term, granted)) :? AcceptedResult

          Expect.equal (List.map expires [ 2L, 1L; 1L, 2L; 1L, 1L; 1L, 1L ]) [ false; false; true; false ] "accepted"
          Expect.equal (table.Content, table.Applied.Revision) ([ "b", (2L, 3L, 2L), "free" ], 4L) "content and revision")

      testCase "a lease keeps its keys across a history break, and is marked as older" (fun () ->
          let table = tableAfter [ GrantLeaseCommand(7L, 5L); leased "a" 7L; BreakCommand(100L, SiteEpoch(), incarnation) ]
          Expect.equal (Seq.exactlyOne (table.Store.ReadLeases false)).GrantIndex TableLease.GrantedBeforeBreak "the mark"
          table.ApplyOne(RevokeLeaseCommand(7L, 0L, 0L)) |> ignore
          Expect.isEmpty table.Content "content after the lease has ended")

      testCase "a checkpoint applies only in its own term and scope and to its own grant, and takes no revision" (fun () ->
          let table = tableAfter [ GrantLeaseCommand(-7L, 50L); leased "a" -7L ]
          let scope = table.Applied.GetLeaseScope()

          let deadlineAfter (term, scope, granted, deadline) =
              let command =
                  CheckpointLeasesCommand(term, LeaseClock(scope, 300L), ImmutableArray.Create(LeaseDeadline(-7L, granted, deadline)))

              Expect.equal (int (EntryWriter.Measure command)) ((payload [ command ]).Length - EntryWriter.HeaderBytes) "the size"
              table.Restart()
              table.ApplyOne command |> ignore
              (nonNull (table.Store.ReadLease -7L)).Checkpoint.DeadlineMs

          let steps = [ 2L, scope, 1L, 900L; 1L, -scope, 1L, 900L; 1L, scope, 2L, 900L; 1L, scope, 1L, 900L; 1L, scope, 1L, 0L ]
          Expect.equal (List.map deadlineAfter steps) [ 0L; 0L; 0L; 900L; 0L ] "deadlines"
          Expect.equal (table.Store.ReadLeaseClock(), table.Applied.Revision) (LeaseClock(scope, 300L), 1L) "clock and revision")

      testCase "a lease that ends with its last key outlives a transaction that moves it to another key" (fun () ->
          for removal in [ put "b" "free"; delete (single "b"); delete allKeys ] do
              let move = etcd [] [ deleteOp (single "a"); TxnOp.Put(bytes "b", bytes "v", false, LeaseId = 7L) ]
              let table = tableAfter [ GrantLeaseCommand(7L, 5L, EndsWithLastKey = true); leased "a" 7L; move ]
              Expect.equal (leasesOf table) [ 7L, 5L, [ "b" ] ] "with a key"
              table.Restart()
              table.ApplyOne removal |> ignore
              Expect.isEmpty (leasesOf table) "without keys")

      testCase "after a restart, a write reads only the lease that it uses, and none of its keys" (fun () ->
          let table = TableUnderTest()
          table.Apply [ for id in 1L .. 300L -> GrantLeaseCommand(id, 5L) ] |> ignore
          table.Apply [ for number in 1..300 -> leased $"k{number}" 7L ] |> ignore
          table.Restart()
          let readBefore = table.Memory.LeasesRead
          table.Apply [ leased "a" 7L; delete (single "k1") ] |> ignore
          Expect.equal (table.Memory.LeasesRead - readBefore, table.Memory.LeaseKeysRead) (1L, 0) "leases and keys read")

      testCase "the writer forgets leases when it has used many, and reads them again" (fun () ->
          let table = TableUnderTest()
          table.Apply [ for id in 1L .. 300L -> GrantLeaseCommand(id, 5L, EndsWithLastKey = true) ] |> ignore
          table.Apply [ leased "a" 7L; leased "b" 7L ] |> ignore
          Expect.equal table.Memory.LeasesRead 1L "leases read"

          let existsAfter key =
              table.ApplyOne(delete (single key)) |> ignore
              not (isNull (table.Store.ReadLease 7L))

          Expect.equal (List.map existsAfter [ "a"; "b" ]) [ true; false ] "the lease ends with its last key")

      testCase "a key that named a lease before its grant does not belong to it" (fun () ->
          let early = TxnCommand(ImmutableArray.Empty, ImmutableArray.Create<TxnOp>(leasedOp "a" 7L 0L), ImmutableArray.Empty)
          let table = tableAfter [ early; GrantLeaseCommand(7L, 5L, EndsWithLastKey = true); leased "a" 7L; leased "b" 7L ]
          table.Restart()
          table.ApplyOne(delete (single "a")) |> ignore
          Expect.equal (leasesOf table) [ 7L, 5L, [ "b" ] ] "leases")

      testCase "leases and their keys do not depend on how entries are batched, or on restarts" (fun () ->
          for seed in 1..200 do
              let entries = randomLeaseEntries (Random seed)
              let together, apart, mixed = TableUnderTest(), TableUnderTest(), TableUnderTest()
              together.Machine.Apply(ReadOnlySpan entries)

              for entry in entries do
                  apart.Restart()
                  apart.Machine.Apply(ReadOnlySpan [| entry |])

              for batch in Array.chunkBySize (2 + seed % 7) entries do
                  mixed.Machine.Apply(ReadOnlySpan batch)

              let stateOf (table: TableUnderTest) = table.Applied, leasesOf table, table.Content
              Expect.equal (stateOf together, stateOf mixed) (stateOf apart, stateOf apart) $"seed {seed}")

      testCase "in a later epoch, a lease outlives its last key" (fun () ->
          let table = TableUnderTest localSite
          let promotion = EpochCommand(SiteEpoch(1L, localSite, localSite), incarnation)
          table.Apply [ GrantLeaseCommand(7L, 5L, EndsWithLastKey = true); leased "a" 7L; promotion; delete allKeys ] |> ignore
          Expect.equal (leasesOf table) [ 7L, 5L, [] ] "leases")

      testCase "a follower site has a lease from its first key to its last" (fun () ->
          for removal in [ put "b" "free"; delete (single "b"); delete allKeys ] do
              let leader = tableAfter [ GrantLeaseCommand(7L, 5L); leased "a" 7L; leased "b" 7L; delete (single "a"); leased "b" 7L ]
              let follower = TableUnderTest()
              follower.Follow leader
              Expect.equal (leasesOf follower) [ 7L, 5L, [ "b" ] ] "with a key"
              leader.ApplyOne removal |> ignore
              follower.Follow leader
              Expect.equal (leasesOf leader, leasesOf follower) ([ 7L, 5L, [] ], []) "without keys") ]

let tests = testList "etcd's API" (reads @ leases)

let private run steps =
    let table, follower, counted, scanned = TableUnderTest(), TableUnderTest(), TableSizeCounter(), TableSizeCounter()
    table.Memory.KeepsHistory <- true
    table.Store.StartCountingSize(counted).Dispose()

    let execute command =
        Expect.equal (int (EntryWriter.Measure command)) ((payload [ command ]).Length - EntryWriter.HeaderBytes) "the command's size"
        CommandResultEncoding.Decode(CommandResultEncoding.Encode(table.ApplyOne command))

    EtcdModel.run (fun () -> table.Store) execute (fun _ -> table.Restart()) steps
    Expect.equal table.Memory.OpenHandles 0 "open handles"
    follower.Follow table
    Expect.equal follower.Applied.Chain table.Applied.Chain "the history of a follower site"
    use cursor = table.Store.LatestView.Scan allKeys
    Expect.equal (stepsUntil (fun () -> SizeScan.Advance(cursor, scanned, 1L))) (table.Content.Length + 1) "steps of a size scan"

    let size =
        table.Content |> List.sumBy (fun (key, _, value) -> int64 (TableSizeCounter.RecordOverhead + key.Length + value.Length))

    Expect.equal (counted.Bytes, scanned.Bytes) (size, size) "the table's size"

let model =
    Property.test
        "random commands of etcd's API do what the specification says, and keep the table's size and a follower site exact"
        (Scale.pick 50 5_000)
        EtcdModel.scripts
        EtcdModel.shrink
        run
