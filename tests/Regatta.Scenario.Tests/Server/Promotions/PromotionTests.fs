/// Tests of a new leader site: planned and after a disaster, seen by clients, follower sites and the former leader site.
module Regatta.Scenario.Tests.PromotionTests

open System.Threading
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Protocol.V1
open Regatta.Protocol.V1Ext
open Regatta.Testing
open Regatta.Testing.Sites

let private site (node: Node) = Site.SiteClient node.V1

let private promote node force =
    (site node).PromoteAsync(PromoteRequest(Force = force, OldLeaderStopped = force, AcceptLoss = force), withTestTimeout ()).ResponseAsync

let private put (node: Node) (table: string, key: string, value: string) =
    task {
        let! reply =
            KV.KVClient(node.V1).PutAsync(PutRequest(Table = bytes table, Key = bytes key, Value = bytes value), withTestTimeout ())

        return reply.Header.Revision
    }

/// Waits for the revision.
let private read (node: Node) (table: string) (key: string) (revision: uint64) =
    task {
        let! reply =
            KV.KVClient(node.V1).RangeAsync(RangeRequest(Table = bytes table, Key = bytes key, MinRevision = revision), withTestTimeout ())

        return reply.Kvs |> Seq.tryHead |> Option.map _.Value.ToStringUtf8()
    }

let private isLeaderSite node =
    task {
        let! reply = (site node).FollowingAsync(FollowingRequest())
        return not reply.IsFollower
    }

/// The writes to tables that a node has given up.
let private surplus (node: Node) =
    task {
        use call = (site node).Surplus(SurplusRequest())
        let mutable writes = []

        while! call.ResponseStream.MoveNext CancellationToken.None do
            writes <- writes @ [ for write in call.ResponseStream.Current.Writes -> write.Table, write.Revision, write.Key.ToStringUtf8() ]

        return writes |> List.filter (fun (table, _, _) -> table <> "$catalogue")
    }

/// Waits until the nodes have the same revision of the table, and compares content and history.
let private converge (nodes: Node list) =
    eventually "the sites have the same table" (Array.distinct >> Array.length >> (=) 1) (fun () ->
        task {
            let request = TableHashRequest(Table = bytes "default")

            try
                let! replies = Task.WhenAll [ for node in nodes -> (site node).TableHashAsync(request).ResponseAsync ]

                return
                    replies
                    |> Array.map (fun reply -> Seq.exactlyOne reply.Nodes)
                    |> Array.map (fun it -> it.Revision, it.Hash, it.ChainHash)
            with :? RpcException as error when error.StatusCode = StatusCode.Unavailable ->
                // A snapshot has replaced a table while it was hashed.
                return [||]
        })

/// A leader site and two follower sites.
let private sites (name: string) (body: Node -> Node -> Node -> Task<unit>) =
    simulated name (fun fleet ->
        task {
            let! leader = fleet.Leader()
            let! first = fleet.Follower leader
            let! second = fleet.Follower leader
            do! body leader first second
        })

/// Lets all sites lead once. Then each knows the others' addresses, which it otherwise learns within some seconds.
let private exchangeAddresses (leader: Node) (followers: Node list) =
    task {
        for site in followers @ [ leader ] do
            let! _ = promote site false
            ()
    }

/// Puts one key after the other through a node, until it is told to end. A global read at another site must see each. Returns the keys.
let private writeUntilCancelled (node: Node) (otherNode: Node) (name: string) (cancellation: CancellationToken) =
    task {
        let mutable keys = []
        let mutable number = 0

        while not cancellation.IsCancellationRequested do
            number <- number + 1
            let! _ = put node ("default", $"{name}{number}", "v")
            let key = bytes $"{name}{number}"

            let! globalRead =
                KV.KVClient(otherNode.V1).RangeAsync(RangeRequest(Table = bytes "default", Key = key, Consistency = Consistency.Global))

            Expect.equal globalRead.Kvs.Count 1 $"a global read sees {name}{number}"
            keys <- $"{name}{number}" :: keys

        return keys
    }

let private planned =
    [ sites "without an error for a client at any site, and without losing a write" (fun formerLeader first second ->
          task {
              let all = [ formerLeader; first; second ]
              use cancellation = new CancellationTokenSource()

              let writers =
                  all |> List.mapi (fun index node -> writeUntilCancelled node all[(index + 1) % 3] $"site{index}-" cancellation.Token)

              for next in [ first; second; formerLeader ] do
                  let! reply = promote next false
                  let table = Seq.exactlyOne reply.Tables
                  Expect.equal table.Revision table.FormerLeaderRevision "it has everything"
                  let! leading = all |> List.map isLeaderSite |> Task.WhenAll
                  Expect.equal (Array.filter id leading).Length 1 "one leader site"
                  let! revision = put next ("default", "led", "by the next")

                  for node in all do
                      let! value = read node "default" "led" revision
                      Expect.equal value (Some "by the next") "every site follows the new one"

              cancellation.Cancel()
              let! keys = Task.WhenAll writers
              do! converge all
              let everything = RangeRequest(Table = bytes "default", Key = bytes "\000", RangeEnd = bytes "\000", KeysOnly = true)
              let! response = KV.KVClient(formerLeader.V1).RangeAsync everything
              let storedKeys = set [ for pair in response.Kvs -> pair.Key.ToStringUtf8() ]

              for written in keys do
                  Expect.isNonEmpty written "each site has written"
                  Expect.isEmpty (List.filter (storedKeys.Contains >> not) written) "writes that were acknowledged and are missing"

              let! surplusWrites = all |> List.map surplus |> Task.WhenAll
              Expect.all surplusWrites List.isEmpty "no site has given up a write"
          })

      sites "and the new leader site creates and deletes tables, which the others get" (fun formerLeader next _ ->
          task {
              let! _ = promote next false
              do! next.Run "table create young" |> succeeds
              let! revision = put next ("young", "k", "v")
              do! eventually "the table has arrived" ((=) StatusCode.OK) (fun () -> statusOf (read formerLeader "young" "k" 0UL))
              let! value = read formerLeader "young" "k" revision
              Expect.equal value (Some "v") "a new table"
              do! formerLeader.Run "table create forwarded" |> succeeds
              do! read next "forwarded" "k" 0UL |> expectStatus StatusCode.OK "the former leader site forwards the call"
              let! _ = Tables.TablesClient(next.V1).DeleteAsync(DeleteTableRequest(Name = "young"))
              do! eventually "the table is gone" ((=) StatusCode.NotFound) (fun () -> statusOf (read formerLeader "young" "k" 0UL))
          })

      simulated "and a table that was just created is found before the new leader site has opened it" (fun fleet ->
          task {
              let! first = fleet.Leader()
              let! second = fleet.Follower first

              // Each site takes a random time to open a table.
              for round in 1..20 do
                  let formerLeader, next = if round % 2 = 1 then first, second else second, first
                  let table = $"young{round}"
                  let! _ = Tables.TablesClient(formerLeader.V1).CreateAsync(CreateTableRequest(Name = table), withTestTimeout ())
                  let promoting = promote next false
                  let mutable isLeader = false

                  while not (isLeader || promoting.IsCompleted) do
                      let! answer = isLeaderSite next
                      isLeader <- answer

                  let range = RangeRequest(Table = bytes table, Key = bytes "k", Linearizable = true)
                  let reading = KV.KVClient(next.V1).RangeAsync(range, withTestTimeout ()).ResponseAsync
                  let! statuses = Task.WhenAll [ statusOf promoting; statusOf reading; statusOf (put next (table, "k", "v")) ]
                  Expect.allEqual statuses StatusCode.OK $"the promotion, a read and a write of {table}"
          })

      sites "is refused without the leader site, and changes nothing" (fun leader next _ ->
          task {
              leader.Link.Close()
              do! untilPrints "leader_unreachable" (fun () -> next.Run "status --all")
              let! status = fullStatusOf (promote next false)
              Expect.equal status.StatusCode StatusCode.FailedPrecondition "the leader site was not asked"
              Expect.stringContains status.Detail "--force" "what to do if it is lost"
              let! leading = Task.WhenAll [ isLeaderSite leader; isLeaderSite next ]
              Expect.equal leading [| true; false |] "as before"
          })

      simulated "is refused at a site that others cannot follow, also by force" (fun fleet ->
          task {
              let! leader = fleet.Leader()
              let! follower = fleet.Follower(leader, [ "--replication.enabled=false" ])

              for force in [ false; true ] do
                  let! status = fullStatusOf (promote follower force)
                  Expect.equal status.StatusCode StatusCode.FailedPrecondition "it has no address for them"
                  Expect.stringContains status.Detail "replication.address" "what to set"
          })

      onRealNodes "is possible without advertise-address at a site that listens on all interfaces" (fun fleet ->
          task {
              use ports = Ports.Take()
              let! leader = fleet.Leader [ "--replication.address"; $"http://0.0.0.0:{ports.Base}"; "--insecure" ]
              let other = fleet.Site("follower", 1, [ "--replication.leader-address"; $"http://127.0.0.1:{ports.Base}" ]).Head
              do! other.Start()
              let! _ = promote other false
              // The other site has to find it now.
              let! written = put other ("default", "k", "first")
              let! _ = read leader "default" "k" written
              let! _ = promote leader false
              let! revision = put leader ("default", "k", "v")
              let! value = read other "default" "k" revision
              Expect.equal value (Some "v") "the other site follows"
          })

      sites "does nothing if the site leads already" (fun leader _ _ ->
          task {
              let! reply = promote leader false
              Expect.isEmpty reply.Tables "nothing has changed"
              let! isLeaderSite = isLeaderSite leader
              Expect.isTrue isLeaderSite "as before"
          }) ]

let private forced =
    [ sites "gives up what the new leader site lacks, and keeps it readable where it was" (fun formerLeader next other ->
          task {
              do! exchangeAddresses formerLeader [ next; other ]
              let! both = put formerLeader ("default", "both", "v")
              let! _ = read next "default" "both" both
              do! next.Stop()
              let! ahead = put formerLeader ("default", "ahead", "v")
              let! _ = read other "default" "ahead" ahead
              formerLeader.Link.Close()
              let! _ = put formerLeader ("default", "alone", "v")
              do! formerLeader.Run "table create also-alone" |> succeeds
              let! _ = put formerLeader ("also-alone", "k", "v")
              other.Link.Close()
              do! next.Start()
              let! reply = promote next true
              other.Reconnect()
              let table = Seq.exactlyOne reply.Tables
              Expect.equal (table.Name, table.Revision) ("default", both) "what it has"
              let! _ = put next ("default", "after", "v")
              // The former leader site hears of it without being asked.
              do! eventually "it follows" not (fun () -> isLeaderSite formerLeader)
              formerLeader.Reconnect()
              let all = [ formerLeader; next; other ]
              do! converge all

              for node in all do
                  let! after = read node "default" "after" 0UL
                  let! alone = read node "default" "alone" 0UL
                  let! ahead = read node "default" "ahead" 0UL
                  Expect.equal (after, alone, ahead) (Some "v", None, None) "the new leader site's content"

              let sitesWith revision =
                  (site other).RevisionSitesAsync(RevisionSitesRequest(Table = bytes "default", Revision = revision)).ResponseAsync

              do!
                  until "three sites have the shared revision" (fun () ->
                      task {
                          let! reply = sitesWith both
                          return [ for report in reply.Sites -> report.Presence ] = List.replicate 3 RevisionAtSite.Types.Presence.Present
                      })

              let! status = fullStatusOf (sitesWith (ahead + 1UL))
              Expect.stringContains status.Detail "discarded" "no site is said to have a lost revision"

              // The former states are moved after they were replaced.
              let listSurplus () = Task.WhenAll(List.map surplus all)
              do! eventually "four writes are listed" (fun surplusWrites -> Array.sumBy List.length surplusWrites >= 4) listSurplus
              let! surplusWrites = listSurplus ()

              Expect.sequenceEqual
                  surplusWrites
                  [ [ "also-alone", 2UL, "k"; "default", ahead, "ahead"; "default", ahead + 1UL, "alone" ]
                    []
                    [ "default", ahead, "ahead" ] ]
                  "what each site has given up"
          })

      sites "is found out by a former leader site that was down, before it serves" (fun formerLeader next _ ->
          task {
              do! exchangeAddresses formerLeader [ next ]
              do! formerLeader.Stop()
              let! _ = promote next true
              let! revision = put next ("default", "k", "v")
              formerLeader.Launch()
              do! eventually "it serves" ((=) StatusCode.OK) (fun () -> statusOf (isLeaderSite formerLeader))
              let! isLeaderSite = isLeaderSite formerLeader
              Expect.isFalse isLeaderSite "it follows from the start"
              let! value = read formerLeader "default" "k" revision
              Expect.equal value (Some "v") "the new leader site's write"
          })

      onlySimulated "is found out by a former leader site that nobody can call, before its start ends" (fun fleet ->
          task {
              let! formerLeader = fleet.Leader()
              let! next = fleet.Follower formerLeader
              do! exchangeAddresses formerLeader [ next ]
              do! formerLeader.Stop()
              let! _ = promote next true
              next.Link.Delay(System.TimeSpan.FromMilliseconds 30.)
              let earlier = formerLeader.Log.Length
              formerLeader.Launch()
              formerLeader.Link.Close()
              do! formerLeader.WaitForReady()
              let log = formerLeader.Log.Substring earlier
              Expect.stringContains (log.Remove(log.IndexOf "Node 1 started")) "Follower after EpochAnnounced" "the log of the start"
          })

      simulated "lets a node stop just after its catalogue has reached the new epoch" (fun fleet ->
          task {
              let! formerLeader = fleet.Leader()
              let! next = fleet.Follower formerLeader
              do! formerLeader.Stop()
              do! fleet.StopAt("Site role is Leader after ForcedPromotionApplied", next, (fun () -> promote next true))
              Expect.equal next.ExitCode (Some 0) "the exit code"
          }) ]

let tests = testList "a new leader site" [ testList "planned:" planned; testList "after a disaster:" forced ]
