/// Injects random faults into a site, one after the other, determined by a seed.
module Regatta.Tables.Tests.FaultSchedule

open System
open System.Collections.Concurrent
open System.Threading
open System.Threading.Tasks
open Regatta.RaftLog
open Regatta.Tables
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.Tables.Tests.InMemorySite
open Regatta.Tables.Tests.FaultyNetwork

type SiteFault =
    | Storm
    | Divide
    | Isolate
    | OneWay
    | Heal
    | Crash of node: int64 * losesUnsynced: bool
    | CrashAll
    | Hold of node: int64 * fails: bool
    | Flush
    | Move of node: int64 * target: int64
    | Restart

type FaultSchedule(site: Site, network: FaultyNetwork, groups: int64 list, seed: int) =
    let random = Random seed
    let pick (items: 'a list) = items[random.Next items.Length]
    let chance percent = random.Next 100 < percent
    let nodeLocks = dict [ for id in site.Ids -> id, new SemaphoreSlim(1) ]
    let installs = ConcurrentDictionary<struct (int64 * int64), Task>()
    let mutable installCount = 0
    let history = ConcurrentQueue<string>()

    /// One start, stop or swap of a node at a time.
    let withNodeLock (id: int64) (work: unit -> Task<unit>) =
        task {
            do! nodeLocks[id].WaitAsync()

            try
                do! work ()
            finally
                nodeLocks[id].Release() |> ignore
        }

    let start id =
        withNodeLock id (fun () ->
            task {
                if (site.TryNode id).IsNone then
                    let! _ = site.StartNode id
                    ()
            })

    let crash id losesUnsynced =
        // Unsynced writes are lost, or are still written without an acknowledgement. An installation may wait for a gate that is held until
        // then.
        if losesUnsynced then
            site.TryNode id |> Option.iter (fun node -> node.Gate.Fail(IO.IOException "a test pulls the plug"))

        withNodeLock id (fun () -> task { if (site.TryNode id).IsSome then do! site.Crash id })

    /// The state that the leader's node has on disk, as a snapshot would bring it.
    let install (id: int64) (need: SnapshotCatchUpRequest) =
        withNodeLock id (fun () ->
            task {
                let state = (site.Disk(need.LeaderNodeId).Table need.GroupId).State
                let localState = (site.Disk(id).Table need.GroupId).State
                let index = (GroupRuns.appliedOf state).Index

                match site.TryNode id with
                | Some node when isNull node.FailStop.Cause && index >= need.MinIndex && index > (GroupRuns.appliedOf localState).Index ->
                    Interlocked.Increment &installCount |> ignore
                    do! node.Install(need.GroupId, state)
                | _ -> ()
            })

    let pairs (sources: int64 list) (other: int64 list) =
        [ for a in sources do
              for b in other do
                  a, b
                  b, a ]

    let shuffled () = site.Ids |> List.sortBy (fun _ -> random.Next())

    let choose () =
        match random.Next 100 with
        | roll when roll < 16 -> Storm
        | roll when roll < 23 -> Divide
        | roll when roll < 30 -> Isolate
        | roll when roll < 35 -> OneWay
        | roll when roll < 54 -> Heal
        | roll when roll < 66 -> Crash(pick site.Ids, chance 70)
        | roll when roll < 69 -> CrashAll
        | roll when roll < 80 -> Hold(pick site.Ids, chance 60)
        | roll when roll < 87 -> Flush
        | roll when roll < 91 -> Move(pick site.Ids, pick site.Ids)
        | _ -> Restart

    let run fault =
        task {
            match fault with
            | Storm ->
                for a in site.Ids do
                    for b in site.Ids do
                        if a <> b && chance 60 then network.SetFaults(a, b, randomFaults random)
            | Divide ->
                let nodes = shuffled ()
                let few, many = List.splitAt (random.Next(1, nodes.Length)) nodes
                network.Cut(pairs few many)
            | Isolate ->
                let node = pick site.Ids
                network.Cut(pairs [ node ] (List.except [ node ] site.Ids))
            | OneWay ->
                let a = pick site.Ids

                network.Cut
                    [ for b in site.Ids do
                          if b <> a && chance 70 then (if chance 50 then (a, b) else (b, a)) ]
            | Heal -> network.Heal()
            | Crash(id, losesUnsynced) -> do! crash id losesUnsynced
            | CrashAll ->
                for id in shuffled () do
                    do! crash id (chance 70)

                for id in shuffled () do
                    do! start id
            | Hold(id, fails) ->
                match site.TryNode id with
                | Some node ->
                    node.Gate.Close()
                    do! Task.Delay(random.Next(1, 400))
                    if fails then do! crash id true else node.Gate.Open()
                | None -> ()
            | Flush ->
                for node in site.Nodes do
                    for group in node.Groups do
                        do! group.MaintainAsync()
            | Move(id, target) ->
                match site.TryNode id |> Option.bind _.TryGroup(pick groups) with
                | Some group ->
                    use limit = new CancellationTokenSource(random.Next(50, 3000))

                    try
                        let! _ = (group :> ITableGroup).MoveLeaderAsync(target, limit.Token).AsTask()
                        ()
                    with :? OperationCanceledException ->
                        ()
                | None -> ()
            | Restart ->
                for id in shuffled () do
                    do! start id
        }

    /// The injected faults, for the report of a failure.
    member _.History = List.ofSeq history

    member _.InstallCount = Volatile.Read &installCount

    /// A node says that it needs a state; it gets it as soon as nothing else is done to it.
    member _.OnSnapshotNeeded(id: int64, need: SnapshotCatchUpRequest) =
        let key = struct (id, need.GroupId)
        let completion = TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously)

        if installs.TryAdd(key, completion.Task) then
            task {
                try
                    do! install id need
                    completion.SetResult()
                with e ->
                    completion.SetException e

                installs.TryRemove key |> ignore
            }
            |> ignore

    member _.Run(steps: int) =
        task {
            for _ in 1..steps do
                let fault = choose ()
                history.Enqueue $"%A{fault}"
                do! run fault
                do! Task.Delay(random.Next(10, 350))
        }

    /// All nodes run, and the network is whole.
    member _.HealAll() =
        task {
            network.Heal()
            do! Task.WhenAll [| for id in site.Ids -> (start id :> Task) |]
        }
