namespace Regatta.Simulator.Liveness

open System.Threading.Tasks
open Regatta.Simulator
open Regatta.Testing.Simulation
open Regatta.Testing.Simulation.Networking

/// The part of a fleet that meets the conditions of G12: a majority of the leader site and of most other sites, and a path for each.
type HealthyCore(fleet: Fleet, leader: Site, hasWitnesses: bool) =
    let network, random, journal = fleet.World.Network, fleet.World.Scheduler.Random, fleet.Journal
    let followers = List.except [ leader ] fleet.Sites
    let isFaulty (node: Node) = not (node.IsServing && fleet.Faults.Of(node).IsEmpty)
    let connects (site: Site) (other: Site) = network.Connects(site.Name, other.Name)

    /// At most one site stays as it is, so a majority of the witnesses is in the core.
    let outsider =
        followers
        |> List.filter (fun site -> not (connects site leader) || 2 * Seq.length (Seq.filter isFaulty site.Nodes) > site.Nodes.Count)
        |> List.tryFind (fun _ -> random.Next 2 = 0)

    /// Each site with its upstream. A link that works is preferred, so that as many faults as possible remain.
    let links =
        ([], List.except (Option.toList outsider) followers)
        ||> List.fold (fun links site ->
            // Among upstreams, the first leader site stands for whichever site leads. Witnesses need a direct link.
            let isRelay other = other <> fleet.Sites.Head && not hasWitnesses && List.exists (fst >> (=) other) links
            let upstreams = leader :: List.filter isRelay (fleet.UpstreamsOf site) |> List.randomShuffleWith random
            links @ [ site, upstreams |> List.tryFind (connects site) |> Option.defaultValue upstreams.Head ])

    let sites = leader :: List.map fst links

    let nodes =
        [ for site in sites do
              let minority = site.Nodes |> Seq.filter isFaulty |> Seq.randomShuffleWith random |> Seq.truncate (site.Nodes.Count / 2)
              yield! Seq.except minority site.Nodes ]

    member _.Leader = leader
    member _.Sites = sites
    member _.Nodes = nodes

    /// Heals the core, and waits until its nodes have started and the leader site may write. All other faults remain.
    member _.Heal() =
        task {
            journal.Log $"""CORE {nodes |> List.map _.Name |> String.concat ", "}"""
            if outsider.IsSome then journal.Reach "site outside the core"
            List.iter fleet.Faults.Heal nodes

            for site, upstream in links do
                network.SetState(site.Name, upstream.Name, LinkState.Up)
                network.SetState(upstream.Name, site.Name, LinkState.Up)
                if not (connects site leader) then journal.Reach "path through a relay"

            let isStarting (node: Node) =
                node.StartAsync() |> ignore
                not node.IsServing || node.NotReadyReasons |> Seq.exists _.Contains("was promoted")

            let! late = fleet.Await(20.0, fun () -> Task.FromResult(List.tryHead (List.filter isStarting nodes)))

            for node in Option.toList late do
                journal.Fail("G12 start", $"{node.Name} does not start: {Seq.head node.NotReadyReasons}")
        }
