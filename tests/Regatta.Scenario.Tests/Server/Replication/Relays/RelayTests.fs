/// Sites follow relays and change between them: docs/how-to/relays.md.
module Regatta.Scenario.Tests.RelayTests

open System
open System.Threading
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Scenario.Tests.Trees
open Regatta.Protocol
open Regatta.Testing
open Regatta.Testing.Sites

let private faults =
    simulated "a site leaves a relay that is cut off, stalled or stopped, and returns; watches and staleness below it hold" (fun fleet ->
        task {
            let uplink = fleet.Link()
            let! home = fleet.Leader()
            let! east = startFollowerOf fleet "east" [ home ] (viaLink uplink home)
            let! west = startFollowerOf fleet "west" [ home ] []
            let! city = startFollowerOf fleet "city" [ east; west ] (withoutRouteTo [ home ])
            let! shop = startFollowerOf fleet "shop" [ city ] (withoutRouteTo [ home ])

            let survives (name: string) (fault: unit -> unit) =
                task {
                    do! waitForUpstream east city
                    do! writeAndReplicate home [ shop ]
                    let elapsed = stopwatch ()
                    fault ()
                    do! writeAndReplicate home [ shop ]
                    eprintfn $"relay {name}: changes arrive again after {elapsed ()}"
                    do! waitForUpstream west city
                }

            do!
                observeDuring home shop (fun () ->
                    task {
                        do! survives "cut off" uplink.Close
                        uplink.ForwardTo(Some home.Ports.Replication)
                        do! survives "stalled" (fun () -> east.Link.Delay(TimeSpan.FromHours 1.))
                        east.Link.Delay TimeSpan.Zero
                        east.Link.ResetConnections()
                        do! survives "gone" east.Link.Close
                    })
        })

let private behind =
    simulated "a site that is ahead of its only relay waits for it, and a new site gets the relay's complete state" (fun fleet ->
        task {
            let uplink = fleet.Link()
            let direct = fleet.Link()
            let! home = fleet.Leader()
            let! relay = startFollowerOf fleet "relay" [ home ] (viaLink uplink home)
            let! shop = startFollowerOf fleet "shop" [ home ] (viaLink direct home)
            let! first = home.Put("key", "earlier")
            do! relay.WaitForRevision first
            uplink.Close()
            let! second = home.Put("key", "later")
            do! shop.WaitForRevision second
            do! shop.Stop()
            direct.Close()
            do! shop.Start(upstreams [ relay ])
            do! waitForInterruption "the relay 'relay' has an older copy of table 'default' than this site" shop
            let! added = startFollowerOf fleet "added" [ relay ] (withoutRouteTo [ home ])
            let! values = Task.WhenAll [| for site in [ shop; added ] -> site.Run "kv get key" |> output |]
            Expect.equal values [| "later"; "earlier" |] "the values"
            let! bounded = added.Run "kv get key --max-staleness 1ms --timeout 1s"
            Expect.notEqual bounded.Code 0 "a relay makes no watermark of its own"
            uplink.ForwardTo(Some home.Ports.Replication)
            do! writeAndReplicate home [ shop; added ]
        })

let private cycle =
    simulated "sites that name each other refuse the cycle, and say so in status and readiness" (fun fleet ->
        task {
            let! home = fleet.Leader()
            let! east = startFollowerOf fleet "east" [ home ] []
            let! west = startFollowerOf fleet "west" [ east ] []
            do! waitForUpstream east west
            do! east.Stop()
            home.Link.Close()
            do! east.Start(upstreams [ west; home ])
            do! untilPrints "'east' follows 'west' follows 'east'" (fun () -> east.Run "status --all")
            home.Reconnect()
            do! writeAndReplicate home [ east; west ]
            do! east.Stop()
            do! west.Stop()
            home.Link.Close()
            east.Launch(upstreams [ west ])
            west.Launch(upstreams [ east ])

            do!
                until "a site without another upstream is not ready" (fun () ->
                    task {
                        let isStuck (site: Node) =
                            task {
                                let! status = site.Run "status --all"
                                let! isReady = site.IsReady()
                                return not isReady && status.Output.Contains "cycle"
                            }

                        let! stuck = Task.WhenAll [| isStuck east; isStuck west |]
                        return Array.contains true stuck
                    })
        })

let private fenced =
    simulated "no node of a relay serves a fenced table, and the site below adopts through it" (fun fleet ->
        task {
            let! home = fleet.Leader()
            let relay = fleet.Site("follower", 3, [ "--site-name"; "relay" ] @ upstreams [ home ])
            let! _ = Task.WhenAll [| for node in relay -> node.Start() |]
            let! shop = startFollowerOf fleet "shop" relay (withoutRouteTo [ home ])
            // Registered before the copy, so that the catalogues stay equal.
            do! waitForAddresses relay.Head [ "shop" ]
            let! _ = home.Put("key", "copied")
            do! home.Stop()
            let restore = home.CopyDisk()
            do! home.Start()
            let! lostRevision = home.Put("key", "lost")
            do! shop.WaitForRevision lostRevision
            do! home.Stop()
            restore ()
            do! home.StartUnawareOf(shop :: relay)

            for node in relay do
                use port = dial node.Ports.Replication None
                let request = Replication.ReplicateRequest(Table = bytes "default", LeaderIndex = 1UL)

                do!
                    until "the node refuses the table" (fun () ->
                        task {
                            use call = Replication.Log.LogClient(port.Current.Invoker).Replicate(request, withTestTimeout ())

                            try
                                let! _ = call.ResponseStream.MoveNext CancellationToken.None
                                return false
                            with :? RpcException as e ->
                                return e.Status.Detail.Contains "(the table is fenced)"
                        })

            // The relay also refuses the table while the leader site merely has less, which is nothing to adopt yet.
            do! untilPrints "fenced" (fun () -> relay.Head.Run "table list")

            for node in relay do
                let! dryRun = node.Run "table adopt default --dry-run"
                Expect.equal (dryRun.Code, dryRun.Errors) (0, "") "a dry run, which leaves the table fenced"

            do! relay.Head.Run "table adopt --yes default" |> succeeds
            do! waitForInterruption "differ from this site's" shop
            do! shop.Run "table adopt --yes default" |> succeeds
            do! untilPrints "copied" (fun () -> shop.Run "kv get key")
        })

let private planned =
    simulated "the tree keeps its shape through planned promotions of a leaf and a relay, and a watch misses nothing" (fun fleet ->
        task {
            let! home = fleet.Leader()
            let! relay = startFollowerOf fleet "relay" [ home ] []
            let! leaf = startFollowerOf fleet "leaf" [ relay ] []
            let! shop = startFollowerOf fleet "shop" [ relay ] (withoutRouteTo [ home; leaf ])
            do! waitForAddresses leaf [ "shop" ]

            do!
                observeDuring shop shop (fun () ->
                    task {
                        for next in [ leaf; relay; home ] do
                            do! next.Run "site promote" |> succeeds
                            do! writeAndReplicate next [ home; relay; leaf; shop ]
                    })

            do! waitForUpstream relay leaf
        })

let private forcedPromotionTest (promoted: string) =
    simulated $"after a forced promotion of the {promoted}, a branch that was cut off gives up its surplus through its relay" (fun fleet ->
        task {
            let uplink = fleet.Link()
            let! home = fleet.Leader()
            let! relay = startFollowerOf fleet "relay" [ home ] (viaLink uplink home)
            let! leaf = startFollowerOf fleet "leaf" [ relay ] (withoutRouteTo [ home ])
            let! remoteSite = startFollowerOf fleet "far" [ home ] []
            let! shop = startFollowerOf fleet "shop" [ remoteSite ] (withoutRouteTo [ home; relay; leaf ])
            do! waitForAddresses relay [ "leaf"; "far"; "shop" ]
            do! waitForAddresses leaf [ "far"; "shop" ]
            do! waitForAddresses remoteSite [ "relay"; "leaf" ]
            let! keptRevision = home.Put("key", "kept")
            do! leaf.WaitForRevision keptRevision
            uplink.Close()

            for line in [ "table create one"; "table create two"; "table create three"; "kv put key surplus" ] do
                do! home.Run line |> succeeds

            do! untilPrints "surplus" (fun () -> shop.Run "kv get key")
            do! home.Stop()
            remoteSite.Link.Close()
            shop.Link.Close()
            let next = if promoted = "leaf" then leaf else relay
            do! next.Run "site promote --force --yes" |> succeeds
            remoteSite.Reconnect()
            home.Launch()
            do! writeAndReplicate next [ home; relay; leaf; remoteSite; shop ]
            let! value = shop.Run "kv get key" |> output
            Expect.equal value "kept" "the value below the relay"
            do! untilPrints "surplus" (fun () -> shop.Run "site surplus")
            do! untilPrints "not found" (fun () -> shop.Run "export --consistency site -t three")
            do! writeAndReplicate shop [ next ]
        })

let private restarted =
    simulated "a site that restarts while its only relay is down finds the leader site, and later returns" (fun fleet ->
        task {
            let! home = fleet.Leader(named "home")
            let! relay = startFollowerOf fleet "relay" [ home ] []
            let! shop = startFollowerOf fleet "shop" [ relay ] []
            do! waitForAddresses shop [ "home"; "relay" ]
            do! shop.Stop()
            do! relay.Stop()
            do! shop.Start(upstreams [ relay ])
            do! writeAndReplicate home [ shop ]
            do! relay.Start(upstreams [ home ])
            do! waitForUpstream relay shop
        })

let private superseded =
    simulated "a site prefers a leader site that holds writes to a relay whose table is in an earlier epoch" (fun fleet ->
        task {
            let uplink, across = fleet.Link(), fleet.Link()
            let! home = fleet.Leader(named "home")
            let! next = startFollowerOf fleet "next" [ home ] (viaLink uplink home)
            let! relay = startFollowerOf fleet "relay" [ home ] (viaLink across next)
            let! shop = startFollowerOf fleet "shop" [ relay ] []
            do! waitForAddresses next [ "home"; "relay"; "shop" ]
            do! waitForAddresses shop [ "next"; "relay" ]
            do! writeAndReplicate home [ next; shop ]
            do! shop.Stop()
            uplink.Close()
            across.Close()
            do! writeAndReplicate home [ relay ]
            do! home.Stop()
            relay.Link.Close()
            do! next.Run "site promote --force --yes" |> succeeds
            do! shop.Start(upstreams [ relay ])
            do! writeAndReplicate next [ shop ]
            do! shop.Stop()
            let! missed = next.Put("key", "missed")
            do! next.Stop()
            next.Launch(upstreams [ home ] @ [ "--replication.start-wait"; "10m" ])
            across.ForwardTo(Some next.Ports.Replication)
            relay.Reconnect()
            do! waitForInterruption "whether another site was promoted" relay
            do! shop.Start(upstreams [ relay ])
            do! shop.WaitForRevision missed
            do! sleep 5000.
            do! waitForUpstream next shop
        })

let tests =
    testList
        "relays"
        (List.map
            Tier.medium
            [ superseded
              faults
              restarted
              behind
              cycle
              fenced
              planned
              forcedPromotionTest "relay"
              forcedPromotionTest "leaf" ])
