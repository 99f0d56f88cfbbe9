/// Tests of `regatta dev`: the nodes' ports and directories, and the behaviour when one node fails.
module DevTests

open System
open System.IO
open System.Net
open System.Net.Sockets
open System.Threading
open System.Threading.Tasks
open Expecto
open Microsoft.Extensions.Logging.Abstractions
open Regatta.Cli.Dev
open Regatta.Cli.Nodes
open Regatta.Cli.Running
open Regatta.Node
open Regatta.Node.Options
open Regatta.Node.Startup
open Regatta.Server.Options
open Regatta.Storage.DataDirectory

let private optionsOf nodes (sites: int) port =
    let topology = DevTopology.Parse(nodes, string sites)
    use ports = DevPorts.Allocate(port, topology, "/data")
    DevCommand.CreateNodeOptions("/data", topology, ports, "ERROR") |> List.ofArray

let private options nodes port = optionsOf nodes 1 port

let private layout =
    testList
        "The nodes of a site"
        [ testCase "have ports and directories of their own, and know each other" (fun () ->
              let summarize (node: NodeOptions) =
                  node.DataDirectory,
                  [ node.ApiAddress.Port; (nonNull node.ReplicationAddress).Port; node.RestAddress.Port ],
                  node.RaftAddress

              let nodes = options 3 9000

              Expect.equal
                  (List.map summarize nodes)
                  [ "/data/site-0/node-1", [ 9000; 9001; 9003 ], "127.0.0.1:9002"
                    "/data/site-0/node-2", [ 9010; 9011; 9013 ], "127.0.0.1:9012"
                    "/data/site-0/node-3", [ 9020; 9021; 9023 ], "127.0.0.1:9022" ]
                  "directories and ports"

              for node in nodes do
                  Expect.equal
                      [ for other in node.Members -> other.NodeId, other.Address ]
                      [ 1L, "127.0.0.1:9002"; 2L, "127.0.0.1:9012"; 3L, "127.0.0.1:9022" ]
                      $"those that node {node.RaftNodeId} knows"

              Expect.equal [ for node in nodes -> node.RaftNodeId ] [ 1L; 2L; 3L ] "ids"
              Expect.equal [ for node in nodes -> List.ofSeq node.TablesNames ] (List.replicate 3 [ "default" ]) "tables"
              Expect.equal (options 5 65491 |> List.last).RestAddress.Port 65534 "the last port that there is follows, for etcd's clients")

          testCase "get consecutive ports without a base port" (fun () ->
              let nodes = options 5 0

              for node in nodes do
                  Expect.equal
                      [ for other in node.Members -> other.Address ]
                      [ for other in nodes -> other.RaftAddress ]
                      "the same list on each"

              let ports =
                  [ for node in nodes do
                        node.ApiAddress.Port
                        (nonNull node.ReplicationAddress).Port
                        int (node.RaftAddress.Split(':')[1])
                        node.RestAddress.Port ]

              Expect.equal
                  ports
                  [ for offset in 0..24 do
                        if offset % 5 < 4 then ports.Head + offset ]
                  "every fifth is for etcd's clients"

              Expect.isTrue (ports.Head >= 21_000 && List.last ports < 32_768) "below what outgoing connections take, above what tests do")

          testCase "of a follower site have ports of their own and the leader site's addresses" (fun () ->
              let summarize (node: NodeOptions) =
                  node.DataDirectory, node.Role, [ node.ApiAddress.Port; (nonNull node.ReplicationAddress).Port; node.RestAddress.Port ]

              let nodes = optionsOf 3 3 9000

              Expect.equal
                  (nodes |> List.skip 2 |> List.map summarize)
                  [ "/data/site-0/node-3", NodeRole.Leader, [ 9020; 9021; 9023 ]
                    "/data/site-1/node-1", NodeRole.Follower, [ 9100; 9101; 9103 ]
                    "/data/site-2/node-1", NodeRole.Follower, [ 9200; 9201; 9203 ] ]
                  "directories and ports"

              let leaders (node: NodeOptions) = [ for address in node.ReplicationLeaderAddress -> address.Port ]

              for node in List.skip 3 nodes do
                  Expect.equal (leaders node) [ 9001; 9011; 9021 ] "the leader site"
                  Expect.equal [ for other in node.Members -> other.NodeId ] [ 1L ] "alone in its site"

              let chosen = optionsOf 3 2 0
              let replication = [ for node in List.take 3 chosen -> (nonNull node.ReplicationAddress).Port ]
              Expect.equal (leaders chosen[3]) replication "chosen before, because all must know them"
              Expect.equal (nonNull chosen[3].ReplicationAddress).Port (replication.Head + 15) "in one block, five ports for each node")

          testCase "do not get a port that is in use" (fun () ->
              let taken = using (PortReservation.Acquire(5, "/in-use")) _.FirstPort
              use listener = new TcpListener(IPAddress.Loopback, taken + 1)
              listener.Start()
              use second = PortReservation.Acquire(5, "/in-use")
              Expect.notEqual second.FirstPort taken "another block")

          testCase "do not get ports that another run has chosen but does not listen on" (fun () ->
              use first = PortReservation.Acquire(5, "/same-hash")
              use second = PortReservation.Acquire(5, "/same-hash")
              Expect.notEqual second.FirstPort first.FirstPort "another block") ]

/// Options of independent nodes: they need not be one site for these tests.
let private independentNodesAt apiPort (directory: string) =
    [| for id in 1L .. 3L ->
           NodeOptions(
               DataDirectory = Path.Combine(directory, string id),
               RaftNodeId = id,
               IsDevelopmentSite = true,
               ApiAddress = ListenAddress(IPAddress.Loopback, apiPort id),
               RestAddress = ListenAddress(IPAddress.Loopback, 0),
               ReplicationAddress = ListenAddress(IPAddress.Loopback, 0),
               DiskLowWaterBytes = 0L
           ) |]

let private independentNodes directory = independentNodesAt (fun _ -> 0) directory

let private start options =
    let settings = ReloadableSettings Microsoft.Extensions.Logging.LogLevel.None
    InProcessNodes.StartAsync(options, settings, NullLoggerFactory.Instance, TimeProvider.System, CancellationToken.None)

let private withTempDirectory (body: string -> Task<unit>) =
    task {
        let directory = Directory.CreateTempSubdirectory "regatta-dev-"

        try
            do! body directory.FullName
        finally
            directory.Delete true
    }

/// The directory is not locked any more.
let private expectUnlocked (options: NodeOptions) =
    task {
        let! again = start [| options |]
        do! (again :> IAsyncDisposable).DisposeAsync()
    }

let private together =
    testList
        "Nodes of one process"
        [ taskCase "are started and stopped together" (fun () ->
              withTempDirectory (fun directory ->
                  task {
                      let options = independentNodes directory
                      let! nodes = start options
                      Expect.equal [ for node in nodes.All -> node.Options.RaftNodeId ] [ 1L; 2L; 3L ] "in order"
                      Expect.isEmpty nodes.NotReadyReasons "ready"
                      Expect.isFalse nodes.AnyStopped.IsCompleted "running"
                      let! exits = nodes.StopAsync()
                      Expect.equal [ for exit in exits -> exit.Code ] [ 0; 0; 0 ] "in order"
                      Expect.isTrue nodes.AnyStopped.IsCompletedSuccessfully "stopped"
                      do! expectUnlocked options[0]
                  }))

          taskCase "do not start if one of them fails to start, and name it" (fun () ->
              withTempDirectory (fun directory ->
                  task {
                      use taken = new TcpListener(IPAddress.Loopback, 0)
                      taken.Start()
                      let port = (taken.LocalEndpoint :?> IPEndPoint).Port

                      for broken in [ 3L; 1L ] do
                          let options = independentNodesAt (fun id -> if id = broken then port else 0) directory
                          let mutable message = ""

                          try
                              let! nodes = start options
                              do! (nodes :> IAsyncDisposable).DisposeAsync()
                          with :? NodeStartException as e ->
                              message <- e.Message

                          Expect.stringStarts
                              message
                              $"node {broken} cannot start: api.address: cannot listen on http://127.0.0.1:{port}"
                              "which, and why"

                          for nodeOptions in independentNodes directory do
                              do! expectUnlocked nodeOptions
                  }))

          taskCase "keep running when one is killed, and watch it again once it is restarted" (fun () ->
              withTempDirectory (fun directory ->
                  task {
                      let! nodes = start (independentNodes directory)
                      let stopped = nodes.AnyStopped
                      do! nodes.KillAsync(fun node -> node.RaftNodeId = 2L)
                      do! nodes.RestartAsync((fun _ -> true), CancellationToken.None)
                      Expect.isFalse stopped.IsCompleted "a kill is not a failure"
                      do! nodes.All[1].Node.StopAsync()
                      do! stopped.WaitAsync(TimeSpan.FromMinutes 1.)
                      do! (nodes :> IAsyncDisposable).DisposeAsync()
                  }))

          taskCase "all stop when one of them has stopped" (fun () ->
              withTempDirectory (fun directory ->
                  task {
                      let! nodes = start (independentNodes directory)
                      do! nodes.All[1].Node.StopAsync()
                      do! nodes.AnyStopped
                      let! exits = nodes.StopAsync()
                      Expect.hasLength exits 3 "all"
                  }))

          testCase "exit with the message and exit code of the one that failed" (fun () ->
              let options = independentNodes "/nowhere"
              let requestedExit = NodeExit(0, "the node was asked to stop")
              let failed = NodeExit(1, "the disk is gone")
              use errors = new StringWriter()

              Expect.equal
                  (NodeRunner.ReportExits(options, [| requestedExit; failed; requestedExit |], errors))
                  ExitCode.Failed
                  "exit code"

              Expect.equal
                  (errors.ToString())
                  "regatta: node 2 stopped: the disk is gone\n  acknowledged writes are on disk; fix the cause and start the node again\n"
                  "what is said"

              use alone = new StringWriter()
              Expect.equal (NodeRunner.ReportExits([| options[0] |], [| failed |], alone)) ExitCode.Failed "exit code"
              Expect.stringStarts (alone.ToString()) "regatta: the node stopped: the disk is gone\n" "without a number"
              use quiet = new StringWriter()

              Expect.equal
                  (NodeRunner.ReportExits(options, [| requestedExit; requestedExit; requestedExit |], quiet), quiet.ToString())
                  (ExitCode.Ok, "")
                  "on request") ]

let all = testList "dev" [ layout; together ]
