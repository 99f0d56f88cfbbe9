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
let private noise () = Convert.ToBase64String(RandomNumberGenerator.GetBytes 50_000)
let private hashOf (bytes: byte array) = Convert.ToHexStringLower(XxHash128.Hash bytes)
let private field (name: string) (node: JsonNode | null) = nonNull (nonNull node).[name]

/// Flips a bit in a file that a node may have open.
let private rot (path: string) =
    use file = File.Open(path, FileMode.Open, FileAccess.ReadWrite, FileShare.ReadWrite)
    let bytes = Array.zeroCreate<byte>(int file.Length)
    file.ReadExactly(bytes, 0, bytes.Length)
    file.Position <- 0L
    file.Write(flip bytes, 0, bytes.Length)

/// Rewrites a backup with each damage in turn, as 1.0.0-rc.1 made it of a damaged table: all hashes match.
let private damagedAtSource (place: string) (id: string) =
    let manifest () = filesIn place $"{id}-*.json" |> Array.exactlyOne
    let original = File.ReadAllText(manifest ()).Replace("\"isChecked\": true", "\"isChecked\": false")
    let filesOf json = (field "files" (field "tables" json).[0]).AsArray()

    seq {
        for index, file in Seq.indexed (filesOf (JsonNode.Parse original)) do
            for how, content in damages (File.ReadAllBytes(Path.Combine(place, "files", string (field "stored" file)))) do
                let json = JsonNode.Parse original

                match content with
                | None -> (filesOf json).RemoveAt index
                | Some bytes ->
                    let entry: JsonNode = unbox (filesOf json).[index]
                    File.WriteAllBytes(Path.Combine(place, "files", "damaged"), bytes)
                    entry["stored"] <- JsonValue.Create "damaged"
                    entry["hash"] <- JsonValue.Create(hashOf bytes)
                    entry["bytes"] <- JsonValue.Create bytes.Length

                let encoded = Encoding.UTF8.GetBytes(string json)
                File.Delete(manifest ())
                File.WriteAllBytes(Path.Combine(place, "backups", $"{id}-{hashOf encoded}.json"), encoded)
                string (field "name" file), how
    }

let private inStorage =
    drill "any damage to any stored file fails verify, with and without encryption" (fun fleet ->
        task {
            let! node = fleet.Leader()
            let! _ = node.Put("a", noise ())

            for place, key in [ fleet.Path "plain", ""; fleet.Path "secret", "--encryption-key-file " + newKey (fleet.Path "key") ] do
                let! _ = create node $"{place} {key}"

                for path in filesIn place "*" do
                    let original = File.ReadAllBytes path

                    for how, content in damages original do
                        File.Delete path
                        content |> Option.iter (fun bytes -> File.WriteAllBytes(path, bytes))
                        let! verified = regatta $"backup verify {place} {key}"
                        Expect.notEqual verified.Code 0 $"verify: {path}, {how}"

                    File.WriteAllBytes(path, original)

                do! regatta $"backup verify {place} {key}" |> succeeds
                do! node.Run $"backup restore {place} {key} --replace --yes" |> succeeds
        })

let private atSource =
    drill "a backup of a table with any damaged file fails verify, or restores the right value" (fun fleet ->
        task {
            let place, value = fleet.Path "backups", noise ()
            let! node = fleet.Leader()
            let! _ = node.Put("a", value)
            let! id = create node place
            let mutable noticed = 0

            for name, how in damagedAtSource place id do
                let! verified = regatta $"backup verify {place}"

                if verified.Code = 0 then
                    let! restored = node.Run $"backup restore {place} --as copy --replace --yes"
                    Expect.equal restored.Code 0 $"{name}, {how}: {restored.Errors}"
                    do! node.Run "kv get a -t copy" |> shows value
                else
                    Expect.stringContains verified.Errors "was already damaged" $"{name}, {how}"
                    noticed <- noticed + 1

            Expect.isGreaterThan noticed 12 "cases in which verify failed"
        })

let private lastGood =
    drill "pruning keeps the last good backup, and a new backup repairs the files that it shares" (fun fleet ->
        task {
            let place = fleet.Path "backups"
            let! node = fleet.Leader()

            let keeps expected =
                task {
                    let! pruned = regatta $"backup prune {place} --keep 1"
                    let! kept = ids place
                    Expect.equal kept expected pruned.Errors
                    Expect.equal (pruned.Errors.Contains "is kept, because") (kept.Length > 1) "the warning"
                }

            let! _ = create node place
            let! _ = node.Put("a", "1")
            let! good = create node place
            let! _ = node.Put("a", noise ())
            let! rotten = create node place
            rot (largest place "*")
            do! keeps [ good; rotten ]

            // A merge may replace any file of the node, but its CURRENT stays the same.
            for path in filesIn (Path.Combine(place, "files")) "*" |> Array.filter (fun path -> FileInfo(path).Length > 0L) do
                File.WriteAllBytes(path, Array.zeroCreate<byte>(int (FileInfo path).Length))

            let! repairing = node.Run $"backup create {place}"
            Expect.stringContains repairing.Errors "was copied again" "the warning"
            do! regatta $"backup verify {place}" |> succeeds
            let! all = ids place
            do! keeps [ List.last all ]

            let! unchecked = create node place
            damagedAtSource place unchecked |> Seq.find (fun (name, _) -> Path.GetExtension name = ".sst") |> ignore
            do! keeps [ List.last all; unchecked ]
        })

let private otherNode =
    drill "another node supplies a table that is damaged on the first, for manual and scheduled backups" (fun fleet ->
        task {
            let scheduled = fleet.Path "scheduled"
            let nodes = fleet.LeaderSite(3, [ "--backup.storage"; scheduled; "--backup.interval"; "2s"; "--backup.keep"; "0" ])
            do! Fleet.Start nodes
            let! _ = nodes[0].Put("a", noise ())
            let! _ = create nodes[0] (fleet.Path "flushed")
            rot (largest (Path.Combine(nodes[0].Data, "tables")) "*.sst")
            let! revision = nodes[1].Put("b", "1")
            let place = fleet.Path "backups"
            do! regatta $"backup create {place} --endpoints {nodes[0].Endpoint},{nodes[1].Endpoint}" |> succeeds
            do! regatta $"backup verify {place}" |> succeeds
            let hasRevision = List.exists (fun (row: string array) -> int64 row[2] = revision)
            do! eventually "a scheduled backup has the last write" hasRevision (fun () -> rows scheduled)
            do! regatta $"backup verify {scheduled}" |> succeeds
        })

let private noGoodCopy =
    drill "scheduled backups leave out a table without a good copy, say so, and keep its last backup" (fun fleet ->
        task {
            let place, value = fleet.Path "backups", noise ()
            let every interval = [ "--backup.storage"; place; "--backup.interval"; interval; "--backup.keep"; "1" ]
            let! node = fleet.Leader()
            let! _ = node.Put("a", value)
            do! runAll node.Run [ "table create other"; "kv put b 1 -t other" ]
            do! node.Stop()
            do! node.Start(every "1h")
            do! eventually "there is a backup" (List.isEmpty >> not) (fun () -> ids place)
            let! complete = ids place
            let! root = node.Run "access token create root" |> output
            let run (line: string) = node.Run $"{line} --token={root}"
            do! runAll run [ "access grant root * admin"; "kv put b 2 -t other" ]
            do! node.Stop()
            rot (largest (Path.Combine(node.Data, "tables")) "*.sst")

            node.Launch(every "1s")
            do! until "three backups were made and pruned" (fun () -> task { return fleet.Log.Split($"was made in {place}").Length > 5 })
            do! untilPrints "the last scheduled backup is incomplete" (fun () -> run "status")
            do! untilPrints "no backup has data from the last two" (fun () -> run "status")
            do! node.Stop()
            let! kept = rows place
            let newest = (List.last kept)[0]
            Expect.equal (List.distinct [ for row in kept -> row[1], row[5] ]) [ "default", "yes"; "other", "yes"; "other", "no" ] "kept"
            Expect.isLessThanOrEqual kept.Length 4 "older incomplete backups are pruned"
            Expect.stringContains (File.ReadAllText(largest place $"{newest}-*.json")) "\"catalogue\": null" "partial for 1.0.0-rc.1"

            let! built = fleet.Leader()
            let! token = built.Run "access token create root" |> output

            for option, chosen in [ "", complete.Head; $"--backup {newest}", newest ] do
                let! plan = built.Run $"backup restore {place} {option} --replace --dry-run --token={token}" |> output
                Expect.stringContains plan $"restore backup {chosen}" "the choice"
                Expect.stringContains plan $"backup {newest} is incomplete: it lacks the damaged table default" "the warning"
                Expect.stringContains plan $"access rules and tokens of backup {newest}" "the rules"

            // A restart neither forgets the finding nor makes a backup. The repair ends the finding.
            node.Launch(every "1h")
            do! untilPrints "the last scheduled backup is incomplete" (fun () -> run "status")
            let! after = ids place
            Expect.equal (List.last after) newest "the last backup"
            do! run $"backup restore {place} --tables default --replace --yes" |> succeeds
            do! run "kv get a" |> shows value
            do! run "status --wait 60s" |> succeeds
            do! node.Stop()
            do! node.Start(every "1s")
            do! eventually "only a complete backup is left" (List.forall (Array.contains "yes")) (fun () -> rows place)
        })

let tests = testList "damaged backups" (List.map Tier.medium [ inStorage; atSource; lastGood; otherNode; noGoodCopy ])
