namespace Regatta.Releases.Tests.Simulation

open System
open System.Collections.Generic
open System.Collections.Immutable
open System.IO
open System.Threading.Tasks
open Google.Protobuf
open Regatta.Core
open Regatta.Replication
open Regatta.Replication.Feed
open Regatta.Replication.Pull
open Regatta.Replication.Tests

/// The network between a table's puller and the leader site's change feed. `find` returns the leader site's table if it is reachable.
[<Sealed>]
type internal Link(context: SimulationContext, oracle: Oracle, table: Replica, find: unit -> Replica option, reportsCompaction: bool) =
    /// For each revision that the puller has received, the leader site's revision when it was sent.
    let sentAt = Dictionary<int64, int64>()

    let unreachable () = raise (LeaderSiteException(LeaderSiteFailure.Unreachable, "the link is down"))
    let connect () : Replica = find () |> Option.defaultWith unreachable
    let travel token = context.Wait(max (table.StalledUntil - context.Time.Now) (context.While 60), token)

    let transmit (source: Replica) (item: FeedItem) =
        let recode (command: RevisedCommand) =
            sentAt[command.Revision] <- source.Revision
            RevisedCommand(command.Revision, CommandMessages.Read(CommandMessages.Of(ByteString.Empty, command)))

        let received: FeedItem =
            match item with
            | :? FeedItem.Commands as commands -> FeedItem.Commands((Seq.map recode commands.Items).ToImmutableArray())
            | _ -> item

        let compacted = if reportsCompaction then source.Applied.Compacted else 0L
        PulledItem(received, source.Revision, source.Incarnation, Compacted = compacted, IsStaged = true)

    let checkEnd revision =
        if (oracle.At sentAt[revision]).Retracts(oracle.At revision) then
            context.Blame $"contained: {table} takes revision {revision}, which was retracted before it was sent"

    /// Fails if a proposal of the puller would show a release whose retraction it could know of.
    member this.Check(command: TableCommand) : unit =
        match command with
        | :? ReplicatedBatch as batch -> this.Check(Seq.last batch.Commands)
        | :? ReleaseCommand as release -> checkEnd release.Revision
        | :? BreakCommand as jump -> checkEnd jump.Revision
        | :? InstallCommand as install -> checkEnd install.Revision
        | _ -> ()

    interface ILeaderSite with
        member _.TablesAsync _ = raise (NotSupportedException())

        // The clocks are right, so the break of a forced promotion is always high enough.
        member _.BreakAsync(_, _, above, _) = if connect().Applied.Break.Revision > above then Task.FromResult true else unreachable ()

        member _.PullAsync(_, position, token) =
            let source = connect ()
            let feed = ChangeFeed(source, source.Incarnation, context.Choose [| 1; 1_000; 100_000 |], context.Time)
            let items = feed.ReadAsync(position, true, token).GetAsyncEnumerator token
            let current = ref (PulledItem())

            let next () =
                task {
                    let! hasNext = items.MoveNextAsync()

                    if hasNext then
                        current.Value <- transmit source items.Current
                        do! travel token
                        if connect () <> source || context.Happens 2 then unreachable ()

                    return hasNext
                }

            { new IAsyncEnumerable<PulledItem> with
                member _.GetAsyncEnumerator _ =
                    { new IAsyncEnumerator<PulledItem> with
                        member _.Current = current.Value
                        member _.MoveNextAsync() = ValueTask<bool>(next ())
                        member _.DisposeAsync() = items.DisposeAsync() } }

    interface ISnapshotSource with
        member _.StageAsync(_, _, _, least, token) =
            task {
                let source = connect ()
                let state = source.Applied
                if state.Revision < least then raise (IOException "the snapshot is too old")
                table.Snapshots[state.Revision] <- source.Store.State
                do! travel token
                sentAt[state.Revision] <- source.Revision
                return InstallCommand(state.Incarnation, state.Revision, state.Chain, UInt128.One, Epoch = state.Epoch)
            }
