namespace Regatta.Releases.Tests.Promise

open System
open System.Collections.Generic
open System.Threading
open Regatta.Core
open Regatta.Core.Apply
open Regatta.Core.Codecs
open Regatta.Protocol.Peer
open Regatta.Protocol.V1Ext
open Regatta.Releases.Tests
open Regatta.Releases.Tests.Promise.Scenario
open Regatta.Server.Releases
open Regatta.Server.Kv.Readers
open Regatta.Server.Releases.Judging
open Regatta.Server.Catalogue
open Regatta.Server.Releases.Steps
open Regatta.Testing.Sites
open Regatta.Testing.Tables

/// One run of an instance, and what has really happened to it.
[<ReferenceEquality>]
type internal Process =
    { Instance: Instance
      Id: ReaderId
      Started: int
      mutable Value: string
      mutable Loaded: int
      mutable HasAnswered: bool
      mutable Ended: int option }

/// Plays a scenario, second by second, against the shipped tallies, verdicts and steps. Every site that is alive gets each step at once:
/// the simulation covers replication. All keys begin as "old", and values that start with "bad" are bad.
[<Sealed>]
type internal Rig(scenario: Scenario) =
    let incarnation = Incarnation(Guid.AllBitsSet, 1L)
    let store = MemoryTableStore incarnation
    let machine = TableMachine(store, Guid.AllBitsSet)
    let nodes = Dictionary(dict [ for site in sites -> site, TableReaders site ])
    let reports = Dictionary<string, int * TableFeedback>()
    let runs = [ for instance in scenario.Instances -> instance, ResizeArray<Process>() ]
    let mutable decision = Decision()
    let mutable last: Bake | null = null
    let mutable time = beginning

    let now () = TimeSpan.FromSeconds(float (time - beginning))
    let clock () = DateTimeOffset.UnixEpoch + now ()
    let read query = using (new StagedView(store, incarnation)) query
    let ringOf site = decision.Rings[if List.contains site canarySites then 0 else 1]

    let commit (person: string | null) message (step: NextDecision -> unit) =
        read (fun view ->
            let next, writer = NextDecision(view, Actor(person, message, clock (), SeesValues = true)), EntryWriter()
            step next
            writer.Append(next.ToCommand())
            machine.Apply(ReadOnlySpan [| CommittedEntry((store :> ITableStore).Applied.Index + 1L, 1L, writer.ToPayload(), null) |]))

        decision <- read (fun view -> nonNull (view.ReadDecision()))

    let valueAt site key =
        read (fun view ->
            match view.ReadChanges((ringOf site).Release) |> Seq.tryFind (fun change -> change.Key = bytes key) with
            | Some change -> Option.ofObj (ReleaseMessages.NewValue change)
            | None -> Option.ofObj (view.Get(bytes key)))
        |> Option.fold (fun _ value -> value.ToStringUtf8()) "old"

    let serve site =
        let node, ring = nodes[site], ringOf site
        node.Serve(decision, $"t@{ring.Name}", RingState(Release = ReleaseMessages.Find(decision, ring.Release)), now ())
        if node.NeedsChanges.HasValue then node.SetChanges(read _.ReadChanges(ring.Release))

    let connect (run: Process) = if not run.Instance.Style.IsPolls then nodes[run.Instance.Site].Tally.Open(run.Id, true, now ())

    let launch number (instance: Instance) (earlier: ResizeArray<Process>) =
        let name = if instance.Style.IsAnswers then $"app-{number}" else ""
        let id = ReaderId($"host-{number}:{earlier.Count}", name, KeySpan.Of(KeyRange.Single (bytes instance.Key).Memory))

        let run =
            { Instance = instance
              Id = id
              Started = time
              Value = ""
              Loaded = time
              HasAnswered = false
              Ended = None }

        earlier.Add run
        connect run

    let work ({ Instance = instance } as run) =
        let node, value = nodes[instance.Site], valueAt instance.Site instance.Key

        let looks =
            match instance.Style with
            | Polls interval -> (time - run.Started) % interval = 0
            | _ -> true

        if looks && instance.Style.IsPolls then
            node.Tally.Read(run.Id, node.ShowsRelease decision.Mark, now (), CancellationToken.None)

        if looks && value <> run.Value then
            run.Value <- value
            run.Loaded <- time
            run.HasAnswered <- false

        let reaction = if run.Value.StartsWith("bad", StringComparison.Ordinal) then instance.Reaction else Copes

        match instance.Style with
        | _ when reaction = Crashes(time - run.Loaded) || instance.Until = Some time ->
            run.Ended <- Some time
            if not instance.Style.IsPolls then node.Tally.Close(run.Id, WatchEnding.Abandoned, now ())
        | Answers(delay, mayReject) when time >= run.Loaded + delay ->
            run.HasAnswered <- true
            let reason: string | null = if reaction = Rejects then "cannot use it" else null
            node.Add(decision.Mark, Answer(run.Id.Application, reason, run.Id.Address, mayReject)) |> ignore
        | _ -> ()

    let playSite site =
        let restarts = List.contains (Restarts(site, time)) scenario.Faults
        if restarts then nodes[site] <- TableReaders site
        serve site

        for number, (instance, all) in List.indexed runs |> List.filter (fun (_, (instance, _)) -> instance.Site = site) do
            let running () = Seq.tryLast all |> Option.filter _.Ended.IsNone
            let restart = Option.map2 (+) (Seq.tryLast all |> Option.bind _.Ended) instance.Restart
            if restarts then running () |> Option.iter connect
            if defaultArg restart instance.From = time && instance.Until |> Option.forall ((<) time) then launch number instance all
            running () |> Option.iter work

        if time % 2 = 0 then reports[site] <- time, nonNull (nodes[site].Report(now ()))

    let siteReports () =
        [| for KeyValue(site, (made, feedback)) in reports do
               let report = SiteReport(Name = site, AgeMs = uint64 (time - made) * 1000UL)
               report.Feedback.Add feedback
               report |]

    let checkOf ring =
        match scenario.Check with
        | Fails from when ring = "canary" && time >= from -> ReleaseVerdict.Fail
        | Unreachable from when ring = "canary" && time >= from -> ReleaseVerdict.Unknown
        | _ -> ReleaseVerdict.Pass

    let judge () =
        let checks =
            [| for ring in decision.Rings -> DatedEvidence(Evidence(Ring = ring.Name, Verdict = checkOf ring.Name), now ()) |]

        let found = Verdicts.Of(decision, siteReports (), checks, now (), clock (), fun _ -> true)
        let next = Bake.Next(last, decision, found, now (), clock ())
        last <- next
        if next.Step <> BakeStep.None then commit null (Bake.ReasonOf next.Judgement) next.ApplyTo

    let tick () =
        sites |> List.filter (fun site -> isAlive scenario site time) |> List.iter playSite
        if decision.Release <> 0L then judge ()
        time <- time + 1

    do
        let plan = planOf [ "canary", canarySites; "world", [] ]

        for ring in plan.Rings do
            ring.BakeMs <- uint64 bake * 1000UL
            ring.DeadlineMs <- uint64 deadline * 1000UL

        if scenario.Check <> NoCheck then plan.Checks.Add(ReleaseCheck())
        commit "alice" "" _.SetPlan("t", plan, 0L)

        while time < 0 do
            tick ()

    member _.Time = time
    member _.Decision = decision
    member _.IsStuck = not (isNull (ReleaseProgress(decision, null, clock ()).Finding()))
    member _.Processes = runs |> List.collect (snd >> List.ofSeq)
    member _.ValueAt(site, key) = valueAt site key
    member _.Tick() = tick ()
    member _.Step(step: NextDecision -> unit) = commit "alice" "by hand" step

    member rig.Start(values: (string * string) list, insists: bool) =
        rig.Step(fun next ->
            let changes =
                [| for key, value in List.sort values -> ReleaseMessages.Change(bytes key, next.Table.Get(bytes key), bytes value) |]

            let review = DraftReview(next.Table, decision, DraftChanges(0L, changes, [||], [||]), siteReports (), fun _ -> true)
            next.Start(Release(IsInsisted = insists), changes, review.Evidence()))

    member rig.RollBack(atOnce: bool) =
        rig.Step(fun next ->
            let struct (target, changes) = ContentChanges.OfRollback(next.Table, next.Decision, 0L)
            next.RollBack(target, changes, atOnce))

    /// Stops earlier if the release ends or is stuck. Fails if it does neither in time.
    member rig.RunUntil(isDone: unit -> bool) =
        let limit = time + 2 * deadline

        while not (isDone () || decision.Release = 0L || rig.IsStuck) do
            if time > limit then failwith $"the release neither ends nor is stuck: {decision.Judgement}"
            tick ()

    /// The state of the latest release, once it has ended or is stuck.
    member rig.Outcome() =
        rig.RunUntil(fun () -> false)
        (Seq.last decision.Releases).State
