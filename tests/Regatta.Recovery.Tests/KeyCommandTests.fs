/// The commands of `regatta kv` while nodes and sites fail.
module Regatta.Recovery.Tests.KeyCommandTests

open System
open System.IO
open Expecto
open Grpc.Core
open Regatta.Protocol
open Regatta.Testing
open Regatta.Testing.Nodes

let private history =
    drill "times, authors and messages are the same at a follower site, and after its promotion" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            let! follower = fleet.Follower leader
            let headers = Metadata()
            headers.Add("regatta-message", "through%20etcd")
            let put = Etcd.PutRequest(Key = bytes "a", Value = bytes "1")
            let! _ = Etcd.KV.KVClient(follower.Etcd).PutAsync(put, headers, DateTime.UtcNow + patience)
            let! token = output (leader.Run "access token create alice")
            do! succeeds (leader.Run $"access grant * * admin --token {token}")
            do! succeeds (leader.Run $"kv put a 2 -m 100%%41,größer --token {token}")
            do! succeeds (follower.Run "kv revert a")
            let! refused = follower.Run $"kv put a 3 -m {String('ü', 513)}"
            Expect.stringContains refused.Errors "at most 1024 bytes" "a message that is too long"

            let! shown = output (leader.Run "kv history a -o simple")
            let rows = [ for line in shown.Split '\n' -> line.Split '\t' ]

            Expect.equal
                [ for row in rows -> row[2], row[4], row[5] ]
                [ "-", "1", "through etcd"; "alice", "2", "100%41,größer"; "-", "1", "-" ]
                "author, value and message"

            Expect.all rows (fun row -> row[1] <> "-") "every change has a time"
            do! succeeds (follower.Run "site promote")
            let! after = output (follower.Run "kv history a -o simple")
            Expect.equal after shown "the history at the new leader site"
        })

let private load =
    drill "load continues when the leader is killed" (fun fleet ->
        task {
            use first = Ports.Take()
            use second = Ports.Take()
            use third = Ports.Take()
            let site = [ first; second; third ]
            let launch id = NodeProcess.Start(Launch.siteNode id (fleet.Path $"node-{id}") site [])
            use one = launch 1
            use two = launch 2
            use three = launch 3

            for node in [ one; two; three ] do
                do! node.Ready()

            let endpoints = String.concat "," [ for ports in site -> $"127.0.0.1:{ports.Clients}" ]
            let run line = regatta $"{line} --endpoints {endpoints}"
            let count () = output (run "kv range --all --count-only --linearizable")
            let file = fleet.Path "records"
            File.WriteAllLines(file, [ for i in 1..10_000 -> $"{{\"key\": \"k{i}\", \"value\": \"v\"}}" ])
            do! succeeds (run "table move-leader --to 1")
            let loading = run $"kv load {file}"

            do!
                until "the load has begun" (fun () ->
                    task {
                        let! keys = count ()
                        return int keys > 100
                    })

            do! one.Kill()
            let! report = output loading
            let! keys = count ()
            Expect.equal (report, keys) ("written 10000\nfailed 0", "10000") "report and keys"
        })

let tests = testList "keys" [ history; Tier.medium load ]
