/// Faults that make follower sites lag.
module Regatta.Chaos.Lag

open System
open System.Threading.Tasks
open Regatta.Toxiproxy

let private replicationLinks (context: FaultContext) site =
    context.Fleet.Links.All
    |> List.filter (fun link ->
        match link.From with
        | Follower node -> node.Site = site
        | _ -> false)

/// All nodes of the leader site have compacted the follower site's next revision.
let private needsSnapshot (context: FaultContext) site =
    task {
        let! leaderStatuses = context.Fleet.Topology.NodesOf 0 |> List.map (Leaders.status context) |> Task.WhenAll
        let! followerStatuses = context.Fleet.Topology.NodesOf site |> List.map (Leaders.status context) |> Task.WhenAll
        let next = 1UL + (followerStatuses |> Seq.choose id |> Seq.map _.Revision |> Seq.fold max 0UL)
        return leaderStatuses |> Array.forall (Option.exists (fun table -> table.OldestRevision > next))
    }

let private leaveBehind (context: FaultContext) =
    task {
        // A leaf site would pull from the leader site instead.
        let site = Nemesis.pick context.Rng (List.except context.Fleet.Topology.Leaves context.Fleet.Topology.Followers)
        let links = replicationLinks context site

        for link in links do
            do! context.Fleet.Links.Cut link

        let deadline = context.Journal.Clock.Seconds + 40.0
        let mutable isBehind = false

        while not isBehind && context.Journal.Clock.Seconds < deadline do
            do! Task.Delay(TimeSpan.FromMilliseconds 250.0, TimeProvider.System)
            let! current = needsSnapshot context site
            isBehind <- current

        return
            { Target = $"the {NodeId.siteName site} site"
              HoldTime = TimeSpan.Zero
              Heal =
                fun () ->
                    task {
                        for link in links do
                            do! context.Fleet.Links.Restore link

                        return
                            if isBehind then
                                Injected "it needs a snapshot"
                            else
                                NotInjected "after 40 s a node of the leader site still had the history, or did not answer"
                    } }
    }

let private throttle (context: FaultContext) =
    task {
        let site = Nemesis.pick context.Rng context.Fleet.Topology.Followers
        let undos = ResizeArray()

        for link in replicationLinks context site do
            let! undo = context.Fleet.Links.AddToxic(link, Downstream, Toxic.Bandwidth(int64 (5 + context.Rng.Next 30)), 1.0)
            undos.Add undo

        return
            { Target = $"the {NodeId.siteName site} site"
              HoldTime = Nemesis.randomDuration context.Rng 4.0 10.0
              Heal = Nemesis.healWith (Nemesis.inOrder (List.ofSeq undos)) }
    }

let private fault name description inject =
    { Name = name
      Description = description
      Lane = Network
      SkipReason = Nemesis.needsProxies Nemesis.needsFollowers
      Inject = inject }

let all =
    [ fault "left-behind" "a follower site is disconnected until the changelog that it needs was compacted" leaveBehind
      fault "slow-follower" "a follower site has a connection of a few kilobytes per second" throttle ]
