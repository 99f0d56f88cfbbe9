module Regatta.Tables.Tests.MembershipTests

open System
open System.IO
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.Raft.Core
open Regatta.RaftLog.Log
open Regatta.Tables.Site
open Regatta.Testing
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.Tables.Tests.GroupCalls
open Regatta.Tables.Tests.SnapshotFixtures
open Regatta.Tables.Tests.RemoteSite
open Regatta.Tables.Tests.ChangingSite

let private table = 10001L

/// A site with a table.
let private site first (body: ChangingSite -> Task<unit>) =
    task {
        use directory = new TempDirectory()
        use site = new ChangingSite(directory.Path, first)
        do! site.Start()
        do! site.Create table
        do! body site
    }

/// While keys are written to the table. None of them may be missing at the end.
let private underLoad (site: ChangingSite) (body: unit -> Task<unit>) =
    task {
        use cancellation = new CancellationTokenSource()
        let load = Task.Run<Collections.Generic.List<string> * TimeSpan>(fun () -> writeUntilStopped site table cancellation.Token)
        do! body ()
        cancellation.Cancel()
        let! acknowledged, maxLatency = awaitResult load
        Expect.isNonEmpty acknowledged "there were writes"
        do! site.ExpectKeys(table, acknowledged)
        printfn $"{acknowledged.Count} writes, the longest took {maxLatency.TotalMilliseconds:F0} ms"
    }

let private changes =
    [ taskCase "a site grows from one node to five, and shrinks to another one, under load"
      <| fun () ->
          site [ 1L ] (fun site ->
              task {
                  do!
                      underLoad site (fun () ->
                          task {
                              for id in [ 2L .. 5L ] do
                                  do! site.Add(1L, id)

                              for id in [ 1L .. 4L ] do
                                  do! site.Remove(5L, id)
                                  do! site.Crash id
                          })

                  // With its first configuration, in which it is not alone.
                  do! site.Crash 5L
                  do! site.Restart(5L, [ 1L .. 5L ])
                  let! _ = put (site.Group(5L, table)) "after" "all"
                  ()
              })

      taskCase "every node of a site is replaced, and tables that are created later have the new ones"
      <| fun () ->
          site [ 1L; 2L; 3L ] (fun site ->
              task {
                  do!
                      underLoad site (fun () ->
                          task {
                              for id in [ 1L; 2L; 3L ] do
                                  do! site.Add(id, id + 3L)
                                  do! site.Remove(id + 3L, id)
                                  do! site.Crash id
                          })

                  do! site.Create(table + 1L)
                  let! _ = put (site.Group(4L, table + 1L)) "k" "v"
                  do! site.ExpectKeys(table + 1L, [ "k" ])
                  // What the disks say counts, not the configuration.
                  for id in [ 4L; 5L; 6L ] do
                      do! site.Crash id

                  do! Task.WhenAll [| for id in [ 4L; 5L; 6L ] -> site.Restart(id, [ 1L; 2L; 3L; id ]) :> Task |]
                  let! _ = put (site.Group(5L, table + 1L)) "again" "v"
                  do! site.ExpectKeys(table + 1L, [ "k"; "again" ])
              })

      taskCase "a lost node is replaced while another one is down"
      <| fun () ->
          site [ 1L .. 5L ] (fun site ->
              task {
                  do! site.Crash 4L
                  do! site.Crash 5L
                  Directory.Delete(site.PathOf 5L, true)

                  do!
                      underLoad site (fun () ->
                          task {
                              do! site.Add(1L, 6L)
                              do! site.Remove(1L, 5L)
                          })

                  do! site.Restart(4L, [ 1L .. 5L ])
                  do! site.ExpectKeys(table, [])
                  do! site.WaitForMembership(4L, (fun nodes -> [ for node in nodes -> node.Id ] = [ 1L; 2L; 3L; 4L; 6L ]))
              })

      taskCase "a node that was away when a table began learns from its leader who the members are"
      <| fun () ->
          site [ 1L; 2L; 3L ] (fun site ->
              task {
                  do! site.Crash 3L
                  do! site.Create(table + 1L)
                  let! _ = put (site.Group(1L, table + 1L)) "k" "v"
                  do! site.Add(1L, 4L)
                  do! site.Restart(3L, [ 1L; 2L; 3L ])
                  do! site.ExpectKeys(table + 1L, [ "k" ])
                  // It votes again: with it there is a majority of four.
                  do! site.WaitUntilMember(3L, 3L)
                  do! site.Crash 1L
                  let! _ = put (site.Group(3L, table + 1L)) "again" "v"
                  ()
              })

      taskCase "a node that was away while all others were replaced finds one in its configuration"
      <| fun () ->
          site [ 1L; 2L; 3L ] (fun site ->
              task {
                  do! site.Crash 3L

                  for id in [ 1L; 2L ] do
                      do! site.Add(id, id + 3L)
                      do! site.Remove(id + 3L, id)
                      do! site.Crash id

                  let! _ = put (site.Group(4L, table)) "k" "v"
                  do! site.Restart(3L, [ 1L; 2L; 3L; 4L ])
                  do! site.ExpectKeys(table, [ "k" ])
                  // Through node 4 it learns where node 5 is.
                  do! site.WaitForMembership(3L, List.exists (fun node -> node.Id = 5L && node.IsConnected))
                  do! site.Crash 4L
                  let! _ = put (site.Group(5L, table)) "again" "v"
                  do! site.ExpectKeys(table, [ "again" ])
              })

      taskCase "a table that is created while a node fetches the others begins with that node, too"
      <| fun () ->
          site [ 1L ] (fun site ->
              task {
                  let! error = site.ChangeMember(1L, 2L, site.Address 2L)
                  Expect.equal error "" "added"
                  do! site.StartNode(2L, [ 1L; 2L ], true)

                  for group in [ 1L; table ] do
                      let! _ = site.StartGroup(2L, group)
                      ()

                  do! site.WaitUntilMember(1L, 2L)
                  // Still recovering: it was not told that it has all tables.
                  do! site.Create(table + 1L)
                  let! _ = put (site.Group(2L, table + 1L)) "k" "v"
                  ()
              })

      taskCase "a directory that was copied is not taken for the disk with which its node has joined"
      <| fun () ->
          site [ 1L; 2L; 3L ] (fun site ->
              task {
                  do! site.Add(1L, 4L)
                  do! site.Crash 4L

                  let store () =
                      using
                          (Regatta.Storage.DataDirectory.NodeDirectory.OpenOrCreate(
                              site.PathOf 4L,
                              Regatta.Storage.DataDirectory.NodeRole.Leader,
                              4L
                          ))
                          _.Identity.StoreId

                  let before = store ()
                  let copy = site.PathOf 4L + ".copy"
                  copyDirectory (site.PathOf 4L) copy
                  Directory.Delete(site.PathOf 4L, true)
                  Directory.Move(copy, site.PathOf 4L)
                  do! site.Restart(4L, [ 1L .. 4L ])
                  do! site.ExpectKeys(table, [])
                  do! site.Crash 4L
                  Expect.notEqual (store ()) before "another disk for the others"
              })

      taskCase "a node that has joined and then loses its disk waits for all others, as any node does"
      <| fun () ->
          site [ 1L; 2L; 3L ] (fun site ->
              task {
                  do! site.Add(1L, 4L)
                  do! site.Add(1L, 5L)
                  do! site.Crash 3L
                  do! site.Crash 4L
                  Directory.Delete(site.PathOf 4L, true)
                  do! site.StartNode(4L, [ 1L .. 5L ], true)
                  let opening = site.Open 4L
                  do! site.WaitForProgress(4L, "waiting for node 3: all other nodes must answer")
                  Expect.isFalse opening.IsCompleted "and it waits"
                  do! site.Restart(3L, [ 1L; 2L; 3L ])
                  do! await opening
                  do! site.ExpectKeys(table, [])
              })

      taskCase "a node that is lost when it has caught up does not get a vote that the others would need"
      <| fun () ->
          site [ 1L ] (fun site ->
              task {
                  site.IsReady <- false
                  let! error = site.ChangeMember(1L, 2L, site.Address 2L)
                  Expect.equal error "" "added"
                  do! site.StartNode(2L, [ 1L; 2L ], true)
                  do! site.Open 2L
                  // Only the catalogue's group lacks it.
                  do! site.WaitForMembership(1L, List.exists (fun node -> node.Id = 2L && node.VoterGroupCount = 1))
                  do! site.Crash 2L
                  do! site.WaitForMembership(1L, List.exists (fun node -> not node.IsConnected))
                  site.IsReady <- true
                  do! site.WaitForMembershipChecks()
                  let! _ = put (site.Group(1L, 1L)) "k" "v"
                  ()
              })

      taskCase "a new node that is lost before it has caught up can be removed"
      <| fun () ->
          site [ 1L; 2L; 3L ] (fun site ->
              task {
                  let! error = site.ChangeMember(1L, 4L, site.Address 4L)
                  Expect.equal error "" "added"
                  do! site.StartNode(4L, [ 1L .. 4L ], true)
                  let entries () = (nonNull ((site.Host 1L).Groups.Find table)).Log

                  do!
                      pollUntil (fun () ->
                          match entries().LatestMembers with
                          | null -> false
                          | members -> members.Membership.Learners.Contains 4)

                  do! site.Crash 4L
                  do! site.Remove(1L, 4L)
                  do! site.Add(1L, 5L)
              })

      taskCase "a change that no majority confirms in time is not reported as refused"
      <| fun () ->
          task {
              use directory = new TempDirectory()
              use site = new ChangingSite(directory.Path, [ 1L; 2L; 3L ], leaderTimeout = TimeSpan.FromMilliseconds 500.)
              do! site.Start()
              let catalogue = site.Group(1L, 1L)
              do! pollUntil (fun () -> catalogue.LeaderNodeId <> 0L)
              let leader = max 1L catalogue.LeaderNodeId

              for id in List.except [ leader ] site.Ids do
                  do! site.Crash id

              // If it still leads, it appends the entry, which a later leader may commit.
              let change = (site.Host leader).Membership.AddAsync(4, site.Address 4L, CancellationToken.None)
              do! pollUntil (fun () -> change.IsCompleted)
              Expect.throwsT<TimeoutException> (fun () -> change.GetAwaiter().GetResult() |> ignore) "its outcome is unknown"
          }

      taskCase "all nodes stop in the middle of a change, which goes on when they are back"
      <| fun () ->
          site [ 1L; 2L; 3L ] (fun site ->
              task {
                  let! error = site.ChangeMember(2L, 4L, site.Address 4L)
                  Expect.equal error "" "added"
                  do! site.StartNode(4L, [ 1L .. 4L ], true)

                  for id in [ 1L .. 4L ] do
                      do! site.Crash id

                  do! Task.WhenAll [| for id in [ 1L; 2L; 3L ] -> site.Restart(id, [ 1L; 2L; 3L ]) :> Task |]
                  do! site.Restart(4L, [ 1L .. 4L ])
                  do! site.WaitUntilMember(3L, 4L)
                  do! site.Remove(4L, 3L)
              }) ]

/// Asks one node after the other until it is so.
let rec private pollNodes (site: ChangingSite) (random: Random) (condition: int64 -> Task<bool>) : Task<unit> =
    task {
        let ids = site.Ids

        let! isDone =
            task {
                try
                    return! condition ids[random.Next ids.Length]
                with :? Collections.Generic.KeyNotFoundException ->
                    return false
            }

        if not isDone then
            do! Task.Delay 10
            return! pollNodes site random condition
    }

/// Nodes come and go while one after the other is killed and started again. An operator repeats a command that has failed.
let private membershipChurn seed =
    let random = Random seed

    site [ 1L; 2L; 3L ] (fun site ->
        task {
            use cancellation = new CancellationTokenSource()
            // Those that may be killed now, each with the configuration of its first start.
            let stable = Collections.Concurrent.ConcurrentDictionary<int64, int64 list>()

            for id in [ 1L; 2L; 3L ] do
                stable[id] <- [ 1L; 2L; 3L ]

            let killing =
                task {
                    let random = Random(seed + 1)

                    while not cancellation.IsCancellationRequested do
                        let ids = Seq.sort stable.Keys |> Array.ofSeq
                        let id = ids[random.Next ids.Length]
                        let configuredIds = stable[id]

                        if random.Next 3 > 0 then
                            do! site.Crash id
                            do! Task.Delay(random.Next 200)
                            do! site.Restart(id, configuredIds)
                        else
                            // Its leaders are deposed in the middle of what they do.
                            for group in site.Groups do
                                let isHere, running = (site.Host id).TryGet group

                                if isHere then
                                    use limit = new CancellationTokenSource(200)

                                    try
                                        let! _ = (nonNull running).MoveLeaderAsync(ids[random.Next ids.Length], limit.Token)
                                        ()
                                    with :? OperationCanceledException ->
                                        ()

                        do! Task.Delay(random.Next 200)
                }

            let until = pollNodes site random
            let hasNode condition viaNode = Task.FromResult(Seq.exists condition (site.Host viaNode).Membership.Nodes)

            let change id address =
                until (fun viaNode ->
                    task {
                        use limit = new CancellationTokenSource(TimeSpan.FromSeconds 2.)
                        let membership = (site.Host viaNode).Membership

                        try
                            let! error =
                                if address = "" then
                                    membership.RemoveAsync(int id, limit.Token)
                                else
                                    membership.AddAsync(int id, address, limit.Token)

                            return isNull error
                        with :? OperationCanceledException ->
                            return false
                    })

            do!
                underLoad site (fun () ->
                    task {
                        let mutable last = 3L
                        let following = site.OpenNewTables cancellation.Token

                        for step in 1L .. 8L do
                            site.Announce(table + step)

                            if stable.Count < 4 || (stable.Count < 6 && random.Next 2 = 0) then
                                last <- last + 1L
                                let id = last
                                let configuredIds = id :: List.ofSeq stable.Keys
                                do! await (change id (site.Address id))
                                do! site.StartNode(id, configuredIds, true)
                                do! site.Open id
                                do! await (until (hasNode (fun node -> node.Id = id && node.State = MemberState.Member)))
                                stable[id] <- configuredIds
                            else
                                let id = Seq.item (random.Next stable.Count) (Seq.sort stable.Keys)
                                stable.TryRemove id |> ignore
                                do! await (change id "")

                                do!
                                    await (
                                        until (fun viaNode ->
                                            if viaNode = id then
                                                Task.FromResult false
                                            else
                                                Task.FromResult(
                                                    Seq.forall
                                                        (fun (node: MemberNode) -> node.Id <> id)
                                                        (site.Host viaNode).Membership.Nodes
                                                ))
                                    )

                        cancellation.Cancel()
                        do! killing
                        let! opening = following

                        for id in site.Ids do
                            if not (stable.ContainsKey id) then do! site.Crash id

                        do! await (Task.WhenAll opening)

                        for id in site.Ids do
                            do! site.Open id

                        for group in site.Groups do
                            let! _ = put (site.Group(List.head site.Ids, group)) "last" "v"
                            do! site.ExpectKeys(group, [ "last" ])
                    })
        })

let private drills =
    [ for number in 1 .. Scale.pick 1 40 do
          taskCase $"drill {number}: nodes come and go while others are killed"
          <| fun () ->
              task {
                  try
                      do! membershipChurn (Seed.current + number)
                  with e ->
                      failtest $"seed {Seed.current + number} (repeat: REGATTA_TEST_SEED={Seed.current}): {e}"
              } ]

let private refusals =
    [ taskCase "a change waits for the one before it, and a site keeps its majority"
      <| fun () ->
          site [ 1L; 2L; 3L ] (fun site ->
              task {
                  let refused id address (reason: string) =
                      task {
                          let! error = site.ChangeMember(2L, id, address)
                          Expect.stringContains error reason $"node {id}, {address}"
                      }

                  do! refused 9L "" "node 9 is not a node of this site; its nodes are 1, 2, 3"
                  let! added = site.ChangeMember(2L, 4L, site.Address 4L)
                  Expect.equal added "" "one can be added"
                  do! refused 5L (site.Address 5L) "node 4 has not joined yet: start it, or remove it"
                  do! refused 3L "" "node 4 has not joined yet"
                  // It was a mistake.
                  do! site.Remove(1L, 4L)

                  do! refused 4L (site.Address 4L) "node 4 was removed, and ids cannot be reused: use a new id, such as 5"

                  do! site.Crash 3L

                  // Either can be the leader, which decides.
                  for id in [ 1L; 2L ] do
                      do! site.WaitForMembership(id, List.exists (fun node -> node.Id = 3L && not node.IsConnected))

                  do! refused 2L "" "only 1 of the remaining 2 nodes can be reached, which is not a majority: node 3"
                  do! site.Remove(1L, 3L)
              })

      taskCase "a node with a slow disk lists the node that it has just added"
      <| fun () ->
          site [ 1L; 2L; 3L ] (fun site ->
              task {
                  // Node 4 never starts, and gets another address each time. Two of the nodes do not lead.
                  for viaNode in site.Ids do
                      let address = site.Address(3L + viaNode)
                      let syncing = site.DelayLog(viaNode, TimeSpan.FromMilliseconds 200.)
                      let! error = site.ChangeMember(viaNode, 4L, address)
                      let listed = [ for node in (site.Host viaNode).Membership.Nodes -> node.Id, node.Address ]
                      Expect.equal error "" "changed"
                      Expect.contains listed (4L, address) $"at node {viaNode}"
                      do! await syncing
              })

      taskCase "the only node stays"
      <| fun () ->
          site [ 1L ] (fun site ->
              task {
                  let! error = site.ChangeMember(1L, 1L, "")
                  Expect.equal error "node 1 is the only node of the site" "refused"
              }) ]

let private encodings =
    [ testCase "a list of nodes can be read back, and one that is cut is refused"
      <| fun () ->
          let nodes =
              [ ListedNode(1, "a:1", Guid.Empty); ListedNode(4, "[::1]:8445", Nullable()); ListedNode(63, "b:2", Guid.NewGuid()) ]

          let list = NodeList(Collections.Immutable.ImmutableArray.CreateRange nodes, NodeSet.Of [ 2; 3 ], 10001L)
          let members metadata = GroupMembers(Membership(NodeSet.Of [ 1; 63 ], NodeSet.Of [ 4 ]), ReadOnlyMemory metadata)
          let decode (metadata: byte array) = NodeList.Decode(GroupMembers.Decode(ReadOnlyMemory((members metadata).Encode())))
          let read = nonNull (decode (list.Encode()))

          Expect.equal
              (List.ofSeq read.Nodes, read.RemovedIds, read.LastGroupIdAtVoterChange)
              (nodes, list.RemovedIds, list.LastGroupIdAtVoterChange)
              "the same"

          Expect.isNull (decode [||]) "no list"

          for length in 1 .. list.Encode().Length - 1 do
              Expect.throwsT<InvalidDataException> (fun () -> decode (list.Encode()[.. length - 1]) |> ignore) $"cut after {length} bytes" ]

let tests = testList "Nodes of a site" (changes @ drills @ refusals @ encodings)
