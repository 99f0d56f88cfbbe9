/// An etcd port serves HTTP/1.1 beside gRPC. The client is curl.
module Regatta.EndToEnd.Tests.Etcd.HttpTests

open System
open System.IO
open System.Net.Http
open System.Text
open System.Text.RegularExpressions
open System.Threading.Tasks
open Expecto
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Testing.Sites
open Regatta.EndToEnd.Tests.Etcd.Servers
open Regatta.EndToEnd.Tests.Etcd.Site

/// The status and the body.
let curl (arguments: string list) =
    let printed = Machine.runOrFail "curl" ([ "-sS"; "--noproxy"; "*"; "-w"; "%{http_code}" ] @ arguments)
    int printed[printed.Length - 3 ..], printed[.. printed.Length - 4]

let get (ports: Ports) (path: string) = curl [ $"http://127.0.0.1:{ports.Etcd}{path}" ]

let waitForHealthy (ports: Ports) = until "a healthy etcd port" (fun () -> fst (get ports "/health") = 200)

/// In a request, 'text' stands for its base64 in double quotes.
let private encode (json: string) =
    Regex.Replace(json, "'([^']*)'", (fun regexMatch -> $"\"{Convert.ToBase64String(Encoding.UTF8.GetBytes regexMatch.Groups[1].Value)}\""))

let private post (address: string) (path: string) (json: string) = curl [ $"http://{address}/v3/{path}"; "-d"; encode json ]

/// Go's protobuf library adds spaces to JSON in some builds, so that nobody depends on its exact output.
let private compact (json: string) = Regex.Replace(json, @"(""(?:[^""\\]|\\.)*"")| ", "$1")

/// The first lines of a stream that does not end.
let private lines (address: string) (path: string) (json: string) (count: int) =
    use client = new BackgroundProcess("curl", [ "-sSN"; "--noproxy"; "*"; $"http://{address}/v3/{path}"; "-d"; encode json ])
    (until $"{count} lines of {path}" (fun () -> client.Lines.Length >= count)).GetAwaiter().GetResult()
    List.take count client.Lines |> List.map compact

/// Without what differs between any two servers. HeaderTests.fs checks those fields.
let private stripServerIds (reply: string) = Regex.Replace(reply, "\"(cluster_id|member_id)\":\"\\d+\",|,\"raft_term\":\"\\d+\"", "").Trim()

let private calls =
    [ "kv/put", """{"key":'a',"value":'>>>???'}"""
      "kv/put", """{"key":'a',"value":'2',"prev_kv":true,"unknown":1}"""
      "kv/range", """{"key":'a',"range_end":'b',"sort_order":"DESCEND","limit":"5"}"""
      "kv/range", """{"key":'a',"revision":2,"keysOnly":true}"""
      "kv/range", """{"key":'a',"revision":99}"""
      "kv/range", "{}"
      "kv/txn", """{"compare":[{"key":'b',"target":"CREATE","create_revision":"0"}],"success":[{"request_put":{"key":'b'}}]}"""
      "kv/txn", """{"compare":[{"key":'b',"target":0,"version":7}],"failure":[{"request_range":{"key":'b'}}]}"""
      "kv/deleterange", """{"key":'b',"prev_kv":true}"""
      "lease/grant", """{"ID":"7","TTL":600}"""
      "lease/grant", """{"ID":8,"TTL":600}"""
      "lease/timetolive", """{"ID":9}"""
      "lease/grant", """{"ID":9007199254740993,"TTL":600}"""
      "lease/revoke", """{"ID":9007199254740993}"""
      "kv/lease/revoke", """{"ID":8}"""
      "lease/revoke", """{"ID":8}"""
      "lease/keepalive", """{"ID":8}"""
      "lock/lock", """{"name":'door',"lease":7}"""
      "lock/unlock", """{"key":'door/7'}"""
      "election/campaign", """{"name":'chief',"lease":7,"value":'me'}"""
      "election/proclaim", """{"leader":{"name":'chief',"key":'chief/7',"rev":8,"lease":7},"value":'still me'}"""
      "election/leader", """{"name":'chief'}"""
      "kv/compaction", """{"revision":3}""" ]

let private gateway siteRole =
    Sites.test $"the gateway answers curl as etcd does, at the {siteRole}" (fun () ->
        sideBySideAt siteRole (fun etcdAddress regattaAddress ->
            task {
                let fields (status, reply: string) =
                    // etcd 3.4 has the fields of an error in another order.
                    status,
                    (if status = 200 then [ stripServerIds reply ] else List.sort (List.ofArray (reply.Trim().Trim('{', '}').Split ',')))

                for path, json in calls do
                    let (status, reply), (etcdStatus, etcdReply) = post regattaAddress path json, post etcdAddress path json
                    // etcd 3.6 no longer repeats an error's message in this field, but older clients read it.
                    let reply = if etcdReply.Contains "\"error\"" then reply else Regex.Replace(reply, "\"error\":\"[^\"]*\",", "")
                    Expect.equal (fields (status, reply)) (fields (etcdStatus, compact etcdReply)) $"{path} {json}"

                for path, json, count in
                    [ "watch", """{"create_request":{"key":'a',"range_end":'c',"start_revision":4,"prev_kv":true}}""", 2
                      "election/observe", """{"name":'chief'}""", 1 ] do
                    // The revision of a watch's header is any that is not lower than its events.
                    let read address =
                        lines address path json count |> List.map (fun line -> Regex.Replace(line, "\"header\":{[^}]*},", ""))

                    Expect.equal (read regattaAddress) (read etcdAddress) path

                for path, json, expectedText in
                    [ "lease/leases", "", """"leases":[{"ID":"7"}]"""
                      "lease/keepalive", """{"ID":7} {"ID":7}""", "\"}}\n{\"result\":{\"header\""
                      "kv/lease/timetolive", """{"ID":7,"keys":true}""", encode """"grantedTTL":"600","keys":['chief/7']"""
                      "election/resign", """{"leader":{"key":'chief/7',"rev":8}}""", "\"revision\":\"10\""
                      "cluster/member/list", "{}", $""""clientURLs":["http://{regattaAddress}"]"""
                      "maintenance/status", "{}", "\"version\":\"3.5."
                      "maintenance/alarm", "{}", "header"
                      "maintenance/defragment", "{}", "header"
                      "maintenance/hash", "{}", "\"hash\":"
                      "maintenance/hashkv", "{}", "\"hash\":"
                      "maintenance/snapshot", "", "\"blob\":"
                      "maintenance/transfer-leadership", """{"targetID":1}""", "header"
                      "auth/status", "{}", "header" ] do
                    let status, reply = post regattaAddress path json
                    Expect.equal status 200 $"{path}: {reply}"
                    Expect.stringContains reply expectedText path
            }))

let private endpoints =
    SharedSites.test "the version, health checks and metrics are served at both sites" (fun sites ->
        task {
            for ports in [ sites.Leader.Head; sites.Follower ] do
                Expect.equal (get ports "/version") (200, """{"etcdserver":"3.5.24","etcdcluster":"3.5.0"}""") "/version"
                Expect.equal (get ports "/health") (200, """{"health":"true","reason":""}""") "/health"
                Expect.equal [ get ports "/livez"; get ports "/readyz" ] [ 200, "ok\n"; 200, "ok\n" ] "/livez and /readyz"
                Expect.stringContains (snd (get ports "/metrics")) "regatta_" "/metrics"
                Expect.isMatch (snd (get ports "/metrics")) "\nprocess_resident_memory_bytes \\d+\n" "for etcdctl check datascale"
                Expect.equal (fst (get ports "/v2/keys")) 404 "the API of etcd 2"
        })

let private badRequests =
    SharedSites.test "the gateway explains bad requests, refuses web pages, and takes values of 2 MiB" (fun sites ->
        task {
            let address = $"127.0.0.1:{sites.Leader.Head.Etcd}"
            use scratch = new TempDirectory()
            File.WriteAllText(scratch.PathOf "large", encode $"""{{"key":'gateway/large',"value":'{String('v', 2 <<< 20)}'}}""")
            File.WriteAllText(scratch.PathOf "many", String.replicate 1_000_000 "{}")

            for (status, reply), expected, expectedText in
                [ post address "kv/put" """{"key":"not base64!"}""", 400, "base64"
                  post address "watch" "{", 400, "not valid JSON"
                  curl [ $"http://{address}/v3/watch"; "-d"; "@" + scratch.PathOf "many" ], 400, "at most 10000 per call"
                  post address "auth/user/list" "{}", 501, "regatta access"
                  post address "cluster/member/add" "{}", 501, "regatta node"
                  post address "kv/get" "{}", 501, "/v3/kv/range"
                  curl [ $"http://{address}/v3/kv/put"; "-H"; "Origin: http://a.example"; "-d"; encode """{"key":'page'}""" ],
                  403,
                  "web pages"
                  curl [ $"http://{address}/v3beta/kv/put"; "-d"; "@" + scratch.PathOf "large" ], 200, "revision" ] do
                Expect.equal status expected reply
                Expect.stringContains reply expectedText "the reply"
        })

let private authority =
    SharedSites.test "a gRPC call may have an :authority that is no host name" (fun sites ->
        task {
            use handler = new SocketsHttpHandler(UseProxy = false)
            use client = new HttpClient(handler)
            let url = $"http://127.0.0.1:{sites.Leader.Head.Etcd}/etcdserverpb.Maintenance/Status"

            use request =
                new HttpRequestMessage(
                    HttpMethod.Post,
                    url,
                    Version = Net.HttpVersion.Version20,
                    VersionPolicy = HttpVersionPolicy.RequestVersionExact
                )

            use empty = new ByteArrayContent(Array.zeroCreate 5)
            empty.Headers.Add("content-type", "application/grpc")
            request.Content <- empty
            request.Headers.TryAddWithoutValidation("Host", "#initially=[127.0.0.1:2379]") |> ignore
            let! reply = client.SendAsync request
            Expect.sequenceEqual (reply.TrailingHeaders.GetValues "grpc-status") [ "0" ] "the status"
        })

let private probes =
    SharedSites.test "the node probes a silent connection with TCP keep-alive" (fun sites ->
        task {
            use client = new Net.Sockets.TcpClient("127.0.0.1", sites.Follower.Etcd)
            let localPort = (nonNull client.Client.LocalEndPoint :?> Net.IPEndPoint).Port
            // The columns: local address, remote address, state, queues, and the kind of the pending timer.
            let probed = Regex $":%04X{sites.Follower.Etcd} \\w+:%04X{localPort} 01 \\S+ 02:"
            do! until "the keep-alive timer" (fun () -> probed.IsMatch(File.ReadAllText "/proc/net/tcp"))
        })

let private longTimeoutFlags = "--dial-timeout=50s --command-timeout=50s"

let private unsupported =
    SharedSites.test "etcdctl is told which command manages users and members" (fun sites ->
        task {
            for command, expectedText in
                [ "user list", "regatta access"; "auth enable", "regatta access"; "member remove 2", "regatta node" ] do
                let arguments = $"{longTimeoutFlags} --endpoints 127.0.0.1:{sites.Follower.Etcd} {command}".Split ' '
                Expect.stringContains (Machine.run (TimeSpan.FromMinutes 1.) "etcdctl" arguments).Error expectedText command
        })

let private endedWatches =
    SharedSites.test "the gateway's response ends with its last watch, and not before" (fun sites ->
        task {
            let address = $"127.0.0.1:{sites.Follower.Etcd}"
            let create, cancel = """{"create_request":{"key":'ended'}}""", """{"cancel_request":{}}"""
            let negative = """{"create_request":{"key":'ended',"start_revision":-1}}"""
            // The answer of etcd 3.6.
            let reason = "etcdserver: mvcc: required revision has been compacted"
            let refusal = $"\"watch_id\":\"-1\",\"created\":true,\"canceled\":true,\"cancel_reason\":\"{reason}\""
            Expect.stringContains (snd (post address "watch" negative)) refusal "a negative revision"
            Expect.stringContains (snd (post address "watch" (create + cancel))) "\"canceled\":true" "a cancelled watch"
            let body = encode (create + cancel + negative + create)
            use rest = new BackgroundProcess("curl", [ "-sSN"; "--noproxy"; "*"; $"http://{address}/v3/watch"; "-d"; body ])
            do! rest.WaitUntil("all answers", (fun () -> rest.Lines.Length = 4))
            post address "kv/put" """{"key":'ended'}""" |> ignore
            do! rest.WaitUntil("the event of the remaining watch", (fun () -> (List.last rest.Lines).Contains "events"))
        })

let private pausedNode =
    Sites.test "a follower site renews a lease while any one node of the leader site is paused" (fun () ->
        withProcesses (3, 1) [] (fun sites ->
            task {
                let address = $"127.0.0.1:{sites.Follower.Etcd}"
                do! waitUntilWritable sites.Follower
                post address "lease/grant" """{"ID":7,"TTL":600}""" |> ignore

                for paused, leader in [ 1, 2; 2, 3; 3, 1 ] do
                    moveLeader sites.Leader leader
                    sites.Nodes[paused - 1].Process.Pause()
                    let _, reply = post address "lease/keepalive" """{"ID":7}"""
                    sites.Nodes[paused - 1].Process.Resume()
                    Expect.stringContains reply "\"TTL\":" $"without node {paused}"
            }))

let private tls =
    onRealNodes "with TLS one port serves curl over HTTP/1.1 and HTTP/2, and etcdctl" (fun fleet ->
        task {
            let node = fleet.LeaderSite(1, [ "--tls.client-auth=false" ]).Head
            let key, certificate = fleet.Path "key.pem", fleet.Path "certificate.pem"
            let request = "req -x509 -newkey rsa:2048 -nodes -subj /CN=node -addext subjectAltName=IP:127.0.0.1".Split ' '
            Machine.runOrFail "openssl" [ yield! request; "-keyout"; key; "-out"; certificate ] |> ignore
            do! node.Start [ "--api.address"; $"https://{node.Endpoint}"; "--api.cert-filename"; certificate; "--api.key-filename"; key ]
            let url = $"https://127.0.0.1:{node.Ports.Etcd}"

            for protocol in [ "--http1.1"; "--http2" ] do
                let status, reply =
                    curl [ protocol; "--cacert"; certificate; $"{url}/v3/kv/put"; "-d"; encode """{"key":'a',"value":'1'}""" ]

                Expect.equal status 200 $"{protocol}: {reply}"

            Expect.equal
                (Machine.runOrFail "etcdctl" [ yield! longTimeoutFlags.Split ' '; "--endpoints"; url; "--cacert"; certificate; "get"; "a" ])
                "a\n1\n"
                "over gRPC"
        })

let private passwords =
    Sites.test "a token is the password of its owner, for etcdctl and the gateway, at both sites" (fun () ->
        withSites 1 (fun sites ->
            task {
                let regatta arguments =
                    (Machine.runOrFail Build.regatta (arguments @ [ "--endpoints"; $"127.0.0.1:{sites.Leader.Head.Clients}" ])).Trim()

                let etcdctl (ports: Ports) (arguments: string) =
                    let result =
                        Machine.run
                            (TimeSpan.FromMinutes 1.)
                            "etcdctl"
                            ($"{longTimeoutFlags} --endpoints 127.0.0.1:{ports.Etcd} {arguments}".Split ' ')

                    result.Out + result.Error

                Expect.stringStarts (etcdctl sites.Follower "--user anybody:x put app/a 1") "OK\n" "without rules a password is ignored"
                let root = [ "--token"; regatta [ "access"; "token"; "create"; "root" ] ]
                regatta ([ "access"; "grant"; "root"; "*"; "admin" ] @ root) |> ignore
                regatta ([ "access"; "grant"; "app"; "default"; "read,write"; "--prefix"; "app/" ] @ root) |> ignore
                let password = regatta ([ "access"; "token"; "create"; "app" ] @ root)

                let logIn (ports: Ports) =
                    post $"127.0.0.1:{ports.Etcd}" "auth/authenticate" $"""{{"name":"app","password":"{password}"}}"""

                do! until "the token at the follower site" (fun () -> (snd (logIn sites.Follower)).Contains "\"token\"")

                let read (ports: Ports) =
                    curl
                        [ $"http://127.0.0.1:{ports.Etcd}/v3/kv/range"
                          "-H"
                          $"Authorization: {password}"
                          "-d"
                          encode """{"key":'app/a'}""" ]

                for ports in [ sites.Leader.Head; sites.Follower ] do
                    for arguments, expectedText in
                        [ $"--user app:{password} put app/a 2", "OK"
                          $"--user app:{password} lock app/door echo locked", "locked"
                          $"--user app:{password} put other 2", "Error: etcdserver: permission denied"
                          $"--user app:{password} watch other", "etcdserver: permission denied"
                          $"--user root:{password} get app/a", "Error: etcdserver: authentication failed, invalid user ID or password"
                          "get app/a", "Error: etcdserver: user name is empty" ] do
                        Expect.stringContains (etcdctl ports arguments) expectedText arguments

                    Expect.equal (fst (read ports), fst (get ports "/metrics"), fst (get ports "/health")) (200, 401, 200) "with rules"

                regatta ([ "access"; "token"; "delete"; "app" ] @ root) |> ignore
                Expect.stringContains (snd (read sites.Leader.Head)) "etcdserver: invalid auth token" "a deleted token"
            }))

let tests =
    testList
        "HTTP"
        [ authority
          Tier.medium (testList "clients" [ unsupported; endedWatches; pausedNode ])
          Tier.medium (testList "curl" [ gateway LeaderSite; gateway FollowerSite; endpoints; badRequests; probes; tls; passwords ]) ]
