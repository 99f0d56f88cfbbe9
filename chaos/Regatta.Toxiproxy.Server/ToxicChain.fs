namespace Regatta.Toxiproxy.Server

open System.Collections.Generic

/// The toxics of one proxy, and the links of its open connections, which get all changes at once. Thread-safe.
[<Sealed>]
type internal ToxicChain(seed: int) =
    let gate = obj ()
    let links = HashSet<Link> HashIdentity.Reference
    let mutable toxics: Toxic list = []
    let mutable linkCount = 0

    let linksOf (toxic: Toxic) = links |> Seq.filter (fun link -> link.Direction = toxic.Direction)
    let find name = toxics |> List.tryFind (fun toxic -> toxic.Name = name)

    let remove (toxic: Toxic) =
        toxics <- toxics |> List.filter (fun other -> other.Name <> toxic.Name)

        for link in linksOf toxic do
            link.Remove toxic

    let openLink direction source destination =
        let link = Link(direction, source, destination, Seed.mix seed linkCount)
        linkCount <- linkCount + 1

        for toxic in toxics do
            if toxic.Direction = direction then link.Add toxic

        links.Add link |> ignore
        link

    /// Toxics of the upstream direction first; each direction in the order of its chain.
    member _.All =
        let upstream, downstream =
            lock gate (fun () -> toxics) |> List.partition (fun toxic -> toxic.Direction = Direction.Upstream)

        upstream @ downstream

    member _.Find name = lock gate (fun () -> find name)

    /// Appends a toxic to its direction's chain. Its name must be unique.
    member _.Add(toxic: Toxic) =
        lock gate (fun () ->
            toxics <- toxics @ [ toxic ]

            for link in linksOf toxic do
                link.Add toxic)

    /// Replaces the toxic of the same name and direction.
    member _.Update(toxic: Toxic) =
        lock gate (fun () ->
            toxics <- toxics |> List.map (fun other -> if other.Name = toxic.Name then toxic else other)

            for link in linksOf toxic do
                link.Update toxic)

    member _.Remove(toxic: Toxic) = lock gate (fun () -> remove toxic)
    member _.Clear() = lock gate (fun () -> List.iter remove toxics)

    /// Creates the two links of a new connection, with the current toxics and all later changes.
    member _.Open(client: Peer, server: Peer) =
        lock gate (fun () -> openLink Direction.Upstream client server, openLink Direction.Downstream server client)

    member _.RemoveLink(link: Link) = lock gate (fun () -> links.Remove link |> ignore)
