namespace Regatta.Fleet.Tests.Simulation

open System
open System.Collections.Generic
open Regatta.Core
open Regatta.Replication.Tests

/// How many sites each level below the leader site has.
type Shape = { Regions: int; Relays: int; Edges: int }

type Fault =
    | Killed
    /// From the sites above and beside it. Those below it still get answers.
    | CutOff
    | Stalled
    /// One of its tables applies nothing.
    | Stuck

/// A tree of sites, and what can happen to it. Each relay falls back on its neighbour and the neighbour on it, which invites cycles.
[<Sealed>]
type internal Fleet(context: SimulationContext, oracle: Oracle, bug: PlantedBug, shape: Shape) =
    let region index = 1 + index % shape.Regions
    let relay index = 1 + shape.Regions + index % shape.Relays

    /// These two prefer each other: a mistake of the operator.
    let rivals = [ relay 0; relay 1 ]

    let sites =
        [| 0, []
           for i in 0 .. shape.Regions - 1 do
               1, [ 0; region (i ^^^ 1) ]
           for i in 0 .. shape.Relays - 1 do
               let parent, neighbour = region (i / 2), relay (i ^^^ 1)
               2, (if List.contains neighbour rivals then [ neighbour; parent ] else [ parent; neighbour ]) @ [ region (i / 2 + 1) ]
           for i in 0 .. shape.Edges - 1 do
               3, [ relay i; relay (i + 2) ] |]
        |> Array.mapi (fun number (level, configured) -> Site(context, oracle, bug, number, level, configured))

    let network = Network(context, oracle, bug, sites)
    let inCycleSince = Dictionary<int, TimeSpan>()
    let mutable epoch = SiteEpoch()
    let mutable faultsEnd = TimeSpan.Zero

    let isInCycle (site: Site) =
        let above (one: Site) = if one.Process.IsAlive then one.Process.Relay |> Option.map (fun up -> up, sites[up]) else None
        Seq.unfold above site |> Seq.truncate (shape.Regions + shape.Relays) |> Seq.contains site.Number

    /// Only a lost trace can hide a cycle, and not for long.
    let checkCycles () =
        for site in sites[.. shape.Regions + shape.Relays] do
            let now = context.Time.Now

            if not (isInCycle site) then
                inCycleSince.Remove site.Number |> ignore
            elif inCycleSince.TryAdd(site.Number, now) && not context.IsStormy && now > faultsEnd + seconds 2. then
                oracle.Blame(Cycle, $"site {site.Number} has closed a cycle although all links work")
            elif now > max inCycleSince[site.Number] faultsEnd + seconds 8. then
                oracle.Blame(Cycle, $"site {site.Number} stays in a cycle")

        true

    do
        sites[0].Tables |> Array.iter (fun table -> table.Arrival <- 0L)
        network.Every(seconds 0.1, checkCycles)

        for site in sites do
            context.After(seconds (context.Random.NextDouble()), Node(network, site).Start)

    member _.Sites = sites
    member _.LeaderSite = sites[siteNumber epoch.Site]
    member _.Relays = sites[1 .. shape.Regions + shape.Relays]

    member this.HasCycle = Array.exists isInCycle this.Relays

    /// As if a trace had been lost.
    member _.CloseCycle() = List.iter2 (fun one other -> sites[one].Use(Some other, false)) rivals (List.rev rivals)

    /// At every site that accepts it: a replaced leader site does until it hears of its successor.
    member _.Write(table: int) =
        for site in sites do
            if site.Accepts site.Tables[table] && site.Process.IsAlive then
                let value = BitConverter.GetBytes(context.Random.NextInt64())
                site.Tables[table].Write(PutCommand(ReadOnlyMemory "key"B, ReadOnlyMemory value, false))

    member _.Inject(fault: Fault, site: Site, duration: TimeSpan) =
        let until = context.Time.Now + duration
        context.Tell(fun () -> $"site {site.Number} is {fault} for {duration}")
        faultsEnd <- max faultsEnd until

        let restart () =
            site.Process <- Process site.Tables
            Node(network, site).Start()

        match fault with
        | CutOff -> site.CutUntil <- max site.CutUntil until
        | Stalled -> site.StalledUntil <- max site.StalledUntil until
        | Stuck -> (context.Choose site.Tables).StuckUntil <- until
        | Killed when site.Process.IsAlive ->
            site.Process.Ending.Cancel()
            context.After(duration, restart)
        | Killed -> ()

    /// `by` begins the epoch: the leader site, or the successor itself by force.
    member _.Promote(successor: Site, by: Site) =
        epoch <- SiteEpoch(epoch.Number + 1L, siteId successor.Number, siteId by.Number)

        for table in by.Tables do
            let state = table.Applied

            if epoch.IsForced then
                let revision = HistoryBreak.Above(state.Revision, context.Time.GetUtcNow(), 0L)
                table.Write(BreakCommand(revision, epoch, state.Incarnation, After = state.Break.Revision))
            else
                table.Write(EpochCommand(epoch, state.Incarnation))

        by.Hear epoch

    /// A site that lacks a write, has a stale bound, or does not use its preferred upstream.
    member this.Unsettled: Site option =
        let isCurrent (site: Site) (own: Replica) (leading: Replica) =
            own.Applied.Chain = leading.Applied.Chain && site.Staleness own < seconds 2.

        let isSettled (site: Site) =
            site.Process.IsAlive
            && site.Known = epoch
            && Array.forall2 (isCurrent site) site.Tables this.LeaderSite.Tables
            && Array.contains site.Process.Relay (Array.truncate (if List.contains site.Number rivals then 2 else 1) site.Routes)

        if context.Time.Now < faultsEnd then Some this.LeaderSite else Array.tryFind (isSettled >> not) sites
