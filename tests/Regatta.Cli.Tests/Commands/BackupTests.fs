/// `regatta backup`, with a real node.
module BackupTests

open System
open System.IO
open System.Text.Json
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.Backups
open Regatta.Cli.Running
open Regatta.Client
open Regatta.Protocol.V1
open Regatta.Testing
open ClientCalls
open FakeSite
open Launched

/// A node, and a directory for backups.
let private withNode (body: (string list -> Task<Run.Result>) -> string -> Task<unit>) =
    withTempDirectory (fun directory ->
        task {
            let! node = dev (Path.Combine(directory, "data"))
            do! body (Run.at node.Site) (Path.Combine(directory, "backups"))
            let! stopped = node.Stop()
            Expect.equal stopped (ExitCode.Ok, "") "a clean stop"
        })

/// Runs a command that must succeed; its output.
let private runOk (regatta: string list -> Task<Run.Result>) arguments =
    task {
        let! result = regatta arguments
        Expect.equal (result.Code, CommandOutput.withoutPlan result.Errors) (ExitCode.Ok, "") $"%A{arguments}"
        return result.Output
    }

let private expectRefused (regatta: string list -> Task<Run.Result>) (reason: string) arguments =
    task {
        let! result = regatta arguments
        Expect.equal result.Code ExitCode.Failed $"%A{arguments}"
        Expect.stringContains result.Errors reason $"%A{arguments}"
    }

let private create regatta location =
    task {
        let! output = runOk regatta [ "backup"; "create"; location; "--output"; "json" ]
        let created = JsonDocument.Parse(output).RootElement
        return string (created.GetProperty "backup"), created.GetProperty("bytes").GetInt64(), created.GetProperty("sent_bytes").GetInt64()
    }

let private roundTrip =
    taskCase "a backup gives tables back as they were, and the next one sends only what is new" (fun () ->
        withNode (fun regatta location ->
            task {
                let! _ = runOk regatta [ "kv"; "put"; "a"; "1" ]
                let! _ = runOk regatta [ "table"; "create"; "empty" ]
                let! first, _, fullBackup = create regatta location
                let! _, _, sent = create regatta location
                Expect.isLessThan (2L * sent) fullBackup "bytes that are sent again"
                let! _ = runOk regatta [ "kv"; "put"; "a"; "2" ]
                let! listing = runOk regatta [ "backup"; "list"; location; "--output"; "simple" ]
                Expect.hasLength (listing.Split('\n', StringSplitOptions.RemoveEmptyEntries)) 4 "two tables in each of two backups"

                let restore extraArgs = [ "backup"; "restore"; location; "--backup"; first ] @ extraArgs
                do! expectRefused regatta "table default, because it already exists" (restore [ "--tables"; "default" ])
                do! expectRefused regatta "has no table other" (restore [ "--tables"; "other" ])
                let! _ = runOk regatta (restore [ "--tables"; "default"; "--as"; "copy" ])
                let! _ = runOk regatta (restore [ "--tables"; "empty"; "--as"; "empty-too" ])
                let! copied = runOk regatta [ "kv"; "get"; "a"; "-t"; "copy" ]
                let! present = runOk regatta [ "kv"; "get"; "a" ]
                Expect.equal (copied, present) ("1\n", "2\n") "the copy, and the table that it was made of"
                let! revision = runOk regatta [ "kv"; "put"; "a"; "3"; "-t"; "copy" ]
                Expect.isMatch revision @"\d{13,14}" "the copy continues after a history break"
                let! _ = runOk regatta (restore [ "--replace"; "--yes" ])
                let! replaced = runOk regatta [ "kv"; "get"; "a" ]
                Expect.equal replaced "1\n" "the older state"
                let! tables = runOk regatta [ "table"; "list"; "--output"; "simple" ]
                let names = [ for line in tables.Split('\n', StringSplitOptions.RemoveEmptyEntries) -> line.Split('\t')[0] ]
                Expect.equal names [ "copy"; "default"; "empty"; "empty-too" ] "nothing else is there"
            }))

/// Damages a file in one of several ways.
let private damage (random: Random) (path: string) =
    let bytes = File.ReadAllBytes path

    match random.Next 4 with
    | 0 -> File.Delete path
    | 1 -> File.WriteAllBytes(path, bytes[.. random.Next bytes.Length - 1])
    | 2 -> File.WriteAllBytes(path, Array.append bytes [| 0uy |])
    | _ ->
        let at = random.Next bytes.Length
        File.WriteAllBytes(path, Array.updateAt at (bytes[at] ^^^ (1uy <<< random.Next 8)) bytes)

    fun () -> File.WriteAllBytes(path, bytes)

let private damaged =
    taskCase "every damaged file of a backup is named" (fun () ->
        withNode (fun regatta location ->
            task {
                let! _ = runOk regatta [ "kv"; "put"; "a"; "1" ]
                let! id, _, _ = create regatta location
                use storage = BackupStorageFactory.Open(location, "", TimeProvider.System)
                let backups = BackupRepository(storage, TimeProvider.System)
                let! whole = backups.FindAsync(id, CancellationToken.None)
                let quiet = Progress<BackupProgress>()
                let files = DirectoryInfo(Path.Combine(location, "files")).GetFiles()
                let random = Random Seed.current

                for number in 1 .. Scale.pick 30 1000 do
                    let file = files[random.Next files.Length]
                    let original = File.ReadAllBytes file.FullName
                    // Nothing can be missing in an empty file but the file.
                    let repair =
                        if original.Length = 0 then
                            (File.Delete file.FullName
                             fun () -> File.WriteAllBytes(file.FullName, original))
                        else
                            damage random file.FullName

                    let! problems = backups.VerifyAsync(whole, quiet, CancellationToken.None)
                    Expect.all problems (fun problem -> problem.Contains(file.Name, StringComparison.Ordinal)) $"%A{problems}"
                    Expect.isNonEmpty problems $"damage {number} of {file.Name} (seed {Seed.current})"

                    if number <= 5 then
                        do! expectRefused regatta file.Name [ "backup"; "restore"; location; "--as"; "copy" ]
                        do! expectRefused regatta file.Name [ "backup"; "verify"; location ]

                    repair ()

                let! _ = runOk regatta [ "backup"; "restore"; location; "--as"; "copy" ]
                let manifest = DirectoryInfo(Path.Combine(location, "backups")).GetFiles() |> Array.exactlyOne
                let _ = damage (Random 3) manifest.FullName
                do! expectRefused regatta "is damaged" [ "backup"; "list"; location ]
            }))

let private replaced =
    taskCase "a restored table replaces the old one at the follower site, too, and ends its watches" (fun () ->
        withTempDirectory (fun directory ->
            task {
                let location = Path.Combine(directory, "backups")
                let data = Path.Combine(directory, "data")

                let! sites =
                    launch [] [ "dev"; "--sites"; "2"; "--nodes"; "1"; "--base-port"; "0"; "--data-dir"; data; "--log-level"; "ERROR" ]

                let follower = (endpoints sites)[1]
                let atLeader = Run.at sites.Site
                let! _ = runOk atLeader [ "kv"; "put"; "a"; "1" ]
                let! _ = create atLeader location
                let! _ = runOk atLeader [ "kv"; "put"; "a"; "2" ]

                use client = connect timeout [ follower ]
                let request = CreateWatch(Table = table, Key = bytes "a", StartRevision = 1UL)
                let watch = client.Kv.WatchAsync(request, CancellationToken.None).GetAsyncEnumerator()
                let mutable eventCount = 0

                while eventCount < 2 do
                    let! _ = watch.MoveNextAsync()
                    eventCount <- eventCount + watch.Current.Events.Count

                let! _ = runOk atLeader [ "backup"; "restore"; location; "--replace"; "--yes" ]

                let! ended =
                    task {
                        try
                            while! watch.MoveNextAsync() do
                                Expect.isEmpty watch.Current.Events "the new table's changes are not the old one's"

                            return ""
                        with :? RegattaException as e ->
                            return e.Message
                    }

                Expect.stringContains ended "table" "why the watch ended"
                do! watch.DisposeAsync()
                let mutable value = ""

                while value <> "1\n" do
                    let! getResult =
                        Run.withSetup { Run.defaultSetup with Environment = [ "REGATTA_ENDPOINTS", follower ] } [ "kv"; "get"; "a" ]

                    value <- getResult.Output

                let! _ = sites.Stop()
                ()
            }))

let private ofAnotherSite =
    taskCase "a new site cannot add its backups to those of another" (fun () ->
        withNode (fun lostSite location ->
            task {
                let! _ = create lostSite location

                do!
                    withNode (fun built _ ->
                        task {
                            do! expectRefused built "has the backups of another deployment" [ "backup"; "create"; location ]
                            let! _ = runOk built [ "backup"; "restore"; location; "--replace"; "--yes" ]
                            let! _ = create built (location + "-2")
                            ()
                        })
            }))

let all = testList "backup" [ roundTrip; damaged; replaced; ofAnotherSite ]
