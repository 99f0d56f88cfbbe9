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

    let apply (by: string) (changes: Change list) =
        if not changes.IsEmpty then
            copy <- Some(List.fold Calls.applied copy.Value changes)
            history.Add(by, history.Now, Cached(table, copy.Value))

    member _.Name = name
    member _.Table = table
    member _.Copy = copy

    /// Lists the table if that is needed, and watches it for some time.
    member _.Follow(by: string, client: ITableClient, limit: TimeSpan, clock: TimeProvider, stop: CancellationToken) =
        task {
            if copy.IsNone then
                let began = history.Now
                let! listing = client.List()
                history.Add(by, began, Listed(table, listing))
                copy <- Some listing

            use timeout = new CancellationTokenSource(limit, clock)
            use ending = CancellationTokenSource.CreateLinkedTokenSource(stop, timeout.Token)
            let! isCompacted = client.Watch(copy.Value.Revision, apply by, ending.Token)
            if isCompacted then copy <- None
        }

/// The clients of a sequence: for each table and API writers, readers, caches and holders of locks; sessions; and owners of tokens.
/// `slowdown` multiplies their pauses. `readsGlobally` adds a client with global reads at each site.
type Applications(sites: Endpoint list, tokens: Tokens, history: History, seed: int, slowdown: int, readsGlobally: bool) =
    let seeds = Random seed
    let working = new CancellationTokenSource()
    let watching = new CancellationTokenSource()
    let mutable numbers = 0
    let unique () = string (Interlocked.Increment &numbers)

    let clients: (string * string * (Endpoint -> ITableClient)) list =
        [ for table in Layout.tables do
              "v1", table, (fun site -> V1Table(site, table, tokens.Admin))
              "etcd", table, (fun site -> EtcdTable(site, table, tokens.Admin)) ]

    /// Repeats a step, each time at any of the sites, with a pause between.
    let repeat (name: string) (among: Endpoint list) (pause: int) (stop: CancellationTokenSource) step : Task =
        let draw = Random(seeds.Next())

        task {
            while not stop.IsCancellationRequested do
                let site = among[draw.Next among.Length]
                let! (_: unit option) = Calls.attempt (fun () -> step draw site $"{name} of {site.Name}" history.Now)
                do! Task.Delay(TimeSpan.FromMilliseconds(float (pause * slowdown) * (0.5 + draw.NextDouble())), site.Clock)
        }

    let write table (client: Endpoint -> ITableClient) (draw: Random) site (by: string) (began: int64) =
        task {
            let key, value = $"{Layout.prefix}{draw.Next 100}", unique ()
            let! revision = (client site).Put(key, value)
            history.Add(by, began, Written(table, revision, key, value))
        }

    let read table (client: Endpoint -> ITableClient) _ site (by: string) (began: int64) =
        task {
            let! listing = (client site).List()
            history.Add(by, began, Listed(table, listing))
        }

    let readGlobally _ site (by: string) (began: int64) =
        task {
            let! listing = V1Table(site, Layout.kept, tokens.Admin).List V1.Consistency.Global
            history.Add(by, began, ReadGlobally(Layout.kept, listing.Revision))
        }

    let hold table (client: Endpoint -> ITableClient) _ site (by: string) (began: int64) =
        task {
            // Each lock has its own name, so that none waits for a lease whose holder has failed.
            let! fence = (client site).Lock $"lock/{unique ()}"
            fence |> Option.iter (fun fence -> history.Add(by, began, Locked(table, fence)))
        }

    let useTokens _ (site: Endpoint) (by: string) (began: int64) =
        task {
            for owner, token in tokens.Guests do
                let! isAccepted = Tokens.isAccepted site token
                history.Add(by, began, TokenUsed(site.Site, owner, isAccepted))
        }

    /// Writes a new key now and then, and reads it at any site. FAILED_PRECONDITION ends the session, and a new one begins.
    let session (table: string) =
        let token = ref ""
        let own: (string * int64) option ref = ref None

        let send site (call: CallOptions -> AsyncUnaryCall<'a>) =
            task {
                let options = Calls.at site tokens.Admin
                (nonNull options.Headers).Add("regatta-session", token.Value)
                use running = call options
                let! reply = running.ResponseAsync
                token.Value <- running.GetTrailers().GetValue "regatta-session" |> Option.ofObj |> Option.defaultValue token.Value
                return reply
            }

        fun (draw: Random) (site: Endpoint) (by: string) (began: int64) ->
            task {
                let kv = V1.KV.KVClient site.V1

                try
                    match own.Value with
                    | Some(key, written) when draw.Next 4 > 0 ->
                        let! reply =
                            send site (fun options ->
                                kv.RangeAsync(V1.RangeRequest(Table = Calls.bytes table, Key = Calls.bytes key), options))

                        history.Add(by, began, SessionRead(table, written, reply.Kvs.Count > 0))
                    | _ ->
                        let key = $"session/{unique ()}"

                        let! _ =
                            send site (fun options -> kv.PutAsync(V1.PutRequest(Table = Calls.bytes table, Key = Calls.bytes key), options))

                        own.Value <- Some(key, began)
                with :? RpcException as e when e.StatusCode = StatusCode.FailedPrecondition ->
                    token.Value <- ""
                    own.Value <- None
            }

    let caches =
        [ for api, table, client in clients do
              for number in 1..2 -> Cache($"{api} cache {number}", table, history), client ]

    let watchers =
        [ for cache, client in caches ->
              repeat cache.Name sites 100 watching (fun draw site by _ ->
                  cache.Follow(by, client site, TimeSpan.FromMilliseconds(float (draw.Next(500, 6000))), site.Clock, watching.Token)) ]

    let workers =
        [ for api, table, client in clients do
              // One for each site, so that a site that is cut off does not hold up the writes at the others.
              for site in sites do
                  repeat $"{api} writer" [ site ] 600 working (write table client)

              repeat $"{api} reader" sites 250 working (read table client)
              repeat $"{api} lock" sites 600 working (hold table client)
          for table in Layout.tables do
              repeat "session" sites 250 working (session table)
          for site in (if readsGlobally then sites else []) do
              repeat "global reader" [ site ] 150 working readGlobally
          repeat "guest" sites 250 working useTokens ]

    member _.Caches = List.map fst caches

    /// Stops all clients but the caches.
    member _.StopWork() =
        task {
            do! working.CancelAsync()
            do! Task.WhenAll workers
        }

    interface IAsyncDisposable with
        member applications.DisposeAsync() =
            ValueTask(
                task {
                    do! watching.CancelAsync()
                    do! applications.StopWork()
                    do! Task.WhenAll watchers
                    working.Dispose()
                    watching.Dispose()
                }
            )
