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

let private t = bytes "default"
type private State = Following.Types.State

let private put (node: Node) key value =
    KV.KVClient(node.V1).PutAsync(PutRequest(Table = t, Key = bytes key, Value = bytes value)).ResponseAsync

/// The value of the key `k`, at this revision or later.
let private read (node: Node) (revision: int64) =
    task {
        do! node.Reaches revision
        return! node.Run "kv get k" |> output
    }

let private hash (node: Node) =
    task {
        let! reply = Site.SiteClient(node.V1).TableHashAsync(TableHashRequest(Table = t))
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
let private afterwardsBut (meanwhile: string list) (name: string) (body: Fleet -> Node -> Node -> Task<unit>) =
    simulated name (fun fleet ->
        task {
            let! leader = fleet.Leader()
            let! _ = leader.Put("k", "1")

            // The image knows this site, so the catalogues agree. Without an address, it is not asked at the start.
            let! follower = fleet.Follower(leader, [ "--replication.enabled=false" ])
            do! untilPrints "Healthy: 2 sites" (fun () -> leader.Run "status")
            do! leader.Stop()
            let restore = leader.ImageDisk()
            do! leader.Start()
            do! runAll leader.Run meanwhile
            let! revision = leader.Put("k", "2")
            do! follower.Reaches revision
            do! leader.Stop()
            restore ()
            do! body fleet leader follower
        })

let private afterwards = afterwardsBut []
let private recreated = afterwardsBut [ "table delete default --yes"; "table create default" ]

let private watch (node: Node) (create: CreateWatch) =
    task {
        let call = KV.KVClient(node.V1).Watch(patiently ())
        do! call.RequestStream.WriteAsync(WatchRequest(Create = CreateWatch(create, WatchId = 1L, Table = t, Key = bytes "k")))
        let! _ = call.ResponseStream.MoveNext()
        return call.ResponseStream
    }

let private adopt (node: Node) = Site.SiteClient(node.V1).AdoptAsync(AdoptRequest(Table = t)).ResponseAsync

let private refusal (call: Task<AdoptResponse>) =
    task {
        try
            let! _ = call
            return failtest "it was taken"
        with :? RpcException as e ->
            return e.StatusCode, e.Status.Detail
    }

let private stillHere (follower: Node) =
    task {
        let! value = read follower 0L
        Expect.equal value "2" "what it had is there and is served"
    }

/// The leader site was restored from an older backup, and then writes something else at the follower's last revision.
let private fencedBy (back: Node) (follower: Node) =
    task {
        let! _ = untilState follower "default" State.LeaderBehind
        let! _ = back.Put("k", "other")
        let! _ = untilState follower "default" State.Fenced
        ()
    }

/// The write fails at once without an effect, and with a reason.
let private refusedBecause (why: string) (write: Task) =
    task {
        let! status = fullStatusOf write
        Expect.equal status.StatusCode StatusCode.FailedPrecondition status.Detail
        Expect.stringContains status.Detail why "why"
        Expect.stringContains status.Detail "nothing was written" "what became of it"
    }

/// Only a history break takes the table that far.
let private readAfterBreak (follower: Node) = read follower 1_000_000L

let private fencing =
    [ afterwards "does not follow another leader site without tables, and deletes nothing" (fun fleet back follower ->
          task {
              let stranger = fleet.Site("leader", 1, [ "--etcd.listen"; "," ]).Head
              do! stranger.Start()
              back.Link.LeadTo(Some stranger.Ports.Replication)
              let! catalogue = untilState follower LeaderSiteTables.Catalogue State.Fenced
              Expect.stringContains catalogue.Reason "it is another leader site, or was created again" "says so"
              do! stillHere follower
              // The table is unknown there: that is no reason to delete it.
              let! _ = untilState follower "default" State.Refused
              do! runAll stranger.Run [ "table create default"; "kv put k other" ]
              let! _ = untilState follower "default" State.Fenced
              do! stillHere follower
              let! listed = Tables.TablesClient(follower.V1).ListAsync(ListTablesRequest())
              Expect.equal [ for table in listed.Tables -> table.Name ] [ "default" ] "its own tables"
          })

      afterwards
          "waits for a leader site that was restored from an older backup, and fences the table after a different write"
          (fun _ back follower ->
              task {
                  do! back.Start()
                  let! behind = untilState follower "default" State.LeaderBehind
                  Expect.stringContains behind.Reason "this site has revision 3, but the leader site only 2" "says where both stand"
                  do! stillHere follower
                  let! _ = back.Put("k", "other")
                  let! fenced = untilState follower "default" State.Fenced
                  Expect.stringContains fenced.Reason "restored from an older backup and has accepted writes since" "says why"
                  let! _ = back.Put("k", "and on")
                  do! stillHere follower
              })

      afterwards "a forwarded write to a leader site that was rolled back is refused, and nothing is written" (fun _ back follower ->
          task {
              do! back.Start()
              let! _ = untilState follower "default" State.LeaderBehind

              do!
                  refusedBecause
                      "this site has revision 3 of the table, but the leader site has only revision 2"
                      (put follower "k" "not written")

              let! there = read back 0L
              Expect.equal there "1" "nothing was written"
              do! stillHere follower
          })

      afterwards
          "a forwarded write to a leader site with another history is refused at once, and nothing is written"
          (fun _ back follower ->
              task {
                  do! back.Start()
                  do! fencedBy back follower
                  // Further than the follower site: its revision says nothing then.
                  let! revision = back.Put("k", "and on")

                  let deletion = DeleteRangeRequest(Table = t, Key = bytes "k")
                  let txn = TxnRequest(Table = t)
                  txn.Success.Add(RequestOp(RequestPut = RequestOp.Types.Put(Key = bytes "k", Value = bytes "not written")))

                  for write in
                      [ fun () -> put follower "k" "not written" :> Task
                        fun () -> KV.KVClient(follower.V1).DeleteRangeAsync(deletion).ResponseAsync
                        fun () -> KV.KVClient(follower.V1).TxnAsync(txn).ResponseAsync ] do
                      do! refusedBecause "the leader site's changes up to revision 3 differ from this site's" (write ())

                  let! next = back.Put("l", "next")
                  Expect.equal next (revision + 1L) "nothing was written"
                  do! stillHere follower
              })

      recreated
          "a forwarded write that a rolled-back leader site would apply to an earlier table of that name is refused"
          (fun _ back follower ->
              task {
                  do! back.Start()
                  let! _ = untilState follower LeaderSiteTables.Catalogue State.LeaderBehind
                  // That table has come further than the new one here, which says nothing.
                  let! revision = back.Put("k", "old")

                  do!
                      refusedBecause
                          "the leader site has an older incarnation of the table than this site"
                          (put follower "k" "not written")

                  let! next = back.Put("l", "next")
                  Expect.equal next (revision + 1L) "nothing was written"
              })

      simulated "a forwarded write with malformed state metadata is refused" (fun fleet ->
          task {
              let! node = fleet.Leader()
              use port = dial node.Ports.Replication None

              for state in [ ""; "1.2"; "1.2.x"; "-1.2.3"; "1.2.3.4"; "1.9223372036854775808.3" ] do
                  let headers = Metadata()
                  headers.Add("regatta-followed-state", state)

                  let! status =
                      fullStatusOf (KV.KVClient(port.Current.Invoker).PutAsync(PutRequest(Table = t, Key = t), headers).ResponseAsync)

                  Expect.equal status.StatusCode StatusCode.InvalidArgument $"'{state}': {status.Detail}"
          })

      afterwards "forwarded writes and GLOBAL reads are refused by another leader site, and nothing is written" (fun fleet back follower ->
          task {
              let! stranger = fleet.Leader()
              let! _ = stranger.Put("k", "theirs")
              back.Link.LeadTo(Some stranger.Ports.Replication)

              let refused what call =
                  task {
                      let! status = fullStatusOf call
                      Expect.equal status.StatusCode StatusCode.FailedPrecondition what
                      Expect.stringContains status.Detail "is wrong, or the leader site was recreated" $"{what}: why"
                  }

              // The first calls may find that the link to the old one is gone.
              let! _ = untilState follower "default" State.Fenced
              do! refused "a put" (put follower "k" "ours")
              let deletion = DeleteRangeRequest(Table = t, Key = bytes "k")
              do! refused "a deletion" (KV.KVClient(follower.V1).DeleteRangeAsync(deletion).ResponseAsync)
              let range = RangeRequest(Table = t, Key = bytes "k", Consistency = Consistency.Global)
              do! refused "a read" (KV.KVClient(follower.V1).RangeAsync(range).ResponseAsync)
              use pages = KV.KVClient(follower.V1).IterateRange range
              do! refused "a stream" (pages.ResponseStream.MoveNext())
              let! there = read stranger 0L
              Expect.equal there "theirs" "untouched"
              do! stillHere follower
          })

      afterwards
          "a fenced table adopts the leader site's state after regatta table adopt, once, and continues to follow"
          (fun _ back follower ->
              task {
                  let! early = refusal (adopt follower)

                  let notFenced =
                      "the table is not fenced: there is nothing to adopt, because no conflict with the leader site has stopped its replication"

                  Expect.equal early (StatusCode.FailedPrecondition, notFenced) "no reason yet"
                  do! back.Start()
                  do! fencedBy back follower
                  let! stream = watch follower (CreateWatch())
                  let watched = stream.Current
                  let! reply = adopt follower
                  Expect.equal reply.Header.Revision 3UL "what is given up"
                  // Both are at revision 3. The leader site makes a history break above it.
                  let! value = readAfterBreak follower
                  Expect.equal value "other" "of the other history"
                  let! here = hash follower
                  let! there = hash back
                  Expect.equal here there "the same"
                  let! revision = back.Put("k", "and on")
                  let! value = read follower revision
                  Expect.equal value "and on" "followed"
                  let! elsewhere = watch back (CreateWatch(StartRevision = watched.Header.Revision + 1UL, ChainHash = watched.ChainHash))
                  Expect.isTrue elsewhere.Current.Created "it begins"
                  let! _ = elsewhere.MoveNext()
                  let ended = elsewhere.Current
                  Expect.isGreaterThan ended.End.OldestRevision 3UL "a watch ends as compacted, and does not go on in the other history"
                  let! again = refusal (adopt follower)
                  Expect.equal (fst again) StatusCode.FailedPrecondition "nothing is fenced"
              })

      afterwards "a fenced table can be told to adopt while the leader site is down" (fun _ back follower ->
          task {
              do! back.Start()
              do! fencedBy back follower
              let! _ = back.Put("l", "on")
              back.Link.Close()
              let! _ = untilState follower "default" State.LeaderUnreachable
              let! _ = adopt follower
              back.Reconnect()
              let! value = readAfterBreak follower
              Expect.equal value "other" "of the other history"
          })

      afterwards
          "a fenced table adopts a snapshot, and reports it, if the changelog is too short to compare histories"
          (fun fleet back follower ->
              task {
                  do! back.Start [ "--changelog.max-count"; "3" ]
                  do! fencedBy back follower
                  back.Link.Close()

                  for number in 1..20 do
                      let! _ = back.Put("l", string number)
                      ()

                  let status () = Cluster.ClusterClient(back.V1).StatusAsync(StatusRequest()).ResponseAsync
                  do! eventually "it is compacted" (fun (now: StatusResponse) -> now.Tables["default"].OldestRevision > 10UL) status
                  back.Reconnect()
                  let! value = readAfterBreak follower
                  Expect.equal value "other" "of the other history"
                  let! here = hash follower
                  let! there = hash back
                  Expect.equal here there "the same"
                  do! fleet.Logs "a snapshot replaces this site's table"
              })

      afterwards "a pending adopt is dropped when the original leader site is back" (fun _ back follower ->
          task {
              let restoreOwn = back.ImageDisk()
              do! back.Start()
              do! fencedBy back follower
              // First, or the leader site would make a history break, and the table would be adopted at once.
              back.Link.Close()
              let! _ = untilState follower "default" State.LeaderUnreachable
              let! _ = adopt follower
              do! back.Stop()
              let restoreFork = back.ImageDisk()
              // It writes again what the follower has.
              restoreOwn ()
              do! back.Start()
              let! _ = back.Put("k", "2")
              let! _ = untilState follower "default" State.Following
              do! back.Stop()
              restoreFork ()
              do! back.Start()
              let! _ = back.Put("k", "on")
              let! _ = untilState follower "default" State.Fenced
              do! stillHere follower
          })

      afterwards "a table of another leader site is not adopted" (fun fleet back follower ->
          task {
              let! stranger = fleet.Leader()
              back.Link.LeadTo(Some stranger.Ports.Replication)
              let! _ = untilState follower "default" State.Fenced
              let! code, sentence = refusal (adopt follower)
              Expect.equal code StatusCode.FailedPrecondition "refused"
              Expect.stringContains sentence "the table cannot be adopted" "says why"
              do! stillHere follower
          })

      afterwards "continues to follow a restored leader site that repeats exactly the same writes" (fun _ back follower ->
          task {
              do! back.Start()
              let! _ = untilState follower "default" State.LeaderBehind
              let! _ = back.Put("k", "2")
              let! _ = back.Put("k", "3")
              let! value = read follower 4L
              Expect.equal value "3" "one history"
              let! here = hash follower
              let! there = hash back
              Expect.equal here there "the same"
          })

      simulated "follows its own leader site again after another one had its address" (fun fleet ->
          task {
              let! leader = fleet.Leader()
              let! follower = fleet.Follower leader
              let! revision = leader.Put("k", "1")
              let! _ = read follower revision
              let! stranger = fleet.Leader()
              leader.Link.LeadTo(Some stranger.Ports.Replication)
              leader.Link.Break()
              let! _ = untilState follower "default" State.Fenced
              leader.Reconnect()
              leader.Link.Break()
              let! revision = leader.Put("k", "2")
              let! value = read follower revision
              Expect.equal value "2" "followed"
              let! row = untilState follower "default" State.Following
              Expect.equal row.Reason "" "nothing is wrong any more"
          })

      drill "a data directory of a leader site cannot be used by a follower site, and vice versa" (fun fleet ->
          task {
              let! leader = fleet.Leader()
              let! follower = fleet.Follower leader
              do! follower.Stop()
              let! refusal = regatta $"leader --data-dir {follower.Data}"
              Expect.stringContains refusal.Errors "belongs to a node of a follower site and cannot be started as leader" "says why"
          }) ]

let tests = testList "a follower site and other histories" fencing
