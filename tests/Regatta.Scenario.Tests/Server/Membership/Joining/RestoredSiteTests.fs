/// Joined sites after the leader site was rebuilt from a backup.
module Regatta.Scenario.Tests.RestoredSiteTests

open System.IO
open Expecto
open Grpc.Core
open Regatta.Scenario.Tests.Inviting
open Regatta.Testing
open Regatta.Testing.Sites

let private backupCommand (fleet: Fleet) = $"""backup create {fleet.Path "backups"}"""
let private restoreCommand (fleet: Fleet) = $"""backup restore {fleet.Path "backups"} --replace --yes"""

let private startEmpty (node: Node) =
    task {
        do! node.Stop()
        Directory.Delete(node.Data, true)
        do! node.Start()
    }

let private expectRefused (text: string) (home: Node) files =
    task {
        let! status = listTables home files
        Expect.equal status.StatusCode StatusCode.PermissionDenied text
        Expect.stringContains status.Detail text "the reason"
    }

let private returns =
    onRealNodes "a site is refused until it is admitted, keeps its newer data, and returns with its key and its limit" (fun fleet ->
        task {
            let tls = SecuredFleet fleet
            let! home = tls.Leader []
            let run line = tls.Run(home, line)
            let! token = tls.Invite(home, "shop --tables default")
            let shop = tls.Site(1).Head
            do! shop.Start [ "--join"; token ]
            let! stolen = tls.Join(home, "stolen")
            do! stolen.Stop()
            let! late = tls.Invite(home, "late")

            do!
                runAll
                    run
                    [ "table create payroll"; "kv put a saved"; backupCommand fleet; "kv put a newer"; "site forget stolen --force --yes" ]

            let! spent = tls.Redeem(home, late)
            Expect.equal spent.StatusCode StatusCode.OK "the use of a token after the backup"
            do! waitForOutput "newer" (fun () -> tls.Run(shop, "kv get a"))

            do! startEmpty home
            do! expectRefused "was revoked" home (joinedFiles shop)
            // What an interrupted restore leaves: only some of the tables.
            do! run $"{restoreCommand fleet} --tables payroll" |> succeeds
            do! expectRefused "has not been admitted" home (joinedFiles shop)
            do! waitForOutput "admitted after a restore: shop, stolen" (fun () -> run "status")
            do! expectStartFailure fleet "predates a restore" $"--join {late}"
            do! expectStartFailure fleet "already been used" $"--join {token}"
            do! expectRefused "was revoked" home (JoinAttackTests.issue tls "ca" "late")
            do! run "site invite shop --admit --tables * --yes" |> expectFailure "cannot be used with --admit"
            do! waitForOutput "admit shop, with the tables default and the rights follow" (fun () -> run "site invite * --admit --dry-run")
            do! run "site invite shop --admit --yes" |> succeeds
            do! expectRefused "has not been admitted" home (joinedFiles stolen)
            do! runAll run [ "site forget stolen --force --yes"; restoreCommand fleet; "site invite * --admit --yes" ]
            do! expectRefused "was forgotten" home (joinedFiles stolen)

            do! waitForOutput "except for join/" (fun () -> tls.Run(shop, "status"))
            let! keptValue = tls.Run(shop, "kv get a") |> output
            Expect.equal keptValue "newer" "the admitted site's data"
            do! shop.Stop()
            Directory.Move(shop.Data, fleet.Path "old")
            Directory.CreateDirectory shop.Data |> ignore
            Directory.Move(fleet.Path "old/join", Path.Combine(shop.Data, "join"))

            for _ in 1..2 do
                do! shop.Start [ "--join"; token ]
                do! waitForOutput "saved" (fun () -> tls.Run(shop, "kv get a"))
                do! tls.Run(shop, "kv get a -t payroll") |> expectFailure "is limited to the tables default"
                do! shop.Stop()
        })

let private openWindow =
    onRealNodes
        "before the rules are restored, no site is invited, one that connects gets no rights, and a forgotten one stays so"
        (fun fleet ->
            task {
                let tls = SecuredFleet fleet
                let! home = tls.Leader []
                let run line = tls.Run(home, line)
                let! stolen = tls.Join(home, "stolen --tables default")
                do! stolen.Stop()
                do! runAll run [ "access grant group:standby * follow,promote"; backupCommand fleet ]
                do! startEmpty home

                let revoked = JoinAttackTests.issue tls "ca" "revoked"
                let files = [ "--tls.cert"; revoked.Certificate; "--tls.key"; revoked.Key; "--tls.ca"; revoked.Authorities ]
                let! _ = fleet.Follower(home, named "revoked" @ files)
                do! run "site invite standby" |> expectFailure "first run `regatta access grant YOU '*' admin`"
                do! waitForOutput "do not let group:revoked follow" (fun () -> run $"{restoreCommand fleet} --dry-run")
                do! runAll run [ "site forget stolen --force --yes"; restoreCommand fleet; "site invite * --admit --yes" ]
                do! expectRefused "lacks the right 'follow'" home revoked
                do! expectRefused "was forgotten" home (joinedFiles stolen)
            })

let private expectLimit (expected: string) (run: string -> System.Threading.Tasks.Task<Outcome>) =
    task {
        let! limits = run "limit list site-tables" |> output
        Expect.isMatch limits $"shop.*{expected}" "the site's limit"
    }

let private withoutRules =
    simulated "a backup without rules restores table limits once, and a site that is forgotten and invited keeps its limit" (fun fleet ->
        task {
            let! home = fleet.Leader()
            do! runAll home.Run [ "site invite shop --tables prices"; backupCommand fleet ]
            let! rebuilt = fleet.Leader()
            do! rebuilt.Run(restoreCommand fleet) |> succeeds
            do! expectLimit "prices" rebuilt.Run

            for live in [ home; rebuilt ] do
                do! runAll live.Run [ "limit set site-tables shop menus --yes"; restoreCommand fleet ]
                do! expectLimit "menus" live.Run

            do! runAll home.Run [ "site forget shop --force --yes"; "site forget shop --force --yes"; "site invite shop" ]
            do! expectLimit "menus" home.Run
        })

let tests = testList "sites after a restore" (withoutRules :: List.map Tier.medium [ returns; openWindow ])
