/// A backup that verifies can be restored, and damage does not displace a good one.
module Regatta.Scenario.Tests.BackupDamageTests

open System
open System.IO
open System.IO.Hashing
open System.Security.Cryptography
open System.Text
open System.Text.Json.Nodes
open Expecto
open Regatta.Scenario.Tests.BackupTests
open Regatta.Testing
open Regatta.Testing.Sites

let private flip (bytes: byte array) = Array.updateAt (bytes.Length / 3) (bytes[bytes.Length / 3] ^^^ 1uy) bytes

/// The contents that damage can leave. None is a missing file.
let private damages (bytes: byte array) =
    [ if bytes.Length > 0 then
          "a flipped bit", Some(flip bytes)
          "cut short", Some(Array.take (bytes.Length / 2) bytes)
          "empty", Some [||]
      "missing", None ]

let private filesIn (directory: string) pattern = Directory.GetFiles(directory, pattern, SearchOption.AllDirectories)
let private largest directory pattern = filesIn directory pattern |> Array.maxBy (fun path -> FileInfo(path).Length)

/// RocksDB numbers its SST and blob files.
let private dataFiles = "0*"

let private noise () = Convert.ToBase64String(RandomNumberGenerator.GetBytes 50_000)
let private hashOf (bytes: byte array) = Convert.ToHexStringLower(XxHash128.Hash bytes)
let private field (name: string) (node: JsonNode | null) = nonNull (nonNull node).[name]

/// Flips a bit in a file that a node may have open.
let private flipBitInFile (path: string) =
    use file = File.Open(path, FileMode.Open, FileAccess.ReadWrite, FileShare.ReadWrite)
    let bytes = Array.zeroCreate<byte>(int file.Length)
    file.ReadExactly(bytes, 0, bytes.Length)
    file.Position <- 0L
    file.Write(flip bytes, 0, bytes.Length)

/// Rewrites a backup with each damage in turn, as if a damaged table had been backed up unchecked: all hashes match.
let private damagedAtSource (location: string) (id: string) =
    let manifest () = filesIn location $"{id}-*.json" |> Array.exactlyOne
    let original = File.ReadAllText(manifest ()).Replace("\"isChecked\": true", "\"isChecked\": false")
    let filesOf json = (field "files" (field "tables" json).[0]).AsArray()

    seq {
        for index, file in Seq.indexed (filesOf (JsonNode.Parse original)) do
            for damageName, content in damages (File.ReadAllBytes(Path.Combine(location, "files", string (field "stored" file)))) do
                let json = JsonNode.Parse original

                match content with
                | None -> (filesOf json).RemoveAt index
                | Some bytes ->
                    let entry: JsonNode = unbox (filesOf json).[index]
                    File.WriteAllBytes(Path.Combine(location, "files", "damaged"), bytes)
                    entry["stored"] <- JsonValue.Create "damaged"
                    entry["hash"] <- JsonValue.Create(hashOf bytes)
                    entry["bytes"] <- JsonValue.Create bytes.Length

                let encoded = Encoding.UTF8.GetBytes(string json)
                File.Delete(manifest ())
                File.WriteAllBytes(Path.Combine(location, "backups", $"{id}-{hashOf encoded}.json"), encoded)
                string (field "name" file), damageName
    }

let private inStorage =
    onRealNodes "any damage to any stored file fails verify, with and without encryption" (fun fleet ->
        task {
            let! node = fleet.Leader()
            let! _ = node.Put("a", noise ())

            for location, key in [ fleet.Path "plain", ""; fleet.Path "secret", "--encryption-key-file " + newKey (fleet.Path "key") ] do
                let! _ = create node $"{location} {key}"

                for path in filesIn location "*" do
                    let original = File.ReadAllBytes path

                    for damageName, content in damages original do
                        File.Delete path
                        content |> Option.iter (fun bytes -> File.WriteAllBytes(path, bytes))
                        let! verified = regatta $"backup verify {location} {key}"
                        Expect.notEqual verified.Code 0 $"verify: {path}, {damageName}"

                    File.WriteAllBytes(path, original)

                do! regatta $"backup verify {location} {key}" |> succeeds
                do! node.Run $"backup restore {location} {key} --replace --yes" |> succeeds
        })

let private atSource =
    onRealNodes "a backup of a table with any damaged file fails verify, or restores the right value" (fun fleet ->
        task {
            let location, value = fleet.Path "backups", noise ()
            let! node = fleet.Leader()
            let! _ = node.Put("a", value)
            let! id = create node location
            let mutable noticed = 0

            for name, damageName in damagedAtSource location id do
                let! verified = regatta $"backup verify {location}"

                if verified.Code = 0 then
                    let! restored = node.Run $"backup restore {location} --as copy --replace --yes"
                    Expect.equal restored.Code 0 $"{name}, {damageName}: {restored.Errors}"
                    do! node.Run "kv get a -t copy" |> expectOutput value
                else
                    Expect.stringContains verified.Errors "was already damaged" $"{name}, {damageName}"
                    Expect.isFalse (verified.Errors.Contains "backed up: default: ") verified.Errors
                    noticed <- noticed + 1

            Expect.isGreaterThan noticed 12 "cases in which verify failed"
        })

let private lastGood =
    onRealNodes "pruning keeps the last good backup, and a new backup repairs the files that it shares" (fun fleet ->
        task {
            let location = fleet.Path "backups"
            let! node = fleet.Leader()

            let keeps expected =
                task {
                    let! pruned = regatta $"backup prune {location} --keep 1"
                    let! retained = backupIds location
                    Expect.equal retained expected pruned.Errors
                    Expect.equal (pruned.Errors.Contains "is kept, because") (retained.Length > 1) "the warning"
                }

            let! _ = create node location
            let! _ = node.Put("a", "1")
            let! good = create node location
            let! _ = node.Put("a", noise ())
            let! rotten = create node location
            flipBitInFile (largest location "*")
            do! keeps [ good; rotten ]

            // A merge may replace any file of the node, but its CURRENT stays the same.
            for path in filesIn (Path.Combine(location, "files")) "*" |> Array.filter (fun path -> FileInfo(path).Length > 0L) do
                File.WriteAllBytes(path, Array.zeroCreate<byte>(int (FileInfo path).Length))

            let! repairing = node.Run $"backup create {location}"
            Expect.stringContains repairing.Errors "was copied again" "the warning"
            do! regatta $"backup verify {location}" |> succeeds
            let! all = backupIds location
            do! keeps [ List.last all ]

            let! unchecked = create node location
            damagedAtSource location unchecked |> Seq.find (fun (name, _) -> Path.GetExtension name = ".sst") |> ignore
            do! keeps [ List.last all; unchecked ]
        })

let private otherNode =
    onRealNodes "another node supplies a table that is damaged on the first, for manual and scheduled backups" (fun fleet ->
        task {
            let scheduled = fleet.Path "scheduled"
            let nodes = fleet.LeaderSite(3, [ "--backup.storage"; scheduled; "--backup.interval"; "2s"; "--backup.keep"; "0" ])
            do! Fleet.Start nodes
            let! _ = nodes[0].Put("a", noise ())
            let! _ = create nodes[0] (fleet.Path "flushed")
            flipBitInFile (largest (Path.Combine(nodes[0].Data, "tables")) dataFiles)
            let! revision = nodes[1].Put("b", "1")
            let location = fleet.Path "backups"
            do! regatta $"backup create {location} --endpoints {nodes[0].Endpoint},{nodes[1].Endpoint}" |> succeeds
            do! regatta $"backup verify {location}" |> succeeds
            let hasRevision = List.exists (fun (row: string array) -> int64 row[2] = revision)
            do! eventually "a scheduled backup has the last write" hasRevision (fun () -> rows scheduled)
            do! regatta $"backup verify {scheduled}" |> succeeds
        })

let private noGoodCopy =
    onRealNodes "scheduled backups leave out a table without a good copy, say so, and keep its last backup" (fun fleet ->
        task {
            let location, value = fleet.Path "backups", noise ()
            let every interval = [ "--backup.storage"; location; "--backup.interval"; interval; "--backup.keep"; "1" ]
            let! node = fleet.Leader()
            let! _ = node.Put("a", value)
            do! runAll node.Run [ "table create other"; "kv put b 1 -t other" ]
            do! node.Stop()
            do! node.Start(every "1h")
            do! eventually "there is a backup" (List.isEmpty >> not) (fun () -> backupIds location)
            let! complete = backupIds location
            let! root = node.Run "access token create root" |> output
            let run (line: string) = node.Run $"{line} --token={root}"
            do! runAll run [ "access grant root * admin"; "kv put b 2 -t other" ]
            do! node.Stop()
            flipBitInFile (largest (Path.Combine(node.Data, "tables")) dataFiles)

            node.Launch(every "1s")

            do!
                until "three backups were made and pruned" (fun () ->
                    task { return fleet.Log.Split($"was made in {location}").Length > 5 })

            do! untilPrints "the last scheduled backup is incomplete" (fun () -> run "status")
            do! untilPrints "no backup has data from the last two" (fun () -> run "status")
            do! node.Stop()
            let! retained = rows location
            let newest = (List.last retained)[0]

            Expect.equal
                (List.distinct [ for row in retained -> row[1], row[5] ])
                [ "default", "yes"; "other", "yes"; "other", "no" ]
                "kept"

            Expect.isLessThanOrEqual retained.Length 4 "older incomplete backups are pruned"

            Expect.stringContains
                (File.ReadAllText(largest location $"{newest}-*.json"))
                "\"catalogue\": null"
                "the backup is not complete"

            let! built = fleet.Leader()
            let! token = built.Run "access token create root" |> output

            for option, chosen in [ "", complete.Head; $"--backup {newest}", newest ] do
                let! plan = built.Run $"backup restore {location} {option} --replace --dry-run --token={token}" |> output
                Expect.stringContains plan $"restore backup {chosen}" "the choice"
                Expect.stringContains plan $"backup {newest} is incomplete: it lacks the damaged table default" "the warning"
                Expect.stringContains plan $"access rules and tokens of backup {newest}" "the rules"

            // A restart neither forgets the finding nor makes a backup. The repair ends the finding.
            node.Launch(every "1h")
            do! untilPrints "the last scheduled backup is incomplete" (fun () -> run "status")
            let! after = backupIds location
            Expect.equal (List.last after) newest "the last backup"
            do! run $"backup restore {location} --tables default --replace --yes" |> succeeds
            do! run "kv get a" |> expectOutput value
            do! run "status --wait 60s" |> succeeds
            do! node.Stop()
            do! node.Start(every "1s")
            do! eventually "only a complete backup is left" (List.forall (Array.contains "yes")) (fun () -> rows location)
        })

let private errorText =
    simulated "a restore of several tables names the damaged one once" (fun fleet ->
        task {
            let location = fleet.Path "backups"
            let! node = fleet.Leader()
            do! runAll node.Run [ "kv put a 1"; "table create other"; $"backup create {location}" ]
            filesIn (Path.Combine(location, "files")) "*" |> Array.iter File.Delete
            let! restored = node.Run $"backup restore {location} --replace --yes"
            Expect.isMatch restored.Errors @"not restored: default, other\)\. Table default: files/\S+ is missing" "the error"
        })

let tests =
    testList "damaged backups" (List.map Tier.medium [ inStorage; atSource; lastGood; otherNode; noGoodCopy; errorText ])
