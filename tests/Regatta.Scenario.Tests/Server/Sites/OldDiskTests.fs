/// A leader site on old disks, and the operator's choices.
module Regatta.Scenario.Tests.OldDiskTests

open System
open Expecto
open Regatta.Scenario.Tests.EdgeTrustTests
open Regatta.Testing
open Regatta.Testing.Sites

let private promote = "site promote --force --yes"

let private stopAll (site: Node list) =
    task {
        for node in site do
            do! node.Stop()
    }

/// Stops the leader site, and takes its disks back to before a write that the standby site has. Returns that write's revision.
let private rollBack (home: Node list) (standby: Node) (isImage: bool) (lines: string list) =
    task {
        let! _ = home.Head.Put("key", "old")
        do! home.Head.Run "kv put ready 1 --wait-for standby" |> succeeds
        do! stopAll home
        let restore = if isImage then home.Head.ImageDisk() else home.Head.CopyDisk()
        do! Fleet.Start home
        do! runAll home.Head.Run lines
        let! lost = home.Head.Put("key", "newer")
        do! standby.WaitForRevision lost
        do! stopAll home
        restore ()
        return lost
    }

let private twoSites (fleet: Fleet) (nodes: int) =
    task {
        let home = fleet.LeaderSite(nodes, named "home")
        do! Fleet.Start home
        let! standby = fleet.Follower(home.Head, named "standby")
        do! untilPrints "Healthy: 2 sites" (fun () -> home.Head.Run "status")
        return home, standby
    }

let private choice (name: string, isAtStandby: bool, options: string, expected: string) (nodes: int, isImage: bool) =
    let disks = if isImage then "images" else "copies"

    onlySimulated $"{nodes} nodes on {disks} hold writes despite silence and a restart, until the operator {name}" (fun fleet ->
        task {
            let! home, standby = twoSites fleet nodes
            let! lost = rollBack home standby isImage []

            for _ in 1..2 do
                do! stopAll home
                home |> List.iter _.Launch()
                do! untilPrints "run `regatta site promote --force` at site standby" (fun () -> home.Head.Run "status")
                standby.Link.Close()

                for node in home do
                    let! refused = node.Run "kv put key refused --timeout 15s"
                    Expect.stringContains refused.Errors "newer data" "the write"

            standby.Reconnect()
            do! untilPrints "site standby answers" (fun () -> home.Head.Run "site promote --force --dry-run")
            do! (if isAtStandby then standby else home.Head).Run(promote + options) |> succeeds

            for node in standby :: home do
                do! untilPrints expected (fun () -> node.Run "kv get key")
                let! next = node.Put("other", "1")
                Expect.isGreaterThan next lost "the next revision"

            do! stopAll home
            do! Fleet.Start home
        })

let private ownPromotion =
    onlySimulated "a site on a copy from before its own forced promotion uses no revision twice" (fun fleet ->
        task {
            let! home, standby = twoSites fleet 1
            do! standby.Stop()
            let restore = standby.CopyDisk()
            do! standby.Start()
            do! runAll standby.Run [ promote; "kv put key newer --wait-for home" ]
            do! stopAll home
            let! lost = standby.Put("other", "lost")
            do! standby.Stop()
            restore ()
            do! Fleet.Start home
            standby.Launch()
            do! untilPrints "site home answers" (fun () -> standby.Run $"{promote} --dry-run")
            do! standby.Run promote |> succeeds
            let! next = standby.Put("other", "1")
            Expect.isGreaterThan next lost "the next revision"
            do! untilPrints "newer" (fun () -> standby.Run "kv get key")
        })

let private untrusted =
    onlySimulated "a site without the right 'promote' holds no writes, although it has newer data" (fun fleet ->
        task {
            let! ca, home, standby, _ = threeSites fleet "edge" []
            do! stopAll [ standby; home ]
            let restore = home.CopyDisk()
            do! home.Start()
            do! ca.RunAsRoot home "kv put tea newer --wait-for edge" |> succeeds
            do! home.Stop()
            restore ()
            do! home.Start()
            do! ca.RunAsRoot home "kv put tea 4" |> succeeds
        })

let private secondIncident (options: string) =
    onlySimulated $"`{promote}{options}` also repairs a second incident, and does nothing when repeated" (fun fleet ->
        task {
            let! home, standby = twoSites fleet 1

            for _ in 1..2 do
                let! _ = rollBack home standby false [ "table create lost"; "kv put key 1 -t lost --wait-for standby" ]
                do! home.Head.StartUnawareOf [ standby ]
                do! untilPrints "site promote --force --dry-run" (fun () -> home.Head.Run "status")
                do! home.Head.Run(promote + options) |> succeeds
                let! repeated = home.Head.Run(promote + options)
                Expect.stringContains repeated.Errors "nothing was changed" "a second run"
                do! untilPrints "old" (fun () -> standby.Run "kv get key")
        })

let private fenced =
    onlySimulated "a plain restart holds no writes for a site that an earlier restore has fenced" (fun fleet ->
        task {
            let! home, standby = twoSites fleet 1
            let! _ = rollBack home standby false [ "table create a"; "table create b"; "kv put key 1 -t b --wait-for standby" ]
            do! home.Head.StartUnawareOf [ standby ]
            let! before = home.Head.Put("key", "later")
            do! stopAll home
            do! Fleet.Start home
            let! after = home.Head.Put("key", "latest")
            Expect.equal after (before + 1L) "there is no further break"
        })

let private rivals (knowsFirst: bool) =
    let name =
        if knowsFirst then
            "are not reported as rivals if one knew of the other"
        else
            "that did not know of each other are reported"

    onlySimulated $"two forced promotions {name}" (fun fleet ->
        task {
            let! home, standby = twoSites fleet 1
            let! fast = fleet.Follower(home.Head, named "fast")
            do! untilPrints "Healthy: 3 sites" (fun () -> standby.Run "status")
            do! stopAll home
            if knowsFirst then do! runAll standby.Run [ promote; "kv put key 1 --wait-for fast" ]
            [ standby; fast ] |> List.iter _.Link.Close()
            fast.SetClock(TimeSpan.FromHours 1.)
            do! fast.Run promote |> succeeds
            do! runAll standby.Run [ promote; "kv put key later" ]
            [ standby; fast ] |> List.iter _.Reconnect()
            do! untilPrints "discarded when another site was promoted" (fun () -> fast.Run "status")
            let! status = fast.Run "status"
            Expect.equal (status.Output.Contains "site fast were promoted without knowing of each other") (not knowsFirst) status.Output
        })

let tests =
    [ for decision in
          [ "promotes the standby site", true, "", "newer"
            "lets the site catch up", false, "", "newer"
            "discards the newer writes", false, " --skip-sites standby", "old" ] do
          yield! List.map (choice decision) [ 1, true; 3, false ]
      ownPromotion
      untrusted
      secondIncident ""
      secondIncident " --bump-revision 1"
      fenced
      rivals true
      rivals false ]
    |> List.map Tier.medium
    |> testList "old disks"
