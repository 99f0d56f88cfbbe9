/// Creating a leader site with `regatta site init`, and its first access rules.
module Regatta.Scenario.Tests.SiteInitTests

open System
open System.IO
open System.Threading.Tasks
open Expecto
open Regatta.Scenario.Tests.Inviting
open Regatta.Storage.DataDirectory
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Testing.Sites

let private init (node: Node) (options: string) = regatta $"site init --data-dir {node.Data} {options}"

let private newSite (fleet: Fleet) (size: int) (options: string list) =
    let nodes = fleet.LeaderSite(size, options)
    nodes |> List.iter (fun node -> node.CreatesSite <- false)
    nodes

let private waitsWith (text: string) (node: Node) =
    let readiness () =
        task {
            try
                use! reply = http.GetAsync $"{node.Rest}/readyz"
                return! reply.Content.ReadAsStringAsync()
            with :? Net.Http.HttpRequestException ->
                return ""
        }

    eventually $"/readyz says {text}" (fun (answer: string) -> answer.Contains text) readiness

let private wipe (node: Node) =
    task {
        do! node.Stop()
        Directory.Delete(node.Data, true)
    }

let private createCertificates (tls: SecuredFleet) =
    task {
        do! regatta $"""certs create --dir {tls.File ""} --nodes 127.0.0.1 --site home --clients root,app --join-ca""" |> succeeds
        File.WriteAllText(tls.File "both.crt", File.ReadAllText(tls.File "ca.crt") + File.ReadAllText(tls.File "join-ca.crt"))
    }

let private asApp (tls: SecuredFleet) (node: Node) (line: string) =
    node.Run $"""{line} --cacert {tls.File "ca.crt"} --cert {tls.File "app.crt"} --key {tls.File "app.key"}"""

let private oneNode =
    onRealNodes "a leader node with an empty directory waits for site init, which takes effect once" (fun fleet ->
        task {
            let node = (newSite fleet 1 []).Head
            node.Launch()
            do! waitsWith "check that the volume is mounted" node
            do! untilPrints "regatta site init --data-dir " (fun () -> node.Run "status --timeout 300ms")
            let! refused = node.Run "kv put a 1 --timeout 300ms"
            Expect.equal refused.Code 4 $"a write is known not to be applied: {refused.Errors}"
            do! init node "" |> succeeds
            do! node.WaitForReady()
            do! node.Run "kv put a 1" |> succeeds
            do! init node "" |> expectFailure "already belongs to a site"
            Expect.isFalse (File.Exists(Path.Combine(node.Data, "init"))) "the request is used up"

            do! wipe node
            node.Launch()
            do! waitsWith "regatta site init" node
        })

let private threeNodes =
    onRealNodes "one request creates a site of three, and one at an empty node of that site changes nothing" (fun fleet ->
        task {
            let site = newSite fleet 3 []
            site |> List.iter _.Launch()
            do! waitsWith "run `regatta site init` at node 1" site[2]
            do! waitsWith "2 of 2 other nodes answer" site[0]
            do! init site[1] "" |> expectFailure "only node 1 creates the site"
            do! init site[0] "" |> succeeds
            let! _ = Task.WhenAll [ for node in site -> node.WaitForReady() ]
            do! site[1].Run "kv put a kept" |> succeeds

            do! wipe site[0]
            do! init site[0] "--admin intruder" |> succeeds
            do! site[0].Start()
            let! value = site[0].Run "kv get a --consistency site" |> output
            Expect.equal value "kept" "the site's data, without a new rule"
            Expect.isFalse (File.Exists(Path.Combine(site[0].Data, "init"))) "the request is discarded"
        })

let private closed =
    onRealNodes "with TLS a site needs an administrator, is closed at every node, and can be recovered" (fun fleet ->
        task {
            let tls = SecuredFleet fleet
            do! createCertificates tls
            let site = newSite fleet 3 (named "home" @ tls.Options)
            do! init site[0] "" |> succeeds
            site |> List.iter _.Launch()
            do! waitsWith "a site with TLS needs an administrator" site[0]
            do! init site[0] "--admin root" |> succeeds

            for node in site do
                do! node.WaitForReady()
                do! asApp tls node "access grant app * admin" |> expectFailure "'app' may not"
                do! tls.Run(node, "kv put a 1") |> succeeds

            for node in site do
                do! node.Stop()

            do! site[0].Recover()
            let survivor = fleet.Node("leader", Ports.Take(), [ "--data-dir"; site[0].Data ] @ named "home" @ tls.Options)
            do! survivor.Start()
            do! tls.Run(survivor, "kv put a 2") |> succeeds
        })

let private creatorStops =
    onRealNodes "the other nodes write the first rule if its creator stops right after it has announced the site" (fun fleet ->
        task {
            let site = newSite fleet 3 []
            // Leave the disks as if only node 2 had got the announcement. Node 3 learns of the site from there.
            OpenSite.create [ for node in site -> node.Data ]
            let created = using (NodeDirectory.OpenStopped site[0].Data) _.Identity
            site[1].Launch()
            do! waitsWith "0 of 2 other nodes answer" site[1]
            do! site[1].Stop()

            using (NodeDirectory.OpenStopped site[1].Data) (fun directory ->
                directory.SetPendingAdministrator(SiteInitRequest "root")
                directory.Join(created.HistoryId, created.Founders))

            site.Tail |> List.iter _.Launch()

            for node in site.Tail do
                do! node.WaitForReady()
                do! node.Run "kv put a 1" |> expectFailure "authentication is required"
                Expect.isFalse (File.Exists(Path.Combine(node.Data, "first-admin"))) "the rule is written"
        })

let private refusals =
    onRealNodes "site init refuses what the node would refuse, and a directory with other files" (fun fleet ->
        task {
            let data = fleet.Path "data"

            let run (settings: string) (options: string) =
                File.WriteAllText(fleet.Path "node.yaml", $"data-dir: '{data}'\n{settings}")
                regatta $"""site init --config {fleet.Path "node.yaml"} {options}"""

            let tls = "tls.cert: a.crt\ntls.key: a.key\n"
            do! run (tls + "tls.ca: ca.crt") "" |> expectFailure "--admin NAME`"
            do! run tls "--admin root" |> expectFailure "--admin NAME --with-token`"
            do! run "raft.node-id: 2\nraft.initial-members: 1=a:1,2=b:1,3=c:1" "" |> expectFailure "only node 1 creates the site"
            do! run "log-level: WARN" "--admin *" |> expectFailure "one identity"
            do! run "log-level: WARN" "--admin group:ops --with-token" |> expectFailure "a token cannot belong to a group"
            Expect.isFalse (Directory.Exists data) "a refusal creates nothing"
            do! regatta $"""site init --data-dir {fleet.Path ""}""" |> expectFailure "not empty"
        })

let private restore =
    onRealNodes "a restore replaces the first rules by the backup's, but not once they have changed" (fun fleet ->
        task {
            let tls = SecuredFleet fleet
            do! createCertificates tls
            let home = (newSite fleet 1 (named "home" @ tls.Options)).Head
            let restore = $"""backup restore {fleet.Path "backups"} --replace --yes"""

            let create (options: string) =
                task {
                    let! token = init home options |> output
                    do! home.Start()
                    return token
                }

            let! _ = create "--admin root"
            let rules = [ "access grant app default read"; "access grant ops * admin"; "access revoke group:home *" ]
            do! runAll (fun line -> tls.Run(home, line)) (rules @ [ "kv put a saved"; $"""backup create {fleet.Path "backups"}""" ])
            let! expected = tls.Run(home, "access list") |> output

            do! wipe home
            let! _ = create "--admin app"
            do! asApp tls home restore |> expectFailure "regatta site init --data-dir DIR --admin NAME"

            do! wipe home
            let! token = create "--admin ops --with-token"
            do! asApp tls home $"{restore} --token={token}" |> succeeds
            let! actual = tls.Run(home, "access list") |> output
            Expect.equal actual expected "the rules"
            do! runAll (fun line -> tls.Run(home, line)) [ "access revoke app default"; restore ]
            do! asApp tls home "kv get a" |> expectFailure "'app' may not"
        })

let private singleTables =
    simulated "single tables of a site with access rules are not restored into a site without" (fun fleet ->
        task {
            let! home = fleet.Leader()
            let! rebuilt = fleet.Leader()
            let backUp name = $"backup create {fleet.Path name} --tables default"
            let restore name = $"backup restore {fleet.Path name} --tables default --replace --yes"
            do! runAll home.Run [ backUp "open"; "access grant * * admin"; backUp "closed" ]
            do! rebuilt.Run(restore "open") |> succeeds
            do! rebuilt.Run(restore "closed") |> expectFailure "--without-access-rules"
            do! rebuilt.Run $"""{restore "closed"} --without-access-rules""" |> succeeds
            do! runAll rebuilt.Run [ "access grant * * admin"; restore "closed" ]
        })

let tests =
    testList "site init" ([ oneNode; refusals; singleTables ] @ List.map Tier.medium [ threeNodes; closed; creatorStops; restore ])
