/// Faults of packets and of DNS between network namespaces. A fault counts only if its rules have counted a packet.
module Regatta.Chaos.Packets

open System
open System.Threading.Tasks

let private names (nodes: NodeId list) = nodes |> List.map NodeId.name |> String.concat ", "
let private addresses (nodes: NodeId list) = "{ " + (nodes |> List.map Router.address |> String.concat ", ") + " }"
let private path senders receivers = $"ip saddr {addresses senders} ip daddr {addresses receivers}"

let private fault name description skipReason (inject: FaultContext -> Task<string * FaultOutcome * (unit -> int64)>) =
    { Name = name
      Description = description
      Lane = Network
      SkipReason = fun fleet -> if fleet.HasNamespaces then skipReason fleet else Some "it needs --namespaces"
      Inject =
        fun context ->
            task {
                let! target, outcome, remove = inject context

                let heal () =
                    match remove (), outcome with
                    | _, NotInjected _ -> outcome
                    | 0L, _ -> NotInjected "it hit no packet"
                    | count, _ -> Injected $"it hit {count} packets"

                return
                    { Target = target
                      HoldTime = Nemesis.randomDuration context.Rng 3.0 12.0
                      Heal = heal >> Task.FromResult }
            } }

/// The nodes at the two ends of a faulty path, and whether they are the intended ones.
type private Ends = Task<NodeId list * NodeId list * FaultOutcome>

let private followerSite (context: FaultContext) = Nemesis.pick context.Rng context.Fleet.Topology.Followers

/// The table's leader in a site, and at most so many of its peers.
let private leaderAndPeers count (context: FaultContext) : Ends =
    task {
        let! leader, outcome = Leaders.pick context (Nemesis.anySite context)
        return [ leader ], context.Fleet.Topology.NodesOf leader.Site |> List.except [ leader ] |> Nemesis.sample context.Rng count, outcome
    }

let private leader = leaderAndPeers Int32.MaxValue

let private halves (context: FaultContext) : Ends =
    let nodes = context.Fleet.Topology.NodesOf(Nemesis.anySite context)
    let minority = Nemesis.sample context.Rng (nodes.Length / 2) nodes
    Task.FromResult((minority, List.except minority nodes, Injected ""))

let private puller (context: FaultContext) : Ends =
    task {
        let! node, outcome = Leaders.pick context (followerSite context)
        return [ node ], context.Fleet.Topology.NodesOf 0, outcome
    }

let private sites (context: FaultContext) : Ends =
    Task.FromResult((context.Fleet.Topology.NodesOf(followerSite context), context.Fleet.Topology.NodesOf 0, Injected ""))

// Each of these selects packets between the two ends.
let private incoming (_: Random) local remote = [ path remote local ]
let private bothWays (_: Random) local remote = [ path remote local; path local remote ]
let private large rng local remote = [ for direction in bothWays rng local remote -> $"{direction} ip length > 1280" ]

let private atRandom (rng: Random) local remote =
    let percent = rng.Next(2, 11)
    [ for direction in bothWays rng local remote -> $"{direction} numgen random mod 100 < {percent}" ]

let private drop (select: Random -> NodeId list -> NodeId list -> string list) (choose: FaultContext -> Ends) (context: FaultContext) =
    task {
        let! local, remote, outcome = choose context
        let rules = [ for packets in select context.Rng local remote -> Filter $"{packets} counter drop" ]
        return $"between {names local} and {names remote}", outcome, Router.apply rules
    }

/// Only a new connection needs a name, so the node's connections to all other nodes are reset during the first two seconds.
let private dns (rules: string -> PacketRule list) (context: FaultContext) =
    task {
        let node = Nemesis.pick context.Rng (context.Fleet.Topology.NodesOf(followerSite context))
        let remove = Router.apply (rules $"ip saddr {Router.address node}")
        let directions = bothWays context.Rng [ node ] context.Fleet.Topology.AllNodes
        let endResets = Router.apply [ for direction in directions -> Filter $"{direction} ip protocol tcp reject with tcp reset" ]
        do! Task.Delay(TimeSpan.FromSeconds 2.0, TimeProvider.System)
        endResets () |> ignore
        return NodeId.name node, Injected "", remove
    }

let private unanswered (sender: string) = [ Filter $"{sender} udp dport 53 counter drop" ]
let private unknown (sender: string) = [ Nat $"{sender} udp dport 53 counter {Router.toDnsPort Router.emptyDnsPort}" ]

let private withDeadAddress (sender: string) =
    [ Nat $"{sender} udp dport 53 {Router.toDnsPort Router.deadAddressDnsPort}"
      Filter $"{sender} ip daddr {Router.deadAddress} counter drop" ]

let all =
    let lanFault name description = fault name description Nemesis.needsThreeNodes
    let wanFault name description = fault name description Nemesis.needsFollowers

    [ lanFault "drop-halves" "all packets between a minority of a site and the rest are dropped" (drop bothWays halves)
      lanFault "drop-one-way" "the table's leader gets no packets from its peers, but they get its own" (drop incoming leader)
      lanFault "drop-partial" "all packets between the table's leader and one peer are dropped" (drop bothWays (leaderAndPeers 1))
      lanFault "drop-random" "2 to 10 % of the packets between the table's leader and its peers are lost" (drop atRandom leader)
      lanFault "drop-large" "an MTU black hole between the table's leader and its peers" (drop large leader)
      wanFault "wan-drop-all" "all packets between a follower site and the leader site are dropped" (drop bothWays sites)
      wanFault "wan-drop-one-way" "the node that pulls gets no packets from the leader site" (drop incoming puller)
      wanFault "wan-drop-random" "2 to 10 % of the packets between a follower site and the leader site are lost" (drop atRandom sites)
      wanFault "wan-drop-large" "an MTU black hole between a follower site and the leader site" (drop large sites)
      wanFault "dns-timeout" "a follower's node must connect again, and its name server is silent" (dns unanswered)
      wanFault "dns-unknown" "a follower's node must connect again, and its name server knows no name" (dns unknown)
      wanFault "dns-dead-address" "a follower's node must connect again, and each name also has a dead address" (dns withDeadAddress) ]
