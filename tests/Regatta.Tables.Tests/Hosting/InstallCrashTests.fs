/// Tests of a single node that stages and installs a snapshot of another site, with crashes, damage and wrong data.
module Regatta.Tables.Tests.InstallCrashTests

open System
open System.IO
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.Core
open Regatta.Transport
open Regatta.RaftLog.Log
open Regatta.Tables.Hosting
open Regatta.Tables.Snapshots
open Regatta.Storage.DataDirectory
open Regatta.Storage.Stores
open Regatta.Testing
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.Tables.Tests.GroupCalls
open Regatta.Tables.Tests.NodeGroups
open Regatta.Tables.Tests.SnapshotFixtures
open Regatta.Tables.Tests.RemoteSite

let private remoteFarAhead () =
    let remote = new RemoteSite(incarnation, Seed.current)
    remote.Write 30
    remote

/// Maintenance only runs when a test requests it, so replaced states stay on disk until then.
let private nodeWithoutTimer path = new Node(path, GroupHostOptions(Log = smallLog, MaintenanceInterval = TimeSpan.FromHours 1.))

/// A node whose table has a few revisions, not flushed.
let private nodeWithWrites (path: string) =
    task {
        let node = nodeWithoutTimer path
        let! table = node.Start group

        for number in 1..5 do
            let! _ = put table $"key{number}" "of the site"
            ()

        return node, table
    }

/// The disk at three moments: staged, applied, and what the installation was, with its place in the log.
let private crashImages (directory: TempDirectory) (remote: RemoteSite) =
    task {
        let path = directory.PathOf "node"
        let! node, _ = nodeWithWrites path
        let! install = stage node.Host group remote CancellationToken.None
        crash node
        do! (node :> IAsyncDisposable).DisposeAsync()
        copyDirectory path (directory.PathOf "staged")
        let node = nodeWithoutTimer path
        let! table = node.Start group
        let! outcome = propose table install
        Expect.equal outcome (true, remote.Applied.Revision) "carried out"
        let applied = table.Status.Applied
        crash node
        do! (node :> IAsyncDisposable).DisposeAsync()
        copyDirectory path (directory.PathOf "applied")
        return install, applied
    }

let private expectInstalled (what: string) (remote: RemoteSite) (applied: AppliedState) (path: string) =
    task {
        let mutable revision = remote.Applied.Revision

        // Twice: the entry is applied, and not again.
        for run in 1..2 do
            use node = new Node(path)
            let! table = node.Start group

            if run = 1 then
                Expect.equal (recordsHash table.Reader) (recordsHash remote.Store) $"{what}: content"
                Expect.equal table.Status.Applied.Chain remote.Applied.Chain $"{what}: history"

                // Includes the new leader's first entry.
                let! _ = table.ReadBarrierAsync(CancellationToken.None)

                Expect.equal
                    table.Status.Applied.Index
                    (applied.Index + 1L)
                    $"{what}: its place in the log, before the new leader's first entry"

            Expect.equal table.Reader.Revision revision $"{what}: revision"
            let! next = put table "after" "it"
            revision <- revision + 1L
            Expect.equal next revision $"{what}: the next one"
            do! await (node.Host.MaintainAsync())
            Expect.hasLength (Directory.GetDirectories(Path.Combine(path, "tables/10001"))) 1 $"{what}: one state is left"
            crash node
    }

let private crashes =
    testList
        "a crash"
        [ taskCase "at any point of an installation leaves the old or the new state, and the next start completes it"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use remote = remoteFarAhead ()
                  let! install, applied = crashImages directory remote
                  let snapshot path = (TableCopyStore(Path.Combine(path, "tables/10001"))).PathOf install.FilesHash

                  let rebase path =
                      using (environment ()) (fun env -> TableStore.SetAppliedIndexAndTerm(path, applied.Index, applied.Term, env))

                  /// The log has the entry and names the former state.
                  let before path (change: string -> unit) =
                      task {
                          copyDirectory (directory.PathOf "applied") path
                          Directory.Delete(Path.Combine(path, "tables"), true)
                          copyDirectory (directory.PathOf "staged/tables") (Path.Combine(path, "tables"))
                          use failStop = new FailStop()
                          use log = openStore (Path.Combine(path, "log")) failStop None
                          let hardState = log.ReadHardState(group).Value
                          Expect.equal hardState.TableCopyId install.FilesHash "the switch is undone"
                          let previous = HardState(hardState.Term, hardState.Vote, hardState.SnapshotIndex, hardState.SnapshotTerm)
                          do! enqueue log [ LogOp.Put(group, previous) ]
                          change (snapshot path)
                      }

                  let behind path (change: string -> unit) =
                      task {
                          copyDirectory (directory.PathOf "applied") path
                          change (Path.Combine(path, "tables/10001/0"))
                      }

                  let points =
                      [ "before anything", before, ignore
                        "half rebased",
                        before,
                        (fun path ->
                            let flushed = File.ReadAllBytes(Path.Combine(path, "FLUSHED"))
                            rebase path
                            File.WriteAllBytes(Path.Combine(path, "FLUSHED"), flushed))
                        "rebased", before, rebase
                        "rebased twice",
                        before,
                        (fun path ->
                            rebase path
                            rebase path)
                        "behind the switch", behind, ignore
                        "the former state half deleted", behind, (fun path -> Directory.Move(path, path + ".dropped"))
                        "the former state deleted", behind, (fun path -> Directory.Delete(path, true)) ]

                  for number, (what, make, change) in List.indexed points do
                      let path = directory.PathOf $"point-{number}"
                      do! make path change
                      do! expectInstalled what remote applied path
              }

          taskCase "between staging and the proposal keeps the staged snapshot for the next proposal"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use remote = remoteFarAhead ()
                  let! install, _ = crashImages directory remote
                  let reads = remote.ReadCount
                  use node = new Node(directory.PathOf "staged")
                  let! table = node.Start group
                  Expect.equal table.Reader.Revision 5L "not installed"
                  let! again = stage node.Host group remote CancellationToken.None
                  Expect.equal (again, remote.ReadCount) (install, reads) "found"
              } ]

let private refusals =
    let nothingStaged (node: Node) = Expect.isEmpty (stagedOf node.Directory group) "nothing is promised"

    /// A node that proposes an installation, which `change` makes one that cannot be carried out: it is not acknowledged, and the node stops.
    let stops path (remote: RemoteSite) (change: Node -> InstallCommand -> InstallCommand) (message: string) =
        task {
            let! node, table = nodeWithWrites path
            use _ = node
            let! install = stage node.Host group remote CancellationToken.None
            let! outcome = awaitResult (table.ProposeAsync(change node install, CancellationToken.None).AsTask())
            Expect.isNull outcome.Result "not acknowledged"
            let! cause = awaitResult node.Host.FatalFailure
            Expect.stringContains cause message "why"
        }

    let refused (prepare: RemoteSite -> unit) (message: string) =
        task {
            use directory = new TempDirectory()
            use remote = remoteFarAhead ()
            let! node, table = nodeWithWrites directory.Path
            use _ = node
            prepare remote
            let! cause = exceptionOf (stage node.Host group remote CancellationToken.None)
            Expect.isTrue (cause :? InvalidDataException) $"{cause}"
            Expect.stringContains cause.Message message "why"
            nothingStaged node
            Expect.isFalse (File.Exists(directory.PathOf "scratch/try10001")) "nor left over"
            // The next one is whole.
            remote.Corrupt <- ignore
            remote.RewriteReply <- fun _ reply -> reply
            let! install = stage node.Host group remote CancellationToken.None
            let! outcome = propose table install
            Expect.equal outcome (true, remote.Applied.Revision) "and is installed"
        }

    /// The manifest of an answer, told otherwise.
    let rewriteManifest (change: SnapshotManifest -> SnapshotManifest) method (reply: byte array) =
        if method <> PeerMethod.SnapshotOpen then
            reply
        else
            let opened = SnapshotOpenReply.Decode(ReadOnlySpan reply)
            SnapshotOpenReply(opened.Status, change (nonNull opened.Manifest)).Encode()

    let withApplied (change: AppliedState -> AppliedState) =
        rewriteManifest (fun manifest -> SnapshotManifest(manifest.Id, change manifest.Applied, manifest.LeaderTerm, manifest.Files))

    testList
        "a snapshot of another site is refused"
        [ taskCase "by chunk if it is damaged on the way, and fetched again"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use remote = remoteFarAhead ()
                  let! node, table = nodeWithWrites directory.Path
                  use _ = node
                  let mutable garbled = 0

                  remote.RewriteReply <-
                      fun method reply ->
                          if method = PeerMethod.SnapshotRead && Interlocked.Increment &garbled <= 2 then
                              reply[reply.Length - 1] <- reply[reply.Length - 1] ^^^ 1uy

                          reply

                  let! install = stage node.Host group remote CancellationToken.None
                  let! _ = propose table install
                  Expect.isGreaterThan garbled 2 "asked again"
                  Expect.equal (recordsHash table.Reader) (recordsHash remote.Store) "whole"
              }

          taskCase "by file if the other node sends wrong files, and finally completely"
          <| fun () ->
              refused
                  (fun remote ->
                      remote.RewriteReply <-
                          fun method reply ->
                              if method = PeerMethod.SnapshotRead then
                                  let bytes = SnapshotReadReply.GetPayload(reply)
                                  bytes.Span[0] <- bytes.Span[0] ^^^ 1uy
                                  SnapshotReadReply.WriteChecksum reply

                              reply)
                  "never had the hash"

          taskCase "if it has another incarnation"
          <| fun () ->
              let other = Incarnation(incarnation.History, 9L)

              refused
                  (fun remote ->
                      remote.RewriteReply <-
                          withApplied (fun state -> AppliedState(state.Index, state.Term, state.Revision, other, state.Chain)))
                  "and it should be"

          taskCase "if its revision or hash differs from the announced one"
          <| fun () ->
              refused
                  (fun remote ->
                      remote.RewriteReply <-
                          withApplied (fun state ->
                              AppliedState(state.Index, state.Term, state.Revision + 1L, state.Incarnation, state.Chain)))
                  "but contains"

          taskCase "if it cannot be opened, because the other node's disk damaged it"
          <| fun () ->
              refused
                  (fun remote ->
                      remote.Corrupt <-
                          fun path ->
                              for manifest in Directory.GetFiles(path, "MANIFEST-*") do
                                  flipByte manifest)
                  "cannot be opened"

          taskCase "if it is lost and no other node has it: the node stops, and names its former directory"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use remote = remoteFarAhead ()

                  let tablePath = Path.Combine(directory.Path, "tables", string group)

                  let losing (node: Node) (install: InstallCommand) =
                      Directory.Delete(node.Directory.GetTableCopies(group).PathOf install.FilesHash, true)
                      install

                  do! stops directory.Path remote losing $"is missing from {tablePath}"

                  use again = new Node(directory.Path)
                  let! cause = exceptionOf (again.Start group)
                  Expect.stringContains cause.Message "is missing from" "and at the next start"
              }

          taskCase "if the log entry has another history: the node stops, and the table is unchanged"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use remote = remoteFarAhead ()

                  let forging _ (install: InstallCommand) =
                      InstallCommand(install.Incarnation, install.Revision, ChainHash(UInt128.One), install.FilesHash)

                  do! stops directory.Path remote forging "should hold"

                  use failStop = new FailStop()
                  use log = openStore (directory.PathOf "log") failStop None

                  Expect.equal
                      (log.ReadHardState(group).Value).TableCopyId
                      TableCopyStore.InitialCopyId
                      "it has not taken the table's place"
              } ]

let private endings =
    testList
        "a table"
        [ taskCase "that is dropped while a snapshot is fetched leaves no files, and the fetch ends"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use remote = remoteFarAhead ()
                  let! node, _ = nodeWithWrites directory.Path
                  use _ = node
                  let reached = TaskCompletionSource(TaskCreationOptions.RunContinuationsAsynchronously)

                  remote.BeforeReply <-
                      fun method token ->
                          if method = PeerMethod.SnapshotRead then
                              reached.TrySetResult() |> ignore
                              Task.Delay(Timeout.Infinite, token)
                          else
                              Task.CompletedTask

                  let staging = stage node.Host group remote CancellationToken.None
                  do! await reached.Task
                  do! await (node.Host.DropAsync(group, CancellationToken.None).AsTask())
                  let! cause = exceptionOf staging
                  Expect.isTrue (cause :? TableClosedException) $"{cause}"
                  Expect.isFalse (hasPartialFetch node.Directory group) "nothing is on its way"
                  Expect.isEmpty (Directory.GetFileSystemEntries node.Directory.TablesPath) "nor in place"
                  let! cause = exceptionOf (stage node.Host group remote CancellationToken.None)
                  Expect.isTrue (cause :? TableClosedException) $"{cause}"
              }

          taskCase "that is dropped with staged snapshots leaves no files, also while its former store is read"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use remote = remoteFarAhead ()
                  let! node, table = nodeWithWrites directory.Path
                  use _ = node
                  use _ = table.Reader.OpenView()
                  let! install = stage node.Host group remote CancellationToken.None
                  let! _ = propose table install
                  do! await (node.Host.DropAsync(group, CancellationToken.None).AsTask())
                  Expect.isEmpty (Directory.GetFileSystemEntries node.Directory.TablesPath) "nothing is left"
              }

          taskCase "that is quarantined after an installation is quarantined once and completely"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use remote = remoteFarAhead ()
                  let! install, applied = crashImages directory remote
                  let path = directory.PathOf "applied"

                  do!
                      task {
                          use node = new Node(path)
                          let! _ = awaitResult (node.Host.QuarantineAsync(group, 0L, null, CancellationToken.None).AsTask())
                          ()
                      }

                  use node = new Node(path)
                  Expect.isEmpty node.Host.GroupsOnDisk "out of the way"
                  let quarantined = (TableCopyStore(Path.Combine(path, "quarantine/10001/states"))).PathOf install.FilesHash
                  Expect.equal (contentOf quarantined).Applied applied "what the table was"
              }

          taskCase "whose files are missing is refused and not treated as new"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use remote = remoteFarAhead ()
                  let! install, _ = crashImages directory remote
                  let path = directory.PathOf "applied"
                  Directory.Delete((TableCopyStore(Path.Combine(path, "tables/10001"))).PathOf install.FilesHash, true)
                  use node = new Node(path)
                  let! cause = exceptionOf (node.Start group)
                  Expect.isTrue (cause :? InvalidDataException) $"{cause}"
                  Expect.stringContains cause.Message "is missing" "why"
              }

          taskCase "whose staged snapshot is damaged fetches it again"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use remote = remoteFarAhead ()
                  let! install, _ = crashImages directory remote
                  let path = directory.PathOf "staged"
                  flipByte (Path.Combine((TableCopyStore(Path.Combine(path, "tables/10001"))).PathOf install.FilesHash, "FLUSHED"))
                  use node = new Node(path)
                  let! table = node.Start group
                  let! again = stage node.Host group remote CancellationToken.None
                  let! outcome = propose table again
                  Expect.equal outcome (true, remote.Applied.Revision) "installed"
              } ]

let tests = testList "Installing on one node" [ crashes; refusals; endings ]
