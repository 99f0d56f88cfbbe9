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

let ids arguments =
    task {
        let! found = rows arguments
        return found |> List.map Array.head |> List.distinct
    }

let private refused (reason: string) (running: Tasks.Task<Outcome>) =
    task {
        let! outcome = running
        Expect.equal outcome.Code ExitCode.Failed $"{reason}: {outcome.Errors}"
        Expect.stringContains outcome.Errors reason "why it is refused"
    }

let shows (expected: string) (running: Tasks.Task<Outcome>) =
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
let private backUp (place: string) (key: string) (minutesAgo: int) (names: string list) (site: FakeSite) =
    let began = TimeProvider.System.GetUtcNow().AddMinutes(float -minutesAgo)

    let clock =
        { new TimeProvider() with
            member _.GetUtcNow() = began }

    let source =
        { new ITableSource with
            member _.Node = null

            member _.CopyCatalogueAsync _ =
                let copy = V1Ext.CatalogueCopy(Epoch = uint64 site.Epoch, Revision = uint64 site.CatalogueRevision)
                copy.Tables.AddRange [ for name, _, _ in site.Tables -> name ]
                copy.Access <- V1Ext.AccessCopy()
                copy.Access.Rules.AddRange site.Rules
                Tasks.Task.FromResult copy

            member _.CopyAsync(table, _) =
                let _, revision, staleness = site.Tables |> List.find (fun (name, _, _) -> name = table)

                Tasks.Task.FromResult<ICopiedTable | null>(
                    { new ICopiedTable with
                        member _.Files =
                            V1Ext.TableFiles(
                                FormatVersion = Regatta.Core.FormatVersion.Current,
                                IsChecked = true,
                                Epoch = uint64 site.Epoch,
                                Revision = uint64 revision,
                                StalenessMs = uint64 staleness * 60_000UL
                            )

                        member _.ReadAsync(_, _) = failtest "the table has no files"
                        member _.DisposeAsync() = Tasks.ValueTask.CompletedTask }
                ) }

    use storage = BackupStorage.Open(place, key, clock)
    BackupSet(storage, clock).CreateAsync(source, Array.ofList names, Progress(), CancellationToken.None).Result.Backup.Id

let private manifestOf (place: string) (id: string) = Directory.GetFiles(Path.Combine(place, "backups"), id + "*") |> Array.exactlyOne

let private pruning =
    testCaseTask "pruning keeps the backup of the latest epoch, the highest revision of a table, and the newest rules" (fun () ->
        task {
            use scratch = new Scratch()
            let place = scratch.Sub "backups"
            let promoted = { fakeSite with Epoch = 1; Tables = [ "a", 10, 0; "young", 1, 0 ] }
            let deposed = { fakeSite with CatalogueRevision = 9; Tables = [ "a", 99, 0 ] }
            backUp place "" 60 [] { promoted with Tables = [ "a", 9, 0 ] } |> ignore
            let newestData = backUp place "" 50 [] promoted
            let newestCopy = backUp place "" 40 [ "a" ] { promoted with Tables = [ "a", 11, 600 ] }
            let newestRules = backUp place "" 30 [] { promoted with CatalogueRevision = 2; Tables = [ "a", 9, 600 ] }
            backUp place "" 20 [] deposed |> ignore
            let madeLast = backUp place "" 10 [] deposed

            let! verified = regatta $"backup verify {place}"
            Expect.stringContains verified.Errors $"backup {newestData} failed" "the newest backup, whose tables have no files"
            let! mistyped = regatta $"backup prune {place} --keep x"
            Expect.stringContains mistyped.Errors "--keep must be a number" "the error"
            do! regatta $"backup prune {place} --keep 1" |> succeeds
            let! kept = ids place
            Expect.equal kept [ newestData; newestCopy; newestRules; madeLast ] "backups"
        })

let private wrongClock =
    testCaseTask "pruning keeps the newest data, whichever clocks have dated the backups" (fun () ->
        task {
            for minutesAgo in [ -5_000_000; -720; 720; 5_000_000 ] do
                use scratch = new Scratch()
                let place = scratch.Sub "backups"
                let at revision staleness = { fakeSite with Tables = [ "a", revision, staleness ] }

                let keeps expected =
                    task {
                        do! regatta $"backup prune {place} --keep 1" |> succeeds
                        let! kept = ids place
                        Expect.equal kept expected $"with a clock that is {minutesAgo} minutes behind"
                    }

                backUp place "" 9 [] (at 1 0) |> ignore
                do! keeps [ backUp place "" minutesAgo [] (at 2 0) ]
                let corrected = backUp place "" 8 [] (at 3 0)
                do! keeps [ corrected ]
                let young = backUp place "" minutesAgo [ "young" ] { fakeSite with Tables = [ "young", 1, 0 ] }
                let stale = backUp place "" (minutesAgo - 5) [] (at 2 1)
                do! keeps [ corrected; young; stale ]
        })

let private damagedManifest =
    testCase "a damaged manifest does not stop encrypted backups" (fun () ->
        use scratch = new Scratch()
        let place, key = scratch.Sub "backups", newKey (scratch.Sub "key")
        let flipped at (stored: byte array) = Array.updateAt at (stored[at] ^^^ 1uy) stored

        // The first two leave no intact manifest. The last two hit the key's id, which looks like another key.
        for minutesAgo, damage in [ 9, Array.take 0; 8, flipped 0; 7, id; 6, flipped 8; 5, flipped 15; 4, id ] do
            let manifest = manifestOf place (backUp place key minutesAgo [] fakeSite)
            File.WriteAllBytes(manifest, damage (File.ReadAllBytes manifest)))

let private choice =
    drill "a restore takes the newest copy of a table and the newest rules, and warns of what it may lack" (fun fleet ->
        task {
            let place = fleet.Path "backups"
            let! node = fleet.Leader()
            let plan (options: string) = node.Run $"backup restore {place} --dry-run {options}" |> output
            let whole = backUp place "" 50 [] { fakeSite with Tables = [ "a", 1, 0; "b", 1, 0 ] }
            let ofA = backUp place "" 40 [ "a" ] { fakeSite with Tables = [ "a", 2, 600 ] }
            let! one = plan "--tables a"
            Expect.stringContains one $"restore backup {ofA}" "the copy with the highest revision"

            for options in [ ""; "--tables a,b" ] do
                let! both = plan options
                Expect.stringContains both $"restore backup {whole}" options
                Expect.stringContains both $"backup {ofA} has a newer copy of table a" options

            // The rules are real ones. A stale table gives their backup an older data time.
            let! root = node.Run "access token create root" |> output
            do! node.Run $"access grant root * admin --token={root}" |> succeeds
            let! real = create node $"""{fleet.Path "real"} --token={root}"""
            use storage = BackupStorage.Open(fleet.Path "real", "", TimeProvider.System)
            let! found = BackupSet(storage, TimeProvider.System).FindAsync(real, CancellationToken.None)
            let rules = List.ofSeq (nonNull found.Manifest.Catalogue).Rules
            let ruled = backUp place "" 30 [] { fakeSite with CatalogueRevision = 2; Rules = rules; Tables = [ "a", 0, 600 ] }
            let! built = fleet.Leader()
            let! other = built.Run "access token create root" |> output
            let! guarded = built.Run $"backup restore {place} --dry-run --token={other}" |> output
            Expect.stringContains guarded $"restore backup {whole}" "the newest data"
            Expect.stringContains guarded $"install the access rules and tokens of backup {ruled}" "the newest rules"

            File.WriteAllText(manifestOf place ruled, "")
            do! built.Run $"backup restore {place} --dry-run" |> refused "is damaged"
            let! blind = built.Run $"backup restore {place} --backup {whole} --dry-run" |> output
            Expect.stringContains blind $"backup {ruled} cannot be read, and may have newer" "a damaged manifest"
        })

let private deposed =
    simulated "after a forced promotion the new leader site makes the newest backups, and reverts across the history break" (fun fleet ->
        task {
            let place = fleet.Path "backups"
            let options = [ "--backup.storage"; place; "--backup.interval"; "1s"; "--backup.keep"; "0" ]
            let! former = fleet.Leader options
            let! next = fleet.Follower(former, options)
            let! before = former.Put("a", "shared")
            do! next.Reaches before
            former.Link.Close()
            next.Link.Close()
            let! lost = former.Put("a", "lost")
            do! next.Run "site promote --force --yes" |> succeeds
            let! after = next.Put("a", "promoted")

            do!
                until "a scheduled backup has the write of the new leader site" (fun () ->
                    task {
                        let! listed = rows place
                        return listed |> List.exists (fun row -> int64 row[2] >= after)
                    })

            let! _ = create former place
            do! next.Run $"backup restore {place} --as newest" |> succeeds
            do! next.Run "kv get a -t newest" |> shows "promoted"

            let! history = next.Run "kv history a -o simple" |> output
            let changes = [ for line in history.Split '\n' -> int64 (line.Split('\t')[0]), line.Split('\t')[4] ]
            Expect.equal changes [ before, "shared"; after, "promoted" ] "the changes on both sides of the break"
            do! next.Run $"table revert default --to {lost} --yes" |> refused "a recovery has discarded"
            do! next.Run $"table revert default a --to {lost}" |> refused "a recovery has discarded"
            do! next.Run $"table revert default --to {before} --yes" |> succeeds
            do! next.Run "kv get a" |> shows "shared"
        })

let private stale =
    simulated "backups of a follower site that is cut off do not become the newest, and the age metric grows" (fun fleet ->
        task {
            let place = fleet.Path "backups"
            let! leader = fleet.Leader()
            let! follower = fleet.Follower(leader, [ "--backup.storage"; place; "--backup.interval"; "1s"; "--backup.keep"; "0" ])
            let! revision = leader.Put("a", "old")
            do! follower.Reaches revision
            do! follower.Run "kv get a --max-staleness 1ms" |> succeeds
            leader.Link.Close()
            let! _ = leader.Put("a", "new")
            let! fresh = create leader place

            /// Waits until the follower site has made more backups.
            let more count =
                task {
                    let! before = ids place

                    do!
                        until "there are more backups" (fun () ->
                            task {
                                let! now = ids place
                                return now.Length >= before.Length + count
                            })
                }

            do! more 2
            do! leader.Run $"backup restore {place} --as newest" |> succeeds
            do! leader.Run "kv get a -t newest" |> shows "new"

            // The backups are a second apart, so the data is older than that, however fast this machine is.
            do! more 2
            let! metrics = follower.Metrics()
            let age = Regex.Match(metrics, @"^regatta_backup_age_seconds\S* (\d+)", RegexOptions.Multiline).Groups[1].Value
            Expect.isGreaterThanOrEqual (int64 age) 2L "the age of the data, and not of the last backup"

            // After a restart the node knows no staleness; the backups before say how new its data is at least.
            do! follower.Stop()
            follower.Launch()
            do! more 1
            do! follower.Stop()
            let! listed = rows place
            let last = List.last listed
            Expect.equal last[4] "-" "staleness"
            Expect.notEqual last[6] "-" "data time"
            do! regatta $"backup prune {place} --keep 1" |> succeeds
            let! kept = ids place
            Expect.equal kept [ fresh; last[0] ] "the newest data, and the backup that was made last"
        })

let private partial =
    simulated "a backup of some tables is not restored as a whole one, and pruning keeps the last copy of each table" (fun fleet ->
        task {
            let place = fleet.Path "backups"
            let! node = fleet.Leader()
            let! _ = node.Put("a", "1")
            let! _ = create node $"{place} --tables default"
            do! node.Run $"backup restore {place} --replace --yes" |> refused "there is no complete backup"
            do! node.Run "table create gone" |> succeeds
            let! _ = create node place
            do! node.Run "table delete gone --yes" |> succeeds
            do! node.Run "table create b" |> succeeds
            let! whole = create node place
            do! node.Run "table create late" |> succeeds
            let! onlyLate = create node $"{place} --tables late"
            let! _ = create node $"{place} --tables default"
            let! _ = node.Put("a", "2")
            let! onlyDefault = create node $"{place} --tables default"

            do! regatta $"backup prune {place} --keep 1" |> succeeds
            let! kept = ids place
            Expect.equal kept [ whole; onlyLate; onlyDefault ] "backups"
            do! node.Run $"backup restore {place} --replace --yes" |> succeeds
            do! node.Run "kv get a" |> shows "1"
            do! node.Run $"backup restore {place} --tables default --replace --yes" |> succeeds
            do! node.Run "kv get a" |> shows "2"
        })

let private halfWay =
    drill "a restore that fails at its second table says that it has restored the first" (fun fleet ->
        task {
            let place = fleet.Path "backups"
            let! node = fleet.Leader()

            for table in [ "a"; "b" ] do
                do! node.Run $"table create {table}" |> succeeds
                do! node.Run $"kv put key old-{table} -t {table}" |> succeeds

            let! id = create node place
            do! node.Run "kv put key new -t a" |> succeeds
            use storage = BackupStorage.Open(place, "", TimeProvider.System)
            let! backup = BackupSet(storage, TimeProvider.System).FindAsync(id, CancellationToken.None)
            let ofB = backup.Manifest.Tables[1].Files |> Seq.find _.Name.EndsWith(".sst", StringComparison.Ordinal)
            File.Delete(Path.Combine(place, "files", ofB.Stored))

            let! stopped = node.Run $"backup restore {place} --replace --yes"
            Expect.equal stopped.Code ExitCode.Applied stopped.Errors
            Expect.stringContains stopped.Errors "restored: a; not restored: b, default" "what was done"
            Expect.stringContains stopped.Errors $"--backup {id} --tables b,default" "how to continue"
            do! node.Run "kv get key -t a" |> shows "old-a"
        })

let private slowReader =
    drill "a client that keeps copies of a table open does not keep others from making backups" (fun fleet ->
        task {
            let scheduled = fleet.Path "scheduled"
            let! node = fleet.Leader [ "--backup.storage"; scheduled; "--backup.interval"; "1s" ]
            let! job = node.Run "access token create job" |> output
            let held = ResizeArray<IDisposable>()

            // More than the buffers between node and client hold.
            for number in 1..8 do
                let! _ = node.Put($"large/{number}", Convert.ToBase64String(RandomNumberGenerator.GetBytes 600_000))
                ()

            /// Opens a copy on a connection of its own, and asks for parts that it never reads.
            let opened (parts: int) =
                task {
                    // Each is of another revision, so they share no snapshot.
                    let! _ = node.Put("a", string held.Count)
                    let connection = dial node.Ports.Clients None
                    let copy = V1Ext.Backup.BackupClient(connection.Current.Invoker).Copy()
                    held.AddRange [ copy :> IDisposable; connection ]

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
            held.Add snapshot
            let! _ = snapshot.ResponseHeadersAsync

            for expected in List.replicate 3 StatusCode.OK @ [ StatusCode.ResourceExhausted ] do
                let! status = opened 0
                Expect.equal status expected "a copy beside etcd's snapshot"

            let! revision = node.Put("a", "last")
            let! _ = create node $"""{fleet.Path "backups"} --token={job}"""

            do!
                until "a scheduled backup has the last revision" (fun () ->
                    task {
                        let! listed = rows scheduled
                        return listed |> List.exists (fun row -> int64 row[2] = revision)
                    })

            held.ForEach _.Dispose()
            held.Clear()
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

            held.ForEach _.Dispose()
        })

let private rules =
    simulated "a restore gives a site without rules those of the newest backup, and leaves the rules of other sites alone" (fun fleet ->
        task {
            let place = fleet.Path "backups"
            let! lost = fleet.Leader()
            let! _ = lost.Put("a", "secret")
            let! root = lost.Run "access token create root" |> output
            do! lost.Run $"access grant root * admin --token={root}" |> succeeds
            let! job = lost.Run $"access token create job --token={root}" |> output
            let! fired = lost.Run $"access token create fired --token={root}" |> output
            do! lost.Run $"access grant job * read --token={root}" |> succeeds
            do! lost.Run $"access grant fired default read --token={root}" |> succeeds
            do! lost.Run $"backup create {place} --token={fired}" |> refused "may not read all tables"
            let! older = create lost $"{place} --token={job}"
            do! lost.Run $"access token delete fired --token={root}" |> succeeds
            let! _ = create lost $"{place} --token={job}"
            do! lost.Stop()

            let! built = fleet.Leader()
            let! planted = built.Run "access token create root" |> output
            let restore = $"backup restore {place} --backup {older} --replace --yes"
            do! built.Run $"{restore} --token={job}" |> refused "you are not an administrator"
            let! nothing = built.Run "kv get a"
            Expect.equal nothing.Code ExitCode.NotFound "no data without its rules"
            let files, away = Path.Combine(place, "files"), fleet.Path "away"
            Directory.Move(files, away)
            let! stopped = built.Run $"{restore} --token={root}"
            Expect.equal stopped.Code ExitCode.Applied $"the rules are installed, and no table is: {stopped.Errors}"
            Directory.Move(away, files)
            do! built.Run $"{restore} --token={root}" |> succeeds
            do! built.Run $"kv get a --token={job}" |> shows "secret"
            do! built.Run "kv get a" |> refused "authentication is required"
            do! built.Run $"kv get a --token={fired}" |> refused "the token is unknown"
            do! built.Run $"kv get a --token={planted}" |> refused "the token is unknown"

            let read (headers: Metadata) =
                Etcd.KV.KVClient(built.Etcd).RangeAsync(Etcd.RangeRequest(Key = bytes "a"), headers, deadlineIn patience).ResponseAsync

            let ofJob = Metadata()
            ofJob.Add("authorization", $"Bearer {job}")
            let! found = read ofJob
            Expect.equal found.Kvs[0].Value (bytes "secret") "the job reads through etcd's API"
            do! read (Metadata()) |> expectStatus StatusCode.InvalidArgument "a stranger reads through etcd's API"

            do! built.Run $"access revoke job * --token={root}" |> succeeds
            do! built.Run $"access grant job copy admin --token={root}" |> succeeds
            let! before = built.Run $"access list --token={root}" |> output
            do! built.Run $"{restore} --token={root}" |> succeeds
            do! built.Run $"backup restore {place} --as copy --token={job}" |> succeeds
            do! built.Run $"access list --token={root}" |> shows before

            let! trial = fleet.Leader()
            do! trial.Run $"{restore} --without-access-rules" |> succeeds
            do! trial.Run "kv get a" |> shows "secret"
        })

let private encrypted =
    drill "with a key, scheduled backups are unreadable without it, and a backup that is not authenticated is refused" (fun fleet ->
        task {
            let place, forged = fleet.Path "backups", fleet.Path "forged"
            let key = newKey (fleet.Path "key")
            let keyed = $"{place} --encryption-key-file {key}"
            let! node = fleet.Leader [ "--backup.storage"; place; "--backup.encryption-key-file"; key; "--backup.interval"; "1h" ]

            do!
                until "there is a scheduled backup" (fun () ->
                    task {
                        let! found = ids keyed
                        return not found.IsEmpty
                    })

            let secret = Guid.NewGuid().ToString "N"
            let! _ = node.Put("a", secret)
            let! _ = create node keyed
            let! _ = create node forged

            let showing (text: string) (directory: string) =
                Directory.GetFiles(directory, "*", SearchOption.AllDirectories)
                |> Array.filter (fun file -> File.ReadAllText(file).Contains(text, StringComparison.Ordinal))

            for text in [ secret; "default" ] do
                Expect.isNonEmpty (showing text forged) "files of a plain backup"
                Expect.isEmpty (showing text place) "files of an encrypted backup"

            do! regatta $"backup verify {keyed}" |> succeeds
            do! node.Run $"backup restore {keyed} --as copy" |> succeeds
            do! node.Run "kv get a -t copy" |> shows secret
            let other = newKey (fleet.Path "other")
            do! node.Run $"backup restore {place} --as x" |> refused "is encrypted"
            do! node.Run $"backup restore {place} --as x --encryption-key-file {other}" |> refused "another key"
            do! node.Run $"backup create {place}" |> refused "use another location"
            do! regatta $"backup prune {place} --keep 1" |> refused "no data files were pruned"

            for file in Directory.GetFiles(forged, "*", SearchOption.AllDirectories) do
                File.Copy(file, Path.Combine(place, Path.GetRelativePath(forged, file)))

            do! node.Run $"backup restore {keyed} --as x" |> refused "is not authenticated"
        })

let private tampered =
    testCase "an encrypted file returns its content, unless it was changed, cut, extended or renamed" (fun () ->
        use scratch = new Scratch()
        let place = scratch.Sub "backups"
        use storage = BackupStorage.Open(place, newKey (scratch.Sub "key"), TimeProvider.System)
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
            let stored = File.ReadAllBytes(Path.Combine(place, "x/one"))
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
                File.WriteAllBytes(Path.Combine(place, name), changed)
                Expect.throwsT<BackupException> (fun () -> read name |> ignore) $"{name} of {size} bytes, now {changed.Length}")

let tests =
    let withNodes = [ choice; deposed; stale; partial; halfWay; slowReader; rules; encrypted ]
    testList "backups" ([ tampered; pruning; wrongClock; damagedManifest ] @ List.map Tier.medium withNodes)
