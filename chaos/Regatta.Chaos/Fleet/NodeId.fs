namespace Regatta.Chaos

/// A node's position: its site (0: the leader site) and its index there, from 0.
[<Struct>]
type NodeId = { Site: int; Node: int }

module NodeId =
    let siteName site =
        match site with
        | 0 -> "leader"
        | 1 -> "follower"
        | other -> $"follower{other}"

    /// The name for people: "leader-1" is the leader site's first node.
    let name nodeId = $"{siteName nodeId.Site}-{nodeId.Node + 1}"

/// The number of sites and nodes.
type Topology =
    {
        Sites: int
        /// The first follower sites are relays, and the other ones pull from them. 0: all pull from the leader site.
        Relays: int
        NodesPerSite: int
    }

    member topology.NodesOf site = [ for node in 0 .. topology.NodesPerSite - 1 -> { Site = site; Node = node } ]
    member topology.Followers = [ 1 .. topology.Sites - 1 ]
    member topology.AllNodes = [ 0 .. topology.Sites - 1 ] |> List.collect topology.NodesOf
    member topology.Leaves = if topology.Relays = 0 then [] else [ topology.Relays + 1 .. topology.Sites - 1 ]

    /// The nodes that a follower site is configured to pull from, in order of preference.
    member topology.Upstreams(site: int) =
        List.collect topology.NodesOf (if List.contains site topology.Leaves then [ 1 .. topology.Relays ] else [ 0 ])
