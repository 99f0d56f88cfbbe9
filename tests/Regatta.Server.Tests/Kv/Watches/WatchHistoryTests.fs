/// Tests of watches whose table is replaced by another history or by an older state.
module Regatta.Server.Tests.WatchHistoryTests

open System
open Expecto
open Regatta
open Regatta.Tables
open Regatta.Server.Events
open Regatta.Server.Kv.Watches
open Regatta.Testing

let private incarnation = Core.Incarnation(Guid(Array.init 16 byte), 1L)

let private written (table: LeaderSiteTable) count =
    for _ in 1..count do
        table.Write()

/// All that a watch has to say at the moment.
let rec private drain (watch: Watch) : WatchItem list =
    match watch.Next() with
    | null -> []
    | :? WatchItem.Ended as last -> [ last ]
    | item -> item :: drain watch

let private revisionsOf (items: WatchItem list) =
    [ for item in items do
          match item with
          | :? WatchItem.Events as events -> yield! Seq.map (fun (event: WatchEvent) -> event.Revision) events.Items
          | _ -> () ]

let private everything = WatchSubscription(Core.KeyRange.From(ReadOnlyMemory [| 0uy |]), false)

/// A watch of all keys that has nothing to say yet.
let private follow (watches: TableWatches) withPrevious start knownChain =
    let watch = watches.Watch(WatchSubscription(everything.Range, withPrevious), WatchStart(start, 0L, knownChain), ignore)
    watch.Start()
    Expect.isEmpty (drain watch) $"there is nothing of revision {start} yet"
    watch

let private endOf (items: WatchItem list) =
    match List.tryLast items with
    | Some(:? WatchItem.Ended as last) -> Some last.Reason
    | _ -> None

let private isOtherHistory (watchEnd: WatchEndReason option) =
    match watchEnd with
    | Some(:? WatchEndReason.OtherHistory) -> true
    | _ -> false

/// A table that has come to a revision, and a fork of it that differs from there on.
let private forked seed =
    let random = Random seed
    let table = LeaderSiteTable(random, incarnation)
    written table 20
    let fork = table.Restore 10L
    written fork 10

    if snd (fork.At 20L) = snd (table.At 20L) then failtest $"seed {seed}: the fork has done the same"
    table, fork

/// A table whose state can be replaced by another one.
type private Replaceable(first: LeaderSiteTable) =
    member val Table = first with get, set
    member private group.Current: ITableGroup = group.Table

    interface ITableGroup with
        member group.GroupId = group.Current.GroupId
        member group.Reader = group.Current.Reader
        member group.ReadBarrierAsync token = group.Current.ReadBarrierAsync token
        member group.WaitForRevisionAsync(revision, token) = group.Current.WaitForRevisionAsync(revision, token)
        member group.ProposeAsync(command, token) = group.Current.ProposeAsync(command, token)
        member group.OpenViewAsync(revision, token) = group.Current.OpenViewAsync(revision, token)
        member group.WaitForCompactionAsync(revision, token) = group.Current.WaitForCompactionAsync(revision, token)
        member group.GetLastQuorumContactAsync token = group.Current.GetLastQuorumContactAsync token
        member group.MoveLeaderAsync(node, token) = group.Current.MoveLeaderAsync(node, token)
        member group.Term = group.Current.Term
        member group.LeaderNodeId = group.Current.LeaderNodeId
        member group.Fault = group.Current.Fault
        member group.UnavailableReason = group.Current.UnavailableReason
        member group.Status = group.Current.Status
        member group.DisposeAsync() = group.Current.DisposeAsync()

let private isReplaced (watchEnd: WatchEndReason option) =
    match watchEnd with
    | Some(:? WatchEndReason.Replaced) -> true
    | _ -> false

let tests =
    testList
        "histories"
        [ taskCase "a watch ends exactly if the table has another history" (fun () ->
              task {
                  for seed in Seed.current .. Seed.current + 49 do
                      let table, fork = forked seed
                      let differs = [ 1L .. 20L ] |> List.find (fun at -> snd (fork.At at) <> snd (table.At at))
                      let watches = TableWatches(fork, Turns.WithoutScans, fork.Time)

                      for start in 2L .. 20L do
                          let watch = watches.Watch(everything, WatchStart(start, 0L, Nullable(snd (table.At(start - 1L)))), ignore)
                          watch.Start()

                          Expect.equal
                              (isOtherHistory (endOf (drain watch)))
                              (start > differs)
                              $"seed {seed}: from {start} on; {differs} is the first that differs"

                          watch.Close()

                      do! watches.DisposeAsync()
              })

          taskCase "a watch that has read all of another history ends at once, or when the table reaches it if it is ahead" (fun () ->
              task {
                  for seed in Seed.current .. Seed.current + 49 do
                      let table, fork = forked seed
                      // Without a changelog, too.
                      if seed % 2 = 0 then fork.Oldest <- fork.Revision + 1L
                      let watches = TableWatches(fork, Turns.WithoutScans, fork.Time)
                      let follow start (knownChain: Core.ChainHash) = follow watches false start (Nullable knownChain)
                      let wrong = watches.Watch(everything, WatchStart(21L, 0L, Nullable(snd (table.At 20L))), ignore)
                      wrong.Start()
                      Expect.isTrue (isOtherHistory (endOf (drain wrong))) $"seed {seed}: another history"
                      let right = follow 21L (snd (fork.At 20L))
                      let ahead = follow 23L (snd (table.At 20L))
                      written fork 1
                      Expect.isNone (endOf (drain right)) $"seed {seed}: the same history"
                      written fork 1
                      Expect.isEmpty (drain ahead) $"seed {seed}: nothing to compare yet"
                      let again = follow 23L (snd (fork.At 22L))
                      written fork 1
                      Expect.isTrue (isOtherHistory (endOf (drain ahead))) $"seed {seed}: another history"
                      Expect.isNone (endOf (drain again)) $"seed {seed}: the same history"
                      do! watches.DisposeAsync()
              })

          taskCase "a lagging watch does not continue in a store that was replaced meanwhile, nor read previous records there" (fun () ->
              task {
                  for seed in Seed.current .. Seed.current + 9 do
                      let table, fork = forked seed
                      let group = Replaceable table
                      let watches = TableWatches(group, Turns.WithoutScans, table.Time)
                      let plain = follow watches false 21L (Nullable())
                      let replacing = follow watches true 21L (Nullable())
                      // A watch that has sent nothing yet is bound to no history.
                      written table 10

                      for watch in [ plain; replacing ] do
                          Expect.isNonEmpty (drain watch) $"seed {seed}: the first events"

                      written table 2_000
                      written fork 4_000
                      group.Table <- fork
                      Expect.isTrue (isReplaced (endOf (drain plain))) $"seed {seed}: it has to be made again"

                      match drain replacing with
                      | [ :? WatchItem.Ended as last ] ->
                          Expect.isTrue (isReplaced (Some last.Reason)) $"seed {seed}: nothing of the other one"
                      | other -> failtest $"seed {seed}: %A{other}"

                      do! watches.DisposeAsync()
              })

          taskCase "a watch with previous values reports the events that it keeps between two messages" (fun () ->
              task {
                  let table = LeaderSiteTable(Random 1, incarnation)
                  table.WriteMany 2500
                  let watches = TableWatches(table, Turns.WithoutScans, table.Time)
                  let watch = watches.Watch(WatchSubscription(everything.Range, true), WatchStart(1L, 0L, Nullable()), ignore)
                  watch.Start()
                  let first = nonNull (watch.Next()) :?> WatchItem.Events
                  Expect.isFalse first.IsRevisionComplete "the revision fits one message"
                  Expect.isTrue (watch.RetainedBytes > 2500L * 80L && watch.RetainedBytes < 512L * 1024L) $"{watch.RetainedBytes} bytes"
                  drain watch |> ignore
                  Expect.equal watch.RetainedBytes 0L "bytes after the last message"
                  do! watches.DisposeAsync()
              })

          taskCase "a watch that waits for its stream's progress notification keeps no later events, and sends them afterwards" (fun () ->
              task {
                  let table = LeaderSiteTable(Random 1, incarnation)
                  table.Put "a"
                  table.Put "b"
                  table.WriteMany 500
                  let watches = TableWatches(table, Turns.WithoutScans, table.Time)

                  for start, withPrevious in List.allPairs [ 1L; 3L ] [ true; false ] do
                      let watch =
                          watches.Watch(WatchSubscription(everything.Range, withPrevious), WatchStart(start, 0L, Nullable()), ignore)

                      watch.RequestProgress 2L

                      if start = 1L then
                          Expect.equal (revisionsOf [ nonNull (watch.Next 2L) ]) [ 1L; 2L ] "the events before the notification"
                          Expect.equal watch.RetainedBytes 0L "bytes after those events"

                      Expect.equal (nonNull (watch.Next 2L) :?> WatchItem.Progress).Revision 2L "the notification"
                      Expect.equal watch.RetainedBytes 0L "bytes while it waits"
                      Expect.equal (revisionsOf (drain watch)) (List.replicate 500 3L) "the later events"

                  do! watches.DisposeAsync()
              })

          taskCase "a watch that waits for its stream's progress notification leaves later events in its bounded queue" (fun () ->
              task {
                  let table = LeaderSiteTable(Random 1, incarnation)
                  let watches = TableWatches(table, Turns.WithoutScans, table.Time)
                  let watch = follow watches false 1L (Nullable())
                  table.Put "a"
                  table.Put "b"
                  watch.RequestProgress 1L
                  Expect.equal (revisionsOf [ nonNull (watch.Next 1L) ]) [ 1L ] "the events before the notification"
                  Expect.equal (nonNull (watch.Next 1L) :?> WatchItem.Progress).Revision 1L "the notification"
                  // This overflows the queue, so the watch must read all later events from the changelog again.
                  table.WriteMany 500
                  Expect.equal watch.NextRevision 2L "the first revision that the watch does not have in memory"
                  Expect.equal (revisionsOf (drain watch)) (2L :: List.replicate 500 3L) "the later events"
                  do! watches.DisposeAsync()
              })

          taskCase "a watch stays with the shared reader after its first event, and one that has caught up joins it at once" (fun () ->
              task {
                  let table, _ = forked Seed.current
                  let watches = TableWatches(table, Turns.WithoutScans, table.Time)
                  let first = follow watches false 21L (Nullable(snd (table.At 20L)))
                  written table 1
                  Expect.isTrue first.ReadsFromQueue "the first revision has proved its history"
                  let late = watches.Watch(everything, WatchStart(1L, 0L, Nullable()), ignore)
                  Expect.isTrue (late.Next() :? WatchItem.Events) "it has read the changelog"
                  Expect.isTrue late.ReadsFromQueue "it needs no pause in the writes"
                  do! watches.DisposeAsync()
              })

          taskCase "a watch at the end of one store is not fed from another one with the same revision" (fun () ->
              task {
                  let table, fork = forked Seed.current
                  let group = Replaceable table
                  let watches = TableWatches(group, Turns.WithoutScans, table.Time)
                  let oldWatch = watches.Watch(everything, WatchStart(1L, 0L, Nullable()), ignore)
                  oldWatch.Start()

                  match oldWatch.Next() with
                  | :? WatchItem.Events as events -> Expect.equal events.Revision 20L "it has read all"
                  | other -> failtest $"%A{other}"

                  group.Table <- fork
                  let later = watches.Watch(everything, WatchStart(1L, 0L, Nullable()), ignore)
                  later.Start()
                  Expect.isNone (endOf (drain later)) "it is fed from the other state"
                  Expect.isTrue (isReplaced (endOf (drain oldWatch))) "it has to be made again"
                  do! watches.DisposeAsync()
              })

          taskCase "a watch ends if the table is replaced by a snapshot with a lower revision, and others continue there" (fun () ->
              task {
                  let table, _ = forked Seed.current
                  let group = Replaceable table
                  let watches = TableWatches(group, Turns.WithoutScans, table.Time)
                  let oldWatch = follow watches false 21L (Nullable())
                  let restored = table.Restore 10L
                  group.Table <- restored
                  table.Time.Advance(TimeSpan.FromSeconds 1.0)
                  Expect.isTrue (isReplaced (endOf (drain oldWatch))) "it would wait for revision 21, and miss all before"
                  let later = follow watches false 11L (Nullable())
                  written restored 10
                  let isFed = drain later |> List.exists (fun item -> item :? WatchItem.Events)
                  Expect.isTrue isFed "by the state that is there"
                  do! watches.DisposeAsync()
              })

          taskCase "a watch with a future start does not prevent others from being fed, and does not go back itself" (fun () ->
              task {
                  let table, _ = forked Seed.current
                  let watches = TableWatches(table, Turns.WithoutScans, table.Time)
                  let futureWatch = follow watches false 1_000L (Nullable())
                  let near = follow watches false 21L (Nullable())
                  near.RequestProgress()

                  match drain near with
                  | [ :? WatchItem.Progress as progress ] -> Expect.equal progress.Revision 20L "it is fed"
                  | other -> failtest $"%A{other}"

                  futureWatch.RequestProgress()

                  match drain futureWatch with
                  | [ :? WatchItem.Progress as progress ] ->
                      Expect.equal progress.Revision 999L "who goes on from there gets nothing that was not asked for"
                  | other -> failtest $"%A{other}"

                  do! watches.DisposeAsync()
              }) ]
