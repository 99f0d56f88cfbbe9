/// Real apiservers of Kubernetes, at two sites and through recoveries. Needs a binary, see docs/contributing/testing.md.
module Regatta.EndToEnd.Tests.Etcd.KubernetesTests

open System
open System.Diagnostics
open System.IO
open System.Net
open System.Net.Http
open System.Net.Http.Headers
open System.Text
open System.Text.Json
open System.Threading.Tasks
open Expecto
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Testing.Sites
open Regatta.EndToEnd.Tests.Etcd.Site

let private binary = "kube-apiserver"
let private configMaps = "/api/v1/namespaces/default/configmaps"

/// An apiserver, and a client of it.
type private ApiServer(scratch: TempDirectory, name: string, port: int, etcd: string list) =
    let directory = scratch.PathOf name
    let file part = Path.Combine(directory, part)

    let start =
        Machine.runOrFail "mkdir" [ directory ] |> ignore
        File.WriteAllText(file "tokens.csv", "secret,admin,1,system:masters\n")
        Machine.runOrFail "openssl" [ "genrsa"; "-out"; file "key"; "2048" ] |> ignore
        let stores = String.concat "," etcd

        let arguments =
            [ $"--etcd-servers={stores}"
              $"--secure-port={port}"
              "--bind-address=127.0.0.1"
              "--advertise-address=192.0.2.1"
              "--endpoint-reconciler-type=none"
              "--service-cluster-ip-range=10.96.0.0/24"
              "--authorization-mode=AlwaysAllow"
              $"""--token-auth-file={file "tokens.csv"}"""
              $"""--cert-dir={file "certificates"}"""
              $"""--service-account-key-file={file "key"}"""
              $"""--service-account-signing-key-file={file "key"}"""
              "--service-account-issuer=https://kubernetes.default.svc" ]

        ProcessStartInfo(binary, arguments, RedirectStandardError = true, RedirectStandardOutput = true)

    let server = nonNull (Process.Start start)
    let insecureHandler = new HttpClientHandler(ServerCertificateCustomValidationCallback = fun _ _ _ _ -> true)

    let client =
        new HttpClient(insecureHandler, BaseAddress = Uri $"https://127.0.0.1:{port}", Timeout = TimeSpan.FromSeconds 30.)

    do
        server.BeginErrorReadLine()
        server.BeginOutputReadLine()
        client.DefaultRequestHeaders.Authorization <- AuthenticationHeaderValue("Bearer", "secret")

    /// Repeats the request until it is answered; what has failed in between may have been done.
    member _.Send(method: HttpMethod, path: string, body: string) =
        task {
            let mutable answer = None

            while answer.IsNone do
                if server.HasExited then failwith $"the apiserver {name} ended with exit code {server.ExitCode}"

                try
                    use request = new HttpRequestMessage(method, path)
                    if body <> "" then request.Content <- new StringContent(body, Encoding.UTF8, "application/json")
                    use! reply = client.SendAsync request
                    let! text = reply.Content.ReadAsStringAsync()
                    // 429: it is filling its cache again.
                    if int reply.StatusCode < 500 && reply.StatusCode <> HttpStatusCode.TooManyRequests then
                        answer <- Some(reply.StatusCode, text)
                with
                | :? HttpRequestException
                | :? TaskCanceledException -> ()

                if answer.IsNone then do! Task.Delay 100

            return answer.Value
        }

    interface IDisposable with
        member _.Dispose() =
            client.Dispose()
            server.Kill()
            server.WaitForExit()
            server.Dispose()

let private object (name: string) count revision =
    $$$"""{"kind":"ConfigMap","metadata":{"name":"{{{name}}}","resourceVersion":"{{{revision}}}"},"data":{"count":"{{{count}}}"}}"""

let private create (server: ApiServer) name =
    task {
        let! code, text = server.Send(HttpMethod.Post, configMaps, object name 0 "")
        Expect.isTrue (code = HttpStatusCode.Created || code = HttpStatusCode.Conflict) text
    }

/// Adds one, by a compare of the object's revision as Kubernetes does it. Returns whether it was certain.
let private count (server: ApiServer) =
    task {
        let mutable isDone = false

        while not isDone do
            let! _, text = server.Send(HttpMethod.Get, $"{configMaps}/counter", "")
            use document = JsonDocument.Parse text
            let revision = document.RootElement.GetProperty("metadata").GetProperty("resourceVersion").GetString()
            let before = document.RootElement.GetProperty("data").GetProperty("count").GetString() |> nonNull |> int
            let! code, _ = server.Send(HttpMethod.Put, $"{configMaps}/counter", object "counter" (before + 1) revision)
            isDone <- code = HttpStatusCode.OK
    }

let private list (query: string) (server: ApiServer) =
    task {
        let! _, text = server.Send(HttpMethod.Get, configMaps + query, "")
        use document = JsonDocument.Parse text

        return
            [ for item in document.RootElement.GetProperty("items").EnumerateArray() ->
                  item.GetProperty("metadata").GetProperty("name").GetString() |> nonNull ]
            |> List.sort
    }

let private etcdOf (ports: Ports) = $"http://127.0.0.1:{ports.Etcd}"

let private waitUntilReady (server: ApiServer) =
    task {
        let mutable isReady = false

        while not isReady do
            let! code, _ = server.Send(HttpMethod.Get, "/readyz", "")
            isReady <- code = HttpStatusCode.OK
    }

/// Waits until the apiserver's cache lists these objects, and expects that the table has the same.
let private expectCached (expected: string list) (server: ApiServer) (node: Ports) =
    task {
        let stopwatch = Stopwatch.StartNew()
        let mutable cached = []

        while cached <> expected do
            if stopwatch.Elapsed > TimeSpan.FromMinutes 2. then failtest $"the cache lists %A{cached}, not %A{expected}"
            do! Task.Delay 100
            let! actual = list "?resourceVersion=0" server
            cached <- actual

        use client = new Client(node.Clients, Launch.table)
        let! table = client.Dump()
        let prefix = "/registry/configmaps/default/"

        let stored =
            [ for key in table.Keys.Keys do
                  if key.StartsWith prefix then key.Substring prefix.Length ]

        Expect.equal stored expected "the table"
    }

let private recovers =
    taskCase "an apiserver runs through a forced promotion and a restore, and its cached lists equal the table" (fun () ->
        Machine.needsCommand "Kubernetes" binary

        withProcesses (1, 1) [] (fun sites ->
            task {
                use scratch = new TempDirectory()
                use ports = Ports.Take()
                use link = new Relay()
                link.ForwardTo(Some sites.Leader.Head.Etcd)
                use server = new ApiServer(scratch, "one", ports.Clients, [ link.Address ])

                let regatta arguments =
                    Machine.runOrFail Build.regatta [ yield! arguments; "--endpoints"; $"127.0.0.1:{sites.Follower.Clients}" ] |> ignore

                do! waitUntilReady server
                do! create server "kept"
                use leader = new Client(sites.Leader.Head.Clients, Launch.table)
                use follower = new Client(sites.Follower.Clients, Launch.table)
                let! revision = leader.Put("mark", "")
                do! follower.WaitForRevision revision
                do! sites.Nodes[1].Process.Kill()

                for number in 1..9 do
                    do! create server $"lost-{number}"

                do! expectCached ("kept" :: [ for number in 1..9 -> $"lost-{number}" ]) server sites.Leader.Head
                do! sites.Nodes[0].Process.Kill()
                do! sites.Restart 1
                regatta [ "site"; "promote"; "--force"; "--old-leader-stopped"; "--accept-loss"; "--yes" ]
                link.ForwardTo(Some sites.Follower.Etcd)
                do! create server "promoted"
                do! expectCached [ "kept"; "promoted" ] server sites.Follower

                regatta [ "backup"; "create"; scratch.PathOf "backups" ]
                do! create server "replaced"
                do! expectCached [ "kept"; "promoted"; "replaced" ] server sites.Follower
                regatta [ "backup"; "restore"; "--replace"; "--yes"; scratch.PathOf "backups" ]
                do! create server "restored"
                do! expectCached [ "kept"; "promoted"; "restored" ] server sites.Follower
            }))

let private shares =
    testCase "two apiservers share all objects while nodes are killed, and none loses an update" (fun () ->
        Machine.needsCommand "Kubernetes" binary

        (withProcesses (3, 1) [] (fun sites ->
            task {
                use scratch = new TempDirectory()
                use ports = Ports.Take()
                use firstServer = new ApiServer(scratch, "one", ports.Clients, List.map etcdOf sites.Leader)
                use two = new ApiServer(scratch, "two", ports.Rest, [ etcdOf sites.Follower ])

                do! waitUntilReady firstServer
                do! waitUntilReady two

                do! create firstServer "counter"
                let objects, updates = Scale.pick 30 1_000, Scale.pick 10 300

                let writing =
                    [ for name, server in [ "one", firstServer; "two", two ] ->
                          task {
                              for number in 1..objects do
                                  do! create server $"{name}-{number}"
                          }
                          :> Task ]

                let random = Random Seed.current

                while writing |> List.exists (fun (task: Task) -> not task.IsCompleted) do
                    do! sites.Restart(random.Next 4)

                do! Task.WhenAll writing
                // Without faults: an update that was lost on the way is repeated, and might count twice.
                do!
                    Task.WhenAll
                        [ for server in [ firstServer; two ] ->
                              task {
                                  for _ in 1..updates do
                                      do! count server
                              }
                              :> Task ]

                let expected =
                    List.sort (
                        "counter"
                        :: [ for name in [ "one"; "two" ] do
                                 for number in 1..objects -> $"{name}-{number}" ]
                    )

                for server in [ firstServer; two ] do
                    let! actual = list "" server
                    Expect.equal (actual |> List.except [ "kube-root-ca.crt" ]) expected "all objects"
                    let! _, text = server.Send(HttpMethod.Get, $"{configMaps}/counter", "")
                    Expect.stringContains text $"\"count\":\"{2 * updates}\"" "every update counts once"
            }))
            .GetAwaiter()
            .GetResult())

/// Creates the service account `shop` if it is missing, and returns a token for it.
let private tokenOf (server: ApiServer) (audience: string) =
    task {
        let accounts = "/api/v1/namespaces/default/serviceaccounts"
        let! _ = server.Send(HttpMethod.Post, accounts, """{"metadata":{"name":"shop"}}""")
        let! code, text = server.Send(HttpMethod.Post, $"{accounts}/shop/token", $$$"""{"spec":{"audiences":["{{{audience}}}"]}}""")
        Expect.equal code HttpStatusCode.Created text
        use reply = JsonDocument.Parse text
        return nonNull (reply.RootElement.GetProperty("status").GetProperty("token").GetString())
    }

let private signsIn =
    onRealNodes "service accounts of two clusters with the same issuer URL sign in, each under its own name" (fun fleet ->
        task {
            Machine.needsCommand "Kubernetes" binary
            use scratch = new TempDirectory()
            use ports = Ports.Take()
            let! store = fleet.Leader()
            use east = new ApiServer(scratch, "east", ports.Clients, [ etcdOf store.Ports ])
            use west = new ApiServer(scratch, "west", ports.Rest, [ etcdOf store.Ports ])
            let settings = ResizeArray()

            for name, server in [ "east", east; "west", west ] do
                do! waitUntilReady server
                let! _, keys = server.Send(HttpMethod.Get, "/openid/v1/jwks", "")
                let file = scratch.PathOf $"{name}.json"
                File.WriteAllText(file, keys)
                settings.Add $"{name}.issuer=https://kubernetes.default.svc,{name}.client-id=regatta"
                settings.Add $"{name}.keys-file={file},{name}.groups-claim=/kubernetes.io/namespace"

            let! node = fleet.Leader [ "--access.oidc-issuers"; String.concat "," settings ]
            let! root = node.Run "access token create root" |> output
            let account = "system:serviceaccount:default:shop"

            for rule in [ "root * admin"; $"oidc.east:{account} default write"; "group:oidc.west:default default read" ] do
                do! node.Run $"access grant {rule} --token {root}" |> succeeds

            for server, audience, line, expected in
                [ east, "regatta", "kv put k written", "revision 1"
                  west, "regatta", "kv get k", "written"
                  west, "regatta", "kv put k v", $"'oidc.west:{account}' may not"
                  east, "https://kubernetes.default.svc", "kv put k v", "other than east.client-id" ] do
                let! token = tokenOf server audience
                File.WriteAllText(scratch.PathOf "token", token)
                let! outcome = node.Run $"""{line} --token-file {scratch.PathOf "token"}"""
                Expect.stringContains (outcome.Output + outcome.Errors) expected line
        })

let tests = testList "Kubernetes" [ shares; recovers; signsIn ]
