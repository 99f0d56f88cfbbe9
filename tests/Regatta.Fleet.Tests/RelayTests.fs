/// Sites follow relays and change between them: docs/how-to/relays.md.
module Regatta.Fleet.Tests.RelayTests

open System
open System.Threading
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Fleet.Tests.Trees
open Regatta.Protocol
open Regatta.Testing
open Regatta.Testing.Sites

let private faults =
    simulated "a site leaves a relay that is cut off, stalled or stopped, and returns; watches and staleness below it hold" (fun fleet ->
        task {
            let uplink = fleet.Link()
            let! home = fleet.Leader()
            let! east = below fleet "east" [ home ] (by uplink home)
            let! west = below fleet "west" [ home ] []
            let! city = below fleet "city" [ east; west ] (blindTo [ home ])
            let! shop = below fleet "shop" [ city ] (blindTo [ home ])

            let survives (name: string) (fault: unit -> unit) =
                task {
                    do! follows east city
                    do! spreads home [ shop ]
                    let elapsed = stopwatch ()
                    fault ()
                    do! spreads home [ shop ]
                    eprintfn $"relay {name}: changes arrive again after {elapsed ()}"
                    do! follows west city
                }

            do!
                observing home shop (fun () ->
                    task {
                        do! survives "cut off" uplink.Close
                        uplink.LeadTo(Some home.Ports.Replication)
                        do! survives "stalled" (fun () -> east.Link.Delay(TimeSpan.FromHours 1.))
                        east.Link.Delay TimeSpan.Zero
                        east.Link.Break()
                        do! survives "gone" east.Link.Close
                    })
        })

let private behind =
    simulated "a site that is ahead of its only relay waits for it, and a new site gets the relay's complete state" (fun fleet ->
        task {
            let uplink = fleet.Link()
            let direct = fleet.Link()
            let! home = fleet.Leader()
            let! relay = below fleet "relay" [ home ] (by uplink home)
            let! shop = below fleet "shop" [ home ] (by direct home)
            let! first = home.Put("key", "earlier")
            do! relay.Reaches first
            uplink.Close()
            let! second = home.Put("key", "later")
            do! shop.Reaches second
            do! shop.Stop()
            direct.Close()
            do! shop.Start(upstreams [ relay ])
            do! waitsBecause "the relay 'relay' has an older copy of table 'default' than this site" shop
            let! added = below fleet "added" [ relay ] (blindTo [ home ])
            let! values = Task.WhenAll [| for site in [ shop; added ] -> site.Run "kv get key" |> output |]
            Expect.equal values [| "later"; "earlier" |] "the values"
            let! bounded = added.Run "kv get key --max-staleness 1ms --timeout 1s"
            Expect.notEqual bounded.Code 0 "a relay makes no watermark of its own"
            uplink.LeadTo(Some home.Ports.Replication)
            do! spreads home [ shop; added ]
        })

let private cycle =
    simulated "sites that name each other refuse the cycle, and say so in status and readiness" (fun fleet ->
        task {
            let! home = fleet.Leader()
            let! east = below fleet "east" [ home ] []
            let! west = below fleet "west" [ east ] []
            do! follows east west
            do! east.Stop()
            home.Link.Close()
            do! east.Start(upstreams [ west; home ])
            do! says "'east' follows 'west' follows 'east'" east.Run "status --all"
            home.Reconnect()
            do! spreads home [ east; west ]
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
            let! shop = below fleet "shop" relay (blindTo [ home ])
            // Registered before the copy, so that the catalogues stay equal.
            do! knows relay.Head [ "shop" ]
            let! _ = home.Put("key", "copied")
            do! home.Stop()
            let restore = home.CopyDisk()
            do! home.Start()
            let! lost = home.Put("key", "lost")
            do! shop.Reaches lost
            do! home.Stop()
            restore ()
            do! home.StartUnawareOf(shop :: relay)

            for node in relay do
                use port = dial node.Ports.Replication None
                let request = Replication.ReplicateRequest(Table = bytes "default", LeaderIndex = 1UL)

                do!
                    until "the node refuses the table" (fun () ->
                        task {
                            use call = Replication.Log.LogClient(port.Current.Invoker).Replicate(request, patiently ())

                            try
                                let! _ = call.ResponseStream.MoveNext CancellationToken.None
                                return false
                            with :? RpcException as e ->
                                return e.Status.Detail.Contains "(the table is fenced)"
                        })

            do! relay.Head.Run "table adopt --yes default" |> succeeds
            do! waitsBecause "differ from this site's" shop
            do! shop.Run "table adopt --yes default" |> succeeds
            do! says "copied" shop.Run "kv get key"
        })

let private planned =
    simulated "the tree keeps its shape through planned promotions of a leaf and a relay, and a watch misses nothing" (fun fleet ->
        task {
            let! home = fleet.Leader()
            let! relay = below fleet "relay" [ home ] []
            let! leaf = below fleet "leaf" [ relay ] []
            let! shop = below fleet "shop" [ relay ] (blindTo [ home; leaf ])
            do! knows leaf [ "shop" ]

            do!
                observing shop shop (fun () ->
                    task {
                        for next in [ leaf; relay; home ] do
                            do! next.Run "site promote" |> succeeds
                            do! spreads next [ home; relay; leaf; shop ]
                    })

            do! follows relay leaf
        })

let private forced (promoted: string) =
    simulated $"after a forced promotion of the {promoted}, a branch that was cut off gives up its surplus through its relay" (fun fleet ->
        task {
            let uplink = fleet.Link()
            let! home = fleet.Leader()
            let! relay = below fleet "relay" [ home ] (by uplink home)
            let! leaf = below fleet "leaf" [ relay ] (blindTo [ home ])
            let! far = below fleet "far" [ home ] []
            let! shop = below fleet "shop" [ far ] (blindTo [ home; relay; leaf ])
            do! knows relay [ "leaf"; "far"; "shop" ]
            do! knows leaf [ "far"; "shop" ]
            do! knows far [ "relay"; "leaf" ]
            let! kept = home.Put("key", "kept")
            do! leaf.Reaches kept
            uplink.Close()

            for line in [ "table create one"; "table create two"; "table create three"; "kv put key surplus" ] do
                do! home.Run line |> succeeds

            do! says "surplus" shop.Run "kv get key"
            do! home.Stop()
            far.Link.Close()
            shop.Link.Close()
            let next = if promoted = "leaf" then leaf else relay
            do! next.Run "site promote --force --yes" |> succeeds
            far.Reconnect()
            home.Launch()
            do! spreads next [ home; relay; leaf; far; shop ]
            let! value = shop.Run "kv get key" |> output
            Expect.equal value "kept" "the value below the relay"
            do! says "surplus" shop.Run "site surplus"
            do! says "not found" shop.Run "export --consistency site -t three"
            do! spreads shop [ next ]
        })

let private restarted =
    simulated "a site that restarts while its only relay is down finds the leader site, and later returns" (fun fleet ->
        task {
            let! home = fleet.Leader(named "home")
            let! relay = below fleet "relay" [ home ] []
            let! shop = below fleet "shop" [ relay ] []
            do! knows shop [ "home"; "relay" ]
            do! shop.Stop()
            do! relay.Stop()
            do! shop.Start(upstreams [ relay ])
            do! spreads home [ shop ]
            do! relay.Start(upstreams [ home ])
            do! follows relay shop
        })

let private superseded =
    simulated "a site prefers a leader site that holds writes to a relay whose table is in an earlier epoch" (fun fleet ->
        task {
            let uplink, across = fleet.Link(), fleet.Link()
            let! home = fleet.Leader(named "home")
            let! next = below fleet "next" [ home ] (by uplink home)
            let! relay = below fleet "relay" [ home ] (by across next)
            let! shop = below fleet "shop" [ relay ] []
            do! knows next [ "home"; "relay"; "shop" ]
            do! knows shop [ "next"; "relay" ]
            do! spreads home [ next; shop ]
            do! shop.Stop()
            uplink.Close()
            across.Close()
            do! spreads home [ relay ]
            do! home.Stop()
            relay.Link.Close()
            do! next.Run "site promote --force --yes" |> succeeds
            do! shop.Start(upstreams [ relay ])
            do! spreads next [ shop ]
            do! shop.Stop()
            let! missed = next.Put("key", "missed")
            do! next.Stop()
            next.Launch(upstreams [ home ] @ [ "--replication.start-wait"; "10m" ])
            across.LeadTo(Some next.Ports.Replication)
            relay.Reconnect()
            do! waitsBecause "whether another site was promoted" relay
            do! shop.Start(upstreams [ relay ])
            do! shop.Reaches missed
            do! sleep 5000.
            do! follows next shop
        })

let tests =
    testList
        "relays"
        (List.map Tier.medium [ superseded; faults; restarted; behind; cycle; fenced; planned; forced "relay"; forced "leaf" ])
