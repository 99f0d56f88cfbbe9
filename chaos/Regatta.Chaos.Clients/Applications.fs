namespace Regatta.Chaos.Operators

open System
open System.Threading
open System.Threading.Tasks
open Grpc.Core
open Regatta.Protocol

/// A copy of a table, kept by list and watch as Kubernetes does: it lists again only if a watch ends with "compacted". Each watch goes to
/// any site.
type Cache(name: string, table: string, history: History) =
    let mutable copy: Listing option = None

    let apply (actor: string) (changes: Change list) =
        if not changes.IsEmpty then
            copy <- Some(List.fold Calls.applyChange copy.Value changes)
            history.Add(actor, history.Now, Cached(table, copy.Value))

    member _.Name = name
    member _.Table = table
    member _.Copy = copy

    /// Lists the table if that is needed, and watches it for some time.
    member _.Follow(actor: string, client: ITableClient, duration: TimeSpan, clock: TimeProvider, stop: CancellationToken) =
        task {
            if copy.IsNone then
                let startedAt = history.Now
                let! listing = client.List()
                history.Add(actor, startedAt, Listed(table, listing))
                copy <- Some listing

            use timeout = new CancellationTokenSource(duration, clock)
            use linked = CancellationTokenSource.CreateLinkedTokenSource(stop, timeout.Token)
            let! isCompacted = client.Watch(copy.Value.Revision, apply actor, linked.Token)
            if isCompacted then copy <- None
        }

/// The clients of a sequence: for each table and API writers, readers, caches and holders of locks; sessions; and owners of tokens.
/// `slowdown` multiplies their pauses. `readsGlobally` adds a client with global reads at each site.
type Applications(sites: Endpoint list, tokens: Tokens, history: History, seed: int, slowdown: int, readsGlobally: bool) =
    let seeds = Random seed
    let stopWorkers = new CancellationTokenSource()
    let stopWatchers = new CancellationTokenSource()
    let mutable counter = 0
    let nextId () = string (Interlocked.Increment &counter)

    let clients: (string * string * (Endpoint -> ITableClient)) list =
        [ for table in Layout.tables do
              "v1", table, (fun site -> V1Table(site, table, tokens.Admin))
              "etcd", table, (fun site -> EtcdTable(site, table, tokens.Admin)) ]

    /// Repeats a step, each time at any of the sites, with a pause between.
    let repeat (name: string) (endpoints: Endpoint list) (pauseMs: int) (stop: CancellationTokenSource) step : Task =
        let rng = Random(seeds.Next())

        task {
            while not stop.IsCancellationRequested do
                let site = endpoints[rng.Next endpoints.Length]
                let! (_: unit option) = Calls.tryCall (fun () -> step rng site $"{name} of {site.Name}" history.Now)
                do! Task.Delay(TimeSpan.FromMilliseconds(float (pauseMs * slowdown) * (0.5 + rng.NextDouble())), site.Clock)
        }

    let write table (client: Endpoint -> ITableClient) (rng: Random) site (actor: string) (startedAt: int64) =
        task {
            let key, value = $"{Layout.prefix}{rng.Next 100}", nextId ()
            let! revision = (client site).Put(key, value)
            history.Add(actor, startedAt, Written(table, revision, key, value))
        }

    let read table (client: Endpoint -> ITableClient) _ site (actor: string) (startedAt: int64) =
        task {
            let! listing = (client site).List()
            history.Add(actor, startedAt, Listed(table, listing))
        }

    let readGlobally _ site (actor: string) (startedAt: int64) =
        task {
            let! listing = V1Table(site, Layout.permanentTable, tokens.Admin).List V1.Consistency.Global
            history.Add(actor, startedAt, ReadGlobally(Layout.permanentTable, listing.Revision))
        }

    let takeLock table (client: Endpoint -> ITableClient) _ site (actor: string) (startedAt: int64) =
        task {
            // Each lock has its own name, so that none waits for a lease whose holder has failed.
            let! fence = (client site).Lock $"lock/{nextId ()}"
            fence |> Option.iter (fun fence -> history.Add(actor, startedAt, Locked(table, fence)))
        }

    let useTokens _ (site: Endpoint) (actor: string) (startedAt: int64) =
        task {
            for owner, token in tokens.Guests do
                let! isAccepted = Tokens.isAccepted site token
                history.Add(actor, startedAt, TokenUsed(site.Site, owner, isAccepted))
        }

    /// Writes a new key now and then, and reads it at any site. FAILED_PRECONDITION ends the session, and a new one begins.
    let session (table: string) =
        let token = ref ""
        let lastWrite: (string * int64) option ref = ref None

        let send site (call: CallOptions -> AsyncUnaryCall<'a>) =
            task {
                let options = Calls.optionsFor site tokens.Admin
                (nonNull options.Headers).Add("regatta-session", token.Value)
                use rpc = call options
                let! reply = rpc.ResponseAsync
                token.Value <- rpc.GetTrailers().GetValue "regatta-session" |> Option.ofObj |> Option.defaultValue token.Value
                return reply
            }

        fun (rng: Random) (site: Endpoint) (actor: string) (startedAt: int64) ->
            task {
                let kv = V1.KV.KVClient site.V1

                try
                    match lastWrite.Value with
                    | Some(key, writtenAt) when rng.Next 4 > 0 ->
                        let! reply =
                            send site (fun options ->
                                kv.RangeAsync(V1.RangeRequest(Table = Calls.bytes table, Key = Calls.bytes key), options))

                        history.Add(actor, startedAt, SessionRead(table, writtenAt, reply.Kvs.Count > 0))
                    | _ ->
                        let key = $"session/{nextId ()}"

                        let! _ =
                            send site (fun options -> kv.PutAsync(V1.PutRequest(Table = Calls.bytes table, Key = Calls.bytes key), options))

                        lastWrite.Value <- Some(key, startedAt)
                with :? RpcException as e when e.StatusCode = StatusCode.FailedPrecondition ->
                    token.Value <- ""
                    lastWrite.Value <- None
            }

    let caches =
        [ for api, table, client in clients do
              for number in 1..2 -> Cache($"{api} cache {number}", table, history), client

          for table in Layout.tables do
              let position = ref ""
              let client site : ITableClient = V1Table(site, table, tokens.Admin, position = position)
              yield Cache("v1 cache with a position", table, history), client ]

    let watchers =
        [ for cache, client in caches ->
              repeat cache.Name sites 100 stopWatchers (fun rng site actor _ ->
                  cache.Follow(actor, client site, TimeSpan.FromMilliseconds(float (rng.Next(500, 6000))), site.Clock, stopWatchers.Token)) ]

    let workers =
        [ for api, table, client in clients do
              // One for each site, so that a site that is cut off does not hold up the writes at the others.
              for site in sites do
                  repeat $"{api} writer" [ site ] 600 stopWorkers (write table client)

              repeat $"{api} reader" sites 250 stopWorkers (read table client)
              repeat $"{api} lock" sites 600 stopWorkers (takeLock table client)
          for table in Layout.tables do
              repeat "session" sites 250 stopWorkers (session table)
          for site in (if readsGlobally then sites else []) do
              repeat "global reader" [ site ] 150 stopWorkers readGlobally
          repeat "guest" sites 250 stopWorkers useTokens ]

    member _.Caches = List.map fst caches

    /// Stops all clients but the caches.
    member _.StopWork() =
        task {
            do! stopWorkers.CancelAsync()
            do! Task.WhenAll workers
        }

    interface IAsyncDisposable with
        member applications.DisposeAsync() =
            ValueTask(
                task {
                    do! stopWatchers.CancelAsync()
                    do! applications.StopWork()
                    do! Task.WhenAll watchers
                    stopWorkers.Dispose()
                    stopWatchers.Dispose()
                }
            )
