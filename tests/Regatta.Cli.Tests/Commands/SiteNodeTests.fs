module SiteNodeTests

open Expecto
open Regatta.Cli.Running
open Regatta.Protocol.V1Ext
open FakeSite
open CommandOutput

let private node id state votes =
    SiteNode(NodeId = id, Address = $"host-{id}:8445", State = state, Votes = votes, Tables = 3u, IsConnected = (votes > 0u))

let private twoMembers = [ node 1UL SiteNode.Types.State.Member 3u; node 2UL SiteNode.Types.State.Member 3u ]
let private joining = node 4UL SiteNode.Types.State.Joining 0u
let private joined = node 4UL SiteNode.Types.State.Member 3u
let private leaving = node 2UL SiteNode.Types.State.Leaving 1u

let private startWithNodes nodes =
    task {
        let! site = start ()
        site.State.Nodes <- nodes
        return site
    }

let private changeCalls (site: Site) =
    [ for call in site.State.Calls do
          if call.StartsWith "ChangeNode" then call ]

let all =
    testList
        "site nodes"
        [ taskCase "lists the nodes" (fun () ->
              task {
                  use! site = startWithNodes [ twoMembers @ [ joining ] ]
                  let! output = Run.at site [ "node"; "list" ]

                  expectOutput
                      (lines
                          [ "NODE   ADDRESS       STATE     VOTES   TABLES   CONNECTED   NAME     CLIENT URL"
                            "1      host-1:8445   member    3       3        yes         node-1   http://127.0.0.1:8443"
                            "2      host-2:8445   member    3       3        yes         -        -"
                            "4      host-4:8445   joining   0       3        no          -        -" ])
                      output
              })

          taskCase "says how a node that was added has to be started" (fun () ->
              task {
                  use! site = startWithNodes [ twoMembers @ [ joining ] ]
                  let! output = Run.at site [ "node"; "add"; "4=host-4:8445" ]
                  Expect.equal output.Code ExitCode.Ok "exit code"
                  Expect.equal (changeCalls site) [ "ChangeNode 4 host-4:8445" ] "what it asks for"

                  let settings =
                      "--raft.join true --raft.node-id 4 --raft.address ADDRESS:PORT --raft.initial-members 1=host-1:8445,2=host-2:8445,4=host-4:8445"

                  Expect.stringContains output.Errors settings "the settings"
              })

          taskCase "replaces a node when the new one has all tables" (fun () ->
              task {
                  let during =
                      [ twoMembers @ [ joining ]
                        twoMembers @ [ joining ]
                        twoMembers @ [ joined ]
                        [ twoMembers[0]; leaving; joined ]
                        [ twoMembers[0]; leaving; joined ]
                        [ twoMembers[0]; joined ] ]

                  use! site = startWithNodes (twoMembers :: during)
                  let! output = Run.at site [ "node"; "add"; "4=host-4:8445"; "--replace"; "2"; "-o"; "simple" ]
                  Expect.equal (changeCalls site) [ "ChangeNode 4 host-4:8445"; "ChangeNode 2 " ] "first one, then the other"

                  Expect.equal
                      output.Output
                      (lines [ "1\thost-1:8445\tmember\t3\t3\tyes"; "4\thost-4:8445\tmember\t3\t3\tyes" ])
                      "in the end"
              })

          taskCase "removes no node if its replacement is a member already" (fun () ->
              task {
                  use! site = startWithNodes [ twoMembers @ [ joined ]; [ twoMembers[0]; joined ] ]
                  let! refused = Run.at site [ "node"; "add"; "4=host-4:8445"; "--replace"; "2" ]
                  Expect.stringContains refused.Errors "node 4 has already joined" "the refusal"
                  Expect.isEmpty (changeCalls site) "changes of the site"
              })

          taskCase "gives a node another address" (fun () ->
              task {
                  use! site = startWithNodes [ twoMembers ]
                  let! _ = Run.at site [ "node"; "add"; "2=elsewhere:8445"; "--replace"; "2" ]
                  Expect.equal (changeCalls site) [ "ChangeNode 2 elsewhere:8445" ] "nothing else"
              })

          taskCase "refuses what is no node" (fun () ->
              task {
                  use! site = startWithNodes [ twoMembers ]
                  let! unknown = Run.at site [ "node"; "add"; "4=host-4:8445"; "--replace"; "9" ]
                  Expect.stringContains unknown.Errors "node 9 is not a member of this site" "an unknown one"

                  for text in [ "host-4:8445"; "=host-4:8445"; "4="; "x=host-4:8445" ] do
                      let! output = Run.at site [ "node"; "add"; text ]
                      Expect.equal output.Code ExitCode.Usage text
                      Expect.stringContains output.Errors $"NODE must be ID=HOST:PORT, not {text}" text

                  Expect.isEmpty (changeCalls site) "nothing is changed"
              }) ]
