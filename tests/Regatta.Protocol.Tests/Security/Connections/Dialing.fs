module Dialing

open System
open System.Net
open System.Net.Sockets
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.Protocol.Channels
open Regatta.Security.Connections
open Regatta.Testing
open Listeners

let private first = IPAddress.Parse "127.0.0.2"
let private second = IPAddress.Loopback
let private attemptDelay = TimeSpan.FromMilliseconds 250.
let private named listener = DnsEndPoint("eu.test", portOf listener)
let private dialer (clock: Clock) addresses = Dialer(phaseTimeout, clock, Resolver = resolvingTo addresses)

let private addresses =
    [ case "the addresses of a name alternate between IPv6 and IPv4" (fun () ->
          task {
              let all = [ for text in [ "fd00::2"; "fd00::1"; "fd00::3"; "10.0.0.1"; "10.0.0.1" ] -> IPAddress.Parse text ]
              let! sorted = (resolvingTo all).ResolveAsync("eu.test")
              Expect.equal (Array.map string sorted) [| "fd00::2"; "10.0.0.1"; "fd00::1"; "fd00::3" |] "the order"
          })

      case "a socket that is reset after it has connected still knows its peer, as SocketsHttpHandler needs" (fun () ->
          task {
              use server = listen ()
              let address = server.LocalEndpoint
              use! socket = (dialer (Clock()) [ second ]).ConnectAsync(named server, noCancel)
              server.Stop()
              socket.Poll(-1, SelectMode.SelectRead) |> ignore
              Expect.equal socket.RemoteEndPoint address "the address"
          })

      case "an address that refuses is skipped without delay" (fun () ->
          task {
              use server = listen ()
              use! socket = (dialer (Clock()) [ IPAddress.IPv6Loopback; second ]).ConnectAsync(named server, noCancel)
              Expect.equal socket.RemoteEndPoint server.LocalEndpoint "the address"
          })

      case "an address that drops packets delays the next by 250 ms, and times out if it is the only one" (fun () ->
          task {
              Needs.linux "a listener that drops packets once its backlog is full"
              use server = listen ()
              use dead = new TcpListener(first, portOf server)
              dead.Start 0
              use _backlog = new TcpClient(string first, portOf server)
              dead.Server.Poll(-1, SelectMode.SelectRead) |> ignore
              let clock = Clock()
              let connecting = (dialer clock [ first; second ]).ConnectAsync(named server, noCancel)
              do! clock.Expire attemptDelay
              use! socket = connecting
              Expect.equal socket.RemoteEndPoint server.LocalEndpoint "the address"
              let singleAddress = (dialer clock [ first ]).ConnectAsync(named server, noCancel)
              clock.Advance phaseTimeout
              let! failure = failureOf singleAddress
              Expect.equal failure "TCP connection timed out" "the error"
          })

      case "an address that stalls in the handshake loses to the next, and is closed" (fun () ->
          task {
              Needs.linux "a second loopback address"
              use server = listen ()
              use frozen = listenAt first (portOf server)
              let clock, stalled = Clock(), TaskCompletionSource()

              let handshake (socket: Socket) (token: CancellationToken) =
                  task {
                      if stalled.TrySetResult() then do! Task.Delay(-1, token)
                      return socket
                  }

              let connecting = (dialer clock [ first; second ]).ConnectAsync<Socket>(named server, handshake, noCancel)
              do! stalled.Task
              do! clock.Expire attemptDelay
              do! clock.Expire(phaseTimeout / 3.)
              use! socket = connecting
              Expect.equal socket.RemoteEndPoint server.LocalEndpoint "the address"
              use! loser = frozen.AcceptSocketAsync()
              let! rest = receive loser
              Expect.equal rest "" "the end of the first connection"
          }) ]

/// Lookups that end when the test says so.
type private Lookups(clock: Clock) =
    let started = ResizeArray<TaskCompletionSource<IPAddress array>>()

    member val internal Resolver =
        HostNameResolver(
            (fun _ ->
                started.Add(TaskCompletionSource<IPAddress array>())
                (Seq.last started).Task),
            clock
        )

    member _.Count = started.Count
    member _.Latest = Seq.last started

let private deadNameServerDelay = TimeSpan.FromSeconds 5.

let private slowLookups =
    [ case "a slow name lookup times out, and its late answer serves all attempts until the next lookup ends" (fun () ->
          task {
              use server = listen ()
              let clock = Clock()
              let lookups = Lookups clock
              let dialer = Dialer(phaseTimeout, clock, Resolver = lookups.Resolver)
              let connecting = dialer.ConnectAsync(named server, noCancel)
              do! clock.Expire phaseTimeout
              let! failure = failureOf connecting
              Expect.equal failure "name lookup timed out" "the first attempt"
              let late = lookups.Resolver.ResolveAsync "eu.test"
              lookups.Latest.SetResult [| second |]
              let! _ = late
              use! _second = dialer.ConnectAsync(named server, noCancel)
              use! _third = dialer.ConnectAsync(named server, noCancel)
              Expect.equal lookups.Count 2 "lookups"
          })

      case "a dialer that waits for slow lookups connects although the first name server is dead" (fun () ->
          task {
              use server = listen ()
              let clock = Clock()
              let lookups = Lookups clock
              let dialer = Dialer(phaseTimeout, clock, Resolver = lookups.Resolver, WaitsForSlowLookup = true)
              let connecting = dialer.ConnectAsync(named server, noCancel)
              clock.Advance deadNameServerDelay
              lookups.Latest.SetResult [| second |]
              let! failure = failureOf connecting
              Expect.equal failure "connected" "the first attempt"
          })

      for reason, wait, finish in
          [ "it is a minute old", TimeSpan.FromSeconds 61., None
            "a lookup has been fast", TimeSpan.Zero, Some(Task.FromResult [| first |])
            "a lookup has failed", TimeSpan.Zero, Some(Task.FromException<IPAddress array>(SocketException())) ] do
          case $"a slow answer is not reused after {reason}" (fun () ->
              task {
                  let clock, never = Clock(), TaskCompletionSource<IPAddress array>().Task
                  let slow = Task.FromResult [| second |]
                  let answers = Collections.Generic.Queue<Task<IPAddress array>>([ slow ] @ Option.toList finish @ [ never ])

                  let resolve (_: string) =
                      if obj.ReferenceEquals(answers.Peek(), slow) then clock.Advance deadNameServerDelay
                      answers.Dequeue()

                  let resolver = HostNameResolver(resolve, clock)
                  let! _ = resolver.ResolveAsync "eu.test"
                  clock.Advance wait
                  if finish.IsSome then resolver.ResolveAsync "eu.test" |> ignore
                  Expect.isFalse (resolver.ResolveAsync "eu.test").IsCompleted "the next caller has an answer"
              }) ]

let private stalls =
    [ for scheme, reply, phase, limit in [ "http", "", "HTTP/2 preface", 1.; "https", "\x16\x03\x03\x10\x00\x02", "TLS handshake", 4. ] ->
          case $"a call to a server that stalls in the {phase} fails, and names that phase" (fun () ->
              task {
                  use server = listen ()
                  let clock = Clock()
                  let calling = callFailure clock null $"{scheme}://127.0.0.1:{portOf server}"
                  use! socket = server.AcceptSocketAsync()
                  let! _ = receive socket
                  send socket reply
                  clock.Advance(limit * phaseTimeout)
                  let! failure = calling
                  Expect.equal failure $"{phase} timed out" "the error"
              }) ]

let private handshakeReads =
    case "a handshake may be slow, but fails when its bytes stop" (fun () ->
        task {
            use server = listen ()
            use client = new TcpClient("127.0.0.1", portOf server)
            use! socket = server.AcceptSocketAsync()
            let clock, activity = Clock(), SocketReadCounter()
            use stream = new ActivityTrackingStream(client.Client, phaseTimeout, activity, clock)

            for share in [ 0.9; 0.9; 1. ] do
                let reading = stream.ReadAsync(Memory [| 0uy |], noCancel).AsTask()
                clock.Advance(share * phaseTimeout)
                if share < 1. then send socket "x"
                let! _ = Task.WhenAny [| reading |]
                Expect.equal reading.IsCanceled (share = 1.) "whether the read timed out"
                Expect.equal (activity.LastHandshakeReadAt = clock.GetTimestamp()) (share < 1.) "whether it counts as an answer"
        })

let tests = testList "dialing" (addresses @ stalls @ slowLookups @ [ handshakeReads ])
