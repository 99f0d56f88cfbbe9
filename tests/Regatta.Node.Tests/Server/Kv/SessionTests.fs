/// Tests of sessions: reads never return an older state than the session has seen or written, at any node of any site.
module Regatta.Node.Tests.SessionTests

open System
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Node.Tests.Followers
open Regatta.Protocol.Mvcc
open Regatta.Protocol.Sessions
open Regatta.Protocol.V1
open Regatta.Testing

let private t = Bytes.text "t"
let private name = SessionToken.MetadataName

let private headers (tokens: string list) =
    Metadata()
    |> fun all ->
        (tokens |> List.iter (fun token -> all.Add(name, token))
         all)

let private deadlineIn (seconds: float) = Nullable(DateTime.UtcNow.AddSeconds seconds)
let private tokenIn (trailers: Metadata) = trailers.GetValue name |> Option.ofObj

/// A call's reply with the token that it brought.
let private replyAndToken (call: AsyncUnaryCall<'reply>) =
    task {
        let! reply = call.ResponseAsync
        return reply, tokenIn (call.GetTrailers()) |> Option.defaultWith (fun () -> failtest "no token")
    }

/// How a call fails, with the token that it brought.
let private statusAndToken (call: AsyncUnaryCall<'reply>) =
    task {
        try
            let! _ = call.ResponseAsync
            return failtest "it did not fail"
        with :? RpcException as e ->
            return e.Status, tokenIn e.Trailers
    }

let private put (node: RunningNode) tokens (table: string) key value =
    replyAndToken (
        node.Clients.Kv.PutAsync(PutRequest(Table = Bytes.text table, Key = Bytes.text key, Value = Bytes.text value), headers tokens)
    )

let private range (node: RunningNode) tokens (table: string) key =
    node.Clients.Kv.RangeAsync(RangeRequest(Table = Bytes.text table, Key = Bytes.text key), headers tokens, deadlineIn 30.0)

let private valueOf (reply: RangeResponse) = reply.Kvs |> Seq.tryHead |> Option.map _.Value.ToStringUtf8()

let private get node tokens table key =
    task {
        let! reply, token = replyAndToken (range node tokens table key)
        return valueOf reply, token
    }

/// What a token says of a table at its node.
let private seenAt (node: RunningNode) (table: string) (token: string) =
    match SessionToken.TryParse token with
    | true, NonNull read, _ ->
        let incarnation = (node.Served.Snapshot.Find table |> nonNull).Incarnation
        let seen = read.Find(incarnation.History, ReadOnlySpan((Bytes.text table).ToByteArray()))
        seen |> Option.ofNullable |> Option.map (fun seen -> seen.Number = incarnation.Number, seen.Revision)
    | _, _, problem -> failtest $"{problem}"

let private tokenAhead (node: RunningNode) (table: string) revision =
    let incarnation = (node.Served.Snapshot.Find table |> nonNull).Incarnation
    let seen = SeenTable(incarnation.History, incarnation.Number, revision)
    SessionToken.Empty.With(ReadOnlySpan((Bytes.text table).ToByteArray()), &seen).ToString()

let private withTables (body: RunningNode -> Task<unit>) = Nodes.using [ "tables.names", "t,other" ] body

let private oneNode =
    [ Nodes.test "every call of a session returns its token, and calls without a session return none" (fun () ->
          withTables (fun node ->
              task {
                  let plain = node.Clients.Kv.PutAsync(PutRequest(Table = t, Key = Bytes.text "a"))
                  let! _ = plain.ResponseAsync
                  Expect.isNone (tokenIn (plain.GetTrailers())) "none asked for"

                  let! _, token = put node [ "" ] "t" "b" "1"
                  Expect.equal (seenAt node "t" token) (Some(true, 2L)) "after a put"

                  let! _, token =
                      replyAndToken (
                          node.Clients.Kv.DeleteRangeAsync(DeleteRangeRequest(Table = t, Key = Bytes.text "none"), headers [ token ])
                      )

                  Expect.equal (seenAt node "t" token) (Some(true, 3L)) "after a delete"
                  let txn = TxnRequest(Table = t)
                  txn.Success.Add(RequestOp(RequestPut = RequestOp.Types.Put(Key = Bytes.text "c")))
                  let! _, token = replyAndToken (node.Clients.Kv.TxnAsync(txn, headers [ token ]))
                  Expect.equal (seenAt node "t" token) (Some(true, 4L)) "after a transaction"
                  let! _ = node.Put("t", "d", "elsewhere")
                  let! _, token = get node [ token ] "t" "a"
                  Expect.equal (seenAt node "t" token) (Some(true, 5L)) "after a read"
                  let! _ = node.Put("t", "e", "elsewhere")

                  use pages =
                      node.Clients.Kv.IterateRange(RangeRequest(Table = t, Key = Bytes.zero, RangeEnd = Bytes.zero), headers [ token ])

                  while! pages.ResponseStream.MoveNext() do
                      ()

                  let token = tokenIn (pages.GetTrailers()) |> Option.get
                  let! before = pages.ResponseHeadersAsync
                  Expect.equal (tokenIn before) (Some token) "who leaves a stream early has it, too"
                  Expect.equal (seenAt node "t" token) (Some(true, 6L)) "after a stream"
                  let! _, token = put node [ token ] "other" "k" "v"
                  Expect.equal (seenAt node "t" token, seenAt node "other" token) (Some(true, 6L), Some(true, 1L)) "two tables"
                  let! status, kept = statusAndToken (range node [ token ] "none" "k")
                  Expect.equal (status.StatusCode, kept) (StatusCode.NotFound, Some token) "an error takes nothing away"
              }))

      Nodes.test "every kind of read waits until the node has applied what its session has seen" (fun () ->
          withTables (fun node ->
              task {
                  let! _ = node.Put("t", "k", "old")
                  let token = tokenAhead node "t" 2L
                  let reading = TxnRequest(Table = t, Consistency = Consistency.Local)
                  reading.Success.Add(RequestOp(RequestRange = RequestOp.Types.Range(Key = Bytes.text "k")))
                  let single = (range node [ token ] "t" "k").ResponseAsync
                  let txn = node.Clients.Kv.TxnAsync(reading, headers [ token ], deadlineIn 30.0).ResponseAsync

                  use pages =
                      node.Clients.Kv.IterateRange(
                          RangeRequest(Table = t, Key = Bytes.zero, RangeEnd = Bytes.zero),
                          headers [ token ],
                          deadlineIn 30.0
                      )

                  let page = pages.ResponseStream.MoveNext()
                  let! other = node.Get("other", "k")
                  Expect.isNone other "the others go on"
                  Expect.isFalse (single.IsCompleted || txn.IsCompleted || page.IsCompleted) "they wait"
                  let! _ = node.Put("t", "k", "new")
                  let! single = single
                  let! txn = txn
                  let! _ = page
                  Expect.equal (valueOf single) (Some "new") "Range"
                  Expect.equal (txn.Responses[0].ResponseRange.Kvs[0].Value.ToStringUtf8()) "new" "Txn"
                  Expect.equal (pages.ResponseStream.Current.Kvs[0].Value.ToStringUtf8()) "new" "IterateRange"
              }))

      Nodes.test "several tokens in one or more headers are merged" (fun () ->
          withTables (fun node ->
              task {
                  let! _, firstToken = put node [ "" ] "t" "k" "1"
                  let! _, two = put node [ "" ] "other" "k" "1"
                  let! _, three = put node [ firstToken ] "t" "k" "2"

                  for sent in [ [ firstToken; two; three ]; [ three; two; firstToken ]; [ $"{firstToken}, {two},{three}" ] ] do
                      let! _, merged = get node sent "t" "k"
                      Expect.equal (seenAt node "t" merged, seenAt node "other" merged) (Some(true, 2L), Some(true, 1L)) "both"
              }))

      Nodes.test "a call to a recreated table is refused once, with a token that keeps the other tables" (fun () ->
          withTables (fun node ->
              task {
                  let! _, token = put node [ "" ] "t" "k" "old"
                  let! _, token = put node [ token ] "other" "k" "v"
                  let! _ = node.Clients.Tables.DeleteAsync(DeleteTableRequest(Name = "t"))
                  let! deletedStatus, token = statusAndToken (range node [ token ] "t" "k")
                  Expect.equal deletedStatus.StatusCode StatusCode.NotFound "deleted"
                  let! _ = node.Create "t"
                  let! revision = node.Put("t", "k", "new")
                  let before = Option.get token
                  let! status, token = statusAndToken (range node [ before ] "t" "k")
                  Expect.equal status.StatusCode StatusCode.FailedPrecondition "another life"
                  Expect.stringContains status.Detail "was deleted and created again" "why"

                  let! write, _ =
                      statusAndToken (node.Clients.Kv.PutAsync(PutRequest(Table = t, Key = Bytes.text "k"), headers [ before ]))

                  Expect.equal write.StatusCode StatusCode.FailedPrecondition "a write, too"
                  let! value, token = get node [ Option.get token ] "t" "k"
                  Expect.equal value (Some "new") "goes on"

                  Expect.equal
                      (seenAt node "t" token, seenAt node "other" token)
                      (Some(true, int64 revision), Some(true, 1L))
                      "the rest is kept"
              }))

      Nodes.test "a call to a table that was seen at another leader site is refused once" (fun () ->
          withTables (fun first ->
              withTables (fun two ->
                  task {
                      let! _, token = put first [ "" ] "t" "k" "one"
                      let! _ = two.Put("t", "k", "two")
                      let! other, token = get two [ token ] "other" "k"
                      Expect.isNone other "a table that was not seen there"
                      let! status, token = statusAndToken (range two [ token ] "t" "k")
                      Expect.equal status.StatusCode StatusCode.FailedPrecondition "another history"
                      Expect.stringContains status.Detail "another deployment, or the leader site was created again" "why"
                      let! value, _ = get two [ Option.get token ] "t" "k"
                      Expect.equal value (Some "two") "goes on"
                  }))) ]

let private sites =
    [ Nodes.test "a session reads its writes at the other site, in both directions" (fun () ->
          using [] (fun leader _ follower ->
              task {
                  let mutable token = ""

                  for number in 1..50 do
                      let writer, reader = if number % 2 = 0 then leader, follower else follower, leader
                      let! _, next = put writer [ token ] "t" "k" $"{number}"
                      let! value, next = get reader [ next ] "t" "k"
                      token <- next
                      Expect.equal value (Some $"{number}") "its own write"
              }))

      Nodes.test "a follower site waits for a table that was created at the leader site" (fun () ->
          using [] (fun leader _ follower ->
              task {
                  for number in 1..5 do
                      let! _ = leader.Create $"new-{number}"
                      let! _, token = put leader [ "" ] $"new-{number}" "k" "v"
                      let! value, _ = get follower [ token ] $"new-{number}" "k"
                      Expect.equal value (Some "v") "there"
              }))

      Nodes.test "a follower site refuses a call to a recreated table that it does not know yet" (fun () ->
          using [] (fun leader _ follower ->
              task {
                  let! _, before = put follower [ "" ] "t" "k" "old"
                  // The news of the leader site's tables does not arrive.
                  follower.Host.Set("catalogue", Hangs)
                  let! _ = leader.Clients.Tables.DeleteAsync(DeleteTableRequest(Name = "t"))
                  let! _ = leader.Create "t"
                  let! _ = leader.Put("t", "k", "new")

                  let isRefused what (call: AsyncUnaryCall<'reply>) =
                      task {
                          let! status, token = statusAndToken call
                          Expect.equal status.StatusCode StatusCode.FailedPrecondition what
                          Expect.stringContains status.Detail "was deleted and created again" $"{what}: why"

                          Expect.equal
                              (token |> Option.bind (seenAt leader "t") |> Option.map fst)
                              (Some true)
                              $"{what}: the token to go on with"
                      }

                  do! isRefused "a write" (follower.Clients.Kv.PutAsync(PutRequest(Table = t, Key = Bytes.text "k"), headers [ before ]))
                  let everywhere = RangeRequest(Table = t, Key = Bytes.text "k", Consistency = Consistency.Global)
                  do! isRefused "a GLOBAL read" (follower.Clients.Kv.RangeAsync(everywhere, headers [ before ]))
                  let! plain = follower.Clients.Kv.RangeAsync everywhere
                  Expect.equal (valueOf plain) (Some "new") "who has no session gets the table that is there now"
              }))

      Nodes.test
          "a revision that does not arrive within the deadline is an error, or the read is forwarded if its client allows it"
          (fun () ->
              using [] (fun leader _ follower ->
                  task {
                      let! _, token = put leader [ "" ] "t" "k" "old"
                      let! _ = get follower [ token ] "t" "k"
                      // The follower's own group has no majority, so no change arrives.
                      follower.Host.Set("t", Hangs)
                      let! _, token = put leader [ token ] "t" "k" "new"
                      let request = RangeRequest(Table = t, Key = Bytes.text "k")
                      // The node's own deadline: a client's might pass before it has heard the node.
                      let! status, kept = statusAndToken (follower.Clients.Kv.RangeAsync(request, headers [ token ]))
                      Expect.equal (status.StatusCode, kept) (StatusCode.Unavailable, Some token) "not here"

                      Expect.stringContains
                          status.Detail
                          "this node has revision 1 of the table, but min_revision or the session requires 2"
                          "what is missing"

                      let metadata = headers [ token ]
                      metadata.Add("regatta-forward", "true")
                      let! reply, seen = replyAndToken (follower.Clients.Kv.RangeAsync(request, metadata, deadlineIn 30.0))
                      Expect.equal (valueOf reply, seen) (Some "new", token) "Range"

                      use pages =
                          follower.Clients.Kv.IterateRange(
                              RangeRequest(Table = t, Key = Bytes.zero, RangeEnd = Bytes.zero),
                              metadata,
                              deadlineIn 30.0
                          )

                      let! _ = pages.ResponseStream.MoveNext()
                      Expect.equal (valueOf pages.ResponseStream.Current) (Some "new") "IterateRange"
                      let txn = TxnRequest(Table = t, Consistency = Consistency.Local)
                      txn.Success.Add(RequestOp(RequestRange = RequestOp.Types.Range(Key = Bytes.text "k")))
                      let! reply, _ = replyAndToken (follower.Clients.Kv.TxnAsync(txn, metadata, deadlineIn 30.0))
                      Expect.equal (reply.Responses[0].ResponseRange.Kvs[0].Value.ToStringUtf8()) "new" "Txn"
                      let! local = follower.Get("t", "k")
                      Expect.equal local (Some "old") "without a session, what is here"
                      let wrong = Metadata()
                      wrong.Add("regatta-forward", "yes")
                      let! status = Status.ofCall (follower.Clients.Kv.RangeAsync(request, wrong).ResponseAsync)

                      Expect.equal
                          (status.StatusCode, status.Detail)
                          (StatusCode.InvalidArgument, "the header regatta-forward must be true, or left out")
                          "bad input"
                  }))

      Nodes.test "a write that was applied but did not arrive by the deadline is in the session's token" (fun () ->
          task {
              use leaderDir = new TempDirectory()
              use followerDir = new TempDirectory()
              use! leader = Nodes.start leaderDir.Path [ "tables.names", "t" ]
              use! follower = start followerDir.Path (string leader.Node.ReplicationAddress) []
              let! revision = leader.Put("t", "k", "old")
              let! _ = read follower "t" "k" revision
              follower.Host.Set("t", Hangs)
              let request = PutRequest(Table = t, Key = Bytes.text "k", Value = Bytes.text "new")
              let! status, token = statusAndToken (follower.Clients.Kv.PutAsync(request, headers [ "" ]))
              Expect.equal status.StatusCode StatusCode.DeadlineExceeded "not here"
              Expect.equal (seenAt leader "t" (Option.get token)) (Some(true, 2L)) "known to the session"
          }) ]

let private globals =
    [ Nodes.test "GLOBAL reads see all acknowledged writes, however much the follower site lags" (fun () ->
          using [] (fun leader _ follower ->
              task {
                  let! revision = leader.Put("t", "k", "old")
                  let! _ = read follower "t" "k" revision
                  follower.Host.Set("t", Hangs)
                  let! revision = leader.Put("t", "k", "new")
                  let request = RangeRequest(Table = t, Key = Bytes.text "k", Consistency = Consistency.Global)
                  let! reply = follower.Clients.Kv.RangeAsync(request, deadline = deadlineIn 30.0)
                  Expect.equal (valueOf reply, reply.Header.Revision) (Some "new", revision) "Range"
                  let all = RangeRequest(Table = t, Key = Bytes.zero, RangeEnd = Bytes.zero, Consistency = Consistency.Global)
                  use pages = follower.Clients.Kv.IterateRange(all, deadline = deadlineIn 30.0)
                  let! _ = pages.ResponseStream.MoveNext()
                  Expect.equal (valueOf pages.ResponseStream.Current) (Some "new") "IterateRange"
                  let! more = pages.ResponseStream.MoveNext()
                  Expect.isFalse more "its end"
                  let txn = TxnRequest(Table = t, Consistency = Consistency.Global)
                  txn.Success.Add(RequestOp(RequestRange = RequestOp.Types.Range(Key = Bytes.text "k")))
                  let! reply = follower.Clients.Kv.TxnAsync(txn, deadline = deadlineIn 30.0)
                  Expect.equal (reply.Responses[0].ResponseRange.Kvs[0].Value.ToStringUtf8()) "new" "Txn"
                  txn.Consistency <- Consistency.Local
                  let! reply = follower.Clients.Kv.TxnAsync(txn, deadline = deadlineIn 30.0)
                  Expect.equal (reply.Responses[0].ResponseRange.Kvs[0].Value.ToStringUtf8()) "old" "a LOCAL one does not ask"
              }))

      Nodes.test "without the leader site GLOBAL reads fail with a reason, and other reads are served" (fun () ->
          task {
              use leaderDir = new TempDirectory()
              use followerDir = new TempDirectory()
              let! leader = Nodes.start leaderDir.Path [ "tables.names", "t" ]
              use! follower = start followerDir.Path (string leader.Node.ReplicationAddress) []
              let! revision = leader.Put("t", "k", "v")
              let! _ = read follower "t" "k" revision
              let request = RangeRequest(Table = t, Key = Bytes.text "k", Consistency = Consistency.Global)
              let! invalid = Status.ofCall (follower.Clients.Kv.RangeAsync(RangeRequest(request, Limit = -1L)).ResponseAsync)

              Expect.equal
                  (invalid.StatusCode, invalid.Detail)
                  (StatusCode.InvalidArgument, "limit must be a positive number")
                  "bad input is told here"

              let! unknown = Status.ofCall (follower.Clients.Kv.RangeAsync(RangeRequest(request, Table = Bytes.text "none")).ResponseAsync)

              Expect.equal
                  (unknown.StatusCode, unknown.Detail)
                  (StatusCode.NotFound, "leader error: table not found")
                  "the leader site's words"

              do! (leader :> IAsyncDisposable).DisposeAsync()
              let! status = Status.ofCall (follower.Clients.Kv.RangeAsync(request, deadline = deadlineIn 30.0).ResponseAsync)
              Expect.equal status.StatusCode StatusCode.Unavailable "away"
              Expect.stringContains status.Detail "no node of the leader site answers" "why"
              Expect.stringContains status.Detail "reads from this site's own copy still work" "what to do"
              use pages = follower.Clients.Kv.IterateRange(request, deadline = deadlineIn 30.0)
              let! status = Status.ofCall (pages.ResponseStream.MoveNext())
              Expect.equal status.StatusCode StatusCode.Unavailable "a stream"
              let! local = follower.Get("t", "k")
              Expect.equal local (Some "v") "a local read"
          }) ]

let tests =
    testList
        "Sessions and global reads"
        [ testList "at a node:" oneNode; testList "between sites:" sites; testList "of the leader site:" globals ]
