/// Tests of hashing a table at the same revision on all nodes.
module Regatta.Node.Tests.TableHashTests

open System
open System.Collections.Concurrent
open System.Collections.Immutable
open System.IO
open System.Threading
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Server
open Regatta.Server.Options
open Regatta.Server.Peers
open Regatta.Node.Options
open Regatta.Node.Tests.FakeNodes
open Regatta.Protocol.V1Ext
open Regatta.Tables

let private t = Bytes.text "t"
let private withTable body = Nodes.using [ "tables.names", "t" ] body

let private pastRevisionError id revision =
    ReplicaHashes.Failed(id, revision, ServerError(ErrorKind.OutOfRange, $"node {id} has passed it"))

/// Answers only after the request was cancelled.
let private stopped id revision token =
    task {
        try
            do! untilCancelled token
        with :? OperationCanceledException ->
            ()

        return ReplicaHashes.Failed(id, revision, ServerError(ErrorKind.Unavailable, "stopped"))
    }

let private together =
    [ Nodes.test "if a node has passed the revision, the others are cancelled, and all are asked for a later one" (fun () ->
          withTable (fun node ->
              task {
                  let! _ = node.Put("t", "a", "1")
                  let requests = ConcurrentQueue<int64 * int64>()

                  let hash id revision token =
                      task {
                          requests.Enqueue(id, revision)

                          match id, revision with
                          | 3L, 1L ->
                              // What the second try's margin is made of.
                              for _ in 1..5 do
                                  let! _ = node.Put("t", "a", "1")
                                  ()

                              return pastRevisionError id revision
                          | _, 1L -> return! stopped id revision token
                          | _ ->
                              try
                                  do! (node.Served.Get t).Group.WaitForRevisionAsync(revision, token)
                                  return ReplicaHashes(id, revision, content revision, chain 1L, null)
                              with :? OperationCanceledException ->
                                  // The puts below were slow; there is another try.
                                  return ReplicaHashes.Failed(id, revision, ServerError(ErrorKind.Unavailable, "it has not come"))
                      }

                  let calling = (hashing hash noHash node).TableHash(TableHashRequest(Table = t), direct ())

                  // A put that comes before would be the newest.
                  while requests.IsEmpty && not calling.IsCompleted do
                      do! Task.Yield()

                  while not calling.IsCompleted do
                      let! _ = node.Put("t", "a", "1")
                      ()

                  let! reply = calling
                  let revisions = [ for node in reply.Nodes -> node.Revision, node.Hash.Length ] |> List.distinct
                  Expect.equal revisions [ reply.Header.Revision, 16 ] "one for all"
                  let tried = requests |> Seq.map snd |> Seq.distinct |> List.ofSeq
                  Expect.equal tried[0] 1L "at first the newest"
                  Expect.isGreaterThanOrEqual tried[1] (6L + 2L * 5L) "then twice what had come meanwhile"
              }))

      Nodes.test "if writes stop before the chosen revision, the newest one is hashed" (fun () ->
          withTable (fun node ->
              task {
                  let! _ = node.Put("t", "a", "1")
                  let requests = ConcurrentQueue<int64>()

                  let hash id revision token =
                      task {
                          if id = 1L then requests.Enqueue revision

                          match requests.Count, id with
                          | 1, 2L -> return pastRevisionError id revision
                          | 2, _ -> return! stopped id revision token
                          | _ -> return ReplicaHashes(id, revision, content revision, chain 1L, null)
                      }

                  let! reply = (hashing hash noHash node).TableHash(TableHashRequest(Table = t), direct ())
                  Expect.equal (List.ofSeq requests) [ 1L; 3L; 1L ] "what was tried"
                  Expect.equal [ for node in reply.Nodes -> node.Revision ] [ 1UL; 1UL; 1UL ] "what was compared"
              }))

      Nodes.test "a long call gives up on a node that lacks the revision, and waits for those that are hashing" (fun () ->
          Nodes.using [ "tables.names", "t"; "api.default-deadline", "100ms" ] (fun node ->
              task {
                  let gaveUp = TaskCompletionSource()
                  let hashes id revision = ReplicaHashes(id, revision, content revision, chain 1L, null)
                  let history id revision token = if id = 3L then stopped id revision token else Task.FromResult(hashes id revision)

                  let hash id revision (token: CancellationToken) =
                      task {
                          if id = 3L then token.Register(fun () -> gaveUp.SetResult()) |> ignore
                          do! gaveUp.Task
                          if token.IsCancellationRequested then return! stopped id revision token else return hashes id revision
                      }

                  let call = directUntil (DateTime.UtcNow.AddDays 7.0)
                  let! reply = (hashing hash history node).TableHash(TableHashRequest(Table = t, Revision = 5UL), call)
                  Expect.equal [ for node in reply.Nodes -> node.Error ] [ ""; ""; "stopped" ] "the errors"
              }))

      Nodes.test "if a node has passed the requested revision, all return only the chain hash" (fun () ->
          withTable (fun node ->
              task {
                  let hash id revision token =
                      if id = 2L then Task.FromResult(pastRevisionError id revision) else stopped id revision token

                  let history id revision _ = Task.FromResult(ReplicaHashes(id, revision, Nullable(), chain 8L, null))
                  let! reply = (hashing hash history node).TableHash(TableHashRequest(Table = t, Revision = 5UL), direct ())

                  Expect.equal
                      [ for node in reply.Nodes -> node.Revision, node.Hash.Length, node.ChainHash.Length ]
                      (List.replicate 3 (5UL, 0, 16))
                      "of that revision"
              })) ]

/// Node 2's way to node 1, by a call within this process; keeps what node 1 works on.
type private Link(answer: ReadOnlyMemory<byte> -> CancellationToken -> Task<ReadOnlyMemory<byte>>) =
    let work = ConcurrentQueue<Task>()
    member _.Work = work.ToArray()

    interface ISitePeerRpc with
        member _.Nodes = ImmutableArray.Create(1L, 2L)
        member _.UnreachableNodeDescriptions = ImmutableArray.Empty
        member _.GetAddress _ = ""
        member _.SetHandler _ = ()

        member _.CallAsync(_, request, token) =
            let response = answer request CancellationToken.None
            work.Enqueue response
            response.WaitAsync token

/// What nodes 1 and 2 ask each other of a table that both find on the running node.
let private between (node: RunningNode) =
    let first = node.CreateService<PeerRequestDispatcher>()
    let link = Link(fun request token -> first.HandleAsync(request, token))
    let options = ServerOptions(RaftNodeId = 2L)

    NodeAdminClient(PeerRpcClient(link, options, TimeProvider.System), link, options, NodeAddresses(options, link), TableHashing options)
    :> INodeAdminClient,
    link

let private asking =
    [ Nodes.test "a node returns the same hashes to other nodes" (fun () ->
          withTable (fun node ->
              task {
                  let! _ = node.Put("t", "a", "1")
                  let! _ = node.Put("t", "a", "2")
                  let table = node.Served.Get t
                  let second, _ = between node
                  let! local = second.HashAsync(2L, table, 2L, CancellationToken.None)
                  let! remote = second.HashAsync(1L, table, 2L, CancellationToken.None)

                  Expect.equal
                      (remote.NodeId, remote.Revision, remote.ContentHash, remote.Chain, remote.Failure)
                      (1L, 2L, local.ContentHash, local.Chain, null)
                      "content and history"

                  Expect.isTrue local.ContentHash.HasValue "with the content"
                  let! pastRevisionError = second.HashAsync(1L, table, 1L, CancellationToken.None)
                  Expect.isTrue pastRevisionError.IsPastRevision "a moment that has passed"
                  let! history = second.GetChainHashAsync(1L, table, 1L, CancellationToken.None)
                  Expect.equal (history.Revision, history.ContentHash.HasValue, history.Failure) (1L, false, null) "the history is there"
                  let! localChain = second.GetChainHashAsync(2L, table, 1L, CancellationToken.None)
                  Expect.equal history.Chain localChain.Chain "and the same"
              }))

      Nodes.test "a cancelled request is cancelled at the other node, too" (fun () ->
          withTable (fun node ->
              task {
                  let! _ = node.Put("t", "a", "1")
                  let second, link = between node

                  for behaviour, revision in [ Works, 99L; Endless, 1L ] do
                      node.Host.Set("t", behaviour)
                      use source = new CancellationTokenSource()
                      let workIndex = link.Work.Length
                      let pending = second.HashAsync(1L, node.Served.Get t, revision, source.Token)
                      Expect.isFalse link.Work[workIndex].IsCompleted $"{behaviour}: it is worked on"
                      source.Cancel()
                      let! answer = pending
                      Expect.stringContains (string answer.Failure) "node 1 did not answer" "what the caller is told"
                      do! link.Work[workIndex].WaitAsync(TimeSpan.FromSeconds 60.0)
              })) ]

let tests = testList "hashes of a table" (together @ asking)
