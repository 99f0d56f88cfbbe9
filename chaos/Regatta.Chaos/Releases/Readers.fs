namespace Regatta.Chaos.Releases

open System
open System.Threading
open System.Threading.Tasks
open Grpc.Core
open Regatta.Chaos
open Regatta.Chaos.Operators
open Regatta.Protocol

/// What all parts of one run share.
[<NoComparison; NoEquality>]
type ReleaseContext =
    {
        Sites: RingSites
        Recorder: TimelineRecorder
        /// The ring of each site.
        Rings: int list
    }

    /// A reading of the alias that ends now.
    member context.Reading(client: string, node: NodeId, startedAt: int64, source: Source, listing: Listing) =
        { Client = client
          Node = node
          Ring = context.Rings[node.Site]
          Period = { Began = startedAt; Ended = context.Recorder.Now }
          Source = source
          Session = None
          Staleness = None
          Listing = listing }

/// Reads the alias at all consistency levels, with and without a session. Not thread-safe.
type Reader(name: string, context: ReleaseContext) =
    static let sessions = ref 0
    static let levels = [ V1.Consistency.Local, LocalRead; V1.Consistency.Site, SiteRead; V1.Consistency.Global, GlobalRead ]
    let mutable session = Interlocked.Increment &sessions.contents
    let mutable token = ""

    member _.Read(rng: Random, node: NodeId) =
        task {
            let level, source = Nemesis.pick rng levels
            let inSession = rng.Next 2 = 0

            let request =
                V1.RangeRequest(Table = Calls.bytes Flags.table, Key = Calls.startKey, RangeEnd = Calls.endKey, Consistency = level)

            let options = Calls.withTimeout 0.5 ""
            if inSession then (nonNull options.Headers).Add("regatta-session", token)
            let startedAt = context.Recorder.Now

            try
                use call = V1.KV.KVClient(context.Sites.V1 node).RangeAsync(request, options)
                let! reply = call.ResponseAsync
                let trailer (key: string) = call.GetTrailers().GetValue key |> Option.ofObj
                if inSession then token <- defaultArg (trailer "regatta-session") token

                context.Recorder.RecordReading
                    { context.Reading(name, node, startedAt, source, Calls.toListing reply) with
                        Session = if inSession then Some session else None
                        Staleness = trailer "regatta-staleness-ms" |> Option.map (fun text -> int64 text * 1000L) }
            with :? RpcException as e when e.StatusCode = StatusCode.FailedPrecondition ->
                session <- Interlocked.Increment &sessions.contents
                token <- ""
        }

/// A list-and-watch cache of the alias. It knows only its revision, and lists again only after "compacted". Not thread-safe.
type AliasCache(name: string, connect: Endpoint -> ITableClient, context: ReleaseContext) =
    let mutable copy: Listing option = None

    member _.Name = name
    member _.Content = copy |> Option.map _.Content

    /// Watches for some time. Lists the table if it has no copy, or if the watch ends as "compacted".
    member _.Follow(node: NodeId, duration: TimeSpan) =
        task {
            let client = connect (context.Sites.Endpoint node)
            let startedAt = context.Recorder.Now

            let update source listing =
                copy <- Some listing
                context.Recorder.RecordReading(context.Reading(name, node, startedAt, source, listing))

            let apply (changes: Change list) =
                for _, ofRevision in changes |> List.groupBy (fun (revision, _, _) -> revision) do
                    update (Watched copy.Value) (List.fold Calls.applyChange copy.Value ofRevision)

            if copy.IsSome then
                use cts = new CancellationTokenSource(duration)
                let! isCompacted = client.Watch(copy.Value.Revision, apply, cts.Token)
                if isCompacted then copy <- None

            if copy.IsNone then
                let! listing = client.List()
                update LocalRead listing
        }

/// The clients of a run: a reader and two caches at each site, and the same again moving between all sites.
type Readers(context: ReleaseContext, seeds: Random) =
    let mutable isStopped = false

    let repeat (nodes: NodeId list) (maxPause: float) (work: Random * NodeId -> Task<unit>) : Task =
        let rng = Random(seeds.Next())

        task {
            while not isStopped do
                let! _ = Calls.tryCall (fun () -> work (rng, Nemesis.pick rng nodes))
                do! Task.Delay(Nemesis.randomDuration rng 0.0 maxPause, TimeProvider.System)
        }

    let caches (kind: string) =
        [ AliasCache($"{kind} v1 cache", (fun node -> V1Table(node, Flags.table, "")), context)
          AliasCache($"{kind} etcd cache", (fun node -> EtcdTable(node, Flags.table, "")), context) ]

    let start (kind: string) (nodes: NodeId list) (caches: AliasCache list) =
        let reader = Reader($"{kind} reader", context)

        [ repeat nodes 0.12 reader.Read
          // The pauses let a cache fall behind, so that it may resume from before an aborted release.
          for cache in caches do
              repeat nodes 0.3 (fun (rng, node) -> cache.Follow(node, Nemesis.randomDuration rng 0.1 0.5)) ]

    let roaming = caches "roaming"

    let running =
        [ yield! start "roaming" context.Sites.Nodes roaming
          for site in 0..2 do
              yield! start "resident" (context.Sites.NodesOf site) (caches "resident") ]

    /// The caches that move between sites. Use them only after Stop.
    member _.Roaming = roaming

    member _.Stop() =
        isStopped <- true
        Task.WhenAll running

    interface IAsyncDisposable with
        member readers.DisposeAsync() = ValueTask(readers.Stop())
