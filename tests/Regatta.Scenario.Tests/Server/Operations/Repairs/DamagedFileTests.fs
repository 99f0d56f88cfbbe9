/// Damages the files of a data directory one at a time. REGATTA_TEST_DAMAGE selects the long set's cases by a regular expression.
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
      "^scratch/", "each start deletes it"
      "^place (empty|missing)|^log/OPENED |^log/SYNCED (empty|missing)", "it only checks other files, and each start writes it" ]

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
let private damageEach (selection: string) (fleet: Fleet) (run: Node -> string -> Task<Outcome>) (nodes: Node list) =
    task {
        let first, victim = nodes.Head, List.last nodes

        // After two runs the log has both an SST file and a write-ahead log.
        for value in [ "old"; "new" ] do
            if value = "new" then do! Fleet.Start nodes
            do! runAll (run first) [ $"kv put {value} 1"; $"kv put key {value}" ]
            do! waitForOutput value (fun () -> run victim "kv get key")
            do! stop nodes

        let images = [ for node in nodes -> saveImage node.Data ]

        let cases =
            [ for KeyValue(name, content) in filesOf victim.Data do
                  for kind, damage in damages do
                      if damage content <> Some content && Regex.IsMatch($"{name} {kind}", selection) then
                          $"{name} {kind}", path victim name, damage ]

        let hashes (node: Node) =
            task {
                let! outcome = run node "table hash default"
                return outcome.Code, set [ for regexMatch in Regex.Matches(outcome.Output, "[0-9a-f]{16,}") -> regexMatch.Value ]
            }

        let check (case: string, file: string, damage: byte array -> byte array option) =
            task {
                images |> List.iter (fun restore -> restore ())
                // Some blocks are read only by a scrub, so make one due.
                if case.StartsWith "tables/" then File.Delete(path victim "scrub.json")
                let logged = fleet.Log.Length

                match damage (File.ReadAllBytes file) with
                | Some content -> File.WriteAllBytes(file, content)
                | None -> File.Delete file

                let verdict () =
                    if File.Exists(path victim "repairs") then Some "repaired"
                    elif case.EndsWith ".mirror missing" && File.Exists file then Some "written again"
                    elif fleet.Log.Substring(logged).Contains $"{victim.Data} is a copy" then Some "handled as a copied directory"
                    else harmlessCases |> List.tryFind (fun (pattern, _) -> Regex.IsMatch(case, pattern)) |> Option.map snd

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
                if Scale.current = Long then Console.Error.WriteLine $"{case}: {(verdict ()).Value}"
            }

        Expect.isNonEmpty cases $"cases that match {selection}"

        for case in cases do
            do! check case
    }

let private leaderSite (selection: string) (fleet: Fleet) =
    task {
        let nodes = fleet.LeaderSite(3, [])
        do! Fleet.Start nodes
        do! damageEach selection fleet (fun node line -> node.Run line) nodes
    }

let private joinedSite (selection: string) (fleet: Fleet) =
    task {
        let tls = SecuredFleet fleet
        let! home = tls.Leader []
        let! edge = tls.Join(home, "edge")
        let run (node: Node) (line: string) = tls.Run(node, (if line = "status" then "status --sites edge" else line))
        do! damageEach selection fleet run [ home; edge ]
    }

let private each =
    let selection = Environment.GetEnvironmentVariable "REGATTA_TEST_DAMAGE" |> Option.ofObj |> Option.defaultValue ""
    let select sample = if Scale.current = Long then selection else sample

    testList
        "each file"
        [ onRealNodes "a leader site of three heals" (leaderSite (select @"^log/\d+\.log flipped"))
          onRealNodes "a joined site of one node heals" (joinedSite (select "^log/CURRENT empty|node.key missing")) ]

let private loseLog (node: Node) = File.WriteAllText(path node "log/CURRENT", "")

let private waitForLog (text: string) (node: Node) =
    eventually $"the node says: {text}" (fun (log: string) -> log.Contains text) (fun () ->
        task {
            try
                use! reply = http.GetAsync $"{node.Rest}/readyz"
                return! reply.Content.ReadAsStringAsync()
            with :? Net.Http.HttpRequestException ->
                return node.Log
        })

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
    Tier.medium (testList "damaged files" [ each; testList "lost log" [ lostTail; fence; onlyCopy; majority; restoredPeer; dyingDisk ] ])
