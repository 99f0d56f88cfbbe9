/// What the server relies on from IGroupHost and ITableGroup. The simulator's host must behave like Raft and RocksDB.
module Regatta.Scenario.Tests.GroupContractTests

open System
open System.IO
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.Core
open Regatta.RaftLog
open Regatta.Storage.Stores
open Regatta.Tables
open Regatta.Tables.Hosting
open Regatta.Tables.Snapshots
open Regatta.Testing.Sites

let private noCancellation = CancellationToken.None
let private specOf (number: int64) = GroupSpec(7L, "table", Incarnation(Guid.Parse "6c1f7a52-39a5-4b7e-9d5c-0d2b8d3f9a11", number))

let private startAs (spec: GroupSpec) (openHost: unit -> Task<IGroupHost>) =
    task {
        let! host = openHost ()
        let! group = host.StartAsync(spec, noCancellation)
        return host, group
    }

let private start = startAs (specOf 1L)
let private singleHost (fleet: Fleet) = fleet.Hosts(1, ChangelogLimits.Unlimited).Head
let private put (value: string) = PutCommand((bytes "key").Memory, (bytes value).Memory, false)
let private valueAt (group: ITableGroup) = Text.Encoding.UTF8.GetString(group.Reader.Get((bytes "key").Span, true).Value.ToArray())

let private proposeAndApply (group: ITableGroup) (command: TableCommand) =
    task {
        let! outcome = group.ProposeAsync(command, noCancellation)
        Expect.equal outcome.Failure GroupFailure.None $"the failure: {outcome.Reason}"
        return nonNull outcome.Result
    }

let private waitForBarrier (group: ITableGroup) =
    until "a barrier succeeds" (fun () ->
        task {
            let! outcome = group.ReadBarrierAsync noCancellation
            return outcome.Succeeded
        })

let private expectThrows<'error> (description: string) (work: unit -> Task) =
    task {
        let! ended = Task.WhenAny [| task { do! work () } |]
        Expect.isTrue (ended.IsFaulted && typeof<'error>.IsInstanceOfType(ended.Exception |> nonNull |> _.InnerException)) description
    }

let private replicated =
    contract "any node proposes, a barrier shows the write at the others, and a minority does neither" (fun fleet ->
        task {
            let! nodes = Task.WhenAll(List.map start (fleet.Hosts(3, ChangelogLimits.Unlimited)))
            let groups = Array.map snd nodes

            for index, group in Array.indexed groups do
                do! waitForBarrier group
                let! result = proposeAndApply group (put $"{index}")
                Expect.equal (result.Revision, valueAt group) (int64 index + 1L, $"{index}") "at the node that has proposed"

                for other in groups do
                    do! waitForBarrier other
                    Expect.equal (valueAt other) $"{index}" "after a barrier"

            for host, _ in nodes[1..] do
                do! host.DisposeAsync()

            let! barrier = groups[0].ReadBarrierAsync noCancellation
            Expect.equal barrier.Failure GroupFailure.NoLeader "a barrier without a majority"
            do! until "the node knows no leader" (fun () -> Task.FromResult(groups[0].LeaderNodeId = 0L))
            let! outcome = groups[0].ProposeAsync(put "alone", noCancellation)
            let! contact = groups[0].GetLastQuorumContactAsync noCancellation
            Expect.equal (outcome.Failure, contact.HasValue, valueAt groups[0]) (GroupFailure.NoLeader, false, "2") "without a majority"
        })

let private restarted =
    contract "a stop ends waits and refuses calls, and a restart has the keys and leases" (fun fleet ->
        task {
            let node = singleHost fleet
            let! host, group = start node
            let! _ = proposeAndApply group (put "kept")
            let! granted = proposeAndApply group (GrantLeaseCommand(5L, 60L))
            Expect.equal granted.Revision 1L "a lease takes no revision"
            let! _ = proposeAndApply group (MarkRetiringCommand())
            let waiting = group.WaitForRevisionAsync(2L, noCancellation).AsTask()
            do! host.DisposeAsync()
            do! expectThrows<TableClosedException> "a wait ends with the group" (fun () -> waiting)
            let! outcome = group.ProposeAsync(put "late", noCancellation)
            let! barrier = group.ReadBarrierAsync noCancellation
            Expect.equal (outcome.Failure, barrier.Failure) (GroupFailure.Stopped, GroupFailure.Stopped) "calls after the stop"

            let! host, group = start node
            do! waitForBarrier group
            let leases = [ for lease in group.Reader.ReadLeases false -> lease.Id, lease.TtlSeconds ]
            Expect.equal (valueAt group, leases, group.Reader.IsPendingDeleteOrReplace) ("kept", [ 5L, 60L ], true) "after the restart"
            do! host.DropAsync(group.GroupId, noCancellation)
            Expect.isEmpty host.GroupsOnDisk "groups on the disk after a drop"
        })

let private closed =
    contract "a deleted table reports its last position, and refuses everything else" (fun fleet ->
        task {
            let! host, group = start (singleHost fleet)
            let! _ = proposeAndApply group (put "1")
            let! _ = proposeAndApply group (put "2")
            let reader = group.Reader
            let last = reader.ReadChainHash 2L
            do! host.DropAsync(group.GroupId, noCancellation)
            Expect.equal (reader.Revision, group.Status.Applied.Revision, reader.ReadChainHash 2L) (2L, 2L, last) "the last position"
            Expect.equal $"{group.Status.Fault}" "The table's group has stopped." "the status"
            Expect.throwsT<TableClosedException> (fun () -> valueAt group |> ignore) "a key"
            Expect.throwsT<TableClosedException> (fun () -> reader.OpenView().Dispose()) "a view"
            Expect.throwsT<TableClosedException> (fun () -> reader.ReadChainHash 1L |> ignore) "an earlier hash"

            Expect.throwsT<TableClosedException>
                (fun () -> reader.OpenChanges(3L, ChangeParts.ChangesAndOrigin).Read 1 |> ignore)
                "changes"

            let freshness = Regatta.Replication.Freshness.TableFreshness group
            let earlier = Regatta.Replication.Freshness.FreshnessWatermark(1L, ChainHash(), 5L)
            freshness.AddLeaderSiteWatermark &earlier
            Expect.equal freshness.FreshAsOf Int64.MinValue "a watermark that cannot be compared does not count"
        })

let private compacted =
    contract "the changelog keeps exactly the newest revisions" (fun fleet ->
        task {
            let! _, group = start (fleet.Hosts(1, ChangelogLimits(Nullable 4L, Nullable(), Nullable())).Head)

            for number in 1..10 do
                do! proposeAndApply group (put $"{number}") :> Task

            do! until "the changelog is compacted" (fun () -> Task.FromResult(group.Status.OldestRevision = 7L))
            let actual = [ for revision in [ 5L; 7L; 10L ] -> group.Reader.ReadChainHash(revision).Found ]
            Expect.equal actual [ false; true; true ] "the chain hashes of the revisions 5, 7 and 10"
        })

let private pinned =
    contract "the changelog keeps the changes after a snapshot until its site has caught up" (fun fleet ->
        task {
            let! source, group = start (fleet.Hosts(1, ChangelogLimits(Nullable 4L, Nullable(), Nullable())).Head)
            let! host, copy = start (singleHost fleet)
            do! waitForBarrier copy
            let fetch = Guid.NewGuid()

            let serve call request token =
                task {
                    let! reply = source.ServeSnapshotAsync(fetch, 7L, call, request, token)
                    source.Pins.OnSnapshotRequest(fetch, 7L, call, request.Span, reply.Span)
                    return reply
                }

            for number in 1..10 do
                do! proposeAndApply group (put $"{number}") :> Task

                if number = 3 then
                    do! host.StageRemoteSnapshotAsync(7L, RemoteSnapshotRpc serve, 1L, Nullable(), noCancellation) :> Task

            do! until "the changelog is compacted up to the snapshot" (fun () -> Task.FromResult(group.Status.OldestRevision = 3L))
            source.Pins.Release(7L, 3L)
            do! until "the changelog is compacted to its limit" (fun () -> Task.FromResult(group.Status.OldestRevision = 7L))
        })

let private history =
    contract "a table with history shows the revision up to which it is compacted" (fun fleet ->
        task {
            let! _, group = startAs (GroupSpec(7L, "table", (specOf 1L).Incarnation)) (singleHost fleet)
            let compaction = group.WaitForCompactionAsync(2L, noCancellation)

            for command in ([ put "1"; put "2"; put "3"; CompactCommand 2L ]: TableCommand list) do
                Expect.isFalse compaction.IsCompleted "the wait before the compaction"
                do! proposeAndApply group command :> Task

            do! compaction
            Expect.equal group.Reader.CompactRevision 2L "the revision before which the server refuses reads"
            use past = nonNull (group.Reader.OpenViewAt 2L)
            use records = past.Scan(KeyRange.Single((bytes "key").Memory))
            Expect.isTrue (records.MoveNext()) "the key at the second revision"
            Expect.equal (records.Value.ToArray()) "2"B "its value"
        })

let private snapshot =
    contract "a staged snapshot is installed once, and is refused if it is not newer or of another incarnation" (fun fleet ->
        task {
            let! source, original = start (singleHost fleet)
            let! _ = proposeAndApply original (put "copied")
            let! _ = proposeAndApply original (MarkRetiringCommand())

            let stage (host: IGroupHost) =
                let requester = Guid.NewGuid()

                let remote =
                    RemoteSnapshotRpc(fun call request token -> source.ServeSnapshotAsync(requester, 7L, call, request, token).AsTask())

                host.StageRemoteSnapshotAsync(7L, remote, 1L, Nullable(), noCancellation)

            let! host, group = start (singleHost fleet)
            do! waitForBarrier group
            let! install = stage host
            Expect.equal group.Reader.Revision 0L "staging changes nothing"

            for isFirst in [ true; false ] do
                let! result = proposeAndApply group install
                Expect.equal (box result) (box (ReplicatedResult(1L, isFirst))) "the result of the installation"

            Expect.equal
                (valueAt group, group.Reader.ReadChainHash(1L).Chain)
                ("copied", original.Reader.ReadChainHash(1L).Chain)
                "the copy"

            Expect.isFalse group.Reader.IsPendingDeleteOrReplace "only the original is retiring"
            do! expectThrows<IOException> "the same snapshot is refused" (fun () -> stage host)
            let! other, _ = startAs (specOf 2L) (singleHost fleet)
            do! expectThrows<InvalidDataException> "another incarnation is refused" (fun () -> stage other)
        })

let private exactRepair (name: string) (extra: TableCommand) =
    onRealNodes $"a node of three refuses to repair a table with an upstream's copy that has {name}" (fun fleet ->
        task {
            let hosts = fleet.Hosts(3, ChangelogLimits.Unlimited)
            let! nodes = Task.WhenAll(List.map start hosts)
            do! waitForBarrier (snd nodes[0])
            let! _ = proposeAndApply (snd nodes[0]) (put "same")

            for host, group in nodes do
                do! waitForBarrier group
                let! copy = host.CheckpointTableAsync(7L, 1L, noCancellation)
                do! copy.DisposeAsync()

            for file in Directory.GetFiles(fleet.Path "", "*.sst", SearchOption.AllDirectories) do
                if file.Contains "tables" && File.ReadAllText(file).Contains "namedefault" then
                    use stream = File.Open(file, FileMode.Open, FileAccess.Write, FileShare.ReadWrite)
                    stream.Write (bytes "rot").Span

            // The next copy is a new one, and so finds the damage.
            let! _ = proposeAndApply (snd nodes[0]) (DummyCommand())

            for host, group in nodes do
                do! waitForBarrier group
                do! expectThrows<exn> "a copy of a damaged table fails" (fun () -> host.CheckpointTableAsync(7L, 2L, noCancellation))

            let! source, original = start (singleHost fleet)

            for command in [ put "same" :> TableCommand; DummyCommand(); extra ] do
                do! proposeAndApply original command :> Task

            let remote =
                RemoteSnapshotRpc(fun call request token -> source.ServeSnapshotAsync(Guid.Empty, 7L, call, request, token).AsTask())

            let upstream = Repairs.RepairUpstream((fun _ -> remote), (fun _ _ -> Task.FromResult(Nullable 0L)))
            let repair () = Task.WhenAll [ for host, _ in nodes -> host.Repairs.RepairAsync(7L, upstream, noCancellation) ]
            do! eventually "the Raft leader refuses" (Array.exists (fun error -> $"{error}".Contains "exactly its own")) repair
        })

let private repairs = [ exactRepair "a later revision" (put "later"); exactRepair "a lease" (GrantLeaseCommand(5L, 60L)) ]

let tests =
    testList "contract of groups" ([ replicated; restarted; closed; compacted; pinned; history; snapshot ] @ repairs)
