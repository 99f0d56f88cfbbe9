/// Faults that set clocks.
module Regatta.Chaos.Clocks

open System
open System.Threading.Tasks
open Regatta.Testing.Nodes

let private jump (choose: FaultContext -> Host list) (offset: Random -> TimeSpan) (context: FaultContext) =
    task {
        let hosts = choose context

        for host in hosts do
            context.Fleet.Clocks.Jump(host.ClockIndex, offset context.Rng)

        let reset () =
            task {
                for host in hosts do
                    context.Fleet.Clocks.Jump(host.ClockIndex, TimeSpan.Zero)
            }

        return
            { Target = Nemesis.names hosts
              HoldTime = Nemesis.randomDuration context.Rng 1.0 8.0
              Heal = Nemesis.healWith reset }
    }

let private fault name description inject =
    { Name = name
      Description = description
      Lane = Other
      SkipReason = fun _ -> if NodeClocks.CanBeSet then None else Some "it needs faketime"
      Inject = inject }

let private oneHost (context: FaultContext) = [ Nemesis.anyHost context ]

/// Never 0, which would not be a jump.
let private seconds low high (rng: Random) =
    match rng.Next(low, high) with
    | 0 -> TimeSpan.FromSeconds 1.0
    | n -> TimeSpan.FromSeconds(float n)

let private years (rng: Random) = TimeSpan.FromDays(365.0 * float (rng.Next(1, 31) * (2 * rng.Next 2 - 1)))

let all =
    [ fault "clock-forward" "a node's clock jumps ahead, by up to an hour, and back" (jump oneHost (seconds 1 3600))
      fault "clock-back" "a node's clock jumps back, by up to an hour, and ahead again" (jump oneHost (seconds -3600 -1))
      fault "clock-flicker" "a node's clock jumps by seconds" (jump oneHost (seconds -5 6))
      fault "clock-years" "a node's clock jumps by up to 30 years in either direction, and back" (jump oneHost years)
      fault "clocks-apart" "all clocks of all sites are set to different times" (jump _.Fleet.Hosts (seconds -3600 3600)) ]
