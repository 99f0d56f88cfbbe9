module Regatta.Chaos.Tests.Toxiproxy.LossTests

open System
open System.Diagnostics
open System.Net.Sockets
open Expecto
open Regatta.Testing
open Regatta.Toxiproxy

let private senderAndReceiver stream (sockets: SocketPair) =
    if stream = Upstream then sockets.Client, sockets.Server else sockets.Server, sockets.Client

let private endsWith expected (socket: Socket) what =
    task {
        let! bytes, closeKind = Wire.readToEnd socket
        Expect.isEmpty bytes what
        Expect.equal closeKind expected what
    }

let private timeout =
    testList
        "timeout"
        [ Line.test "drops its stream's data, and closes both sides after its timeout" (fun line ->
              task {
                  let! _ = line.AddAsync(Downstream, Toxic.Timeout 150L)
                  let clock = Stopwatch.StartNew()
                  use! sockets = line.ConnectAsync()
                  do! Wire.send sockets.Server [| 1uy; 2uy |]
                  do! endsWith Wire.Closed sockets.Client "the client"
                  Expect.isGreaterThanOrEqual clock.Elapsed (TimeSpan.FromMilliseconds 150.0) "it took as long"
                  do! endsWith Wire.Closed sockets.Server "the server"
              })

          Line.test "closes existing connections, too" (fun line ->
              task {
                  use! sockets = line.ConnectAsync()
                  let! _ = line.AddAsync(Upstream, Toxic.Timeout 1L)
                  do! endsWith Wire.Closed sockets.Server "the server"
                  do! endsWith Wire.Closed sockets.Client "the client"
              })

          Line.test "of 0 drops its stream's data and does not affect the other one, and closes when it is removed" (fun line ->
              task {
                  use! sockets = line.ConnectAsync()
                  let! name = line.AddAsync(Upstream, Toxic.Timeout 0L)
                  do! Wire.send sockets.Client (Wire.bytes Seed.current 500_000)
                  do! Wire.send sockets.Server [| 5uy |]
                  let! reply = Wire.readExactly sockets.Client 1
                  Expect.equal reply [| 5uy |] "downstream"
                  do! line.RemoveAsync name
                  do! endsWith Wire.Closed sockets.Server "the server"
              })

          Line.test "of 0 passes the end of the stream" (fun line ->
              task {
                  let! _ = line.AddAsync(Upstream, Toxic.Timeout 0L)
                  use! sockets = line.ConnectAsync()
                  sockets.Client.Dispose()
                  do! endsWith Wire.Closed sockets.Server "the server"
              })

          Line.test "of 0 ends with a reset of the proxies" (fun line ->
              task {
                  let! _ = line.AddAsync(Downstream, Toxic.Timeout 0L)
                  use! sockets = line.ConnectAsync()
                  // The proxy may still be between the server, which it has reached, and the toxics, which it looks at then.
                  do! Wire.send sockets.Client [| 7uy |]
                  let! _ = Wire.readExactly sockets.Server 1
                  do! Subject.ok (line.Client.ResetAsync(Deadline.token ()))
                  do! endsWith Wire.Closed sockets.Client "the client"
              }) ]

let private resetPeer =
    testList
        "reset_peer"
        [ for stream in [ Upstream; Downstream ] do
              Line.test $"resets both sides when data arrives {stream}" (fun line ->
                  task {
                      let! _ = line.AddAsync(stream, Toxic.ResetPeer 0L)
                      use! sockets = line.ConnectAsync()
                      let from, into = senderAndReceiver stream sockets
                      do! Wire.send from [| 1uy |]
                      do! endsWith Wire.Reset into "whom it was for"
                      do! endsWith Wire.Reset from "who sent it"
                  })

          Line.test "waits for its timeout" (fun line ->
              task {
                  let! _ = line.AddAsync(Downstream, Toxic.ResetPeer 150L)
                  use! sockets = line.ConnectAsync()
                  let clock = Stopwatch.StartNew()
                  do! Wire.send sockets.Server [| 1uy |]
                  do! endsWith Wire.Reset sockets.Client "the client"
                  Expect.isGreaterThanOrEqual clock.Elapsed (TimeSpan.FromMilliseconds 150.0) "it took as long"
              })

          Line.test "does not affect the other stream until then" (fun line ->
              task {
                  let! _ = line.AddAsync(Downstream, Toxic.ResetPeer 0L)
                  use! sockets = line.ConnectAsync()
                  do! Wire.send sockets.Client [| 1uy |]
                  let! bytes = Wire.readExactly sockets.Server 1
                  Expect.equal bytes [| 1uy |] "upstream"
              })

          Line.testInProcess "resets existing connections, too" (fun line ->
              task {
                  use! sockets = line.ConnectAsync()
                  do! Wire.send sockets.Client [| 1uy |]
                  let! _ = Wire.readExactly sockets.Server 1
                  let! _ = line.AddAsync(Downstream, Toxic.ResetPeer 0L)
                  do! Wire.send sockets.Server [| 1uy |]
                  do! endsWith Wire.Reset sockets.Client "the client"
                  do! endsWith Wire.Reset sockets.Server "the server"
              })

          Line.testInProcess "that is removed before any data does nothing" (fun line ->
              task {
                  let! name = line.AddAsync(Downstream, Toxic.ResetPeer 0L)
                  use! sockets = line.ConnectAsync()
                  do! line.RemoveAsync name
                  do! Wire.send sockets.Server [| 1uy |]
                  let! bytes = Wire.readExactly sockets.Client 1
                  Expect.equal bytes [| 1uy |] "bytes"
                  sockets.Server.Dispose()
                  do! endsWith Wire.Closed sockets.Client "the client"
              }) ]

let private limitData =
    testList
        "limit_data"
        [ for stream in [ Upstream; Downstream ] do
              for limit in [ 1; 100; 32_768; 32_769; 200_000 ] do
                  Line.test $"closes after exactly {limit} bytes {stream}" (fun line ->
                      task {
                          let! _ = line.AddAsync(stream, Toxic.LimitData(int64 limit))
                          use! sockets = line.ConnectAsync()
                          let from, into = senderAndReceiver stream sockets
                          let bytes = Wire.bytes Seed.current limit
                          do! Wire.send from bytes
                          let! arrived, closeKind = Wire.readToEnd into
                          Expect.isTrue (arrived = bytes) $"{arrived.Length} bytes arrived"
                          Expect.equal closeKind Wire.Closed "ending"
                      })

          Line.test "passes no more bytes" (fun line ->
              task {
                  let! _ = line.AddAsync(Downstream, Toxic.LimitData 1_000L)
                  use! sockets = line.ConnectAsync()
                  let bytes = Wire.bytes Seed.current 1_500
                  do! Wire.send sockets.Server bytes
                  let! arrived = Wire.readExactly sockets.Client 1_000
                  Expect.isTrue (arrived = bytes[..999]) "bytes"
                  do! endsWith Wire.Closed sockets.Client "the client"
              })

          Line.test "counts over many sends" (fun line ->
              task {
                  let! _ = line.AddAsync(Downstream, Toxic.LimitData 25L)
                  use! sockets = line.ConnectAsync()

                  for i in 0..1 do
                      do! Wire.send sockets.Server (Array.create 10 (byte i))
                      let! arrived = Wire.readExactly sockets.Client 10
                      Expect.equal arrived (Array.create 10 (byte i)) $"send {i}"

                  do! Wire.send sockets.Server (Array.create 10 2uy)
                  let! arrived = Wire.readExactly sockets.Client 5
                  Expect.equal arrived (Array.create 5 2uy) "the last ones"
                  do! endsWith Wire.Closed sockets.Client "the client"
              })

          Line.test "of 0 closes at the first byte" (fun line ->
              task {
                  let! _ = line.AddAsync(Downstream, Toxic.LimitData 0L)
                  use! sockets = line.ConnectAsync()
                  do! Wire.send sockets.Server [| 1uy |]
                  do! endsWith Wire.Closed sockets.Client "the client"
              })

          Line.test "keeps its count after an update" (fun line ->
              task {
                  let! name = line.AddAsync(Downstream, Toxic.LimitData 100L)
                  use! sockets = line.ConnectAsync()
                  do! Wire.send sockets.Server (Array.create 10 1uy)
                  let! _ = Wire.readExactly sockets.Client 10
                  do! line.UpdateAsync(name, Toxic.LimitData 15L, 1.0f)
                  do! Wire.send sockets.Server (Array.create 10 2uy)
                  let! arrived = Wire.readExactly sockets.Client 5
                  Expect.equal arrived (Array.create 5 2uy) "the rest"
                  do! endsWith Wire.Closed sockets.Client "the client"
              })

          Line.test "counts only its own stream" (fun line ->
              task {
                  let! _ = line.AddAsync(Downstream, Toxic.LimitData 1L)
                  use! sockets = line.ConnectAsync()
                  let bytes = Wire.bytes Seed.current 10_000
                  do! Wire.send sockets.Client bytes
                  let! arrived = Wire.readExactly sockets.Server bytes.Length
                  Expect.isTrue (arrived = bytes) "upstream"
              }) ]

let tests = testList "losses" [ timeout; resetPeer; limitData ]
