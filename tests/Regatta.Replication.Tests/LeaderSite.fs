namespace Regatta.Replication.Tests

open System
open System.Collections.Generic
open System.IO
open System.Threading
open System.Threading.Tasks
open Regatta.Replication.Feed
open Regatta.Replication.Pull

/// What a leader site reports about its table's incarnation.
type IncarnationReports =
    /// Like LogService: compares incarnations, and reports its own.
    | Honest
    /// Reports its incarnation, and sends the requested changes whatever the follower's incarnation is.
    | Careless
    /// A leader site without incarnations.
    | Nameless

/// The site that answers for a table.
[<NoComparison>]
type Answering =
    {
        Table: LeaderSiteTable
        IncarnationReports: IncarnationReports
        /// A site with the same incarnation and a common part of the history, but with different later writes.
        IsFork: bool
    }

[<NoComparison>]
type Answer =
    | Nobody
    | NoSuchTable
    | Answers of Answering

/// The leader site behind a network with delays and broken connections that sometimes leads to another site. It serves the real change feed
/// of the real changelog.
[<Sealed>]
type LeaderSite(context: SimulationContext) =
    let answers = Dictionary<string, Answer>()

    /// What a request for a table meets.
    member _.Item
        with get (name: string) = answers[name]
        and set name (answer: Answer) = answers[name] <- answer

    interface ILeaderSite with
        member _.TablesAsync _ = raise (NotSupportedException())
        // The simulated site makes no history breaks.
        member _.BreakAsync(_, _, _, _) = System.Threading.Tasks.Task.FromResult false
        member site.PullAsync(name, position, token) = PulledStream(context, site, name, position, token)

/// One stream, bound to the table that answered when it was opened.
and [<Sealed>] private PulledStream
    (context: SimulationContext, site: LeaderSite, name: string, position: FeedPosition, token: CancellationToken) =
    let mutable feed: IAsyncEnumerator<FeedItem> voption = ValueNone
    let mutable served = ValueNone
    let mutable current = PulledItem()

    let unreachable what = raise (LeaderSiteException(LeaderSiteFailure.Unreachable, what))

    let openFeed () =
        task {
            do! context.Wait(context.While 150, token)
            if context.Happens 8 then unreachable "it could not be opened"
            let noTable () = raise (LeaderSiteException(LeaderSiteFailure.NoTable, "no such table"))
            if context.Happens 2 then noTable ()

            match site[name] with
            | Nobody -> return unreachable "nobody is there"
            | NoSuchTable -> return noTable ()
            | Answers answering ->
                let asked = if answering.IncarnationReports = Honest then position else FeedPosition(position.Next, Nullable(), Nullable())
                let batchBytes = context.Choose [| 1; 200; 2_000; 100_000 |]
                let feed = ChangeFeed(answering.Table, answering.Table.Incarnation, batchBytes, context.Time)
                served <- ValueSome answering
                context.Tell(fun () -> $"{answering.Table} ({answering.IncarnationReports}) is asked for revision {position.Next} on")
                return feed.ReadAsync(asked, not (context.Happens 10), token).GetAsyncEnumerator token
        }

    /// An item may be delayed, or lost together with all later ones.
    let carry (answering: Answering) =
        task {
            do! context.Wait(context.While(context.Choose [| 1; 30; 600 |]), token)

            let isOld =
                match site[name] with
                | Answers now -> not (Object.ReferenceEquals(now.Table, answering.Table))
                | _ -> true

            if isOld && (not context.IsStormy || context.Happens 50) then unreachable "the node that answered is gone"
            if context.Happens 6 then unreachable "the stream broke"
            if context.Happens 1 then raise (InvalidDataException "garbled")
        }

    interface IAsyncEnumerable<PulledItem> with
        member stream.GetAsyncEnumerator _ = stream

    interface IAsyncEnumerator<PulledItem> with
        member _.Current = current

        member _.MoveNextAsync() =
            ValueTask<bool>(
                task {
                    if feed.IsNone then
                        let! opened = openFeed ()
                        feed <- ValueSome opened

                    let! hasNext = feed.Value.MoveNextAsync()

                    if hasNext then
                        let answering = served.Value
                        let item = feed.Value.Current
                        let revision = answering.Table.Revision
                        do! carry answering

                        let incarnation =
                            if answering.IncarnationReports = Nameless then Nullable() else Nullable answering.Table.Incarnation

                        current <- PulledItem(item, revision, incarnation)

                    return hasNext
                }
            )

        member _.DisposeAsync() =
            match feed with
            | ValueSome feed -> feed.DisposeAsync()
            | ValueNone -> ValueTask.CompletedTask
