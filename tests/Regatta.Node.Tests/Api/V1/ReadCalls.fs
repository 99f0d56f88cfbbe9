/// Range and IterateRange, which read.
module Regatta.Node.Tests.ReadCalls

open System
open System.Threading.Tasks
open Grpc.Core
open Regatta.Protocol.Sessions
open Regatta.Protocol.V1
open Regatta.RaftLog
open Regatta.Node.Tests.CallRow

let private range (request: RangeRequest) (node: RunningNode) = node.Clients.Kv.RangeAsync(request).ResponseAsync :> Task

let private iterate (request: RangeRequest) (node: RunningNode) =
    task {
        use call = node.Clients.Kv.IterateRange request

        while! call.ResponseStream.MoveNext() do
            ()
    }
    :> Task

/// Range and IterateRange take the same request and check it alike.
let private reads call (send: RangeRequest -> RunningNode -> Task) =
    [ row call Plain "the key has 1,024 bytes" StatusCode.OK "" (send (RangeRequest(Table = t, Key = Bytes.ofLength maxKey)))
      row call Plain "the key does not exist" StatusCode.OK "" (send (RangeRequest(Table = t, Key = Bytes.text "none")))
      row
          call
          Plain
          "`range_end` is before `key`: an empty range"
          StatusCode.OK
          ""
          (send (RangeRequest(Table = t, Key = Bytes.text "z", RangeEnd = a)))
      row
          call
          Plain
          "`limit` is negative (checked before anything else)"
          invalid
          "limit must be a positive number"
          (send (RangeRequest(Limit = -1L, KeysOnly = true, CountOnly = true)))
      row
          call
          Plain
          "`keys_only` and `count_only`"
          invalid
          "keys_only and count_only must not be set at the same time"
          (send (RangeRequest(KeysOnly = true, CountOnly = true)))
      row
          call
          Plain
          "a revision filter is negative"
          invalid
          "min_mod_revision, max_mod_revision, min_create_revision and max_create_revision must not be negative; 0 means no bound"
          (send (RangeRequest(Table = t, Key = a, MaxCreateRevision = -1L)))
      row
          call
          Plain
          "`consistency` is not a value of the enum"
          invalid
          "consistency must be LOCAL (0), SITE (1) or GLOBAL (2)"
          (send (RangeRequest(Table = t, Key = a, Consistency = enum<Consistency> 3)))
      row
          call
          Plain
          "`min_revision` is above 2^63-1"
          invalid
          "min_revision must be at most 2^63-1"
          (send (RangeRequest(Table = t, Key = a, MinRevision = UInt64.MaxValue)))
      row call Plain "`table` is empty (checked before the key)" invalid "table must be set" (send (RangeRequest()))
      row call Plain "`key` is empty" invalid "key must be set" (send (RangeRequest(Table = t)))
      row
          call
          Plain
          "the table does not exist (checked before lengths)"
          StatusCode.NotFound
          "table not found"
          (send (RangeRequest(Table = Bytes.text "none", Key = longKey)))
      row call Plain "the key has 1,025 bytes" tooLong (keyTooLong "key") (send (RangeRequest(Table = t, Key = longKey)))
      row
          call
          Plain
          "`range_end` has 1,025 bytes"
          tooLong
          (keyTooLong "range_end")
          (send (RangeRequest(Table = t, Key = a, RangeEnd = longKey)))
      row
          call
          Plain
          "the request has more than 4 MiB"
          StatusCode.ResourceExhausted
          oversized
          (send (RangeRequest(Table = t, Key = Bytes.ofLength (4 * 1024 * 1024))))
      row
          call
          (Table(Refuses(GroupFailure.NoLeader, "node 1: the table has no leader")))
          "linearizable, and the table has no leader"
          StatusCode.Unavailable
          "node 1: the table has no leader..."
          (send (RangeRequest(Table = t, Key = a, Linearizable = true)))
      row
          call
          (Table(Refuses(GroupFailure.Overloaded, "too many reads wait")))
          "linearizable, and too many reads are waiting"
          StatusCode.ResourceExhausted
          "too many reads wait"
          (send (RangeRequest(Table = t, Key = a, Linearizable = true)))
      row
          call
          (Table(Refuses(GroupFailure.Unknown, "leadership was lost")))
          "linearizable, and the leader changed meanwhile"
          StatusCode.Unavailable
          "leadership was lost"
          (send (RangeRequest(Table = t, Key = a, Linearizable = true)))
      damaged call (send (RangeRequest(Table = t, Key = a)))
      failed call (send (RangeRequest(Table = t, Key = a))) ]

/// With a token of a session, and other metadata.
let private inSession (metadata: (string * (RunningNode -> string)) list) (request: RangeRequest) (node: RunningNode) =
    let headers = Grpc.Core.Metadata()

    for name, text in metadata do
        headers.Add(name, text node)

    node.Clients.Kv.RangeAsync(request, headers).ResponseAsync :> Task

/// A token that has seen table `t`, or `table`, with an incarnation that is higher by this number.
let private token (table: string) later revision (node: RunningNode) =
    let incarnation = (node.Served.Snapshot.Find "t" |> nonNull).Incarnation
    let seen = SeenTable(incarnation.History, incarnation.Number + later, revision)
    SessionToken.Empty.With(ReadOnlySpan((Bytes.text table).ToByteArray()), &seen).ToString()

/// A token of a session that has seen so many deployments that there is no room for another.
let private fullToken (_: RunningNode) =
    let table = (Bytes.text "t").ToByteArray()
    let mutable all = SessionToken.Empty

    while all.HasRoomFor(Guid.NewGuid(), ReadOnlySpan table) do
        let seen = SeenTable(Guid.NewGuid(), SeenTable.NoIncarnation, 1L)
        all <- all.With(ReadOnlySpan table, &seen)

    all.ToString()

let private sessions =
    let read = RangeRequest(Table = t, Key = a)

    [ row
          "any call of KV"
          Plain
          "`regatta-session` is not a session token"
          invalid
          "the header regatta-session is not a session token: it is not base64url; send the exact regatta-session value that an earlier response returned"
          (inSession [ "regatta-session", (fun _ -> "no token") ] read)
      row
          "any call of KV"
          Plain
          "`regatta-session` is of another version"
          invalid
          "the header regatta-session is not a session token: its version is 2, and this node reads version 1; send the exact regatta-session value that an earlier response returned"
          (inSession [ "regatta-session", (fun _ -> "Ag") ] read)
      row
          "any call of KV"
          Plain
          "the session's token is full of other deployments"
          StatusCode.FailedPrecondition
          "the session has seen too many deployments; start a new session"
          (inSession [ "regatta-session", fullToken ] read)
      row
          "any call of KV"
          SmallLimits
          "the session has seen an older table of that name, which was deleted"
          StatusCode.FailedPrecondition
          "the table that the session has seen was deleted and created again; start a new session. To reset the session for this table only, continue with the session token from this reply's gRPC trailer regatta-session"
          // It was created after `t`.
          (inSession [ "regatta-session", token "big" 0L 5L ] (RangeRequest(Table = Bytes.text "big", Key = a)))
      row
          "any call of KV"
          Plain
          "the session has seen the table at another leader site"
          StatusCode.FailedPrecondition
          "the session token is from another deployment, or the leader site was created again (the token has deployment id ..., but this site has ...); start a new session. To reset the session for this table only, continue with the session token from this reply's gRPC trailer regatta-session"
          (inSession
              [ "regatta-session",
                (fun _ ->
                    let seen = SeenTable(Guid.NewGuid(), 1L, 1L)
                    SessionToken.Empty.With(ReadOnlySpan(t.ToByteArray()), &seen).ToString()) ]
              read)
      row
          "any call of KV"
          ShortDeadline
          "the session has seen a newer table of that name, and this node did not learn of it before the deadline"
          StatusCode.Unavailable
          "the session has seen a newly created table of that name, which this node does not have yet; the missing data did not arrive within the deadline"
          (inSession [ "regatta-session", token "t" 1000L 5L ] read)
      row
          "any call of KV"
          ShortDeadline
          "a read, and this node did not reach the session's revision before the deadline"
          StatusCode.Unavailable
          "this node has revision ... of the table, but min_revision or the session requires 1000000; the missing data did not arrive within the deadline"
          (inSession [ "regatta-session", token "t" 0L 1000000L ] read) ]

let private deadlines =
    [ row
          "Range"
          ShortDeadline
          "`min_revision` was not reached before the deadline"
          StatusCode.Unavailable
          "this node has revision ... of the table, but min_revision or the session requires 1000000; the missing data did not arrive within the deadline"
          (range (RangeRequest(Table = t, Key = a, MinRevision = 1000000UL)))
      row
          "Range"
          (Table Hangs)
          "linearizable, and the deadline passed before the leadership was confirmed"
          StatusCode.DeadlineExceeded
          "the deadline passed: the node could not confirm in time that its data is current; try again, or use a serializable (local) read"
          (range (RangeRequest(Table = t, Key = a, Linearizable = true))) ]

let rows: Row list = reads "Range" range @ reads "IterateRange" iterate @ deadlines @ sessions
