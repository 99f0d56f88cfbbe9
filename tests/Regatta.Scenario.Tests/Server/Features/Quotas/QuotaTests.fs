/// Size quotas and write rates at real nodes, through all APIs.
module Regatta.Scenario.Tests.QuotaTests

open System
open System.IO
open System.Net.Http
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Protocol
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Testing.Sites

/// With a key of two characters, a record counts for 100 bytes.
let private value = String('v', 66)

let private noSpaceMessage = "etcdserver: mvcc: database space exceeded"

let private run (node: Node) = runAll node.Run

let private expectRefused (node: Node) (line: string) (reason: string) =
    task {
        let! outcome = node.Run line
        Expect.stringContains (outcome.Errors + outcome.Output) reason line
        Expect.notEqual outcome.Code 0 line
    }

let private expectOutput (node: Node) (line: string) (expected: string) =
    task {
        let! printed = output (node.Run $"{line} -o simple")
        Expect.equal (printed.Replace('\t', ' ')) expected line
    }

/// The text of etcd's RESOURCE_EXHAUSTED; empty if the put succeeds.
let private etcdPut (node: Node) (key: string) =
    task {
        try
            let! _ = node.Put(key, value)
            return ""
        with :? RpcException as e when e.StatusCode = StatusCode.ResourceExhausted ->
            return e.Status.Detail
    }

let private expectOtherApisRefuse (node: Node) (etcd: string) (status: int) =
    task {
        let! text = etcdPut node "zz"
        use! reply = http.PutAsync($"http://127.0.0.1:{node.Ports.Rest}/v1/kv/default/zz", new StringContent(value))
        Expect.equal (text, int reply.StatusCode) (etcd, status) "etcd and HTTP"
    }

let private full =
    onRealNodes "a full table refuses only writes that grow it, and a delete makes room at once" (fun fleet ->
        task {
            let! node = fleet.Leader()
            do! run node [ $"kv put k1 {value}"; "table create other"; "limit set table-size default 1000" ]
            let leases = Etcd.Lease.LeaseClient node.Etcd
            let! _ = leases.LeaseGrantAsync(Etcd.LeaseGrantRequest(ID = 7L, TTL = 600L), withTestTimeout ())
            let! _ = node.Put("k2", value, 7L)
            let! _ = Task.WhenAll [ for key in 10..99 -> etcdPut node (string key) ]
            // A concurrent write can count twice for a moment, and leave room.
            for key in 0..9 do
                do! etcdPut node $"a{key}" :> Task

            do! expectOutput node "limit list table-size" "table-size default 1000 1000 -"
            do! expectRefused node "kv put k3 v" "regatta limit set table-size default"
            do! expectRefused node $"kv put k1 {value}v" "quota"
            do! expectRefused node "status" "table 'default' uses at least 90% of its quota"
            let! metrics = node.Metrics()
            Expect.isMatch metrics "regatta_table_quota_used_bytes{.*table=\"default\".*} 1000" "the use"
            Expect.isMatch metrics "regatta_quota_refusals_total{.*quota=\"size\".*} 94" "the refusals"

            let! filled = node.Put("k1", value)
            do! run node [ "kv put k3 v --table other"; "lease renew 7"; "lease revoke 7"; $"kv put k3 {value}" ]
            do! run node [ "limit set table-size default 500"; "kv put k3 shorter"; "kv del 0 z --yes"; "status" ]
            do! expectRefused node $"table revert default --to {filled} --yes" "quota"
            do! run node [ "limit set table-size default unlimited"; $"table revert default --to {filled} --yes" ]
            do! expectRefused node "limit set table-size typo 1" "not found"
        })

let private sites =
    simulated "a size quota holds at three nodes, for forwarded writes, after a promotion and after a restart" (fun fleet ->
        task {
            let nodes = fleet.Site("leader", 3, [ "--tables.names"; "default" ])
            let! _ = Task.WhenAll [ for node in nodes -> node.Start() ]
            let! follower = fleet.Follower nodes[0]
            do! expectRefused follower "limit set table-size default 100" "leader site"
            do! run nodes[0] [ "limit set table-size default 100"; $"kv put k0 {value}" ]

            for turn in 1..6 do
                let node, other = nodes[turn % 3], nodes[(turn + 1) % 3]
                do! run other [ $"kv del k{turn - 1}" ]
                do! run node [ $"kv put k{turn} {value}" ]
                do! expectOutput node "limit list table-size" "table-size default 100 100 -"
                do! expectOtherApisRefuse node noSpaceMessage 507

            do! expectOtherApisRefuse follower noSpaceMessage 507
            do! run nodes[1] [ "limit set table-size default 200" ]
            do! run follower [ $"kv put k7 {value}"; "site promote" ]
            do! expectRefused follower "kv put zz v" "quota"
            do! follower.Stop()
            do! follower.Start()
            do! expectRefused follower "kv put zz v" "quota"
        })

let private rates =
    simulated "a write rate refuses only its identity, at any site, and never a delete" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            let! root = output (leader.Run "access token create root")
            let asRoot line = $"{line} --token={root}"
            do! run leader (List.map asRoot [ "access grant root * admin"; "access grant * default admin" ])
            let! app = output (leader.Run(asRoot "access token create app"))
            let asApp line = $"{line} --token={app}"
            do! run leader (List.map asRoot [ "limit set write-rate * 1B/s"; "limit set write-rate root 1000/s" ])
            let! follower = fleet.Follower leader
            // It takes more than an hour at that rate.
            let large = "kv put large " + String('v', 4000)

            do! run follower [ asApp large ]
            do! expectRefused leader (asApp "kv put k v") "'app' has exceeded its write rate"
            do! expectRefused follower (asApp "lease grant 1h") "'app' has exceeded its write rate"
            do! run follower [ asApp "kv del large"; asRoot large; asRoot large; large ]
            do! expectOtherApisRefuse follower "etcdserver: too many requests" 429

            do! expectRefused leader (asApp "limit set write-rate app 10/s") "may not"
            do! expectRefused leader (asApp "limit set table-size default unlimited") "may not"
            do! expectOutput leader (asApp "limit list write-rate") "write-rate * 1B/s - -"
            do! run leader [ asRoot "limit set write-rate app 10/s"; asApp "kv put k v" ]
        })

let private staged =
    simulated "the quota of a staged table limits its draft, and neither a release, an abort nor a hotfix" (fun fleet ->
        task {
            let! node = fleet.Leader [ "--site-name"; "lab" ]
            let plan = fleet.Path "plan.yaml"
            File.WriteAllText(plan, "rings: [{ name: canary, sites: [lab], bake: 1h }, { name: world, bake: 1h }]\nhotfix-keys: [h]")
            do! run node [ "table create t"; "limit set table-size t 100"; $"release init t --plan {plan}" ]
            do! run node [ $"kv put k1 {value} --table t@draft" ]
            do! expectRefused node "kv put k2 v --table t@draft" "regatta limit set table-size t"
            do! run node [ "release start t --yes"; "release abort t"; $"release hotfix t h1 {value}" ]
            do! expectOutput node "limit list table-size" "table-size t 100 200 -"
        })

let private restored =
    simulated "a restore keeps a site's quotas, may exceed them, and gives a new site those of the backup" (fun fleet ->
        task {
            let! node = fleet.Leader()
            let backups = fleet.Path "backups"
            let restore = $"backup restore {backups} --replace --yes"
            do! run node [ $"kv put k1 {value}"; "limit set table-size default 120"; "limit set write-rate app 5/s" ]
            do! run node [ $"backup create {backups}"; "kv del k1"; "limit set table-size default 50"; restore ]
            do! expectOutput node "limit list table-size" "table-size default 50 100 -"
            let! rebuilt = fleet.Leader()
            do! run rebuilt [ restore ]
            do! expectOutput rebuilt "limit list write-rate" "write-rate app 5/s - -"
            do! expectRefused rebuilt "kv put k2 v" "(120 bytes)"
        })

let private patterns =
    simulated "a pattern gives each table and identity a limit of its own, and the most specific one applies" (fun fleet ->
        task {
            let! node = fleet.Leader()
            do! run node [ "table create t-a"; "limit set table-size t-* 100"; "limit set table-size t-big* 200"; "table create t-b" ]
            do! run node [ "table create t-big"; $"kv put k1 {value} -t t-a"; $"kv put k1 {value} -t t-b"; $"kv put k1 {value}{value}" ]
            do! run node [ $"kv put k1 {value} -t t-big"; $"kv put k2 {value} -t t-big" ]

            for table in [ "t-a"; "t-b"; "t-big" ] do
                do! expectRefused node $"kv put k3 v -t {table}" $"quota of table '{table}'"

            do! run node [ "limit set table-size t-b 1KiB"; "kv put k3 v -t t-b" ]
            let! rows = node.Run "limit list table-size -o jsonl" |> output
            Expect.stringContains rows "\"subject\":\"t-a\",\"value\":\"100\",\"used\":100,\"from\":\"t-*\"" "the list"
            let! removal = node.Run "limit set table-size t-b unlimited"
            Expect.stringContains removal.Errors "the limit of t-* applies to it" "the warning"
            do! expectRefused node "limit set table-size t/* 100" "a prefix followed by *"

            let! token = node.Run "access token create app-1" |> output
            do! run node [ "limit set write-rate app-* 1/s"; "limit set write-rate * 1000/s" ]
            do! untilPrints "'app-1' has exceeded" (fun () -> node.Run $"kv put k v --token={token}")
        })

let private belowUse =
    simulated "a quota below a table's size shows in the plan, and as a warning" (fun fleet ->
        task {
            let! node = fleet.Leader()
            let problem = "table default already uses 200 bytes, more than its new quota of 150B"
            do! run node [ $"kv put k1 {value}"; $"kv put k2 {value}" ]
            let! plan = node.Run "limit set table-size def* 150 --dry-run" |> output
            Expect.stringContains plan problem "the plan"
            let! fitting = node.Run "limit set table-size default 200"
            Expect.equal fitting.Errors "" "a quota that fits"
            let! lower = node.Run "limit set table-size default 150"
            Expect.stringContains lower.Errors problem "the warning"
        })

let private guide =
    simulated "the commands of docs/how-to/quotas.md set and remove quotas" (fun fleet ->
        task {
            let! node = fleet.Leader()
            let page = File.ReadAllLines(Path.Combine(Build.repository, "docs/how-to/quotas.md"))
            let commands = page |> Seq.filter _.StartsWith("regatta ", StringComparison.Ordinal)
            do! run node [ for line in commands -> line.Replace("regatta ", "").Replace("'", "") ]
            do! expectOutput node "limit list write-rate" "write-rate * 100/s,1048576B/s - -"
            do! expectOutput node "limit list table-size" ""
        })

let tests =
    testList "quotas" (full :: patterns :: belowUse :: List.map Tier.medium [ sites; rates; staged; restored; guide ])
