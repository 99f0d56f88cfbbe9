/// The liveness phase of a run: a core is healed, all other faults stay, and no operator helps. See
/// docs/design/failover.md#how-the-simulator-judges-a-failover.
module Regatta.Simulator.Liveness.Phase

open System.Collections.Generic
open System.Threading.Tasks
open Regatta.Simulator
open Regatta.Testing.Simulation

/// The bounds of G12 and G13, in seconds.
let private progressBound, healthBound = Convergence.progressBound, 30.0

/// Every call that began after the bound must have succeeded, with current data.
let private checkProgress (fleet: Fleet) (core: HealthyCore) (probes: Probes) (since: float) =
    let journal = fleet.Journal
    let thinLinks = fleet.Nodes |> Seq.filter fleet.Faults.HasThinLink |> Seq.length

    let check (name: string) (place: string) (attempts: Attempt seq) =
        let due = attempts |> Seq.filter (fun attempt -> attempt.Answer.Began > since + progressBound) |> List.ofSeq
        let caller = $"{name} at {place}"

        // A thin link works until a burst fills it. For the forwarded call that meets this the fault is new, and its caller must move on.
        if name.EndsWith "writes" || name.EndsWith "global reads" then
            for { Answer = call } in due |> List.filter _.Problem.IsSome |> List.truncate thinLinks do
                journal.Exemptions.Grant(ThinLink, call.Table, (call.Revision, call.Revision), (call.Began, call.Ended), caller)

        let isExempt ({ Answer = call }: Attempt) =
            journal.Exemptions.Covers([ CutFromRaftLeader ], { call with Source = place })
            || (thinLinks > 0 && journal.Exemptions.Covers([ ThinLink ], { call with Source = caller }))

        match due |> List.filter (fun attempt -> not (isExempt attempt) && attempt.Problem.IsSome) with
        | [] -> if due.IsEmpty then journal.Fail(name, $"a call at {place} never ends")
        | first :: _ as failed ->
            let count = $"{failed.Length} of {due.Length} calls at {place} fail"
            journal.Fail(name, $"{count}, the first %.1f{first.Answer.Began - since} s after the core was healed: {first.Problem.Value}")

    for node in core.Nodes do
        check "G12 changes" node.Name (probes.Reads node)
        check "G12 writes" node.Name (probes.Writes node)

    for site in core.Sites do
        for name, attempts in probes.Clients site do
            check name site.Name attempts

let run (fleet: Fleet) (oracle: Oracle) (probes: Probes) =
    task {
        let journal, core = fleet.Journal, HealthyCore(fleet, oracle.Leader, fleet.Plan.Has Feature.Witnesses)
        do! core.Heal()
        oracle.Sample()
        let since, lastSeen = journal.Seconds, Dictionary<Node * KnownLimit, Answer>()

        /// Exempts a node from when a condition last held until now, for at most so many seconds.
        let exempt (limit: KnownLimit) (seconds: float) (holds: bool) (node: Node) =
            let now = probes.HealthOf node

            for last in Option.toList (lastSeen.TryFind((node, limit))) @ [ if holds then now ] do
                if now.Ended <= last.Ended + seconds then
                    journal.Exemptions.Grant(limit, now.Table, (last.Revision, now.Revision), (last.Began, now.Ended), node.Name)

            if holds then lastSeen[(node, limit)] <- now

        let observe (seconds: float) (check: unit -> unit) =
            task {
                for _ in 1 .. int seconds do
                    do! fleet.Sleep 1.0

                    for node in fleet.Nodes do
                        // Raft keeps a leader that has a majority, even if a node of the core cannot hear it.
                        exempt CutFromRaftLeader progressBound (List.contains node core.Nodes && node.IsCutFromLeader) node
                        // The link of an unready node drains without calls, and may then work again.
                        exempt ThinLink 20.0 (fleet.Faults.HasThinLink node && node.NotReadyReasons.Count > 0) node

                    check ()
            }

        let isHealthy node = not (journal.Exemptions.Covers([ CutFromRaftLeader ], probes.HealthOf node))
        let health () = HealthChecks(fleet, core, List.filter isHealthy core.Nodes, probes, since)
        let statusChecked = ref Task.CompletedTask
        do! observe (healthBound - 1.0) ignore
        do! observe 1.0 (fun () -> statusChecked.Value <- health().CheckStatus())
        do! observe 10.0 (fun () -> health().CheckReadiness())
        checkProgress fleet core probes since
        do! Task.WhenAll(statusChecked.Value, probes.Stop())
    }
