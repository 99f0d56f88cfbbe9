/// Sites with TLS on every port: certificates that are replaced, tools that are not ours, and connections that make no sense.
module Regatta.EndToEnd.Tests.CertificateTests

open System
open System.Diagnostics
open System.IO
open System.Net.Security
open System.Net.Sockets
open System.Threading
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Protocol
open Regatta.Protocol.V1
open Regatta.Security
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Testing.Sites

let private timeout = TimeSpan.FromSeconds 60.0

/// A node's options for these files.
let private tls (files: CertificateFiles) = [ "--tls.cert"; files.Certificate; "--tls.key"; files.Key; "--tls.ca"; files.Authorities ]

let private connect (site: Site) index certificates = new Client(site.Port index, Launch.table, timeout, certificates)

/// Whether a node and a client with these certificates accept each other.
let private canConnect (site: Site) index certificates =
    task {
        use client = connect site index certificates

        try
            let! _ = client.Status()
            return true
        with :? RpcException ->
            return false
    }

/// Waits until all nodes have read their changed files again.
let private untilAll (site: Site) certificates isAccepted =
    task {
        for index in Site.All do
            let mutable waits = true

            while waits do
                let! isNow = canConnect site index certificates
                waits <- isNow <> isAccepted
                if waits then do! Task.Delay(Readers.retryDelay, TimeProvider.System)
    }

/// Reads and writes until stopped, with a new connection after so many calls: how many there were, and what failed.
let private runLoad site index certificates callsPerConnection (stop: CancellationToken) =
    task {
        let failures = ResizeArray<string>()
        let mutable count = 0

        while not stop.IsCancellationRequested do
            use client = connect site index certificates
            let mutable remaining = callsPerConnection

            while remaining > 0 && not stop.IsCancellationRequested do
                remaining <- remaining - 1
                count <- count + 1

                try
                    if count % 2 = 0 then
                        let! _ = client.Put($"key{index}", string count)
                        ()
                    else
                        let! _ = client.Get($"key{index}", count % 4 = 1)
                        ()
                with :? RpcException as e ->
                    failures.Add $"node {index + 1}, call {count}: {e.Status}"

        return count, List.ofSeq failures
    }

let private replaced =
    taskCase "the CA and all certificates of a site are replaced under load, and no call fails" (fun () ->
        task {
            use scratch = new TempDirectory()
            let issued = IssuedCertificates(scratch.PathOf "certificates")
            issued.CreateAuthority "former"
            issued.CreateAuthority "next"
            issued.Trust("trusted", [ "former" ])
            issued.Issue("former", "node", [ "127.0.0.1" ])
            issued.Issue("former", "client", [])
            issued.Issue("former", "late", [])
            issued.Issue("next", "early", [])
            let clientStore = issued.Store(Some "client", "trusted")

            use site = new Site(tls (issued.Files(Some "node", "trusted")), certificates = clientStore)

            do! site.StartAll()
            use stop = new CancellationTokenSource()

            let load =
                [ for index in Site.All do
                      runLoad site index clientStore 10 stop.Token
                      runLoad site index clientStore Int32.MaxValue stop.Token ]

            // As docs/how-to/security.md says: first trust both, then replace, then trust the next one only.
            issued.Trust("trusted", [ "former"; "next" ])
            do! untilAll site (issued.Store(Some "early", "trusted")) true
            issued.Issue("next", "node", [ "127.0.0.1" ])
            do! untilAll site (issued.Store(Some "early", "next")) true
            let oldExpiry = clientStore.Current.NotAfter
            issued.Issue("next", "client", [], 0.1)

            while clientStore.Current.NotAfter = oldExpiry do
                do! Task.Delay(Readers.retryDelay, TimeProvider.System)

            issued.Trust("trusted", [ "next" ])
            do! untilAll site (issued.Store(Some "late", "next")) false
            stop.Cancel()
            let! results = Task.WhenAll load
            Report.record $"certificates replaced under load: {results |> Array.sumBy fst} calls"

            match results |> Seq.collect snd |> List.ofSeq with
            | [] -> ()
            | failures -> site.Fail(String.concat Environment.NewLine ("calls failed:" :: List.truncate 20 failures))

            // Nodes get to know each other again with the new certificates.
            for index in Site.All do
                do! site.Kill [ index ]
                site.Start index
                do! site.WaitUntilReady()

            let! _ = site.WaitForAgreement()
            ()
        })

let private revoked =
    onRealNodes "a right that is revoked at the leader site ends watches and reads at a follower site" (fun fleet ->
        task {
            let issued = fleet.Certificates "certificates"
            issued.CreateAuthority "ca"
            issued.Issue("ca", "node", [ "127.0.0.1" ])
            issued.Issue("ca", "root", [])
            issued.Issue("ca", "alice", [])
            let options = tls (issued.Files(Some "node", "ca"))
            let! leader = fleet.Leader options
            let! follower = fleet.Follower(leader, options)
            use root = new Client(leader.Ports.Clients, Launch.table, timeout, issued.Store(Some "root", "ca"))
            use alice = new Client(follower.Ports.Clients, Launch.table, timeout, issued.Store(Some "alice", "ca"))

            let reads () =
                task {
                    try
                        let! _ = alice.Get("key", false)
                        return true
                    with :? RpcException as e when e.StatusCode = StatusCode.PermissionDenied || e.StatusCode = StatusCode.NotFound ->
                        return false
                }

            let until (expected: bool) = eventually $"alice may read: {expected}" ((=) expected) reads
            let right = V1Ext.AccessRule(Who = "alice", Tables = Launch.table, Read = true)
            let! _ = root.Access.GrantAsync(V1Ext.AccessRule(Who = "root", Tables = "*", Admin = true))
            let! _ = root.Access.GrantAsync(V1Ext.AccessRule(Who = "node", Tables = "*", Follow = true))
            do! until false
            let! _ = root.Access.GrantAsync right
            do! until true
            use watch = alice.Kv.Watch()
            do! watch.RequestStream.WriteAsync(WatchRequest(Create = WatchCursor().ToRequest Launch.table))
            let! _ = watch.ResponseStream.MoveNext CancellationToken.None
            Expect.isTrue watch.ResponseStream.Current.Created "it watches"
            let stopwatch = Stopwatch.StartNew()
            let! _ = root.Access.RevokeAsync right

            while isNull watch.ResponseStream.Current.End do
                let! isOpen = watch.ResponseStream.MoveNext CancellationToken.None
                Expect.isTrue isOpen "the watch ends before its stream"

            Report.record
                $"a watch at a follower site ended {stopwatch.Elapsed.TotalSeconds:f2} s after its right was revoked at the leader site"

            Expect.equal (enum<StatusCode> watch.ResponseStream.Current.End.Code) StatusCode.PermissionDenied "the reason"
            do! until false
        })

/// What a tool that is not ours gets at a port with a certificate, or without one.
let private tools: (string * (string -> string list -> CommandOutput) * (CommandOutput -> bool)) list =
    // MemberList, with an empty message.
    let grpc (address: string) certificate =
        Machine.run
            timeout
            "bash"
            ([ "-c"
               "printf '\\0\\0\\0\\0\\0' | curl --silent --show-error --verbose --noproxy '*' --http2 --data-binary @- --output /dev/null -H 'content-type: application/grpc' -H 'te: trailers' \"$@\""
               "curl"
               $"https://{address}/regatta.v1.Cluster/MemberList" ]
             @ certificate)

    let handshake (address: string) certificate =
        let renamed =
            certificate
            |> List.map (function
                | "--cacert" -> "-CAfile"
                | "--cert" -> "-cert"
                | "--key" -> "-key"
                | file -> file)

        // A node checks the client's certificate after openssl's part of the handshake, so only an answer shows that the client is in: to the beginning of
        // HTTP/2, and a frame that ends the connection.
        let frames = @"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\4\0\0\0\0\0\0\0\10\7\0\0\0\0\0\0\0\0\0\0\0\0\0"
        let request = $"printf '{frames}' | openssl s_client -quiet -alpn h2 -verify_return_error \"$@\""
        Machine.run timeout "bash" ([ "-c"; request; "openssl"; "-connect"; address ] @ renamed)

    [ "curl", grpc, (fun output -> output.Error.Contains("grpc-status: 0", StringComparison.Ordinal))
      "openssl s_client", handshake, (fun output -> output.Out.Length > 0) ]

let private foreignTools =
    taskCase "curl and openssl get in with a certificate of the right CA only" (fun () ->
        task {
            use scratch = new TempDirectory()
            let issued = IssuedCertificates(scratch.PathOf "certificates")
            issued.CreateAuthority "ca"
            issued.CreateAuthority "stranger-ca"
            issued.Issue("ca", "node", [ "127.0.0.1" ])
            issued.Issue("ca", "client", [])
            issued.Issue("stranger-ca", "stranger", [])
            use ports = Ports.Take()
            Regatta.Testing.Sites.OpenSite.create [ scratch.PathOf "data" ]
            use! _ = Rounds.startReady (Launch.leader (scratch.PathOf "data") ports (tls (issued.Files(Some "node", "ca"))))

            for name, call, isAccepted in tools do
                Machine.needsCommand name (name.Split(' ')[0])

                for certificate, expected in [ Some "client", true; Some "stranger", false; None, false ] do
                    let files = issued.Files(certificate, "ca")
                    let certificateArgs = if certificate.IsSome then [ "--cert"; files.Certificate; "--key"; files.Key ] else []
                    let output = call $"127.0.0.1:{ports.Clients}" ([ "--cacert"; files.Authorities ] @ certificateArgs)
                    Expect.equal (isAccepted output) expected $"{name} with %A{certificate}: {output.Error}{output.Out}"
        })

/// One connection that makes no sense to a node, or ends too early.
let private sendGarbage (random: Random) (port: int) =
    task {
        try
            use client = new TcpClient(NoDelay = true)
            do! client.ConnectAsync("127.0.0.1", port)
            let stream = client.GetStream()
            let noise = Array.zeroCreate<byte>(random.Next 600)
            random.NextBytes noise

            match random.Next 8 with
            | 0 -> ()
            | 1 -> do! stream.WriteAsync(ReadOnlyMemory(Array.append "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"B noise))
            | 2 -> do! stream.WriteAsync(ReadOnlyMemory(Array.append "GET /readyz HTTP/1.1\r\n"B noise))
            // The header of a TLS handshake.
            | 3 -> do! stream.WriteAsync(ReadOnlyMemory(Array.append [| 0x16uy; 3uy; 1uy; 2uy; 0uy; 1uy |] noise))
            | 4 ->
                use tls = new SslStream(stream, true, (fun _ _ _ _ -> true))
                do! tls.AuthenticateAsClientAsync "127.0.0.1"
                do! tls.WriteAsync(ReadOnlyMemory noise)
            | _ -> do! stream.WriteAsync(ReadOnlyMemory noise)

            // Half of them end with a reset.
            if random.Next 2 = 0 then client.LingerState <- LingerOption(true, 0)
        with
        | :? IOException
        | :? SocketException
        | :? System.Security.Authentication.AuthenticationException -> ()
    }

let private residentBytes (node: NodeProcess) =
    Needs.linux "/proc"

    File.ReadLines $"/proc/{node.Id}/status"
    |> Seq.pick (fun line ->
        if line.StartsWith("VmRSS:", StringComparison.Ordinal) then
            Some(1024L * int64 (line.Split(' ', StringSplitOptions.RemoveEmptyEntries)[1]))
        else
            None)

/// More than a node's memory varies by itself, and less than 1 KB for each connection of the long set.
let private maxGrowthBytes = 64L <<< 20

let private fuzzed =
    [ for hasTls in [ false; true ] do
          let kind = if hasTls then "with TLS" else "without TLS"

          taskCase $"a node {kind} gets over connections with nonsense at each of its ports" (fun () ->
              task {
                  use scratch = new TempDirectory()
                  let issued = IssuedCertificates(scratch.PathOf "certificates")
                  issued.CreateAuthority "ca"
                  issued.Issue("ca", "node", [ "127.0.0.1" ])
                  issued.Issue("ca", "client", [])
                  let clientStore = if hasTls then Some(issued.Store(Some "client", "ca")) else None
                  let options = if hasTls then tls (issued.Files(Some "node", "ca")) else []
                  use site = new Site(options, ?certificates = clientStore)
                  do! site.StartAll()
                  let node = site.Node 0
                  let ports = [ site.Port 0; site.Nodes[0].Ports.Replication; site.Nodes[0].Ports.Raft; site.Rest 0 ]
                  let count = Scale.pick 400 100_000

                  let send parts =
                      task {
                          for port in ports do
                              let randoms = Array.init 20 (fun index -> Random(Seed.current + port + index))

                              let! _ =
                                  randoms
                                  |> Array.map (fun random ->
                                      task {
                                          for _ in 1 .. count / parts / randoms.Length do
                                              do! sendGarbage random port
                                      })
                                  |> Task.WhenAll

                              ()
                      }

                  do! send 2
                  let before = residentBytes node
                  do! send 2
                  let after = residentBytes node

                  Report.record
                      $"{count} connections with nonsense at each port {kind}: {before >>> 20} MiB after half of them, {after >>> 20} MiB at the end"

                  Expect.isFalse node.HasExited "the node runs"
                  Expect.equal node.InternalErrors [] "what it asks to be told of"
                  Expect.isLessThan (after - before) maxGrowthBytes $"bytes that it grew by (seed {Seed.current})"
                  let! _ = site.Clients[0].Put("key", "value")
                  let! _ = site.WaitForAgreement()
                  ()
              }) ]

let tests = testList "certificates" (replaced :: revoked :: foreignTools :: fuzzed)
