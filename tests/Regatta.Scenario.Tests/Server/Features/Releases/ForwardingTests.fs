/// Releases that are operated through a follower site.
module Regatta.Scenario.Tests.Releases.ForwardingTests

open Expecto
open Regatta.Protocol
open Regatta.Protocol.V1Ext
open Regatta.Scenario.Tests.Releases.RightsTests
open Regatta.Testing
open Regatta.Testing.Sites

let private everyStep =
    simulated "a follower site that has just joined forwards every step, and shows it when the call returns" (fun fleet ->
        task {
            let! leader = fleet.Leader(named "home" @ [ "--tables.token"; "key" ])
            let! _ = leader.Put("a", "1")
            let! node = fleet.Follower(leader, named "lab")
            do! expectRefused "Invalid token" (User(node, "wrong").Init(twoRings ()))
            let! _ = User(node, "key").Init(twoRings ())
            do! StepTests.expectRings node "a=1" "a=1"
            do! node.Release("a", "2")
            do! StepTests.expectRings node "a=2" "a=1"
            do! node.Pause()
            let! paused = node.Status()
            Expect.equal paused.Phase ReleasePhase.Paused "the phase"
            do! node.Resume()

            do!
                expectRefused
                    "needs no approval"
                    (node.Releases.ApproveAsync(ReleaseStepRequest(Table = "default"), withTestTimeout ()).ResponseAsync)

            do! node.Complete()
            let! rollback = node.Releases.RollbackAsync(RollbackRequest(Table = "default"), withTestTimeout ())
            do! node.Hotfix("kill/x", "on")
            do! StepTests.expectRings node "a=1 kill/x=on" "a=2 kill/x=on"
            let! _ = node.Releases.AbortAsync(ReleaseStepRequest(Table = "default", Release = rollback.Release), withTestTimeout ())
            do! node.ExpectContent("default@canary", "a=2 kill/x=on")
            do! expectRefused "Invalid token" (User(node, "wrong").Remove())
            let! _ = User(node, "key").Remove()
            do! expectRefused "does not use staged releases" (node.Status())
        })

let private cutOff =
    simulated "a site that is cut off shows the status and past releases, but not the draft's changes" (fun fleet ->
        task {
            let! leader = StepTests.startStaged fleet
            let! node = fleet.Follower leader
            do! node.Release("a", "2")
            do! leader.Stop()
            let! status = node.Status()
            let! diff = node.Releases.DiffAsync(ReleaseDiffRequest(Table = "default", Release = status.Release), withTestTimeout ())
            Expect.equal (status.Ring, diff.Counts.Changed) ("canary", 1) "the release"

            do!
                expectRefused
                    "leader site"
                    (node.Releases.DiffAsync(ReleaseDiffRequest(Table = "default"), withTestTimeout ()).ResponseAsync)

            do! expectRefused "leader site" (node.Abort())
        })

let private largest =
    onRealNodes "a release of exactly 16 MiB reaches a follower site, and one more byte is refused" (fun fleet ->
        task {
            let! leader = StepTests.startStaged fleet
            let! node = fleet.Follower leader
            // With a key of three bytes and six bytes of framing, each change takes 1 MiB.
            let value = String.replicate ((1 <<< 20) - 9) "x"
            let keys = [ for n in 10..25 -> $"k{n}" ]

            for key in keys do
                do! node.Draft(key, value)

            do! expectRefused "old and new values exceed 16 MiB" (node.Release("k10", value + "x"))
            do! node.Release("k10", value)
            do! node.Complete()

            do!
                until "the follower site has the completed release" (fun () ->
                    task {
                        let! status = node.Status()
                        let! last = node.Run "kv get -t default@world k25 -o simple"
                        return status.Releases.Count = 2 && status.Release = 0L && last.Output.TrimEnd() = value
                    })
        })

let private mostKeys =
    onRealNodes "a release of 100,000 keys and its abort reach a follower site, and one more key is refused" (fun fleet ->
        task {
            let! leader = StepTests.startStaged fleet
            let! node = fleet.Follower leader
            let kv = V1.KV.KVClient node.V1

            for batch in Seq.chunkBySize 10_000 (seq { 1..100_000 }) do
                let request = V1.TxnRequest(Table = bytes "default@draft")
                request.Success.AddRange [ for n in batch -> Mvcc.RequestOp(RequestPut = Mvcc.RequestOp.Types.Put(Key = bytes $"k{n}")) ]
                let! _ = kv.TxnAsync(request, withTestTimeout ())
                ()

            do! expectRefused "more than 100000 keys" (node.Release("a", "2"))
            do! node.Release("a", "1")

            do!
                until "the follower site has the last key" (fun () ->
                    task {
                        let! reply =
                            kv.RangeAsync(V1.RangeRequest(Table = bytes "default@canary", Key = bytes "k99999"), withTestTimeout ())

                        return reply.Kvs.Count = 1
                    })

            do! node.Abort()
            do! node.WaitForContent("default@canary", "a=1")
        })

let tests = testList "forwarding" [ Tier.medium everyStep; Tier.medium cutOff; Tier.medium largest; Tier.long mostKeys ]
