/// Tests that failed writes report their outcome, in time for distant clients and follower sites.
module Regatta.Node.Tests.WriteOutcomeTests

open System
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Grpc.Net.Client
open Regatta.Node.Tests.Followers
open Regatta.Protocol.Mvcc
open Regatta.Protocol.V1
open Regatta.Protocol.V1Ext
open Regatta.RaftLog
open Regatta.Testing

let private t = Bytes.text "t"
let private request = PutRequest(Table = t, Key = Bytes.text "k", Value = Bytes.text "v")
let private shortDeadline () = Nullable(DateTime.UtcNow.AddSeconds 3.0)
let private oneWayDelay = TimeSpan.FromMilliseconds 50.0

/// The status that a call fails with, and the outcome in its trailers.
let private failure (call: Task) =
    task {
        try
            do! call
            return failtest "it is done"
        with :? RpcException as e ->
            return e.Status, e.Trailers.GetValue "regatta-write-outcome" |> Option.ofObj
    }

let private failed (kv: KV.KVClient) = failure (kv.PutAsync(request, deadline = shortDeadline ()).ResponseAsync)

let private outcomes =
    [ Nodes.test "is reported to a client 100 ms away before the client's deadline" (fun () ->
          Nodes.using [ "tables.names", "t" ] (fun node ->
              task {
                  use! relay = Task.FromResult(new Relay())
                  relay.ForwardTo(Some node.Node.ApiAddress.Port)
                  relay.Delay oneWayDelay
                  use channel = GrpcChannel.ForAddress relay.Address
                  let remoteClient = KV.KVClient channel
                  let! _ = remoteClient.PutAsync request
                  node.Host.Set("t", Leaderless)
                  let! status, outcome = failed remoteClient
                  Expect.equal status.StatusCode StatusCode.DeadlineExceeded "the deadline passed"
                  Expect.stringContains status.Detail "nothing was written" "the node's words"
                  Expect.equal outcome (Some "not-applied") "for programs"
                  node.Host.Set("t", Hangs)
                  let! status, outcome = failed remoteClient
                  Expect.stringContains status.Detail "may or may not have been applied" "the node's words"
                  Expect.equal outcome None "not known"
              }))

      Nodes.test "is reported to a follower site 100 ms away, and to its client" (fun () ->
          using [] (fun leader relay follower ->
              task {
                  let! _ = follower.Clients.Kv.PutAsync request
                  relay.Delay oneWayDelay
                  leader.Host.Set("t", Leaderless)
                  let! status, outcome = failed follower.Clients.Kv
                  Expect.equal status.StatusCode StatusCode.DeadlineExceeded "the deadline passed"
                  Expect.stringContains status.Detail "nothing was written" "the leader site's words"
                  Expect.equal outcome (Some "not-applied") "for programs"
              }))

      Nodes.test "is reported as applied at a follower site that does not have the write in time" (fun () ->
          using [] (fun _ _ follower ->
              task {
                  let! _ = follower.Clients.Kv.PutAsync request
                  follower.Host.Set("t", Hangs)
                  let! status, outcome = failed follower.Clients.Kv
                  Expect.stringContains status.Detail "applied at the leader site at revision 2" "in words"
                  Expect.equal outcome (Some "applied") "for programs"
              })) ]

/// Each gets a node's channel, and a lease that has the key.
let private writes: (string * (GrpcChannel -> int64 -> Task)) list =
    let key = request.Key
    let txn = TxnRequest(Table = t)
    txn.Success.Add(RequestOp(RequestPut = RequestOp.Types.Put(Key = key)))

    [ "a put", (fun channel _ -> KV.KVClient(channel).PutAsync(request).ResponseAsync)
      "a delete", (fun channel _ -> KV.KVClient(channel).DeleteRangeAsync(DeleteRangeRequest(Table = t, Key = key)).ResponseAsync)
      "a transaction", (fun channel _ -> KV.KVClient(channel).TxnAsync(txn).ResponseAsync)
      "a put with a lease", (fun channel id -> KV.KVClient(channel).PutAsync(PutRequest(Table = t, Key = key, Lease = id)).ResponseAsync)
      "a revocation", (fun channel id -> Leases.LeasesClient(channel).RevokeAsync(LeaseRequest(Table = t, Id = id)).ResponseAsync) ]

/// Clients and follower sites repeat a write that ends with UNAVAILABLE. A node that begins to stop refuses tables in the same way.
let private neverRepeated =
    [ for name, write in writes do
          for isForwarded, isKnown in [ false, true; true, true; true, false ] do
              Nodes.test $"is not UNAVAILABLE if the table is withheld after {name} (forwarded: {isForwarded}, known: {isKnown})" (fun () ->
                  using [] (fun leader _ follower ->
                      task {
                          let node = if isForwarded then follower else leader
                          use channel = GrpcChannel.ForAddress(string node.Node.ApiAddress)
                          let! lease = Leases.LeasesClient(channel).GrantAsync(GrantLeaseRequest(Table = t, TtlSeconds = 3600L))
                          let! _ = KV.KVClient(channel).PutAsync(PutRequest(Table = t, Key = request.Key, Lease = lease.Id))
                          leader.Host.Set("t", WithheldAfterWrite isKnown)
                          let! status = Status.ofCall (write channel lease.Id)

                          // A withheld table is not replicated either, so the follower site may wait in vain.
                          if isKnown && status.StatusCode = StatusCode.DeadlineExceeded then
                              Expect.stringContains status.Detail "was applied at the leader site" "the outcome"
                          else
                              Expect.equal status.StatusCode (if isKnown then StatusCode.OK else StatusCode.Unknown) status.Detail
                      })) ]

/// Restores a copy of an empty table.
let private restore (node: RunningNode) =
    task {
        use call = Backup.BackupClient(node.Clients.Invoker).Restore()
        let files = TableFiles(HistoryId = Bytes.ofLength 16, ChainHash = Bytes.ofLength 16)
        files.FormatVersion <- Regatta.Core.StorageVersion.Current
        do! call.RequestStream.WriteAsync(RestoreRequest(Table = RestoreTable(Name = "restored", Files = files)))
        let! _ = call.ResponseStream.MoveNext()
        ()
    }

/// Calls that take several steps, of which a later one fails.
let private severalSteps =
    [ Nodes.test "is reported as applied if the new table cannot be opened" (fun () ->
          Nodes.using [] (fun node ->
              task {
                  node.Host.Damage("t", "its file is damaged")
                  let! status, outcome = failure (node.Create "t")
                  Expect.equal status.Detail "the table is created, but table 't' cannot be opened: its file is damaged" "in words"
                  Expect.equal outcome (Some "applied") "for programs"
              }))

      for first, words, expected in
          [ GroupFailure.NoLeader, "could not be added to the catalogue", Some "not-applied"
            GroupFailure.Unknown, "may or may not have been restored", None ] do
          Nodes.test $"of a restore depends on all attempts to name the table (the first: {first})" (fun () ->
              Nodes.using [] (fun node ->
                  task {
                      // The first proposal begins the restore.
                      node.Host.Set("catalogue", FailsInTurn([ GroupFailure.None; first; GroupFailure.Overloaded ], refusesReads = false))
                      let! status, outcome = failure (restore node)
                      Expect.stringContains status.Detail words "in words"
                      Expect.equal outcome expected "for programs"
                  }))

      // The first transaction queues the key, then a read fails, and the second transaction deletes the key.
      for name, isHolder, deletion, code, keepsKey in
          [ "leaves the lock as it was for its holder", true, GroupFailure.None, StatusCode.Unavailable, true
            "leaves the lock as it was for a new caller", false, GroupFailure.None, StatusCode.Unavailable, false
            "is unknown if its key may still be deleted", false, GroupFailure.Unknown, StatusCode.Unknown, true ] do
          Nodes.test $"of etcd's Lock {name}" (fun () ->
              Nodes.using [ "tables.names", "t"; "etcd.listen", "0=t" ] (fun node ->
                  task {
                      use channel = GrpcChannel.ForAddress(string node.Node.EtcdAddresses["t"])
                      let! lease = Leases.LeasesClient(node.Clients.Invoker).GrantAsync(GrantLeaseRequest(Table = t, TtlSeconds = 3600L))
                      let request = Regatta.Protocol.Etcd.LockRequest(Name = Bytes.text "door", Lease = lease.Id)
                      let ask () : Task = Regatta.Protocol.Etcd.Lock.LockClient(channel).LockAsync(request).ResponseAsync
                      if isHolder then do! ask ()
                      node.Host.Set("t", FailsInTurn([ GroupFailure.None; deletion ], refusesReads = true))
                      let! status, _ = failure (ask ())
                      Expect.equal status.StatusCode code status.Detail
                      node.Host.Set("t", Works)
                      let! key = node.Get("t", $"door/%x{lease.Id}")
                      Expect.equal key.IsSome keepsKey "the caller's key"
                  })) ]

/// A leader site and a follower site, both with an etcd port for the table, which has revision 2 or more.
let private withEtcd (body: RunningNode -> RunningNode -> Task<unit>) =
    task {
        use leaderDir = new TempDirectory()
        use followerDir = new TempDirectory()
        use! leader = Nodes.start leaderDir.Path [ "tables.names", "t"; "etcd.listen", "0=t" ]
        use! follower = start followerDir.Path (string leader.Node.ReplicationAddress) [ "etcd.listen", "0=t" ]
        let! _ = leader.Put("t", "k", "1")
        let! _ = leader.Put("t", "k", "2")
        let! _ = read follower "t" "k" 2UL
        do! body leader follower
    }

/// Calls whose write is applied, and whose next step fails or is refused.
let private afterTheWrite =
    [ Nodes.test "of an etcd transaction is reported as applied through a follower site" (fun () ->
          withEtcd (fun leader follower ->
              task {
                  let txn = Regatta.Protocol.Etcd.TxnRequest()
                  txn.Success.Add(Regatta.Protocol.Etcd.RequestOp(RequestPut = Regatta.Protocol.Etcd.PutRequest(Key = request.Key)))
                  let earlier = Regatta.Protocol.Etcd.RangeRequest(Key = request.Key, Revision = 1L)
                  txn.Success.Add(Regatta.Protocol.Etcd.RequestOp(RequestRange = earlier))
                  leader.Host.Set("t", ClosedAfterWrite)
                  let! status, outcome = failure (Regatta.Protocol.Etcd.KV.KVClient(follower.Clients.Etcd).TxnAsync(txn).ResponseAsync)
                  Expect.stringContains status.Detail "the transaction was applied" "in words"
                  Expect.equal outcome (Some "applied") "for programs"
              }))

      Nodes.test "is success for a forwarded compaction after which the table is withheld" (fun () ->
          withEtcd (fun leader follower ->
              task {
                  leader.Host.Set("t", WithheldAfterWrite true)
                  let compaction = Regatta.Protocol.Etcd.CompactionRequest(Revision = 2L)
                  let kv = Regatta.Protocol.Etcd.KV.KVClient follower.Clients.Etcd
                  let! status = Status.ofCall (kv.CompactAsync(compaction).ResponseAsync)
                  Expect.equal status.StatusCode StatusCode.OK status.Detail
              }))

      Nodes.test "is reported as applied if the node cannot read a new access rule back" (fun () ->
          Nodes.using [] (fun node ->
              task {
                  let rule = AccessRule(Who = "*", Tables = "*", Admin = true)
                  node.Host.Set("catalogue", ClosedAfterWrite)
                  let! status, outcome = failure (Access.AccessClient(node.Clients.Invoker).GrantAsync(rule).ResponseAsync)
                  node.Host.Set("catalogue", Works)
                  Expect.equal status.StatusCode StatusCode.Unknown status.Detail
                  Expect.equal outcome (Some "applied") "for programs"
              }))

      Nodes.test "of etcd's Campaign is unknown if its key may still be deleted" (fun () ->
          Nodes.using [ "tables.names", "t"; "etcd.listen", "0=t" ] (fun node ->
              task {
                  let! lease = Leases.LeasesClient(node.Clients.Invoker).GrantAsync(GrantLeaseRequest(Table = t, TtlSeconds = 3600L))
                  let campaign = Regatta.Protocol.Etcd.CampaignRequest(Name = Bytes.text "chief", Lease = lease.Id)
                  node.Host.Set("t", FailsInTurn([ GroupFailure.None; GroupFailure.Unknown ], refusesReads = true))
                  let elections = Regatta.Protocol.Etcd.Election.ElectionClient node.Clients.Etcd
                  let! status, outcome = failure (elections.CampaignAsync(campaign).ResponseAsync)
                  Expect.equal (status.StatusCode, outcome) (StatusCode.Unknown, None) status.Detail
              })) ]

let tests = testList "The outcome of a failed write" (outcomes @ neverRepeated @ severalSteps @ afterTheWrite)
