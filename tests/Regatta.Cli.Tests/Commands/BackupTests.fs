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
    inDirectory (fun directory ->
        task {
            let! node = dev (Path.Combine(directory, "data"))
            do! body (Run.at node.Site) (Path.Combine(directory, "backups"))
            let! stopped = node.Stop()
            Expect.equal stopped (ExitCode.Ok, "") "a clean stop"
        })

/// Runs a command that must succeed; its output.
let private ok (regatta: string list -> Task<Run.Result>) arguments =
    task {
        let! result = regatta arguments
        Expect.equal (result.Code, CommandOutput.withoutPlan result.Errors) (ExitCode.Ok, "") $"%A{arguments}"
        return result.Output
    }

let private refused (regatta: string list -> Task<Run.Result>) (reason: string) arguments =
    task {
        let! result = regatta arguments
        Expect.equal result.Code ExitCode.Failed $"%A{arguments}"
        Expect.stringContains result.Errors reason $"%A{arguments}"
    }

let private create regatta place =
    task {
        let! output = ok regatta [ "backup"; "create"; place; "--output"; "json" ]
        let created = JsonDocument.Parse(output).RootElement
        return string (created.GetProperty "backup"), created.GetProperty("bytes").GetInt64(), created.GetProperty("sent_bytes").GetInt64()
    }

let private roundTrip =
    testCaseTask "a backup gives tables back as they were, and the next one sends only what is new" (fun () ->
        withNode (fun regatta place ->
            task {
                let! _ = ok regatta [ "kv"; "put"; "a"; "1" ]
                let! _ = ok regatta [ "table"; "create"; "empty" ]
                let! first, _, everything = create regatta place
                let! _, _, sent = create regatta place
                Expect.isLessThan (2L * sent) everything "bytes that are sent again"
                let! _ = ok regatta [ "kv"; "put"; "a"; "2" ]
                let! listed = ok regatta [ "backup"; "list"; place; "--output"; "simple" ]
                Expect.hasLength (listed.Split('\n', StringSplitOptions.RemoveEmptyEntries)) 4 "two tables in each of two backups"

                let restore more = [ "backup"; "restore"; place; "--backup"; first ] @ more
                do! refused regatta "table default, because it already exists" (restore [ "--tables"; "default" ])
                do! refused regatta "has no table other" (restore [ "--tables"; "other" ])
                let! _ = ok regatta (restore [ "--tables"; "default"; "--as"; "copy" ])
                let! _ = ok regatta (restore [ "--tables"; "empty"; "--as"; "empty-too" ])
                let! copied = ok regatta [ "kv"; "get"; "a"; "-t"; "copy" ]
                let! present = ok regatta [ "kv"; "get"; "a" ]
                Expect.equal (copied, present) ("1\n", "2\n") "the copy, and the table that it was made of"
                let! revision = ok regatta [ "kv"; "put"; "a"; "3"; "-t"; "copy" ]
                Expect.isMatch revision @"\d{13,14}" "the copy continues after a history break"
                let! _ = ok regatta (restore [ "--replace"; "--yes" ])
                let! replaced = ok regatta [ "kv"; "get"; "a" ]
                Expect.equal replaced "1\n" "the older state"
                let! tables = ok regatta [ "table"; "list"; "--output"; "simple" ]
                let names = [ for line in tables.Split('\n', StringSplitOptions.RemoveEmptyEntries) -> line.Split('\t')[0] ]
                Expect.equal names [ "copy"; "default"; "empty"; "empty-too" ] "nothing else is there"
            }))

/// Damages a file in one of several ways.
let private damage (draw: Random) (path: string) =
    let bytes = File.ReadAllBytes path

    match draw.Next 4 with
    | 0 -> File.Delete path
    | 1 -> File.WriteAllBytes(path, bytes[.. draw.Next bytes.Length - 1])
    | 2 -> File.WriteAllBytes(path, Array.append bytes [| 0uy |])
    | _ ->
        let at = draw.Next bytes.Length
        File.WriteAllBytes(path, Array.updateAt at (bytes[at] ^^^ (1uy <<< draw.Next 8)) bytes)

    fun () -> File.WriteAllBytes(path, bytes)

let private damaged =
    testCaseTask "every damaged file of a backup is named" (fun () ->
        withNode (fun regatta place ->
            task {
                let! _ = ok regatta [ "kv"; "put"; "a"; "1" ]
                let! id, _, _ = create regatta place
                use storage = BackupStorage.Open(place, "", TimeProvider.System)
                let backups = BackupSet(storage, TimeProvider.System)
                let! whole = backups.FindAsync(id, CancellationToken.None)
                let quiet = Progress<BackupProgress>()
                let files = DirectoryInfo(Path.Combine(place, "files")).GetFiles()
                let draw = Random Seed.current

                for number in 1 .. Scale.pick 30 1000 do
                    let file = files[draw.Next files.Length]
                    let original = File.ReadAllBytes file.FullName
                    // Nothing can be missing in an empty file but the file.
                    let repair =
                        if original.Length = 0 then
                            (File.Delete file.FullName
                             fun () -> File.WriteAllBytes(file.FullName, original))
                        else
                            damage draw file.FullName

                    let! problems = backups.VerifyAsync(whole, quiet, CancellationToken.None)
                    Expect.all problems (fun problem -> problem.Contains(file.Name, StringComparison.Ordinal)) $"%A{problems}"
                    Expect.isNonEmpty problems $"damage {number} of {file.Name} (seed {Seed.current})"

                    if number <= 5 then
                        do! refused regatta file.Name [ "backup"; "restore"; place; "--as"; "copy" ]
                        do! refused regatta file.Name [ "backup"; "verify"; place ]

                    repair ()

                let! _ = ok regatta [ "backup"; "restore"; place; "--as"; "copy" ]
                let manifest = DirectoryInfo(Path.Combine(place, "backups")).GetFiles() |> Array.exactlyOne
                let _ = damage (Random 3) manifest.FullName
                do! refused regatta "is damaged" [ "backup"; "list"; place ]
            }))

let private replaced =
    testCaseTask "a restored table replaces the old one at the follower site, too, and ends its watches" (fun () ->
        inDirectory (fun directory ->
            task {
                let place = Path.Combine(directory, "backups")
                let data = Path.Combine(directory, "data")

                let! sites =
                    launch [] [ "dev"; "--sites"; "2"; "--nodes"; "1"; "--base-port"; "0"; "--data-dir"; data; "--log-level"; "ERROR" ]

                let follower = (endpoints sites)[1]
                let atLeader = Run.at sites.Site
                let! _ = ok atLeader [ "kv"; "put"; "a"; "1" ]
                let! _ = create atLeader place
                let! _ = ok atLeader [ "kv"; "put"; "a"; "2" ]

                use client = connect patience [ follower ]
                let request = CreateWatch(Table = table, Key = bytes "a", StartRevision = 1UL)
                let watch = client.Kv.WatchAsync(request, CancellationToken.None).GetAsyncEnumerator()
                let mutable seen = 0

                while seen < 2 do
                    let! _ = watch.MoveNextAsync()
                    seen <- seen + watch.Current.Events.Count

                let! _ = ok atLeader [ "backup"; "restore"; place; "--replace"; "--yes" ]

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
                let mutable found = ""

                while found <> "1\n" do
                    let! got = Run.withSetup { Run.plain with Environment = [ "REGATTA_ENDPOINTS", follower ] } [ "kv"; "get"; "a" ]
                    found <- got.Output

                let! _ = sites.Stop()
                ()
            }))

let private ofAnotherSite =
    testCaseTask "a new site cannot add its backups to those of another" (fun () ->
        withNode (fun lost place ->
            task {
                let! _ = create lost place

                do!
                    withNode (fun built _ ->
                        task {
                            do! refused built "has the backups of another deployment" [ "backup"; "create"; place ]
                            let! _ = ok built [ "backup"; "restore"; place; "--replace"; "--yes" ]
                            let! _ = create built (place + "-2")
                            ()
                        })
            }))

let all = testList "backup" [ roundTrip; damaged; replaced; ofAnotherSite ]
