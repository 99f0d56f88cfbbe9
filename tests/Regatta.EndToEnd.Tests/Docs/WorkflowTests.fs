/// The scripts of the example workflow, with a real node. GitHub's runner and its issuer of ID tokens are imitated.
module Regatta.EndToEnd.Tests.WorkflowTests

open System
open System.Buffers.Text
open System.IO
open System.Net
open System.Security.Cryptography
open System.Text
open System.Text.Json
open System.Text.RegularExpressions
open System.Threading.Tasks
open Expecto
open YamlDotNet.RepresentationModel
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Testing.Sites
open Regatta.EndToEnd.Tests.Http
open Regatta.EndToEnd.Tests.Packaging

let private page = "docs/how-to/github-actions.md"

/// Takes the bearer token of a request for the job's name. Its tokens last 40 seconds.
type private Issuer() =
    let key = RSA.Create 2048
    let ports = Ports.Take()
    let listener = new HttpListener()
    let encode (data: byte array) = Base64Url.EncodeToString(ReadOnlySpan data)

    let sign (request: HttpListenerRequest) =
        let claims =
            {| iss = "https://token.actions.githubusercontent.com"
               sub = (string request.Headers["Authorization"]).Replace("Bearer ", "")
               aud = string request.QueryString["audience"]
               exp = DateTimeOffset.UtcNow.ToUnixTimeSeconds() + 40L |}

        let signed =
            encode (JsonSerializer.SerializeToUtf8Bytes {| alg = "RS256"; kid = "1" |})
            + "."
            + encode (JsonSerializer.SerializeToUtf8Bytes claims)

        signed
        + "."
        + encode (key.SignData(Encoding.ASCII.GetBytes signed, HashAlgorithmName.SHA256, RSASignaturePadding.Pkcs1))

    do
        listener.Prefixes.Add $"http://127.0.0.1:{ports.Rest}/"
        listener.Start()

        task {
            while listener.IsListening do
                let! call = listener.GetContextAsync()
                call.Response.Close(JsonSerializer.SerializeToUtf8Bytes {| value = sign call.Request |}, false)
        }
        |> ignore

    member _.Url = $"http://127.0.0.1:{ports.Rest}/token?api-version=2.0"

    member _.Keys =
        let modulus = encode (nonNull (key.ExportParameters false).Modulus)
        $$"""{ "keys": [{ "kty": "RSA", "kid": "1", "e": "AQAB", "n": "{{modulus}}" }] }"""

    interface IDisposable with
        member _.Dispose() = List.iter<IDisposable> _.Dispose() [ listener; ports; key ]

let private entries (node: YamlNode) = Map [ for entry in (node :?> YamlMappingNode).Children -> string entry.Key, entry.Value ]

/// Runs an event's steps as the runner does: each in a new shell, with what earlier ones wrote to GITHUB_ENV and GITHUB_PATH.
let private runJob (checkout: string) (temp: string) (vars: Map<string, string>) (environment: string list) (event: string) =
    let yaml = YamlStream()
    yaml.Load(new StringReader(DocumentTests.read "docs/examples/github-actions/regatta.yml"))
    let workflow = entries yaml.Documents[0].RootNode
    let job = entries (Seq.exactlyOne (entries workflow["jobs"]).Values)
    let expand (text: string) = Regex.Replace(text, @"\$\{\{ vars\.(\w+) }}", (fun name -> vars[name.Groups[1].Value]))

    let variables (scope: Map<string, YamlNode>) =
        [ if scope.ContainsKey "env" then for entry in entries scope["env"] -> $"{entry.Key}={expand (string entry.Value)}" ]

    let runStep (step: Map<string, YamlNode>) =
        let script = string step["run"]
        Expect.isFalse (script.Contains "${{") $"an expression could inject code into: {script}"
        let path = String.concat ":" [ yield! File.ReadLines $"{temp}/path"; string (Environment.GetEnvironmentVariable "PATH") ]
        // These tokens expire sooner than GitHub's, so renew them sooner.
        let preamble = $"trap 'jobs -p >> {temp}/jobs' EXIT; sleep() {{ command sleep 2; }}\n"

        [ yield! [ "-C"; checkout; $"PATH={path}"; $"RUNNER_TEMP={temp}"; $"GITHUB_ENV={temp}/env"; $"GITHUB_PATH={temp}/path" ]
          yield! [ "no_proxy=*"; "REGATTA_TIMEOUT=60s"; $"XDG_CONFIG_HOME={temp}" ] @ environment @ variables workflow @ variables step
          yield! File.ReadLines $"{temp}/env"
          yield! [ "bash"; "-eo"; "pipefail"; "-c"; preamble + script ] ]
        |> Machine.run (TimeSpan.FromMinutes 5.) "env"

    Directory.CreateDirectory temp |> ignore
    [ "env"; "path"; "jobs" ] |> List.iter (fun file -> File.WriteAllText($"{temp}/{file}", ""))

    try
        (job["steps"] :?> YamlSequenceNode).Children
        |> Seq.map entries
        |> Seq.filter _.ContainsKey("run")
        |> Seq.filter (fun step -> step.TryFind "if" |> Option.forall (fun test -> string test = $"github.event_name == '{event}'"))
        |> Seq.fold (fun last step -> if last.ExitCode = 0 then runStep step else last) { ExitCode = 0; Out = ""; Error = "" }
    finally
        File.ReadLines $"{temp}/jobs" |> Seq.iter (int >> Machine.signal Signal.kill >> ignore)

/// A site with TLS that is set up as the page says, and a repository with the file config/limit.
type private Repository(fleet: Fleet, issuer: Issuer) =
    do List.iter (Machine.needsCommand page) [ "curl"; "jq"; "git" ]
    let root = fleet.Path ""
    let write name (text: string) = File.WriteAllText(fleet.Path name, text)
    let shell (script: string) = Machine.runOrFail "env" [ "-C"; root; "GIT_CONFIG_GLOBAL=/dev/null"; "bash"; "-ec"; script ]

    do
        write "keys.json" issuer.Keys
        write "node.yaml" ((Page.files page "Set up").Head + $"    keys-file: {root}/keys.json")
        write "schema.json" """{ "maximum": 1000 }"""
        write "plan.yaml" "rings: [{ name: first, sites: [eu], bake: 1h }, { name: rest }]\nguards: { schemas: { limit: schema.json } }"

    let site = TlsSite(fleet, [ "--config"; fleet.Path "node.yaml" ])

    do
        List.iter site.Run [ "table create flags"; "kv put -t flags limit 100"; $"release init flags --plan {root}/plan.yaml" ]
        Page.commands page "Set up" |> List.iter (fun line -> site.Run(line.Substring "regatta ".Length))

        shell $"git init -q shop; mkdir shop/config regatta; ln -s '{Build.regatta}' regatta; tar -czf regatta.tar.gz regatta"
        |> ignore

    let vars =
        Map
            [ "REGATTA_ENDPOINTS", site.Node.Endpoint
              "REGATTA_CA", File.ReadAllText site.Authority
              "REGATTA_ARCHIVE_URL", $"file://{root}/regatta.tar.gz"
              "REGATTA_ARCHIVE_SHA256", (shell "sha256sum regatta.tar.gz").Remove 64 ]

    member _.Site = site

    member _.Commit(limit: string, message: string) =
        write "shop/config/limit" limit
        write "message" message
        shell "cd shop; git add .; git -c user.name=test -c user.email=test commit -qF ../message" |> ignore

    /// A job without a subject gets no ID token.
    member _.Job(name: string, event: string, ?subject: string) =
        let environment =
            [ $"""ACTIONS_ID_TOKEN_REQUEST_URL={if subject.IsSome then issuer.Url else ""}"""
              "ACTIONS_ID_TOKEN_REQUEST_TOKEN=repo:acme@41/shop@97:" + defaultArg subject "" ]

        runJob (fleet.Path "shop") (fleet.Path name) vars environment event

let private case name (body: Fleet -> Repository -> unit) =
    testCase name (fun () ->
        use fleet = Fleet.Real InProcess
        use issuer = new Issuer()
        body fleet (Repository(fleet, issuer)))

let private expectJob (succeeds: bool) (pattern: string) (job: CommandOutput) =
    Expect.equal (job.ExitCode = 0) succeeds $"whether the job succeeds: {job}"
    Expect.isMatch (job.Out + job.Error) pattern "the job's log"

let private pullRequest =
    case "a pull request is checked, and cannot write even if it changes the workflow" (fun _ repository ->
        repository.Commit("\"secret\"", "Change the limit")
        let check = repository.Job("check", "pull_request", "pull_request")
        expectJob true "limit" check
        Expect.isFalse ((check.Out + check.Error).Contains "secret") "the log shows a value"
        repository.Job("changed", "push", "pull_request") |> expectJob false "needs the right `release`"
        repository.Job("branch", "push", "ref:refs/heads/topic") |> expectJob false "no access rule names you"
        repository.Job("fork", "pull_request") |> expectJob false "forks get no ID token"
        Expect.equal (repository.Site.Output "kv get -t flags@draft limit") "100" "the draft")

let private guards =
    case "a pull request that violates a schema fails its check" (fun _ repository ->
        repository.Commit("5000", "Raise the limit")
        repository.Job("check", "pull_request", "pull_request") |> expectJob false "at most 1000")

let private merge =
    case "a merge follows its release past the expiry of its first token, and fails if the release is aborted" (fun fleet repository ->
        let site = repository.Site
        let message = "--prune \"$(touch injected)\" `touch injected`"

        let start name (limit: string) =
            repository.Commit(limit, message)
            let job = Task.Run<CommandOutput>(fun () -> repository.Job(name, "push", "ref:refs/heads/main"))
            // Polling the key would make this test a reader, and the release would then wait for it.
            let isBaking () = (site.Output "release status flags -o simple").Contains "baking"
            await (Polling.until "the release" (fun () -> job.IsCompleted || isBaking ()))
            if job.IsCompleted then failtest $"the job has not waited: {job.Result}"
            job

        let job = start "good" "200"
        let firstToken = File.ReadAllText(fleet.Path "good/token").Trim()
        await (untilPrints "expired" (fun () -> site.Node.Run $"release status flags --cacert {site.Authority} --token {firstToken}"))
        site.Run "release promote flags --from first"
        await job |> expectJob true "idle"
        Expect.stringContains (site.Output "release log flags -o simple") message "the commit's subject, as text"
        repository.Job("again", "push", "ref:refs/heads/main") |> expectJob true "nothing to release"
        let job = start "bad" "300"
        site.Run "release abort flags"
        await job |> expectJob false "aborted")

let tests = testList "GitHub Actions" [ pullRequest; guards; merge ]
