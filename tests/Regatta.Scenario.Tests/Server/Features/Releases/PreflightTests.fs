/// `apply --release` makes the checks of a start before it writes, with and without --dry-run.
module Regatta.Scenario.Tests.Releases.PreflightTests

open System
open System.IO
open System.Net
open System.Net.Sockets
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.Scenario.Tests.Releases.Canary
open Regatta.Testing
open Regatta.Testing.Sites

let private rings = "rings: [{ name: canary, sites: [lab], bake: 1h }, { name: world, bake: 1h }]\n"

let private guardedPlan (fleet: Fleet) (more: string) =
    File.WriteAllText(fleet.Path "schema.json", """{"maximum": 500}""")
    rings + "hotfix-keys: [pay]\nguards: { max-deleted: 0%, schemas: { pay: schema.json }" + more + " }"

/// The dry run and the real run fail alike, and the draft's log gains no revision.
let private expectRefusal (node: Node) (directory: string) (reason: string) =
    task {
        let log () = output (node.Run "table log default@draft -o json")
        let! before = log ()

        for mode in [ "--dry-run"; "--yes" ] do
            do! node.Run $"apply {directory} --release --prune {mode}" |> expectExit 1 reason

        let! after = log ()
        Expect.equal after before "the draft's log"
    }

let private guards =
    simulated "guards and earlier failures refuse files before the draft changes, also at a follower site" (fun fleet ->
        task {
            let! node = labWith fleet (guardedPlan fleet "")
            let! follower = fleet.Follower(node, named "us")
            do! node.Release("pay", "200")
            do! node.Abort()
            do! node.Draft("pay", "999")
            do! follower.WaitForContent("default@draft", "pay=999")

            for files, reason in
                [ [ "pay", "501" ], "'pay' does not match the schema"
                  [ "pay", "[1,]" ], "trailing comma.*lenient-json"
                  [ "other", "1" ], "deletes 1 of 1 keys"
                  [ "pay", "200" ], "have failed before" ] do
                for site in [ node; follower ] do
                    do! expectRefusal site (checkout fleet files) reason

            // The files replace the draft's bad value, so it does not count.
            for value in [ "300"; "100" ] do
                do! succeeds (follower.Run $"""apply {checkout fleet [ "pay", value; "new", "1" ]} --release --dry-run""")

            do! node.ExpectContent("default@draft", "pay=999")
        })

let private rights =
    simulated "a reader's dry run checks the guards, and a writer who may not release writes nothing" (fun fleet ->
        task {
            let! node = labWith fleet (guardedPlan fleet "")
            let! token = tokens node [ "reader", "read"; "writer", "read,write" ]
            let apply value mode name = node.Run $"""apply {checkout fleet [ "pay", value ]} --release %s{mode} {token[name]}"""
            do! apply "501" "--dry-run" "reader" |> expectExit 1 "does not match the schema"
            do! apply "200" "--dry-run" "reader" |> expectExit 0 "warning: .*needs the right `release`"
            do! apply "200" "--yes" "writer" |> expectExit 1 "needs the right `release`"
            do! node.Run $"""kv get -t default@draft pay {token["root"]}""" |> expectExit 0 "^100"
        })

let private deadCheck =
    onRealNodes "a check that cannot be reached fails the dry runs of apply and start, and readers cannot flood it" (fun fleet ->
        task {
            use server = new TcpListener(IPAddress.Loopback, 0)
            server.Start()

            let requests = ref 0

            // Only the request of `release init` gets a valid answer.
            let serve (stop: CancellationToken) =
                task {
                    while true do
                        use! client = server.AcceptTcpClientAsync stop
                        let! _ = client.GetStream().ReadAsync(Memory(Array.zeroCreate 4096))
                        requests.Value <- requests.Value + 1
                        let answer = if requests.Value = 1 then "HTTP/1.1 204 OK\r\nConnection: close\r\n\r\n"B else "broken\r\n"B
                        do! client.GetStream().WriteAsync(ReadOnlyMemory answer)
                }

            use _serving = background (fun stop -> Task.WhenAny [| serve stop |])
            let! node = labWith fleet (rings + $"checks: [{{ http: 'http://{server.LocalEndpoint}' }}]")
            do! expectRefusal node (checkout fleet [ "pay", "200" ]) "a check in the release plan does not work"
            do! node.Draft("pay", "200")
            do! node.Run "release start default --dry-run" |> expectExit 1 "a check in the release plan does not work"

            let! token = tokens node [ "reader", "read" ]
            let before = requests.Value

            for _ in 1..10 do
                do! node.Run $"""release start default --dry-run {token["reader"]}""" |> expectExit 1 "does not work"

            Expect.isLessThan (requests.Value - before) 10 "the requests that the reader has caused"
        })

let private leniency =
    simulated "lenient JSON may stay released and come back by a rollback, but not by a hotfix or through the draft" (fun fleet ->
        task {
            let! node = labWith fleet (guardedPlan fleet ", lenient-json: true")
            let apply files (options: string) = node.Run $"apply {checkout fleet files} --release --yes {options}"

            let release files options =
                task {
                    do! succeeds (apply files options)
                    do! node.Promote()
                    do! node.Promote()
                }

            do! release [ "pay.json", "[1,]" ] "--lenient-json"
            do! init fleet node (guardedPlan fleet "")
            do! node.Draft("pay.json", "[2,]")
            do! apply [ "pay.json", "[2,]" ] "" |> expectExit 2 "trailing comma"
            do! node.Run "release hotfix default pay.json [2,]" |> expectExit 1 "trailing comma"
            do! release [ "pay.json", "[1,]"; "pay", "200" ] ""
            do! release [ "pay.json", "[3]" ] ""
            do! succeeds (node.Run "release rollback default --now --yes")
            do! node.ExpectContent("default@world", "pay=200 pay.json=[1,]")
        })

let private zeroSetting =
    simulated "init stores a plan that differs only in a setting that is now zero" (fun fleet ->
        task {
            let! node = labWith fleet (rings + "guards: { max-growth: 50% }")
            do! init fleet node (rings + "guards: { max-growth: 50%, max-deleted: 0% }")
            do! expectRefusal node (checkout fleet [ "other", "1" ]) "deletes 1 of 1 keys"
        })

let private write =
    simulated "the dry run of apply checks its write" (fun fleet ->
        task {
            let! node = labWith fleet rings
            let files = checkout fleet [ "pay", String('x', 5000) ]
            do! node.Run $"apply {files} --dry-run" |> expectExit 1 "add --release"
            do! succeeds (node.Run "limit set table-size default 1KiB")
            do! untilMatches "quota" (fun () -> node.Run $"apply {files} --release --dry-run")
            do! expectRefusal node files "quota"
        })

let tests = testList "preflight" [ guards; rights; deadCheck; leniency; zeroSetting; write ] |> Tier.medium
