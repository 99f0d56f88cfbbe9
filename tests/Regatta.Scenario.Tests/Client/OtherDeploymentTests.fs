/// What `regatta sync` and the caches do when another deployment answers at their address.
module Regatta.Scenario.Tests.OtherDeploymentTests

open System.IO
open System.Text.RegularExpressions
open System.Threading
open System.Threading.Tasks
open Expecto
open Regatta.Client
open Regatta.Client.Caching
open Regatta.Scenario.Tests.CacheTests
open Regatta.Testing
open Regatta.Testing.Sites

let private deployment (fleet: Fleet) (commands: string list) =
    task {
        let! node = fleet.Leader()
        do! runAll node.Run commands
        return node
    }

let private backUp (fleet: Fleet) (name: string) = $"backup create {fleet.Path name}"
let private restore (fleet: Fleet) (name: string) = $"backup restore {fleet.Path name} --replace --yes"
let private syncOnce (fleet: Fleet) (node: Node) = node.Run $"""sync {fleet.Path "files"} --once"""

/// As "a=1 b=2".
let private filesOf (fleet: Fleet) =
    [ for file in Directory.GetFiles(fleet.Path "files/..data") -> $"{FileInfo(file).Name}={File.ReadAllText file}" ]
    |> List.sort
    |> String.concat " "

let private expectRefusal = Inviting.expectFailure "another deployment"

let private waitForRefusal (cache: TableCache<string>) =
    eventually "the cache reports another deployment" ((=) CacheState.OtherDeployment) (fun () -> Task.FromResult cache.Status.State)

let private acceptance =
    simulated "sync keeps its files at an unrelated deployment until the command that it prints is run" (fun fleet ->
        task {
            Needs.unix "regatta sync"
            let! own = deployment fleet [ "kv put a own" ]
            let! other = deployment fleet [ "kv put b other" ]
            do! syncOnce fleet own |> succeeds
            do! syncOnce fleet other |> expectRefusal
            let! refusal = syncOnce fleet other
            Expect.equal (filesOf fleet) "a=own" "after two refusals"

            let acceptanceFile = Regex.Match(refusal.Errors, "`touch '?([^'`]+)'?`").Groups[1].Value
            File.WriteAllText(acceptanceFile, "")
            do! syncOnce fleet other |> succeeds
            Expect.equal (filesOf fleet) "b=other" "after the acceptance"
            Expect.isFalse (File.Exists acceptanceFile) "the acceptance is used up"
            do! syncOnce fleet own |> expectRefusal
        })

let private rebuild =
    onlySimulated "sync and a cache keep their data at a rebuilt site until their own table is restored" (fun fleet ->
        task {
            Needs.unix "regatta sync"
            let! lost = deployment fleet [ "table create early"; "kv put a saved"; backUp fleet "backups"; "kv put a lost" ]
            let! rebuilt = deployment fleet []
            let link = fleet.Link()
            link.ForwardTo(Some lost.Ports.Clients)
            use client = newClient (ClientOptions.Of link.Address)
            use! cache = startCache client
            use errors = new StringWriter()
            let arguments = [ "sync"; fleet.Path "files"; "--endpoints"; link.Address ]
            use stop = new CancellationTokenSource()
            let syncing = start arguments Stream.Null errors stop.Token
            do! until "sync has files" (fun () -> Task.FromResult(File.Exists(fleet.Path "files/a")))

            link.ForwardTo(Some rebuilt.Ports.Clients)
            link.ResetConnections()

            for step in [ "table list"; "kv put stray 1"; restore fleet "backups" + " --tables early" ] do
                do! rebuilt.Run step |> succeeds
                do! sleep 30_000.
                Expect.equal (filesOf fleet, contentOf cache) ("a=lost", "a=lost") $"after {step}"
                Expect.equal cache.Status.State CacheState.OtherDeployment $"after {step}"

            Expect.stringContains (nonNull cache.Status.Problem) "restart the application" "the cache's advice"
            Expect.equal (Regex.Count(string errors, "`touch ")) 1 $"sync warns once: {errors}"
            do! rebuilt.Run(restore fleet "backups") |> succeeds
            do! waitForContent cache "a=saved"
            do! eventually "sync has the backup's files" ((=) "a=saved") (fun () -> Task.FromResult(filesOf fleet))
            do! stop.CancelAsync()
            do! syncing :> Task
        })

let private chain =
    simulated "sync accepts the last of several restores, but not the deployment that it has left" (fun fleet ->
        task {
            Needs.unix "regatta sync"
            File.WriteAllText(fleet.Path "keys.jsonl", """{"key":"a","value":"second"}""")
            let import = $"""import {fleet.Path "keys.jsonl"} --replace --yes"""
            let! first = deployment fleet [ "kv put a first"; backUp fleet "first" ]
            do! syncOnce fleet first |> succeeds
            let! _ = deployment fleet [ restore fleet "first"; import; backUp fleet "second" ]
            let! third = deployment fleet [ restore fleet "second" ]
            do! syncOnce fleet third |> succeeds
            do! syncOnce fleet first |> expectRefusal
            Expect.equal (filesOf fleet) "a=second" "the files"
        })

let private wrongBackup =
    simulated "sync does not accept a restore of another deployment's backup, or of another table" (fun fleet ->
        task {
            Needs.unix "regatta sync"
            let! own = deployment fleet [ "kv put a own"; "table create other"; "kv put b 1 -t other"; backUp fleet "own" ]
            let! _ = deployment fleet [ "kv put c 1"; backUp fleet "unrelated" ]
            let! node = deployment fleet []
            do! syncOnce fleet own |> succeeds

            for command in [ restore fleet "unrelated"; restore fleet "own" + " --tables other --as default" ] do
                do! node.Run command |> succeeds
                do! syncOnce fleet node |> expectRefusal
        })

let private snapshotFile =
    onlySimulated "a cache starts with its file at an unrelated deployment, and follows that once the file is deleted" (fun fleet ->
        task {
            let! own = deployment fleet [ "kv put a own"; backUp fleet "backups" ]
            let! other = deployment fleet [ "kv put b other" ]
            let! rebuilt = deployment fleet [ restore fleet "backups"; "kv put a later" ]
            let path = fleet.Path "snapshot"

            let run (node: Node) (check: TableCache<string> -> Task) =
                task {
                    use client = connect [ node ]
                    // The client's session, from which the cache's begins, knows only this node's deployment.
                    let! _ = client.Table("default").GetAsync "a"
                    use! cache = client.CacheAsync("default", "", _.Text, CacheOptions<string>(SnapshotFile = path))
                    do! check cache
                }

            let expectKept (content: string) (cache: TableCache<string>) : Task =
                task {
                    do! waitForRefusal cache
                    Expect.equal (contentOf cache) content "the snapshot"
                    Expect.stringContains (nonNull cache.Status.Problem) $"delete {path}" "the advice"
                }

            do! run own (fun cache -> waitForContent cache "a=own")
            do! run other (expectKept "a=own")
            do! run rebuilt (fun cache -> waitForContent cache "a=later")
            do! run other (expectKept "a=later")
            File.Delete path
            do! run other (fun cache -> waitForContent cache "b=other")
        })

let private mixedEndpoints =
    onlySimulated "a cache leaves an endpoint of another deployment, and returns to its own" (fun fleet ->
        task {
            let! own = deployment fleet [ "kv put a 1" ]
            let! other = deployment fleet [ "kv put b 1" ]
            use client = connect [ own; other ]
            use! cache = startCache client
            do! own.Stop()
            do! waitForRefusal cache
            do! own.Start()
            let! _ = own.Put("a", "2")
            do! waitForContent cache "a=2"
        })

let tests = testList "another deployment" [ acceptance; rebuild; chain; wrongBackup; snapshotFile; mixedEndpoints ]
