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
let refused (text: string) (call: Task) =
    task {
        try
            do! call
            failtest $"expected an error with '{text}'"
        with :? RpcException as e ->
            Expect.stringContains e.Status.Detail text "the error"
    }

let private step = ReleaseStepRequest(Table = "default")

type Node with
    member node.Releases = V1Ext.Releases.ReleasesClient node.V1

    member node.Init(plan: ReleasePlan) : Task =
        node.Releases.InitAsync(InitReleasesRequest(Table = "default", Plan = plan), patiently ()).ResponseAsync

    member node.Status() = node.Releases.StatusAsync(ReleaseStatusRequest(Table = "default"), patiently ()).ResponseAsync

    member node.Draft(key: string, value: string) : Task =
        let request = V1.PutRequest(Table = bytes "default@draft", Key = bytes key, Value = bytes value)
        V1.KV.KVClient(node.V1).PutAsync(request, patiently ()).ResponseAsync

    member node.StartRelease() : Task = node.Releases.StartAsync(StartReleaseRequest(Table = "default"), patiently ()).ResponseAsync

    /// Starts a release, even if its changes have failed before.
    member node.Insist() : Task =
        node.Releases.StartAsync(StartReleaseRequest(Table = "default", Insist = true), patiently ()).ResponseAsync

    /// Writes a key to the draft and starts a release.
    member node.Release(key: string, value: string) : Task =
        task {
            do! node.Draft(key, value)
            do! node.StartRelease()
        }

    member node.Promote() : Task = node.Releases.PromoteAsync(step, patiently ()).ResponseAsync
    member node.Pause() : Task = node.Releases.PauseAsync(step, patiently ()).ResponseAsync
    member node.Resume() : Task = node.Releases.ResumeAsync(step, patiently ()).ResponseAsync
    member node.Abort() : Task = node.Releases.AbortAsync(step, patiently ()).ResponseAsync

    /// Promotes the release until it is complete.
    member node.Complete() : Task =
        task {
            let! status = node.Releases.PromoteAsync(step, patiently ())
            if status.Release <> 0L then do! node.Complete()
        }

    member node.Hotfix(key: string, value: string) : Task =
        let request = HotfixRequest(Table = "default")
        request.Keys.Add(Hotfix(Key = bytes key, Value = bytes value))
        node.Releases.HotfixAsync(request, patiently ()).ResponseAsync

    member node.Lift(key: string) : Task =
        let request = HotfixRequest(Table = "default", Lift = true)
        request.Keys.Add(Hotfix(Key = bytes key))
        node.Releases.HotfixAsync(request, patiently ()).ResponseAsync

    /// All keys of a table on this node, as "a=1 b=2". The read is no evidence about a release.
    member node.Content(table: string) =
        task {
            let request = V1.RangeRequest(Table = bytes table, Key = bytes "\000", RangeEnd = bytes "\000")
            let options, headers = patiently (), Metadata()
            headers.Add("regatta-observer", "true")
            let! reply = V1.KV.KVClient(node.V1).RangeAsync(request, options.WithHeaders headers)
            return String.concat " " [ for kv in reply.Kvs -> $"{kv.Key.ToStringUtf8()}={kv.Value.ToStringUtf8()}" ]
        }

    /// Expects this content now.
    member node.Has(table: string, content: string) : Task =
        task {
            let! found = node.Content table
            Expect.equal found content table
        }

    /// Waits for this content.
    member node.Gets(table: string, content: string) : Task =
        until $"{table} is '{content}'" (fun () ->
            task {
                try
                    let! found = node.Content table
                    return found = content
                with :? RpcException ->
                    return false
            })
