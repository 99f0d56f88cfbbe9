/// Tests with real nodes that the exit code and the message of a failed write match, and that a node's message reaches distant clients.
module WriteOutcomeTests

open System
open Expecto
open Regatta.Cli.Running
open Regatta.Testing.Sites

let private stop (node: Node) =
    task {
        do! node.Stop()
        Expect.equal node.ExitCode (Some ExitCode.Ok) "a clean stop"
    }

let all =
    testList
        "A write's outcome"
        [ onRealNodes "at a follower site whose leader site is down: exit code 4, and the text says that nothing was written" (fun fleet ->
              task {
                  let! leader = fleet.Leader()
                  // Without a link, so that the follower site sees the leader site close its connections and refuse new ones.
                  let follower =
                      fleet.Site("follower", 1, [ "--replication.leader-address"; $"http://127.0.0.1:{leader.Ports.Replication}" ]).Head

                  do! follower.Start()
                  let! first = follower.Run "kv put a 1"
                  Expect.equal (first.Code, first.Errors) (ExitCode.Ok, "") "with the leader site"
                  do! stop leader
                  let! refused = follower.Run "kv put a 2"
                  Expect.equal refused.Code ExitCode.Unreachable refused.Errors
                  Expect.stringContains refused.Errors "nothing was written" "what became of it"
                  Expect.isFalse (refused.Errors.Contains "may have been applied") refused.Errors
                  do! stop follower
              })

          onRealNodes "and every other message of a node reaches a client 100 ms away before its deadline" (fun fleet ->
              task {
                  let! node = fleet.Leader()
                  let link = fleet.Link()
                  link.ForwardTo(Some node.Ports.Clients)
                  link.Delay(TimeSpan.FromMilliseconds 50.0)
                  let! late = regatta $"kv get a --min-revision 1000 --timeout 3s --endpoints {link.Address}"
                  Expect.stringContains late.Errors "this node has revision" "the node's words"
                  do! stop node
              })
          // The node's answer has only a fraction of a second to arrive.
          |> testSequenced ]
