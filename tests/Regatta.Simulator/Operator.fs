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
type Operator(fleet: Fleet, oracle: Oracle, witnesses: Witnesses, lostWrites: LostWrites, team: Releases.Team option) =
    let world, journal = fleet.World, fleet.Journal
    let history = journal.History
    let backups = Path.Combine(world.Files, "backups")
    let pending = List<Task>()
    let limited = HashSet<Site>()
    let restores = List<Period>()
    let damaged = DamagedTables(fleet, oracle)

    /// The sites whose disks are being replaced. Other steps leave them alone.
    let inRepair = HashSet<Site>()

    let mutable renewedAt = -infinity

    let leader () = oracle.Leaders.Head
    let note event = history.Add("operator", history.Now, event)
    let run site line : Task = fleet.Run(site, line)

    let rec siteOf target =
        let followers = List.except [ leader () ] fleet.Sites
        let pick index (sites: Site list) = sites[index % sites.Length]

        match target with
        | Leader -> leader ()
        | Former -> List.tryItem 1 oracle.Leaders |> Option.defaultValue followers.Head
        | Standby index -> followers |> List.filter (fun site -> fleet.PlanOf(site).MayLead) |> pick index
        | Follower index -> pick index followers

    let start (node: Node) =
        if Seq.contains node node.Site.Nodes && not (inRepair.Contains node.Site) then
            oracle.Look()
            node.StartAsync() |> ignore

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
        Seq.iter start site.Nodes

    let interrupt (node: Node) (ending: Task) (seconds: int) : Task =
        task {
            do! Task.WhenAll(ending, fleet.Sleep(float seconds))
            start node
        }

    let lasting (seconds: int) (set: bool -> unit) : Task =
        task {
            set true
            do! fleet.Sleep(float seconds)
            set false
        }

    /// Ends the nodes of a site, works on their disks, and starts them.
    let offline (site: Site) (stop: Site -> Task) (work: unit -> unit) : Task =
        task {
            if inRepair.Add site then
                do! stop site
                work ()
                inRepair.Remove site |> ignore
                Seq.iter start site.Nodes
        }

    let forgetsRules (site: Site) = site.Nodes |> Seq.iter (fun node -> note (Wiped(fleet.EndpointOf(node).Site)))

    let force (site: Site) : Task =
        task {
            note Split
            oracle.Forcing.Add site |> ignore
            let began = journal.Seconds
            let! outcome = fleet.Run(site, "site promote --force --yes")

            let hasLostWitnesses =
                outcome.Errors.Contains "was promoted, but refuses writes"
                && fleet.Sites |> List.exists (fun other -> not (oracle.CouldAsk(site, other, began)))

            if
                outcome.Code <> 0
                && not hasLostWitnesses
                && journal.Seconds > began + 19.0
                && oracle.Latest.Site = site.Id
                && oracle.CouldAsk(site, site, began)
            then
                journal.Finds("forced promotion", $"at {site.Name} it does not complete: {outcome.Errors}")
        }

    let refuse (site: Site) (command: string) =
        fleet.Refused.Add site |> ignore
        lostWrites.Distrust site
        fleet.Run(leader (), command)

    let retire (site: Site) : Task =
        task {
            let! outcome = refuse site $"site forget {site.Name} --force --yes"

            for other in fleet.Sites do
                if outcome.Code = 0 && List.contains site (fleet.UpstreamsOf other) then
                    fleet.Configure(other, List.except [ site ] (fleet.UpstreamsOf other) @ [ leader () ])

                    do!
                        Task.WhenAll
                            [ for node in other.Nodes do
                                  if node.IsRunning then interrupt node (node.StopAsync()) 0 ]
        }

    let rollBack (site: Site) (seconds: int) : Task =
        task {
            let putBack, epoch, id = ref None, oracle.Latest, site.Id
            do! offline site _.StopAsync() (fun () -> putBack.Value <- Some(site.CopyDisks()))
            do! fleet.Sleep(float seconds)

            do!
                offline site _.StopAsync() (fun () ->
                    if putBack.Value.IsSome && oracle.Latest = epoch && site.Id = id then
                        note Split
                        forgetsRules site
                        journal.Reaches "rolled back"
                        lostWrites.RecordRollback site
                        putBack.Value.Value.Invoke())
        }

    let rebuild (site: Site) =
        offline site _.KillAsync() (fun () ->
            // A site that has led may have the only copy of an epoch or a revocation.
            if not (List.contains site oracle.Leaders) && pending.TrueForAll _.IsCompleted then
                forgetsRules site
                fleet.Configure(site, List.distinct (fleet.UpstreamsOf site @ [ leader () ]))
                site.Wipe())

    let recover (node: Node) =
        offline node.Site _.KillAsync() (fun () ->
            note Split
            oracle.Forcing.Remove node.Site |> ignore

            if node.Site.Recover node then
                journal.Reaches "recovered"
                lostWrites.RecordRecovery node.Site)

    let restore () : Task =
        task {
            let began = history.Now
            if not (Directory.Exists backups) then do! run (leader ()) $"backup create {backups}"
            do! run (leader ()) $"backup restore {backups} --replace --yes"
            restores.Add { Began = began; Ended = history.Now }
        }

    let recreate (site: Site) : Task =
        task {
            do! run site $"table delete {Layout.recreated} --yes"
            do! run site $"table create {Layout.recreated}"
        }

    let create (site: Site) : Task =
        task {
            let name, began = $"new-{journal.Steps.Count}", history.Now
            let table = Calls.bytes name

            let useAt (node: Endpoint) : Task =
                task {
                    let kv, options = V1.KV.KVClient node.V1, Calls.at node fleet.Tokens.Admin

                    let read consistency : Task =
                        kv.RangeAsync(V1.RangeRequest(Table = table, Key = table, Consistency = consistency), options).ResponseAsync

                    try
                        match world.Scheduler.Random.Next 3 with
                        | 0 -> do! read (if node.Name.StartsWith site.Name then V1.Consistency.Site else V1.Consistency.Global)
                        | 1 -> do! read V1.Consistency.Global
                        | _ -> do! kv.PutAsync(V1.PutRequest(Table = table, Key = table), options).ResponseAsync :> Task
                    with :? RpcException as e ->
                        if
                            e.StatusCode = StatusCode.NotFound
                            && not (HistoryChecks.isSplit history.Entries { Began = began; Ended = history.Now })
                        then
                            journal.Finds("missing table", $"{node.Name} says of the new table {name}: {e.Status.Detail}")
                }

            let! outcome = fleet.Run(site, $"table create {name}")
            if outcome.Code = 0 then do! Task.WhenAll(List.map useAt fleet.Endpoints)
        }

    let revoke (guest: int) : Task =
        task {
            let (owner, _), began = fleet.Tokens.Guests[guest % fleet.Tokens.Guests.Length], history.Now
            let! outcome = fleet.Run(leader (), $"access token delete {owner}")
            if outcome.Code = 0 then history.Add("operator", began, Revoked owner)
        }

    let isGone id = fleet.Sites |> List.forall (fun site -> site.Id <> id)

    /// `site recover` has used a disk that lacks the site's promotion, or the end of its handover. Then no site leads all tables.
    let needsForce () =
        let node, epoch = (leader ()).Nodes[0], oracle.Latest
        let lacksEpoch (struct (_, store: Regatta.Core.ITableStore)) = store.Epoch <> epoch

        (epoch.Number > 0L && node.IsServing)
        && if isGone epoch.Site then Seq.forall lacksEpoch node.Tables else isGone epoch.By && Seq.exists lacksEpoch node.Tables

    /// Follows the advice of `status` to replace a leader site that is lost for good, or to begin a new epoch, at most every 15 seconds.
    let renewIfAsked () : Task =
        task {
            let! status = fleet.Run(leader (), "status --all")

            if oracle.Latest.Number > 0L && isGone oracle.Latest.Site && status.Output.Contains "site promote --force --dry-run" then
                do! force (leader ())
            elif status.Output.Contains "--bump-revision" && journal.Seconds > renewedAt + 15.0 then
                renewedAt <- journal.Seconds
                note Split
                journal.Reaches "new epoch at the leader site"
                oracle.Forcing.Add(leader ()) |> ignore
                do! run (leader ()) $"site promote --force --yes --bump-revision {int renewedAt}"
        }

    /// The site of a step, and how it is done.
    let resolve step : Site * (unit -> Task) =
        let at target (work: Site -> Task) = let site = siteOf target in site, fun () -> work site
        let on target index (work: Node -> Task) = at target (fun site -> work site.Nodes[index % site.Nodes.Count])
        let atOnce (work: 'a -> unit) subject : Task = Task.FromResult(work subject)

        match step with
        | Lose(target, loss) -> at target (fun site -> lose site loss)
        | Cut(from, target, state) ->
            at from (atOnce (fun site -> if site <> siteOf target then world.Network.SetState(site.Name, (siteOf target).Name, state)))
        | Slow(target, delay) -> at target (atOnce (fun site -> fleet.SetLinks(site, LinkState.Up, delay)))
        | Throttle(target, kilobits) -> at target (atOnce (fun site -> throttle site (Nullable(1000 * kilobits))))
        | Impair(target, index, fault) -> on target index (fun node -> fleet.Faults.Add(node, fault))
        | Return target -> at target (atOnce bringBack)
        | Crash(target, index, seconds) -> on target index (fun node -> interrupt node (node.KillAsync()) seconds)
        | Restart(target, index) -> on target index (fun node -> interrupt node (node.StopAsync()) 0)
        | Outage(target, index) ->
            on target index (fun first ->
                Task.WhenAll [ for node in first.Site.Nodes -> interrupt node (node.KillAsync()) (if node = first then 0 else 8) ])
        | Pause(target, index, seconds) -> on target index (fun node -> lasting seconds node.set_IsPaused)
        | Isolate(target, index, seconds) -> on target index (fun node -> lasting seconds node.set_IsIsolated)
        | StallTable(target, seconds) ->
            at target (fun site ->
                site.Stall(Layout.kept, Groups.GroupStall.CommitsLate, TimeSpan.FromSeconds(float seconds))
                fleet.Sleep(float seconds))
        | SlowDisk(target, index, delay) -> on target index (atOnce (fun node -> node.DiskDelay <- TimeSpan.FromMilliseconds(float delay)))
        | FillDisks(target, space, seconds) ->
            at target (fun site -> lasting seconds (fun isFull -> site.SetDiskSpace(if isFull then space else Groups.DiskSpace.Enough)))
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
        | Failover(loss, target) -> at target (fun site -> Task.WhenAll(lose (leader ()) loss, force site))
        | ChangeWitnesses choice -> at Leader (fun _ -> witnesses.Change choice)
        | Recover(target, index) -> on target index recover
        | Rebuild target -> at target rebuild
        // Sites that do not believe the forced site would be left without an upstream, and would have to be set up again.
        | Retire target -> at target (fun site -> if oracle.IsContested then Task.CompletedTask else retire site)
        | Distrust target -> at target (fun site -> refuse site $"access revoke group:{site.Name} *")
        | Limit target ->
            at target (fun site ->
                limited.Add site |> ignore
                lostWrites.Distrust site
                run (leader ()) $"limit set site-tables {site.Name} {Layout.kept} --yes")
        | RollBack seconds -> at Leader (fun site -> rollBack site seconds)
        | Backup target -> at target (fun site -> run site $"backup create {backups}")
        | Restore -> at Leader (fun _ -> restore ())
        | Recreate -> at Leader recreate
        | Create -> at Leader create
        | Revoke guest -> at Leader (fun _ -> revoke guest)
        | Inspect(target, command) -> at target (fun site -> run site command)
        | Chores target -> at target (Chores.perform fleet)
        | Join -> at Leader (Visitors.join fleet oracle)
        | Rehearse target -> at target (Visitors.rehearse fleet)
        | Team(target, own) -> at target (fun site -> team.Value.Perform(site, own))
        | Settle -> at Leader (atOnce ignore)

    /// Whether a command may have given up writes during a period.
    member _.MayLoseWrites(period: Period) = HistoryChecks.isSplit history.Entries period || restores.Exists(HistoryChecks.overlap period)

    member _.Perform(number: int, step: Step) : Task =
        let site, work = resolve step
        let text = $"%0A{step}"

        let performed =
            { Kind = text.Split(' ')[0]
              Site = site.Name
              From = journal.Seconds
              Until = infinity
              Note = $"{number}. {text}" }

        journal.Steps.Add performed
        journal.Say $"STEP {performed.Note} at {site.Name}"

        let running =
            task {
                do! work ()

                if not (step.IsLose || step.IsCut || step.IsSlow || step.IsSlowDisk || step.IsSkew || step.IsThrottle || step.IsImpair) then
                    performed.Until <- journal.Seconds
            }

        oracle.Look()
        // The operator watches these procedures to their end.
        if step.IsFailover || step.IsRebuild || step = Team(Leader, Releases.Await) then
            running
        else
            Task.FromResult(pending.Add running)

    /// Waits for the steps under way, and ends all faults.
    member _.Heal() =
        task {
            do! Task.WhenAll pending
            journal.Say "HEAL"
            journal.Steps.ForEach(fun step -> step.Until <- min step.Until journal.Seconds)

            for site in fleet.Sites do
                site.Nodes |> Seq.iter (fun node -> node.DiskDelay <- TimeSpan.Zero)
                bringBack site

            // Sites that are not welcome run for a while before anybody notices.
            if fleet.Refused.Count > 0 then do! fleet.Sleep 5.0
        }

    /// Does what the guides say to sites that cannot catch up by themselves. Repeat it until they agree.
    member _.Repair() =
        task {
            do! damaged.UndoUnrepairable()
            if needsForce () then do! force (leader ())

            do! witnesses.Repair()

            for table in Option.toList (fleet.TableToGiveUp(leader ())) do
                do! run (leader ()) $"site promote --force --yes --give-up-tables {table}"
                do! run (leader ()) $"table create {table}"

            for site in List.ofSeq (Seq.distinct (Seq.append fleet.Refused limited)) do
                // A former leader site gives way only to a site that it trusts.
                for at in (if oracle.IsContested then oracle.Leaders else [ leader () ]) do
                    do! run at $"limit set site-tables {site.Name} unlimited --yes"
                    do! run at (fleet.Grant site)

            if history.Entries |> List.exists _.Event.IsSplit then do! renewIfAsked ()

            if journal.Reached.Contains "rolled back" then
                let adopting =
                    Task.WhenAll
                        [ for site in fleet.Sites do
                              for struct (table, _) in site.Nodes[0].Tables do
                                  if table <> "the catalogue" then run site $"table adopt {table} --yes" ]

                // An adoption waits for the leader site, and a recovered one may in turn be waiting for the operator.
                do! Task.WhenAny(adopting, fleet.Sleep 30.0) :> Task
        }

    member _.NoteAgreement() =
        note Met
        fleet.Refused.Clear()
        limited.Clear()
