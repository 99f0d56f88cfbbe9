namespace Regatta.Chaos

open System
open System.Threading.Tasks
open Regatta.Chaos.Report

/// Checks that the suite finds the planted bugs of docs/contributing/planted-bugs.md.
module Planted =
    /// Each bug with the faults that trigger it. Some need no fault and get the mildest one.
    let all: (string * string) list =
        [ "acknowledge-before-sync", "power-loss-*"
          "forgotten-vote", "kill-leader,pause-leader,move-leader"
          "wiped-node-votes", "wiped-disk,kill-node,isolate-leader"
          "commit-by-leader-alone", "isolate-leader,kill-leader,mute-leader"
          "unconfirmed-leader-read", "isolate-leader,mute-leader,pause-leader,partition-halves"
          "lost-means-undone", "pause-leader,isolate-leader,kill-leader,mute-leader"
          "damaged-log-accepted", "damaged-log,truncated-log"
          "delete-range-leaves-rest", "move-leader"
          "delete-range-on-leader-only", "move-leader"
          "compare-before-log", "node-latency,move-leader"
          "torn-transaction", "move-leader"
          "torn-iteration", "move-leader"
          "stale-linearizable-read", "node-latency,pause-node,node-bandwidth"
          "global-read-answered-here", "site-latency,slow-follower"
          "session-ignored", "site-latency,slow-follower,node-latency"
          "staleness-bound-too-low", "site-latency,pause-node,pause-leader,pause-site"
          "time-of-day-trusted", "clock-*,clocks-apart,isolate-site"
          "watch-skips-on-resume", "move-leader"
          "lost-forwarded-write", "move-leader"
          "doubled-forwarded-write", "kill-leader,kill-node,site-reset,site-limit,site-down"
          "batch-applied-twice", "pause-puller,kill-puller,node-reset,node-down,isolate-leader"
          "stale-cache-after-swap", "left-behind"
          "renewal-forgotten", "move-leader"
          "relay-makes-watermarks", "relay-*" ]

    /// The bugs that only operators' commands trigger, each with the seed of a sequence that does, and the check that must fail.
    let operatorBugs: (string * int * string) list =
        [ "promotion-without-break", 33, "revisions"
          "missing-table-shown-empty", 6, "empty answers"
          "revert-changes-nothing", 33, "commands"
          "revocation-given-up", 33, "tokens"
          "watch-crosses-discarded-write", 33, "caches"
          "site-lease-never-ends", 1, "one leader site" ]

    /// The bugs in staged releases, each with the check that must fail.
    let releaseBugs: (string * string) list =
        [ "alias-serves-first-ring", "in order"; "abort-skips-ring", "contained"; "foreign-revision-watched", "nodes" ]

    let allNames = List.map fst (all @ releaseBugs) @ [ for name, _, _ in operatorBugs -> name ]

    let selectReleaseBugs (names: string list) = releaseBugs |> List.filter (fun (name, _) -> names = [ "all" ] || List.contains name names)

    let selectOperatorBugs (names: string list) =
        operatorBugs |> List.filter (fun (name, _, _) -> names = [ "all" ] || List.contains name names)

    /// Selects bugs of `all` by name. The name `all` selects all of them.
    let select (names: string list) : Result<(string * string) list, string> =
        let unknown = names |> List.except allNames

        match names, unknown with
        | [ "all" ], _ -> Ok all
        | _ :: _, [] -> Ok(all |> List.filter (fun (name, _) -> List.contains name names))
        | _ ->
            let name = List.tryHead unknown |> Option.defaultValue ""
            Error $"there is no planted bug \"{name}\"; docs/contributing/planted-bugs.md lists them"

    /// A short run of this build of the nodes. One without a bug must pass: a suite that always fails would find every bug.
    let options (regatta: string) (bug: string option) nemeses seed output log stop =
        let topology, flags =
            if List.contains "relay-*" nemeses then
                { Sites = 4; Relays = 2; NodesPerSite = 1 }, "--sites 4 --relays 2 --nodes 1 "
            else
                { Sites = 2; Relays = 0; NodesPerSite = 3 }, ""

        { Topology = topology
          Namespaces = false
          Variant = Variant.plain
          Length = TimeSpan.FromSeconds 50.0
          MaxTableTime = TimeSpan.FromSeconds 25.0
          Nemeses = Nemeses.select nemeses |> Result.defaultValue []
          Workloads = Workloads.all
          Seed = seed
          Regatta = regatta
          Engine = "raft"
          Planted = bug
          Output = output
          Toxiproxy = None
          Command =
            fun seed ->
                let planted = bug |> Option.map (fun name -> $"--planted {name} ") |> Option.defaultValue ""
                let faults = String.concat "," nemeses

                $"dotnet run -c Release --project chaos/Regatta.Chaos -- run {planted}{flags}"
                + $"--nemesis \"{faults}\" --time 50 --table-time 25 --seed {seed}"
          Log = log
          Stop = stop }

    /// Repeats short runs with different seeds until one fails or the time is up. Returns the failed check and the seconds needed.
    let find (options: RunOptions) (timeout: TimeSpan) : Task<(RunRecord * float) option> =
        task {
            let clock = RunClock()
            let mutable found = None
            let mutable attempt = 0

            while found.IsNone && clock.Seconds < timeout.TotalSeconds && not options.Stop.IsCancellationRequested do
                let! record = Run.execute { options with Seed = options.Seed + attempt }
                attempt <- attempt + 1
                let failed = record.Checks |> List.filter (fun check -> check.Verdict = Failed) |> List.map _.Name

                // Failures of the suite itself do not count.
                if not failed.IsEmpty && failed <> [ Run.suiteCheckName ] && clock.Seconds <= timeout.TotalSeconds then
                    found <- Some(record, clock.Seconds)

            return found
        }
