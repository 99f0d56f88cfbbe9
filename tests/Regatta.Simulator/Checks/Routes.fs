namespace Regatta.Simulator

open System
open System.Collections.Generic
open Regatta.Chaos.Operators
open Regatta.Core
open Regatta.Replication.Pull
open Regatta.Testing.Simulation

/// Checks the ways by which changes travel, while the faults last: the rules for relays of docs/design/replication.md#relays.
type Routes(fleet: Fleet, oracle: Oracle) =
    /// Seconds within which a site must have found a working upstream, or left a cycle.
    static let bound = 15

    /// Of these, the seconds for which its link must have been fast.
    static let catchUpTime = 3.0

    let world, journal = fleet.World, fleet.Journal

    /// The leader site's table at each second, the latest first.
    let mutable positions: AppliedState option list = []

    let cycleSeconds = Dictionary<Site, int>()

    /// When a link between two sites was last too slow for a trace.
    let slowAt = Dictionary<Site * Site, float>()

    /// When a site last had a history that the leader site lacks. G7 then makes it wait for an operator.
    let divergedAt = Dictionary<Site, float>()

    /// A leader site that holds writes issues no watermarks, so it is no better an upstream than any other.
    let mutable heldAt = 0.0

    let hasDiverged (site: Site) (table: string) =
        match oracle.Lineage.At(site, table), oracle.Lineage.At(oracle.Leader, table) with
        | Some own, Some led -> not (Seq.contains own led.Ancestry)
        | _ -> false

    let holdsWrites (node: Node) =
        node.NotReadyReasons.Count > 0
        || node.StalenessOf(Layout.permanentTable).GetValueOrDefault(TimeSpan.MaxValue).TotalSeconds > 3.0

    let relayOf (site: Site) = fleet.Sites |> List.tryFind (fun other -> site.Nodes |> Seq.forall (fun node -> node.Relay = other.Name))

    let isInCycle (site: Site) (from: float) =
        let answers one relay =
            oracle.CouldReach(one, relay, from)
            && not (oracle.IsRefused one)
            && oracle.IsNear(one, relay)
            && slowAt.GetValueOrDefault((one, relay), -infinity) < from

        let next (one: Site) = relayOf one |> Option.filter (answers one)
        Seq.unfold (next >> Option.map (fun relay -> relay, relay)) site |> Seq.truncate fleet.Sites.Length |> Seq.contains site

    /// A site that can reach the leader site must not stay with a relay that has failed.
    let checkProgress (site: Site) (due: AppliedState) =
        let leader, from = oracle.Leader, journal.Seconds - float bound

        if
            oracle.CouldReach(site, leader, from)
            && oracle.IsNear(site, leader)
            && slowAt.GetValueOrDefault((site, leader), -infinity) < journal.Seconds - catchUpTime
            && List.max [ heldAt; fleet.FullAt site; divergedAt.GetValueOrDefault(site, 0.0) ] < from
            && not (oracle.IsRefused site)
        then
            match fleet.Table(site.Nodes[0], Layout.permanentTable) with
            // The first fetch through a distant relay takes many round trips.
            | Some own when
                own.Applied.Incarnation = due.Incarnation
                && due.Epoch = oracle.LatestEpoch
                && own.Epoch = due.Epoch
                && own.Revision > 0L
                && own.Revision < due.Revision
                ->
                journal.Fail("progress", $"{site.Name} lacks revision {due.Revision} after {bound} s, although {leader.Name} answers")
            | _ -> ()

    let sample () =
        positions <- (fleet.Table(oracle.Leader.Nodes[0], Layout.permanentTable) |> Option.map _.Applied) :: List.truncate bound positions

        if Seq.exists holdsWrites oracle.Leader.Nodes then heldAt <- journal.Seconds

        for pair in List.allPairs fleet.Sites fleet.Sites do
            if not (oracle.IsNear pair) then slowAt[pair] <- journal.Seconds

        for site in fleet.Sites do
            if List.exists (hasDiverged site) [ Catalogue.name; Layout.permanentTable ] then divergedAt[site] <- journal.Seconds
            List.tryItem bound positions |> Option.flatten |> Option.iter (checkProgress site)
            cycleSeconds[site] <- if isInCycle site journal.Seconds then cycleSeconds.GetValueOrDefault(site, 0) + 1 else 0
            if cycleSeconds[site] > bound then journal.Fail("cycle", $"{site.Name} has been in a cycle of relays for {bound} s")

    let logged (message: LoggedMessage) =
        let says (state: PullState) = message.Fields |> Seq.exists (fun field -> state.Equals field.Value)

        if message.Name = "UpstreamSelector.LogMoved" && isInCycle message.Node.Site (journal.Seconds - 3.0) then
            journal.Fail("cycle", $"{message.Node.Name} closes a cycle of relays that all answer")

        // Only a loss of writes can make histories differ.
        if
            (says PullState.Fenced || says PullState.LeaderBehind)
            && not (oracle.HasIncident [ ForcedPromotion; SiteRecovered; DisksRestored ])
        then
            journal.Fail("false alarm", $"{message.Node.Name} says: {message.Text}")

    do
        world.Logged.Add logged
        world.Clock.CreateTimer((fun _ -> sample ()), null, TimeSpan.Zero, TimeSpan.FromSeconds 1.0) |> ignore

    /// Without clients and faults, sites probe less often. That must not make them look for other upstreams.
    member _.Idle() =
        task {
            do! fleet.Sleep 31.0
            let tracer, asked, staleness = world.Scheduler.Tracer, List<string>(), List<float>()
            let watch (line: string) = if line.Contains "Metadata/Offer" then asked.Add line

            for tenth in 1..60 do
                if tenth = 20 then world.Scheduler.Tracer <- Action<string> watch
                do! fleet.Sleep 0.1

                for node, table in Seq.allPairs fleet.Nodes Layout.tables do
                    staleness.Add(node.StalenessOf(table).GetValueOrDefault(TimeSpan.MaxValue).TotalSeconds)

            world.Scheduler.Tracer <- tracer

            // Of two sites that prefer each other, one keeps asking.
            let hasPreferred (site: Site) = (fleet.UpstreamsOf site).Head = defaultArg (relayOf site) oracle.Leader

            // At the end of a long chain a site may be stale enough to ask.
            if asked.Count > 0 && slowAt.Count = 0 && Seq.max staleness < 2.1 && List.forall hasPreferred fleet.Sites.Tail then
                journal.Fail("idle", $"a site asks for offers: {asked[0]}")
        }
