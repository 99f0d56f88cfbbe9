module Regatta.Transport.Tests.PeerSendingTests

open System
open System.Buffers
open System.Collections.Concurrent
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.Transport
open Regatta.Testing.TaskFixtures
open Regatta.Transport.Tests.PeerFixtures

let private frameBytes = 64 <<< 10

/// An outbox whose frames a test takes one by one, as the connection's writer does.
type private OutboxFixture(setting: SiteConfig) =
    let site = new Site(setting)
    let outbox = Outbox(2L, site.Options 1L)
    member _.Outbox = outbox

    member _.Call(group, size: int, token: CancellationToken) =
        outbox.CallAsync(group, PeerMethod.Append, ReadOnlyMemory(Array.zeroCreate size), token)

    member sending.Call(group, size) = sending.Call(group, size, CancellationToken.None)

    /// The next frame and its body, if one is ready.
    member _.Next() =
        let output = ArrayBufferWriter<byte>()
        let mutable bytes = 0

        if outbox.TryWrite(output, &bytes) then
            let mutable buffer = ReadOnlySequence<byte>(output.WrittenMemory)
            let mutable frame = Frame()
            let mutable body = ReadOnlySequence<byte>()
            Expect.isTrue (Frame.TryRead(&buffer, frameBytes, &frame, &body)) "a whole frame"
            Expect.equal (bytes, buffer.Length) (output.WrittenCount, 0L) "and nothing else"
            Some frame
        else
            None

    /// All frames that are ready.
    member sending.Drain() = List.unfold (fun () -> sending.Next() |> Option.map (fun frame -> frame, ())) ()

    member _.Reply(frame: Frame) =
        Expect.isTrue (outbox.IsAwaitingReply(frame.Group, frame.CallId)) "somebody waits for it"
        outbox.Complete(frame.CallId, FrameKind.Reply, [||])

let private groups (frames: Frame list) = frames |> List.map _.Group

let private limited = { defaultConfig [ 1L; 2L ] with GroupBytes = 10_000 }

let tests =
    testList
        "Peer network, sending"
        [ taskCase "a group's large messages delay another group's small one by one frame"
          <| fun () ->
              task {
                  let sending = OutboxFixture(defaultConfig [ 1L; 2L ])
                  let large = [ for _ in 1..4 -> sending.Call(1L, 16 * frameBytes) ]

                  for _ in 1..10 do
                      Expect.equal (sending.Next() |> Option.map _.Group) (Some 1L) "nothing else is there"

                  let small = sending.Call(2L, 100)
                  let after = sending.Drain()
                  Expect.isLessThanOrEqual (after |> List.findIndex (fun frame -> frame.Group = 2L)) 1 "frames before the small one"
                  Expect.equal (after.Length + 10) (4 * 16 + 1) "all frames"
                  Expect.isTrue (large |> List.forall (fun call -> not call.IsCompleted)) "no reply has come"
                  Expect.isFalse small.IsCompleted "nor here"
              }

          taskCase "busy groups alternate frame by frame, each in its own order"
          <| fun () ->
              task {
                  let sending = OutboxFixture(defaultConfig [ 1L; 2L ])

                  for group in 1L .. 3L do
                      sending.Call(group, 3 * frameBytes) |> ignore
                      sending.Call(group, 10) |> ignore

                  let frames = sending.Drain()
                  Expect.equal (groups frames) (List.concat (List.replicate 4 [ 1L; 2L; 3L ])) "in turn"

                  for group in 1L .. 3L do
                      let groupFrames = frames |> List.filter (fun frame -> frame.Group = group)
                      Expect.equal (groupFrames |> List.map _.HasMore) [ true; true; false; false ] "whole messages, one after the other"
                      Expect.equal (groupFrames |> List.map _.Length) [ frameBytes; frameBytes; frameBytes; 10 ] "all of each"
              }

          testCase "a one-way message does not wait for the calls to the node" (fun () ->
              let sending = OutboxFixture(defaultConfig [ 1L; 2L ])
              sending.Call(0L, 16 * frameBytes) |> ignore
              sending.Outbox.Post(PeerMethod.Frame, ReadOnlyMemory [| 1uy |])
              Expect.equal (sending.Drain() |> List.findIndex (fun frame -> frame.Kind = FrameKind.Message)) 1 "frames before it")

          taskCase "replies alternate with requests"
          <| fun () ->
              task {
                  let sending = OutboxFixture(defaultConfig [ 1L; 2L ])
                  sending.Outbox.Reply(FrameKind.Reply, 1L, 77u, PeerMethod.SnapshotRead, ReadOnlyMemory(Array.zeroCreate (5 * frameBytes)))
                  sending.Call(2L, 10) |> ignore
                  Expect.equal (groups (sending.Drain())) [ 1L; 2L; 1L; 1L; 1L; 1L ] "one frame, then the other group"
              }

          taskCase "a group with too many bytes in flight waits, in order, while others continue"
          <| fun () ->
              task {
                  let sending = OutboxFixture limited
                  let calls = [ for size in 4001..4004 -> sending.Call(1L, size) ]
                  let first = sending.Drain()
                  Expect.equal (first |> List.map _.Length) [ 4001; 4002 ] "as much as the limit allows"
                  Expect.equal (sending.Outbox.GetThrottledCallCount 1L) 2 "the others wait"
                  // It would fit, but is not its turn.
                  let small = sending.Call(1L, 1)
                  let other = sending.Call(2L, 9000)
                  Expect.equal (groups (sending.Drain())) [ 2L ] "another group does not wait"
                  sending.Reply first[0]
                  Expect.equal (sending.Drain() |> List.map _.Length) [ 4003 ] "who waited first goes first"
                  sending.Reply first[1]
                  Expect.equal (sending.Drain() |> List.map _.Length) [ 4004; 1 ] "then the rest"
                  let! _ = awaitResult calls[0]
                  let! _ = awaitResult calls[1]
                  Expect.isFalse (small.IsCompleted || other.IsCompleted) "no reply to these"
              }

          taskCase "a request above its group's limit is sent alone"
          <| fun () ->
              task {
                  let sending = OutboxFixture limited
                  let small = sending.Call(1L, 10)
                  let huge = sending.Call(1L, 50_000)
                  let last = sending.Call(1L, 20)
                  let first = sending.Drain()
                  Expect.equal (first |> List.map _.Length) [ 10 ] "not beside another"
                  sending.Reply first[0]
                  let second = sending.Drain()
                  Expect.equal (second |> List.map _.Length) [ 50_000 ] "alone"
                  sending.Reply second[0]
                  Expect.equal (sending.Drain() |> List.map _.Length) [ 20 ] "then the next"
                  let! _ = awaitResult small
                  let! _ = awaitResult huge
                  Expect.isFalse last.IsCompleted "still under way"
              }

          taskCase "empty requests count too"
          <| fun () ->
              task {
                  let sending = OutboxFixture limited

                  for _ in 1..100 do
                      sending.Call(1L, 0) |> ignore

                  Expect.isLessThan (sending.Drain().Length) 20 "each takes memory at the other side"
              }

          taskCase "a call that is cancelled while it waits is never sent, and does not delay later ones"
          <| fun () ->
              task {
                  let sending = OutboxFixture limited
                  use source = new CancellationTokenSource()
                  sending.Call(1L, 5000) |> ignore
                  let huge = sending.Call(1L, 50_000, source.Token)
                  sending.Call(1L, 6) |> ignore
                  Expect.equal (sending.Drain() |> List.map _.Length) [ 5000 ] "the second waits, and the third behind it"
                  source.Cancel()
                  let! cause = failure huge
                  Expect.isTrue (cause :? OperationCanceledException) "cancelled"
                  Expect.equal (sending.Drain() |> List.map _.Length) [ 6 ] "the way is free"
                  Expect.equal sending.Outbox.PendingCallCount 2 "nothing is left of it"
              }

          taskCase "a call that is cancelled while it is sent is aborted, and one that was sent counts until its reply arrives"
          <| fun () ->
              task {
                  let sending = OutboxFixture { limited with GroupBytes = 3 * frameBytes }
                  use source = new CancellationTokenSource()
                  let begun = sending.Call(1L, 2 * frameBytes, source.Token)
                  let behind = sending.Call(1L, 2 * frameBytes, source.Token)
                  let last = sending.Call(1L, 2 * frameBytes)
                  let first = sending.Next()
                  Expect.equal (first |> Option.map _.HasMore) (Some true) "one frame of two"
                  source.Cancel()
                  let! _ = failure begun
                  let! _ = failure behind
                  let rest = sending.Drain()

                  Expect.equal
                      (rest |> List.map _.Kind)
                      [ FrameKind.Abandoned; FrameKind.Request; FrameKind.Request ]
                      "given up, then the last"

                  Expect.equal (rest[0].CallId, rest[0].Length) (first.Value.CallId, 0) "what had begun"
                  Expect.isFalse last.IsCompleted "no reply yet"
                  use late = new CancellationTokenSource()
                  let sent = sending.Call(2L, 3 * frameBytes, late.Token)
                  let frames = sending.Drain()
                  late.Cancel()
                  let! _ = failure sent
                  sending.Call(2L, 100) |> ignore
                  Expect.isEmpty (sending.Drain()) "the other side still works on the one before"
                  sending.Reply frames[0]
                  Expect.equal (sending.Drain() |> List.map _.Length) [ 100 ] "its late reply makes room"
              }

          taskCase "when the connection closes, sent and unsent calls are distinguished, and no buffer is read any more"
          <| fun () ->
              task {
                  let sending = OutboxFixture { limited with GroupBytes = 10 * frameBytes }
                  let fullySent = sending.Call(1L, 10)
                  let partly = sending.Call(2L, 2 * frameBytes)
                  let never = sending.Call(3L, 10)
                  Expect.equal ([ sending.Next(); sending.Next() ] |> List.choose id |> groups) [ 1L; 2L ] "one frame each"
                  sending.Outbox.Close "the test says so"
                  Expect.isNone (sending.Next()) "nothing is written any more"
                  let! outcomes = Task.WhenAll [ isSent fullySent; isSent partly; isSent never; isSent (sending.Call(4L, 1)) ]
                  Expect.equal outcomes [| true; false; false; false |] "only a whole request can be acted on"
              }

          taskCase "over TCP, too, a small call does not wait for another group's large ones"
          <| fun () ->
              task {
                  use site = new Site({ defaultConfig [ 1L; 2L ] with GroupBytes = 256 <<< 20 })
                  let! node2 = site.Start(2L, echo)
                  use rawPeer = new RawPeer(node2.LocalEndPoint)
                  do! rawPeer.Handshake(1L, 2L)
                  do! connected node2 1L
                  // 2,048 frames; the buffers between the two nodes hold some hundred while the receiver does not read.
                  let _large = [ for _ in 1..32 -> call node2 1L 1L (Array.zeroCreate (64 * frameBytes)) ]
                  let small = call node2 1L 2L [| 1uy |]
                  let mutable before = 0
                  let mutable found: uint32 option = None

                  while found.IsNone do
                      match! rawPeer.Receive() with
                      | _, 2L, id, _ -> found <- Some id
                      | _ -> before <- before + 1

                  Expect.isLessThan before 1024 "frames of the other group before it"
                  do! rawPeer.Send(frame FrameKind.Reply 2L found.Value [| 2uy |])
                  let! reply = awaitResult small
                  Expect.equal reply [| 2uy |] "answered in the midst of the large ones"
              }

          taskCase "a group whose handler never answers blocks only itself"
          <| fun () ->
              task {
                  use site = new Site({ defaultConfig [ 1L; 2L ] with GroupBytes = 100_000 })
                  let served = ConcurrentBag<int64>()
                  let full = new CountdownEvent 2

                  let stuck =
                      handler (fun group _ request token ->
                          task {
                              served.Add group

                              if group = 1L then
                                  full.Signal() |> ignore
                                  do! Task.Delay(Timeout.InfiniteTimeSpan, TimeProvider.System, token)

                              return request
                          })

                  let! node1, _ = connectedPair site echo stuck
                  let blocked = [ for _ in 1..10 -> call node1 2L 1L (Array.zeroCreate 40_000) ]
                  Expect.isTrue (full.Wait testTimeout) "two fit"

                  for _ in 1..100 do
                      let! _ = awaitResult (call node1 2L 2L (Array.zeroCreate 40_000))
                      ()

                  Expect.equal (served |> Seq.filter ((=) 1L) |> Seq.length) 2 "no more than fit"
                  Expect.isTrue (blocked |> List.forall (fun call -> not call.IsCompleted)) "none has an answer"
              } ]
