module Regatta.EndToEnd.Tests.RealDataTests

open System
open System.Diagnostics
open System.IO
open System.Text.Json
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.Testing
open Regatta.Testing.Nodes

/// Turns the package records of the Debian archive, as `apt-cache dumpavail` prints them, into JSON lines: tens of thousands of keys, some 60 MB, real
/// sizes and real text.
let private script = Path.Combine(Build.repository, "docs", "examples", "debian-packages")

/// The quick set takes every twentieth record.
let private sampleStep = Scale.pick 20 1

/// Fewer records than this are those of the installed packages only.
let private minRecords = 40_000 / sampleStep

let private packages = "packages"
let private timeout = TimeSpan.FromMinutes 5.0

let private regattaAt (clients: int) arguments =
    let line = arguments @ [ "--endpoints"; $"127.0.0.1:{clients}"; "--timeout"; "60s" ]
    let result = Machine.run timeout Build.regatta line

    if result.ExitCode <> 0 then
        let command = String.concat " " arguments
        failtest $"regatta {command}: exit code {result.ExitCode}: {result.Error} {result.Out}"

    result.Out

let private regatta (ports: Ports) arguments = regattaAt ports.Clients arguments

let private keyAndValue (line: string) =
    use record = JsonDocument.Parse line
    let text (name: string) = record.RootElement.GetProperty(name).GetString() |> string
    text "key", text "value"

/// The archive's records as apt prints them, and as JSON lines in the order of their keys.
type private Archive = { Raw: string; Lines: string; Keys: string array }

let private extract (scratch: TempDirectory) =
    Machine.needsCommand "real data" "apt-cache"
    let raw = scratch.PathOf "available"
    let records = (Machine.runOrFail "apt-cache" [ "dumpavail" ]).Split("\n\n", StringSplitOptions.RemoveEmptyEntries)
    let sample = records |> Seq.indexed |> Seq.filter (fun (number, _) -> number % sampleStep = 0) |> Seq.map snd
    File.WriteAllText(raw, sample |> Seq.map (fun record -> record + "\n\n") |> String.concat "")
    let lines = (Machine.runOrFail script [ raw ]).Split('\n', StringSplitOptions.RemoveEmptyEntries)

    if lines.Length < minRecords then
        skiptest $"left out: real data; apt-cache knows only {lines.Length} packages here (apt-get update brings the lists)"

    let keys = lines |> Array.map (keyAndValue >> fst)
    let sorted = scratch.PathOf "packages.jsonl"
    let inOrder = Array.zip keys lines |> Array.sortWith (fun (a, _) (b, _) -> String.CompareOrdinal(a, b)) |> Array.map snd
    File.WriteAllText(sorted, String.Join('\n', inOrder) + "\n")
    { Raw = raw; Lines = sorted; Keys = keys }

/// For all tests, which only read it; it takes seconds to make. Removed with the process.
let private archive =
    lazy
        (let scratch = new TempDirectory()
         AppDomain.CurrentDomain.ProcessExit.Add(fun _ -> (scratch :> IDisposable).Dispose())
         extract scratch)

/// What a dump holds, put together again in the archive's order, is what apt printed: no record was lost or changed on any part of the way.
let private expectDumpMatches archive (dump: string) =
    let values = File.ReadLines dump |> Seq.map keyAndValue |> dict
    let text = archive.Keys |> Seq.map (fun key -> values[key] + "\n") |> String.concat ""
    Expect.isTrue (text = File.ReadAllText archive.Raw) "the dumped values in their first order are the text that apt-cache printed"

/// The first and the last key under the prefix, and what one transaction after the other writes to both of them.
let private bounds = "lib!", "lib~"

/// Moves both bounds on, together, until it is stopped; how often.
let private advanceBounds (client: Client) (stop: CancellationToken) =
    task {
        let first, last = bounds
        let mutable count = 0

        while not stop.IsCancellationRequested do
            count <- count + 1
            let! _ = client.PutAll [ first, string count; last, string count ]
            ()

        return count
    }

/// `kv get --prefix lib` while both ends of that range are written to: the many pages must show one state.
let private expectConsistentView (ports: Ports) (client: Client) expected =
    task {
        use stop = new CancellationTokenSource()
        let! _ = client.PutAll [ fst bounds, "0"; snd bounds, "0" ]
        let writing = Task.Run<int>(fun () -> advanceBounds client stop.Token)

        let lines =
            (regatta ports [ "kv"; "get"; "-t"; packages; "--prefix"; "lib"; "-o"; "jsonl" ])
                .Split('\n', StringSplitOptions.RemoveEmptyEntries)

        stop.Cancel()
        let! moves = writing
        let records = lines |> Array.map (fun line -> JsonDocument.Parse(line).RootElement)
        let keys = records |> Array.map (fun record -> record.GetProperty("key").GetString() |> string)
        let value (record: JsonElement) = record.GetProperty("value").GetString() |> string
        Expect.equal (Array.head keys, Array.last keys) bounds "the first and the last key of the range"
        Expect.equal (value (Array.head records)) (value (Array.last records)) "both ends of the range are of one state"
        Expect.isGreaterThan moves 10 "writes while the range was read"
        Expect.isTrue (keys |> Array.pairwise |> Array.forall (fun (a, b) -> String.CompareOrdinal(a, b) < 0)) "keys ascend, each once"
        Expect.equal (keys.Length - 2) expected "the packages that begin with lib"

        for bound in [ fst bounds; snd bounds ] do
            let! _ = client.Delete bound
            ()

        return moves
    }

let private expectSameBytes (expected: string) (actual: string) description =
    Expect.isTrue
        (File.ReadAllBytes(expected).AsSpan().SequenceEqual(File.ReadAllBytes actual))
        $"{description}: {actual} has the bytes of {expected}"

let private roundTrip =
    taskCase
        "the Debian archive's package records are loaded, dumped byte for byte, read as one view during writes, and exist after kill -9"
        (fun () ->
            task {
                use scratch = new TempDirectory()
                use ports = Ports.Take()
                let archive = archive.Value
                let start = Launch.dev (scratch.PathOf "data") ports

                use! node = Rounds.startReady start
                regatta ports [ "table"; "create"; packages ] |> ignore
                regatta ports [ "import"; archive.Lines; "-t"; packages ] |> ignore
                let dumped = scratch.PathOf "dumped.jsonl"
                regatta ports [ "export"; dumped; "-t"; packages ] |> ignore
                expectSameBytes archive.Lines dumped "dump after load"
                expectDumpMatches archive dumped

                use client = new Client(ports.Clients, packages)
                let libraries = archive.Keys |> Seq.filter _.StartsWith("lib", StringComparison.Ordinal) |> Seq.length
                let! moves = expectConsistentView ports client libraries

                do! node.Kill()
                use! restarted = Rounds.startReady start
                let restored = scratch.PathOf "restored.jsonl"
                regatta ports [ "export"; restored; "-t"; packages ] |> ignore
                expectSameBytes archive.Lines restored "dump after kill -9"
                let! code = restarted.Terminate(TimeSpan.FromSeconds 120.0)
                Expect.equal code 0 "the exit code of a clean stop"
                let bytes = FileInfo(archive.Lines).Length

                Report.record
                    $"real data: {archive.Keys.Length} package records, {bytes} bytes as JSON lines, dumped byte for byte, also after kill -9; kv get --prefix lib: {libraries} keys of one view during {moves} transactions"
            })

let private wiped =
    taskCase "the Debian archive's package records are restored byte for byte on one of three nodes that lost its disk" (fun () ->
        task {
            use scratch = new TempDirectory()
            let archive = archive.Value
            use site = new Site([])
            do! site.StartAll()
            let run index arguments = regattaAt (site.Port index) arguments
            run 0 [ "table"; "create"; packages ] |> ignore
            run 0 [ "import"; archive.Lines; "-t"; packages ] |> ignore
            do! site.Kill [ 1 ]
            Directory.Delete(site.Data 1, true)
            let stopwatch = Stopwatch.StartNew()
            site.Start 1
            do! site.WaitUntilReady()
            let restartTime = stopwatch.Elapsed
            // Exit code 1 when the nodes differ.
            let hashes = run 0 [ "table"; "hash"; packages ]
            let dumped = scratch.PathOf "dumped.jsonl"
            run 1 [ "export"; dumped; "-t"; packages ] |> ignore
            expectSameBytes archive.Lines dumped "dump of the node that had lost its disk"

            Report.record
                $"real data, three nodes: {archive.Keys.Length} package records back on a node that had lost its disk {restartTime.TotalSeconds:f1} s after its start, dumped byte for byte; table hash:{Environment.NewLine}{hashes}"
        })

/// Two sites of three nodes; the second one starts when the first one has everything.
let private followerTest description (options: string list) =
    task {
        use scratch = new TempDirectory()
        let archive = archive.Value
        use sites = new TwoSites(options)
        do! sites.Leader.StartAll()
        let at (site: Site) index arguments = regattaAt (site.Port index) arguments
        at sites.Leader 0 [ "table"; "create"; packages ] |> ignore
        at sites.Leader 0 [ "import"; archive.Lines; "-t"; packages ] |> ignore
        use leader = new Client(sites.Leader.Port 0, packages)
        let! revision, _ = leader.Get("nobody's", true)
        let! status = leader.Status()
        let oldest = status.Tables[packages].OldestRevision
        let stopwatch = Stopwatch.StartNew()
        do! sites.Follower.StartAll()

        for index in Site.All do
            use client = new Client(sites.Follower.Port index, packages)
            do! client.WaitForRevision revision

        let catchUpTime = stopwatch.Elapsed
        // Exit code 1 when the nodes of a site differ.
        let hashes = [ for site in [ sites.Leader; sites.Follower ] -> at site 0 [ "table"; "hash"; packages ] ]
        let dumped = scratch.PathOf "dumped.jsonl"
        at sites.Follower 1 [ "export"; dumped; "-t"; packages ] |> ignore
        expectSameBytes archive.Lines dumped "dump of a follower"
        use follower = new Client(sites.Follower.Port 2, packages)
        let! leaderHashes = leader.Hashes()
        let! followerHashes = follower.Hashes()

        let hashed =
            [ for node in Seq.append leaderHashes.Nodes followerHashes.Nodes ->
                  node.Revision, Convert.ToHexString node.Hash.Span, Convert.ToHexString node.ChainHash.Span ]

        Expect.hasLength hashed 6 "nodes"
        Expect.allEqual hashed (List.head hashed) "revision, content and history of all nodes of both sites"
        let lines = String.concat Environment.NewLine hashes

        Report.record
            $"real data, two sites, %s{description}: {archive.Keys.Length} package records on a follower site of three {catchUpTime.TotalSeconds:f1} s after its start; table hash of both:{Environment.NewLine}{lines}"

        return oldest, sites.InstalledSnapshots
    }

let private byLog =
    longTaskCase
        "the Debian archive's package records reach a follower site started later, by the log: equal hashes on all nodes of both sites"
        (fun () ->
            task {
                let! oldest, snapshots = followerTest "by the log" []
                Expect.equal (oldest, snapshots) (1UL, 0) "the leader site's oldest revision, and snapshots"
            })

let private bySnapshot =
    taskCase
        "the Debian archive's package records reach a follower site started later, by snapshots: equal hashes on all nodes of both sites"
        (fun () ->
            task {
                let! oldest, snapshots = followerTest "by a snapshot" [ "--changelog.max-count"; "1000" ]
                Expect.isGreaterThan oldest 1UL "the leader site's oldest revision"
                Expect.equal snapshots 3 "snapshots, one on each node"
            })

let tests = testList "real data" [ roundTrip; Tier.long wiped; byLog; Tier.long bySnapshot ]
