namespace Regatta.Toxiproxy.Server

open System
open System.Collections.Generic

/// The next item of a stage.
[<RequireQualifiedAccess; Struct; NoComparison; NoEquality>]
type internal StageInput =
    | Chunk of Chunk
    /// The stream has ended.
    | End
    /// Cancelled when the stage's toxic is changed or removed, or the link ends: the current work must stop at once.
    | Interrupted

/// The state of a stage.
[<RequireQualifiedAccess; Struct>]
type internal StageAction =
    | Act of Kind
    | Leave
    | Nothing

[<RequireQualifiedAccess; Struct>]
type private OfferResult =
    | Accepted
    | Full
    | AtOutlet

/// A stage of a link: the queue before a toxic, and the connection to the next stage. One task processes the stage, and other threads may
/// change its toxic. The first stage of a link has neither toxic nor queue: it reads from the source.
[<Sealed>]
type internal Stage(flow: Flow, toxic: Toxic, random: Random) =
    // As in the original, latency holds many chunks, and other toxics only one.
    let capacity =
        match toxic.Kind with
        | Kind.Latency _ -> 1024
        | _ -> 1

    let queue = Queue<Chunk>()
    let signal = AsyncSignal()
    let mutable toxic = toxic
    let mutable previous: Stage | null = null
    let mutable next: Stage | null = null
    let mutable ended = false
    let mutable closed = false
    let mutable interrupted = false
    let mutable isRemoving = false
    let mutable isRemoved = false

    let isDone () = closed || isRemoved || flow.IsClosed

    /// Call this with the lock held. Signals writers that wait for space in the queue.
    let dequeue () =
        match previous with
        | null -> ()
        | previous -> previous.Wake()

        queue.Dequeue()

    /// Waits until `condition` is true, or until the given time (then false). `condition` is called with the lock held.
    let untilAsync (condition: unit -> bool) due =
        task {
            let mutable met = lock flow.Gate condition

            while not met && Clock.now () < due do
                let! _ = signal.WaitAsync(Clock.millisecondsUntil due)
                met <- lock flow.Gate condition

            return met
        }

    do lock flow.Gate (fun () -> flow.Add signal)

    member _.Random = random

    /// The toxic's state for this connection: passed bytes. Only used by the task of this stage.
    member val PassedBytes = 0L with get, set

    member private _.SetPrevious(value: Stage | null) = previous <- value
    member private _.SetNext(value: Stage | null) = next <- value

    /// With the gate held.
    member private _.Wake() = signal.Set()

    /// With the gate held.
    member private _.Enqueue(chunk: Chunk) =
        if closed || queue.Count >= capacity then
            OfferResult.Full
        else
            queue.Enqueue chunk
            signal.Set()
            OfferResult.Accepted

    /// With the gate held.
    member private _.HasCapacity = not closed && queue.Count < capacity

    /// With the gate held.
    member private _.EndInput() =
        ended <- true
        signal.Set()

    member private _.Offer(chunk: Chunk) =
        lock flow.Gate (fun () ->
            match next with
            | _ when isDone () ->
                chunk.Release()
                OfferResult.Accepted
            | null -> OfferResult.AtOutlet
            | next -> next.Enqueue chunk)

    /// Whether this stage directly follows the socket.
    member _.IsLast = lock flow.Gate (fun () -> isNull next)

    /// Appends this stage to the last one, unless the stream has already ended there.
    member stage.AppendTo(first: Stage) =
        lock flow.Gate (fun () ->
            let last = first.Last()

            if not (flow.IsClosed || last.IsClosed) then
                last.SetNext stage
                previous <- last
                true
            else
                flow.Remove signal
                false)

    member private stage.Last() : Stage =
        match next with
        | null -> stage
        | next -> next.Last()

    member private _.IsClosed = closed

    /// Starts processing with the current toxic, and decides whether it affects this connection.
    member _.Begin() =
        lock flow.Gate (fun () ->
            interrupted <- false

            if isDone () then StageAction.Nothing
            elif isRemoving then (if ended && queue.Count = 0 then StageAction.Act Kind.Noop else StageAction.Leave)
            elif random.NextSingle() < toxic.Toxicity then StageAction.Act toxic.Kind
            else StageAction.Act Kind.Noop)

    member _.Update(changed: Toxic) =
        lock flow.Gate (fun () ->
            toxic <- changed
            interrupted <- true
            signal.Set())

    /// Removes the toxic: queued data is passed on without delay, and then the stage ends. Does not wait for that.
    member stage.Remove() =
        match toxic.Kind with
        // Data is lost, so the stream must end.
        | Kind.Timeout _ -> stage.Close()
        | _ ->
            lock flow.Gate (fun () ->
                isRemoving <- true
                interrupted <- true
                signal.Set())

    /// Waits for data until the given time; false if there is none.
    member _.WaitForInputAsync due = untilAsync (fun () -> interrupted || ended || queue.Count > 0 || isDone ()) due

    member private _.Take() =
        lock flow.Gate (fun () ->
            if interrupted || isDone () then StageInput.Interrupted
            elif queue.Count > 0 then StageInput.Chunk(dequeue ())
            else StageInput.End)

    member stage.TakeAsync() =
        task {
            let! _ = stage.WaitForInputAsync Clock.never
            return stage.Take()
        }

    /// Waits until the given time; false if interrupted.
    member _.WaitAsync due =
        task {
            let! met = untilAsync (fun () -> interrupted || isDone ()) due
            return not met
        }

    /// Waits until the given time, also if the toxic changes; false if the link ends.
    member _.WaitUninterruptedAsync due =
        task {
            let! met = untilAsync isDone due
            return not met
        }

    /// Passes a chunk on when there is space in the next queue. Only drops it if the link has ended.
    member stage.ForwardAsync(chunk: Chunk) =
        task {
            let mutable offer = stage.Offer chunk

            while offer = OfferResult.Full do
                let! _ =
                    untilAsync
                        (fun () ->
                            isDone ()
                            || match next with
                               | null -> true
                               | next -> next.HasCapacity)
                        Clock.never

                offer <- stage.Offer chunk

            if offer = OfferResult.AtOutlet then
                do! flow.SendAsync chunk.Bytes
                chunk.Release()
        }

    /// Ends the stream after this stage. Data before it is lost.
    member stage.Close() =
        let atOutlet =
            lock flow.Gate (fun () ->
                let first = not (closed || isRemoved)
                closed <- true
                signal.Set()

                match next with
                | null -> first
                | next ->
                    if first then next.EndInput()
                    false)

        if atOutlet then flow.Close()

    /// Resets both sides of the connection when the end of the stream has passed the chain.
    member stage.Reset() =
        flow.ResetOnClose()
        stage.Close()

    /// The next chunk that must be passed on before the stage can end. If there is none, the stage has ended, or only the end of the stream
    /// is left.
    member _.TakeOrUnlink() =
        lock flow.Gate (fun () ->
            if queue.Count > 0 && not (isDone ()) then
                ValueSome(dequeue ())
            elif ended || isDone () then
                ValueNone
            else
                // The stage is empty, so connecting its neighbours keeps the order of bytes.
                isRemoved <- true
                flow.Remove signal

                match previous with
                | null -> ()
                | previous ->
                    previous.SetNext next
                    previous.Wake()

                match next with
                | null -> ()
                | next -> next.SetPrevious previous

                ValueNone)
