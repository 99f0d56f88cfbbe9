/// Damages one or several files of a data directory. REGATTA_TEST_DAMAGE selects the long set's cases by a regular expression.
module Regatta.Scenario.Tests.DamagedFileTests

open System
open System.IO
open System.Text.RegularExpressions
open System.Threading.Tasks
open Expecto
open Regatta.Scenario.Tests.Inviting
open Regatta.Testing
open Regatta.Testing.Sites

let private path (node: Node) (name: string) = Path.Combine(node.Data, name)

let private filesOf (directory: string) =
    Map
        [ for file in Directory.GetFiles(directory, "*", SearchOption.AllDirectories) ->
              Path.GetRelativePath(directory, file).Replace('\\', '/'), File.ReadAllBytes file ]

/// Returns a function that puts the directory's present files back. It leaves `place` alone, so that the node sees no copy.
let private saveImage (directory: string) =
    let files = filesOf directory |> Map.remove "place"

    fun () ->
        Directory.GetDirectories directory |> Array.iter (fun inner -> Directory.Delete(inner, true))
        Directory.GetFiles directory |> Array.filter (fun file -> not (file.EndsWith "place")) |> Array.iter File.Delete

        for KeyValue(name, content) in files do
            let file = FileInfo(Path.Combine(directory, name))
            (nonNull file.Directory).Create()
            File.WriteAllBytes(file.FullName, content)

let private damages: (string * (byte array -> byte array option)) list =
    [ "flipped", (fun content -> Some(content |> Array.mapi (fun at value -> if at = content.Length / 2 then value ^^^ 1uy else value)))
      "truncated", (fun content -> Some(Array.take (content.Length / 2) content))
      "empty", (fun _ -> Some [||])
      "missing", (fun _ -> None) ]

/// The cases that need no repair, and why.
let private harmlessCases =
    [ "^lock |/LOCK ", "only the lock on it matters"
      @"/(LOG|LOG\.old\.\d+|OPTIONS-\d+) ", "RocksDB writes it for people, and never reads it"
      "/IDENTITY ", "RocksDB takes the id from its MANIFEST"
      @"^tables/.*\.log ", "tables have no write-ahead log"
      "^scrub.json ", "it only says when the next scrub is due"
      "^log/COMMITTED ", "without it, the node waits for a leader before it serves unflushed writes"
      "^peers ", "the other nodes tell it their positions again"
      "^scratch/", "each start deletes it"
      "^place (empty|missing)", "it only detects copies, and each start writes it" ]

/// A change to a stopped node's files.
[<NoEquality; NoComparison>]
type private Case = { Name: string; Apply: unit -> unit }

/// For each file of a stopped node, one case for each kind of damage that changes it.
let private casesByFile (node: Node) =
    let apply (name: string) (content: byte array option) () =
        match content with
        | Some bytes -> File.WriteAllBytes(path node name, bytes)
        | None -> File.Delete(path node name)

    [ for KeyValue(name, content) in filesOf node.Data ->
          [ for kind, damage in damages do
                if damage content <> Some content then { Name = $"{name} {kind}"; Apply = apply name (damage content) } ] ]

/// The cases that match `sample`, or in the long set REGATTA_TEST_DAMAGE.
let private selectCases (sample: string) (cases: Case list) =
    let chosen = Environment.GetEnvironmentVariable "REGATTA_TEST_DAMAGE" |> Option.ofObj |> Option.defaultValue ""
    let selection = if Scale.current = Long then chosen else sample
    let selected = cases |> List.filter (fun case -> Regex.IsMatch(case.Name, selection))
    if selected.IsEmpty && selection = chosen then skiptest $"no case matches {chosen}"
    Expect.isNonEmpty selected $"cases that match {selection}"
    selected

let private report (case: string) (verdict: string) = if Scale.current = Long then Console.Error.WriteLine $"{case}: {verdict}"

/// The exit code for a key or table that does not exist.
let private notFoundExitCode = 3

let private stop (nodes: Node list) = Task.WhenAll [ for node in nodes -> node.Stop() :> Task ]

/// Whether the node is ready. Starts it again if it has ended, as a supervisor does.
let private supervise (node: Node) =
    task {
        try
            return! node.IsReady()
        with :? AssertException ->
            do! node.Stop()
            node.Launch()
            return false
    }

/// Runs the selected cases on the last node. Each begins with the same disks.
let private damageEach (sample: string) (fleet: Fleet) (run: Node -> string -> Task<Outcome>) (nodes: Node list) =
    task {
        let first, victim = nodes.Head, List.last nodes

        // After two runs the log has both an SST file and a write-ahead log.
        for value in [ "old"; "new" ] do
            if value = "new" then do! Fleet.Start nodes
            do! runAll (run first) [ $"kv put {value} 1"; $"kv put key {value}" ]
            do! waitForOutput value (fun () -> run victim "kv get key")
            do! stop nodes

        let images = [ for node in nodes -> saveImage node.Data ]

        let hashes (node: Node) =
            task {
                let! outcome = run node "table hash default"
                return outcome.Code, set [ for regexMatch in Regex.Matches(outcome.Output, "[0-9a-f]{16,}") -> regexMatch.Value ]
            }

        let check { Name = case; Apply = damage } =
            task {
                images |> List.iter (fun restore -> restore ())
                // Some blocks are read only by a scrub, so make one due.
                if case.StartsWith "tables/" then File.Delete(path victim "scrub.json")
                let logged = fleet.Log.Length
                damage ()

                let verdict () =
                    if File.Exists(path victim "repairs") then
                        Some "repaired"
                    elif case.EndsWith ".mirror missing" && File.Exists(path victim (case.Replace(" missing", ""))) then
                        Some "written again"
                    elif fleet.Log.Substring(logged).Contains $"{victim.Data} is a copy" then
                        Some "handled as a copied directory"
                    else
                        harmlessCases |> List.tryFind (fun (pattern, _) -> Regex.IsMatch(case, pattern)) |> Option.map snd

                let isHealthy () =
                    task {
                        let! ready = Task.WhenAll(List.map supervise nodes)
                        let! read = run victim "kv get key --timeout 1s"
                        if read.Code = 0 then Expect.equal (read.Output.Trim()) "new" $"{case}: the value"
                        Expect.notEqual read.Code notFoundExitCode $"{case}: the key is missing"

                        if Array.contains false ready || read.Code <> 0 then
                            return false
                        else
                            let! victimHashes = hashes victim
                            let! healthyHashes = hashes first

                            return
                                victimHashes = healthyHashes && fst victimHashes = 0 && (snd victimHashes).Count = 2 && (verdict ()).IsSome
                    }

                nodes |> List.iter _.Launch()
                do! until $"{case}: the damage is noticed, and the hashes are equal" isHealthy
                do! run first "kv put later 1" |> succeeds
                do! waitForOutput "1" (fun () -> run victim "kv get later")
                do! eventually $"{case}: the site is healthy" (fun status -> status.Code = 0) (fun () -> run victim "status")
                do! stop nodes
                report case (verdict ()).Value
            }

        for case in selectCases sample (List.concat (casesByFile victim)) do
            do! check case
    }

let private leaderSite (sample: string) (fleet: Fleet) =
    task {
        let nodes = fleet.LeaderSite(3, [])
        do! Fleet.Start nodes
        do! damageEach sample fleet (fun node line -> node.Run line) nodes
    }

let private joinedSite (sample: string) (fleet: Fleet) =
    task {
        let tls = SecuredFleet fleet
        let! home = tls.Leader []
        let! edge = tls.Join(home, "edge")
        let run (node: Node) (line: string) = tls.Run(node, (if line = "status" then "status --sites edge" else line))
        do! damageEach sample fleet run [ home; edge ]
    }

let private each =
    testList
        "each file"
        [ onRealNodes "a leader site of three heals" (leaderSite @"^log/\d+\.log flipped")
          onRealNodes "a joined site of one node heals" (joinedSite "^log/CURRENT empty|node.key missing") ]

let private loseLog (node: Node) = File.WriteAllText(path node "log/CURRENT", "")

/// What /readyz says, or the node's log if it does not answer.
let private explanationOf (node: Node) =
    task {
        try
            use! reply = http.GetAsync $"{node.Rest}/readyz"
            return! reply.Content.ReadAsStringAsync()
        with :? Net.Http.HttpRequestException ->
            return node.Log
    }

let private waitForLog (text: string) (node: Node) =
    eventually $"the node says: {text}" (fun (log: string) -> log.Contains text) (fun () -> explanationOf node)

/// Every subset of a data directory's main parts, each with its mirror: once missing, and once with empty files.
let private subsetCases (node: Node) =
    let parts = [ "log/"; "tables/"; "node.json"; "arrivals.json"; "place" ]
    let subsets = List.foldBack (fun part others -> others @ [ for other in others -> part :: other ]) parts [ [] ]

    let files (part: string) =
        if part.EndsWith '/' then
            Directory.GetFiles(path node part, "*", SearchOption.AllDirectories)
        else
            Directory.GetFiles(node.Data, part + "*")

    let delete (part: string) = if part.EndsWith '/' then Directory.Delete(path node part, true) else Array.iter File.Delete (files part)
    let empty (part: string) = files part |> Array.iter (fun file -> File.WriteAllText(file, ""))

    [ for subset in subsets.Tail do
          for kind, lose in [ "missing", delete; "empty", empty ] do
              { Name = String.concat " and " subset + $" all {kind}"
                Apply = fun () -> List.iter lose subset } ]

/// Each shortened file of the log with each loss of a file that checks it, and a sample of all other pairs of files that matter.
let private pairCases (node: Node) =
    let isHarmless (case: Case) = harmlessCases |> List.exists (fun (pattern, _) -> Regex.IsMatch(case.Name, pattern))
    let files = casesByFile node |> List.map (List.filter (isHarmless >> not)) |> List.filter (List.isEmpty >> not)
    let matching (pattern: string) = List.concat files |> List.filter (fun case -> Regex.IsMatch(case.Name, pattern))
    let random = Random Seed.current

    let sampled =
        [ for _ in 1..40 ->
              let chosen = files |> List.randomSampleWith random 2 |> List.map (List.randomChoiceWith random)
              chosen[0], chosen[1] ]

    let unchecked =
        List.allPairs (matching @"^log/\d+\.log (truncated|empty|missing)") (matching "^log/SYNCED (empty|missing)")
        @ List.allPairs (matching @"^log/MANIFEST-\d+ truncated") (matching "^log/OPENED (empty|missing)")

    [ for first, second in unchecked @ sampled -> { Name = $"{first.Name} and {second.Name}"; Apply = first.Apply >> second.Apply } ]

/// Runs `write` between a start and a stop of the nodes. Then the last node has the write only in its log, as after a crash.
let private writeToLogOnly (nodes: Node list) (write: unit -> Task<unit>) =
    task {
        let undoFlush = saveImage (path (List.last nodes) "tables")
        do! Fleet.Start nodes
        do! write ()
        do! stop nodes
        undoFlush ()
    }

let private putEventually (value: string) (node: Node) =
    eventually $"{value} is written" (fun put -> put.Code = 0) (fun () -> node.Run $"kv put key {value}")

/// Whether a linearizable read succeeds. Fails the test if it lacks the acknowledged write.
let private readsAcknowledged (case: string) (node: Node) =
    task {
        let! read = node.Run "kv get key --consistency global --timeout 1s"
        if read.Code = 0 then Expect.equal (read.Output.Trim()) "acknowledged" $"{case}: the value"
        Expect.notEqual read.Code notFoundExitCode $"{case}: the key is missing"
        return read.Code = 0
    }

/// The victim and a node that is down have a write. If the victim votes without it, the lagging node is elected and the write is lost.
let private withLaggingPeer (engine: string) (sample: string) (fleet: Fleet) =
    task {
        let nodes = fleet.LeaderSite(3, [ "--raft.engine"; engine ])
        let intact, victim, lagging = nodes[0], nodes[1], nodes[2]
        do! Fleet.Start nodes
        do! putEventually "old" intact

        for node in nodes do
            do! waitForOutput "old" (fun () -> node.Run "kv get key")

        do! stop nodes
        do! writeToLogOnly [ intact; victim ] (fun () -> putEventually "acknowledged" intact)
        let images = [ for node in nodes -> saveImage node.Data ]
        let quarantine = path victim "quarantine/damaged-log"

        let waitsForPeers () =
            task {
                let! explanation = explanationOf victim
                return explanation.Contains "confirm that they have all data (1 of 2 answer)"
            }

        let check { Name = case; Apply = damage } =
            task {
                images |> List.iter (fun restore -> restore ())
                damage ()
                [ victim; lagging ] |> List.iter _.Launch()

                let hasDecided () =
                    task {
                        let! _ = supervise victim
                        let! waits = waitsForPeers ()
                        if waits then return true else return! readsAcknowledged case lagging
                    }

                do! until $"{case}: the victim waits for its peers, or the write can be read" hasDecided
                let! hasWaited = waitsForPeers ()
                Expect.isFalse (Directory.Exists quarantine) $"{case}: data is discarded before the peers confirm"
                intact.Launch()

                for node in [ victim; lagging; intact ] do
                    do! until $"{case}: the node is ready" (fun () -> supervise node)
                    do! until $"{case}: the node has the write" (fun () -> readsAcknowledged case node)

                do! eventually $"{case}: the hashes are equal" (fun hash -> hash.Code = 0) (fun () -> victim.Run "table hash default")
                Expect.isFalse (Directory.Exists quarantine) $"{case}: the quarantine remains after the recovery"
                do! stop nodes
                report $"{engine}, {case}" (if hasWaited then "recovered before it voted" else "voted with its own log")
            }

        for case in selectCases sample (subsetCases victim @ pairCases victim) do
            do! check case
    }

/// The node must have the write, or refuse to start and say what to do.
let private onlyNode (sample: string) (fleet: Fleet) =
    task {
        let! node = fleet.Leader()
        do! putEventually "old" node
        do! node.Stop()
        do! node.Start()
        do! putEventually "acknowledged" node
        do! node.Stop()
        let restore = saveImage node.Data

        let check { Name = case; Apply = damage } =
            task {
                restore ()
                damage ()
                let data () = filesOf node.Data |> Map.filter (fun name _ -> Regex.IsMatch(name, @"^node\.json|^tables/.*\.sst$"))
                let before, logged = data (), node.Log.Length
                let isRefused () = Regex.IsMatch(node.Log.Substring logged, "Nothing was changed.* restore a backup")
                let hasDecided () = if isRefused () then Task.FromResult true else readsAcknowledged case node
                node.Launch()
                do! until $"{case}: it refuses, or has the write" hasDecided
                do! node.Stop()
                let isKept name content = (data ()).TryFind name = Some content
                if isRefused () then Expect.isTrue (Map.forall isKept before) $"{case}: the data is unchanged"
                report $"one node, {case}" (if isRefused () then "refused" else "whole")
            }

        for case in selectCases sample (subsetCases node) do
            do! check case
    }

let private uncheckedLog =
    onRealNodes "a leader site of one node refuses a log without SYNCED, until site recover accepts it" (fun fleet ->
        task {
            let! node = fleet.Leader()
            do! putEventually "acknowledged" node
            do! node.Stop()
            File.WriteAllText(path node "log/SYNCED", "")
            node.Launch()
            do! waitForLog "SYNCED' is empty. Nothing was changed" node
            do! node.Stop()
            do! node.Recover()
            do! node.Start()
            do! until "the node has the write" (fun () -> readsAcknowledged "after the recovery" node)
        })

let private followerLoses (parts: string) =
    onRealNodes $"a follower site of one node with {parts} all missing serves nothing until it has caught up" (fun fleet ->
        task {
            let! home = fleet.Leader()
            do! home.Run "kv put key acknowledged" |> succeeds
            let! edge = fleet.Follower home
            do! edge.Stop()
            (subsetCases edge |> List.find (fun case -> case.Name = $"{parts} all missing")).Apply()
            home.Link.Close()
            edge.Launch()
            do! waitForLog "waiting for the leader site's catalogue" edge
            home.Reconnect()
            do! edge.WaitForReady()
            do! waitForOutput "acknowledged" (fun () -> edge.Run "kv get key")
        })

let private several =
    let emptied = "^log/ and tables/ all missing"
    let sample = emptied + @"|^node\.json all empty|^log/\d+\.log truncated and log/SYNCED empty"

    testList
        "several files"
        [ onRealNodes "a node of three loses no write while a peer lags" (withLaggingPeer "raft" sample)
          onRealNodes "a node of three loses no write while a peer lags, with DotNext" (withLaggingPeer "dotnext" emptied)
          onRealNodes "a leader site of one node has all its data or refuses" (onlyNode (emptied + "|^(tables/|node.json) all missing"))
          uncheckedLog
          followerLoses "log/ and tables/"
          followerLoses "arrivals.json" ]

let private lostTail =
    onRealNodes "a follower serves nothing until it has fetched what only its log had" (fun fleet ->
        task {
            let! home = fleet.Leader()
            do! home.Run "kv put key old" |> succeeds
            let! edge = fleet.Follower home
            do! edge.Stop()
            let undoFlush = saveImage (path edge "tables")
            do! edge.Start()
            do! edge.Run "kv put key new" |> succeeds
            do! edge.Stop()
            undoFlush ()
            Directory.Delete(path edge "log", true)
            home.Link.Close()
            edge.Launch()
            do! waitForLog "waiting for the leader site's catalogue" edge
            let! read = edge.Run "kv get key --timeout 1s"
            Expect.equal read.Output "" "what is served meanwhile"
            home.Reconnect()
            do! edge.WaitForReady()
            let! value = edge.Run "kv get key" |> output
            Expect.equal value "new" "the value"
        })

let private fence =
    onRealNodes "a fenced table stays fenced, and keeps its data" (fun fleet ->
        task {
            let! home = fleet.Leader()
            let! edge = fleet.Follower(home, named "edge")
            do! waitForOutput "edge" (fun () -> home.Run "site list")
            do! home.Stop()
            let restore = saveImage home.Data
            do! home.Start()
            let! revision = home.Put("key", "kept")
            do! edge.WaitForRevision revision
            do! stop [ home; edge ]
            restore ()
            do! home.Start()
            let! _ = home.Put("key", "other")
            loseLog edge
            edge.Launch()
            do! untilPrints "fenced" (fun () -> edge.Run "table list")
            do! waitForOutput "kept" (fun () -> edge.Run "kv get key")
        })

let private onlyCopy =
    onRealNodes "a leader site of one node discards nothing, also if only its log knew of its promotion" (fun fleet ->
        task {
            let! home = fleet.Leader()
            let! edge = fleet.Follower home
            do! stop [ home; edge ]
            let undoFlush = saveImage (path edge "tables")
            edge.Launch()
            do! waitForOutput "default" (fun () -> edge.Run "table list")
            do! edge.Run "site promote --force --yes" |> succeeds
            do! edge.Stop()
            undoFlush ()

            for node in [ home; edge ] do
                File.Delete(path node "log/CURRENT")
                let data () = filesOf (path node "log"), filesOf (path node "tables")
                let before = data ()
                node.Launch()
                do! waitForLog "CURRENT' is missing. Nothing was changed" node
                Expect.isTrue (data () = before) "the files are unchanged"
        })

let private lostPromotionFile =
    onRealNodes "a promoted site of one node that has lost its log, its tables and the file promoted refuses to start" (fun fleet ->
        task {
            let! home = fleet.Leader()
            let! edge = fleet.Follower home
            do! home.Stop()
            do! runAll edge.Run [ "site promote --force --yes"; "kv put key acknowledged" ]
            do! edge.Stop()
            [ "log"; "tables" ] |> List.iter (fun name -> Directory.Delete(path edge name, true))
            [ "promoted"; "promoted.mirror" ] |> List.iter (path edge >> File.Delete)
            edge.Launch()
            do! waitForLog "Nothing was changed" edge
        })

let private majority =
    onRealNodes "two damaged nodes of three discard nothing" (fun fleet ->
        task {
            let nodes = fleet.LeaderSite(3, [])
            do! Fleet.Start nodes
            do! stop nodes
            nodes.Tail |> List.iter loseLog
            nodes[0].Launch()
            nodes[1].Launch()
            do! waitForLog "confirm that they have all data (1 of 2 answer)" nodes[1]
            nodes[2].Launch()
            do! until "a node gives up" (fun () -> Task.FromResult(nodes |> List.exists _.Log.Contains("Nothing was changed")))
            do! stop nodes
            Expect.all nodes (fun node -> not (Directory.Exists(path node "quarantine"))) "nothing is in quarantine"
        })

let private restoredPeer =
    onRealNodes "a peer that has replaced its copied directory counts for a repair" (fun fleet ->
        task {
            let nodes = fleet.LeaderSite(3, [])
            do! Fleet.Start nodes
            do! nodes[0].Run "kv put key kept" |> succeeds
            do! nodes[0].Stop()
            let restore = nodes[0].CopyDisk()
            restore ()
            do! nodes[0].Start()
            do! nodes[1].Stop()
            loseLog nodes[1]
            do! nodes[1].Start()
            do! waitForOutput "kept" (fun () -> nodes[1].Run "kv get key")
        })

let private restoredSite =
    onRealNodes "peers that have continued from copies count for a repair, without a restart" (fun fleet ->
        task {
            let nodes = fleet.LeaderSite(3, [])
            do! Fleet.Start nodes
            do! nodes[0].Run "kv put key kept" |> succeeds
            do! stop nodes
            nodes |> List.iter (fun node -> node.CopyDisk () ())
            do! Fleet.Start nodes
            do! nodes[1].Stop()
            loseLog nodes[1]
            do! nodes[1].Start()
            do! waitForOutput "kept" (fun () -> nodes[1].Run "kv get key")
        })

let private dyingDisk =
    onRealNodes "repeated repairs show in status and metrics, keep one log, and back off" (fun fleet ->
        task {
            let! home = fleet.Leader()
            let! edge = fleet.Follower home

            for _ in 1..3 do
                do! edge.Stop()
                loseLog edge
                do! edge.Start()

            do! untilPrints "repaired 3 times within a day" (fun () -> edge.Run "status")
            let! metrics = edge.Metrics()
            Expect.isMatch metrics @"regatta_recent_repairs\S* 3" "the metric"
            Expect.hasLength (Directory.GetFiles(path edge "quarantine", "CURRENT", SearchOption.AllDirectories)) 1 "logs in quarantine"
            do! edge.Stop()

            using (Regatta.Storage.DataDirectory.NodeDirectory.OpenStopped edge.Data) (fun directory ->
                for _ in 1..6 do
                    directory.Repairs.Record("a table", now ()))

            loseLog edge
            edge.Launch()
            do! waitForLog "After repeated repairs it waits" edge
        })

let tests =
    let lostLog =
        testList "lost log" [ lostTail; fence; onlyCopy; lostPromotionFile; majority; restoredPeer; restoredSite; dyingDisk ]

    Tier.medium (testList "damaged files" [ each; several; lostLog ])
