/// With access rules, a caller without an identity learns no name, address or size, at any port.
module Regatta.Scenario.Tests.StrangerTests

open System.Net
open System.Net.Http
open System.Net.Http.Headers
open Expecto
open Google.Protobuf
open Grpc.Core
open Regatta.Scenario.Tests.HostileCalls
open Regatta.Testing
open Regatta.Testing.Sites

/// What answers a stranger. A new method or route must refuse it, or be added here.
let private publicMethods =
    set
        [ "etcdserverpb.Auth.AuthStatus"
          "regatta.v1ext.Access.GetSignIn"
          for route in [ "/"; "/healthz"; "/readyz"; "/openapi.json"; "/version"; "/health"; "/livez" ] do
              $"GET {route}" ]

/// Refusals within a stream, or of a call that has no effect without a secret.
let private refusals =
    [ "identify yourself"
      "need a certificate"
      "wrong password"
      "public_key must be"
      "user name is empty"
      "authentication failed" ]

let private walk =
    onRealNodes "every method and route of every port refuses it, or shows nothing" (fun fleet ->
        task {
            let issued = fleet.Certificates "certificates"
            issued.CreateAuthority "ca"
            issued.Issue("ca", "home", [ "127.0.0.1" ])
            let files = issued.Files(Some "home", "ca")

            let forSites =
                [ for option, file in [ "cert", files.Certificate; "key", files.Key; "ca", files.Authorities ] do
                      yield! [ $"--replication.{option}-filename"; file ] ]

            let ports = Ports.Take()

            let address = [ "--replication.address"; $"https://127.0.0.1:{ports.Replication}"; "--tls.client-auth"; "false" ]

            let node = fleet.Node("leader", ports, named "hidden-site" @ forSites @ address)
            do! node.Start()
            let! token = node.Run "access token create root" |> output
            do! runAll (fun line -> node.Run $"{line} --token={token}") [ "access grant root * admin"; "table create hidden-table" ]

            let values =
                Map
                    [ for field in [ "table"; "name" ] -> field, "default"
                      for field in [ "watch_id"; "lease"; "id"; "ID"; "TTL"; "ttl_seconds"; "revision" ] -> field, "1"
                      yield "key", "key" ]

            let answers = ResizeArray<string * string>()

            for port, certificates in [ ports.Replication, Some(issued.Store(None, "ca")); ports.Clients, None; ports.Etcd, None ] do
                use channel = dial port certificates

                for method in methods do
                    for request in requestsOf values method do
                        let! status, text = call channel.Current.Invoker (Metadata()) method request
                        if status <> StatusCode.Unimplemented then answers.Add(method.FullName, text)

            let send (port: int) (verb: string) (path: string) (name: string) (body: string option) =
                task {
                    use request = new HttpRequestMessage(HttpMethod verb, $"http://127.0.0.1:{port}{path}")
                    body |> Option.iter (fun json -> request.Content <- new StringContent(json, MediaTypeHeaderValue "application/json"))
                    use! reply = http.SendAsync request
                    let! text = reply.Content.ReadAsStringAsync()

                    if reply.StatusCode <> HttpStatusCode.NotFound && not (text.Contains "unimplemented") then answers.Add(name, text)
                }

            for method in methods |> List.filter (fun method -> not (method.IsClientStreaming || method.IsServerStreaming)) do
                let body = JsonFormatter.Default.Format(List.head (requestsOf values method))
                do! send ports.Rest "POST" $"/{method.Service.FullName}/{method.Name}" method.FullName (Some body)

            let! document = http.GetStringAsync $"{node.Rest}/openapi.json"

            for name, verb, target in routesOf document do
                do! send ports.Rest verb target name None

            for port in [ ports.Rest; ports.Etcd ] do
                for route in [ "/"; "/healthz"; "/readyz"; "/metrics"; "/openapi.json"; "/version"; "/health"; "/livez" ] do
                    do! send port "GET" route $"GET {route}" None

            let leaksDetails (text: string) = [ "hidden-"; string ports.Raft; string ports.Replication ] |> List.exists text.Contains

            Expect.equal
                [ for name, text in answers do
                      if leaksDetails text then name ]
                []
                "answers with a name or an address"

            let unknown =
                [ for name, text in answers do
                      if not (List.exists (fun (refusal: string) -> text.Contains refusal) refusals || publicMethods.Contains name) then
                          name, text ]

            if not unknown.IsEmpty then failtestf "neither refused nor listed as answering: %A" (List.distinct unknown)

            use identified = new HttpRequestMessage(HttpMethod.Get, $"{node.Rest}/metrics")
            identified.Headers.Authorization <- AuthenticationHeaderValue("Bearer", token)
            use! metrics = http.SendAsync identified
            let! text = metrics.Content.ReadAsStringAsync()
            Expect.stringContains text "hidden-table" "the metrics, for a caller with a token"
        })

let tests = testList "stranger" [ Tier.medium walk ]
