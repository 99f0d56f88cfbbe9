/// Which certificates get in at which port.
module Regatta.Node.Tests.TlsTests

open System
open System.IO
open System.Net.Http
open System.Net.Security
open System.Net.Sockets
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Microsoft.Extensions.Logging
open Microsoft.Extensions.Time.Testing
open Regatta.Server.Options
open Regatta.Protocol.Channels
open Regatta.Protocol.Replication
open Regatta.Protocol.V1
open Regatta.Security
open Regatta.Testing

/// Those of a node, of clients, and of everybody who must not get in.
let private issued directory =
    let certificates = IssuedCertificates directory
    certificates.CreateAuthority "ca"
    certificates.CreateAuthority "stranger-ca"
    certificates.Issue("ca", "node", [ "127.0.0.1" ])
    certificates.Issue("ca", "other-node", [ "127.0.0.2" ])
    certificates.Issue("ca", "client", [])
    certificates.Issue("stranger-ca", "stranger", [])
    certificates.Issue("ca", "expired", [], 2.0)
    certificates

let private settings (certificates: IssuedCertificates) =
    let files = certificates.Files(Some "node", "ca")
    [ "tls.cert", files.Certificate; "tls.key", files.Key; "tls.ca", files.Authorities ]

let private withNode others (prepare: IssuedCertificates -> unit) (body: IssuedCertificates -> RunningNode -> Task<unit>) =
    task {
        use scratch = new TempDirectory()
        let certificates = issued scratch.Path
        prepare certificates
        use! node = Nodes.start (Path.Combine(scratch.Path, "data")) (settings certificates @ others)
        do! body certificates node
    }

let private channels (address: ListenAddress) certificates =
    new ChannelSet(
        [ Uri(string address) ] |> System.Collections.Immutable.ImmutableArray.CreateRange,
        ChannelSettings(
            ConnectTimeout = TimeSpan.FromSeconds 20.0,
            PingDelay = TimeSpan.FromSeconds 30.0,
            PingTimeout = TimeSpan.FromSeconds 10.0,
            MaxReceiveBytes = Nullable(),
            Clock = TimeProvider.System,
            Certificates = certificates
        )
    )

/// Whether a call got an answer of the node, and if not, what the client is told.
let private call (address: ListenAddress) certificates (send: CallInvoker -> Task) =
    task {
        use channels = channels address certificates
        let! status = Status.ofCall (send channels.Current.Invoker)

        return
            match status.DebugException with
            | null -> Ok()
            | _ -> Error(BrokenCall.Cause(RpcException status))
    }

let private clientPort (node: RunningNode) certificates =
    call node.Node.ApiAddress certificates (fun invoker ->
        Cluster.ClusterClient(invoker).MemberListAsync(MemberListRequest()).ResponseAsync :> Task)

let private sitePort (node: RunningNode) certificates =
    match node.Node.ReplicationAddress with
    | null -> failtest "it listens to no sites"
    | address ->
        call address certificates (fun invoker -> Metadata.MetadataClient(invoker).GetAsync(MetadataRequest()).ResponseAsync :> Task)

let private ports =
    [ for port, send in [ "api", clientPort; "replication", sitePort ] do
          for identity, isAccepted in
              [ None, false; Some "stranger", false; Some "expired", false; Some "other-node", true; Some "client", true ] do
              let name = identity |> Option.map (fun identity -> $"the certificate of {identity}") |> Option.defaultValue "no certificate"

              yield
                  Nodes.test $"""the {port} port {(if isAccepted then "accepts" else "refuses")} {name}""" (fun () ->
                      withNode [] ignore (fun issued node ->
                          task {
                              let! result = send node (issued.Store(identity, "ca", (if identity = Some "expired" then 1.5 else 0.0)))
                              Expect.equal (Result.isOk result) isAccepted $"the result is %A{result}"
                          })) ]

let private clients =
    [ Nodes.test "a client refuses a node of an unknown CA, and says so" (fun () ->
          withNode [] ignore (fun issued node ->
              task {
                  let! unknown = clientPort node (issued.Store(Some "client", "stranger-ca"))
                  Expect.equal unknown (Error "the certificate of 'node' is not signed by a trusted CA") "the CA"
              }))

      Nodes.test "a client refuses a node with a certificate for another host, and says so" (fun () ->
          withNode [] (fun issued -> issued.Issue("ca", "node", [ "example.test" ])) (fun issued node ->
              task {
                  let! renamed = clientPort node (issued.Store(Some "client", "ca"))
                  Expect.equal renamed (Error "the certificate of 'node' is not for '127.0.0.1'; it is for example.test") "the name"
              })) ]

let private rest =
    Nodes.test "/readyz is served over TLS without a client certificate, unless one is required" (fun () ->
        let ready (node: RunningNode) =
            task {
                use handler = new HttpClientHandler(UseProxy = false)
                handler.ServerCertificateCustomValidationCallback <- fun _ _ _ _ -> true
                use client = new HttpClient(handler)

                try
                    use! reply = client.GetAsync($"{node.Node.RestAddress}/readyz")
                    return Some(int reply.StatusCode)
                with :? HttpRequestException ->
                    return None
            }

        task {
            do!
                withNode [] ignore (fun _ node ->
                    task {
                        let! status = ready node
                        Expect.equal status (Some 200) "by default"
                    })

            do!
                withNode [ "rest.client-cert-auth", "true" ] ignore (fun _ node ->
                    task {
                        let! status = ready node
                        Expect.equal status None "with rest.client-cert-auth"
                    })
        })

let private withoutHttp2 =
    Nodes.test "a client that does not offer HTTP/2, such as a balancer's health check, is closed without an error in the log" (fun () ->
        withNode [] ignore (fun issued node ->
            task {
                for address in [ node.Node.ApiAddress; nonNull node.Node.ReplicationAddress ] do
                    use socket = new TcpClient()
                    do! socket.ConnectAsync address.EndPoint
                    use tls = new SslStream(socket.GetStream())
                    do! tls.AuthenticateAsClientAsync(issued.Store(Some "client", "ca").Current.ForClient "127.0.0.1")
                    let! received = tls.ReadAsync(Memory(Array.zeroCreate 1))
                    Expect.equal received 0 "the bytes received before the end"

                Expect.isEmpty (node.Loggers.AtLeast LogLevel.Error) "the errors in the log"
            }))

let private renewal =
    test "changed files that cannot be used are reported once, and tried again" {
        use scratch = new TempDirectory()
        let file = Path.Combine(Directory.CreateDirectory(scratch.Path).FullName, "file")
        File.WriteAllText(file, "first")
        let clock = FakeTimeProvider()
        let mutable isTooEarly = true
        let mutable refusals = 0

        let load () =
            match File.ReadAllText file with
            | "second" when isTooEarly -> raise (CertificateException "it is not valid yet")
            | text -> text

        let files = ReloadedFiles<string>([| file |], load, ignore, (fun _ -> refusals <- refusals + 1), clock)

        let after () =
            clock.Advance(TimeSpan.FromSeconds 1.0)
            files.Current

        File.WriteAllText(file, "second")
        Expect.equal [ after (); after () ] [ "first"; "first" ] "what was read before stays"
        Expect.equal refusals 1 "reports"
        isTooEarly <- false
        Expect.equal (after ()) "second" "the same files, later"
    }

let private json =
    Nodes.test "the API as JSON needs a token where clients of the API need a certificate" (fun () ->
        withNode [ "tables.names", "t" ] ignore (fun certificates node ->
            task {
                use handler = new HttpClientHandler(UseProxy = false)
                handler.ServerCertificateCustomValidationCallback <- fun _ _ _ _ -> true
                use http = new HttpClient(handler)

                let read (token: string option) =
                    task {
                        let content = new StringContent("""{"table": "dA==", "key": "YQ=="}""", Text.Encoding.UTF8, "application/json")

                        use request =
                            new HttpRequestMessage(HttpMethod.Post, $"{node.Node.RestAddress}/regatta.v1.KV/Range", Content = content)

                        token |> Option.iter (fun token -> request.Headers.Add("authorization", "Bearer " + token))
                        use! reply = http.SendAsync request
                        return int reply.StatusCode
                    }

                let! anonymous = read None
                Expect.equal anonymous 401 "without"
                use! plain = http.GetAsync($"{node.Node.RestAddress}/v1/kv/t/a")
                Expect.equal (int plain.StatusCode) 401 "without, at /v1/kv"
                let! guess = read (Some "guessed")
                Expect.equal guess 401 "with one that nobody has"
                use channels = channels node.Node.ApiAddress (certificates.Store(Some "client", "ca"))
                let access = Regatta.Protocol.V1Ext.Access.AccessClient channels.Current.Invoker
                let! created = access.CreateTokenAsync(Regatta.Protocol.V1Ext.CreateTokenRequest(Who = "alice"))
                let! authenticated = read (Some created.Token)
                Expect.equal authenticated 200 "with a token"
                let headers = Microsoft.AspNetCore.Http.HeaderDictionary()
                headers["authorization"] <- "Bearer"
                Expect.equal (Regatta.Api.Transport.IncomingGrpcCall.BearerTokenOf headers) "" "an empty token is not the lack of one"
            }))

let private onlyNodes =
    Nodes.test
        "with access rules, every method of the replication port refuses the certificate of a client, also an administrator's"
        (fun () ->
            withNode [ "tables.names", "t" ] ignore (fun issued node ->
                task {
                    let certificates = issued.Store(Some "client", "ca")
                    use api = channels node.Node.ApiAddress certificates
                    let admin = Regatta.Protocol.V1Ext.AccessRule(Who = "*", Tables = "*", Admin = true)
                    let! _ = Regatta.Protocol.V1Ext.Access.AccessClient(api.Current.Invoker).GrantAsync admin
                    use port = channels (nonNull node.Node.ReplicationAddress) certificates

                    let services =
                        [ Log.Descriptor
                          Snapshot.Descriptor
                          Regatta.Protocol.Replication.Metadata.Descriptor
                          KV.Descriptor
                          Regatta.Protocol.V1Ext.Etcd.Descriptor
                          Regatta.Protocol.V1Ext.Releases.Descriptor ]

                    // The port serves no watches.
                    for method in services |> Seq.collect _.Methods |> Seq.filter (fun method -> method.Name <> "Watch") do
                        let headers = Grpc.Core.Metadata()

                        headers.Add(
                            Regatta.Protocol.Channels.FormatVersionHeaderHandler.HeaderName,
                            string Regatta.Core.WireVersion.Current
                        )

                        let! status = AccessTests.statusOf port.Current.Invoker method headers
                        Expect.equal status.StatusCode StatusCode.PermissionDenied $"{method.FullName}: {status.Detail}"
                }))

let tests = testList "TLS" (ports @ clients @ [ rest; json; withoutHttp2; renewal; onlyNodes ])
