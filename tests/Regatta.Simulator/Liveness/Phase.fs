/// The liveness phase of a run: a core is healed, all other faults stay, and no operator helps. See docs/design/decisions/0073.
module Regatta.Simulator.Liveness.Phase

open System.Collections.Generic
open Regatta.Simulator
open Regatta.Testing.Simulation

/// The bounds of G12 and G13, in seconds.
let private progressBound, healthBound = 15.0, 30.0

/// Every call that began after the bound must have succeeded, with current data.
let private checkProgress (fleet: Fleet) (core: HealthyCore) (healthy: Node list) (probes: Probes) (since: float) =
    let journal = fleet.Journal

    let check (name: string) (place: string) (excused: int) (attempts: Attempt seq) =
        let due = attempts |> Seq.filter (fun attempt -> attempt.Began > since + progressBound) |> List.ofSeq

        match due |> List.filter _.Problem.IsSome with
        | [] -> if due.IsEmpty then journal.Finds(name, $"a call at {place} never ends")
        | failed when failed.Length <= excused -> journal.Reaches "late failure at a thin link"
        | first :: _ as failed ->
            let count = $"{failed.Length} of {due.Length} calls at {place} fail"
            journal.Finds(name, $"{count}, the first %.1f{first.Began - since} s after the core was healed: {first.Problem.Value}")

    // A thin link works until a burst fills it. For the forwarded call that meets this the fault is new, and its caller must move on.
    let thin = fleet.Sites |> Seq.collect _.Nodes |> Seq.filter fleet.Faults.HasThinLink |> Seq.length

    for node in healthy do
        check "G12 changes" node.Name 0 (probes.Reads node)
        check "G12 writes" node.Name thin (probes.Writes node)

    for site in core.Sites do
        for name, attempts in probes.Clients site do
            check name site.Name (if name.EndsWith "writes" || name.EndsWith "global reads" then thin else 0) attempts

let run (fleet: Fleet) (oracle: Oracle) (plan: Plan) (probes: Probes) =
    task {
        let core = HealthyCore(fleet, oracle.Leaders.Head, plan.HasWitnesses)
        do! core.Heal()
        oracle.Look()
        let since, healthy = fleet.Journal.Seconds, List core.Nodes

        // Raft keeps a leader that has a majority, even if a node of the core cannot hear it. That node then counts as faulty.
        let observe (seconds: float) (check: unit -> unit) =
            task {
                for _ in 1 .. int seconds do
                    do! fleet.Sleep 1.0
                    healthy.RemoveAll(fun node -> node.IsCutFromLeader) |> ignore
                    check ()
            }

        let yielded = HashSet<Node>()
        let health () = HealthChecks(fleet, core, List.ofSeq healthy, probes, since, yielded)
        do! observe (healthBound - 10.0) ignore
        do! observe 10.0 (fun () -> health().NoteYielding())
        do! health().CheckStatus()
        do! observe 10.0 (fun () -> health().CheckReadiness())
        checkProgress fleet core (List.ofSeq healthy) probes since
        do! probes.Stop()
    }
