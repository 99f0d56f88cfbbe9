/// R4: access rules hold for leases, and a forced promotion does not bring back what was revoked.
module Regatta.Scenario.Tests.AccessTests

open System
open System.IO
open System.Threading
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Protocol
open Regatta.Testing
open Regatta.Testing.Sites

/// Tokens in files, by name. The first one is that of the administrator `root`.
type private Tokens(fleet: Fleet) =
    let file name = Path.Combine(Directory.CreateDirectory(fleet.Path "tokens").FullName, name)

    member _.Run(node: Node, token: string, line: string) = node.Run $"{line} --token-file {file token}"

    member _.Call(token: string) =
        let headers = Metadata()
        headers.Add("authorization", "Bearer " + File.ReadAllText(file token))
        CallOptions(headers, deadlineIn testTimeout)

    member tokens.Create(node: Node, token: string, identity: string) =
        task {
            let! created = tokens.Run(node, "root", $"access token create {identity}") |> output
            File.WriteAllText(file token, created)
        }

    /// Makes root the administrator, and gives each of the others a token and a rule.
    member tokens.Bootstrap(node: Node, rules: (string * string) list) =
        task {
            let! root = node.Run "access token create root" |> output
            File.WriteAllText(file "root", root)
            do! tokens.Run(node, "root", "access grant root * admin") |> succeeds

            for identity, rule in rules do
                do! tokens.Create(node, identity, identity)
                do! tokens.Run(node, "root", $"access grant {identity} {rule}") |> succeeds
        }

let private table = bytes "default"

/// The calls of one API that name a lease. The first is a put, and the last revokes it.
let private leaseCalls (node: Node) (api: string) (lease: int64) (key: string) (call: CallOptions) : (string * (unit -> Task)) list =
    if api = "etcd" then
        let leases, kv = Etcd.Lease.LeaseClient node.Etcd, Etcd.KV.KVClient node.Etcd
        let put = Etcd.PutRequest(Key = bytes key, Lease = lease)
        let inner = Etcd.TxnRequest()
        inner.Success.Add(Etcd.RequestOp(RequestPut = put))
        let txn = Etcd.TxnRequest()
        txn.Success.Add(Etcd.RequestOp(RequestTxn = inner))

        let renew () : Task =
            task {
                use stream = leases.LeaseKeepAlive call
                do! stream.RequestStream.WriteAsync(Etcd.LeaseKeepAliveRequest(ID = lease))
                let! _ = stream.ResponseStream.MoveNext CancellationToken.None
                Expect.isGreaterThan stream.ResponseStream.Current.TTL 0L "seconds left"
            }

        [ "put", (fun () -> kv.PutAsync(put, call).ResponseAsync)
          "inner transaction", (fun () -> kv.TxnAsync(txn, call).ResponseAsync)
          "lock",
          (fun () -> Etcd.Lock.LockClient(node.Etcd).LockAsync(Etcd.LockRequest(Name = bytes key, Lease = lease), call).ResponseAsync)
          "renew", renew
          "get", (fun () -> leases.LeaseTimeToLiveAsync(Etcd.LeaseTimeToLiveRequest(ID = lease, Keys = true), call).ResponseAsync)
          "revoke", (fun () -> leases.LeaseRevokeAsync(Etcd.LeaseRevokeRequest(ID = lease), call).ResponseAsync) ]
    else
        let leases, request = V1Ext.Leases.LeasesClient node.V1, V1Ext.LeaseRequest(Table = table, Id = lease)

        [ "put",
          (fun () -> V1.KV.KVClient(node.V1).PutAsync(V1.PutRequest(Table = table, Key = bytes key, Lease = lease), call).ResponseAsync)
          "lock", (fun () -> leases.LockAsync(V1Ext.LockRequest(Table = table, Name = bytes key, Lease = lease), call).ResponseAsync)
          "renew", (fun () -> leases.RenewAsync(request, call).ResponseAsync)
          "get", (fun () -> leases.GetAsync(request, call).ResponseAsync)
          "revoke", (fun () -> leases.RevokeAsync(request, call).ResponseAsync) ]

let private leases =
    simulated "a client with rights on a prefix can use and revoke its own lease, but no other, in both APIs at both sites" (fun fleet ->
        task {
            let tokens = Tokens fleet
            let! leader = fleet.Leader()
            do! tokens.Bootstrap(leader, [ for identity in [ "alice"; "eve" ] -> identity, $"default read,write --prefix {identity}/" ])
            let! follower = fleet.Follower leader

            for site, node in [ "leader", leader; "follower", follower ] do
                for api in [ "etcd"; "regatta.v1" ] do
                    let! lease = Etcd.Lease.LeaseClient(node.Etcd).LeaseGrantAsync(Etcd.LeaseGrantRequest(TTL = 600L), tokens.Call "alice")
                    let calls identity = leaseCalls node api lease.ID $"{identity}/key" (tokens.Call identity)
                    do! (snd (calls "alice").Head) ()

                    for name, call in calls "eve" do
                        do! call () |> expectStatus StatusCode.PermissionDenied $"{name} of {api} at the {site} site, by another client"

                    for name, call in calls "alice" do
                        do! call () |> expectStatus StatusCode.OK $"{name} of {api} at the {site} site, by its holder"

                    let all = Etcd.RangeRequest(Key = bytes "a", RangeEnd = bytes "z")
                    let! remaining = Etcd.KV.KVClient(node.Etcd).RangeAsync(all, tokens.Call "root")
                    Expect.isEmpty remaining.Kvs "the keys have gone with the lease"
        })

let private renewals =
    simulated "renewals before a forbidden lease on the same stream are answered" (fun fleet ->
        task {
            let tokens = Tokens fleet
            let! leader = fleet.Leader()
            do! tokens.Bootstrap(leader, [ "alice", "default read,write --prefix alice/" ])
            let! follower = fleet.Follower leader
            let root = tokens.Call "root"

            for id in 1L .. 51L do
                let! _ = Etcd.Lease.LeaseClient(leader.Etcd).LeaseGrantAsync(Etcd.LeaseGrantRequest(ID = id, TTL = 600L), root)
                let key = if id <= 50L then $"alice/{id}" else "other"
                let! _ = Etcd.KV.KVClient(leader.Etcd).PutAsync(Etcd.PutRequest(Key = bytes key, Lease = id), root)
                ()

            for node in [ leader; follower ] do
                use stream = Etcd.Lease.LeaseClient(node.Etcd).LeaseKeepAlive(tokens.Call "alice")
                let renewed = ResizeArray()

                for id in 1L .. 51L do
                    do! stream.RequestStream.WriteAsync(Etcd.LeaseKeepAliveRequest(ID = id))

                do!
                    task {
                        while! stream.ResponseStream.MoveNext Threading.CancellationToken.None do
                            renewed.Add stream.ResponseStream.Current.ID
                    }
                    |> expectStatus StatusCode.PermissionDenied "the forbidden lease"

                Expect.sequenceEqual renewed [ 1L .. 50L ] "the leases before it"
        })

let private pendingRevocations (node: Node) =
    task {
        let! metrics = node.Metrics()
        return int (Text.RegularExpressions.Regex.Match(metrics, @"\nregatta_revocations_pending\S* (\d+)").Groups[1].Value)
    }

let private revocations =
    simulated
        "revocations that a forced promotion gave up are listed and repeated, unless granted again or of the last administrator"
        (fun fleet ->
            task {
                let tokens = Tokens fleet
                let! leader = fleet.Leader()
                do! leader.Run "table create deleted" |> succeeds

                do!
                    tokens.Bootstrap(
                        leader,
                        [ for identity in [ "leaked"; "revoked"; "reduced"; "regranted"; "restored" ] -> identity, "default read,write" ]
                    )

                do! tokens.Run(leader, "root", "access grant demoted default admin") |> succeeds
                let! next = fleet.Follower leader
                let! third = fleet.Follower leader
                let root node line = tokens.Run(node, "root", line)

                let get (node: Node) identity =
                    Etcd.KV
                        .KVClient(node.Etcd)
                        .RangeAsync(Etcd.RangeRequest(Key = bytes "a", Serializable = true), tokens.Call identity)
                        .ResponseAsync

                let put (node: Node) identity =
                    V1.KV.KVClient(node.V1).PutAsync(V1.PutRequest(Table = table, Key = bytes "a"), tokens.Call identity).ResponseAsync

                // The former leader site must know where the next one is.
                do! root next "site promote" |> succeeds
                do! root third "site promote" |> succeeds
                do! root leader "site promote" |> succeeds
                do! put next "root" :> Task
                do! next.Stop()

                // The third site gets the first of two revocations of one rule.
                do! root leader "access grant revoked default read" |> succeeds
                do! root leader "table create marker" |> succeeds
                do! untilPrints "marker" (fun () -> root third "table list")
                do! third.Stop()

                for line in
                    [ "access token delete leaked"
                      "access revoke revoked default"
                      "access grant reduced default read"
                      "access grant demoted default read,release"
                      "access revoke regranted default"
                      "access revoke restored default"
                      "access grant restored default read,write"
                      "access grant newcomer default read"
                      "table delete --yes deleted" ] do
                    do! root leader line |> succeeds

                do! tokens.Create(leader, "rotated", "root")
                do! tokens.Run(leader, "rotated", "access token delete root") |> succeeds
                do! leader.Stop()

                do! next.Start()
                do! root next "site promote --force --yes" |> succeeds
                do! get next "leaked" |> expectStatus StatusCode.OK "nobody here knows of the deletion"
                do! root next "access grant regranted default read" |> succeeds
                third.Launch()
                do! untilPrints "the rule for revoked" (fun () -> root third "site surplus")
                do! put next "revoked" |> expectStatus StatusCode.PermissionDenied "a follower site's revocation"

                // The former leader site hears of the new one, but is stopped before it can give up its catalogue.
                next.Link.Close()
                leader.Launch()
                do! untilPrints "no node of the leader site answers" (fun () -> tokens.Run(leader, "rotated", "status --all"))
                do! leader.Stop()
                next.Reconnect()
                leader.Launch()

                do!
                    until "the former leader site has the new one's rules" (fun () ->
                        task {
                            let! hasNewRules = statusOf (get leader "regranted")
                            let! leaked = statusOf (get leader "leaked")
                            Expect.notEqual leaked StatusCode.OK "the site that has deleted the token never accepts it"
                            return hasNewRules = StatusCode.OK
                        })

                for node in [ next; leader ] do
                    do! get node "leaked" |> expectStatus StatusCode.Unauthenticated "a deleted token"
                    do! put node "leaked" |> expectStatus StatusCode.Unauthenticated "a deleted token, through regatta.v1"
                    do! get node "revoked" |> expectStatus StatusCode.PermissionDenied "a revoked rule"
                    do! get node "reduced" |> expectStatus StatusCode.OK "the right that was left"
                    do! put node "reduced" |> expectStatus StatusCode.PermissionDenied "the right that was taken"
                    do! get node "regranted" |> expectStatus StatusCode.OK "granted again at the new leader site"
                    do! put node "restored" |> expectStatus StatusCode.OK "granted again at the former one"

                let! rules = root next "access list" |> output
                Expect.isMatch rules "demoted .* read, ?release\\b" "an administrator keeps the rights that were left"
                Expect.isFalse (rules.Contains "newcomer") "grants are only listed"
                do! untilPrints "$catalogue" (fun () -> root leader "site surplus")
                let! surplus = root leader "site surplus" |> output

                for row in
                    [ "the token of leaked from .* delete"
                      "the rule for revoked on default +delete"
                      "the rule for reduced on default +put +read\n"
                      "the rule for newcomer on default +put +read\n"
                      "the table deleted +delete" ] do
                    Expect.isMatch surplus row "the surplus"

                let! status = root next "status --all"
                Expect.isMatch (status.Output + status.Errors) "the token of root from .* is still valid" "the last administrator"
                let! pending = pendingRevocations next
                Expect.equal pending 1 "the metric of the alert"
                do! tokens.Create(next, "rotated", "root")
                do! tokens.Run(next, "rotated", "access token delete root") |> succeeds
                let! pending = pendingRevocations next
                Expect.equal pending 0 "after the administrator has repeated it"
            })

let private firstRules =
    simulated "a deposed leader site keeps its access rules until the new leader site has some" (fun fleet ->
        task {
            let tokens = Tokens fleet
            let! leader = fleet.Leader()
            let! next = fleet.Follower leader

            // Each site learns the address of the other.
            for site in [ next; leader ] do
                do! site.Run "site promote" |> succeeds

            do! next.Stop()
            do! tokens.Bootstrap(leader, [])
            do! leader.Stop()
            do! next.Start()
            do! next.Run "site promote --force --yes" |> succeeds
            leader.Launch()
            do! untilPrints "this site keeps its own" (fun () -> tokens.Run(leader, "root", "status --all"))
            let read = V1.KV.KVClient(leader.V1).RangeAsync(V1.RangeRequest(Table = table, Key = bytes "a"), withTestTimeout ())
            do! read.ResponseAsync |> expectStatus StatusCode.Unauthenticated "a stranger"

            do! tokens.Bootstrap(next, [ "newcomer", "default read" ])
            do! untilPrints "newcomer" (fun () -> tokens.Run(leader, "root", "access list"))
        })

let private rights =
    simulated "a rule that grants one right lists exactly that right" (fun fleet ->
        task {
            let tokens = Tokens fleet
            let! leader = fleet.Leader()
            do! tokens.Bootstrap(leader, [])

            for right in [ "read"; "write"; "admin"; "release"; "hotfix"; "reject"; "follow"; "forward"; "promote" ] do
                do! tokens.Run(leader, "root", $"access grant someone * {right}") |> succeeds
                let! rules = tokens.Run(leader, "root", "access list -o jsonl") |> output
                let rule = rules.Split '\n' |> Array.find _.Contains("someone")
                Expect.stringContains rule $"\"{right}\"" "the rule"
        })

let tests = testList "access rules" (leases :: rights :: List.map Tier.medium [ renewals; revocations; firstRules ])
