/// Tests of reading earlier revisions.
module Regatta.Core.Tests.HistoryTests

open System
open Expecto
open Regatta.Core
open Regatta.Core.Queries
open Regatta.Core.Tests.Build

let private describe (record: KeyRecord | null) =
    match record with
    | null -> "none"
    | record -> $"{text record.Value}@{record.Header.ModRevision}"

let private historyOf key (table: TableUnderTest) =
    let history, found = KeyHistorySearch(table.Store, bytes key, 0L), ResizeArray()
    stepsUntil (fun () -> not (history.TrySearchMore(1, found))) |> ignore
    [ for change in found -> change.Revision, describe change.Record, Option.ofObj change.Origin ]

/// The revisions that a search finds, and its steps. Each step reads at most one changelog record.
let private searchCost since (table: TableUnderTest) =
    let history, found = KeyHistorySearch(table.Store, bytes "k", since), ResizeArray()
    let steps = Seq.initInfinite (fun _ -> history.TrySearchMore(1, found)) |> Seq.takeWhile id |> Seq.length
    [ for change in found -> change.Revision ], steps

let private logOf (log: RevisionSummaryReader) =
    [ while log.NextRevision > 0L do
          match log.Advance() with
          | null -> ()
          | found ->
              found.Revision,
              found.ChangeCount,
              [ for change in found.FirstKeyChanges -> (if change.IsDeleted then "-" else "+") + text change.Key ] ]

/// Revision 2 deletes a range whose keys take several reads.
let private hugeDelete () =
    let keys = [ for number in 1000..1999 -> $"k{number}".PadRight(1000, 'x') ]
    keys, tableAfter [ txnOf [ for key in keys -> putOp key "" ]; txnOf [ putOp "z" ""; deleteOp allKeys; putOp "z" "" ]; put "a" "" ]

let private pastOf (table: TableUnderTest) revision until =
    let past = PastRecordReconstructor(table.Store, revision, until)
    stepsUntil (fun () -> not (past.TryReadMore 1)) |> ignore
    [ for KeyValue(key, record) in past.Records -> text key, describe record ], past.KeyBytes, past.ValueBytes

/// The changelog starts at revision 3. Revision 3 has not saved the value that it replaced; revision 6 has.
let private compacted () =
    let first = txnOf [ putOp "saved" "old"; putOp "lost" "old" ]
    let table = tableAfter [ first; put "k" "1"; put "lost" "new"; put "k" "2"; put "k" "3"; put "saved" "new"; put "k" "4" ]
    table.Memory.CompactChangelog 5L
    table

let tests =
    testList
        "the past"
        [ testCase "a key's history has the last change of each revision, with its author" (fun () ->
              let origin = CommandOrigin("", 5L, Message = "a reason")

              let table =
                  tableAfter
                      [ PutCommand(bytes "k", bytes "1", false, Origin = origin)
                        txnOf [ putOp "kk" "k"; deleteOp (single "kk"); putOp "kk" "k"; deleteOp (from "kk") ]
                        txnOf [ deleteOp allKeys; putOp "k" "2" ]
                        txnOf [ putOp "k" "3"; putOp "l" "3"; deleteOp allKeys ]
                        put "k" "4"
                        DeleteRangeCommand(single "k", false, false, Origin = origin)
                        put "k" "5"
                        delete allKeys ]

              Expect.equal
                  (historyOf "k" table)
                  [ 1L, "1@1", Some origin
                    3L, "2@3", None
                    4L, "none", None
                    5L, "4@5", None
                    6L, "none", Some origin
                    7L, "5@7", None
                    8L, "none", None ]
                  "the changes")

          testCase "a key's history has a saved value once, before and after a compaction" (fun () ->
              let uncompacted = tableAfter [ put "saved" "old"; yield! List.replicate 4 (put "k" ""); put "saved" "new" ]

              for table in [ uncompacted; compacted () ] do
                  Expect.equal (historyOf "saved" table) [ 1L, "old@1", None; 6L, "new@6", None ] "the changes"

              Expect.equal (historyOf "save" (compacted ())) [] "another key")

          testCase "a key's history costs the same however many other writes follow the key's creation" (fun () ->
              let measure others =
                  let between = List.replicate others (put "other" "")
                  let table = tableAfter [ put "k" "1"; yield! between; put "k" "2"; yield! between; put "k" "3"; yield! between ]
                  let revisions, steps = searchCost 0L table
                  Expect.equal revisions [ 1L; int64 others + 2L; 2L * int64 others + 3L ] "the revisions"
                  table.Memory.CompactChangelog(table.Applied.Revision - 1L)
                  steps, snd (searchCost 0L table)

              Expect.equal (measure 200) (measure 20) "steps, before and after the creation is compacted")

          testCase "a search back to a given revision costs the same however many writes precede it" (fun () ->
              let measure earlier =
                  let table = tableAfter [ yield! List.replicate earlier (put "other" ""); yield! List.replicate earlier (put "k" "") ]
                  let last = table.Applied.Revision
                  let revisions, steps = searchCost (last - 1L) table
                  Expect.equal revisions [ last - 1L; last ] "the revisions"
                  steps

              Expect.equal (measure 200) (measure 20) "steps")

          testCase "a key's history has the changes before the key was created again, and each of them once" (fun () ->
              let again = txnOf [ deleteOp (single "k"); putOp "k" "3"; putOp "k" "4" ]
              let table = tableAfter [ put "k" "1"; delete allKeys; put "k" "2"; again; put "other" ""; put "k" "5" ]
              Expect.equal (fst (searchCost 0L table)) [ 1L; 2L; 3L; 4L; 6L ] "the revisions")

          testCase "the log counts all changes of a huge revision, and names the first ones in order" (fun () ->
              let keys, table = hugeDelete ()
              let deleted, written = List.map ((+) "-") keys[..98], List.map ((+) "+") keys[..99]
              let fullLog = logOf (RevisionSummaryReader(table.Store, bytes "", 9L))
              Expect.equal fullLog [ 3L, 1L, [ "+a" ]; 2L, 1003L, "+z" :: deleted; 1L, 1000L, written ] "all keys"

              Expect.equal
                  (logOf (RevisionSummaryReader(table.Store, bytes "z", 2L)))
                  [ 2L, 3L, [ "+z"; "-z"; "+z" ]; 1L, 0L, [] ]
                  "a prefix")

          testCase "the log leaves out a revision that is compacted while it is being read" (fun () ->
              let _, table = hugeDelete ()
              let log = RevisionSummaryReader(table.Store, bytes "", 2L)
              log.Advance() |> ignore
              table.Memory.CompactChangelog 1L
              Expect.isEmpty (logOf log) "the revisions"
              Expect.equal log.CompactedBefore 3L "where the log ends")

          testCase "earlier records come from the changelog or from saved values, up to the given revision" (fun () ->
              Expect.equal (pastOf (compacted ()) 4L 6L) ([ "k", "2@4"; "saved", "old@1" ], 6L, 4L) "up to 6"
              Expect.equal (pastOf (compacted ()) 4L 5L) ([ "k", "2@4" ], 1L, 1L) "up to 5")

          testCase "earlier records that are compacted, lost or given up are refused with the reason" (fun () ->
              let refused reason table revision =
                  throws<RevisionCompactedException> reason (fun () -> pastOf table revision 100L |> ignore)

              refused "begins at revision 3" (compacted ()) 1L
              refused "lost a value of revision 1" (compacted ()) 2L
              let recovered = tableAfter [ put "k" "1"; BreakCommand(100L, SiteEpoch(), incarnation) ]
              refused "discarded revision 2 and later ones" recovered 2L
              Expect.equal (pastOf recovered 1L 100L) ([], 0L, 0L) "the revision before the break")

          testCase "an earlier value is found where it was written or replaced, and is cached until it is forgotten" (fun () ->
              let table = compacted ()
              let values = PreviousValueLookup(fun () -> table.Store)

              let find key written replaced =
                  let before = values.BytesRead
                  describe (values.Find(bytes key, written, replaced)), sign (values.BytesRead - before)

              Expect.equal [ find "k" 4L 5L; find "k" 4L 5L ] [ "2@4", 1; "2@4", 0 ] "in the changelog"
              Expect.equal [ find "saved" 1L 6L; find "saved" 1L 6L ] [ "old@1", 1; "old@1", 0 ] "saved"
              values.ClearCache()
              Expect.equal (find "saved" 1L 6L) ("old@1", 1) "read again"
              values.ClearCache()
              Expect.equal [ find "lost" 1L 3L; find "saved" 1L 3L ] [ "none", 0; "none", 0 ] "not saved by that revision")

          testCase "an earlier view merges unchanged and replaced records, and hides later ones" (fun () ->
              let start = [ txnOf [ for key in "abcdf" -> putOp (string key) "old" ]; put "e" "later" ]
              let table = tableAfter (start @ [ delete (single "a"); put "c" "new"; put "cc" "new"; delete (from "e") ])
              let replaced = tableAfter (start @ [ delete (single "b"); delete (single "d") ])
              let view = new PastView(table.Store.OpenView(), 1L, fun range -> replaced.Store.LatestView.Scan range)

              let read range keysOnly =
                  let page = TableQueries.Range(view, RangeQuery(range, 0L, keysOnly, false), PageSize.DefaultBytes)
                  [ for record in page.Records -> text record.Key, describe record ]

              Expect.equal (read allKeys false) [ for key in "abcdf" -> string key, "old@1" ] "a range"

              for keysOnly, expected in [ false, "old@1"; true, "@1" ] do
                  let found = [ "a"; "b"; "c"; "cc"; "e" ] |> List.collect (fun key -> read (single key) keysOnly)
                  Expect.equal found [ for key in "abc" -> string key, expected ] "single keys"

              (view :> IDisposable).Dispose()
              Expect.equal (table.Memory.OpenHandles, replaced.Memory.OpenHandles) (0, 0) "open handles") ]
