/// ID tokens and the issuer's keys, with an issuer that misbehaves. Regatta.Cli.Tests/WebConsole/sign-in.mjs has a real one.
module Regatta.Server.Tests.IdTokenTests

open System
open System.Collections.Generic
open System.IO
open System.Net
open System.Net.Http
open System.Security.Cryptography
open System.Threading
open System.Threading.Tasks
open Expecto
open Microsoft.Extensions.Logging.Abstractions
open Microsoft.Extensions.Time.Testing
open Microsoft.IdentityModel.JsonWebTokens
open Microsoft.IdentityModel.Tokens
open Regatta.Server.Access.Oidc
open Regatta.Server.Options
open Regatta.Testing.TaskFixtures

let private now = DateTimeOffset(2027, 3, 1, 12, 0, 0, TimeSpan.Zero)
let private minutes (count: float) : obj = now.AddMinutes(count).ToUnixTimeSeconds()
let private url = "https://login.example"
let private newKey id = ECDsaSecurityKey(ECDsa.Create ECCurve.NamedCurves.nistP256, KeyId = id)
let private signer (key: ECDsaSecurityKey) = Some(SigningCredentials(key, SecurityAlgorithms.EcdsaSha256))

let private keySet (key: ECDsaSecurityKey) =
    let jwk = JsonWebKeyConverter.ConvertFromECDsaSecurityKey key
    $"""{{"keys":[{{"kty":"EC","crv":"P-256","use":"sig","kid":"{jwk.Kid}","x":"{jwk.X}","y":"{jwk.Y}"}}]}}"""

let private metadata (issuer: string) (keys: string) = $"""{{"issuer":"{issuer}","jwks_uri":"{keys}"}}"""

let private alice =
    Map<string, obj> [ "iss", url; "aud", "regatta"; "sub", "alice"; "groups", [| "a"; "b" |]; "exp", minutes 10. ]

let private sign (credentials: SigningCredentials option) (claims: Map<string, obj>) =
    JsonWebTokenHandler(SetDefaultTimesOnTokenCreation = false)
        .CreateToken(SecurityTokenDescriptor(Claims = Dictionary claims, SigningCredentials = Option.toObj credentials))

/// An issuer, and the parts of a node that use it.
type private Fixture() =
    let scratch = new TempDirectory()
    let stopping = new CancellationTokenSource()
    let key = newKey "first"

    member val Time = FakeTimeProvider now
    member val File = Path.Combine(Directory.CreateDirectory(scratch.Path).FullName, "issuer.json")
    member val Status = HttpStatusCode.OK with get, set
    member val Metadata = metadata url $"{url}/keys" with get, set
    member val Keys = keySet key with get, set
    member val FetchCount = 0 with get, set
    member val Hangs = false with get, set
    member _.Sign claims = sign (signer key) claims

    member _.SignJson(groups: string, header: string, value: obj) =
        let payload = $"""{{"iss":"{url}","aud":"regatta","sub":"alice","exp":{minutes 10.},"groups":{groups}}}"""
        JsonWebTokenHandler().CreateToken(payload, (signer key).Value, Dictionary(dict [ header, value ]))

    /// Each call is a start of the node. The issuer answers synchronously, so the first fetch has ended when this returns.
    member fixture.Start(?issuer: string, ?nameClaim: string) =
        let handler =
            { new HttpMessageHandler() with
                member _.SendAsync(request, token) =
                    task {
                        if fixture.Hangs then do! Task.Delay(Timeout.Infinite, token)
                        let wantsKeys = (nonNull request.RequestUri).AbsolutePath = "/keys"
                        if wantsKeys then fixture.FetchCount <- fixture.FetchCount + 1

                        return
                            new HttpResponseMessage(
                                fixture.Status,
                                Content = new StringContent(if wantsKeys then fixture.Keys else fixture.Metadata)
                            )
                    } }

        let options = OidcOptions(Issuer = defaultArg issuer url, ClientId = "regatta", NameClaim = defaultArg nameClaim "sub")

        let keys =
            IssuerKeyCache(options, fixture.File, new OidcIssuerClient(handler), fixture.Time, NullLogger<IssuerKeyCache>.Instance)

        keys.RunAsync stopping.Token |> ignore
        OidcIssuerRegistry([| options |], (fun _ -> keys), fixture.Time), keys

    /// Starts a node with named issuers, each with its URL and a file with its key.
    member fixture.StartNamed(issuers: (string * string * ECDsaSecurityKey) list) =
        let options =
            [| for name, issuer, key in issuers ->
                   let file = Path.Combine(scratch.Path, name)
                   File.WriteAllText(file, keySet key)
                   OidcOptions(Name = name, Issuer = issuer, ClientId = "regatta", KeysFile = file, GroupsClaim = "/k8s.io/namespace") |]

        let keysOf (issuerOptions: OidcOptions) =
            let keys =
                IssuerKeyCache(
                    issuerOptions,
                    issuerOptions.KeysFile + ".json",
                    OidcIssuerClient.Create(),
                    fixture.Time,
                    NullLogger<IssuerKeyCache>.Instance
                )

            keys.RunAsync stopping.Token |> ignore
            keys.RefreshAsync().Wait()
            keys

        OidcIssuerRegistry(options, keysOf, fixture.Time)

    interface IDisposable with
        member _.Dispose() =
            stopping.Cancel()
            (scratch :> IDisposable).Dispose()

let private case name body =
    testCase name (fun () ->
        use fixture = new Fixture()
        body fixture)

let private accepts (tokens: OidcIssuerRegistry) token =
    let caller = tokens.Verify token
    Expect.equal (caller.Name, List.ofSeq caller.Groups) ("oidc:alice", [ "oidc:a"; "oidc:b" ]) $"the caller: {caller.RefusalReason}"

let private refuses (tokens: OidcIssuerRegistry) reason token =
    let caller = tokens.Verify token
    Expect.isFalse caller.IsAuthenticated "the caller is identified"
    Expect.stringContains (nonNull caller.RefusalReason) reason "the reason"

let private unknownKey = "not signed with a key"

let private badTokens: (string * string * (Fixture -> string)) list =
    let changed claim (value: obj) (fixture: Fixture) = fixture.Sign(alice.Add(claim, value))
    let secret = SigningCredentials(SymmetricSecurityKey(Array.create 32 1uy, KeyId = "first"), SecurityAlgorithms.HmacSha256)

    [ "has expired", "has expired", changed "exp" (minutes -1.)
      "never expires", "has expired", _.Sign(alice.Remove "exp")
      "is not valid yet", "not valid yet", changed "nbf" (minutes 2.)
      "is for another client", "access.oidc-client-id", changed "aud" "mail"
      "was issued to another client", "access.oidc-client-id", changed "azp" "mail"
      "announces a logout", "not an ID token", changed "events" (Dictionary<string, obj>())
      "is an access token", "not an ID token", _.SignJson("[]", "typ", "at+jwt")
      "needs an unknown extension", "not an ID token", _.SignJson("[]", "crit", [| "x" |])
      "has a group that is not Unicode", "not a valid JWT", _.SignJson("[\"\\ud800\"]", "typ", "JWT")
      "has no audience", "access.oidc-client-id", _.Sign(alice.Remove "aud")
      "comes from another issuer", "access.oidc-issuer", changed "iss" "https://evil.example"
      "names nobody", "one claim 'sub'", _.Sign(alice.Remove "sub")
      "hides a group in its name", "control characters", changed "sub" "alice\u0000admins"
      "is not signed", unknownKey, (fun _ -> sign None alice)
      "is signed with another key of the same ID", unknownKey, (fun _ -> sign (signer (newKey "first")) alice)
      "is signed with a shared secret", unknownKey, (fun _ -> sign (Some secret) alice)
      "is garbage", "not a valid JWT", (fun _ -> "a.b.c") ]

let private badResponses: (string * (Fixture -> unit)) list =
    [ "HTTP status 503", (fun fixture -> fixture.Status <- HttpStatusCode.ServiceUnavailable)
      "openid-configuration is not a valid", (fun fixture -> fixture.Metadata <- "<html>")
      "does not match the issuer", (fun fixture -> fixture.Metadata <- metadata "https://evil.example" $"{url}/keys")
      "must be an https:// URL", (fun fixture -> fixture.Metadata <- metadata url "http://login.example/keys")
      "keys is not a valid", (fun fixture -> fixture.Keys <- """{"keys":""")
      "at least 2048 bits", (fun fixture -> fixture.Keys <- """{"keys":[{"kty":"RSA","kid":"q","n":"AA","e":"AQAB"}]}""")
      "has no usable signing keys", (fun fixture -> fixture.Keys <- """{"keys":[]}""") ]

let tests =
    testList
        "ID tokens"
        [ case "a token names a user and groups until it expires, and then streams are checked again" (fun fixture ->
              let tokens, _ = fixture.Start()
              let token = fixture.Sign(alice.Add("exp", minutes 1.))
              accepts tokens token
              Expect.isFalse (tokens.EvictExpired()) "before the expiry"
              fixture.Time.Advance(TimeSpan.FromMinutes 1.)
              refuses tokens "has expired" token
              Expect.equal [ tokens.EvictExpired(); tokens.EvictExpired() ] [ true; false ] "after the expiry")

          case "the tokens of 2,100 clients are each verified once" (fun fixture ->
              let tokens, _ = fixture.Start()
              let signed = [ for number in 1..2_100 -> fixture.Sign(alice.Add("sub", string number)) ]
              let users = List.map tokens.Verify signed

              for token, user in List.zip signed users do
                  Expect.isTrue (obj.ReferenceEquals(tokens.Verify token, user)) $"{user} comes from the cache"

              Expect.isFalse (tokens.EvictExpired()) "streams are checked again")

          case "a full cache of tokens has streams checked again, and has room when its tokens expire" (fun fixture ->
              let options = OidcOptions(Issuer = url, ClientId = "regatta", NameClaim = "sub")
              let verifier = IdTokenVerifier(options, snd (fixture.Start()), fixture.Time, MaxCacheBytes = 1_500L)
              let first, second = fixture.Sign(alice.Add("exp", minutes 1.)), fixture.Sign alice

              let isCached token =
                  Expect.isTrue (verifier.Verify token).IsAuthenticated "accepted"
                  not (isNull (verifier.FindCached token))

              Expect.equal [ isCached first; isCached second ] [ true; false ] "cached"
              Expect.isTrue (verifier.EvictInvalidatedTokens()) "streams are checked again"
              Expect.isFalse (isCached second) "cached while the first token is valid"
              fixture.Time.Advance(TimeSpan.FromMinutes 1.)
              verifier.EvictInvalidatedTokens() |> ignore
              Expect.isTrue (isCached second) "cached after the first token has expired")

          for name, reason, make in badTokens do
              case $"a token that {name} is refused" (fun fixture ->
                  let tokens, _ = fixture.Start()
                  accepts tokens (fixture.Sign alice)
                  refuses tokens reason (make fixture))

          case "an email address names a user only if the issuer says that it is verified" (fun fixture ->
              let tokens, _ = fixture.Start(nameClaim = "email")
              let claims = alice.Add("sub", "1").Add("email", "alice")
              accepts tokens (fixture.Sign(claims.Add("email_verified", true)))
              refuses tokens "not verified" (fixture.Sign(claims.Add("email_verified", false)))
              refuses tokens "not verified" (fixture.Sign claims))

          case "an email address of Entra ID names a user only if the tenant owns its domain" (fun fixture ->
              let tokens, _ = fixture.Start(nameClaim = "email")
              let claims = alice.Add("email", "alice")
              accepts tokens (fixture.Sign(claims.Add("xms_edov", true)))
              accepts tokens (fixture.Sign(claims.Add("xms_edov", "1")))
              refuses tokens "not verified" (fixture.Sign(claims.Add("xms_edov", false)))
              refuses tokens "not verified" (fixture.Sign(claims.Add("xms_edov", true).Add("email_verified", false))))

          case "Google may leave out its scheme, and vouches only for the email addresses that it manages" (fun fixture ->
              let google = "https://accounts.google.com"
              fixture.Metadata <- metadata google $"{url}/keys"
              let tokens, _ = fixture.Start(google, "email")

              for issuer in [ google; "accounts.google.com" ] do
                  let claims = alice.Add("iss", issuer).Add("email", "alice").Add("email_verified", true)
                  accepts tokens (fixture.Sign(claims.Add("hd", "example.com")))
                  Expect.isTrue (tokens.Verify(fixture.Sign(claims.Add("email", "a@gmail.com"))).IsAuthenticated) "Gmail"
                  refuses tokens "does not manage" (fixture.Sign claims))

          case "a Google service account is accepted only at a named issuer, and only as its own authorized party" (fun fixture ->
              let google, address, key = "https://accounts.google.com", "ci@shop.iam.gserviceaccount.com", newKey "k"
              fixture.Metadata <- metadata google $"{url}/keys"
              let people, _ = fixture.Start google
              let programs = fixture.StartNamed [ "gcp", google, key; "other", url, key ]
              let account = alice.Add("iss", google).Add("sub", "1040").Add("email", address).Add("email_verified", true)

              for party in [ "1040"; address ] do
                  let claims = account.Add("azp", party)
                  Expect.equal (programs.Verify(sign (signer key) claims)).Name "oidc.gcp:1040" party
                  Expect.isNull (TokenClaims.ValidateEmail(JsonWebToken(fixture.Sign claims), address)) "the address as a name"
                  refuses people "name Google in access.oidc-issuers" (fixture.Sign claims)
                  refuses programs "for a client other than" (sign (signer key) (claims.Add("iss", url)))

              refuses programs "for a client other than" (sign (signer key) (account.Add("azp", "mail"))))

          case "each issuer has its own names, groups and keys, even if two have the same URL" (fun fixture ->
              let east, west, ci = newKey "k", newKey "k", newKey "k"
              let tokens = fixture.StartNamed [ "east", url, east; "west", url, west; "ci", "https://ci.example", ci ]
              let pod = alice.Add("k8s.io", Dictionary(Map<string, obj> [ "namespace", "shop" ])).Add("exp", minutes 1.)

              for name, key in [ "east", east; "west", west ] do
                  let caller = tokens.Verify(sign (signer key) pod)
                  Expect.equal (caller.Name, List.ofSeq caller.Groups) ($"oidc.{name}:alice", [ $"oidc.{name}:shop" ]) name
                  refuses tokens $"{name}.client-id" (sign (signer key) (pod.Add("aud", "apiserver")))

              refuses tokens unknownKey (sign (signer ci) pod)
              Expect.isEmpty (tokens.Verify(sign (signer east) (pod.Add("k8s.io", "flat"))).Groups) "the groups without a nested claim"
              Expect.equal (tokens.GetSignInInfo().Issuer) "" "the issuer for people"
              fixture.Time.Advance(TimeSpan.FromMinutes 1.)
              Expect.equal [ tokens.EvictExpired(); tokens.EvictExpired() ] [ true; false ] "after the expiry")

          testCase "a certificate with the name or group of an account identifies nobody" (fun () ->
              use key = ECDsa.Create ECCurve.NamedCurves.nistP256

              let isKnown (subject: string) =
                  let request = X509Certificates.CertificateRequest(subject, key, HashAlgorithmName.SHA256)
                  use certificate = request.CreateSelfSigned(now, now.AddDays 1.)
                  Regatta.Server.Calls.Caller.FromCertificate(certificate).IsAuthenticated

              Expect.equal (List.filter isKnown [ "CN=a"; "CN=oidc:a"; "CN=a, O=oidc.ci:b" ]) [ "CN=a" ] "accepted subjects")

          case "a malformed token is refused without an exception" (fun fixture ->
              let tokens, _ = fixture.Start()
              let parts = [ ""; "[]"; "{"; "{}"; """{"iss":1}"""; """{"iss":{}}"""; """{"iss":"\ud800"}"""; """{"exp":1e999,"alg":[]}""" ]
              let encoded = "%" :: [ for part in parts -> Base64UrlEncoder.Encode part ]

              for header, payload in List.allPairs encoded encoded do
                  refuses tokens "the token" $"{header}.{payload}.AA")

          case "after a rotation the first token of the new key is accepted, and cached tokens of the old key are not" (fun fixture ->
              let tokens, _ = fixture.Start()
              let old, second = fixture.Sign alice, newKey "second"
              accepts tokens old
              fixture.Keys <- keySet second
              tokens.RefreshKeysIfNeededAsync(sign (signer second) alice).Wait()
              accepts tokens (sign (signer second) alice)
              refuses tokens unknownKey old
              Expect.isTrue (tokens.EvictExpired()) "streams are checked again"
              fixture.Hangs <- true
              refuses (fst (fixture.Start())) unknownKey old)

          case "a withdrawn key is refused after five minutes, although no client has the new one" (fun fixture ->
              let tokens, _ = fixture.Start()
              fixture.Keys <- keySet (newKey "second")
              fixture.Time.Advance(TimeSpan.FromMinutes 5.)

              Expect.isTrue
                  (SpinWait.SpinUntil((fun () -> not (tokens.Verify(fixture.Sign alice).IsAuthenticated)), TimeSpan.FromMinutes 1.))
                  "refused")

          case "many tokens with unknown keys cause one fetch" (fun fixture ->
              let tokens, _ = fixture.Start()

              for id in 1..5 do
                  tokens.RefreshKeysIfNeededAsync(sign (signer (newKey (string id))) alice).Wait()

              Expect.equal fixture.FetchCount 2 "with the one at the start")

          case "an issuer that hangs delays only tokens with an unknown key, by two seconds" (fun fixture ->
              fixture.Start() |> ignore
              fixture.Hangs <- true
              let tokens, keys = fixture.Start()

              let waits =
                  List.map tokens.RefreshKeysIfNeededAsync [ fixture.Sign alice; "our-own-token"; sign (signer (newKey "second")) alice ]

              Expect.equal [ for wait in waits -> wait.IsCompleted ] [ true; true; false ] "at once"
              fixture.Time.Advance(TimeSpan.FromSeconds 2.)
              waits[2].Wait()
              Expect.isNull keys.LastError "the fetch has not ended")

          for problem, corrupt in badResponses do
              case $"the keys stay, also after a restart, when a fetch fails with '{problem}'" (fun fixture ->
                  let tokens, keys = fixture.Start()
                  corrupt fixture
                  keys.RefreshAsync().Wait()
                  Expect.stringContains (nonNull keys.LastError) problem "the problem"
                  accepts tokens (fixture.Sign alice)
                  accepts (fst (fixture.Start())) (fixture.Sign alice))

          case "stored keys do not count for another issuer" (fun fixture ->
              fixture.Start() |> ignore
              fixture.Hangs <- true
              let other = "https://other.example"
              refuses (fst (fixture.Start other)) unknownKey (fixture.Sign(alice.Add("iss", other))))

          case "a damaged file of keys is replaced" (fun fixture ->
              File.WriteAllText(fixture.File, "{\"iss")
              fixture.Start() |> ignore
              fixture.Hangs <- true
              accepts (fst (fixture.Start())) (fixture.Sign alice)) ]
