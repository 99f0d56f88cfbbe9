/// R3 and R4 for backups: which one is the newest, which ones are kept, and who can read or forge them.
module Regatta.Recovery.Tests.BackupTests

open System
open System.Formats.Tar
open System.IO
open System.IO.Compression
open System.Net.Http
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

/// Makes a backup, and returns its id.
let private create (node: Node) (arguments: string) =
    task {
        let! printed = node.Run $"backup create {arguments}" |> output
        return printed.Split('\n').[0].Split(' ')[1]
    }

/// The rows of `backup list`: backup, table, revision, bytes, staleness, complete, data time.
let private rows (arguments: string) =
    task {
        let! printed = regatta $"backup list {arguments} -o simple" |> output
        return [ for line in printed.Split('\n', StringSplitOptions.RemoveEmptyEntries) -> line.Split '\t' ]
    }

let private ids arguments =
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

let private shows (expected: string) (running: Tasks.Task<Outcome>) =
    task {
        let! printed = output running
        Expect.equal printed expected "output"
    }

let private newKey (path: string) =
    File.WriteAllText(path, Convert.ToBase64String(RandomNumberGenerator.GetBytes 32) + "\n")
    path

let private stale =
    drill "backups of a follower site that is cut off do not become the newest, and the age metric grows" (fun fleet ->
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
            use http = new HttpClient(new SocketsHttpHandler(UseProxy = false))
            let! metrics = http.GetStringAsync $"http://127.0.0.1:{follower.Ports.Rest}/metrics"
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
    drill "a backup of some tables is not restored as a whole one, and pruning keeps the last copy of each table" (fun fleet ->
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
            let copies = ResizeArray()

            let opened () =
                task {
                    // Each is of another revision, so they share no snapshot.
                    let! _ = node.Put("a", string copies.Count)
                    let copy = V1Ext.Backup.BackupClient(node.V1).Copy(patiently ())
                    copies.Add copy
                    do! copy.RequestStream.WriteAsync(V1Ext.CopyRequest(Table = "default"))

                    try
                        let! _ = copy.ResponseStream.MoveNext CancellationToken.None
                        return StatusCode.OK
                    with :? RpcException as e ->
                        return e.StatusCode
                }

            for expected in List.replicate 4 StatusCode.OK @ [ StatusCode.ResourceExhausted ] do
                let! status = opened ()
                Expect.equal status expected $"copy {copies.Count}"

            let! revision = node.Put("a", "last")
            let! _ = create node (fleet.Path "backups")

            do!
                until "a scheduled backup has the last revision" (fun () ->
                    task {
                        let! listed = rows scheduled
                        return listed |> List.exists (fun row -> int64 row[2] = revision)
                    })

            for copy in copies do
                copy.Dispose()
        })

let private rules =
    drill "a restore gives a site without rules those of the newest backup, and leaves the rules of other sites alone" (fun fleet ->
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
            do! built.Run $"{restore} --token={job}" |> refused "you are no administrator"
            let! nothing = built.Run "kv get a"
            Expect.equal nothing.Code ExitCode.NotFound "no data without its rules"
            do! built.Run $"{restore} --token={root}" |> succeeds
            do! built.Run $"kv get a --token={job}" |> shows "secret"
            do! built.Run "kv get a" |> refused "this site has access rules"
            do! built.Run $"kv get a --token={fired}" |> refused "the token is unknown"
            do! built.Run $"kv get a --token={planted}" |> refused "the token is unknown"
            let read () = Etcd.KV.KVClient(built.Etcd).Range(Etcd.RangeRequest(Key = bytes "a"), patiently ()) |> ignore
            Expect.throwsT<RpcException> read "a stranger reads through etcd's API"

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
            do! node.Run $"backup create {place}" |> refused "use another place"
            do! regatta $"backup prune {place} --keep 1" |> refused "nothing was pruned"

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

let private ofOlderVersion =
    drill "backups of commit 9ce5c7b are restored, and pruning keeps the last copy of each of their tables" (fun fleet ->
        task {
            // A backup of the tables default and other, then one of other alone. Neither says whether it is complete.
            let place = Directory.CreateDirectory(fleet.Path "backups").FullName
            use archive = File.OpenRead(Path.Combine(__SOURCE_DIRECTORY__, "backups-of-9ce5c7b.tar.gz"))
            use unpacked = new GZipStream(archive, CompressionMode.Decompress)
            TarFile.ExtractToDirectory(unpacked, place, false)
            do! regatta $"backup prune {place} --keep 1" |> succeeds
            let! node = fleet.Leader()
            do! node.Run $"backup restore {place}" |> succeeds
            do! node.Run "kv get b -t other" |> shows "2"
            do! node.Run $"backup restore {place} --tables default --replace --yes" |> succeeds
            do! node.Run "kv get a" |> shows "1"
        })

let tests =
    testList "backups" (tampered :: List.map Tier.medium [ stale; partial; halfWay; slowReader; rules; encrypted; ofOlderVersion ])
