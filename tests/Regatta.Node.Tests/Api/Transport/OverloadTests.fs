module Regatta.Node.Tests.OverloadTests

open System.Threading
open System.Threading.Tasks
open Expecto
open Google.Protobuf
open Grpc.Core
open Regatta.Protocol.V1

let private fill (node: RunningNode) =
    task {
        let value = Bytes.ofLength 1_000_000

        for i in 0..29 do
            let! _ = node.Clients.Kv.PutAsync(PutRequest(Table = Bytes.text "t", Key = Bytes.text $"k{i:D2}", Value = value))
            ()
    }

/// Pages on their way to a client that takes none of them.
let private iterate (node: RunningNode) =
    task {
        let call = node.Clients.Kv.IterateRange(RangeRequest(Table = Bytes.text "t", Key = Bytes.zero, RangeEnd = Bytes.zero))
        let! _ = call.ResponseHeadersAsync
        return call
    }

/// Receives everything.
let private drain (call: AsyncServerStreamingCall<RangeResponse>) =
    Status.ofCall (
        task {
            while! call.ResponseStream.MoveNext CancellationToken.None do
                ()
        }
    )

let tests =
    testList
        "overload"
        [ Nodes.test "writes above the queue's limit are refused at once, and the others are applied" (fun () ->
              Nodes.using [ "tables.names", "t"; "raft.max-waiting", "4" ] (fun node ->
                  task {
                      let! all = Task.WhenAll [ for i in 1..500 -> Status.ofCall (node.Put("t", $"k{i}", "v")) ]
                      let codes = all |> Array.countBy _.StatusCode |> Map.ofArray
                      let refused = codes |> Map.tryFind StatusCode.ResourceExhausted |> Option.defaultValue 0
                      let acceptedCount = codes |> Map.tryFind StatusCode.OK |> Option.defaultValue 0
                      Expect.isGreaterThan refused 0 "some were refused"
                      Expect.isGreaterThan acceptedCount 0 "some were taken"
                      Expect.equal (refused + acceptedCount) 500 $"nothing else: %A{codes}"
                      let! status = node.Clients.Cluster.StatusAsync(StatusRequest())
                      Expect.equal status.Tables["t"].Revision (uint64 acceptedCount) "a refused write did nothing"
                  }))

          Nodes.test "a client that does not read for too long loses its view and gets CANCELLED, not the end of the stream" (fun () ->
              Nodes.using [ "tables.names", "t"; "api.stall-timeout", "300ms" ] (fun node ->
                  task {
                      do! fill node
                      use! call = iterate node
                      // Receives nothing until the node has cancelled the call.
                      do! node.Iterations.WaitForIdleAsync CancellationToken.None

                      let! status = drain call
                      Expect.equal status.StatusCode StatusCode.Cancelled "cut off, and not taken for the end of the range"
                  }))

          Nodes.test "a slow watch of a node that stops gets a status after which clients resume" (fun () ->
              Nodes.using [ "tables.names", "t" ] (fun node ->
                  task {
                      do! fill node
                      let watches = [ for _ in 1..4 -> new Watching(node.Clients.Kv) ]

                      for watch in watches do
                          do! watch.Create(Watching.all 1L "t" 1UL)
                          let! _ = watch.Events 1
                          ()

                      let! _ = node.Node.StopAsync()

                      for watch in watches do
                          use _ = watch
                          let! status = Status.ofCall (watch.Events 30)
                          Expect.contains [ StatusCode.Unavailable; StatusCode.Internal ] status.StatusCode "the end of the stream"
                  }))

          Nodes.test "a slow client does not prevent closing a table, and gets an error, not the end of the stream" (fun () ->
              Nodes.using [ "tables.names", "t"; "api.stall-timeout", "10m" ] (fun node ->
                  task {
                      do! fill node
                      use! call = iterate node
                      let! _ = node.Clients.Tables.DeleteAsync(DeleteTableRequest(Name = "t"))
                      do! node.Iterations.WaitForIdleAsync CancellationToken.None

                      let! status = drain call
                      // UNAVAILABLE if the table closed before the first page waited for the client.
                      Expect.contains [ StatusCode.Cancelled; StatusCode.Unavailable ] status.StatusCode "the end of the stream"
                  }))

          Nodes.test "below the disk's low-water mark writes are refused, reads are served, and /readyz reports it" (fun () ->
              task {
                  use scratch = new TempDirectory()

                  do!
                      task {
                          use! node = Nodes.start scratch.Path [ "tables.names", "t" ]
                          let! _ = node.Put("t", "k", "v")
                          ()
                      }

                  // More than any disk has.
                  use! node = Nodes.start scratch.Path [ "disk.low-water-bytes", "1024TiB" ]
                  let! status = Status.ofCall (node.Put("t", "k", "w"))
                  Expect.equal status.StatusCode StatusCode.ResourceExhausted "refused"
                  Expect.stringContains status.Detail "nothing was written" "and why"
                  let! value = node.Get("t", "k")
                  Expect.equal value (Some "v") "reads go on"
                  let! code, reasons = node.Rest "/readyz"
                  Expect.equal code 503 "not ready"
                  Expect.stringContains reasons "disk.low-water-bytes" "which option"
                  let! code, _ = node.Rest "/readyz?exclude=disk"
                  Expect.equal code 200 "for load balancers, which must still send it reads and deletes"
                  let! health = node.Clients.Health.CheckAsync(Grpc.Health.V1.HealthCheckRequest(Service = "t"))
                  Expect.equal health.Status Grpc.Health.V1.HealthCheckResponse.Types.ServingStatus.NotServing "the table takes no writes"
              })

          Nodes.test "below the disk's low-water mark keys and tables can be deleted, and status and metrics name the node" (fun () ->
              task {
                  use scratch = new TempDirectory()

                  do!
                      task {
                          use! node = Nodes.start scratch.Path [ "tables.names", "t,u" ]
                          let! _ = node.Put("t", "k", "v")
                          ()
                      }

                  let mark = 2L * Regatta.Storage.Files.FreeSpace.BytesAvailable scratch.Path
                  use! node = Nodes.start scratch.Path [ "disk.low-water-bytes", string mark ]

                  let! deleted =
                      node.Clients.Kv.DeleteRangeAsync(DeleteRangeRequest(Table = Bytes.text "t", Key = Bytes.text "k", Count = true))

                  Expect.equal deleted.Deleted 1L "a key"
                  let! _ = node.Clients.Tables.DeleteAsync(DeleteTableRequest(Name = "u"))
                  let! tables = node.Clients.Tables.ListAsync(ListTablesRequest())
                  Expect.equal [ for table in tables.Tables -> table.Name ] [ "t" ] "a table"

                  for refused in [ Status.ofCall (node.Put("t", "k", "w")); Status.ofCall (node.Create "v") ] do
                      let! status = refused
                      Expect.equal status.StatusCode StatusCode.ResourceExhausted "what adds data is refused"
                      Expect.stringContains status.Detail "nothing was written" "and why"

                  let! status = node.Clients.Cluster.StatusAsync(StatusRequest())
                  Expect.exists status.Errors (fun error -> error.StartsWith "node 1 is low on disk space") "the status"
                  let! _, metrics = node.Rest "/metrics"
                  Expect.contains (metrics.Split '\n') "regatta_disk_low{node=\"1\"} 1" "the metrics"
              }) ]
