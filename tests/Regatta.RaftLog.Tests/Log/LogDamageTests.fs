/// Tests that a damaged log is refused or returns correct entries.
module Regatta.RaftLog.Tests.LogDamageTests

open System
open System.IO
open System.Threading.Tasks
open Expecto
open Regatta.RaftLog.Log
open Regatta.Testing
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.RaftLog.Tests.StoredEntries

/// True if the log is refused. Before the file is damaged, group 7 has 40 entries of `size` bytes.
let private damagedWith (size: int) (inTable: bool) (pattern: string) (name: string) (damage: string -> unit) =
    task {
        use directory = new TempDirectory()
        let path = directory.PathOf "log"
        do! withStore path (fun store -> fill store 7L 40 size)

        if inTable then
            // Opening writes the write-ahead log to a table file and starts a new one.
            do! withStore path (fun _ -> Task.FromResult())

        let file = Directory.GetFiles(path, pattern) |> Array.sortByDescending (fun file -> FileInfo(file).Length) |> Array.head

        damage file

        try
            use failStop = new FailStop()
            // A damaged file can send RocksDB into an endless loop.
            use! store = awaitResult (Task.Run(fun () -> openStore path failStop None))
            let entries = EntryLog(store, 7L)
            entries.Open nothingApplied
            let found = scan store 7L
            Expect.equal found [ for i in 1..40 -> int64 i, 3L, payload i size ] $"{name}: opened, so nothing may be missing or wrong"
            return false
        with
        | :? InvalidDataException as e ->
            Expect.stringContains e.Message path $"{name}: the message names the directory"
            return true
        | :? TimeoutException -> return failtest $"{name}: opening does not end"
    }

let private damaged = damagedWith 300

let private change (position: int64) (changed: byte -> byte) (file: string) =
    use stream = File.Open(file, FileMode.Open, FileAccess.ReadWrite)
    stream.Position <- position
    let value = stream.ReadByte()
    stream.Position <- position
    stream.WriteByte(changed (byte value))

let private flipBit (bit: int) (position: int64) = change position (fun value -> value ^^^ (1uy <<< bit))

let private flip = flipBit 4

/// A record of RocksDB is [checksum u32][length u16][type u8][data].
let private typeOfSecondRecord (file: string) = 7L + int64 (BitConverter.ToUInt16(File.ReadAllBytes file, 4)) + 6L

/// Every block of 32 KiB begins with a record.
let private typeInThirdBlock (_: string) = 2L * 32_768L + 6L

/// How many of so many flips, each of one bit anywhere in the file, are refused.
let private refusedFlips (inTable: bool) (pattern: string) (count: int) =
    task {
        let random = Random Seed.current
        let mutable refused = 0

        for _ in 1..count do
            let share, bit = random.NextDouble(), random.Next 8
            let at (file: string) = int64 (share * float (FileInfo(file).Length - 1L))

            let! isRefused =
                damaged inTable pattern $"seed {Seed.current}, share {share}, bit {bit}" (fun file -> flipBit bit (at file) file)

            if isRefused then refused <- refused + 1

        return refused
    }

let private damage =
    testList
        "damaged files"
        [ taskCase "a flipped byte anywhere in the write-ahead log is refused or harmless, never a shorter log"
          <| fun () ->
              task {
                  let count = Scale.pick 25 1000
                  let! refused = refusedFlips false "*.log" count
                  Expect.isGreaterThan refused (count * 9 / 10) "nearly every flip hits something that is checked"
              }

          taskCase "a flipped byte anywhere in a table file is refused or harmless, never a shorter log"
          <| fun () ->
              task {
                  let count = Scale.pick 20 500
                  let! refused = refusedFlips true "*.sst" count
                  Expect.isGreaterThan refused (count / 2) "most flips hit something that is checked"
              }

          taskCase "a flipped byte anywhere in the manifest is refused or harmless, never a shorter log"
          <| fun () ->
              task {
                  let count = Scale.pick 20 500
                  let! refused = refusedFlips true "MANIFEST-*" count
                  Expect.isGreaterThan refused (count / 2) "most flips hit something that is checked"
              }

          for file, pattern, position in
              [ "the manifest", "MANIFEST-*", typeOfSecondRecord
                "the first block of the write-ahead log", "*.log", typeOfSecondRecord
                "a later block of the write-ahead log", "*.log", typeInThirdBlock ] do
              taskCase $"a changed record type in {file} is refused, although RocksDB would read it for ever"
              <| fun () ->
                  task {
                      // Intact records have types 1 to 4. Types 5 to 8, 11 and 131 are those of recycled files.
                      for value in List.distinct (131uy :: [ 5uy .. byte (Scale.pick 11 255) ]) do
                          let! refused =
                              damagedWith 3_000 false pattern $"type {value}" (fun path -> change (position path) (fun _ -> value) path)

                          Expect.isTrue refused $"type {value}"
                  }

          taskCase "a flipped byte in the last records of the write-ahead log is refused, also where it looks like a torn write"
          <| fun () ->
              task {
                  // A record length past the end of the file looks like a torn write.
                  for fromEnd in 1 .. Scale.pick 5 1 .. 190 do
                      let behind = int64 fromEnd * 2L

                      let! refused =
                          damaged false "*.log" $"{behind} bytes from the end" (fun file -> flip (FileInfo(file).Length - behind) file)

                      Expect.isTrue refused $"{behind} bytes from the end"
              }

          taskCase "a flipped byte in the counter of synced group commits is refused"
          <| fun () ->
              task {
                  for position in 0L .. 15L do
                      let! refused = damaged false "SYNCED" $"byte {position}" (flip position)
                      Expect.isTrue refused $"byte {position}"
              }

          taskCase "the counter of synced group commits has its disk space before the first write"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  let path = directory.PathOf "log"
                  let! length = withStore path (fun _ -> Task.FromResult(FileInfo(Path.Combine(path, "SYNCED")).Length))
                  Expect.equal length 16L "bytes"
              }

          taskCase "a truncated write-ahead log is refused"
          <| fun () ->
              task {
                  let! refused =
                      damaged false "*.log" "cut in half" (fun file ->
                          use stream = File.Open(file, FileMode.Open, FileAccess.ReadWrite)
                          stream.SetLength(stream.Length / 2L))

                  Expect.isTrue refused "entries that were applied are missing"
              }

          taskCase "a missing write-ahead log is refused"
          <| fun () ->
              task {
                  let! refused = damaged false "*.log" "deleted" File.Delete
                  Expect.isTrue refused "the database remembers that it had one"
              }

          taskCase "a truncated manifest is refused and no file is deleted, although the write-ahead log has the latest sync"
          <| fun () ->
              task {
                  use directory = new TempDirectory()

                  for group in [ 7L; 8L ] do
                      do! withStore directory.Path (fun store -> fill store group 2 10)

                  let manifest = Directory.GetFiles(directory.Path, "MANIFEST-*") |> Array.exactlyOne
                  let original = File.ReadAllBytes manifest

                  for length in original.Length - 1 .. -10 .. 0 do
                      File.WriteAllBytes(manifest, Array.take length original)
                      use failStop = new FailStop()
                      Expect.throwsT<InvalidDataException> (fun () -> (openStore directory.Path failStop None).Dispose()) $"{length} bytes"
                      Expect.isNonEmpty (Directory.GetFiles(directory.Path, "*.sst")) "the file with group 7"
              }

          taskCase "a check of the running log finds damage in entries that are deleted"
          <| fun () ->
              task {
                  use directory = new TempDirectory()
                  do! withStore directory.Path (fun store -> fill store 7L 12 200_000)
                  use failStop = new FailStop()
                  use store = openStore directory.Path failStop None
                  do! await (store.DropAsync 7L)
                  Expect.isGreaterThan (Seq.sum (store.VerifyChecksumsInSteps())) 2_400_000L "the bytes that are checked"
                  Needs.unix "changing an open file"
                  Directory.GetFiles(directory.Path, "*.sst") |> Array.exactlyOne |> flip 1_900_000L
                  Expect.throwsT<InvalidDataException> (fun () -> Seq.iter ignore (store.VerifyChecksumsInSteps())) "the damage"
              }

          taskCase "a missing table file is refused"
          <| fun () ->
              task {
                  let! refused = damaged true "*.sst" "deleted" File.Delete
                  Expect.isTrue refused "the manifest names it"
              } ]

let tests = testList "RaftLogStore" [ damage ]
