namespace Regatta.Chaos

/// A node's position: its site (0: the leader site) and its index there, from 0.
[<Struct>]
type Place = { Site: int; Node: int }

module Place =
    let siteName site =
        match site with
        | 0 -> "leader"
        | 1 -> "follower"
        | other -> $"follower{other}"

    /// The name for people: "leader-1" is the leader site's first node.
    let name place = $"{siteName place.Site}-{place.Node + 1}"

/// The number of sites and nodes.
type Shape =
    {
        Sites: int
        /// The first follower sites are relays, and the other ones pull from them. 0: all pull from the leader site.
        Relays: int
        NodesPerSite: int
    }

    member shape.Of site = [ for node in 0 .. shape.NodesPerSite - 1 -> { Site = site; Node = node } ]
    member shape.Followers = [ 1 .. shape.Sites - 1 ]
    member shape.All = [ 0 .. shape.Sites - 1 ] |> List.collect shape.Of
    member shape.Leaves = if shape.Relays = 0 then [] else [ shape.Relays + 1 .. shape.Sites - 1 ]

    /// The nodes that a follower site is configured to pull from, in order of preference.
    member shape.Upstreams(site: int) = List.collect shape.Of (if List.contains site shape.Leaves then [ 1 .. shape.Relays ] else [ 0 ])
