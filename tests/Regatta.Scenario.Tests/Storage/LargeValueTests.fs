/// Large and old values on real nodes, and when nodes begin to store them in storage version 13.
module Regatta.Scenario.Tests.LargeValueTests

open System.IO
open System.IO.Compression
open System.Net
open System.Net.Http
open System.Threading.Tasks
open Expecto
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Testing.Sites

let large (text: string) = text.PadRight(100_000, '.')

let private versionOf (data: string) =
    use identity = System.Text.Json.JsonDocument.Parse(File.ReadAllText(Path.Combine(data, "node.json")))
    identity.RootElement.GetProperty("formatVersion").GetInt32()

let untilUpgraded (data: string) = until $"{data} has storage version 13" (fun () -> Task.FromResult(versionOf data = 13))

let expectValue (node: Node) (arguments: string) (expected: string) =
    task {
        let! value = node.Run $"kv get {arguments}" |> output
        Expect.isTrue (value = expected) $"the value of {arguments}"
    }

let private everyApi =
    onRealNodes "a table without an etcd port is read at a past revision by the command and over HTTP, also at a new site" (fun fleet ->
        task {
            let! leader = fleet.Leader withoutEtcd
            do! untilUpgraded leader.Data
            let! written = leader.Run $"""kv put old/a {large "1"}""" |> output
            let first = int64 (written.Split(' ')[1])
            do! runAll leader.Run [ "kv del old/a"; "kv put new 2" ]
            let! follower = fleet.Follower(leader, withoutEtcd)
            do! untilPrints "2" (fun () -> follower.Run "kv get new")
            use http = new HttpClient(new SocketsHttpHandler(UseProxy = false))

            for node in [ leader; follower ] do
                do! expectValue node $"old/a --revision {first}" (large "1")
                let! names = node.Run $"kv list --revision {first} -o simple" |> output
                Expect.equal names "old/" "the folders"
                let! value = http.GetStringAsync $"{node.Rest}/v1/kv/default/old/a?revision={first}"
                Expect.isTrue (value = large "1") "the value over HTTP"
                let! page = http.GetStringAsync $"{node.Rest}/v1/kv/default?keys_only=true&revision={first}"
                Expect.isTrue (page.Contains "old/a" && not (page.Contains "\"new\"")) $"the listing over HTTP: {page}"
                let! waiting = http.GetAsync $"{node.Rest}/v1/kv/default/new?wait=1s&revision={first}"
                Expect.equal waiting.StatusCode HttpStatusCode.BadRequest "waiting for the past to change"
        })

let private copies =
    onRealNodes "large values pass through a backup, a restore and an import" (fun fleet ->
        task {
            let location, dump = fleet.Path "backups", fleet.Path "dump.jsonl"
            let! leader = fleet.Leader()
            do! untilUpgraded leader.Data
            let! _ = leader.Put("a", large "1")
            do! leader.Run $"backup create {location}" |> succeeds
            do! regatta $"backup verify {location}" |> succeeds

            let! other = fleet.Leader()
            do! other.Run $"backup restore {location} --tables default --as restored --yes" |> succeeds
            do! expectValue other "a -t restored" (large "1")
            let! exported = leader.Run "export" |> output
            File.WriteAllText(dump, exported)
            do! other.Run $"import {dump} --replace --yes" |> succeeds
            do! expectValue other "a" (large "1")
            let blobFiles = Directory.GetFiles(Path.Combine(other.Data, "tables"), "*.blob", SearchOption.AllDirectories)
            Expect.hasLength blobFiles 2 "blob files of the restored and the imported table"
        })

let private heldUp =
    onRealNodes "an upgraded leader site keeps storage version 12 until a silent site has reported, and names that site" (fun fleet ->
        task {
            let stored = fleet.Path "stored"
            ZipFile.ExtractToDirectory(Path.Combine(Baseline.directory, "data", "1.0.0-rc.3.zip"), stored)
            let site name = named name @ [ "--data-dir"; Path.Combine(stored, name) ]
            let! leader = fleet.Leader(site "eu")
            do! fleet.WaitForLog "Storage version stays at 12 until these sites can read 13: us"
            let! status = leader.Run "status"
            Expect.isMatch status.Errors "read storage version 13: us" "the status"
            let! _ = leader.Put("a", large "1")
            Expect.equal (versionOf (Path.Combine(stored, "eu"))) 12 "the version meanwhile"

            let! follower = fleet.Follower(leader, site "us")
            do! untilUpgraded (Path.Combine(stored, "eu"))
            do! untilUpgraded (Path.Combine(stored, "us"))
            let! revision = leader.Put("a", large "2")
            do! follower.WaitForRevision revision
            do! expectValue follower $"a --revision {revision - 1L}" (large "1")
            do! expectValue follower "a" (large "2")
        })

let tests = testList "large values" [ everyApi; Tier.medium copies; Tier.medium heldUp ]
