/// Tests of ended watches: cancelled or disconnected by the client, or ended by the node.
module Regatta.Node.Tests.WatchEndTests

open System
open System.Threading
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Microsoft.Extensions.Logging
open Microsoft.Extensions.Time.Testing
open Regatta.Api.V1
open Regatta.Api.Transport
open Regatta.Server.Kv.Watches
open Regatta.Node.Tests.FakeNodes
open Regatta.Node.Tests.Followers
open Regatta.Node.Tests.WatchTests
open Regatta.Protocol.Mvcc
open Regatta.Protocol.V1
open Regatta.Testing

/// Serves one stream without a connection, and returns how it has ended. It has no memory for events.
let private serve (node: RunningNode) (time: TimeProvider) requests (write: WatchResponse -> Task) =
    task {
        let writer =
            { new IServerStreamWriter<WatchResponse> with
                member _.WriteOptions
                    with get () = null
                    and set _ = ()

                member _.WriteAsync message = write message
                member _.WriteAsync(message, _) = write message }

        use watches = node.CreateService<WatchHub>(time)

        let adapter =
            V1WatchStreamAdapter(requests, writer, node.CreateService<Regatta.Api.Messages.WatchPositions>(), pageBytes = 0L)

        return! Status.ofCall (watches.RunAsync(IncomingGrpcCall.Of(direct ()), adapter, CancellationToken.None))
    }

let private createdFirst =
    Nodes.test "the first message of a watch says that it was created, also if progress is due while the client reads nothing" (fun () ->
        withTables (fun node ->
            task {
                let watch = Watching.all 1L "t" 1UL
                watch.Progress <- true
                // Their answers fill the stream's queue.
                let unknown = List.replicate 16 (WatchRequest(Cancel = 2L))
                use sent = (Seq.ofList (unknown @ [ WatchRequest(Create = watch) ])).GetEnumerator()

                let requests =
                    { new IAsyncStreamReader<WatchRequest> with
                        member _.Current = sent.Current
                        member _.MoveNext _ = Task.FromResult(sent.MoveNext()) }

                let time, reads = FakeTimeProvider(), TaskCompletionSource()

                let write (message: WatchResponse) =
                    if message.WatchId = 2L then
                        reads.Task
                    else
                        raise (RpcException(Status(StatusCode.Aborted, $"created: {message.Created}")))

                let streamTask = serve node time requests write
                time.Advance(TimeSpan.FromMinutes 1.)
                reads.SetResult()
                let! status = streamTask
                Expect.equal status.Detail "created: True" "the first message"
            }))

let private endings =
    [ Nodes.test "a client can cancel one watch, and the others of the stream continue" (fun () ->
          withTables (fun node ->
              task {
                  use stream = watching node
                  do! stream.Create(Watching.all 1L "t" 1UL)
                  do! stream.Create(Watching.all 2L "t" 1UL)
                  let! _ = created stream
                  let! _ = created stream
                  do! stream.Send(WatchRequest(Cancel = 1L))
                  let! message = stream.Next()

                  Expect.equal
                      (message.WatchId, statusOf message)
                      (1L, (StatusCode.Cancelled, "the client has cancelled the watch"))
                      "its end"

                  let! _ = node.Put("t", "k", "v")
                  let! message = stream.Next()
                  Expect.equal (message.WatchId, message.Events.Count) (2L, 1) "the other one"
                  do! stream.Create(Watching.all 1L "t" 1UL)
                  let! _ = created stream
                  let! events = stream.Events 1
                  Expect.hasLength events 1 "its id is free again"
              }))

      Nodes.test "a watch from a compacted revision ends with the oldest available one" (fun () ->
          Nodes.using [ "tables.names", "t"; "changelog.max-count", "1" ] (fun node ->
              task {
                  for number in 1..3 do
                      let! _ = node.Put("t", "k", $"{number}")
                      ()

                  do! waitForCompaction node 2UL
                  use stream = watching node
                  do! stream.Create(Watching.all 1L "t" 1UL)
                  let! _ = created stream
                  let! message = stream.Next()
                  let code, reason = statusOf message
                  Expect.equal code StatusCode.OutOfRange "the code"

                  Expect.equal
                      reason
                      "the watch cannot continue: the changes up to revision 2 were compacted; read the table again, then watch from that read's revision + 1"
                      "the reason"

                  Expect.equal message.End.OldestRevision 3UL "the least"
                  do! stream.Create(Watching.all 1L "t" 3UL)
                  let! _ = created stream
                  let! events = stream.Events 1
                  Expect.equal (events |> List.map Watching.summary) [ 3L, "k", Some "3" ] "from there on"
              }))

      Nodes.test "a deleted table's watches end, and do not continue on a recreated table" (fun () ->
          withTables (fun node ->
              task {
                  use stream = watching node
                  do! stream.Create(Watching.all 1L "t" 1UL)
                  let! first = created stream
                  let! _ = node.Clients.Tables.DeleteAsync(DeleteTableRequest(Name = "t"))
                  let! message = stream.Next()
                  Expect.equal (statusOf message) (StatusCode.NotFound, "table not found") "deleted"
                  let! _ = node.Create "t"
                  let again = Watching.all 1L "t" 1UL
                  again.HistoryId <- first.HistoryId
                  again.Incarnation <- first.Incarnation
                  do! stream.Create again
                  let! _ = created stream
                  let! message = stream.Next()
                  Expect.isGreaterThan message.End.OldestRevision 1UL "it ends as compacted"
                  Expect.stringContains message.End.Reason "recreated" "why"
              }))

      Nodes.test "clients that disconnect at any time cause no log messages, and leave nothing open" (fun () ->
          Nodes.using [ "tables.names", "t"; "limits.max-watches", "41" ] (fun node ->
              task {
                  for round in 1..20 do
                      let clients = new Clients(node.Node)
                      let streams = [ for _ in 1..40 -> new Watching(clients.Kv) ]

                      for stream in streams do
                          do! stream.Create(Watching.all 1L "t" 1UL)

                      if round % 2 = 0 then
                          for stream in streams do
                              let! _ = stream.Next()
                              ()

                      // The connection goes, with all streams at once.
                      (clients :> IDisposable).Dispose()

                      for stream in streams do
                          (stream :> IDisposable).Dispose()

                  // Ended watches do not count towards the limit: a connection gets 37 only if no other watch is open.
                  let! _ =
                      until (fun () ->
                          task {
                              use streams = watching node

                              for id in 1L .. 37L do
                                  do! streams.Create(Watching.all id "t" 0UL)

                              let mutable isOpen = true

                              for _ in 1..37 do
                                  let! message = streams.Next()
                                  isOpen <- isOpen && message.Created

                              return if isOpen then Some() else None
                          })

                  Expect.isEmpty (node.Loggers.AtLeast LogLevel.Error) "no complaint"

                  // The reset of a stream may come before the word that the call is over.
                  let reset =
                      { new IAsyncStreamReader<WatchRequest> with
                          member _.Current = raise (NotSupportedException())
                          member _.MoveNext _ = Task.FromException<bool>(IO.IOException "The client reset the request stream.") }

                  let! status = serve node TimeProvider.System (ErrorMappingStreamReader(reset, direct ())) (fun _ -> Task.CompletedTask)
                  Expect.equal status.StatusCode StatusCode.Cancelled "not a fault of the node"
              }))

      Nodes.test "one connection cannot take all watches of a node" (fun () ->
          Nodes.using [ "tables.names", "t"; "limits.max-watches", "20" ] (fun node ->
              task {
                  use greedy = watching node

                  for id in 1L .. 18L do
                      do! greedy.Create(Watching.all id "t" 0UL)
                      let! _ = created greedy
                      ()

                  do! greedy.Create(Watching.all 19L "t" 0UL)
                  let! refusal = greedy.Next()
                  Expect.stringContains (string refusal) "the rest is kept for other clients" "the 19th watch"
                  use others = new Clients(node.Node)
                  use other = new Watching(others.Kv)
                  do! other.Create(Watching.all 1L "t" 0UL)
                  let! _ = created other
                  ()
              }))

      Nodes.test "watches end with a status when the node stops" (fun () ->
          task {
              use scratch = new TempDirectory()
              let! node = Nodes.start scratch.Path [ "tables.names", "t" ]
              use stream = watching node
              do! stream.Create(Watching.all 1L "t" 1UL)
              let! _ = created stream
              // .NET's HTTP/2 client throws away what it has of a reply, not read yet, when the connection closes and its own side of the call is open.
              do! stream.Complete()
              let next = stream.Next()
              let! _ = node.Node.StopAsync()
              let! status = Status.ofCall next
              Expect.equal (status.StatusCode, status.Detail) (StatusCode.Unavailable, "the node is stopping; try another one") "its word"
              do! (node :> IAsyncDisposable).DisposeAsync()
          }) ]

let tests = testList "Watch" [ createdFirst; testList "ends:" endings ]
