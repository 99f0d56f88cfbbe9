module Regatta.Chaos.Tests.Toxiproxy.DisposalTests

open System
open System.Net
open System.Net.Sockets
open System.Threading
open Expecto
open Regatta.Toxiproxy

let private oneHourMs = 3_600_000L

let private refuses (address: string) =
    task {
        try
            use! _ = Wire.connect address
            return false
        with :? SocketException as e ->
            return e.SocketErrorCode = SocketError.ConnectionRefused
    }

let tests =
    testList
        "the server's end"
        [ taskCase "closes the API, the listeners and all connections, also those that toxics hold" (fun () ->
              task {
                  let! server = ToxiproxyServer.StartAsync(None, Deadline.token ())
                  use listener = new TcpListener(IPAddress.Loopback, 0)
                  listener.Start()
                  use subject = new Subject(server.Url)
                  let client = subject.Client

                  let proxy =
                      { Name = "p"
                        Listen = subject.Reserve()
                        Upstream = string listener.LocalEndpoint
                        Enabled = true }

                  let! proxy = Subject.ok (client.CreateProxyAsync(proxy, Deadline.token ()))
                  use! plain = Wire.connect proxy.Listen
                  use! plainServer = listener.AcceptSocketAsync(Deadline.token ())

                  for toxic in [ Toxic.Latency(oneHourMs, 0L); Toxic.Slicer(1L, 0L, oneHourMs); Toxic.SlowClose oneHourMs ] do
                      let! _ = Subject.ok (client.AddToxicAsync("p", NewToxic.on Upstream toxic, Deadline.token ()))
                      ()

                  use! held = Wire.connect proxy.Listen
                  use! heldServer = listener.AcceptSocketAsync(Deadline.token ())
                  do! Wire.send held [| 1uy |]
                  do! Wire.send plain [| 1uy |]
                  do! (server :> IAsyncDisposable).DisposeAsync()

                  for socket in [ plain; plainServer; held; heldServer ] do
                      let! bytes, _ = Wire.readToEnd socket
                      Expect.isEmpty bytes "bytes"

                  let! proxyGone = refuses proxy.Listen
                  Expect.isTrue proxyGone "the proxy"
                  let! apiGone = refuses server.Url.Authority
                  Expect.isTrue apiGone "the API"
              })

          taskCase "allows the next one to start, repeatedly" (fun () ->
              task {
                  for _ in 1..20 do
                      do!
                          Subject.using 1 (fun subject ->
                              Line.on subject (fun line ->
                                  task {
                                      use! sockets = line.ConnectAsync()
                                      do! Wire.send sockets.Client [| 1uy |]
                                      let! _ = Wire.readExactly sockets.Server 1
                                      ()
                                  }))
              })

          taskCase "two servers have separate proxies" (fun () ->
              Subject.using 1 (fun first ->
                  Subject.using 2 (fun second ->
                      task {
                          let! _ = first.SendAsync("POST", "/proxies", ProxyApiTests.downProxy)
                          let! reply = second.SendAsync("GET", "/proxies/p")
                          Raw.expectError reply 404 "proxy not found"
                      })))

          taskCase "a start that is cancelled starts nothing" (fun () ->
              task {
                  use cancelled = new CancellationTokenSource()
                  do! cancelled.CancelAsync()
                  let mutable ended = false

                  try
                      let! _ = ToxiproxyServer.StartAsync(None, cancelled.Token)
                      ()
                  with :? OperationCanceledException ->
                      ended <- true

                  Expect.isTrue ended "cancelled"
              }) ]
