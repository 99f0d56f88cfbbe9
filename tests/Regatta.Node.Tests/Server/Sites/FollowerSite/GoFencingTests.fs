/// A follower site distinguishes Go Regatta and Regatta leader sites.
module Regatta.Node.Tests.GoFencingTests

open System
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Server
open Regatta.Node.Tests.Followers
open Regatta.Node.Tests.GoSites
open Regatta.Protocol.V1
open Regatta.Protocol.V1Ext
open Regatta.Replication.Pull
open Regatta.Testing

type private State = Following.Types.State

/// One of ours, with more in its table `t` than the other has.
let private ours (body: RunningNode -> Task<unit>) =
    Nodes.using [ "tables.names", "t,another" ] (fun node ->
        task {
            for number in 1..5 do
                let! _ = node.Put("t", "k", $"stranger {number}")
                ()

            do! body node
        })

let private fencing =
    [ Nodes.test "does not follow a Regatta leader site, also after a restart, and follows its own one again when it is back" (fun () ->
          withLeader (fun leader relay away ->
              task {
                  let table = leader.State.Add "t"
                  let! first = start away.Path relay.Address often
                  let! _ = read first "t" "k" (put table "k" "v")

                  do!
                      ours (fun stranger ->
                          task {
                              let unchanged (follower: RunningNode) =
                                  task {
                                      let! list = untilState follower LeaderSiteTables.Catalogue State.Fenced
                                      let! row = untilState follower "t" State.Fenced
                                      let! value = follower.Get("t", "k")
                                      let! listed = follower.Clients.Tables.ListAsync(ListTablesRequest())
                                      Expect.stringContains list.Reason "the one at this address does not" "says why"
                                      Expect.stringContains row.Reason "the one at this address does not" "of the table, too"
                                      Expect.equal value (Some "v") "what it had"
                                      Expect.equal [ for table in listed.Tables -> table.Name ] [ "t" ] "its own tables"
                                      Expect.isGreaterThan (said follower "the one at this address does not") 0 "and in the log"
                                  }

                              relay.LeadTo(portOf stranger)
                              relay.Break()
                              do! unchanged first
                              let! status = Status.ofCall (first.Put("t", "k", "not written"))
                              Expect.equal status.StatusCode StatusCode.FailedPrecondition status.Detail
                              let! there = stranger.Get("t", "k")
                              Expect.equal there (Some "stranger 5") "a write through it is refused, and nothing is written"
                              do! (first :> IAsyncDisposable).DisposeAsync()
                              use! second = start away.Path relay.Address often
                              do! unchanged second
                              relay.LeadTo(Some leader.Port)
                              relay.Break()
                              do! expectEqual table second
                              let! _ = untilState second LeaderSiteTables.Catalogue State.Following
                              ()
                          })
              }))

      Nodes.test "a follower site of a Regatta leader site does not follow a Go Regatta one" (fun () ->
          withLeader (fun leader relay away ->
              task {
                  let table = leader.State.Add "t"
                  leader.State.Add "another" |> ignore

                  for _ in 1..20 do
                      put table "k" "stranger" |> ignore

                  use home = new Scratch()
                  use! own = Nodes.start home.Path [ "tables.names", "t" ]
                  relay.LeadTo(portOf own)
                  use! follower = start away.Path relay.Address often
                  let! revision = own.Put("t", "k", "v")
                  let! _ = read follower "t" "k" revision
                  relay.LeadTo(Some leader.Port)
                  relay.Break()
                  let! list = untilState follower LeaderSiteTables.Catalogue State.Fenced
                  // Go Regatta lacks Log.Follow.
                  let! _ = untilState follower "t" State.Refused
                  Expect.stringContains list.Reason "it runs Go Regatta" "says why"
                  let! value = follower.Get("t", "k")
                  Expect.equal value (Some "v") "what it had"
                  let! status = Status.ofCall (follower.Put("t", "k", "there"))
                  Expect.equal status.StatusCode StatusCode.Unknown status.Detail
                  Expect.stringContains status.Detail "but will not appear at this site, which does not replicate" "a write through it"
                  relay.LeadTo(portOf own)
                  relay.Break()
                  let! revision = own.Put("t", "k", "w")
                  let! value = read follower "t" "k" revision
                  Expect.equal value (Some "w") "its own one is followed again"
                  let! listed = follower.Clients.Tables.ListAsync(ListTablesRequest())
                  Expect.equal [ for table in listed.Tables -> table.Name ] [ "t" ] "its own tables"
              }))

      Nodes.test "stores the kind of its leader site when it is created, before it has any table" (fun () ->
          withLeader (fun leader relay away ->
              task {
                  use elsewhere = new Scratch()
                  use home = new Scratch()
                  use! own = Nodes.start home.Path []

                  let founded (directory: Scratch) port =
                      task {
                          relay.LeadTo port
                          let! follower = start directory.Path relay.Address often
                          do! (follower :> IAsyncDisposable).DisposeAsync()
                          relay.Break()
                      }

                  do! founded away (Some leader.Port)
                  do! founded elsewhere (portOf own)
                  leader.State.Add "t" |> ignore
                  let! _ = own.Create "t"

                  for directory, port in [ away, portOf own; elsewhere, Some leader.Port ] do
                      relay.LeadTo port
                      use! follower = start directory.Path relay.Address often
                      let! _ = untilState follower LeaderSiteTables.Catalogue State.Fenced
                      Expect.isEmpty follower.Served.Snapshot.Tables "nothing is taken"
                      relay.Break()
              }))

      Nodes.test "generates a history id that no Regatta leader site has, and lets no site follow it" (fun () ->
          using (fun _ _ _ follower ->
              task {
                  let made = GoHistory.Make()
                  Expect.isTrue (GoHistory.Is made) "made for itself"
                  Expect.notEqual made (GoHistory.Make()) "a new one each time"
                  Expect.isFalse (List.init 1000 (fun _ -> Guid.NewGuid()) |> List.exists GoHistory.Is) "a leader site's"
                  let listing = follower.Clients.Metadata.GetAsync(Regatta.Protocol.Replication.MetadataRequest())
                  let! status = Status.ofCall listing.ResponseAsync

                  Expect.stringContains
                      status.Detail
                      "cannot replicate from the upstream site, because it still follows Go Regatta"
                      "refused"
              })) ]

let tests = testList "A follower site of a Go Regatta leader site:" fencing
