namespace Regatta.Chaos

open System
open System.Linq
open System.Threading
open System.Threading.Tasks
open Regatta.Chaos.Operators
open Regatta.Client
open Regatta.Client.Caching
open Regatta.Spec

/// A value with the revision of its write.
type CachedValue = Value * Revision

/// What the snapshot of an update has for each key that the update names, and how many keys it has.
type CacheChange = { Revision: Revision; KeyCount: int; Changed: (Key * CachedValue option) list }

/// The observations of one cache. A snapshot can have thousands of keys, so only the last one is recorded as a whole.
type CacheHistory = { Name: string; Prefix: string; Updates: CacheChange list; Last: Map<Key, CachedValue> }

/// A cache of the .NET client library, whose endpoints are the faulty links to some nodes.
type CacheRecorder(name: string, prefix: string, nodes: NodeId list, fleet: Fleet, table: string) =
    let endpoints = String.concat "," [ for node in nodes -> $"127.0.0.1:{fleet.Links.Port { From = Clients; To = node }}" ]

    let options =
        ClientOptions(Endpoints = ClientOptions.Of(endpoints).Endpoints, Certificates = Option.toObj fleet.ClientCertificateFiles)

    let client = new RegattaClient(options)
    let parse (entry: TableEntry) : CachedValue = Bytes.OfSpan entry.Value.Span, entry.Revision
    let library = LibraryCache(name, client, table, prefix, parse, TimeProvider.System)
    let gate = obj ()
    let updates = ResizeArray<CacheChange>()
    let mutable last: CacheSnapshot<CachedValue> option = None

    let record (update: CacheUpdate<CachedValue>) =
        let snapshot = update.Snapshot

        let changed =
            [ for key in update.ChangedKeys -> Bytes.OfText key, (if snapshot.ContainsKey key then Some snapshot[key] else None) ]

        lock gate (fun () ->
            updates.Add { Revision = snapshot.Revision; KeyCount = snapshot.Count; Changed = changed }
            last <- Some snapshot)

    member _.Name = name

    member _.History =
        lock gate (fun () ->
            { Name = name
              Prefix = prefix
              Updates = List.ofSeq updates
              Last =
                Map
                    [ for snapshot in Option.toList last do
                          for KeyValue(key, value) in snapshot -> Bytes.OfText key, value ] })

    /// Why it is not current at a revision or a later one.
    member _.FindProblem(revision: Revision) =
        let lacksUpdate (snapshot: CacheSnapshot<CachedValue>) =
            let isSame (received: CacheSnapshot<CachedValue>) =
                received.Count = snapshot.Count && not (Enumerable.Except(received, snapshot).Any())

            not (lock gate (fun () -> Option.exists isSame last))

        match library.Problem, library.Cache |> Option.map _.Snapshot with
        | None, Some snapshot when snapshot.Revision < revision -> Some $"it is at revision {snapshot.Revision}"
        | None, Some snapshot when lacksUpdate snapshot -> Some $"its subscriber lacks revision {snapshot.Revision}"
        | problem, _ -> problem

    /// Runs until cancelled.
    member _.Run(stop: CancellationToken) : Task =
        task {
            use _client = client
            do! library.Run(record, stop)
        }
