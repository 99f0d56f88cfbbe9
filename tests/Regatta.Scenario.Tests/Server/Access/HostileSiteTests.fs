/// The key of a site that may only follow sends random messages, made of the real ids, names and addresses of all sites.
module Regatta.Scenario.Tests.HostileSiteTests

open System
open System.Threading.Tasks
open Expecto
open Google.Protobuf
open Google.Protobuf.Reflection
open Grpc.Core
open Regatta.Scenario.Tests.HostileCalls
open Regatta.Protocol
open Regatta.Testing
open Regatta.Testing.Sites

let private replicationMethods = methods |> List.filter (fun method -> method.Service.File.Package = "replication.v1")

let private clientMethods =
    methods |> List.filter (fun method -> List.contains method.Service.Name [ "KV"; "Tables"; "Etcd"; "Releases" ])

let private randomRequest (random: Random) (history: ByteString) (sites: V1Ext.SiteReport list) addresses (method: MethodDescriptor) =
    let pick (items: 'a list) = items[random.Next items.Length]

    let valueOf (field: FieldDescriptor) =
        match field.FieldType, field.Name with
        | FieldType.Bytes, "history_id" -> Some(toLatin1 history)
        | FieldType.Bytes, ("site" | "by" | "id") -> Some(pick ($"%016d{random.Next 3}" :: [ for site in sites -> toLatin1 site.Id ]))
        | FieldType.Bytes, "table" -> Some(pick [ "default"; "$catalogue" ])
        | FieldType.Bytes, "key" -> Some(pick [ "key"; "leased" ])
        | FieldType.String, ("site_name" | "name") -> Some(pick ("ghost" :: "default" :: [ for site in sites -> site.Name ]))
        | FieldType.String, ("address" | "endpoint" | "leader_addresses") -> Some(pick ("https://127.0.0.1:1" :: addresses))
        | FieldType.Bool, _ -> Some(pick [ "true"; "false" ])
        | FieldType.UInt32, _ -> Some(pick [ "0"; "1"; "4294967295" ])
        | (FieldType.UInt64 | FieldType.Int64), _ -> Some(string (pick [ 0L; 1L; 1L; 2L; 7L; 1L <<< 30; 1L <<< 45; Int64.MaxValue ]))
        | _ -> None

    let choices =
        [ for oneof in method.InputType.Oneofs do
              if not oneof.IsSynthetic then yield! oneof.Fields ]

    buildMessage valueOf 3 (pick (None :: List.map Some choices)) method.InputType

let private hostileSiteTest (during: string, promotion: string option) =
    onlySimulated $"random messages with the key of an edge change nothing elsewhere, {during}" (fun fleet ->
        task {
            let secured = StolenSiteTests.SecuredFleet fleet
            let! home = fleet.Leader(secured.Site "home")
            let rules = [ "root * admin"; "home * follow,forward,promote"; "relay * follow,forward,promote"; "eu-2 * follow" ]
            do! runAll (secured.RunAsRoot home) [ yield! List.map ((+) "access grant ") rules; "kv put key 1"; "kv put leased 1 --ttl 1h" ]
            let! standby = fleet.Follower(home, secured.Site "relay")
            let! edge = fleet.Follower(home, secured.Site "eu-2")
            do! untilPrints "Healthy: 3 sites" (fun () -> secured.RunAsRoot standby "status")
            do! edge.Stop()

            let sitesAt (node: Node) =
                task {
                    use admin = secured.Connect("root", node.Ports.Clients)
                    let! reply = V1Ext.Site.SiteClient(admin.Current.Invoker).SitesAsync(V1Ext.SitesRequest(), withTestTimeout ())
                    return List.ofSeq reply.Sites
                }

            let others (sites: V1Ext.SiteReport list) =
                List.sort
                    [ for site in sites do
                          if site.Name <> "eu-2" then site.Name, toLatin1 site.Id, site.Endpoint ]

            let! before = sitesAt home
            let! rulesBefore = secured.RunAsRoot home "access list" |> output
            use toHome = secured.Connect("eu-2", home.Ports.Replication)
            use toStandby = secured.Connect("eu-2", standby.Ports.Replication)

            let! listing =
                Replication.Metadata.MetadataClient(toHome.Current.Invoker).GetAsync(Replication.MetadataRequest(), withTestTimeout ())

            let next =
                randomRequest (Random Seed.current) listing.HistoryId before [ home.ReplicationAddress; standby.ReplicationAddress ]

            let attack (port: CallInvoker) : Task =
                task {
                    let empty = Replication.ReportBatch(Delta = Replication.ReportDelta())
                    let! receipt = Replication.Metadata.MetadataClient(port).SendReportsAsync(empty, withTestTimeout ())

                    for method in clientMethods @ List.collect (List.replicate 3) replicationMethods do
                        let request = next method

                        // Without this, no report counts.
                        match request with
                        | :? Replication.ReportBatch as batch -> batch.NotBefore <- receipt.Answered
                        | _ -> ()

                        // A stream may have nothing to say.
                        let! status, text = callWithin (TimeSpan.FromMilliseconds 200.) port (Metadata()) method request
                        if status = StatusCode.Internal || status = StatusCode.Unknown then failtest $"{method.FullName} {request}: {text}"
                }

            let rounds count =
                task {
                    for _ in 1..count do
                        do! Task.WhenAll(attack toHome.Current.Invoker, attack toStandby.Current.Invoker)
                }

            do! rounds 5
            let attacking = rounds 5
            if promotion.IsSome then do! secured.RunAsRoot standby promotion.Value |> succeeds
            do! attacking

            let leader, follower = if promotion.IsSome then standby, home else home, standby
            let! written = secured.RunAsRoot leader "kv put next 2 -o simple" |> output
            do! untilPrints "2" (fun () -> secured.RunAsRoot follower "kv get next -o simple")
            let isForced = promotion |> Option.exists _.Contains("--force")
            if not isForced then Expect.isMatch written @"^revision \d$" "the next revision: there was no history break"

            for node in [ leader; follower ] do
                let! after = sitesAt node
                Expect.equal (others after) (others before) "the other sites"
                let! rules = secured.RunAsRoot node "access list" |> output
                Expect.equal rules rulesBefore "the rules"

                for key in [ "key"; "leased" ] do
                    let! value = secured.RunAsRoot node $"kv get {key}" |> output
                    Expect.equal value "1" key
        })

let tests =
    [ "on a quiet day", None
      "during a handover", Some "site promote"
      "during a forced promotion", Some "site promote --force --yes" ]
    |> List.map (hostileSiteTest >> Tier.medium)
    |> testList "hostile site"
