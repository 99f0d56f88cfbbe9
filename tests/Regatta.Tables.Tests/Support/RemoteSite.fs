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

let asker = -1L

/// One node of a leader site, with one table. What it answers can be changed on the way.
type RemoteSite(incarnation: Incarnation, seed: int) =
    let directory = new TemporaryDirectory()
    let environment = environment ()
    let random = Random seed
    let store = TableStore.Open(directory.Sub "table", incarnation, environment)
    let mutable reads = 0

    let mutable spoil: string -> unit = ignore

    let checkpoint (target: string) =
        store.Checkpoint target
        spoil target

    let origin _ _ = SnapshotOrigin(Action<string> checkpoint, (fun () -> store.Applied), (fun () -> 900L))

    let source =
        new SnapshotSource(
            directory.Sub "scratch",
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
    member _.Spoil
        with set value = spoil <- value

    /// What is waited for before a call is answered.
    member val Before: PeerMethod -> CancellationToken -> Task = (fun _ _ -> Task.CompletedTask) with get, set

    /// What becomes of an answer.
    member val Change: PeerMethod -> byte array -> byte array = (fun _ reply -> reply) with get, set

    /// Another follower opens what the table is now, and does not close it.
    member _.Hold() =
        task {
            let request = ReadOnlyMemory(SnapshotOpenRequest(0L).Encode())
            let! _ = source.HandleAsync(asker - 1L, 1L, PeerMethod.SnapshotOpen, request, CancellationToken.None)
            ()
        }

    /// Pieces that were read.
    member _.Reads = Volatile.Read &reads

    member site.Call =
        RemoteSiteCall(fun call request token ->
            task {
                let method = LanguagePrimitives.EnumOfValue<byte, PeerMethod> call
                if method = PeerMethod.SnapshotRead then Interlocked.Increment &reads |> ignore
                do! site.Before method token
                let! reply = source.HandleAsync(asker, 1L, method, request, token)
                return ReadOnlyMemory(site.Change method (reply.ToArray()))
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
let recordsOf (reader: ITableReader) =
    use view = reader.OpenView()
    use cursor = view.Scan(KeyRange.From(ReadOnlyMemory [||]))
    let hash = XxHash128()

    while cursor.MoveNext() do
        hash.Append cursor.Key
        hash.Append cursor.Value
        hash.Append(ReadOnlySpan(Encoding.UTF8.GetBytes(string cursor.Header)))

    view.Revision, hash.GetCurrentHashAsUInt128()

let fakeFrom (leastRevision: int64) (host: GroupHost) (group: int64) (remote: RemoteSite) (token: CancellationToken) =
    host.StageAsync(group, remote.Call, leastRevision, Nullable(), token).WaitAsync patience

let fake host group remote token = fakeFrom 1L host group remote token

/// Whether it was installed, and the resulting revision.
let propose (group: ITableGroup) (install: InstallCommand) =
    task {
        let! outcome = soonResult (group.ProposeAsync(install, CancellationToken.None).AsTask())

        match outcome.Result with
        | :? ReplicatedResult as result -> return result.IsApplied, result.Revision
        | _ -> return failtestf "the installation: %O %s" outcome.Failure (string outcome.Reason)
    }

/// The staged snapshots of a group on a node's disk, including one that is the table's state.
let stagedOf (directory: NodeDirectory) (group: int64) = directory.States(group).Names |> Seq.filter TableStates.IsContentHash |> List.ofSeq

/// What is on its way to a node's disk for a group.
let onTheWay (directory: NodeDirectory) (group: int64) = Directory.Exists(SnapshotPaths.OfStaged(directory, group).Root)

/// Looks again until it is so.
let untilSoAsync (look: unit -> Task<bool>) =
    let rec again () =
        task {
            let! isSo = look ()

            if not isSo then
                do! Task.Delay 10
                return! again ()
        }

    soon (again ())

let untilSo (look: unit -> bool) = untilSoAsync (look >> Task.FromResult)
