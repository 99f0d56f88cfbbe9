/// tests/baselines/data has an archive for each version: data directories, a backup, and what that version answered about them.
module Regatta.Scenario.Tests.StoredDataTests

open System.IO
open System.IO.Compression
open System.Text.Json
open Expecto
open Regatta.Protocol
open Regatta.Testing
open Regatta.Testing.Sites

let private archives = Path.Combine(Baseline.directory, "data")

/// Without a limit on age, because the archives must not expire.
let private site (stored: string) (name: string) = named name @ [ "--data-dir"; Path.Combine(stored, name); "--changelog.max-age"; "0s" ]

let private queries =
    [ "kv list"
      "kv get flushed"
      "kv get logged"
      "kv get leased"
      "kv history flushed"
      "kv history deleted"
      "kv get flag -t staged"
      "access list" ]

/// One line for each value of the answer, so that a later version may add fields.
let private runQuery (node: Node) (query: string) =
    task {
        let! answer = node.Run $"{query} -o jsonl" |> output
        let records = answer.Split '\n'

        return
            [ $"{query}: {records.Length} records"
              for path, value in Baseline.jsonValues ("[" + String.concat "," records + "]") do
                  if value.ValueKind <> JsonValueKind.Object && value.ValueKind <> JsonValueKind.Array then
                      $"{query}: {path} = {value.GetRawText()}" ]
    }

let private write (archive: string) (fleet: Fleet) =
    task {
        let stored, plan = fleet.Path "stored", fleet.Path "plan.yaml"
        File.WriteAllText(plan, "rings: [{ name: canary, sites: [us], bake: 0s }, { name: world, approve: true }]")
        let! leader = fleet.Leader(site stored "eu")
        let! follower = fleet.Follower(leader, site stored "us")
        let! lease = Etcd.Lease.LeaseClient(leader.Etcd).LeaseGrantAsync(Etcd.LeaseGrantRequest(TTL = 3600L))
        let! _ = leader.Put("leased", "held", lease.ID)

        do!
            runAll
                leader.Run
                [ "access grant * * admin"
                  "access grant reader default read"
                  "access token create reader"
                  "limit set write-rate reader 100/s"
                  "table create dropped"
                  "table delete dropped --yes"
                  "table create staged"
                  "kv put flag off -t staged"
                  $"release init staged --plan {plan}"
                  "kv put flag on -t staged@draft"
                  "release start staged --yes"
                  "kv put flushed first -m why"
                  "kv put flushed second"
                  "kv put deleted gone"
                  "kv del deleted"
                  $"backup create {stored}/backups" ]

        do! untilPrints "\"on\"" (fun () -> follower.Run "kv get flag -t staged -o jsonl")
        // A running release would go on when the data is read.
        do! leader.Run "release pause staged" |> succeeds
        // The backup has flushed the tables. This write is only in the log when the nodes are killed.
        let! revision = leader.Put("logged", "last")
        do! follower.WaitForRevision revision

        for name, node, extraQueries in [ "us", follower, []; "eu", leader, [ "release log staged"; "limit list write-rate" ] ] do
            for query in queries @ extraQueries do
                let! answer = runQuery node query
                File.AppendAllLines(Path.Combine(stored, name + ".txt"), answer)

            do! node.Stop()
            // Otherwise the node would see that it starts from a copy, which an upgraded node does not.
            File.Delete(Path.Combine(stored, name, "place"))

        // RocksDB's diagnostics describe this machine.
        for file in Directory.GetFiles(stored, "LOG*", SearchOption.AllDirectories) do
            File.Delete file

        ZipFile.CreateFromDirectory(stored, archive)
    }

let private expectRecordedOutput (node: Node) (file: string) =
    task {
        for query, recorded in File.ReadAllLines file |> Array.groupBy (fun line -> line.Split(": ")[0]) do
            let! answer = runQuery node query
            Expect.containsAll answer recorded file
    }

let private read (archive: string) (fleet: Fleet) =
    task {
        let stored = fleet.Path(Path.GetFileNameWithoutExtension archive)
        ZipFile.ExtractToDirectory(archive, stored)
        let leader = fleet.LeaderSite(1, site stored "eu").Head
        // The stored release has a deadline, so the leader site must run on the day on which its data was written.
        let recorded = File.ReadLines(Path.Combine(stored, "eu.txt")) |> Seq.findBack _.Contains(".time = ")
        leader.ClockSkew <- System.DateTimeOffset.Parse(recorded.Split('"')[1]).AddMinutes 1. - now ()
        // The follower site starts alone, so its answers come from its own disk.
        let! follower = fleet.Follower(leader, site stored "us")
        do! expectRecordedOutput follower (Path.Combine(stored, "us.txt"))
        do! leader.Start()
        do! expectRecordedOutput leader (Path.Combine(stored, "eu.txt"))
        let! revision = leader.Put("upgraded", "yes")
        do! follower.WaitForRevision revision

        let! empty = fleet.Leader()
        // By name, because the default ignores a backup that is newer than this machine's clock.
        let! listing = regatta $"backup list {stored}/backups -o json" |> output
        let name = Baseline.jsonValues listing |> Map.ofList |> Map.find "$[0].backup"
        do! regatta $"backup verify {stored}/backups --backup {name}" |> succeeds
        do! empty.Run $"backup restore {stored}/backups --backup {name} --replace --yes" |> succeeds

        for key, expected in [ "flushed", "second"; "flag -t staged@draft", "on" ] do
            let! value = empty.Run $"kv get {key}" |> output
            Expect.equal value expected $"{key} in the backup of {archive}"
    }

let private readsEveryVersion =
    taskCase "baseline: the data directories and backups of every version are read" (fun () ->
        task {
            let currentArchive = Path.Combine(Directory.CreateDirectory(archives).FullName, Baseline.version + ".zip")
            if Baseline.isAccepting && not (File.Exists currentArchive) then do! withFleet OwnProcesses (write currentArchive)
            Expect.isTrue (File.Exists currentArchive) $"{currentArchive} is missing: run tests/baselines/accept"

            for archive in Directory.GetFiles(archives, "*.zip") do
                do! withFleet InProcess (read archive)
        })

let private noticesLostSeal =
    onRealNodes "a log that 1.0.0-rc.1 wrote needs no file OPENED, but one that a later version has opened does" (fun fleet ->
        task {
            let leaderOf (version: string) =
                let stored = fleet.Path version
                ZipFile.ExtractToDirectory(Path.Combine(archives, version + ".zip"), stored)
                fleet.LeaderSite(1, site stored "eu").Head

            let upgraded = leaderOf "1.0.0-rc.1"
            do! upgraded.Start()
            do! upgraded.Stop()
            leaderOf "1.0.0-rc.2" |> ignore

            for version in [ "1.0.0-rc.1"; "1.0.0-rc.2" ] do
                let data = Path.Combine(fleet.Path version, "eu")
                File.Delete(Path.Combine(data, "log", "OPENED"))
                let! outcome = (regatta $"leader --data-dir {data}").WaitAsync testTimeout
                Expect.stringContains outcome.Errors "OPENED' is missing" version
        })

let tests = TestList([ readsEveryVersion; noticesLostSeal ], Normal) |> Tier.medium
