/// Tests of installing a snapshot of another site: all nodes replace their state at the same log entry.
module Regatta.Tables.Tests.InstallTests

open System
open System.IO
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.Core
open Regatta.Transport
open Regatta.Tables.Snapshots
open Regatta.Storage
open Regatta.Storage.DataDirectory
open Regatta.Testing
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.Tables.Tests.GroupCalls
open Regatta.Tables.Tests.HostedSite
open Regatta.Tables.Tests.NodeGroups
open Regatta.Tables.Tests.RemoteSite

let private table = 7L
let private incarnation = GroupRuns.incarnation

/// A follower site whose table has a few revisions, and a leader site that is far ahead.
let private withLaggingSite (body: HostedSite -> RemoteSite -> int64 -> Task<unit>) =
    task {
        use directory = new TempDirectory()
        use remote = new RemoteSite(incarnation, Seed.current)
        remote.Write 30
        use site = new HostedSite(directory.Path, Role = Regatta.Storage.DataDirectory.NodeRole.Follower)
        do! site.Start table
        let! leader = site.WaitForLeader(table, site.Ids)

        for number in 1..5 do
            let! revision = put (site.Group(leader, table)) $"key{number}" "of the site"

            for id in site.Ids do
                do! await (site.Group(id, table).WaitForRevisionAsync(revision, CancellationToken.None).AsTask())

        do! body site remote leader
    }

/// Maintained as by the timer, and up to what the site has committed.
let private waitForCatchUp (site: HostedSite) id =
    task {
        let committed () =
            task {
                do! site.Node(id).Host.MaintainAsync()
                return! barrierOrTimeout (site.Group(id, table))
            }

        do! pollUntilAsync committed
    }

/// The same state on these nodes, in the same place of the log.
let private expectEqual (site: HostedSite) (ids: int64 list) revision =
    task {
        for id in ids do
            do! waitForCatchUp site id

        let applied id = site.Group(id, table).Status.Applied
        Expect.equal (applied ids.Head).Revision revision "the revision"

        for id in ids do
            Expect.equal (applied id) (applied ids.Head) $"node {id}: index, revision and history"

            Expect.equal
                (recordsHash (site.Group(id, table).Reader))
                (recordsHash (site.Group(ids.Head, table).Reader))
                $"node {id}: content"
    }

/// 0: the key does not exist.
let private versionOf (reader: ITableReader) (key: string) =
    reader.Get(ReadOnlySpan(System.Text.Encoding.UTF8.GetBytes key), false).Header.Version

let private othersOf (site: HostedSite) id = List.except [ id ] site.Ids

let private installing =
    testList
        "an installation"
        [ taskCase "replaces the table's state on every node, while reads continue, and later entries are applied to it"
          <| fun () ->
              withLaggingSite (fun site remote leader ->
                  task {
                      let previous = recordsHash (site.Group(leader, table).Reader)
                      let later = recordsHash remote.Store
                      use cancellation = new CancellationTokenSource()
                      let mutable reads = 0

                      let read id =
                          while not cancellation.IsCancellationRequested do
                              let seen = recordsHash (site.Group(id, table).Reader)
                              Interlocked.Increment &reads |> ignore

                              if seen <> previous && seen <> later then
                                  failtest $"node {id}: {fst seen} is neither one state nor the other"

                      // On threads of their own: the nodes need the pool's.
                      let reading =
                          [ for id in site.Ids ->
                                Task.Factory.StartNew(
                                    (fun () -> read id),
                                    CancellationToken.None,
                                    TaskCreationOptions.LongRunning,
                                    TaskScheduler.Default
                                ) ]

                      do! pollUntil (fun () -> Volatile.Read &reads > 10)
                      let! install = stage (site.Node(leader).Host) table remote CancellationToken.None
                      Expect.equal (install.Revision, install.Chain) (remote.Applied.Revision, remote.Applied.Chain) "the leader site's"
                      let! done' = propose (site.Group(leader, table)) install
                      Expect.equal done' (true, remote.Applied.Revision) "carried out"
                      do! expectEqual site site.Ids remote.Applied.Revision
                      Expect.equal (site.Group(leader, table).Status.Applied.Chain) remote.Applied.Chain "the leader site's history"

                      for id in site.Ids do
                          Expect.contains (stagedOf (site.Node(id).Directory) table) (install.FilesHash) $"node {id} has waited for them"

                      let before = Volatile.Read &reads
                      do! pollUntil (fun () -> Volatile.Read &reads > before + 10)
                      cancellation.Cancel()
                      do! await (Task.WhenAll reading)

                      let! revision = put (site.Group((othersOf site leader).Head, table)) "after" "it"
                      Expect.equal revision (remote.Applied.Revision + 1L) "the next one"
                      let! overwritten = put (site.Group(leader, table)) "key1" "it"
                      do! expectEqual site site.Ids overwritten

                      Expect.equal
                          (versionOf (site.Group(leader, table).Reader) "key1")
                          (versionOf remote.Store "key1" + 1L)
                          "the version continues that of the new state, not of the replaced one"
                  })

          taskCase "does not change views of the former state, and keeps its files until they are closed"
          <| fun () ->
              withLaggingSite (fun site remote leader ->
                  task {
                      let node, group = site.Node leader, site.Group(leader, table)
                      let previous = node.Directory.GetTableCopies(table).PathOf TableCopyStore.InitialCopyId
                      let view = group.Reader.OpenView()
                      let! install = stage node.Host table remote CancellationToken.None
                      let! _ = propose group install
                      do! await (node.Host.MaintainAsync())
                      Expect.isTrue (Directory.Exists previous) "somebody reads"
                      let mutable header = RecordHeader()
                      Expect.isTrue (view.TryGetHeader((bytes "key5").Span, &header)) "the former state"
                      Expect.equal view.Revision 5L "its revision"
                      view.Dispose()
                      do! await (node.Host.MaintainAsync())
                      Expect.isFalse (Directory.Exists previous) "nobody does"
                      Expect.equal (stagedOf node.Directory table) [ install.FilesHash ] "the table's state alone is left"
                  })

          taskCase "on a node without the staged snapshot fetches the group's snapshot from another node"
          <| fun () ->
              withLaggingSite (fun site remote leader ->
                  task {
                      let offline = (othersOf site leader).Head
                      do! site.Crash offline
                      let! install = stage (site.Node(leader).Host) table remote CancellationToken.None
                      let! _ = propose (site.Group(leader, table)) install
                      let! _ = put (site.Group(leader, table)) "after" "it"
                      Expect.equal (site.Group(leader, table).Status.FirstIndex) 1L "what it lacks is in the log"
                      do! site.StartNode offline
                      let! group = awaitResult (site.StartGroup(offline, table))

                      // The other nodes may not have been connected when it was first asked for.
                      do!
                          pollUntilAsync (fun () ->
                              task {
                                  do! site.Node(offline).Host.MaintainAsync()
                                  return group.Reader.Revision >= install.Revision
                              })

                      let! revision = put group "on it" "again"
                      do! expectEqual site site.Ids revision
                      Expect.isEmpty (stagedOf (site.Node(offline).Directory) table) "it never had the leader site's files"
                  })

          taskCase "with a revision that the table already has is skipped on every node"
          <| fun () ->
              withLaggingSite (fun site _ leader ->
                  task {
                      let group = site.Group(leader, table)
                      let now = group.Status.Applied
                      let install run revision = InstallCommand(run, revision, ChainHash(UInt128.One), UInt128.One)

                      for what, refused in
                          [ "the same revision", install incarnation 5L
                            "a lower one", install incarnation 4L
                            "a higher one of another life", install (Incarnation(incarnation.History, 9L)) 100L
                            "and of another history", install (Incarnation(Guid.Empty, incarnation.Number)) 100L ] do
                          let! outcome = propose group refused
                          Expect.equal outcome (false, 5L) what

                      let! revision = put group "after" "them"
                      Expect.equal revision 6L "no revision was taken"
                      do! expectEqual site site.Ids 6L
                      Expect.equal group.Status.Applied.Index (now.Index + 5L) "each has its place in the log"
                  })

          taskCase "that is proposed twice is done once"
          <| fun () ->
              withLaggingSite (fun site remote leader ->
                  task {
                      let! install = stage (site.Node(leader).Host) table remote CancellationToken.None
                      let! first = propose (site.Group(leader, table)) install
                      let! _ = put (site.Group(leader, table)) "between" "them"
                      let! second = propose (site.Group(leader, table)) install
                      Expect.equal (first, second) ((true, install.Revision), (false, install.Revision + 1L)) "once"
                      do! expectEqual site site.Ids (install.Revision + 1L)
                  })

          taskCase "leads to a state that can be fetched as a snapshot within the site"
          <| fun () ->
              withLaggingSite (fun site remote leader ->
                  task {
                      let! install = stage (site.Node(leader).Host) table remote CancellationToken.None
                      let! _ = propose (site.Group(leader, table)) install
                      let offline = (othersOf site leader).Head
                      do! site.Crash offline
                      site.Wipe offline
                      do! site.StartNode offline
                      let! _ = awaitResult (site.StartGroup(offline, table))
                      let! revision = put (site.Group(offline, table)) "after" "it"
                      do! expectEqual site site.Ids revision
                      // The next state finds one from a node there, and one from the leader site here.
                      remote.Write 1
                      let! leader = site.WaitForLeader(table, site.Ids)
                      let! next = stage (site.Node(leader).Host) table remote CancellationToken.None
                      let! outcome = propose (site.Group(leader, table)) next
                      Expect.equal outcome (true, remote.Applied.Revision) "the next one"
                      do! expectEqual site site.Ids next.Revision
                  }) ]

let private staging =
    testList
        "a snapshot of another site is staged"
        [ taskCase "if a majority has it, with one node of three disconnected"
          <| fun () ->
              withLaggingSite (fun site remote leader ->
                  task {
                      let others = othersOf site leader
                      do! site.Crash others[1]
                      let! install = stage (site.Node(leader).Host) table remote CancellationToken.None

                      for id in [ leader; others[0] ] do
                          Expect.equal (stagedOf (site.Node(id).Directory) table) [ install.FilesHash ] $"node {id}"
                  })

          taskCase "and the node stops if a file cannot be synced, because another sync would wrongly succeed"
          <| fun () ->
              withLaggingSite (fun site remote leader ->
                  task {
                      remote.BeforeReply <-
                          fun called _ ->
                              // As from the disk, in the middle of the fetch.
                              if called = PeerMethod.SnapshotRead then raise (SyncFailedException "fsync of 000001.sst failed")
                              Task.CompletedTask

                      let host = site.Node(leader).Host
                      let! cause = refusal (fun () -> stage host table remote CancellationToken.None)
                      Expect.isTrue (cause :? SyncFailedException) $"{cause.GetType().Name}: {cause.Message}"
                      let! failure = awaitResult host.FatalFailure
                      Expect.stringContains failure "000001.sst" "why the node stops"
                  })

          taskCase "not while two nodes are disconnected, but when one of them is back"
          <| fun () ->
              withLaggingSite (fun site remote leader ->
                  task {
                      let others = othersOf site leader

                      for id in others do
                          do! site.Crash id

                      let staging = stage (site.Node(leader).Host) table remote CancellationToken.None
                      do! pollUntil (fun () -> stagedOf (site.Node(leader).Directory) table <> [])
                      do! site.StartNode others[0]
                      let! _ = awaitResult (site.StartGroup(others[0], table))
                      let! install = staging
                      Expect.equal (stagedOf (site.Node(others[0]).Directory) table) [ install.FilesHash ] "a second one has it"
                  })

          taskCase "once: later requests use it, also on another node after a crash of the first"
          <| fun () ->
              withLaggingSite (fun site remote leader ->
                  task {
                      let! first = stage (site.Node(leader).Host) table remote CancellationToken.None
                      let reads = remote.ReadCount
                      let! second = stage (site.Node(leader).Host) table remote CancellationToken.None
                      Expect.equal (second, remote.ReadCount) (first, reads) "nothing was fetched"
                      let holder = othersOf site leader |> List.find (fun id -> stagedOf (site.Node(id).Directory) table <> [])
                      do! site.Crash leader
                      let! third = stage (site.Node(holder).Host) table remote CancellationToken.None
                      Expect.equal (third, remote.ReadCount) (first, reads) "nor there"
                  })

          taskCase "also shortly after another one, which others still use"
          <| fun () ->
              withLaggingSite (fun site remote leader ->
                  task {
                      let node = site.Node leader
                      do! remote.PinSnapshot()
                      let! first = stage node.Host table remote CancellationToken.None
                      let! _ = propose (site.Group(leader, table)) first
                      do! expectEqual site site.Ids first.Revision
                      remote.Write 1
                      let! second = stageFrom (first.Revision + 1L) node.Host table remote CancellationToken.None
                      Expect.equal second.Revision remote.Applied.Revision "what the leader site has now"
                      let! done' = propose (site.Group(leader, table)) second
                      Expect.equal done' (true, second.Revision) "carried out"
                      do! expectEqual site site.Ids second.Revision
                  })

          taskCase "not any more if the table has reached its revision meanwhile"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use remote = new RemoteSite(incarnation, Seed.current)
                  remote.Write 1
                  use site = new HostedSite(directory.Path)
                  do! site.Start table
                  let! leader = site.WaitForLeader(table, site.Ids)

                  // Their disks do not take it.
                  for id in othersOf site leader do
                      let path = SnapshotDownloadPaths.ForStaging(site.Node(id).Directory, table).Root
                      Directory.CreateDirectory(nonNull (Path.GetDirectoryName path)) |> ignore
                      File.WriteAllText(path, "in the way")

                  let staging = stage (site.Node(leader).Host) table remote CancellationToken.None
                  do! pollUntil (fun () -> stagedOf (site.Node(leader).Directory) table <> [])

                  for number in 1L .. remote.Applied.Revision do
                      let! _ = put (site.Group(leader, table)) $"key{number}" "of the site"
                      ()

                  let! install = staging
                  let! outcome = propose (site.Group(leader, table)) install
                  Expect.equal outcome (false, remote.Applied.Revision) "it is not needed"
              } ]

let private hungDownload =
    testTask "a download whose file hangs counts as a change that does not finish" {
        if OperatingSystem.IsWindows() then skiptest "Windows has no mkfifo"

        do!
            withLaggingSite (fun site remote leader ->
                task {
                    let host = site.Node(leader).Host
                    let paths = SnapshotDownloadPaths.ForStaging(site.Node(leader).Directory, table)
                    // Opening a pipe blocks until its other end is opened.
                    let pipe = Path.Combine(paths.PartialFilesDirectory, "CURRENT")
                    let createPipe = lazy (Diagnostics.Process.Run("mkfifo", [ pipe ]) |> ignore)
                    remote.BeforeReply <- fun method _ -> task { if method = PeerMethod.SnapshotRead then createPipe.Force() }
                    let staging = Task.Run<InstallCommand>(fun () -> stage host table remote CancellationToken.None)
                    do! pollUntil (fun () -> host.GetCurrentApplyDuration table > TimeSpan.FromMilliseconds 500.)
                    use _ = File.Open(pipe, FileMode.Open, FileAccess.Read, FileShare.ReadWrite)
                    do! pollUntil (fun () -> staging.IsCompleted && host.GetCurrentApplyDuration table = TimeSpan.Zero)
                    Expect.isNotNull staging.Exception "a pipe cannot take the file"
                })
    }

let private abandonedDownloads =
    taskCase "interrupted downloads are kept until the table advances without them"
    <| fun () ->
        withLaggingSite (fun site _ leader ->
            task {
                let node = site.Node leader
                let catchUp = SnapshotDownloadPaths.ForCatchUp(node.Directory, table)
                let downloads = [ catchUp; SnapshotDownloadPaths.ForStaging(node.Directory, table) ]
                let remaining () = downloads |> List.filter (fun paths -> Directory.Exists paths.Root) |> List.length

                for paths in downloads do
                    Directory.CreateDirectory paths.PartialFilesDirectory |> ignore

                for _ in 1..3 do
                    do! node.Host.MaintainAsync()

                Expect.equal (remaining ()) 2 "the downloads of a table that waits"
                let mutable writes = 0

                while remaining () > 0 && writes < 10 do
                    let! _ = put (site.Group(leader, table)) "key" "later"
                    do! node.Host.MaintainAsync()
                    writes <- writes + 1

                Expect.equal (remaining ()) 0 "the downloads of a table that has advanced"
            })

let tests = testList "Snapshots of another site" [ installing; staging; hungDownload; abandonedDownloads ]
