namespace Regatta.Replication.Tests

open System
open System.IO
open System.Threading.Tasks
open Regatta.Core
open Regatta.Replication.Pull

/// Stages snapshots of the leader site's tables on a majority of the follower site. Unlike the real source it does not refuse unsuitable
/// snapshots before they are proposed, because the log entry must be safe by itself. `answer`: the site that answers a request for a
/// snapshot.
[<Sealed>]
type LeaderSiteSnapshots(context: SimulationContext, answer: string -> Answer) =
    let mutable files = 0UL

    /// The state that is given, and which revision it is at.
    let choose (answering: Answering) (node: FollowerNode) =
        let table = answering.Table
        let isOld = context.IsStormy && context.Random.Next 3 = 0
        let revision = if isOld then context.Random.NextInt64(table.Revision + 1L) else table.Revision
        let refuses = context.Random.Next 3 = 0

        if answering.IsFork then
            // A state does not say what it comes from: below its changelog a fork cannot be told from the table's own history.
            raise (IOException "the simulation gives no state of a fork")
        elif table.Incarnation <> node.Group.Incarnation && refuses then
            raise (InvalidDataException $"a state of life {table.Incarnation}")
        elif revision = 0L || revision <= node.Revision && refuses then
            raise (IOException $"a state at revision {revision}, no newer than the table's")

        revision

    let fetch (node: FollowerNode) name token =
        task {
            do! context.Wait(context.While(context.Choose [| 50; 600; 3000 |]), token)
            if context.Happens 10 then raise (IOException "the connection broke")
            if context.Happens 5 then raise (TimeoutException())
            if context.Happens 3 then raise (InvalidDataException "damaged")

            match answer name with
            | Nobody
            | NoSuchTable -> return raise (IOException "nobody has it")
            | Answers answering ->
                let table = answering.Table
                let revision = choose answering node
                files <- files + 1UL
                let install = InstallCommand(table.Incarnation, revision, snd (table.At revision), UInt128(uint64 context.Seed, files))
                context.Tell(fun () -> $"{node} has a state of {table} at revision {revision}")
                node.Table.Stage(install, table.Kept revision)
                return install, table.Kept revision
        }

    let spread (node: FollowerNode) (install: InstallCommand) state token =
        task {
            do! context.Wait(context.While 300, token)
            let others = node.Group.Nodes |> Array.filter (fun other -> other.Id <> node.Id)
            context.Random.Shuffle others
            let isOnAll = context.Random.Next 3 = 0

            for other in Array.truncate (if isOnAll then others.Length else others.Length / 2) others do
                other.Table.Stage(install, state)
        }

    interface ISnapshotSource with
        member _.StageAsync(group, name, _, _, token) =
            task {
                let node = group :?> FollowerNode

                let! install, state =
                    match node.Table.Staged with
                    | Some staged -> Task.FromResult staged
                    | None -> fetch node name token

                do! spread node install state token
                return install
            }
