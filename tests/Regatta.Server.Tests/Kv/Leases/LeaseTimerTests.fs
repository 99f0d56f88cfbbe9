/// The timers of a table's leader, on a real state machine and a fake clock.
module Regatta.Server.Tests.LeaseTimerTests

open System
open Expecto
open Microsoft.Extensions.Time.Testing
open Regatta.Core
open Regatta.Core.Apply
open Regatta.Core.Codecs
open Regatta.RaftLog
open Regatta.Server.Kv.Leases
open Regatta.Tables
open Regatta.Testing.Tables

type private Table() =
    let store = MemoryTableStore(Incarnation(Guid.Empty, 1L))
    let reader = store :> ITableReader
    let machine = TableStateMachine(store, Guid.Empty)
    let time = FakeTimeProvider()
    let mutable term = 1L
    let startTimers () = LeaseTimers(reader, term, reader.LastApplied.GetLeaseScope(), time)
    let mutable timers = startTimers ()

    member _.Timers = timers
    member _.Time = time
    member _.Store = store
    member _.Applied = reader.LastApplied

    member _.Apply(commands: TableCommand seq) =
        let writer = EntryWriter()
        Seq.iter writer.Append commands
        machine.Apply(ReadOnlySpan [| CommittedEntry(reader.LastApplied.Index + 1L, term, writer.ToPayload(), null) |])
        timers.Sync()

    member table.Grant(id: int64, ttl: int64) = table.Apply [ GrantLeaseCommand(id, ttl) ]

    member _.Elect() =
        term <- term + 1L
        timers <- startTimers ()
        timers.Sync()

    member table.Checkpoint(checkpoint: CheckpointLeasesCommand | null) =
        match checkpoint with
        | null -> ()
        | checkpoint ->
            table.Apply [ checkpoint ]
            timers.Complete(checkpoint, ProposalOutcome.Applied(AcceptedResult 0L))

    /// Lets seconds pass, with the checkpoints that are due.
    member table.Wait(seconds: int) =
        for _ in 1..seconds do
            time.Advance(TimeSpan.FromSeconds 1.)
            table.Checkpoint(timers.TakeClearingCheckpoint())
            table.Checkpoint(timers.TakeDueCheckpoint())

    member _.SecondsLeft(id: int64) = int (timers.GetRemaining([| id |], false)[0]).TotalSeconds
    member _.Expired() = [ for lease in timers.TakeExpired 100 -> lease.Id ]

/// The leases read and the bytes allocated for a grant, a renewal, a question, an expiry pass and a revocation.
let private workAmong (count: int64) =
    let table = Table()
    table.Apply [ for id in 1L .. count -> GrantLeaseCommand(id, 3600L) ]
    table.Wait 10
    let readBefore = table.Store.LeasesRead
    table.Grant(count + 1L, 5L)
    let before = GC.GetAllocatedBytesForCurrentThread()
    table.Timers.BeginRenewal([| count + 1L |]).Dispose()
    table.SecondsLeft 1L |> ignore
    table.Time.Advance(TimeSpan.FromSeconds 61.)
    let clock = nonNull (table.Timers.TakeDueCheckpoint())
    let expired = table.Expired()
    let bytes = GC.GetAllocatedBytesForCurrentThread() - before
    Expect.equal (expired, clock.Deadlines.Length) ([ count + 1L ], 0) "what has expired, and the deadlines beside the clock"
    table.Apply [ RevokeLeaseCommand(count + 1L, 0L, 0L) ]
    table.Store.LeasesRead - readBefore, bytes

let tests =
    testList
        "lease timers"
        [ testCase "a call among 10,000 leases reads and allocates about as much as among 100" (fun () ->
              workAmong 1L |> ignore
              let (fewRead, fewBytes), (manyRead, manyBytes) = workAmong 100L, workAmong 10_000L
              Expect.equal (fewRead, manyRead) (1L, 1L) "leases read"
              Expect.isLessThan manyBytes (2L * fewBytes) "bytes")

          testCase "a new leader continues from the checkpoint, and leaves ten seconds to reconnect" (fun () ->
              let table = Table()
              table.Grant(1L, 100L)
              table.Wait 60
              table.Elect()
              Expect.isTrue (List.contains (table.SecondsLeft 1L) [ 40..43 ]) $"{table.SecondsLeft 1L} s are left"
              table.Wait 38
              table.Elect()
              table.Wait 10
              Expect.isEmpty (table.Expired()) "while the holder can reconnect"
              table.Wait 1
              Expect.equal (table.Expired()) [ 1L ] "afterwards")

          testCase "half of each short term counts for a long lease, and a long term soon writes only once a minute" (fun () ->
              let table = Table()
              table.Grant(1L, 3600L)

              for _ in 1..10 do
                  table.Wait 15
                  table.Elect()

              Expect.isTrue (List.contains (table.SecondsLeft 1L) [ 3450..3525 ]) $"{table.SecondsLeft 1L} s are left"
              let before = table.Applied.Index
              table.Wait 600
              Expect.isLessThanOrEqual (table.Applied.Index - before) 16L "checkpoints in ten minutes")

          testCase "a renewal waits until a deadline is cleared, also one whose checkpoint has an unknown outcome" (fun () ->
              let table = Table()
              table.Grant(1L, 100L)
              table.Time.Advance(TimeSpan.FromSeconds 50.)
              let inFlight = nonNull (table.Timers.TakeDueCheckpoint())
              table.Timers.Renew [| 1L |]
              Expect.isTrue (table.Timers.MustClearDeadline [| 1L |]) "while the checkpoint is in flight"
              table.Apply [ inFlight ]
              table.Timers.Complete(inFlight, ProposalOutcome.Failed(GroupFailure.Unknown, "cancelled"))
              Expect.isTrue (table.Timers.MustClearDeadline [| 1L |]) "after its unknown outcome"
              table.Checkpoint(table.Timers.TakeClearingCheckpoint())
              Expect.isFalse (table.Timers.MustClearDeadline [| 1L |]) "after the deadline was cleared"
              table.Elect()
              Expect.equal (table.SecondsLeft 1L) 100 "at the next leader")

          testCase "a holder that renews at half of its TTL causes no write" (fun () ->
              let table = Table()
              table.Grant(1L, 60L)

              for _ in 1..10 do
                  table.Timers.Renew [| 1L |]
                  table.Wait 30

              Expect.equal table.Applied.Index 1L "log entries")

          testCase "a lease does not expire while its renewal waits, or while holders cannot renew" (fun () ->
              let table = Table()
              table.Grant(1L, 2L)
              table.Grant(2L, 2L)
              let renewal = table.Timers.BeginRenewal [| 1L |]
              table.Wait 20
              Expect.equal (table.Expired()) [ 2L ] "during the renewal"
              renewal.Dispose()
              table.Timers.Suspend()
              table.Wait 20
              table.Timers.Resume()
              Expect.isEmpty (table.Expired()) "after the outage"
              table.Wait 3
              Expect.equal (table.Expired()) [ 1L ] "one TTL later")

          testCase "a successor site takes over the time of a lease unless it was renewed or granted since" (fun () ->
              let table = Table()
              table.Apply [ for id in 1L .. 3L -> GrantLeaseCommand(id, 100L) ]
              let before = table.Applied
              table.Apply [ RevokeLeaseCommand(2L, 0L, 0L); GrantLeaseCommand(2L, 100L) ]
              table.Elect()
              let inheritance = LeaseInheritance(before, table.Applied)
              table.Timers.Renew [| 3L |]
              table.Grant(4L, 100L)
              table.Timers.Inherit(inheritance, [ 1L .. 4L ], List.replicate 4 30_000L)
              Expect.equal (List.map table.SecondsLeft [ 1L .. 4L ]) [ 30; 100; 100; 100 ] "seconds left") ]
