/// What Log.Follow sends, and what it does not.
module Regatta.Scenario.Tests.StreamTests

open System
open System.Diagnostics
open System.Threading.Tasks
open Expecto
open Regatta.Api.RemoteSites
open Regatta.Scenario.Tests.StreamParts
open Regatta.Protocol
open Regatta.Protocol.Replication
open Regatta.Testing
open Regatta.Testing.Sites

let private tablesApart =
    simulated "a table without credit, with too large a revision, or that is deleted holds up no other" (fun fleet ->
        task {
            let! leader = leaderWith 4 fleet
            let! first = initialPositions leader
            use stream = new RawStream(leader)
            do! stream.Send(FollowRequest(MaxMessageBytes = 200_000u))

            for id, credit in [ 1UL, 1u; 2UL, 1000u; 3UL, 1000u ] do
                do! stream.Subscribe(id, $"t{id}", first[$"t{id}"], credit)
                do! stream.NextUpdate() :> Task

            do! putBytes leader "t1" 10
            do! putBytes leader "t2" 300_000
            let! large = stream.NextUpdate()
            Expect.equal large.Id 2UL "the first table has no credit"
            Expect.equal large.State.ErrorResponse.Error ReplicateError.UseSnapshot "a revision above the limit"

            do! leader.Run "table delete t3 --yes" |> succeeds
            let! deleted = stream.NextUpdate()
            Expect.equal (deleted.Id, deleted.Failure.Code) (3UL, uint32 Grpc.Core.StatusCode.Unavailable) "a deleted table"

            let nextRequest = FollowRequest()
            nextRequest.Credits.Add(Credit(Id = 1UL, Bytes = 1000u))
            do! stream.Send nextRequest
            let! resumed = stream.NextUpdate()
            Expect.equal (resumed.Id, resumed.State.LeaderIndex, resumed.Commands.IsEmpty) (1UL, 1UL, false) "with credit"
        })

let private largeRevision =
    onlySimulated "a follower site catches up from a snapshot if a revision is too large for it, and then follows again" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            let follower = fleet.FollowerSite([ leader ], 1, [ "--replication.max-recv-message-size-bytes"; "4194304" ]).Head
            do! follower.Start()
            let! before = leader.Put("before", "v")
            do! follower.WaitForRevision before
            let txn = V1.TxnRequest(Table = bytes "default")

            for key in [ "a"; "b" ] do
                txn.Success.Add(
                    Mvcc.RequestOp(RequestPut = Mvcc.RequestOp.Types.Put(Key = bytes key, Value = bytes (String('x', 2_090_000))))
                )

            let! _ = V1.KV.KVClient(leader.V1).TxnAsync(txn, withTestTimeout ())
            do! follower.WaitForRevision(before + 1L)
            let! after = leader.Put("after", "v")
            do! follower.WaitForRevision after
            Expect.stringContains follower.Log "exceeds replication.max-recv-message-size-bytes; fetching a snapshot" "the reason"
        })

let private smallBatches =
    simulated "a follower with little credit gets small batches, also after another one got a large batch" (fun fleet ->
        task {
            let! leader = leaderWith 2 fleet
            let! first = initialPositions leader
            do! Task.WhenAll [| for _ in 1..20 -> putBytes leader "t1" 10_000 |]
            use stream = new RawStream(leader)

            for id, credit, revisions in [ 1UL, 1_000_000u, 20; 2UL, 1_000_000u, 20; 3UL, 35_000u, 3 ] do
                do! stream.Subscribe(id, "t1", first["t1"], credit)
                let! update = stream.NextUpdate()
                Expect.equal (update.Id, update.Commands.Length / 10_000) (id, revisions) $"revisions for a credit of {credit}"
        })

let private budget =
    testCase "tables that lag share the node's credit, and one alone gets all of it" (fun () ->
        let budget = ReplicationFlowControl 1_000_000L
        let tables = [ for _ in 1..10 -> budget.OpenTableCredit() ]
        let useUp lags = List.map2 (fun (table: ReplicationFlowControl.TableFlowCredit) credit -> int (table.Refill(credit, lags))) tables
        let idle = useUp false (List.replicate 10 0)
        Expect.allEqual idle 100_000 "idle tables"
        Expect.allEqual (idle |> useUp true |> useUp true) 100_000 "lagging tables"
        Expect.equal (tables.Head.Refill(1000, true)) 0u "after a small update"
        tables.Tail |> List.iter _.Dispose()
        Expect.equal (tables.Head.Refill(99_000, true)) 1_000_000u "the last one")

let private repeated =
    simulated "a stream cannot subscribe to one table a hundred times" (fun fleet ->
        task {
            let! leader = leaderWith 2 fleet
            let! first = initialPositions leader
            use stream = new RawStream(leader)

            for id in 1..100 do
                do! stream.Subscribe(uint64 id, "t1", first["t1"], 1000u)
                let! update = stream.NextUpdate()
                Expect.equal ((string update).Contains "has asked for many more") (id > first.Count + 64) $"number {id} is refused"
        })

let private idle =
    onRealNodes "50 idle tables cause one small message for each probe, and an idle site gets less than 1 kB a second" (fun fleet ->
        task {
            let! leader = leaderWith 50 fleet
            let! _ = fleet.Follower leader
            let! first = initialPositions leader
            use stream = new RawStream(leader)

            for id in [ 1UL .. 49UL ] do
                do! stream.Subscribe(id, $"t{id}", first[$"t{id}"], 1000u)
                do! stream.NextUpdate() :> Task

            let sizes, before, stopwatch = ResizeArray<int>(), leader.Link.Relay.DownstreamBytes, Stopwatch.StartNew()

            for probe in [ 1UL .. 20UL ] do
                do! stream.Send(FollowRequest(Probe = probe))
                let! answer = stream.Next()
                Expect.equal (answer.Updates.Count, answer.Watermarks.Probe) (0, probe) "only the answer"
                sizes.Add(answer.CalculateSize())
                do! sleep 200.

            Expect.isGreaterThan sizes[0] 1000 "bytes of the first answer"
            Expect.isLessThan (Seq.sort sizes |> Seq.item 10) 20 "median bytes of an answer"
            Expect.isLessThan (float (leader.Link.Relay.DownstreamBytes - before) / stopwatch.Elapsed.TotalSeconds) 1000. "bytes a second"
        })

let private compaction =
    simulated "compactions reach a follower site that is idle, and one that lags by more than its credit" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            let! follower = fleet.Follower leader

            let compact (revision: int64) : Task =
                Etcd.KV.KVClient(leader.Etcd).CompactAsync(Etcd.CompactionRequest(Revision = revision), withTestTimeout ()).ResponseAsync

            let isCompacted (revision: int64) () =
                task {
                    try
                        let past = Etcd.RangeRequest(Key = bytes "a", Revision = revision - 1L, Serializable = true)
                        let! _ = Etcd.KV.KVClient(follower.Etcd).RangeAsync(past, withTestTimeout ())
                        return false
                    with :? Grpc.Core.RpcException as e ->
                        return e.Status.Detail.Contains "compacted"
                }

            let! _ = leader.Put("a", "1")
            let! revision = leader.Put("a", "2")
            do! follower.WaitForRevision revision
            do! compact revision
            do! until "the idle follower has compacted" (isCompacted revision)

            leader.Link.Close()
            do! Task.WhenAll [| for _ in 1..12 -> putBytes leader "default" 500_000 |]
            let! later = leader.Put("a", "3")
            do! compact later
            leader.Reconnect()
            do! until "the lagging follower has compacted" (isCompacted later)
        })

let private crowd =
    let followers, tables = Scale.pick 30 300, Scale.pick 10 100

    onRealNodes "followers that connect at once during writes get each revision of each table once" (fun fleet ->
        task {
            let! leader = leaderWith (tables + 1) fleet
            let! first = initialPositions leader
            let names = [ for number in 1..tables -> $"t{number}" ]
            do! Task.WhenAll [| for name in names -> putBytes leader name 100 |]

            let follow () =
                task {
                    use port = dial leader.Ports.Replication None
                    use client = new ReplicationStreamClient(port, TimeProvider.System)
                    return! Task.WhenAll [| for name in names -> pullUpTo client name first[name] 4L |]
                }

            let following = Task.WhenAll [| for _ in 1..followers -> Task.Run<int64 list array>(fun () -> follow ()) |]
            let waits = ResizeArray<int64>()

            for name in names @ names @ names do
                let stopwatch = Stopwatch.StartNew()
                do! putBytes leader name 100
                waits.Add stopwatch.ElapsedMilliseconds

            let! pulled = following
            Expect.allEqual (Array.concat pulled) [ 1L .. 4L ] "revisions"
            printfn $"{followers} followers of {tables} tables: the slowest write took {Seq.max waits} ms"
        })

let private admission =
    onlySimulated "a node admits 50 new streams a second, and the others stay open until it is their turn" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            let elapsed = stopwatch ()
            let clients = [ for _ in 1..600 -> new ReplicationStreamClient(dial leader.Ports.Replication None, clock ()) ]

            let admitted (client: ReplicationStreamClient) =
                task {
                    let! _ = client.ProbeWatermarksAsync Threading.CancellationToken.None
                    return int (elapsed().TotalSeconds)
                }

            let! seconds = Task.WhenAll(List.map admitted clients)
            clients |> List.iter _.Dispose()
            Expect.equal (Array.countBy id seconds |> Array.sort) [| for second in 0..11 -> second, 50 |] "the streams of each second"
        })

let private flood =
    onlySimulated "a site that opens a thousand streams does not delay the admission of another site" (fun _ ->
        task {
            use cancellation = new Threading.CancellationTokenSource()
            use admission = new Regatta.Server.Replication.Feed.StreamStartLimiter(clock ())
            let admitted = ResizeArray<string>()
            let enter site = admission.RunAsync(site, (fun () -> admitted.Add site), (fun () -> true), cancellation.Token)
            let slots = List.map enter (List.replicate 1000 "stolen" @ [ "honest" ])
            Expect.contains admitted "honest" "the sites that are admitted at once"
            do! cancellation.CancelAsync()
            do! Task.WhenAny [ Task.WhenAll slots ] :> Task
        })

let private slowSnapshot =
    onlySimulated "a site follows after one snapshot, although its transfer takes longer than the changelog is kept" (fun fleet ->
        task {
            let! leader = fleet.Leader [ "--changelog.max-count"; "12" ]
            leader.Link.Delay(TimeSpan.FromSeconds 1.)
            let remoteSite = fleet.FollowerSite([ leader ], 1, []).Head
            remoteSite.Launch()

            for _ in 1..800 do
                do! putBytes leader "default" 1
                do! sleep 50.

            let snapshots = Text.RegularExpressions.Regex.Count(remoteSite.Log, "Table default .* was replaced by a snapshot")
            Expect.equal snapshots 1 "snapshots in 40 seconds"
        })

let tests =
    testList
        "stream"
        [ tablesApart
          largeRevision
          smallBatches
          budget
          admission
          flood
          Tier.medium slowSnapshot
          Tier.medium repeated
          Tier.medium idle
          Tier.medium compaction
          Tier.medium crowd ]
