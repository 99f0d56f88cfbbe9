namespace Regatta.Chaos

open System
open System.Collections.Generic

/// Spreads the steps of a variant evenly over the time with load. Not thread-safe.
type StepSchedule(recorder: Recorder, steps: Nemesis list, length: TimeSpan) =
    let pending = Queue<Nemesis> steps
    let interval = length / float (pending.Count + 1)
    let mutable dueAt = interval

    /// The last step is followed by an interval of load, too.
    member _.HasSteps() = pending.Count > 0 || recorder.LoadTime.Elapsed < dueAt

    member _.TakeDueStep() =
        if pending.Count > 0 && recorder.LoadTime.Elapsed >= dueAt then
            dueAt <- recorder.LoadTime.Elapsed + interval
            Some(pending.Dequeue())
        else
            None
