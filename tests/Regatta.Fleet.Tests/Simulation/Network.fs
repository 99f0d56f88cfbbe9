namespace Regatta.Fleet.Tests.Simulation

open System
open System.Threading.Tasks
open Regatta.Replication.Tests

/// One direction of a connection. Messages keep their order, take 5 to 40 ms or longer in a storm, and wait while the link is down.
[<Sealed>]
type internal Pipe(context: SimulationContext, source: Site, target: Site) =
    let mutable last = TimeSpan.Zero
    let downUntil (site: Site) (other: Site) = if other.Level > site.Level then site.StalledUntil else max site.StalledUntil site.CutUntil

    member _.Send(deliver: unit -> unit) =
        let departure = max context.Time.Now (max (downUntil source target) (downUntil target source))
        let delay = if context.Happens 3 then context.While 900 else TimeSpan.Zero
        last <- max last (departure + delay + seconds (0.005 + 0.035 * context.Random.NextDouble()))
        context.After(last - context.Time.Now, deliver)

/// All sites of a run, and the calls between them.
[<Sealed>]
type internal Network(context: SimulationContext, oracle: Oracle, bug: PlantedBug, sites: Site array) =
    member _.Context = context
    member _.Oracle = oracle
    member _.Bug = bug
    member _.Sites = sites

    /// None: the target is down, or has not answered within a second. A caller that is killed never continues.
    member _.Call<'answer>(caller: Site, target: int, answer: Site -> Task<'answer>) : Task<'answer option> =
        let result, asking, target = TaskCompletionSource<'answer option>(), caller.Process, sites[target]
        let finish value () = if asking.IsAlive then result.TrySetResult value |> ignore
        let reply value = Pipe(context, target, caller).Send(finish value)

        let serve () =
            if target.Process.IsAlive then
                let answering = (answer target).GetAwaiter()
                let send () = reply (Some(answering.GetResult()))
                if answering.IsCompleted then send () else answering.OnCompleted(Action send)
            else
                reply None

        Pipe(context, caller, target).Send serve
        context.After(seconds 1., finish None)
        result.Task

    /// Both sites learn the later of their epochs.
    member this.Gossip(caller: Site, target: int) : Task =
        let told = caller.Known

        let exchange (other: Site) =
            other.Hear told
            Task.FromResult other.Known

        task {
            let! heard = this.Call(caller, target, exchange)
            Option.iter caller.Hear heard
        }

    /// Repeats an action for as long as it returns true.
    member this.Every(interval: TimeSpan, action: unit -> bool) : unit =
        context.After(interval, fun () -> if action () then this.Every(interval, action))
