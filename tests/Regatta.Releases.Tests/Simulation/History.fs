namespace Regatta.Releases.Tests.Simulation

open System
open Regatta.Core
open Regatta.Replication.Tests

/// Three sites release under faults, and must converge once the faults stop. Runs on one thread in virtual time; the seed decides all.
[<Sealed>]
type internal History(context: SimulationContext, bug: PlantedBug) =
    let oracle = Oracle context
    let operator = Operator(context, oracle, bug)
    let sites = [| for number in 1..3 -> Site(context, oracle, number, bug) |]
    let controllers = [| for site in sites -> Controller(context, oracle, site, bug) |]
    let mutable epoch = SiteEpoch()
    let mutable handover: SiteEpoch option = None
    let mutable lastBreak = 0L

    let leaderOf (epoch: SiteEpoch) = sites |> Array.find (fun site -> site.Leads epoch)
    let within (milliseconds: int) = TimeSpan.FromMilliseconds(float (context.Random.Next milliseconds))
    let anyTable () = context.Choose (context.Choose sites).Tables

    /// A former leader site goes on until it hears of its successor.
    let leading () = controllers |> Array.filter (fun one -> one.Site.Leads one.Site.Epoch)

    let rec repeat longest action =
        context.After(
            within longest,
            fun () ->
                action ()
                repeat longest action
        )

    let inStorm longest action = repeat longest (fun () -> if context.IsStormy then action ())

    let breakOf (table: Replica) =
        lastBreak <- HistoryBreak.Above(max lastBreak table.Revision, context.Time.GetUtcNow(), 0L)
        BreakCommand(lastBreak, epoch, table.Incarnation, After = table.Applied.Break.Revision)

    let enter (next: SiteEpoch) =
        context.Tell(fun () -> $"{next} begins")
        oracle.Count(if next.IsForced then Seen.ForcedPromotion else Seen.PlannedPromotion)
        epoch <- next
        handover <- None
        (leaderOf next).Enter next

    let promote () =
        let leader = leaderOf epoch
        let successor = context.Choose(Array.except [ leader ] sites)
        let number = (defaultArg handover epoch).Number + 1L

        if context.Random.Next 3 = 0 then
            if handover.IsNone && Array.forall leader.Accepts leader.Tables then
                handover <- Some(SiteEpoch(number, successor.Id, leader.Id))
        elif successor.Table.Applied.Staging.IsStaged then
            successor.Tables |> Array.filter (fun ring -> ring.Revision = 0L) |> Array.iter successor.DeleteRing
            leader.CutOffUntil <- context.Time.Now + within 2000
            enter (SiteEpoch(number, successor.Id, successor.Id))

    /// Begins the newest epoch in each table, as TableEpochs does. A handover ends when the successor has it in all tables.
    let beginEpochs () =
        let leader, next = leaderOf epoch, defaultArg handover epoch
        let begun (site: Site) = [ for table in site.Tables -> table.Incarnation, table.Applied.Epoch = next ]

        for table in leader.Tables |> Array.filter (fun table -> table.Applied.Epoch <> next) do
            let command: TableCommand = if next.IsForced then breakOf table else EpochCommand(next, table.Incarnation)
            table.Propose(command, None, ignore)

        if handover.IsSome && List.forall snd (begun leader) && begun (leaderOf next) = begun leader then enter next

    let follow () =
        for site in sites do
            if site.IsConnected && site.Epoch <> epoch then site.Enter epoch
            if not (site.Leads site.Epoch) then site.Follow(leaderOf site.Epoch)

    let injectFault () =
        let site = context.Choose sites
        let table = context.Choose site.Tables

        match context.Random.Next 12 with
        | 0 ->
            oracle.Count Seen.Partition
            site.CutOffUntil <- context.Time.Now + within 2000
        | 1
        | 2
        | 3 ->
            oracle.Count Seen.Election
            site.Elect table
        | 4 -> table.CompactChangelog()
        | 5 when site.Epoch = epoch && site.Accepts table ->
            oracle.Count Seen.PlainBreak
            table.Apply(breakOf table, None) |> ignore
        // So that a forced promotion keeps a different part of each table.
        | _ -> table.StalledUntil <- context.Time.Now + within 3000

    let startReader () =
        let reader = Reader(context, oracle, sites[0].Table, bug)
        let exists table = sites |> Array.exists (fun site -> Array.contains table site.Tables)
        let move () = Seq.initInfinite (fun _ -> anyTable ()) |> Seq.find (fun table -> table.Revision > 0L) |> reader.MoveTo
        inStorm 2000 move
        repeat (context.Choose [| 100; 400 |]) (fun () -> if exists reader.Table then reader.Poll() else move ())
        reader

    let checkTheEnd () =
        let leader = leaderOf epoch
        let state = oracle.Staged leader.Table.Revision
        let revisions (site: Site) = [ for table in site.Tables -> table.Name, table.Revision ]
        let held = leader.Rings |> Map.map (fun _ ring -> { oracle.Held ring.Revision with Mark = 0L })

        if state.Disruption.IsSome || held <> Map.map (fun _ release -> Model.holding 0L release state) state.Targets then
            context.Blame $"convergence: the rings hold %+A{held}, and the decision is %+A{state}"

        for site in sites |> Array.filter (fun site -> revisions site <> revisions leader) do
            context.Blame $"convergence: a site has %A{revisions site}, and the leader site %A{revisions leader}"

    let play () =
        operator.Init sites[0].Table
        let readers = List.init 3 (fun _ -> startReader ())
        repeat 200 beginEpochs
        repeat 200 follow
        repeat 400 (fun () -> leading () |> Array.iter _.Reconcile())
        inStorm 200 (fun () -> leading () |> Array.iter operator.Step)
        inStorm 600 injectFault
        inStorm (context.Choose [| 2_000; 6_000; 15_000 |]) promote
        context.Time.Advance(TimeSpan.FromSeconds 15.)
        context.IsStormy <- false
        context.Time.Advance(TimeSpan.FromSeconds 10.)
        checkTheEnd ()
        readers |> List.iter _.CheckTheEnd()

    /// Returns what was exercised. Violations are in the context.
    member _.Run() =
        try
            play ()
        with e ->
            context.Blame $"exception: {e}"

        context.Time.Strayed |> Option.iter (fun where -> context.Blame $"something ran on another thread: {where}")
        oracle.Counts
