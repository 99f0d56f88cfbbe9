module Regatta.Transport.Tests.PeerClockTests

open System
open System.Collections.Concurrent
open System.Net
open System.Threading
open System.Threading.Tasks
open Expecto
open Microsoft.Extensions.Time.Testing
open Regatta.Transport
open Regatta.Testing.TaskFixtures
open Regatta.Transport.Tests.PeerFixtures

let private second = TimeSpan.FromSeconds 1.

/// Also reports the durations of its timers.
type private RecordingClock() =
    inherit FakeTimeProvider()
    let waits = new BlockingCollection<TimeSpan>()

    /// The next wait that is no deadline.
    member _.NextDelay() =
        let mutable span = TimeSpan.Zero

        if waits.TryTake(&span, testTimeout) then span else failtest "nobody waits"

    override _.CreateTimer(callback, state, due, period) =
        let timer = base.CreateTimer(callback, state, due, period)

        if due < TimeSpan.FromSeconds 5. && due >= TimeSpan.Zero && period = Timeout.InfiniteTimeSpan then waits.Add due

        timer

/// Node 2, with the test as node 1.
let private withRawPeer (time: FakeTimeProvider) (body: PeerNetwork -> RawPeer -> WarningLog -> Task<unit>) =
    task {
        use site = new Site({ defaultConfig [ 1L; 2L ] with Time = time })
        use warnings = new WarningLog()
        let! node2 = site.Start(2L, echo, warnings)
        use rawPeer = new RawPeer(node2.LocalEndPoint)
        do! rawPeer.Handshake(1L, 2L)
        do! connected node2 1L
        do! body node2 rawPeer warnings
    }

let private isPing (rawPeer: RawPeer) =
    task {
        let! kind, _, _, _ = rawPeer.Receive()
        Expect.equal kind FrameKind.Ping "asked whether it is there"
    }

let tests =
    testList
        "Peer network, clock"
        [ taskCase "an idle peer gets a ping every second and is disconnected after five seconds without an answer"
          <| fun () ->
              let time = FakeTimeProvider()

              withRawPeer time (fun node2 rawPeer warnings ->
                  task {
                      let lost = call node2 1L 1L [| 1uy |]
                      let! kind, _, _, _ = rawPeer.Receive()
                      Expect.equal kind FrameKind.Request "the call goes out"

                      for _ in 1..4 do
                          time.Advance second
                          do! isPing rawPeer

                      Expect.isTrue node2[1L].IsConnected "not yet"
                      time.Advance second
                      do! disconnected node2 1L
                      let! wasSent = isSent lost
                      Expect.isTrue wasSent "its fate is unknown"
                      do! rawPeer.WaitForClose()
                      do! warnings.WaitFor "no message for 5 s"
                  })

          taskCase "a peer that answers stays connected, and its own ping is answered"
          <| fun () ->
              let time = FakeTimeProvider()

              withRawPeer time (fun node2 rawPeer _ ->
                  task {
                      for _ in 1..12 do
                          time.Advance second
                          do! isPing rawPeer
                          do! rawPeer.Send(frame FrameKind.Pong 0L 0u [||])
                          do! rawPeer.Send(frame FrameKind.Ping 0L 0u [||])
                          let! kind, _, _, _ = rawPeer.Receive()
                          Expect.equal kind FrameKind.Pong "it is there too"

                      Expect.isTrue node2[1L].IsConnected "after twelve seconds"
                  })

          taskCase "a connection without a complete handshake in time is closed"
          <| fun () ->
              task {
                  let time = FakeTimeProvider()
                  use site = new Site({ defaultConfig [ 1L; 2L ] with Time = time })
                  use warnings = new WarningLog()
                  let! node2 = site.Start(2L, echo, warnings)
                  use rawPeer = new RawPeer(node2.LocalEndPoint)
                  let ended = rawPeer.WaitForClose()

                  while not ended.IsCompleted do
                      time.Advance(TimeSpan.FromSeconds 5.)
                      do! Task.Yield()

                  do! ended
                  do! warnings.WaitFor "did not answer within 5 s"
              }

          taskCase "a node that cannot be reached is dialled again after 50 ms to 1 s, and the reason is logged once"
          <| fun () ->
              task {
                  let time = RecordingClock()
                  use site = new Site({ defaultConfig [ 1L; 2L ] with Time = time })
                  use warnings = new WarningLog()
                  // No process listens there: the system chose the port for a socket that was closed again.
                  let free = new Sockets.TcpListener(IPAddress.Loopback, 0)
                  free.Start()
                  site.Addresses[2L] <- free.LocalEndpoint
                  free.Dispose()
                  let! node1 = site.Start(1L, echo, warnings)
                  let mutable ceiling = 100.

                  for _ in 1..12 do
                      let wait = time.NextDelay()
                      Expect.isGreaterThanOrEqual wait.TotalMilliseconds 50. "not at once"
                      Expect.isLessThanOrEqual wait.TotalMilliseconds ceiling "twice as long at most as the time before"
                      ceiling <- min 1000. (2. * ceiling)
                      time.Advance wait

                  Expect.equal (warnings.Matching "cannot be reached").Length 1 "one warning"
                  let wait = time.NextDelay()
                  let! node2 = site.Start(2L, echo)
                  time.Advance wait
                  do! connected node1 2L
                  do! connected node2 1L
              } ]
