namespace Regatta.Toxiproxy.Server

open System
open System.Collections.Generic
open System.Runtime.ExceptionServices
open System.Threading.Tasks

/// The shared state of a link's stages: two sockets, a lock, and whether it has ended. Thread-safe.
[<Sealed>]
type internal Flow(source: Peer, destination: Peer) =
    let signals = List<AsyncSignal>()
    let ended = TaskCompletionSource TaskCreationOptions.RunContinuationsAsynchronously
    let mutable isClosed = false

    /// The lock of all stages of the link, never held across a wait.
    member _.Gate = signals :> obj

    /// True after the destination was closed. Read it with the lock held, or where a late answer does no harm.
    member _.IsClosed = isClosed

    member _.Ended: Task = ended.Task

    /// With the gate held.
    member _.Add(signal: AsyncSignal) = signals.Add signal

    /// With the gate held.
    member _.Remove(signal: AsyncSignal) = signals.Remove signal |> ignore

    /// Closes the destination and ends all waits.
    member flow.Close() =
        let first =
            lock flow.Gate (fun () ->
                let first = not isClosed
                isClosed <- true

                for signal in signals do
                    signal.Set()

                first)

        if first then
            destination.Close()
            ended.SetResult()

    /// Closing either side is an RST from now on.
    member _.ResetOnClose() =
        source.ResetOnClose()
        destination.ResetOnClose()

    member _.ReceiveAsync(buffer: Memory<byte>) = source.ReceiveAsync buffer

    /// If the destination does not accept data any more, the link ends.
    member flow.SendAsync(bytes: ReadOnlyMemory<byte>) =
        task {
            let! sent = destination.SendAsync bytes
            if not sent then flow.Close()
        }

    /// Runs a task of the link. If it fails, which can only be a bug, the link is closed.
    member flow.GuardAsync(work: unit -> Task<unit>) =
        task {
            try
                do! work ()
            with e ->
                flow.Close()
                ExceptionDispatchInfo.Throw e
        }
