/// The programs of docs/how-to/any-language.md. Each test runs all three side by side, and expects the same of each.
module Regatta.EndToEnd.Tests.MirrorTests

open System
open System.IO
open System.Net
open System.Text.Json
open System.Text.RegularExpressions
open Expecto
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Testing.Sites
open Regatta.EndToEnd.Tests.Http

let private page = "docs/how-to/any-language.md"

/// The page's commands, without their arguments.
let private programs () =
    [ for found in Regex.Matches(DocumentTests.read page, @"(?m)^(python3|node|go run) (\S+)") ->
          [ yield! found.Groups[1].Value.Split ' '; Path.Combine(Build.repository, found.Groups[2].Value) ] ]

type private Mirror(directory: string, environment: string list, command: string list) =
    do Machine.needsCommand page command.Head
    do Directory.CreateDirectory directory |> ignore
    let running = new BackgroundProcess("env", [ "-C"; directory ] @ environment @ command)
    let mutable settingsRead = 0
    let mutable linesRead = 0
    let settings () = running.Lines |> List.filter _.StartsWith('{')
    let waitFor (what: string) condition = running.WaitUntil($"{command.Head} to {what}", condition).GetAwaiter().GetResult()

    member _.Name = command.Head
    member _.Log = running.Lines |> List.filter (_.StartsWith('{') >> not)
    member _.File = Path.Combine(directory, "last-good.json")

    member _.NextSettings() =
        waitFor "use new settings" (fun () -> settings().Length > settingsRead)
        settingsRead <- settingsRead + 1

        Map
            [ for entry in JsonElement.Parse(List.item (settingsRead - 1) (settings ())).EnumerateObject() -> entry.Name, string entry.Value ]

    /// Waits for a line after the last one that matched. The program must not use other settings meanwhile.
    member mirror.ExpectLog(pattern: string) =
        let find () = running.Lines |> List.skip linesRead |> List.tryFindIndex (fun line -> Regex.IsMatch(line, pattern))
        waitFor $"log {pattern}" (fun () -> find().IsSome || settings().Length > settingsRead)
        Expect.isSome (find ()) $"{mirror.Name} logs {pattern} before it uses other settings: %A{running.Lines}"
        linesRead <- linesRead + find().Value + 1

    member _.Stop() = (running :> IDisposable).Dispose()

/// The programs keep their files from one start to the next.
type private Mirrors(fleet: Fleet, urls: string list, ?environment: string list, ?prefix: string) =
    let arguments = [ String.concat "," urls; "default"; defaultArg prefix "" ]
    let all = [ for command in programs () -> Mirror(fleet.Path command.Head, defaultArg environment [], command @ arguments) ]
    do Expect.hasLength all 3 "the page's programs"

    member _.All = all
    member _.ExpectLog pattern = all |> List.iter _.ExpectLog(pattern)

    /// The very next settings, so that any step back fails.
    member _.ExpectNext(settings: (string * string) list) =
        for mirror in all do
            let next = mirror.NextSettings()
            Expect.equal next (Map settings) $"the next settings of {mirror.Name}, which has logged %A{mirror.Log}"

    interface IDisposable with
        member _.Dispose() = all |> List.iter _.Stop()

let private case name hosting (body: Fleet -> unit) = testCase name (fun () -> using (Fleet.Real hosting) body)
let private frequentProgress = [ "--api.progress-interval"; "500ms" ]
let private site name = named name @ frequentProgress
let private impatient = [ "MIRROR_TIMEOUT=8" ]
let private run (node: Node) (line: string) = await (output (node.Run line)) |> ignore
let private waitFor text (node: Node) line = await (untilPrints text (fun () -> node.Run line))
let private tableAt (node: Node) = Table(node.Ports, "default")

let private linkTo (fleet: Fleet) (node: Node) =
    let link = fleet.Link()
    link.ForwardTo(Some node.Ports.Rest)
    link

/// A leader site and a follower site that both have a=1.
let private twoSites (fleet: Fleet) =
    let leader = await (fleet.Leader(site "eu"))
    let follower = await (fleet.Follower(leader, site "us"))
    await (follower.WaitForRevision(await (leader.Put("a", "1"))))
    leader, follower

/// The first ring is the leader site. It needs the same answer from all three programs.
let private stage (fleet: Fleet) (admin: string -> unit) (bake: string) =
    let plan = fleet.Path "plan.yaml"
    let rings = $"rings: [{{ name: first, sites: [eu], bake: {bake} }}, {{ name: rest }}]"
    File.WriteAllLines(plan, [ rings; "thresholds: { min-readers: 3, max-rejections: 2, max-lost-watchers: 100% }" ])
    admin $"release init default --plan {plan}"

let private changes =
    case "use whole transactions, and keep the last good copy while a value is bad or the table is empty" InProcess (fun fleet ->
        let table = tableAt (await (fleet.Leader(site "eu")))
        use grpc = table.Grpc()
        table.Put("%FF", "a binary key") |> expectStatus 200
        table.Put("a", "1") |> expectStatus 200
        use mirrors = new Mirrors(fleet, [ table.Host ])
        mirrors.ExpectNext [ "a", "1" ]
        let long = String.replicate 30_000 "é\u2028"
        await (grpc.PutAll [ "a", "2"; "__proto__", $"\"{long}\"" ]) |> ignore
        mirrors.ExpectNext [ "a", "2"; "__proto__", long ]
        table.Delete "__proto__" |> expectStatus 200
        mirrors.ExpectNext [ "a", "2" ]

        for bad in [ "[15,]"B; "NaN"B; [| 255uy |] ] do
            table.Put("a", bad) |> expectStatus 200
            mirrors.ExpectLog "rejected.*a is not JSON"

        table.Recreate()
        mirrors.ExpectLog "rejected.*no keys"
        table.Put("b", "3") |> expectStatus 200
        mirrors.ExpectNext [ "b", "3" ])

let private pages =
    case "use one revision of a listing that changes between its pages" InProcess (fun fleet ->
        let node = await (fleet.Leader(site "eu"))
        use grpc = (tableAt node).Grpc()
        let add (keys: int list) = await (grpc.PutAll(("count", string (List.max keys)) :: [ for key in keys -> $"k%06d{key}", "0" ]))
        [ 1..1100 ] |> List.chunkBySize 100 |> List.iter (add >> ignore)
        let link = linkTo fleet node
        link.Delay(TimeSpan.FromMilliseconds 300.)
        use mirrors = new Mirrors(fleet, [ link.Address ])
        let count = ref 1100

        await (
            Polling.until "the first copies" (fun () ->
                add [ Threading.Interlocked.Increment count ] |> ignore
                mirrors.All |> List.forall (fun mirror -> File.Exists mirror.File))
        )

        for mirror in mirrors.All do
            let settings = mirror.NextSettings()
            Expect.equal (settings.Count - 1) (int settings["count"]) $"the keys of {mirror.Name}")

let private frozen =
    case "leave a node that freezes during a watch, or is frozen at the start" OwnProcesses (fun fleet ->
        let leader, follower = twoSites fleet

        for before, after in [ "1", "2"; "2", "3" ] do
            use mirrors = new Mirrors(fleet, [ follower.Rest; leader.Rest ], impatient)
            mirrors.ExpectNext [ "a", before ]
            follower.Process.Pause()
            mirrors.ExpectLog $"leaving {follower.Rest}.*(timed out|timeout)"
            run leader $"kv put a {after}"
            mirrors.ExpectNext [ "a", after ])

let private stale =
    case "leave a stale node, and never return to its older data, even after a restart" InProcess (fun fleet ->
        let leader, follower = twoSites fleet
        let link = linkTo fleet leader
        let urls = [ follower.Rest; link.Address ]

        using (new Mirrors(fleet, urls, impatient)) (fun mirrors ->
            mirrors.ExpectNext [ "a", "1" ]
            leader.Link.Close()
            mirrors.ExpectLog $"leaving {follower.Rest}: the node is stale"
            run leader "kv put a 2"
            mirrors.ExpectNext [ "a", "2" ]
            link.Close()
            mirrors.ExpectLog $"leaving {follower.Rest}.*HTTP.* 503:")

        use mirrors = new Mirrors(fleet, urls)
        mirrors.ExpectNext [ "a", "2" ]
        mirrors.ExpectLog $"leaving {follower.Rest}.*HTTP.* 503:"
        run leader "kv put a 3"
        leader.Reconnect()
        mirrors.ExpectNext [ "a", "3" ])

let private lastGoodCopy =
    case "start from the last good copy without a node, and from a stale node without a usable copy" InProcess (fun fleet ->
        let leader, follower = twoSites fleet

        let files =
            use mirrors = new Mirrors(fleet, [ leader.Rest ])
            mirrors.ExpectNext [ "a", "1" ]
            leader.Link.Close()
            run leader "kv put a bad"
            mirrors.ExpectLog "rejected"
            mirrors.All |> List.map _.File

        await (leader.Stop())
        using (new Mirrors(fleet, [ leader.Rest ])) _.ExpectNext([ "a", "1" ])
        using (new Mirrors(fleet, [ leader.Rest ], prefix = "other/")) _.ExpectLog("ignoring.*other keys")

        for file in files do
            Expect.equal (File.GetUnixFileMode file) (UnixFileMode.UserRead ||| UnixFileMode.UserWrite) file
            File.WriteAllText(file, "damaged")
            Directory.CreateDirectory $"{file}.new" |> ignore

        waitFor "max_staleness" follower "kv get a --max-staleness 8s --timeout 2s"
        use mirrors = new Mirrors(fleet, [ follower.Rest ], impatient)
        mirrors.ExpectNext [ "a", "1" ]
        List.iter mirrors.ExpectLog [ "ignoring"; "cannot save"; "stale" ])

let private damagedSession =
    case "replace a copy whose session is damaged" InProcess (fun fleet ->
        let node = await (fleet.Leader(site "eu"))
        run node "kv put a 1"

        let files =
            use mirrors = new Mirrors(fleet, [ node.Rest ])
            mirrors.ExpectNext [ "a", "1" ]
            mirrors.All |> List.map _.File

        for file in files do
            File.WriteAllText(file, """{"source": "default/", "session": "AA\nAA", "values": {"a": "0"}}""")

        use mirrors = new Mirrors(fleet, [ node.Rest ])
        mirrors.ExpectNext [ "a", "0" ]
        mirrors.ExpectNext [ "a", "1" ])

let private restore =
    case "continue after a compaction, a restore, and a site that was rebuilt, but only once that has the backup" InProcess (fun fleet ->
        let node = await (fleet.Leader(site "eu" @ [ "--changelog.max-count"; "1" ]))
        let link, backups = linkTo fleet node, fleet.Path "backups"
        List.iter (run node) [ "kv put a 1"; $"backup create {backups}" ]
        use mirrors = new Mirrors(fleet, [ link.Address ], impatient)
        mirrors.ExpectNext [ "a", "1" ]
        link.Close()
        List.iter (run node) [ "kv del a"; "kv put b 1"; "kv put b 2" ]
        use grpc = (tableAt node).Grpc()
        await (Polling.until "the compaction" (fun () -> (await (grpc.Status())).Tables["default"].OldestRevision > 2UL))
        link.ForwardTo(Some node.Ports.Rest)
        mirrors.ExpectNext [ "b", "2" ]
        run node $"backup restore {backups} --replace --yes"
        mirrors.ExpectNext [ "a", "1" ]
        let rebuilt = await (fleet.Leader(site "eu"))
        run rebuilt "kv put c 3"
        link.ForwardTo(Some rebuilt.Ports.Rest)
        link.ResetConnections()
        mirrors.ExpectLog "another deployment.*delete .*last-good.json"
        link.Close()
        List.iter (run rebuilt) [ $"backup restore {backups} --replace --yes"; "kv put d 4" ]
        link.ForwardTo(Some rebuilt.Ports.Rest)
        mirrors.ExpectNext [ "a", "1"; "d", "4" ])

let private promotion =
    case "drop a write that a forced promotion has lost, and refuse the old leader site afterwards" InProcess (fun fleet ->
        let leader, follower = twoSites fleet
        let toOld, toNew = linkTo fleet leader, linkTo fleet follower
        [ leader; follower ] |> List.iter _.Link.Close()
        run leader "kv put a 2"
        use mirrors = new Mirrors(fleet, [ toOld.Address; toNew.Address ])
        mirrors.ExpectNext [ "a", "2" ]
        run follower "site promote --force --yes"
        toOld.Close()
        mirrors.ExpectNext [ "a", "1" ]
        toOld.ForwardTo(Some leader.Ports.Rest)
        toNew.Close()
        mirrors.ExpectLog $"leaving {toOld.Address}.*HTTP.* 503:"
        run follower "kv put a 3"
        toNew.ForwardTo(Some follower.Ports.Rest)
        mirrors.ExpectNext [ "a", "3" ])

let private promotedSite =
    case "stay at a site that is promoted by force, although the old leader site answers" InProcess (fun fleet ->
        let leader, follower = twoSites fleet
        use mirrors = new Mirrors(fleet, [ follower.Rest; leader.Rest ], [ "MIRROR_TIMEOUT=600" ])
        mirrors.ExpectNext [ "a", "1" ]
        [ leader; follower ] |> List.iter _.Link.Close()
        run leader "kv put a 2"
        List.iter (run follower) [ "site promote --force --yes"; "kv put a 3" ]
        mirrors.ExpectNext [ "a", "3" ])

let private promotedWhileListing =
    case "stay at a site that is promoted between the listing and the watch" InProcess (fun fleet ->
        let leader, follower = twoSites fleet
        let link = linkTo fleet follower
        use mirrors = new Mirrors(fleet, [ link.Address; link.Address; leader.Rest ], [ "MIRROR_TIMEOUT=600" ])
        mirrors.ExpectNext [ "a", "1" ]
        [ leader; follower ] |> List.iter _.Link.Close()
        run leader "kv put a 2"
        // The programs list again at their second address. The delay leaves time for a promotion before their watches arrive.
        link.Delay(TimeSpan.FromSeconds 1.5)
        link.ResetConnections()
        mirrors.ExpectLog "leaving"
        let bytesBefore = link.Relay.DownstreamBytes
        await (Polling.until "a listing" (fun () -> link.Relay.DownstreamBytes > bytesBefore))
        List.iter (run follower) [ "site promote --force --yes"; "kv put a 3" ]
        link.Delay TimeSpan.Zero
        mirrors.ExpectNext [ "a", "3" ])

let private alwaysGone =
    case "leave an address that answers every request with status 410" InProcess (fun fleet ->
        let node = await (fleet.Leader(site "eu"))
        run node "kv put a 1"
        use ports = Ports.Take()
        use listener = new HttpListener()
        let url = $"http://127.0.0.1:{ports.Rest}"
        listener.Prefixes.Add $"{url}/"
        listener.Start()

        task {
            while listener.IsListening do
                let! call = listener.GetContextAsync()
                call.Response.StatusCode <- 410
                call.Response.Close()
        }
        |> ignore

        use mirrors = new Mirrors(fleet, [ url; node.Rest ], impatient)
        mirrors.ExpectLog $"leaving {url}: HTTP 410"
        mirrors.ExpectNext [ "a", "1" ])

let private unknownStaleness =
    case "stay at a node whose staleness is unknown for a while, and leave it after the timeout" InProcess (fun fleet ->
        let leader, follower = twoSites fleet
        let urls = [ follower.Rest; leader.Rest ]
        [ leader; follower ] |> List.iter _.Link.Close()
        await (follower.Stop())
        await (follower.Start())
        run leader "kv put a 2"
        use patient = new Mirrors(fleet, urls, [ "MIRROR_TIMEOUT=600"; "MIRROR_FILE=patient.json" ])
        patient.ExpectNext [ "a", "1" ]

        using (new Mirrors(fleet, urls, impatient)) (fun mirrors ->
            mirrors.ExpectNext [ "a", "1" ]
            mirrors.ExpectLog $"leaving {follower.Rest}: the node is stale"
            mirrors.ExpectNext [ "a", "2" ])

        List.iter (run follower) [ "site promote --force --yes"; "kv put a 3" ]
        patient.ExpectNext [ "a", "3" ])

let private rings =
    case "repeat their answer to a restarted node, and move to another ring only if it is up to date" InProcess (fun fleet ->
        let leader, follower = twoSites fleet
        let link = linkTo fleet leader
        stage fleet (run leader) "1h"

        using (new Mirrors(fleet, [ link.Address ], impatient)) (fun mirrors ->
            mirrors.ExpectNext [ "a", "1" ]
            List.iter (run leader) [ "kv put -t default@draft a 2"; "release start default --yes" ]
            mirrors.ExpectNext [ "a", "2" ]
            waitFor "3 accepted" leader "release status default"
            link.Close()
            await (leader.Stop())
            await (leader.Start())
            let status () = output (leader.Run "release status default")
            await (eventually "the node has forgotten the answers" (fun (text: string) -> not (text.Contains "3 accepted")) status)
            link.ForwardTo(Some leader.Ports.Rest)
            waitFor "3 accepted" leader "release status default")

        waitFor "baking" follower "release status default -o simple"
        run follower "kv get a --max-staleness 1ms"
        leader.Link.Close()
        use mirrors = new Mirrors(fleet, [ follower.Rest ])
        mirrors.ExpectNext [ "a", "2" ]
        mirrors.ExpectLog "503.*max_staleness"
        leader.Reconnect()
        mirrors.ExpectNext [ "a", "1" ]
        List.iter (run leader) [ "release abort default"; "release remove default --discard-draft --yes"; "kv put a 3" ]
        mirrors.ExpectNext [ "a", "3" ])

let private releases =
    case "accept a good release and reject a bad one, with TLS and a token that is rotated" InProcess (fun fleet ->
        let site = TlsSite(fleet, frequentProgress)
        let node, admin, token = site.Node, site.Run, fleet.Path "token"
        let release (value: string) = List.iter admin [ $"kv put -t default@draft app/a {value}"; "release start default --yes" ]

        let signIn (name: string) (rights: string) =
            admin $"access grant {name} default {rights} --prefix app/"
            File.WriteAllLines(token, [ site.Output $"access token create {name}" ])

        admin "kv put app/a 1"
        signIn "old" "read,reject"
        using (new Mirrors(fleet, [ node.Rest ], [ $"REGATTA_TOKEN_FILE={token}" ], "app/")) _.ExpectLog("leaving.*certificate")

        use mirrors =
            new Mirrors(fleet, [ node.Rest ], [ $"REGATTA_TOKEN_FILE={token}"; $"REGATTA_CACERT={site.Authority}" ], "app/")

        mirrors.ExpectNext [ "app/a", "1" ]
        stage fleet admin "1s"
        release "2"
        mirrors.ExpectNext [ "app/a", "2" ]
        site.WaitFor("idle", "release status default -o simple")

        admin "access token delete old"
        mirrors.ExpectLog "HTTP.* 401"
        signIn "new" "read"
        release "[15,]"
        List.iter mirrors.ExpectLog [ "rejected"; "cannot answer.*403" ]
        admin "access grant new default read,reject --prefix app/"
        site.WaitFor("aborted", "release log default -o simple")
        Expect.isMatch (site.Output "release log default -o simple") "aborted.*app/a is not JSON" "the reason"
        release "3"
        mirrors.ExpectNext [ "app/a", "3" ])

let tests =
    testList
        "mirrors in Python, Node.js and Go"
        [ changes
          testList
              "faults"
              [ pages
                frozen
                stale
                unknownStaleness
                lastGoodCopy
                damagedSession
                restore
                promotion
                promotedSite
                promotedWhileListing
                alwaysGone
                rings
                releases ] ]
