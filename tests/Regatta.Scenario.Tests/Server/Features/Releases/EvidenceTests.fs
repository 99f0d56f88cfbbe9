/// Each kind of evidence, from the client to the controller's decision.
module Regatta.Scenario.Tests.Releases.EvidenceTests

open System
open System.IO
open System.Net
open System.Net.Http
open System.Text.RegularExpressions
open System.Threading
open System.Threading.Tasks
open Expecto
open Microsoft.Extensions.Configuration
open Regatta.Client
open Regatta.Client.Configuration
open Regatta.Protocol
open Regatta.Protocol.V1Ext
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Testing.Sites

/// Waits for a status, and shows the last one if it never comes.
let untilStatus (node: Node) (description: string) (condition: ReleaseStatus -> bool) : Task = eventually description condition node.Status

/// Waits until the release has ended, and expects that Regatta aborted it in the ring `canary`.
let expectAborted (reason: string) (node: Node) : Task =
    task {
        do! untilStatus node "the release has ended" (fun status -> status.Release = 0L)
        let! status = node.Status()
        let last = Seq.last status.Log
        Expect.equal (last.Kind, last.Ring, last.HasAuthor) (ReleaseEvent.Types.Kind.Aborted, "canary", false) "the last event"
        Expect.stringContains last.Message reason "the reason"
    }

let private waitForEvidence (detail: string) (node: Node) =
    untilStatus node $"the evidence says '{detail}'" (fun status ->
        not (isNull status.Judgement)
        && status.Judgement.Evidence |> Seq.exists (fun evidence -> Regex.IsMatch(evidence.Detail, detail)))

let private revision (node: Node) (table: string) =
    task {
        let! reply = V1.KV.KVClient(node.V1).RangeAsync(V1.RangeRequest(Table = bytes table, Key = bytes "a"), withTestTimeout ())
        return int64 reply.Header.Revision
    }

let private rejection (revision: int64) =
    AcknowledgeRequest(Table = "default", Revision = revision, Application = "shop", Rejected = true, Reason = "no")

let private attribution =
    simulated "an answer counts only for the release that its revision shows, and rejecting needs a right" (fun fleet ->
        task {
            let! node = fleet.Leader(named "lab")

            let expectIgnored (description: string) (revision: int64) =
                task {
                    let! answer = node.Releases.AcknowledgeAsync(rejection revision, withTestTimeout ())
                    Expect.equal answer.Release 0L description
                }

            let! plain = node.Put("a", "1")
            do! expectIgnored "a table that is not staged" plain
            do! node.Init(twoRings ())
            do! node.Release("a", "2")
            let! aborted = revision node "default"
            do! node.Abort()
            let! stable = revision node "default"
            do! expectIgnored "no release in progress" stable
            do! node.Release("a", "3")
            let! released = revision node "default"
            do! node.Hotfix("kill/x", "on")
            let! other = revision node "default@world"

            for revision in [ plain; aborted; stable; other; released + 2L ] do
                do! expectIgnored "other content" revision

            do! expectRefused "revision must be set" (node.Releases.AcknowledgeAsync(rejection 0L).ResponseAsync)

            let! status = node.Status()
            let! root = output (node.Run "access token create root")
            let tokenFile = fleet.Path "token"
            File.WriteAllText(tokenFile, root)
            let grant (rule: string) = succeeds (node.Run $"access grant {rule} --token-file {tokenFile}")
            do! grant "root * admin"
            let! shop = output (node.Run $"access token create shop --token-file {tokenFile}")
            let headers = Grpc.Core.Metadata()
            headers.Add("authorization", $"Bearer {shop}")
            let reject () = node.Releases.AcknowledgeAsync(rejection released, headers).ResponseAsync
            do! grant "shop default read"
            do! expectRefused "reject" (reject ())
            do! grant "shop default read,reject"
            let! answer = reject ()
            Expect.equal answer.Release status.Release "the release"
        })

type Limits() =
    member val A = 0 with get, set

/// Runs the guide's shell commands against a node.
let private followGuide (node: Node) =
    let guide = File.ReadAllText(Path.Combine(Build.repository, "docs/how-to/release-evidence.md"))
    let script = Regex.Match(guide, "```sh\n(.*?)```", RegexOptions.Singleline).Groups[1].Value.Replace("flags", "default")
    Machine.runOrFail "env" [ $"REST=http://127.0.0.1:{node.Ports.Rest}"; "no_proxy=*"; "sh"; "-ec"; script ] |> ignore

let private applications =
    onRealNodes "rejections by the .NET provider, over HTTP and over gRPC abort a release, even from a site that was cut off" (fun fleet ->
        task {
            Machine.needsCommand "the guide" "curl"
            let! leader = fleet.Leader(named "hq")
            let! lab = fleet.Follower(leader, named "lab")
            let! _ = lab.Put("a", "1")
            do! leader.Init(twoRings ())
            use settings = new ConfigurationManager()

            settings.AddRegatta(fun options ->
                options.Client <- ClientOptions(Endpoints = [| Regatta.Client.Endpoint("127.0.0.1", lab.Ports.Clients) |])
                options.Application <- "till"
                options.StartTimeout <- testTimeout
                options.Validate<Limits> "")
            |> ignore

            do! leader.Release("a", "many")
            do! leader |> expectAborted "1 rejected (till: invalid data"
            Expect.equal (string settings["a"]) "1" "the setting"
            do! lab.WaitForContent("default", "a=1")
            let! history = output (lab.Run "kv history a -o json")

            Expect.isMatch
                history
                "abort of release from [^(]+\\(id \\d+\\)\""
                "a key's history omits the reason, which may quote other keys"

            do! leader.Release("a", "2")
            do! lab.WaitForContent("default", "a=2")
            followGuide lab
            do! leader |> expectAborted "shop@host-3: limit is blank"

            do! leader.Release("a", "3")
            do! leader |> waitForEvidence "1 accepted, 0 rejected"
            do! leader.Pause()
            leader.Link.Close()
            let! released = revision lab "default"
            let rejecting = lab.Releases.AcknowledgeAsync(rejection released, withTestTimeout ()).ResponseAsync
            do! leader |> waitForEvidence @"missing: lab \(silent\)"
            do! leader.Hotfix("kill/x", "on")
            let! status = leader.Status()
            Expect.sequenceEqual status.Rings[0].Sites [ RingSite(Name = "lab", Release = status.Release, IsSilent = true) ] "sites"
            Expect.isFalse rejecting.IsCompleted "the rejection is not acknowledged before the leader site has it"
            leader.Reconnect()
            do! leader |> expectAborted "shop: no"
            let! answer = rejecting
            Expect.equal answer.Release status.Release "the rejected release"

            do!
                untilStatus lab "all sites are current" (fun current ->
                    current.Rings |> Seq.forall (fun ring -> (Seq.exactlyOne ring.Sites).IsCurrent))
        })

/// The canary passes at once, and the release then waits for approval.
let private withApproval () =
    let plan = twoRings ()
    plan.Rings |> Seq.iter (fun ring -> ring.BakeMs <- 1UL)
    plan.Rings[1].Approve <- true
    plan

let private waitForApprovalPhase (node: Node) =
    untilStatus node "the canary has passed" (fun current -> current.Phase = ReleasePhase.AwaitingApproval)

/// Runs `regatta sync` with a hook that never ends.
let private busySync (fleet: Fleet) (node: Node) =
    task {
        let stop, started = new CancellationTokenSource(), fleet.Path "started"
        let options = $"--prefix other/ --endpoints 127.0.0.1:{node.Ports.Clients} --exec-timeout 1h --exec"
        let arguments = [ "sync"; fleet.Path "files"; yield! options.Split ' '; $"touch {started}; sleep 3600" ]
        let! _ = node.Put("other/b", "1")
        let running = start arguments Stream.Null TextWriter.Null stop.Token
        do! until "the hook runs" (fun () -> Task.FromResult(File.Exists started))

        return
            { new IAsyncDisposable with
                member _.DisposeAsync() = ValueTask(Task.WhenAll(stop.CancelAsync(), running :> Task)) }
    }

let private watchers =
    onRealNodes
        "a crashed watcher aborts a release; a failover, a stopped node, a slow hook, an observer and a waiting read do not"
        (fun fleet ->
            task {
                let site = fleet.Site("leader", 3, [ "--tables.names"; "default" ] @ named "lab")
                let! _ = Task.WhenAll [| for node in site -> node.Start() |]

                let get (node: Node) (path: string) (isObserver: bool) =
                    let request = new HttpRequestMessage(HttpMethod.Get, $"http://127.0.0.1:{node.Ports.Rest}/v1/{path}")
                    if isObserver then request.Headers.Add("regatta-observer", "true")
                    http.SendAsync(request, HttpCompletionOption.ResponseHeadersRead)

                let node = site[0]
                use! _sync = busySync fleet node
                // A watcher may be away for a quarter of the bake time.
                let plan = twoRings ()
                plan.Rings |> Seq.iter (fun ring -> ring.BakeMs <- 32_000UL)
                do! node.Init plan
                // Each case has its own key. Only z has two readers, so the reason shows which reader was lost first.
                let waiting = get node "kv/default/a?wait=5m" false
                let! observer = get node "watch/default?prefix=b" true
                let! moving = get node "watch/default?prefix=c" false
                use! _stranded = get site[2] "watch/default?prefix=d" false
                use! _staying = get site[1] "watch/default?prefix=z" false
                let! crashing = get site[1] "watch/default?prefix=z" false
                do! Task.WhenAll [| for key in [ "a"; "b"; "c"; "d"; "other/b"; "z" ] -> node.Draft(key, "2") |]
                do! node.StartRelease()
                do! Task.WhenAll [| for siteNode in site -> siteNode.WaitForContent("default", "a=2 b=2 c=2 d=2 other/b=2 z=2") |]
                use! _answer = waiting
                use! _moved = get site[1] "watch/default?prefix=c" false
                observer.Dispose()
                moving.Dispose()
                do! site[2].Stop()
                crashing.Dispose()
                do! node |> expectAborted "1 of 2 readers of a changed key were lost"
            })

/// Answers requests for /canary and /world from me:s@fe with a status, until the listener is closed.
let private serve (listener: HttpListener) (status: int ref) : Task =
    task {
        while true do
            let! context = listener.GetContextAsync()
            let isKnown = List.contains (string context.Request.RawUrl) [ "/canary"; "/world" ]
            let isAllowed = string (context.Request.Headers.Get "Authorization") = "Basic " + Convert.ToBase64String "me:s@fe"B
            context.Response.StatusCode <- if isKnown && isAllowed then status.Value else 404
            context.Response.RedirectLocation <- "/elsewhere"
            context.Response.Close()
    }

let private checks =
    onRealNodes "an HTTP check that does not work is refused at the start and unknown later, and one that fails aborts" (fun fleet ->
        task {
            let! node = fleet.Leader(named "lab" @ [ "--releases.allowed-hosts"; "127.0.0.1" ])
            use ports = Ports.Take()
            let url, plan, status = $"http://127.0.0.1:{ports.Base}/", withApproval (), ref 200
            plan.Checks.Add(ReleaseCheck(Http = url.Replace("//", "//me:s%40fe@") + "$ring", Line = 7u))

            do!
                expectRefused
                    $"line 7: a check in the release plan does not work: http://***@127.0.0.1:{ports.Base}/canary cannot be reached"
                    (node.Init plan)

            do! expectRefused "does not use staged releases" (node.Status())
            use listener = new HttpListener()
            listener.Prefixes.Add url
            listener.Start()
            serve listener status |> ignore
            do! node.Init plan
            status.Value <- 302
            do! expectRefused "returned 302; use a URL" (node.Release("a", "1"))
            status.Value <- 200
            do! node.StartRelease()
            do! waitForApprovalPhase node
            status.Value <- 404
            do! untilStatus node "the verdict is unknown" (fun current -> current.Judgement.Verdict = ReleaseVerdict.Unknown)
            status.Value <- 503
            do! node |> expectAborted "/canary returned 503"
        })

let tests = testList "evidence" (attribution :: List.map Tier.medium [ applications; watchers; checks ])
