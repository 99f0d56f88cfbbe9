module Regatta.Transport.Tests.PeerDamageTests

open System
open System.Buffers
open System.Threading.Tasks
open Expecto
open Regatta.Transport
open Regatta.Testing
open Regatta.Testing.TaskFixtures
open Regatta.Transport.Tests.PeerFixtures

let private fragment kind group (number: uint32) more (body: byte array) =
    let writer = ArrayBufferWriter<byte>()
    Frame(body.Length, group, number, kind, more, PeerMethod.Append).Write(writer, ReadOnlySpan body)
    writer.WrittenSpan.ToArray()

let private request number more size = fragment FrameKind.Request 1L number more (Array.zeroCreate size)

let private setting = { defaultConfig [ 1L; 2L; 3L ] with MessageBytes = 100_000; GroupBytes = 100_000 }

/// Tests of invalid data from an accepted node, and of the log messages about it.
let private damages =
    [ "a frame of an unknown kind", fragment (LanguagePrimitives.EnumOfValue 99uy) 1L 1u false [||], "unknown kind"
      "a frame of kind 0", Array.zeroCreate<byte> Frame.HeaderBytes, "unknown kind"
      "a frame that is too large", request 1u false 65537, "more than 65536 bytes"
      "a second hello", fragment FrameKind.Hello 0L 0u false [||], "kind Hello after the handshake"
      "a reply without a request", fragment FrameKind.Reply 1L 1u false [||], "a reply without a request"
      "a partial reply without a request", fragment FrameKind.Reply 1L 1u true [| 1uy |], "a reply without a request"
      "a message that is too large", Array.append (request 1u true 60_000) (request 1u true 60_000), "more than 100000 bytes"
      "a message within another", Array.append (request 1u true 10) (request 2u false 10), "before the previous one was complete"
      "a piece without content", request 1u true 0, "an empty piece"
      "the end of a request that had not begun", fragment FrameKind.Abandoned 1L 1u false [||], "had not begun"
      "the end of another request",
      Array.append (request 1u true 10) (fragment FrameKind.Abandoned 1L 2u false [||]),
      "a different request than the one it was sending"
      "more requests than its limit allows",
      Array.concat [ for number in 1u .. 5u -> request number false 60_000 ],
      "without waiting for the replies"
      "a part of a frame", (request 1u false 100)[..50], "in the middle of a frame"
      "a part of a header", (request 1u false 100)[..10], "in the middle of a frame" ]

/// Nodes 2 and 3 are connected, and stay so whatever else comes to node 3's port.
let private expectStillConnected (body: PeerNetwork -> WarningLog -> Task<unit>) =
    task {
        use site = new Site(setting)
        use warnings = new WarningLog()
        let! node3 = site.Start(3L, silentExcept 9L, warnings)
        let! node2 = site.Start(2L, echo)
        do! connected node2 3L
        do! connected node3 2L
        let before = call node2 3L 1L [| 1uy |]
        do! body node3 warnings
        let! reply = awaitResult (call node2 3L 9L [| 2uy |])
        Expect.equal reply [| 2uy |] "the other connection serves"
        Expect.isFalse before.IsCompleted "and is the same as before"
    }

let private randomBytes (random: Random) =
    let bytes = Array.zeroCreate<byte>(random.Next(1, 3000))
    random.NextBytes bytes
    bytes

/// Frames as they should be, of which some bytes are changed or lacking.
let private mutatedFrames (random: Random) =
    let frames =
        Array.concat
            [ for number in 1u .. 10u ->
                  fragment
                      (LanguagePrimitives.EnumOfValue(byte (random.Next(1, 10))))
                      (random.NextInt64 3L)
                      number
                      (random.Next 2 = 0)
                      (randomBytes random) ]

    for _ in 1 .. random.Next 4 do
        frames[random.Next frames.Length] <- byte (random.Next 256)

    frames[.. random.Next frames.Length]

let private attack (node3: PeerNetwork) (random: Random) =
    task {
        use rawPeer = new RawPeer(node3.LocalEndPoint)
        let bytes = if random.Next 2 = 0 then randomBytes random else mutatedFrames random

        try
            match random.Next 3 with
            | 0 -> do! rawPeer.Send bytes
            | 1 ->
                do! rawPeer.SendHello(Hello.Encode("north", 1L, 3L, keyOf 1))
                do! rawPeer.Send bytes
            | _ ->
                do! rawPeer.Handshake(1L, 3L)
                do! rawPeer.Send bytes

            rawPeer.ShutdownSend()
            do! rawPeer.WaitForClose()
        with :? IO.IOException ->
            // The node was quicker to close.
            ()
    }

let tests =
    testList
        "Peer network, damage"
        [ testList
              "closes its own connection and no other"
              [ for name, bytes, reason in damages ->
                    taskCase name (fun () ->
                        expectStillConnected (fun node3 warnings ->
                            task {
                                use rawPeer = new RawPeer(node3.LocalEndPoint)
                                do! rawPeer.Handshake(1L, 3L)
                                do! connected node3 1L
                                do! rawPeer.Send bytes
                                rawPeer.ShutdownSend()
                                do! rawPeer.WaitForClose()
                                do! disconnected node3 1L
                                do! warnings.WaitFor reason
                                Expect.equal (warnings.Matching "node 1").Length 1 "one warning"
                            })) ]

          taskCase "random bytes at any time do not affect other connections"
          <| fun () ->
              expectStillConnected (fun node3 _ ->
                  task {
                      for round in 1 .. Scale.pick 300 5000 do
                          let seed = Seed.current + round

                          try
                              do! attack node3 (Random seed)
                          with cause ->
                              failtestf "round %d, seed %d: %O" round Seed.current cause
                  })

          taskCase "connections that close without sending anything have no effect"
          <| fun () ->
              expectStillConnected (fun node3 _ ->
                  task {
                      for _ in 1..50 do
                          use _ = new RawPeer(node3.LocalEndPoint)
                          ()
                  }) ]
