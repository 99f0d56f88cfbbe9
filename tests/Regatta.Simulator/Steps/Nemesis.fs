namespace Regatta.Simulator

open System
open System.Collections.Generic
open System.IO
open System.Threading.Tasks
open Grpc.Core
open Regatta.Chaos.Operators
open Regatta.Protocol
open Regatta.Testing.Simulation
open Regatta.Testing.Simulation.Networking

/// Performs the steps of a plan. Commands and faults of a set duration run in the background, so later steps overlap with them.
type Nemesis(fleet: Fleet, oracle: Oracle, operator: Operator, lostWrites: LostWrites, team: Releases.Team option) =
    let world, journal, lineage = fleet.World, fleet.Journal, oracle.Lineage
    let backups = Path.Combine(world.Files, "backups")
    let pending = List<Task>()
    let damaged, disks, triggers = DamagedTables(fleet, oracle), Disks(fleet, oracle, lostWrites), Triggers(fleet, oracle)
    let revocations = List<string * Answer>()
    let mutable refusedInCopy: Site list = []
    /// An armed fault can crash a starting site before it has read the other sites' answers.
    let mutable mayLoseAnswers = false
    let run site line : Task = fleet.Run(site, line)
    let isIdle () = pending.TrueForAll _.IsCompleted

    let siteOf (actor: Site, responder: Site) target =
        let followers = List.except [ oracle.Leader ] fleet.Sites
        let pick index (sites: Site list) = sites[index % sites.Length]

        match target with
        | Leader -> oracle.Leader
        | Former -> List.tryItem 1 oracle.Leaders |> Option.defaultValue followers.Head
        | Standby index -> followers |> List.filter (fun site -> fleet.PlanOf(site).MayLead) |> pick index
        | Follower index -> pick index followers
        | Actor -> actor
        | Responder -> responder

    let lose (site: Site) loss =
        match loss with
        | Killed -> site.KillAsync()
        | PoweredOff -> Task.WhenAll(site.Nodes |> Seq.map _.LosePowerAsync())
        | CutOff state -> Task.FromResult(fleet.SetLinks(site, state, 0))

    let throttle (site: Site) bitsPerSecond =
        for other in List.except [ site ] fleet.Sites do
            world.Network.SetBandwidth(site.Name, other.Name, bitsPerSecond)
            world.Network.SetBandwidth(other.Name, site.Name, bitsPerSecond)

    let bringBack (site: Site) =
        throttle site (Nullable())
        Seq.iter fleet.Faults.Heal site.Nodes
        fleet.SetLinks(site, LinkState.Up, 0)
        Seq.iter disks.Start site.Nodes

    let interrupt (node: Node) (ending: Task) (seconds: int) : Task =
        task {
            do! Task.WhenAll(ending, fleet.Sleep(float seconds))
            disks.Start node
        }

    let lasting (seconds: int) (set: bool -> unit) : Task =
        task {
            set true
            do! fleet.Sleep(float seconds)
            set false
        }

    let forceAtAnyRisk (site: Site) = run site "site promote --force --old-leader-stopped --accept-loss --yes"

    /// Adds each flag that a refusal asks for, unless it would be a lie. It takes ten seconds to see that a site is stopped.
    let rec forceCarefully (flags: string) (site: Site) : Task =
        task {
            let! outcome = fleet.Run(site, $"site promote --force{flags} --yes")
            let advised = System.Text.RegularExpressions.Regex.Match(outcome.Errors, "To go on, run `[^`]*").Value
            let asks (flag: string) = advised.Contains flag && not (flags.Contains flag)

            if asks " --old-leader-stopped" then
                do! fleet.Sleep 10.0
                let isStopped = not (oracle.Leader.Nodes |> Seq.exists _.IsRunning)

                if isStopped then
                    do! forceCarefully $"{flags} --old-leader-stopped" site
                else
                    journal.Reach "promotion without vouching"
            elif asks " --accept-loss" then
                do! forceCarefully $"{flags} --accept-loss" site
        }

    let force = if fleet.Plan.Has Feature.CarefulOperator then forceCarefully "" else forceAtAnyRisk

    let recordRefusal (site: Site) =
        oracle.Incidents.Add((site, RightsRevoked))
        operator.Undo.AddRange [ $"limit set site-tables {site.Name} unlimited --yes"; fleet.Grant site ]

    let refuse (site: Site) (command: string) =
        recordRefusal site
        fleet.Run(oracle.Leader, command)

    let copyDisks (site: Site) =
        refusedInCopy <- List.filter oracle.IsRefused fleet.Sites
        disks.Copy site

    /// Older disks bring back the revocations that the operator has undone since.
    let restoreDisks (kind: CopyKind) =
        List.iter recordRefusal refusedInCopy
        disks.Restore(kind, isIdle () && not mayLoseAnswers)

    let nameWitnesses (choice: int) =
        let others = fleet.Sites |> List.filter (fun site -> site <> oracle.Leader && fleet.PlanOf(site).MayLead)
        let count = if others.Length = 4 && choice % 3 = 0 then 4 else 2
        let chosen = oracle.Leader :: [ for index in 1..count -> others[(choice + index) % others.Length] ]
        fleet.Run(oracle.Leader, $"""site witnesses {chosen |> List.map _.Name |> String.concat ","} --yes""")

    let retire (site: Site) : Task =
        task {
            let! outcome = refuse site $"site forget {site.Name} --force --yes"

            for other in fleet.Sites do
                if outcome.Code = 0 && List.contains site (fleet.UpstreamsOf other) then
                    fleet.Configure(other, List.except [ site ] (fleet.UpstreamsOf other) @ [ oracle.Leader ])

                    do!
                        Task.WhenAll
                            [ for node in other.Nodes do
                                  if node.IsRunning then interrupt node (node.StopAsync()) 0 ]
        }

    /// The change of the catalogue that a command has just made through a site.
    let catalogueChange (site: Site) (began: float) =
        let changes = lineage.SegmentsOf Catalogue.name |> Seq.map _.Last |> Seq.sortBy _.At
        journal.Answer(site.Name, Catalogue.name, (Seq.last changes).Revision, began)

    let restore () : Task =
        task {
            if not (Directory.Exists backups) then do! run oracle.Leader $"backup create {backups}"
            do! run oracle.Leader $"backup restore {backups} --replace --yes"
        }

    let replace (site: Site) (replacement: Replacement) : Task =
        task {
            let place = Path.Combine(world.Files, $"replacement-{journal.Steps.Count}")

            match replacement with
            | FromBackup ->
                let! saved = fleet.Run(site, $"backup create {place} --tables {Layout.permanentTable}")
                if saved.Code = 0 then do! run site $"backup restore {place} --tables {Layout.permanentTable} --replace --yes"
            | FromFile ->
                File.WriteAllText($"{place}.jsonl", $"""{{"key":"{Layout.prefix}imported","value":"import {journal.Steps.Count}"}}""")
                do! run site $"import {place}.jsonl --table {Layout.recreatedTable} --replace --yes --max-delete-percent 100"
        }

    /// The site stays an ordinary promoted one if it has led before, or if another step may have let it reach other sites.
    let losePromotion (site: Site) (seconds: int) : Task =
        task {
            do! Task.WhenAll pending
            let hasLed, steps = List.contains site oracle.Leaders, journal.Steps.Count
            let wasIdle = isIdle ()
            fleet.SetLinks(site, LinkState.Refusing, 0)
            oracle.Sample()
            do! forceAtAnyRisk site
            do! fleet.Sleep(float seconds)

            if site = oracle.Leader && not hasLed && wasIdle && journal.Steps.Count = steps then
                journal.Reach "lost promotion"
                do! disks.Destroy site
                fleet.SetLinks(site, LinkState.Up, 0)
        }

    let recreate (site: Site) : Task =
        task {
            do! run site $"table delete {Layout.recreatedTable} --yes"
            do! run site $"table create {Layout.recreatedTable}"
        }

    let create (site: Site) : Task =
        task {
            let name, began = $"new-{journal.Steps.Count}", journal.Seconds
            let table = Calls.bytes name

            let useAt (creation: Answer) (asked: Node) : Task =
                task {
                    let node, revision = fleet.EndpointOf asked, lineage.LeaderRevision(asked, Catalogue.name)
                    let kv, options = V1.KV.KVClient node.V1, Calls.optionsFor node fleet.Tokens.Admin

                    let read consistency : Task =
                        kv.RangeAsync(V1.RangeRequest(Table = table, Key = table, Consistency = consistency), options).ResponseAsync

                    try
                        match world.Scheduler.Random.Next 3 with
                        | 0 -> do! read (if node.Name.StartsWith site.Name then V1.Consistency.Site else V1.Consistency.Global)
                        | 1 -> do! read V1.Consistency.Global
                        | _ -> do! kv.PutAsync(V1.PutRequest(Table = table, Key = table), options).ResponseAsync :> Task
                    with :? RpcException as e ->
                        let answer = journal.Answer(node.Name, Catalogue.name, revision, creation.Ended)

                        journal.Defer(fun () ->
                            let isExempt =
                                journal.Exemptions.Covers([ AsynchronousReplication; OlderDisks ], creation)
                                || journal.Exemptions.Covers([ TwoLeaderSites ], answer)

                            if e.StatusCode = StatusCode.NotFound && not isExempt then
                                journal.Fail("missing table", $"{node.Name} says of the new table {name}: {e.Status.Detail}"))
                }

            let! outcome = fleet.Run(site, $"table create {name}")
            if outcome.Code = 0 then do! Task.WhenAll(Seq.map (useAt (catalogueChange site began)) fleet.Nodes)
        }

    let revoke (guest: int) : Task =
        task {
            let (owner, _), began = fleet.Tokens.Guests[guest % fleet.Tokens.Guests.Length], journal.Seconds
            let! outcome = fleet.Run(oracle.Leader, $"access token delete {owner}")
            if outcome.Code = 0 then revocations.Add((owner, catalogueChange oracle.Leader began))
        }

    /// The site of a step, and how it is done.
    let rec resolve (siteOf: Target -> Site) step : Site * (unit -> Task) =
        let at target (work: Site -> Task) = let site = siteOf target in site, fun () -> work site
        let on target index (work: Node -> Task) = at target (fun site -> work site.Nodes[index % site.Nodes.Count])
        let atOnce (work: 'a -> unit) subject : Task = Task.FromResult(work subject)

        match step with
        | Lose(target, loss) -> at target (fun site -> lose site loss)
        | Cut(from, target, state) ->
            at from (atOnce (fun site -> if site <> siteOf target then world.Network.SetState(site.Name, (siteOf target).Name, state)))
        | Partition(target, state, seconds) ->
            at target (fun site -> lasting seconds (fun isCut -> fleet.SetLinks(site, (if isCut then state else LinkState.Up), 0)))
        | Slow(target, delay) -> at target (atOnce (fun site -> fleet.SetLinks(site, LinkState.Up, delay)))
        | Throttle(target, kilobits) -> at target (atOnce (fun site -> throttle site (Nullable(1000 * kilobits))))
        | Impair(target, index, fault) -> on target index (fun node -> fleet.Faults.Add(node, fault))
        | Return target -> at target (atOnce bringBack)
        | Crash(target, index, seconds) -> on target index (fun node -> interrupt node (node.KillAsync()) seconds)
        | CrashSite(target, seconds) ->
            at target (fun site -> Task.WhenAll [ for node in site.Nodes -> interrupt node (node.KillAsync()) seconds ])
        | Restart(target, index) -> on target index (fun node -> interrupt node (node.StopAsync()) 0)
        | Outage(target, index) ->
            on target index (fun first ->
                Task.WhenAll [ for node in first.Site.Nodes -> interrupt node (node.KillAsync()) (if node = first then 0 else 8) ])
        | Pause(target, index, seconds) -> on target index (fun node -> lasting seconds node.set_IsPaused)
        | Isolate(target, index, seconds) -> on target index (fun node -> lasting seconds node.set_IsIsolated)
        | StallTable(target, seconds) ->
            at target (fun site ->
                site.Stall(Layout.permanentTable, Groups.GroupStall.CommitsLate, TimeSpan.FromSeconds(float seconds))
                fleet.Sleep(float seconds))
        | SlowDisk(target, index, delay) -> on target index (atOnce (fun node -> node.DiskDelay <- TimeSpan.FromMilliseconds(float delay)))
        | FillDisks(target, space, seconds) ->
            at target (fun site ->
                lasting seconds (fun isFull -> fleet.SetDiskSpace(site, (if isFull then space else Groups.DiskSpace.Enough))))
        | Damage(target, index, table, damage) ->
            on target index (fun node ->
                if damaged.TryDamage(node, table, damage) && not node.IsServing then
                    interrupt node (node.KillAsync()) 1
                else
                    Task.CompletedTask)
        | Elections target -> at target (atOnce _.ForceElections())
        | Skew(target, index, seconds) -> on target index (atOnce (fun node -> node.Machine.Skew <- TimeSpan.FromSeconds(float seconds)))
        | Promote target -> at target (fun site -> run site "site promote")
        | Force target -> at target force
        | Failover(loss, target) -> at target (fun site -> Task.WhenAll(lose oracle.Leader loss, force site))
        | LosePromotion(target, seconds) -> at target (fun site -> losePromotion site seconds)
        | ChangeWitnesses choice -> at Leader (fun _ -> nameWitnesses choice)
        | Recover(target, index) -> on target index disks.Recover
        | Rebuild target -> at target (fun site -> disks.Rebuild(site, isIdle))
        // Sites that do not believe the forced site would be left without an upstream, and would have to be set up again.
        | Retire target -> at target (fun site -> if oracle.IsRefused oracle.Leader then Task.CompletedTask else retire site)
        | Distrust target -> at target (fun site -> refuse site $"access revoke group:{site.Name} *")
        | Limit target -> at target (fun site -> refuse site $"limit set site-tables {site.Name} {Layout.permanentTable} --yes")
        | CopyDisks -> at Leader copyDisks
        | RestoreDisks kind -> at Leader (fun _ -> restoreDisks kind)
        | Backup target -> at target (fun site -> run site $"backup create {backups}")
        | Restore -> at Leader (fun _ -> restore ())
        | Replace(target, replacement) -> at target (fun site -> replace site replacement)
        | Recreate -> at Leader recreate
        | Create -> at Leader create
        | Revoke guest -> at Leader (fun _ -> revoke guest)
        | Inspect(target, command) -> at target (fun site -> run site command)
        | Chores target -> at target (Chores.perform fleet oracle)
        | Join -> at Leader (Visitors.join fleet oracle)
        | Rehearse target -> at target (Visitors.rehearse fleet)
        | Team(target, own) -> at target (fun site -> team.Value.Perform(site, own))
        | When(moment, skips, fault) ->
            if moment = InventoryAnswered && fault.IsCrashSite then mayLoseAnswers <- true
            at Leader (atOnce (fun _ -> triggers.Arm(moment, skips, fun sites -> pending.Add(perform sites fault))))
        | Settle -> at Leader (atOnce ignore)

    and perform (sites: Site * Site) (step: Step) : Task =
        let site, work = resolve (siteOf sites) step
        let record = { Step = step; Site = site.Name; From = journal.Seconds; Until = infinity }
        journal.Steps.Add record
        if journal.IsVerbose then journal.Log $"STEP %0A{step} at {site.Name}"
        let running = work ()
        oracle.Sample()

        task {
            do! running

            match step with
            | Lose _
            | Cut _
            | Slow _
            | SlowDisk _
            | Skew _
            | Throttle _
            | Impair _
            | Limit _
            | Retire _
            | Distrust _
            | RestoreDisks _ -> ()
            | _ -> record.Until <- journal.Seconds
        }

    /// The owners of the tokens that were deleted, each with that change.
    member _.Revocations = List.ofSeq revocations

    member _.NameWitnesses() = nameWitnesses 1
    member _.UndoUnrepairable() = damaged.UndoUnrepairable()

    /// Completes when the pause before the next step begins.
    member _.Perform(step: Step) : Task =
        let running = perform (oracle.Leader, oracle.Leader) step

        match step with
        | Failover _
        | LosePromotion _
        | Rebuild _
        | CopyDisks
        | RestoreDisks _
        | Team(Leader, Releases.Await) -> running
        | _ -> Task.FromResult(pending.Add running)

    /// Waits for the steps under way, and ends all faults.
    member _.Heal() =
        task {
            do! Task.WhenAll pending
            triggers.Disarm()
            mayLoseAnswers <- false
            do! fleet.Sleep 0.01
            do! Task.WhenAll pending
            journal.Log "HEAL"

            for node in fleet.Nodes do
                node.DiskDelay <- TimeSpan.Zero
                node.Machine.Skew <- TimeSpan.Zero

            List.iter bringBack fleet.Sites

            // Sites that are not welcome run for a while before anybody notices.
            if oracle.HasIncident [ RightsRevoked ] then do! fleet.Sleep 5.0
        }
