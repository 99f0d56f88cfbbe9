/// A site that may have only `eu-*` gets nothing of another table, by any call to any port.
module Regatta.Scenario.Tests.StolenSiteTests

open System
open System.Net.Http
open System.Net.Http.Headers
open System.Net.Security
open System.Net.Sockets
open System.Security.Cryptography.X509Certificates
open System.Threading
open System.Threading.Tasks
open Expecto
open Google.Protobuf
open Grpc.Core
open Regatta.Scenario.Tests.HostileCalls
open Regatta.Scenario.Tests.PlacementTests
open Regatta.Protocol
open Regatta.Testing
open Regatta.Testing.Sites

/// The methods that answer a limited site. What they tell is listed in docs/how-to/tables-per-site.md. All others must refuse it.
let private allowedMethods =
    set
        [ for service, names in
              [ "regatta.v1.Cluster", "MemberList"
                "regatta.v1.Tables", "List"
                "regatta.v1ext.Access", "GetSignIn RenewStream"
                "regatta.v1ext.Quotas", "List"
                "regatta.v1ext.Site", "Following Nodes Sites Health RecentMetrics"
                "replication.v1.Metadata", "Get Meet SendReports ListReports Inventory Revoke Offer Trace"
                "replication.v1.Invitations", "Redeem"
                "etcdserverpb.Cluster", "MemberList"
                "etcdserverpb.Maintenance", "Alarm Status"
                "etcdserverpb.Auth", "AuthStatus Authenticate" ] do
              for name in names.Split ' ' -> $"{service}.{name}" ]

let private refusal = "the site is not allowed to"

/// A report of newer data names no table, and needs a right that no limited site has.
let private isRefused (method: string) (answer: string) =
    answer.Contains refusal
    || (method = "replication.v1.Metadata.ReportNewerData" && answer.Contains "lacks the right 'promote'")

let private secret = "top-secret"

/// A CA with certificates for an administrator and some sites.
type SecuredFleet(fleet: Fleet) =
    let issued = fleet.Certificates "certificates"

    do
        issued.CreateAuthority "ca"
        issued.Issue("ca", "root", [])
        issued.Issue("ca", "eu-1", [ "edge.example" ])

        for name in [ "home"; "relay"; "eu-2" ] do
            issued.Issue("ca", name, [ "127.0.0.1" ])

    member _.Files(name: string) = issued.Files(Some name, "ca")
    member _.Connect(name: string, port: int) = dial port (Some(issued.Store(Some name, "ca")))

    member secured.Site(name: string) =
        let files = secured.Files name
        named name @ [ "--tls.cert"; files.Certificate; "--tls.key"; files.Key; "--tls.ca"; files.Authorities ]

    member secured.Tls(name: string) =
        let files = secured.Files name

        SslClientAuthenticationOptions(
            ClientCertificates = X509Certificate2Collection(X509Certificate2.CreateFromPemFile(files.Certificate, files.Key)),
            RemoteCertificateValidationCallback = RemoteCertificateValidationCallback(fun _ _ _ _ -> true)
        )

    member secured.RunAsRoot (node: Node) (line: string) =
        let files = secured.Files "root"
        node.Run $"{line} --cacert {files.Authorities} --cert {files.Certificate} --key {files.Key}"

/// Calls every method at every gRPC port, and returns the answers of the ports that have it.
let private callAllGrpc (secured: SecuredFleet) (node: Node) (headers: Metadata) values =
    task {
        let answers = ResizeArray()

        for port in [ node.Ports.Replication; node.Ports.Clients; node.Ports.Etcd ] do
            use channel = secured.Connect("eu-1", port)

            for method in methods do
                for request in requestsOf values method do
                    let! status, text = call channel.Current.Invoker headers method request
                    if status <> StatusCode.Unimplemented then answers.Add(method.FullName, text)

        return List.ofSeq answers
    }

/// The same for all operations in /openapi.json, and for the methods as JSON.
let private callAllHttp (secured: SecuredFleet) (node: Node) (token: string) values =
    task {
        let answers = ResizeArray()
        use http = new HttpClient(new SocketsHttpHandler(UseProxy = false, SslOptions = secured.Tls "eu-1"))
        http.BaseAddress <- Uri $"https://127.0.0.1:{node.Ports.Rest}"
        http.DefaultRequestHeaders.Authorization <- AuthenticationHeaderValue("Bearer", token)
        let! document = http.GetStringAsync "/openapi.json"

        for name, verb, target in routesOf document do
            use! reply = http.SendAsync(new HttpRequestMessage(HttpMethod verb, target))
            let! text = reply.Content.ReadAsStringAsync()
            answers.Add(name, text)

        for method in methods |> List.filter (fun method -> not (method.IsClientStreaming || method.IsServerStreaming)) do
            let body = JsonFormatter.Default.Format(List.head (requestsOf values method))
            use content = new StringContent(body, MediaTypeHeaderValue "application/json")
            use! reply = http.PostAsync($"/{method.Service.FullName}/{method.Name}", content)
            let! text = reply.Content.ReadAsStringAsync()
            if not (text.Contains "unimplemented") then answers.Add(method.FullName, text)

        return List.ofSeq answers
    }

let private everyCall =
    onRealNodes "every method at every port refuses another table, whichever caller and token the site names" (fun fleet ->
        task {
            let secured = SecuredFleet fleet
            let strict = [ "--rest.client-cert-auth"; "true" ]
            let home = fleet.Site("leader", 1, secured.Site "home").Head
            do! home.Start()
            let root = secured.RunAsRoot home

            do!
                runAll
                    root
                    [ "access grant root * admin"
                      "access grant * * follow,forward"
                      "access grant eu-1 * admin"
                      "table create eu-a"
                      $"kv put key {secret}"
                      $"kv put {secret} leased --ttl 1h"
                      "limit set site-tables eu-* eu-* --yes" ]

            let! token = root "access token create root -o simple" |> output
            let! relay = fleet.Follower(home, secured.Site "relay")

            for node in [ home; relay ] do
                do! node.Stop()
                node.Launch strict
                do! untilPrints secret (fun () -> secured.RunAsRoot node "kv get key")

            use client = secured.Connect("root", home.Ports.Clients)
            let! status = V1.Cluster.ClusterClient(client.Current.Invoker).StatusAsync(V1.StatusRequest(), withTestTimeout ())
            let table = status.Tables["default"]

            let secrets =
                [ for secretValue in [ bytes secret; table.ChainHash ] do
                      yield! [ toLatin1 secretValue; secretValue.ToBase64() ] ]

            let leaks (text: string) = secrets |> List.exists (fun secretValue -> text.Contains(secretValue, StringComparison.Ordinal))
            let direct, relayed = Metadata(), Metadata()

            for headers in [ direct; relayed ] do
                headers.Add("regatta-caller-bin", "root"B)
                headers.Add("authorization", $"Bearer {token}")

            // It claims to pass on a call of the leader site, and asks a relay to do the same.
            relayed.Add("regatta-sites-bin", "home\n"B)
            relayed.Add("regatta-relay", $"1.repeatable.0.{Guid.Empty:N}.{Guid.Empty:N}")

            let values =
                Map
                    [ for field in [ "table"; "name"; "wanted_tables" ] -> field, "default"
                      for field in [ "leader_index"; "start_revision"; "watch_id"; "credit" ] -> field, "1"
                      for field in [ "lease"; "id"; "ID"; "TTL"; "ttl_seconds" ] -> field, "1"
                      for field in [ "site"; "by" ] -> field, String(char 0, 16)
                      yield "key", "key"
                      yield "history_id", toLatin1 table.HistoryId
                      yield "incarnation", string table.Incarnation
                      yield "fetch", String('f', 16) ]

            for node, headers in List.allPairs [ home; relay ] [ direct; relayed ] do
                let! grpc = callAllGrpc secured node headers values
                let! http = callAllHttp secured node token values
                let all = grpc @ http
                Expect.equal (all |> List.filter (snd >> leaks)) [] "answers with content or a hash of the table"
                let unrefused = all |> List.filter (fun (name, text) -> not (allowedMethods.Contains name || isRefused name text))
                if not unrefused.IsEmpty then failtestf "neither refused nor listed as answering: %A" (List.distinct unrefused)
                let unserved = set [ for method in methods -> method.FullName ] - set (List.map fst grpc)
                Expect.equal unserved (set [ "maintenance.v1.Maintenance.Reset" ]) "methods that no port implements"

                // The same requests get the table for a site without a limit.
                use stolen = secured.Connect("eu-1", node.Ports.Replication)
                use trusted = secured.Connect("relay", node.Ports.Replication)
                let find name = methods |> List.find (fun method -> method.FullName = $"replication.v1.{name}")

                for name, request: IMessage in
                    [ "Log.Replicate", List.last (requestsOf values (find "Log.Replicate"))
                      "Log.Follow", Replication.FollowRequest(Probe = 1UL)
                      "Metadata.ListReports", List.head (requestsOf values (find "Metadata.ListReports")) ] do
                    do!
                        until $"{name} shows the table to a site that may have it" (fun () ->
                            task {
                                let! _, text = call trusted.Current.Invoker headers (find name) request
                                return leaks text
                            })

                    let! _, text = call stolen.Current.Invoker headers (find name) request
                    Expect.isFalse (leaks text) $"{name} leaks"
        })

let private restored =
    simulated "a limit ends open streams, survives a restore, and a forgotten site is refused despite a wider rule" (fun fleet ->
        task {
            let secured = SecuredFleet fleet
            let! home = fleet.Leader(secured.Site "home")
            let backup = fleet.Path "backup"
            let root = secured.RunAsRoot home
            do! runAll root [ "access grant root * admin,write"; "access grant * * follow"; "access grant eu-2 * forward"; "kv put key 1" ]
            use stolen = secured.Connect("eu-1", home.Ports.Replication)
            let request = Replication.ReplicateRequest(Table = bytes "default", LeaderIndex = 1UL, Follow = true)
            use stream = Replication.Log.LogClient(stolen.Current.Invoker).Replicate(request, withTestTimeout ())
            let! _ = stream.ResponseStream.MoveNext CancellationToken.None

            do!
                runAll
                    root
                    [ "table create eu-a"; "limit set site-tables eu-* eu-* --yes"; $"kv put key {secret}"; $"backup create {backup}" ]

            try
                while! stream.ResponseStream.MoveNext CancellationToken.None do
                    Expect.isFalse ((toLatin1 (stream.ResponseStream.Current.ToByteString())).Contains secret) "the stream leaks"
            with :? RpcException as e ->
                Expect.equal e.StatusCode StatusCode.PermissionDenied "the end of the stream"

            let! edge = fleet.Follower(home, secured.Site "eu-2")
            do! secured.RunAsRoot edge "kv put -t eu-a key 1" |> succeeds
            do! secured.RunAsRoot edge "kv get key" |> expectRefusedWith "is not at this site"
            do! root "access grant eu-2 * forward,promote" |> succeeds
            do! untilPrints secret (fun () -> secured.RunAsRoot edge "kv get key")
            do! root "site forget eu-2 --force --yes" |> succeeds
            let! rules = root "access list" |> output
            Expect.isFalse (rules.Contains "eu-2") "its rule remains"
            do! secured.RunAsRoot edge "kv put -t eu-a key 2" |> expectRefusedWith "was forgotten"

            let! next = fleet.Leader(secured.Site "home")
            do! secured.RunAsRoot next $"backup restore {backup} --replace --yes" |> succeeds
            let! placements = secured.RunAsRoot next "limit list site-tables" |> output
            Expect.stringContains placements "eu-*" "placements after a restore"
        })

let private sendReport (site: Replication.Metadata.MetadataClient) (report: V1Ext.SiteReport) : Threading.Tasks.Task =
    let delta = Replication.ReportDelta()
    delta.Reports.Add report
    site.SendReportsAsync(Replication.ReportBatch(Delta = delta), withTestTimeout ()).ResponseAsync

let private borrowed =
    onRealNodes "a site can use neither the snapshot that another site has opened, nor that site's name or id" (fun fleet ->
        task {
            let secured = SecuredFleet fleet
            let! home = fleet.Leader(secured.Site "home")
            let rules = [ "access grant root * admin"; "access grant * * follow" ]
            do! runAll (secured.RunAsRoot home) (rules @ [ "table create eu-a"; "kv put key 1"; "limit set site-tables eu-* eu-* --yes" ])
            use stolen = secured.Connect("eu-1", home.Ports.Replication)
            use trusted = secured.Connect("relay", home.Ports.Replication)
            use client = secured.Connect("root", home.Ports.Clients)
            let! status = V1.Cluster.ClusterClient(client.Current.Invoker).StatusAsync(V1.StatusRequest(), withTestTimeout ())
            let history = status.Tables["default"].HistoryId
            let idOf (filler: char) = bytes (String(filler, 16))

            let files (port: CallInvoker) (table: string) method (body: byte array) =
                let request = Replication.FilesRequest(Table = bytes table, HistoryId = history, Fetch = idOf 'f', Call = method)
                request.Incarnation <- status.Tables[table].Incarnation
                request.Request <- ByteString.CopyFrom body
                Replication.Snapshot.SnapshotClient(port).FilesAsync(request, withTestTimeout ()).ResponseAsync

            // The layouts are those of SnapshotOpen.cs and SnapshotRead.cs.
            let! opened = files trusted.Current.Invoker "default" 24u (Array.append [| 1uy |] (Array.zeroCreate 32))
            let snapshot = Array.sub (opened.Reply.ToByteArray()) 10 16
            let firstByte = Array.concat [ [| 1uy |]; snapshot; Array.zeroCreate 12; BitConverter.GetBytes 1 ]
            let! stolenFiles = files stolen.Current.Invoker "eu-a" 25u firstByte
            let! trustedFiles = files trusted.Current.Invoker "default" 25u firstByte
            Expect.equal (stolenFiles.Reply.Length, trustedFiles.Reply.Length) (2, 11) "a reply without data, and one with a byte"

            for port, id, name in [ trusted, 'r', "relay"; stolen, 'r', "eu-1"; stolen, 'x', "standby"; stolen, 'e', "eu-1" ] do
                let metadata = Replication.Metadata.MetadataClient port.Current.Invoker

                let node =
                    Replication.SiteNode(Site = idOf id, NodeId = 1UL, SiteName = name, Address = $"https://127.0.0.1:{name.Length}")

                let! _ = metadata.MeetAsync(Replication.Meeting(HistoryId = history, Node = node), withTestTimeout ())
                do! sendReport metadata (V1Ext.SiteReport(Id = idOf id, Name = name, AgeMs = 0UL))

            let! siteList = V1Ext.Site.SiteClient(client.Current.Invoker).SitesAsync(V1Ext.SitesRequest(), withTestTimeout ())
            Expect.equal [ for site in siteList.Sites -> site.Name ] [ "home"; "eu-1"; "relay" ] "sites"
        })

let private promotion =
    simulated "a forced promotion that trusts a limited site takes its tables, but not its catalogue" (fun fleet ->
        task {
            let secured = SecuredFleet fleet
            let! home = fleet.Leader(secured.Site "home")
            let rules = [ "access grant root * admin"; "access grant * * follow"; "access grant relay * promote" ]
            do! runAll (secured.RunAsRoot home) (rules @ [ "table create eu-a"; "limit set site-tables eu-* eu-* --yes" ])
            let! edge = fleet.Follower(home, secured.Site "eu-2")
            let! standby = fleet.Follower(home, secured.Site "relay")
            do! untilPrints "eu-2" (fun () -> secured.RunAsRoot standby "site promote --force --dry-run")
            do! standby.Stop()
            do! runAll (secured.RunAsRoot home) [ "access grant thief * admin"; "kv put -t eu-a key newest" ]
            do! untilPrints "thief" (fun () -> secured.RunAsRoot edge "access list")
            do! untilPrints "newest" (fun () -> secured.RunAsRoot edge "kv get -t eu-a key")
            do! home.Stop()
            do! standby.Start()
            do! secured.RunAsRoot standby "site promote --force --yes --trust-sites eu-2" |> succeeds
            let! value = secured.RunAsRoot standby "kv get -t eu-a key" |> output
            let! rules = secured.RunAsRoot standby "access list" |> output
            Expect.equal (value, rules.Contains "thief") ("newest", false) "the value, and whether the rule was taken"
        })

/// A leader site that limits `eu-*`, and lets `relay` be promoted.
let private startLimitingLeader (fleet: Fleet) (secured: SecuredFleet) =
    task {
        let! home = fleet.Leader(secured.Site "home")
        let rules = [ "access grant root * admin"; "access grant * * follow"; "access grant relay * promote" ]
        do! runAll (secured.RunAsRoot home) (rules @ [ "table create eu-a"; "limit set site-tables eu-* eu-* --yes" ])
        return home
    }

let private claims =
    simulated "a site can neither renew another site's report, nor register its address or any number of nodes" (fun fleet ->
        task {
            let secured = SecuredFleet fleet
            let! home = startLimitingLeader fleet secured
            use stolen = secured.Connect("eu-1", home.Ports.Replication)
            use trusted = secured.Connect("relay", home.Ports.Replication)
            use client = secured.Connect("root", home.Ports.Clients)
            let thief = Replication.Metadata.MetadataClient stolen.Current.Invoker
            let relay = Replication.Metadata.MetadataClient trusted.Current.Invoker
            let! status = V1.Cluster.ClusterClient(client.Current.Invoker).StatusAsync(V1.StatusRequest(), withTestTimeout ())
            let idOf (number: int) = bytes $"%016d{number}"

            // The first claim of the thief has the address of the relay.
            for number in 0..40 do
                let caller, name = if number = 0 then relay, "relay" else thief, "eu-1"
                let address = $"https://127.0.0.1:{max number 1}"
                let node = Replication.SiteNode(Site = idOf number, NodeId = 1UL, SiteName = name, Address = address)

                let! _ =
                    caller.MeetAsync(Replication.Meeting(HistoryId = status.Tables["default"].HistoryId, Node = node), withTestTimeout ())

                ()

            do! sendReport relay (V1Ext.SiteReport(Id = idOf 0, Name = "relay", AgeMs = 5000UL, Edition = 7UL))

            for sender, expected in [ thief, 0UL; relay, 9UL ] do
                let delta = Replication.ReportDelta()
                delta.Renewals.Add(Replication.ReportRenewal(Site = idOf 0, Edition = 7UL, BehindBytes = 9UL))
                let! _ = sender.SendReportsAsync(Replication.ReportBatch(Delta = delta), withTestTimeout ())
                let! siteList = V1Ext.Site.SiteClient(client.Current.Invoker).SitesAsync(V1Ext.SitesRequest(), withTestTimeout ())

                Expect.equal
                    [ for site in siteList.Sites do
                          if site.Name = "relay" then site.BehindBytes ]
                    [ expected ]
                    "the lag"

                let registered =
                    [ for site in siteList.Sites do
                          if site.Name = "eu-1" then int (site.Id.ToStringUtf8()) ]

                Expect.equal (List.sort registered) [ 2..33 ] "registered ids"
        })

let private forgottenRelay =
    simulated "a forced promotion takes nothing from a forgotten site whose address is still configured" (fun fleet ->
        task {
            let secured = SecuredFleet fleet
            let! home = startLimitingLeader fleet secured
            let! edge = fleet.Follower(home, secured.Site "eu-2")
            let upstreams = [ "--replication.leader-address"; $"{home.ReplicationAddress},{edge.ReplicationAddress}" ]
            let standby = fleet.Site("follower", 1, secured.Site "relay" @ upstreams).Head
            do! standby.Start()
            do! secured.RunAsRoot home "site forget eu-2 --force --yes" |> succeeds
            do! untilPrints "is not trusted" (fun () -> secured.RunAsRoot standby "site promote --force --dry-run")
        })

let private replaced =
    simulated "a replaced leader site that a placement matches keeps its surplus writes" (fun fleet ->
        task {
            let secured = SecuredFleet fleet
            let! home = startLimitingLeader fleet secured
            let limit = [ "access grant home * promote"; "limit set site-tables home eu-* --yes"; "access grant home * follow" ]
            do! runAll (secured.RunAsRoot home) limit
            let! standby = fleet.Follower(home, secured.Site "relay")
            do! untilPrints "home" (fun () -> secured.RunAsRoot standby "site promote --force --dry-run")
            do! standby.Stop()
            do! secured.RunAsRoot home "kv put only-here 1" |> succeeds
            do! home.Stop()
            do! standby.Start()
            do! secured.RunAsRoot standby "site promote --force --yes" |> succeeds
            home.Launch()
            do! secured.RunAsRoot standby "access grant marker * read" |> succeeds
            do! untilPrints "marker" (fun () -> secured.RunAsRoot home "access list")
            do! secured.RunAsRoot home "kv get key" |> expectRefusedWith "is not at this site"
            do! secured.RunAsRoot standby "limit set site-tables home unlimited --yes" |> succeeds
            do! untilPrints "only-here" (fun () -> secured.RunAsRoot home "site surplus --table default")
        })

let private unrecorded =
    simulated "a node warns if the leader site does not record its address" (fun fleet ->
        task {
            let secured = SecuredFleet fleet
            let! home = startLimitingLeader fleet secured
            let! edge = fleet.Follower(home, named "eu-3" @ List.skip 2 (secured.Site "eu-2"))
            do! untilPrints "has not recorded" (fun () -> secured.RunAsRoot edge "status")
        })

/// The first frame that node 1 of the site `home` sends to node 2 if its disk is empty.
let private helloFrame =
    let site = [| yield! "home"B; 0uy; yield! "raft"B |]
    let ids = Array.append (BitConverter.GetBytes 1L) (BitConverter.GetBytes 2L)
    let version = byte Regatta.Core.WireVersion.Current
    let body = Array.concat [ "RGTA"B; [| version; 0uy; byte site.Length; 0uy |]; site; ids; Array.zeroCreate 49 ]
    Array.concat [ BitConverter.GetBytes body.Length; Array.zeroCreate 12; [| 1uy; 0uy |]; body ]

let private isListening (port: int) =
    try
        use socket = new TcpClient("127.0.0.1", port)
        socket.Connected
    with :? SocketException ->
        false

let private raftPort =
    onRealNodes "the Raft port refuses a site that poses as a missing node of the leader site" (fun fleet ->
        task {
            let secured = SecuredFleet fleet
            let site = fleet.Site("leader", 3, secured.Site "home")
            site[1].Launch()
            do! until "it listens" (fun () -> Task.FromResult(isListening site[1].Ports.Raft))

            for name, isAnswered in [ "eu-1", false; "home", true ] do
                use socket = new TcpClient("127.0.0.1", site[1].Ports.Raft)
                use tls = new SslStream(socket.GetStream())
                do! tls.AuthenticateAsClientAsync(secured.Tls name)
                do! tls.WriteAsync(helloFrame, 0, helloFrame.Length)
                let! received = tls.ReadAsync(Array.zeroCreate 1, 0, 1)
                Expect.equal (received > 0) isAnswered $"{name} gets an answer"
        })

let tests =
    [ everyCall; restored; borrowed; promotion; claims; forgottenRelay; replaced; unrecorded; raftPort ]
    |> List.map Tier.medium
    |> testList "stolen site"
