namespace Regatta.Chaos

open System
open System.Collections.Generic
open System.Threading
open System.Threading.Tasks
open Google.Protobuf
open Grpc.Core
open Regatta.Protocol.Replication
open Regatta.Spec
open Regatta.Testing.Nodes

/// Collects the effects of each revision of a table from the changelogs of all nodes of the leader site, without faulty links. It reads
/// everything from each node. The nodes must agree on every revision.
type ChangelogCollector(fleet: Fleet, table: string, journal: Journal) =
    let gate = obj ()
    let changelog = Dictionary<Revision, Command>()
    let stop = new CancellationTokenSource()
    let mutable lastRevision = 0L

    let record (nodeId: NodeId) (revision: Revision) command =
        lock gate (fun () ->
            match changelog.TryGetValue revision with
            | true, existing when existing <> command ->
                journal.AddFinding
                    $"{NodeId.name nodeId} has another revision {revision} of table {table}: %A{command}, and another node %A{existing}"
            | true, _ -> ()
            | _ ->
                changelog[revision] <- command

                while changelog.ContainsKey(lastRevision + 1L) do
                    lastRevision <- lastRevision + 1L)

    /// Reads from a revision on until the stream ends. Returns the last revision, or the one from which other nodes must be read.
    let follow (node: CallInvoker) nodeId (from: Revision) (onProgress: Revision -> unit) =
        task {
            let request = ReplicateRequest(Table = ByteString.CopyFromUtf8 table, LeaderIndex = uint64 from, Follow = true)
            use call = Log.LogClient(node).Replicate(request, cancellationToken = stop.Token)

            while! call.ResponseStream.MoveNext stop.Token do
                match call.ResponseStream.Current.CommandsResponse with
                | null ->
                    match call.ResponseStream.Current.ErrorResponse |> Option.ofObj |> Option.map _.Error with
                    | Some ReplicateError.UseSnapshot -> onProgress (lock gate (fun () -> lastRevision))
                    | _ -> ()
                | commands ->
                    for command in commands.Commands do
                        record nodeId (int64 command.LeaderIndex) (Wire.ofChangelog command.Command)
                        onProgress (int64 command.LeaderIndex)
        }

    let listen (nodeId: NodeId) =
        task {
            use channels = Channels.withTimeouts (fleet.Ports(nodeId).Replication) fleet.ClientCertificates
            let mutable next = 1L

            while not stop.IsCancellationRequested do
                try
                    do! follow channels.Current.Invoker nodeId next (fun revision -> next <- max next (revision + 1L))
                with
                | :? RpcException
                | :? IO.IOException
                | :? OperationCanceledException -> ()

                // A restarted node has new revisions at once, and compacts them soon.
                if not stop.IsCancellationRequested then do! Task.Delay(TimeSpan.FromMilliseconds 50.0, TimeProvider.System)
        }

    let listeners = fleet.Topology.NodesOf 0 |> List.map listen

    /// All revisions up to this one were collected.
    member _.LastRevision = lock gate (fun () -> lastRevision)

    /// The effects of each revision up to the given one, in order.
    member _.Commands(upTo: Revision) = lock gate (fun () -> [ for revision in 1L .. upTo -> revision, changelog[revision] ])

    interface IAsyncDisposable with
        member _.DisposeAsync() =
            task {
                do! stop.CancelAsync()
                let! _ = Task.WhenAll listeners
                stop.Dispose()
            }
            |> ValueTask
