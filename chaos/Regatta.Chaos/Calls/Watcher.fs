namespace Regatta.Chaos

open System
open System.Collections.Generic
open System.Threading
open System.Threading.Tasks
open Grpc.Core
open Regatta.Protocol.V1
open Regatta.Spec
open Regatta.Testing.Nodes

/// A gap: the node reported the revisions from the first up to before the second as compacted, at a time of the run's clock.
type CompactionGap = { From: Revision; Until: Revision; ReportedAt: int64 }

/// The observations of one watcher.
type WatchHistory = { Name: string; Received: (Revision * Event) list; Gaps: CompactionGap list }

/// Watches a whole table from its first revision on, and switches between the nodes of all sites. It must get every change once and in
/// order.
type Watcher(name: string, seed: int, connections: NodeConnections, table: string, clock: RunClock) =
    let gate = obj ()
    let events = List<Revision * Event>()
    let position = WatchCursor()
    /// The watch was interrupted for longer than the changelog is kept, and continues at the oldest available revision.
    let mutable gaps: CompactionGap list = []

    let record (message: WatchResponse) =
        lock gate (fun () ->
            events.AddRange(message.Events |> Seq.map Wire.ofEvent)
            position.Advance message)

    let onCompacted (oldest: Revision) =
        lock gate (fun () ->
            if oldest > position.NextRevision then
                gaps <- { From = position.NextRevision; Until = oldest; ReportedAt = clock.Now } :: gaps
                position.ResetTo oldest)

    member _.Name = name
    /// The watcher has received all changes up to this revision.
    member _.LastRevision = lock gate (fun () -> position.NextRevision - 1L)
    member _.History = lock gate (fun () -> { Name = name; Received = List.ofSeq events; Gaps = gaps })

    /// Runs until cancelled.
    member _.Run(stop: CancellationToken) : Task =
        task {
            let rng = Random seed

            while not stop.IsCancellationRequested do
                use cts = CancellationTokenSource.CreateLinkedTokenSource stop
                cts.CancelAfter(TimeSpan.FromMilliseconds(float (rng.Next(50, 4000))))
                let node = connections.Topology.AllNodes[rng.Next connections.Topology.AllNodes.Length]
                use call = KV.KVClient(connections.Invoker node).Watch(cancellationToken = cts.Token)

                try
                    do! call.RequestStream.WriteAsync(WatchRequest(Create = position.ToRequest table))
                    let mutable isOpen = true

                    while isOpen && not stop.IsCancellationRequested do
                        let! hasNext = call.ResponseStream.MoveNext CancellationToken.None
                        isOpen <- hasNext && isNull call.ResponseStream.Current.End

                        if isOpen then
                            record call.ResponseStream.Current
                        elif hasNext && call.ResponseStream.Current.End.OldestRevision > 0UL then
                            onCompacted (int64 call.ResponseStream.Current.End.OldestRevision)
                with
                | :? RpcException
                | :? IO.IOException
                | :? Net.Http.HttpRequestException
                | :? InvalidOperationException
                | :? OperationCanceledException ->
                    // The watcher switches to another node, or the connection broke.
                    do! Task.Delay(TimeSpan.FromMilliseconds 20.0, TimeProvider.System)
        }
