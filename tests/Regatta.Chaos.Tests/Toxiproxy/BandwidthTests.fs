module Regatta.Chaos.Tests.Toxiproxy.BandwidthTests

open System
open System.Diagnostics
open Expecto
open Regatta.Testing
open Regatta.Toxiproxy

let tests =
    testList
        "bandwidth"
        [ for rate, count in [ 1_000L, 200_000; 100L, 25_000; 1L, 150 ] do
              Line.test $"of {rate} KB/s delays {count} bytes accordingly, and loses none" (fun line ->
                  task {
                      let! _ = line.AddAsync(Upstream, Toxic.Bandwidth rate)
                      use! sockets = line.ConnectAsync()
                      let bytes = Wire.bytes Seed.current count
                      let clock = Stopwatch.StartNew()
                      do! Wire.send sockets.Client bytes
                      let! arrived = Wire.readExactly sockets.Server count
                      // A KB is 1,000 bytes. A timer's lateness is made up for, and what is a rounding of it is not looked at.
                      let minDuration = TimeSpan.FromMilliseconds(0.9 * float count / float rate)
                      Expect.isGreaterThanOrEqual clock.Elapsed minDuration "it took as long"
                      Expect.isTrue (arrived = bytes) "bytes"
                  })

          Line.test "of 0 blocks its own stream until it is removed" (fun line ->
              task {
                  use! sockets = line.ConnectAsync()
                  let! name = line.AddAsync(Upstream, Toxic.Bandwidth 0L)
                  let bytes = Wire.bytes Seed.current 300_000
                  let sending = Wire.send sockets.Client bytes
                  do! Wire.send sockets.Server [| 1uy |]
                  let! _ = Wire.readExactly sockets.Client 1
                  Expect.equal sockets.Server.Available 0 "nothing came"
                  do! line.RemoveAsync name
                  let! arrived = Wire.readExactly sockets.Server bytes.Length
                  do! sending
                  Expect.isTrue (arrived = bytes) "bytes"
              })

          Line.test "of 0 stops blocking when it is updated" (fun line ->
              task {
                  let! name = line.AddAsync(Downstream, Toxic.Bandwidth 0L)
                  use! sockets = line.ConnectAsync()
                  let bytes = Wire.bytes Seed.current 300_000
                  let sending = Wire.send sockets.Server bytes
                  do! line.UpdateAsync(name, Toxic.Bandwidth 100_000L, 1.0f)
                  let! arrived = Wire.readExactly sockets.Client bytes.Length
                  do! sending
                  Expect.isTrue (arrived = bytes) "bytes"
              })

          Line.test "without a limit is a high rate" (fun line ->
              task {
                  let! _ = line.AddAsync(Upstream, Toxic.Bandwidth 1_000_000_000_000L)
                  use! sockets = line.ConnectAsync()
                  let bytes = Wire.bytes Seed.current 100_000
                  do! Wire.send sockets.Client bytes
                  let! arrived = Wire.readExactly sockets.Server bytes.Length
                  Expect.isTrue (arrived = bytes) "bytes"
              }) ]
