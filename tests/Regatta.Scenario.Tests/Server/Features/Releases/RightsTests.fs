/// Who may move a release, what they see of it, and what the audit log records.
module Regatta.Scenario.Tests.Releases.RightsTests

open System.IO
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Grpc.Core.Interceptors
open Regatta.Protocol
open Regatta.Protocol.V1Ext
open Regatta.Testing
open Regatta.Testing.Sites

/// Calls a node with a token, and with the message "for a reason".
type User(node: Node, token: string) =
    let invoker =
        node.V1.Intercept(fun (headers: Metadata) ->
            headers.Add("authorization", $"Bearer {token}")
            headers.Add("regatta-message", "for a reason")
            headers)

    let releases = V1Ext.Releases.ReleasesClient invoker

    member _.Init(plan: ReleasePlan) =
        releases.InitAsync(InitReleasesRequest(Table = "default", Plan = plan), withTestTimeout ()).ResponseAsync

    member _.Remove() =
        releases.RemoveAsync(RemoveReleasesRequest(Table = "default", DiscardDraft = true), withTestTimeout ()).ResponseAsync

    member _.Status() = releases.StatusAsync(ReleaseStatusRequest(Table = "default"), withTestTimeout ()).ResponseAsync
    member _.Diff() = releases.DiffAsync(ReleaseDiffRequest(Table = "default"), withTestTimeout ()).ResponseAsync
    member _.Abort() = releases.AbortAsync(ReleaseStepRequest(Table = "default"), withTestTimeout ()).ResponseAsync

    member _.Start(overrides: bool) =
        releases.StartAsync(StartReleaseRequest(Table = "default", OverrideGuards = overrides), withTestTimeout ()).ResponseAsync

    member _.Hotfix(key: string, value: string) =
        let request = HotfixRequest(Table = "default")
        request.Keys.Add(Hotfix(Key = bytes key, Value = bytes value))
        releases.HotfixAsync(request, withTestTimeout ()).ResponseAsync

    member _.Draft(key: string, value: string) : Task =
        let request = V1.PutRequest(Table = bytes "default@draft", Key = bytes key, Value = bytes value)
        V1.KV.KVClient(invoker).PutAsync(request, withTestTimeout ()).ResponseAsync

    member _.Read(table: string) : Task =
        V1.KV.KVClient(invoker).RangeAsync(V1.RangeRequest(Table = bytes table, Key = bytes "a"), withTestTimeout ()).ResponseAsync

/// Stages a table with a schema and a check, adds rules, and returns the users of a follower site by name.
let private users (fleet: Fleet) =
    task {
        let! leader =
            fleet.Leader(named "lab" @ [ "--audit.file"; fleet.Path "leader.log"; "--releases.allowed-hosts"; "127.0.0.1" ])

        let plan = PlanRuleTests.withSchema """{"additionalProperties": false}"""
        plan.Checks.Add(ReleaseCheck(Http = $"http://user:secret@127.0.0.1:{leader.Ports.Rest}/metrics?key=secret"))
        do! leader.Init plan
        let! root = output (leader.Run "access token create root -o simple")
        do! succeeds (leader.Run $"access grant root * admin --token={root}")
        let tokens = ResizeArray [ "root", root ]

        for identity, rule in
            [ "app", "default read,reject"
              "editor", "default@draft read,write"
              "deploy", "default release"
              "oncall", "default read,hotfix --prefix kill/mine" ] do
            let! token = output (leader.Run $"access token create {identity} -o simple --token={root}")
            do! succeeds (leader.Run $"access grant {identity} {rule} --token={root}")
            tokens.Add((identity, token))

        let! follower = fleet.Follower(leader, [ "--audit.file"; fleet.Path "follower.log" ])
        return Map [ for identity, token in tokens -> identity, User(follower, token) ]
    }

let private separate =
    simulated "reading, editing, releasing and hotfixing each need their own right" (fun fleet ->
        task {
            let! user = users fleet
            do! user["app"].Read "default@canary"
            do! user["app"].Read "default@draft"
            do! user["editor"].Draft("a", "1")
            do! expectRefused "may not read" (user["editor"].Read "default@canary")
            do! expectRefused "may not read" (user["editor"].Status())
            do! expectRefused "may not write" (user["deploy"].Draft("a", "2"))
            do! expectRefused "may not administer" (user["deploy"].Init(twoRings ()))
            do! expectRefused "may not administer" (user["deploy"].Remove())
            do! expectRefused "may not hotfix" (user["deploy"].Hotfix("kill/mine", "1"))
            do! expectRefused "may not hotfix" (user["oncall"].Hotfix("kill/other", "1"))

            for identity in [ "app"; "editor"; "oncall" ] do
                do! expectRefused "may not release changes to table 'default'" (user[identity].Start false)
                do! expectRefused "may not release" (user[identity].Abort())

            let! _ = user["deploy"].Start false
            let! status = user["oncall"].Hotfix("kill/mine", "1")
            let steps = [ for entry in Seq.tail status.Log -> entry.Author, entry.Message ]
            let hidden = "(hidden: requires the right to read the whole table)"
            Expect.equal steps [ "deploy", hidden; "oncall", "for a reason" ] "the log for a caller who reads only a prefix"
            Expect.equal (Seq.last status.Releases).Message hidden "the message of somebody else's release"
            let! full = user["root"].Abort()
            Expect.equal full.Log[1].Message "for a reason" "the log for a caller who reads the whole table"
        })

let private secrets =
    simulated "an override is audited, and values reach neither the audit log nor a caller who may not read them" (fun fleet ->
        task {
            let! user = users fleet
            let! _ = user["root"].Hotfix("kill/other", "\"secret\"")
            do! expectRefused "at /secret" (user["oncall"].Hotfix("kill/mine", """{"secret": 1}"""))
            do! user["editor"].Draft("kill/bad", """{"secret": 1}""")
            do! expectRefused "at /secret" (user["root"].Start false)
            do! expectRefused "details require the right to read" (user["deploy"].Start false)
            do! expectRefused "may not read" (user["deploy"].Diff())
            let! diff = user["app"].Diff()
            Expect.equal (diff.Changes.Count, diff.Violations.Count) (1, 1) "the refused hotfix is not in the draft"
            let! started = user["deploy"].Start true
            let! partial = user["oncall"].Hotfix("kill/mine", "1")
            let! blind = user["deploy"].Status()
            let! full = user["app"].Status()
            Expect.equal [ for status in [ started; blind; partial; full ] -> status.Hotfixes.Count ] [ 0; 0; 1; 2 ] "visible hotfixes"
            Expect.sequenceEqual (Seq.last full.Releases).Overridden diff.Violations "the recorded override"
            Expect.isMatch full.Plan.Checks[0].Http @"^http://\*+@127.*/metrics\?\*+$" "no caller sees credentials"
            let audit = File.ReadAllText(fleet.Path "leader.log")
            Expect.isMatch audit $"\"deploy\".*Releases.Start.*\"OK\".*release {full.Release}, ring canary, guards overridden" "audit"
            Expect.isMatch audit "\"oncall\".*Releases.Hotfix.*\"OK\"" "audit"

            for text in [ string started; string blind; string partial; audit; File.ReadAllText(fleet.Path "follower.log") ] do
                Expect.isFalse (text.Contains "secret") text
        })

let tests = testList "rights" [ Tier.medium separate; secrets ]
