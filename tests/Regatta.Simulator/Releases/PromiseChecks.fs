namespace Regatta.Simulator.Releases

open System.Collections.Generic
open Regatta.Protocol
open Regatta.Simulator

/// What has really happened to the release in progress, up to a step. Checks that step against "What a release catches".
type private RingVerdict(fleet: Fleet, ledger: Ledger, readers: Readers, monitoring: Monitoring, step: Transition) =
    /// In seconds: by then a node knows a poller, and the leader site knows that a site is silent.
    static let discoveryTime, silenceTimeout = 4.0, 13.0

    let journal, now = fleet.Journal, fleet.Journal.Seconds
    let decision, plan, release = step.Before, step.Before.Plan, step.Before.Release
    let start = ledger.StartOf release
    let limits = if isNull plan.Thresholds then V1Ext.ReleaseThresholds() else plan.Thresholds
    let index = plan.Rings |> Seq.findIndex (fun ring -> ring.Name = decision.Ring)
    let ring, bake = decision.Ring, float plan.Rings[index].BakeMs / 1000.0 / fleet.MaxClockRate
    let arrival = defaultArg (ledger.Arrival(ring, release)) now
    let planned = (ledger.Find decision.Planned).Value.At
    let reached = [ for one in Seq.take (index + 1) plan.Rings -> one.Name ]

    /// The rings so far that need proof.
    let proving = List.truncate (plan.Rings.Count - 1) reached

    let hasEvent kind = decision.Log |> Seq.exists (fun event -> event.Release = release && event.Kind = kind)
    let isConnected (site: string) = start.First.Served.GetValueOrDefault(site, infinity) < start.First.At + 0.5
    let hasBaked (run: Process) = min run.Ended now - max run.Started arrival >= bake - 0.1
    let isChanged (run: Process) = start.Changes |> List.exists (fun (key, _) -> key = run.Service.Key)

    let processesOf name =
        [ for run in readers.Processes do
              if Rings.ofSite plan run.Service.Site = name then run ]

    /// A hotfix from before `time` hides the release's change of its key.
    let canProve time (run: Process) =
        let hides (fix: V1Ext.Hotfix) =
            fix.Id > release
            && fix.Key.ToStringUtf8() = run.Service.Key
            && ledger.Find fix.Id |> Option.exists (fun made -> made.At < time)

        isChanged run && run.Service.Style <> Answers false && not (Seq.exists hides decision.Hotfixes)

    /// No fault can have hidden or delayed evidence. Sites may have been lost well before the release.
    let isFaultFreeSince (start: Start) =
        let isHarmless (other: StepRecord) =
            match other.Step with
            | Team(_, teamStep) when not teamStep.IsStall -> true
            | When _ -> true
            | Lose _ when other.Until = infinity -> other.From < start.First.At - silenceTimeout
            | _ -> other.Until < start.First.At - silenceTimeout

        journal.Steps.TrueForAll isHarmless && fleet.Sites |> List.forall (fun site -> fleet.PlanOf(site).Distance < 100)

    let isFaultFree = isFaultFreeSince start
    let wrong check (reason: string) = journal.Fail(check, $"release {release} passes {ring}, although {reason}")

    let checkProof () =
        let gives (version: TableVersion) = version.Decision |> Option.exists (fun one -> one.Release = release && one.Ring = ring)
        let entered = (Seq.find gives ledger.Versions).At

        if plan.Checks.Count > 0 then
            for name in proving do
                if
                    not (monitoring.Answers(name, release) |> List.exists (fun (at, health) -> health = Healthy && at >= arrival + bake))
                then
                    wrong "proof" $"the check of {name} has not passed after the bake time"
        elif not limits.HasMinReaders && not (processesOf ring |> List.exists (fun run -> canProve entered run && hasBaked run)) then
            wrong "proof" "no reader has lived with it"

    let checkRejections name =
        let rejecting = processesOf name |> List.filter _.Rejected.Contains(release) |> List.distinctBy _.Client.Name
        if rejecting.Length > int limits.MaxRejections then wrong "rejections" $"{rejecting.Head.Client.Name} has rejected it"

    let checkFailures name =
        let count streak (at, health) =
            if health = Healthy then 0u
            elif health = Failing && at < now - 1.0 then streak + 1u
            else streak

        let longest = monitoring.Answers(name, release) |> List.scan count 0u |> List.max

        if longest > 0u && longest > plan.Checks[0].AllowedFailures then
            wrong "failed checks" $"that of {name} failed {longest} times in a row"

    let checkReaders () =
        for key, runs in
            processesOf ring |> List.filter (fun run -> isChanged run && isConnected run.Service.Site) |> List.groupBy _.Service.Key do
            // A poller that ends just after the arrival has never read the change.
            let hasReceived (run: Process) =
                run.Ended > arrival && run.Copy |> Option.exists (fun copy -> copy.Content.TryFind key = start.Content.TryFind key)

            let before = runs |> List.filter (fun run -> max run.Started planned < arrival - discoveryTime && hasReceived run)
            let left = List.filter hasBaked runs

            if left.Length * 100 < before.Length * 80 then
                wrong "lost readers" $"{left.Length} of {before.Length} readers of {key} are left"

    /// A change may have killed its readers in an earlier release, so that it has none to lose in this one.
    let checkEarlierVictims (failed: Start) =
        for key, _ in Set.intersect (set failed.Changes) (set start.Changes) do
            let runs = processesOf ring |> List.filter (fun run -> run.Service.Key = key)
            let wasKnown (run: Process) = max run.Started planned < failed.First.At - 2.0 * discoveryTime && run.Ended > failed.First.At
            let hadReader = runs |> List.exists (fun run -> wasKnown run && isConnected run.Service.Site)

            if hadReader && decision.Aborted.Contains failed.Release.Id && runs |> List.forall (fun run -> run.Ended < arrival - 2.0) then
                wrong "lost readers" $"{key} has had no reader since release {failed.Release.Id} made the same change"

    /// Nothing speaks against the release in a ring, and there is proof if it needs any. Only a rejection may hold a rollback.
    let isHealthyIn name =
        let runs = processesOf name |> List.filter (fun run -> run.Ended > start.First.At - silenceTimeout)
        let isSteady (run: Process) = run.Started < start.First.At && run.Ended = infinity && run.LastRejectedAt < start.First.At
        let hasSite = fleet.Sites |> List.exists (fun site -> Rings.ofSite plan site.Name = name && isConnected site.Name)

        let hasProof =
            plan.Checks.Count > 0 || runs |> List.exists (fun run -> canProve infinity run && isConnected run.Service.Site)

        if start.Release.RollbackTo > 0L then
            runs |> List.forall (fun run -> run.LastRejectedAt < start.First.At)
        else
            List.forall isSteady runs
            && monitoring.Answers(name, release) |> List.forall (fun (_, health) -> health = Healthy)
            && (not (List.contains name proving) || (hasSite && hasProof))

    member _.Passed() =
        // A forced promotion or a restore may lose a rejection, and a replaced leader site does not hear of it.
        let isSameHistory (version: TableVersion) =
            version.Ring <> "" || version.At < start.First.At || version.Position.Break = start.First.Position.Break

        if not (Seq.forall isSameHistory ledger.Versions) then ledger.Exempt(AsynchronousReplication, start.First, step.Version)
        if not isFaultFree then ledger.Exempt(MissedEvidence, start.First, step.Version)
        let hasAllEvidence = not (ledger.IsExempt(MissedEvidence, step.Version))
        if not (ledger.IsExempt(AsynchronousReplication, step.Version)) then List.iter checkRejections reached
        if hasAllEvidence then List.iter checkFailures reached

        if decision.Phase = V1Ext.ReleasePhase.Baking && List.contains ring proving then
            if now - arrival < bake then wrong "proof" $"it has baked for only %.1f{now - arrival} s"
            checkProof ()
            if hasAllEvidence && not (limits.HasMinReaders || hasEvent EventKind.Resumed) then checkReaders ()

            if index = 0 && not limits.HasMinReaders then
                for failed in List.rev (ledger.Failures decision) do
                    if not (isFaultFreeSince failed) then ledger.Exempt(MissedEvidence, failed.First, step.Version)
                    if not (ledger.IsExempt(MissedEvidence, step.Version)) then checkEarlierVictims failed

    /// Regatta has aborted the release, or reports it as stuck.
    member _.Stopped(event: V1Ext.ReleaseEvent) =
        // Below two relays a ring arrives late, and its reports take up to eight seconds. A short deadline may pass meanwhile.
        let isStillBaking =
            event.Kind = EventKind.Stuck
            && not (isNull decision.Judgement)
            && decision.Judgement.Verdict = V1Ext.ReleaseVerdict.Pass
            && float (event.TimeMs - decision.Judgement.SinceMs) / 1000.0 < bake + 8.0

        if
            isFaultFree
            && not isStillBaking
            && decision.Phase = V1Ext.ReleasePhase.Baking
            && decision.Kept.Suspects.Count = 0
            && List.forall isHealthyIn reached
        then
            journal.Fail("good release", $"nothing is wrong with release {release}, but it is {event.Kind}: {event.Message}")

module PromiseChecks =
    let private started (journal: Journal) (ledger: Ledger) (before: Peer.Decision) (start: Start) =
        let violates (_, value: string option) = value |> Option.exists _.Contains("malformed")

        if not (isNull before.Plan.Guards) && start.Release.Overridden.Count = 0 && List.exists violates start.Changes then
            journal.Fail("guards", $"release {start.Release.Id} does not match the schema")

        for failed in List.rev (ledger.Failures before) |> List.filter (fun failed -> failed.Changes = start.Changes) do
            if failed.First.Position.Break <> start.First.Position.Break then
                ledger.Exempt(AsynchronousReplication, start.First, start.First)

            if not (start.Release.IsInsisted || ledger.IsExempt(AsynchronousReplication, start.First)) then
                journal.Fail("repeated failure", $"release {start.Release.Id} repeats {failed.Release.Id}, and nobody has insisted")

    let check (fleet: Fleet) (ledger: Ledger) (readers: Readers) (monitoring: Monitoring) (step: Transition) =
        let verdict () = RingVerdict(fleet, ledger, readers, monitoring, step)

        for event in step.Events do
            match event.Kind with
            | EventKind.Aborted when event.RollbackTo > 0L && not event.HasAuthor ->
                fleet.Journal.Fail("rollback", $"evidence has undone rollback {event.Release}: {event.Message}")
            | EventKind.Started when event.RollbackTo = 0L -> started fleet.Journal ledger step.Before (ledger.StartOf event.Release)
            | EventKind.Passed when event.RollbackTo = 0L -> verdict().Passed()
            | EventKind.Aborted
            | EventKind.Stuck when not event.HasAuthor && event.Ring <> "" -> verdict().Stopped event
            | _ -> ()
