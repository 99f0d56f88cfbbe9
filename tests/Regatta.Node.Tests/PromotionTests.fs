/// Tests of a new leader site: planned and after a disaster, seen by clients, follower sites and the former leader site.
module Regatta.Node.Tests.PromotionTests

open System
open System.Threading
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Node.Tests.Followers
open Regatta.Protocol.V1
open Regatta.Protocol.V1Ext
open Regatta.Storage.DataDirectory
open Regatta.Testing

let private promote (node: RunningNode) force =
    node.Clients.Site.PromoteAsync(PromoteRequest(Force = force), deadline = Nullable(DateTime.UtcNow.AddMinutes 1.)).ResponseAsync

let private leads (node: RunningNode) =
    task {
        let! reply = node.Clients.Site.FollowingAsync(FollowingRequest())
        return not reply.IsFollower
    }

let private untilFollows (node: RunningNode) =
    until (fun () ->
        task {
            let! leads = leads node
            return if leads then None else Some()
        })

/// The writes to tables that a node has given up.
let private surplus (node: RunningNode) =
    task {
        use call = node.Clients.Site.Surplus(SurplusRequest())
        let mutable writes = []

        while! call.ResponseStream.MoveNext CancellationToken.None do
            writes <- writes @ [ for write in call.ResponseStream.Current.Writes -> write.Table, write.Revision, write.Key.ToStringUtf8() ]

        return writes |> List.filter (fun (table, _, _) -> table <> "$catalogue")
    }

/// Waits until the nodes have the same revision of the table, and compares content and history.
let private converge (nodes: RunningNode list) table =
    until (fun () ->
        task {
            let! hashes = nodes |> List.map (fun node -> hash node table) |> Task.WhenAll

            return
                match List.distinct (List.ofArray hashes) with
                | [ same ] -> Some same
                | _ -> None
        })

/// A site of one node, which other sites reach through a link.
type private Site(role: NodeRole, leader: string) =
    let scratch = new Scratch()
    let link = new Relay()
    let mutable node: RunningNode option = None
    member _.Node = node.Value
    member _.Address = link.Address
    member _.Part() = link.Close()

    member site.Join() = link.LeadTo(portOf site.Node)

    member site.Start() =
        task {
            let known = if leader = "" then [ "tables.names", "t" ] else [ "replication.leader-address", leader ]
            let settings = [ "replication.advertise-address", link.Address ] @ known
            let! started = Nodes.startAs role (new RecordingLoggers()) ignore scratch.Path settings
            node <- Some started
            site.Join()
        }

    member _.Stop() =
        task {
            for running in Option.toList node do
                do! (running :> IAsyncDisposable).DisposeAsync()

            node <- None
        }

    interface IAsyncDisposable with
        member site.DisposeAsync() =
            ValueTask(
                task {
                    do! site.Stop()
                    do! (link :> IAsyncDisposable).DisposeAsync()
                    (scratch :> IDisposable).Dispose()
                }
            )

/// A leader site with the table `t`, and two follower sites.
let private sites (body: Site -> Site -> Site -> Task<unit>) =
    task {
        use leader = new Site(NodeRole.Leader, "")
        use first = new Site(NodeRole.Follower, leader.Address)
        use second = new Site(NodeRole.Follower, leader.Address)

        for site in [ leader; first; second ] do
            do! site.Start()
            let! _ = read site.Node "t" "none" 0UL
            ()

        do! body leader first second
    }

/// Lets all sites lead once. Then each knows the others' addresses, which it otherwise learns within some seconds.
let private acquaint (leader: Site) (followers: Site list) =
    task {
        for site in followers @ [ leader ] do
            let! _ = promote site.Node false
            ()
    }

/// Puts one key after the other through a node, until it is told to end. A global read at another site must see each. Returns the keys.
let private writing (node: RunningNode) (elsewhere: RunningNode) (name: string) (ending: CancellationToken) =
    task {
        let mutable keys = []
        let mutable number = 0

        while not ending.IsCancellationRequested do
            number <- number + 1
            let! _ = node.Put("t", $"{name}{number}", "v")
            let key = Bytes.text $"{name}{number}"

            let! seen =
                elsewhere.Clients.Kv.RangeAsync(RangeRequest(Table = Bytes.text "t", Key = key, Consistency = Consistency.Global))

            Expect.equal seen.Kvs.Count 1 $"a global read sees {name}{number}"
            keys <- $"{name}{number}" :: keys

        return keys
    }

let private planned =
    [ Nodes.test "without an error for a client at any site, and without losing a write" (fun () ->
          sites (fun former first second ->
              task {
                  let all = [ former.Node; first.Node; second.Node ]
                  use ending = new CancellationTokenSource()
                  let writers = all |> List.mapi (fun index node -> writing node all[(index + 1) % 3] $"site{index}-" ending.Token)

                  for next in [ first.Node; second.Node; former.Node ] do
                      let! reply = promote next false
                      let table = Seq.exactlyOne reply.Tables
                      Expect.equal table.Revision table.FormerLeaderRevision "it has everything"
                      let! leading = all |> List.map leads |> Task.WhenAll
                      Expect.equal (Array.filter id leading).Length 1 "one leader site"
                      let! revision = next.Put("t", "led", "by the next")

                      for node in all do
                          let! value = read node "t" "led" revision
                          Expect.equal value (Some "by the next") "every site follows the new one"

                  ending.Cancel()
                  let! keys = Task.WhenAll writers
                  let! _ = converge all "t"
                  let everything = RangeRequest(Table = Bytes.text "t", Key = Bytes.zero, RangeEnd = Bytes.zero, KeysOnly = true)
                  let! found = former.Node.Clients.Kv.RangeAsync everything
                  let found = set [ for pair in found.Kvs -> pair.Key.ToStringUtf8() ]

                  for written in keys do
                      Expect.isNonEmpty written "each site has written"
                      Expect.isEmpty (List.filter (found.Contains >> not) written) "writes that were acknowledged and are missing"

                  let! given = all |> List.map surplus |> Task.WhenAll
                  Expect.all given List.isEmpty "no site has given up a write"
              }))

      Nodes.test "and the new leader site creates and deletes tables, which the others get" (fun () ->
          sites (fun former next _ ->
              task {
                  let! _ = promote next.Node false
                  let! _ = next.Node.Create "young"
                  let! revision = next.Node.Put("young", "k", "v")
                  let! value = read former.Node "young" "k" revision
                  Expect.equal value (Some "v") "a new table"
                  let! refused = Status.ofCall (former.Node.Clients.Tables.CreateAsync(CreateTableRequest(Name = "x")).ResponseAsync)
                  Expect.equal refused.StatusCode StatusCode.Unimplemented "the former one creates none any more"
                  let! _ = next.Node.Clients.Tables.DeleteAsync(DeleteTableRequest(Name = "young"))

                  do!
                      until (fun () ->
                          task {
                              let! status = Status.ofCall (former.Node.Get("young", "k"))
                              return if status.StatusCode = StatusCode.NotFound then Some() else None
                          })
              }))

      Nodes.test "is refused without the leader site, and changes nothing" (fun () ->
          sites (fun leader next _ ->
              task {
                  leader.Part()
                  let! _ = untilState next.Node "t" Following.Types.State.LeaderUnreachable
                  let! status = Status.ofCall (promote next.Node false)
                  Expect.equal status.StatusCode StatusCode.FailedPrecondition "the leader site was not asked"
                  Expect.stringContains status.Detail "--force" "what to do if it is lost"
                  let! leading = Task.WhenAll [ leads leader.Node; leads next.Node ]
                  Expect.equal leading [| true; false |] "as before"
              }))

      Nodes.test "is refused at a site that others cannot follow, also by force" (fun () ->
          task {
              use home = new Scratch()
              use away = new Scratch()
              use! leader = Nodes.start home.Path [ "tables.names", "t" ]
              use! follower = start away.Path (string leader.Node.ReplicationAddress) [ "replication.enabled", "false" ]
              let! _ = read follower "t" "none" 0UL

              for force in [ false; true ] do
                  let! status = Status.ofCall (promote follower force)
                  Expect.equal status.StatusCode StatusCode.FailedPrecondition "it has no address for them"
                  Expect.stringContains status.Detail "replication.address" "what to set"
          })

      Nodes.test "is possible without advertise-address at a site that listens on all interfaces" (fun () ->
          task {
              use scratch = new Scratch()

              let everywhere =
                  [ "tables.names", "t"
                    "replication.address", "http://0.0.0.0:0"
                    "insecure", "true"
                    "raft.initial-members", "1=127.0.0.1:8445" ]

              use! leader = Nodes.start scratch.Path everywhere
              use other = new Site(NodeRole.Follower, $"http://127.0.0.1:{(portOf leader).Value}")
              do! other.Start()
              let! _ = read other.Node "t" "none" 0UL
              let! _ = promote other.Node false
              // The other site has to find it now.
              let! written = other.Node.Put("t", "k", "first")
              let! _ = read leader "t" "k" written
              let! _ = promote leader false
              let! revision = leader.Put("t", "k", "v")
              let! value = read other.Node "t" "k" revision
              Expect.equal value (Some "v") "the other site follows"
          })

      Nodes.test "does nothing if the site leads already" (fun () ->
          Nodes.using [ "tables.names", "t" ] (fun leader ->
              task {
                  let! reply = promote leader false
                  Expect.isEmpty reply.Tables "nothing has changed"
                  let! leads = leads leader
                  Expect.isTrue leads "as before"
              })) ]

let private forced =
    [ Nodes.test "gives up what the new leader site lacks, and keeps it readable where it was" (fun () ->
          sites (fun former next other ->
              task {
                  do! acquaint former [ next; other ]
                  let! both = former.Node.Put("t", "both", "v")
                  let! _ = read next.Node "t" "both" both
                  do! next.Stop()
                  let! ahead = former.Node.Put("t", "ahead", "v")
                  let! _ = read other.Node "t" "ahead" ahead
                  former.Part()
                  let! _ = former.Node.Put("t", "alone", "v")
                  let! _ = former.Node.Create "also-alone"
                  let! _ = former.Node.Put("also-alone", "k", "v")
                  other.Part()
                  do! next.Start()
                  let! reply = promote next.Node true
                  other.Join()
                  let table = Seq.exactlyOne reply.Tables
                  Expect.equal (table.Name, table.Revision) ("t", both) "what it has"
                  let! _ = next.Node.Put("t", "after", "v")
                  // The former leader site hears of it without being asked.
                  do! untilFollows former.Node
                  former.Join()
                  let all = [ former.Node; next.Node; other.Node ]
                  let! _ = converge all "t"

                  for node in all do
                      let! after = node.Get("t", "after")
                      let! alone = node.Get("t", "alone")
                      let! ahead = node.Get("t", "ahead")
                      Expect.equal (after, alone, ahead) (Some "v", None, None) "the new leader site's content"

                  do! RevisionSitesTests.untilPresent 3 other.Node "t" both
                  let givenUp = RevisionSitesRequest(Table = Bytes.text "t", Revision = ahead + 1UL)
                  let! status = Status.ofCall (other.Node.Clients.Site.RevisionSitesAsync(givenUp).ResponseAsync)
                  Expect.stringContains status.Detail "given up" "no site is said to have a lost revision"

                  // The former states are moved after they were replaced.
                  let! given =
                      until (fun () ->
                          task {
                              let! given = all |> List.map surplus |> Task.WhenAll
                              return if (List.concat given).Length < 4 then None else Some(List.ofArray given)
                          })

                  Expect.equal
                      given
                      [ [ "also-alone", 2UL, "k"; "t", ahead, "ahead"; "t", ahead + 1UL, "alone" ]; []; [ "t", ahead, "ahead" ] ]
                      "what each site has given up"
              }))

      Nodes.test "is found out by a former leader site that was down, before it serves" (fun () ->
          sites (fun former next _ ->
              task {
                  do! acquaint former [ next ]
                  do! former.Stop()
                  let! _ = promote next.Node true
                  let! revision = next.Node.Put("t", "k", "v")
                  do! former.Start()
                  let! leads = leads former.Node
                  Expect.isFalse leads "it follows from the start"
                  let! value = read former.Node "t" "k" revision
                  Expect.equal value (Some "v") "the new leader site's write"
              })) ]

let tests = testList "A new leader site" [ testList "planned:" planned; testList "after a disaster:" forced ]
