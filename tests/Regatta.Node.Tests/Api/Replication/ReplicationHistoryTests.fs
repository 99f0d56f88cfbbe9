/// Tests of the replication API: comparing histories, and snapshots for followers before the changelog.
module Regatta.Node.Tests.ReplicationHistoryTests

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

/// What the follower says of its own history.
let private requestWithHistory (table: string) revision (node: RunningNode) =
    task {
        let! hash = node.Clients.Site.TableHashAsync(TableHashRequest(Table = Bytes.text table, Revision = uint64 revision))
        // Any history that is not the table's gets the table's in the answer.
        let request = ReplicateRequest(Table = Bytes.text table, LeaderIndex = uint64 revision + 1UL, HistoryId = Bytes.ofLength 16)
        let! answer = pull node request
        let response = refusal answer
        Expect.equal response.ErrorResponse.Error ReplicateError.Diverged "another history"

        return
            ReplicateRequest(
                Table = Bytes.text table,
                LeaderIndex = uint64 revision + 1UL,
                HistoryId = response.HistoryId,
                Incarnation = response.Incarnation,
                ChainHash = hash.Nodes[0].ChainHash
            )
    }

let private fencing =
    [ Nodes.test "a follower with the same history gets the changes from any revision on" (fun () ->
          withTable [] (fun node ->
              task {
                  for number in 1..5 do
                      let! _ = node.Put("t", "k", $"{number}")
                      ()

                  for revision in 1..5 do
                      let! request = requestWithHistory "t" revision node
                      let! messages = pull node request
                      Expect.equal (List.last messages).ResponseCase ReplicateResponse.ResponseOneofCase.None $"revision {revision}"
              }))

      Nodes.test "a follower with another chain hash gets DIVERGED, in the middle of the changelog and at its end" (fun () ->
          withTable [] (fun node ->
              task {
                  for number in 1..5 do
                      let! _ = node.Put("t", "k", $"{number}")
                      ()

                  for revision in 1..5 do
                      let! request = requestWithHistory "t" revision node
                      let bytes = request.ChainHash.ToByteArray()
                      bytes[revision] <- bytes[revision] ^^^ 1uy
                      request.ChainHash <- ByteString.CopyFrom bytes
                      let! messages = pull node request
                      Expect.equal (error messages).Error ReplicateError.Diverged $"revision {revision}"
              }))

      Nodes.test "a follower of an earlier incarnation gets DIVERGED" (fun () ->
          withTable [] (fun node ->
              task {
                  let! _ = node.Put("t", "k", "v")
                  let! before = requestWithHistory "t" 1 node
                  let! _ = node.Clients.Tables.DeleteAsync(DeleteTableRequest(Name = "t"))
                  let! _ = node.Create "t"
                  let! _ = node.Put("t", "k", "v")
                  let! messages = pull node before
                  let response = refusal messages
                  Expect.equal response.ErrorResponse.Error ReplicateError.Diverged "not the same life"
                  Expect.equal response.HistoryId before.HistoryId "of the same history"
                  Expect.isGreaterThan response.Incarnation before.Incarnation "a later one"
              }))

      Nodes.test "a follower that is ahead gets LEADER_BEHIND, and one before the changelog USE_SNAPSHOT" (fun () ->
          withTable [ "changelog.max-count", "1" ] (fun node ->
              task {
                  for number in 1..4 do
                      let! _ = node.Put("t", "k", $"{number}")
                      ()

                  let! next = requestWithHistory "t" 4 node
                  let! _ = node.Put("t", "k", "5")
                  let mutable oldest = 1UL

                  while oldest < 5UL do
                      let! status = node.Clients.Cluster.StatusAsync(StatusRequest())
                      oldest <- status.Tables["t"].OldestRevision

                  let! ahead = pull node (from 7UL)
                  Expect.equal (error ahead).Error ReplicateError.LeaderBehind "ahead"
                  let! behind = pull node (from 4UL)
                  Expect.equal (error behind).Error ReplicateError.UseSnapshot "behind"
                  Expect.isGreaterThan (refusal behind).BehindBytes 0UL "bytes that it has not got"
                  let! request = requestWithHistory "t" 5 node
                  let! messages = pull node request
                  Expect.equal (List.last messages).ResponseCase ReplicateResponse.ResponseOneofCase.None "at the end"
                  // The hash at revision 4 is not there any more, but what follows it is.
                  let! messages = pull node next
                  Expect.equal (List.last messages).ResponseCase ReplicateResponse.ResponseOneofCase.None "at the changelog's beginning"
                  next.ChainHash <- Bytes.ofLength 16
                  let! messages = pull node next
                  Expect.equal (error messages).Error ReplicateError.Diverged "and another history there"
              })) ]

let private snapshots =
    [ Nodes.test "a snapshot has every key in order and ends with its revision" (fun () ->
          withTable [] (fun node ->
              task {
                  let! records, _ = snapshot node
                  let empty = FollowerCopy()
                  empty.Load records
                  Expect.equal (empty.Revision, empty.Rows) (0UL, []) "an empty table"
                  let draw = Random Seed.current

                  for _ in 1..200 do
                      do! randomWrite draw node

                  let! records, _ = snapshot node
                  let copy = FollowerCopy()
                  copy.Load records
                  let! revision, rows = content node
                  Expect.equal (copy.Revision, copy.Rows) (revision, rows) "the table"
                  let keys = [ for record in records |> List.take (records.Length - 1) -> Convert.ToHexString(record.Kv.Key.Span) ]
                  Expect.equal keys (List.sort keys) "in order"
              }))

      Nodes.test "a large table is sent in chunks, and the view is closed after the last one or a cancellation" (fun () ->
          withTable [] (fun node ->
              task {
                  let draw = Random Seed.current

                  for number in 1..40 do
                      let value = Array.zeroCreate<byte> 100_000
                      draw.NextBytes value
                      let request = PutRequest(Table = t, Key = Bytes.text $"k{number:d2}", Value = ByteString.CopyFrom value)
                      let! _ = node.Clients.Kv.PutAsync request
                      ()

                  let! records, lengths = snapshot node
                  Expect.equal records.Length 81 "each key twice, and the end"
                  Expect.isGreaterThan lengths.Length 2 "several chunks"
                  Expect.all lengths (fun length -> length < 2_000_000) "none is much larger than 1 MiB"
                  let stream = node.Clients.Snapshot.Stream(SnapshotRequest(Table = t))
                  let! _ = stream.ResponseStream.MoveNext CancellationToken.None
                  stream.Dispose()
                  do! node.Snapshots.WaitForIdleAsync CancellationToken.None
              }))

      Nodes.test "a follower before the changelog catches up from a snapshot and continues with the log" (fun () ->
          withTable [ "changelog.max-count", "3" ] (fun node ->
              task {
                  let draw = Random Seed.current

                  for _ in 1..50 do
                      do! randomWrite draw node

                  let copy = FollowerCopy()
                  let! records, _ = snapshot node
                  copy.Load records

                  for _ in 1..3 do
                      do! randomWrite draw node

                  let! messages = pull node (from (copy.Revision + 1UL))
                  applyAll copy messages
                  let! revision, rows = content node
                  Expect.equal (copy.Revision, copy.Rows) (revision, rows) "the table"
              })) ]

let tests = testList "for follower sites" (fencing @ snapshots)
