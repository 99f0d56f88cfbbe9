/// `regatta status --bundle`.
module Regatta.Scenario.Tests.BundleTests

open System
open System.IO
open System.IO.Compression
open System.Text
open Expecto
open Regatta.Scenario.Tests.Inviting
open Regatta.Testing
open Regatta.Testing.Sites

let private unzip (path: string) =
    use zip = ZipFile.OpenRead path

    let read (entry: ZipArchiveEntry) =
        use reader = new StreamReader(entry.Open())
        entry.FullName, reader.ReadToEnd()

    Map(Seq.map read zip.Entries)

let private fileOf (node: Node) (name: string) = $"127.0.0.1_{node.Ports.Clients}/{name}"

let private secrets =
    onRealNodes "has the log, the options and the process's metrics, but no planted key, value or secret" (fun fleet ->
        task {
            let tls = SecuredFleet fleet
            let bundle, plan = fleet.Path "report.zip", fleet.Path "plan.yaml"
            let! home = tls.Leader [ "--tables.names"; "default,flags"; "--tables.token"; "planted-token" ]
            let run line = tls.Run(home, line)
            let! token = run "access token create root" |> output
            let! invitation = tls.Invite(home, "shop")
            let shop = tls.Site(1).Head
            do! shop.Start [ "--join"; invitation ]
            File.WriteAllText(plan, "rings: [{ name: canary, sites: [shop], bake: 1h }, { name: world }]")

            do!
                runAll
                    run
                    [ "kv put planted-key planted-value -m planted-message"
                      $"release init flags --plan {plan}"
                      "kv put -t flags@draft planted-key planted-value"
                      "release start flags --yes -m planted-release"
                      "release abort flags -m planted-reason"
                      "release start flags --yes --insist -m planted-again" ]

            do! fleet.WaitForLog "planted-reason"

            let privateKeys =
                [ for file in [ tls.File "127.0.0.1.key"; tls.File "join-ca.key"; (joinedFiles shop).Key ] -> File.ReadAllLines(file)[2] ]

            let planted = Encoding.UTF8.GetBytes "planted"
            let encoded = [ Convert.ToHexString planted; Convert.ToBase64String(planted, 0, 6) ]

            for node in [ shop; home ] do
                let! _ = tls.Run(node, $"status --bundle {bundle} --token {token}")
                let files = unzip bundle
                Expect.isNotMatch files["summary.txt"] "missing" "the summary"

                for KeyValue(name, text) in files do
                    Expect.isNotMatch text "(?i)hash\": \"[^\"]" $"a hash in {name}"

                    for secret in [ "planted"; token; invitation ] @ encoded @ privateKeys do
                        Expect.isFalse (text.Contains(secret, StringComparison.OrdinalIgnoreCase)) $"{name} has {secret}:\n{text}"

            let read name = (unzip bundle)[fileOf home name]
            Expect.isMatch (read "log.txt") @"Aborted.*\[redacted\]" "the log"
            Expect.stringContains (read "timeline.json") "ABORTED" "the timeline"
            Expect.stringContains (read "status.json") "**********" "the options"
            Expect.isMatch (read "metrics.txt") "\nregatta_build_info.*version=\"\\d" "the version"

            for metric in [ "cpu_seconds_total"; "max_fds"; "threads"; "virtual_memory_bytes" ] do
                Expect.isMatch (read "metrics.txt") $"\nprocess_{metric} [0.]*[1-9]" metric

            let authorities = tls.File "ca.crt"
            let! _ = home.Run $"status --bundle {bundle} --cacert {authorities}"
            Expect.equal (List.ofSeq (unzip bundle).Keys) [ "summary.txt" ] "what a stranger gets"
        })

let private outage =
    onRealNodes "finds the other nodes, and has what is left while one node after the other goes down" (fun fleet ->
        task {
            let nodes, bundle = fleet.LeaderSite(3, named "eu"), fleet.Path "report.zip"
            do! Fleet.Start nodes

            let collect (endpoints: string) =
                task {
                    let! outcome = regatta $"status --bundle {bundle} --endpoints {endpoints}"
                    let files = unzip bundle
                    return outcome.Code, [ for node in nodes -> files.ContainsKey(fileOf node "metrics.txt") ]
                }

            do! nodes[2].Stop()
            do! eventually "the peer is connected and answers" ((=) (1, [ true; true; false ])) (fun () -> collect nodes[0].Endpoint)
            Expect.stringContains (Map.find "summary.txt" (unzip bundle)) "missing: node 3 of eu" "the summary"
            let both = $"{nodes[0].Endpoint},{nodes[1].Endpoint}"
            do! nodes[0].Stop()
            let! minority = collect both
            Expect.equal minority (1, [ false; true; false ]) "without a majority"
            do! nodes[1].Stop()
            let! nothing = collect both
            Expect.equal nothing (4, [ false; false; false ]) "without any node"
        })

let tests = testList "the bundle for a bug report" [ Tier.medium secrets; outage ]
