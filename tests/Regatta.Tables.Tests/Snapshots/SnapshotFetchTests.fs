/// Tests that a fetched snapshot is complete and correct, whatever happens on the way.
module Regatta.Tables.Tests.SnapshotFetchTests

open System
open System.IO
open System.Threading
open Expecto
open Regatta.Transport
open Regatta.Tables.Snapshots
open Regatta.Testing
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.Tables.Tests.SnapshotFixtures

let private expectComplete (sourceNode: SourceNode) (fetched: FetchedSnapshot) =
    let expected = sourceNode.ContentAt fetched.Applied.Index
    Expect.equal fetched.Applied expected.Applied "the state that it says"
    Expect.equal (contentOf fetched.Paths.CompleteFilesDirectory) expected "the state that it holds"

    Expect.equal
        (Regatta.Storage.Stores.TableStore.ReadFlushed fetched.Paths.CompleteFilesDirectory)
        expected.Applied
        "all of its files are of that state"

    Expect.equal fetched.LeaderTerm 5L "the leader's term"

let private size (directory: string) = Directory.GetFiles directory |> Array.sumBy (fun path -> FileInfo(path).Length)

/// A store's files by name, which it never gives to two, and length.
let private files (directory: string) =
    Directory.GetFiles directory |> Seq.map (fun path -> Path.GetFileName path, FileInfo(path).Length) |> Set.ofSeq

/// Replies are a little longer than their data.
let private withHeaders (bytes: int64) = bytes + (bytes / int64 chunkBytes + 100L) * 10L

let private inFlightBytes = withHeaders (int64 (inFlight * chunkBytes))

/// Fetches, and fetches again after each error, until it is done; every second time in a process of its own.
let private fetchUntilDone (path: string) (peer: DirectPeer) (between: int -> System.Threading.Tasks.Task<unit>) =
    task {
        let mutable result = None
        let mutable cuts = 0

        while result.IsNone do
            use node = new FetchingNode(path, TimeProvider.System)
            let mutable again = 2

            while result.IsNone && again > 0 do
                try
                    let! fetched = node.Fetch peer
                    result <- Some fetched
                with
                | :? PeerUnavailableException
                | :? SnapshotUnavailableException
                | :? InvalidDataException ->
                    cuts <- cuts + 1
                    again <- again - 1
                    do! between cuts
                    peer.Reconnect()

        return result.Value, cuts
    }

let private nothing _ = task { return () }

let private broken =
    testList
        "with a broken network"
        [ taskCase "arrives completely, and repeats at most the bytes in flight at each disconnection"
          <| fun () ->
              task {
                  for round in 1 .. Scale.pick 5 300 do
                      use directory = new TempDirectory()
                      let random = Random(Seed.current + round)
                      use sourceNode = new SourceNode(Seed.current + round)
                      let peer = DirectPeer(sourceNode, 2L)
                      let often = random.Next(4, 40)

                      peer.Delivery <-
                          fun _ ->
                              match random.Next often with
                              | 0 -> CutBefore
                              | 1 -> CutAfter
                              | _ -> Answered

                      let! fetched, cuts = fetchUntilDone directory.Path peer nothing
                      expectComplete sourceNode fetched
                      let limit = withHeaders (size fetched.Paths.CompleteFilesDirectory) + int64 cuts * inFlightBytes
                      Expect.isLessThan peer.SentBytes limit $"bytes with {cuts} cuts, seed {Seed.current}, round {round}"
              }

          taskCase "arrives completely while snapshots expire, the table changes and bytes flip"
          <| fun () ->
              task {
                  for round in 1 .. Scale.pick 5 300 do
                      use directory = new TempDirectory()
                      let random = Random(Seed.current - round)
                      use sourceNode = new SourceNode(Seed.current - round)
                      let peer = DirectPeer(sourceNode, 2L)

                      peer.Delivery <-
                          fun _ ->
                              match random.Next 40 with
                              | 0 -> CutBefore
                              | 1 -> CutAfter
                              | 2
                              | 3 -> Flipped(random.Next 100_000)
                              | _ -> Answered

                      let between _ =
                          task {
                              if random.Next 3 = 0 then
                                  sourceNode.Write(random.Next 4)
                                  do! sourceNode.ExpireSnapshots()
                          }

                      let! fetched, _ = fetchUntilDone directory.Path peer between
                      expectComplete sourceNode fetched
              } ]

let private resumed =
    testList
        "resumed"
        [ taskCase "by another process continues with the same snapshot at the same place"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use sourceNode = new SourceNode(1)
                  let peer = DirectPeer(sourceNode, 2L)
                  peer.Delivery <- fun method -> if method = PeerMethod.SnapshotRead && peer.Calls method > 30 then CutBefore else Answered

                  do!
                      task {
                          use node = new FetchingNode(directory.Path, TimeProvider.System)
                          let! cause = exceptionOf (node.Fetch peer)
                          Expect.isTrue (cause :? PeerUnavailableException) $"{cause}"
                      }

                  let before = peer.SentBytes
                  peer.Delivery <- fun _ -> Answered
                  peer.Reconnect()
                  use node = new FetchingNode(directory.Path, TimeProvider.System)
                  let! fetched = node.Fetch peer
                  expectComplete sourceNode fetched
                  Expect.equal (peer.Calls PeerMethod.SnapshotOpen) 1 "opened once"

                  Expect.isLessThan
                      peer.SentBytes
                      (withHeaders (size fetched.Paths.CompleteFilesDirectory) + inFlightBytes)
                      $"after {before} bytes before the cut"
              }

          taskCase "after the snapshot was deleted reuses files that the next one has, too"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use sourceNode = new SourceNode(2)
                  let peer = DirectPeer(sourceNode, 2L)
                  use node = new FetchingNode(directory.Path, TimeProvider.System)
                  let! first = node.Fetch peer
                  let fullBytes, firstFiles = peer.SentBytes, files first.Paths.CompleteFilesDirectory
                  sourceNode.Write 1
                  let! second = node.Fetch(peer, first.Applied.Index + 1L, CancellationToken.None)
                  expectComplete sourceNode second
                  Expect.isGreaterThan second.Applied.Index first.Applied.Index "newer"
                  // How many are shared is up to the store, which may have merged some in between.
                  let fresh = files second.Paths.CompleteFilesDirectory - firstFiles |> Seq.sumBy snd

                  Expect.isLessThan
                      (peer.SentBytes - fullBytes)
                      (withHeaders fresh)
                      $"only {fresh} bytes of {size second.Paths.CompleteFilesDirectory} are new"
              }

          taskCase "from another node does not mix files of the two, though they have the same names"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use firstSource = new SourceNode(30)
                  use other = new SourceNode(30)
                  let peer = DirectPeer(firstSource, 2L)
                  peer.Delivery <- fun method -> if method = PeerMethod.SnapshotRead && peer.Calls method > 40 then CutBefore else Answered
                  use node = new FetchingNode(directory.Path, TimeProvider.System)
                  let! _ = exceptionOf (node.Fetch peer)
                  let! fetched = node.Fetch(DirectPeer(other, 2L))
                  expectComplete other fetched
              }

          taskCase "when it is complete is not fetched again"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use sourceNode = new SourceNode(3)
                  let peer = DirectPeer(sourceNode, 2L)
                  use node = new FetchingNode(directory.Path, TimeProvider.System)
                  let! _ = node.Fetch peer
                  let sent = peer.SentBytes
                  let! again = node.Fetch peer
                  expectComplete sourceNode again
                  Expect.equal peer.SentBytes sent "nothing was sent"
              }

          taskCase "with a damaged manifest starts again"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use sourceNode = new SourceNode(4)
                  let peer = DirectPeer(sourceNode, 2L)
                  use node = new FetchingNode(directory.Path, TimeProvider.System)
                  let! first = node.Fetch peer
                  flipByte (directory.PathOf $"snapshots/{group}/manifest")
                  flipByte (Path.Combine(first.Paths.CompleteFilesDirectory, "CURRENT"))
                  let! again = node.Fetch peer
                  expectComplete sourceNode again
              } ]

let private damaged =
    testList
        "damaged"
        [ taskCase "on the way is detected in the chunk, which is read again"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use sourceNode = new SourceNode(5)
                  let peer = DirectPeer(sourceNode, 2L)
                  let mutable flips = 0

                  peer.Delivery <-
                      fun method ->
                          if method = PeerMethod.SnapshotRead && peer.Calls method % 10 = 0 then
                              flips <- flips + 1
                              Flipped(100 * flips)
                          else
                              Answered

                  use node = new FetchingNode(directory.Path, TimeProvider.System)
                  let! fetched = node.Fetch peer
                  expectComplete sourceNode fetched
                  Expect.isGreaterThan flips 5 "it happened"

                  Expect.isLessThan
                      peer.SentBytes
                      (withHeaders (size fetched.Paths.CompleteFilesDirectory) + int64 flips * withHeaders (int64 chunkBytes))
                      "only those chunks"
              }

          taskCase "repeatedly ends the fetch with a message, and the next one continues"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use sourceNode = new SourceNode(6)
                  let peer = DirectPeer(sourceNode, 2L)
                  peer.Delivery <- fun method -> if method = PeerMethod.SnapshotRead && peer.Calls method > 20 then Flipped 50 else Answered
                  use node = new FetchingNode(directory.Path, TimeProvider.System)
                  let! cause = exceptionOf (node.Fetch peer)
                  Expect.isTrue (cause :? InvalidDataException) $"{cause}"
                  let before = peer.SentBytes
                  peer.Delivery <- fun _ -> Answered
                  let! fetched = node.Fetch peer
                  expectComplete sourceNode fetched

                  Expect.isLessThan
                      (peer.SentBytes - before)
                      (withHeaders (size fetched.Paths.CompleteFilesDirectory) - int64 (10 * chunkBytes))
                      "it went on"
              }

          taskCase "on this node's disk before it was complete is fetched again"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use sourceNode = new SourceNode(7)
                  let peer = DirectPeer(sourceNode, 2L)
                  let small file = FileInfo(file).Length < int64 (2 * chunkBytes)
                  let parts () = Directory.GetFiles(directory.PathOf $"snapshots/{group}/parts")
                  let mutable limit = 10

                  peer.Delivery <-
                      fun method -> if method = PeerMethod.SnapshotRead && peer.Calls method > limit then CutBefore else Answered

                  use node = new FetchingNode(directory.Path, TimeProvider.System)
                  let! _ = exceptionOf (node.Fetch peer)

                  while Array.forall small (parts ()) do
                      limit <- limit + 3
                      peer.Reconnect()
                      let! _ = exceptionOf (node.Fetch peer)
                      ()

                  let parts = parts ()
                  Expect.hasLength parts 1 "one file was under way"
                  // What a power loss may leave of a file that was not synced.
                  File.WriteAllBytes(parts[0], Array.zeroCreate (int (FileInfo(parts[0]).Length)))
                  peer.Delivery <- fun _ -> Answered
                  peer.Reconnect()
                  let! fetched = node.Fetch peer
                  expectComplete sourceNode fetched
              }

          taskCase "at the source ends the fetch after a few tries"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  use sourceNode = new SourceNode(8)
                  let peer = DirectPeer(sourceNode, 2L)

                  peer.Delivery <-
                      fun method ->
                          if method = PeerMethod.SnapshotRead && peer.Calls method = 1 then
                              for path in Directory.GetFiles(sourceNode.Scratch, "MANIFEST*", SearchOption.AllDirectories) do
                                  flipByte path

                          Answered

                  use node = new FetchingNode(directory.Path, TimeProvider.System)
                  let! cause = exceptionOf (node.Fetch peer)
                  Expect.isTrue (cause :? InvalidDataException && cause.Message.Contains "MANIFEST") $"{cause}"
                  do! sourceNode.ExpireSnapshots()
                  sourceNode.Write 1
                  let! fetched = node.Fetch peer
                  expectComplete sourceNode fetched
              } ]

let tests = testList "a fetched snapshot" [ broken; resumed; damaged ]
