/// A relay gains no trust from the names that it states, and cannot fill the catalogue.
module Regatta.Scenario.Tests.RegistrationTests

open System
open System.Collections.Immutable
open System.Threading.Tasks
open Expecto
open Regatta.Protocol.Replication
open Regatta.Scenario.Tests.EdgeTrustTests
open Regatta.Replication
open Regatta.Server.Catalogue
open Regatta.Server.Leadership
open Regatta.Testing
open Regatta.Testing.Sites

/// The edge registers an address, and says that it relays the call for a node with these names.
let private claim (ca: Authority) (home: Node) (names: string list) (address: string) (sign: Meeting -> Meeting) =
    task {
        use stolen = ca.Dial("edge", home.Ports.Replication)
        let metadata, headers = Metadata.MetadataClient stolen.Current.Invoker, Grpc.Core.Metadata()
        let! tables = metadata.GetAsync(MetadataRequest(), withTestTimeout ())
        headers.Add("regatta-sites-bin", Text.Encoding.UTF8.GetBytes(String.Join('\000', names) + "\n"))
        let node = SiteNode(Site = CommandProtoMapper.Id(Guid.NewGuid()), NodeId = 1UL, SiteName = names.Head, Address = address)
        let! _ = metadata.MeetAsync(sign (Meeting(HistoryId = tables.HistoryId, Node = node)), headers)
        ()
    }

let private forward = [ "access grant edge * follow,forward"; "access grant * * follow" ]

let private signedBy (ca: Authority) (name: string) (message: Meeting) =
    PromotionRights(ca.Store name, fun _ -> null).SignRegistration message

let private planted =
    simulated "a relay that registers itself under a future standby's group supplies no data and is no witness" (fun fleet ->
        task {
            let! ca, home, standby, edge = threeSites fleet "edge" forward

            for sign in [ id; signedBy ca "edge" ] do
                do! claim ca home [ "edge"; "asia" ] edge.ReplicationAddress sign

            do! ca.RunAsRoot home "access grant group:asia * follow,forward,promote" |> succeeds
            do! untilPrints "asia" (fun () -> ca.RunAsRoot standby "access list")
            let! witnesses = ca.RunAsRoot home "site witnesses home,standby,edge --yes"
            Expect.isMatch witnesses.Errors "edge.*promote" "the relay as a witness"
            do! standby.Stop()
            do! ca.RunAsRoot home "kv put tea newest --wait-for edge" |> succeeds
            do! home.Stop()
            do! standby.Start()
            do! ca.RunAsRoot standby "site promote --force --yes" |> succeeds
            let! tea = ca.RunAsRoot standby "kv get tea" |> output
            Expect.equal tea "3" "the value"
        })

let private inherited =
    onlySimulated "a node record that 1.0.0-rc.1 took from a relay does not gain 'promote', but a checked one does" (fun fleet ->
        task {
            let! ca, home, _, _ = threeSites fleet "edge" forward
            let catalogue = (nonNull home.Simulated.Process).Catalogue

            for name, isChecked in [ "planted", false; "real", true ] do
                let format = CatalogueRecordCodec.CurrentFormat

                let record =
                    SiteNodeRecord(format, Guid.NewGuid(), 1L, name, "https://127.0.0.1:2", name, [| "asia" |], IsChecked = isChecked)

                do! catalogue.RegisterNodeAsync(record, Threading.CancellationToken.None)

            do! ca.RunAsRoot home "access grant group:asia * follow,forward,promote" |> succeeds
            let sites = [ for node in catalogue.AllSiteNodes() -> node.SiteName ]
            Expect.contains sites "real" "the checked record"
            Expect.isFalse (List.contains "planted" sites) "the unchecked record is listed"
        })

let private proven =
    simulated "a relayed registration has its name only with the node's signature, and otherwise ends with the relay" (fun fleet ->
        task {
            let! ca, home, standby, edge = threeSites fleet "edge" forward
            let unreachable = [ "--replication.connect-to"; $"{Uri(home.ReplicationAddress).Authority}=127.0.0.1:1" ]
            let! _ = fleet.Follower(edge, named "shop" @ ca.Tls "shop" @ unreachable)
            let moved (message: Meeting) = Meeting(message, Node = SiteNode(message.Node, Address = "https://127.0.0.1:3"))
            do! claim ca home [ "thief" ] "https://127.0.0.1:2" (signedBy ca "thief" >> moved)

            for site in [ "site shop"; "site 127.0.0.1:3" ] do
                do! untilPrints site (fun () -> ca.RunAsRoot standby "site promote --force --dry-run")

            do! ca.RunAsRoot home "site forget edge --force --yes" |> succeeds
            let! sites = ca.RunAsRoot home "site list" |> output
            Expect.equal (sites.Contains "shop", sites.Contains "thief") (true, false) sites
        })

let private invented =
    simulated "a relay cannot fill the catalogue with invented sites" (fun fleet ->
        task {
            let! ca, home, _, _ = threeSites fleet "edge" forward

            for n in 1..80 do
                do! claim ca home ($"ghost-{n}" :: List.replicate 900 "g") "" id

            let! sites = ca.RunAsRoot home "site list -o simple" |> output
            Expect.equal (sites.Contains "ghost-50", sites.Contains "ghost-80") (true, false) "listed sites"
        })

let private quota =
    testCase "a relay can register 1,000 sites of three nodes, but not more than 2,000 sites, even at once" (fun () ->
        let node relay (site: Guid) id =
            SiteNodeRecord(1, site, id, "shop-1000", "https://n1.shop-1000.example.org:8444", "n1", [| "shop-1000" |], ClaimedBy = relay)

        let admitted (sites: int) (nodes: int64) relay =
            let listing =
                [ for site in List.init sites (fun _ -> Guid.NewGuid()) do
                      for id in 1L .. nodes -> node "relay" site id ]

            let quota, unfinished = NodeRegistrationQuota(fun () -> ImmutableArray.CreateRange listing), TaskCompletionSource()
            let writes = List.init 10 (fun _ -> quota.WriteAsync(node relay (Guid.NewGuid()) 1L, fun () -> unfinished.Task))
            writes |> List.filter (_.IsCompleted >> not) |> List.length

        Expect.equal [ admitted 1000 3L "relay"; admitted 1997 1L "relay"; admitted 2000 1L "other" ] [ 10; 3; 10 ] "of ten new sites")

let tests = testList "registrations" (quota :: inherited :: List.map Tier.medium [ planted; proven; invented ])
