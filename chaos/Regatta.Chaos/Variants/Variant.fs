namespace Regatta.Chaos

open System.Threading.Tasks
open Regatta.Chaos.Report

type VariantOutcome =
    {
        ExtraChecks: Check list
        /// Each of these makes the run void, and completes the sentence "the run had ...".
        Lacks: string list
    }

/// What a variant adds to a run whose nodes have started.
[<NoComparison; NoEquality>]
type VariantRun =
    {
        /// Steps run between the faults of processes and disks, while clients and all other faults go on.
        TakeDueStep: unit -> Nemesis option
        /// The run goes on until all steps are taken.
        HasSteps: unit -> bool
        ExtraWorkloads: Workload list
        /// Called before the nodes are stopped.
        Finish: unit -> Task<VariantOutcome>
    }

/// How an upgrade or a soak differs from a plain run.
[<NoComparison; NoEquality>]
type Variant =
    {
        Configure: FleetOptions -> FleetOptions
        /// May limit a fault to some nodes, or give it a reason to be left out.
        Adapt: Nemesis -> Nemesis
        /// Whether the run's length includes the time for catching up and checking.
        IsLengthTotal: bool
        Start: RunContext -> Task<VariantRun>
    }

module Variant =
    let idle =
        { TakeDueStep = fun () -> None
          HasSteps = fun () -> false
          ExtraWorkloads = []
          Finish = fun () -> Task.FromResult { ExtraChecks = []; Lacks = [] } }

    let plain =
        { Configure = id
          Adapt = id
          IsLengthTotal = false
          Start = fun _ -> Task.FromResult idle }
