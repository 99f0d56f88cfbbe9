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

    let anyHost (context: FaultContext) = pick context.Rng (context.Fleet.Site(anySite context))

    let names (hosts: Host list) = hosts |> List.map _.Name |> String.concat ", "
