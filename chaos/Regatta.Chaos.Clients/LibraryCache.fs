namespace Regatta.Chaos.Operators

open System
open System.Threading
open System.Threading.Tasks
open Regatta.Client
open Regatta.Client.Caching

/// Runs a TableCache of the .NET client library, as an application would. Thread-safe.
type LibraryCache<'value>
    (name: string, client: RegattaClient, table: string, prefix: string, parse: TableEntry -> 'value, clock: TimeProvider) =
    static let restartDelay = TimeSpan.FromSeconds 0.5

    let started = TaskCompletionSource<TableCache<'value>>(TaskCreationOptions.RunContinuationsAsynchronously)

    let start (stop: CancellationToken) =
        task {
            while not started.Task.IsCompleted do
                try
                    let! cache = client.CacheAsync(table, prefix, Func<_, _> parse, CacheOptions(Application = name), stop)
                    started.SetResult cache
                with :? RegattaException ->
                    do! Task.Delay(restartDelay, clock, stop)

            return! started.Task
        }

    member _.Name = name
    member _.Table = table

    /// None until it has started.
    member _.Cache = if started.Task.IsCompleted then Some started.Task.Result else None

    /// Why it does not follow its table; None if its state is Current.
    member library.Problem =
        match library.Cache |> Option.map _.Status with
        | None -> Some "it has not started"
        | Some status when status.State = CacheState.Current -> None
        | Some status -> Some $"it is {status.State}: {status.Problem}"

    /// Waits for the start, and then passes on each update. Ends only by cancellation.
    member _.Subscribe(receive: CacheUpdate<'value> -> Task, stop: CancellationToken) : Task =
        task {
            let! cache = started.Task.WaitAsync stop
            use updates = cache.SubscribeAsync(stop).GetAsyncEnumerator()

            while! updates.MoveNextAsync() do
                do! receive updates.Current
        }

    /// Starts the cache, again after each failure, and passes on each update until it is stopped.
    member library.Run(receive: CacheUpdate<'value> -> unit, stop: CancellationToken) : Task =
        task {
            try
                use! _cache = start stop
                do! library.Subscribe((fun update -> Task.FromResult(receive update)), stop)
            with :? OperationCanceledException when stop.IsCancellationRequested ->
                ()
        }

module Snapshots =
    let toListing (snapshot: CacheSnapshot<string>) =
        { Revision = snapshot.Revision
          Content = Map [ for KeyValue(key, value) in snapshot -> key, value ] }

/// A library cache of the keys with Layout.prefix, whose updates go into a history. `ports` are on loopback.
type RecordedCache(name: string, table: string, ports: int list, token: string, history: History) =
    let endpoints = String.concat "," [ for port in ports -> $"127.0.0.1:{port}" ]
    let client = new RegattaClient(ClientOptions(Endpoints = ClientOptions.Of(endpoints).Endpoints, Token = token))
    let library = LibraryCache(name, client, table, Layout.prefix, _.Text, TimeProvider.System)
    let stop = new CancellationTokenSource()

    let record (update: CacheUpdate<string>) =
        history.Add(name, history.Now, Published(table, Snapshots.toListing update.Snapshot, set update.ChangedKeys))

    let running = library.Run(record, stop.Token)

    member _.Name = name
    member _.Table = table
    member _.Copy = library.Cache |> Option.map (fun cache -> Snapshots.toListing cache.Snapshot)
    member _.Problem = library.Problem

    interface IAsyncDisposable with
        member _.DisposeAsync() =
            ValueTask(
                task {
                    use _stop = stop
                    use _client = client
                    do! stop.CancelAsync()
                    do! running
                }
            )

/// Starts a RecordedCache for each name, table and list of ports.
type RecordedCaches(caches: (string * string * int list) list, token: string, history: History) =
    let all = [ for name, table, ports in caches -> new RecordedCache(name, table, ports, token, history) ]

    member _.All = all

    interface IAsyncDisposable with
        member _.DisposeAsync() = ValueTask(Task.WhenAll [ for cache in all -> (cache :> IAsyncDisposable).DisposeAsync().AsTask() ])
