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
let private historic = 10L
let private all = groups @ [ historic ]

/// Short timeouts: lost messages are detected soon, and every maintenance flushes tables and compacts logs.
let private options engine (random: Random) =
    GroupOptions(
        Engine = engine,
        ElectionTimeout = TimeSpan.FromMilliseconds 300.,
        MaxElectionTimeout = TimeSpan.FromMilliseconds 600.,
        HeartbeatInterval = TimeSpan.FromMilliseconds 60.,
        VoteTimeout = TimeSpan.FromMilliseconds 300.,
        AppendTimeout = TimeSpan.FromMilliseconds 400.,
        LeaderTimeout = TimeSpan.FromSeconds 2.,
        BarrierTimeout = TimeSpan.FromSeconds 2.,
        ApplyBytes = (if random.Next 2 = 0 then 1L else 1L <<< 20),
        EntryCommands = random.Next(1, 64),
        FlushBytes = 1L,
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
let private atLeast (site: Site) (id: int64) (group: int64) (reached: TableGroup -> bool) =
    let rec look () =
        task {
            match (site.Node id).TryGroup group with
            | Some found when reached found -> return found
            | _ ->
                do! Task.Delay 5
                return! look ()
        }

    look ()

let private closing (site: Site) (checks: SafetyChecks) (workload: Workload) =
    task {
        for group in all do
            let! leader = site.Leader(group, site.Ids)
            let! leading = atLeast site leader group (fun _ -> true)
            do! confirmed leading
            let revision = leading.Reader.Revision

            for id in site.Ids do
                let! found = atLeast site id group (fun found -> found.Reader.Revision >= revision)
                checks.Log(id, group, LogContents.read found.Entries)
                if group <> historic then workload.Compare(id, group, found.Reader)
    }

let private run engine (nodes: int) (steps: int) (seed: int) =
    task {
        use directory = new TemporaryDirectory()
        let checks = SafetyChecks()
        let mutable logOf = fun _ _ -> None
        let network = FaultyNetwork(seed, Listener(checks, (fun node group -> logOf node group)))
        let mutable snapshots = fun _ _ -> ()

        let watch =
            { Started = watchGroup checks
              Applied = (fun node group state -> checks.Applied(node, group, state))
              NeedsSnapshot = (fun node need -> snapshots node need) }

        use site = new Site(directory.Path, nodes, all, options engine (Random seed), watch)
        logOf <- fun node group -> site.TryNode node |> Option.bind _.TryGroup(group) |> Option.map _.Entries
        let schedule = FaultSchedule(site, network, all, seed)
        snapshots <- fun node need -> schedule.NeedsSnapshot(node, need)
        site.Network.Carrier <- Some network
        do! site.Start()
        let workload = Workload(site, groups, checks, seed)
        use stop = new CancellationTokenSource()
        let recorder = HistoryRecorder(site, historic, seed)

        let clients =
            [| for number in 1..6 -> workload.Client(number, stop.Token) :> Task
               for number in 1..4 -> recorder.Client(number, stop.Token) :> Task |]

        let mutable calls = 0

        try
            try
                do! schedule.Run steps
                stop.Cancel()
                do! soon (Task.WhenAll clients)
                do! soon (schedule.End())
                do! soon (closing site checks workload)
                calls <- recorder.Check((site.Node site.Ids.Head).Group(historic).Reader, checks)
            with e ->
                checks.Violated $"it did not come to an end: {e}"
        finally
            stop.Cancel()
            network.Heal()

        match checks.Violations with
        | [] ->
            let seen, told = checks.Figures, workload.Counts

            printfn
                "%d nodes, seed %d: %d elections, %d messages, %d snapshots; %d entries, %d committed, %d states applied; %d writes acknowledged, %d refused, %d unknown, %d reads, %d moments of leading, a history of %d calls"
                nodes
                seed
                seen.Elections
                network.Messages
                schedule.Installed
                seen.Entries
                seen.Committed
                seen.Applied
                told.Acknowledged
                told.Refused
                told.Unknown
                told.Reads
                told.Moments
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
