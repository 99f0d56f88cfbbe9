/// Large entries lie in blob files, which compactions do not rewrite.
module Regatta.RaftLog.Tests.LargeEntryTests

open System
open System.IO
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.RaftLog.Log
open Regatta.Testing
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.RaftLog.Tests.StoredEntries

let private blobFiles (directory: string) = Directory.GetFiles(directory, "*.blob")
let private entries count size = [ for i in 1..count -> int64 i, 3L, payload i size ]

/// Groups 7 and 9 have three entries each, of 100,000 and 70,000 bytes, in one blob file.
let private withLargeEntries (directory: string) (body: RaftLogStore -> Task<unit>) =
    withStore directory (fun store ->
        task {
            store.SeparateLargeEntries()
            do! fill store 7L 3 100_000
            do! fill store 9L 3 70_000
            store.ReleaseSpace()
            Expect.hasLength (blobFiles directory) 1 "blob files"
            do! body store
        })

let private nothing (_: RaftLogStore) = Task.FromResult()

let tests =
    testList
        "large entries"
        [ taskCase "are read again after a restart"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  do! withLargeEntries directory.Path nothing
                  do! withStore directory.Path (fun store -> task { Expect.isTrue (scan store 7L = entries 3 100_000) "group 7" })
              }

          taskCase "of a dropped group leave the disk at a rewrite, although they share a file with live ones"
          <| fun () ->
              task {
                  use directory = new TempDirectory()

                  do!
                      withLargeEntries directory.Path (fun store ->
                          task {
                              do! await (store.DropAsync 7L)
                              store.RewriteFiles(7L, 7L, CancellationToken.None)
                              Expect.isTrue (scan store 9L = entries 3 70_000) "group 9"
                          })

                  let bytes = blobFiles directory.Path |> Array.sumBy (fun file -> FileInfo(file).Length)
                  Expect.isTrue (bytes > 210_000L && bytes < 220_000L) $"the blob files have only group 9: {bytes} bytes"
              }

          taskCase "that are damaged fail the check of the running log"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  do! withLargeEntries directory.Path nothing
                  let file = Array.exactlyOne (blobFiles directory.Path)
                  File.WriteAllBytes(file, File.ReadAllBytes file |> Array.mapi (fun at value -> if at = 150_000 then ~~~value else value))
                  use failStop = new FailStop()
                  use store = openStore directory.Path failStop None
                  Expect.throwsT<InvalidDataException> (fun () -> Seq.iter ignore (store.VerifyChecksumsInSteps())) "the damage"
              }

          taskCase "whose file is missing make the log refuse to open"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  do! withLargeEntries directory.Path nothing
                  Array.iter File.Delete (blobFiles directory.Path)
                  use failStop = new FailStop()
                  Expect.throwsT<InvalidDataException> (fun () -> (openStore directory.Path failStop None).Dispose()) "the loss"
              } ]
