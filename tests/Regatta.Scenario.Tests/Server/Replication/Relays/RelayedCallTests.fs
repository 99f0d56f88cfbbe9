/// Calls for the leader site, at a site that reaches only its relay.
module Regatta.Scenario.Tests.RelayedCallTests

open System
open Expecto
open Grpc.Core
open Regatta.Scenario.Tests.Trees
open Regatta.Protocol
open Regatta.Testing
open Regatta.Testing.Sites

/// The header that asks a relay to pass a call on, in epoch 0.
let private relayHeader (relays: int) = $"{relays}.once.0.{Guid.Empty}.{Guid.Empty}"

let private calls =
    onRealNodes "writes, leases and fresh reads pass two relays, and a write whose answer is lost is not sent again" (fun fleet ->
        task {
            let uplink = fleet.Link()
            let! home = fleet.Leader()
            let! relay = startFollowerOf fleet "relay" [ home ] []
            let! city = startFollowerOf fleet "city" [ relay; home ] (viaLink uplink home)
            do! waitForUpstream relay city
            let! shop = startFollowerOf fleet "shop" [ city ] (withoutRouteTo [ home ])
            let! before = shop.Put("key", "first")

            // The city's direct link breaks before the answer returns. It has a second route, through its own relay.
            uplink.Delay(TimeSpan.FromSeconds 2.)
            let writing = shop.Run "kv put key once"
            do! home.WaitForRevision(before + 1L)
            uplink.Close()
            let! unknown = writing
            Expect.stringContains unknown.Errors "may or may not have been" "the outcome"

            let! lease = Etcd.Lease.LeaseClient(shop.Etcd).LeaseGrantAsync(Etcd.LeaseGrantRequest(TTL = 600L), withTestTimeout ())
            let! after = shop.Put("leased", "1", lease.ID)
            Expect.equal after (before + 2L) "the next revision"
            do! untilPrints $"%x{lease.ID}" (fun () -> shop.Run "lease list")

            for index, read in
                List.indexed [ "get key --consistency global"; "get key --max-staleness 1ms"; "get --all --consistency global" ] do
                let! _ = home.Put("key", $"value-{index}")
                let! value = shop.Run $"kv {read}" |> output
                Expect.stringContains value $"value-{index}" read

            use port = dial city.Ports.Replication None
            let circling = Metadata()
            circling.Add("regatta-relay", relayHeader 8)

            try
                let! _ = V1.KV.KVClient(port.Current.Invoker).PutAsync(V1.PutRequest(Table = bytes "default", Key = bytes "a"), circling)
                failtest "a ninth relay has passed the call on"
            with :? RpcException as e ->
                Expect.stringContains e.Status.Detail "forwarded through 8 relays" "the error"
        })

let private rights =
    simulated
        "a call through a relay has the rights and tables of its first site, and a site leaves a relay that lacks a table"
        (fun fleet ->
            task {
                let issued = fleet.Certificates "certificates"
                issued.CreateAuthority "ca"

                let files name hosts =
                    issued.Issue("ca", name, hosts)
                    issued.Files(Some name, "ca")

                let tls name =
                    let nodeFiles = files name [ "127.0.0.1" ]
                    [ "--tls.cert"; nodeFiles.Certificate; "--tls.key"; nodeFiles.Key; "--tls.ca"; nodeFiles.Authorities ]

                let admin = files "root" []
                let root (node: Node) line = node.Run $"{line} --cacert {admin.Authorities} --cert {admin.Certificate} --key {admin.Key}"
                let! home = fleet.Leader(tls "home")

                for line in
                    [ "access grant root * admin,read,write"
                      "access grant relay * follow,forward,promote"
                      "access grant shop * follow,forward"
                      "access grant mirror * follow"
                      "table create secret"
                      "kv put -t secret key hidden"
                      "limit set site-tables shop default --yes" ] do
                    do! root home line |> succeeds

                let! relay = startFollowerOf fleet "relay" [ home ] (tls "relay")
                let! shop = startFollowerOf fleet "shop" [ relay ] (tls "shop" @ withoutRouteTo [ home ])
                do! root shop "kv put key value" |> succeeds
                let! mirror = startFollowerOf fleet "mirror" [ shop; relay ] (tls "mirror" @ withoutRouteTo [ home ])
                do! untilPrints "hidden" (fun () -> root mirror "kv get -t secret key")
                let! refused = root mirror "kv put key value"
                Expect.stringContains refused.Errors "lacks the right 'forward'" "a site that may only follow"

                use stolen = dial relay.Ports.Replication (Some(issued.Store(Some "shop", "ca")))
                let metadata = Replication.Metadata.MetadataClient stolen.Current.Invoker

                let headers (caller: string) =
                    let all = Metadata()
                    all.Add("regatta-relay", relayHeader 0)
                    all.Add("regatta-caller-bin", (bytes caller).ToByteArray())
                    all.Add("regatta-sites-bin", (bytes "relay\n").ToByteArray())
                    all

                let read caller table : Threading.Tasks.Task =
                    let request = V1.RangeRequest(Table = bytes table, Key = bytes "key")
                    V1.KV.KVClient(stolen.Current.Invoker).RangeAsync(request, headers caller).ResponseAsync

                do! read "root" "default"
                let! tables = metadata.GetAsync(Replication.MetadataRequest(), withTestTimeout ())

                let breakRequest =
                    Replication.BreakRequest(HistoryId = tables.HistoryId, Table = bytes "default", Above = 4_000_000_000_000_000UL)

                for description, call in
                    [ "another table", read "root" "secret"
                      "a client without rights", read "nobody" "default"
                      "a probe", metadata.ProbeAsync(Replication.ProbeRequest(Table = bytes "secret"), headers "").ResponseAsync :> _ ] do
                    try
                        do! call
                        failtest $"{description} was allowed"
                    with :? RpcException as e ->
                        Expect.equal e.StatusCode StatusCode.PermissionDenied description

                let! jumped = statusOf (metadata.BreakAsync(breakRequest, headers "").ResponseAsync)
                Expect.equal jumped StatusCode.FailedPrecondition "the relay's right promote"
            })

let private releases =
    simulated "a site starts and aborts a release through a relay of another ring, and follows a restore" (fun fleet ->
        task {
            let! home = fleet.Leader()
            let! relay = startFollowerOf fleet "relay" [ home ] []
            let! shop = startFollowerOf fleet "shop" [ relay ] (withoutRouteTo [ home ])
            let plan, backup = fleet.Path "plan.yaml", fleet.Path "backup"
            IO.File.WriteAllText(plan, "rings:\n  - { name: canary, sites: [shop], bake: 1h }\n  - { name: world }\n")
            do! home.Run "table create flags" |> succeeds

            for line in
                [ "kv put -t flags limit good"
                  $"release init flags --plan {plan}"
                  "kv put -t flags@draft limit bad"
                  "release start flags --yes -m first" ] do
                do! shop.Run line |> succeeds

            do! untilPrints "bad" (fun () -> shop.Run "kv get -t flags limit")
            do! untilPrints "good" (fun () -> relay.Run "kv get -t flags limit")
            do! shop.Run "release abort flags" |> succeeds
            do! untilPrints "good" (fun () -> shop.Run "kv get -t flags limit")

            let! _ = shop.Put("key", "saved")
            do! home.Run $"backup create {backup} --tables default" |> succeeds
            let! _ = shop.Put("key", "later")
            do! home.Run $"backup restore {backup} --tables default --replace --yes" |> succeeds
            do! untilPrints "saved" (fun () -> shop.Run "kv get key")
        })

let private malformed =
    testCase "a relay header is refused if one of its five parts is missing or malformed" (fun () ->
        let read (parts: string list) =
            let headers = Microsoft.AspNetCore.Http.HeaderDictionary()
            headers["regatta-relay"] <- Microsoft.Extensions.Primitives.StringValues(String.concat "." parts)
            Regatta.Api.Transport.ForwardedCallHeaders.ReadRelayOptions headers |> ignore

        let valid = List.ofArray ((relayHeader 1).Split '.')
        read valid

        for parts in List.take 4 valid :: [ for index in [ 0; 2; 3; 4 ] -> List.updateAt index "-1" valid ] do
            Expect.throwsC (fun () -> read parts) (fun e -> Expect.stringContains e.Message "is malformed" $"{parts}"))

let tests = testList "calls through relays" (malformed :: List.map Tier.medium [ calls; rights; releases ])
