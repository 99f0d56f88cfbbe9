/// A leader site that starts: it writes only if it has no reason to doubt that it leads, and that its disks are the newest.
module Regatta.Scenario.Tests.StartTests

open System
open Expecto
open Regatta.Core
open Regatta.Protocol
open Regatta.Scenario.Tests.EdgeTrustTests
open Regatta.Testing
open Regatta.Testing.Sites

let private promoteCommand = "site promote --force --yes"

/// The standby site has replaced the stopped leader site, and has written tea=new.
let private replaced (fleet: Fleet) =
    task {
        let! ca, home, standby, edge = threeSites fleet "edge" []
        do! edge.Stop()
        do! home.Stop()
        do! runAll (ca.RunAsRoot standby) [ promoteCommand; "kv put tea new" ]
        return ca, home, standby
    }

/// Starts a site that no other one can call.
let private launchUnreachable (node: Node) =
    node.Launch()
    node.Link.Close()

/// Writes and reads from the node's first moment until a command prints the text. None may be answered from its own data.
let private expectNoLead (ca: Authority) (node: Node) (text: string) =
    until $"the status says {text}" (fun () ->
        task {
            let! read = ca.RunAsRoot node "kv get tea --consistency global --timeout 300ms"
            Expect.notEqual (read.Output.Trim()) "3" "a stale global read"

            for line in [ "table create lost"; "access grant lost * read" ] do
                let! changed = ca.RunAsRoot node $"{line} --timeout 300ms"
                Expect.notEqual changed.Code 0 line

            let! status = ca.RunAsRoot node "status"
            return status.Output.Contains text
        })

let private forgotten =
    simulated "a replaced leader site that was forgotten is told so, and a restart does not undo that" (fun fleet ->
        task {
            let! ca, home, standby = replaced fleet
            do! ca.RunAsRoot standby "site forget home --force --yes" |> succeeds
            launchUnreachable home
            do! expectNoLead ca home "was forgotten"
            do! home.Stop()
            do! standby.Stop()
            launchUnreachable home
            do! expectNoLead ca home "no node of the leader site answers"
        })

let private slow =
    onlySimulated "a replaced leader site waits for the answer that takes a round trip of two seconds" (fun fleet ->
        task {
            let! ca, home, standby = replaced fleet
            standby.Link.Delay(TimeSpan.FromSeconds 1.)
            launchUnreachable home
            do! expectNoLead ca home "follower"
            do! untilPrints "new" (fun () -> ca.RunAsRoot home "kv get tea")
        })

let private silent =
    onlySimulated "a leader site holds writes for a silent standby site, then goes on and says so" (fun fleet ->
        task {
            let! ca, home, standby, _ = threeSites fleet "edge" []
            do! standby.Stop()
            do! home.Stop()
            home.Launch()
            do! untilPrints "the leader site is asking standby" (fun () -> ca.RunAsRoot home "kv put tea 4 --timeout 1s")
            do! home.WaitForReady()
            do! ca.RunAsRoot home "kv put tea 4" |> succeeds
            let! status = ca.RunAsRoot home "status"
            Expect.stringContains status.Output "started without an answer from site standby" "the status"
            do! standby.Start()
            do! untilPrints "Healthy" (fun () -> ca.RunAsRoot home "status --sites standby")
        })

let private oneNode =
    onlySimulated "a node of a running leader site waits for no other site" (fun fleet ->
        task {
            let site = fleet.LeaderSite(3, [ "--replication.start-wait"; "1h" ])
            do! Fleet.Start site
            let! standby = fleet.Follower site.Head
            do! untilPrints "Healthy: 2 sites" (fun () -> site.Head.Run "status")
            do! standby.Stop()
            do! site[2].Stop()
            do! site[2].Start()
        })

let private refused (rights: string) =
    onlySimulated $"a refusal holds the writes of a site with {rights} despite silence and a restart, until it is overridden" (fun fleet ->
        task {
            let! ca, home, standby, edge = threeSites fleet "edge" [ $"access grant home * {rights}" ]
            do! standby.Stop()
            do! home.Stop()

            // It answers at the standby site's address, and admits nobody.
            let! other = fleet.Leader(ca.Tls "standby")
            do! ca.RunAsRoot other "access grant root * admin" |> succeeds
            standby.Link.ForwardTo(Some other.Ports.Replication)
            home.Launch()
            do! expectNoLead ca home "--skip-sites standby"
            standby.Link.Close()

            for restarts in [ false; true ] do
                if restarts then
                    do! home.Stop()
                    home.Launch()

                let elapsed = stopwatch ()

                while elapsed () < TimeSpan.FromSeconds 20. do
                    do! expectNoLead ca home "--skip-sites standby"

            do! runAll (ca.RunAsRoot home) [ $"{promoteCommand} --skip-sites standby"; "kv put tea 4" ]
            do! untilPrints "4" (fun () -> ca.RunAsRoot edge "kv get tea")
            do! home.Stop()
            do! home.Start()
            do! ca.RunAsRoot home "kv put tea 5" |> succeeds
        })

let private wiped =
    simulated "an empty site at the leader site's address is not healthy while the former follower sites call it" (fun fleet ->
        task {
            let! home = fleet.Leader(named "home")
            let! _ = fleet.Follower(home, named "standby")
            do! untilPrints "Healthy: 2 sites" (fun () -> home.Run "status")
            do! home.Stop()
            let! empty = fleet.Leader(named "home")
            home.Link.ForwardTo(Some empty.Ports.Replication)
            do! untilPrints "has lost its disks" (fun () -> empty.Run "status")
        })

let private recoveredRevoked =
    simulated "a recovered leader site that has lost its rights does not take over from its successor" (fun fleet ->
        task {
            let! ca, home, standby = replaced fleet
            do! ca.RunAsRoot standby "access revoke home *" |> succeeds
            do! home.Recover()
            launchUnreachable home
            do! expectNoLead ca home "lacks the right 'follow'"
            do! ca.RunAsRoot standby "access grant home * follow,forward,promote" |> succeeds
            do! untilPrints "new" (fun () -> ca.RunAsRoot home "kv get tea")
        })

let private recoveredRefused =
    simulated "a recovered leader site takes over against a refusal only when the operator says so" (fun fleet ->
        task {
            let! ca, home, standby, _ = threeSites fleet "edge" [ "access revoke home *" ]
            do! home.Stop()
            do! home.Recover()
            home.Launch()
            do! expectNoLead ca home "site promote --force --skip-sites standby"
            let! adopted = ca.RunAsRoot home "table adopt default --yes --timeout 5s"
            Expect.stringContains adopted.Errors "works only at a follower site" "a command that needs a leader site"
            do! runAll (ca.RunAsRoot home) [ $"{promoteCommand} --skip-sites standby"; "kv put tea 4" ]
            do! standby.Stop()
        })

let private tie =
    testCase "the epoch of a recovered site loses a tie with a handover, and with an earlier recovery" (fun () ->
        let now = DateTimeOffset(2027, 1, 1, 0, 0, 0, TimeSpan.Zero)
        let recovered at = SiteEpoch.RecoveredSiteId(Guid.AllBitsSet, at) |> fun id -> SiteEpoch(1L, id, id)
        let lowest = Guid "00000001-0000-0000-0000-000000000000"

        for running in [ SiteEpoch(1L, lowest, Guid.Empty); recovered (now.AddSeconds -1.) ] do
            Expect.isLessThan ((recovered now).CompareTo running) 0 $"the order with {running}")

let private frozenRules (nodes: int) =
    simulated $"after a restore from copies, a site of {nodes} nodes takes no data until it can take revocations" (fun fleet ->
        task {
            let! leader = fleet.Leader()
            let! root = leader.Run "access token create root" |> output
            let admin (node: Node) line = node.Run $"{line} --token={root}"
            do! runAll (admin leader) [ "access grant root * admin"; "access grant app default read"; "kv put key old" ]
            let! app = admin leader "access token create app" |> output
            let site = fleet.FollowerSite([ leader ], nodes, named "edge")
            do! Fleet.Start site
            let read () = site.Head.Run $"kv get key --token={app}"
            do! untilPrints "Healthy: 2 sites" (fun () -> admin leader "status")
            do! leader.Stop()
            let restore = leader.CopyDisk()
            do! leader.Start()
            do! admin leader "table create lost" |> succeeds
            do! untilPrints "lost" (fun () -> admin site.Head "table list")
            do! leader.Stop()
            restore ()
            do! leader.StartUnawareOf site
            do! untilPrints "site promote --force --dry-run" (fun () -> admin site.Head "status")

            // Nodes that start must not take a few changes before they notice.
            for node in site do
                do! node.Stop()

            do! runAll (admin leader) [ "access token delete app"; "table create new"; "kv put key secret"; "kv put key 1 -t new" ]
            do! Fleet.Start site
            do! untilPrints "replication is paused" (fun () -> admin site.Head "status")
            let! value = output (read ())
            Expect.equal value "old" "what the deleted token reads"

            do! untilPrints "site promote --force --dry-run" (fun () -> admin leader "status")
            do! admin leader promoteCommand |> succeeds
            do! untilPrints "secret" (fun () -> admin site.Head "kv get key")
            do! untilPrints "1" (fun () -> admin site.Head "kv get key -t new -o simple")
            let! denied = read ()
            Expect.stringContains denied.Errors "the token is unknown" "the deleted token"
        })

/// The edge notices a stalled link after 2.5 s, and looks at its catalogue once a second. One of the short cuts ends between two looks.
let private cutOff (milliseconds: int) =
    onlySimulated
        $"a site that was cut off during a restore from copies takes no data when it reconnects {milliseconds} ms later"
        (fun fleet ->
            task {
                let! leader = fleet.Leader()
                let! _ = leader.Put("key", "old")
                do! leader.Stop()
                let restore, link = leader.ImageDisk(), fleet.Link()
                do! leader.Start()
                do! leader.Run "table create lost" |> succeeds
                link.ForwardTo(Some leader.Ports.Replication)
                let edge = fleet.Site("follower", 1, [ "--replication.leader-address"; link.Address; "--replication.enabled=false" ]).Head
                do! edge.Start()
                do! untilPrints "lost" (fun () -> edge.Run "table list")
                link.Delay(TimeSpan.FromHours 1.)
                do! leader.Stop()
                restore ()
                do! leader.Start()
                // The edge site must not be ahead, or the leader site would hold writes. The lost catalogue has also registered it.
                do! runAll leader.Run [ "table create new"; "table create newer"; "table create newest"; "kv put key secret" ]

                // So the table always reconnects before the catalogue.
                edge.BlockBarriers("catalogue", TimeSpan.FromSeconds 15.)
                do! sleep (float milliseconds)
                link.ResetConnections()
                link.Delay TimeSpan.Zero
                do! untilPrints "restored from an older backup" (fun () -> edge.Run "status")
                let! value = edge.Run "kv get key" |> output
                Expect.equal value "old" "the value at the edge"
                do! untilPrints "replication is paused" (fun () -> edge.Run "status")
            })

/// The follower site has a write, and the effects of `lines`, that the stopped leader site has lost in a restore from copies.
let private forked (fleet: Fleet) (lines: string list) =
    task {
        let! leader = fleet.Leader()
        let! _ = leader.Put("key", "old")
        let! follower = fleet.Follower leader
        do! untilPrints "Healthy: 2 sites" (fun () -> leader.Run "status")
        do! leader.Stop()
        let restore = leader.CopyDisk()
        do! leader.Start()
        do! runAll leader.Run lines
        let! lostRevision = leader.Put("key", "lost")
        do! follower.WaitForRevision lostRevision
        do! leader.Stop()
        restore ()
        return leader, follower
    }

let private heldAdoption =
    onlySimulated "table adopt fails when the catalogue turns out to be fenced, and does not wait for its deadline" (fun fleet ->
        task {
            let! leader, follower = forked fleet [ "table create lost" ]
            follower.BlockBarriers("catalogue", TimeSpan.FromSeconds 20.)
            do! leader.StartUnawareOf [ follower ]
            do! fleet.WaitForLog "is interrupted (Fenced)"

            let adopting =
                V1Ext.Site.SiteClient(follower.V1).AdoptAsync(V1Ext.AdoptRequest(Table = bytes "default", Wait = true), withTestTimeout ())

            let! status = fullStatusOf adopting.ResponseAsync
            Expect.stringContains status.Detail "replication is paused" "the error"
        })

let private reusedNumber =
    simulated "a new table with the number of a lost one reaches follower sites, and never shows the lost one's keys" (fun fleet ->
        task {
            // The restore itself takes two revisions of the catalogue: for its record, and for the node's copy id.
            let creations = [ for table in [ "first"; "second"; "lost" ] -> $"table create {table}" ]
            let! leader, follower = forked fleet (creations @ [ "kv put key secret -t lost --wait-for *" ])
            do! leader.StartUnawareOf [ follower ]
            do! runAll leader.Run [ "table create new"; "kv put key public -t new"; $"{promoteCommand} --bump-revision 1" ]
            let groupOf (table: string) = Text.RegularExpressions.Regex.Match(fleet.Log, $@"Table {table} \(group (\d+)").Groups[1].Value
            Expect.equal (int (groupOf "new")) (int (groupOf "lost")) "the group"

            do!
                until "the table has arrived" (fun () ->
                    task {
                        let! read = follower.Run "kv get key -t new --timeout 1s"
                        Expect.isFalse (read.Output.Contains "secret") "it has the lost table's value"
                        return read.Output.Contains "public"
                    })
        })

/// What `site promote` asks of the leader site, once its own site seems to be up to date.
let private requestHandover (leader: Node) (successor: Node) : Threading.Tasks.Task =
    task {
        use port = dial leader.Ports.Replication None
        let metadata = Replication.Metadata.MetadataClient port.Current.Invoker
        let! tables = metadata.GetAsync(Replication.MetadataRequest(), withTestTimeout ())
        let! sites = V1Ext.Site.SiteClient(leader.V1).SitesAsync(V1Ext.SitesRequest(), withTestTimeout ())
        let other = sites.Sites |> Seq.find _.Endpoint.EndsWith(successor.Endpoint)

        let node =
            Replication.SiteNode(Site = other.Id, NodeId = 1UL, SiteName = other.Name, Address = successor.ReplicationAddress)

        let! _ = metadata.AppointAsync(Replication.AppointRequest(HistoryId = tables.HistoryId, Node = node), withTestTimeout ())
        ()
    }

let private forkedSuccessor =
    simulated "a handover completes although the successor has writes that the leader site lost in a restore" (fun fleet ->
        task {
            let! leader, follower = forked fleet []
            do! leader.StartUnawareOf [ follower ]
            do! untilPrints "table adopt" (fun () -> leader.Run "status")
            do! requestHandover leader follower
            do! untilPrints "old" (fun () -> follower.Run "kv get key")
            do! follower.Run "kv put key new" |> succeeds
        })

let private lostSuccessor =
    onlySimulated "the status suggests a forced promotion if the successor was recovered before it heard of the handover" (fun fleet ->
        task {
            let! home = fleet.Leader(named "home")
            let! east = fleet.Follower(home, named "east")
            let! standby = fleet.Follower(east, named "standby")
            do! runAll east.Run [ "site promote"; "kv put key old" ]
            do! untilPrints "Healthy: 3 sites" (fun () -> east.Run "status")
            east.Link.Close()
            do! requestHandover east standby
            do! standby.Stop()
            east.Reconnect()
            do! standby.Recover()
            standby.Launch()
            do! untilPrints "no site reports that it leads" (fun () -> standby.Run "status")
            do! runAll standby.Run [ promoteCommand; "kv put key new" ]
        })

let private undoneRestore =
    onlySimulated "a site keeps running when a forced promotion undoes a restore whose table has not arrived" (fun fleet ->
        task {
            let! ca, home, standby, edge = threeSites fleet "edge" [ $"""backup create {fleet.Path "backups"}""" ]
            do! standby.Stop()
            home.Link.Delay(TimeSpan.FromSeconds 1.)
            do! ca.RunAsRoot home $"""backup restore {fleet.Path "backups"} --replace --yes""" |> succeeds
            let opened () = Text.RegularExpressions.Regex.Count(edge.Log, "Table default .* opened")
            do! until "the edge has opened the restored table" (fun () -> Threading.Tasks.Task.FromResult(opened () = 2))
            do! home.Stop()
            do! standby.Start()
            do! runAll (ca.RunAsRoot standby) [ promoteCommand; "kv put tea continued" ]
            do! untilPrints "continued" (fun () -> ca.RunAsRoot edge "kv get tea")
        })

let private farGossip =
    onlySimulated "a running leader site hears of its successor at a round trip of five seconds" (fun fleet ->
        task {
            let! ca, home, standby, edge = threeSites fleet "edge" []
            do! edge.Stop()

            for site in [ home; standby ] do
                site.Link.Close()

            do! ca.RunAsRoot standby promoteCommand |> succeeds

            for site in [ home; standby ] do
                site.Link.Delay(TimeSpan.FromSeconds 2.5)
                site.Reconnect()

            do! fleet.WaitForLog "Site role is Follower after EpochAnnounced"
        })

let private farEdge =
    onlySimulated "a site without an address finds the new leader site at a round trip of two seconds, and is waited for" (fun fleet ->
        task {
            let! home = fleet.Leader(named "home")
            let! standby = fleet.Follower(home, named "standby")

            for site in [ home; standby ] do
                site.Link.Delay(TimeSpan.FromSeconds 1.)

            let! ship = fleet.Follower(home, named "ship" @ [ "--replication.enabled=false" ])
            do! untilPrints "Healthy: 3 sites" (fun () -> home.Run "status")
            do! runAll home.Run [ "table create later"; "kv put key 1 -t later" ]

            for site in [ ship; standby ] do
                do! untilPrints "1" (fun () -> site.Run "kv get key -t later")

            do! ship.Stop()
            do! home.Stop()
            do! standby.Stop()
            do! standby.Start()
            do! standby.Run promoteCommand |> succeeds
            let! waited = standby.Run "kv put key new --wait-for s* --wait-timeout 2s"
            Expect.isTrue (waited.Code <> 0 && waited.Errors.Contains "ship") $"the wait for the missing site: {waited}"
            do! ship.Start()
            do! standby.Run "kv put key newer --wait-for s* --wait-timeout 50s" |> succeeds
            do! untilPrints "revision" (fun () -> ship.Run "kv put key forwarded -o json")
        })

let tests =
    [ forgotten
      slow
      silent
      oneNode
      refused "follow,forward,promote"
      refused "follow"
      wiped
      recoveredRevoked
      recoveredRefused
      frozenRules 1
      frozenRules 3
      cutOff 0
      cutOff 500
      cutOff 4000
      heldAdoption
      reusedNumber
      forkedSuccessor
      lostSuccessor
      undoneRestore
      farGossip
      farEdge ]
    |> List.map Tier.medium
    |> List.append [ tie ]
    |> testList "start of a leader site"
