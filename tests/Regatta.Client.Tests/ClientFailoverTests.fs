module ClientFailoverTests

open System
open System.IO
open System.Net
open System.Net.Sockets
open System.Threading
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Client
open Regatta.Protocol.Channels
open Regatta.Protocol.Mvcc
open Regatta.Protocol.V1
open FakeSite
open ClientCalls
open RawNodes

/// Accepts connections without answering, like the system for a paused process.
type private SilentServer() =
    let listener = new TcpListener(IPAddress.Loopback, 0)
    do listener.Start()
    member _.Endpoint = string listener.LocalEndpoint

    /// Everything that clients have sent. Call it after the last client has finished.
    member _.Received() =
        task {
            use! connection = listener.AcceptTcpClientAsync()
            use received = new MemoryStream()

            try
                do! connection.GetStream().CopyToAsync received
            with :? IOException ->
                ()

            return Text.Encoding.ASCII.GetString(received.ToArray())
        }

    interface IDisposable with
        member _.Dispose() = listener.Dispose()

let private failover =
    testList
        "With several endpoints"
        [ taskCase "reads and writes skip a node that does not run" (fun () ->
              task {
                  use refusingEndpoint = new RefusingEndpoint()
                  use! site = start ()

                  for call in [ "read"; "write" ] do
                      use client = connect longTimeout [ refusingEndpoint.Endpoint; site.Endpoint ]

                      if call = "read" then
                          let! _ = client.Kv.RangeAsync(get "a", noCancellation)
                          ()
                      else
                          let! _ = client.Kv.PutAsync(put "a" "1", noCancellation)
                          ()

                  Expect.sequenceEqual site.State.Calls [ "Range"; "Put" ] "both arrived"
              })

          taskCase "reads and writes skip a node that accepts connections but does not answer, and send it no request" (fun () ->
              task {
                  use! site = start ()

                  let pass (call: RegattaClient -> Task<unit>) =
                      task {
                          use silent = new SilentServer()
                          // A third of it is spent with the silent one.
                          use client = connect (TimeSpan.FromSeconds 12.0) [ silent.Endpoint; site.Endpoint ]
                          do! call client
                          // A paused process would execute a request that it finds when it continues.
                          let! received = silent.Received()
                          Expect.equal received "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" "nothing but the greeting"
                      }

                  let reading =
                      pass (fun client ->
                          task {
                              let! _ = client.Kv.RangeAsync(get "a", noCancellation)
                              ()
                          })

                  let writing =
                      pass (fun client ->
                          task {
                              let! _ = client.Kv.PutAsync(put "a" "1", noCancellation)
                              ()
                          })

                  do! reading
                  do! writing
                  Expect.containsAll site.State.Calls [ "Range"; "Put" ] "both arrived"
              })

          taskCase "a read skips a node that answers UNAVAILABLE, a write is not repeated elsewhere" (fun () ->
              task {
                  use! broken = start ()
                  use! site = start ()
                  broken.State.Fault <- fun _ _ -> refuseWith StatusCode.Unavailable "no leader"
                  use client = connect longTimeout [ broken.Endpoint; site.Endpoint ]
                  let! _ = client.Kv.RangeAsync(get "a", noCancellation)
                  Expect.sequenceEqual site.State.Calls [ "Range" ] "the read went on"
                  use secondClient = connect longTimeout [ broken.Endpoint; site.Endpoint ]
                  let! e = catchFailure (secondClient.Kv.PutAsync(put "a" "1", noCancellation))
                  Expect.equal e.Kind FailureKind.OutcomeUnknown "kind"
                  Expect.stringContains e.Message "no leader" "the node's own words"
                  Expect.sequenceEqual site.State.Calls [ "Range" ] "the write did not go on"
                  let! _ = secondClient.Kv.PutAsync(put "a" "2", noCancellation)
                  Expect.sequenceEqual site.State.Calls [ "Range"; "Put" ] "the next one goes where it may be taken"
              })

          taskCase "a write is repeated at the next node if the first one says that nothing was written" (fun () ->
              task {
                  use! leaderless = start ()
                  use! site = start ()
                  leaderless.State.Fault <- fun _ _ -> refuseWithOutcome WriteOutcome.NotApplied StatusCode.Unavailable "no leader"
                  use client = connect longTimeout [ leaderless.Endpoint; site.Endpoint ]
                  let! _ = client.Kv.PutAsync(put "a" "1", noCancellation)
                  Expect.sequenceEqual leaderless.State.Calls [ "Put" ] "asked first"
                  Expect.sequenceEqual site.State.Calls [ "Put" ] "and then the next one"
              })

          taskCase "if one node refuses and the last one is down, the error has the first one's reason" (fun () ->
              task {
                  use! leaderless = start ()
                  use down = new RefusingEndpoint()
                  leaderless.State.Fault <- fun _ _ -> refuseWithOutcome WriteOutcome.NotApplied StatusCode.Unavailable "no leader"
                  use client = connect longTimeout [ leaderless.Endpoint; down.Endpoint ]
                  let! e = catchFailure (client.Kv.PutAsync(put "a" "1", noCancellation))
                  Expect.equal e.Kind FailureKind.Unreachable "nothing was written"
                  Expect.stringContains e.Message "no leader" "the node's own words"
              })

          taskCase "after a write timed out at a node, the next call goes to another one, and the write is not repeated" (fun () ->
              task {
                  use! silent = start ()
                  use! site = start ()
                  let neverCompleted = TaskCompletionSource()
                  silent.State.Fault <- fun _ _ -> neverCompleted.Task
                  // The second write, with the connection for it, must be done in that time, too.
                  use client = connect (TimeSpan.FromSeconds 3.0) [ silent.Endpoint; site.Endpoint ]
                  let! e = catchFailure (client.Kv.PutAsync(put "a" "1", noCancellation))
                  Expect.equal e.Kind FailureKind.OutcomeUnknown "kind"
                  Expect.isEmpty site.State.Calls "not repeated"
                  let! _ = client.Kv.PutAsync(put "a" "2", noCancellation)
                  neverCompleted.SetResult()
                  Expect.sequenceEqual site.State.Calls [ "Put" ] "the next one"
              })

          // The answer of a port for health and metrics, and that of a proxy without its server.
          for answer, cause in
              [ "HTTP/1.1 400 Bad Request\r\n\r\n", "does not speak gRPC; is it the port for clients?"; "", "connection closed" ] do
              taskCase $"a write skips a server that is not a node: {cause}" (fun () ->
                  task {
                      use listener = new TcpListener(IPAddress.Loopback, 0)
                      listener.Start()

                      let serving =
                          task {
                              for _ in 1..2 do
                                  use! connection = listener.AcceptTcpClientAsync()
                                  do! connection.GetStream().ReadExactlyAsync((Array.zeroCreate 24).AsMemory())
                                  do! connection.GetStream().WriteAsync(ReadOnlyMemory(Text.Encoding.ASCII.GetBytes answer))
                          }

                      use! site = start ()
                      use client = connect longTimeout [ string listener.LocalEndpoint; site.Endpoint ]
                      let! _ = client.Kv.PutAsync(put "a" "1", noCancellation)
                      Expect.sequenceEqual site.State.Calls [ "Put" ] "it arrived"
                      use alone = connect longTimeout [ string listener.LocalEndpoint ]
                      let! e = catchFailure (alone.Kv.PutAsync(put "a" "1", noCancellation))
                      do! serving
                      Expect.equal e.Kind FailureKind.Unreachable "nothing can have happened"
                      Expect.stringContains e.Message cause "message"
                  })

          taskCase "a write skips a node that stops between the new connection and its first call" (fun () ->
              task {
                  use! site = start ()

                  // .NET fails such a call in more than one way, depending on which of its threads is first.
                  for _ in 1..20 do
                      use stopping = new RawNode(GoesAway)
                      use client = connect longTimeout [ stopping.Endpoint; site.Endpoint ]
                      let! _ = client.Kv.PutAsync(put "a" "1", noCancellation)
                      ()

                  Expect.sequenceEqual site.State.Calls (List.replicate 20 "Put") "each arrived once"
              })

          taskCase "when the connection closes during a call, a read is repeated and a write is not" (fun () ->
              task {
                  use! site = start ()
                  use first = new RawNode(ClosesAfterRequest)
                  use client = connect longTimeout [ first.Endpoint; site.Endpoint ]
                  let! e = catchFailure (client.Kv.PutAsync(put "a" "1", noCancellation))
                  Expect.equal e.Kind FailureKind.OutcomeUnknown "kind"
                  Expect.isEmpty site.State.Calls "nothing went on"
                  use second = new RawNode(ClosesAfterRequest)
                  use secondClient = connect longTimeout [ second.Endpoint; site.Endpoint ]
                  let! _ = secondClient.Kv.RangeAsync(get "a", noCancellation)
                  Expect.sequenceEqual site.State.Calls [ "Range" ] "the read went on"
              })

          taskCase "a read-only transaction is repeated like a read" (fun () ->
              task {
                  use! site = start ()
                  let read = RequestOp(RequestRange = RequestOp.Types.Range(Key = bytes "a"))
                  let write = RequestOp(RequestPut = RequestOp.Types.Put(Key = bytes "a"))

                  let kindOf (operations: RequestOp list) =
                      task {
                          let request = TxnRequest(Table = table)
                          request.Failure.AddRange operations
                          use node = new RawNode(ClosesAfterRequest)
                          use client = connect longTimeout [ node.Endpoint; site.Endpoint ]
                          return! catchFailure (client.Kv.TxnAsync(request, noCancellation))
                      }

                  let! refused = kindOf [ read ]
                  Expect.equal refused.Status StatusCode.Unimplemented "it reached the second site, which has no transactions"
                  let! unknown = kindOf [ read; write ]
                  Expect.equal unknown.Kind FailureKind.OutcomeUnknown "it did not"
              })

          taskCase "the node that answered is used first from then on" (fun () ->
              task {
                  use! broken = start ()
                  use! site = start ()
                  broken.State.Fault <- fun _ _ -> refuseWith StatusCode.Unavailable "no leader"
                  use client = connect longTimeout [ broken.Endpoint; site.Endpoint ]

                  for _ in 1..3 do
                      let! _ = client.Kv.RangeAsync(get "a", noCancellation)
                      ()

                  Expect.equal broken.State.Calls.Count 1 "asked once"
              })

          taskCase "none of which answers, the error names all of them" (fun () ->
              task {
                  use refusingEndpoint = new RefusingEndpoint()
                  use client = connect longTimeout [ refusingEndpoint.Endpoint ]
                  let! e = catchFailure (client.Kv.PutAsync(put "a" "1", noCancellation))
                  Expect.equal e.Kind FailureKind.Unreachable "nothing can have happened"
                  Expect.stringContains e.Message $"{refusingEndpoint.Endpoint} (connection refused)" "message"
              }) ]

let all = testList "client" [ failover ]
