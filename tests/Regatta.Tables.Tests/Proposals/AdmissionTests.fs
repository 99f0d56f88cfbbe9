/// G14: how tables and clients share a node's Raft log.
module Regatta.Tables.Tests.AdmissionTests

open System
open System.Collections.Generic
open System.Threading
open System.Threading.Tasks
open Expecto
open Microsoft.Extensions.Time.Testing
open Regatta.Core
open Regatta.Core.Codecs
open Regatta.RaftLog
open Regatta.RaftLog.Engines
open Regatta.Tables
open Regatta.Tables.Proposals

let private large = 500_000

[<NoComparison; NoEquality>]
type private Entry = { Table: int; Bytes: int; Batch: ProposalBatch }

let private fromServer (size: int) = PutCommand(ReadOnlyMemory [| 1uy |], ReadOnlyMemory(Array.zeroCreate size), false)

let private from (origin: CommandOrigin) (size: int) =
    PutCommand(ReadOnlyMemory [| 1uy |], ReadOnlyMemory(Array.zeroCreate size), false, Origin = origin)

let private fromClient = from (CommandOrigin("client", 0L))
let private fromOther = from (CommandOrigin("other", 0L))

/// The tables of a node on one thread. They share a log that applies its entries in order, when the test says so.
type private Node(options: GroupOptions) =
    let time = FakeTimeProvider()
    let admission = LogAdmission time
    let runs = Queue<IThreadPoolWorkItem>()
    let log = Queue<Entry>()
    let batchers = Dictionary<int, ProposalBatcher>()

    let create table =
        let propose (payload: ReadOnlyMemory<byte>) (batch: ProposalBatch) =
            log.Enqueue { Table = table; Bytes = payload.Length; Batch = batch }
            batch.AllowNextEntry()
            batch.Completion

        ProposalBatcher(
            options,
            time,
            admission,
            (fun () -> 0L),
            (fun payload batch -> propose payload batch),
            (fun _ -> Nullable()),
            ignore,
            (fun run -> runs.Enqueue run)
        )

    new() = Node(GroupOptions())

    /// How long the log stayed empty after the last entry, although writes were waiting.
    member val IdleTime = TimeSpan.Zero with get, set

    member _.Log = List.ofSeq log
    member _.HasEntries = log.Count > 0
    member _.Oldest = log.Peek()
    member _.Batcher(table: int) = batchers[table]

    member _.Advance(delay: TimeSpan) =
        time.Advance delay

        while runs.Count > 0 do
            runs.Dequeue().Execute()

    member node.Propose(table: int, command: TableCommand) =
        if not (batchers.ContainsKey table) then batchers[table] <- create table
        let outcome = batchers[table].ProposeAsync(command, CancellationToken.None).AsTask()
        node.Advance TimeSpan.Zero
        outcome

    /// Applies the oldest entry, after the time that the disk needs for it.
    member node.Apply(bytesPerSecond: float) =
        let entry = log.Dequeue()
        time.Advance(TimeSpan.FromSeconds(0.001 + float entry.Bytes / bytesPerSecond))
        entry.Batch.OnCommitted()
        entry.Batch.OnApplied()
        node.Advance TimeSpan.Zero
        node.IdleTime <- TimeSpan.Zero

        while log.Count = 0
              && batchers.Values |> Seq.exists (fun batcher -> batcher.PendingCount > 0)
              && node.IdleTime.TotalSeconds < 0.5 do
            node.IdleTime <- node.IdleTime + TimeSpan.FromMilliseconds 1.
            node.Advance(TimeSpan.FromMilliseconds 1.)

        entry

    member node.Flood(tables: int list, writes: int) =
        for number in 0 .. writes - 1 do
            node.Propose(tables[number % tables.Length], fromClient large) |> ignore

let private slowDisk, fastDisk = 1e7, 1e9

let private logBytes (node: Node) = node.Log |> List.sumBy _.Bytes

/// A node whose window has adapted to the disk, with a small writer in table 0 and a flood that still waits.
let private flooded (tables: int list) (disk: float) =
    let node = Node()
    node.Propose(0, fromClient 10) |> ignore
    node.Apply disk |> ignore
    node.Flood(tables, 64)

    for _ in 1..8 do
        node.Apply disk |> ignore

    node

let private holds (command: TableCommand) (entry: Entry) =
    entry.Batch.Proposals.ToArray() |> Array.exists (fun proposal -> obj.ReferenceEquals(proposal.Command, command))

/// Applies all entries, and returns their commands.
let private drain (node: Node) =
    [ while node.HasEntries do
          yield! node.Oldest.Batch.Proposals.ToArray() |> Array.map _.Command
          node.Apply slowDisk |> ignore ]

let private positionOf (command: TableCommand) (order: TableCommand list) =
    order |> List.findIndex (fun other -> obj.ReferenceEquals(other, command))

/// Floods table 0 with 4 MB. Returns how many of the writes that still wait then enter the log before the command.
let private overtakenBy (flood: TableCommand) (node: Node) (command: TableCommand) =
    for _ in 1L .. 4_000_000L / EntryWriter.Measure flood do
        node.Propose(0, flood) |> ignore

    let inLog = node.Log |> List.sumBy _.Batch.Proposals.Length
    Expect.isGreaterThan (node.Batcher(0).QueueLength) 4 "writes that wait"
    node.Propose(0, command) |> ignore
    positionOf command (drain node) - inLog

let private isRefused (outcome: Task<ProposalOutcome>) = outcome.IsCompleted && outcome.Result.Failure = GroupFailure.Overloaded

let tests =
    testList
        "log admission"
        [ for name, tables in [ "another table", [ 1 ]; "16 other tables", [ 1..16 ]; "its own table", [ 0 ] ] do
              testCase $"on a slow disk, a small write follows one large write of a flood of {name}" (fun () ->
                  let node = flooded tables slowDisk
                  let small = fromClient 10
                  node.Propose(0, small) |> ignore
                  Expect.isTrue (holds small (List.last node.Log)) "it is in the log at once"
                  Expect.equal (logBytes node / large) 1 "large writes before it")

          taskCase "a backlog of large writes is refused after three seconds, apart from each client's last one" (fun () ->
              task {
                  let node = flooded [ 1 ] slowDisk
                  let writes = [ fromClient large; fromClient large; fromClient large; fromOther large ]
                  let outcomes = [ for write in writes -> node.Propose(1, write) ]
                  node.Advance(TimeSpan.FromSeconds 3.1)
                  let logged = drain node
                  let isLogged (write: PutCommand) = logged |> List.exists (fun command -> obj.ReferenceEquals(command, write))
                  Expect.equal (List.map isLogged writes) [ false; false; true; true ] "the writes in the log"
                  let! refusal = outcomes.Head
                  Expect.equal refusal.Failure GroupFailure.Overloaded "the outcome of the first"
              })

          testCase "a backlog of large writes that the disk takes within three seconds is not refused" (fun () ->
              let node = Node()
              node.Flood([ 1 ], 32)
              Expect.hasLength (drain node) 32 "the writes in the log")

          for size in [ 4_000; 60_000 ] do
              testCase $"a flood of writes of {size} bytes waits before the log, and another table's write does not" (fun () ->
                  let node = Node()
                  let flood, small = fromClient size, fromClient 10

                  for _ in 1 .. 12_000_000 / size do
                      node.Propose(1, flood) |> ignore

                  Expect.isLessThan (logBytes node) 1_200_000 "bytes in the log at first"

                  while node.Batcher(1).QueueLength * size > 4_000_000 do
                      node.Apply slowDisk |> ignore

                  Expect.isLessThan (logBytes node) 600_000 "bytes in the log once the window has adapted"
                  node.Propose(0, small) |> ignore
                  Expect.isTrue (holds small (List.last node.Log)) "the other write is in the log at once")

          for floodSize, size in [ 4_000, 4_000; 60_000, 10; 60_000, 60_000; large, large ] do
              testCase $"a client's write of {size} bytes follows at most one waiting write of a flood of {floodSize}" (fun () ->
                  Expect.isLessThanOrEqual (overtakenBy (fromClient floodSize) (Node()) (fromOther size)) 1 "writes before it")

          testCase "a large write waits for one window of a flood of small ones, not for all of it" (fun () ->
              Expect.isLessThan (overtakenBy (fromClient 4_000) (Node()) (fromOther large)) 35 "of 1,000 writes, those before it")

          testCase "clients without a name take turns by their address" (fun () ->
              let fromAddress address = from (CommandOrigin("", 0L, Sender = address)) large
              Expect.equal (overtakenBy (fromAddress "10.0.0.1") (Node()) (fromAddress "10.0.0.2")) 1 "writes before it")

          testCase "a client's grant of a lease takes its turn like a write" (fun () ->
              let grant = GrantLeaseCommand(1L, 60L, Origin = CommandOrigin("other", 0L))
              Expect.isLessThanOrEqual (overtakenBy (fromClient large) (Node()) grant) 1 "writes before it")

          testCase "a client that fills a table's queue does not get another client's writes refused" (fun () ->
              let node = Node(GroupOptions(MaxPendingWrites = 640))
              let refusals command = [ for _ in 1..700 -> node.Propose(0, command) ] |> List.filter isRefused |> List.length
              Expect.equal (refusals (fromClient 4_000)) 60 "the flood's writes beyond the limit"
              Expect.equal (refusals (fromOther 4_000)) 690 "the other client's writes beyond its part of the reserve")

          testCase "an entry that is larger than its grant takes that much of the window" (fun () ->
              let admission, first, second = LogAdmission(FakeTimeProvider()), LogShare(fun _ -> true), LogShare(fun _ -> true)
              admission.Settle(first, nonNull (admission.Acquire(first, 200_000L, 200_000L)), 2_000_000L)
              Expect.isNull (admission.Acquire(second, 200_000L, 200_000L)) "another table's grant")

          testCase "all writes of a flood are applied" (fun () ->
              let node = Node()
              node.Flood([ 1..3 ], 30)
              let mutable writes = 0

              while not node.Log.IsEmpty do
                  writes <- writes + (node.Apply slowDisk).Bytes / large

              Expect.equal writes 30 "applied writes")

          testCase "a flood leaves the log idle only after a write that was slow for other writers" (fun () ->
              let alone = Node()
              alone.Flood([ 1 ], 20)

              for _ in 1..8 do
                  alone.Apply slowDisk |> ignore

              Expect.equal alone.IdleTime TimeSpan.Zero "without other writers"
              Expect.equal (flooded [ 1 ] fastDisk).IdleTime TimeSpan.Zero "on a fast disk"
              let idle = (flooded [ 1 ] slowDisk).IdleTime.TotalMilliseconds
              Expect.isTrue (idle > 0. && idle < 50.) $"{idle} ms after a write of 50 ms")

          testCase "on a fast disk, the window grows to many large writes" (fun () ->
              Expect.isGreaterThan (logBytes (flooded [ 1..16 ] fastDisk) / large) 4 "large writes in the log")

          testCase "a table that was idle gets its large write in before 16 flooded tables have had their turns" (fun () ->
              let node = flooded [ 1..16 ] slowDisk

              for _ in 1..10 do
                  node.Apply slowDisk |> ignore

              node.Propose(0, fromClient 100_000) |> ignore
              Expect.contains [ for _ in 1..15 -> (node.Apply slowDisk).Table ] 0 "tables of the next entries")

          testCase "two flooded tables get equal bytes, whatever the size of their writes" (fun () ->
              let node = flooded [ 1 ] slowDisk

              for _ in 1..200 do
                  node.Propose(2, fromClient 100_000) |> ignore

              let bytes = [ for _ in 1..45 -> node.Apply slowDisk ] |> List.groupBy _.Table |> List.map (snd >> List.sumBy _.Bytes)
              Expect.hasLength bytes 2 "tables"
              Expect.isLessThan (abs (bytes[0] - bytes[1])) (3 * large) "difference")

          testCase "a table that applies nothing blocks the large writes of others only for a second" (fun () ->
              let node = Node()
              node.Propose(1, fromClient 2_000_000) |> ignore
              node.Propose(2, fromClient large) |> ignore
              Expect.equal (node.Log |> List.map _.Table) [ 1 ] "at first"
              node.Advance(TimeSpan.FromSeconds 1.)
              Expect.equal (node.Log |> List.map _.Table) [ 1; 2 ] "later")

          testCase "a table that is paused while it waits passes its turn on, and asks again when it resumes" (fun () ->
              let node = Node()

              for table in 1..3 do
                  node.Propose(table, fromClient 2_000_000) |> ignore

              node.Batcher(2).Pause()
              Expect.equal [ for _ in 1..2 -> (node.Apply fastDisk).Table ] [ 1; 3 ] "while it is paused"
              node.Batcher(2).Resume()
              node.Advance TimeSpan.Zero
              Expect.equal (node.Log |> List.map _.Table) [ 2 ] "afterwards")

          testCase "a checkpoint of leases enters the log at once, although the table's queue is full" (fun () ->
              let node = Node(GroupOptions(MaxPendingWrites = 4))
              let writes = [ for _ in 1..5 -> node.Propose(0, fromClient 2_000_000) ]
              Expect.isTrue (List.last writes).IsCompleted "a client's write is refused"
              let checkpoint = CheckpointLeasesCommand(1L, LeaseClock(), Collections.Immutable.ImmutableArray.Empty)
              node.Propose(0, checkpoint) |> ignore
              Expect.equal (node.Log |> List.map (fun entry -> entry.Bytes < 100)) [ false; true ] "which entries are the checkpoint")

          testCase "the server's own commands neither overtake a client's writes nor are overtaken" (fun () ->
              let node = flooded [ 0 ] slowDisk
              let last, barrier, small = fromClient large, fromServer 10, fromClient 10

              for command in [ last; barrier; small ] do
                  node.Propose(0, command) |> ignore

              let order = drain node
              let positions = [ for command in [ last; barrier; small ] -> positionOf command order ]
              Expect.equal positions [ order.Length - 3 .. order.Length - 1 ] "their places in the log")

          testCase "a flood that fills a table's queue does not get small writes refused" (fun () ->
              let node = Node(GroupOptions(MaxPendingBytes = 4L * EntryWriter.Measure(fromClient large)))
              node.Flood([ 0 ], 4)
              Expect.isTrue (isRefused (node.Propose(0, fromClient large))) "a large write"
              Expect.isFalse (isRefused (node.Propose(0, fromClient 10))) "a small write") ]
