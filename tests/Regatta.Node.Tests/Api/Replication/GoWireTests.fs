/// The quick tests of what Go Regatta needs on the wire, as a leader, as a follower, and for its commands backup and restore.
module Regatta.Node.Tests.GoWireTests

open System
open System.Threading.Tasks
open Expecto
open Google.Protobuf
open Grpc.Core
open Grpc.Net.Client
open Regatta.Node.Tests.Followers
open Regatta.Node.Tests.GoSites
open Regatta.Node.Tests.WireFollower
open Regatta.Protocol.Maintenance
open Regatta.Protocol.Mvcc
open Regatta.Protocol.Replication
open Regatta.Protocol.V1
open Regatta.Testing

let private asLeader =
    [ Nodes.test "our imitation of its leader behaves like the real program" (fun () ->
          task {
              use! leader = GoLeader.Start()
              use handler = new Net.Http.SocketsHttpHandler(UseProxy = false)
              use channel = GrpcChannel.ForAddress($"http://127.0.0.1:{leader.Port}", GrpcChannelOptions(HttpHandler = handler))
              let atOnce (action: string -> unit) name : Task = Task.FromResult(action name)

              do!
                  GoWire.check
                      { Port = channel.CreateCallInvoker()
                        Create = atOnce (leader.State.Add >> ignore)
                        Delete = atOnce leader.State.Remove
                        Compact = atOnce (fun name -> (leader.State.Find(Bytes.text name)).FirstIndex <- 2UL) }
          })

      Nodes.test "our follower is not ready while it gets nothing, then follows through snapshots and recreated tables" (fun () ->
          withLeader (fun leader relay followerDir ->
              task {
                  let table = leader.State.Add "t"
                  let draw = Random Seed.current
                  let write (table: GoTable) count = [ 1..count ] |> List.iter (fun _ -> table.Append(randomCommand draw) |> ignore)
                  write table 50
                  table.FirstIndex <- 40UL
                  leader.State.IsLagging <- true
                  use! follower = start followerDir.Path relay.Address fastPolling
                  let! _ = until (fun () -> task { return if countLogs follower "interrupted (LeaderBehind)" > 0 then Some() else None })
                  let! code, reason = follower.Rest "/readyz"
                  Expect.equal code 503 reason
                  leader.State.IsLagging <- false
                  do! ready follower
                  let! arrived = GoSites.content follower "t"
                  Expect.equal arrived (table.Applied, table.Rows) "when it is ready"
                  write table 50
                  do! expectEqual table follower
                  table.FirstIndex <- table.Applied + 51UL
                  write table 50
                  do! expectEqual table follower

                  for count in [ 5; 300 ] do
                      let again = leader.State.Add "t"
                      write again count
                      do! untilEqual follower "t" again

                  Expect.isEmpty
                      (IO.Directory.GetFileSystemEntries(IO.Path.Combine(followerDir.Path, "scratch"), "stream*"))
                      "temporary files"
              })) ]

let private fill (node: RunningNode) =
    task {
        for number in 1..30 do
            let! _ = node.Put("t", $"k{number}", String('v', 10 * number))
            ()
    }

let private asFollower =
    [ Nodes.test "its follower gets every key of our snapshot, although it drops the record that fills a batch" (fun () ->
          withTable [] (fun node ->
              task {
                  do! fill node
                  let! records, _ = snapshot node
                  let! _, rows = WireFollower.content node

                  for batchBytes in 400..37..4000 do
                      let copy = FollowerCopy()
                      copy.Load(records, batchBytes)
                      Expect.equal copy.Rows rows $"with batches of {batchBytes} bytes"
              }))

      Nodes.test "its follower is told to use a snapshot for a table that was created again" (fun () ->
          withTable [] (fun node ->
              task {
                  let! old = node.Put("t", "k", "old")
                  let! _ = node.Clients.Tables.DeleteAsync(DeleteTableRequest(Name = "t"))
                  let! _ = node.Create "t"
                  do! fill node
                  let! messages = pull node (from (old + 1UL))
                  Expect.equal (error messages).Error ReplicateError.UseSnapshot "not the changes of the new table"
              })) ]

let private backup (node: RunningNode) =
    GoWire.readAll (Maintenance.MaintenanceClient(node.Clients.Invoker).Backup(BackupRequest(Table = t)))

let private restore (node: RunningNode) (chunks: SnapshotChunk list) =
    task {
        use call = Maintenance.MaintenanceClient(node.Clients.Invoker).Restore()
        do! call.RequestStream.WriteAsync(RestoreMessage(Info = RestoreInfo(Table = t)))

        for chunk in chunks do
            do! call.RequestStream.WriteAsync(RestoreMessage(Chunk = chunk))

        do! call.RequestStream.CompleteAsync()
        let! _ = call.ResponseAsync
        ()
    }

let private maintenance =
    [ Nodes.test "a restore of its format replaces the table after a history break, and a damaged backup changes nothing" (fun () ->
          withTable [] (fun node ->
              task {
                  do! fill node
                  let! chunks = backup node
                  Expect.all (GoWire.records chunks) (fun record -> record.Type = Command.Types.CommandType.Put) "no end record"
                  let! _, saved = WireFollower.content node
                  let! later = node.Put("t", "later", "v")
                  let! before = WireFollower.content node
                  let data = chunks.Head.Data.ToByteArray()
                  let flipped = data |> Array.mapi (fun at value -> if at = data.Length / 2 then ~~~value else value)
                  let foreign = (GoWire.encode [ Command(Type = Command.Types.CommandType.Txn) ]).Head.Data.ToByteArray()

                  for damaged in [ flipped; data[.. data.Length - 2]; foreign; "not a backup"B ] do
                      let! status = Status.ofCall (restore node [ SnapshotChunk(Data = ByteString.CopyFrom damaged) ])
                      Expect.equal status.StatusCode StatusCode.InvalidArgument status.Detail

                  let! after = WireFollower.content node
                  Expect.equal after before "after the refused restores"
                  do! restore node chunks
                  let! revision, rows = WireFollower.content node
                  Expect.equal rows saved "the content of the backup"
                  let! first = node.Clients.Kv.RangeAsync(RangeRequest(Table = t, Key = Bytes.text "k1"))
                  Expect.isGreaterThan (min revision (uint64 first.Kvs[0].ModRevision)) (later + 1_000_000_000UL) "new revisions"
                  let! messages = pull node (from (later + 1UL))
                  Expect.equal (error messages).Error ReplicateError.UseSnapshot "for a follower of the replaced table"
                  do! restore node []
                  let! _, emptied = WireFollower.content node
                  Expect.isEmpty emptied "the backup of an empty table"
              }))

      Nodes.test "its backup and restore need tables.token, if there is one" (fun () ->
          withTable [ "tables.token", "secret" ] (fun node ->
              task {
                  let! copied = Status.ofCall (backup node)
                  let! restored = Status.ofCall (restore node [])
                  Expect.equal [ copied.StatusCode; restored.StatusCode ] (List.replicate 2 StatusCode.Unauthenticated) "without it"
              })) ]

let tests = testList "Go Regatta on the wire:" (asLeader @ asFollower @ maintenance)
