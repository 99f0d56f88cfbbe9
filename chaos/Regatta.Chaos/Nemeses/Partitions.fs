/// Network partitions of nodes and sites.
module Regatta.Chaos.Partitions

open System.Threading.Tasks
open Regatta.Toxiproxy

/// Drops all data from `from` to `receiver`.
let private blackhole (context: FaultContext) (from: NodeId) (receiver: NodeId) =
    task {
        let directions = [ { From = Node from; To = receiver }, Upstream; { From = Node receiver; To = from }, Downstream ]
        let undos = ResizeArray<unit -> Task<unit>>()

        for link, stream in directions do
            let! undo = context.Fleet.Links.AddToxic(link, stream, Toxic.Timeout 0L, 1.0)
            undos.Add undo

        return List.ofSeq undos
    }

let private cut (context: FaultContext) (links: Link list) =
    task {
        for link in links do
            do! context.Fleet.Links.Cut link

        return [ for link in links -> fun () -> context.Fleet.Links.Restore link ]
    }

let private linkPair (a: NodeId) (b: NodeId) = [ { From = Node a; To = b }; { From = Node b; To = a } ]

let private linksBetween (left: NodeId list) (right: NodeId list) =
    [ for a in left do
          for b in right do
              yield! linkPair a b ]

let private partitionOf name description skipReason (inject: FaultContext -> Task<string * FaultOutcome * (unit -> Task<unit>) list>) =
    { Name = name
      Description = description
      Lane = Network
      SkipReason = skipReason
      Inject =
        fun context ->
            task {
                let! target, outcome, undos = inject context

                return
                    { Target = target
                      HoldTime = Nemesis.randomDuration context.Rng 2.0 8.0
                      Heal = Nemesis.healWithOutcome outcome (Nemesis.inOrder undos) }
            } }

let private partition name description skipReason (inject: FaultContext -> Task<string * (unit -> Task<unit>) list>) =
    partitionOf name description skipReason (fun context ->
        task {
            let! target, undos = inject context
            return target, Injected "", undos
        })

let private anySiteNodes (context: FaultContext) = context.Fleet.Topology.NodesOf(Nemesis.anySite context)
let private names nodes = nodes |> List.map NodeId.name |> String.concat ", "

let private halves (context: FaultContext) =
    task {
        let nodes = anySiteNodes context
        let minority = Nemesis.sample context.Rng (nodes.Length / 2) nodes
        let! undos = cut context (linksBetween minority (List.except minority nodes))
        return $"{names minority} apart from the others", undos
    }

/// Each node can only send to the previous one.
let private ring (context: FaultContext) =
    task {
        let nodes = anySiteNodes context
        let undos = ResizeArray()

        for i in 0 .. nodes.Length - 1 do
            for offset in 1 .. nodes.Length - 2 do
                let! more = blackhole context nodes[i] nodes[(i + offset) % nodes.Length]
                undos.AddRange more

        return names nodes, List.ofSeq undos
    }

let private oneWay (context: FaultContext) =
    task {
        let nodes = anySiteNodes context
        let deaf = Nemesis.pick context.Rng nodes
        let undos = ResizeArray()

        for other in List.except [ deaf ] nodes do
            let! more = blackhole context other deaf
            undos.AddRange more

        return $"{NodeId.name deaf} hears nobody", List.ofSeq undos
    }

/// Two halves, both connected only to one node.
let private bridge (context: FaultContext) =
    task {
        match Nemesis.sample context.Rng 5 (anySiteNodes context) with
        | middle :: rest ->
            let left, right = List.splitAt (rest.Length / 2) rest
            let! undos = cut context (linksBetween left right)
            return $"only {NodeId.name middle} reaches all", undos
        | [] -> return "", []
    }

let private isolate (context: FaultContext) =
    task {
        let site = Nemesis.anySite context
        let! leader, outcome = Leaders.pick context site
        let! undos = cut context (linksBetween [ leader ] (List.except [ leader ] (context.Fleet.Topology.NodesOf site)))
        return $"{NodeId.name leader} apart from the others", outcome, undos
    }

/// The leader receives from the others, but cannot send to them.
let private mute (context: FaultContext) =
    task {
        let site = Nemesis.anySite context
        let! leader, outcome = Leaders.pick context site
        let undos = ResizeArray()

        for other in List.except [ leader ] (context.Fleet.Topology.NodesOf site) do
            let! more = blackhole context leader other
            undos.AddRange more

        return $"nobody hears {NodeId.name leader}", outcome, List.ofSeq undos
    }

let private isolateAll (context: FaultContext) =
    task {
        let nodes = anySiteNodes context
        let! undos = cut context (linksBetween nodes nodes |> List.distinct |> List.filter (fun link -> link.From <> Node link.To))
        return $"{names nodes}, each alone", undos
    }

let private replicationLinks (context: FaultContext) (predicate: NodeId -> NodeId -> bool) =
    context.Fleet.Links.All
    |> List.filter (fun link ->
        match link.From with
        | Follower from -> predicate from link.To
        | _ -> false)

let private site (context: FaultContext) =
    task {
        let site = Nemesis.pick context.Rng context.Fleet.Topology.Followers
        let! undos = cut context (replicationLinks context (fun from _ -> from.Site = site))
        return $"the {NodeId.siteName site} site apart from the leader site", undos
    }

let private puller (context: FaultContext) =
    task {
        let host = Nemesis.pick context.Rng (context.Fleet.Site(Nemesis.pick context.Rng context.Fleet.Topology.Followers))
        let! undos = cut context (replicationLinks context (fun from _ -> from = host.NodeId))
        return $"{host.Name} alone apart from the leader site", undos
    }

let private source (context: FaultContext) =
    task {
        let host = Nemesis.pick context.Rng (context.Fleet.Site 0)
        let! undos = cut context (replicationLinks context (fun _ receiver -> receiver = host.NodeId))
        return $"no follower site reaches {host.Name}", undos
    }

let private clients (context: FaultContext) =
    task {
        let nodes = context.Fleet.Topology.NodesOf(Nemesis.anySite context)
        let targets = Nemesis.sample context.Rng (1 + context.Rng.Next nodes.Length) nodes
        let! undos = cut context [ for node in targets -> { From = Clients; To = node } ]
        return $"no client reaches {names targets}", undos
    }

let all =
    let needsThree = Nemesis.needsProxies Nemesis.needsThreeNodes
    let needsFollowers = Nemesis.needsProxies Nemesis.needsFollowers

    [ partition "partition-halves" "a site is split in two parts, one with a majority" needsThree halves
      partition "partition-ring" "each node of a site can only send to the next one" needsThree ring
      partition "partition-one-way" "a node can send to the others but receives nothing" needsThree oneWay
      partition "partition-bridge" "a site is split in two parts that only one node can reach" needsThree bridge
      partitionOf "isolate-leader" "the table's leader is disconnected from its followers" needsThree isolate
      partitionOf "mute-leader" "the table's leader receives from its followers, but cannot send to them" needsThree mute
      partition "partition-all" "all nodes of a site are disconnected from each other" needsThree isolateAll
      partition "isolate-site" "a follower site is disconnected from the leader site" needsFollowers site
      partition "isolate-follower-node" "one node of a follower site is disconnected from the leader site" needsFollowers puller
      partition "isolate-source" "one node of the leader site is disconnected from all follower sites" needsFollowers source
      partition "isolate-clients" "clients are disconnected from some nodes" Nemesis.needsNothing clients ]
