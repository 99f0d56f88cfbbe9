/// An entry is committed on A and B, and C lags. A is away, and B comes back with an empty disk.
module Regatta.Tables.Tests.WipedVoterTests

open System
open System.Collections.Immutable
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.Transport
open Regatta.RaftLog.Engines
open Regatta.Raft.DotNext
open Regatta.Tables
open Regatta.Spec
open Regatta.Storage.DataDirectory
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.Tables.Tests.GroupCalls
open Regatta.Tables.Tests.HostedSite

/// Stands for election as long as a transfer lasts. True: it leads.
let private campaign (site: HostedSite) (id: int64) =
    task {
        let endpoint = site.Table(id, 7L).RpcHandler
        let! reply = awaitResult (endpoint.HandleAsync(id, PeerMethod.Campaign, ReadOnlyMemory(), CancellationToken.None).AsTask())
        return PeerMessageCodec.DecodeNumber reply = 1L
    }

/// Up to where A and B are down, and B's disk is gone. C has what was written before.
let private committedOnTwo (site: HostedSite) =
    task {
        do! site.Start 7L
        let! a = site.WaitForLeader(7L, site.Ids)
        let others = List.except [ a ] site.Ids
        let b, c = others[0], others[1]
        let! before = put (site.Group(a, 7L)) "before" "1"
        do! await (site.Group(c, 7L).WaitForRevisionAsync(before, CancellationToken.None).AsTask())
        do! site.Crash c
        let! _ = put (site.Group(a, 7L)) "key" "value"
        let history, founders = site.Node(a).Directory.Identity.HistoryId, site.Node(a).Directory.Identity.Founders
        do! site.Crash a
        do! site.Crash b
        site.Wipe b
        return a, b, c, (history, founders)
    }

let private recovers =
    taskCase "then B does not vote before it has A's entries, and the entry survives"
    <| fun () ->
        task {
            use directory = new TempDirectory()
            use site = new HostedSite(directory.Path, 3L, DotNextEngine.Instance)
            let! a, b, c, _ = committedOnTwo site
            do! site.StartNode c
            let! _ = awaitResult (site.StartGroup(c, 7L))
            // It learns about the site from C.
            do! site.StartNode b
            Expect.equal (site.Node b).Directory.Identity.State NodeState.RecoveringLostDisk "another disk than the founder's"
            let recovering = site.StartGroup(b, 7L)
            let! leads = campaign site c
            Expect.isFalse leads "nobody votes for C but itself"
            Expect.isFalse recovering.IsCompleted "one of the others is not enough"
            do! site.StartNode a
            let! _ = awaitResult (site.StartGroup(a, 7L))
            let! recovered = awaitResult recovering

            for group in [ site.Group(c, 7L); recovered; site.Group(a, 7L) ] do
                let! outcome = barrier group
                Expect.isTrue outcome.Succeeded $"a linearizable read: {outcome.Reason}"
                Expect.equal (get group "key") (Some("value", 2L)) "is there"

            let! next = put recovered "after" "2"
            Expect.equal next 3L "and B takes part again"
        }

let private votes =
    taskCase "and if B voted at once, the entry would be lost"
    <| fun () ->
        task {
            use directory = new TempDirectory()
            use site = new HostedSite(directory.Path, 3L, DotNextEngine.Instance)
            let! _, b, c, (history, founders) = committedOnTwo site
            site.ExpectedViolation <- Some RaftTraceCheck.TakesPartWithoutItsDisk

            // The rule taken out: the new disk is taken for a founder's, and its new log for the old one.
            let logPath =
                using (NodeDirectory.OpenOrCreate(site.PathOf b, NodeRole.Leader, b)) (fun fresh ->
                    fresh.Join(history, founders.Add fresh.Identity.StoreId)
                    fresh.LogPath)

            do! Regatta.RaftLog.Tests.StoredEntries.withStore logPath (fun _ -> Task.FromResult())

            do! site.StartNode c
            let! _ = awaitResult (site.StartGroup(c, 7L))
            do! site.StartNode b
            let! _ = awaitResult (site.StartGroup(b, 7L))
            let mutable leads = false

            while not leads do
                let! elected = campaign site c
                leads <- elected

            let group = site.Group(c, 7L)
            let! outcome = barrier group
            Expect.isTrue outcome.Succeeded $"a linearizable read: {outcome.Reason}"
            Expect.equal (get group "before") (Some("1", 1L)) "what C had"
            Expect.isNone (get group "key") "acknowledged, and gone: this is what the rule is for"
        }

/// In a site of so many nodes that runs: the site, the node that leads, and the revision of a write.
let private inSite (count: int64) (test: HostedSite -> int64 -> int64 -> Task<unit>) () =
    task {
        use directory = new TempDirectory()
        use site = new HostedSite(directory.Path, count)
        do! site.Start 7L
        let! leader = site.WaitForLeader(7L, site.Ids)
        let! written = put (site.Group(leader, 7L)) "key" "value"
        do! test site leader written
    }

/// Loses the disks of some nodes that follow, at once, and starts these nodes: the groups that are coming back.
let private loseDisks (site: HostedSite) (lost: int64 list) =
    task {
        for id in lost do
            do! site.Crash id
            site.Wipe id

        do! Task.WhenAll [| for id in lost -> (site.StartNode id :> Task) |]
        return [ for id in lost -> site.StartGroup(id, 7L) ]
    }

let private expectRecovered (recovering: Task<ITableGroup>) written =
    task {
        let! recovered = awaitResult recovering
        do! await (recovered.WaitForRevisionAsync(written, CancellationToken.None).AsTask())
        Expect.equal (get recovered "key") (Some("value", written)) "has it again"
    }

let private asksAll =
    taskCase "of five nodes waits for all others, because a silent one may be a candidate with its former vote"
    <| inSite 5L (fun site leader written ->
        task {
            let others = List.except [ leader ] site.Ids
            let lost, silent = others[0], others[1]
            do! site.Crash silent
            let! recoveries = loseDisks site [ lost ]
            // Three of the four others lead, follow and answer it, which would do if no vote were lost.
            do! site.WaitForProgress(lost, $"waiting for node {silent}: all other nodes must answer")
            Expect.isFalse recoveries.Head.IsCompleted "and it waits"
            do! site.StartNode silent
            let! _ = awaitResult (site.StartGroup(silent, 7L))
            do! expectRecovered recoveries.Head written
        })

let private twoOfFive =
    taskCase "and another one of five nodes return together, and neither can get the other's vote"
    <| inSite 5L (fun site leader written ->
        task {
            let! recoveries = loseDisks site (site.Ids |> List.except [ leader ] |> List.truncate 2)

            for recovering in recoveries do
                do! expectRecovered recovering written
        })

let private twoOfThree =
    taskCase "and another one of three nodes cannot recover, because too many disks are lost, and report that"
    <| inSite 3L (fun site leader _ ->
        task {
            let lost = List.except [ leader ] site.Ids
            let! recoveries = loseDisks site lost

            for id in lost do
                do! site.WaitForProgress(id, "only 1 of the 2 other nodes have their data; at least 2 are needed")

            Expect.isFalse (recoveries |> List.exists _.IsCompleted) "they wait"

            do! await ((site.Node lost[0] :> IAsyncDisposable).DisposeAsync().AsTask())
            do! site.Crash lost[1]
            do! awaitCompletion recoveries[0]
            Expect.isTrue recoveries[0].IsCanceled "one can be stopped meanwhile"
            let! cause = failure recoveries[1]
            Expect.equal cause.Message "a test crashes the node" "the other one says that its disk has failed meanwhile"
        })

let tests = testList "A wiped voter" [ recovers; votes; asksAll; twoOfFive; twoOfThree ]
