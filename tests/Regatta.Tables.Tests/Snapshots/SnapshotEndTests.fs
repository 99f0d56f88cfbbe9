/// Tests of interrupted fetches: they leave nothing running, report the reason, and can be continued.
module Regatta.Tables.Tests.SnapshotEndTests

open System
open System.Threading
open System.Threading.Tasks
open Expecto
open Microsoft.Extensions.Logging.Abstractions
open Microsoft.Extensions.Time.Testing
open Regatta.Core
open Regatta.Transport
open Regatta.Tables.Snapshots
open Regatta.Storage.DataDirectory
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.Tables.Tests.NodeGroups
open Regatta.Tables.Tests.SnapshotFixtures

let tests =
    testList
        "a fetch that ends"
        [ taskCase "by cancellation at any call leaves no call running, and the next fetch continues"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use sourceNode = new SourceNode(21)
                  let peer = DirectPeer(sourceNode, 2L)
                  use node = new FetchingNode(directory.Path, TimeProvider.System)
                  let mutable result = None
                  let mutable endCount = 0

                  while result.IsNone do
                      use cancellation = new CancellationTokenSource()
                      let mutable left = 1 + 7 * endCount

                      peer.Delivery <-
                          fun method ->
                              left <- left - 1
                              if left = 0 && method <> PeerMethod.SnapshotClose then cancellation.Cancel()
                              Answered

                      try
                          let! fetched = node.Fetch(peer, 0L, cancellation.Token)
                          result <- Some fetched
                      with :? OperationCanceledException ->
                          endCount <- endCount + 1
                          Expect.equal peer.InFlightCount 0 "no call is under way"

                  Expect.isGreaterThan endCount 3 "it was cancelled"
                  Expect.equal (contentOf result.Value.Paths.CompleteFilesDirectory) (sourceNode.ContentAt 60L) "whole"
              }

          taskCase "because a call is not answered in time names the call"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  let time = FakeTimeProvider()
                  use node = new FetchingNode(directory.Path, time)
                  let requested = TaskCompletionSource()

                  let silent =
                      { new IPeer with
                          member _.NodeId = 3L
                          member _.IsConnected = true
                          member _.Connection = null
                          member _.TimeSinceLastMessage = TimeSpan.Zero

                          member _.CallAsync(_, _, _, token) =
                              task {
                                  requested.SetResult()
                                  do! Task.Delay(Timeout.InfiniteTimeSpan, time, token)
                                  return ReadOnlyMemory<byte>()
                              } }

                  let fetch = node.Fetch silent
                  do! await requested.Task
                  time.Advance(TimeSpan.FromSeconds 59.)
                  Expect.isFalse fetch.IsCompleted "59 s"
                  time.Advance(TimeSpan.FromSeconds 1.)
                  let! cause = exceptionOf fetch
                  Expect.isTrue (cause :? TimeoutException) $"{cause}"
                  Expect.equal cause.Message $"Node 3 did not answer SnapshotOpen of group {group} within 60 s." "which"
              }

          taskCase "because the other node has another incarnation fetches nothing"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use sourceNode = new SourceNode(22)
                  let peer = DirectPeer(sourceNode, 2L)
                  use node = NodeDirectory.Open(directory.Path, NodeRole.Leader, 1L, Nullable history)
                  let other = Incarnation(history, group + 1L)

                  let fetch =
                      SnapshotFetch(
                          SnapshotDownloadPaths.ForCatchUp(node, group),
                          group,
                          other,
                          fetchOptions,
                          TimeProvider.System,
                          NullLogger<SnapshotFetch>.Instance
                      )

                  let! cause = exceptionOf (fetch.RunAsync(peer, SnapshotOpenRequest 0L, CancellationToken.None))
                  Expect.isTrue (cause :? System.IO.InvalidDataException && cause.Message.Contains(string other)) $"{cause}"
                  Expect.equal (peer.Calls PeerMethod.SnapshotRead) 0 "nothing was read"
              }

          taskCase "because the other node does not know the group has that node's message"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use sourceNode = new SourceNode(23)
                  use node = NodeDirectory.Open(directory.Path, NodeRole.Leader, 1L, Nullable history)

                  let fetch =
                      SnapshotFetch(
                          SnapshotDownloadPaths.ForCatchUp(node, 77L),
                          77L,
                          incarnation,
                          fetchOptions,
                          TimeProvider.System,
                          NullLogger<SnapshotFetch>.Instance
                      )

                  let! cause = exceptionOf (fetch.RunAsync(DirectPeer(sourceNode, 2L), SnapshotOpenRequest 0L, CancellationToken.None))
                  Expect.isTrue (cause :? PeerCallException) $"{cause}"
                  Expect.equal cause.Message "Group 77 is not on this node." "its words"
              }

          taskCase "after a refusal has its kind and reason"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use sourceNode = new SourceNode(9)
                  let peer = DirectPeer(sourceNode, 2L)
                  use node = new FetchingNode(directory.Path, TimeProvider.System)

                  let reason (work: Task) =
                      task {
                          match! exceptionOf work with
                          | :? SnapshotUnavailableException as e -> return e.Reason
                          | e -> return failtest $"{e}"
                      }

                  let! behind = reason (node.Fetch(peer, 1000L, CancellationToken.None))
                  Expect.equal behind SnapshotRefusal.Behind "behind"
                  do! sourceNode.ExpireSnapshots()

                  let opening (number: int64) =
                      let request = ReadOnlyMemory(SnapshotOpenRequest(0L).Encode())
                      sourceNode.Source.HandleAsync(5L, number, PeerMethod.SnapshotOpen, request, CancellationToken.None).AsTask()

                  let! _ = Task.WhenAll [| for number in 1L .. 3L -> opening number |]
                  let! busy = reason (node.Fetch peer)
                  Expect.equal busy SnapshotRefusal.Busy "busy"
                  do! sourceNode.ExpireSnapshots()

                  peer.Delivery <-
                      fun method ->
                          (if method = PeerMethod.SnapshotRead then sourceNode.ExpireSnapshots().GetAwaiter().GetResult())
                          Answered

                  let! goneReason = reason (node.Fetch peer)
                  Expect.equal goneReason SnapshotRefusal.Gone "gone"
              } ]
