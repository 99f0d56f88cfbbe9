/// Watches of a table during writes and compactions, by clients that read at random times, leave and return: each must get every change of
/// its keys once and in order.
module Regatta.Server.Tests.WatchTests

open System
open Expecto
open Regatta
open Regatta.Server.Events
open Regatta.Server.Kv.Watches
open Regatta.Testing

/// What an event said of what was there before, when the changelog began at a revision.
[<NoComparison>]
type private ReportedPrevious = { Oldest: int64; Record: Core.KeyRecord | null }

/// A client of one watch, which remembers what it has had. Its node has no room for some events, and reads them again later.
type private Client
    (
        table: LeaderSiteTable,
        watches: TableWatches,
        keys: Core.KeyRange,
        start: int64,
        withPrevious: bool,
        chain: Nullable<Core.ChainHash>,
        hasCapacity: unit -> bool,
        ?ignored: WatchEventKinds
    ) =
    let ignored = defaultArg ignored WatchEventKinds.None
    let received = ResizeArray<Seen * ReportedPrevious>()
    let mutable next = start
    let mutable skip = 0
    let mutable chain = chain
    let mutable isReady = false
    let mutable watch: Watch option = None
    let mutable ended: WatchEndReason option = None
    // The revision of the stream's pending progress request, whether the watch has reached it, and the last one that it has reached.
    let mutable barrier: int64 option = None
    let mutable isAtBarrier = false
    let mutable lastBarrier = 0L

    let openWatch () =
        let subscription = WatchSubscription(keys, withPrevious, IgnoredKinds = ignored)
        let opened = watches.Watch(subscription, WatchStart(next, int64 skip, chain), (fun _ -> isReady <- true))

        watch <- Some opened
        opened.Start()

    do openWatch ()

    member _.Start = start
    member _.Next = next
    member _.Ended = ended
    member _.IsReady = isReady && ended.IsNone
    member _.Received = List.ofSeq received
    member _.WithPrevious = withPrevious

    member _.Matches(event: Seen) =
        let kind = if event.Value.IsSome then WatchEventKinds.Put else WatchEventKinds.Delete
        Seen.isInRange keys event && not (ignored.HasFlag kind)

    member _.Read() =
        isReady <- false

        match watch.Value.Next(defaultArg barrier Int64.MaxValue) with
        | :? WatchItem.Events as events when not (hasCapacity ()) ->
            watch <- Some(watch.Value.RestartFrom events)
            watch.Value.Start()
        | :? WatchItem.Progress as progress when barrier |> Option.exists (fun revision -> progress.Revision >= revision) ->
            isAtBarrier <- true
            lastBarrier <- barrier.Value
        | :? WatchItem.Events as events ->
            Expect.isGreaterThan events.Items[0].Revision lastBarrier "an event after its stream's progress notification"
            Expect.isLessThanOrEqual (Seq.last events.Items).Revision (defaultArg barrier Int64.MaxValue) "an event before it"
            received.AddRange(events.Items |> Seq.map (fun event -> Seen.ofEvent event, { Oldest = table.Oldest; Record = event.Previous }))

            let sent = if events.IsRevisionComplete then events.Revision else events.Revision - 1L
            // Of what was before the first revision that it read a watch knows only what its client told it.
            let knownChain = if not events.IsRevisionComplete && events.Revision = next then chain else Nullable(snd (table.At sent))
            Expect.equal events.Chain knownChain $"the chain hash at revision {sent}"
            chain <- events.Chain

            if events.IsRevisionComplete then
                next <- events.Revision + 1L
                skip <- 0
            else
                let more = events.Items |> Seq.filter (fun event -> event.Revision = events.Revision) |> Seq.length
                skip <- (if events.Revision = next then skip else 0) + more
                next <- events.Revision
        | :? WatchItem.Progress as progress ->
            if progress.Revision >= next then
                next <- progress.Revision + 1L
                skip <- 0
                chain <- progress.Chain
        | :? WatchItem.Ended as last -> ended <- Some last.Reason
        | null -> ()
        | other -> failtest $"{other}"

    /// Goes away, whatever was under way, and comes back where it was.
    member _.Reconnect() =
        watch.Value.Close()
        barrier <- None
        if ended.IsNone then openWatch ()

    member _.IsBeforeBarrier = barrier.IsSome && not isAtBarrier && ended.IsNone

    /// Begins a progress request of the whole stream, or ends one that the watch has answered.
    member _.ToggleBarrier() =
        if barrier.IsNone && start <= table.Revision + 1L then
            barrier <- Some table.Revision
            isAtBarrier <- false
            watch.Value.RequestProgress table.Revision
        elif barrier.IsSome && isAtBarrier then
            barrier <- None
            watch.Value.Start()

    member client.EndBarrier() = if barrier.IsSome then client.ToggleBarrier()

    member _.RequestProgress() = watch.Value.RequestProgress()

/// What was there before each event, by replaying all of them.
let private withPrevious (table: LeaderSiteTable) =
    let replace present (event: Seen) =
        (event, Map.tryFind event.Key present),
        (if event.Value.IsSome then Map.add event.Key event present else Map.remove event.Key present)

    [ 1L .. table.Revision ] |> List.collect table.Events |> List.mapFold replace Map.empty |> fst

/// For a compacted previous value only the revision is returned.
let private revisionOnly (previous: Seen) = { previous with Value = None; Created = 0L; Version = 0L }

let private reportedPrevious before =
    match before.Record with
    | null -> None
    | record ->
        Some
            { Revision = record.Header.ModRevision
              Key = Seen.text record.Key
              Value = if record.Header.Version > 0L then Some(Seen.text record.Value) else None
              Created = record.Header.CreateRevision
              Version = record.Header.Version }

/// What a run came to.
type private RunStats = { Watches: int; Events: int; TooLate: int; Kept: int; Lost: int; Large: int }

let private sum a b =
    { Watches = a.Watches + b.Watches
      Events = a.Events + b.Events
      TooLate = a.TooLate + b.TooLate
      Kept = a.Kept + b.Kept
      Lost = a.Lost + b.Lost
      Large = a.Large + b.Large }

let private run seed =
    task {
        let random = Random seed
        let table = LeaderSiteTable(random, Core.Incarnation(Guid(Array.init 16 byte), 1L))
        let turns = Turns table
        let pick (choices: 'a list) = List.randomChoiceWith random choices

        let options =
            CatchUpOptions(
                turns.Options.WaitForTurn,
                MaxSoloBytes = pick [ 0L; 0L; 300L; turns.Options.MaxSoloBytes ],
                MaxScanBytes = pick [ 1L; 500L; turns.Options.MaxScanBytes ],
                MaxMatches = pick [ 1; 3; turns.Options.MaxMatches ]
            )

        let watches = TableWatches(table, options, table.Time)
        // Others write between a reader's look and its next step.
        let large = ref 0

        // More than the queue of a watch holds; in some runs only, for they are slow.
        let writeMany () =
            if seed % 50 = 0 && large.Value < 12 then
                large.Value <- large.Value + 1
                table.WriteMany 5_000

        // 10, 100 or 1,000 of the keys of a large revision.
        let partOfMany () =
            let prefix = pick [ "b/0000"; "b/0499"; "b/025"; "b/03" ]
            let bytes (text: string) = ReadOnlyMemory(Text.Encoding.UTF8.GetBytes text)
            Core.KeyRange.FromWire(bytes prefix, bytes (prefix + "~"))

        let busy () =
            match random.Next 100 with
            | draw when draw < 12 -> table.Write()
            | 12 -> writeMany ()
            | _ -> ()

        table.AfterRead <- busy
        let clients = ResizeArray<Client>()

        for step in 1..300 do
            match random.Next 100 with
            | _ when step = 150 -> writeMany ()
            | draw when draw < 40 ->
                for _ in 0 .. random.Next 4 do
                    table.Write()
            | draw when draw < 50 && clients.Count < 12 ->
                let start = max 1L (random.NextInt64(table.Revision + 4L))
                let keys = if seed % 50 = 0 && random.Next 2 = 0 then partOfMany () else Seen.randomRange random
                let ignored = enum<WatchEventKinds>(pick [ 0; 0; 0; 0; 1; 2; 3 ])
                clients.Add(Client(table, watches, keys, start, random.Next 2 = 0, Nullable(), (fun () -> random.Next 5 > 0), ignored))
            | draw when draw < 60 -> turns.Step() |> ignore
            | draw when draw < 65 && clients.Count > 0 -> clients[random.Next clients.Count].ToggleBarrier()
            | draw when draw < 90 && clients.Count > 0 ->
                let client = clients[random.Next clients.Count]
                if client.IsReady then client.Read()
            | draw when draw < 94 && clients.Count > 0 -> clients[random.Next clients.Count].Reconnect()
            | draw when draw < 98 && clients.Count > 0 -> clients[random.Next clients.Count].RequestProgress()
            | 98 -> writeMany ()
            | 99 -> if table.Revision > 0L then table.Compact()
            | _ -> ()

        table.AfterRead <- ignore
        let replacing = withPrevious table
        let mutable kept, lost = 0, 0

        let readAll (client: Client) =
            while client.IsReady || turns.Step() do
                if client.IsReady then client.Read()

        for client in clients do
            readAll client
            Expect.isFalse client.IsBeforeBarrier $"seed {seed}: a progress request is not answered"
            client.EndBarrier()
            client.RequestProgress()
            readAll client

        for client in clients do
            match client.Ended with
            | Some(:? WatchEndReason.Compacted as compacted) ->
                Expect.isLessThan client.Next compacted.OldestRevision $"seed {seed}: only what is not kept is refused"
            | Some other -> failtest $"seed {seed}: {other}"
            | None -> Expect.equal client.Next (max client.Start (table.Revision + 1L)) $"seed {seed}: all was sent"

            let expected =
                [ for event, previous in replacing do
                      if event.Revision >= client.Start && event.Revision < client.Next && client.Matches event then event, previous ]

            let complete = client.Received |> List.filter (fun (event, _) -> event.Revision < client.Next)
            Expect.sequenceEqual (List.map fst complete) (List.map fst expected) $"seed {seed}: from {client.Start} to {client.Next}"

            for (event, previous), (_, before) in List.zip expected complete do
                let reported = before |> reportedPrevious
                let due = if client.WithPrevious then previous else None

                match due with
                | Some previous when previous.Revision < before.Oldest && reported = Some(revisionOnly previous) -> lost <- lost + 1
                | _ ->
                    Expect.equal reported due $"seed {seed}: what was there before {event}"
                    if due.IsSome then kept <- kept + 1

        do! watches.DisposeAsync()

        return
            { Watches = clients.Count
              Events = clients |> Seq.sumBy _.Received.Length
              TooLate = clients |> Seq.filter _.Ended.IsSome |> Seq.length
              Kept = kept
              Lost = lost
              Large = large.Value }
    }

let tests =
    testList
        "watches"
        [ taskCase "deliver every change of their keys once and in order" (fun () ->
              task {
                  let count = Scale.pick 50 5_000
                  printfn $"{count} runs of watches from seed {Seed.current}"
                  let mutable all = { Watches = 0; Events = 0; TooLate = 0; Kept = 0; Lost = 0; Large = 0 }

                  for seed in Seed.current .. Seed.current + count - 1 do
                      let! stats = run seed
                      all <- sum all stats

                  printfn
                      $"{count} runs: {all.Watches} watches, {all.Events} events, {all.TooLate} watches that came too late; {all.Kept} previous values, and {all.Lost} that were not kept; {all.Large} large revisions"

                  Expect.isGreaterThan all.Events count "events"
                  Expect.isGreaterThan all.TooLate 0 "some came too late"
                  Expect.isGreaterThan all.Kept count "previous values"
                  Expect.isGreaterThan all.Lost 0 "some were not kept"
                  Expect.isGreaterThan all.Large 0 "revisions that the watches do not share"
              })
          |> Tier.medium

          CatchUpTests.tests
          WatchHistoryTests.tests ]
