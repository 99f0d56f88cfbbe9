/// Tests of serving snapshots: sharing, limits and rates.
module Regatta.Tables.Tests.SnapshotSourceTests

open System
open System.IO
open System.Threading
open System.Threading.Tasks
open Expecto
open Microsoft.Extensions.Logging.Abstractions
open Microsoft.Extensions.Time.Testing
open Regatta.Core
open Regatta.Transport
open Regatta.Tables.Snapshots
open Regatta.Storage
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.Tables.Tests.SnapshotFixtures

let private call (sourceNode: SourceNode) from group method (request: byte array) =
    sourceNode.Source.HandleAsync(from, group, method, ReadOnlyMemory request, CancellationToken.None).AsTask()
    |> awaitResult

let private openAt (sourceNode: SourceNode) from group minIndex =
    task {
        let! reply = call sourceNode from group PeerMethod.SnapshotOpen (SnapshotOpenRequest(minIndex).Encode())
        return SnapshotOpenReply.Decode reply.Span
    }

let private openNow sourceNode from group =
    task {
        let! reply = openAt sourceNode from group 0L
        Expect.equal reply.Status SnapshotOpenStatus.Ready "ready"
        return nonNull reply.Manifest
    }

let private close sourceNode from group id =
    task {
        let! reply = call sourceNode from group PeerMethod.SnapshotClose (SnapshotCloseRequest(id).Encode())
        SnapshotCloseRequest.DecodeReply reply.Span
    }

/// The first bytes of a file; false: the snapshot is gone.
let private read sourceNode from group id =
    task {
        let mutable exists = None
        let mutable number = 0

        while Option.isNone exists do
            try
                let! reply = call sourceNode from group PeerMethod.SnapshotRead (SnapshotReadRequest(id, number, 0L, 4).Encode())
                exists <- Some(SnapshotReadReply.Decode(reply, 4).HasValue)
            with :? IO.InvalidDataException when number = 0 ->
                // Files are in no order, and one of them is an empty write-ahead log.
                number <- 1

        return exists.Value
    }

let private status (reply: SnapshotOpenReply) = reply.Status

let private sharing =
    testList
        "sharing"
        [ taskCase "requests for a recent snapshot share it, and it is deleted when the last one is closed"
          <| fun () ->
              task {
                  use sourceNode = new SourceNode(1)
                  let! both = Task.WhenAll [| openNow sourceNode 2L group; openNow sourceNode 3L group |]
                  Expect.equal both[0].Id both[1].Id "the same"
                  Expect.equal sourceNode.Checkpoints 1 "one checkpoint"
                  do! close sourceNode 2L group both[0].Id
                  do! close sourceNode 2L group both[0].Id
                  let! exists = read sourceNode 3L group both[0].Id
                  Expect.isTrue exists "the other one needs it"
                  do! close sourceNode 3L group both[0].Id
                  let! exists = read sourceNode 3L group both[0].Id
                  Expect.isFalse exists "gone"
                  Expect.equal (sourceNode.SnapshotsOnDisk, sourceNode.Source.OpenCount) (0, 0) "nothing is left"
              }

          taskCase "two nodes fetch the same snapshot concurrently"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use sourceNode = new SourceNode(2)
                  use first = new FetchingNode(directory.PathOf "one", TimeProvider.System)
                  use other = new FetchingNode(directory.PathOf "other", TimeProvider.System)
                  let! fetched = Task.WhenAll [| first.Fetch(DirectPeer(sourceNode, 4L)); other.Fetch(DirectPeer(sourceNode, 5L)) |]
                  Expect.equal sourceNode.Checkpoints 1 "one checkpoint"

                  for snapshot in fetched do
                      Expect.equal (contentOf snapshot.Paths.CompleteFilesDirectory) (sourceNode.ContentAt snapshot.Applied.Index) "whole"

                  Expect.equal (sourceNode.SnapshotsOnDisk, sourceNode.Source.OpenCount) (0, 0) "nothing is left"
              }

          taskCase "later requests, or those for a higher index, get a new snapshot"
          <| fun () ->
              task {
                  use sourceNode = new SourceNode(3)
                  let! first = openNow sourceNode 2L group
                  sourceNode.Write 1
                  let! more = openAt sourceNode 3L group (first.Applied.Index + 1L)
                  Expect.equal (nonNull more.Manifest).Applied.Index (first.Applied.Index + 1L) "with what is needed"
                  sourceNode.Time.Advance(TimeSpan.FromSeconds 29.)
                  let! young = openNow sourceNode 4L group
                  sourceNode.Time.Advance(TimeSpan.FromSeconds 2.)
                  let! fresh = openNow sourceNode 4L group
                  Expect.isFalse (fresh.Id = young.Id || fresh.Id = first.Id) "31 s are too old"
                  Expect.equal sourceNode.Checkpoints 3 "checkpoints"
                  let! ahead = openAt sourceNode 5L group (fresh.Applied.Index + 1L)
                  Expect.equal (status ahead) SnapshotOpenStatus.Behind "the table itself is not there yet"
                  sourceNode.Write 1
                  let! ahead = openAt sourceNode 5L group (fresh.Applied.Index + 1L)
                  Expect.equal (status ahead) SnapshotOpenStatus.Busy "full, and none is good enough"
                  do! close sourceNode 2L group first.Id
                  let! ahead = openAt sourceNode 5L group (fresh.Applied.Index + 1L)
                  Expect.equal (status ahead) SnapshotOpenStatus.Ready "now there is room"
                  Expect.equal sourceNode.Checkpoints 4 "checkpoints"
              }

          taskCase "a truncated file is reported as damaged, not as an invalid request"
          <| fun () ->
              task {
                  use sourceNode = new SourceNode(5)
                  let! opened = openNow sourceNode 2L group
                  let first = Seq.head opened.Files

                  for file in Directory.GetFiles(sourceNode.Scratch, first.Name, SearchOption.AllDirectories) do
                      File.WriteAllBytes(file, [||])

                  let request = SnapshotReadRequest(opened.Id, 0, 0L, 4).Encode()
                  let! cause = exceptionOf (call sourceNode 2L group PeerMethod.SnapshotRead request)
                  Expect.isTrue (cause :? StorageCorruptionException) (string cause)
                  Expect.stringContains cause.Message "was longer when the snapshot was made" "says what it found"
              }

          taskCase "a failed checkpoint is reported, and the next request tries again"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  let mutable tries = 0

                  let origin =
                      SnapshotCallbacks(
                          Action<string>(fun path ->
                              tries <- tries + 1
                              Directory.CreateDirectory path |> ignore
                              Directory.CreateDirectory(path + ".creating.tmp") |> ignore
                              raise (IOException "no room")),
                          (fun () -> AppliedState()),
                          (fun () -> 5L)
                      )

                  use source =
                      new SnapshotSource(
                          directory.Path,
                          (fun _ _ -> origin),
                          SnapshotSourceOptions(),
                          TimeProvider.System,
                          NullLogger<SnapshotSource>.Instance
                      )

                  for _ in 1..5 do
                      let request = ReadOnlyMemory(SnapshotOpenRequest(0L).Encode())

                      let! cause =
                          exceptionOf (source.HandleAsync(2L, 1L, PeerMethod.SnapshotOpen, request, CancellationToken.None).AsTask())

                      Expect.equal cause.Message "no room" "its own words"

                  Expect.equal (tries, source.OpenCount) (5, 0) "none is kept"
                  Expect.isEmpty (Directory.GetDirectories directory.Path) "nor on disk"
              } ]

let private limits =
    testList
        "limits"
        [ taskCase "three snapshots can be open, and a fourth table is refused until one is closed"
          <| fun () ->
              task {
                  use sourceNode = new SourceNode(4)
                  let! first = openNow sourceNode 2L 1L
                  let! _ = openNow sourceNode 2L 2L
                  let! third = openNow sourceNode 2L 3L
                  let! refused = openAt sourceNode 2L 4L 0L
                  Expect.equal (status refused) SnapshotOpenStatus.Busy "busy"
                  sourceNode.Time.Advance(TimeSpan.FromSeconds 40.)
                  let! shared = openNow sourceNode 3L 3L
                  Expect.equal shared.Id third.Id "an old one is better than none"
                  do! close sourceNode 2L 1L first.Id
                  let! _ = openNow sourceNode 2L 4L
                  Expect.equal (sourceNode.SnapshotsOnDisk, sourceNode.Source.OpenCount) (3, 3) "three"
              }

          taskCase "other sites get snapshots in the order of their requests, also after a retry, and hold up no node of this site"
          <| fun () ->
              task {
                  use sourceNode = new SourceNode(4, SnapshotSourceOptions(MaxOpenSnapshots = 1))
                  let! first = openNow sourceNode -1L 1L
                  let early = openAt sourceNode -2L 2L 0L
                  sourceNode.Time.Advance(TimeSpan.FromSeconds 31.)
                  let! refused = early
                  Expect.equal (status refused) SnapshotOpenStatus.Busy "after the longest wait"
                  let late = openNow sourceNode -3L 3L
                  let again, sameTable = openNow sourceNode -4L 2L, openNow sourceNode -5L 2L
                  let! _ = openNow sourceNode 2L 4L
                  do! close sourceNode -1L 1L first.Id
                  let! second = again
                  let! shared = sameTable
                  Expect.equal (shared.Id, late.IsCompleted) (second.Id, false) "one snapshot, for the table that was asked for first"
                  do! close sourceNode -4L 2L second.Id
                  do! close sourceNode -5L 2L second.Id
                  let! _ = late
                  Expect.equal sourceNode.Checkpoints 4 "checkpoints"
              }

          for minFree, result in [ 0L, "stays readable"; Int64.MaxValue, "is deleted if the disk is low" ] do
              taskCase $"a slow site's snapshot lets the next table begin after a minute, and {result}"
              <| fun () ->
                  task {
                      use sourceNode = new SourceNode(4, SnapshotSourceOptions(MaxOpenSnapshots = 1, MinFreeBytes = minFree))
                      let! slow = openNow sourceNode -1L 2L
                      sourceNode.Time.Advance(TimeSpan.FromSeconds 50.)
                      let next = openNow sourceNode -2L 3L
                      do! sourceNode.Source.DeleteIdleSnapshotsAsync()
                      let! exists = read sourceNode -1L 2L slow.Id
                      Expect.equal (exists, sourceNode.Source.OpenCount) (true, 1) "during its turn"
                      sourceNode.Time.Advance(TimeSpan.FromSeconds 10.)
                      do! sourceNode.Source.DeleteIdleSnapshotsAsync()
                      let! second = next
                      do! close sourceNode -2L 3L second.Id
                      let! again = openNow sourceNode -3L 2L
                      Expect.equal (again.Id = slow.Id) (minFree = 0L) "another site shares the slow snapshot"
                  }

          taskCase "a download that resumes under a new id keeps the changelog pinned"
          <| fun () ->
              task {
                  use sourceNode = new SourceNode(4)
                  let pins, resumed = ChangelogPins sourceNode.Time, Guid.NewGuid()
                  let! opened = openAt sourceNode -1L 2L 0L
                  let manifest = nonNull opened.Manifest
                  let request = SnapshotReadRequest(manifest.Id, 0, 0L, 1).Encode()

                  pins.OnSnapshotRequest(
                      Guid.NewGuid(),
                      2L,
                      byte PeerMethod.SnapshotOpen,
                      ReadOnlySpan.Empty,
                      ReadOnlySpan(opened.Encode())
                  )

                  for _ in 1..3 do
                      pins.OnSnapshotRequest(resumed, 2L, byte PeerMethod.SnapshotRead, ReadOnlySpan request, ReadOnlySpan.Empty)
                      sourceNode.Time.Advance(TimeSpan.FromMinutes 4.)
                      Expect.equal (pins.GetOldestRevision 2L) (Nullable manifest.Applied.Revision) "the pinned revision"
              }

          taskCase "a read that is passed to peers does not depend on a peer that hangs"
          <| fun () ->
              task {
                  use sourceNode = new SourceNode(4)
                  let! manifest = openNow sourceNode -1L 2L
                  let hung = RemoteSitePeer(fun _ _ token -> TaskCompletionSource<ReadOnlyMemory<byte>>().Task.WaitAsync token)

                  let ask id =
                      let request = SnapshotReadRequest(id, manifest.Files.Count - 1, 0L, 1).Encode()
                      let peers: IPeer list = [ hung; DirectPeer(sourceNode, 2L) ]

                      PeerSnapshotReader.ReadAsync(peers, 2L, ReadOnlyMemory request, sourceNode.Time, CancellationToken.None)
                      |> awaitResult

                  let! knownReply = ask manifest.Id
                  let waiting = ask (Guid.NewGuid())
                  sourceNode.Time.Advance(TimeSpan.FromSeconds 10.)
                  let! unknown = waiting
                  Expect.equal (SnapshotReadReply.IsGone knownReply.Span, SnapshotReadReply.IsGone unknown.Span) (false, true) "gone"
              }

          taskCase "a snapshot that is not read for 60 s is deleted, and one that is read is kept"
          <| fun () ->
              task {
                  use sourceNode = new SourceNode(5)
                  let! idle = openNow sourceNode 2L 1L
                  let! used = openNow sourceNode 2L 2L

                  for _ in 1..6 do
                      sourceNode.Time.Advance(TimeSpan.FromSeconds 11.)
                      let! exists = read sourceNode 2L 2L used.Id
                      Expect.isTrue exists "in use"
                      do! sourceNode.Source.DeleteIdleSnapshotsAsync()

                  Expect.equal (sourceNode.SnapshotsOnDisk, sourceNode.Source.OpenCount) (1, 1) "the idle one is gone"
                  let! exists = read sourceNode 2L 1L idle.Id
                  Expect.isFalse exists "and says so"
                  sourceNode.Time.Advance(TimeSpan.FromSeconds 59.)
                  do! sourceNode.Source.DeleteIdleSnapshotsAsync()
                  let! exists = read sourceNode 2L 2L used.Id
                  Expect.isTrue exists "59 s are not too long"
                  sourceNode.Time.Advance(TimeSpan.FromSeconds 60.)
                  do! sourceNode.Source.DeleteIdleSnapshotsAsync()
                  Expect.equal (sourceNode.SnapshotsOnDisk, sourceNode.Source.OpenCount) (0, 0) "gone"
              }

          taskCase "closing the source deletes all snapshots"
          <| fun () ->
              task {
                  use sourceNode = new SourceNode(6)
                  let! _ = openNow sourceNode 2L 1L
                  do! (sourceNode.Source :> IAsyncDisposable).DisposeAsync()
                  Expect.equal sourceNode.SnapshotsOnDisk 0 "removed"
                  let! cause = exceptionOf (openNow sourceNode 2L 1L)
                  Expect.isTrue (cause :? TableClosedException) $"{cause}"
              }

          taskCase "reads of all tables share the rate"
          <| fun () ->
              task {
                  use sourceNode = new SourceNode(7, SnapshotSourceOptions(BytesPerSecond = 1L))
                  let! first = openNow sourceNode 2L 1L
                  let! other = openNow sourceNode 2L 2L

                  let request (id: Guid) count =
                      let file = first.Files |> Seq.findIndex (fun file -> file.Bytes > 4096L)
                      SnapshotReadRequest(id, file, 0L, count).Encode()

                  // The burst is one chunk of 1 MiB: what is left of it lets one more read through.
                  for _ in 1 .. (1 <<< 20) / 4096 do
                      let! _ = call sourceNode 2L 1L PeerMethod.SnapshotRead (request first.Id 4096)
                      ()

                  let waiting = call sourceNode 2L 2L PeerMethod.SnapshotRead (request other.Id 10)
                  sourceNode.Time.Advance(TimeSpan.FromSeconds 9.)
                  Expect.isFalse waiting.IsCompleted "9 of 10 bytes"
                  sourceNode.Time.Advance(TimeSpan.FromSeconds 1.)
                  let! _ = awaitResult waiting
                  ()
              } ]

let private refusals =
    testList
        "refuses"
        [ taskCase "requests for missing snapshots and files, with a message"
          <| fun () ->
              task {
                  use sourceNode = new SourceNode(8)
                  let! cause = exceptionOf (openNow sourceNode 2L 77L)
                  Expect.equal cause.Message "Group 77 is not on this node." "group"
                  let! manifest = openNow sourceNode 2L group
                  let size = manifest.Files[0].Bytes

                  for request in
                      [ SnapshotReadRequest(manifest.Id, manifest.Files.Count, 0L, 1)
                        SnapshotReadRequest(manifest.Id, 0, size, 1)
                        SnapshotReadRequest(manifest.Id, 0, 0L, int size + 1)
                        SnapshotReadRequest(manifest.Id, 0, Int64.MaxValue, 1) ] do
                      let! cause = exceptionOf (call sourceNode 2L group PeerMethod.SnapshotRead (request.Encode()))
                      Expect.isTrue (cause :? InvalidDataException) $"{cause}"

                  let! exists = read sourceNode 2L 1L manifest.Id
                  Expect.isFalse exists "another group's snapshot"
                  do! close sourceNode 2L 1L manifest.Id
                  let! exists = read sourceNode 2L group manifest.Id
                  Expect.isTrue exists "is not closed by that group"
              } ]

let tests = testList "a node that serves snapshots" [ sharing; limits; refusals ]
