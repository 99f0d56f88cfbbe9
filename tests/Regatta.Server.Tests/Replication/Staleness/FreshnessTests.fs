/// Tests the staleness bound in virtual time: it is never too low, whatever happens to probes, histories and changelogs.
module Regatta.Server.Tests.FreshnessTests

open System
open System.Collections.Generic
open System.Threading.Tasks
open Expecto
open FsCheck.FSharp
open Regatta.Server
open Regatta.Server.Calls
open Regatta.Server.Catalogue
open Regatta.Server.Replication.Staleness
open Regatta.Core
open Regatta.Protocol.Replication
open Regatta.Tables
open Regatta.Replication.Freshness
open Regatta.Testing

let private native = UpstreamKind.Native

/// A clock in microseconds that the test advances.
type private Clock() =
    inherit TimeProvider()
    member val Now = 1_000_000_000L with get, set
    override clock.GetTimestamp() = clock.Now
    override _.TimestampFrequency = 1_000_000L

/// A history: the chain hash at each revision, and when it was committed.
[<NoComparison>]
type private Commit = { Chain: ChainHash; At: int64 }

/// A node's copy of a table. Compacted revisions have no chain hashes, except the newest one.
type private Table() =
    let mutable oldest = 1
    member val Commits = List<Commit>() with get
    member val Break = HistoryBreak() with get, set
    member table.Count = table.Commits.Count
    member table.Compact(revision: int) = oldest <- max oldest (min revision table.Count)

    interface ITableReader with
        member table.Revision = int64 table.Count
        member _.Epoch = SiteEpoch()
        member table.Break = table.Break

        member table.ReadChainHash revision =
            match int revision with
            | 0 -> ChainHashLookup(true, ChainHash(), 1L)
            | at when at < oldest && at < table.Count -> ChainHashLookup(false, ChainHash(), int64 oldest)
            | at -> ChainHashLookup(true, table.Commits[at - 1].Chain, int64 oldest)

        member _.Get(_, _) = raise (NotSupportedException())
        member _.OpenView() = raise (NotSupportedException())
        member _.OpenChanges(_, _) = raise (NotSupportedException())
        member _.RevisionTimes = raise (NotSupportedException())

let private group (table: Table) =
    { new ITableGroup with
        member _.GroupId = 7L
        member _.Reader = table
        member _.ProposeAsync(_, _) = raise (NotSupportedException())
        member _.ReadBarrierAsync _ = ValueTask<BarrierOutcome>(BarrierOutcome())
        member _.GetLastQuorumContactAsync _ = raise (NotSupportedException())
        member _.WaitForRevisionAsync(_, _) = raise (NotSupportedException())
        member _.OpenViewAsync(_, _) = raise (NotSupportedException())
        member _.WaitForCompactionAsync(_, _) = raise (NotSupportedException())
        member _.MoveLeaderAsync(_, _) = raise (NotSupportedException())
        member _.Term = 1L
        member _.LeaderNodeId = 1L
        member _.Fault = null
        member _.UnavailableReason = null
        member _.Status = raise (NotSupportedException())
        member _.DisposeAsync() = ValueTask.CompletedTask }

/// One side: a table, what is known of its freshness, and how that travels.
type private Node(clock: Clock) =
    static let history = Guid.Parse "0f0e0d0c-0b0a-0908-0706-050403020100"
    let table = Table()
    let served = ServedTable("t", Incarnation(history, 3L), group table, 1L)

    let tables =
        let all = ServedTables()
        all.Publish(ServedTableSet([ served ], Dictionary()))
        all

    member _.Table = table
    member _.Served = served
    member _.Freshness = served.Freshness
    member val Messages = WatermarkMessages(tables, history, clock) with get

[<NoComparison>]
type private Probe = { SentAt: int64; mutable Response: ProbeResponse option }

type private Simulation() =
    let clock = Clock()
    let mutable leader = Node clock
    let follower = Node clock
    let probes = List<Probe>()
    let mutable chains = 0UL

    let commit () =
        chains <- chains + 1UL
        leader.Table.Commits.Add { Chain = ChainHash(UInt128(0UL, chains)); At = clock.Now }

    /// The leader site's node finds out, from a heartbeat a while ago.
    let confirm (ago: int64) =
        let watermark = FreshnessWatermark.TryCreate(leader.Table, clock.Now - ago)

        if watermark.HasValue then
            let watermark = watermark.Value
            leader.Freshness.AddLocalWatermark &watermark

    let answer (probe: Probe) = probe.Response <- Some(leader.Messages.EncodeLatest clock.Now)

    let deliver (probe: Probe) =
        probes.Remove probe |> ignore
        probe.Response |> Option.iter (fun answer -> follower.Messages.Apply(answer, probe.SentAt))

    let isPrefix () =
        follower.Table.Count <= leader.Table.Count
        && Seq.forall2
            (fun left other -> left.Chain = other.Chain)
            follower.Table.Commits
            (Seq.truncate follower.Table.Count leader.Table.Commits)

    /// All of the leader site's table takes the place of the follower's, in one step.
    let adopt () =
        follower.Table.Commits.Clear()
        follower.Table.Commits.AddRange leader.Table.Commits

    /// Older copies were put back on a majority of the follower site's nodes: this one has newer data, and gets their state.
    let restoreFollower revision = follower.Table.Commits.RemoveRange(revision, follower.Table.Count - revision)

    let apply count =
        if isPrefix () then
            follower.Table.Commits.AddRange(leader.Table.Commits |> Seq.skip follower.Table.Count |> Seq.truncate count |> List.ofSeq)

    /// The leader site is restored from an older backup: its nodes start again and have no watermarks.
    let restoreLeader revision =
        let before = leader.Table.Commits
        leader <- Node clock
        leader.Table.Commits.AddRange(Seq.truncate revision before)

    let pick (size: int) = if probes.Count = 0 then None else Some probes[size % probes.Count]

    /// Two numbers are a step: what happens, and how much of it.
    member _.Step(what: int, size: int) =
        match what with
        | 0
        | 1 -> clock.Now <- clock.Now + int64 (size * size) + 1L
        | 2
        | 3 -> commit ()
        | 4 -> confirm (int64 size * 10L)
        | 5 -> probes.Add { SentAt = clock.Now; Response = None }
        | 6 -> pick size |> Option.iter answer
        | 7 -> pick size |> Option.iter deliver
        | 8
        | 9 -> apply (size % 4)
        | 10 -> follower.Table.Compact(follower.Table.Count - size % 5)
        | 11 when size < 30 -> restoreLeader (leader.Table.Count - leader.Table.Count * size / 300)
        | _ when size > 90 -> adopt ()
        | 12 when size < 20 -> restoreFollower (follower.Table.Count * size / 20)
        | _ -> ()

    /// Everything that was committed before the moment is here.
    member _.Check() =
        let timestamp = follower.Freshness.FreshAsOf

        for revision in 1 .. leader.Table.Count do
            let commit = leader.Table.Commits[revision - 1]

            if commit.At < timestamp then
                Expect.isGreaterThanOrEqual
                    follower.Table.Count
                    revision
                    $"revision {revision} was committed at {commit.At}, before {timestamp}"

                Expect.equal follower.Table.Commits[revision - 1].Chain commit.Chain $"revision {revision} is another one here"

    /// A connected follower finds out; its bound is then as narrow as the probe was quick.
    member _.CatchUp() =
        adopt ()
        clock.Now <- clock.Now + 2_000L
        let probedAt = clock.Now
        confirm 50L
        let probe = { SentAt = probedAt; Response = None }
        answer probe
        deliver probe

        Expect.isGreaterThanOrEqual
            follower.Freshness.FreshAsOf
            (probedAt - 53L)
            "as recent as it was asked for, but for the heartbeat's age and rounding"

let private steps = Gen.listOf (Gen.zip (Gen.choose (0, 12)) (Gen.choose (0, 100))) |> Gen.resize 300

let private shrink (steps: (int * int) list) = seq { for at in 0 .. steps.Length - 1 -> List.removeAt at steps }

let private play (steps: (int * int) list) =
    let simulation = Simulation()

    for what, size in steps do
        simulation.Step(what, size)
        simulation.Check()

    simulation.CatchUp()
    simulation.Check()

let private otherHistory =
    testCase "watermarks of another history are refused" (fun () ->
        let node = Node(Clock())
        let reply = ProbeResponse(HistoryId = Google.Protobuf.ByteString.CopyFrom(Array.create 16 120uy))
        Expect.throwsT<IO.IOException> (fun () -> node.Messages.Apply(reply, 0L)) "refused")

let private fallsBehind =
    testCase "a table that lags far behind has a bound, too" (fun () ->
        let clock = Clock()
        let node = Node clock
        let chain (revision: int64) = ChainHash(UInt128(0UL, uint64 revision))

        for revision in 1L .. 1000L do
            clock.Now <- clock.Now + 200_000L
            let watermark = FreshnessWatermark(revision, chain revision, clock.Now)
            node.Freshness.AddLeaderSiteWatermark &watermark

        Expect.equal node.Freshness.FreshAsOf TableFreshness.UnknownTimestamp "nothing is here yet"
        let ages = List<int64>()

        for revision in 1L .. 1000L do
            node.Table.Commits.Add { Chain = chain revision; At = 0L }
            let freshAt = node.Freshness.FreshAsOf
            if freshAt <> TableFreshness.UnknownTimestamp then ages.Add freshAt

        Expect.equal (Seq.last ages) clock.Now "up to date in the end"
        Expect.isGreaterThan (Seq.length (Seq.distinct ages)) 4 "and getting there by and by")

/// The process is stopped in the middle of a read that asks for a bound.
let private stopped =
    testCase "a read is repeated with a new watermark if its state became too stale meanwhile" (fun () ->
        let clock = Clock()
        let node = Node clock
        let watermark = FreshnessWatermark(0L, ChainHash(), clock.Now - 20_000L)
        node.Freshness.AddLocalWatermark &watermark
        let freshness = ReadFreshnessGate((fun _ -> true), (fun () -> null), (fun () -> native), (fun () -> SiteEpoch()), clock)
        use deadline = new CallDeadline(CallDeadlinePool(TimeSpan.FromMinutes 1.0, TimeProvider.System))
        let mutable reads = 0

        let read () =
            reads <- reads + 1
            if reads = 1 then clock.Now <- clock.Now + 10_000_000L
            ValueTask<int> reads

        let request = FreshnessRequirement(ReadConsistency.Local, 0L, 50UL)
        let struct (answer, staleness) = freshness.ReadAsync(request, node.Served, deadline, read).AsTask().GetAwaiter().GetResult()
        Expect.equal answer 2 "read again"
        Expect.isLessThanOrEqual staleness.Value (TimeSpan.FromMilliseconds 50.0) "and recent enough then")

/// The catalogue says already that this site leads, and the table lacks the last writes of the former leader site.
let private notAccepted =
    testCase "a site that does not accept a table's writes answers no global read, and knows no new watermark" (fun () ->
        let clock = Clock()
        let node = Node clock
        use deadline = new CallDeadline(CallDeadlinePool(TimeSpan.FromMinutes 1.0, TimeProvider.System))

        let read accepts consistency =
            let freshness = ReadFreshnessGate((fun _ -> accepts), (fun () -> null), (fun () -> native), (fun () -> SiteEpoch()), clock)
            freshness.WaitAsync(FreshnessRequirement(consistency, 0L, 0UL), node.Served, deadline).AsTask().GetAwaiter().GetResult()

        let refused =
            Expect.throwsC (fun () -> read false ReadConsistency.Global |> ignore) (fun e -> (e :?> ServerException).Error.Kind)

        Expect.equal refused ErrorKind.NotLeaderSite "another site may have newer writes"
        Expect.equal (read false ReadConsistency.Site) TableFreshness.UnknownTimestamp "linearizable in this site, and no more"
        Expect.equal (read true ReadConsistency.Global) clock.Now "it has everything")

let private replaced =
    testCase "watermarks of a replaced leader site do not count, before or after the history break" (fun () ->
        let clock = Clock()
        let node = Node clock
        let homeSite, east = Guid(Array.create 16 1uy), Guid(Array.create 16 2uy)

        let isKnownIn (latest: SiteEpoch) =
            ReadFreshnessGate((fun _ -> false), (fun () -> null), (fun () -> native), (fun () -> latest), clock)
                .Staleness(node.Served)
                .HasValue

        let previous = FreshnessWatermark(0L, ChainHash(), clock.Now)
        node.Freshness.AddLocalWatermark &previous
        Expect.isTrue (isKnownIn (SiteEpoch(1L, east, homeSite))) "after a handover"
        Expect.isFalse (isKnownIn (SiteEpoch(1L, east, east))) "after a forced promotion"
        Expect.isFalse (isKnownIn (SiteEpoch(2L, homeSite, east))) "after a missed epoch"

        node.Table.Commits.Add { Chain = ChainHash UInt128.One; At = 0L }
        node.Table.Break <- HistoryBreak(1L, 0L, 0L)
        Expect.equal node.Freshness.FreshAsOf TableFreshness.UnknownTimestamp "after the break"
        Expect.isTrue node.Freshness.IsHistoryVerified "a relay may still send snapshots"
        node.Freshness.AddLeaderSiteWatermark &previous
        node.Freshness.AddLocalWatermark &previous
        Expect.equal node.Freshness.FreshAsOf TableFreshness.UnknownTimestamp "the same watermark again"
        let next = FreshnessWatermark(1L, ChainHash UInt128.One, clock.Now - 1L)
        node.Freshness.AddLeaderSiteWatermark &next
        Expect.equal node.Freshness.FreshAsOf next.Timestamp "an earlier watermark of the successor")

let tests =
    testList
        "Freshness"
        [ Property.test "a bound is never too low, and connected followers have one" (Scale.pick 500 100_000) steps shrink play
          fallsBehind
          stopped
          notAccepted
          replaced
          otherHistory ]
