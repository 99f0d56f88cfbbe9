/// Faults that set clocks.
module Regatta.Chaos.Clocks

open System
open System.Threading.Tasks
open Regatta.Testing.Nodes

let private set (choose: FaultContext -> Host list) (offset: Random -> TimeSpan) (context: FaultContext) =
    task {
        let hosts = choose context

        for host in hosts do
            context.Fleet.Clocks.Jump(host.Clock, offset context.Draw)

        let back () =
            task {
                for host in hosts do
                    context.Fleet.Clocks.Jump(host.Clock, TimeSpan.Zero)
            }

        return
            { Target = Nemesis.names hosts
              Lasts = Nemesis.between context.Draw 1.0 8.0
              Heal = Nemesis.healed back }
    }

let private fault name what inflict =
    { Name = name
      What = what
      Lane = Other
      Obstacle = fun _ -> if NodeClocks.CanBeSet then None else Some "it needs faketime"
      Inflict = inflict }

let private one (context: FaultContext) = [ Nemesis.anyHost context ]

/// Never 0, which would not be a jump.
let private seconds least most (draw: Random) =
    match draw.Next(least, most) with
    | 0 -> TimeSpan.FromSeconds 1.0
    | some -> TimeSpan.FromSeconds(float some)

let private years (draw: Random) = TimeSpan.FromDays(365.0 * float (draw.Next(1, 31) * (2 * draw.Next 2 - 1)))

let all =
    [ fault "clock-forward" "a node's clock jumps ahead, by up to an hour, and back" (set one (seconds 1 3600))
      fault "clock-back" "a node's clock jumps back, by up to an hour, and ahead again" (set one (seconds -3600 -1))
      fault "clock-flicker" "a node's clock jumps by seconds" (set one (seconds -5 6))
      fault "clock-years" "a node's clock jumps by up to 30 years in either direction, and back" (set one years)
      fault "clocks-apart" "all clocks of all sites are set to different times" (set _.Fleet.Hosts (seconds -3600 3600)) ]
