/// A forced promotion makes no second leader site, and loses nothing that it knows of, unless the operator says so.
module Regatta.Scenario.Tests.ConsentTests

open System
open System.Text.RegularExpressions
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Protocol
open Regatta.Protocol.Replication
open Regatta.Replication
open Regatta.Scenario.Tests.EdgeTrustTests
open Regatta.Scenario.Tests.Trees
open Regatta.Testing.Sites

let private withoutAddress = [ "--replication.enabled=false" ]
let private force (node: Node) (options: string) = regattaAsTyped $"site promote --force --yes {options} --endpoints {node.Endpoint}"
let private vouch (node: Node) = force node "--old-leader-stopped"
let private call (node: Node) request = V1Ext.Site.SiteClient(node.V1).PromoteAsync(request, withTestTimeout ()).ResponseAsync

/// Expects a refusal that says the text, and returns the command that it advises.
let private refusal (text: string) (running: Task<Outcome>) =
    task {
        let! outcome = running
        Expect.equal outcome.Code 1 outcome.Errors
        let last = outcome.Errors.TrimEnd().Split '\n' |> Array.last
        Expect.stringContains last text "the refusal"
        return Regex.Match(last, "`regatta ([^`]*)`$").Groups[1].Value
    }

let private expectValue (node: Node) (value: string) =
    task {
        let! read = node.Run "kv get key" |> output
        Expect.equal read value "the value"
    }

/// The leader site eu, the standby us, and asia. All have key=old.
let private start (fleet: Fleet) (asiaOptions: string list) =
    task {
        let! eu = fleet.Leader(named "eu")
        let! us = fleet.Follower(eu, named "us")
        let! asia = fleet.Follower(eu, named "asia" @ asiaOptions)
        do! untilPrints "site asia" (fun () -> us.Run "site promote --force --dry-run")
        do! eu.Run "kv put key old --wait-for us,asia" |> succeeds
        return eu, us, asia
    }

let private nameWitnesses (eu: Node) =
    task {
        do! untilPrints "will be" (fun () -> eu.Run "site witnesses eu,us,asia --dry-run")
        do! eu.Run "site witnesses eu,us,asia --yes" |> succeeds
    }

/// Only asia gets key=confirmed. Then eu is lost, and us starts without knowing which site has led.
let private confirmAtAsia (eu: Node) (us: Node) =
    task {
        do! us.Stop()
        do! eu.Run "kv put key confirmed --wait-for asia" |> succeeds
        do! eu.Stop()
        do! us.Start()
    }

let private vouching =
    simulated "without witnesses a forced promotion needs --old-leader-stopped, also through the API" (fun fleet ->
        task {
            let! eu, us, _ = start fleet []
            eu.Link.Close()
            let! status = fullStatusOf (call us (V1Ext.PromoteRequest(Force = true, AcceptLoss = true)))
            Expect.stringContains status.Detail "--force --old-leader-stopped" "the API's refusal"
            let! _ = force us "--without-witnesses" |> refusal "two sites could accept writes"
            let! advised = force us "" |> refusal "two sites could accept writes"
            Expect.equal advised $"site promote --force --old-leader-stopped --yes --endpoints {us.Endpoint}" "the next command"
            do! untilPrints $"--old-leader-stopped --endpoints {us.Endpoint}`" (fun () -> us.Run "site promote --force --dry-run")
            do! eu.Stop()
            do! regattaAsTyped advised |> succeeds

            // The leader site has no predecessor to stop.
            do! force us "--bump-revision 1" |> succeeds
        })

let private withWitnesses =
    simulated "--old-leader-stopped replaces no witness, and is not needed with a majority of them" (fun fleet ->
        task {
            let! eu, us, asia = start fleet []
            do! nameWitnesses eu
            do! eu.Stop()
            asia.Link.Close()
            let! _ = force us "--old-leader-stopped --accept-loss" |> refusal "cannot reach a majority of the witnesses"
            asia.Reconnect()
            do! waitForAddresses us [ "asia" ]
            do! force us "" |> succeeds
        })

let private witnessesTurnedOff =
    simulated "a site that has missed that the witnesses were turned off needs --old-leader-stopped" (fun fleet ->
        task {
            let! eu, us, _ = start fleet []
            do! nameWitnesses eu
            do! us.Stop()
            do! eu.Run "site witnesses --off --yes" |> succeeds
            eu.Link.Close()
            do! us.Start()
            let! _ = force us "--skip-sites asia" |> refusal "--old-leader-stopped"
            let request = V1Ext.PromoteRequest(Force = true)
            request.SkipSites.Add "asia"
            let! status = fullStatusOf (call us request)
            Expect.stringContains status.Detail "--old-leader-stopped" "the API's refusal"
        })

let private silentStandby =
    simulated "a silent standby stops a forced promotion until it answers, and its write survives" (fun fleet ->
        task {
            let! eu, us, asia = start fleet []
            asia.Link.Close()
            do! confirmAtAsia eu us
            let! advised = force us "" |> refusal "the writes of site asia (it does not answer"
            Expect.stringContains advised "--old-leader-stopped --accept-loss" "one refusal names both flags"
            let! status = fullStatusOf (call us (V1Ext.PromoteRequest(Force = true, OldLeaderStopped = true)))
            Expect.stringContains status.Detail "--accept-loss" "the API's refusal"
            asia.Reconnect()
            do! waitForAddresses us [ "asia" ]
            do! vouch us |> succeeds
            do! expectValue us "confirmed"
        })

let private onlyListed =
    simulated "--accept-loss covers only the sites that the approved plan lists as a loss" (fun fleet ->
        task {
            let! eu, us, asia = start fleet []
            do! eu.Stop()
            let! plan = V1Ext.Site.SiteClient(us.V1).PlanPromotionAsync(V1Ext.PlanPromotionRequest(), withTestTimeout ())
            do! asia.Stop()
            let request = V1Ext.PromoteRequest(Force = true, OldLeaderStopped = true, AcceptLoss = true)
            request.PlannedSites.AddRange plan.Sites
            let! status = fullStatusOf (call us request)
            Expect.stringContains status.Detail "the writes of site asia" "the refusal"
            do! force us "--old-leader-stopped --accept-loss" |> succeeds
        })

let private minority =
    simulated "a standby of which only a minority answers counts as silent" (fun fleet ->
        task {
            let! eu = fleet.Leader(named "eu")
            let! us = fleet.Follower(eu, named "us")
            let asia = fleet.FollowerSite([ eu ], 3, named "asia")
            do! Fleet.Start asia
            do! waitForAddresses us [ "asia" ]
            do! eu.Stop()
            asia.Tail |> List.iter _.Link.Close()
            let! _ = vouch us |> refusal "only 1 of its 3 nodes"
            ()
        })

let private leaderAhead =
    onlySimulated "a forced promotion is refused if the lost leader site is known to have had more" (fun fleet ->
        task {
            let! eu = fleet.Leader(named "eu")
            let! us = fleet.Follower(eu, named "us")
            do! waitForAddresses us [ "eu" ]
            us.SetDiskSpace Regatta.Testing.Simulation.Groups.DiskSpace.Full
            let! _ = eu.Put("key", "unreplicated")
            do! untilPrints "will be lost" (fun () -> us.Run "site promote --force --dry-run --skip-sites eu")
            do! eu.Stop()
            let! _ = vouch us |> refusal "is ahead in 'default'"
            ()
        })

let private addresslessAhead =
    simulated "a site without an address that is ahead stops a forced promotion until its loss is accepted" (fun fleet ->
        task {
            let! eu, us, asia = start fleet withoutAddress
            do! confirmAtAsia eu us
            let! _ = vouch us |> refusal "site asia (it is ahead in 'default', but it has no replication address"

            // What it has said still counts once it is down.
            do! asia.Stop()
            let! advised = vouch us |> refusal "site asia (it is ahead"
            do! regattaAsTyped advised |> succeeds
            do! expectValue us "old"
        })

let private addresslessBehind =
    simulated "a site without an address that is not ahead is listed, and does not stop a forced promotion" (fun fleet ->
        task {
            let! eu, us, _ = start fleet withoutAddress
            do! eu.Stop()
            let! promoted = vouch us
            Expect.equal promoted.Code 0 promoted.Errors
            Expect.stringContains promoted.Errors "site asia has no replication address, and reports no newer data" "the plan"
        })

let private recovery =
    simulated "a recovered leader site waits for a silent standby, and then keeps its write" (fun fleet ->
        task {
            let! eu, us, asia = start fleet []
            do! eu.Stop()
            let goBack = eu.ImageDisk()
            do! us.Stop()
            do! eu.Start()
            do! eu.Run "kv put key confirmed --wait-for asia" |> succeeds
            do! asia.Stop()
            do! eu.Stop()
            do! us.Start()
            goBack ()
            do! eu.Recover()
            eu.Launch()
            do! untilPrints "`regatta site promote --force --old-leader-stopped --accept-loss`" (fun () -> eu.Run "status")
            do! asia.Start()
            do! untilPrints "confirmed" (fun () -> eu.Run "kv get key --consistency global")
        })

/// Registers nodes of sites that never run. `address` gets each site's number.
let private register (port: CallInvoker) (count: int) (address: int -> string) =
    task {
        let metadata = Metadata.MetadataClient port
        let! tables = metadata.GetAsync(MetadataRequest(), withTestTimeout ())

        for number in 1..count do
            let site = CommandProtoMapper.Id(Guid(number, 0s, 0s, Array.create 8 1uy))
            let node = SiteNode(Site = site, NodeId = 1UL, SiteName = $"shop-{number}", Address = address number)
            let! _ = metadata.MeetAsync(Meeting(HistoryId = tables.HistoryId, Node = node), withTestTimeout ())
            ()
    }

let private largeFleet =
    onlySimulated "a forced promotion summarizes 1,000 sites that are down, and waits for them only once" (fun fleet ->
        task {
            let! eu, us, _ = start fleet []
            use port = dial eu.Ports.Replication None
            do! register port.Current.Invoker 1000 (fun _ -> "")
            do! untilPrints "each of 1000 sites" (fun () -> us.Run "site promote --force --dry-run")
            do! eu.Stop()
            do! sleep 10_000.
            let elapsed = stopwatch ()
            let! promoted = vouch us
            Expect.equal promoted.Code 0 promoted.Errors
            Expect.isLessThan (promoted.Errors.Split '\n').Length 15 promoted.Errors
            Expect.isLessThan (elapsed().TotalSeconds) 5. "the seconds of the promotion"
        })

let private untrusted =
    onlySimulated "untrusted sites never stop a forced promotion, and it asks only 32 of their nodes" (fun fleet ->
        task {
            let! ca, home, standby, edge = threeSites fleet "edge" []
            do! ca.RunAsRoot home "access grant shop * follow" |> succeeds
            use port = ca.Dial("shop", home.Ports.Replication)
            // Their ids come before that of the edge.
            do! register port.Current.Invoker 32 (fun number -> $"https://127.0.0.1:{number}")
            let plan (options: string) () = ca.RunAsRoot standby $"site promote --force --dry-run {options}"
            do! untilPrints "site edge: it is not trusted, and was not asked" (plan "")
            do! untilPrints "site edge answers" (plan "--trust-sites edge")
            do! standby.Stop()
            do! ca.RunAsRoot home "kv put tea 4 --wait-for edge" |> succeeds
            do! home.Stop()
            do! edge.Stop()
            do! standby.Start()
            do! ca.RunAsRoot standby "site promote --force --yes --old-leader-stopped" |> succeeds
        })

let private reminder =
    simulated "status asks for witnesses from the third standby on, until they are named or declined" (fun fleet ->
        task {
            let asks (node: Node) =
                task {
                    let! status = node.Run "status --wait 60s"
                    Expect.equal status.Code 0 status.Output
                    let asksAt (place: string) = status.Errors.Contains $"`regatta site witnesses eu,asia,us{place}"
                    return asksAt " --endpoints " || asksAt "` at the leader site"
                }

            let expectAsks (expected: bool) (node: Node) = eventually $"status asks: {expected}" ((=) expected) (fun () -> asks node)
            let! eu = fleet.Leader(named "eu")
            let! us = fleet.Follower(eu, named "us")
            do! waitForAddresses us [ "eu" ]
            let! early = eu.Run "status"
            Expect.isFalse (early.Errors.Contains "witnesses") "two sites are asked"
            let! _ = fleet.Follower(eu, named "asia")

            for node in [ eu; us ] do
                do! expectAsks true node

            do! untilPrints "there are no witnesses" (fun () -> eu.Run "site witnesses")
            do! eu.Run "site witnesses --off --yes" |> succeeds
            do! expectAsks false us
            do! nameWitnesses eu
            do! expectAsks false eu

            // Removing lost witnesses does not decline new ones.
            do! force eu "--without-witnesses --bump-revision 1" |> succeeds
            do! expectAsks true eu
        })

let tests =
    testList
        "consent to a forced promotion"
        [ vouching
          withWitnesses
          witnessesTurnedOff
          silentStandby
          onlyListed
          minority
          leaderAhead
          addresslessAhead
          addresslessBehind
          recovery
          Regatta.Testing.Tier.medium largeFleet
          untrusted
          reminder ]
