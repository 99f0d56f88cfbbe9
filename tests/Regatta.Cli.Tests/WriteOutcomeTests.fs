/// Tests with real nodes that the exit code and the message of a failed write match, and that a node's message reaches distant clients.
module WriteOutcomeTests

open System
open System.IO
open System.Threading.Tasks
open Expecto
open Regatta.Cli.Running
open Regatta.Testing
open Launched

let private anyPort = "http://127.0.0.1:0"

let private node role (directory: string) (replication: string list) =
    [ role
      "--data-dir"
      Path.Combine(directory, role)
      "--api.address"
      anyPort
      "--rest.address"
      anyPort
      "--log-level"
      "ERROR" ]
    @ replication
    |> launch []

let private leader directory (ports: Ports) =
    node "leader" directory [ "--replication.address"; $"http://127.0.0.1:{ports.Replication}"; "--tables.names"; "default" ]

let private follower directory (ports: Ports) =
    node "follower" directory [ "--replication.leader-address"; $"http://127.0.0.1:{ports.Replication}" ]

let private stop (node: Running) =
    task {
        let! code, _ = node.Stop()
        Expect.equal code ExitCode.Ok "a clean stop"
    }

let all =
    testList
        "A write's outcome"
        [ testCaseTask "at a follower site whose leader site is down: exit code 4, and the text says that nothing was written" (fun () ->
              inDirectory (fun directory ->
                  task {
                      use ports = Ports.Take()
                      let! leader = leader directory ports
                      let! follower = follower directory ports
                      let! first = Run.at follower.Site [ "kv"; "put"; "a"; "1" ]
                      Expect.equal (first.Code, first.Errors) (ExitCode.Ok, "") "with the leader site"
                      do! stop leader
                      let! refused = Run.at follower.Site [ "kv"; "put"; "a"; "2" ]
                      Expect.equal refused.Code ExitCode.Unreachable refused.Errors
                      Expect.stringContains refused.Errors "nothing was written" "what became of it"
                      Expect.isFalse (refused.Errors.Contains "may have been applied") refused.Errors
                      do! stop follower
                  }))

          testCaseTask "and every other message of a node reaches a client 100 ms away before its deadline" (fun () ->
              inDirectory (fun directory ->
                  task {
                      let! node = dev directory
                      use! relay = Task.FromResult(new Relay())
                      relay.LeadTo(Some(int (node.Site.Endpoint.Split(':')[1])))
                      relay.Delay(TimeSpan.FromMilliseconds 50.0)
                      let far = { node.Site with Endpoint = relay.Address.Replace("http://", "") }
                      let! late = Run.at far [ "kv"; "get"; "a"; "--min-revision"; "1000"; "--timeout"; "3s" ]
                      Expect.stringContains late.Errors "this node has revision" "the node's words"
                      do! stop node
                  }))
          // The node's answer has only a fraction of a second to arrive.
          |> testSequenced ]
