/// G3 to G5 at a site that is cut off, and after its forced promotion.
module Regatta.Recovery.Tests.SessionTests

open System.IO
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Protocol
open Regatta.Testing
open Regatta.Testing.Sites

let private promote = "site promote --force --yes"

/// Both sites have `key` with the values `old` and then `current`, and the table `other`.
let private partitioned (name: string) (body: Fleet -> Node -> Node -> Task<unit>) =
    simulated name (fun fleet ->
        task {
            let! leader = fleet.Leader()
            do! runAll leader.Run [ "table create other"; "kv put key old"; "kv put key current" ]
            let! follower = fleet.Follower leader
            do! untilPrints "current" (fun () -> follower.Run "kv get key")
            leader.Link.Close()
            follower.Link.Close()
            do! body fleet leader follower
        })

let private fails (reason: string) (running: Task<Outcome>) =
    task {
        let! outcome = running
        Expect.stringContains outcome.Errors reason "the error"
        Expect.notEqual outcome.Code 0 "the exit code"
    }

let private reverts =
    partitioned "a revert advances its session, and is refused if that has seen a lost write" (fun fleet leader follower ->
        task {
            let session = fleet.Path "session"
            do! leader.Run $"kv revert key --session {session}" |> succeeds
            let headers = Metadata()
            headers.Add("regatta-session", "")
            let past = V1Ext.PastState(Table = bytes "default", Revision = 2UL)
            use ofTable = V1Ext.History.HistoryClient(leader.V1).RevertAsync(past, headers)
            let! _ = ofTable.ResponseAsync
            File.WriteAllText(fleet.Path "table", ofTable.GetTrailers().GetValue "regatta-session")
            do! follower.Run promote |> succeeds

            for file in [ session; fleet.Path "table" ] do
                do! follower.Run $"kv revert key --session {file}" |> fails "given up"
        })

let private merged =
    partitioned "merged tokens do not hide a lost write, even if a call for another table has merged them" (fun fleet leader follower ->
        task {
            let write (node: Node) name = node.Run $"kv put {name} 1 --session {fleet.Path name}" |> succeeds

            let readWith (names: string list) =
                task {
                    let headers, file = Metadata(), fleet.Path "merged"
                    names |> List.iter (fun name -> headers.Add("regatta-session", File.ReadAllText(fleet.Path name).Trim()))
                    use call = V1.KV.KVClient(follower.V1).RangeAsync(V1.RangeRequest(Table = bytes "other", Key = bytes "key"), headers)
                    let! _ = call.ResponseAsync
                    File.WriteAllText(file, call.GetTrailers().GetValue "regatta-session")
                    return! follower.Run $"kv get key --session {file}"
                }

            do! write leader "lost"
            do! follower.Run promote |> succeeds
            do! write follower "first"
            do! write follower "second"
            do! readWith [ "first"; "second" ] |> succeeds
            do! readWith [ "first"; "lost"; "second" ] |> fails "from before a recovery"
            do! follower.Run $"""kv get key --session {fleet.Path "merged"}""" |> succeeds
        })

let private lostTable =
    partitioned "a session that has seen a lost table is refused once" (fun fleet leader follower ->
        task {
            let session = fleet.Path "session"
            do! runAll leader.Run [ "table delete default --yes"; "table create default"; $"kv put key lost --session {session}" ]
            do! follower.Run promote |> succeeds
            do! follower.Run $"kv get key --session {session}" |> fails "given up"
            do! follower.Run $"kv get key --session {session}" |> succeeds
        })

let private newTable =
    partitioned "a read with a bound is not told that a new table is missing" (fun _ leader follower ->
        task {
            do! runAll leader.Run [ "table create new"; "kv put key 1 -t new" ]

            for bound in [ "--max-staleness 1ms"; "--min-revision 1 --forward" ] do
                do! follower.Run $"kv get key -t new {bound}" |> fails "leader site"
        })

let tests = testList "sessions" [ reverts; merged; lostTable; newTable ]
