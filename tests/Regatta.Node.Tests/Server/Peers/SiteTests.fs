/// Calls that concern all nodes of a site: against a node as it is, and with other nodes that are made up.
module Regatta.Node.Tests.SiteTests

open System
open System.Threading
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Server
open Regatta.Server.Peers
open Regatta.Core
open Regatta.Node.Tests.FakeNodes
open Regatta.Protocol.V1
open Regatta.Protocol.V1Ext

let private t = Bytes.text "t"

let private hashOf (node: RunningNode) revision =
    task {
        let! reply = node.Clients.Site.TableHashAsync(TableHashRequest(Table = t, Revision = revision))
        return reply.Header.Revision, Seq.exactlyOne reply.Nodes
    }

let private chainOf (node: RunningNode) =
    task {
        let! status = node.Clients.Cluster.StatusAsync(StatusRequest())
        return status.Tables["t"].ChainHash
    }

let private withTable body = Nodes.using [ "tables.names", "t" ] body

let private alone =
    [ Nodes.test "a node returns the hashes of its content and its history" (fun () ->
          withTable (fun node ->
              task {
                  let! _ = node.Put("t", "a", "1")
                  let! revision, answer = hashOf node 0UL
                  let! chain = chainOf node
                  use view = (node.Served.Get t).Group.Reader.OpenView()
                  let expected = TableHash.Of(view, CancellationToken.None).ToString()
                  Expect.equal (revision, answer.NodeId, answer.Revision, answer.Error) (1UL, 1UL, 1UL, "") "of the newest revision"

                  Expect.equal
                      (Convert.ToHexStringLower(answer.Hash.Span))
                      expected
                      "hash of the content, in the order in which it is printed"

                  Expect.equal answer.ChainHash chain "hash of the history, as in the status"
              }))

      Nodes.test "nodes with equal content have equal hashes, which change with the content" (fun () ->
          withTable (fun first ->
              withTable (fun second ->
                  task {
                      for node in [ first; second ] do
                          let! _ = node.Put("t", "a", "1")
                          ()

                      let! _, firstHash = hashOf first 0UL
                      let! _, two = hashOf second 0UL
                      Expect.equal firstHash.Hash two.Hash "the same content"
                      Expect.notEqual firstHash.ChainHash two.ChainHash "another incarnation is another history"
                      let! _ = second.Put("t", "a", "1")
                      let! _, changed = hashOf second 0UL
                      Expect.notEqual changed.Hash two.Hash "the same value, written once more"
                  })))

      Nodes.test "a request for a future revision waits for it" (fun () ->
          withTable (fun node ->
              task {
                  let atRevision = hashOf node 2UL
                  let! _ = node.Put("t", "a", "1")
                  let! _ = node.Put("t", "b", "2")
                  let! revision, answer = atRevision
                  let! _, now = hashOf node 0UL
                  Expect.equal revision 2UL "the revision"
                  Expect.equal answer now "nothing was written since"
              }))

      Nodes.test "for a past revision the chain hash is returned" (fun () ->
          withTable (fun node ->
              task {
                  let! _ = node.Put("t", "a", "1")
                  let! then' = chainOf node
                  let! _ = node.Put("t", "b", "2")
                  let! revision, answer = hashOf node 1UL
                  Expect.equal (revision, answer.Revision, answer.Error) (1UL, 1UL, "") "answered"
                  Expect.isTrue answer.Hash.IsEmpty "the content is gone"
                  Expect.equal answer.ChainHash then' "the history"
              }))

      Nodes.test "an empty table has a hash, too" (fun () ->
          withTable (fun node ->
              task {
                  let! revision, answer = hashOf node 0UL
                  Expect.equal (revision, answer.Error, answer.Hash.Length) (0UL, "", 16) "of revision 0"
              }))

      Nodes.test "hashing stops when its client disconnects" (fun () ->
          withTable (fun node ->
              task {
                  let! _ = node.Put("t", "a", "1")
                  node.Host.Set("t", Endless)
                  use cancellation = new CancellationTokenSource()
                  let call = node.Clients.Site.TableHashAsync(TableHashRequest(Table = t), cancellationToken = cancellation.Token)
                  do! cancellation.CancelAsync()
                  let! status = Status.ofCall call.ResponseAsync
                  Expect.equal status.StatusCode StatusCode.Cancelled "what the client sees"
                  node.Host.Set("t", Works)
                  // The next one gets its turn.
                  let! _, answer = hashOf node 0UL
                  Expect.equal answer.Error "" "answered"
              })) ]

let private several =
    [ Nodes.test "the answers of all nodes are returned in order, errors included" (fun () ->
          withTable (fun node ->
              task {
                  let hash (id: int64) (revision: int64) _ =
                      match id with
                      | 1L -> ReplicaHashes(1L, revision, content 7L, chain 8L, null)
                      | 2L -> ReplicaHashes(2L, revision, Nullable(), chain 8L, null)
                      | id -> ReplicaHashes.Failed(id, revision, ServerError(ErrorKind.Unavailable, "node 3 is not reachable"))
                      |> Task.FromResult

                  let! reply = (service hash noMove node).TableHash(TableHashRequest(Table = t, Revision = 5UL), direct ())
                  let number (bytes: Google.Protobuf.ByteString) = if bytes.IsEmpty then -1 else int bytes[15]
                  Expect.equal reply.Header.Revision 5UL "the revision"

                  Expect.equal
                      [ for node in reply.Nodes -> node.NodeId, node.Revision, number node.Hash, number node.ChainHash, node.Error ]
                      [ 1UL, 5UL, 7, 8, ""; 2UL, 5UL, -1, 8, ""; 3UL, 5UL, -1, -1, "node 3 is not reachable" ]
                      "the nodes"
              }))

      Nodes.test "all nodes hash the revision after a read barrier" (fun () ->
          withTable (fun node ->
              task {
                  let! _ = node.Put("t", "a", "1")
                  let hash id revision _ = Task.FromResult(ReplicaHashes(id, revision, content revision, chain 1L, null))
                  let! reply = (service hash noMove node).TableHash(TableHashRequest(Table = t), direct ())
                  Expect.equal [ for node in reply.Nodes -> node.Revision ] [ 1UL; 1UL; 1UL ] "the revision"
              }))

      Nodes.test "if no node answers, the call fails with the first node's error" (fun () ->
          withTable (fun node ->
              task {
                  let hash id revision _ =
                      Task.FromResult(ReplicaHashes.Failed(id, revision, ServerError.FailedPrecondition $"node {id} has nothing"))

                  let! status =
                      Status.ofCall ((service hash noMove node).TableHash(TableHashRequest(Table = t, Revision = 1UL), direct ()))

                  Expect.equal (status.StatusCode, status.Detail) (StatusCode.FailedPrecondition, "node 1 has nothing") "the first one's"
              }))

      Nodes.test "leadership moves to the requested node, or the error has the reason" (fun () ->
          withTable (fun node ->
              task {
                  let move id _ : Task<ServerError | null> =
                      Task.FromResult(if id = 2L then null else ServerError(ErrorKind.Unavailable, $"node {id} is too far behind"))

                  let service = service noHash move node
                  let! moved = service.MoveLeader(MoveLeaderRequest(Table = t, NodeId = 2UL), direct ())
                  Expect.equal moved.Leader 2UL "the new leader"
                  let! status = Status.ofCall (service.MoveLeader(MoveLeaderRequest(Table = t, NodeId = 3UL), direct ()))
                  Expect.equal (status.StatusCode, status.Detail) (StatusCode.Unavailable, "node 3 is too far behind") "why not"
                  let! status = Status.ofCall (service.MoveLeader(MoveLeaderRequest(Table = t, NodeId = UInt64.MaxValue), direct ()))
                  Expect.stringEnds status.Detail "is not a node of this site; its nodes are 1, 2, 3" "the nodes that there are"
              }))

      Nodes.test "a leadership transfer that exceeds the deadline has an unknown outcome" (fun () ->
          withTable (fun node ->
              task {
                  let move _ token : Task<ServerError | null> =
                      task {
                          do! untilCancelled token
                          return null
                      }

                  let call = directUntil (DateTime.UtcNow.AddMilliseconds 100.0)
                  let! status = Status.ofCall ((service noHash move node).MoveLeader(MoveLeaderRequest(Table = t, NodeId = 2UL), call))

                  Expect.equal
                      (status.StatusCode, status.Detail)
                      (StatusCode.DeadlineExceeded,
                       "the deadline passed: node 2 may still become the leader; check with `regatta table list --raft`")
                      "the fate"
              })) ]

let tests = testList "the nodes of a site" (alone @ several)
