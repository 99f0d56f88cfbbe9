/// Runs one plan, and shrinks one that fails.
module Regatta.Simulator.Run

open System
open System.Diagnostics
open System.Threading.Tasks
open Regatta.Chaos.Operators
open Regatta.Testing.Simulation

type Verbosity =
    | Quiet
    /// Steps, commands and the nodes' logs.
    | Logs
    /// Also every call and every applied entry.
    | Trace

[<NoComparison; NoEquality>]
type Result = { Plan: Plan; Journal: Journal; Fingerprint: uint64 }

let private scenario (specifications: Specification list) (world: World) (plan: Plan) (journal: Journal) : Task =
    task {
        let fleet = Fleet(world, plan, journal)
        let lineage = Lineage fleet
        let oracle = Oracle(fleet, lineage)
        let team = if plan.Has Feature.Releases then Some(Releases.Team(fleet, oracle)) else None
        let forks, lostWrites = Forks(fleet, oracle), LostWrites(fleet, oracle)
        let replacements = Replacements(fleet, lineage)
        let routes, models = Routes(fleet, oracle), ModelClients(fleet, lineage)
        let shell name line = fleet.Run(fleet.Sites |> List.find (fun site -> site.Name = name), line)
        let operator = Operator(fleet.Sites |> List.map _.Name, shell, (fun () -> journal.Seconds), world.Scheduler.Random)
        let nemesis = Nemesis(fleet, oracle, operator, lostWrites, team)
        let moving = MovingClients(fleet, oracle)
        let caches = Caches.CacheWorkload(fleet, oracle, team |> Option.map _.Ledger)
        let agrees = ref true

        let settle () =
            task {
                let! hasSettled = Convergence.settle fleet oracle nemesis operator moving caches
                agrees.Value <- hasSettled
            }

        specifications |> List.iter (fun one -> one.Record fleet oracle (fun event -> journal.Record(one.Name, event)))
        ignore (Leadership(fleet, oracle), Votes(fleet, oracle))
        Replicas.monitor fleet oracle
        Fallbacks.monitor fleet oracle
        AcceptedLosses.monitor fleet oracle
        operator.Followed.Add(Convergence.checkAdvice fleet oracle)
        do! fleet.Bootstrap()

        // The team's readers would keep the sites from being idle.
        if plan.Has Feature.IdleStart then
            do! settle ()
            do! routes.Idle()

        if team.IsSome then do! team.Value.Begin()
        do! settle ()

        use stop = new Threading.CancellationTokenSource()
        let slowdown = if team.IsSome || plan.Has Feature.Liveness then 40 else 8

        let applications =
            new Applications(fleet.Endpoints, fleet.Tokens, journal.History, plan.Seed, slowdown, plan.Has Feature.Witnesses)

        let holdLeases ttl = fleet.Repeat(1.0, stop.Token, LeaseClient.holdLease ttl fleet lineage replacements stop.Token)
        let leases = Task.WhenAll(holdLeases LeaseClient.shortTtl, holdLeases LeaseClient.longTtl)
        let clients = Task.WhenAll(models.Start stop.Token, moving.Start stop.Token, caches.Start stop.Token, leases)

        let probes = if plan.Has Feature.Liveness then Some(Liveness.Probes(fleet, oracle)) else None
        if probes.IsSome then do! fleet.Sleep 1.0

        for step, pause in plan.Steps |> Seq.takeWhile (fun _ -> agrees.Value) do
            do! if step = Settle then settle () :> Task else nemesis.Perform step
            do! fleet.Sleep(float pause / 1000.0)

        if agrees.Value && probes.IsSome then do! Liveness.Phase.run fleet oracle probes.Value
        if agrees.Value then do! settle ()

        if agrees.Value && not oracle.IsOutrankedByLoss && world.Scheduler.Random.Next 8 = 0 then
            do! Convergence.repeatRecovery fleet oracle nemesis
            do! settle ()

        // The clients also get answers after the last incident.
        do! fleet.Sleep 1.0
        do! Task.WhenAll(applications.StopWork(), stop.CancelAsync(), clients)
        if agrees.Value then do! Convergence.conclude fleet oracle nemesis.Revocations applications.Caches
        if agrees.Value && team.IsSome then do! team.Value.Conclude()
        if agrees.Value then do! caches.Conclude()
        do! caches.Failures
        forks.GrantExemptions()
        lostWrites.GrantExemptions()
        journal.RunDeferred()
        if agrees.Value then lostWrites.Check(Answers.writes fleet models)
        replacements.Check(Answers.writes fleet models)
        Answers.check fleet oracle models nemesis.Revocations
    }

/// ChangeWaiter reports a wait that only its poll has ended.
let private failOnMissedSignals (journal: Journal) =
    let listener = new ActivityListener(ShouldListenTo = fun source -> source.Name = "Regatta.MissedSignals")

    listener.Sample <-
        SampleActivity<ActivityContext>(fun options ->
            journal.Fail("missed signal", $"at %.3f{journal.Seconds} s a poll finds that the condition of {options.Name} holds")
            ActivitySamplingResult.None)

    ActivitySource.AddActivityListener listener
    listener

/// Runs a plan, and records its traces for these specifications.
let record (specifications: Specification list) (verbosity: Verbosity) (plan: Plan) =
    let world = World plan.Seed
    let journal = Journal(world, verbosity <> Quiet)
    use _listener = failOnMissedSignals journal
    if verbosity <> Quiet then PlanFile.lines plan |> List.iter (printfn "%s")
    if verbosity = Trace then world.Scheduler.Tracer <- Action<string> Console.WriteLine

    try
        world.Run((fun () -> scenario specifications world plan journal), TimeSpan.FromMinutes 30.0)
    with e ->
        journal.Log(string e)
        journal.Fail("the run", $"{e.GetType().Name}: {e.Message}")

    { Plan = plan; Journal = journal; Fingerprint = world.Scheduler.Fingerprint }

let play = record []

/// Whether a check has failed in the run, or a state was reached.
let shows (name: string) (run: Result) = run.Journal.Reached.Contains name || run.Journal.Findings |> List.exists (_.Check >> (=) name)

/// Leaves out steps for as long as the run `shows` the name.
let rec shrink (name: string) (run: Result) =
    Regatta.Spec.Shrink.list (fun _ -> Seq.empty) run.Plan.Steps
    |> Seq.distinct
    |> Seq.map (fun steps -> play Quiet { run.Plan with Steps = steps })
    |> Seq.tryFind (shows name)
    |> Option.fold (fun _ smaller -> shrink name smaller) run
