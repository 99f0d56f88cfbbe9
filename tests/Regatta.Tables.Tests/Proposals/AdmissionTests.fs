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

let private fromClient (size: int) =
    PutCommand(ReadOnlyMemory [| 1uy |], ReadOnlyMemory(Array.zeroCreate size), false, Origin = CommandOrigin("client", 0L))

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

              let order =
                  [ while not node.Log.IsEmpty do
                        yield! node.Log.Head.Batch.Proposals.ToArray() |> Array.map _.Command
                        node.Apply slowDisk |> ignore ]

              let positions =
                  [ for command in [ last; barrier; small ] -> order |> List.findIndex (fun c -> obj.ReferenceEquals(c, command)) ]

              Expect.equal positions [ order.Length - 3 .. order.Length - 1 ] "their places in the log")

          testCase "a flood that fills a table's queue does not get small writes refused" (fun () ->
              let node = Node(GroupOptions(MaxPendingBytes = 4L * EntryWriter.Measure(fromClient large)))
              node.Flood([ 0 ], 4)

              let isRefused (outcome: Task<ProposalOutcome>) = outcome.IsCompleted && outcome.Result.Failure = GroupFailure.Overloaded

              Expect.isTrue (isRefused (node.Propose(0, fromClient large))) "a large write"
              Expect.isFalse (isRefused (node.Propose(0, fromClient 10))) "a small write") ]
