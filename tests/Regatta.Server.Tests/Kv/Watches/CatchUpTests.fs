/// Watches that resume far back share the reading of the changelog (decision 0101).
module Regatta.Server.Tests.CatchUpTests

open System
open System.Collections.Generic
open System.Text
open Expecto
open Regatta
open Regatta.Server.Kv.Watches
open Regatta.Testing

let private newTable () = LeaderSiteTable(Random Seed.current, Core.Incarnation(Guid(Array.init 16 byte), 1L))

let private writeOthers (table: LeaderSiteTable) (count: int) =
    for number in 1..count do
        table.Put $"busy/{number % 50}"

/// The watches of one table, whose clients read whenever there is something to read.
type private Crowd(table: LeaderSiteTable, maxScanBytes: int64) =
    let turns = Turns table
    let options = CatchUpOptions(turns.Options.WaitForTurn, MaxSoloBytes = 0L, MaxScanBytes = maxScanBytes)
    let watches = TableWatches(table, options, table.Time)
    let ready = Queue<Watch>()
    let received = Dictionary<Watch, ResizeArray<WatchItem>>()

    member _.Watch(key: string, start: int64, ?chain: Core.ChainHash) =
        let keys = WatchSubscription(Core.KeyRange.Single(ReadOnlyMemory(Encoding.UTF8.GetBytes key)), false)
        let watch = watches.Watch(keys, WatchStart(start, 0L, Option.toNullable chain), (fun watch -> ready.Enqueue watch))
        received[watch] <- ResizeArray()
        watch.Start()
        watch

    member _.Read() =
        while ready.Count > 0 do
            let watch = ready.Dequeue()
            watch.Next() |> Option.ofObj |> Option.iter received[watch].Add

    member crowd.Step() =
        crowd.Read()
        turns.Step()

    member crowd.Run() =
        while crowd.Step() do
            ()

    member _.RevisionsOf(watch: Watch) =
        [ for item in received[watch] do
              match item with
              | :? WatchItem.Events as events -> yield! events.Items |> Seq.map _.Revision
              | _ -> () ]

    member _.EndOf(watch: Watch) =
        received[watch]
        |> Seq.tryPick (function
            | :? WatchItem.Ended as last -> Some last.Reason
            | _ -> None)

let private length = 400

/// Returns the records that so many watches read, beyond the one that each receives.
let private recordsReadBy (count: int) (startOf: int -> int64) =
    let table = newTable ()
    writeOthers table length
    table.Put "quiet"
    let crowd = Crowd(table, maxScanBytes = 1_000L)
    let watches = [ for number in 1..count -> crowd.Watch("quiet", startOf number) ]
    crowd.Run()
    Expect.all watches (fun watch -> crowd.RevisionsOf watch = [ table.Revision ]) "each has the change"
    table.RecordsRead - count

let tests =
    testList
        "catching up"
        [ testCase "200 watches of a quiet key read no more of the changelog than two, wherever they resume" (fun () ->
              let alone = recordsReadBy 2 (fun _ -> 1L)
              Expect.equal (recordsReadBy 200 (fun _ -> 1L)) alone "from one revision"
              Expect.isLessThanOrEqual (recordsReadBy 200 (fun number -> int64 (length - 2 * number + 1))) (2 * alone) "from 200 revisions")

          testCase "a revision that is too large to share is read once, not by each watch" (fun () ->
              let recordsRead count =
                  let table = newTable ()
                  table.Put "quiet"
                  let crowd = Crowd(table, maxScanBytes = Int64.MaxValue)
                  let watches = [ for _ in 1..count -> crowd.Watch("quiet", 2L) ]
                  crowd.Run()
                  table.WriteMany 5_000
                  crowd.Run()
                  table.Put "quiet"
                  crowd.Run()
                  Expect.all watches (fun watch -> crowd.RevisionsOf watch = [ 3L ]) "each has the next change"
                  table.RecordsRead

              Expect.equal (recordsRead 50) (recordsRead 2) "the records read")

          testCase "a watch that is nearly current is not starved by others that keep resuming far back" (fun () ->
              let table = newTable ()
              writeOthers table length
              table.Put "quiet"
              let crowd = Crowd(table, maxScanBytes = 1_000L)
              crowd.Watch("other", 1L) |> ignore
              let near = crowd.Watch("quiet", table.Revision - 2L)

              for _ in 1..6 do
                  crowd.Watch("other", 1L) |> ignore
                  crowd.Step() |> ignore

              Expect.equal (crowd.RevisionsOf near) [ table.Revision ] "its change")

          testCase "a watch of a quiet key does not skip a history break" (fun () ->
              for hasMatch in [ false; true ] do
                  let table = newTable ()
                  writeOthers table 20
                  if hasMatch then table.Put "quiet"
                  let crowd = Crowd(table, maxScanBytes = Int64.MaxValue)
                  let watch = crowd.Watch("quiet", 1L)
                  crowd.Read()
                  table.BreakRevision <- 10L
                  crowd.Run()
                  Expect.equal (crowd.EndOf watch) (Some(WatchEndReason.Compacted 10L)) "the end"
                  Expect.isEmpty (crowd.RevisionsOf watch) "events after the break")

          testCase "a watch of a quiet key from another history ends, and the others of its scan continue" (fun () ->
              let table = newTable ()
              writeOthers table 20
              table.Put "quiet"
              let crowd = Crowd(table, maxScanBytes = Int64.MaxValue)
              let right = crowd.Watch("quiet", 5L, snd (table.At 4L))
              let wrong = crowd.Watch("quiet", 8L, snd (table.At 4L))
              crowd.Run()
              Expect.equal (crowd.EndOf wrong) (Some(WatchEndReason.OtherHistory())) "the end"
              Expect.equal (crowd.RevisionsOf right, crowd.RevisionsOf wrong) ([ 21L ], []) "the events") ]
