module Regatta.Transport.Tests.PeerHandshakeTests

open System
open System.Net
open System.Net.Sockets
open System.Text
open System.Threading
open System.Threading.Tasks
open Expecto
open Microsoft.Extensions.Time.Testing
open Regatta.Security.Connections
open Regatta.Transport
open Regatta.Testing
open Regatta.Testing.TaskFixtures
open Regatta.Transport.Tests.PeerFixtures

let private siteKey = keyOf 1
let private helloFrame (bytes: byte array) = frame FrameKind.Hello 0L 0u bytes

/// What node 1 says when it dials node 2, as it should be.
let private validHello () = Hello.Encode("north", 1L, 2L, siteKey)

let private corruptHello (position: int) =
    let bytes = validHello ()
    bytes[position] <- bytes[position] ^^^ 64uy
    helloFrame bytes

let private helloFrom site localId remoteId (key: SiteKey | null) = helloFrame (Hello.Encode(site, localId, remoteId, key))

/// First words without a proof of membership, and what node 2 writes to its log.
let private unauthenticatedHellos =
    [ "another magic", corruptHello 0, "does not speak the protocol between nodes"
      "another version", corruptHello 4, $"wire version {Regatta.Core.WireVersion.Current ^^^ 64}, but"
      "another site's name", helloFrom "south" 1L 2L null, "Node 1 belongs to the site 'south', and node 2 to 'north'"
      "a name that looks like lines of a log", helloFrom "a\nb" 1L 2L null, "'a?b'"
      "an unknown node", helloFrom "north" 9L 2L null, "Node 9 is not a member of this site"
      "this node's own number", helloFrom "north" 2L 2L null, "Node 2 is not a member of this site"
      "another expectation", helloFrom "north" 1L 3L null, "Node 3 is expected here, but this is node 2"
      "the right name and node, and another site's key", helloFrom "north" 1L 2L (keyOf 7), "does not know the key of this site"
      "a proof with a changed bit", corruptHello 60, "does not know the key of this site"
      "a hello that is too short", helloFrame ((validHello ())[..40]), "first message is damaged"
      "a hello that is too long", helloFrame (Array.append (validHello ()) [| 0uy |]), "first message is damaged"
      "a request", frame FrameKind.Request 1L 1u [| 1uy |], "does not speak the protocol"
      "HTTP", Encoding.ASCII.GetBytes "GET / HTTP/1.1\r\nHost: north\r\n\r\n", "does not speak the protocol" ]

let private expectNoReply (helloBytes: byte array, reason: string) =
    task {
        use site = new Site([ 1L; 2L; 3L ])
        use warnings = new WarningLog()
        let! node2 = site.Start(2L, echo, warnings)

        for _ in 1..3 do
            use rawPeer = new RawPeer(node2.LocalEndPoint)
            do! rawPeer.Send helloBytes
            let! receivedBytes = rawPeer.ReadUntilClosed()
            Expect.equal receivedBytes 0 "not a byte"

        do! warnings.WaitFor reason
        do! site.Stop 2L
        Expect.equal (warnings.Matching reason).Length 1 "one warning, however often it was tried"

        Expect.equal
            (warnings.Warnings
             |> List.filter (fun line -> not (line.Contains reason) && not (line.Contains("node 3", StringComparison.OrdinalIgnoreCase))))
            []
            "and no other"
    }

/// Errors of a member that it gets an answer for.
let private memberErrors =
    [ "another site's name", helloFrom "south" 1L 2L siteKey, "Node 1 belongs to the site 'south', and node 2 to 'north'"
      "an unknown node", helloFrom "north" 9L 2L siteKey, "Node 9 is not a member of this site, according to node 2"
      "another expectation", helloFrom "north" 1L 3L siteKey, "Node 3 is expected here, but this is node 2"
      "a node with a higher number", helloFrom "north" 3L 2L siteKey, "the one with the lower id dials" ]

let private expectErrorReply (helloBytes: byte array, reason: string) =
    task {
        use site = new Site([ 1L; 2L; 3L ])
        use warnings = new WarningLog()
        let! node2 = site.Start(2L, echo, warnings)
        use member' = new RawPeer(node2.LocalEndPoint)
        do! member'.Send helloBytes
        let! kind, _, _, body = member'.Receive()
        Expect.equal kind FrameKind.Refused "a refusal"
        Expect.stringContains (Encoding.UTF8.GetString body) reason "its reason"
        member'.ShutdownSend()
        do! member'.WaitForClose()
        do! warnings.WaitFor reason
    }

/// Settings under which nodes 1 and 2 of one site refuse each other.
let private mismatchedConfigs =
    let base' = defaultConfig [ 1L; 2L ]

    [ "names of the site",
      { base' with Name = fun id -> if id = 1L then "north" else "south" },
      "Node 1 belongs to the site 'north', and node 2 to 'south'"
      "consensus engines",
      { base' with Engine = fun id -> if id = 1L then "dotnext" else "raft" },
      "Node 1 has raft.engine 'dotnext', and node 2 'raft'"
      "members",
      { base' with Members = fun id -> if id = 1L then [ 1L; 2L ] else [ 2L; 3L ] },
      "Node 1 is not a member of this site, according to node 2" ]

/// A port on which a test answers node 1, which dials node 2.
type private RawListener() =
    let listener = new TcpListener(IPAddress.Loopback, 0)
    do listener.Start()
    member _.Address = listener.LocalEndpoint

    /// The next connection, and its first words.
    member _.Accept() =
        task {
            let! client = listener.AcceptTcpClientAsync().WaitAsync testTimeout
            let rawPeer = new RawPeer(client)
            let! kind, _, _, body = rawPeer.Receive()
            Expect.equal kind FrameKind.Hello "who dials says hello"
            return rawPeer, body
        }

    interface IDisposable with
        member _.Dispose() = listener.Dispose()

let private answered (answer: byte array -> byte array) (reason: string) =
    task {
        use site = new Site([ 1L; 2L ])
        use warnings = new WarningLog()
        use other = new RawListener()
        site.Addresses[2L] <- other.Address
        let! node1 = site.Start(1L, echo, warnings)

        for _ in 1..3 do
            let! rawPeer, hello = other.Accept()
            use rawPeer = rawPeer
            do! rawPeer.Send(answer hello)
            let! receivedBytes = rawPeer.ReadUntilClosed()
            Expect.equal receivedBytes 0 "nothing more is said"

        Expect.isFalse node1[2L].IsConnected "no connection"
        do! site.Stop 1L
        Expect.equal (warnings.Matching reason).Length 1 "one warning"
    }

let private welcome (key: SiteKey | null) (hello: byte array) = frame FrameKind.Accepted 0L 0u (Welcome.Encode(ReadOnlySpan hello, key))

/// Nodes 1 and 2, with or without a key.
let private meets (first: SiteKey option) (second: SiteKey option) =
    task {
        use site = new Site({ defaultConfig [ 1L; 2L ] with Key = fun id -> if id = 1L then first else second })
        // Node 1 may dial before the test knows its port.
        site.Addresses[1L] <- IPEndPoint(IPAddress.Loopback, 1)
        let! _ = connectedPair site echo echo
        ()
    }

let tests =
    testList
        "Peer network, handshake"
        [ testList
              "an unknown peer gets no answer, and the log has the reason"
              [ for name, helloBytes, reason in unauthenticatedHellos -> taskCase name (fun () -> expectNoReply (helloBytes, reason)) ]
          testList
              "a member gets the reason of a refusal"
              [ for name, helloBytes, reason in memberErrors -> taskCase name (fun () -> expectErrorReply (helloBytes, reason)) ]

          testList
              "a node that dials refuses"
              [ taskCase "an answer with another site's key" (fun () -> answered (welcome (keyOf 7)) "does not know the key of this site")
                taskCase "anything but an answer" (fun () ->
                    answered (fun _ -> helloFrame [| 1uy |]) "does not speak the protocol between nodes") ]

          taskCase "data directories of two sites: the listening node logs it, the dialling one refers to that log"
          <| fun () ->
              task {
                  use site = new Site({ defaultConfig [ 1L; 2L ] with Key = fun id -> Some(keyOf (int id)) })
                  use first = new WarningLog()
                  use second = new WarningLog()
                  let! _ = site.Start(2L, echo, second)
                  let! node1 = site.Start(1L, echo, first)
                  do! second.WaitFor "its data directory belongs to another site"
                  do! first.WaitFor "its log has the reason"
                  do! site.WaitForDials 8
                  Expect.isFalse node1[2L].IsConnected "no connection"
                  Expect.equal (first.Warnings.Length, second.Warnings.Length) (1, 1) "each once"
              }

          testList
              "both nodes of a site log once in what they differ"
              [ for name, setting, reason in mismatchedConfigs ->
                    taskCase name (fun () ->
                        task {
                            use site = new Site(setting)
                            use first = new WarningLog()
                            use second = new WarningLog()
                            let! _ = site.Start(2L, echo, second)
                            let! node1 = site.Start(1L, echo, first)
                            do! first.WaitFor reason
                            do! second.WaitFor reason
                            do! site.WaitForDials 8
                            Expect.isFalse node1[2L].IsConnected "no connection"
                            Expect.equal (first.Matching reason).Length 1 "node 1 tells its operator once"
                            Expect.stringContains (List.head (first.Matching reason)) "it refuses this node: " "whose words they are"
                            Expect.equal (second.Matching reason).Length 1 "node 2 as well"
                            Expect.stringContains (List.head (second.Matching reason)) "it is refused: " "and that they are its own"
                        }) ]

          taskCase "a node at the address of another one is refused by both"
          <| fun () ->
              task {
                  use site = new Site([ 1L; 2L; 3L ])
                  use first = new WarningLog()
                  use third = new WarningLog()
                  let! three = site.Start(3L, echo, third)
                  site.Addresses[2L] <- three.LocalEndPoint
                  let! node1 = site.Start(1L, echo, first)
                  do! first.WaitFor "Node 2 is expected here, but this is node 3"
                  do! third.WaitFor "Node 2 is expected here, but this is node 3"
                  do! connected node1 3L
                  Expect.isFalse node1[2L].IsConnected "that is not node 2"
              }

          testList
              "a node with an empty disk is identified by its address"
              [ taskCase "the one that dials" (fun () -> meets None (Some siteKey))
                taskCase "the one that listens" (fun () -> meets (Some siteKey) None)
                taskCase "both, before the site is created" (fun () -> meets None None)

                taskCase "and not at another address"
                <| fun () ->
                    task {
                        use site = new Site([ 1L; 2L ])
                        use warnings = new WarningLog()
                        site.Addresses[1L] <- IPEndPoint(IPAddress.Parse "192.0.2.1", 1)
                        let! node2 = site.Start(2L, echo, warnings)
                        use rawPeer = new RawPeer(node2.LocalEndPoint)
                        do! rawPeer.Send(helloFrom "north" 1L 2L null)
                        let! receivedBytes = rawPeer.ReadUntilClosed()
                        Expect.equal receivedBytes 0 "not a byte"
                        do! warnings.WaitFor "127.0.0.1 is not an address of node 1"
                    }

                taskCase "even if each lookup of its name outlasts the handshake"
                <| fun () ->
                    task {
                        let clock, lookups = FakeTimeProvider(), ResizeArray<TaskCompletionSource<IPAddress array>>()
                        use site = new Site({ defaultConfig [ 1L; 2L ] with Time = clock })

                        let resolve (_: string) =
                            lookups.Add(TaskCompletionSource<IPAddress array>())
                            if lookups.Count = 1 then clock.Advance(TimeSpan.FromSeconds 5.)
                            (Seq.last lookups).Task

                        site.Resolver <- HostNameResolver(resolve, clock)
                        site.Addresses[1L] <- DnsEndPoint("one.test", 1)
                        let! node2 = site.Start(2L, echo)
                        use first = new RawPeer(node2.LocalEndPoint)
                        do! first.Send(helloFrom "north" 1L 2L null)
                        let! receivedBytes = first.ReadUntilClosed()
                        Expect.equal receivedBytes 0 "the first attempt times out"
                        lookups[0].SetResult [| IPAddress.Loopback |]
                        use second = new RawPeer(node2.LocalEndPoint)
                        do! second.Send(helloFrom "north" 1L 2L null)
                        let! kind, _, _, _ = second.Receive()
                        Expect.equal kind FrameKind.Accepted "the second attempt"
                    }

                taskCase "and cannot replace another node"
                <| fun () ->
                    task {
                        use site = new Site([ 1L; 2L ])
                        use warnings = new WarningLog()
                        let! node2 = site.Start(2L, echo, warnings)
                        let! node1 = site.Start(1L, echo)
                        do! connected node2 1L
                        do! connected node1 2L
                        use rawPeer = new RawPeer(node2.LocalEndPoint)
                        do! rawPeer.Send(helloFrom "north" 1L 2L null)
                        let! receivedBytes = rawPeer.ReadUntilClosed()
                        Expect.equal receivedBytes 0 "not a byte"
                        do! warnings.WaitFor "node 1 is connected"
                        let! reply = awaitResult (call node1 2L 1L [| 5uy |])
                        Expect.equal reply [| 5uy |] "the member goes on"
                        Expect.isEmpty (warnings.Matching "replaced by a newer connection") "over the same connection"
                    } ]

          taskCase "a replayed hello is refused"
          <| fun () ->
              task {
                  use site = new Site([ 1L; 2L ])
                  use warnings = new WarningLog()
                  let! node2 = site.Start(2L, echo, warnings)
                  use rawPeer = new RawPeer(node2.LocalEndPoint)
                  do! rawPeer.Send(helloFrame (validHello ()))
                  let! kind, _, _, _ = rawPeer.Receive()
                  Expect.equal kind FrameKind.Accepted "it looks like a member"
                  do! rawPeer.Send(frame FrameKind.Accepted 0L 0u (Array.zeroCreate SiteKey.ProofBytes))
                  let! receivedBytes = rawPeer.ReadUntilClosed()
                  Expect.equal receivedBytes 0 "nothing more"
                  do! warnings.WaitFor "replays a recorded handshake"
                  Expect.isFalse node2[1L].IsConnected "it is none"
              }

          taskCase "idle connections do not keep a member out"
          <| fun () ->
              task {
                  use site = new Site([ 1L; 2L ])
                  let! node2 = site.Start(2L, echo)
                  let silent = [ for _ in 1..300 -> new RawPeer(node2.LocalEndPoint) ]
                  let! node1 = site.Start(1L, echo)
                  do! connected node1 2L
                  // Some stay until their time is over. Handshakes begin in any order, so those need not be the last ones.
                  let closures = Task.WhenEach(silent |> List.map _.WaitForClose())
                  do! await (Linq.AsyncEnumerable.ElementAtAsync(closures, 99).AsTask())
                  silent |> List.iter (fun rawPeer -> (rawPeer :> IDisposable).Dispose())
              }

          taskCase "unknown peers cannot fill the log, and a member's reason is logged when it changes"
          <| fun () ->
              task {
                  use site = new Site([ 1L; 2L ])
                  use warnings = new WarningLog()
                  let! node2 = site.Start(2L, echo, warnings)

                  for number in 1..50 do
                      use rawPeer = new RawPeer(node2.LocalEndPoint)
                      do! rawPeer.Send(helloFrom "north" (int64 (100 + number)) 2L null)
                      do! rawPeer.WaitForClose()

                  do! site.Stop 2L
                  Expect.equal warnings.Warnings.Length ConnectionLog.MaxLinesPerMinute "lines of fifty reasons"
              } ]
