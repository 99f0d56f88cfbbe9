module Regatta.Transport.Tests.PeerHandshakeTests

open System
open System.Net
open System.Net.Sockets
open System.Text
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.Transport
open Regatta.Testing
open Regatta.Testing.TaskFixtures
open Regatta.Transport.Tests.PeerFixtures

let private ours = keyOf 1
let private helloFrame (bytes: byte array) = frame FrameKind.Hello 0L 0u bytes

/// What node 1 says when it dials node 2, as it should be.
let private good () = Hello.Encode("north", 1L, 2L, ours)

let private changed (position: int) =
    let bytes = good ()
    bytes[position] <- bytes[position] ^^^ 64uy
    helloFrame bytes

let private says site me you (key: SiteKey | null) = helloFrame (Hello.Encode(site, me, you, key))

/// First words without a proof of membership, and what node 2 writes to its log.
let private strangers =
    [ "another magic", changed 0, "does not speak the protocol between nodes"
      "another version", changed 4, $"format version {Regatta.Core.FormatVersion.Current ^^^ 64}, but"
      "another site's name", says "south" 1L 2L null, "Node 1 belongs to the site 'south', and node 2 to 'north'"
      "a name that looks like lines of a log", says "a\nb" 1L 2L null, "'a?b'"
      "an unknown node", says "north" 9L 2L null, "Node 9 is not a member of this site"
      "this node's own number", says "north" 2L 2L null, "Node 2 is not a member of this site"
      "another expectation", says "north" 1L 3L null, "Node 3 is expected here, but this is node 2"
      "the right name and node, and another site's key", says "north" 1L 2L (keyOf 7), "does not know the key of this site"
      "a proof with a changed bit", changed 60, "does not know the key of this site"
      "a hello that is too short", helloFrame ((good ())[..40]), "first message is damaged"
      "a hello that is too long", helloFrame (Array.append (good ()) [| 0uy |]), "first message is damaged"
      "a request", frame FrameKind.Request 1L 1u [| 1uy |], "does not speak the protocol"
      "HTTP", Encoding.ASCII.GetBytes "GET / HTTP/1.1\r\nHost: north\r\n\r\n", "does not speak the protocol" ]

let private hearsNothing (words: byte array, reason: string) =
    task {
        use site = new Site([ 1L; 2L; 3L ])
        use journal = new Journal()
        let! two = site.Start(2L, echo, journal)

        for _ in 1..3 do
            use stranger = new RawPeer(two.ListensAt)
            do! stranger.Send words
            let! heard = stranger.Heard()
            Expect.equal heard 0 "not a byte"

        do! journal.Has reason
        do! site.Stop 2L
        Expect.equal (journal.About reason).Length 1 "one warning, however often it was tried"

        Expect.equal
            (journal.Warnings
             |> List.filter (fun line -> not (line.Contains reason) && not (line.Contains("node 3", StringComparison.OrdinalIgnoreCase))))
            []
            "and no other"
    }

/// Errors of a member that it gets an answer for.
let private mistakes =
    [ "another site's name", says "south" 1L 2L ours, "Node 1 belongs to the site 'south', and node 2 to 'north'"
      "an unknown node", says "north" 9L 2L ours, "Node 9 is not a member of this site, according to node 2"
      "another expectation", says "north" 1L 3L ours, "Node 3 is expected here, but this is node 2"
      "a node with a higher number", says "north" 3L 2L ours, "the one with the lower id dials" ]

let private isTold (words: byte array, reason: string) =
    task {
        use site = new Site([ 1L; 2L; 3L ])
        use journal = new Journal()
        let! two = site.Start(2L, echo, journal)
        use member' = new RawPeer(two.ListensAt)
        do! member'.Send words
        let! kind, _, _, body = member'.Receive()
        Expect.equal kind FrameKind.Refused "a refusal"
        Expect.stringContains (Encoding.UTF8.GetString body) reason "its reason"
        member'.Finish()
        do! member'.Ended()
        do! journal.Has reason
    }

/// Settings under which nodes 1 and 2 of one site refuse each other.
let private disagreements =
    let base' = usual [ 1L; 2L ]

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
type private Answering() =
    let listener = new TcpListener(IPAddress.Loopback, 0)
    do listener.Start()
    member _.Address = listener.LocalEndpoint

    /// The next connection, and its first words.
    member _.Next() =
        task {
            let! client = listener.AcceptTcpClientAsync().WaitAsync patience
            let stranger = new RawPeer(client)
            let! kind, _, _, body = stranger.Receive()
            Expect.equal kind FrameKind.Hello "who dials says hello"
            return stranger, body
        }

    interface IDisposable with
        member _.Dispose() = listener.Dispose()

let private answered (answer: byte array -> byte array) (reason: string) =
    task {
        use site = new Site([ 1L; 2L ])
        use journal = new Journal()
        use other = new Answering()
        site.Addresses[2L] <- other.Address
        let! one = site.Start(1L, echo, journal)

        for _ in 1..3 do
            let! stranger, hello = other.Next()
            use stranger = stranger
            do! stranger.Send(answer hello)
            let! heard = stranger.Heard()
            Expect.equal heard 0 "nothing more is said"

        Expect.isFalse one[2L].IsConnected "no connection"
        do! site.Stop 1L
        Expect.equal (journal.About reason).Length 1 "one warning"
    }

let private welcome (key: SiteKey | null) (hello: byte array) = frame FrameKind.Accepted 0L 0u (Welcome.Encode(ReadOnlySpan hello, key))

/// Nodes 1 and 2, with or without a key.
let private meets (first: SiteKey option) (second: SiteKey option) =
    task {
        use site = new Site({ usual [ 1L; 2L ] with Key = fun id -> if id = 1L then first else second })
        // Node 1 may dial before the test knows its port.
        site.Addresses[1L] <- IPEndPoint(IPAddress.Loopback, 1)
        let! _ = pairOf site echo echo
        ()
    }

let tests =
    testList
        "Peer network, handshake"
        [ testList
              "an unknown peer gets no answer, and the log has the reason"
              [ for name, words, reason in strangers -> taskCase name (fun () -> hearsNothing (words, reason)) ]
          testList
              "a member gets the reason of a refusal"
              [ for name, words, reason in mistakes -> taskCase name (fun () -> isTold (words, reason)) ]

          testList
              "a node that dials refuses"
              [ taskCase "an answer with another site's key" (fun () -> answered (welcome (keyOf 7)) "does not know the key of this site")
                taskCase "anything but an answer" (fun () ->
                    answered (fun _ -> helloFrame [| 1uy |]) "does not speak the protocol between nodes") ]

          taskCase "data directories of two sites: the listening node logs it, the dialling one refers to that log"
          <| fun () ->
              task {
                  use site = new Site({ usual [ 1L; 2L ] with Key = fun id -> Some(keyOf (int id)) })
                  use first = new Journal()
                  use second = new Journal()
                  let! _ = site.Start(2L, echo, second)
                  let! one = site.Start(1L, echo, first)
                  do! second.Has "its data directory belongs to another site"
                  do! first.Has "its log has the reason"
                  do! site.Attempts 8
                  Expect.isFalse one[2L].IsConnected "no connection"
                  Expect.equal (first.Warnings.Length, second.Warnings.Length) (1, 1) "each once"
              }

          testList
              "both nodes of a site log once in what they differ"
              [ for name, setting, reason in disagreements ->
                    taskCase name (fun () ->
                        task {
                            use site = new Site(setting)
                            use first = new Journal()
                            use second = new Journal()
                            let! _ = site.Start(2L, echo, second)
                            let! one = site.Start(1L, echo, first)
                            do! first.Has reason
                            do! second.Has reason
                            do! site.Attempts 8
                            Expect.isFalse one[2L].IsConnected "no connection"
                            Expect.equal (first.About reason).Length 1 "node 1 tells its operator once"
                            Expect.stringContains (List.head (first.About reason)) "it refuses this node: " "whose words they are"
                            Expect.equal (second.About reason).Length 1 "node 2 as well"
                            Expect.stringContains (List.head (second.About reason)) "it is refused: " "and that they are its own"
                        }) ]

          taskCase "a node at the address of another one is refused by both"
          <| fun () ->
              task {
                  use site = new Site([ 1L; 2L; 3L ])
                  use first = new Journal()
                  use third = new Journal()
                  let! three = site.Start(3L, echo, third)
                  site.Addresses[2L] <- three.ListensAt
                  let! one = site.Start(1L, echo, first)
                  do! first.Has "Node 2 is expected here, but this is node 3"
                  do! third.Has "Node 2 is expected here, but this is node 3"
                  do! connected one 3L
                  Expect.isFalse one[2L].IsConnected "that is not node 2"
              }

          testList
              "a node with an empty disk is identified by its address"
              [ taskCase "the one that dials" (fun () -> meets None (Some ours))
                taskCase "the one that listens" (fun () -> meets (Some ours) None)
                taskCase "both, before the site is created" (fun () -> meets None None)

                taskCase "and not at another address"
                <| fun () ->
                    task {
                        use site = new Site([ 1L; 2L ])
                        use journal = new Journal()
                        site.Addresses[1L] <- IPEndPoint(IPAddress.Parse "192.0.2.1", 1)
                        let! two = site.Start(2L, echo, journal)
                        use stranger = new RawPeer(two.ListensAt)
                        do! stranger.Send(says "north" 1L 2L null)
                        let! heard = stranger.Heard()
                        Expect.equal heard 0 "not a byte"
                        do! journal.Has "127.0.0.1 is not an address of node 1"
                    }

                taskCase "and cannot replace another node"
                <| fun () ->
                    task {
                        use site = new Site([ 1L; 2L ])
                        use journal = new Journal()
                        let! two = site.Start(2L, echo, journal)
                        let! one = site.Start(1L, echo)
                        do! connected two 1L
                        do! connected one 2L
                        use stranger = new RawPeer(two.ListensAt)
                        do! stranger.Send(says "north" 1L 2L null)
                        let! heard = stranger.Heard()
                        Expect.equal heard 0 "not a byte"
                        do! journal.Has "node 1 is connected"
                        let! reply = soonResult (call one 2L 1L [| 5uy |])
                        Expect.equal reply [| 5uy |] "the member goes on"
                        Expect.isEmpty (journal.About "replaced by a newer connection") "over the same connection"
                    } ]

          taskCase "a replayed hello is refused"
          <| fun () ->
              task {
                  use site = new Site([ 1L; 2L ])
                  use journal = new Journal()
                  let! two = site.Start(2L, echo, journal)
                  use stranger = new RawPeer(two.ListensAt)
                  do! stranger.Send(helloFrame (good ()))
                  let! kind, _, _, _ = stranger.Receive()
                  Expect.equal kind FrameKind.Accepted "it looks like a member"
                  do! stranger.Send(frame FrameKind.Accepted 0L 0u (Array.zeroCreate SiteKey.ProofBytes))
                  let! heard = stranger.Heard()
                  Expect.equal heard 0 "nothing more"
                  do! journal.Has "replays a recorded handshake"
                  Expect.isFalse two[1L].IsConnected "it is none"
              }

          taskCase "idle connections do not keep a member out"
          <| fun () ->
              task {
                  use site = new Site([ 1L; 2L ])
                  let! two = site.Start(2L, echo)
                  let silent = [ for _ in 1..300 -> new RawPeer(two.ListensAt) ]
                  let! one = site.Start(1L, echo)
                  do! connected one 2L
                  // Some stay until their time is over. Handshakes begin in any order, so those need not be the last ones.
                  let ends = Task.WhenEach(silent |> List.map _.Ended())
                  do! soon (Linq.AsyncEnumerable.ElementAtAsync(ends, 99).AsTask())
                  silent |> List.iter (fun stranger -> (stranger :> IDisposable).Dispose())
              }

          taskCase "unknown peers cannot fill the log, and a member's reason is logged when it changes"
          <| fun () ->
              task {
                  use site = new Site([ 1L; 2L ])
                  use journal = new Journal()
                  let! two = site.Start(2L, echo, journal)

                  for number in 1..50 do
                      use stranger = new RawPeer(two.ListensAt)
                      do! stranger.Send(says "north" (int64 (100 + number)) 2L null)
                      do! stranger.Ended()

                  do! site.Stop 2L
                  Expect.equal journal.Warnings.Length ConnectionLog.LinesPerMinute "lines of fifty reasons"
              } ]
