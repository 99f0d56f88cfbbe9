/// R3 and R4 for backups: which one is the newest, which ones are kept, and who can read or forge them.
module Regatta.Scenario.Tests.BackupTests

open System
open System.IO
open System.Security.Cryptography
open System.Text.RegularExpressions
open System.Threading
open Expecto
open Grpc.Core
open Regatta.Backups
open Regatta.Cli.Running
open Regatta.Protocol
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Testing.Sites

/// Makes a backup, and returns its id.
let create (node: Node) (arguments: string) =
    task {
        let! printed = node.Run $"backup create {arguments}" |> output
        return printed.Split('\n').[0].Split(' ')[1]
    }

/// The rows of `backup list`: backup, table, revision, bytes, staleness, complete, data time.
let rows (arguments: string) =
    task {
        let! printed = regatta $"backup list {arguments} -o simple" |> output
        return [ for line in printed.Split('\n', StringSplitOptions.RemoveEmptyEntries) -> line.Split '\t' ]
    }

let backupIds arguments =
    task {
        let! backupRows = rows arguments
        return backupRows |> List.map Array.head |> List.distinct
    }

let private expectRefused (reason: string) (running: Tasks.Task<Outcome>) =
    task {
        let! outcome = running
        Expect.equal outcome.Code ExitCode.Failed $"{reason}: {outcome.Errors}"
        Expect.stringContains outcome.Errors reason "why it is refused"
    }

let expectOutput (expected: string) (running: Tasks.Task<Outcome>) =
    task {
        let! printed = output running
        Expect.equal printed expected "output"
    }

let newKey (path: string) =
    File.WriteAllText(path, Convert.ToBase64String(RandomNumberGenerator.GetBytes 32) + "\n")
    path

/// A site as a backup sees it. Its tables have no files.
type private FakeSite =
    {
        Epoch: int
        CatalogueRevision: int
        Rules: string list
        /// Name, revision and staleness in minutes.
        Tables: (string * int * int) list
    }

let private fakeSite = { Epoch = 0; CatalogueRevision = 1; Rules = []; Tables = [ "a", 1, 0 ] }

/// Makes a backup that began some minutes ago, and returns its id. Without `names` it is complete.
let private backUp (location: string) (key: string) (minutesAgo: int) (names: string list) (site: FakeSite) =
    let startedAt = TimeProvider.System.GetUtcNow().AddMinutes(float -minutesAgo)

    let clock =
        { new TimeProvider() with
            member _.GetUtcNow() = startedAt }

    let source =
        { new IBackupSource with
            member _.NodeName = null

            member _.CopyCatalogueAsync _ =
                let copy = V1Ext.CatalogueCopy(Epoch = uint64 site.Epoch, Revision = uint64 site.CatalogueRevision)
                copy.Tables.AddRange [ for name, _, _ in site.Tables -> name ]
                copy.Access <- V1Ext.AccessCopy()
                copy.Access.Rules.AddRange site.Rules
                Tasks.Task.FromResult copy

            member _.OpenSnapshotAsync(table, _) =
                let _, revision, staleness = site.Tables |> List.find (fun (name, _, _) -> name = table)

                Tasks.Task.FromResult<IBackupSnapshot | null>(
                    { new IBackupSnapshot with
                        member _.Files =
                            V1Ext.TableFiles(
                                FormatVersion = Regatta.Core.StorageVersion.Current,
                                HistoryId = bytes (String('h', 16)),
                                ChainHash = bytes (String('c', 16)),
                                IsChecked = true,
                                WasOpen = site.Rules.IsEmpty,
                                Epoch = uint64 site.Epoch,
                                Revision = uint64 revision,
                                StalenessMs = uint64 staleness * 60_000UL
                            )

                        member _.ReadAsync(_, _) = failtest "the table has no files"
                        member _.DisposeAsync() = Tasks.ValueTask.CompletedTask }
                ) }

    use storage = BackupStorageFactory.Open(location, key, clock)
    BackupRepository(storage, clock).CreateAsync(source, Array.ofList names, Progress(), CancellationToken.None).Result.Backup.Id

let private manifestOf (location: string) (id: string) = Directory.GetFiles(Path.Combine(location, "backups"), id + "*") |> Array.exactlyOne

let private pruning =
    taskCase "pruning keeps the backup of the latest epoch, the highest revision of a table, and the newest rules" (fun () ->
        task {
            use scratch = new TempDirectory()
            let location = scratch.PathOf "backups"
            let promoted = { fakeSite with Epoch = 1; Tables = [ "a", 10, 0; "young", 1, 0 ] }
            let deposed = { fakeSite with CatalogueRevision = 9; Tables = [ "a", 99, 0 ] }
            backUp location "" 60 [] { promoted with Tables = [ "a", 9, 0 ] } |> ignore
            let newestData = backUp location "" 50 [] promoted
            let newestCopy = backUp location "" 40 [ "a" ] { promoted with Tables = [ "a", 11, 600 ] }
            let newestRules = backUp location "" 30 [] { promoted with CatalogueRevision = 2; Tables = [ "a", 9, 600 ] }
            backUp location "" 20 [] deposed |> ignore
            let madeLast = backUp location "" 10 [] deposed

            let! verified = regatta $"backup verify {location}"
            Expect.stringContains verified.Errors $"backup {newestData} failed" "the newest backup, whose tables have no files"
            let! mistyped = regatta $"backup prune {location} --keep x"
            Expect.stringContains mistyped.Errors "--keep must be a number" "the error"
            do! regatta $"backup prune {location} --keep 1" |> succeeds
            let! retained = backupIds location
            Expect.equal retained [ newestData; newestCopy; newestRules; madeLast ] "backups"
        })

let private wrongClock =
    taskCase "pruning keeps the newest data, whichever clocks have dated the backups" (fun () ->
        task {
            for minutesAgo in [ -5_000_000; -720; 720; 5_000_000 ] do
                use scratch = new TempDirectory()
                let location = scratch.PathOf "backups"
                let at revision staleness = { fakeSite with Tables = [ "a", revision, staleness ] }

                let keeps expected =
                    task {
                        do! regatta $"backup prune {location} --keep 1" |> succeeds
                        let! retained = backupIds location
                        Expect.equal retained expected $"with a clock that is {minutesAgo} minutes behind"
                    }

                backUp location "" 9 [] (at 1 0) |> ignore
                do! keeps [ backUp location "" minutesAgo [] (at 2 0) ]
                let corrected = backUp location "" 8 [] (at 3 0)
                do! keeps [ corrected ]
                let young = backUp location "" minutesAgo [ "young" ] { fakeSite with Tables = [ "young", 1, 0 ] }
                let stale = backUp location "" (minutesAgo - 5) [] (at 2 1)
                do! keeps [ corrected; young; stale ]
        })

let private damagedManifest =
    testCase "a damaged manifest does not stop encrypted backups" (fun () ->
        use scratch = new TempDirectory()
        let location, key = scratch.PathOf "backups", newKey (scratch.PathOf "key")
        let flipped at (stored: byte array) = Array.updateAt at (stored[at] ^^^ 1uy) stored

        // The first two leave no intact manifest. The last two hit the key's id, which looks like another key.
        for minutesAgo, damage in [ 9, Array.take 0; 8, flipped 0; 7, id; 6, flipped 8; 5, flipped 15; 4, id ] do
            let manifest = manifestOf location (backUp location key minutesAgo [] fakeSite)
            File.WriteAllBytes(manifest, damage (File.ReadAllBytes manifest)))

let private choice =
    onRealNodes "a restore takes the newest copy of a table and the newest rules, and warns of what it may lack" (fun fleet ->
        task {
            let location = fleet.Path "backups"
            let! node = fleet.Leader()
            let plan (options: string) = node.Run $"backup restore {location} --dry-run {options}" |> output
            let fullBackup = backUp location "" 50 [] { fakeSite with Tables = [ "a", 1, 0; "b", 1, 0 ] }
            let ofA = backUp location "" 40 [ "a" ] { fakeSite with Tables = [ "a", 2, 600 ] }
            let! singleTablePlan = plan "--tables a"
            Expect.stringContains singleTablePlan $"restore backup {ofA}" "the copy with the highest revision"

            for options in [ ""; "--tables a,b" ] do
                let! both = plan options
                Expect.stringContains both $"restore backup {fullBackup}" options
                Expect.stringContains both $"backup {ofA} has a newer copy of table a" options

            // The rules are real ones. A stale table gives their backup an older data time.
            let! root = node.Run "access token create root" |> output
            do! node.Run $"access grant root * admin --token={root}" |> succeeds
            let! real = create node $"""{fleet.Path "real"} --token={root}"""
            use storage = BackupStorageFactory.Open(fleet.Path "real", "", TimeProvider.System)
            let! actual = BackupRepository(storage, TimeProvider.System).FindAsync(real, CancellationToken.None)
            let rules = List.ofSeq (nonNull actual.Manifest.Catalogue).Rules
            let ruled = backUp location "" 30 [] { fakeSite with CatalogueRevision = 2; Rules = rules; Tables = [ "a", 0, 600 ] }
            let! built = fleet.Leader()
            let! other = built.Run "access token create root" |> output
            let! guarded = built.Run $"backup restore {location} --dry-run --token={other}" |> output
            Expect.stringContains guarded $"restore backup {fullBackup}" "the newest data"
            Expect.stringContains guarded $"install the access rules and tokens of backup {ruled}" "the newest rules"

            File.WriteAllText(manifestOf location ruled, "")
            do! built.Run $"backup restore {location} --dry-run" |> expectRefused "is damaged"
            let! blind = built.Run $"backup restore {location} --backup {fullBackup} --dry-run" |> output
            Expect.stringContains blind $"backup {ruled} cannot be read, and may have newer" "a damaged manifest"
        })

let private deposed =
    simulated "after a forced promotion the new leader site makes the newest backups, and reverts across the history break" (fun fleet ->
        task {
            let location = fleet.Path "backups"
            let options = [ "--backup.storage"; location; "--backup.interval"; "1s"; "--backup.keep"; "0" ]
            let! formerLeader = fleet.Leader options
            let! next = fleet.Follower(formerLeader, options)
            let! before = formerLeader.Put("a", "shared")
            do! next.WaitForRevision before
            formerLeader.Link.Close()
            next.Link.Close()
            let! lost = formerLeader.Put("a", "lost")
            do! next.Run "site promote --force --yes" |> succeeds
            let! after = next.Put("a", "promoted")

            do!
                until "a scheduled backup has the write of the new leader site" (fun () ->
                    task {
                        let! listing = rows location
                        return listing |> List.exists (fun row -> int64 row[2] >= after)
                    })

            let! _ = create formerLeader location
            do! next.Run $"backup restore {location} --as newest" |> succeeds
            do! next.Run "kv get a -t newest" |> expectOutput "promoted"

            let! history = next.Run "kv history a -o simple" |> output
            let changes = [ for line in history.Split '\n' -> int64 (line.Split('\t')[0]), line.Split('\t')[4] ]
            Expect.equal changes [ before, "shared"; after, "promoted" ] "the changes on both sides of the break"
            do! next.Run $"table revert default --to {lost} --yes" |> expectRefused "a recovery has discarded"
            do! next.Run $"table revert default a --to {lost}" |> expectRefused "a recovery has discarded"
            do! next.Run $"table revert default --to {before} --yes" |> succeeds
            do! next.Run "kv get a" |> expectOutput "shared"
        })

let private stale =
    simulated "backups of a follower site that is cut off do not become the newest, and the age metric grows" (fun fleet ->
        task {
            let location = fleet.Path "backups"
            let! leader = fleet.Leader()
            let! follower = fleet.Follower(leader, [ "--backup.storage"; location; "--backup.interval"; "1s"; "--backup.keep"; "0" ])
            let! revision = leader.Put("a", "old")
            do! follower.WaitForRevision revision
            do! follower.Run "kv get a --max-staleness 1ms" |> succeeds
            leader.Link.Close()
            let! _ = leader.Put("a", "new")
            let! fresh = create leader location

            /// Waits until the follower site has made more backups.
            let waitForBackups count =
                task {
                    let! before = backupIds location

                    do!
                        until "there are more backups" (fun () ->
                            task {
                                let! currentIds = backupIds location
                                return currentIds.Length >= before.Length + count
                            })
                }

            do! waitForBackups 2
            do! leader.Run $"backup restore {location} --as newest" |> succeeds
            do! leader.Run "kv get a -t newest" |> expectOutput "new"

            // The backups are a second apart, so the data is older than that, however fast this machine is.
            do! waitForBackups 2
            let! metrics = follower.Metrics()
            let age = Regex.Match(metrics, @"^regatta_backup_age_seconds\S* (\d+)", RegexOptions.Multiline).Groups[1].Value
            Expect.isGreaterThanOrEqual (int64 age) 2L "the age of the data, and not of the last backup"

            // After a restart the node knows no staleness; the backups before say how new its data is at least.
            do! follower.Stop()
            follower.Launch()
            do! waitForBackups 1
            do! follower.Stop()
            let! listing = rows location
            let last = List.last listing
            Expect.equal last[4] "-" "staleness"
            Expect.notEqual last[6] "-" "data time"
            do! regatta $"backup prune {location} --keep 1" |> succeeds
            let! retained = backupIds location
            Expect.equal retained [ fresh; last[0] ] "the newest data, and the backup that was made last"
        })

let private partial =
    simulated "a backup of some tables is not restored as a whole one, and pruning keeps the last copy of each table" (fun fleet ->
        task {
            let location = fleet.Path "backups"
            let! node = fleet.Leader()
            let! _ = node.Put("a", "1")
            let! _ = create node $"{location} --tables default"
            do! node.Run $"backup restore {location} --replace --yes" |> expectRefused "there is no complete backup"
            do! node.Run "table create gone" |> succeeds
            let! _ = create node location
            do! node.Run "table delete gone --yes" |> succeeds
            do! node.Run "table create b" |> succeeds
            let! fullBackup = create node location
            do! node.Run "table create late" |> succeeds
            let! onlyLate = create node $"{location} --tables late"
            let! _ = create node $"{location} --tables default"
            let! _ = node.Put("a", "2")
            let! onlyDefault = create node $"{location} --tables default"

            do! regatta $"backup prune {location} --keep 1" |> succeeds
            let! retained = backupIds location
            Expect.equal retained [ fullBackup; onlyLate; onlyDefault ] "backups"
            do! node.Run $"backup restore {location} --replace --yes" |> succeeds
            do! node.Run "kv get a" |> expectOutput "1"
            do! node.Run $"backup restore {location} --tables default --replace --yes" |> succeeds
            do! node.Run "kv get a" |> expectOutput "2"
        })

let private halfWay =
    onRealNodes "a restore that fails at its second table says that it has restored the first" (fun fleet ->
        task {
            let location = fleet.Path "backups"
            let! node = fleet.Leader()

            for table in [ "a"; "b" ] do
                do! node.Run $"table create {table}" |> succeeds
                do! node.Run $"kv put key old-{table} -t {table}" |> succeeds

            let! id = create node location
            do! node.Run "kv put key new -t a" |> succeeds
            use storage = BackupStorageFactory.Open(location, "", TimeProvider.System)
            let! backup = BackupRepository(storage, TimeProvider.System).FindAsync(id, CancellationToken.None)
            let ofB = backup.Manifest.Tables[1].Files |> Seq.find _.Name.EndsWith(".sst", StringComparison.Ordinal)
            File.Delete(Path.Combine(location, "files", ofB.Stored))

            let! stopped = node.Run $"backup restore {location} --replace --yes"
            Expect.equal stopped.Code ExitCode.Applied stopped.Errors
            Expect.stringContains stopped.Errors "restored: a; not restored: b, default" "what was done"
            Expect.stringContains stopped.Errors $"--backup {id} --tables b,default" "how to continue"
            do! node.Run "kv get key -t a" |> expectOutput "old-a"
        })

let private slowReader =
    onRealNodes "a client that keeps copies of a table open does not keep others from making backups" (fun fleet ->
        task {
            let scheduled = fleet.Path "scheduled"
            let! node = fleet.Leader [ "--backup.storage"; scheduled; "--backup.interval"; "1s" ]
            let! job = node.Run "access token create job" |> output
            let disposables = ResizeArray<IDisposable>()

            // More than the buffers between node and client hold.
            for number in 1..8 do
                let! _ = node.Put($"large/{number}", Convert.ToBase64String(RandomNumberGenerator.GetBytes 600_000))
                ()

            /// Opens a copy on a connection of its own, and asks for parts that it never reads.
            let opened (parts: int) =
                task {
                    // Each is of another revision, so they share no snapshot.
                    let! _ = node.Put("a", string disposables.Count)
                    let connection = dial node.Ports.Clients None
                    let copy = V1Ext.Backup.BackupClient(connection.Current.Invoker).Copy()
                    disposables.AddRange [ copy :> IDisposable; connection ]

                    try
                        do! copy.RequestStream.WriteAsync(V1Ext.CopyRequest(Table = "default"))
                        let! _ = copy.ResponseStream.MoveNext CancellationToken.None
                        let index, file = copy.ResponseStream.Current.Files.Files |> Seq.indexed |> Seq.maxBy (snd >> _.Bytes)
                        let part = V1Ext.FilePart(File = uint32 index, Count = uint32 (min file.Bytes 1_000_000UL))

                        for _ in 1..parts do
                            do! copy.RequestStream.WriteAsync(V1Ext.CopyRequest(Part = part))

                        return StatusCode.OK
                    with :? RpcException as e ->
                        return e.StatusCode
                }

            let snapshot = Etcd.Maintenance.MaintenanceClient(node.Etcd).Snapshot(Etcd.SnapshotRequest())
            disposables.Add snapshot
            let! _ = snapshot.ResponseHeadersAsync

            for expected in List.replicate 3 StatusCode.OK @ [ StatusCode.ResourceExhausted ] do
                let! status = opened 0
                Expect.equal status expected "a copy beside etcd's snapshot"

            let! revision = node.Put("a", "last")
            let! _ = create node $"""{fleet.Path "backups"} --token={job}"""

            do!
                until "a scheduled backup has the last revision" (fun () ->
                    task {
                        let! listing = rows scheduled
                        return listing |> List.exists (fun row -> int64 row[2] = revision)
                    })

            disposables.ForEach _.Dispose()
            disposables.Clear()
            do! node.Stop()
            do! node.Start [ "--api.stall-timeout"; "200ms" ]

            // More than the limit: the later ones need the places of those whose client does not read.
            for _ in 1..5 do
                do!
                    until "a copy is opened" (fun () ->
                        task {
                            let! status = opened 16
                            return status = StatusCode.OK
                        })

            disposables.ForEach _.Dispose()
        })

let private rules =
    simulated "a restore gives a site without rules those of the newest backup, and leaves the rules of other sites alone" (fun fleet ->
        task {
            let location = fleet.Path "backups"
            let! lost = fleet.Leader()
            let! _ = lost.Put("a", "secret")
            let! root = lost.Run "access token create root" |> output
            do! lost.Run $"access grant root * admin --token={root}" |> succeeds
            let! job = lost.Run $"access token create job --token={root}" |> output
            let! fired = lost.Run $"access token create fired --token={root}" |> output
            do! lost.Run $"access grant job * read --token={root}" |> succeeds
            do! lost.Run $"access grant fired default read --token={root}" |> succeeds
            do! lost.Run $"backup create {location} --token={fired}" |> expectRefused "may not read all tables"
            let! older = create lost $"{location} --token={job}"
            do! lost.Run $"access token delete fired --token={root}" |> succeeds
            let! _ = create lost $"{location} --token={job}"
            do! lost.Stop()

            let! built = fleet.Leader()
            let! planted = built.Run "access token create root" |> output
            let restore = $"backup restore {location} --backup {older} --replace --yes"
            do! built.Run $"{restore} --token={job}" |> expectRefused "you are not an administrator"
            let! nothing = built.Run "kv get a"
            Expect.equal nothing.Code ExitCode.NotFound "no data without its rules"
            let files, movedPath = Path.Combine(location, "files"), fleet.Path "away"
            Directory.Move(files, movedPath)
            let! stopped = built.Run $"{restore} --token={root}"
            Expect.equal stopped.Code ExitCode.Applied $"the rules are installed, and no table is: {stopped.Errors}"
            Directory.Move(movedPath, files)
            do! built.Run $"{restore} --token={root}" |> succeeds
            do! built.Run $"kv get a --token={job}" |> expectOutput "secret"
            do! built.Run "kv get a" |> expectRefused "authentication is required"
            do! built.Run $"kv get a --token={fired}" |> expectRefused "the token is unknown"
            do! built.Run $"kv get a --token={planted}" |> expectRefused "the token is unknown"

            let read (headers: Metadata) =
                Etcd.KV.KVClient(built.Etcd).RangeAsync(Etcd.RangeRequest(Key = bytes "a"), headers, deadlineIn testTimeout).ResponseAsync

            let ofJob = Metadata()
            ofJob.Add("authorization", $"Bearer {job}")
            let! actual = read ofJob
            Expect.equal actual.Kvs[0].Value (bytes "secret") "the job reads through etcd's API"
            do! read (Metadata()) |> expectStatus StatusCode.InvalidArgument "a stranger reads through etcd's API"

            do! built.Run $"access revoke job * --token={root}" |> succeeds
            do! built.Run $"access grant job copy admin --token={root}" |> succeeds
            let! before = built.Run $"access list --token={root}" |> output
            do! built.Run $"{restore} --token={root}" |> succeeds
            do! built.Run $"backup restore {location} --as copy --token={job}" |> succeeds
            do! built.Run $"access list --token={root}" |> expectOutput before

            let! trial = fleet.Leader()
            do! trial.Run $"{restore} --without-access-rules" |> succeeds
            do! trial.Run "kv get a" |> expectOutput "secret"
        })

let private encrypted =
    onRealNodes "with a key, scheduled backups are unreadable without it, and a backup that is not authenticated is refused" (fun fleet ->
        task {
            let location, forged = fleet.Path "backups", fleet.Path "forged"
            let key = newKey (fleet.Path "key")
            let keyed = $"{location} --encryption-key-file {key}"
            let! node = fleet.Leader [ "--backup.storage"; location; "--backup.encryption-key-file"; key; "--backup.interval"; "1h" ]

            do!
                until "there is a scheduled backup" (fun () ->
                    task {
                        let! actual = backupIds keyed
                        return not actual.IsEmpty
                    })

            let secret = Guid.NewGuid().ToString "N"
            let! _ = node.Put("a", secret)
            let! _ = create node keyed
            let! _ = create node forged

            let filesContaining (text: string) (directory: string) =
                Directory.GetFiles(directory, "*", SearchOption.AllDirectories)
                |> Array.filter (fun file -> File.ReadAllText(file).Contains(text, StringComparison.Ordinal))

            for text in [ secret; "default" ] do
                Expect.isNonEmpty (filesContaining text forged) "files of a plain backup"
                Expect.isEmpty (filesContaining text location) "files of an encrypted backup"

            do! regatta $"backup verify {keyed}" |> succeeds
            do! node.Run $"backup restore {keyed} --as copy" |> succeeds
            do! node.Run "kv get a -t copy" |> expectOutput secret
            let other = newKey (fleet.Path "other")
            do! node.Run $"backup restore {location} --as x" |> expectRefused "is encrypted"
            do! node.Run $"backup restore {location} --as x --encryption-key-file {other}" |> expectRefused "another key"
            do! node.Run $"backup create {location}" |> expectRefused "use another location"
            do! regatta $"backup prune {location} --keep 1" |> expectRefused "no data files were pruned"

            for file in Directory.GetFiles(forged, "*", SearchOption.AllDirectories) do
                File.Copy(file, Path.Combine(location, Path.GetRelativePath(forged, file)))

            do! node.Run $"backup restore {keyed} --as x" |> expectRefused "is not authenticated"
        })

let private tampered =
    testCase "an encrypted file returns its content, unless it was changed, cut, extended or renamed" (fun () ->
        use scratch = new TempDirectory()
        let location = scratch.PathOf "backups"
        use storage = BackupStorageFactory.Open(location, newKey (scratch.PathOf "key"), TimeProvider.System)
        let chunk, tag = 65536, 16

        let read name =
            use stream = storage.ReadAsync(name, CancellationToken.None).GetAwaiter().GetResult()
            use content = new MemoryStream()
            stream.CopyToAsync(content).GetAwaiter().GetResult()
            content.ToArray()

        for size in [ 0; 1; chunk - 1; chunk; chunk + 1; 3 * chunk ] do
            let content = RandomNumberGenerator.GetBytes size
            storage.WriteAsync("x/one", (fun stream -> stream.WriteAsync(content, 0, size)), CancellationToken.None).Wait()
            Expect.isTrue (read "x/one" = content) $"the content of {size} bytes"
            Expect.equal (storage.ListAsync("x", CancellationToken.None).Result[0].Bytes) (int64 size) "the listed size"
            let stored = File.ReadAllBytes(Path.Combine(location, "x/one"))
            let header = stored.Length - size - (size / chunk + 1) * tag
            let flipped at = Array.updateAt at (stored[at] ^^^ 1uy) stored
            let second = header + chunk + tag

            for name, changed in
                [ "x/renamed", stored
                  for at in [ 0; 8; header - 1; header; stored.Length - 1 ] do
                      "x/one", flipped at
                  for length in [ 0; header; header + tag; second; second + tag; stored.Length - tag; stored.Length - 1 ] do
                      if length < stored.Length then "x/one", Array.take length stored
                  "x/one", Array.append stored [| 0uy |]
                  if size >= 2 * chunk then "x/one", Array.concat [ stored[.. header - 1]; stored[second..] ] ] do
                File.WriteAllBytes(Path.Combine(location, name), changed)
                Expect.throwsT<BackupException> (fun () -> read name |> ignore) $"{name} of {size} bytes, now {changed.Length}")

let private atTableLimit =
    simulated "at limits.max-tables a restore or an import can replace a table, also at a follower site, but add none" (fun fleet ->
        task {
            let location, input, limit = fleet.Path "backups", fleet.Path "input", [ "--limits.max-tables"; "2" ]
            let! node = fleet.Leader limit
            let! follower = fleet.Follower(node, limit)
            do! runAll node.Run [ "table create other"; "kv put a backup"; $"backup create {location}"; "kv put a later" ]
            File.WriteAllText(input, """{"key":"a","value":"import"}""")

            for command, value in [ $"backup restore {location} --replace", "backup"; $"import {input} --replace", "import" ] do
                do! runAll node.Run [ $"{command} --dry-run"; $"{command} --yes" ]
                do! node.Run "kv get a" |> expectOutput value
                do! untilPrints value (fun () -> follower.Run "kv get a")

            for command in [ $"backup restore {location} --tables default --as third"; $"import {input} -t third" ] do
                for mode in [ "--dry-run"; "--yes" ] do
                    do! node.Run $"{command} --replace {mode}" |> expectRefused "would exceed its limit of 2 tables"
        })

let private longKeys =
    simulated "a long key of an etcd table can be read in a copy with a higher limit, or with an etcd port" (fun fleet ->
        task {
            let location, key = fleet.Path "backups", String.replicate 2000 "k"
            let! node = fleet.Leader []
            do! runAll node.Run [ $"kv put {key} long"; $"backup create {location}"; $"backup restore {location} --as copy" ]
            do! node.Run $"kv get -t copy {key}" |> expectRefused "1024"

            for remedy in [ [ "--limits.max-key-bytes"; "2000" ]; [ "--etcd.listen"; $"{node.Ports.Etcd}=copy" ] ] do
                do! node.Stop()
                do! node.Start remedy
                do! node.Run $"kv get -t copy {key}" |> expectOutput "long"
        })

let private lostFiles =
    onlySimulated "status reports a failed backup if the storage has deleted files of earlier ones" (fun fleet ->
        task {
            let location = fleet.Path "backups"
            let! node = fleet.Leader [ "--backup.storage"; location; "--backup.interval"; "20s" ]
            do! fleet.WaitForLog "was made in"
            Directory.GetFiles(Path.Combine(location, "files")) |> Array.iter File.Delete
            do! untilPrints "the last scheduled backup failed" (fun () -> node.Run "status")
            Expect.stringContains node.Log "the storage has lost files of earlier backups" "the log"
        })

let tests =
    let withNodes =
        [ choice; deposed; stale; partial; halfWay; slowReader; rules; encrypted; atTableLimit; longKeys; lostFiles ]

    testList "backups" ([ tampered; pruning; wrongClock; damagedManifest ] @ List.map Tier.medium withNodes)
