/// Tests of the log that a node retains for a peer that fetches a snapshot.
module Regatta.Tables.Tests.LogRetentionTests

open System
open Expecto
open Regatta.RaftLog.Engines
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.Tables.Tests.GroupCalls
open Regatta.Tables.Tests.HostedSite

let tests =
    taskCase "a node that has just served a snapshot to a peer retains more of its log"
    <| fun () ->
        task {
            use directory = new TempDirectory()
            use site = new HostedSite(directory.Path, Groups = GroupOptions(RetainedLogBytes = 1L))
            do! site.Start 2L
            do! site.Stop 3L
            let! leader = site.WaitForLeader(2L, [ 1L; 2L ])

            // Returns the most entries that node 1 or 2 retains.
            let retainedAfter (value: string) =
                task {
                    for key in 1..10 do
                        let! revision = put (site.Group(leader, 2L)) $"{value.Length}/{key}" value
                        do! await (site.Group(3L - leader, 2L).WaitForRevisionAsync(revision, Threading.CancellationToken.None).AsTask())

                    let groups = [ site.Table(1L, 2L); site.Table(2L, 2L) ]

                    for group in groups do
                        do! await (group.FlushAsync())

                    return List.max [ for group in groups -> group.Status.Applied.Index - fst (group.Log.Snapshot.ToTuple()) ]
                }

            let! before = retainedAfter (String('x', 20_000))
            Expect.isLessThan before 10L "entries before the snapshot"
            do! site.StartNode 3L
            let! lagging = awaitResult (site.StartGroup(3L, 2L))
            do! await (lagging.WaitForRevisionAsync(10L, Threading.CancellationToken.None).AsTask())
            let! after = retainedAfter "small"
            Expect.isGreaterThanOrEqual after 10L "entries after the snapshot"
        }
