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
              let! sorted = (resolvingTo all).ResolveAsync("eu.test", noCancel)
              Expect.equal (Array.map string sorted) [| "fd00::2"; "10.0.0.1"; "fd00::1"; "fd00::3" |] "the order"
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

let private slowLookup =
    case "a slow name lookup times out, and its late result serves the next attempt only" (fun () ->
        task {
            use server = listen ()
            let clock, lookups = Clock(), ResizeArray<TaskCompletionSource<IPAddress array>>()

            let resolve (_: string) =
                lookups.Add(TaskCompletionSource<IPAddress array>())
                (Seq.last lookups).Task

            let dialer = Dialer(phaseTimeout, clock, Resolver = HostNameResolver(resolve, clock))
            let connecting = dialer.ConnectAsync(named server, noCancel)
            do! clock.Expire phaseTimeout
            let! failure = failureOf connecting
            Expect.equal failure "name lookup timed out" "the first attempt"
            lookups[0].SetResult [| second |]
            use! _socket = dialer.ConnectAsync(named server, noCancel)
            let third = dialer.ConnectAsync(named server, noCancel)
            lookups[1].SetException(SocketException(int SocketError.HostNotFound))
            let! failure = failureOf third
            Expect.equal failure "name lookup failed: unknown host" "the third attempt"
        })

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

let tests = testList "dialing" (addresses @ stalls @ [ slowLookup; handshakeReads ])
