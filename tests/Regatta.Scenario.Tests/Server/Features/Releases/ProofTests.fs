/// Situations in which no evidence must not count as a pass, and no wait may last for ever.
module Regatta.Scenario.Tests.Releases.ProofTests

open System
open System.Threading.Tasks
open Expecto
open Regatta.Protocol
open Regatta.Protocol.V1Ext
open Regatta.Scenario.Tests.Releases.Canary
open Regatta.Testing
open Regatta.Testing.Sites

/// A watcher is lost after seven seconds.
let private bakingPlan = "rings: [{ name: canary, sites: [lab], bake: 28s }, { name: world }]"

let private retry =
    simulated "a change that killed the only reader is refused again, gets stuck if insisted on, and its revert is green" (fun fleet ->
        task {
            let! node = labWith fleet bakingPlan
            let! reader = watcher node ""
            let commit = [ "pay", "3OO"; "added", "1" ]
            let first = runCiJob fleet node commit
            do! node.WaitForContent("default@canary", "added=1 pay=3OO")
            reader.Dispose()
            do! first |> expectExit 1 "1 of 1 readers of a changed key were lost"
            do! runCiJob fleet node commit |> expectExit 1 @"(?s)failed before.*were lost.*--insist"
            do! node.Run "release start default --dry-run" |> expectExit 1 "failed before"

            do! init fleet node "rings: [{ name: canary, sites: [lab], deadline: 3s }, { name: world }]"
            do! succeeds (node.Run "release start default --insist --yes")
            do! node.Run "release status default --watch" |> expectExit 8 "(?s)^(?=.*release abort).*is stuck.*release promote"
            do! node |> waitForStatus "unknown +readers that have the change: 0"
            do! untilMatches "stuck" (fun () -> node.Run "release log default")
            do! untilMatches "missed its deadline" (fun () -> node.Run "status")
            do! runCiJob fleet node [ "pay", "100" ] |> expectExit 1 "still in progress"
            do! node.ExpectContent("default@world", "pay=100")

            do! node.Abort()
            do! node.Draft("pay", "300")
            do! node.Run "release start default --dry-run" |> expectExit 0 "warning: the same change to 'added' has failed before"
            do! runCiJob fleet node [ "pay", "100" ] |> expectExit 0 "nothing to release"
            do! node.ExpectContent("default@draft", "pay=100")
            do! succeeds (node.Run "release status default --watch")
        })

let private diluted =
    simulated "readers of another changed key do not outvote those that crash, and start names keys that nobody reads" (fun fleet ->
        task {
            let! node = labWith fleet bakingPlan
            let! pay = watcher node "pay"
            let! web = Task.WhenAll(Array.init 9 (fun _ -> watcher node "web"))

            for key in [ "pay"; "unread"; "web" ] do
                do! node.Draft(key, "1")

            do! untilMatches @"watches or polls 'unread'\s" (fun () -> node.Run "release start default --dry-run")
            do! node.StartRelease()
            pay.Dispose()
            do! node |> EvidenceTests.expectAborted "1 of 1 readers"
            web |> Array.iter _.Dispose()
        })

let private poller =
    simulated "a poller is proof, and holds the release if it stops" (fun fleet ->
        task {
            let! node = labWith fleet "rings: [{ name: canary, sites: [lab] }, { name: world, bake: 1h }]"

            use polling =
                background (fun stop ->
                    task {
                        while not stop.IsCancellationRequested do
                            let! _ = http.GetStringAsync $"http://127.0.0.1:{node.Ports.Rest}/v1/kv/default/pay"
                            do! sleep 500.
                    })

            do! node.Release("pay", "200")
            do! node.WaitForContent("default@world", "pay=200")
            do! node.Promote()
            do! node.Release("pay", "300")
            do! node.WaitForContent("default@world", "pay=300")
            do! polling.DisposeAsync()
            do! node |> waitForStatus "is held in ring world.*1 of 1 readers of a changed key are missing"
        })

let private limited =
    simulated "a read with a limit counts only for the keys that it returned, in any order and in a transaction" (fun fleet ->
        task {
            let! node = labWith fleet bakingPlan
            do! node.Release("zone", "1")
            do! node.Complete()
            let kv = Etcd.KV.KVClient node.Etcd
            let descending = Etcd.RangeRequest.Types.SortOrder.Descend
            let last = Etcd.RangeRequest(Key = bytes "a", RangeEnd = bytes "zz", Limit = 1L, SortOrder = descending)
            let txn = Etcd.TxnRequest()
            txn.Success.Add(Etcd.RequestOp(RequestRange = last))

            for _ in 1..10 do
                let! _ = kv.RangeAsync(last, withTestTimeout ())
                let! _ = kv.TxnAsync(txn, withTestTimeout ())
                do! sleep 500.

            for key in [ "pay"; "zone" ] do
                do! node.Draft(key, "2")

            do! untilMatches @"watches or polls 'pay'\s" (fun () -> node.Run "release start default --dry-run")
        })

let private denied =
    onRealNodes "an application that may not reject is no proof, and its rejection counts once it has the right" (fun fleet ->
        task {
            Needs.unix "regatta sync"
            let! node = labWith fleet "rings: [{ name: canary, sites: [lab] }, { name: world }]"
            let! token = tokens node [ "shop", "read" ]
            let root = token["root"]
            let run line = succeeds (node.Run $"{line} {root}")
            use _shop = sync fleet node "grep -Eqx '[0-9]+' app/pay" [ token["shop"] ]
            do! run "kv put -t default@draft pay 200"
            do! run "release start default --yes"

            do!
                untilMatches "unknown[^\n]*1 not counted for lack of the right `reject`" (fun () ->
                    node.Run $"release status default {root}")

            do! run "release abort default"
            do! run "kv put -t default@draft pay 3OO"
            do! run "release start default --yes"
            do! untilMatches "unknown[^\n]*tried to reject, but lacks the right" (fun () -> node.Run $"release status default {root}")
            do! run "access grant shop default read,reject"
            do! untilMatches "was aborted in ring canary.*1 rejected" (fun () -> node.Run $"release status default {root}")
        })

let private durable =
    simulated "a site that is cut off acknowledges no rejection, and an acknowledged one survives its node" (fun fleet ->
        task {
            let! leader = fleet.Leader(named "hq")
            let! lab = fleet.Follower(leader, named "lab")
            let plan = twoRings ()
            plan.Thresholds <- ReleaseThresholds(MaxRejections = 1u)
            do! leader.Init plan
            do! leader.Release("pay", "bad")
            do! lab.WaitForContent("default", "pay=bad")

            let! read =
                V1.KV.KVClient(lab.V1).RangeAsync(V1.RangeRequest(Table = bytes "default", Key = bytes "pay"), withTestTimeout ())

            let reject name (limit: TimeSpan) : Task =
                let answer = AcknowledgeRequest(Table = "default", Application = name, Rejected = true, Reason = "no")
                answer.Revision <- int64 read.Header.Revision
                lab.Releases.AcknowledgeAsync(answer, deadline = deadlineIn limit).ResponseAsync

            leader.Link.Close()
            do! expectRefused "" (reject "first" (TimeSpan.FromSeconds 2.))
            leader.Reconnect()
            do! reject "first" testTimeout
            do! Task.WhenAll(lab.Stop(), leader.Stop()) :> Task
            do! leader.Start()
            do! lab.Start()
            do! lab.WaitForContent("default", "pay=bad")
            do! reject "second" testTimeout
            do! leader |> EvidenceTests.expectAborted "2 rejected (first: no)"
        })

let private afterBreaks =
    simulated "a rejection counts after two history breaks, although the changelog has lost its revision" (fun fleet ->
        task {
            let short = [ "--changelog.max-count"; "1" ]
            let! leader = fleet.Leader(named "hq" @ short)
            let! lab = fleet.Follower(leader, named "lab" @ short)
            do! leader.Init(twoRings ())
            do! leader.Release("pay", "bad")
            do! lab.WaitForContent("default", "pay=bad")

            let! read =
                V1.KV.KVClient(lab.V1).RangeAsync(V1.RangeRequest(Table = bytes "default", Key = bytes "pay"), withTestTimeout ())

            do! untilPrints "Healthy" (fun () -> lab.Run "status")

            // After the first promotion, status rightly reports the interrupted release.
            for next in [ lab; leader; lab ] do
                for table in [ "default"; "default@draft"; "default@canary"; "default@world" ] do
                    let read () = next.Run $"kv get pay -t {table} --consistency global"
                    do! eventually $"the site has caught up in {table}" (fun outcome -> outcome.Code = 0 || outcome.Code = 3) read

                do! next.Run "site promote --force --yes" |> succeeds

            do! lab |> waitForStatus "interrupted"
            do! sleep 10_000.
            do! lab.Resume()
            let answer = AcknowledgeRequest(Table = "default", Application = "shop", Rejected = true, Reason = "no")
            answer.Revision <- int64 read.Header.Revision
            let! _ = lab.Releases.AcknowledgeAsync(answer, withTestTimeout ())
            do! lab |> EvidenceTests.expectAborted "1 rejected (shop: no)"
        })

let private whileInterrupted =
    simulated "an interrupted release is rejected, and taken back" (fun fleet ->
        task {
            let! leader = fleet.Leader(named "hq")
            let! lab = fleet.Follower(leader, named "lab")
            do! leader.Init(twoRings ())
            do! leader.Release("pay", "bad")
            do! lab.WaitForContent("default", "pay=bad")
            do! untilPrints "Healthy" (fun () -> lab.Run "status")
            do! lab.Run "site promote" |> succeeds
            do! lab |> waitForStatus "interrupted"

            let! read =
                V1.KV.KVClient(lab.V1).RangeAsync(V1.RangeRequest(Table = bytes "default", Key = bytes "pay"), withTestTimeout ())

            let answer = AcknowledgeRequest(Table = "default", Application = "shop", Rejected = true, Reason = "no")
            answer.Revision <- int64 read.Header.Revision
            let! _ = lab.Releases.AcknowledgeAsync(answer, withTestTimeout ())
            do! lab |> waitForStatus "1 rejected"
            do! lab.WaitForContent("default@canary", "")
        })

let private deadCheck =
    simulated "a check of an earlier ring that cannot be reached holds the release, and the status shows it" (fun fleet ->
        task {
            let! node = fleet.Leader(named "lab")
            // The console's page stands for the service's health check.
            let service = fleet.Link()
            service.ForwardTo(Some node.Ports.Rest)
            let rings = "rings: [{ name: canary, sites: [lab] }, { name: world, bake: 1h }]"
            do! init fleet node $"{rings}\nchecks: [{{ http: '{service.Address}/readyz' }}]"
            do! node.Release("pay", "200")
            do! node |> waitForStatus "is baking in ring world"
            service.Close()
            do! node |> waitForStatus "waiting for evidence.*check +canary +unknown[^\n]*cannot be reached"
        })

let private siteDown =
    simulated "a site that was down before the start is not waited for, and a later scale-down only holds the release" (fun fleet ->
        task {
            let! node = labWith fleet "rings: [{ name: canary, sites: [lab] }, { name: world, approve: true }]"
            let! edge = fleet.Follower(node, named "edge")
            do! node |> waitForStatus "edge"
            do! edge.Stop()
            let! reader = watcher node ""
            do! node.Draft("pay", "200")
            do! untilMatches "skips these silent sites[^\n]*edge" (fun () -> node.Run "release start default --dry-run")
            do! node.StartRelease()
            do! node |> waitForStatus "needs approval"
            reader.Dispose()
            do! node |> waitForStatus "is held.*release resume"
            do! node.Run "release approve default" |> expectExit 0 "is held"
            do! node.Resume()
            do! node |> waitForStatus "default is complete"
            do! node.ExpectContent("default@world", "pay=200")
        })

let tests =
    testList "proof" [ retry; diluted; poller; denied; durable; afterBreaks; whileInterrupted; deadCheck; siteDown; limited ]
    |> Tier.medium
