/// What keeps a quiet node light: docs/design/architecture.md#the-runtime and #threads-timers-and-memory.
module Regatta.Node.Tests.QuietNodeTests

open System
open System.Threading
open System.Threading.Tasks
open Expecto
open Microsoft.Extensions.Time.Testing
open Regatta.Node.Options
open Regatta.Platform
open Regatta.Server.Calls

let private aligned (pause: int64) now = int64 (TimerAlignment.Align(TimeSpan.FromMilliseconds pause, now).TotalMilliseconds)

let private clock = BootClock.Instance
let private never = Timeout.InfiniteTimeSpan
let private ms (count: int) = TimeSpan.FromMilliseconds(float count)

let private timers =
    Nodes.test "timers fire once and never early, unless they were stopped, moved or disposed" (fun () ->
        task {
            let stray = ref 0
            let count = TimerCallback(fun _ -> Interlocked.Increment &stray.contents |> ignore)
            // A whole turn of the wheel later, in a slot that this test passes.
            use _far = clock.CreateTimer(count, null, ms (10 * 51_200 + 400), never)
            use stopped = clock.CreateTimer(count, null, ms 2000, ms 1)
            stopped.Change(never, never) |> ignore
            let disposed = clock.CreateTimer(count, null, ms 2000, never)
            disposed.Dispose()
            Expect.isFalse (disposed.Change(ms 0, never)) "a disposed timer"

            let fires (delay: int) =
                task {
                    let startedAt, fired = clock.GetTimestamp(), TaskCompletionSource<TimeSpan>()
                    let onFired _ = if not (fired.TrySetResult(clock.GetElapsedTime startedAt)) then count.Invoke null
                    clock.CreateTimer(onFired, null, ms 100_000, never).Change(ms delay, never) |> ignore
                    let! elapsed = fired.Task
                    Expect.isGreaterThanOrEqual elapsed (ms delay) "the delay"
                }

            let all = Task.WhenAll [ for delay in 0..2200 -> fires delay ]
            use periodic = new PeriodicTimer(ms 70, clock)

            for _ in 1..10 do
                do! periodic.WaitForNextTickAsync().AsTask() :> Task

            do! all :> Task
            Expect.equal stray.Value 0 "other callbacks"
        })

let private deadlines =
    testCase "a call's deadline is reused with any clock, unless its timer may have fired" (fun () ->
        let time = FakeTimeProvider()
        let pool = CallDeadlinePool(ms 1000, time)
        // A call that cleans up has neither a deadline nor a caller.
        let call =
            Runtime.CompilerServices.RuntimeHelpers.GetUninitializedObject typeof<Regatta.Api.Transport.IncomingGrpcCall>
            |> unbox<Call>

        call.IsCleaningUp <- true

        let tokenAfter (duration: int) =
            use deadline = pool.Start call
            time.Advance(ms duration)
            Expect.equal deadline.Token.IsCancellationRequested (duration >= 1000) $"cancelled after {duration} ms"
            deadline.Token

        let first = tokenAfter 600
        Expect.equal (tokenAfter 999) first "after an early end"
        Expect.notEqual (tokenAfter 1000) first "after a late end"
        tokenAfter 0 |> ignore)

let private turns =
    testTask "large updates take turns, and a turn that is held up ends once, by itself" {
        let budget, time = Regatta.Api.RemoteSites.ReplicationFlowControl 1_000_000L, FakeTimeProvider()
        let take () = budget.AcquireDecodePermitAsync(time, CancellationToken.None)
        let! (first: IDisposable) = take ()
        let second = take ()
        Expect.isFalse second.IsCompleted "the second turn"
        time.Advance(TimeSpan.FromSeconds 5.)
        do! second :> Task
        first.Dispose()
        Expect.isFalse (take().IsCompleted) "the third turn"
    }

let tests =
    testList
        "quiet node"
        [ timers
          deadlines
          turns

          testCase "a pause ends at a shared tick, at most 12 ms late, and is never empty" (fun () ->
              for now in 0L .. 400L do
                  Expect.equal (aligned -1L now, aligned 0L now, aligned 1L now) (-1L, 0L, 1L) "no end, no pause, and the shortest"

                  for pause in [ 200L; 250L; 1000L; 60_000L ] do
                      let actual = aligned pause now
                      Expect.equal ((now + actual) % 200L) 0L $"the end of {pause} ms at {now}"
                      Expect.isTrue (actual > pause - 200L && actual <= pause + 12L) $"{actual} ms for {pause} at {now}")

          testCase "work that begins just after its tick keeps its period" (fun () -> Expect.equal (aligned 990L 5L) 995L "the pause")

          testCase "a small container limits the messages of other sites, but takes every usual request" (fun () ->
              let limit (heap: int64) = MemoryBudgets.ScaleToMemory(NodeOptions(), heap <<< 20).ReplicationMaxReceiveBytes >>> 20
              Expect.equal (List.map limit [ 16L; 144L; 384L; 768L ]) [ 8L; 8L; 29L; 64L ] "MiB")

          testCase "caches and write buffers shrink with a container below 1 GiB, and the block cache grows above it" (fun () ->
              let sizes (container: int64) =
                  let options = MemoryBudgets.ScaleToMemory(NodeOptions(), (container <<< 20) * 3L / 4L)
                  let storage, log = options.Storage, options.Log

                  [ storage.BlockCacheBytes; storage.WriteBufferBytes; log.BlockCacheBytes; log.WriteBufferBytes ]
                  |> List.map (fun n -> n >>> 20)

              Expect.equal (sizes 65_536L) [ 2048L; 64L; 8L; 16L ] "MiB on a large machine"
              Expect.equal (sizes 1024L) [ 32L; 64L; 8L; 16L ] "MiB in 1 GiB"
              Expect.equal (sizes 192L) [ 6L; 8L; 1L; 2L ] "MiB in 192 MiB"
              Expect.equal (sizes 8L) [ 1L; 1L; 1L; 1L ] "the least") ]
