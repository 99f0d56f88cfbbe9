module Regatta.Node.Tests.TablesTests

open System
open System.Collections.Generic
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Node.Startup
open Regatta.Server.Calls
open Regatta.Protocol.V1
open Regatta.RaftLog
open Regatta.Storage.DataDirectory

let private names (node: RunningNode) =
    task {
        let! reply = node.Clients.Tables.ListAsync(ListTablesRequest())
        return [ for table in reply.Tables -> table.Name, int64 table.Id ]
    }

let private drop (node: RunningNode) (table: string) = node.Clients.Tables.DeleteAsync(DeleteTableRequest(Name = table)).ResponseAsync

let private incarnation (node: RunningNode) (table: string) =
    task {
        let! reply = node.Clients.Cluster.StatusAsync(StatusRequest())
        return reply.Tables[table].Incarnation
    }

let private onDisk (node: RunningNode) = List.sort (List.ofSeq (node.Host :> Regatta.Tables.Hosting.IGroupHost).GroupsOnDisk)

/// Why it does not start.
let private startError (prepare: FaultyHost -> unit) path =
    task {
        try
            use! _ = Nodes.startWith prepare path []
            return "it started"
        with :? NodeStartException as e ->
            return e.Message
    }

let tests =
    testList
        "Tables"
        [ Nodes.test "the list is sorted by name, and a table can be written to as soon as it is created" (fun () ->
              Nodes.using [] (fun node ->
                  task {
                      let! b = node.Create "b"
                      let! a = node.Create "a"
                      let! _ = node.Put("b", "k", "v")
                      let! listed = names node
                      Expect.equal listed [ "a", a; "b", b ] "sorted, with their ids"
                      Expect.isGreaterThan b 10000L "tables count from 10001"
                      Expect.notEqual a b "each its own group"
                  }))

          Nodes.test "a recreated table is empty, and has a new group and a higher incarnation" (fun () ->
              Nodes.using [] (fun node ->
                  task {
                      let! first = node.Create "t"
                      let! _ = node.Put("t", "k", "old")
                      let! before = incarnation node "t"
                      let! _ = drop node "t"
                      let! status = Status.ofCall (node.Get("t", "k"))
                      Expect.equal status.StatusCode StatusCode.NotFound "a deleted table is unknown"
                      Expect.equal (onDisk node) [ 1L ] "its data is gone when the call is answered"
                      let! second = node.Create "t"
                      Expect.isGreaterThan second first "a group id never comes back"
                      let! after = incarnation node "t"
                      Expect.isGreaterThan after before "a new life"
                      let! value = node.Get("t", "k")
                      Expect.isNone value "nothing of the old life"
                      let! revision = node.Put("t", "k", "new")
                      Expect.isGreaterThan revision 1_000_000_000UL "revisions continue after a history break"
                  }))

          Nodes.test "of many concurrent creations of one name exactly one succeeds" (fun () ->
              Nodes.using [] (fun node ->
                  task {
                      let create () = Status.ofCall (node.Clients.Tables.CreateAsync(CreateTableRequest(Name = "t")).ResponseAsync)
                      let! all = Task.WhenAll [ for _ in 1..20 -> create () ]
                      let won, lost = all |> Array.partition (fun status -> status.StatusCode = StatusCode.OK)
                      Expect.hasLength won 1 "one winner"
                      Expect.all lost (fun status -> status.Detail = "table already exists") "the others are told why"
                      let! _ = node.Put("t", "k", "v")
                      ()
                  }))

          Nodes.test "of many concurrent deletions of a table exactly one succeeds" (fun () ->
              Nodes.using [ "tables.names", "t" ] (fun node ->
                  task {
                      let! all = Task.WhenAll [ for _ in 1..20 -> Status.ofCall (drop node "t") ]
                      let won, lost = all |> Array.partition (fun status -> status.StatusCode = StatusCode.OK)
                      Expect.hasLength won 1 "one winner"
                      Expect.all lost (fun status -> status.Detail = "table not found") "the others are told why"
                  }))

          Nodes.test "calls to a table that is being deleted end with a documented status" (fun () ->
              Nodes.using [ "tables.names", "t" ] (fun node ->
                  task {
                      let mutable isRunning = true

                      let write () =
                          task {
                              let seen = List<Status>()

                              while isRunning do
                                  let! status = Status.ofCall (node.Put("t", "k", "v"))
                                  seen.Add status

                              return seen
                          }

                      let writers = Task.WhenAll [ for _ in 1..8 -> write () ]
                      let! _ = node.Put("t", "k", "v")
                      let! _ = drop node "t"
                      isRunning <- false
                      let! seen = writers
                      let codes = seen |> Seq.concat |> Seq.map _.StatusCode |> Seq.distinct |> List.ofSeq
                      let allowed = [ StatusCode.OK; StatusCode.NotFound; StatusCode.Unavailable; StatusCode.Unknown ]
                      Expect.isEmpty (List.except allowed codes) "only these make sense"
                      Expect.isEmpty (node.Loggers.AtLeast Microsoft.Extensions.Logging.LogLevel.Error) "no error of the node"
                  }))

          Nodes.test "a restart keeps tables, data, revisions and incarnations" (fun () ->
              task {
                  use scratch = new TempDirectory()
                  let mutable before = Unchecked.defaultof<StatusResponse>

                  do!
                      task {
                          use! node = Nodes.start scratch.Path []
                          let! _ = node.Create "a"
                          let! _ = node.Create "b"
                          let! _ = node.Create "c"
                          let! _ = drop node "b"

                          for i in 1..50 do
                              let! _ = node.Put("a", $"k{i}", $"v{i}")
                              ()

                          let! status = node.Clients.Cluster.StatusAsync(StatusRequest())
                          before <- status
                      }

                  use! node = Nodes.start scratch.Path []
                  let! after = node.Clients.Cluster.StatusAsync(StatusRequest())
                  Expect.equal (List.ofSeq after.Tables.Keys) (List.ofSeq before.Tables.Keys) "the tables"

                  for name in before.Tables.Keys do
                      let oldTable, newTable = before.Tables[name], after.Tables[name]

                      Expect.equal
                          (newTable.Revision, newTable.Incarnation, newTable.ChainHash)
                          (oldTable.Revision, oldTable.Incarnation, oldTable.ChainHash)
                          name

                  let! value = node.Get("a", "k50")
                  Expect.equal value (Some "v50") "the data"
                  let! revision = node.Put("a", "k", "v")
                  Expect.equal revision 51UL "revisions go on"
                  let! status = Status.ofCall (node.Get("b", "k"))
                  Expect.equal status.StatusCode StatusCode.NotFound "what was deleted stays so"
              })

          Nodes.test "a table whose creation was committed before a crash exists after it" (fun () ->
              task {
                  use scratch = new TempDirectory()

                  do!
                      task {
                          use! node = Nodes.startWith (fun host -> host.Damage("late", "not started")) scratch.Path []
                          let! status = Status.ofCall (node.Create "late")
                          Expect.equal status.StatusCode StatusCode.DataLoss "recorded, not started"
                      }

                  use! node = Nodes.start scratch.Path []
                  let! revision = node.Put("late", "k", "v")
                  Expect.equal revision 1UL "the next start makes it"
              })

          Nodes.test "a deletion that was committed before a crash is completed after it" (fun () ->
              task {
                  use scratch = new TempDirectory()
                  let mutable group = 0L

                  do!
                      task {
                          use! node = Nodes.start scratch.Path []
                          let! created = node.Create "t"
                          group <- created
                          let! _ = node.Put("t", "k", "v")
                          node.Host.KeepOnDrop <- true
                          let! _ = drop node "t"
                          Expect.contains (onDisk node) group "as after a crash between record and deletion"
                      }

                  use! node = Nodes.start scratch.Path []
                  Expect.equal (onDisk node) [ 1L ] "its data is gone"
              })

          Nodes.test "data of a group that the catalogue does not know is quarantined, and no new table gets it" (fun () ->
              task {
                  use scratch = new TempDirectory()

                  do!
                      task {
                          use! _ = Nodes.start scratch.Path []
                          ()
                      }

                  let history =
                      use directory = NodeDirectory.Open(scratch.Path, NodeRole.Leader, 1L, Nullable())
                      directory.Identity.HistoryId

                  do!
                      task {
                          // What the first table will be, as if the catalogue had been put back to before it.
                          use! node = Nodes.start scratch.Path []
                          let spec = Regatta.Tables.GroupSpec(10001L, "stray", Regatta.Core.Incarnation(history, 1L))
                          let! group = (node.Host :> Regatta.Tables.Hosting.IGroupHost).StartAsync(spec, Threading.CancellationToken.None)
                          let old = ReadOnlyMemory "old"B
                          let! outcome = group.ProposeAsync(Regatta.Core.PutCommand(old, old, false), Threading.CancellationToken.None)
                          Expect.isNotNull outcome.Result "written"
                      }

                  use! node = Nodes.start scratch.Path [ "tables.names", "first" ]
                  Expect.equal (onDisk node) [ 1L; 10001L ] "the number is the new table's"
                  let! value = node.Get("first", "old")
                  Expect.isNone value "the new table is empty"
                  let quarantinePath = IO.Path.Combine(scratch.Path, "quarantine", "10001")
                  Expect.isTrue (IO.Directory.Exists(IO.Path.Combine(quarantinePath, "states"))) "the old data is kept"

                  let warned =
                      node.Loggers.AtLeast Microsoft.Extensions.Logging.LogLevel.Warning
                      |> Array.filter (fun entry -> entry.Message.Contains quarantinePath)

                  Expect.hasLength warned 1 "one warning, which says where"
              })

          Nodes.test "a node does not start if unknown data cannot be quarantined" (fun () ->
              task {
                  use scratch = new TempDirectory()

                  do!
                      task {
                          use! node = Nodes.start scratch.Path []
                          let spec = Regatta.Tables.GroupSpec(10001L, "stray", Regatta.Core.Incarnation(Guid.NewGuid(), 1L))
                          let! _ = (node.Host :> Regatta.Tables.Hosting.IGroupHost).StartAsync(spec, Threading.CancellationToken.None)
                          ()
                      }

                  IO.File.WriteAllText(IO.Path.Combine(scratch.Path, "quarantine"), "a file where the directory should be")

                  let! reason = startError ignore scratch.Path

                  Expect.stringContains reason "group 10001" "which"
                  Expect.stringContains reason "could not be moved to quarantine" "why"
                  Expect.isTrue (IO.Directory.Exists(IO.Path.Combine(scratch.Path, "tables", "10001"))) "still there"
              })

          Nodes.test "a start reports a failed disk, also while a table waits for other nodes" (fun () ->
              task {
                  for failsWholeNode, expectedReason in [ false, "Input/output error"; true, "the disk is gone" ] do
                      use scratch = new TempDirectory()

                      do!
                          task {
                              use! _ = Nodes.start scratch.Path [ "tables.names", "waits,fails" ]
                              ()
                          }

                      let prepare (host: FaultyHost) =
                          host.BlockedTable <- Some "waits"
                          host.FailingTable <- Some "fails"
                          host.FailsWholeNode <- failsWholeNode

                      let! reason = startError prepare scratch.Path

                      Expect.stringContains reason expectedReason "why it does not start"
              })

          Nodes.test "a start that waits for the catalogue reports a failed disk as the reason" (fun () ->
              task {
                  use scratch = new TempDirectory()

                  let prepare (host: FaultyHost) =
                      host.Set("catalogue", Refuses(GroupFailure.Stopped, "The table's group has stopped."))
                      host.Fail "the disk is gone"

                  let! reason = startError prepare scratch.Path

                  Expect.equal reason "the disk is gone" "why it does not start"
              })

          Nodes.test "a creation that waits for other nodes is reported as done when the node stops" (fun () ->
              task {
                  use scratch = new TempDirectory()
                  use! node = Nodes.startWith (fun host -> host.BlockedTable <- Some "waits") scratch.Path []
                  let creating = Status.ofCall (node.Create "waits")
                  do! node.Host.StartBlocked.Task
                  do! node.Node.StopAsync()
                  let! status = creating
                  Expect.equal status.StatusCode StatusCode.Unknown "not one that says that nothing has happened"
                  Expect.stringContains status.Detail "this node is stopping: table 'waits' is created" "what has"
              })

          Nodes.test "a created table without a leader is reported as created" (fun () ->
              Nodes.using [] (fun node ->
                  task {
                      node.Host.Set("t", Refuses(GroupFailure.NoLeader, "no leader is known; nothing happened, try again."))
                      let! status = Status.ofCall (node.Create "t")
                      Expect.equal status.StatusCode StatusCode.Unknown "not one that says that nothing has happened"
                      Expect.equal status.Detail "table 't' is created, but does not accept writes yet" "what has"
                  }))

          Nodes.test "the start of a table that waits for other nodes ends when the table is deleted" (fun () ->
              task {
                  use scratch = new TempDirectory()
                  use! node = Nodes.startWith (fun host -> host.BlockedTable <- Some "waits") scratch.Path []
                  let creating = node.Create "waits"
                  do! node.Host.StartBlocked.Task
                  let! refusal = Status.ofCall (drop node "waits")
                  Expect.stringContains refusal.Detail "was not changed" "a table that may still open"
                  node.Host.HasLostDisk <- true
                  let! _ = drop node "waits"
                  let! _ = creating
                  let! _ = node.Create "next"
                  let! listed = names node
                  Expect.equal (List.map fst listed) [ "next" ] "and the next one is served"
              })

          Nodes.test "a damaged table does not affect the others, and can be deleted and created again" (fun () ->
              Nodes.using [] (fun node ->
                  task {
                      let! _ = node.Create "good"
                      node.Host.Damage("bad", "its file is damaged")
                      let! status = Status.ofCall (node.Create "bad")
                      Expect.equal status.StatusCode StatusCode.DataLoss "created, and damaged at once"
                      let! _ = node.Put("good", "k", "v")
                      let! reply = node.Clients.Cluster.StatusAsync(StatusRequest())
                      Expect.sequenceEqual reply.Errors [ "table 'bad' cannot be opened: its file is damaged" ] "it is named"
                      let! code, reasons = node.Rest "/readyz"
                      Expect.equal (code, reasons) (503, "table 'bad' cannot be opened: its file is damaged\n") "not ready"
                      let! _ = drop node "bad"
                      node.Host.Repair "bad"
                      let! _ = node.Create "bad"
                      let! _ = node.Put("bad", "k", "v")
                      let! code, _ = node.Rest "/readyz"
                      Expect.equal code 200 "ready again"
                  }))

          Nodes.test "clients cannot access the catalogue as a table" (fun () ->
              Nodes.using [] (fun node ->
                  task {
                      let! status = Status.ofCall (node.Get("catalogue", "table/t"))
                      Expect.equal status.StatusCode StatusCode.NotFound "not even to read"
                      let! _ = node.Create "catalogue"
                      let! _ = node.Put("catalogue", "k", "v")
                      let! listed = names node
                      Expect.hasLength listed 1 "a table of that name is one like any other"
                  })) ]
