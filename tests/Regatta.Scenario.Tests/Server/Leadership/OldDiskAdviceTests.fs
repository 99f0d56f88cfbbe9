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

let private olderEpochInPlan =
    onlySimulated "the plan of a forced promotion warns of a site's conflicting writes from an earlier epoch" (fun fleet ->
        task {
            let! _, _, c = forgetHandover fleet
            let! plan = c.Run "site promote --force --dry-run" |> output
            Expect.stringContains plan "site a: its changes to the catalogue, table default conflict" "the plan"
        })

let private sameEpochInPlan =
    onlySimulated "the plan of a forced promotion warns of a conflicting table with a lower revision, and of a lost one" (fun fleet ->
        task {
            let! a, b, c = threeSites fleet
            let! restore = copyDisks [ a ]
            do! c.Stop()
            do! runAll a.Run [ "table create lost"; "kv put key 1 -t lost --wait-for b"; "kv put key lost --wait-for b" ]
            do! stopAll [ a; b ]
            restore ()
            do! Fleet.Start [ a; c ]
            do! runAll a.Run [ "table create x"; "table create y"; "kv put key 1 -t y --wait-for c"; "kv put key restored --wait-for c" ]
            do! a.Stop()
            do! b.Start()
            do! untilPrints "site b answers" (fun () -> c.Run "site promote --force --dry-run")
            let! plan = c.Run "site promote --force --dry-run" |> output
            Expect.stringContains plan "site b: its changes to the catalogue, table default, table lost conflict" "the plan"
        })

let private laggingInPlan =
    onlySimulated "the plan of a forced promotion does not warn of a site that only lags, even by an epoch" (fun fleet ->
        task {
            let! a, b, c = threeSites fleet
            do! runAll a.Run [ "table create deleted"; "kv put key 1 -t deleted --wait-for b,c" ]
            do! c.Stop()
            do! runAll b.Run [ "site promote --skip-sites c"; "table delete deleted --yes"; "kv put key later --wait-for a" ]
            do! b.Stop()
            a.Link.Close()
            do! c.Start()
            do! untilPrints "site c answers" (fun () -> a.Run "site promote --force --dry-run")
            let! plan = a.Run "site promote --force --dry-run" |> output
            Expect.isFalse (plan.Contains "warning") plan
        })

let private divergedSuccessor =
    onlySimulated "a copy that has led alone, and pulls a later handover to itself, is told what a forced promotion does" (fun fleet ->
        task {
            let! a = fleet.Leader(named "a")
            let! b = fleet.Follower(a, named "b")
            do! a.Run "kv put key first --wait-for b" |> succeeds
            let! restore = copyDisks [ a ]
            do! runAll b.Run [ "status --wait 30s"; "site promote"; "kv put key handed-over --wait-for a" ]
            do! a.Run "site promote" |> succeeds
            do! stopAll [ b; a ]
            restore ()
            do! a.Start()
            do! a.Run "kv put key restored" |> succeeds
            do! b.Start()

            do! untilPrints "if this site has led from old disks, run `regatta site promote --force`" (fun () -> a.Run "status")
            do! a.Run promote |> succeeds
            do! untilPrints "handed-over" (fun () -> a.Run "kv get key")
            do! untilPrints "restored" (fun () -> a.Run "site surplus")
        })

let private restoredWitnesses =
    onlySimulated "if most witnesses start from copies, status and a forced promotion say that waiting does not help" (fun fleet ->
        task {
            let! a, b, c = threeSites fleet
            do! untilPrints "will be" (fun () -> a.Run "site witnesses a,b,c --dry-run")
            do! a.Run "site witnesses a,b,c --yes" |> succeeds
            do! stopAll [ b; c ]
            [ b; c ] |> List.iter (fun node -> node.CopyDisk () ())
            do! Fleet.Start [ b; c ]

            do! untilPrints "waiting does not help" (fun () -> a.Run "status")
            let! status = a.Run "status --all"
            Expect.isFalse (status.Output.Contains "does not count yet") status.Output
            let! refused = c.Run promote
            Expect.stringContains refused.Errors "waiting does not help" "the promotion"
            do! runAll a.Run [ $"{promote} --without-witnesses"; "kv put key later --wait-for b,c"; "site witnesses a,b,c --yes" ]
        })

let tests =
    [ forgottenHandover true
      forgottenHandover false
      olderEpochInPlan
      sameEpochInPlan
      laggingInPlan
      divergedSuccessor
      restoredWitnesses ]
    |> List.map Tier.medium
    |> testList "advice after a restore"
