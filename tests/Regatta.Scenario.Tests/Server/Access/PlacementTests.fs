/// A site has only its tables: docs/how-to/tables-per-site.md.
module Regatta.Scenario.Tests.PlacementTests

open System.Collections.Immutable
open System.IO
open System.Net
open System.Threading
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Protocol
open Regatta.Server.Access
open Regatta.Server.Calls
open Regatta.Server.Catalogue
open Regatta.Testing
open Regatta.Testing.Sites

let expectRefusedWith (text: string) (running: Task<Outcome>) =
    task {
        let! outcome = running
        Expect.notEqual outcome.Code 0 $"exit code, with {outcome.Output}"
        Expect.stringContains (outcome.Errors + outcome.Output) text "error"
    }

let private absentMessage = "is not at this site"

let private expectAbsent (description: string) (call: Task) =
    task {
        try
            do! call
            failtest $"{description} succeeds"
        with :? RpcException as e ->
            Expect.stringContains e.Status.Detail absentMessage description
    }

let private matching =
    test "the most specific placement applies, covers drafts and rings, and yields to the right promote unless the site is forgotten" {
        let placements =
            [ "*", [| "global" |]; "eu-*", [| "eu-*" |]; "eu-lab", [| "lab" |]; "eu-old", [||] ]
            |> List.map (fun (sites, tables) -> Placement(sites, ImmutableArray.CreateRange tables))

        let promote identity = AccessRule(identity, "*", bytes "", AccessRights.Promote)
        let rules = ImmutableArray.Create(promote "group:eu-standby", promote "group:eu-old")
        let bySites = placements.ToImmutableDictionary(fun (placement: Placement) -> placement.SitePattern)
        let policy = AccessPolicy(1L, rules, AccessPolicy.Unrestricted.OwnersByTokenId, PlacementsBySitePattern = bySites)
        let tables = [ "global"; "global@canary"; "globals"; "eu-a"; "lab" ]

        for site: string, expected in
            [ "us", [ "global"; "global@canary" ]; "eu-1", [ "eu-a" ]; "eu-lab", [ "lab" ]; "eu-standby", tables; "eu-old", [] ] do
            let node = Caller("10.0.0.1", ImmutableArray.Create site)
            Expect.equal (tables |> List.filter (fun table -> policy.CanReplicate(node, table))) expected site
    }

let private limited =
    onRealNodes
        "a limited site is ready without other tables, refuses them in all APIs, and cannot lead or make a full backup"
        (fun fleet ->
            task {
                let! home = fleet.Leader(named "home")
                do! runAll home.Run [ "table create eu-a"; "kv put secret 1"; "limit set site-tables eu-* eu-*,global-* --yes" ]
                do! home.Run "limit set site-tables * eu-* --yes" |> expectRefusedWith "also apply to the leader site"
                let! edge = fleet.Follower(home, named "eu-1")
                do! edge.Run "kv put -t eu-a key value" |> succeeds
                let! listing = edge.Run "limit list site-tables" |> output
                Expect.stringContains listing "eu-*,global-*" "limit list site-tables"
                let backup = fleet.Path "backup"

                for line in
                    [ "kv get secret"
                      "kv get secret --consistency global"
                      "export --consistency site"
                      "kv put a 1"
                      "kv watch secret"
                      "lease list"
                      $"backup create {backup}" ] do
                    do! edge.Run line |> expectRefusedWith absentMessage

                let range = Etcd.RangeRequest(Key = bytes "secret", Serializable = true)
                do! Etcd.KV.KVClient(edge.Etcd).RangeAsync(range, withTestTimeout ()).ResponseAsync |> expectAbsent "etcd's API"

                for path in [ "kv/default/secret"; "kv/default"; "watch/default" ] do
                    use! reply = http.GetAsync $"http://127.0.0.1:{edge.Ports.Rest}/v1/{path}"
                    Expect.equal reply.StatusCode HttpStatusCode.Forbidden path

                for line in [ "site promote"; "site promote --force --yes --give-up-tables default" ] do
                    do! edge.Run line |> expectRefusedWith "needs all tables"

                do! untilPrints "eu-1 will stop serving" (fun () -> home.Run "limit set site-tables eu-* ue-* --dry-run")
                do! home.Run "limit set site-tables eu-* ue-*" |> expectRefusedWith "'ue-*' matches no table"
                do! edge.Run $"backup create {backup} --tables eu-a" |> succeeds
                do! edge.Stop()
                do! regatta $"backup create {backup} --data-dir {edge.Data}" |> expectRefusedWith "missing on this disk"
                do! regatta $"site recover --data-dir {edge.Data} --yes" |> succeeds
                do! edge.Start()
                do! edge.Run "kv get secret" |> expectRefusedWith absentMessage
            })

let private takenAndReturned =
    onRealNodes "a site of three erases a table that is taken from it and fetches it again, also with a node that missed both" (fun fleet ->
        task {
            let! home = fleet.Leader(named "home")
            do! runAll home.Run [ "table create eu-a"; "kv put key value-0" ]
            let site = fleet.Site("follower", 3, named "eu-1" @ [ "--replication.leader-address"; home.ReplicationAddress ])
            let! _ = Task.WhenAll [| for node in site -> node.Start() |]

            let states () =
                set
                    [ for node in site[..1] do
                          yield! Directory.GetDirectories(Path.Combine(node.Data, "tables", "10001")) ]

            // The second round erases a state that came from a snapshot.
            for round in 1..2 do
                do! site[2].Stop()
                // A new state may get the name of a former one that was deleted meanwhile.
                do! until "each node has one state" (fun () -> Task.FromResult((states ()).Count = 2))
                let before = states ()
                use watch = Etcd.Watch.WatchClient(site[0].Etcd).Watch(withTestTimeout ())
                do! watch.RequestStream.WriteAsync(Etcd.WatchRequest(CreateRequest = Etcd.WatchCreateRequest(Key = bytes "key")))
                let! _ = watch.ResponseStream.MoveNext CancellationToken.None
                do! home.Run "limit set site-tables eu-1 eu-* --yes" |> succeeds
                do! watch.ResponseStream.MoveNext CancellationToken.None |> expectAbsent "an open watch"
                do! until "the files are deleted" (fun () -> Set.intersect before (states ()) |> Set.isEmpty |> Task.FromResult)
                do! runAll home.Run [ $"kv put key value-{round}"; "limit set site-tables eu-1 unlimited --yes" ]

                for node in site do
                    if node = site[2] then do! node.Start()

                    do!
                        until "the table is back" (fun () ->
                            task {
                                let! read = node.Run "export --consistency site"
                                if read.Code = 0 then Expect.stringContains read.Output "value-" "a read that succeeds"
                                return read.Output.Contains $"value-{round}"
                            })

            do! runAll site[2].Run [ "kv put key last"; "table hash default" ]
            Expect.isEmpty (site |> List.filter (fun node -> Directory.Exists(Path.Combine(node.Data, "quarantine")))) "quarantines"
        })

let private releasesAndForget =
    simulated "a release waits only for sites with its table, and a site is forgotten only once it is silent" (fun fleet ->
        task {
            let! home = fleet.Leader(named "home")
            let plan = fleet.Path "plan.yaml"
            let rings = "rings: [{ name: canary, sites: [eu-1, us-1, us-2], bake: 1s }, { name: world }]"
            File.WriteAllLines(plan, [ rings; "thresholds: { min-readers: 0 }" ])

            do!
                runAll
                    home.Run
                    [ "table create flags"; "limit set site-tables eu-* flags --yes"; "limit set site-tables us-* default --yes" ]

            let! gone = fleet.Follower(home, named "us-1")
            do! untilPrints "is still running" (fun () -> home.Run "site forget us-1 --dry-run")
            do! gone.Stop()
            let! edge = fleet.Follower(home, named "eu-1")

            do!
                runAll
                    edge.Run
                    [ $"release init flags --plan {plan}"; "kv put -t flags@draft limit released"; "release start flags --yes -m first" ]

            for site in [ edge; home ] do
                do! untilPrints "released" (fun () -> site.Run "kv get -t flags limit")

            do! home.Run "site forget home --force --yes" |> expectRefusedWith "is the leader site"
            do! home.Run "site forget su-1 --yes" |> expectRefusedWith "no site of that name"
            do! untilPrints "will leave" (fun () -> home.Run "site forget us-1 --dry-run")
            do! home.Run "site forget us-1 --yes" |> succeeds

            for site in [ home; edge ] do
                do! untilPrints "(forgotten)" (fun () -> site.Run "limit list site-tables")
                let! siteList = V1Ext.Site.SiteClient(site.V1).SitesAsync(V1Ext.SitesRequest(), withTestTimeout ())
                Expect.equal (set [ for report in siteList.Sites -> report.Name ]) (set [ "home"; "eu-1" ]) "sites"
        })

let tests =
    testList "placement" [ matching; Tier.medium limited; Tier.medium takenAndReturned; Tier.medium releasesAndForget ]
