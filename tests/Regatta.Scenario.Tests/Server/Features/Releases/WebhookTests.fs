/// The webhook of a plan: its format, its secret, and its deliveries.
module Regatta.Scenario.Tests.Releases.WebhookTests

open System
open System.Collections.Concurrent
open System.IO
open System.Net
open System.Text.Json
open System.Threading.Tasks
open Expecto
open Regatta.Protocol.Peer
open Regatta.Protocol.V1Ext
open Regatta.Scenario.Tests.Releases.EvidenceTests
open Regatta.Server.Features.Releases.Steps
open Regatta.Server.Features.Releases.Webhooks
open Regatta.Testing
open Regatta.Testing.Sites

/// From the published example of Standard Webhooks.
let private secret = "MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw"

let private sign (id: string) (timestamp: int64) (body: string) =
    WebhookMessage(id, body).Sign([ Convert.FromBase64String secret ], timestamp)

let private planWith (url: string) = ReleasePlan(twoRings (), Webhook = ReleaseWebhook(Url = url))

/// Answers 401 unless one of the signatures is right.
type private Receiver() =
    let ports, listener = Ports.Take(), new HttpListener()
    let requests = ConcurrentQueue<string * string * int>()
    let mutable status = 204

    let serve () : Task =
        task {
            while true do
                let! context = listener.GetContextAsync()
                use reader = new StreamReader(context.Request.InputStream)
                let! body = reader.ReadToEndAsync()
                let header (name: string) = string (context.Request.Headers.Get $"webhook-{name}")
                let expected = sign (header "id") (int64 (header "timestamp")) body
                let answer = if Array.contains expected ((header "signature").Split ' ') then status else 401
                requests.Enqueue((header "id", string (JsonDocument.Parse(body).RootElement.GetProperty "type"), answer))

                if answer <> 0 then
                    context.Response.StatusCode <- answer
                    context.Response.Close()
        }

    do
        listener.Prefixes.Add $"http://127.0.0.1:{ports.Base}/"
        listener.Start()
        serve () |> ignore

    member _.Url = $"http://127.0.0.1:{ports.Base}/hidden-path"

    /// 0: it never answers.
    member _.RespondWith(code: int) = status <- code

    /// The id and type of each request that got this answer.
    member _.RequestsWithStatus(code: int) =
        requests
        |> Seq.choose (fun (id, kind, responseCode) -> if responseCode = code then Some(id, kind) else None)
        |> List.ofSeq

    interface IDisposable with
        member _.Dispose() =
            listener.Abort()
            (ports :> IDisposable).Dispose()

let private writeSecrets (fleet: Fleet) (secrets: string list) =
    File.WriteAllLines(fleet.Path "default", [ for key in secrets -> "whsec_" + key ])

let private allowing (hosts: string) (fleet: Fleet) (site: string) =
    named site @ [ "--webhook.secrets-dir"; fleet.Path "."; "--releases.allowed-hosts"; hosts ]

let private options = allowing "127.0.0.1"

let private waitForProblem (problem: string) (node: Node) = untilStatus node problem (fun status -> status.Webhook.Problem.Contains problem)

let private waitForDelivery (node: Node) = untilStatus node "all events are delivered" (fun status -> status.Webhook = WebhookStatus())

let private types (kinds: string) = [ for kind in kinds.Split ' ' -> "release." + kind ]

let private signature =
    testCase "the signature matches the published example of Standard Webhooks" (fun () ->
        let signed = sign "msg_p5jXN8AQM9LWM0D4loKWxJek" 1614265330L """{"test": 2432232314}"""
        Expect.equal signed "v1,g0hM9SsE+OTPJTGt/tmIKtSyZlE3uFJELVlNIOLJ1OE=" "the signature")

let private format =
    testCase "a message names its rollback, and its id differs by table, sequence and time" (fun () ->
        let decision = Decision(Plan = twoRings ())
        let release = Release(Id = 192L, RollbackTo = 64L, Message = "undo", StartedMs = 1000L)
        decision.Releases.Add release
        let entry = ReleaseEvent(Kind = ReleaseEvent.Types.Kind.Completed, TimeMs = 1234L, Release = 192L)
        WebhookQueue.Append(decision, entry)
        let name = "\"release\":\"192\",\"release_message\":\"undo\",\"release_time\":\"1970-01-01T00:00:01Z\""
        let data = sprintf """{"table":"t","sequence":1,%s,"rollback_to":"64","ring":null,"author":null,"message":""}""" name
        let body = sprintf """{"type":"release.completed","timestamp":"1970-01-01T00:00:01.234Z","data":%s}""" data
        Expect.equal (WebhookMessage.FromEvent("t", entry, release).Body) body "the body"

        for table, other in [ "u", entry; "t", ReleaseEvent(entry, Sequence = 2L); "t", ReleaseEvent(entry, TimeMs = 1L) ] do
            Expect.notEqual
                (WebhookMessage.FromEvent(table, other, release).Id)
                (WebhookMessage.FromEvent("t", entry, release).Id)
                "the id")

let private queue =
    testCase "a new webhook gets no earlier events, and those that leave the log undelivered count as dropped" (fun () ->
        let decision = Decision()

        let append (plan: ReleasePlan) =
            decision.Plan <- plan
            WebhookQueue.Append(decision, ReleaseEvent())
            if decision.Log.Count > 3 then decision.Log.RemoveAt 0

        let expect (pending: int) (dropped: int64) =
            Expect.equal (string (WebhookQueue.GetStatus decision)) (string (WebhookStatus(Pending = pending, Dropped = dropped))) "status"

        List.iter append [ twoRings (); planWith "a" ]
        expect 1 0L
        List.iter append (List.replicate 4 (planWith "b"))
        expect 3 2L

        decision.Webhook <-
            WebhookQueue.UndeliveredEvents decision |> Seq.fold (fun at entry -> WebhookQueue.Advance(at, entry)) decision.Webhook

        expect 0 2L
        append (twoRings ())
        Expect.isEmpty (WebhookQueue.UndeliveredEvents decision) "without a webhook")

let private failures =
    onRealNodes "a wrong URL or secret is visible, and its events arrive later without restarting the bake" (fun fleet ->
        task {
            use receiver = new Receiver()
            use closed = Ports.Take()
            let! node = fleet.Leader(options fleet "lab")
            do! expectRefused "the webhook's URL is not valid" (node.Init(planWith "http://$ring/"))
            do! expectRefused "cannot load the webhook secret" (node.Init(planWith receiver.Url))
            writeSecrets fleet [ "c2hvcnQ=" ]
            do! expectRefused "malformed" (node.Init(planWith receiver.Url))
            let oldSecret = String('A', 32)
            writeSecrets fleet [ oldSecret ]
            do! node.Init(planWith $"http://127.0.0.1:{closed.Base}/")
            do! node |> waitForProblem "cannot be reached"

            let plan = planWith receiver.Url
            plan.Checks.Add(ReleaseCheck(Http = $"http://127.0.0.1:{node.Ports.Rest}/readyz"))
            do! node.Init plan
            do! node.Release("a", "1")
            do! node |> waitForProblem "401"

            do!
                untilStatus node "it bakes" (fun current ->
                    not (isNull current.Judgement) && current.Judgement.Verdict = ReleaseVerdict.Pass)

            let! before = node.Status()
            Expect.isFalse ((string before).Contains "hidden-path") "the status shows the URL's path"
            let! screen = node.Run "release status default -o table"
            Expect.stringContains screen.Output "3 events pending, 0 dropped; the receiver returned 401" "the status"
            do! ProgressTests.hasMetric node "webhook_failing.* 1"

            writeSecrets fleet [ oldSecret; secret ]
            do! waitForDelivery node
            Expect.equal (List.map snd (receiver.RequestsWithStatus 204)) (types "planned planned started") "the events"
            Expect.allEqual (receiver.RequestsWithStatus 401) (receiver.RequestsWithStatus 204).Head "only the first event was retried"
            do! node.Hotfix("kill/x", "on")
            do! waitForDelivery node
            let! after = node.Status()
            Expect.equal after.Judgement.SinceMs before.Judgement.SinceMs "the start of the bake"
        })

let private failovers =
    onRealNodes "events arrive in order, with the same ids, after a receiver that hangs, a restart and a forced promotion" (fun fleet ->
        task {
            use receiver = new Receiver()
            writeSecrets fleet [ secret ]
            let! formerLeader = fleet.Leader(options fleet "lab")
            let! next = fleet.Follower(formerLeader, options fleet "eu")
            do! formerLeader.Init(planWith receiver.Url)
            do! waitForDelivery formerLeader
            receiver.RespondWith 0
            do! formerLeader.Release("a", "1")
            do! until "a request hangs" (fun () -> Task.FromResult(not (receiver.RequestsWithStatus 0).IsEmpty))
            do! formerLeader.Pause()
            do! formerLeader.Stop()
            receiver.RespondWith 503
            do! formerLeader.Start()
            do! Task.WhenAll(next.WaitForContent("default@canary", "a=1"), next.WaitForContent("default@draft", "a=1"))
            do! next |> waitForProblem "503"
            do! formerLeader.Stop()
            receiver.RespondWith 204
            do! succeeds (next.Run "site promote --force --yes")
            do! next.Abort()
            do! waitForDelivery next
            let delivered = List.distinct (receiver.RequestsWithStatus 204)
            Expect.equal (List.map snd delivered) (types "planned started paused interrupted aborted") "the events"
            Expect.allEqual (receiver.RequestsWithStatus 0 @ receiver.RequestsWithStatus 503) delivered[1] "the attempts that failed"
        })

let private otherHost =
    onRealNodes "a receiver outside releases.allowed-hosts gets no event" (fun fleet ->
        task {
            use receiver = new Receiver()
            writeSecrets fleet [ secret ]
            let! node = fleet.Leader(allowing "hooks.example" fleet "lab")
            do! node.Init(planWith receiver.Url)

            do!
                untilStatus node "the first attempt has ended" (fun current ->
                    current.Webhook.Problem <> "" || not (receiver.RequestsWithStatus 204).IsEmpty)

            Expect.isEmpty (receiver.RequestsWithStatus 204) "events at the other host"
            do! node |> waitForProblem "releases.allowed-hosts"
        })

let tests = testList "webhook" ([ signature; format; queue ] @ List.map Tier.medium [ failures; failovers; otherHost ])
