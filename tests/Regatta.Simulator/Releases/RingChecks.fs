namespace Regatta.Simulator.Releases

open System
open System.Collections.Generic
open Regatta.Chaos.Operators
open Regatta.Protocol
open Regatta.Simulator
open Regatta.Testing.Simulation

/// Checks the three parts of G10 (confined, in order, contained), and that no step or hotfix is lost.
type RingChecks(fleet: Fleet, ledger: Ledger) =
    let journal = fleet.Journal

    /// The acknowledged aborts: the release, and the decision that aborted it.
    let aborts = List<int64 * TableVersion>()

    /// The start and the end of the last period in which no node of a site ran.
    let outages = Dictionary<Site, float * float>()

    let name (version: TableVersion) = $"revision {version.Position.Revision} of " + if version.Ring = "" then Flags.table else version.Ring
    let shown (content: Content) = String.concat " " [ for KeyValue(key, value) in content -> $"{key}={value[..30]}" ]
    let decisionOf (version: TableVersion) = version.RingState |> Option.bind (fun held -> ledger.Find held.Mark)

    let hasContent (version: TableVersion) (release: int64) (hotfixes: V1Ext.Hotfix seq) =
        let apply (content: Content) (fix: V1Ext.Hotfix) =
            content.Change(fix.Key.ToStringUtf8(), fun _ -> if fix.HasValue then Some(fix.Value.ToStringUtf8()) else None)

        let expected = hotfixes |> Seq.filter (fun fix -> fix.Id > release) |> Seq.fold apply (ledger.StartOf release).Content

        if version.Content <> expected then
            journal.Fail("confined", $"{name version} has {shown version.Content}, but release {release} with hotfixes is {shown expected}")

    /// Only a later hotfix, or the completion of a later release, ends a hotfix.
    let keepsHotfixes (version: TableVersion) (stable: int64) (before: V1Ext.Hotfix seq) (after: V1Ext.Hotfix seq) =
        for fix in before do
            if fix.Id > stable && not (after |> Seq.exists (fun kept -> kept.Key = fix.Key && kept.Id >= fix.Id)) then
                journal.Fail("lost hotfix", $"{name version} lacks hotfix {fix.Id}")

    /// A forced promotion or a restore may lose an abort.
    let obeysAborts (version: TableVersion) =
        for release, abort in aborts |> Seq.filter (fst >> version.Holds) |> Seq.rev do
            let isSameTable = decisionOf version |> Option.exists (fun decision -> decision.Position.Break = abort.Position.Break)
            let epoch = version.Position.Epoch
            let isHandedOver = not epoch.IsForced && epoch.Number = abort.Position.Epoch.Number + 1L

            // The history break of a ring that starts from a copied directory still names a decision from before the break.
            let isRestored () = (ledger.Versions |> Seq.find (fun first -> first.Position.Break = version.Position.Break)).At > abort.At

            if not (isSameTable && (epoch = abort.Position.Epoch || isHandedOver)) || isRestored () then
                ledger.Exempt(AsynchronousReplication, version, version)

            if not (ledger.IsExempt(AsynchronousReplication, version)) then
                journal.Fail("contained", $"{name version} has release {release} after its abort was acknowledged")

    let ringWritten (version: TableVersion) (before: Peer.RingState) (after: Peer.RingState) =
        let release = after.Release.Id

        if after.Mark < before.Mark then
            journal.Fail("in order", $"{name version} goes back from decision {before.Mark} to {after.Mark}")

        if before.Aborted.Contains release then
            journal.Fail("contained", $"{name version} has release {release} after recording its abort")

        obeysAborts version

        for decision in Option.toList (decisionOf version |> Option.bind _.Decision) do
            keepsHotfixes version decision.Stable before.Hotfixes after.Hotfixes

            for aborted in Seq.except after.Aborted before.Aborted do
                if aborted > decision.Stable then
                    journal.Fail("contained", $"{name version} has forgotten the abort of release {aborted}")

            if not (decision.Rings |> Seq.exists (fun ring -> ring.Name = version.Ring && ring.Release = release)) then
                journal.Fail("in order", $"{name version} has release {release}, which decision {after.Mark} does not give it")

    let written (parent: TableVersion option, version: TableVersion) =
        version.Decision |> Option.iter (fun decision -> hasContent version decision.Stable decision.Hotfixes)
        version.RingState |> Option.iter (fun held -> hasContent version held.Release.Id held.Hotfixes)
        Option.map2 (ringWritten version) (Option.bind _.RingState parent) version.RingState |> ignore

    let enters (step: Transition) (previous: string) (ring: V1Ext.RingPlan) =
        let has kind = step.Events |> List.exists (fun event -> event.Kind = kind && event.Ring = previous)
        let wrong (reason: string) = journal.Fail("in order", $"release {step.After.Release} enters {ring.Name}, although {reason}")

        if ledger.Arrival(previous, step.After.Release).IsNone then wrong $"{previous} never had it"
        if not (has EventKind.Passed || has EventKind.Promoted) then wrong $"it has not passed {previous}"
        if has EventKind.Passed && step.Before.Phase = V1Ext.ReleasePhase.Paused then wrong "it is paused"
        if ring.Approve && not step.Before.IsApproved then wrong "nobody has approved that"

    let decided ({ Before = before; After = after } as step) =
        keepsHotfixes step.Version after.Stable before.Hotfixes after.Hotfixes

        if not (after.Log.Contains(Seq.last before.Log)) then
            journal.Fail("lost step", $"{name step.Version} lacks {Seq.last before.Log}")

        // After a recovery no ring is judged, and each keeps the release that it has.
        if after.Ring <> "" && ledger.StartOf(after.Release).Release.RollbackTo = 0L then
            for previous, ring in Seq.pairwise after.Plan.Rings do
                let gives (decision: Peer.Decision) =
                    decision.Rings |> Seq.exists (fun one -> one.Name = ring.Name && one.Release = after.Release)

                if gives after && not (gives before) then enters step previous.Name ring

    /// A release may appear after its abort only if it was on its way. It was not if it came and went while the site was down.
    let served (site: Site, version: TableVersion) =
        let from, until = outages.GetValueOrDefault(site, (infinity, 0.0))

        // An earlier abort was lost when the leader site started from copies.
        let hadRetracted (other: string) =
            ledger.Versions
            |> Seq.filter (fun later -> later.At >= version.At)
            |> Seq.exists (fun later -> later.Retracts version && later.Served.GetValueOrDefault(other, infinity) < until)

        if from < version.At && version.At < until && version.Served.Keys |> Seq.except [ site.Name ] |> Seq.forall hadRetracted then
            journal.Fail("contained", $"{site.Name} serves {name version}, whose release was aborted while the site was down")

    let recordOutages _ =
        for site in fleet.Sites do
            if not (site.Nodes |> Seq.exists _.IsRunning) then
                let from, until = outages.GetValueOrDefault(site, (0.0, -1.0))
                outages[site] <- (if journal.Seconds - until < 0.15 then from else journal.Seconds), journal.Seconds

    do
        ledger.Written.Add written
        ledger.Decided.Add decided
        ledger.Served.Add served
        fleet.World.Clock.CreateTimer(recordOutages, null, TimeSpan.Zero, TimeSpan.FromSeconds 0.1) |> ignore

    /// The command with this message has succeeded.
    member _.Acknowledged(message: string) =
        for step in ledger.Transitions |> Seq.filter (fun step -> step.Events |> List.exists (fun event -> event.Message = message)) do
            aborts.AddRange [ for release in Seq.except step.Before.Aborted step.After.Aborted -> release, step.Version ]
            ledger.Versions |> Seq.rev |> Seq.distinctBy (fun one -> one.Ring, one.Position.Break) |> Seq.iter obeysAborts

    /// A client has this copy of the keys with a prefix, from a read or a watch. `had`: what the node had before that call.
    member _.CheckRead(node: Node, had: TableVersion list, prefix: string, copy: Listing) =
        let wrong check (text: string) = journal.Fail(check, $"a client of {node.Name} has {shown copy.Content} {text}")

        match ledger.Find copy.Revision with
        | None -> if copy.Revision > 0L then wrong "confined" $"at revision {copy.Revision}, which no ring has had"
        | Some version ->
            let expected = version.Content |> Map.filter (fun key _ -> key.StartsWith(prefix, StringComparison.Ordinal))
            let plans = ledger.Versions |> Seq.choose _.Decision |> Seq.map _.Plan
            if copy.Content <> expected then wrong "confined" $"at {name version}, which has {shown expected}"

            if version.Ring <> "" && plans |> Seq.forall (fun plan -> Rings.ofSite plan node.Site.Name <> version.Ring) then
                wrong "confined" $"from {name version}, which is not its ring"

            if had |> List.exists (fun own -> own.Retracts version && own.Position.Epoch = version.Position.Epoch) then
                wrong "contained" $"from {name version}, after the node has applied the abort"
