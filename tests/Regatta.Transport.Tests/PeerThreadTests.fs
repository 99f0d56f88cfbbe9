/// One-way messages, which carry Raft, never wait for the thread pool or for calls (docs/design/limits.md#isolation-between-tables).
module Regatta.Transport.Tests.PeerThreadTests

open System
open System.Collections.Concurrent
open System.Threading.Tasks
open Expecto
open Regatta.Testing
open Regatta.Testing.TaskFixtures
open Regatta.Transport
open Regatta.Transport.Tests.PeerFixtures

/// Sends messages beside unanswered calls, while the pool is stopped.
let private exchange (config: SiteConfig) =
    task {
        use site = new Site(config)
        use received = new BlockingCollection<byte array>()

        let receiver =
            { new IPeerHandler with
                member _.HandleAsync(_, _, _, request, _) = ValueTask<ReadOnlyMemory<byte>> request
                member _.Receive(_, _, message) = received.Add(message.ToArray()) }

        let! node1, node2 = connectedPair site receiver receiver
        let! _ = awaitResult (Task.WhenAll(call node1 2L 0L [||], call node2 1L 0L [||]))
        let calls = ResizeArray<Task>()

        do!
            StoppedPool.run (fun () ->
                // The large message exceeds the socket's buffers.
                for size in [ 1; 12_000_000; 1 ] do
                    for node, peer in [ node1, 2L; node2, 1L ] do
                        let sent = Array.init size byte
                        calls.Add(call node peer 0L (Array.zeroCreate 100_000))
                        node[peer].Post(PeerMethod.Frame, ReadOnlyMemory sent)
                        let mutable message = [||]
                        Expect.isTrue (received.TryTake(&message, testTimeout)) $"{size} bytes arrive"
                        Expect.isTrue (message = sent) "unchanged")

        do! await (Task.WhenAll calls)
    }

let tests =
    testList
        "Peer network, while the thread pool runs nothing"
        [ taskCase "messages of any size arrive" (fun () -> exchange (defaultConfig [ 1L; 2L ]))

          taskCase "messages of any size arrive over TLS" (fun () ->
              PeerTlsTests.withCertificates (fun issued ->
                  exchange
                      { defaultConfig [ 1L; 2L ] with
                          Certificates = fun id -> PeerTlsTests.certificate issued "ours" [ $"node-%d{id}" ] 0.0 })) ]
    |> testSequenced
