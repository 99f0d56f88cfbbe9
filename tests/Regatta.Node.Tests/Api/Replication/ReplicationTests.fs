/// Tests of Log.Replicate.
module Regatta.Node.Tests.ReplicationTests

open System
open System.Threading
open System.Threading.Tasks
open Expecto
open Google.Protobuf
open Grpc.Core
open Regatta.Node.Tests.WireFollower
open Regatta.Protocol.Replication
open Regatta.Protocol.V1
open Regatta.Protocol.V1Ext
open Regatta.Testing

let private pulling =
    [ Nodes.test "a follower that has read the log has the same table" (fun () ->
          withTable [] (fun node ->
              task {
                  let draw = Random Seed.current

                  for _ in 1..400 do
                      do! randomWrite draw node

                  let copy = FollowerCopy()
                  let! messages = pull node (from 1UL)
                  applyAll copy messages
                  let! revision, rows = content node
                  Expect.equal copy.Revision revision "all revisions"
                  Expect.equal copy.Rows rows "the same records"
                  let last = List.last messages
                  Expect.equal last.ResponseCase ReplicateResponse.ResponseOneofCase.None "the end has no content"
                  Expect.equal last.LeaderIndex revision "and says how far the table is"
              }))

      Nodes.test "a stream continues at the requested revision" (fun () ->
          withTable [] (fun node ->
              task {
                  let copy = FollowerCopy()

                  for round in 1..3 do
                      for number in 1..5 do
                          let! _ = node.Put("t", $"k{number}", $"{round}")
                          ()

                      let! messages = pull node (from (copy.Revision + 1UL))
                      applyAll copy messages

                  Expect.equal copy.Revision 15UL "each once"
                  let! nothing = pull node (from 16UL)

                  Expect.equal
                      [ for message in nothing -> message.ResponseCase ]
                      [ ReplicateResponse.ResponseOneofCase.None ]
                      "only the end"
              }))

      Nodes.test "messages have at most the requested size, except for a single larger revision" (fun () ->
          withTable [ "replication.max-send-message-size-bytes", "64KiB" ] (fun node ->
              task {
                  for number in 1..40 do
                      let! _ = node.Put("t", $"k{number}", String('v', (if number = 20 then 200_000 else 10_000)))
                      ()

                  let! messages = pull node (from 1UL)
                  let copy = FollowerCopy()
                  applyAll copy messages
                  Expect.equal copy.Revision 40UL "all"
                  let behind = [ for message in messages -> message.BehindBytes ]

                  Expect.isTrue
                      (behind |> List.pairwise |> List.forall (fun (a, b) -> a >= b))
                      $"less and less is behind them: %A{behind}"

                  Expect.isGreaterThan behind.Head 400_000UL "most is behind the first one"
                  Expect.equal (List.skip (behind.Length - 2) behind) [ 0UL; 0UL ] "nothing behind the last commands and the end"

                  for message in messages do
                      if message.CalculateSize() > 68_000 then
                          Expect.equal
                              [ for command in message.CommandsResponse.Commands -> command.LeaderIndex ]
                              [ 20UL ]
                              "the large one, alone"
              }))

      Nodes.test "a stream with follow sends later commits" (fun () ->
          withTable [] (fun node ->
              task {
                  let request = from 1UL
                  request.Follow <- true
                  use call = node.Clients.Log.Replicate request
                  let copy = FollowerCopy()

                  for number in 1..20 do
                      let! _ = node.Put("t", "k", $"{number}")

                      while copy.Revision < uint64 number do
                          let! isOpen = call.ResponseStream.MoveNext CancellationToken.None
                          Expect.isTrue isOpen "it does not end"
                          applyAll copy [ call.ResponseStream.Current ]
                          Expect.isGreaterThanOrEqual call.ResponseStream.Current.LeaderIndex copy.Revision "the table's revision"

                  Expect.equal copy.Rows [ Convert.ToHexString("k"B), Convert.ToHexString("20"B) ] "the last value"
              }))

      Nodes.test "a stream with follow ends when the node stops, and when its table is deleted" (fun () ->
          withTable [] (fun node ->
              task {
                  let follow revision =
                      let request = from revision
                      request.Follow <- true
                      node.Clients.Log.Replicate request

                  let finalStatus (call: AsyncServerStreamingCall<ReplicateResponse>) =
                      Status.ofCall (
                          task {
                              while! call.ResponseStream.MoveNext CancellationToken.None do
                                  ()
                          }
                      )

                  use deleted = follow 1UL
                  let! _ = node.Put("t", "k", "v")
                  let! isOpen = deleted.ResponseStream.MoveNext CancellationToken.None
                  Expect.isTrue isOpen "it is on its way"
                  let! _ = node.Clients.Tables.DeleteAsync(DeleteTableRequest(Name = "t"))
                  let! deletedStatus = finalStatus deleted

                  Expect.equal
                      (deletedStatus.StatusCode, deletedStatus.Detail)
                      (StatusCode.Unavailable, "the table was closed while the call ran")
                      "deleted"

                  let! _ = node.Create "t"
                  let! revision = node.Put("t", "k", "v")
                  use fromStart = follow 1UL
                  let! _ = fromStart.ResponseStream.MoveNext CancellationToken.None

                  Expect.equal
                      fromStart.ResponseStream.Current.ErrorResponse.Error
                      ReplicateError.UseSnapshot
                      "Go Regatta knows no breaks"

                  use stopped = follow revision
                  let! isOpen = stopped.ResponseStream.MoveNext CancellationToken.None
                  Expect.isTrue isOpen "it is on its way"
                  let stopping = node.Node.StopAsync()
                  let! status = finalStatus stopped

                  Expect.equal
                      (status.StatusCode, status.Detail)
                      (StatusCode.Unavailable, "the node is stopping; try another one")
                      "stopped"

                  do! stopping
              })) ]

let private around =
    [ Nodes.test "the list of tables is sorted by name" (fun () ->
          Nodes.using [ "tables.names", "b,a,c" ] (fun node ->
              task {
                  let! reply = node.Clients.Metadata.GetAsync(MetadataRequest())

                  Expect.equal
                      [ for table in reply.Tables -> table.Name, table.Type ]
                      [ for name in [ "a"; "b"; "c" ] -> name, Table.Types.Type.Replicated ]
                      "all"
              }))

      Nodes.test "the port accepts forwarded writes" (fun () ->
          withTable [] (fun node ->
              task {
                  let! reply = node.Clients.ReplicationKv.PutAsync(PutRequest(Table = t, Key = Bytes.text "k", Value = Bytes.text "v"))
                  Expect.equal reply.Header.Revision 1UL "its revision"
                  let! value = node.Get("t", "k")
                  Expect.equal value (Some "v") "there"
              }))

      Nodes.test "the port is closed if replication is disabled" (fun () ->
          withTable [ "replication.enabled", "false" ] (fun node ->
              task {
                  Expect.isNull node.Node.ReplicationAddress "no port"
                  let! _ = node.Put("t", "k", "v")
                  ()
              })) ]

let tests = testList "for follower sites" (pulling @ around)
