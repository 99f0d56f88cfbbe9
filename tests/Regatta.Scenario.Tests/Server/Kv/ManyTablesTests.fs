/// One session over more tables than its token can name.
module Regatta.Scenario.Tests.ManyTablesTests

open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Protocol
open Regatta.Protocol.Sessions
open Regatta.Testing
open Regatta.Testing.Sites

/// A generated client that passes one token from call to call.
type private Client() =
    let mutable token = ""

    let send (call: CallOptions -> AsyncUnaryCall<'a>) =
        task {
            let headers = Metadata()
            headers.Add(SessionToken.MetadataName, token)
            use rpc = call (CallOptions(headers, deadlineIn (System.TimeSpan.FromSeconds 20.)))

            try
                return! rpc.ResponseAsync
            finally
                token <- rpc.GetTrailers().GetValue SessionToken.MetadataName |> Option.ofObj |> Option.defaultValue token
        }

    member _.Put(node: Node, table: string, value: string) : Task =
        send (fun options ->
            V1.KV.KVClient(node.V1).PutAsync(V1.PutRequest(Table = bytes table, Key = bytes "k", Value = bytes value), options))

    member _.Get(node: Node, table: string) =
        task {
            let! reply =
                send (fun options -> V1.KV.KVClient(node.V1).RangeAsync(V1.RangeRequest(Table = bytes table, Key = bytes "k"), options))

            return [ for pair in reply.Kvs -> pair.Value.ToStringUtf8() ]
        }

let private case name (count: int) (body: Client -> string list -> Node -> Node -> Task<unit>) =
    onlySimulated name (fun fleet ->
        task {
            let tables = [ for number in 1..count -> $"tenant-{number}" ]
            let leader = fleet.Site("leader", 1, [ "--tables.names"; String.concat "," ("default" :: tables) ]).Head
            do! leader.Start()
            let! follower = fleet.Follower leader
            let client = Client()

            for table in tables do
                do! client.Put(leader, table, "old")

            do! body client tables leader follower
        })

let private readsOwnWrites =
    case
        "reads its writes at a site that lags, and gets no old value while that site is cut off"
        (Scale.pick 90 1000)
        (fun client tables leader follower ->
            task {
                leader.Link.Close()

                for table in tables do
                    do! client.Put(leader, table, "new")

                for table in List.take 6 tables do
                    let! status = statusOf (client.Get(follower, table))
                    Expect.contains [ StatusCode.Unavailable; StatusCode.DeadlineExceeded ] status $"{table} at the site that is cut off"

                leader.Reconnect()

                for table in tables do
                    let! values = client.Get(follower, table)
                    Expect.equal values [ "new" ] table
            })

let private promotion =
    case "is told once of a forced promotion" 90 (fun client tables leader follower ->
        task {
            for table in tables do
                do! client.Get(follower, table) :> Task

            do! leader.Stop()
            do! follower.Run "site promote --force --yes" |> succeeds
            let statuses = ResizeArray()

            for table in tables @ tables do
                let! status = statusOf (client.Get(follower, table))
                statuses.Add status

            Expect.equal (List.ofSeq statuses |> List.filter ((<>) StatusCode.OK)) [ StatusCode.FailedPrecondition ] "the errors"
        })

let tests = testList "a session of many tables" [ readsOwnWrites; Tier.medium promotion ]
