/// A site that may only follow changes nothing elsewhere, also at a forced promotion, and no error suggests that it should.
module Regatta.Scenario.Tests.EdgeTrustTests

open System.Text.RegularExpressions
open Expecto
open Google.Protobuf
open Grpc.Core
open Regatta.Protocol
open Regatta.Protocol.Replication
open Regatta.Scenario.Tests.SiteRightsTests
open Regatta.Server.Access
open Regatta.Testing
open Regatta.Testing.Sites

/// A CA with certificates for an administrator and some sites.
type Authority(issued: IssuedCertificates) =
    do
        issued.CreateAuthority "ca"
        issued.Issue("ca", "root", [])

        for name in [ "home"; "standby"; "edge"; "relay"; "shop"; "thief" ] do
            issued.Issue("ca", name, [ "127.0.0.1" ])

    /// Gives a stopped site a new key. Its former one gets another file name, and the result is the path of that certificate.
    member _.Rekey(name: string, formerName: string) =
        let current, former = issued.Files(Some name, "ca"), issued.Files(Some formerName, "ca")
        System.IO.File.Copy(current.Certificate, former.Certificate)
        System.IO.File.Copy(current.Key, former.Key)
        issued.Issue("ca", name, [ "127.0.0.1" ])
        former.Certificate

    /// Undoes `Rekey`.
    member _.RestoreKey(name: string, formerName: string) =
        let current, former = issued.Files(Some name, "ca"), issued.Files(Some formerName, "ca")
        System.IO.File.Copy(former.Certificate, current.Certificate, overwrite = true)
        System.IO.File.Copy(former.Key, current.Key, overwrite = true)

    member _.Tls(name: string) = tls (issued.Files(Some name, "ca"))
    member _.Store(name: string) = issued.Store(Some name, "ca")
    member _.Dial(name: string, port: int) = dial port (Some(issued.Store(Some name, "ca")))
    member _.RunAsRoot (node: Node) (line: string) = runAs (issued.Files(Some "root", "ca")) node line

let private limit = [ "limit set site-tables edge default --yes" ]

/// A leader site, a standby site and an edge site, which all have tea=3.
let threeSites (fleet: Fleet) (edgeName: string) (setUp: string list) =
    task {
        let ca = Authority(fleet.Certificates "certificates")
        let! home = fleet.Leader(named "home" @ ca.Tls "home")

        for rule in [ "root * admin"; "home * follow,forward,promote"; "standby * follow,forward,promote"; "edge * follow" ] do
            do! ca.RunAsRoot home $"access grant {rule}" |> succeeds

        for line in "kv put tea 3" :: setUp do
            do! ca.RunAsRoot home line |> succeeds

        let! standby = fleet.Follower(home, named "standby" @ ca.Tls "standby")
        let edge = fleet.Site("follower", 1, named edgeName @ [ "--replication.leader-address"; home.ReplicationAddress ]).Head
        do! edge.Start(ca.Tls "edge")
        do! untilPrints "site edge" (fun () -> ca.RunAsRoot standby "site promote --force --dry-run")
        return ca, home, standby, edge
    }

/// The holder of the edge's disk promotes it under a CA of their own, and then returns with the real certificate.
let private forge (fleet: Fleet) (ca: Authority) (edge: Node) =
    task {
        let forgedCa = Authority(fleet.Certificates "forged")
        do! edge.Stop()
        do! edge.Start(forgedCa.Tls "standby")

        for line in
            [ "site promote --force --yes --bump-revision 9000000000000"
              "kv put tea forged"
              "access grant mallory * admin"
              "access grant edge * follow,forward,promote" ] do
            do! forgedCa.RunAsRoot edge line |> succeeds

        do! edge.Stop()
        do! edge.Start(ca.Tls "edge")
    }

let private expectHonest (ca: Authority) (leader: Node) =
    task {
        let! tea = ca.RunAsRoot leader "kv get tea" |> output
        let! rules = ca.RunAsRoot leader "access list" |> output
        Expect.equal (tea, rules.Contains "mallory") ("3", false) "the value, and whether the forged rule was taken"
    }

let private forcedPromotionTest (site: string, setUp) =
    simulated $"a forced promotion takes no forged data from {site}, and the status suggests no grant for it" (fun fleet ->
        task {
            let! ca, home, standby, edge = threeSites fleet "edge" setUp
            do! forge fleet ca edge
            do! untilPrints "which this site does not accept" (fun () -> ca.RunAsRoot home "status --all")
            let! status = ca.RunAsRoot home "status --all"
            Expect.isFalse ((status.Output + status.Errors).Contains "access grant") "the status suggests a grant"
            do! home.Stop()
            let! plan = ca.RunAsRoot standby "site promote --force --dry-run" |> output
            Expect.stringContains plan "may be forged" "the plan"
            Expect.isFalse (plan.Contains "--trust-sites" || plan.Contains "are lost") $"the plan believes the edge: {plan}"
            do! ca.RunAsRoot standby "site promote --force --yes" |> succeeds
            do! expectHonest ca standby
        })

let private recoveredLeaderTest (site: string, setUp) =
    simulated $"a recovered leader site takes no forged data from {site}" (fun fleet ->
        task {
            let! ca, home, _, edge = threeSites fleet "edge" setUp
            do! forge fleet ca edge
            do! home.Stop()
            do! home.Recover()
            do! home.Start()
            do! expectHonest ca home
        })

/// The leader site is lost, and only the edge has its last write. The edge calls itself "vault".
let private edgeIsAhead (fleet: Fleet) =
    task {
        let! ca, home, standby, edge = threeSites fleet "vault" []
        do! standby.Stop()
        do! ca.RunAsRoot home "kv put tea newest" |> succeeds
        do! untilPrints "newest" (fun () -> ca.RunAsRoot edge "kv get tea")
        do! home.Stop()
        do! standby.Start()
        return ca, standby, edge
    }

let private surplus =
    simulated "writes that only an edge has appear in the plan of a forced promotion, and become surplus" (fun fleet ->
        task {
            let! ca, standby, edge = edgeIsAhead fleet
            let! plan = ca.RunAsRoot standby "site promote --force --dry-run" |> output
            Expect.isMatch plan "site edge: it is ahead in .* --trust-sites edge" "the plan"
            do! ca.RunAsRoot standby "site promote --force --yes" |> succeeds
            do! expectHonest ca standby
            do! untilPrints "newest" (fun () -> ca.RunAsRoot edge "site surplus")
        })

let private trusted =
    simulated "a forced promotion catches up from an edge that the operator trusts by the name in its certificate" (fun fleet ->
        task {
            let! ca, standby, _ = edgeIsAhead fleet
            let! refused = ca.RunAsRoot standby "site promote --force --yes --trust-sites vault"
            Expect.stringContains refused.Errors "'vault', which is not among the sites" "the name that the edge has chosen"
            do! ca.RunAsRoot standby "site promote --force --yes --trust-sites edge" |> succeeds
            let! tea = ca.RunAsRoot standby "kv get tea" |> output
            Expect.equal tea "newest" "the edge's write"
        })

let private hint =
    simulated "the grant that a refused write suggests lets a limited edge write, and keeps its limit" (fun fleet ->
        task {
            let! ca, home, _, edge = threeSites fleet "edge" ([ "table create secret"; "access grant shop * read,write" ] @ limit)
            let! token = ca.RunAsRoot home "access token create shop" |> output
            do! untilPrints "3" (fun () -> ca.RunAsRoot edge $"kv get tea --token={token}")
            let! refused = ca.RunAsRoot edge $"kv put tea 4 --token={token}"
            let grant = Regex.Match(refused.Errors, "access grant [^`]*").Value.Replace("'", "")
            Expect.equal grant "access grant edge * follow,forward" "the suggestion"
            do! ca.RunAsRoot home grant |> succeeds
            do! ca.RunAsRoot edge $"kv put tea 4 --token={token}" |> succeeds
            let! asRoot = ca.RunAsRoot edge "kv put tea 5"
            Expect.stringContains asRoot.Errors "only as an administrator" "a write in the name of an administrator"
            let! secret = ca.RunAsRoot edge "kv get -t secret key"
            Expect.stringContains secret.Errors "is not at this site" "another table"
        })

let private revoked =
    simulated "a forced promotion stops if a trusted site refuses this site, until the operator skips it" (fun fleet ->
        task {
            let! ca, home, standby, _ = threeSites fleet "edge" []
            do! standby.Stop()
            do! ca.RunAsRoot home "access revoke standby *" |> succeeds
            do! standby.Start()
            let! refused = ca.RunAsRoot standby "site promote --force --yes"
            Expect.stringContains refused.Errors "site home is running, but refused to list its tables" "the error"
            do! ca.RunAsRoot standby "site promote --force --yes --skip-sites home" |> succeeds

            let status () = ca.RunAsRoot home "status --all"
            let hasHeard (outcome: Outcome) = Regex.IsMatch(outcome.Output + outcome.Errors, @"does not accept|\(here\) +follower")
            do! eventually "the leader site has heard of the promotion" hasHeard status
            let! outcome = status ()
            Expect.isMatch outcome.Output @"\(here\) +leader" "the site that knows of the revocation still leads"
        })

let private harmlessKeyTest (site: string, setUp) =
    simulated $"the key of {site} ends no lease, marks no rule, and reports for no other site" (fun fleet ->
        task {
            let! ca, home, standby, edge = threeSites fleet "edge" ("kv put leased 1 --ttl 1h" :: setUp)
            do! untilPrints "3 sites" (fun () -> ca.RunAsRoot home "status")
            do! edge.Stop()
            do! standby.Stop()
            use stolen = ca.Dial("edge", home.Ports.Replication)
            use client = ca.Dial("root", home.Ports.Clients)

            let metadata, sites =
                Replication.Metadata.MetadataClient stolen.Current.Invoker, V1Ext.Site.SiteClient client.Current.Invoker

            let! tables = metadata.GetAsync(MetadataRequest(), withTestTimeout ())
            let! siteList = sites.SitesAsync(V1Ext.SitesRequest(), withTestTimeout ())
            let! granted = ca.RunAsRoot home "access grant shop default read -o simple" |> output
            let rules = Array.last (granted.Split ' ')

            let breaking = BreakRequest(Table = bytes "default", HistoryId = tables.HistoryId, Above = 1UL)
            do! metadata.BreakAsync(breaking, withTestTimeout ()).ResponseAsync |> expectStatus StatusCode.FailedPrecondition "a break"
            do! ca.RunAsRoot home "kv get leased" |> succeeds

            let rule = AccessRule("shop", "default", ByteString.Empty, AccessRights.Read)
            let revoking = RevokeRequest(HistoryId = tables.HistoryId)
            revoking.Revocations.Add(Revocation(Key = ByteString.CopyFrom(AccessRecords.RuleKey rule), Revision = uint64 rules))
            let! revoked = metadata.RevokeAsync(revoking, withTestTimeout ())
            Expect.equal (revoked.Ignored, revoked.Revision) (1u, uint64 rules) "ignored revocations, and the catalogue's revision"

            let victim = siteList.Sites |> Seq.find (fun report -> report.Name = "standby")
            let fresh () = ByteString.CopyFrom(System.Guid.NewGuid().ToByteArray())

            for id, name in [ victim.Id, "standby"; victim.Id, "edge"; fresh (), "standby"; fresh (), "ghost" ] do
                let delta = ReportDelta()
                delta.Reports.Add(V1Ext.SiteReport(Id = id, Name = name, Endpoint = "forged", AgeMs = 0UL))
                let node = SiteNode(Site = id, NodeId = 9UL, SiteName = name)
                let! _ = metadata.MeetAsync(Meeting(HistoryId = tables.HistoryId, Node = node), withTestTimeout ())
                let! receipt = metadata.SendReportsAsync(ReportBatch(Delta = delta), withTestTimeout ())
                let! _ = metadata.SendReportsAsync(ReportBatch(Delta = delta, NotBefore = receipt.Answered), withTestTimeout ())
                ()

            let! after = sites.SitesAsync(V1Ext.SitesRequest(), withTestTimeout ())
            let identitiesOf (all: V1Ext.SitesResponse) = [ for report in all.Sites -> report.Id, report.Name, report.Endpoint ]
            Expect.equal (identitiesOf after) (identitiesOf siteList) "the sites"
        })

let private relayedReports =
    simulated "a site with forward reports only for the sites below it, also through further relays" (fun fleet ->
        task {
            let! ca, home, _, edge = threeSites fleet "edge" [ "access grant * * follow,forward" ]
            let! relay = fleet.Follower(edge, named "relay" @ ca.Tls "relay")
            let! shop = fleet.Follower(relay, named "shop" @ ca.Tls "shop")
            do! untilPrints "Healthy: 5 sites" (fun () -> ca.RunAsRoot home "status")
            do! ca.RunAsRoot home "kv put tea 4 --wait-for shop" |> succeeds
            do! shop.Stop()
            use stolen = ca.Dial("thief", home.Ports.Replication)
            use above = ca.Dial("edge", home.Ports.Replication)

            let stored () =
                task {
                    let! all = Metadata.MetadataClient(stolen.Current.Invoker).ListReportsAsync(ReportQuery(), withTestTimeout ())
                    return all.Delta.Reports |> Seq.find (fun report -> report.Name = "shop")
                }

            let! real = stored ()
            let widened = real.Consent.Clone()
            widened.Relays.Add "thief"

            let forgeLag (sender: Channels.ChannelSet) (consent: V1Ext.RelayConsent option) lag =
                task {
                    let metadata, delta = Metadata.MetadataClient sender.Current.Invoker, ReportDelta()
                    delta.Reports.Add(V1Ext.SiteReport(real, AgeMs = 0UL, BehindBytes = lag, Consent = Option.toObj consent))
                    delta.Renewals.Add(ReportRenewal(Site = real.Id, Edition = real.Edition, BehindBytes = lag))
                    let! receipt = metadata.SendReportsAsync(ReportBatch(Delta = ReportDelta()), withTestTimeout ())
                    let! _ = metadata.SendReportsAsync(ReportBatch(Delta = delta, NotBefore = receipt.Answered), withTestTimeout ())
                    let! after = stored ()
                    return after.BehindBytes
                }

            for sender, consent, expected in
                [ stolen, None, 0UL; stolen, Some real.Consent, 0UL; stolen, Some widened, 0UL; above, Some real.Consent, 9UL ] do
                let! lag = forgeLag sender consent 9UL
                Expect.equal lag expected "the forged lag"

            do! ca.RunAsRoot home "access grant shop * follow,promote" |> succeeds
            let! lag = forgeLag above (Some real.Consent) 99UL
            Expect.equal lag 9UL "the lag of a site with promote"
        })

let private firstRule =
    simulated "the first rule reaches the follower sites, and the command says what they may do" (fun fleet ->
        task {
            let ca = Authority(fleet.Certificates "certificates")
            let! home = fleet.Leader(named "home" @ ca.Tls "home")
            let! edge = fleet.Follower(home, named "edge" @ ca.Tls "edge" @ [ "--replication.enabled=false" ])
            do! untilPrints "Healthy: 2 sites" (fun () -> ca.RunAsRoot home "status")
            let! granted = ca.RunAsRoot home "access grant root * admin"
            Expect.stringContains granted.Errors "access grant edge '*' follow,forward`" "the proposal"
            Expect.stringContains granted.Errors "no site may be promoted" "the warning"
            do! ca.RunAsRoot home "kv put tea 3 --wait-for edge" |> succeeds
            do! untilPrints "root" (fun () -> ca.RunAsRoot edge "access list")
        })

let private revokedInHandover =
    onlySimulated "a standby site that loses its rights while the leader site calls it back is not promoted" (fun fleet ->
        task {
            let! ca, home, standby, _ = threeSites fleet "edge" []
            do! untilPrints "Healthy: 3 sites" (fun () -> ca.RunAsRoot standby "status")
            standby.Link.Delay(System.TimeSpan.FromMilliseconds 400.)
            let promoting = ca.RunAsRoot standby "site promote"
            do! sleep 400.
            do! ca.RunAsRoot home "access grant standby * follow,forward" |> succeeds
            let! outcome = promoting
            Expect.notEqual outcome.Code 0 outcome.Errors
            let! status = ca.RunAsRoot home "site promote --force --dry-run"
            Expect.stringContains (status.Errors + status.Output) "this site is the leader site" "the former leader site"
        })

let private edges = [ "an edge", []; "a limited edge", limit ]

let tests =
    List.collect (fun edge -> [ forcedPromotionTest edge; recoveredLeaderTest edge; harmlessKeyTest edge ]) edges
    @ [ surplus; trusted; hint; revoked; revokedInHandover; relayedReports; firstRule ]
    |> List.map Tier.medium
    |> testList "trust in edges"
