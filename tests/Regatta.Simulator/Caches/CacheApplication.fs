namespace Regatta.Simulator.Caches

open System
open System.Text
open System.Threading
open System.Threading.Tasks
open Grpc.Core
open Grpc.Core.Interceptors
open Regatta.Chaos.Operators
open Regatta.Client
open Regatta.Client.Caching
open Regatta.Protocol
open Regatta.Simulator

/// Counts a cache's lists. It also keeps the cache from counting as a reader of a release: the checks of releases know every reader.
type private CacheInterceptor() =
    inherit Interceptor()

    let asObserver (context: ClientInterceptorContext<'request, 'reply>) =
        let options, headers = context.Options, Metadata()
        options.Headers |> Option.ofObj |> Option.iter (Seq.iter headers.Add)
        headers.Add("regatta-observer", "true")
        ClientInterceptorContext(context.Method, context.Host, options.WithHeaders headers)

    member val ListCount = 0 with get, set

    override interceptor.AsyncServerStreamingCall<'request, 'reply
        when 'request: not struct and 'request: not null and 'reply: not struct and 'reply: not null>
        (request: 'request, context: ClientInterceptorContext<'request, 'reply>, next)
        =
        if box request :? V1.RangeRequest then interceptor.ListCount <- interceptor.ListCount + 1
        next.Invoke(request, asObserver context)

    override _.AsyncDuplexStreamingCall<'request, 'reply
        when 'request: not struct and 'request: not null and 'reply: not struct and 'reply: not null>
        (context: ClientInterceptorContext<'request, 'reply>, next)
        =
        next.Invoke(asObserver context)

/// What a subscriber has got last.
type private Received = { Revision: int64; Content: Map<string, string>; ListCount: int }

/// An application with a real TableCache: a reader, a subscriber that keeps up, one that does not, and a writer that waits for its writes.
type CacheApplication(fleet: Fleet, checks: CacheChecks, plan: CachePlan, random: Random) =
    /// In seconds.
    static let slowSubscriberPause = 20.0

    /// A cache merges the updates of any subscriber that is so far behind, as after a burst of revisions.
    static let maxQueuedUpdates = 256

    let interceptor = CacheInterceptor()

    let endpoints =
        [ for site in plan.Sites do
              yield! Seq.randomShuffleWith random site.Nodes ]
        |> List.map (fun node -> $"http://{node.Endpoint}")
        |> String.concat ","

    let client =
        let options = ClientOptions(Endpoints = ClientOptions.Of(endpoints).Endpoints, Token = fleet.Tokens.Admin)
        plan.Sites.Head.NewClient(plan.Name).Connect(options, interceptor)

    let parse (entry: TableEntry) = Values.describe entry.Value.Span entry.Revision
    let library = LibraryCache(plan.Name, client, plan.Table, plan.Prefix, parse, fleet.World.Clock)
    let mutable lastRead: Received option = None
    let mutable lastPrompt: Received option = None
    let mutable lastSlow: Received option = None
    /// How many updates in a row the prompt subscriber has got while the cache was further.
    let mutable lateUpdates = 0
    let mutable isHurrying = false
    let mutable writeCount = 0

    let check (snapshot: CacheSnapshot<string>) =
        { Revision = snapshot.Revision
          Content = checks.Content snapshot
          ListCount = interceptor.ListCount }

    let checkUpdate (before: Received option) (update: CacheUpdate<string>) =
        let after = check update.Snapshot
        checks.ChangedKeys(before |> Option.fold (fun _ known -> known.Content) Map.empty, after.Content, update)
        after

    /// A list that changes no key causes no update, so readers see more revisions than subscribers do.
    let read (snapshot: CacheSnapshot<string>) =
        if lastRead |> Option.forall (fun known -> known.Revision <> snapshot.Revision) then
            let after = check snapshot

            for before in Option.toList lastRead do
                checks.Order(before.Revision, after.Revision)
                if before.ListCount < after.ListCount then checks.Listed(before.Revision, after.Revision)

            lastRead <- Some after

    let receivePromptly (update: CacheUpdate<string>) =
        let after, latest = checkUpdate lastPrompt update, library.Cache.Value.Snapshot
        let mayBeMerged = lateUpdates + 1 >= maxQueuedUpdates

        for before in Option.toList lastPrompt do
            if before.ListCount = after.ListCount && not mayBeMerged then checks.NextUpdate(before.Revision, after.Revision)

        lastPrompt <- Some after
        lateUpdates <- if latest.Revision = after.Revision then 0 else lateUpdates + 1
        read latest

    let receiveSlowly (update: CacheUpdate<string>) : Task =
        lastSlow <- Some(checkUpdate lastSlow update)
        if isHurrying then Task.CompletedTask else fleet.Sleep slowSubscriberPause

    /// Changes several keys at one revision. Half of the time they are outside a prefix, so the watch has no event for them.
    let nextTransaction () =
        writeCount <- writeCount + 1
        let key number = (if writeCount % 2 = 0 then Layout.prefix else "other/") + $"own-{number % 5}"
        let value = ReadOnlyMemory(Encoding.UTF8.GetBytes $"{plan.Name} {writeCount}")
        TableTransaction().Put(key writeCount, value).Put(key (writeCount + 1), value).Delete(key (writeCount + 2))

    let writeAndWait (cache: TableCache<string>) =
        task {
            try
                let! written = client.Table(plan.Table).TryCommitAsync(nextTransaction ())
                // A pause lets a history break come between the write and the wait.
                if random.Next 3 = 0 then do! fleet.Sleep(8.0 * random.NextDouble())
                let! snapshot = cache.WaitForRevisionAsync written.Revision
                checks.OwnWrite(written.Revision, snapshot)
            with :? RegattaException ->
                ()
        }

    member _.Plan = plan

    /// None until the cache has started.
    member _.Revision = library.Cache |> Option.map _.Snapshot.Revision

    member _.IsDisconnected = library.Cache |> Option.exists (fun cache -> cache.Status.State = CacheState.Disconnected)

    /// Runs until the world ends.
    member _.Follow() =
        Task
            .WhenAny(library.Run(receivePromptly, CancellationToken.None), library.Subscribe(receiveSlowly, CancellationToken.None))
            .Unwrap()

    /// `pause`: in seconds, on average.
    member _.Write(pause: float, stop: CancellationToken) : Task =
        task {
            while not stop.IsCancellationRequested do
                if library.Cache.IsSome then do! writeAndWait library.Cache.Value
                do! fleet.Sleep(2.0 * pause * random.NextDouble())
        }

    member _.Sample() =
        for cache in Option.toList library.Cache do
            read cache.Snapshot
            checks.Staleness cache.Status

    /// Lets the slow subscriber catch up.
    member _.Hurry() = isHurrying <- true

    /// Why the cache has not converged to one of the revisions that its sites serve.
    member _.FindProblem(served: int64 list) =
        let isCaughtUp (snapshot: CacheSnapshot<string>) (subscriber: Received option) =
            subscriber |> Option.exists (fun known -> checks.HasContentOf(snapshot, known.Revision))

        match library.Problem, library.Cache |> Option.map _.Snapshot with
        | None, Some snapshot when not (served |> List.exists (fun revision -> checks.HasContentOf(snapshot, revision))) ->
            Some $"it stays at revision {snapshot.Revision}, and its sites serve %A{served}"
        | None, Some snapshot when not (List.forall (isCaughtUp snapshot) [ lastPrompt; lastSlow ]) ->
            Some $"a subscriber lacks revision {snapshot.Revision}"
        | problem, _ -> problem
