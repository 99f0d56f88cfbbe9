/// When `regatta sync` replaces its files, and what it answers to a release.
module Regatta.Scenario.Tests.Releases.SyncTests

open System
open System.IO
open System.Text
open System.Threading.Tasks
open Expecto
open Regatta.Scenario.Tests.Releases.Canary
open Regatta.Testing
open Regatta.Testing.Sites

/// A running `regatta sync` of the key `pay`.
type private Host(fleet: Fleet, node: Node, options: string list, ?directory: string) =
    do Needs.unix "regatta sync"
    let directory, printed = defaultArg directory (fleet.Path(Path.GetRandomFileName())), new MemoryStream()
    let arguments = [ "sync"; directory; "--endpoints"; $"127.0.0.1:{node.Ports.Clients}" ] @ options
    let running = background (fun stop -> start arguments printed TextWriter.Null stop)

    member _.Updates = Encoding.UTF8.GetString(printed.ToArray()).Split('\n').Length - 1
    member _.Value = File.ReadAllText(Path.Join(directory, "pay"))

    member host.WaitForUpdates(count: int) : Task =
        eventually $"{count} updates" (fun updates -> updates >= count) (fun () -> Task.FromResult host.Updates)

    interface IAsyncDisposable with
        member _.DisposeAsync() = running.DisposeAsync()

let private advance (seconds: float) = Task.Delay(TimeSpan.FromSeconds seconds, clock ())

let private bursts =
    simulated "one write is synced at once, a burst twice, and endless writes every five seconds" (fun fleet ->
        task {
            let! node = fleet.Leader(named "lab")
            let! _ = node.Put("pay", "0")
            use host = new Host(fleet, node, [])
            do! host.WaitForUpdates 1

            for writes, updatesMeanwhile, updates in [ 1, 1, 1; 30, 1, 2; 120, 3, 4 ] do
                do! advance 2
                let before = host.Updates

                for number in 1..writes do
                    do! Task.WhenAll(advance 0.1, node.Put("pay", $"{number}/{writes}"))

                Expect.equal (host.Updates - before) updatesMeanwhile $"during {writes} writes"
                do! advance 2
                Expect.equal (host.Updates - before, host.Value) (updates, $"{writes}/{writes}") $"after {writes} writes"
        })

let private spread =
    simulated "--splay spreads the hosts' updates, delays no first one, and skips values that were replaced meanwhile" (fun fleet ->
        task {
            let! node = fleet.Leader(named "lab")
            let! _ = node.Put("pay", "0")
            // The chance that all draw the same half of the splay is 2^-39.
            let hosts = List.init 40 (fun _ -> new Host(fleet, node, [ "--splay"; "1m" ]))
            let values () = hosts |> List.map _.Value |> Set
            do! advance 5
            Expect.equal (values ()) (Set [ "0" ]) "at the start"
            let! _ = node.Put("pay", "1")
            do! advance 30
            Expect.equal (values ()) (Set [ "0"; "1" ]) "after half of the splay"
            let! _ = node.Put("pay", "2")
            let late = hosts |> List.filter (fun host -> host.Value = "0")
            do! advance 63
            Expect.equal (values ()) (Set [ "2" ]) "after the splay"
            Expect.exists late (fun host -> host.Updates = 2) "a host that has skipped a value"
            do! Task.WhenAll [ for host in hosts -> (host :> IAsyncDisposable).DisposeAsync().AsTask() ]
        })

let private bake =
    simulated "with --splay, the bake time counts from the moment at which the files go live" (fun fleet ->
        task {
            let! node = labWith fleet "rings: [{ name: canary, sites: [lab], bake: 30s }, { name: world }]"
            use host = new Host(fleet, node, [ "--splay"; "5m" ])
            do! host.WaitForUpdates 1
            do! advance 5
            do! node.Release("pay", "200")

            for _ in 1..301 do
                if host.Updates = 1 then do! advance 1

            Expect.equal host.Value "200" "after the splay"
            do! advance 28
            do! node.ExpectContent("default@world", "pay=100")
            do! node.WaitForContent("default@world", "pay=200")
        })

let private refused =
    onRealNodes "--check rejects a release whose files never go live, and accepts the next one" (fun fleet ->
        task {
            let! node = labWith fleet "rings: [{ name: canary, sites: [lab] }, { name: world }]"
            let reloads = fleet.Path "reloads"
            let hooks = [ "--check"; "grep -qv bad $REGATTA_SYNC_DIR/pay"; "--exec"; $"cat $REGATTA_SYNC_DIR/pay >> {reloads}" ]
            use host = new Host(fleet, node, hooks)
            do! host.WaitForUpdates 1
            do! runCiJob fleet node [ "pay", "bad" ] |> expectExit 1 "1 rejected.*the --check command exited with code 1"
            do! runCiJob fleet node [ "pay", "200" ] |> expectExit 0 "complete"
            Expect.equal (File.ReadAllText reloads) "100200" "the values that went live"
        })

let private refusedAtOnce =
    onRealNodes "--check rejects a release without waiting for the splay" (fun fleet ->
        task {
            let! node = labWith fleet "rings: [{ name: canary, sites: [lab] }, { name: world }]"
            use host = new Host(fleet, node, [ "--check"; "grep -qv bad $REGATTA_SYNC_DIR/pay"; "--splay"; "24h" ])
            do! host.WaitForUpdates 1
            do! runCiJob fleet node [ "pay", "bad" ] |> expectExit 1 "1 rejected"
        })

let private rollback =
    onRealNodes "a check that rewrites its files does not touch the live ones before a rollback" (fun fleet ->
        task {
            let! node = labWith fleet "rings: [{ name: canary, sites: [lab], bake: 1h }, { name: world }]"
            do! node.Release("pay", "200")
            do! node.Promote()
            do! node |> waitForStatus "is complete"
            use host = new Host(fleet, node, [ "--check"; "sed -i s/0/x/ $REGATTA_SYNC_DIR/pay" ])
            do! host.WaitForUpdates 1
            do! succeeds (node.Run "release rollback default --yes")
            do! host.WaitForUpdates 2
            Expect.equal host.Value "100" "after the rollback"
        })

let private newPod =
    onRealNodes "after an init container, --exec rejects no release until it has succeeded once" (fun fleet ->
        task {
            let! node = labWith fleet "rings: [{ name: canary, sites: [lab], bake: 1h }, { name: world }]"
            let directory, attempts, started = fleet.Path "config", fleet.Path "attempts", fleet.Path "started"
            File.WriteAllText(attempts, "")
            do! node.Release("pay", "200")
            do! node.WaitForContent("default@canary", "pay=200")
            do! succeeds (node.Run $"sync {directory} --once")
            let reload = $"echo >> {attempts}; test -e {started} && grep -qv bad $REGATTA_SYNC_DIR/pay"
            use _ = new Host(fleet, node, [ "--exec"; reload ], directory)
            do! until "the command is retried" (fun () -> Task.FromResult(FileInfo(attempts).Length > 1))
            File.WriteAllText(started, "")
            do! node |> waitForStatus "1 accepted"
            do! node.Promote()
            do! node |> waitForStatus "is complete"
            do! runCiJob fleet node [ "pay", "bad" ] |> expectExit 1 "1 rejected"
        })

let private alreadyFetched =
    onRealNodes "after an init container, --check rejects a release whose files are already there, and they are not loaded" (fun fleet ->
        task {
            let! node = labWith fleet "rings: [{ name: canary, sites: [lab], bake: 1h }, { name: world }]"
            let directory, reloads = fleet.Path "config", fleet.Path "reloads"
            File.WriteAllText(reloads, "")
            do! node.Release("pay", "bad")
            do! node.WaitForContent("default@canary", "pay=bad")
            do! succeeds (node.Run $"sync {directory} --once")
            let hooks = [ "--check"; "grep -qv bad $REGATTA_SYNC_DIR/pay"; "--exec"; $"cat $REGATTA_SYNC_DIR/pay >> {reloads}" ]
            use _ = new Host(fleet, node, hooks, directory)
            do! until "the first reload" (fun () -> Task.FromResult(FileInfo(reloads).Length > 0))
            Expect.equal (File.ReadAllText reloads) "100" "the value after the abort"
        })

let private slowCheckPlan = "rings: [{ name: canary, sites: [lab], bake: 1h }, { name: world }]"

/// A check that passes the value 100 at once. For other values it creates the file `checking`, and does not end.
let private endlessCheck (fleet: Fleet) =
    let check = $"""grep -q 100 $REGATTA_SYNC_DIR/pay || (touch {fleet.Path "checking"}; tail -f /dev/null)"""
    [ "--check"; check; "--exec-timeout"; "1h" ]

let private firstCheck =
    onRealNodes "a host counts as a reader while its first --check runs" (fun fleet ->
        task {
            let! node = labWith fleet slowCheckPlan
            do! node.Release("pay", "200")
            do! node.WaitForContent("default@canary", "pay=200")
            use _ = new Host(fleet, node, endlessCheck fleet)
            do! node |> waitForStatus "1 yet to answer"
        })

let private promotion =
    onRealNodes "a host still counts as a reader if a forced promotion ends its watch during --check" (fun fleet ->
        task {
            let! home = fleet.Leader(named "home")
            let! lab = fleet.Follower(home, named "lab")
            let! _ = home.Put("pay", "100")
            do! untilMatches "lab" (fun () -> home.Run "site list")
            do! init fleet home slowCheckPlan
            do! lab.WaitForContent("default@draft", "pay=100")
            use host = new Host(fleet, lab, endlessCheck fleet)
            do! host.WaitForUpdates 1
            do! home.Release("pay", "200")
            do! until "the check runs" (fun () -> Task.FromResult(File.Exists(fleet.Path "checking")))
            do! home |> waitForStatus "1 yet to answer"
            do! home.Stop()
            do! succeeds (lab.Run "site promote --force --yes")
            // The node would count the ended watch for two more seconds.
            do! lab.Stop()
            do! lab.Start()
            do! lab.Resume()
            do! lab |> waitForStatus "1 yet to answer"
        })

let tests =
    testList "sync" [ bursts; spread; bake; refused; refusedAtOnce; rollback; newPod; alreadyFetched; firstCheck; promotion ]
    |> Tier.medium
