/// The commands of `regatta kv` while nodes and sites fail.
module Regatta.Scenario.Tests.KeyCommandTests

open System
open System.IO
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Protocol
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Testing.Sites

let private history =
    simulated "times, authors and messages are the same at a follower site, and after its promotion" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            let! follower = fleet.Follower leader
            let headers = Metadata()
            headers.Add("regatta-message", "through%20etcd")
            let put = Etcd.PutRequest(Key = bytes "a", Value = bytes "1")
            let! _ = Etcd.KV.KVClient(follower.Etcd).PutAsync(put, headers, deadlineIn testTimeout)
            let! token = output (leader.Run "access token create alice")
            do! succeeds (leader.Run $"access grant * * admin --token {token}")
            do! succeeds (leader.Run $"kv put a 2 -m 100%%41,größer --token {token}")
            do! succeeds (follower.Run "table revert default a -m oops")
            let longest = String('ü', 512)
            do! succeeds (follower.Run $"table revert default a -m {longest}")
            let! refused = follower.Run $"kv put a 3 -m {String('ü', 513)}"
            Expect.stringContains refused.Errors "at most 1024 bytes" "a message that is too long"

            let! printed = output (leader.Run "kv history a -o simple")
            let rows = [ for line in printed.Split '\n' -> line.Split '\t' ]

            Expect.equal
                [ for row in rows -> row[2], row[4], row[5] ]
                [ "-", "1", "through etcd"; "alice", "2", "100%41,größer"; "-", "1", "Revert to revision 2: oops"; "-", "2", longest ]
                "author, value and message"

            Expect.all rows (fun row -> row[1] <> "-") "every change has a time"
            do! succeeds (follower.Run "site promote")
            let! after = output (follower.Run "kv history a -o simple")
            Expect.equal after printed "the history at the new leader site"
        })

let private reverting =
    simulated "a key's revert at a follower site respects leases, later changes, staged tables and access rules" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            let! follower = fleet.Follower(leader, named "edge")
            let client = V1Ext.History.HistoryClient follower.V1
            let past table key = V1Ext.PastState(Table = bytes table, Key = bytes key)

            let revert (state: V1Ext.PastState) =
                task {
                    try
                        let! reply = client.RevertAsync(state, withTestTimeout ())
                        return $"changed {reply.Changed}"
                    with :? RpcException as e ->
                        return Channels.ErrorDetails.Of(e).Reason
                }

            let run = runAll leader.Run
            do! run [ "kv put a 1"; "kv put a 2"; "kv put b 1"; "kv put b 2 --ttl 1h"; "kv put c 1 --ttl 1h"; "kv put c 2" ]
            let! results = Task.WhenAll [ for key in [ "a"; "b"; "c"; "d"; "" ] -> revert (past "default" key) ]
            Expect.sequenceEqual results [ "changed 1"; "KEY_LEASED"; "KEY_LEASED"; "NO_HISTORY"; "KEY_MISSING" ] "by key"
            do! succeeds (leader.Run "kv del a")
            let! late = revert (V1Ext.PastState(past "default" "a", PlannedAt = 7UL))
            Expect.equal late "CONDITION_FAILED" "deleted after the plan"
            use plan = client.Compare(past "default" "a")
            let! _ = plan.ResponseStream.MoveNext()
            Expect.equal [ for difference in plan.ResponseStream.Current.Differences -> difference.Then.Value ] [ bytes "1" ] "the plan"

            let file = fleet.Path "plan.yaml"
            File.WriteAllText(file, "rings:\n  - name: first\n    sites: [edge]\n")
            do! run [ "table create flags"; "kv put -t flags a 1" ]
            let! refused = follower.Run $"release init default --plan {file}"
            Expect.stringContains refused.Errors "plan.yaml, line 2: a plan needs" "the metadata of an error"
            File.AppendAllText(file, "  - name: rest\n")
            do! run [ $"release init flags --plan {file}"; "kv put -t flags@draft a 2"; "kv put -t flags@draft a 3" ]
            do! eventually "the staged table is refused" ((=) "TABLE_STAGED") (fun () -> revert (past "flags" "a"))
            do! eventually "its draft is reverted" ((=) "changed 1") (fun () -> revert (past "flags@draft" "a"))

            let! root = output (leader.Run "access token create root")
            do! succeeds (leader.Run $"access grant root * admin --token {root}")
            let! alice = output (leader.Run $"access token create alice --token {root}")

            for rule in [ "alice default read"; "alice default write --prefix a" ] do
                do! succeeds (leader.Run $"access grant {rule} --token {root}")

            let reverts () = task { let! result = follower.Run $"table revert default a --token {alice}" in return result.Code = 0 }
            do! until "the right to the key has arrived, and is enough" reverts
            let! anonymous = revert (past "default" "a")
            Expect.equal anonymous "IDENTITY_MISSING" "without a token"
            let! denied = follower.Run $"table revert default c --to 6 --token {alice}"
            Expect.stringContains denied.Errors "alice" "no right to write, although nothing would change"
        })

let private load =
    onProcesses "load continues when the leader is killed" (fun fleet ->
        task {
            let site = fleet.LeaderSite(3, [])
            do! Fleet.Start site
            let endpoints = String.concat "," [ for node in site -> node.Endpoint ]
            let run line = regatta $"{line} --endpoints {endpoints}"
            let count () = output (run "kv get --all --count-only --consistency site")
            let file = fleet.Path "records"
            File.WriteAllLines(file, [ for i in 1..10_000 -> $"{{\"key\": \"k{i}\", \"value\": \"v\"}}" ])
            do! succeeds (run "table move-leader default --to 1")
            // The limit keeps the import running until the kill.
            do! succeeds (run "limit set write-rate * 10/s")
            let loading = run $"import {file}"

            do!
                until "the load has begun" (fun () ->
                    task {
                        let! keys = count ()
                        return int keys > 100
                    })

            do! site.Head.Process.Kill()

            do!
                until "the limit is removed" (fun () ->
                    task {
                        let! removed = run "limit set write-rate * unlimited"
                        return removed.Code = 0
                    })

            let! report = output loading
            let! keys = count ()
            Expect.equal (report, keys) ("written 10000\nfailed 0", "10000") "report and keys"
        })

let private oversized =
    onRealNodes "a request in JSON has the same size limit as a binary one" (fun fleet ->
        task {
            let! node = fleet.Leader()
            let put = V1.PutRequest(Table = bytes "default", Key = bytes "a", Value = bytes (String.replicate 4_500_000 "x"))
            use body = new System.Net.Http.StringContent(string put, System.Text.Encoding.UTF8, "application/json")
            use! reply = http.PostAsync($"{node.Rest}/regatta.v1.KV/Put", body)
            let! text = reply.Content.ReadAsStringAsync()
            Expect.stringContains text "the request is larger than" "the refusal"
        })

let tests = testList "keys" [ history; reverting; Tier.medium load; Tier.medium oversized ]
