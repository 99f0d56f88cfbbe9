/// Sites whose nodes share one address: docs/how-to/networks.md. A link is the balancer, and the test chooses its node.
module Regatta.Scenario.Tests.BalancerTests

open System
open Expecto
open Regatta.Scenario.Tests.Inviting
open Regatta.Server.Membership.Joining
open Regatta.Testing.Sites

let private advertiseOptions (address: string) = [ "--replication.advertise-address"; address ]

/// Starts a site, and sends all connections to its first node.
let private startBalanced (fleet: Fleet) (site: string list -> Node list) =
    task {
        let balancer = fleet.Link()
        let nodes = site (advertiseOptions balancer.Address)
        balancer.ForwardTo(Some nodes.Head.Ports.Replication)
        do! Fleet.Start nodes
        return nodes, balancer
    }

let private standby (fleet: Fleet) (eu: Node list) = startBalanced fleet (fun shared -> fleet.FollowerSite(eu, 3, named "us" @ shared))

/// The witness asia is down, so the leader site needs the votes of eu and us.
let private startWithWitnesses (fleet: Fleet) =
    task {
        let! eu, _ = startBalanced fleet (fun shared -> fleet.LeaderSite(3, named "eu" @ shared))
        let! us, balancer = standby fleet eu
        let! asia = fleet.Follower(eu[0], named "asia")
        do! untilPrints "will be" (fun () -> eu[0].Run "site witnesses eu,us,asia --dry-run")
        do! eu[0].Run "site witnesses eu,us,asia --yes --timeout 60s" |> succeeds
        do! asia.Stop()
        return eu, us, balancer
    }

let private votes =
    simulated "witnesses vote through one address, where a node that has lost its peers is no majority" (fun fleet ->
        task {
            let! eu, us, _ = startWithWitnesses fleet
            do! us[2].Stop()
            do! sleep 10_000.

            for node in eu do
                do! node.Run "kv put tea 3" |> succeeds

            do! us[1].Stop()
            do! untilPrints "majority of its witnesses" (fun () -> eu[0].Run "kv put tea 4 --timeout 1s")
        })

let private rebalancing =
    onlySimulated "votes leave a connection to a node that cannot pass them on" (fun fleet ->
        task {
            let! eu, us, balancer = startWithWitnesses fleet
            let! stranger = fleet.Follower(eu[0], named "stranger")
            balancer.ForwardTo(Some stranger.Ports.Replication)
            balancer.ResetConnections()
            do! untilPrints "majority of its witnesses" (fun () -> eu[0].Run "kv put tea 4 --timeout 1s")
            balancer.ForwardTo(Some us[1].Ports.Replication)
            do! eu[0].Run "kv put tea 5" |> succeeds
        })

let private start =
    onlySimulated "a leader site that starts does not take one node at a shared address for a majority" (fun fleet ->
        task {
            let! eu = fleet.Leader(named "eu")
            let! us, _ = standby fleet [ eu ]
            do! sleep 5000.

            for stopped, isSilent in [ us[2], false; us[1], true ] do
                do! stopped.Stop()
                do! eu.Stop()
                do! eu.Start()
                Expect.equal (fleet.Log.Contains "starts without an answer from site us") isSilent "whether us counts as silent"
        })

let private forced =
    onlySimulated "a forced promotion asks all nodes at a shared address, and finds what only one has applied" (fun fleet ->
        task {
            let! eu = fleet.Leader(named "eu")
            let! us, balancer = standby fleet [ eu ]
            let! asia = fleet.Follower(eu, named "asia")
            do! sleep 5000.
            do! asia.Stop()
            us[0].DelayCatalogue(TimeSpan.FromMinutes 5.)
            do! eu.Run "table create latest" |> succeeds
            do! sleep 2000.
            do! eu.Stop()
            do! asia.Start()

            for node in us do
                balancer.ForwardTo(Some node.Ports.Replication)
                balancer.ResetConnections()
                do! sleep 1000.
                let! plan = asia.Run "site promote --force --dry-run"
                Expect.stringContains (plan.Output + plan.Errors) "latest" "the plan"
        })

let private joining =
    onRealNodes "a site joins through the leader site's balancer, but a token does not go to another host or a relay" (fun fleet ->
        task {
            let ca = SecuredFleet fleet
            let! home = ca.Leader []
            let balancer = fleet.Link()
            let address = balancer.Address.Replace("http", "https")
            balancer.ForwardTo(Some home.Ports.Replication)
            home.Link.Close()
            let! shop = ca.Join(home, $"shop --upstream {address}")

            let issuers arguments () =
                task {
                    let! token = ca.Invite(home, arguments)
                    return List.ofSeq (JoinTokenText.Parse token).Issuers
                }

            let! added = issuers "shop --add" ()
            Expect.equal added [ home.ReplicationAddress; address ] "the issuers for a further node"
            let relayed = issuers $"kiosk --upstream https://relay.test:8444,{shop.ReplicationAddress}"
            do! eventually "the relay is registered" ((=) [ home.ReplicationAddress ]) relayed
        })

let tests = testList "balancers" [ votes; rebalancing; start; forced; joining ]
