namespace Regatta.Fleet.Tests.Simulation

open System
open System.Threading.Tasks
open Regatta.Replication.Pull
open Regatta.Replication.Relays

/// The calls and timers of UpstreamSelector and CycleTrace, around the real UpstreamChoice. Change it together with them.
[<Sealed>]
type internal Selector(network: Network, site: Site) =
    let context, running = network.Context, site.Process
    let margin, fresh = seconds 2., seconds 1.5
    let choice = UpstreamChoice margin
    let worst (offer: UpstreamOffer) = site.Tables |> Seq.map (fun table -> offer.Of(int64 table.Number)) |> Seq.max

    /// Whether a trace that has passed these sites, the latest first, returns to its origin through one of the targets.
    let rec trace (path: Site list) (targets: int list) : Task<bool> =
        let found, branches = TaskCompletionSource<bool>(), ref targets.Length

        let answer (here: Site) =
            if List.contains here path then
                Task.FromResult((here = site))
            else
                trace (here :: path) ([ here.Process.Intent; here.Process.Relay ] |> List.choose id |> List.distinct)

        let branch target =
            task {
                let! isCycle = network.Call(path.Head, target, answer)
                branches.Value <- branches.Value - 1
                if isCycle = Some true || branches.Value = 0 then found.TrySetResult((isCycle = Some true)) |> ignore
            }

        List.iter (branch >> ignore) targets
        if targets.IsEmpty then Task.FromResult false else found.Task

    let closesCycle (relay: int option) = trace [ site ] (if network.Bug = MovesWithoutATrace then [] else Option.toList relay)

    let ask (relay: int option) =
        task {
            let target, followed = defaultArg relay site.LeaderSite, site.Known
            running.OffersAsked <- running.OffersAsked + 1

            match! network.Call(site, target, fun other -> Task.FromResult((other.Known, other.Offer followed))) with
            | Some(epoch, offer) ->
                if epoch <> site.Known then do! network.Gossip(site, target)
                return offer
            | None -> return UpstreamOffer.None
        }

    let tryMove relay =
        task {
            running.Intent <- relay
            let! isCycle = closesCycle relay
            network.Oracle.Count(if isCycle then Seen.RefusedCycle else Seen.Move)

            if not isCycle then
                site.Use(relay, false)
                choice.Reset()

            running.Intent <- None
            return not isCycle
        }

    let choose (routes: int option array) current (own: UpstreamOffer) isWell =
        task {
            let asked, nothing = context.Time.Now, Task.FromResult UpstreamOffer.None

            let! present =
                if isWell then Task.FromResult own
                elif current < 0 then nothing
                else ask routes[current]

            let suffices = isWell || worst present <= fresh

            let offer rank route =
                if rank = current then Task.FromResult present
                elif suffices && rank > current then nothing
                else ask route

            let! offers = Task.WhenAll<UpstreamOffer>(Array.mapi offer routes)
            let candidates = offers |> Array.mapi (fun rank offer -> UpstreamCandidate(rank, offer))
            let better () = Option.ofNullable (choice.Choose(own, candidates, current, asked, context.Time.Now))
            let mutable next = better ()
            let mutable hasMoved = false

            while next.IsSome do
                let! moved = tryMove routes[next.Value]
                candidates[next.Value] <- UpstreamCandidate(next.Value, UpstreamOffer.None)
                hasMoved <- moved
                next <- if moved then None else better ()

            if not hasMoved && current < 0 then
                site.Use(None, false)
            elif not (hasMoved || choice.IsPending || suffices) && worst own > 2. * margin then
                let! isCycle = closesCycle routes[current]
                if isCycle && network.Bug <> NeverRepeatsATrace then site.Use(None, true)
        }

    /// Returns the time until the next look.
    let look () =
        task {
            let routes = site.Routes
            let current = if running.MustChoose then -1 else Array.findIndex ((=) running.Relay) routes
            let own = site.Own()
            let isInterrupted = site.Tables |> Array.exists (fun table -> site.State table = PullState.LeaderUnreachable)
            let slack = if network.Bug = TakesIdleForStale then TimeSpan.Zero else running.Pace.Slack
            let isWell = current >= 0 && worst own <= fresh + slack && not isInterrupted

            if routes.Length = 1 || (isWell && (current = 0 || network.Bug = NeverReturns)) then
                if running.MustChoose then site.Use(None, false)
                choice.Reset()
                return seconds 0.25
            else
                let before = running.Relay, running.MustChoose
                do! choose routes current own isWell

                let isUrgent = choice.IsPending || (not isWell && worst own < 2. * margin)

                if before <> (running.Relay, running.MustChoose) then
                    return TimeSpan.Zero
                else
                    return seconds ((if isUrgent then 0.5 else 1.) * (1. - context.Random.NextDouble() / 2.))
        }

    member _.RunAsync() : Task =
        task {
            while running.IsAlive do
                let! pause = look ()
                do! context.Wait(pause, Threading.CancellationToken.None)
        }
