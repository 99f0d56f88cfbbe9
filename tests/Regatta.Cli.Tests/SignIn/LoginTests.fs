/// `regatta login` and tokens of programs, with real nodes and imitated providers. sign-in.mjs has a real provider.
module LoginTests

open System
open System.IO
open System.Text.Json.Nodes
open System.Threading.Tasks
open Expecto
open ImitatedProvider
open Microsoft.Extensions.Time.Testing
open Regatta.Cli.Running
open Regatta.Cli.SignIn
open Regatta.Client
open Regatta.Testing.Sites

let private setupOf (fleet: Fleet) =
    { Run.plain with
        Environment = [ "XDG_CONFIG_HOME", fleet.Path "home" ]
        Clock = impatientClock }

let private run fleet (line: string) = Run.withSetup (setupOf fleet) (List.ofArray (line.Split ' '))
let private at fleet (node: Node) (line: string) = run fleet $"{line} --endpoints http://{node.Endpoint}"
let private trusting (provider: Provider) = [ "--access.oidc-issuer"; provider.Url; "--access.oidc-client-id"; "regatta" ]

let private ends code (text: string) (running: Task<Run.Result>) : Task =
    task {
        let! result = running
        Expect.stringContains (result.Output + result.Errors) text "what the command prints"
        Expect.equal result.Code code $"the exit code: {result.Errors}"
    }

/// Shows whom a site without rules sees: it names the caller when it refuses this first rule.
let private whoAmI = "access grant other * admin"

let private isSeenAs (name: string) = ends ExitCode.Failed $"would lock {name} out"

let private withProvider brand name (body: Fleet -> Provider -> Task<unit>) =
    drill name (fun fleet ->
        task {
            use provider = new Provider(brand)
            do! provider.Start()
            do! body fleet provider
        })

let private signsIn brand options =
    withProvider brand $"signs in by email address, renews and signs out at an imitation of {brand}" (fun fleet provider ->
        task {
            let! node = fleet.Leader(trusting provider @ [ "--access.oidc-name-claim"; "email" ] @ options)
            do! at fleet node "login" |> ends 0 $"Open {provider.Url}/page"
            let file = fleet.Path "home/regatta/sign-ins.json"
            let saved = nonNull (JsonNode.Parse(File.ReadAllText file))
            let signIn = nonNull saved[0]
            signIn["id-token"] <- JsonValue.Create(provider.Sign [ "sub", "ann"; "exp", 1 ])
            signIn["renew-at"] <- JsonValue.Create DateTimeOffset.UnixEpoch
            File.WriteAllText(file, saved.ToJsonString())
            do! at fleet node whoAmI |> isSeenAs "'oidc:ann@example.com'"
            do! run fleet "login --logout" |> ends 0 "signed out"
            Expect.equal (List.ofSeq provider.Revoked) (if brand = Entra then [] else [ "ann" ]) "the revoked tokens"
        })

let private otherServer =
    withProvider Entra "a server that names the same issuer gets only the token of an account that confirmed it" (fun fleet provider ->
        task {
            let! own = fleet.Leader(trusting provider)
            let! other = fleet.Leader(trusting provider)

            let login user node =
                provider.User <- user
                at fleet node "login"

            do! login (Some "admin") own |> ends 0 $"{own.Endpoint} (no TLS) will get your token"
            do! login None other |> ends ExitCode.Failed "access_denied"
            do! at fleet other whoAmI |> isSeenAs "you"
            do! login (Some "guest") other |> ends 0 "oidc:guest"
            do! at fleet own whoAmI |> isSeenAs "'oidc:admin'"
            do! login (Some "admin") own |> ends 0 "oidc:admin"
            do! at fleet other whoAmI |> isSeenAs "'oidc:guest'"
            let diff = $"diff --to-endpoints http://{other.Endpoint}"
            do! at fleet own diff |> ends ExitCode.Usage "you have not signed in at"
            do! login (Some "admin") other |> ends 0 "oidc:admin"
            do! at fleet own diff |> ends 0 ""
        })

let private withoutTls =
    withProvider Entra "a token is sent without TLS only to an endpoint that is written with http://" (fun fleet provider ->
        task {
            let! node = fleet.Leader(trusting provider)
            do! run fleet $"login --endpoints {node.Endpoint}" |> ends ExitCode.Usage "without TLS"
            do! at fleet node "context set trial" |> ends 0 ""
            do! run fleet "login" |> ends 0 "oidc:ann"
            do! run fleet whoAmI |> isSeenAs "'oidc:ann'"
            do! run fleet $"{whoAmI} --endpoints {node.Endpoint}" |> isSeenAs "you"
        })

let private otherAuthority =
    testCase "a sign-in does not cover the same address under another CA" (fun () ->
        let under ca = ClientOptions(Certificates = Regatta.Security.CertificateFiles(Authorities = ca))
        let saved = SavedSignIn("issuer", "client", "", null, SavedSignIn.NodesOf(under "own.crt"), IdToken = "")
        Expect.equal (List.map (under >> saved.Covers) [ "./own.crt"; "other.crt"; "" ]) [ true; false; false ] "covered")

let private programs =
    withProvider Entra "a job of an imitated GitHub Actions has the rights of its own namespace, and of no other" (fun fleet people ->
        task {
            use github = new Provider(Entra)
            do! github.Start()
            let config = fleet.Path "node.yaml"

            File.WriteAllText(
                config,
                $"access.oidc-issuers:\n  ci: {{ issuer: '{github.Url}', client-id: regatta, groups-claim: repository_id }}"
            )

            let! node = fleet.Leader(trusting people @ [ "--config"; config ])
            let job = "repo:acme/shop:ref:refs/heads/main"

            let by (issuer: Provider) (name: string) (line: string) =
                let token = issuer.Sign [ "sub", name; "repository_id", "74" ]
                at fleet node $"{line} --token {token}"

            let! lasting = node.Run "access token create root" |> output
            let root (line: string) = at fleet node $"{line} --token {lasting}"
            let unnamed = ends ExitCode.Failed "no access rule names you"
            do! by github job whoAmI |> isSeenAs "you"

            for rule in [ "root * admin"; "oidc:root * admin"; $"oidc.ci:{job} default write"; "* public read" ] do
                do! root $"access grant {rule}" |> ends 0 ""

            do! by github job "kv put k v" |> ends 0 ""
            do! by github "root" "kv get k" |> unnamed
            do! by people job "kv put k v" |> ends ExitCode.Failed "may not"
            do! root "access revoke * public" |> ends 0 ""
            do! by people "nobody" "table list" |> unnamed
            do! root "access grant group:oidc.ci:74 default read" |> ends 0 ""
            do! by github "root" "kv get k" |> ends 0 "v"
            do! root $"access token create oidc.ci:{job}" |> ends ExitCode.Failed "reserved for sign-in"
            do! root "access grant group:oidc.ci:74 * follow" |> ends ExitCode.Failed "rights of sites"
            do! root "access grant oidc.ci:deploy * admin" |> ends 0 ""
            do! by github "deploy" "access revoke root *" |> ends ExitCode.Failed "could lock all administrators out"

            do! node.Stop()
            do! github.Stop()
            File.WriteAllText(Path.Combine(node.Data, "issuer-ci.json"), "damaged")
            do! node.Start()
            do! by github job "kv put k v" |> ends 0 ""
        })

let private expiry =
    withProvider Entra "a watch ends when its ID token expires" (fun fleet provider ->
        task {
            let! node = fleet.Leader(trusting provider)
            let lasting = provider.Sign [ "sub", "ann" ]
            do! node.Run $"access grant oidc:ann * admin --token {lasting}" |> succeeds
            let brief = provider.Sign [ "sub", "ann"; "exp", DateTimeOffset.UtcNow.AddSeconds(5.).ToUnixTimeSeconds() ]
            let watching = node.Run $"kv watch k --token {brief}"
            do! until "the watch has ended" (fun () -> Task.FromResult watching.IsCompleted)
            let! ended = watching
            Expect.stringContains ended.Errors "has expired" "the end of the watch"
        })

let private rotation =
    testCase "--token-file follows an ID token that is replaced, and keeps the last one while the file has none" (fun () ->
        use scratch = new Regatta.Testing.Nodes.Scratch()
        let file, clock = scratch.Sub "token", FakeTimeProvider()
        File.WriteAllText(file, "a.b.first")

        let common =
            Regatta.Cli.Commands.CommonOptions(Run.context { Run.plain with Clock = clock } Stream.Null (new StringWriter()))

        let parsed = common.Connected(CommandLine.Command "any").Parse [| "--token-file"; file |]
        let source = nonNull (common.Connection parsed).TokenSource

        for content in [ Some "a.b.second\n"; Some "a."; None ] do
            if content.IsSome then File.WriteAllText(file, content.Value) else File.Delete file
            clock.Advance(TimeSpan.FromSeconds 10.)
            Expect.equal (source.Invoke()) "a.b.second" $"after %A{content}")

let tests =
    testList
        "login"
        [ signsIn Keycloak [ "--access.oidc-scopes"; "email" ]
          signsIn Google [ "--access.oidc-public-secret"; "published" ]
          signsIn Entra []
          otherServer
          withoutTls
          otherAuthority
          programs
          Regatta.Testing.Tier.medium expiry
          rotation ]
