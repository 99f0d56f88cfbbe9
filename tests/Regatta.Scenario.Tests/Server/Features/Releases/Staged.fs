/// Shorthands for staging the table `default` and moving its releases by hand.
[<AutoOpen>]
module Regatta.Scenario.Tests.Releases.Staged

open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Protocol
open Regatta.Protocol.V1Ext
open Regatta.Testing.Sites

/// The rings bake for an hour, so only a person moves a release. Keys under `kill/` can be hotfixed.
let planOf (rings: (string * string list) list) =
    let plan = ReleasePlan()

    for name, sites in rings do
        let ring = RingPlan(Name = name, BakeMs = 3_600_000UL)
        ring.Sites.AddRange sites
        plan.Rings.Add ring

    plan.HotfixKeys.Add(bytes "kill/")
    plan

/// The site `lab` is in the ring `canary`, and all others are in `world`.
let twoRings () = planOf [ "canary", [ "lab" ]; "world", [] ]

/// Expects a call to fail with a message that contains the text.
let expectRefused (text: string) (call: Task) =
    task {
        try
            do! call
            failtest $"expected an error with '{text}'"
        with :? RpcException as e ->
            Expect.stringContains e.Status.Detail text "the error"
    }

let private stepRequest = ReleaseStepRequest(Table = "default")

type Node with
    member node.Releases = V1Ext.Releases.ReleasesClient node.V1

    member node.Init(plan: ReleasePlan) : Task =
        node.Releases.InitAsync(InitReleasesRequest(Table = "default", Plan = plan), withTestTimeout ()).ResponseAsync

    member node.Status() = node.Releases.StatusAsync(ReleaseStatusRequest(Table = "default"), withTestTimeout ()).ResponseAsync

    member node.Draft(key: string, value: string) : Task =
        let request = V1.PutRequest(Table = bytes "default@draft", Key = bytes key, Value = bytes value)
        V1.KV.KVClient(node.V1).PutAsync(request, withTestTimeout ()).ResponseAsync

    member node.StartRelease() : Task = node.Releases.StartAsync(StartReleaseRequest(Table = "default"), withTestTimeout ()).ResponseAsync

    /// Starts a release, even if its changes have failed before.
    member node.ForceStartRelease() : Task =
        node.Releases.StartAsync(StartReleaseRequest(Table = "default", Insist = true), withTestTimeout ()).ResponseAsync

    /// Writes a key to the draft and starts a release.
    member node.Release(key: string, value: string) : Task =
        task {
            do! node.Draft(key, value)
            do! node.StartRelease()
        }

    member node.Promote() : Task = node.Releases.PromoteAsync(stepRequest, withTestTimeout ()).ResponseAsync
    member node.Pause() : Task = node.Releases.PauseAsync(stepRequest, withTestTimeout ()).ResponseAsync
    member node.Resume() : Task = node.Releases.ResumeAsync(stepRequest, withTestTimeout ()).ResponseAsync
    member node.Abort() : Task = node.Releases.AbortAsync(stepRequest, withTestTimeout ()).ResponseAsync

    /// Promotes the release until it is complete.
    member node.Complete() : Task =
        task {
            let! status = node.Releases.PromoteAsync(stepRequest, withTestTimeout ())
            if status.Release <> 0L then do! node.Complete()
        }

    member node.Hotfix(key: string, value: string) : Task =
        let request = HotfixRequest(Table = "default")
        request.Keys.Add(Hotfix(Key = bytes key, Value = bytes value))
        node.Releases.HotfixAsync(request, withTestTimeout ()).ResponseAsync

    member node.Lift(key: string) : Task =
        let request = HotfixRequest(Table = "default", Lift = true)
        request.Keys.Add(Hotfix(Key = bytes key))
        node.Releases.HotfixAsync(request, withTestTimeout ()).ResponseAsync

    /// All keys of a table on this node, as "a=1 b=2". The read is no evidence about a release.
    member node.Content(table: string) =
        task {
            let request = V1.RangeRequest(Table = bytes table, Key = bytes "\000", RangeEnd = bytes "\000")
            let options, headers = withTestTimeout (), Metadata()
            headers.Add("regatta-observer", "true")
            let! reply = V1.KV.KVClient(node.V1).RangeAsync(request, options.WithHeaders headers)
            return String.concat " " [ for kv in reply.Kvs -> $"{kv.Key.ToStringUtf8()}={kv.Value.ToStringUtf8()}" ]
        }

    /// Expects this content now.
    member node.ExpectContent(table: string, content: string) : Task =
        task {
            let! actual = node.Content table
            Expect.equal actual content table
        }

    /// Waits for this content.
    member node.WaitForContent(table: string, content: string) : Task =
        until $"{table} is '{content}'" (fun () ->
            task {
                try
                    let! actual = node.Content table
                    return actual = content
                with :? RpcException ->
                    return false
            })
