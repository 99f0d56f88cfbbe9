module Regatta.Chaos.Tests.Toxiproxy.ChangeTests

open Expecto
open Regatta.Testing
open Regatta.Toxiproxy

let private oneHourMs = 3_600_000L

/// A toxic that is added, changed or removed acts at once on connections that are open.
let tests =
    testList
        "changes on open connections"
        [ Line.test "an added toxic acts on the next byte" (fun line ->
              task {
                  use! sockets = line.ConnectAsync()
                  do! Wire.send sockets.Client [| 1uy |]
                  let! _ = Wire.readExactly sockets.Server 1
                  let! _ = line.AddAsync(Upstream, Toxic.LimitData 3L)
                  do! Wire.send sockets.Client [| 2uy; 3uy; 4uy |]
                  let! bytes, closeKind = Wire.readToEnd sockets.Server
                  Expect.equal bytes [| 2uy; 3uy; 4uy |] "bytes since"
                  Expect.equal closeKind Wire.Closed "ending"
              })

          Line.test "removing a delay releases its bytes in order" (fun line ->
              task {
                  let! name = line.AddAsync(Upstream, Toxic.Latency(oneHourMs, 0L))
                  use! sockets = line.ConnectAsync()
                  let bytes = Wire.bytes Seed.current 600_000

                  for part in Array.chunkBySize 7_919 bytes do
                      do! Wire.send sockets.Client part

                  do! line.RemoveAsync name
                  do! Wire.send sockets.Client [| 9uy |]
                  let! arrived = Wire.readExactly sockets.Server (bytes.Length + 1)
                  Expect.isTrue (arrived = Array.append bytes [| 9uy |]) "bytes"
              })

          Line.test "a shorter delay releases the bytes of the longer one" (fun line ->
              task {
                  let! name = line.AddAsync(Upstream, Toxic.Latency(oneHourMs, 0L))
                  use! sockets = line.ConnectAsync()
                  do! Wire.send sockets.Client [| 1uy |]
                  do! line.UpdateAsync(name, Toxic.Latency(1L, 0L), 1.0f)
                  do! Wire.send sockets.Client [| 2uy |]
                  let! arrived = Wire.readExactly sockets.Server 2
                  Expect.equal arrived [| 1uy; 2uy |] "bytes"
              })

          Line.test "removing the first, middle or last toxic of a chain loses nothing" (fun line ->
              task {
                  for name in [ "a"; "b"; "c" ] do
                      let! _ = line.AddAsync { NewToxic.on Upstream (Toxic.Latency(oneHourMs, 0L)) with Name = Some name }
                      ()

                  use! sockets = line.ConnectAsync()
                  let bytes = Wire.bytes Seed.current 90_000
                  do! Wire.send sockets.Client bytes[..29_999]
                  do! line.RemoveAsync "b"
                  do! Wire.send sockets.Client bytes[30_000..59_999]
                  do! line.RemoveAsync "a"
                  do! Wire.send sockets.Client bytes[60_000..]
                  do! line.RemoveAsync "c"
                  let! arrived = Wire.readExactly sockets.Server bytes.Length
                  Expect.isTrue (arrived = bytes) "bytes"
              })

          Line.testInProcess "toxics before a stalled one can be changed" (fun line ->
              task {
                  let! before = line.AddAsync(Upstream, Toxic.Latency(0L, 0L))
                  let! _ = line.AddAsync(Upstream, Toxic.Noop)
                  let! stalled = line.AddAsync(Upstream, Toxic.Bandwidth 0L)
                  use! sockets = line.ConnectAsync()
                  let bytes = Wire.bytes Seed.current 400_000
                  let sending = Wire.send sockets.Client bytes
                  do! line.UpdateAsync(before, Toxic.Latency(1L, 0L), 1.0f)
                  do! line.RemoveAsync "noop_upstream"
                  do! line.RemoveAsync stalled
                  let! arrived = Wire.readExactly sockets.Server bytes.Length
                  do! sending
                  Expect.isTrue (arrived = bytes) "bytes"
              })

          Line.test "disabling the proxy closes connections that a toxic holds" (fun line ->
              task {
                  let! _ = line.AddAsync(Upstream, Toxic.Latency(oneHourMs, 0L))
                  let! _ = line.AddAsync(Downstream, Toxic.Bandwidth 0L)
                  use! sockets = line.ConnectAsync()
                  do! Wire.send sockets.Client [| 1uy |]
                  do! Wire.send sockets.Server [| 1uy |]
                  do! line.ChangeAsync ProxyChange.disable
                  let! bytes, _ = Wire.readToEnd sockets.Client
                  Expect.isEmpty bytes "the client"
                  let! bytes, _ = Wire.readToEnd sockets.Server
                  Expect.isEmpty bytes "the server"
              })

          Line.test "bytes flow while a toxic is added and removed a hundred times" (fun line ->
              task {
                  use! sockets = line.ConnectAsync()
                  let bytes = Wire.bytes Seed.current 4_000_000
                  let sending = Wire.send sockets.Client bytes
                  let receiving = Wire.readExactly sockets.Server bytes.Length

                  for i in 1..100 do
                      let! name = line.AddAsync(Upstream, (if i % 2 = 0 then Toxic.Noop else Toxic.Latency(1L, 0L)))
                      do! line.RemoveAsync name

                  do! sending
                  let! arrived = receiving
                  Expect.isTrue (arrived = bytes) "bytes"
              })

          Line.test "changes affect all connections of a proxy" (fun line ->
              task {
                  let! name = line.AddAsync(Downstream, Toxic.Bandwidth 0L)
                  let all = ResizeArray<SocketPair>()

                  for _ in 1..8 do
                      let! sockets = line.ConnectAsync()
                      all.Add sockets

                  for sockets in all do
                      do! Wire.send sockets.Server [| 1uy |]

                  do! line.RemoveAsync name

                  for sockets in all do
                      let! bytes = Wire.readExactly sockets.Client 1
                      Expect.equal bytes [| 1uy |] "byte"
                      (sockets :> System.IDisposable).Dispose()
              }) ]
