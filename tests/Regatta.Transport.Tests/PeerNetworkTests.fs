module Regatta.Transport.Tests.PeerNetworkTests

open System
open System.Collections.Concurrent
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.Transport
open Regatta.Testing.TaskFixtures
open Regatta.Transport.Tests.PeerFixtures

/// A handler that blocks every request until it is released or its connection ends, and records their order.
type private BlockingHandler() =
    let started = new BlockingCollection<int>()
    let released = TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously)
    let cancelled = TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously)
    member _.Release() = released.SetResult()
    /// Completes when a handler was cancelled.
    member _.Cancelled = cancelled.Task

    member _.Handler =
        handler (fun _ _ request token ->
            task {
                started.Add(BitConverter.ToInt32 request)

                try
                    do! released.Task.WaitAsync token
                with :? OperationCanceledException ->
                    cancelled.TrySetResult() |> ignore

                return request
            })

    member _.Next() =
        let mutable number = 0
        if started.TryTake(&number, testTimeout) then number else failtest "no request came"

let private number (value: int) = BitConverter.GetBytes value

let tests =
    testList
        "Peer network"
        [ taskCase "calls are possible in both directions over one connection"
          <| fun () ->
              task {
                  use site = new Site([ 1L; 2L; 3L ])

                  let reply (node: byte) =
                      handler (fun group method request _ -> Task.FromResult(Array.append [| node; byte group; byte method |] request))

                  let! node3 = site.Start(3L, reply 3uy)
                  let! node2 = site.Start(2L, reply 2uy)
                  let! node1 = site.Start(1L, reply 1uy)

                  for caller, target in [ node1, 2L; node1, 3L; node2, 1L; node2, 3L; node3, 1L; node3, 2L ] do
                      do! connected caller target
                      let! answer = caller[target].CallAsync(7L, PeerMethod.Propose, ReadOnlyMemory [| 42uy |], CancellationToken.None)
                      Expect.equal (answer.ToArray()) [| byte target; 7uy; byte PeerMethod.Propose; 42uy |] "the other node's answer"
              }

          taskCase "messages without a reply arrive in order, whatever their size, and are dropped without a connection"
          <| fun () ->
              task {
                  use site = new Site([ 1L; 2L ])
                  use received = new BlockingCollection<byte array>()

                  let receiver =
                      { new IPeerHandler with
                          member _.HandleAsync(_, _, _, request, _) = ValueTask<ReadOnlyMemory<byte>> request

                          member _.Receive(from, method, message) =
                              Expect.equal (from, method) (1L, PeerMethod.Frame) "from node 1"
                              received.Add(message.ToArray()) }

                  let! node1, _ = connectedPair site echo receiver
                  let sizes = [ 1; 200_000; 0; 3_000_000; 5 ]

                  for size in sizes do
                      (node1[2L] :> IPeer).Post(PeerMethod.Frame, ReadOnlyMemory(Array.create size (byte size)))

                  for size in sizes do
                      let mutable message: byte array = [||]
                      Expect.isTrue (received.TryTake(&message, testTimeout)) "it arrives"
                      Expect.equal message (Array.create size (byte size)) $"{size} bytes"

                  do! site.Stop 2L
                  (node1[2L] :> IPeer).Post(PeerMethod.Frame, ReadOnlyMemory [| 1uy |])
                  Expect.equal received.Count 0 "nothing else"
              }

          taskCase "large messages arrive completely, also while small ones overtake them"
          <| fun () ->
              task {
                  use site = new Site([ 1L; 2L ])
                  let! node1, node2 = connectedPair site echo echo
                  let large seed = Array.init (5_000_000 + seed) (fun position -> byte (position * 31 + seed))

                  let calls =
                      [ for seed in 0..3 do
                            let request = large seed
                            request, call node1 2L (int64 seed % 2L) request
                            request, call node2 1L (int64 seed % 2L) request
                            number seed, call node1 2L 9L (number seed)
                            [||], call node2 1L 9L [||] ]

                  for request, reply in calls do
                      let! reply = awaitResult reply
                      Expect.isTrue (reply.AsSpan().SequenceEqual(ReadOnlySpan request)) "the reply is what was sent"
              }

          taskCase "calls of one group are started in the order of sending, and run concurrently"
          <| fun () ->
              task {
                  use site = new Site([ 1L; 2L ])
                  let held = BlockingHandler()
                  let! node1, _ = connectedPair site echo held.Handler
                  let calls = [ for value in 1..2000 -> call node1 2L 5L (number value) ]

                  for value in 1..2000 do
                      Expect.equal (held.Next()) value "the next in order, though none before it has ended"

                  held.Release()
                  let! _ = awaitResult (Task.WhenAll calls)
                  ()
              }

          taskCase "while a handler runs synchronously, no other call of its group is started, but those of other groups are"
          <| fun () ->
              task {
                  use site = new Site([ 1L; 2L ])
                  use gate = new ManualResetEventSlim(false)
                  let started = ConcurrentQueue<int>()
                  let first = TaskCompletionSource()

                  let slow =
                      handler (fun _ _ request _ ->
                          started.Enqueue(BitConverter.ToInt32 request)
                          if BitConverter.ToInt32 request = 1 then first.SetResult()
                          // On the caller's thread, as the work before the first await is.
                          if BitConverter.ToInt32 request = 1 then gate.Wait testTimeout |> ignore
                          Task.FromResult request)

                  let! node1, _ = connectedPair site echo slow
                  let calls = [ for value in 1..50 -> call node1 2L 5L (number value) ]
                  do! await first.Task
                  // Sent after the others, so that they are there when this is answered.
                  let! _ = awaitResult (call node1 2L 6L (number 100))
                  let others = [ for value in 101..150 -> call node1 2L 6L (number value) ]
                  let! _ = awaitResult (Task.WhenAll others)
                  Expect.equal (started |> Seq.filter (fun value -> value < 100) |> List.ofSeq) [ 1 ] "the first only"
                  gate.Set()
                  let! _ = awaitResult (Task.WhenAll calls)
                  Expect.equal (started |> Seq.filter (fun value -> value < 100) |> List.ofSeq) [ 1..50 ] "then the others, in order"
              }

          taskCase "a cancelled call ends at once, and its late reply is ignored"
          <| fun () ->
              task {
                  use site = new Site([ 1L; 2L ])
                  let held = BlockingHandler()
                  let! node1, _ = connectedPair site echo held.Handler
                  use source = new CancellationTokenSource()
                  let cancelled = callWith node1 2L 5L (number 1) source.Token
                  let other = call node1 2L 5L (number 2)
                  Expect.equal (held.Next(), held.Next()) (1, 2) "both are being served"
                  source.Cancel()
                  let! cause = failure cancelled
                  Expect.isTrue (cause :? OperationCanceledException) "cancelled"
                  held.Release()
                  let! reply = awaitResult other
                  Expect.equal reply (number 2) "its own reply"
                  Expect.isFalse held.Cancelled.IsCompleted "the callee was not told"
              }

          taskCase "a handler's error is returned to the caller with its message"
          <| fun () ->
              task {
                  use site = new Site([ 1L; 2L ])

                  let failing =
                      handler (fun _ _ request _ -> if request.Length = 0 then failwith "No such group." else Task.FromResult request)

                  let! node1, _ = connectedPair site echo failing
                  let! cause = failure (call node1 2L 1L [||])
                  Expect.isTrue (cause :? PeerCallException) "the other node refused"
                  Expect.equal cause.Message "No such group." "in its own words"
                  let! reply = awaitResult (call node1 2L 1L [| 1uy |])
                  Expect.equal reply [| 1uy |] "the connection stands"
              }

          taskCase "a reply that is too large fails its call only"
          <| fun () ->
              task {
                  use site = new Site({ defaultConfig [ 1L; 2L ] with MessageBytes = 1000 })

                  let! node1, _ =
                      connectedPair site echo (handler (fun _ _ request _ -> Task.FromResult(Array.zeroCreate (int request[0] * 10))))

                  let! cause = failure (call node1 2L 1L [| 101uy |])
                  Expect.stringContains cause.Message "1010 bytes" "what is wrong"
                  let! reply = awaitResult (call node1 2L 1L [| 100uy |])
                  Expect.equal reply.Length 1000 "as much as is allowed"

                  Expect.throwsT<ArgumentOutOfRangeException>
                      (fun () ->
                          node1[2L].CallAsync(1L, PeerMethod.Append, ReadOnlyMemory(Array.zeroCreate 1001), CancellationToken.None)
                          |> ignore)
                      "the caller's own mistake"
              }

          taskCase "a broken connection fails its calls, with an unknown outcome if they were sent, and cancels its handlers"
          <| fun () ->
              task {
                  use site = new Site({ defaultConfig [ 1L; 2L ] with GroupBytes = 1000 })
                  let held = BlockingHandler()
                  let! node1, _ = connectedPair site echo held.Handler
                  let sent = call node1 2L 5L (number 1)
                  Expect.equal (held.Next()) 1 "it has arrived"
                  // Does not fit beside the first: it is not sent before that is answered.
                  let waiting = call node1 2L 5L (Array.zeroCreate 900)
                  do! site.Stop 2L
                  let! wasSent = isSent sent
                  Expect.isTrue wasSent "the other node has got it"
                  let! wasSent = isSent waiting
                  Expect.isFalse wasSent "it never left"
                  do! await held.Cancelled
              }

          taskCase "without a connection a call fails at once as not sent"
          <| fun () ->
              task {
                  use site = new Site([ 1L; 2L ])
                  let! node1 = site.Start(1L, echo)
                  let! wasSent = isSent (call node1 2L 5L (number 1))
                  Expect.isFalse wasSent "there was nothing to send it on"
                  Expect.isFalse node1[2L].IsConnected "no connection"
              }

          taskCase "a restarted node is connected again, whichever side dials"
          <| fun () ->
              task {
                  use site = new Site([ 1L; 2L ])
                  let! node1, node2 = connectedPair site echo echo
                  do! site.Stop 2L
                  do! disconnected node1 2L
                  let! two' = site.Start(2L, echo)
                  do! connected node1 2L
                  let! _ = awaitResult (call node1 2L 5L (number 1))
                  do! site.Stop 1L
                  do! disconnected two' 1L
                  let! restarted1 = site.Start(1L, echo)
                  do! connected two' 1L
                  let! _ = awaitResult (call two' 1L 5L (number 1))
                  Expect.isFalse node2[1L].IsConnected "a closed network has no connections"
                  Expect.isTrue restarted1[2L].IsConnected "the new one has"
              }

          taskCase "of two connections to the same node the newer one is used"
          <| fun () ->
              task {
                  use site = new Site([ 1L; 2L ])
                  let! node2 = site.Start(2L, echo)
                  use older = new RawPeer(node2.LocalEndPoint)
                  do! older.Handshake(1L, 2L)
                  do! connected node2 1L
                  let lost = call node2 1L 5L (number 1)
                  let! kind, group, _, body = older.Receive()
                  Expect.equal (kind, group, body) (FrameKind.Request, 5L, number 1) "the call goes over the first connection"
                  use newer = new RawPeer(node2.LocalEndPoint)
                  do! newer.Handshake(1L, 2L)
                  do! await (older.WaitForClose())
                  let! wasSent = isSent lost
                  Expect.isTrue wasSent "its fate is unknown"
                  let answered = call node2 1L 5L (number 2)
                  let! _, _, id, _ = newer.Receive()
                  do! newer.Send(frame FrameKind.Reply 5L id [| 7uy |])
                  let! reply = awaitResult answered
                  Expect.equal reply [| 7uy |] "over the newer connection"
              }

          taskCase "closing ends all incoming and outgoing calls, and waits for the handlers"
          <| fun () ->
              task {
                  use site = new Site([ 1L; 2L ])
                  let held = BlockingHandler()
                  let! node1, node2 = connectedPair site held.Handler held.Handler
                  let calls = [ for value in 1..50 -> call node1 2L (int64 value) (number value) ]
                  let served = [ for value in 1..50 -> call node2 1L (int64 value) (number value) ]

                  for _ in 1..100 do
                      held.Next() |> ignore

                  do! site.Stop 1L

                  for work in calls @ served do
                      let! wasSent = isSent work
                      Expect.isTrue wasSent "each had arrived"

                  let! wasSent = isSent (call node1 2L 1L (number 1))
                  Expect.isFalse wasSent "nothing is sent any more"
              } ]
