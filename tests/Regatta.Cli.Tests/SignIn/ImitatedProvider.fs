/// Identity providers that answer as the documentation and the bug reports of the real ones say.
module ImitatedProvider

open System
open System.Collections.Generic
open System.Security.Cryptography
open System.Text.Json
open System.Threading.Tasks
open Microsoft.AspNetCore.Builder
open Microsoft.AspNetCore.Http
open Microsoft.Extensions.Logging
open Microsoft.IdentityModel.JsonWebTokens
open Microsoft.IdentityModel.Tokens

type Brand =
    /// Requires PKCE, and lists a scope of the realm that the client may not request.
    | Keycloak
    /// Requires a secret, has its own name for the page and its own HTTP statuses, and never replaces a refresh token.
    | Google
    /// Sends xms_edov instead of email_verified, and cannot revoke tokens.
    | Entra

let private interval = 77

/// Skips the pauses between polls, also after one `slow_down` or two failures.
let noDelayClock =
    { new TimeProvider() with
        member _.CreateTimer(callback, state, due, period) =
            let isPause = List.contains due.TotalSeconds (List.map float [ interval; interval + 5; 2 * interval; 4 * interval ])
            TimeProvider.System.CreateTimer(callback, state, (if isPause then TimeSpan.Zero else due), period) }

type Provider(brand: Brand) as this =
    let key = ECDsaSecurityKey(ECDsa.Create ECCurve.NamedCurves.nistP256, KeyId = "k")
    let mutable challenge = ""
    let mutable polls = 0
    let ok (fields: (string * obj) list) = 200, fields
    let error (status: int) (code: string) : int * (string * obj) list = status, [ "error", code ]
    let scopes = [ "openid"; "email"; "profile" ] @ (if brand = Google then [] else [ "offline_access" ])

    let tokenOf (user: string) =
        this.Sign [ "sub", user; "email", $"{user}@example.com"; (if brand = Entra then "xms_edov" else "email_verified"), true ]

    let metadata () =
        ok
            [ "issuer", this.Url
              "jwks_uri", $"{this.Url}/keys"
              "token_endpoint", $"{this.Url}/token"
              "device_authorization_endpoint", $"{this.Url}/device"
              "scopes_supported", (if brand = Keycloak then "groups" :: scopes else scopes)
              if brand <> Entra then "revocation_endpoint", $"{this.Url}/revoke" ]

    let poll (verifier: string) =
        polls <- polls + 1

        match this.User with
        | _ when polls <= this.FailedPolls.Length -> this.FailedPolls[polls - 1], []
        | _ when polls = 1 -> error (if brand = Google then 428 else 400) "authorization_pending"
        | _ when polls = 2 && brand = Google -> error 403 "slow_down"
        | _ when brand = Keycloak && Base64UrlEncoder.Encode(SHA256.HashData(Bytes.ofText verifier)) <> challenge ->
            error 400 "invalid_grant"
        | Some user -> ok [ "id_token", tokenOf user; "refresh_token", user ]
        | None -> error 403 "access_denied"

    let respond (path: string) (field: string -> string) =
        match path with
        | "/.well-known/openid-configuration" -> metadata ()
        | "/keys" ->
            let jwk = JsonWebKeyConverter.ConvertFromECDsaSecurityKey key
            ok [ "keys", [ dict [ "kty", "EC"; "crv", "P-256"; "kid", "k"; "x", jwk.X; "y", jwk.Y ] ] ]
        | _ when field "client_id" <> "regatta" -> error 401 "invalid_client"
        | "/device" when (field "code_challenge_method" = "S256") <> (brand = Keycloak) -> error 400 "invalid_request"
        | "/device" when not (Set.isSubset (set ((field "scope").Split ' ')) (set scopes)) -> error 400 "invalid_scope"
        | "/device" ->
            challenge <- field "code_challenge"
            polls <- 0
            let page = if brand = Google then "verification_url" else "verification_uri"
            ok [ "device_code", "d"; "user_code", "ABCD"; "interval", interval; "expires_in", 900; page, $"{this.Url}/page" ]
        | "/revoke" ->
            this.Revoked.Add(field "token")
            ok []
        | _ when field "client_secret" <> (if brand = Google then "published" else "") -> error 401 "invalid_client"
        | _ when field "grant_type" = "refresh_token" -> ok [ "id_token", tokenOf (field "refresh_token") ]
        | _ -> poll (field "code_verifier")

    let serve (http: HttpContext) : Task =
        task {
            if http.Request.HasFormContentType then do! http.Request.ReadFormAsync() :> Task
            let status, fields = respond (string http.Request.Path) (fun name -> string http.Request.Form[name])

            if status = 0 then
                http.Abort()
            else
                http.Response.StatusCode <- status
                do! http.Response.WriteAsync(JsonSerializer.Serialize(dict fields))
        }

    let app =
        let builder = WebApplication.CreateSlimBuilder()
        builder.Logging.ClearProviders() |> ignore
        builder.Build()

    /// Who confirms the next code. None declines it.
    member val User: string option = Some "ann" with get, set

    /// The HTTP statuses of the first polls. 0 closes the connection.
    member val FailedPolls: int list = [] with get, set

    member val Revoked: List<string> = List()
    member _.Url: string = Seq.head app.Urls

    member _.Start() =
        app.Urls.Add "http://127.0.0.1:0"
        RunExtensions.Run(app, RequestDelegate serve)
        app.StartAsync()

    member _.Stop() = app.StopAsync()

    member _.Sign(claims: (string * obj) list) : string =
        let token = SecurityTokenDescriptor(Issuer = this.Url, Audience = "regatta", Claims = Dictionary(dict claims))
        token.SigningCredentials <- SigningCredentials(key, SecurityAlgorithms.EcdsaSha256)
        JsonWebTokenHandler().CreateToken token

    interface IAsyncDisposable with
        member _.DisposeAsync() = app.DisposeAsync()
