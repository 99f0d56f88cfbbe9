/// The gateways of docs/how-to/grpc.md, with the current gRPC libraries for Python and Node.js, and Debian's for Go.
module Regatta.EndToEnd.Tests.GatewayTests

open System
open System.IO
open Expecto
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Testing.Sites
open Regatta.EndToEnd.Tests.Http
open Regatta.EndToEnd.Tests.Packaging

let private page = "docs/how-to/grpc.md"

/// Runs the page's commands for a language, and returns the last one, which starts the gateway, without its arguments.
let private build (scratch: TempDirectory) (language: string, prepare: string list) =
    let blocks = Page.blocks "sh" page "Keep a copy of a table"

    let commands =
        (blocks |> List.find _.StartsWith($"# {language}\n", StringComparison.Ordinal)).Trim().Split '\n' |> List.ofArray

    let directory = scratch.PathOf language

    let copy =
        [ $"cp -r docs/examples/grpc '{directory}'"; $"cp -r src/Regatta.Protocol/protos '{directory}'"; $"cd '{directory}'" ]

    let steps =
        commands
        |> List.take (commands.Length - 1)
        |> List.except [ "go mod tidy"; "go mod init gateway"; "pip install grpcio-tools" ]

    Page.run scratch [] (copy @ prepare @ steps)
    directory, (List.last commands).Split ' ' |> Array.takeWhile ((<>) "default") |> List.ofArray

let private certify (fleet: Fleet) (site: string) =
    let file (name: string) = fleet.Path $"pki/{name}"
    Directory.CreateDirectory(file "") |> ignore

    await (regatta $"""certs create --dir {file ""} --site {site} --nodes 127.0.0.1 --clients {site}-admin""" |> output)
    |> ignore

    for extension in [ "crt"; "key" ] do
        File.Move(file $"127.0.0.1.{extension}", file $"{site}.{extension}")

    named site
    @ [ "--tls.cert"
        file $"{site}.crt"
        "--tls.key"
        file $"{site}.key"
        "--tls.ca"
        file "ca.crt"
        "--tls.client-auth=false" ]

let tests =
    testCase "gateways in Python, Node.js and Go list once, through a rolling restart, a token's rotation and a failover" (fun () ->
        List.iter (Machine.needsCommand page) [ "python3"; "npm"; "go"; "protoc"; "protoc-gen-go"; "protoc-gen-go-grpc" ]
        use scratch = new TempDirectory()
        let programs = List.map (build scratch) [ "Python", []; "Node.js", []; "Go", GeneratedClientTests.debianGoModules ]

        use fleet = Fleet.Real InProcess
        let eu = fleet.LeaderSite(3, certify fleet "eu")
        await (Fleet.Start eu)
        let us, ap = fleet.FollowerSite(eu, 1, certify fleet "us").Head, fleet.FollowerSite(eu, 1, certify fleet "ap").Head
        await (Fleet.Start [ us; ap ])
        let pki, tokenFile = fleet.Path "pki", fleet.Path "gateway.token"
        let admin = $"--cacert {pki}/ca.crt --cert {pki}/eu-admin.crt --key {pki}/eu-admin.key"
        let run (node: Node) (line: string) = await (node.Run $"{line} {admin}" |> output)
        let runAll node lines = List.iter (run node >> ignore) lines
        runAll eu[0] [ "access grant eu-admin * admin"; "access grant gateway default read --prefix routes/" ]
        runAll eu[0] [ for site in [ "eu"; "us"; "ap" ] -> $"access grant group:{site} * follow,forward,promote" ]
        let firstToken = run eu[0] "access token create gateway"
        File.WriteAllText(tokenFile, firstToken)
        runAll eu[0] [ "kv put routes/first 1"; "kv put secret 1" ]

        let sites =
            [ for name, nodes in [ "eu", eu; "us", [ us ]; "ap", [ ap ] ] ->
                  $"""{name}={String.Join(',', List.map (fun (node: Node) -> node.Endpoint) nodes)}""" ]

        let environment =
            [ $"REGATTA_CACERT={pki}/ca.crt"; $"REGATTA_TOKEN_FILE={tokenFile}"; "no_proxy=*"; "no_grpc_proxy=127.0.0.1" ]

        let gateways =
            [ for directory, command in programs ->
                  new BackgroundProcess("env", [ "-C"; directory ] @ environment @ command @ [ "default"; "routes/" ] @ sites) ]

        let expected = ResizeArray<string>()

        let expect (line: string) =
            expected.Add line

            for gateway in gateways do
                let changes () =
                    gateway.Lines |> List.filter (fun text -> List.contains (text.Split(' ')[0]) [ "listed"; "put"; "delete" ])

                await (gateway.WaitUntil($"a gateway prints '{line}'", fun () -> changes().Length >= expected.Count))
                Expect.equal (changes ()) (List.ofSeq expected) $"what a gateway has printed: %A{gateway.Lines}"

        try
            expect "listed 1 keys"
            File.WriteAllText(tokenFile, run eu[0] "access token create gateway")

            let id =
                Convert.ToHexStringLower(Security.Cryptography.SHA256.HashData(Text.Encoding.UTF8.GetBytes firstToken)).Substring(0, 16)

            runAll eu[0] [ $"access token delete gateway --id {id}"; "kv put routes/rotated 1" ]
            expect "put routes/rotated"

            for index, node in List.indexed eu do
                await (node.Stop())
                runAll eu[(index + 1) % 3] [ $"kv put routes/{index} 1" ]
                expect $"put routes/{index}"
                await (node.Start())

            runAll eu[0] [ "kv del routes/first --wait-for us,ap" ]
            expect "delete routes/first"
            eu |> List.iter (fun node -> await (node.Stop()))
            runAll us [ "site promote --force --yes"; "kv put routes/promoted 1" ]
            expect "put routes/promoted"

            // A failover that loses what the gateways have seen makes them list again.
            await (untilPrints "1" (fun () -> ap.Run $"kv get routes/promoted {admin}"))
            [ us; ap ] |> List.iter _.Link.Close()
            runAll us [ "kv put routes/lost 1" ]
            expect "put routes/lost"
            await (us.Stop())
            runAll ap [ "site promote --force --yes" ]
            expect "listed 5 keys"
        finally
            gateways |> List.iter (fun gateway -> (gateway :> IDisposable).Dispose()))
