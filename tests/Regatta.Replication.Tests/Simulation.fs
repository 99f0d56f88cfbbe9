/// Simulates replication between two sites in virtual time and on one thread: real tables, changelogs, feeds and pullers, with simulated
/// Raft groups and a faulty network. Everything is determined by the seed.
module Regatta.Replication.Tests.Simulation

open System
open System.Collections.Generic
open System.Threading
open System.Threading.Tasks
open Microsoft.Extensions.Logging.Abstractions
open Regatta.Core
open Regatta.Replication.Pull

[<NoComparison>]
type Outcome =
    {
        Faults: string list
        Trace: string list
        /// The leader site's last revisions.
        Revisions: int64
        /// How many of them the follower site had when the storm was over.
        InStorm: int64
        /// In the follower site's logs.
        Entries: int64
        /// Number of nodes that installed a snapshot, and that lacked one.
        Installed: int64
        Stalled: int64
        /// Tables that were deleted and made again.
        Remade: int
        /// Of sessions that hopped.
        Reads: int
        /// That watches were told of, which hopped, too.
        Events: int
        /// What the pullers said of themselves.
        States: Set<PullState>
    }

let private options windowBytes =
    PullOptions(
        WindowBytes = windowBytes,
        FirstWait = TimeSpan.FromMilliseconds 50.,
        LongestWait = TimeSpan.FromSeconds 1.,
        PollInterval = TimeSpan.FromMilliseconds 500.
    )

/// How long the storm lasts, and what the site may take to have everything when it is over: all that was begun in it has ended, and the longest wait has passed.
let private storm = TimeSpan.FromSeconds 12.
let private calm = TimeSpan.FromSeconds 15.

/// A node of the follower site, and what pulls there; it may be stopped and started, and it may die.
[<Sealed>]
type private Node(context: SimulationContext, id: int64, site: ILeaderSite, states: ISnapshotSource) =
    let mutable stop = new CancellationTokenSource()
    let mutable running: (SitePuller * Task) option = None
    let mutable tables: ReplicatedTable list = []

    member _.Id = id
    member _.Add table = tables <- tables @ [ table ]
    member _.Remove table = tables <- tables |> List.filter (fun other -> not (Object.ReferenceEquals(other, table)))

    member _.Start() =
        let options = options (context.Choose [| 1L; 400L; 1L <<< 20 |])
        let targets = fun () -> tables |> Seq.map (fun table -> table.Target id)

        let puller =
            SitePuller(targets, id, true, site, options, context.Random, context.Time, NullLogger<SitePuller>.Instance, states)

        stop <- new CancellationTokenSource()
        // The simulated groups have no signal for a change of their leader.
        let nextChange () = Task.Delay(TimeSpan.FromMilliseconds 50., context.Time)
        running <- Some(puller, puller.RunAsync(nextChange, stop.Token))

    member _.Stop() =
        match running with
        | Some(_, task) ->
            stop.Cancel()
            if not task.IsCompletedSuccessfully then context.Blame $"the puller of node {id} did not stop at once"
            running <- None
        | None -> ()

    member node.Crash() =
        node.Stop()

        for table in tables do
            table.Group(id).Crash()

    member node.Restart() =
        for table in tables do
            table.Group(id).Restart()

        if running.IsNone then node.Start()

    member _.Status(table: ReplicatedTable) =
        running |> Option.bind (fun (puller, _) -> puller.Status table.Incarnation.Number |> Option.ofObj)

    member node.Statuses = tables |> List.choose node.Status

/// An event that happens again and again, as long as the storm lasts.
let rec private again (context: SimulationContext) longest event =
    context.After(
        TimeSpan.FromMilliseconds(float (context.Random.Next longest)),
        fun () ->
            if context.IsStormy then
                event ()
                again context longest event
    )

/// An event that happens again and again, in the storm and after it.
let rec private always (context: SimulationContext) (milliseconds: float) event =
    context.After(
        TimeSpan.FromMilliseconds milliseconds,
        fun () ->
            event ()
            always context milliseconds event
    )

/// Deletes and recreates the table at the leader site. The nodes of the follower site learn about it later.
let private remake (context: SimulationContext) (site: LeaderSite) (nodes: Node array) (old: ReplicatedTable) isNewest bug =
    let incarnation = Incarnation(old.Incarnation.History, old.Incarnation.Number + 1L)
    let made = ReplicatedTable(context, old.Name, incarnation, Some old.Own, bug)
    context.Tell(fun () -> $"{old.Own} is deleted, and {made.Own} made")
    site[old.Name] <- NoSuchTable
    context.After(context.While 500, (fun () -> if isNewest made then made.AnswerAt site ()))

    for node in nodes do
        context.After(
            context.While 2000,
            fun () ->
                node.Remove old
                old.Group(node.Id).Close()
                context.After(context.While 1000, (fun () -> if not (made.Group(node.Id).IsClosed) then node.Add made))
        )

    made

let private checkTheEnd (context: SimulationContext) (nodes: Node array) (table: ReplicatedTable) =
    for node in table.Groups.Nodes do
        if node.Revision <> table.Own.Revision then
            context.Blame
                $"{node} is at revision {node.Revision} when all has been well for {calm}, and the leader site at {table.Own.Revision}"

    match nodes[int table.Groups.Leader - 1].Status table with
    | Some status when status.State = PullState.Following && status.LeaderSiteRevision = table.Own.Revision -> ()
    | other -> context.Blame $"the puller of {table.Own} says in the end: {other}"

let run (bug: PlantedBug) (isTraced: bool) (seed: int) =
    let context = SimulationContext(seed, isTraced)
    let site = LeaderSite context
    let history = Guid "0b35b0cd-d6cb-41fd-8eb0-1d1e4f7eb1d5"
    let lasting = ReplicatedTable(context, "lasting", Incarnation(history, 7L), None, bug)
    let mutable passing = ReplicatedTable(context, "passing", Incarnation(history, 20L), None, bug)
    let mutable former = []
    let mutable said = Set.empty
    let tables () = [ lasting; passing ]

    // The next call after the one that says that a state is needed may be answered by somebody else.
    let answerForStates name =
        if context.IsStormy && context.Random.Next 3 = 0 then
            (if name = lasting.Name then lasting else passing).Intruder()
        else
            site[name]

    let states = LeaderSiteSnapshots(context, answerForStates)
    let nodes = [| for id in 1L .. 3L -> Node(context, id, site, states) |]

    for table in tables () do
        table.AnswerAt site ()

        for node in nodes do
            node.Add table

    for node in nodes do
        node.Start()

    let bounds = Dictionary<ReplicatedTable, Bounds>(HashIdentity.Reference)

    let boundsOf table =
        match bounds.TryGetValue table with
        | true, found -> found
        | false, _ ->
            let made = Bounds(context, site, table, bug)
            bounds.Add(table, made)
            made

    always context 200. (fun () ->
        for table in tables () do
            for index in 0..2 do
                (boundsOf table).Probe index)

    let watchers = Dictionary<ReplicatedTable, Watchers>(HashIdentity.Reference)

    let watchersOf table =
        match watchers.TryGetValue table with
        | true, found -> found
        | false, _ ->
            let made = Watchers(context, table)
            watchers.Add(table, made)
            made

    again context 150 (fun () ->
        for table in tables () do
            (watchersOf table).Step())

    let sessions = [ for _ in 1..3 -> HoppingSession(context, tables, bug) ]

    again context 300 (fun () ->
        for session in sessions do
            session.Step())

    again context 200 (fun () ->
        for node in nodes do
            for status in node.Statuses do
                said <- Set.add status.State said)

    again context 1000 (fun () ->
        let table = context.Choose [| lasting; lasting; passing |]

        for _ in 0 .. context.Random.Next 4 do
            table.Own.Write())

    again context 1500 (fun () -> (context.Choose [| lasting; passing |]).Own.Compact())
    again context 3000 (fun () -> (context.Choose [| lasting; passing |]).Groups.Lead(int64 (context.Random.Next 4)))

    again context 2000 (fun () ->
        let table = context.Choose [| lasting; passing |]
        if context.Random.Next 2 = 0 then table.AnswerAt site () else site[table.Name] <- table.Intruder())

    again context 10_000 (fun () ->
        former <- passing :: former
        passing <- remake context site nodes passing (fun table -> Object.ReferenceEquals(table, passing)) bug)

    again context 6000 (fun () ->
        let node = context.Choose nodes

        if context.Random.Next 2 = 0 then
            node.Stop()
        else
            node.Crash()

            for known in bounds.Values do
                known.Forget(int node.Id - 1)

            for known in watchers.Values do
                known.Forget(int node.Id - 1)

        context.After(context.While 500, node.Restart))

    let mutable inStorm = 0L

    let play () =
        context.Time.Advance storm
        context.IsStormy <- false
        inStorm <- tables () |> List.sumBy _.Groups.CommittedRevision
        context.Tell(fun () -> "the storm is over")

        for table in tables () do
            table.AnswerAt site ()
            table.Groups.Lead(1L + int64 (context.Random.Next 3))

        context.Time.Advance calm
        tables () |> List.iter (checkTheEnd context nodes)

        for table in tables () do
            (boundsOf table).CheckTheEnd()
            (watchersOf table).CheckTheEnd()

        for node in nodes do
            node.Stop()

    try
        play ()
    with e ->
        context.Blame(string e)

    context.Time.Strayed
    |> Option.iter (fun where -> context.Blame $"something ran on another thread, and the simulation is not repeatable: {where}")

    let total field = tables () @ former |> List.sumBy field

    { Faults = context.Faults
      Trace = context.Trace
      Revisions = tables () |> List.sumBy _.Own.Revision
      InStorm = inStorm
      Entries = total _.Groups.Commit
      Installed = total _.Groups.Installed
      Stalled = total _.Groups.Stalled
      Remade = former.Length
      Reads = sessions |> List.sumBy _.Reads
      Events = watchers.Values |> Seq.sumBy _.Had
      States = said }
