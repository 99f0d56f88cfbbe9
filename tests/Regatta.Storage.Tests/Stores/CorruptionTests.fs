/// Tests of damaged table files: whatever byte is changed, the table is correct or refused.
module Regatta.Storage.Tests.CorruptionTests

open System
open System.IO
open System.Threading.Tasks
open Expecto
open Regatta.Core
open Regatta.Storage
open Regatta.Storage.Rocks
open Regatta.Storage.Stores
open Regatta.Storage.Tests
open Regatta.Testing

[<NoComparison>]
type private TableDump =
    { Applied: AppliedState
      Content: (string * RecordHeader * string) list
      Points: (string * string option) list
      Oldest: int64
      Changelog: (int64 * int * string) list }

type private Outcome =
    /// All reads are correct; the result of `Verify` is reported separately.
    | Right of verified: bool
    | Refused of string
    | Wrong of string

let private keys = [ for number in 0..399 -> $"key/%04d{number}" ]

/// Several files on several levels, with overwritten, deleted and compacted records.
let private build directory environment =
    use store = Store.openAt directory environment

    for round in 0..9 do
        Store.apply
            store
            [ for number, key in List.indexed keys do
                  if number % 7 = round then
                      [ Store.Delete key ]
                  elif round < 3 || key[key.Length - 1] = char (round + int '0') then
                      [ Store.Put(key, Bytes.ofText (String.replicate (1 + round * 5) $"value {round} of {key}")) ] ]

        if round = 4 then store.CompactChangelog(ChangelogLimits(Nullable 500L, Nullable(), Nullable())) |> ignore

        store.Flush()
        // Leaves files on two levels, and nothing that would be compacted when the table is opened again.
        if round = 6 then Store.compact store

let private changelog (store: TableStore) =
    let reader = ChangelogReader(store, max 1L store.OldestRevision, ChangeParts.All)

    let rec read seen =
        match reader.Read 10_000 with
        | :? ChangelogRead.Records as records ->
            read (seen @ [ for item in records.Items -> item.Revision, item.Part, Bytes.toText item.Record ])
        | :? ChangelogRead.CaughtUp -> seen
        | other -> failtestf "%A" other

    read []

let private readAll directory environment =
    use store = Store.openAt directory environment
    use view = store.OpenView()

    { Applied = store.Applied
      Content = Store.content view
      Points = [ for key in keys -> key, Store.tryGet store key ]
      Oldest = store.OldestRevision
      Changelog = changelog store }

let private passes (check: unit -> unit) =
    try
        check ()
        true
    with :? StorageCorruptionException ->
        false

let private verifies directory environment =
    use store = Store.openAt directory environment

    let byFile =
        passes (fun () ->
            store.VerifyMetadataAndListSsts() |> Array.iter (fun file -> store.VerifyFile(file, directory + ".scrub") |> ignore))

    Expect.equal (isNull store.Damage) byFile "the store remembers damage"
    Expect.equal byFile (passes store.Verify) "a scrub finds what a check of the whole table finds"
    byFile

let private read expected directory environment =
    let isIntact = passes (fun () -> TableFileVerifier.Verify directory |> ignore)

    try
        let found = readAll directory environment

        if found = expected then Right(verifies directory environment)
        elif found.Applied <> expected.Applied then Wrong $"applied {found.Applied} instead of {expected.Applied}"
        else Wrong "records differ"
    with
    | :? StorageCorruptionException as e when isIntact -> Wrong $"the check of the closed table has missed this: {e.Message}"
    | :? StorageCorruptionException as e -> Refused e.Message
    | e -> Wrong(string e)

/// A damaged file can send RocksDB into an endless loop. Then the test must fail and name the damage.
let private outcome expected directory environment =
    let reading = Task.Run(fun () -> read expected directory environment)
    if reading.Wait(TimeSpan.FromMinutes 2.0) then reading.Result else Wrong "reading does not end"

let private nameOf (file: string) = Path.GetFileName file |> string

let private copy source target =
    Directory.CreateDirectory target |> ignore

    for file in Directory.GetFiles source do
        File.Copy(file, Path.Combine(target, nameOf file))

let private kind (file: string) =
    match Path.GetExtension file, nameOf file with
    | ".sst", _ -> "SST"
    | _, name when name.StartsWith "MANIFEST" -> "MANIFEST"
    | _, ("CURRENT" | "FLUSHED" as name) -> name
    | _ -> "incidental"

/// When damage was found.
type private DetectedAt =
    | AtRead
    | AtVerify
    | Never

/// Damages one file of a copy in each trial, and tells what came of it by kind of file.
let private sweep trials (damage: Random -> string -> string) =
    use scratch = new TempDirectory()
    use environment = Store.environment StorageOptions.Default
    let intact = scratch.PathOf "sound"
    build intact environment
    let expected = readAll intact environment
    // Opening has written a new manifest; this is the state that is damaged.
    let random = Random Seed.current

    [ for trial in 1..trials do
          let directory = scratch.PathOf $"trial-{trial}"
          copy intact directory
          let files = Directory.GetFiles directory |> Array.filter (fun file -> FileInfo(file).Length > 0L) |> Array.sort
          // Kinds first, files second: the many table files must not crowd out the few that hold it all together.
          let kinds = files |> Array.groupBy kind
          let name, ofKind = kinds[random.Next kinds.Length]
          let file = ofKind[random.Next ofKind.Length]
          let what = damage random file
          let result = outcome expected directory environment
          Directory.Delete(directory, true)

          match result with
          | Wrong detail -> failtestf "seed %d, trial %d, %s: %s: %s" Seed.current trial (nameOf file) what detail
          | Refused message when not (message.Contains directory) -> failtestf "the message does not name %s: %s" directory message
          | Refused message when name = "SST" && not (message.Contains(nameOf file)) ->
              failtestf "seed %d, trial %d, %s: %s: the message does not name the file: %s" Seed.current trial (nameOf file) what message
          | Refused _ -> name, AtRead
          | Right false -> name, AtVerify
          | Right true -> name, Never ]

let private printSummary what results =
    for name, outcomes in results |> List.groupBy fst do
        let counts = outcomes |> List.countBy snd |> List.map (fun (found, count) -> $"%d{count} %A{found}")
        printfn "%s, %s: %s" what name (String.concat ", " counts)

let private countDetected found name results = results |> List.filter (fun result -> result = (name, found)) |> List.length

/// Bytes of the blocks that hold a table file's entries, at its beginning, as its properties say.
let private entryBytes (file: string) =
    let property = "data.size"B
    let bytes = File.ReadAllBytes file
    let mutable at = bytes.AsSpan().IndexOf(ReadOnlySpan property) + property.Length
    let mutable size, shift = 0, 0

    while bytes[at] >= 0x80uy do
        size <- size ||| (int (bytes[at] &&& 0x7Fuy) <<< shift)
        shift <- shift + 7
        at <- at + 1

    size ||| (int bytes[at] <<< shift)

let private flip (random: Random) (file: string) =
    let bytes = File.ReadAllBytes file
    let at = random.Next bytes.Length
    let mask = byte (1 <<< random.Next 8)
    bytes[at] <- bytes[at] ^^^ mask
    File.WriteAllBytes(file, bytes)
    $"bit 0x%02x{mask} of byte {at} flipped"

let private truncate (random: Random) (file: string) =
    let length = int (FileInfo(file).Length)
    let kept = random.Next length
    use stream = File.OpenWrite file
    stream.SetLength(int64 kept)
    $"cut from {length} to {kept} bytes"

let private remove (_: Random) (file: string) =
    File.Delete file
    "removed"

let tests =
    testList
        "damaged files"
        [ testCase "a table with a flipped bit is correct or refused" (fun () ->
              let results = sweep (Scale.pick 80 6_000) flip
              printSummary "flipped" results

              for name in [ "SST"; "CURRENT"; "FLUSHED"; "MANIFEST" ] do
                  Expect.isGreaterThan (countDetected AtRead name results) 0 $"flips in {name} are found"

              // What is never found changes nothing that is read. RocksDB checks neither a table file's properties, which only tools look at, nor
              // what a crash may have torn at a manifest's end.
              for name in [ "CURRENT"; "FLUSHED" ] do
                  Expect.equal (countDetected Never name results) 0 $"every flip in {name} is found")

          testCase "a table with a truncated file is correct or refused" (fun () ->
              let results = sweep (Scale.pick 40 2_000) truncate
              printSummary "cut" results

              for name in [ "SST"; "CURRENT"; "FLUSHED" ] do
                  Expect.isGreaterThan (countDetected AtRead name results) 0 $"cuts of {name} are found"

                  Expect.equal
                      (countDetected Never name results + countDetected AtVerify name results)
                      0
                      $"every cut of {name} is found at once")

          testCase "a table with a missing file is correct or refused" (fun () ->
              let results = sweep (Scale.pick 40 400) remove
              printSummary "removed" results

              for name in [ "SST"; "CURRENT"; "FLUSHED"; "MANIFEST" ] do
                  Expect.isGreaterThan (countDetected AtRead name results) 0 $"a missing {name} is found"

                  Expect.equal
                      (countDetected Never name results + countDetected AtVerify name results)
                      0
                      $"every missing {name} is found at once")

          testCase "a damaged table file is named in the error, although RocksDB names another one" (fun () ->
              use scratch = new TempDirectory()
              use environment = Store.environment StorageOptions.Default
              let intact = scratch.PathOf "sound"
              build intact environment
              readAll intact environment |> ignore
              let file = Directory.GetFiles(intact, "*.sst") |> Array.minBy (fun file -> FileInfo(file).Length) |> nameOf
              let length = int (FileInfo(Path.Combine(intact, file)).Length)
              let entries = entryBytes (Path.Combine(intact, file))
              let mutable refusals = 0

              for at in 0 .. Scale.pick 40 3 .. length - 1 do
                  let directory = scratch.PathOf $"byte-{at}"
                  copy intact directory
                  let bytes = File.ReadAllBytes(Path.Combine(directory, file))
                  bytes[at] <- bytes[at] ^^^ 0xffuy
                  File.WriteAllBytes(Path.Combine(directory, file), bytes)

                  try
                      readAll directory environment |> ignore
                      // Nothing that is read needs it, an overwritten record say: then verifying finds it.
                      if at < entries then
                          Expect.isFalse (verifies directory environment) $"byte {at} is among the entries, and nobody noticed"
                  with :? StorageCorruptionException as e ->
                      refusals <- refusals + 1
                      Expect.stringContains e.Message file $"byte {at} of {length}"

                  let names = Directory.GetFileSystemEntries(scratch.PathOf ".") |> Array.map nameOf
                  Expect.isFalse (names |> Array.exists _.Contains("links")) "nothing is left of the search"
                  Directory.Delete(directory, true)

              Expect.isGreaterThan refusals 0 "some are refused")

          testCase "a manifest with a changed record type is refused, although RocksDB would read it for ever" (fun () ->
              use scratch = new TempDirectory()
              use environment = Store.environment StorageOptions.Default
              let intact = scratch.PathOf "sound"
              build intact environment
              let expected = readAll intact environment
              let manifest = Directory.GetFiles(intact, "MANIFEST*") |> Array.exactlyOne
              let bytes = File.ReadAllBytes manifest
              // A record is [checksum u32][length u16][type u8][data]. This is the type of the second one.
              let at = 7 + int (BitConverter.ToUInt16(bytes, 4)) + 6

              for value in List.except [ bytes[at] ] [ 0uy .. 255uy ] do
                  let directory = scratch.PathOf $"type-{value}"
                  copy intact directory
                  File.WriteAllBytes(Path.Combine(directory, nameOf manifest), Array.updateAt at value bytes)

                  match outcome expected directory environment with
                  | Refused message -> Expect.stringContains message (nameOf manifest) $"type {value}"
                  | other -> failtestf "type %d: %A" value other

                  Directory.Delete(directory, true))

          testCase "a forged backup cannot hide a changed record type" (fun () ->
              use scratch = new TempDirectory()
              let record (kind: byte) = [| 0uy; 0uy; 0uy; 0uy; 1uy; 0uy; kind; 42uy |]

              for trick, current, kinds in
                  [ "a slash in CURRENT", "/MANIFEST-000005\n", [ 1uy; 5uy ]
                    "a record of type 0", "MANIFEST-000005\n", [ 1uy; 0uy; 5uy ] ] do
                  let directory = Directory.CreateDirectory(scratch.PathOf trick).FullName
                  File.WriteAllText(Path.Combine(directory, "CURRENT"), current)
                  File.WriteAllBytes(Path.Combine(directory, "MANIFEST-000005"), kinds |> List.map record |> Array.concat)
                  Expect.stringContains (string (WalHeaderCheck.FindDamage directory)) "MANIFEST-000005" trick)

          testCase "what a power loss may leave is not taken for a changed record type" (fun () ->
              use scratch = new TempDirectory()
              use environment = Store.environment StorageOptions.Default
              let directory = scratch.PathOf "table"
              build directory environment
              let expected = readAll directory environment
              let manifest = Directory.GetFiles(directory, "MANIFEST*") |> Array.exactlyOne
              // Data that was never synced, and that would be a record of type 5 at any offset.
              let unsynced = Array.create 100 5uy
              // The page before it did not reach the disk.
              File.AppendAllBytes(manifest, Array.append (Array.zeroCreate<byte> 4_096) unsynced)
              // CURRENT does not name this manifest yet.
              File.WriteAllBytes(Path.Combine(directory, "MANIFEST-000999"), unsynced)

              match outcome expected directory environment with
              | Right true -> ()
              | other -> failtestf "%A" other)

          testCase "a truncated manifest is refused, although RocksDB accepts it" (fun () ->
              use scratch = new TempDirectory()
              use environment = Store.environment StorageOptions.Default
              let directory = scratch.PathOf "table"
              let mutable manifest, early = "", 0L

              using (Store.openAt directory environment) (fun store ->
                  Store.put store "a" "1"
                  store.Flush()
                  manifest <- Directory.GetFiles(directory, "MANIFEST*") |> Array.exactlyOne
                  early <- FileInfo(manifest).Length
                  Store.put store "a" "2"
                  store.Flush())

              use stream = File.OpenWrite manifest
              Expect.isGreaterThan stream.Length early "the second flush is at the end of the manifest"
              stream.SetLength early
              stream.Dispose()

              let refusal = Expect.throwsC (fun () -> Store.openAt directory environment |> ignore) id
              Expect.isTrue (refusal :? StorageCorruptionException) "corruption"
              Expect.stringContains refusal.Message "had been flushed" "by what was flushed") ]
