/// Readers at a follower site that is cut off, or does not have its ring yet.
module Regatta.Scenario.Tests.Releases.LaggingReaderTests

open System
open System.IO
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Protocol
open Regatta.Scenario.Tests.Releases.Reading
open Regatta.Testing
open Regatta.Testing.Sites

let private bothInCanary () = planOf [ "canary", [ "lab"; "edge" ]; "world", [] ]

/// A ring arrives as a snapshot. Returns the file that blocks the directory for snapshots.
let private blockRings (data: string) =
    let blockingFile = Path.Combine(data, "snapshots")
    if Directory.Exists blockingFile then Directory.Delete(blockingFile, true)
    File.WriteAllText(blockingFile, "")
    blockingFile

let private lateNews =
    simulated "a site that has not heard of init waits for revisions of its own ring, and then refuses those of another" (fun fleet ->
        task {
            let! lab, edge = twoSites fleet
            lab.Link.Close()
            do! lab.Init(bothInCanary ())
            do! lab.Release("a", "2")
            let session = Session()
            do! session.ExpectRead(lab, "2")
            let reading = session.ExpectRead(edge, "2")
            let! released = revisionAt lab
            use! edgeWatch = watch edge (released + 1L)
            // The next ring's revisions are two higher.
            use! foreign = watch edge (released + 2L)
            lab.Reconnect()
            do! reading
            let! _ = foreign.ExpectCompacted()
            do! lab.Hotfix("kill/x", "on")
            do! edgeWatch.ExpectEvents [ "kill/x=on" ]
        })

let private missingRing =
    onRealNodes "without its ring, a site serves the stable release, but no longer as up to date once a release has started" (fun fleet ->
        task {
            let! lab, edge = twoSites fleet
            use! watcher = watch edge 0L
            let blockingFile = blockRings edge.Data
            do! lab.Init(bothInCanary ())
            let! planned = revisionAt lab
            let strict = [ globalRead (); V1.RangeRequest(Linearizable = true); V1.RangeRequest(MaxStalenessMs = 60_000UL) ]
            do! edge.WaitForRevision planned
            do! Task.WhenAll [| for request in strict -> Session().ExpectRead(edge, "1", request) |]
            do! lab.Release("a", "2")
            do! edge.WaitForRevision(planned + 1L)
            do! Session().ExpectRead(edge, "1")

            for request in strict do
                try
                    do! Session().ExpectRead(edge, "no answer", request, TimeSpan.FromMilliseconds 300.)
                with :? RpcException as e ->
                    Expect.contains [ StatusCode.Unavailable; StatusCode.DeadlineExceeded ] e.StatusCode "the status"

            let waiting = Session().ExpectRead(edge, "2", globalRead ())
            File.Delete blockingFile
            do! waiting
            do! watcher.ExpectEvents [ "a=2" ]
        })

let private restored =
    onRealNodes "a watch that waits for its ring ends as compacted when the table is restored" (fun fleet ->
        task {
            let! lab, edge = twoSites fleet
            blockRings edge.Data |> ignore
            do! lab.Init(bothInCanary ())
            let! planned = revisionAt lab
            do! edge.WaitForRevision planned
            do! lab.Release("a", "2")
            let! released = revisionAt lab
            use! watcher = watch edge (released + 1L)
            do! succeeds (lab.Run $"""backup create {fleet.Path "backups"}""")
            do! succeeds (lab.Run $"""backup restore {fleet.Path "backups"} --yes --replace""")
            let! compacted = watcher.ExpectCompacted()
            Expect.isGreaterThan compacted released "the compact revision"
        })

let private missedRelease (megabytes: int) (needsSnapshot: bool) =
    simulated $"a site that is cut off during an aborted release of {megabytes} MiB never shows it" (fun fleet ->
        task {
            let! lab, edge = twoSites fleet
            do! lab.Init(bothInCanary ())
            do! lab.Hotfix("kill/x", "on")
            use! watcher = relist edge
            lab.Link.Close()

            // The release fills a message, so the retraction comes in another.
            for key in 1 .. 2 * megabytes do
                do! lab.Draft($"large/{key}", String('x', 512 <<< 10))

            do! lab.Release("a", "bad")
            do! lab.Abort()
            do! edge.ExpectContent("default", "a=1 kill/x=on")
            let! retraction = revisionAt lab
            let first = Session().ExpectRead(edge, "1", V1.RangeRequest(MinRevision = uint64 retraction - 64UL))
            lab.Reconnect()
            do! first

            // A snapshot ends the stream, as it does for any table.
            if not needsSnapshot then
                let! compacted = watcher.ExpectCompacted()
                Expect.equal compacted retraction "the compact revision"
        })

let private revivedRing =
    simulated "a ring can be watched again after a forced promotion has undone its removal" (fun fleet ->
        task {
            let! lab, edge = twoSites fleet
            do! lab.Init(bothInCanary ())
            use! before = relist lab
            do! lab.Hotfix("kill/x", "on")
            do! before.ExpectEvents [ "kill/x=on" ]

            for table in [ "default"; "default@canary"; "default@world"; "default@draft" ] do
                do! edge.WaitForContent(table, "a=1 kill/x=on")

            // The node must keep running: a restart would make it forget the ring's first watch.
            lab.Link.Close()
            do! succeeds (lab.Run "release remove default --yes --discard-draft")
            do! eventually "the ring is gone" (fun read -> read.Code <> 0) (fun () -> lab.Run "kv get a --table default@canary")
            do! succeeds (edge.Run "site promote --force --yes")
            lab.Reconnect()
            do! edge.Hotfix("kill/x", "back")
            do! lab.WaitForContent("default@canary", "a=1 kill/x=back")
            do! lab.WaitForContent("default", "a=1 kill/x=back")
            use! after = relist lab
            do! edge.Hotfix("kill/x", "off")
            do! after.ExpectEvents [ "kill/x=off" ]
        })

let tests =
    testList
        "readers that lag"
        (List.map Tier.medium [ revivedRing; lateNews; missingRing; restored; missedRelease 2 false; missedRelease 5 true ])
