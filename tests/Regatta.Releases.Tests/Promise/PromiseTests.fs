/// The promise of staged releases, stated over what applications really did. tests/planted-bugs.d/release-* show that these can fail.
module internal Regatta.Releases.Tests.Promise.PromiseTests

open Expecto
open Regatta.Releases.Tests.Promise.Scenario
open Regatta.Server
open Regatta.Testing

type private State = Regatta.Protocol.V1Ext.Release.Types.State

let private bad = [ "pay", "bad"; "web", "new" ]
let private good = [ "pay", "new"; "web", "new" ]

let private property name (body: Scenario -> unit) = Property.test name (Scale.pick 300 2_000) any shrink body

let private inCanary (instance: Instance) = List.contains instance.Site canarySites

let private leavesCanary (rig: Rig) =
    let hasLeft () = rig.Decision.Ring = "world"
    rig.RunUntil hasLeft
    hasLeft ()

let private isProof (rig: Rig) (run: Process) =
    inCanary run.Instance
    && List.contains (run.Instance.Key, run.Value) bad
    && defaultArg run.Ended rig.Time - run.Loaded >= bake
    && match run.Instance.Style with
       | Answers(_, mayReject) -> mayReject && run.HasAnswered
       | _ -> true

let private healthy =
    { Site = "lab-1"
      Key = "pay"
      Style = Watches
      Reaction = Copes
      Restart = None
      From = beginning
      Until = None }

let private withOnlyReader reader scenario =
    { scenario with
        Instances = reader :: List.filter (fun one -> one.Key <> reader.Key) scenario.Instances }

/// Adds an instance that gives proof, and keeps only the sites that are dead before the start.
let private withHealthyCanary scenario =
    { Instances = healthy :: scenario.Instances
      Check = if scenario.Check = NoCheck then NoCheck else Passes
      Faults =
        scenario.Faults
        |> List.filter (function
            | Dies(site, at) -> site <> "lab-1" && at < 0
            | Restarts _ -> false) }

let private leavingAt (until: int option -> int option) scenario =
    { scenario with
        Instances = [ for one in scenario.Instances -> { one with Until = until one.Until } ] }

let private force (rig: Rig) values =
    rig.Start(values, false)
    rig.Step _.Pass()
    rig.Step _.Pass()

let private proof =
    property "a change leaves the first ring only with proof, even if a person insists on a retry" (fun scenario ->
        let rig = Rig scenario

        let attempt insists =
            rig.Start(bad, insists)

            if leavesCanary rig then
                match scenario.Check with
                | NoCheck -> Expect.exists rig.Processes (isProof rig) "a reader has lived with it"
                | Passes -> ()
                | Fails from
                | Unreachable from -> Expect.isGreaterThanOrEqual from rig.Time "the check has passed until now"

        attempt false

        if rig.Outcome() = State.Aborted then
            rig.Tick()
            attempt true)

let private stopped =
    property "a change stays in the first ring if a reader rejects it, or too many readers of one key crash" (fun scenario ->
        let rig = Rig scenario
        rig.Start(bad, false)

        if leavesCanary rig then
            let exposed = rig.Processes |> List.filter (fun run -> inCanary run.Instance && run.Value = "bad")

            for run in exposed do
                match run.Instance with
                | { Reaction = Rejects; Style = Answers(delay, _) } when run.HasAnswered && run.Loaded + delay <= bake ->
                    // A node forgets a rejection that it has not reported yet.
                    let mayBeLost = scenario.Faults |> List.exists _.IsRestarts && run.Started > 0
                    Expect.isTrue mayBeLost $"{run.Id.Application} has rejected it"
                | _ -> ()

            let before = exposed |> List.filter (fun run -> run.Started < 0)
            let alive = exposed |> List.filter (fun run -> not run.Instance.Reaction.IsCrashes)
            Expect.isGreaterThanOrEqual (alive.Length * 100) (before.Length * 80) "readers that live with the change")

let private crashLoop =
    property "a change stays in the first ring if its only reader was down at the start, and then crashes on every restart" (fun scenario ->
        let rig = Rig(withOnlyReader { healthy with Reaction = Crashes 0; Restart = Some 1; From = 1 } scenario)
        rig.Start(bad, false)
        if isAlive scenario "lab-1" 0 then Expect.isFalse (leavesCanary rig) "it has left the ring")

let private nextCommit =
    property "a change that has killed its only reader does not pass along with the next commit" (fun scenario ->
        let rig = Rig(withOnlyReader { healthy with Reaction = Crashes 0 } scenario)
        rig.Start(bad, false)

        if isAlive scenario "lab-1" 0 then
            if rig.Outcome() = State.InProgress then rig.Step _.Abort()
            rig.Start([ "pay", "bad"; "web", "newer" ], false)
            Expect.isFalse (leavesCanary rig) "it has left the ring")

let private earlierRing =
    property "a release does not complete while the first ring's check cannot be reached" (fun scenario ->
        let rig = Rig { withHealthyCanary scenario with Check = Unreachable(bake + bake / 2) }
        rig.Start(good, false)
        Expect.notEqual (rig.Outcome()) State.Completed "the outcome")

let private remembered =
    property "a release that repeats an aborted or rolled-back one is refused with the reason, and a part of it is not" (fun scenario ->
        let rig = Rig scenario
        rig.Start(bad, false)

        match rig.Outcome() with
        | State.InProgress -> rig.Step _.Abort()
        | State.Completed -> rig.RollBack true
        | _ -> ()

        let reason = (Seq.last rig.Decision.Log).Message
        rig.Outcome() |> ignore

        for retry in [ bad; ("other", "new") :: bad ] do
            let error = Expect.throwsC (fun () -> rig.Start(retry, false)) id
            Expect.stringContains error.Message reason "the refusal"

        force rig [ "web", "new" ]
        Expect.throwsT<ServerException> (fun () -> rig.Start([ "pay", "bad" ], false)) "what remains of it")

let private goingBack =
    property "a repeated rollback never brings the content back, and only a rejection holds it" (fun scenario ->
        // Readers react to the first value, which the rollback restores.
        for replaces in [ false; true ] do
            let rig = Rig scenario
            force rig [ "pay", "bad" ]
            force rig [ "pay", "worse" ]
            rig.Tick()

            if replaces then
                rig.Start([ "pay", "fixed" ], false)
                rig.Step _.Pass()

            let expectRestored site = Expect.equal (rig.ValueAt(site, "pay")) "bad" $"the value at {site}"

            for second in 0 .. 2 * bake do
                if second % 15 = 0 then rig.RollBack false
                rig.Tick()
                expectRestored (if replaces then "hq" else "lab-1")

            let mayHold one = inCanary one && one.Key = "pay" && one.Reaction = Rejects && one.From < 0
            if not (List.exists mayHold scenario.Instances) then expectRestored "hq"
            rig.RollBack true
            List.iter expectRestored sites
            Expect.equal (rig.Outcome()) State.Completed "the rollback"
            rig.RollBack true
            List.iter expectRestored sites)

let private completes =
    property "a good change completes without the sites that were dead before it" (fun scenario ->
        let rig = Rig(scenario |> leavingAt (fun _ -> None) |> withHealthyCanary)
        rig.Start(good, false)
        Expect.equal (rig.Outcome()) State.Completed (string rig.Decision.Judgement))

let private scaledDown =
    property "readers that leave after their bake time never abort a good change, and a person can do without them" (fun scenario ->
        let canary = scenario.Instances |> List.filter (fun one -> inCanary one && one.From < 0)
        let rig = Rig({ scenario with Instances = canary } |> leavingAt (Option.map ((+) bake)) |> withHealthyCanary)
        rig.Start(good, false)

        while rig.Outcome() = State.InProgress do
            Expect.isTrue rig.Decision.Judgement.IsHeld (string rig.Decision.Judgement)
            rig.Step _.Resume()

        Expect.equal (rig.Outcome()) State.Completed (string rig.Decision.Judgement))

let tests =
    testList "promise" [ proof; stopped; crashLoop; nextCommit; earlierRing; remembered; goingBack; completes; scaledDown ]
    |> Tier.medium
