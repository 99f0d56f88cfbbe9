/// Client options from configuration, and their secrets.
module Regatta.Client.Tests.ClientOptionsTests

open System
open Expecto
open Microsoft.Extensions.Configuration
open Microsoft.Extensions.Options
open Regatta.Client
open Regatta.Client.Configuration

let private bind (settings: string list) =
    ConfigurationBuilder()
        .AddCommandLine([| for setting in settings -> $"Regatta{setting}" |])
        .Build()
        .GetSection("Regatta")
        .GetClientOptions()

let private endpoints =
    [ for form, settings in
          [ "a connection string", [ "=a:1, b:2" ]
            "a list", [ ":Endpoints=a:1,b:2" ]
            "an array", [ ":endpoints:0=a:1"; ":endpoints:1=b:2" ]
            "a list that overrides an array", [ ":Endpoints:0=c:3"; ":Endpoints=a:1,b:2" ] ] ->
          testCase $"endpoints bind from {form}" (fun () ->
              Expect.sequenceEqual (bind settings).Endpoints [ Endpoint("a", 1); Endpoint("b", 2) ] "the endpoints") ]

let private others =
    testCase "the other options bind, and ToString hides the token" (fun () ->
        let options =
            bind
                [ ":Endpoints=a:1"
                  ":Token=secret"
                  ":Timeout=1m30s"
                  ":ConnectTimeout=00:00:02"
                  ":Certificates:Authorities=ca.crt"
                  ":MaxReceiveBytes=7"
                  ":ForwardReads=true" ]

        Expect.equal (options.Timeout, options.ConnectTimeout) (TimeSpan.FromSeconds 90., TimeSpan.FromSeconds 2.) "the timeouts"
        Expect.equal (options.Token, (nonNull options.Certificates).Authorities) ("secret", "ca.crt") "the credentials"
        Expect.equal (options.MaxReceiveBytes, options.ForwardReads) (7, true) "the rest"
        Expect.isFalse ($"{options}".Contains "secret") "ToString")

let private mistakes =
    [ for mistake, setting, expected in
          [ "no endpoints", ":Endpoints=", "Regatta: Endpoints is empty"
            "an endpoint without a port", ":Endpoints=a:1,b", "Regatta:Endpoints: \"b\" is not an endpoint"
            "a password in an endpoint", ":Endpoints=https://ann:secret@a:1", "cannot have a user name or password"
            "a password with a comma in an endpoint", ":Endpoints=https://ann:secret,more@a:1", "cannot have a user name or password"
            "a token in a connection string", ":Endpoints=a:1;Token=secret", "must be a list of HOST:PORT"
            "a mistyped name", ":Tokne=secret", "Regatta:Tokne: there is no such option"
            "a timeout without a unit", ":Timeout=5", "Regatta:Timeout: must be a duration"
            "a timeout of zero", ":Timeout=0s", "Timeout must be more than zero"
            "a token for another machine without TLS", ":Token=secret", "would get the token without TLS"
            "a token with a line break", ":Token=secret\n", "Token has a line break"
            "a key instead of its path", ":Certificates:Key=-----BEGIN secret", "the path of a file" ] ->
          testCase $"options with {mistake} are refused without quoting a secret" (fun () ->
              Expect.throwsC (fun () -> bind [ ":Endpoints=a:1"; setting ] |> ignore) (fun error ->
                  Expect.isTrue (error :? OptionsValidationException) $"{error}"
                  Expect.stringContains error.Message expected "the message"
                  Expect.isFalse (error.Message.Contains "secret") error.Message)) ]

let private inCode =
    testCase "a client without endpoints is refused" (fun () ->
        Expect.throwsT<ArgumentException> (fun () -> (new RegattaClient(ClientOptions())).Dispose()) "the constructor")

let tests = testList "client options" (endpoints @ mistakes @ [ others; inCode ])
