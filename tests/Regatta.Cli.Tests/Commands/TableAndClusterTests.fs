module TableAndClusterTests

open Expecto
open Google.Protobuf
open Grpc.Core
open Regatta.Cli.Running
open Regatta.Protocol.V1Ext
open FakeSite
open CommandOutput

/// The user's input at a terminal.
let private runWithAnswer (site: Site) (text: string) arguments =
    Run.withSetup
        { Run.defaultSetup with
            Environment = [ "REGATTA_ENDPOINTS", site.Endpoint ]
            InputIsTerminal = true
            Input = Bytes.ofText text }
        ("table" :: arguments)

/// The calls that arrived, without the reads for a plan.
let private changeCalls (site: Site) = site.State.Calls |> Seq.filter (fun call -> call <> "Range" && call <> "Following")

let private tables =
    testList
        "table and cluster"
        [ taskCase "create, list and delete" (fun () ->
              task {
                  use! site = start ()

                  let setup =
                      { Run.defaultSetup with
                          Environment = [ "REGATTA_ENDPOINTS", site.Endpoint; "REGATTA_TOKEN", "t0k3n" ] }

                  let! created = Run.withSetup setup [ "table"; "create"; "policies" ]
                  expectOutput (lines [ "created policies"; "id 10002" ]) created
                  site.State.Health.Tables.Add(Regatta.Protocol.V1Ext.TableHealth(Name = "policies", Leader = 1UL))
                  let! list = Run.at site [ "table"; "list"; "-o"; "simple" ]
                  Expect.stringStarts list.Output "policies\t1\t" "the name and the leader"
                  let! deleted = Run.at site [ "table"; "delete"; "default"; "--yes" ]
                  expectOutput "deleted default\n" deleted

                  Expect.sequenceEqual
                      site.State.Calls
                      [ "Create policies Bearer t0k3n"; "Health"; "Range"; "Delete default" ]
                      "what arrived, with the token"
              })

          taskCase "ask for confirmation before a table is deleted" (fun () ->
              task {
                  use! site = start ()

                  let runWithAnswer text arguments = runWithAnswer site text ([ "delete"; "default" ] @ arguments)

                  for text in [ "y\n"; "\n"; "" ] do
                      let! refused = runWithAnswer text []
                      Expect.equal refused.Code ExitCode.Failed text
                      Expect.stringContains refused.Errors "Type default to confirm" "the question"
                      Expect.stringContains refused.Errors "nothing was changed" "the outcome"

                  Expect.isEmpty (changeCalls site) "nothing sent"
                  let! confirmed = runWithAnswer "default\n" []
                  Expect.equal confirmed.Code ExitCode.Ok confirmed.Errors
                  let! withYes = runWithAnswer "" [ "--yes" ]
                  expectOutput "deleted default\n" withYes
              })

          taskCase "ask for confirmation before a table is replaced with the leader site's" (fun () ->
              task {
                  use! site = start ()
                  let! refused = runWithAnswer site "y\n" [ "adopt"; "default" ]
                  Expect.equal refused.Code ExitCode.Failed "not its name"
                  Expect.stringContains refused.Errors "replace table default of this site" "the plan"
                  Expect.stringContains refused.Errors "nothing was changed" "the outcome"
                  Expect.isEmpty (changeCalls site) "nothing sent"
                  let! confirmed = runWithAnswer site "default\n" [ "adopt"; "default" ]
                  Expect.equal confirmed.Code ExitCode.Ok confirmed.Errors
                  Expect.equal confirmed.Output (lines [ "adopted default"; "given_up_revision 7" ]) "what was done"
                  let! withYes = runWithAnswer site "" [ "adopt"; "default"; "--yes"; "-o"; "json" ]
                  expectOutput "{\"adopted\":\"default\",\"given_up_revision\":7}\n" withYes
                  Expect.sequenceEqual (changeCalls site) [ "Adopt"; "Adopt" ] "what arrived"
                  let! unknown = runWithAnswer site "" [ "adopt"; "nope"; "--yes" ]
                  Expect.equal unknown.Code ExitCode.Failed "no such table"
              })

          taskCase "show the Raft status of the tables, and the settings of the node" (fun () ->
              task {
                  use! site = start ()
                  let! status = Run.at site [ "table"; "list"; "--raft" ]

                  expectOutput
                      (lines
                          [ "TABLE     LEADER   TERM   FIRST INDEX   LAST INDEX   COMMITTED INDEX   APPLIED INDEX   DURABLE INDEX   LOG BYTES"
                            "default   1        3      4             13           12                11              9               4096" ])
                      status

                  let! config = Run.at site [ "node"; "config"; "-o"; "simple" ]
                  expectOutput "raft.node-id\t1\n" config
              })

          taskCase "move-leader prints the table and its new leader" (fun () ->
              task {
                  use! site = start ()
                  let! moved = Run.at site [ "table"; "move-leader"; "default"; "--to"; "2" ]
                  expectOutput (lines [ "table default"; "leader 2" ]) moved
                  let! json = Run.at site [ "table"; "move-leader"; "default"; "--to"; "3"; "-o"; "json" ]
                  expectOutput "{\"table\":\"default\",\"leader\":3}\n" json
                  Expect.sequenceEqual site.State.Calls [ "MoveLeader 2"; "MoveLeader 3" ] "what arrived"
                  let! unknown = Run.at site [ "table"; "move-leader"; "nope"; "--to"; "2" ]
                  Expect.equal unknown.Code ExitCode.Failed "no such table"

                  site.State.Fault <-
                      fun _ _ -> refuseWith StatusCode.InvalidArgument "node_id 7 is not a node of this site; its nodes are 1, 2, 3"

                  let! stranger = Run.at site [ "table"; "move-leader"; "default"; "--to"; "7" ]
                  Expect.equal stranger.Code ExitCode.Failed "no such node"
                  Expect.equal stranger.Errors "regatta: node_id 7 is not a node of this site; its nodes are 1, 2, 3\n" "the node's words"
              }) ]

let private hashes =
    let bytes (number: byte) = ByteString.CopyFrom [| yield! Array.create 15 0xABuy; number |]
    let hex = String.replicate 15 "ab"

    let node id hash chain = NodeHash(NodeId = id, Revision = 7UL, Hash = hash, ChainHash = chain)

    testList
        "table hash"
        [ taskCase "shows each node's hashes, and succeeds if they are equal" (fun () ->
              task {
                  use! site = start ()
                  site.State.Hashes <- [ node 1UL (bytes 1uy) (bytes 2uy); node 2UL (bytes 1uy) (bytes 2uy) ]
                  let! table = Run.at site [ "table"; "hash"; "default" ]

                  expectOutput
                      (lines
                          [ "NODE   REVISION   HASH                               CHAIN HASH"
                            $"1      7          {hex}01   {hex}02"
                            $"2      7          {hex}01   {hex}02" ])
                      table

                  // A node that was past the revision only has the chain hash, which is no difference.
                  site.State.Hashes <- [ node 1UL (bytes 1uy) (bytes 2uy); node 2UL ByteString.Empty (bytes 2uy) ]
                  let! past = Run.at site [ "table"; "hash"; "default"; "--revision"; "7"; "-o"; "jsonl" ]

                  expectOutput
                      (lines
                          [ $"{{\"node\":1,\"revision\":7,\"hash\":\"{hex}01\",\"chain_hash\":\"{hex}02\"}}"
                            $"{{\"node\":2,\"revision\":7,\"hash\":\"\",\"chain_hash\":\"{hex}02\"}}" ])
                      past

                  Expect.sequenceEqual site.State.Calls [ "TableHash 0"; "TableHash 7" ] "what arrived"
              })

          taskCase "fails if nodes differ in content or in history" (fun () ->
              task {
                  use! site = start ()

                  for second in
                      [ node 2UL (bytes 9uy) (bytes 2uy); node 2UL (bytes 1uy) (bytes 9uy); node 2UL ByteString.Empty (bytes 9uy) ] do
                      site.State.Hashes <- [ node 1UL (bytes 1uy) (bytes 2uy); second ]
                      let! result = Run.at site [ "table"; "hash"; "default"; "-o"; "simple" ]
                      Expect.equal result.Code ExitCode.Failed "exit code"

                      Expect.stringStarts result.Errors "regatta: the nodes differ in table default at revision 7\n" "what is wrong"

                      Expect.equal (result.Output.Split('\n').Length) 3 "both are shown"
              })

          taskCase "names the nodes that did not answer, and fails" (fun () ->
              task {
                  use! site = start ()
                  let silent = NodeHash(NodeId = 3UL, Revision = 7UL, Error = "node 3 is not reachable: connection refused")
                  site.State.Hashes <- [ node 1UL (bytes 1uy) (bytes 2uy); node 2UL (bytes 1uy) (bytes 2uy); silent ]
                  let! result = Run.at site [ "table"; "hash"; "default"; "-o"; "simple" ]
                  Expect.equal result.Code ExitCode.Failed "exit code"
                  Expect.equal result.Errors "regatta: node 3: node 3 is not reachable: connection refused\n" "which"
                  Expect.equal result.Output $"1\t7\t{hex}01\t{hex}02\n2\t7\t{hex}01\t{hex}02\n" "the others"
              }) ]


let all = testList "commands" [ tables; hashes ]
