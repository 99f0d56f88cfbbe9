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
type private Rig() =
    let scratch = new TemporaryDirectory()
    let stopping = new CancellationTokenSource()
    let key = newKey "first"

    member val Time = FakeTimeProvider now
    member val File = Path.Combine(Directory.CreateDirectory(scratch.Path).FullName, "issuer.json")
    member val Status = HttpStatusCode.OK with get, set
    member val Metadata = metadata url $"{url}/keys" with get, set
    member val Keys = keySet key with get, set
    member val Fetches = 0 with get, set
    member val Hangs = false with get, set
    member _.Sign claims = sign (signer key) claims

    member _.SignJson(groups: string, header: string, value: obj) =
        let payload = $"""{{"iss":"{url}","aud":"regatta","sub":"alice","exp":{minutes 10.},"groups":{groups}}}"""
        JsonWebTokenHandler().CreateToken(payload, (signer key).Value, Dictionary(dict [ header, value ]))

    /// Each call is a start of the node. The issuer answers synchronously, so the first fetch has ended when this returns.
    member rig.Start(?issuer: string, ?nameClaim: string) =
        let handler =
            { new HttpMessageHandler() with
                member _.SendAsync(request, token) =
                    task {
                        if rig.Hangs then do! Task.Delay(Timeout.Infinite, token)
                        let wantsKeys = (nonNull request.RequestUri).AbsolutePath = "/keys"
                        if wantsKeys then rig.Fetches <- rig.Fetches + 1

                        return
                            new HttpResponseMessage(rig.Status, Content = new StringContent(if wantsKeys then rig.Keys else rig.Metadata))
                    } }

        let options = OidcOptions(Issuer = defaultArg issuer url, ClientId = "regatta", NameClaim = defaultArg nameClaim "sub")
        let keys = IssuerKeys(options, rig.File, new IssuerClient(handler), rig.Time, NullLogger<IssuerKeys>.Instance)
        keys.RunAsync stopping.Token |> ignore
        Issuers([| options |], (fun _ -> keys), rig.Time), keys

    /// Starts a node with named issuers, each with its URL and a file with its key.
    member rig.StartNamed(issuers: (string * string * ECDsaSecurityKey) list) =
        let options =
            [| for name, issuer, key in issuers ->
                   let file = Path.Combine(scratch.Path, name)
                   File.WriteAllText(file, keySet key)
                   OidcOptions(Name = name, Issuer = issuer, ClientId = "regatta", KeysFile = file, GroupsClaim = "/k8s.io/namespace") |]

        let keysOf (one: OidcOptions) =
            let keys = IssuerKeys(one, one.KeysFile + ".json", IssuerClient.Create(), rig.Time, NullLogger<IssuerKeys>.Instance)
            keys.RunAsync stopping.Token |> ignore
            keys.RefreshAsync().Wait()
            keys

        Issuers(options, keysOf, rig.Time)

    interface IDisposable with
        member _.Dispose() =
            stopping.Cancel()
            (scratch :> IDisposable).Dispose()

let private case name body =
    testCase name (fun () ->
        use rig = new Rig()
        body rig)

let private accepts (tokens: Issuers) token =
    let caller = tokens.Read token
    Expect.equal (caller.Name, List.ofSeq caller.Groups) ("oidc:alice", [ "oidc:a"; "oidc:b" ]) $"the caller: {caller.Problem}"

let private refuses (tokens: Issuers) reason token =
    let caller = tokens.Read token
    Expect.isFalse caller.IsKnown "the caller is identified"
    Expect.stringContains (nonNull caller.Problem) reason "the reason"

let private unknownKey = "not signed with a key"

let private badTokens: (string * string * (Rig -> string)) list =
    let changed claim (value: obj) (rig: Rig) = rig.Sign(alice.Add(claim, value))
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

let private badAnswers: (string * (Rig -> unit)) list =
    [ "HTTP status 503", (fun rig -> rig.Status <- HttpStatusCode.ServiceUnavailable)
      "openid-configuration is not a valid", (fun rig -> rig.Metadata <- "<html>")
      "does not match the issuer", (fun rig -> rig.Metadata <- metadata "https://evil.example" $"{url}/keys")
      "must be an https:// URL", (fun rig -> rig.Metadata <- metadata url "http://login.example/keys")
      "keys is not a valid", (fun rig -> rig.Keys <- """{"keys":""")
      "at least 2048 bits", (fun rig -> rig.Keys <- """{"keys":[{"kty":"RSA","kid":"q","n":"AA","e":"AQAB"}]}""")
      "has no usable signing keys", (fun rig -> rig.Keys <- """{"keys":[]}""") ]

let tests =
    testList
        "ID tokens"
        [ case "a token names a user and groups until it expires, and then streams are checked again" (fun rig ->
              let tokens, _ = rig.Start()
              let token = rig.Sign(alice.Add("exp", minutes 1.))
              accepts tokens token
              Expect.isFalse (tokens.Sweep()) "before the expiry"
              rig.Time.Advance(TimeSpan.FromMinutes 1.)
              refuses tokens "has expired" token
              Expect.equal [ tokens.Sweep(); tokens.Sweep() ] [ true; false ] "after the expiry")

          for name, reason, make in badTokens do
              case $"a token that {name} is refused" (fun rig ->
                  let tokens, _ = rig.Start()
                  accepts tokens (rig.Sign alice)
                  refuses tokens reason (make rig))

          case "an email address names a user only if the issuer says that it is verified" (fun rig ->
              let tokens, _ = rig.Start(nameClaim = "email")
              let claims = alice.Add("sub", "1").Add("email", "alice")
              accepts tokens (rig.Sign(claims.Add("email_verified", true)))
              refuses tokens "not verified" (rig.Sign(claims.Add("email_verified", false)))
              refuses tokens "not verified" (rig.Sign claims))

          case "an email address of Entra ID names a user only if the tenant owns its domain" (fun rig ->
              let tokens, _ = rig.Start(nameClaim = "email")
              let claims = alice.Add("email", "alice")
              accepts tokens (rig.Sign(claims.Add("xms_edov", true)))
              accepts tokens (rig.Sign(claims.Add("xms_edov", "1")))
              refuses tokens "not verified" (rig.Sign(claims.Add("xms_edov", false)))
              refuses tokens "not verified" (rig.Sign(claims.Add("xms_edov", true).Add("email_verified", false))))

          case "Google may leave out its scheme, and vouches only for the email addresses that it manages" (fun rig ->
              let google = "https://accounts.google.com"
              rig.Metadata <- metadata google $"{url}/keys"
              let tokens, _ = rig.Start(google, "email")

              for issuer in [ google; "accounts.google.com" ] do
                  let claims = alice.Add("iss", issuer).Add("email", "alice").Add("email_verified", true)
                  accepts tokens (rig.Sign(claims.Add("hd", "example.com")))
                  Expect.isTrue (tokens.Read(rig.Sign(claims.Add("email", "a@gmail.com"))).IsKnown) "Gmail"
                  refuses tokens "does not manage" (rig.Sign claims))

          case "each issuer has its own names, groups and keys, even if two have the same URL" (fun rig ->
              let east, west, ci = newKey "k", newKey "k", newKey "k"
              let tokens = rig.StartNamed [ "east", url, east; "west", url, west; "ci", "https://ci.example", ci ]
              let pod = alice.Add("k8s.io", Dictionary(Map<string, obj> [ "namespace", "shop" ])).Add("exp", minutes 1.)

              for name, key in [ "east", east; "west", west ] do
                  let caller = tokens.Read(sign (signer key) pod)
                  Expect.equal (caller.Name, List.ofSeq caller.Groups) ($"oidc.{name}:alice", [ $"oidc.{name}:shop" ]) name
                  refuses tokens $"{name}.client-id" (sign (signer key) (pod.Add("aud", "apiserver")))

              refuses tokens unknownKey (sign (signer ci) pod)
              Expect.isEmpty (tokens.Read(sign (signer east) (pod.Add("k8s.io", "flat"))).Groups) "the groups without a nested claim"
              Expect.equal (tokens.Describe().Issuer) "" "the issuer for people"
              rig.Time.Advance(TimeSpan.FromMinutes 1.)
              Expect.equal [ tokens.Sweep(); tokens.Sweep() ] [ true; false ] "after the expiry")

          testCase "a certificate with the name or group of an account identifies nobody" (fun () ->
              use key = ECDsa.Create ECCurve.NamedCurves.nistP256

              let isKnown (subject: string) =
                  let request = X509Certificates.CertificateRequest(subject, key, HashAlgorithmName.SHA256)
                  use certificate = request.CreateSelfSigned(now, now.AddDays 1.)
                  Regatta.Server.Calls.Caller.Of(certificate).IsKnown

              Expect.equal (List.filter isKnown [ "CN=a"; "CN=oidc:a"; "CN=a, O=oidc.ci:b" ]) [ "CN=a" ] "accepted subjects")

          case "a malformed token is refused without an exception" (fun rig ->
              let tokens, _ = rig.Start()
              let parts = [ ""; "[]"; "{"; "{}"; """{"iss":1}"""; """{"iss":{}}"""; """{"iss":"\ud800"}"""; """{"exp":1e999,"alg":[]}""" ]
              let encoded = "%" :: [ for part in parts -> Base64UrlEncoder.Encode part ]

              for header, payload in List.allPairs encoded encoded do
                  refuses tokens "the token" $"{header}.{payload}.AA")

          case "after a rotation the first token of the new key is accepted, and cached tokens of the old key are not" (fun rig ->
              let tokens, _ = rig.Start()
              let old, second = rig.Sign alice, newKey "second"
              accepts tokens old
              rig.Keys <- keySet second
              tokens.PrepareAsync(sign (signer second) alice).Wait()
              accepts tokens (sign (signer second) alice)
              refuses tokens unknownKey old
              Expect.isTrue (tokens.Sweep()) "streams are checked again"
              rig.Hangs <- true
              refuses (fst (rig.Start())) unknownKey old)

          case "a withdrawn key is refused after five minutes, although no client has the new one" (fun rig ->
              let tokens, _ = rig.Start()
              rig.Keys <- keySet (newKey "second")
              rig.Time.Advance(TimeSpan.FromMinutes 5.)
              Expect.isTrue (SpinWait.SpinUntil((fun () -> not (tokens.Read(rig.Sign alice).IsKnown)), TimeSpan.FromMinutes 1.)) "refused")

          case "many tokens with unknown keys cause one fetch" (fun rig ->
              let tokens, _ = rig.Start()

              for id in 1..5 do
                  tokens.PrepareAsync(sign (signer (newKey (string id))) alice).Wait()

              Expect.equal rig.Fetches 2 "with the one at the start")

          case "an issuer that hangs delays only tokens with an unknown key, by two seconds" (fun rig ->
              rig.Start() |> ignore
              rig.Hangs <- true
              let tokens, keys = rig.Start()
              let waits = List.map tokens.PrepareAsync [ rig.Sign alice; "our-own-token"; sign (signer (newKey "second")) alice ]
              Expect.equal [ for wait in waits -> wait.IsCompleted ] [ true; true; false ] "at once"
              rig.Time.Advance(TimeSpan.FromSeconds 2.)
              waits[2].Wait()
              Expect.isNull keys.Problem "the fetch has not ended")

          for problem, spoil in badAnswers do
              case $"the keys stay, also after a restart, when a fetch fails with '{problem}'" (fun rig ->
                  let tokens, keys = rig.Start()
                  spoil rig
                  keys.RefreshAsync().Wait()
                  Expect.stringContains (nonNull keys.Problem) problem "the problem"
                  accepts tokens (rig.Sign alice)
                  accepts (fst (rig.Start())) (rig.Sign alice))

          case "stored keys do not count for another issuer" (fun rig ->
              rig.Start() |> ignore
              rig.Hangs <- true
              let other = "https://other.example"
              refuses (fst (rig.Start other)) unknownKey (rig.Sign(alice.Add("iss", other))))

          case "a damaged file of keys is replaced" (fun rig ->
              File.WriteAllText(rig.File, "{\"iss")
              rig.Start() |> ignore
              rig.Hangs <- true
              accepts (fst (rig.Start())) (rig.Sign alice)) ]
