/// Tests that a follower site applies nothing of another history (guarantee G7).
module Regatta.Node.Tests.FencingTests

open System
open System.IO
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Microsoft.Extensions.Logging
open Regatta.Node.Startup
open Regatta.Node.Tests.Followers
open Regatta.Protocol.Mvcc
open Regatta.Protocol.V1
open Regatta.Protocol.V1Ext
open Regatta.Replication.Pull
open Regatta.Testing

let private t = Bytes.text "t"
type private State = Following.Types.State

let private put (node: RunningNode) key value =
    node.Clients.Kv.PutAsync(PutRequest(Table = t, Key = Bytes.text key, Value = Bytes.text value)).ResponseAsync

/// A follower with the leader site's writes up to a revision, after the leader site was stopped. There is an older copy of the leader
/// site's directory, from before the changes of `meanwhile`.
let private afterwardsBut (meanwhile: RunningNode -> Task<unit>) (body: Relay -> Scratch -> RunningNode -> Task<unit>) =
    task {
        use home = new Scratch()
        use old = new Scratch()
        use away = new Scratch()
        use relay = new Relay()
        let! leader = Nodes.start home.Path [ "tables.names", "t" ]
        let! _ = leader.Put("t", "k", "1")
        do! (leader :> IAsyncDisposable).DisposeAsync()
        Directory.CreateDirectory old.Path |> ignore
        copy home.Path old.Path
        let! leader = Nodes.start home.Path []
        do! meanwhile leader
        relay.LeadTo(portOf leader)
        use! follower = start away.Path relay.Address []
        let! revision = leader.Put("t", "k", "2")
        let! _ = read follower "t" "k" revision
        relay.Close()
        do! (leader :> IAsyncDisposable).DisposeAsync()
        do! body relay old follower
    }

let private afterwards = afterwardsBut (fun _ -> Task.FromResult())

let private adopt (node: RunningNode) = node.Clients.Site.AdoptAsync(AdoptRequest(Table = t)).ResponseAsync

let private refusal (call: Task<AdoptResponse>) =
    task {
        try
            let! _ = call
            return failtest "it was taken"
        with :? RpcException as e ->
            return e.StatusCode, e.Status.Detail
    }

let private stillHere (follower: RunningNode) =
    task {
        let! value = follower.Get("t", "k")
        Expect.equal value (Some "2") "what it had is there and is served"
    }

/// The leader site was restored from an older backup, and then writes something else at the follower's last revision.
let private fencedBy (back: RunningNode) (relay: Relay) (follower: RunningNode) =
    task {
        relay.LeadTo(portOf back)
        let! _ = untilState follower "t" State.LeaderBehind
        let! _ = back.Put("t", "k", "other")
        let! _ = untilState follower "t" State.Fenced
        ()
    }

/// The write fails at once without an effect, and with a reason.
let private refusedBecause (why: string) (write: Task) =
    task {
        let! status = Status.ofCall write
        Expect.equal status.StatusCode StatusCode.FailedPrecondition status.Detail
        Expect.stringContains status.Detail why "why"
        Expect.stringContains status.Detail "nothing was written" "what became of it"
    }

let private readAfterBreak (follower: RunningNode) =
    task {
        let! _ =
            until (fun () -> Task.FromResult(if (nonNull (follower.Served.Find t)).Group.Reader.Break.Revision > 0L then Some() else None))

        return! follower.Get("t", "k")
    }

let private fencing =
    [ Nodes.test "does not follow another leader site without tables, and deletes nothing" (fun () ->
          afterwards (fun relay _ follower ->
              task {
                  use elsewhere = new Scratch()
                  use! stranger = Nodes.start elsewhere.Path []
                  relay.LeadTo(portOf stranger)
                  let! catalogue = untilState follower LeaderSiteTables.Catalogue State.Fenced
                  Expect.stringContains catalogue.Reason "it is another leader site, or was created again" "says so"
                  do! stillHere follower
                  // The table is unknown there: that is no reason to delete it.
                  let! _ = untilState follower "t" State.Refused
                  let! _ = stranger.Create "t"
                  let! _ = stranger.Put("t", "k", "other")
                  let! _ = untilState follower "t" State.Fenced
                  do! stillHere follower
                  let! listed = follower.Clients.Tables.ListAsync(ListTablesRequest())
                  Expect.equal [ for table in listed.Tables -> table.Name ] [ "t" ] "its own tables"
              }))

      Nodes.test "waits for a leader site that was restored from an older backup, and fences the table after a different write" (fun () ->
          afterwards (fun relay old follower ->
              task {
                  use! back = Nodes.start old.Path []
                  relay.LeadTo(portOf back)
                  let! behind = untilState follower "t" State.LeaderBehind
                  Expect.stringContains behind.Reason "this site has revision 2, but the leader site only 1" "says where both stand"
                  do! stillHere follower
                  let! _ = back.Put("t", "k", "other")
                  let! fenced = untilState follower "t" State.Fenced
                  Expect.stringContains fenced.Reason "restored from an older backup and has accepted writes since" "says why"
                  let! _ = back.Put("t", "k", "and on")
                  do! stillHere follower
              }))

      Nodes.test "a forwarded write to a leader site that was rolled back is refused, and nothing is written" (fun () ->
          afterwards (fun relay old follower ->
              task {
                  use! back = Nodes.start old.Path []
                  relay.LeadTo(portOf back)
                  let! _ = untilState follower "t" State.LeaderBehind
                  do! refusedBecause "this site has revision 2 of the table, and the leader site 1" (put follower "k" "not written")
                  let! there = back.Get("t", "k")
                  Expect.equal there (Some "1") "nothing was written"
                  do! stillHere follower
              }))

      Nodes.test "a forwarded write to a leader site with another history is refused at once, and nothing is written" (fun () ->
          afterwards (fun relay old follower ->
              task {
                  use! back = Nodes.start old.Path []
                  do! fencedBy back relay follower
                  // Further than the follower site: its revision says nothing then.
                  let! revision = back.Put("t", "k", "and on")

                  let deletion = DeleteRangeRequest(Table = t, Key = Bytes.text "k")
                  let txn = TxnRequest(Table = t)
                  txn.Success.Add(RequestOp(RequestPut = RequestOp.Types.Put(Key = Bytes.text "k", Value = Bytes.text "not written")))

                  for write in
                      [ fun () -> put follower "k" "not written" :> Task
                        fun () -> follower.Clients.Kv.DeleteRangeAsync(deletion).ResponseAsync
                        fun () -> follower.Clients.Kv.TxnAsync(txn).ResponseAsync ] do
                      do! refusedBecause "the leader site's table has other changes up to revision 2 than this site's" (write ())

                  let! next = back.Put("t", "l", "next")
                  Expect.equal next (revision + 1UL) "nothing was written"
                  do! stillHere follower
              }))

      Nodes.test "a forwarded write that a rolled-back leader site would apply to an earlier table of that name is refused" (fun () ->
          let recreated (leader: RunningNode) =
              task {
                  let! _ = leader.Clients.Tables.DeleteAsync(DeleteTableRequest(Name = "t"))
                  let! _ = leader.Create "t"
                  ()
              }

          afterwardsBut recreated (fun relay old follower ->
              task {
                  use! back = Nodes.start old.Path []
                  relay.LeadTo(portOf back)
                  let! _ = untilState follower LeaderSiteTables.Catalogue State.LeaderBehind
                  // That table has come further than the new one here, which says nothing.
                  let! revision = back.Put("t", "k", "old")
                  do! refusedBecause "the leader site has an earlier table of that name than this site" (put follower "k" "not written")
                  let! next = back.Put("t", "l", "next")
                  Expect.equal next (revision + 1UL) "nothing was written"
              }))

      Nodes.test "a forwarded write with malformed state metadata is refused" (fun () ->
          Nodes.using [ "tables.names", "t" ] (fun node ->
              task {
                  for state in [ ""; "1.2"; "1.2.x"; "-1.2.3"; "1.2.3.4"; "1.9223372036854775808.3" ] do
                      let headers = Metadata()
                      headers.Add("regatta-followed-state", state)

                      let! status =
                          Status.ofCall (node.Clients.ReplicationKv.PutAsync(PutRequest(Table = t, Key = t), headers).ResponseAsync)

                      Expect.equal status.StatusCode StatusCode.InvalidArgument $"'{state}': {status.Detail}"
              }))

      Nodes.test "forwarded writes and GLOBAL reads are refused by another leader site, and nothing is written" (fun () ->
          afterwards (fun relay _ follower ->
              task {
                  use elsewhere = new Scratch()
                  use! stranger = Nodes.start elsewhere.Path [ "tables.names", "t" ]
                  let! _ = stranger.Put("t", "k", "theirs")
                  relay.LeadTo(portOf stranger)

                  let refused what call =
                      task {
                          let! status = Status.ofCall call
                          Expect.equal status.StatusCode StatusCode.FailedPrecondition what
                          Expect.stringContains status.Detail "another leader site, or one that was recreated" $"{what}: why"
                      }

                  // The first calls may find that the link to the old one is gone.
                  let! _ = untilState follower "t" State.Fenced
                  do! refused "a put" (put follower "k" "ours")
                  let deletion = DeleteRangeRequest(Table = t, Key = Bytes.text "k")
                  do! refused "a deletion" (follower.Clients.Kv.DeleteRangeAsync(deletion).ResponseAsync)
                  let read = RangeRequest(Table = t, Key = Bytes.text "k", Consistency = Consistency.Global)
                  do! refused "a read" (follower.Clients.Kv.RangeAsync(read).ResponseAsync)
                  use pages = follower.Clients.Kv.IterateRange read
                  do! refused "a stream" (pages.ResponseStream.MoveNext())
                  let! there = stranger.Get("t", "k")
                  Expect.equal there (Some "theirs") "untouched"
                  do! stillHere follower
              }))

      Nodes.test "a fenced table adopts the leader site's state after regatta table adopt, once, and continues to follow" (fun () ->
          afterwards (fun relay old follower ->
              task {
                  let! early = refusal (adopt follower)
                  Expect.equal early (StatusCode.FailedPrecondition, "the table is not fenced: there is nothing to adopt") "no reason yet"
                  use! back = Nodes.start old.Path []
                  do! fencedBy back relay follower
                  use stream = new Watching(follower.Clients.Kv)
                  do! stream.Create(Watching.all 1L "t" 0UL)
                  let! watched = stream.Next()
                  let! reply = adopt follower
                  Expect.equal reply.Header.Revision 2UL "what is given up"
                  // Both are at revision 2. The leader site makes a history break above it.
                  let! value = readAfterBreak follower
                  Expect.equal value (Some "other") "of the other history"
                  let! here = hash follower "t"
                  let! there = hash back "t"
                  Expect.equal here there "the same"
                  let! revision = back.Put("t", "k", "and on")
                  let! value = read follower "t" "k" revision
                  Expect.equal value (Some "and on") "followed"
                  let again = Watching.all 1L "t" (watched.Header.Revision + 1UL)
                  again.ChainHash <- watched.ChainHash
                  use elsewhere = new Watching(back.Clients.Kv)
                  do! elsewhere.Create again
                  let! created = elsewhere.Next()
                  Expect.isTrue created.Created "it begins"
                  let! ended = elsewhere.Next()
                  Expect.isGreaterThan ended.End.OldestRevision 2UL "a watch ends as compacted, and does not go on in the other history"
                  let! again = refusal (adopt follower)
                  Expect.equal (fst again) StatusCode.FailedPrecondition "nothing is fenced"
              }))

      Nodes.test "a fenced table can be told to adopt while the leader site is down" (fun () ->
          afterwards (fun relay old follower ->
              task {
                  use! back = Nodes.start old.Path []
                  do! fencedBy back relay follower
                  let! _ = back.Put("t", "l", "on")
                  relay.Close()
                  let! _ = untilState follower "t" State.LeaderUnreachable
                  let! _ = adopt follower
                  relay.LeadTo(portOf back)
                  let! value = readAfterBreak follower
                  Expect.equal value (Some "other") "of the other history"
              }))

      Nodes.test "a fenced table adopts a snapshot, and reports it, if the changelog is too short to compare histories" (fun () ->
          afterwards (fun relay old follower ->
              task {
                  use! back = Nodes.start old.Path [ "changelog.max-count", "3" ]
                  do! fencedBy back relay follower
                  relay.Close()

                  for number in 1..20 do
                      let! _ = back.Put("t", "l", string number)
                      ()

                  do! keepsFrom back 10UL
                  relay.LeadTo(portOf back)
                  let! value = readAfterBreak follower
                  Expect.equal value (Some "other") "of the other history"
                  let! here = hash follower "t"
                  let! there = hash back "t"
                  Expect.equal here there "the same"

                  let warned =
                      follower.Loggers.AtLeast LogLevel.Warning
                      |> Array.filter _.Message.Contains("a snapshot replaces this site's table")

                  Expect.isNonEmpty warned "in the log"
              }))

      Nodes.test "a pending adopt is dropped when the original leader site is back" (fun () ->
          afterwards (fun relay old follower ->
              task {
                  use true' = new Scratch()
                  copy old.Path true'.Path
                  let! back = Nodes.start old.Path []
                  do! fencedBy back relay follower
                  // First, or the leader site would make a history break, and the table would be adopted at once.
                  relay.Close()
                  let! _ = untilState follower "t" State.LeaderUnreachable
                  let! _ = adopt follower
                  do! (back :> IAsyncDisposable).DisposeAsync()
                  // It writes again what the follower has.
                  let! own = Nodes.start true'.Path []
                  relay.LeadTo(portOf own)
                  let! _ = own.Put("t", "k", "2")
                  let! _ = untilState follower "t" State.Following
                  relay.Close()
                  do! (own :> IAsyncDisposable).DisposeAsync()
                  use! fork = Nodes.start old.Path []
                  relay.LeadTo(portOf fork)
                  let! _ = fork.Put("t", "k", "on")
                  let! _ = untilState follower "t" State.Fenced
                  do! stillHere follower
              }))

      Nodes.test "a table of another leader site is not adopted" (fun () ->
          afterwards (fun relay _ follower ->
              task {
                  use elsewhere = new Scratch()
                  use! stranger = Nodes.start elsewhere.Path [ "tables.names", "t" ]
                  relay.LeadTo(portOf stranger)
                  let! _ = untilState follower "t" State.Fenced
                  let! code, sentence = refusal (adopt follower)
                  Expect.equal code StatusCode.FailedPrecondition "refused"
                  Expect.stringContains sentence "a site has tables of one history only" "says why"
                  do! stillHere follower
              }))

      Nodes.test "continues to follow a restored leader site that repeats exactly the same writes" (fun () ->
          afterwards (fun relay old follower ->
              task {
                  use! back = Nodes.start old.Path []
                  relay.LeadTo(portOf back)
                  let! _ = untilState follower "t" State.LeaderBehind
                  let! _ = back.Put("t", "k", "2")
                  let! _ = back.Put("t", "k", "3")
                  let! value = read follower "t" "k" 3UL
                  Expect.equal value (Some "3") "one history"
                  let! here = hash follower "t"
                  let! there = hash back "t"
                  Expect.equal here there "the same"
              }))

      Nodes.test "follows its own leader site again after another one had its address" (fun () ->
          using [] (fun leader relay follower ->
              task {
                  let! revision = leader.Put("t", "k", "1")
                  let! _ = read follower "t" "k" revision
                  use elsewhere = new Scratch()
                  use! stranger = Nodes.start elsewhere.Path [ "tables.names", "t" ]
                  relay.LeadTo(portOf stranger)
                  relay.Break()
                  let! _ = untilState follower "t" State.Fenced
                  relay.LeadTo(portOf leader)
                  relay.Break()
                  let! revision = leader.Put("t", "k", "2")
                  let! value = read follower "t" "k" revision
                  Expect.equal value (Some "2") "followed"
                  let! row = untilState follower "t" State.Following
                  Expect.equal row.Reason "" "nothing is wrong any more"
              }))

      Nodes.test "a data directory of a leader site cannot be used by a follower site, and vice versa" (fun () ->
          using [] (fun leader _ _ ->
              task {
                  use away = new Scratch()
                  let address = string leader.Node.ReplicationAddress
                  let! follower = start away.Path address []
                  do! (follower :> IAsyncDisposable).DisposeAsync()

                  let! refusal =
                      task {
                          try
                              let! node = Nodes.start away.Path []
                              do! (node :> IAsyncDisposable).DisposeAsync()
                              return ""
                          with :? NodeStartException as e ->
                              return e.Message
                      }

                  Expect.stringContains refusal "belongs to a node of a follower site and cannot be started as leader" "says why"
              })) ]

let tests = testList "A follower site and other histories:" fencing
