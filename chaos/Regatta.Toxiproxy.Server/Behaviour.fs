/// The behaviour of each toxic at its stage. Each function runs until the stream has ended or the stage is interrupted, and only loses
/// bytes that its toxic must lose.
module internal Regatta.Toxiproxy.Server.Behaviour

open System
open System.Threading.Tasks

/// Passes each chunk to `handle`, which returns whether to continue.
let private forEachAsync (stage: Stage) (handle: Chunk -> Task<bool>) =
    task {
        let mutable running = true

        while running do
            match! stage.TakeAsync() with
            | StageInput.Chunk chunk ->
                let! more = handle chunk
                running <- more
            | StageInput.End ->
                stage.Close()
                running <- false
            | StageInput.Interrupted -> running <- false
    }

let private noop (stage: Stage) =
    forEachAsync stage (fun chunk ->
        task {
            do! stage.ForwardAsync chunk
            return true
        })

let private latency (stage: Stage) milliseconds jitter =
    // Limited so that sums do not overflow.
    let milliseconds = min milliseconds (Int64.MaxValue / 4L)
    let jitter = min jitter (Int64.MaxValue / 4L)

    forEachAsync stage (fun chunk ->
        task {
            let shift = if jitter > 0L then stage.Random.NextInt64(-jitter, jitter) else 0L
            // The delay starts at the chunk's arrival, so time in the queue is not added.
            let due = chunk.ArrivedAt + Clock.ofMilliseconds (milliseconds + shift)
            let! completed = stage.WaitAsync due
            if completed then chunk.ArrivedAt <- due
            do! stage.ForwardAsync chunk
            return completed
        })

/// Sends one chunk with `rate` bytes per ms, in pieces of 100 ms each. `credit` is the credit from earlier waits that took too long.
/// Returns the new credit; None if interrupted, after the rest was sent.
let private paceAsync (stage: Stage) (rate: int64) (credit: int64) (chunk: Chunk) =
    task {
        let piece = rate * 100L
        let mutable completed = true

        while completed && int64 chunk.Length > piece do
            let! waited = stage.WaitAsync(Clock.now () + Clock.ofMilliseconds 100L)
            completed <- waited
            if completed then do! stage.ForwardAsync(chunk.SplitOff(int piece))

        let due = Clock.now () + Clock.ofMicroseconds (int64 chunk.Length * 1_000L / rate) - credit

        if completed then
            let! waited = stage.WaitAsync due
            completed <- waited

        let overshoot = Clock.now () - due
        do! stage.ForwardAsync chunk
        return if completed then Some overshoot else None
    }

let private bandwidth (stage: Stage) (rate: int64) =
    task {
        let mutable running = true
        let mutable credit = 0L
        // Higher rates are no limit, and would overflow.
        let rate = min rate (int64 Int32.MaxValue / 100L)

        while running do
            match! stage.TakeAsync() with
            | StageInput.Chunk chunk when rate = 0L ->
                let! _ = stage.WaitAsync Clock.never
                do! stage.ForwardAsync chunk
                running <- false
            | StageInput.Chunk chunk ->
                match! paceAsync stage rate credit chunk with
                | Some overshoot -> credit <- overshoot
                | None -> running <- false
            | StageInput.End ->
                stage.Close()
                running <- false
            | StageInput.Interrupted -> running <- false
    }

let private slowClose (stage: Stage) delay =
    task {
        let mutable running = true

        while running do
            match! stage.TakeAsync() with
            | StageInput.Chunk chunk -> do! stage.ForwardAsync chunk
            | StageInput.End ->
                let! completed = stage.WaitAsync(Clock.now () + Clock.ofMilliseconds delay)
                if completed then stage.Close()
                running <- false
            | StageInput.Interrupted -> running <- false
    }

/// Each dropped chunk restarts the timeout, as in the original.
let private timeout (stage: Stage) milliseconds =
    task {
        let mutable running = true

        while running do
            let due = if milliseconds > 0L then Clock.now () + Clock.ofMilliseconds milliseconds else Clock.never
            let! ready = stage.WaitForInputAsync due

            if not ready then
                stage.Close()
                running <- false
            else
                match! stage.TakeAsync() with
                | StageInput.Chunk chunk -> chunk.Release()
                | StageInput.End ->
                    stage.Close()
                    running <- false
                | StageInput.Interrupted -> running <- false
    }

/// Any data or the end of the stream starts the timeout, and nothing stops it.
let private resetPeer (stage: Stage) milliseconds =
    task {
        let resetAsync () =
            task {
                let! completed = stage.WaitUninterruptedAsync(Clock.now () + Clock.ofMilliseconds milliseconds)
                if completed then stage.Reset()
            }

        match! stage.TakeAsync() with
        | StageInput.Chunk chunk ->
            chunk.Release()
            do! resetAsync ()
        | StageInput.End -> do! resetAsync ()
        | StageInput.Interrupted -> ()
    }

/// Delays below the timer's resolution of 1 ms are added up.
let private slicer (stage: Stage) average variation (delay: int64) =
    task {
        let mutable running = true
        let mutable owed = 0L
        let pause = Clock.ofMicroseconds delay
        let resolution = Clock.ofMilliseconds 1L

        while running do
            match! stage.TakeAsync() with
            | StageInput.Chunk chunk ->
                let mutable pieces = Slicing.lengths stage.Random average variation chunk.Length

                while running && not pieces.IsEmpty do
                    do! stage.ForwardAsync(chunk.SplitOff pieces.Head)
                    pieces <- pieces.Tail
                    owed <- owed + pause
                    let due = if owed >= resolution then Clock.now () + owed else 0L
                    let! completed = stage.WaitAsync due
                    if owed >= resolution then owed <- 0L
                    running <- completed

                if chunk.Length > 0 then do! stage.ForwardAsync chunk else chunk.Release()
            | StageInput.End ->
                stage.Close()
                running <- false
            | StageInput.Interrupted -> running <- false
    }

let private limitData (stage: Stage) (bytes: int64) =
    forEachAsync stage (fun chunk ->
        task {
            let remaining = max 0L (bytes - stage.PassedBytes)
            let length = int (min remaining (int64 chunk.Length))
            let part = chunk.SplitOff length
            chunk.Release()
            if length > 0 then do! stage.ForwardAsync part else part.Release()
            stage.PassedBytes <- stage.PassedBytes + int64 length
            let more = stage.PassedBytes < bytes
            if not more then stage.Close()
            return more
        })

let private runToxic (stage: Stage) kind =
    match kind with
    | Kind.Latency(latency', jitter) -> latency stage latency' jitter
    | Kind.Bandwidth rate -> bandwidth stage rate
    | Kind.SlowClose delay -> slowClose stage delay
    | Kind.Timeout timeout' -> timeout stage timeout'
    | Kind.ResetPeer timeout -> resetPeer stage timeout
    | Kind.Slicer(average, variation, delay) -> slicer stage average variation delay
    | Kind.LimitData bytes -> limitData stage bytes
    | Kind.Noop -> noop stage

let private drain (stage: Stage) =
    task {
        let mutable draining = true

        while draining do
            match stage.TakeOrUnlink() with
            | ValueSome chunk -> do! stage.ForwardAsync chunk
            | ValueNone -> draining <- false
    }

/// Runs a stage until it has nothing left to do.
let runAsync (stage: Stage) =
    task {
        let mutable working = true

        while working do
            match stage.Begin() with
            | StageAction.Act kind -> do! runToxic stage kind
            | StageAction.Leave -> do! drain stage
            | StageAction.Nothing -> working <- false
    }
