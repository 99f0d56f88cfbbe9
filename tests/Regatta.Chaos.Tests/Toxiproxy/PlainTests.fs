module Regatta.Chaos.Tests.Toxiproxy.PlainTests

open System.Net
open System.Net.Sockets
open System.Threading.Tasks
open Expecto
open Regatta.Testing
open Regatta.Toxiproxy

let private expectClosed (socket: Socket) what =
    task {
        let! bytes, closeKind = Wire.readToEnd socket
        Expect.isEmpty bytes what
        Expect.equal closeKind Wire.Closed what
    }

let tests =
    testList
        "without toxics"
        [ Line.test "all bytes arrive in order, in both directions at once" (fun line ->
              task {
                  use! sockets = line.ConnectAsync()
                  let upstreamBytes = Wire.bytes Seed.current 3_000_000
                  let downstreamBytes = Wire.bytes (Seed.current + 1) 2_000_000
                  let sending = Task.WhenAll [| Wire.send sockets.Client upstreamBytes; Wire.send sockets.Server downstreamBytes |]

                  let receiving =
                      Task.WhenAll
                          [| Wire.readExactly sockets.Server upstreamBytes.Length
                             Wire.readExactly sockets.Client downstreamBytes.Length |]

                  let! _ = sending
                  let! received = receiving
                  Expect.isTrue (received[0] = upstreamBytes) "upstream"
                  Expect.isTrue (received[1] = downstreamBytes) "downstream"
              })

          Line.test "many connections do not mix their bytes" (fun line ->
              task {
                  let runClient seed =
                      task {
                          use! client = Wire.connect line.Address
                          let bytes = Wire.bytes seed 5_000
                          do! Wire.send client bytes
                          let! echoed = Wire.readExactly client bytes.Length
                          Expect.isTrue (echoed = bytes) $"connection {seed}"
                      }

                  let echo (socket: Socket) =
                      task {
                          let! bytes = Wire.readExactly socket 5_000
                          do! Wire.send socket bytes
                      }

                  let clients = [| for seed in 1..50 -> runClient seed |]

                  for _ in 1..50 do
                      use! server = line.AcceptAsync()
                      do! echo server

                  let! _ = Task.WhenAll clients
                  ()
              })

          Line.test "what was sent before the end arrives, and then the end, when the client closes" (fun line ->
              task {
                  use! sockets = line.ConnectAsync()
                  let bytes = Wire.bytes Seed.current 500_000
                  do! Wire.send sockets.Client bytes
                  sockets.Client.Dispose()
                  let! arrived, closeKind = Wire.readToEnd sockets.Server
                  Expect.isTrue (arrived = bytes) "bytes"
                  Expect.equal closeKind Wire.Closed "ending"
              })

          Line.test "what was sent before the end arrives, and then the end, when the server closes" (fun line ->
              task {
                  use! sockets = line.ConnectAsync()
                  let bytes = Wire.bytes Seed.current 500_000
                  do! Wire.send sockets.Server bytes
                  sockets.Server.Dispose()
                  let! arrived, closeKind = Wire.readToEnd sockets.Client
                  Expect.isTrue (arrived = bytes) "bytes"
                  Expect.equal closeKind Wire.Closed "ending"
              })

          Line.test "a side that ends its stream ends the connection for both" (fun line ->
              task {
                  use! sockets = line.ConnectAsync()
                  sockets.Client.Shutdown SocketShutdown.Send
                  do! expectClosed sockets.Server "the server"
                  do! expectClosed sockets.Client "the client"
              })

          Line.test "if the server is unreachable, the client's connection is closed" (fun line ->
              task {
                  line.StopServer()
                  use! client = Wire.connect line.Address
                  do! expectClosed client "the client"
              })

          Line.test "disabling closes the listener and all connections" (fun line ->
              task {
                  use! first = line.ConnectAsync()
                  use! second = line.ConnectAsync()
                  do! line.ChangeAsync ProxyChange.disable

                  for sockets in [ first; second ] do
                      do! expectClosed sockets.Client "client"
                      do! expectClosed sockets.Server "server"

                  let! refused =
                      task {
                          try
                              use! _ = Wire.connect line.Address
                              return false
                          with :? SocketException as e ->
                              return e.SocketErrorCode = SocketError.ConnectionRefused
                      }

                  Expect.isTrue refused "refused"
                  do! line.ChangeAsync ProxyChange.enable
                  use! third = line.ConnectAsync()
                  do! Wire.send third.Client [| 1uy |]
                  let! bytes = Wire.readExactly third.Server 1
                  Expect.equal bytes [| 1uy |] "enabled again"
              })

          Line.test "disabling ends a connection whose client does not read" (fun line ->
              task {
                  use! sockets = line.ConnectAsync()
                  let sending = Wire.sendUntilBroken sockets.Server (Array.zeroCreate 100_000)
                  do! line.ChangeAsync ProxyChange.disable
                  do! sending
              })

          Line.test "deleting a proxy closes its connections" (fun line ->
              task {
                  use! sockets = line.ConnectAsync()
                  do! Subject.ok (line.Client.DeleteProxyAsync(Line.Name, Deadline.token ()))
                  do! expectClosed sockets.Client "client"
                  do! expectClosed sockets.Server "server"
              })

          Line.test "a new upstream closes the connections, and new ones lead there" (fun line ->
              task {
                  use! sockets = line.ConnectAsync()
                  use other = new TcpListener(IPAddress.Loopback, 0)
                  other.Start()
                  do! line.ChangeAsync { ProxyChange.none with Upstream = Some(string other.LocalEndpoint) }
                  do! expectClosed sockets.Client "client"
                  do! expectClosed sockets.Server "server"
                  use! client = Wire.connect line.Address
                  use! server = other.AcceptSocketAsync(Deadline.token ())
                  do! Wire.send client [| 7uy |]
                  let! bytes = Wire.readExactly server 1
                  Expect.equal bytes [| 7uy |] "the other server"
              })

          Line.test "populating keeps connections if the addresses are equal, and closes them otherwise" (fun line ->
              task {
                  use! sockets = line.ConnectAsync()
                  let! proxy = Subject.ok (line.Client.ProxyAsync(Line.Name, Deadline.token ()))
                  let same: NewProxy = { Name = proxy.Name; Listen = proxy.Listen; Upstream = proxy.Upstream; Enabled = true }
                  let! _ = Subject.ok (line.Client.PopulateAsync([ same ], Deadline.token ()))
                  do! Wire.send sockets.Client [| 1uy |]
                  let! bytes = Wire.readExactly sockets.Server 1
                  Expect.equal bytes [| 1uy |] "it is still there"
                  let! _ = Subject.ok (line.Client.PopulateAsync([ { same with Upstream = "127.0.0.1:9" } ], Deadline.token ()))
                  do! expectClosed sockets.Client "client"
                  do! expectClosed sockets.Server "server"
              }) ]
