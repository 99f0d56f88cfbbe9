/// Watches that resume far back share the reading of the changelog (docs/design/replication.md#watches-that-resume).
module Regatta.Server.Tests.CatchUpTests

open System
open System.Collections.Generic
open System.Runtime.InteropServices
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
type private Crowd(table: LeaderSiteTable, maxScanBytes: int64, ?maxSoloBytes: int64) =
    let turns = Turns table

    let options =
        CatchUpOptions(turns.Options.WaitForTurn, MaxSoloBytes = defaultArg maxSoloBytes 0L, MaxScanBytes = maxScanBytes)

    let watches = TableWatches(table, options, table.Time)
    let ready = Queue<Watch>()
    let received = Dictionary<Watch, ResizeArray<WatchItem>>()

    member _.Watch(key: string, start: int64, ?chain: Core.ChainHash, ?ignored: WatchEventKinds) =
        let range = Core.KeyRange.Single(ReadOnlyMemory(Encoding.UTF8.GetBytes key))
        let keys = WatchSubscription(range, false, IgnoredKinds = defaultArg ignored WatchEventKinds.None)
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

    member _.EventsOf(watch: Watch) =
        [ for item in received[watch] do
              match item with
              | :? WatchItem.Events as events -> yield! events.Items
              | _ -> () ]

    member crowd.RevisionsOf(watch: Watch) = crowd.EventsOf watch |> List.map _.Revision

    member _.EndOf(watch: Watch) =
        received[watch]
        |> Seq.tryPick (function
            | :? WatchItem.Ended as last -> Some last.Reason
            | _ -> None)

let private length = 400

/// A key that `WriteMany` puts or deletes.
let private oneOfMany (number: int) = $"b/{number:d5}/{String('x', 80)}"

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

          testCase "a large revision of other keys is read once, not by each watch" (fun () ->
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

          for state, isOpenBefore in [ "are open", true; "resume", false ] do
              testCase $"a large put and a large delete are read once for all watches of their keys that {state}" (fun () ->
                  let recordsRead count =
                      let table = newTable ()
                      let crowd = Crowd(table, maxScanBytes = Int64.MaxValue)
                      let watches = [ for number in 1..count -> crowd.Watch(oneOfMany (number * 99), 1L) ]
                      if isOpenBefore then crowd.Run()
                      table.WriteMany 5_000
                      table.WriteMany 5_000
                      crowd.Run()

                      for number, watch in List.indexed watches do
                          let key = oneOfMany ((number + 1) * 99)
                          let seen = [ for event in crowd.EventsOf watch -> Encoding.UTF8.GetString event.Key.Span, event.IsDelete ]
                          Expect.equal seen [ key, false; key, true ] "its events"

                      table.RecordsRead

                  Expect.equal (recordsRead 50) (recordsRead 2) "the records read")

              testCase $"an event for a watch does not keep the large revision around it in memory, if watches {state}" (fun () ->
                  let table = newTable ()
                  let crowd = Crowd(table, maxScanBytes = Int64.MaxValue)
                  let watch = crowd.Watch(oneOfMany 7, 1L)
                  if isOpenBefore then crowd.Run()
                  table.WriteMany 100
                  crowd.Run()
                  let _, key = MemoryMarshal.TryGetArray (crowd.EventsOf watch).Head.Key
                  Expect.equal (nonNull key.Array).Length key.Count "the bytes that the key keeps")

          testCase "a watch that catches up while the shared reader is inside a revision gets that revision's first events" (fun () ->
              let table = newTable ()
              let crowd = Crowd(table, maxScanBytes = Int64.MaxValue, maxSoloBytes = Int64.MaxValue)
              crowd.Watch("quiet", 1L) |> ignore
              crowd.Run()
              table.WriteMany 5_000
              let late = ResizeArray()

              // A watch starts after each page that the shared reader reads of the range delete.
              let rec startWatch () =
                  table.AfterRead <- ignore
                  late.Add(crowd.Watch(oneOfMany late.Count, 1L))
                  crowd.Read()
                  table.AfterRead <- startWatch

              table.AfterRead <- startWatch
              table.WriteMany 5_000
              table.AfterRead <- ignore
              crowd.Run()
              Expect.isGreaterThan late.Count 1 "the pages of the revision"
              Expect.all late (fun watch -> crowd.RevisionsOf watch = [ 1L; 2L ]) "each has the put and the delete")

          testCase "watches that ignore puts do not read the puts of their key one by one" (fun () ->
              let recordsRead count =
                  let table = newTable ()
                  table.WriteMany 1

                  for _ in 1..length do
                      table.Put(oneOfMany 0)

                  table.WriteMany 1
                  let crowd = Crowd(table, maxScanBytes = Int64.MaxValue)
                  let watches = [ for _ in 1..count -> crowd.Watch(oneOfMany 0, 1L, ignored = WatchEventKinds.Put) ]
                  crowd.Run()
                  Expect.all watches (fun watch -> crowd.RevisionsOf watch = [ table.Revision ]) "each has only the delete"
                  table.RecordsRead

              // Each watch reads the two records of the range delete.
              Expect.equal (recordsRead 50 - recordsRead 2) (2 * 48) "the records read for 48 more watches")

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
