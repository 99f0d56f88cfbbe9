/// Tests that a follower site applies nothing of another history (guarantee G7).
module Regatta.Scenario.Tests.FencingTests

open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Protocol.Mvcc
open Regatta.Protocol.V1
open Regatta.Protocol.V1Ext
open Regatta.Replication.Pull
open Regatta.Testing.Sites

let private defaultTable = bytes "default"
type private State = Following.Types.State

let private put (node: Node) key value =
    KV.KVClient(node.V1).PutAsync(PutRequest(Table = defaultTable, Key = bytes key, Value = bytes value)).ResponseAsync

/// The value of the key `k`, at this revision or later.
let private read (node: Node) (revision: int64) =
    task {
        do! node.WaitForRevision revision
        return! node.Run "kv get k" |> output
    }

let private hash (node: Node) =
    task {
        let! reply = Site.SiteClient(node.V1).TableHashAsync(TableHashRequest(Table = defaultTable))
        return [ for only in reply.Nodes -> only.Revision, only.Hash, only.ChainHash ]
    }

let private untilState (node: Node) (table: string) (state: State) =
    task {
        let last = ref (Following())

        do!
            eventually $"{table} is {state}" ((=) state) (fun () ->
                task {
                    let! reply = Site.SiteClient(node.V1).FollowingAsync(FollowingRequest())
                    last.Value <- (reply.Tables |> Seq.find (fun row -> row.Name = table)).Following
                    return last.Value.State
                })

        return last.Value
    }

/// The follower site has k=2, at revision 3. The leader site is stopped, and its disk is an image from before `meanwhile` and that write.
let private afterLeaderLossWith (meanwhile: string list) (name: string) (body: Fleet -> Node -> Node -> Task<unit>) =
    simulated name (fun fleet ->
        task {
            let! leader = fleet.Leader()
            let! _ = leader.Put("k", "1")

            // The image knows this site, so the catalogues agree.
            let! follower = fleet.Follower(leader, [ "--replication.enabled=false" ])
            do! untilPrints "Healthy: 2 sites" (fun () -> leader.Run "status")
            do! leader.Stop()
            let restore = leader.ImageDisk()
            do! leader.Start()
            do! runAll leader.Run meanwhile
            let! revision = leader.Put("k", "2")
            do! follower.WaitForRevision revision
            do! leader.Stop()
            restore ()
            do! body fleet leader follower
        })

let private afterLeaderLoss = afterLeaderLossWith []
let private recreated = afterLeaderLossWith [ "table delete default --yes"; "table create default" ]

let private watch (node: Node) (create: CreateWatch) =
    task {
        let call = KV.KVClient(node.V1).Watch(withTestTimeout ())
        do! call.RequestStream.WriteAsync(WatchRequest(Create = CreateWatch(create, WatchId = 1L, Table = defaultTable, Key = bytes "k")))
        let! _ = call.ResponseStream.MoveNext()
        return call.ResponseStream
    }

let private adopt (node: Node) = Site.SiteClient(node.V1).AdoptAsync(AdoptRequest(Table = defaultTable)).ResponseAsync

let private catchRefusal (call: Task<AdoptResponse>) =
    task {
        try
            let! _ = call
            return failtest "it was taken"
        with :? RpcException as e ->
            return e.StatusCode, e.Status.Detail
    }

let private expectDataKept (follower: Node) =
    task {
        let! value = read follower 0L
        Expect.equal value "2" "what it had is there and is served"
    }

/// The restored leader site writes these values before the follower site can tell it that it is behind.
let private writeUnaware (restoredLeader: Node) (options: string list) (values: string list) =
    task {
        restoredLeader.Launch([ "--replication.start-wait"; "100ms" ] @ options)
        restoredLeader.Link.Close()
        do! restoredLeader.WaitForReady()
        do! runAll restoredLeader.Run [ for value in values -> $"kv put k {value}" ]
        restoredLeader.Reconnect()
    }

/// Starts the restored leader site, which writes something else at the follower's last revision.
let private fencedWith (options: string list) (restoredLeader: Node) (follower: Node) =
    task {
        do! writeUnaware restoredLeader options [ "other" ]
        let! _ = untilState follower "default" State.Fenced
        ()
    }

let private fencedBy = fencedWith []

/// The write fails at once without an effect, and with a reason.
let private expectWriteRefused (reason: string) (write: Task) =
    task {
        let! status = fullStatusOf write
        Expect.equal status.StatusCode StatusCode.FailedPrecondition status.Detail
        Expect.stringContains status.Detail reason "why"
        Expect.stringContains status.Detail "nothing was written" "what became of it"
    }

/// Only a history break takes the table that far.
let private readAfterBreak (follower: Node) = read follower 1_000_000L

let private fencing =
    [ afterLeaderLoss "does not follow another leader site without tables, and deletes nothing" (fun fleet restoredLeader follower ->
          task {
              let stranger = fleet.Site("leader", 1, [ "--etcd.listen"; "," ]).Head
              do! stranger.Start()
              restoredLeader.Link.ForwardTo(Some stranger.Ports.Replication)
              let! catalogue = untilState follower LeaderSiteTables.CatalogueTableName State.Fenced
              Expect.stringContains catalogue.Reason "it is another leader site, or was created again" "says so"
              do! expectDataKept follower
              // The table is unknown there: that is no reason to delete it.
              let! _ = untilState follower "default" State.Refused
              do! runAll stranger.Run [ "table create default"; "kv put k other" ]
              let! _ = untilState follower "default" State.Fenced
              do! expectDataKept follower
              let! listing = Tables.TablesClient(follower.V1).ListAsync(ListTablesRequest())
              Expect.equal [ for table in listing.Tables -> table.Name ] [ "default" ] "its own tables"
          })

      afterLeaderLoss "waits for a leader site that was restored from an older backup" (fun _ restoredLeader follower ->
          task {
              restoredLeader.Launch()
              let! behind = untilState follower "default" State.LeaderBehind
              Expect.stringContains behind.Reason "this site has revision 3, but the leader site only 2" "says where both stand"
              do! expectDataKept follower
          })

      afterLeaderLoss "fences a table after a different write at a restored leader site" (fun _ restoredLeader follower ->
          task {
              do! writeUnaware restoredLeader [] [ "other" ]
              let! fenced = untilState follower "default" State.Fenced
              Expect.stringContains fenced.Reason "restored from an older backup and has accepted writes since" "says why"
              let! _ = restoredLeader.Put("k", "and on")
              do! expectDataKept follower
          })

      // A trusted site in that state makes the leader site hold all writes, so the test forwards as an untrusted one would.
      simulated "a forwarded write from a site that is ahead is refused, and nothing is written" (fun fleet ->
          task {
              let! leader = fleet.Leader()
              let! revision = leader.Put("k", "1")
              use port = dial leader.Ports.Replication None

              for state, reason in
                  [ "1.3.0", "this site has revision 3 of the table, but the leader site has only revision 2"
                    "99.1.0", "the leader site has an older incarnation of the table than this site" ] do
                  let headers = Metadata()
                  headers.Add("regatta-followed-state", state)
                  let request = PutRequest(Table = defaultTable, Key = bytes "k")
                  do! expectWriteRefused reason (KV.KVClient(port.Current.Invoker).PutAsync(request, headers).ResponseAsync)

              let! next = leader.Put("l", "next")
              Expect.equal next (revision + 1L) "nothing was written"
          })

      afterLeaderLoss
          "a forwarded write to a leader site with another history is refused at once, and nothing is written"
          (fun _ restoredLeader follower ->
              task {
                  do! fencedBy restoredLeader follower
                  // Further than the follower site: its revision says nothing then.
                  let! revision = restoredLeader.Put("k", "and on")

                  let deletion = DeleteRangeRequest(Table = defaultTable, Key = bytes "k")
                  let txn = TxnRequest(Table = defaultTable)
                  txn.Success.Add(RequestOp(RequestPut = RequestOp.Types.Put(Key = bytes "k", Value = bytes "not written")))

                  for write in
                      [ fun () -> put follower "k" "not written" :> Task
                        fun () -> KV.KVClient(follower.V1).DeleteRangeAsync(deletion).ResponseAsync
                        fun () -> KV.KVClient(follower.V1).TxnAsync(txn).ResponseAsync ] do
                      do! expectWriteRefused "the leader site's changes up to revision 3 differ from this site's" (write ())

                  let! next = restoredLeader.Put("l", "next")
                  Expect.equal next (revision + 1L) "nothing was written"
                  do! expectDataKept follower
              })

      recreated "status advises no adoption while the catalogue is ahead of the leader site's" (fun _ restoredLeader follower ->
          task {
              restoredLeader.Launch()
              let! _ = untilState follower LeaderSiteTables.CatalogueTableName State.LeaderBehind
              let! _ = untilState follower "default" State.Fenced
              let! _ = catchRefusal (adopt follower)
              do! untilPrints "'default' has stopped" (fun () -> follower.Run "status")
              let! status = follower.Run "status"
              Expect.isFalse (status.Output.Contains "table adopt") status.Output
          })

      onlySimulated "a table that was restored at a replaced leader site waits for the catalogue, and is not fenced" (fun fleet ->
          task {
              let! former = fleet.Leader()
              let! next = fleet.Follower former
              let! revision = former.Put("k", "1")
              do! next.WaitForRevision revision
              [ former; next ] |> List.iter _.Link.Close()
              do! runAll next.Run [ "site promote --force --yes"; "kv put k 2" ]
              let backups = fleet.Path "backups"
              do! runAll former.Run [ $"backup create {backups}"; $"backup restore {backups} --replace --yes" ]

              former.DelayCommits("catalogue", System.TimeSpan.FromSeconds 10.)
              [ former; next ] |> List.iter _.Reconnect()
              do! untilPrints "the leader site's table is" (fun () -> former.Run "status")
              let! status = former.Run "status"
              Expect.stringContains status.Output "waiting for its catalogue" "the reason"
              Expect.isFalse (status.Output.Contains "table adopt") status.Output
              do! eventually "it has the new leader site's table" (fun read -> read.Output.Trim() = "2") (fun () -> former.Run "kv get k")
          })

      simulated "a forwarded write with malformed state metadata is refused" (fun fleet ->
          task {
              let! node = fleet.Leader()
              use port = dial node.Ports.Replication None

              for state in [ ""; "1.2"; "1.2.x"; "-1.2.3"; "1.2.3.4"; "1.9223372036854775808.3" ] do
                  let headers = Metadata()
                  headers.Add("regatta-followed-state", state)

                  let! status =
                      fullStatusOf (
                          KV
                              .KVClient(port.Current.Invoker)
                              .PutAsync(PutRequest(Table = defaultTable, Key = defaultTable), headers)
                              .ResponseAsync
                      )

                  Expect.equal status.StatusCode StatusCode.InvalidArgument $"'{state}': {status.Detail}"
          })

      afterLeaderLoss
          "forwarded writes and GLOBAL reads are refused by another leader site, and nothing is written"
          (fun fleet restoredLeader follower ->
              task {
                  let! stranger = fleet.Leader()
                  let! _ = stranger.Put("k", "theirs")
                  restoredLeader.Link.ForwardTo(Some stranger.Ports.Replication)

                  let refused description call =
                      task {
                          let! status = fullStatusOf call
                          Expect.equal status.StatusCode StatusCode.FailedPrecondition description
                          Expect.stringContains status.Detail "is wrong, or the leader site was recreated" $"{description}: why"
                      }

                  // The first calls may find that the link to the old one is gone.
                  let! _ = untilState follower "default" State.Fenced
                  do! refused "a put" (put follower "k" "ours")
                  let deletion = DeleteRangeRequest(Table = defaultTable, Key = bytes "k")
                  do! refused "a deletion" (KV.KVClient(follower.V1).DeleteRangeAsync(deletion).ResponseAsync)
                  let range = RangeRequest(Table = defaultTable, Key = bytes "k", Consistency = Consistency.Global)
                  do! refused "a read" (KV.KVClient(follower.V1).RangeAsync(range).ResponseAsync)
                  use pages = KV.KVClient(follower.V1).IterateRange range
                  do! refused "a stream" (pages.ResponseStream.MoveNext())
                  let! leaderValue = read stranger 0L
                  Expect.equal leaderValue "theirs" "untouched"
                  do! expectDataKept follower
              })

      afterLeaderLoss
          "a fenced table adopts the leader site's state after regatta table adopt, once, and continues to follow"
          (fun _ restoredLeader follower ->
              task {
                  let! early = catchRefusal (adopt follower)

                  let notFenced =
                      "the table is not fenced: there is nothing to adopt, because no conflict with the leader site has stopped its replication"

                  Expect.equal early (StatusCode.FailedPrecondition, notFenced) "no reason yet"
                  do! fencedBy restoredLeader follower
                  let! stream = watch follower (CreateWatch())
                  let watched = stream.Current
                  let! reply = adopt follower
                  Expect.equal reply.Header.Revision 3UL "what is given up"
                  // Both are at revision 3. The leader site makes a history break above it.
                  let! value = readAfterBreak follower
                  Expect.equal value "other" "of the other history"
                  let! followerHash = hash follower
                  let! leaderHash = hash restoredLeader
                  Expect.equal followerHash leaderHash "the same"
                  let! revision = restoredLeader.Put("k", "and on")
                  let! value = read follower revision
                  Expect.equal value "and on" "followed"

                  let! elsewhere =
                      watch restoredLeader (CreateWatch(StartRevision = watched.Header.Revision + 1UL, ChainHash = watched.ChainHash))

                  Expect.isTrue elsewhere.Current.Created "it begins"
                  let! _ = elsewhere.MoveNext()
                  let ended = elsewhere.Current
                  Expect.isGreaterThan ended.End.OldestRevision 3UL "a watch ends as compacted, and does not go on in the other history"
                  let! again = catchRefusal (adopt follower)
                  Expect.equal (fst again) StatusCode.FailedPrecondition "nothing is fenced"
              })

      afterLeaderLoss "a fenced table can be told to adopt while the leader site is down" (fun _ restoredLeader follower ->
          task {
              do! fencedBy restoredLeader follower
              let! _ = restoredLeader.Put("l", "on")
              restoredLeader.Link.Close()
              let! _ = untilState follower "default" State.LeaderUnreachable
              let! _ = adopt follower
              restoredLeader.Reconnect()
              let! value = readAfterBreak follower
              Expect.equal value "other" "of the other history"
          })

      afterLeaderLoss
          "a fenced table adopts a snapshot, and reports it, if the changelog is too short to compare histories"
          (fun fleet restoredLeader follower ->
              task {
                  do! fencedWith [ "--changelog.max-count"; "3" ] restoredLeader follower
                  restoredLeader.Link.Close()

                  for number in 1..20 do
                      let! _ = restoredLeader.Put("l", string number)
                      ()

                  let status () = Cluster.ClusterClient(restoredLeader.V1).StatusAsync(StatusRequest()).ResponseAsync
                  do! eventually "it is compacted" (fun (now: StatusResponse) -> now.Tables["default"].OldestRevision > 10UL) status
                  restoredLeader.Reconnect()
                  let! value = readAfterBreak follower
                  Expect.equal value "other" "of the other history"
                  let! followerHash = hash follower
                  let! leaderHash = hash restoredLeader
                  Expect.equal followerHash leaderHash "the same"
                  do! fleet.WaitForLog "a snapshot replaces this site's table"
              })

      afterLeaderLoss "a pending adopt is dropped when the original leader site is back" (fun _ restoredLeader follower ->
          task {
              let restoreOwn = restoredLeader.ImageDisk()
              do! fencedBy restoredLeader follower
              // First, or the leader site would make a history break, and the table would be adopted at once.
              restoredLeader.Link.Close()
              let! _ = untilState follower "default" State.LeaderUnreachable
              let! _ = adopt follower
              do! restoredLeader.Stop()
              let restoreFork = restoredLeader.ImageDisk()
              // It writes again what the follower has.
              restoreOwn ()
              do! writeUnaware restoredLeader [] [ "2" ]
              let! _ = untilState follower "default" State.Following
              do! restoredLeader.Stop()
              restoreFork ()
              do! restoredLeader.Start()
              let! _ = restoredLeader.Put("k", "on")
              let! _ = untilState follower "default" State.Fenced
              do! expectDataKept follower
          })

      afterLeaderLoss "a table of another leader site is not adopted" (fun fleet restoredLeader follower ->
          task {
              let! stranger = fleet.Leader()
              restoredLeader.Link.ForwardTo(Some stranger.Ports.Replication)
              let! _ = untilState follower "default" State.Fenced
              let! code, message = catchRefusal (adopt follower)
              Expect.equal code StatusCode.FailedPrecondition "refused"
              Expect.stringContains message "the table cannot be adopted" "says why"
              do! expectDataKept follower
          })

      afterLeaderLoss "continues to follow a restored leader site that repeats exactly the same writes" (fun _ restoredLeader follower ->
          task {
              do! writeUnaware restoredLeader [] [ "2" ]
              let! _ = restoredLeader.Put("k", "3")
              let! value = read follower 4L
              Expect.equal value "3" "one history"
              let! followerHash = hash follower
              let! leaderHash = hash restoredLeader
              Expect.equal followerHash leaderHash "the same"
          })

      simulated "follows its own leader site again after another one had its address" (fun fleet ->
          task {
              let! leader = fleet.Leader()
              let! follower = fleet.Follower leader
              let! revision = leader.Put("k", "1")
              let! _ = read follower revision
              let! stranger = fleet.Leader()
              leader.Link.ForwardTo(Some stranger.Ports.Replication)
              leader.Link.ResetConnections()
              let! _ = untilState follower "default" State.Fenced
              leader.Reconnect()
              leader.Link.ResetConnections()
              let! revision = leader.Put("k", "2")
              let! value = read follower revision
              Expect.equal value "2" "followed"
              let! row = untilState follower "default" State.Following
              Expect.equal row.Reason "" "nothing is wrong any more"
          })

      onRealNodes "a data directory of a leader site cannot be used by a follower site, and vice versa" (fun fleet ->
          task {
              let! leader = fleet.Leader()
              let! follower = fleet.Follower leader
              do! follower.Stop()
              let! catchRefusal = regatta $"leader --data-dir {follower.Data}"
              Expect.stringContains catchRefusal.Errors "belongs to a node of a follower site and cannot be started as leader" "says why"
          }) ]

let tests = testList "a follower site and other histories" fencing
