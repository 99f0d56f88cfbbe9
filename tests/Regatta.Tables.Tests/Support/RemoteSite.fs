/// A fake leader site that serves snapshots of its table, and a follower site that installs them.
module Regatta.Tables.Tests.RemoteSite

open System
open System.IO
open System.IO.Hashing
open System.Text
open System.Threading
open System.Threading.Tasks
open Expecto
open Microsoft.Extensions.Logging.Abstractions
open Regatta.Core
open Regatta.Core.Changes
open Regatta.Transport
open Regatta.Tables
open Regatta.Tables.Hosting
open Regatta.Tables.Snapshots
open Regatta.Storage.DataDirectory
open Regatta.Storage.Stores
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.Tables.Tests.SnapshotFixtures

let requesterId = -1L

/// One node of a leader site, with one table. What it answers can be changed on the way.
type RemoteSite(incarnation: Incarnation, seed: int) =
    let directory = new TempDirectory()
    let environment = environment ()
    let random = Random seed
    let store = TableStore.Open(directory.PathOf "table", incarnation, environment)
    let mutable reads = 0

    let mutable corrupt: string -> unit = ignore

    let checkpoint (target: string) =
        store.Checkpoint target
        corrupt target

    let origin _ _ = SnapshotCallbacks(Action<string> checkpoint, (fun () -> store.Applied), (fun () -> 900L))

    let source =
        new SnapshotSource(
            directory.PathOf "scratch",
            origin,
            SnapshotSourceOptions(),
            TimeProvider.System,
            NullLogger<SnapshotSource>.Instance
        )

    member _.Applied = store.Applied
    member _.Store = store

    /// Each entry is of 50 revisions; the indexes are far beyond those of a young group.
    member _.Write entries = fill store random entries

    /// What happens to the files of a state before they are hashed and given away.
    member _.Corrupt
        with set value = corrupt <- value

    /// What is waited for before a call is answered.
    member val BeforeReply: PeerMethod -> CancellationToken -> Task = (fun _ _ -> Task.CompletedTask) with get, set

    /// What becomes of an answer.
    member val RewriteReply: PeerMethod -> byte array -> byte array = (fun _ reply -> reply) with get, set

    /// Another follower opens what the table is now, and does not close it.
    member _.PinSnapshot() =
        task {
            let request = ReadOnlyMemory(SnapshotOpenRequest(0L).Encode())
            let! _ = source.HandleAsync(requesterId - 1L, 1L, PeerMethod.SnapshotOpen, request, CancellationToken.None)
            ()
        }

    /// Pieces that were read.
    member _.ReadCount = Volatile.Read &reads

    member site.Call =
        RemoteSnapshotRpc(fun call request token ->
            task {
                let method = LanguagePrimitives.EnumOfValue<byte, PeerMethod> call
                if method = PeerMethod.SnapshotRead then Interlocked.Increment &reads |> ignore
                do! site.BeforeReply method token
                let! reply = source.HandleAsync(requesterId, 1L, method, request, token)
                return ReadOnlyMemory(site.RewriteReply method (reply.ToArray()))
            })

    interface IAsyncDisposable with
        member _.DisposeAsync() =
            ValueTask(
                task {
                    do! source.DisposeAsync()
                    store.Dispose()
                    environment.Dispose()
                    (directory :> IDisposable).Dispose()
                }
                :> Task
            )

/// A hash over all records.
let recordsHash (reader: ITableReader) =
    use view = reader.OpenView()
    use cursor = view.Scan(KeyRange.From(ReadOnlyMemory [||]))
    let hash = XxHash128()

    while cursor.MoveNext() do
        hash.Append cursor.Key
        hash.Append cursor.Value
        hash.Append(ReadOnlySpan(Encoding.UTF8.GetBytes(string cursor.Header)))

    view.Revision, hash.GetCurrentHashAsUInt128()

let stageFrom (minRevision: int64) (host: GroupHost) (group: int64) (remote: RemoteSite) (token: CancellationToken) =
    host.StageRemoteSnapshotAsync(group, remote.Call, minRevision, Nullable(), token).WaitAsync testTimeout

let stage host group remote token = stageFrom 1L host group remote token

/// Whether it was installed, and the resulting revision.
let propose (group: ITableGroup) (install: InstallCommand) =
    task {
        let! outcome = awaitResult (group.ProposeAsync(install, CancellationToken.None).AsTask())

        match outcome.Result with
        | :? ReplicatedResult as result -> return result.IsApplied, result.Revision
        | _ -> return failtestf "the installation: %O %s" outcome.Failure (string outcome.Reason)
    }

/// The staged snapshots of a group on a node's disk, including one that is the table's state.
let stagedOf (directory: NodeDirectory) (group: int64) =
    directory.GetTableCopies(group).CopyIds |> Seq.filter TableCopyStore.IsContentHash |> List.ofSeq

/// What is on its way to a node's disk for a group.
let hasPartialFetch (directory: NodeDirectory) (group: int64) = Directory.Exists(SnapshotDownloadPaths.ForStaging(directory, group).Root)

/// Looks again until it is so.
let pollUntilAsync (condition: unit -> Task<bool>) =
    let rec again () =
        task {
            let! isMet = condition ()

            if not isMet then
                do! Task.Delay 10
                return! again ()
        }

    await (again ())

let pollUntil (condition: unit -> bool) = pollUntilAsync (condition >> Task.FromResult)
