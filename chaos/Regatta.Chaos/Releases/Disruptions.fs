/// Injects the faults of a run with releases.
module Regatta.Chaos.Releases.Disruptions

open System
open System.Threading.Tasks
open Regatta.Chaos
open Regatta.Chaos.Operators
open Regatta.Protocol

let private siteApi (sites: RingSites) (node: NodeId) = V1Ext.Site.SiteClient(sites.V1 node)

/// Makes a site the leader site. A forced promotion gives up a draft or ring that has not arrived.
let promote (sites: RingSites) (site: int) (isForced: bool) =
    task {
        let request = V1Ext.PromoteRequest(Force = isForced, OldLeaderStopped = isForced, AcceptLoss = isForced)
        let api = siteApi sites (sites.NodesOf site).Head

        if isForced then
            request.SkipSites.Add(NodeId.siteName sites.LeaderSite)
            request.GiveUpTables.AddRange(Flags.draft :: List.map Flags.ringTable [ 0..2 ])

        let! _ =
            sites.Retry($"the promotion of site {site}", fun () -> api.PromoteAsync(request, Calls.withTimeout 20.0 "").ResponseAsync)

        sites.LeaderSite <- site
    }

let private leaderOf (sites: RingSites) (site: int) (table: string) : Task<NodeId> =
    let query () =
        task {
            let cluster = V1.Cluster.ClusterClient(sites.V1 (sites.NodesOf site).Head)
            let! status = cluster.StatusAsync(V1.StatusRequest(), Calls.options "").ResponseAsync

            match status.Tables.TryGetValue table with
            | true, tableStatus -> return sites.NodesOf site |> List.tryItem (int tableStatus.Leader - 1)
            | _ -> return None
        }

    sites.WaitFor($"a leader of {table}", query)

/// Chooses the target of a fault. The result injects it without further delay, and returns whether that worked.
let prepare (context: ReleaseContext) (rng: Random) (episode: Episode) : Task<unit -> Task<bool>> =
    task {
        let sites, recorder = context.Sites, context.Recorder
        let table = if episode.Step = ReleaseStep.Init || rng.Next 3 > 0 then Flags.table else Flags.ringTable (rng.Next 3)
        let follower = Nemesis.pick rng (List.except [ sites.LeaderSite ] [ 0..2 ])
        let site = Nemesis.pick rng [ sites.LeaderSite; sites.LeaderSite; follower ]
        // Only site 0 has several nodes.
        let! leader = leaderOf sites (if episode.Fault = Disruption.Kill then site else 0) table
        let isForced = episode.Fault = Disruption.ForcedPromotion
        // Half of the forced promotions after a step are certain to lose it.
        if isForced && episode.Timing = After && rng.Next 2 = 0 then do! sites.Isolate(sites.NodesOf sites.LeaderSite)

        let inject () =
            task {
                let startedAt = recorder.Now

                match episode.Fault with
                | Disruption.Kill ->
                    do! sites.Hosts[leader].Kill()
                    recorder.RecordAction(Killed leader, startedAt, true)
                    sites.Hosts[leader].Start()
                    return NodeId.name leader
                | Disruption.IsolateSite ->
                    do! sites.Isolate(sites.NodesOf site)
                    return NodeId.siteName site
                | Disruption.IsolateLeader ->
                    do! sites.Isolate [ leader ]
                    return NodeId.name leader
                | Disruption.MoveLeader ->
                    let request = V1Ext.MoveLeaderRequest(Table = Calls.bytes table, NodeId = uint64 ((leader.Node + 1) % 3 + 1))
                    let! _ = (siteApi sites leader).MoveLeaderAsync(request, Calls.withTimeout 10.0 "").ResponseAsync
                    return table
                | Disruption.PlannedPromotion
                | Disruption.ForcedPromotion ->
                    if isForced then do! sites.Isolate(sites.NodesOf sites.LeaderSite)

                    try
                        do! promote sites follower isForced
                    finally
                        recorder.RecordAction(SitePromoted(follower, isForced), startedAt, (sites.LeaderSite = follower))

                    return NodeId.siteName follower
            }

        return
            fun () ->
                task {
                    let! target = Calls.tryCall inject
                    sites.Journal.Log $"""{episode}: {defaultArg target "not injected"}"""
                    return target.IsSome
                }
    }
