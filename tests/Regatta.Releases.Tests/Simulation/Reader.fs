namespace Regatta.Releases.Tests.Simulation

open System
open System.Text
open Regatta.Core
open Regatta.Replication.Tests
open Regatta.Replication.Watch

/// A client that lists the table once, and keeps its cache current with a real watch while it moves between sites and rings. Like an etcd
/// client, it remembers only a revision.
[<Sealed>]
type internal Reader(context: SimulationContext, oracle: Oracle, first: Replica, bug: PlantedBug) =
    let text (bytes: ReadOnlyMemory<byte>) = Encoding.UTF8.GetString bytes.Span
    let mutable table = first
    let mutable cache = first.Content
    let mutable revision = first.Revision
    let mutable from = 0L
    let mutable watch: Watch option = None

    let close () =
        watch |> Option.iter _.Close()
        watch <- None

    let relist () =
        oracle.Count Seen.Relist
        close ()
        cache <- table.Content
        revision <- table.Applied.Staging.Shown table.Revision

    let receive (at: int64, events: WatchEvent seq) =
        for event in events do
            cache <- Model.write (text event.Key) (if event.IsDelete then None else Some(text event.Value)) cache

        oracle.Count Seen.CheckedCache
        if at < revision then context.Blame $"G8: a watch of {table} got revision {at} after {revision}"
        if cache <> (oracle.At at).Content then context.Blame $"cache: a client of {table} has %A{cache} at revision {at}"

        if (oracle.At table.Revision).Retracts(oracle.At at) then
            context.Blame $"contained: {table} replays retracted revision {at}"

        revision <- at

    let resume () =
        // Some clients watch from the revision that they have, others from the next one.
        from <- revision + context.Random.NextInt64 2L
        context.Tell(fun () -> $"a client at revision {revision} watches {table} from {from}")
        table.Watches.Watch(WatchedKeys(KeyRange.From ReadOnlyMemory.Empty, false), WatchStart(from, 0L, Nullable()), ignore)

    member _.Table = table

    member _.MoveTo(other: Replica) =
        if other.Name <> table.Name then oracle.Count Seen.RingChange
        close ()
        table <- other

    /// Takes the next message of the watch, if there is one.
    member _.Poll() =
        let current = watch |> Option.defaultWith resume
        watch <- Some current
        if context.Happens 10 then current.AskForProgress()

        match current.Next() with
        // In a node, OpenWatch makes this check.
        | _ when not (table.Applied.Staging.CanWatchFrom from) && bug <> WatchContinuesInOtherRing -> relist ()
        | :? WatchItem.Events as events -> events.Items |> Seq.groupBy _.Revision |> Seq.iter receive
        | :? WatchItem.Progress as progress -> revision <- max revision (table.Applied.Staging.Shown progress.Revision)
        | :? WatchItem.Ended as ended ->
            match ended.End with
            | :? WatchEnd.Replaced -> close ()
            | :? WatchEnd.Compacted -> relist ()
            | other -> context.Blame $"G8: a watch of {table} ended with {other}"
        | _ -> ()

    member _.CheckTheEnd() =
        if cache <> table.Content then
            context.Blame $"cache: a client of {table} is stuck at revision {revision} with %A{cache}"
