/// Tests of several groups on three and five nodes, with the real consensus core and logs, and random faults determined by a seed.
module Regatta.Tables.Tests.RandomSiteTests

open System
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.RaftLog.Engines
open Regatta.Raft.DotNext
open Regatta.Tables
open Regatta.Tables.Groups
open Regatta.Testing
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests
open Regatta.RaftLog.Tests.Fixtures
open Regatta.Tables.Tests.GroupCalls
open Regatta.Tables.Tests.InMemorySite
open Regatta.Tables.Tests.FaultyNetwork
open Regatta.Tables.Tests.SafetyChecks
open Regatta.Tables.Tests.Watching
open Regatta.Tables.Tests.Workload
open Regatta.Tables.Tests.HistoryRecorder
open Regatta.Tables.Tests.FaultSchedule

let private groups = [ 7L; 8L; 9L ]

/// Of which whole histories are checked.
let private historyGroup = 10L
let private allGroups = groups @ [ historyGroup ]

/// Short timeouts: lost messages are detected soon, and every maintenance flushes tables and compacts logs.
let private options engine (random: Random) =
    GroupOptions(
        Engine = engine,
        ElectionTimeout = TimeSpan.FromMilliseconds 300.,
        MaxElectionTimeout = TimeSpan.FromMilliseconds 600.,
        HeartbeatInterval = TimeSpan.FromMilliseconds 60.,
        VoteTimeout = TimeSpan.FromMilliseconds 300.,
        AppendTimeout = TimeSpan.FromMilliseconds 400.,
        LeaderWaitTimeout = TimeSpan.FromSeconds 2.,
        ReadBarrierTimeout = TimeSpan.FromSeconds 2.,
        MaxApplyBatchBytes = (if random.Next 2 = 0 then 1L else 1L <<< 20),
        MaxEntryCommands = random.Next(1, 64),
        FlushThresholdBytes = 1L,
        RetainedLogBytes = 0L
    )

/// Asks again while there is no leader: in the end there is one.
let private confirmed (group: ITableGroup) =
    let rec ask () =
        task {
            let! outcome = group.ReadBarrierAsync(CancellationToken.None).AsTask()
            if not outcome.Succeeded then return! ask ()
        }

    ask ()

/// The group on a node, when it has come as far as this. One that gets a snapshot is another one afterwards.
let private waitForProgress (site: Site) (id: int64) (group: int64) (reached: TableGroup -> bool) =
    let rec poll () =
        task {
            match (site.Node id).TryGroup group with
            | Some found when reached found -> return found
            | _ ->
                do! Task.Delay 5
                return! poll ()
        }

    poll ()

let private finalChecks (site: Site) (checks: SafetyChecks) (workload: Workload) =
    task {
        for group in allGroups do
            let! leader = site.WaitForLeader(group, site.Ids)
            let! leading = waitForProgress site leader group (fun _ -> true)
            do! confirmed leading
            let revision = leading.Reader.Revision

            for id in site.Ids do
                let! found = waitForProgress site id group (fun found -> found.Reader.Revision >= revision)
                checks.CheckLog(id, group, LogContents.read found.Log)
                if group <> historyGroup then workload.Compare(id, group, found.Reader)
    }

let private run engine (nodes: int) (steps: int) (seed: int) =
    task {
        use directory = new TempDirectory()
        let checks = SafetyChecks()
        let mutable logOf = fun _ _ -> None
        let network = FaultyNetwork(seed, MessageChecker(checks, (fun node group -> logOf node group)))
        let mutable snapshots = fun _ _ -> ()

        let watch =
            { Started = watchGroup checks
              Applied = (fun node group state -> checks.Applied(node, group, state))
              NeedsSnapshot = (fun node need -> snapshots node need) }

        use site = new Site(directory.Path, nodes, allGroups, options engine (Random seed), watch)
        logOf <- fun node group -> site.TryNode node |> Option.bind _.TryGroup(group) |> Option.map _.Log
        let schedule = FaultSchedule(site, network, allGroups, seed)
        snapshots <- fun node need -> schedule.OnSnapshotNeeded(node, need)
        site.Network.Transport <- Some network
        do! site.Start()
        let workload = Workload(site, groups, checks, seed)
        use stop = new CancellationTokenSource()
        let recorder = HistoryRecorder(site, historyGroup, seed)

        let clients =
            [| for number in 1..6 -> workload.RunClient(number, stop.Token) :> Task
               for number in 1..4 -> recorder.RunClient(number, stop.Token) :> Task |]

        let mutable calls = 0

        try
            try
                do! schedule.Run steps
                stop.Cancel()
                do! await (Task.WhenAll clients)
                do! await (schedule.HealAll())
                do! await (finalChecks site checks workload)
                calls <- recorder.Check((site.Node site.Ids.Head).Group(historyGroup).Reader, checks)
            with e ->
                checks.RecordViolation $"it did not come to an end: {e}"
        finally
            stop.Cancel()
            network.Heal()

        match checks.Violations with
        | [] ->
            let stats, counts = checks.Stats, workload.Counts

            printfn
                "%d nodes, seed %d: %d elections, %d messages, %d snapshots; %d entries, %d committed, %d states applied; %d writes acknowledged, %d refused, %d unknown, %d reads, %d moments of leading, a history of %d calls"
                nodes
                seed
                stats.Elections
                network.MessageCount
                schedule.InstallCount
                stats.Entries
                stats.Committed
                stats.Applied
                counts.Acknowledged
                counts.Refused
                counts.Unknown
                counts.Reads
                counts.Moments
                calls
        | violations ->
            failtestf
                "%d nodes, seed %d (repeat: REGATTA_TEST_SEED=%d), after %s: %s"
                nodes
                seed
                Seed.current
                (String.concat "; " schedule.History)
                (String.concat Environment.NewLine (List.truncate 20 violations))
    }

let tests =
    testList
        "Random sites"
        [ for number in 1 .. Scale.pick 2 40 do
              let nodes = if number % 2 = 1 then 3 else 5
              let engine = if number % 4 < 2 then ConsensusEngine.Raft else DotNextEngine.Instance

              taskCase $"run {number}, {nodes} nodes, {engine}: nothing acknowledged is lost, no two nodes disagree"
              <| fun () -> run engine nodes (Scale.pick 30 120) (Seed.current + number) ]
