namespace Regatta.Chaos

open System
open System.Threading.Tasks
open Regatta.Testing.Nodes

/// The targets of a fault, and its random generator.
[<NoComparison; NoEquality>]
type FaultContext =
    {
        Fleet: Fleet
        Journal: Journal
        NodeConnections: NodeConnections
        TemporaryTables: TemporaryTables
        Rng: Random
        /// The table that is currently written to.
        Table: string
        /// The nodes from which a fault chooses at random. Never empty. Faults of leaders, majorities and whole sites ignore it.
        Candidates: Host list
    }

[<NoComparison; NoEquality>]
type ActiveFault =
    {
        Target: string
        HoldTime: TimeSpan
        /// Removes the fault; nodes must recover by themselves.
        Heal: unit -> Task<FaultOutcome>
    }

/// Faults of one lane are injected one after the other, those of different lanes concurrently.
type Lane =
    | Network
    | Nodes
    | Other

/// A kind of fault.
[<NoComparison; NoEquality>]
type Nemesis =
    {
        Name: string
        Description: string
        Lane: Lane
        /// The reason why it is not possible on this machine.
        SkipReason: Fleet -> string option
        Inject: FaultContext -> Task<ActiveFault>
    }

module Nemesis =
    let needsNothing (_: Fleet) : string option = None

    let needsDedicatedDisks (fleet: Fleet) = if fleet.HasDedicatedDisks then None else Some "it needs root, loop devices and mkfs.ext4"

    let needsStrace (_: Fleet) = if Machine.isRoot && Machine.isInstalled "strace" then None else Some "it needs root and strace"

    let needsThreeNodes (fleet: Fleet) = if fleet.Topology.NodesPerSite >= 3 then None else Some "it needs sites of three nodes"

    let needsFollowers (fleet: Fleet) = if fleet.Topology.Sites >= 2 then None else Some "it needs a follower site"

    /// A further condition for a fault of the proxies between nodes.
    let needsProxies (skipReason: Fleet -> string option) (fleet: Fleet) =
        if fleet.HasNamespaces then Some "with --namespaces there are no proxies between nodes" else skipReason fleet

    let randomDuration (rng: Random) (low: float) (high: float) = TimeSpan.FromSeconds(low + rng.NextDouble() * (high - low))

    let pick (rng: Random) (items: 'a list) = items[rng.Next items.Length]

    /// A random selection of this size.
    let sample (rng: Random) count (items: 'a list) = items |> List.sortBy (fun _ -> rng.Next()) |> List.truncate count

    let noHeal (outcome: FaultOutcome) () = Task.FromResult outcome

    let healWithOutcome (outcome: FaultOutcome) (action: unit -> Task<unit>) : unit -> Task<FaultOutcome> =
        fun () ->
            task {
                do! action ()
                return outcome
            }

    let healWith (action: unit -> Task<unit>) = healWithOutcome (Injected "") action

    let inOrder (actions: (unit -> Task<unit>) list) : unit -> Task<unit> =
        fun () ->
            task {
                for action in actions do
                    do! action ()
            }

    /// A random site; the leader site is more likely.
    let anySite (context: FaultContext) = if context.Rng.Next 5 < 3 then 0 else context.Rng.Next context.Fleet.Topology.Sites

    let candidatesAt (context: FaultContext) (site: int) = context.Candidates |> List.filter (fun host -> host.NodeId.Site = site)

    let anyHost (context: FaultContext) =
        match candidatesAt context (anySite context) with
        | [] -> pick context.Rng context.Candidates
        | hosts -> pick context.Rng hosts

    /// A node of a site whose nodes are all ready.
    let pickReadyHost (context: FaultContext) =
        task {
            let host = anyHost context
            let! _ = context.Fleet.Site host.NodeId.Site |> List.map _.WaitForReady() |> Task.WhenAll
            return host
        }

    /// A fault that needs no healing.
    let finished (target: string) (outcome: FaultOutcome) = { Target = target; HoldTime = TimeSpan.Zero; Heal = noHeal outcome }

    let noCandidate = finished "no node" (NotInjected "the run spares the nodes that it could hit")

    /// Limits a fault's candidates.
    let onlyAt (isCandidate: Host -> bool) (nemesis: Nemesis) =
        let inject (context: FaultContext) =
            match List.filter isCandidate context.Candidates with
            | [] -> Task.FromResult noCandidate
            | hosts -> nemesis.Inject { context with Candidates = hosts }

        { nemesis with Inject = inject }

    let names (hosts: Host list) = hosts |> List.map _.Name |> String.concat ", "
