/// R4: a site is an identity with rights, and a CA that is removed lets nobody stay.
module Regatta.Scenario.Tests.SiteRightsTests

open System
open System.IO
open System.Text.Json.Nodes
open System.Threading
open System.Threading.Tasks
open Expecto
open Google.Protobuf
open Grpc.Core
open Regatta.Protocol
open Regatta.Protocol.Replication
open Regatta.Security
open Regatta.Server.Leadership
open Regatta.Testing
open Regatta.Testing.Sites

let tls (files: CertificateFiles) = [ "--tls.cert"; files.Certificate; "--tls.key"; files.Key; "--tls.ca"; files.Authorities ]

let runAs (files: CertificateFiles) (node: Node) (line: string) =
    node.Run $"{line} --cacert {files.Authorities} --cert {files.Certificate} --key {files.Key}"

/// The status of every method of the replication port for an empty request.
let private callAll (port: CallInvoker) =
    let raw = Marshallers.Create<byte array>(id, id)

    task {
        let statuses = ResizeArray()

        for service in
            [ Log.Descriptor
              Snapshot.Descriptor
              Replication.Metadata.Descriptor
              V1.KV.Descriptor
              V1Ext.Etcd.Descriptor
              V1Ext.Releases.Descriptor ] do
            for method in service.Methods |> Seq.filter (fun method -> not method.IsClientStreaming) do
                let called = Method<byte array, byte array>(MethodType.ServerStreaming, service.FullName, method.Name, raw, raw)
                use call = port.AsyncServerStreamingCall(called, null, withTestTimeout (), [||])
                let! status = statusOf (call.ResponseStream.MoveNext CancellationToken.None)
                statuses.Add(method.FullName, status)

        return List.ofSeq statuses
    }

let private rights =
    onRealNodes "a site needs rights to follow, forward and be promoted, and forged announcements of an epoch stop nothing" (fun fleet ->
        task {
            let issued = fleet.Certificates "certificates"
            issued.CreateAuthority "ca"
            issued.Issue("ca", "root", [])

            for name in [ "home"; "standby"; "edge"; "web" ] do
                issued.Issue("ca", name, [ "127.0.0.1" ])

            let files name = issued.Files(Some name, "ca")
            let root = runAs (files "root")
            let audit = Path.Combine(fleet.Path "certificates", "audit")
            let! home = fleet.Leader(tls (files "home") @ [ "--audit.file"; audit ])

            for rule in [ "root * admin"; "home * follow,forward,promote"; "standby * follow,forward"; "edge * follow" ] do
                do! root home $"access grant {rule}" |> succeeds

            let! standby = fleet.Follower(home, tls (files "standby"))
            let! edge = fleet.Follower(home, tls (files "edge"))

            use web = dial home.Ports.Replication (Some(issued.Store(Some "web", "ca")))
            let! statuses = callAll web.Current.Invoker
            Expect.isEmpty (statuses |> List.filter (snd >> (<>) StatusCode.PermissionDenied)) "calls that a web server may make"

            do! root home "access grant root default write" |> succeeds
            do! root standby "kv put a 1" |> succeeds
            let! forwarded = root edge "kv put a 2"
            Expect.stringContains forwarded.Errors "lacks the right 'forward'" "a write at a site that may only follow"
            do! untilPrints "no follower site may be promoted" (fun () -> root home "status --all")

            for line in [ "site promote"; "site promote --force --yes" ] do
                let! refused = root standby line
                Expect.stringContains refused.Errors "lacks the right 'promote'" line

            do! root home "access grant standby * follow,forward,promote" |> succeeds
            do! root home "access grant marker * read" |> succeeds

            for site in [ standby; edge ] do
                do! untilPrints "marker" (fun () -> root site "access list")

            // A site that may only follow tries to stop the leader site.
            use hostile = dial home.Ports.Replication (Some(issued.Store(Some "edge", "ca")))
            let metadata = Replication.Metadata.MetadataClient hostile.Current.Invoker
            let! tables = metadata.GetAsync(MetadataRequest(), withTestTimeout ())
            let stranger = ByteString.CopyFrom(Guid.NewGuid().ToByteArray())

            let appoint =
                AppointRequest(HistoryId = tables.HistoryId, Node = SiteNode(Site = stranger, Address = "https://127.0.0.1:1"))

            do!
                metadata.AppointAsync(appoint, withTestTimeout ()).ResponseAsync
                |> expectStatus StatusCode.PermissionDenied "a handover"

            let farAhead = BreakRequest(HistoryId = tables.HistoryId, Table = bytes "default", Above = 4_000_000_000_000_000UL)

            do!
                metadata.BreakAsync(farAhead, withTestTimeout ()).ResponseAsync
                |> expectStatus StatusCode.FailedPrecondition "a large jump"

            let impostor = fleet.Certificates "impostor"
            impostor.CreateAuthority "ca"
            impostor.Issue("ca", "standby", [ "127.0.0.1" ])

            let announcement (signer: CertificateStore option) =
                let meeting = Meeting(HistoryId = tables.HistoryId, Epoch = Mvcc.SiteEpoch(Number = 7UL, Site = stranger, By = stranger))
                signer |> Option.iter (fun store -> PromotionRights(store, fun _ -> null).Sign meeting)
                meeting

            let altered = announcement (Some(issued.Store(Some "standby", "ca")))
            altered.Epoch.Number <- 8UL

            for reason, forged in
                [ "not signed", announcement None
                  "signed without the right", announcement (Some(issued.Store(Some "edge", "ca")))
                  "signed with the right name, of another CA", announcement (Some(impostor.Store(Some "standby", "ca")))
                  "changed after it was signed", altered ] do
                let! reply = metadata.MeetAsync(forged, withTestTimeout ())
                Expect.equal reply.Epoch.Number 0UL $"the epoch after an announcement that is {reason}"

            do! root home "kv put a 3" |> succeeds
            let! status = root home "status --all"
            Expect.stringContains (status.Output + status.Errors) "claims to lead in epoch 7" "the status"
            Expect.isFalse ((status.Output + status.Errors).Contains "no follower site may") "one may be promoted now"

            do! home.Stop()

            let lines =
                [ for line in File.ReadAllLines audit ->
                      let field (name: string) = string ((nonNull (JsonNode.Parse line))[name])
                      field "site", field "call", field "result" ]

            Expect.contains lines ("web", "Log.Replicate", "PermissionDenied") "a refused call"
            Expect.contains lines ("standby", "Log.Follow", "Admitted") "an allowed call"
            Expect.equal (lines |> List.filter ((=) ("edge", "Metadata.Meet", "Admitted"))).Length 1 "lines for many calls of one kind"

            // The former leader site reaches only a site that may not sign, and that passes the announcement on.
            do! root standby "site promote --force --yes" |> succeeds
            do! root standby "kv put a 4" |> succeeds

            do! eventually "the third site follows" (fun read -> read.Output.Trim() = "4") (fun () -> root edge "kv get a")

            standby.Link.Close()
            home.Launch()
            home.Link.Close()
            do! untilPrints "no node of the leader site answers" (fun () -> root home "status --all")
        })

let private authorities =
    onRealNodes "connections of clients, nodes and sites are closed when their CA is removed" (fun fleet ->
        task {
            let issued = fleet.Certificates "certificates"
            issued.CreateAuthority "leaked"
            issued.CreateAuthority "next"
            issued.Issue("leaked", "thief", [ "127.0.0.1" ])
            issued.Issue("next", "node", [ "127.0.0.1" ])

            for file in [ "both"; "site"; "follower" ] do
                issued.Trust(file, [ "leaked"; "next" ])

            let options name trusted = tls (issued.Files(Some name, trusted))
            let run = runAs (issued.Files(Some "node", "both"))

            // Node 3 has a certificate of the leaked CA. It is the only one that the follower site knows.
            let nodes = fleet.Site("leader", 3, [ "--tables.names"; "default" ])
            nodes[0].Launch(options "node" "site")
            nodes[1].Launch(options "node" "site")
            nodes[2].Launch(options "thief" "both")

            for node in nodes do
                do! node.WaitForReady()

            let! follower = fleet.Follower(nodes[2], options "node" "follower")
            let thief = Some(issued.Store(Some "thief", "both"))
            use client = dial nodes[0].Ports.Etcd thief
            use site = dial nodes[0].Ports.Replication thief
            use honest = dial nodes[0].Ports.Etcd (Some(issued.Store(Some "node", "both")))

            let watch (port: CallInvoker) =
                task {
                    let call = Etcd.Watch.WatchClient(port).Watch(withTestTimeout ())
                    do! call.RequestStream.WriteAsync(Etcd.WatchRequest(CreateRequest = Etcd.WatchCreateRequest(Key = bytes "a")))
                    let! _ = call.ResponseStream.MoveNext CancellationToken.None
                    return call
                }

            use! stolen = watch client.Current.Invoker
            use! allowed = watch honest.Current.Invoker
            let request = ReplicateRequest(Table = bytes "default", LeaderIndex = 1UL, Follow = true)
            use changes = Log.LogClient(site.Current.Invoker).Replicate(request, withTestTimeout ())
            let! _ = changes.ResponseStream.MoveNext CancellationToken.None

            issued.Trust("follower", [ "next" ])
            do! untilPrints "not signed by a trusted CA" (fun () -> run follower "status --all")

            issued.Trust("site", [ "next" ])

            let expectClosed reason (next: unit -> Task<bool>) =
                task {
                    let! status =
                        statusOf (
                            task {
                                while! next () do
                                    ()
                            }
                        )

                    Expect.isFalse (status = StatusCode.OK || status = StatusCode.DeadlineExceeded) $"{reason} has ended with {status}"
                }

            do! expectClosed "a client's watch" (fun () -> stolen.ResponseStream.MoveNext CancellationToken.None)
            do! expectClosed "a site's stream" (fun () -> changes.ResponseStream.MoveNext CancellationToken.None)

            do!
                until "the node with the leaked CA is cut off" (fun () ->
                    task {
                        let! isReady = nodes[2].IsReady()
                        return not isReady
                    })

            do! nodes[0].WaitForReady()

            do! eventually "the other nodes accept writes" (fun put -> put.Code = 0) (fun () -> run nodes[0] "kv put a 1")

            let! _ = allowed.ResponseStream.MoveNext CancellationToken.None
            Expect.isNonEmpty allowed.ResponseStream.Current.Events "a connection with the other CA goes on"
        })

let tests = testList "rights of sites" (List.map Tier.medium [ rights; authorities ])
