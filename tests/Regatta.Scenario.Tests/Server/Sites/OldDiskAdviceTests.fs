/// What `regatta status` and the plan of a promotion tell the operator after a restore from old copies.
module Regatta.Scenario.Tests.OldDiskAdviceTests

open Expecto
open Regatta.Testing
open Regatta.Testing.Sites

let private promote = "site promote --force --yes"

let private stopAll (nodes: Node list) =
    task {
        for node in nodes do
            do! node.Stop()
    }

let private threeSites (fleet: Fleet) =
    task {
        let! a = fleet.Leader(named "a")
        let! b = fleet.Follower(a, named "b")
        let! c = fleet.Follower(a, named "c")
        do! a.Run "kv put key first --wait-for b,c" |> succeeds
        do! untilPrints "Healthy: 3 sites" (fun () -> b.Run "status")
        return a, b, c
    }

/// Stops the nodes and starts them again. Returns a function that replaces their disks with copies from that moment.
let private copyDisks (nodes: Node list) =
    task {
        do! stopAll nodes
        let restores = [ for node in nodes -> node.CopyDisk() ]
        do! Fleet.Start nodes
        return fun () -> restores |> List.iter (fun restore -> restore ())
    }

/// Only c has the handover from a to b, and the write "handed-over". The restored a has accepted the write "restored".
let private forgetHandover (fleet: Fleet) =
    task {
        let! a, b, c = threeSites fleet
        let! restore = copyDisks [ a; b ]
        do! runAll b.Run [ "status --wait 30s"; "site promote"; "kv put key handed-over --wait-for c" ]
        do! stopAll [ a; b; c ]
        restore ()
        do! Fleet.Start [ a; b ]
        do! a.Run "kv put key restored --wait-for b" |> succeeds
        do! c.Start()
        return a, b, c
    }

let private forgottenHandover (keepsRestored: bool) =
    let kept = if keepsRestored then "restored" else "handed-over"

    onlySimulated $"status explains a handover that both of its sites have forgotten, and how to keep the {kept} data" (fun fleet ->
        task {
            let! a, b, c = forgetHandover fleet

            for node in [ a; b; c ] do
                do! untilPrints "older than its handover to site b" (fun () -> node.Run "status")

            let! status = a.Run "status"
            Expect.stringContains status.Output "`regatta site promote --force` at a site that has them (c)" "the first choice"
            Expect.stringContains status.Output "`regatta site promote --force --skip-sites c` at this site" "the second choice"
            do! (if keepsRestored then a.Run $"{promote} --skip-sites c" else c.Run promote) |> succeeds

            for node in [ a; b; c ] do
                do! untilPrints kept (fun () -> node.Run "kv get key")
                do! node.Run "kv put other 1" |> succeeds
        })

let tests =
    [ forgottenHandover true
      forgottenHandover false ]
    |> List.map Tier.medium
    |> testList "advice after a restore"
