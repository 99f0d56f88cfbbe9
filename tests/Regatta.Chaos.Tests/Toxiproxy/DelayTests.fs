module Regatta.Chaos.Tests.Toxiproxy.DelayTests

open System
open System.Diagnostics
open System.Threading.Tasks
open Expecto
open Regatta.Testing
open Regatta.Toxiproxy

/// An hour: nothing comes through in a test.
let private oneHourMs = 3_600_000L

let private expectElapsed (clock: Stopwatch) (milliseconds: int) =
    Expect.isGreaterThanOrEqual clock.Elapsed (TimeSpan.FromMilliseconds(float milliseconds)) "it took as long"

let private latency =
    testList
        "latency"
        [ Line.test "delays only its own stream" (fun line ->
              task {
                  use! sockets = line.ConnectAsync()
                  let! _ = line.AddAsync(Downstream, Toxic.Latency(oneHourMs, 0L))
                  do! Wire.send sockets.Server [| 1uy |]
                  do! Wire.send sockets.Client [| 2uy; 3uy |]
                  let! bytes = Wire.readExactly sockets.Server 2
                  Expect.equal bytes [| 2uy; 3uy |] "upstream"
              })

          for stream in [ Upstream; Downstream ] do
              Line.test $"delays by the configured time {stream}" (fun line ->
                  task {
                      let! _ = line.AddAsync(stream, Toxic.Latency(150L, 0L))
                      use! sockets = line.ConnectAsync()
                      let from, into = if stream = Upstream then sockets.Client, sockets.Server else sockets.Server, sockets.Client
                      let clock = Stopwatch.StartNew()
                      do! Wire.send from [| 1uy |]
                      let! _ = Wire.readExactly into 1
                      expectElapsed clock 150
                  })

          Line.test "delivers all bytes in order with any jitter" (fun line ->
              task {
                  let! _ = line.AddAsync(Upstream, Toxic.Latency(5L, 5L))
                  use! sockets = line.ConnectAsync()
                  let bytes = Wire.bytes Seed.current 400_000
                  let receiving = Wire.readExactly sockets.Server bytes.Length

                  for part in Array.chunkBySize 9_973 bytes do
                      do! Wire.send sockets.Client part

                  let! arrived = receiving
                  Expect.isTrue (arrived = bytes) "bytes"
              })

          Line.test "with jitter is at least latency minus jitter" (fun line ->
              task {
                  let! _ = line.AddAsync(Upstream, Toxic.Latency(60L, 20L))
                  use! sockets = line.ConnectAsync()

                  for _ in 1..10 do
                      let clock = Stopwatch.StartNew()
                      do! Wire.send sockets.Client [| 1uy |]
                      let! _ = Wire.readExactly sockets.Server 1
                      expectElapsed clock 40
              })

          Line.test "starts at a chunk's arrival: many chunks at once are delayed only once" (fun line ->
              task {
                  let! _ = line.AddAsync(Upstream, Toxic.Slicer(1L, 0L, 0L))
                  let! _ = line.AddAsync(Upstream, Toxic.Latency(500L, 0L))
                  use! sockets = line.ConnectAsync()
                  let bytes = Wire.bytes Seed.current 500
                  do! Wire.send sockets.Client bytes
                  // One after the other they would take longer than any test waits.
                  let! arrived = Wire.readExactly sockets.Server bytes.Length
                  Expect.equal arrived bytes "bytes"
              })

          Line.test "delays the end of the stream no more than the bytes before it" (fun line ->
              task {
                  let! _ = line.AddAsync(Upstream, Toxic.Latency(100L, 0L))
                  use! sockets = line.ConnectAsync()
                  do! Wire.send sockets.Client [| 1uy; 2uy |]
                  sockets.Client.Dispose()
                  let! bytes, closeKind = Wire.readToEnd sockets.Server
                  Expect.equal bytes [| 1uy; 2uy |] "bytes"
                  Expect.equal closeKind Wire.Closed "ending"
              })

          Line.testInProcess "of two toxics adds up" (fun line ->
              task {
                  for name in [ "a"; "b" ] do
                      let! _ = line.AddAsync { NewToxic.on Upstream (Toxic.Latency(80L, 0L)) with Name = Some name }
                      ()

                  use! sockets = line.ConnectAsync()
                  let clock = Stopwatch.StartNew()
                  do! Wire.send sockets.Client [| 1uy |]
                  let! _ = Wire.readExactly sockets.Server 1
                  expectElapsed clock 160
              }) ]

let private slowClose =
    testList
        "slow_close"
        [ Line.test "passes the bytes, and delays the end" (fun line ->
              task {
                  let! _ = line.AddAsync(Downstream, Toxic.SlowClose 150L)
                  use! sockets = line.ConnectAsync()
                  do! Wire.send sockets.Server [| 1uy |]
                  let! _ = Wire.readExactly sockets.Client 1
                  let clock = Stopwatch.StartNew()
                  sockets.Server.Dispose()
                  let! bytes, closeKind = Wire.readToEnd sockets.Client
                  expectElapsed clock 150
                  Expect.isEmpty bytes "bytes"
                  Expect.equal closeKind Wire.Closed "ending"
              })

          Line.test "does not delay the other stream's end" (fun line ->
              task {
                  let! _ = line.AddAsync(Downstream, Toxic.SlowClose oneHourMs)
                  use! sockets = line.ConnectAsync()
                  sockets.Client.Dispose()
                  let! _, closeKind = Wire.readToEnd sockets.Server
                  Expect.equal closeKind Wire.Closed "ending"
              })

          Line.test "that is removed ends the stream at once" (fun line ->
              task {
                  let! name = line.AddAsync(Downstream, Toxic.SlowClose oneHourMs)
                  use! sockets = line.ConnectAsync()
                  sockets.Server.Dispose()
                  do! line.RemoveAsync name
                  let! _, closeKind = Wire.readToEnd sockets.Client
                  Expect.equal closeKind Wire.Closed "ending"
              })

          Line.test "that is updated starts its delay again" (fun line ->
              task {
                  let! name = line.AddAsync(Downstream, Toxic.SlowClose oneHourMs)
                  use! sockets = line.ConnectAsync()
                  sockets.Server.Dispose()
                  do! line.UpdateAsync(name, Toxic.SlowClose 1L, 1.0f)
                  let! _, closeKind = Wire.readToEnd sockets.Client
                  Expect.equal closeKind Wire.Closed "ending"
              }) ]

let private noop =
    Line.test "noop does nothing" (fun line ->
        task {
            let! _ = line.AddAsync(Upstream, Toxic.Noop)
            let! _ = line.AddAsync(Downstream, Toxic.Noop)
            use! sockets = line.ConnectAsync()
            let bytes = Wire.bytes Seed.current 300_000
            let sending = Task.WhenAll [| Wire.send sockets.Client bytes; Wire.send sockets.Server bytes |]

            let receiving =
                Task.WhenAll [| Wire.readExactly sockets.Server bytes.Length; Wire.readExactly sockets.Client bytes.Length |]

            let! _ = sending
            let! arrived = receiving
            Expect.all arrived (fun received -> received = bytes) "bytes"
        })

let tests = testList "delays" [ latency; slowClose; noop ]
