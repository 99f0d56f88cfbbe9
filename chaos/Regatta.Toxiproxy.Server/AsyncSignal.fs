namespace Regatta.Toxiproxy.Server

open System.Threading

/// Wakes one task that waits for a change. The waker changes the state first, and the waiter checks the state before each wait, so no
/// wake-up is lost, and an additional one does no harm.
[<Sealed>]
type internal AsyncSignal() =
    let signal = new SemaphoreSlim(0, 1)

    /// Not thread-safe: callers hold the lock of the changed state.
    member _.Set() = if signal.CurrentCount = 0 then signal.Release() |> ignore

    /// Waits at most this many ms; -1: no timeout.
    member _.WaitAsync(milliseconds: int) = signal.WaitAsync milliseconds
