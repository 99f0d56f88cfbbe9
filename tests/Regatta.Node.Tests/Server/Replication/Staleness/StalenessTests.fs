/// Tests of bounded staleness: every read reports its maximum staleness and the answering site, and meets the requested bound.
module Regatta.Node.Tests.StalenessTests

open System
open System.Diagnostics
open System.Globalization
open System.Text.RegularExpressions
open System.Threading.Tasks
open Expecto
open Google.Protobuf
open Grpc.Core
open Regatta.Node.Tests.Followers
open Regatta.Protocol.Mvcc
open Regatta.Protocol.V1
open Regatta.Testing

let private t = Bytes.text "t"
let private k = Bytes.text "k"
let private deadlineIn (seconds: float) = Nullable(DateTime.UtcNow.AddSeconds seconds)

type private ReadTrailers = { Staleness: int64 option; Site: string option }

let private freshnessOf (trailers: Metadata) =
    { Staleness = trailers.GetValue "regatta-staleness-ms" |> Option.ofObj |> Option.map int64
      Site = trailers.GetValue "regatta-site" |> Option.ofObj }

let private range (node: RunningNode) (change: RangeRequest -> unit) (headers: (string * string) list) =
    let request = RangeRequest(Table = t, Key = k)
    change request
    let metadata = Metadata()
    headers |> List.iter (fun (name, value) -> metadata.Add(name, value))
    node.Clients.Kv.RangeAsync(request, metadata, deadlineIn 30.0)

let private replyAndFreshness (call: AsyncUnaryCall<'reply>) =
    task {
        let! reply = call.ResponseAsync
        return reply, freshnessOf (call.GetTrailers())
    }

let private valueOf (reply: RangeResponse) = reply.Kvs |> Seq.tryHead |> Option.map _.Value.ToStringUtf8()
let private maxStaleness milliseconds (request: RangeRequest) = request.MaxStalenessMs <- milliseconds

/// Reads until a staleness is reported: the node's first update may still be running.
let private waitForStaleness (node: RunningNode) =
    until (fun () ->
        task {
            let! _, freshness = replyAndFreshness (range node ignore [])
            return freshness.Staleness
        })

/// A leader site of one node with the table `t`, and a follower site of one; both have names.
let private withNamedSites (body: RunningNode -> Relay -> RunningNode -> Task<unit>) =
    task {
        use leaderDir = new TempDirectory()
        use followerDir = new TempDirectory()
        use relay = new Relay()
        use! leader = Nodes.start leaderDir.Path [ "tables.names", "t"; "site-name", "home" ]
        relay.ForwardTo(portOf leader)
        use! follower = start followerDir.Path relay.Address [ "site-name", "far away" ]
        do! body leader relay follower
    }

/// The follower has a write and a bound.
let private waitForFollower (leader: RunningNode) (follower: RunningNode) =
    task {
        let! revision = leader.Put("t", "k", "old")
        let! _ = read follower "t" "k" revision
        let! _ = waitForStaleness follower
        ()
    }

let private telling =
    [ Nodes.test "every kind of read returns its maximum staleness and the answering site" (fun () ->
          withNamedSites (fun leader _ follower ->
              task {
                  let! revision = leader.Put("t", "k", "v")
                  let! _ = read follower "t" "k" revision

                  for node, site in [ leader, "home"; follower, "far%20away" ] do
                      let! _ = waitForStaleness node
                      let reading = TxnRequest(Table = t)
                      reading.Success.Add(RequestOp(RequestRange = RequestOp.Types.Range(Key = k)))
                      let! _, single = replyAndFreshness (range node ignore [])
                      let! _, several = replyAndFreshness (range node (fun request -> request.RangeEnd <- Bytes.zero) [])
                      let! _, atSite = replyAndFreshness (range node (fun request -> request.Linearizable <- true) [])
                      let! _, txn = replyAndFreshness (node.Clients.Kv.TxnAsync(reading, deadline = deadlineIn 30.0))
                      use pages = node.Clients.Kv.IterateRange(RangeRequest(Table = t, Key = Bytes.zero, RangeEnd = Bytes.zero))

                      while! pages.ResponseStream.MoveNext() do
                          ()

                      for what, freshness in
                          [ "Range of a key", single
                            "Range", several
                            "behind a barrier", atSite
                            "Txn", txn
                            "IterateRange", freshnessOf (pages.GetTrailers()) ] do
                          Expect.equal freshness.Site (Some site) $"{what}: the site"
                          Expect.isSome freshness.Staleness $"{what}: a bound"

                  let! _, everything = replyAndFreshness (range follower (fun request -> request.Consistency <- Consistency.Global) [])
                  Expect.equal everything.Site (Some "home") "a global read is the leader site's answer"
                  Expect.isSome everything.Staleness "and has a bound"
                  let put = leader.Clients.Kv.PutAsync(PutRequest(Table = t, Key = k))
                  let! _, written = replyAndFreshness put
                  Expect.equal written { Staleness = None; Site = None } "a write says nothing of the kind"
              }))

      Nodes.test "without a connection to the leader site the bound grows, and covers the missing writes" (fun () ->
          withNamedSites (fun leader relay follower ->
              task {
                  do! waitForFollower leader follower
                  relay.ForwardTo None
                  relay.ResetConnections()
                  let! _ = leader.Put("t", "k", "new")
                  let missing = Stopwatch.StartNew()

                  let! bound =
                      until (fun () ->
                          task {
                              let atLeast = missing.ElapsedMilliseconds
                              let! reply, freshness = replyAndFreshness (range follower ignore [])
                              Expect.equal (valueOf reply) (Some "old") "what is here"
                              let bound = Option.get freshness.Staleness
                              Expect.isGreaterThanOrEqual bound atLeast "the write that is missing is at least as old"
                              return if bound > 500L then Some bound else None
                          })

                  relay.ForwardTo(portOf leader)

                  let! _ =
                      until (fun () ->
                          task {
                              let! _, freshness = replyAndFreshness (range follower ignore [])
                              return if Option.get freshness.Staleness < bound then Some() else None
                          })

                  let! value = follower.Get("t", "k")
                  Expect.equal value (Some "new") "and it shrinks when what was missing is here"
              })) ]

/// The gauge of the table `t`, in seconds.
let private gauge (text: string) =
    let found = Regex.Match(text, "^regatta_staleness_seconds\\{table=\"t\"\\} ([0-9.]+)$", RegexOptions.Multiline)
    Expect.isTrue found.Success $"the staleness is in: {text}"
    Double.Parse(found.Groups[1].Value, CultureInfo.InvariantCulture)

let private reporting =
    [ Nodes.test "metrics, readiness and status of a disconnected site report the same staleness as its reads" (fun () ->
          withNamedSites (fun leader relay follower ->
              task {
                  do! waitForFollower leader follower
                  relay.Close()

                  let! bound =
                      until (fun () ->
                          task {
                              let! _, freshness = replyAndFreshness (range follower ignore [])
                              return freshness.Staleness |> Option.filter (fun bound -> bound > 1000L)
                          })

                  for path in [ "/metrics"; "/readyz" ] do
                      let! code, text = follower.Rest path
                      Expect.equal code 200 $"{path}: reads go on"
                      Expect.isGreaterThanOrEqual (gauge text) (float bound / 1000.0) path

                  let! row = Followers.replicationStatus follower "t"
                  Expect.isGreaterThanOrEqual row.Value.StalenessMs (uint64 bound) "the site's status"
                  let! _, text = leader.Rest "/metrics"
                  Expect.isLessThan (gauge text) 60.0 "the leader site has it, too"
              })) ]

let private asking =
    [ Nodes.test "a read with a staleness bound has all writes acknowledged before it, or meets the bound" (fun () ->
          withNamedSites (fun leader _ follower ->
              task {
                  let! _ = until (fun () -> task { return if isNull (follower.Served.Snapshot.Find "t") then None else Some() })

                  for number in 1..50 do
                      let! _ = leader.Put("t", "k", string number)
                      // By now the write is older than the bound. That is narrower than the way there and back, so it is what the call itself finds out that is recent enough.
                      do! Task.Delay(TimeSpan.FromMilliseconds 3.0, TimeProvider.System)
                      let! reply, freshness = replyAndFreshness (range follower (maxStaleness 1UL) [])
                      Expect.equal (valueOf reply) (Some(string number)) "the last write"
                      Expect.isSome freshness.Staleness "its bound"

                  let! _ = waitForStaleness follower
                  let! reply, _ = replyAndFreshness (range follower (maxStaleness 3_600_000UL) [])
                  Expect.equal (valueOf reply) (Some "50") "what is here will do"

                  use pages =
                      follower.Clients.Kv.IterateRange(
                          RangeRequest(Table = t, Key = Bytes.zero, RangeEnd = Bytes.zero, MaxStalenessMs = 1UL)
                      )

                  let! _ = pages.ResponseStream.MoveNext()
                  Expect.equal pages.ResponseStream.Current.Kvs.Count 1 "a stream, too"
              }))

      Nodes.test "a read with a bound that cannot be met is refused with the reason, or forwarded if requested" (fun () ->
          withNamedSites (fun leader relay follower ->
              task {
                  do! waitForFollower leader follower
                  // The follower's own group has no majority: changes do not arrive, but the leader site answers probes.
                  follower.Host.Set("t", Hangs)
                  let! _ = leader.Put("t", "k", "new")
                  let request = RangeRequest(Table = t, Key = k, MaxStalenessMs = 1UL)
                  // The node's own deadline: a client's might pass before it has heard the node.
                  let! status = Status.ofCall (follower.Clients.Kv.RangeAsync(request).ResponseAsync)
                  Expect.equal status.StatusCode StatusCode.Unavailable "it does not come"

                  Expect.stringContains
                      status.Detail
                      "ms stale on this node, but max_staleness_ms is 1 (cause: newer changes did not arrive within the deadline)"
                      "why"

                  let! reply, freshness = replyAndFreshness (range follower (maxStaleness 1UL) [ "regatta-forward", "true" ])
                  Expect.equal (valueOf reply, freshness.Site) (Some "new", Some "home") "forwarded"
                  let! reply, freshness = replyAndFreshness (range follower (maxStaleness 3_600_000UL) [ "regatta-forward", "true" ])
                  Expect.equal (valueOf reply, freshness.Site) (Some "old", Some "far%20away") "not forwarded without need"
                  relay.ForwardTo None
                  relay.ResetConnections()
                  let! status = Status.ofCall (range follower (maxStaleness 1UL) []).ResponseAsync
                  Expect.equal status.StatusCode StatusCode.Unavailable "nobody to ask"
                  Expect.stringContains status.Detail "leader site" "why"
              }))

      Nodes.test "the leader site runs a read barrier if its watermark does not meet the bound" (fun () ->
          Nodes.using [ "tables.names", "t"; "replication.probe-interval", "1h" ] (fun node ->
              task {
                  let! _ = node.Put("t", "k", "v")
                  let! reply, freshness = replyAndFreshness (range node (maxStaleness 1UL) [])
                  Expect.equal (valueOf reply) (Some "v") "the write"
                  Expect.isSome freshness.Staleness "found out for this read"
                  node.Host.Set("t", Refuses(Regatta.RaftLog.GroupFailure.NoLeader, "the group has no leader"))
                  let! reply, _ = replyAndFreshness (range node (maxStaleness 3_600_000UL) [])
                  Expect.equal (valueOf reply) (Some "v") "known well enough"
                  do! Task.Delay(TimeSpan.FromMilliseconds 5.0, TimeProvider.System)
                  let! status = Status.ofCall (range node (maxStaleness 1UL) []).ResponseAsync

                  Expect.equal
                      (status.StatusCode, status.Detail)
                      (StatusCode.Unavailable, "the group has no leader")
                      "it cannot be confirmed"
              })) ]

let private probing =
    [ Nodes.test
          "a probe returns the history and the table's incarnation, revision, chain hash and age, which a read barrier has confirmed"
          (fun () ->
              Nodes.using [ "tables.names", "t,other" ] (fun node ->
                  task {
                      let! revision = node.Put("t", "k", "v")
                      let! single = node.Clients.Metadata.ProbeAsync(Regatta.Protocol.Replication.ProbeRequest(Table = t))
                      let table = node.Served.Snapshot.Find "t" |> nonNull
                      Expect.equal (Guid(single.HistoryId.Span, true)) table.Incarnation.History "the history"
                      let row = Seq.exactlyOne single.Tables
                      Expect.equal (row.Incarnation, row.Revision) (uint64 table.Incarnation.Number, revision) "the table"
                      let! _, _, chain = hash node "t"
                      Expect.equal (Convert.ToHexStringLower row.ChainHash.Span) chain "its history"

                      let! status =
                          Status.ofCall (
                              node.Clients.Metadata
                                  .ProbeAsync(Regatta.Protocol.Replication.ProbeRequest(Table = Bytes.text "none"))
                                  .ResponseAsync
                          )

                      Expect.equal (status.StatusCode, status.Detail) (StatusCode.NotFound, "table not found") "no such table"
                  })) ]

let private underGo =
    [ Nodes.test "with a Go Regatta leader site staleness is unknown, and bounds are refused" (fun () ->
          GoSites.using (fun _ _ _ follower ->
              task {
                  let! _ = until (fun () -> task { return if isNull (follower.Served.Snapshot.Find "t") then None else Some() })
                  let! _, freshness = replyAndFreshness (range follower ignore [])
                  Expect.equal freshness { Staleness = None; Site = Some "default" } "only the site"
                  let! status = Status.ofCall (range follower (maxStaleness 1000UL) []).ResponseAsync
                  Expect.equal status.StatusCode StatusCode.Unimplemented "refused"
                  Expect.stringContains status.Detail "the leader site runs Go Regatta" "why"
              })) ]

let tests = testList "Staleness" (telling @ reporting @ asking @ probing @ underGo)
