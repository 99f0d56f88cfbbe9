/// How the real Open Policy Agent polls for a bundle.
module Regatta.EndToEnd.Tests.OpaPollingTests

open System.IO
open Expecto
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Testing.Sites

/// Its interval for plain polling is an hour, so only long polling brings it a change within a test.
type private Opa(node: Node, waitSeconds: int) =
    let settings =
        [ $"services.regatta.url={node.Rest}/v1/kv/default"
          "bundles.shop.resource=bundle"
          $"bundles.shop.polling.long_polling_timeout_seconds={waitSeconds}"
          "bundles.shop.polling.min_delay_seconds=3600"
          "bundles.shop.polling.max_delay_seconds=3600" ]

    let program =
        new BackgroundProcess(
            "opa",
            [ "run"; "-s"; "--skip-version-check"; "-a"; "127.0.0.1:0"; "-l"; "debug"; "--set"; String.concat "," settings ]
        )

    member _.Count(text: string) = program.Lines |> List.filter (fun line -> line.Contains text) |> List.length
    member opa.WaitForLog(text: string, times: int) = program.WaitUntil($"{times} times '{text}'", fun () -> opa.Count text >= times)

    interface System.IDisposable with
        member _.Dispose() = (program :> System.IDisposable).Dispose()

let private request = "Download starting"
let private activated = "Bundle loaded and activated"
let private unchanged = "server replied with not modified"

let tests =
    onRealNodes "OPA sends one request per change or timeout, and keeps long polling after a 304, a cut link and a bad bundle" (fun fleet ->
        task {
            Machine.needsCommand "long polling" "opa"
            let! leader = fleet.Leader()
            let! follower = fleet.Follower leader

            // `opa build` would refuse a policy that does not compile.
            let publish (version: string) =
                let bundle = fleet.Path "bundle"
                File.WriteAllText(fleet.Path "shop.rego", $"package shop\nversion := {version}")
                Machine.runOrFail "tar" [ "czf"; bundle; "-C"; fleet.Path ""; "shop.rego" ] |> ignore
                Http.Table(leader.Ports, "default").Put("bundle", File.ReadAllBytes bundle) |> Http.expectStatus 200

            let! revision = leader.Put("other", "key")
            do! follower.WaitForRevision revision
            let elapsed = stopwatch ()
            use longWait = new Opa(follower, 600)
            use shortWait = new Opa(follower, 1)

            for version in 1..3 do
                publish (string version)
                do! longWait.WaitForLog(activated, version)
                do! shortWait.WaitForLog(activated, version)
                leader.Link.Close()
                do! shortWait.WaitForLog(unchanged, shortWait.Count unchanged + 2)
                leader.Reconnect()

            do! longWait.WaitForLog(request, 4)
            Expect.equal (longWait.Count request) 4 "three requests got a bundle, and one is waiting"
            // A slow machine only lowers the count.
            Expect.isLessThanOrEqual (shortWait.Count unchanged) (int (elapsed ()).TotalSeconds + 1) "at most one 304 per second"

            publish "unknown_function()"
            do! longWait.WaitForLog("Bundle activation failed", 5)
            Expect.isLessThanOrEqual (longWait.Count "Waiting 0s") 4 "OPA pauses from the second failure on"

            for version in 4..5 do
                publish (string version)
                do! longWait.WaitForLog(activated, version)
        })
