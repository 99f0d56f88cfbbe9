/// Tests of older copies of data directories that are restored on some nodes. Acknowledged writes may be lost then, but different histories
/// must be detected.
module Regatta.Tables.Tests.RestoredCopyTests

open System
open System.IO
open System.Threading.Tasks
open Expecto
open Regatta.Tables
open Regatta.Testing
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.Tables.Tests.GroupCalls
open Regatta.Tables.Tests.HostedSite
open Regatta.Tables.Tests.SnapshotFixtures
open Regatta.Tables.Tests.RemoteSite

let private group = 7L
let private all = [ 1L; 2L; 3L ]

/// A site of three whose data directories are copied and put back while its nodes are down.
type private Operator(directory: TempDirectory) =
    let site = new HostedSite(directory.Path, 3L)
    let pathOf (copy: string) (id: int64) = directory.PathOf $"copy-{copy}-{id}"
    do site.HasDurableDisks <- false
    member _.Site = site

    member _.Start(ids: int64 list) =
        task {
            do! Task.WhenAll [| for id in ids -> (site.StartNode id :> Task) |]

            for id in ids do
                let! _ = awaitResult (site.StartGroup(id, group))
                ()
        }

    member _.Stop(ids: int64 list) =
        task {
            for id in ids do
                do! site.Stop id
        }

    member _.Copy(copy: string, ids: int64 list) =
        for id in ids do
            copyDirectory (site.PathOf id) (pathOf copy id)

    member _.Restore(copy: string, ids: int64 list) =
        for id in ids do
            Directory.Delete(site.PathOf id, true)
            copyDirectory (pathOf copy id) (site.PathOf id)

    /// Puts so many keys through a node; the revision of the last one.
    member _.Write(viaNode: int64, what: string, count: int) =
        task {
            let mutable last = 0L

            for number in 1..count do
                let! revision = put (site.Group(viaNode, group)) $"{what}-{number}" what
                last <- revision

            return last
        }

    /// Until all nodes serve the table, and with one history. What they hold then.
    member _.WaitForAgreement() =
        let last = ref []

        let rec poll () =
            task {
                let states = [ for id in all -> site.Group(id, group).UnavailableReason, site.Group(id, group).Status.Applied ]
                last.Value <- [ for id in all -> site.Group(id, group).Status ]

                match List.distinct states with
                | [ null, applied ] -> return applied
                | _ ->
                    do! Task.Delay 20
                    return! poll ()
            }

        task {
            let! agreed =
                task {
                    try
                        return! awaitResult (poll ())
                    with :? TimeoutException ->
                        return failtest $"the nodes do not agree: %A{last.Value}"
                }

            let rows = [ for id in all -> recordsHash (site.Group(id, group).Reader) ]
            Expect.hasLength (List.distinct rows) 1 "content"
            return agreed
        }

    /// What nodes say that the site has lost: the node, the first revision and the last one.
    member _.LostRevisions =
        [ for id in all do
              for state in site.Node(id).Host.ReplacedCopies do
                  let history = state.History

                  Expect.hasLength
                      (Directory.GetFiles(state.QuarantineDirectory, "CURRENT", SearchOption.AllDirectories))
                      1
                      "the former state is kept"

                  if history.HasLostRevisions then id, history.FirstRevision, history.LastRevision ]

    interface IAsyncDisposable with
        member _.DisposeAsync() = (site :> IAsyncDisposable).DisposeAsync()

/// All are stopped, and copied; then ten more writes, and as many elections as are asked for.
let private copied (operator: Operator) elections =
    task {
        do! operator.Start all
        let! before = operator.Write(1L, "before", 10)
        let! _ = operator.WaitForAgreement()
        do! operator.Stop all
        operator.Copy("old", all)

        for election in 1..elections do
            do! operator.Start all
            let! _ = operator.Write(1L, $"later-{election}", 10 / elections)
            let! _ = operator.WaitForAgreement()
            do! operator.Stop all

        return before
    }

let private majority elections =
    taskCase $"on two of three nodes: the third one says what is lost, and takes their state ({elections} elections since the copy)"
    <| fun () ->
        task {
            use directory = new TempDirectory()
            use operator = new Operator(directory)
            let! before = copied operator elections
            operator.Restore("old", [ 2L; 3L ])
            do! operator.Start [ 2L; 3L ]
            let! _ = operator.Write(2L, "after", 5)
            do! operator.Start [ 1L ]
            let! outcome = barrier (operator.Site.Group(1L, group))

            Expect.isTrue
                outcome.Succeeded
                $"a linearizable read on node 1: {outcome.Reason}; %A{[ for id in all -> operator.Site.Group(id, group).Status ]}"

            let! agreed = operator.WaitForAgreement()
            let newest = get (operator.Site.Group(1L, group)) "after-5"

            match operator.LostRevisions with
            | [ 1L, first, last ] ->
                Expect.equal newest (Some("after", before + 5L)) "written after the copies were put back"
                Expect.equal (first, last) (before + 1L, before + 10L) "revisions that are lost"
            // Node 1 had the later term and was elected: then the writes since are lost.
            | [ 2L, first, _; 3L, again, _ ] -> Expect.equal (first, again) (before + 1L, before + 1L) "revisions that are lost"
            | other -> failtest $"lost: %A{other} at {agreed}"
        }

/// The two that are left: one has everything, and one lacks what the copy had acknowledged.
let private oneOfThree =
    taskCase "on one of three nodes: it does not vote for a node that lacks entries it had acknowledged"
    <| fun () ->
        task {
            use directory = new TempDirectory()
            use operator = new Operator(directory)
            // To the specification this is a node with a new disk.
            operator.Site.HasDurableDisks <- true
            do! operator.Start all
            let! _ = operator.Write(1L, "before", 10)
            let! _ = operator.WaitForAgreement()
            do! operator.Stop all
            operator.Copy("old", [ 3L ])
            // Node 2 is away.
            do! operator.Start [ 1L; 3L ]
            let! last = operator.Write(1L, "acknowledged", 10)
            do! operator.Stop [ 1L; 3L ]
            operator.Restore("old", [ 3L ])
            // Without node 1 nothing may go on: it alone has everything.
            do! operator.Site.StartNode 2L
            let returning = operator.Site.StartNode 3L
            do! operator.Site.WaitForProgress(3L, "is a copy")
            do! operator.Site.StartNode 1L
            do! returning
            let! started = Task.WhenAll [| for id in all -> awaitResult (operator.Site.StartGroup(id, group)) |]
            Expect.hasLength started 3 "groups"
            let! agreed = operator.WaitForAgreement()
            Expect.equal agreed.Revision last "everything that was acknowledged"
            Expect.isEmpty operator.LostRevisions "lost"
        }

let private minority isDetected =
    taskCase $"on one of three nodes, which the node notices: {isDetected}: nothing is lost while the others are there"
    <| fun () ->
        task {
            use directory = new TempDirectory()
            use operator = new Operator(directory)
            operator.Site.HasDurableDisks <- isDetected
            let! _ = copied operator 1
            operator.Restore("old", [ 3L ])
            // As if a volume had been put back, with the file system on it.
            if not isDetected then File.Delete(Path.Combine(operator.Site.PathOf 3L, "place"))
            do! operator.Start [ 1L; 2L ]
            let! last = operator.Write(1L, "after", 5)
            do! operator.Start [ 3L ]
            let! agreed = operator.WaitForAgreement()
            Expect.equal agreed.Revision last "the newest revision"
            Expect.isEmpty operator.LostRevisions "lost"
        }

let private differentMoments =
    taskCase "of three different times, on all three nodes: they end with one history"
    <| fun () ->
        task {
            use directory = new TempDirectory()
            use operator = new Operator(directory)
            let draw = Random Seed.current

            for id in all do
                do! operator.Start all
                let! _ = operator.Write(id, $"moment-{id}", 5)
                let! _ = operator.WaitForAgreement()
                do! operator.Stop all
                operator.Copy("moment", [ id ])

            operator.Restore("moment", all)
            // The two that come first may write before the third is there.
            let order = all |> List.sortBy (fun _ -> draw.Next())
            do! operator.Start(List.take 2 order)
            let! _ = operator.Write(List.head order, "after", 5)
            do! operator.Start(List.skip 2 order)
            let! last = operator.Write(List.last order, "end", 1)
            let! agreed = operator.WaitForAgreement()
            Expect.equal agreed.Revision last "the newest revision"
        }

let private laterEntries =
    taskCase "a linearizable read on a follower also compares entries from before its leader's term"
    <| fun () ->
        task {
            use directory = new TempDirectory()

            use fake =
                new Regatta.Tables.Tests.FakePeers.GroupWithFakePeers(directory.Path, 3, Regatta.Tables.Tests.FakePeers.noTimerOptions)

            do! fake.SeedLog(1L, [ [||]; [||] ])
            do! fake.Start()
            let! _ = fake.Append(2L, 1L, (0L, 0L), 0L, [])
            let! first = barrier fake.Group
            Expect.isTrue first.Succeeded "the first read"
            let! _ = fake.Append(2L, 1L, (2L, 1L), 2L, [])
            do! await (fake.WaitForApplied 2L)
            fake.LeaderApplied <- 2L
            let! second = barrier fake.Group
            Expect.isTrue second.Succeeded "the second read"
            Expect.equal fake.ComparedIndexes [ 0L; 2L ] "applied indexes that were compared"
            let! _ = fake.Append(2L, 1L, (2L, 1L), 3L, [ 1L, [||] ])
            do! await (fake.WaitForApplied 3L)
            fake.LeaderApplied <- 3L
            let! third = barrier fake.Group
            Expect.isTrue third.Succeeded "the third read"
            Expect.equal fake.ComparedIndexes [ 0L; 2L ] "what came from the leader is the leader's"
        }

let private failedFetch =
    taskCase "a node whose log alone has diverged asks for a snapshot again, although its leader is idle"
    <| fun () ->
        task {
            use directory = new TempDirectory()

            use fake =
                new Regatta.Tables.Tests.FakePeers.GroupWithFakePeers(directory.Path, 3, Regatta.Tables.Tests.FakePeers.noTimerOptions)

            do! fake.Start()
            let! _ = fake.Append(2L, 2L, (0L, 0L), 1L, [ 1L, [||] ])
            do! await (fake.WaitForApplied 1L)
            // The leader now claims another term for the committed entry.
            let! append = Task.WhenAny [| fake.Append(2L, 2L, (1L, 2L), 1L, []) |]
            Expect.isTrue append.IsFaulted "the message is refused"
            let! first = awaitResult (fake.SnapshotRequests.ReadAsync().AsTask())
            Expect.isTrue (fake.Group.CheckDivergenceIfDue(TimeProvider.System.GetTimestamp())) "a check is pending"
            let! second = awaitResult (fake.SnapshotRequests.ReadAsync().AsTask())
            Expect.equal second first "the request"
        }

let private needlessFetch =
    taskCase "a node that no longer differs when its fetch ends goes on serving the table"
    <| fun () ->
        task {
            use directory = new TempDirectory()
            use operator = new Operator(directory)
            let site = operator.Site
            do! operator.Start all
            let! _ = operator.Write(1L, "before", 1)
            let! _ = operator.WaitForAgreement()
            // As if it had been elected during the fetch.
            let! node = site.WaitForLeader(group, all)
            let before = site.Table(node, group)
            site.Node(node).Host.Context.RequestSnapshot.Invoke(SnapshotCatchUpRequest(group, node % 3L + 1L, 0L, HasDiverged = true))

            let restarted =
                task {
                    while obj.ReferenceEquals(site.Table(node, group), before) do
                        do! Task.Delay 10
                }

            do! await restarted
            Expect.isNull (site.Group(node, group).UnavailableReason) "why it is not served"
            Expect.isEmpty (site.Node(node).Host.ReplacedCopies) "replaced states"
        }

let tests =
    testList
        "Restored older copies of data directories"
        [ majority 1
          majority 2
          minority true
          minority false
          oneOfThree
          differentMoments
          laterEntries
          failedFetch
          needlessFetch ]
