namespace Regatta.Node.Tests

open System
open System.Collections.Concurrent
open System.Threading
open System.Threading.Tasks
open Regatta.Core
open Regatta.RaftLog
open Regatta.Tables
open Regatta.Tables.Hosting
open Regatta.Storage

/// The behaviours of a fake group.
type Behaviour =
    | Works
    | Refuses of GroupFailure * reason: string
    /// Refuses proposals, but serves read barriers.
    | HasFullDisk
    /// Accepts a proposal and never completes it, so its outcome is unknown when the caller's deadline passes. Read barriers also never
    /// complete.
    | Hangs
    /// Has no leader and waits until the caller's deadline passes: then nothing was written.
    | Leaderless
    /// Has endless records, so a scan only ends when it is cancelled.
    | Endless
    /// Is always past the requested revision.
    | RunsAhead
    /// Applies a proposal, and is withheld from then on. The caller learns the outcome, or that it is unknown.
    | WithheldAfterWrite of isKnown: bool
    /// Applies a proposal. From then on no view of the table can be opened, as while a snapshot replaces it.
    | ClosedAfterWrite
    /// The next transactions end with these failures. `None` is applied, and so are all later ones.
    | FailsInTurn of GroupFailure list * refusesReads: bool

module private Endless =
    /// A real table that repeats its first record endlessly.
    let view (inner: ITableView) =
        { new ITableView with
            member _.Revision = inner.Revision
            member _.TryGetHeader(key, header) = inner.TryGetHeader(key, &header)
            member _.TryGet(key, header, value) = inner.TryGet(key, &header, &value)
            member _.Dispose() = inner.Dispose()

            member _.Scan range =
                let cursor = inner.Scan range
                let some = cursor.MoveNext()

                { new ITableCursor with
                    member _.MoveNext() = some
                    member _.Key = cursor.Key
                    member _.Header = cursor.Header
                    member _.Value = cursor.Value
                    member _.Dispose() = cursor.Dispose() } }

    let reader (inner: ITableReader) =
        { new ITableReader with
            member _.Revision = inner.Revision
            member _.Epoch = inner.Epoch
            member _.Get(key, withValue) = inner.Get(key, withValue)
            member _.ReadChainHash revision = inner.ReadChainHash revision
            member _.OpenChanges(from, parts) = inner.OpenChanges(from, parts)
            member _.RevisionTimes = inner.RevisionTimes
            member _.OpenView() = view (inner.OpenView()) }

    let wrapOpening (opening: ValueTask<ViewWithChainHash | null>) : Task<ViewWithChainHash | null> =
        task {
            let! opened = opening
            let wrap (real: ViewWithChainHash) : ViewWithChainHash | null = new ViewWithChainHash(view real.View, real.Chain)

            return
                match opened with
                | null -> null
                | real -> wrap real
        }

module private Closed =
    let reader (inner: ITableReader) =
        { new ITableReader with
            member _.Revision = inner.Revision
            member _.Epoch = inner.Epoch
            member _.Get(key, withValue) = inner.Get(key, withValue)
            member _.ReadChainHash revision = inner.ReadChainHash revision
            member _.OpenChanges(from, parts) = inner.OpenChanges(from, parts)
            member _.RevisionTimes = inner.RevisionTimes
            member _.OpenViewAt _ = raise (TableClosedException "the table")
            member _.OpenView() = raise (TableClosedException "the table") }

/// A real group with a changed behaviour.
type FaultyGroup(inner: ITableGroup, behaviour: unit -> Behaviour) =
    let mutable isUnavailable = false
    let mutable closed = false
    let failureIndex = ref -1

    let untilCancelled (token: CancellationToken) =
        task {
            let cancelled = TaskCompletionSource()
            use _ = token.Register(fun () -> cancelled.TrySetResult() |> ignore)
            do! cancelled.Task
        }

    interface ITableGroup with
        member _.GroupId = inner.GroupId

        member _.Reader =
            match behaviour () with
            | Endless -> Endless.reader inner.Reader
            | ClosedAfterWrite when closed -> Closed.reader inner.Reader
            | _ -> inner.Reader

        member _.Term = inner.Term

        member _.LeaderNodeId =
            match behaviour () with
            | Refuses(GroupFailure.NoLeader, _) -> 0L
            | _ -> inner.LeaderNodeId

        member _.Fault = inner.Fault
        member _.UnavailableReason = if isUnavailable then "a test withholds it" else inner.UnavailableReason
        member _.Status = inner.Status
        member _.WaitForRevisionAsync(revision, token) = inner.WaitForRevisionAsync(revision, token)
        member _.WaitForCompactionAsync(revision, token) = inner.WaitForCompactionAsync(revision, token)
        member _.DisposeAsync() = inner.DisposeAsync()
        member _.GetLastQuorumContactAsync token = inner.GetLastQuorumContactAsync token

        member _.OpenViewAsync(revision, token) =
            match behaviour () with
            | RunsAhead -> ValueTask<ViewWithChainHash | null>(null: ViewWithChainHash | null)
            | Endless -> ValueTask<ViewWithChainHash | null>(Endless.wrapOpening (inner.OpenViewAsync(revision, token)))
            | _ -> inner.OpenViewAsync(revision, token)

        member _.MoveLeaderAsync(nodeId, token) =
            match behaviour () with
            | Works
            | RunsAhead
            | WithheldAfterWrite _
            | ClosedAfterWrite
            | HasFullDisk
            | FailsInTurn _
            | Endless -> inner.MoveLeaderAsync(nodeId, token)
            | Refuses(_, reason) -> ValueTask<string | null>(reason: string | null)
            | Leaderless
            | Hangs ->
                ValueTask<string | null>(
                    task {
                        do! untilCancelled token
                        token.ThrowIfCancellationRequested()
                        return null
                    }
                )

        member _.ProposeAsync(command, token) =
            match behaviour () with
            | Works
            | RunsAhead
            | Endless -> inner.ProposeAsync(command, token)
            | FailsInTurn(failures, _) ->
                match (if command :? TxnCommand then List.tryItem (Interlocked.Increment &failureIndex.contents) failures else None) with
                | Some failure when failure <> GroupFailure.None -> ValueTask<ProposalOutcome>(ProposalOutcome.Failed(failure, "a test"))
                | _ -> inner.ProposeAsync(command, token)
            | ClosedAfterWrite ->
                ValueTask<ProposalOutcome>(
                    task {
                        let! outcome = inner.ProposeAsync(command, token)
                        closed <- true
                        return outcome
                    }
                )
            | WithheldAfterWrite isKnown ->
                ValueTask<ProposalOutcome>(
                    task {
                        let! outcome = inner.ProposeAsync(command, token)
                        isUnavailable <- true
                        return if isKnown then outcome else ProposalOutcome.Failed(GroupFailure.Unknown, "the leader has changed")
                    }
                )
            | HasFullDisk -> ValueTask<ProposalOutcome>(ProposalOutcome.Failed(GroupFailure.DiskFull, "the disk is full"))
            | Refuses(failure, reason) -> ValueTask<ProposalOutcome>(ProposalOutcome.Failed(failure, reason))
            | Hangs ->
                ValueTask<ProposalOutcome>(
                    task {
                        do! untilCancelled token
                        return ProposalOutcome.Failed(GroupFailure.Unknown, "cancelled after it was proposed")
                    }
                )
            | Leaderless ->
                ValueTask<ProposalOutcome>(
                    task {
                        do! untilCancelled token
                        return ProposalOutcome.Failed(GroupFailure.Cancelled, "cancelled before it was proposed")
                    }
                )

        member _.ReadBarrierAsync token =
            match behaviour () with
            | Works
            | RunsAhead
            | WithheldAfterWrite _
            | ClosedAfterWrite
            | HasFullDisk
            | FailsInTurn(_, false)
            | Endless -> inner.ReadBarrierAsync token
            | FailsInTurn(_, true) -> ValueTask<BarrierOutcome>(BarrierOutcome(GroupFailure.NoLeader, "a test refuses reads"))
            | Refuses(failure, reason) -> ValueTask<BarrierOutcome>(BarrierOutcome(failure, reason))
            | Leaderless
            | Hangs ->
                ValueTask<BarrierOutcome>(
                    task {
                        do! untilCancelled token
                        return BarrierOutcome(GroupFailure.Cancelled, "cancelled")
                    }
                )

/// A real host with faulty groups, selected by the table's name. It can also fail completely.
type FaultyHost(inner: IGroupHost) =
    let behaviours = ConcurrentDictionary<string, Behaviour>()
    let damaged = ConcurrentDictionary<string, string>()
    let groups = ConcurrentDictionary<int64, ITableGroup>()
    let failure = TaskCompletionSource<string>(TaskCreationOptions.RunContinuationsAsynchronously)

    member _.Set(table: string, behaviour: Behaviour) = behaviours[table] <- behaviour
    /// The table's group cannot be started, as if its files were damaged.
    member _.Damage(table: string, reason: string) = damaged[table] <- reason
    /// Starting the table's group waits until it is given up, as for another node that is away.
    member val BlockedTable: string option = None with get, set
    member val HasLostDisk = false with get, set
    /// Completes when one waits so.
    member val StartBlocked = TaskCompletionSource TaskCreationOptions.RunContinuationsAsynchronously
    /// The disk fails when the table's group is to be started, and one waits.
    member val FailingTable: string option = None with get, set
    /// The failure is reported, and ends the existing groups.
    member val FailsWholeNode = false with get, set
    member _.Repair(table: string) = damaged.TryRemove table |> ignore
    /// Dropping a group deletes nothing, as if the node had been killed before it could.
    member val KeepOnDrop = false with get, set
    /// Closing the groups waits for this.
    member val Closing = Task.CompletedTask with get, set
    member _.Fail(cause: string) = failure.SetResult cause
    /// The tables' files are damaged on the disk, so that none can be given to followers.
    member val FilesDamaged = false with get, set
    /// How often files were asked for.
    member val FileRequestCount = 0 with get, set

    interface IGroupHost with
        member _.Pins = inner.Pins
        member _.add_LeaderChanged handler = inner.add_LeaderChanged handler
        member _.remove_LeaderChanged handler = inner.remove_LeaderChanged handler
        member _.PeerRpc = inner.PeerRpc
        member _.Membership = inner.Membership
        member _.Purges = inner.Purges
        member _.Repairs = inner.Repairs
        member _.GroupsOnDisk = inner.GroupsOnDisk
        member _.CanServeLocalCopy(groupId, withWholeLog) = inner.CanServeLocalCopy(groupId, withWholeLog)
        member host.MustFetchBeforeStart _ = host.HasLostDisk
        member _.NodeDisks = inner.NodeDisks
        member _.DiskShortage = inner.DiskShortage
        member _.CurrentRaftLoopPassDuration = inner.CurrentRaftLoopPassDuration
        member _.IsLogSlow = inner.IsLogSlow
        member _.GetCurrentApplyDuration groupId = inner.GetCurrentApplyDuration groupId
        member _.ReplacedCopies = inner.ReplacedCopies

        member _.StageRemoteSnapshotAsync(groupId, remote, minRevision, copied, token) =
            inner.StageRemoteSnapshotAsync(groupId, remote, minRevision, copied, token)

        member _.StageUpstreamSnapshotAsync(groupId, remote, minRevision, purpose, token) =
            inner.StageUpstreamSnapshotAsync(groupId, remote, minRevision, purpose, token)

        member _.DownloadHistoryAsync(groupId, remote, minRevision, token) = inner.DownloadHistoryAsync(groupId, remote, minRevision, token)

        member _.GetDiskRefusal(groupId, command) = inner.GetDiskRefusal(groupId, command)
        member _.OpenReplacedCopy(replaced, table) = inner.OpenReplacedCopy(replaced, &table)

        member _.BuildSnapshotAsync(incarnation, revision, epoch, historyBreak, pages, token) =
            inner.BuildSnapshotAsync(incarnation, revision, epoch, historyBreak, pages, token)

        member _.CheckpointTableAsync(groupId, minRevision, token) = inner.CheckpointTableAsync(groupId, minRevision, token)

        member host.ServeSnapshotAsync(requester, groupId, call, request, token) =
            host.FileRequestCount <- host.FileRequestCount + 1
            if host.FilesDamaged then raise (StorageCorruptionException "000001.sst is shorter than it was")
            inner.ServeSnapshotAsync(requester, groupId, call, request, token)

        member _.FatalFailure = Task.WhenAny(inner.FatalFailure, failure.Task).Unwrap()
        member host.DisposeAsync() = ValueTask(Task.WhenAll(inner.DisposeAsync().AsTask(), host.Closing))

        member host.StartAsync(spec, token) =
            match damaged.TryGetValue spec.Name with
            | _ when host.FailingTable = Some spec.Name ->
                ValueTask<ITableGroup>(
                    task {
                        do! host.StartBlocked.Task

                        if host.FailsWholeNode then
                            host.Fail "the disk is gone"

                            for group in groups.Values do
                                do! group.DisposeAsync()

                        return! Task.FromException<ITableGroup>(IO.IOException "Input/output error")
                    }
                )
            | _ when host.BlockedTable = Some spec.Name ->
                ValueTask<ITableGroup>(
                    task {
                        host.StartBlocked.TrySetResult() |> ignore
                        do! Task.Delay(Timeout.InfiniteTimeSpan, TimeProvider.System, token)
                        return! inner.StartAsync(spec, token)
                    }
                )
            | true, reason -> ValueTask<ITableGroup>(Task.FromException<ITableGroup>(IO.InvalidDataException reason))
            | _ ->
                ValueTask<ITableGroup>(
                    task {
                        let! group = inner.StartAsync(spec, token)

                        let behaviour () =
                            match behaviours.TryGetValue spec.Name with
                            | true, behaviour -> behaviour
                            | _ -> Works

                        return groups.GetOrAdd(spec.GroupId, (fun _ -> FaultyGroup(group, behaviour) :> ITableGroup))
                    }
                )

        member _.TryGet(groupId, group) =
            match groups.TryGetValue groupId with
            | true, found ->
                group <- found
                true
            | _ -> false

        member this.DropAsync(groupId, token) =
            groups.TryRemove groupId |> ignore

            if this.KeepOnDrop then ValueTask.CompletedTask else inner.DropAsync(groupId, token)

        member _.QuarantineAsync(groupId, epoch, spec, token) = inner.QuarantineAsync(groupId, epoch, spec, token)
