namespace Regatta.Fleet.Tests.Simulation

open System
open System.Collections.Generic
open System.Threading
open System.Threading.Tasks
open Regatta.Api.RemoteSites
open Regatta.Core
open Regatta.Protocol.Replication
open Regatta.Replication.Feed
open Regatta.Replication.Freshness
open Regatta.Replication.Pull
open Regatta.Replication.Relays
open Regatta.Server.Sites.Feed

/// What one puller has received. An error ends it.
[<Sealed>]
type internal Inbox(token: CancellationToken) =
    let items = Queue<Result<PulledItem, string>>()
    let mutable arrived = TaskCompletionSource()
    let mutable current = PulledItem()
    let wake () = arrived.TrySetResult() |> ignore
    let cancellation = token.Register(Action wake)

    member val IsOpen = true with get, set

    member _.Add(item) =
        items.Enqueue item
        wake ()

    interface IAsyncEnumerable<PulledItem> with
        member this.GetAsyncEnumerator _ = this

    interface IAsyncEnumerator<PulledItem> with
        member _.Current = current

        member _.MoveNextAsync() =
            ValueTask<bool>(
                task {
                    if items.Count = 0 && not token.IsCancellationRequested then
                        arrived <- TaskCompletionSource()
                        do! arrived.Task

                    token.ThrowIfCancellationRequested()
                    let fail reason = raise (LeaderSiteException(LeaderSiteFailure.Unreachable, reason))
                    current <- items.Dequeue() |> Result.defaultWith fail
                    return true
                }
            )

        member this.DisposeAsync() =
            this.IsOpen <- false
            cancellation.Unregister() |> ignore
            ValueTask.CompletedTask

/// Both ends of one call of Log.Follow, with the timers of FollowCall. The feed and the deltas of watermarks are production code.
[<Sealed>]
type internal Stream(network: Network, site: Site, upstream: Site) =
    let context, bug = network.Context, network.Bug
    let caller, server, followed = site.Process, upstream.Process, site.Known
    let up, down = Pipe(context, site, upstream), Pipe(context, upstream, site)
    let sent, received = SentWatermarks(), ReceivedWatermarks()
    let inboxes, registrations = ResizeArray<Inbox>(), ResizeArray<IDisposable>()
    let probed = Event<unit>()
    let connected = context.Time.Now + seconds (0.25 * context.Random.NextDouble())
    let mutable generation = -1L
    let mutable silentTicks = -3
    let mutable isOpen = true

    let close reason =
        if isOpen then
            isOpen <- false
            registrations.ForEach(fun registration -> registration.Dispose())
            inboxes.ForEach(fun inbox -> inbox.Add(Error reason))

    let request serve = context.After(connected - context.Time.Now, fun () -> up.Send(fun () -> if isOpen && server.IsAlive then serve ()))

    let reply deliver =
        down.Send(fun () ->
            silentTicks <- -1
            if isOpen then deliver ())

    let watch () =
        silentTicks <- silentTicks + 1
        if silentTicks >= 5 then close "the node has stopped answering"
        if not caller.IsAlive || site.Upstream <> Some upstream.Number then close "this node follows another one now"
        isOpen

    let tamper (item: FeedItem) : FeedItem =
        match item with
        | :? FeedItem.Commands as batch when bug = LeavesOutARevision && batch.Items.Length > 1 -> FeedItem.Commands(batch.Items.RemoveAt 0)
        | _ -> item

    let serve (table: Replica) (start: FeedPosition) (inbox: Inbox) =
        let feed = ChangeFeed(table, table.Applied.Incarnation, 300, context.Time)
        let position, isServed = ref start, ref true

        let rec send isFirst =
            let state = table.Applied
            let refused = if isFirst then Option.ofObj (feed.Refusal start) else None
            let item = refused |> Option.defaultWith (fun () -> nonNull (feed.TryRead &position.contents))
            let lags = not upstream.Leads && bug <> ReportsItsLag && RelayRules.IsBehind(item, start, state.Epoch)
            let isUnconfirmed = item :? FeedItem.UseSnapshot && start.Next > 1L && not (upstream.IsConfirmed table)

            if lags || isUnconfirmed || upstream.Refusal(table, start.FollowedEpoch).IsSome then
                network.Oracle.Count Seen.RefusedTable
                isServed.Value <- false
                reply (fun () -> inbox.Add(Error "the table is not served"))
            elif isFirst || not (item :? FeedItem.End) then
                isServed.Value <- item :? FeedItem.Commands || item :? FeedItem.End
                reply (fun () -> inbox.Add(Ok(PulledItem(tamper item, state.Revision, Nullable state.Incarnation))))
                if isServed.Value && position.Value.Next <= state.Revision then send false

        let wake () = if isServed.Value && inbox.IsOpen && server.IsAlive then send false
        send true

        if isServed.Value then
            registrations.Add(table.Changed |> Observable.subscribe wake)
            probed.Publish.Add(fun () -> if upstream.Refusal(table, start.FollowedEpoch).IsSome then wake ())

    let delta () =
        let probe = ReceivedProbe(0UL, microseconds (context.Time.GetTimestamp()) + 1L, upstream.Round())
        let delta = if probe.Round.Generation = generation then sent.Changes probe else sent.Reselect(probe, fun _ -> true)
        generation <- probe.Round.Generation
        delta.Clone()

    let observe (asked: int64) (delta: Watermarks) =
        if bug = CoversAStuckTable then delta.Changed |> Seq.iter _.ClearTimeUs()
        received.Apply delta
        let asked = if bug = CountsFromTheAnswer then context.Time.GetTimestamp() else asked

        for row in received.All().Tables do
            let table, freshness = site.Tables[int row.Incarnation], caller.Freshness[int row.Incarnation]
            let chain = ChainHash(Regatta.Server.WireBytes.HashOf row.ChainHash)
            let watermark = FreshnessWatermark(int64 row.Revision, chain, asked - int64 row.AgeUs * TimeSpan.TicksPerMicrosecond)
            freshness.Observe &watermark
            table.Arrival <- min table.Arrival watermark.Revision
            network.Oracle.Claims(table.Name, table.Applied, freshness.Timestamp)

    do
        registrations.Add(server.Ending.Token.Register(Action(fun () -> down.Send(fun () -> close "the connection was reset"))))
        network.Every(seconds 0.5, watch)

    member _.IsUsable = isOpen && site.Upstream = Some upstream.Number && site.Known = followed
    member _.Close() = close "this node has closed it"

    member _.Pull(table: int, position: FeedPosition, token: CancellationToken) : IAsyncEnumerable<PulledItem> =
        let inbox = Inbox token
        inboxes.Add inbox
        request (fun () -> serve upstream.Tables[table] position inbox)
        inbox

    member _.Probe() =
        let asked = context.Time.GetTimestamp()

        request (fun () ->
            server.WasProbed <- true
            probed.Trigger()

            if followed.Number <= upstream.Known.Number then
                let delta = delta ()
                reply (fun () -> observe asked delta)
            else
                reply ignore)
