/// A follower site distinguishes Go Regatta and Regatta leader sites.
module Regatta.Node.Tests.GoFencingTests

open System
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Server.Features.GoRegatta
open Regatta.Node.Tests.Followers
open Regatta.Node.Tests.GoSites
open Regatta.Protocol.V1
open Regatta.Protocol.V1Ext
open Regatta.Replication.Pull
open Regatta.Testing

type private State = Following.Types.State

/// One of ours, with more in its table `t` than the other has.
let private withNativeLeader (body: RunningNode -> Task<unit>) =
    Nodes.using [ "tables.names", "t,another" ] (fun node ->
        task {
            for number in 1..5 do
                let! _ = node.Put("t", "k", $"stranger {number}")
                ()

            do! body node
        })

let private fencing =
    [ Nodes.test "does not follow a Regatta leader site, also after a restart, and follows its own one again when it is back" (fun () ->
          withLeader (fun leader relay followerDir ->
              task {
                  let table = leader.State.Add "t"
                  let! first = start followerDir.Path relay.Address fastPolling
                  let! _ = read first "t" "k" (put table "k" "v")

                  do!
                      withNativeLeader (fun otherLeader ->
                          task {
                              let unchanged (follower: RunningNode) =
                                  task {
                                      let! list = untilState follower LeaderSiteTables.CatalogueTableName State.Fenced
                                      let! row = untilState follower "t" State.Fenced
                                      let! value = follower.Get("t", "k")
                                      let! listed = follower.Clients.Tables.ListAsync(ListTablesRequest())
                                      Expect.stringContains list.Reason "the one at this address does not" "says why"
                                      Expect.stringContains row.Reason "the one at this address does not" "of the table, too"
                                      Expect.equal value (Some "v") "what it had"
                                      Expect.equal [ for table in listed.Tables -> table.Name ] [ "t" ] "its own tables"
                                      Expect.isGreaterThan (countLogs follower "the one at this address does not") 0 "and in the log"
                                  }

                              relay.ForwardTo(portOf otherLeader)
                              relay.ResetConnections()
                              do! unchanged first
                              let! status = Status.ofCall (first.Put("t", "k", "not written"))
                              Expect.equal status.StatusCode StatusCode.FailedPrecondition status.Detail
                              let! remote = otherLeader.Get("t", "k")
                              Expect.equal remote (Some "stranger 5") "a write through it is refused, and nothing is written"
                              do! (first :> IAsyncDisposable).DisposeAsync()
                              use! second = start followerDir.Path relay.Address fastPolling
                              do! unchanged second
                              relay.ForwardTo(Some leader.Port)
                              relay.ResetConnections()
                              do! expectEqual table second
                              let! _ = untilState second LeaderSiteTables.CatalogueTableName State.Following
                              ()
                          })
              }))

      Nodes.test "a follower site of a Regatta leader site does not follow a Go Regatta one" (fun () ->
          withLeader (fun leader relay followerDir ->
              task {
                  let table = leader.State.Add "t"
                  leader.State.Add "another" |> ignore

                  for _ in 1..20 do
                      put table "k" "stranger" |> ignore

                  use leaderDir = new TempDirectory()
                  use! nativeLeader = Nodes.start leaderDir.Path [ "tables.names", "t" ]
                  relay.ForwardTo(portOf nativeLeader)
                  use! follower = start followerDir.Path relay.Address fastPolling
                  let! revision = nativeLeader.Put("t", "k", "v")
                  let! _ = read follower "t" "k" revision
                  relay.ForwardTo(Some leader.Port)
                  relay.ResetConnections()
                  let! list = untilState follower LeaderSiteTables.CatalogueTableName State.Fenced
                  // Go Regatta lacks Log.Follow.
                  let! _ = untilState follower "t" State.Refused
                  Expect.stringContains list.Reason "it runs Go Regatta" "says why"
                  let! value = follower.Get("t", "k")
                  Expect.equal value (Some "v") "what it had"
                  let! status = Status.ofCall (follower.Put("t", "k", "there"))
                  Expect.equal status.StatusCode StatusCode.Unknown status.Detail
                  Expect.stringContains status.Detail "but will not appear at this site, which does not replicate" "a write through it"
                  relay.ForwardTo(portOf nativeLeader)
                  relay.ResetConnections()
                  let! revision = nativeLeader.Put("t", "k", "w")
                  let! value = read follower "t" "k" revision
                  Expect.equal value (Some "w") "its own one is followed again"
                  let! listed = follower.Clients.Tables.ListAsync(ListTablesRequest())
                  Expect.equal [ for table in listed.Tables -> table.Name ] [ "t" ] "its own tables"
              }))

      Nodes.test "stores the kind of its leader site when it is created, before it has any table" (fun () ->
          withLeader (fun leader relay followerDir ->
              task {
                  use elsewhere = new TempDirectory()
                  use leaderDir = new TempDirectory()
                  use! nativeLeader = Nodes.start leaderDir.Path []

                  let founded (directory: TempDirectory) port =
                      task {
                          relay.ForwardTo port
                          let! follower = start directory.Path relay.Address fastPolling
                          do! (follower :> IAsyncDisposable).DisposeAsync()
                          relay.ResetConnections()
                      }

                  do! founded followerDir (Some leader.Port)
                  do! founded elsewhere (portOf nativeLeader)
                  leader.State.Add "t" |> ignore
                  let! _ = nativeLeader.Create "t"

                  for directory, port in [ followerDir, portOf nativeLeader; elsewhere, Some leader.Port ] do
                      relay.ForwardTo port
                      use! follower = start directory.Path relay.Address fastPolling
                      let! _ = untilState follower LeaderSiteTables.CatalogueTableName State.Fenced
                      Expect.isEmpty follower.Served.Snapshot.Tables "nothing is taken"
                      relay.ResetConnections()
              }))

      Nodes.test "generates a history id that no Regatta leader site has, and lets no site follow it" (fun () ->
          using (fun _ _ _ follower ->
              task {
                  let history = GoRegattaHistoryId.NewId()
                  Expect.isTrue (GoRegattaHistoryId.IsGoId history) "made for itself"
                  Expect.notEqual history (GoRegattaHistoryId.NewId()) "a new one each time"
                  Expect.isFalse (List.init 1000 (fun _ -> Guid.NewGuid()) |> List.exists GoRegattaHistoryId.IsGoId) "a leader site's"
                  let listing = follower.Clients.Metadata.GetAsync(Regatta.Protocol.Replication.MetadataRequest())
                  let! status = Status.ofCall listing.ResponseAsync

                  Expect.stringContains
                      status.Detail
                      "cannot replicate from the upstream site, because it still follows Go Regatta"
                      "refused"
              })) ]

let tests = testList "A follower site of a Go Regatta leader site:" fencing
