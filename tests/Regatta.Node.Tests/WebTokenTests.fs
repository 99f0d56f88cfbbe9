/// Signed tokens of an identity provider.
module Regatta.Node.Tests.WebTokenTests

open System
open System.Collections.Generic
open System.IO
open System.Security.Cryptography
open Expecto
open Microsoft.Extensions.Logging.Abstractions
open Microsoft.Extensions.Time.Testing
open Microsoft.IdentityModel.JsonWebTokens
open Microsoft.IdentityModel.Tokens
open Regatta.Server.Access
open Regatta.Server.Calls
open Regatta.Server.Options

let private now = DateTimeOffset(2027, 3, 1, 12, 0, 0, TimeSpan.Zero)
let private newKey id = ECDsaSecurityKey(ECDsa.Create ECCurve.NamedCurves.nistP256, KeyId = id)

let private publish (path: string) (keys: ECDsaSecurityKey list) =
    let encoded =
        [ for key in keys do
              let point = key.ECDsa.ExportParameters(false).Q
              let text (bytes: byte array) = Base64UrlEncoder.Encode bytes

              $"""{{"kty":"EC","crv":"P-256","use":"sig","kid":"{key.KeyId}","x":"{text (Option.ofObj point.X).Value}","y":"{text (Option.ofObj point.Y).Value}"}}""" ]

    File.WriteAllText(path, $"""{{"keys":[{String.Join(",", encoded)}]}}""")

/// What a provider signs; each test changes something.
[<NoComparison>]
type private Claims =
    { Subject: string option
      Audience: string
      Issuer: string
      Start: float
      End: float
      Signed: SigningCredentials | null }

let private sign (claims: Claims) =
    let values = Dictionary<string, obj>()
    claims.Subject |> Option.iter (fun subject -> values["sub"] <- subject)
    values["groups"] <- [| "team-a"; "team-b" |]

    JsonWebTokenHandler(SetDefaultTimesOnTokenCreation = false)
        .CreateToken(
            SecurityTokenDescriptor(
                Audience = claims.Audience,
                Issuer = claims.Issuer,
                Claims = values,
                NotBefore = (now.AddMinutes claims.Start).UtcDateTime,
                Expires = (now.AddMinutes claims.End).UtcDateTime,
                SigningCredentials = claims.Signed
            )
        )

let private withTokens body () =
    use scratch = new Scratch()
    Directory.CreateDirectory scratch.Path |> ignore
    let file = Path.Combine(scratch.Path, "keys.json")
    let key = newKey "first"
    publish file [ key ]
    let time = FakeTimeProvider now
    let options = JwtOptions(KeysFile = file, Audience = "regatta", Issuer = "https://login.example")
    let tokens = WebTokens(options, time, NullLogger<WebTokens>.Instance)

    let good =
        { Subject = Some "alice"
          Audience = "regatta"
          Issuer = "https://login.example"
          Start = 0.0
          End = 10.0
          Signed = SigningCredentials(key, SecurityAlgorithms.EcdsaSha256) }

    body file time tokens good

let private alice = Some "alice", [ "team-a"; "team-b" ]
let private found (caller: Caller) = (if caller.IsKnown then Some caller.Name else None), List.ofSeq caller.Groups

let private refused: (string * (Claims -> Claims) * string) list =
    [ "has expired", (fun good -> { good with Start = -20.0; End = -1.0 }), "the token has expired, or is not valid yet"
      "is not valid yet", (fun good -> { good with Start = 2.0 }), "the token has expired, or is not valid yet"
      "is for another service",
      (fun good -> { good with Audience = "mail" }),
      "the token was issued for another service (access.jwt-audience)"
      "is of another issuer",
      (fun good -> { good with Issuer = "https://evil.example" }),
      "the token is of another issuer (access.jwt-issuer)"
      "names nobody", (fun good -> { good with Subject = None }), "the token names nobody: it has no claim 'sub'"
      "is not signed", (fun good -> { good with Signed = null }), "the token is not signed with a key in access.jwks-file"
      "is signed with another key of that name",
      (fun good -> { good with Signed = SigningCredentials(newKey "first", SecurityAlgorithms.EcdsaSha256) }),
      "the token is not signed with a key in access.jwks-file"
      "is signed with a shared secret",
      (fun good ->
          { good with
              Signed = SigningCredentials(SymmetricSecurityKey(Array.create 32 1uy, KeyId = "first"), SecurityAlgorithms.HmacSha256) }),
      "the token is not signed with a key in access.jwks-file" ]

let tests =
    testList
        "tokens of an identity provider"
        [ testCase "name a client and its groups until they expire"
          <| withTokens (fun _ time tokens good ->
              let token = sign good

              for _ in 1..2 do
                  Expect.equal (found (tokens.Read token)) alice "whom it names"

              time.Advance(TimeSpan.FromMinutes 10.0)
              Expect.isFalse (tokens.Read token).IsKnown "although it was good before")

          for name, change, problem in refused do
              testCase $"a token that {name} is refused"
              <| withTokens (fun _ _ tokens good ->
                  Expect.equal (found (tokens.Read(sign good))) alice "the good one"
                  let caller = tokens.Read(sign (change good))
                  Expect.equal (found caller, Option.ofObj caller.Problem) ((None, []), Some problem) "what the client is told")

          testCase "what is no such token is refused"
          <| withTokens (fun _ _ tokens _ ->
              for text in [ ""; "x"; "a.b.c"; String('.', 2) ] do
                  Expect.equal
                      (Option.ofObj (tokens.Read text).Problem)
                      (Some "the token is unknown to this site: it may have been deleted")
                      $"\"{text}\"")

          testCase "keys are read again when their file changes, and kept if it is damaged"
          <| withTokens (fun file time tokens good ->
              let second = newKey "second"

              let renewed = sign { good with Signed = SigningCredentials(second, SecurityAlgorithms.EcdsaSha256) }

              Expect.isFalse (tokens.Read renewed).IsKnown "before"
              publish file [ second ]
              time.Advance(TimeSpan.FromSeconds 1.0)
              Expect.equal (found (tokens.Read renewed)) alice "after"
              Expect.isFalse (tokens.Read(sign good)).IsKnown "the former key"
              File.WriteAllText(file, "{\"keys\":")
              time.Advance(TimeSpan.FromSeconds 1.0)
              Expect.equal (found (tokens.Read renewed)) alice "the file is damaged") ]
