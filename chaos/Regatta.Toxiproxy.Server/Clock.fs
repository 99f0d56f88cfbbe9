/// Times of the machine's monotonic clock, in its ticks.
module internal Regatta.Toxiproxy.Server.Clock

open System
open System.Diagnostics

/// The latest time.
let never = Int64.MaxValue

/// About thirty years: longer than any wait, and sums of ticks do not overflow.
let private maxDuration = 1_000_000_000_000L

let now () = Stopwatch.GetTimestamp()

/// Negative durations count as 0.
let ofMilliseconds (count: int64) = Math.Clamp(count, 0L, maxDuration) * (Stopwatch.Frequency / 1_000L)

let ofMicroseconds (count: int64) = Math.Clamp(count, 0L, maxDuration) * Stopwatch.Frequency / 1_000_000L

/// Milliseconds from now, rounded up so that a timer does not fire early; -1 means no timeout.
let millisecondsUntil due =
    if due = never then
        -1
    else
        let ticksPerMillisecond = Stopwatch.Frequency / 1_000L
        let ticks = max 0L (due - now ())
        int (min (int64 Int32.MaxValue) ((ticks + ticksPerMillisecond - 1L) / ticksPerMillisecond))
