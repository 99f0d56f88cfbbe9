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
    { Run.defaultSetup with
        Environment = [ "XDG_CONFIG_HOME", fleet.Path "home" ]
        Clock = noDelayClock }

let private run fleet (line: string) = Run.withSetup (setupOf fleet) (List.ofArray (line.Split ' '))
let private runAt fleet (node: Node) (line: string) = run fleet $"{line} --endpoints http://{node.Endpoint}"
let private oidcOptions (provider: Provider) = [ "--access.oidc-issuer"; provider.Url; "--access.oidc-client-id"; "regatta" ]

let private expectExit code (text: string) (running: Task<Run.Result>) : Task =
    task {
        let! result = running
        Expect.stringContains (result.Output + result.Errors) text "what the command prints"
        Expect.equal result.Code code $"the exit code: {result.Errors}"
    }

/// Shows whom a site without rules sees: it names the caller when it refuses this first rule.
let private whoAmI = "access grant other * admin"

let private expectIdentity (name: string) = expectExit ExitCode.Failed $"would lock {name} out"

let private withProvider brand name (body: Fleet -> Provider -> Task<unit>) =
    onRealNodes name (fun fleet ->
        task {
            use provider = new Provider(brand)
            do! provider.Start()
            do! body fleet provider
        })

let private signInTest brand options =
    withProvider brand $"signs in by email address, renews and signs out at an imitation of {brand}" (fun fleet provider ->
        task {
            let! node = fleet.Leader(oidcOptions provider @ [ "--access.oidc-name-claim"; "email" ] @ options)
            do! runAt fleet node "login" |> expectExit 0 $"Open {provider.Url}/page"
            let file = fleet.Path "home/regatta/sign-ins.json"
            let saved = nonNull (JsonNode.Parse(File.ReadAllText file))
            let signIn = nonNull saved[0]
            signIn["id-token"] <- JsonValue.Create(provider.Sign [ "sub", "ann"; "exp", 1 ])
            signIn["renew-at"] <- JsonValue.Create DateTimeOffset.UnixEpoch
            File.WriteAllText(file, saved.ToJsonString())
            do! runAt fleet node whoAmI |> expectIdentity "'oidc:ann@example.com'"
            do! run fleet "login --logout" |> expectExit 0 "signed out"
            Expect.equal (List.ofSeq provider.Revoked) (if brand = Entra then [] else [ "ann" ]) "the revoked tokens"
        })

let private failedPolls =
    withProvider Entra "goes on after polls that get no answer or a gateway's error, but not after a refusal" (fun fleet provider ->
        task {
            let! node = fleet.Leader(oidcOptions provider)
            provider.FailedPolls <- [ 404 ]
            do! runAt fleet node "login" |> expectExit ExitCode.Failed "HTTP status 404"
            provider.FailedPolls <- [ 0; 502 ]
            do! runAt fleet node "login" |> expectExit 0 "still waiting"
            do! runAt fleet node whoAmI |> expectIdentity "'oidc:ann'"
        })

let private otherServer =
    withProvider Entra "a server that names the same issuer gets only the token of an account that confirmed it" (fun fleet provider ->
        task {
            let! trustingNode = fleet.Leader(oidcOptions provider)
            let! other = fleet.Leader(oidcOptions provider)

            let login user node =
                provider.User <- user
                runAt fleet node "login"

            do! login (Some "admin") trustingNode |> expectExit 0 $"{trustingNode.Endpoint} (no TLS) will get your token"
            do! login None other |> expectExit ExitCode.Failed "access_denied"
            do! runAt fleet other whoAmI |> expectIdentity "you"
            do! login (Some "guest") other |> expectExit 0 "oidc:guest"
            do! runAt fleet trustingNode whoAmI |> expectIdentity "'oidc:admin'"
            do! login (Some "admin") trustingNode |> expectExit 0 "oidc:admin"
            do! runAt fleet other whoAmI |> expectIdentity "'oidc:guest'"
            let diff = $"diff --to-endpoints http://{other.Endpoint}"
            do! runAt fleet trustingNode diff |> expectExit ExitCode.Usage "you have not signed in at"
            do! login (Some "admin") other |> expectExit 0 "oidc:admin"
            do! runAt fleet trustingNode diff |> expectExit 0 ""
        })

let private withoutTls =
    withProvider Entra "a token is sent without TLS only to an endpoint that is written with http://" (fun fleet provider ->
        task {
            let! node = fleet.Leader(oidcOptions provider)
            do! run fleet $"login --endpoints {node.Endpoint}" |> expectExit ExitCode.Usage "without TLS"
            do! runAt fleet node "context set trial" |> expectExit 0 ""
            do! run fleet "login" |> expectExit 0 "oidc:ann"
            do! run fleet whoAmI |> expectIdentity "'oidc:ann'"
            do! run fleet $"{whoAmI} --endpoints {node.Endpoint}" |> expectIdentity "you"
        })

let private otherAuthority =
    testCase "a sign-in does not cover the same address under another CA" (fun () ->
        let endpoints = (ClientOptions.Of "127.0.0.1:8443").Endpoints
        let optionsWithCa ca = ClientOptions(Endpoints = endpoints, Certificates = Regatta.Security.CertificateFiles(Authorities = ca))
        let saved = SavedSignIn("issuer", "client", "", null, SavedSignIn.GetNodeIdentifiers(optionsWithCa "own.crt"), IdToken = "")
        Expect.equal (List.map (optionsWithCa >> saved.IsValidFor) [ "./own.crt"; "other.crt"; "" ]) [ true; false; false ] "covered")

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

            let! node = fleet.Leader(oidcOptions people @ [ "--config"; config ])
            let job = "repo:acme@41/shop@97:ref:refs/heads/main"

            let by (issuer: Provider) (name: string) (line: string) =
                let token = issuer.Sign [ "sub", name; "repository_id", "74" ]
                runAt fleet node $"{line} --token {token}"

            let! longLivedToken = node.Run "access token create root" |> output
            let root (line: string) = runAt fleet node $"{line} --token {longLivedToken}"
            let unnamed = expectExit ExitCode.Failed "no access rule names you"
            do! by github job whoAmI |> expectIdentity "you"

            for rule in [ "root * admin"; "oidc:root * admin"; $"oidc.ci:{job} default write"; "* public read" ] do
                do! root $"access grant {rule}" |> expectExit 0 ""

            do! by github job "kv put k v" |> expectExit 0 ""
            do! by github "root" "kv get k" |> unnamed
            do! by people job "kv put k v" |> expectExit ExitCode.Failed "may not"
            do! root "access revoke * public" |> expectExit 0 ""
            do! by people "nobody" "table list" |> unnamed
            do! root "access grant group:oidc.ci:74 default read" |> expectExit 0 ""
            do! by github "root" "kv get k" |> expectExit 0 "v"
            do! root $"access token create oidc.ci:{job}" |> expectExit ExitCode.Failed "reserved for sign-in"
            do! root "access grant group:oidc.ci:74 * follow" |> expectExit ExitCode.Failed "rights of sites"
            do! root "access grant oidc.ci:deploy * admin" |> expectExit 0 ""
            do! by github "deploy" "access revoke root *" |> expectExit ExitCode.Failed "could lock all administrators out"

            do! node.Stop()
            do! github.Stop()
            File.WriteAllText(Path.Combine(node.Data, "issuer-ci.json"), "damaged")
            do! node.Start()
            do! by github job "kv put k v" |> expectExit 0 ""
        })

let private expiry =
    withProvider Entra "a watch ends when its ID token expires" (fun fleet provider ->
        task {
            let! node = fleet.Leader(oidcOptions provider)
            let longLivedToken = provider.Sign [ "sub", "ann" ]
            do! node.Run $"access grant oidc:ann * admin --token {longLivedToken}" |> succeeds
            let shortLivedToken = provider.Sign [ "sub", "ann"; "exp", DateTimeOffset.UtcNow.AddSeconds(5.).ToUnixTimeSeconds() ]
            let watching = node.Run $"kv watch k --token {shortLivedToken}"
            do! until "the watch has ended" (fun () -> Task.FromResult watching.IsCompleted)
            let! ended = watching
            Expect.stringContains ended.Errors "has expired" "the end of the watch"
        })

let private rotation =
    testCase "--token-file follows an ID token that is replaced, and keeps the last one while the file has none" (fun () ->
        use scratch = new TempDirectory()
        let file, clock = scratch.PathOf "token", FakeTimeProvider()
        File.WriteAllText(file, "a.b.first")

        let common =
            Regatta.Cli.Commands.CommonCliOptions(Run.context { Run.defaultSetup with Clock = clock } Stream.Null (new StringWriter()))

        let parsed = common.WithClientOptions(CommandLine.Command "any").Parse [| "--token-file"; file |]
        let source = nonNull (common.GetClientOptions parsed).TokenSource

        for content in [ Some "a.b.second\n"; Some "a."; None ] do
            if content.IsSome then File.WriteAllText(file, content.Value) else File.Delete file
            clock.Advance(TimeSpan.FromSeconds 10.)
            Expect.equal (source.Invoke()) "a.b.second" $"after %A{content}")

let private sameAccount =
    testCase "two sign-ins are of one account only with the same issuer, client and subject" (fun () ->
        let encode (json: string) = Buffers.Text.Base64Url.EncodeToString(ReadOnlySpan(Text.Encoding.UTF8.GetBytes json))
        let tokenOf (subject: string) (id: int) = encode "{}" + "." + encode $"{{\"sub\":\"{subject}\",\"jti\":\"{id}\"}}" + "."
        let signIn issuer client token = SavedSignIn(issuer, client, "", null, [||], IdToken = token)
        let isSame first second = (signIn "issuer" "client" first).IsSameAccount(signIn "issuer" "client" second)
        let ann = signIn "issuer" "client" (tokenOf "ann" 1)
        Expect.isTrue (isSame ann.IdToken (tokenOf "ann" 2)) "a renewed token"
        Expect.isTrue (isSame (tokenOf "" 1) (tokenOf "" 1)) "one token without a subject"
        Expect.isFalse (isSame (tokenOf "" 1) (tokenOf "" 2)) "two tokens without a subject"
        Expect.isFalse (isSame ann.IdToken (tokenOf "bob" 1)) "another subject"
        Expect.isFalse (ann.IsSameAccount(signIn "other" "client" ann.IdToken)) "another issuer"
        Expect.isFalse (ann.IsSameAccount(signIn "issuer" "other" ann.IdToken)) "another client")

let tests =
    testList
        "login"
        [ signInTest Keycloak [ "--access.oidc-scopes"; "email" ]
          signInTest Google [ "--access.oidc-public-secret"; "published" ]
          signInTest Entra []
          failedPolls
          otherServer
          sameAccount
          withoutTls
          otherAuthority
          programs
          Regatta.Testing.Tier.medium expiry
          rotation ]
