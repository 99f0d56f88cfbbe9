/// Faults of the relay that the leaf sites of a tree prefer, and the drill that proves that they leave it.
module Regatta.Chaos.Relays

open System
open System.Threading.Tasks
open Regatta.Toxiproxy

let private preferredRelay = 1

let private links (context: FaultContext) predicate = List.filter predicate context.Fleet.Links.All

/// A relay uses its configured links until the first promotion, and the leader site's advertised addresses from then on.
let private isUplink (link: Link) =
    match link.From with
    | Follower node -> node.Site = preferredRelay
    | from -> from = OtherSites

let private forEach (items: 'a list) (work: 'a -> Task<unit>) = Nemesis.inOrder [ for item in items -> fun () -> work item ]

// Each of these returns its cure.
let private cut predicate (context: FaultContext) =
    task {
        do! forEach (links context predicate) context.Fleet.Links.Cut ()
        return forEach (links context predicate) context.Fleet.Links.Restore
    }

let private stall (context: FaultContext) =
    task {
        let hold link = context.Fleet.Links.AddToxic(link, Downstream, Toxic.Bandwidth 0L, 1.0)
        let! undos = links context isUplink |> List.map hold |> Task.WhenAll
        return Nemesis.inOrder (List.ofArray undos)
    }

let private stop (halt: Host -> Task<unit>) (revive: Host -> unit) (context: FaultContext) =
    task {
        let hosts = context.Fleet.Site preferredRelay
        do! forEach hosts halt ()
        return forEach hosts (revive >> Task.FromResult)
    }

let private pause = stop (fun host -> task { host.Pause() }) (fun host -> host.Resume())

let private kill = stop (fun host -> host.Kill()) (fun host -> host.Start())

let private fault name description lane (inject: FaultContext -> Task<unit -> Task<unit>>) =
    { Name = name
      Description = description
      Lane = lane
      SkipReason = fun fleet -> if fleet.Topology.Relays > 0 then None else Some "it needs relays"
      Inject =
        fun context ->
            task {
                let! undo = inject context

                return
                    { Target = $"the {NodeId.siteName preferredRelay} site"
                      HoldTime = Nemesis.randomDuration context.Rng 2.0 10.0
                      Heal = Nemesis.healWith undo }
            } }

let all =
    [ fault "relay-cut" "the preferred relay is disconnected from the leader site, but not from its sites" Network (cut isUplink)
      fault "relay-stall" "data for the preferred relay is held back on open connections, and arrives late" Network stall
      fault "relay-pause" "SIGSTOP of all nodes of the preferred relay" Nodes pause
      fault "relay-kill" "kill -9 of all nodes of the preferred relay" Nodes kill ]

/// Waits until all nodes of the leaf sites have a revision that is written after this call. False, and a finding, if they do not.
let private waitForLeaves (context: FaultContext) (how: string) =
    let topology = context.Fleet.Topology

    let revisions description (sites: int list) (isEnough: uint64 -> bool) =
        Wait.until context.Journal description (fun () ->
            task {
                let! statuses = sites |> List.collect topology.NodesOf |> List.map (Leaders.status context) |> Task.WhenAll
                let reached = statuses |> Array.choose id |> Array.map _.Revision |> Array.filter isEnough
                return if reached.Length = statuses.Length then Some(Array.max reached) else None
            })

    task {
        match! revisions "the leader site's revision" [ 0 ] (fun _ -> true) with
        | None -> return false
        | Some head ->
            let! reached = revisions $"a new revision at the leaf sites {how}" topology.Leaves (fun revision -> revision > head)
            return reached.IsSome
    }

let private failOver (context: FaultContext) (nemesis: Nemesis) =
    task {
        let journal = context.Journal
        let leadsToOtherRelay (link: Link) = link.From.IsFollower && link.To.Site > preferredRelay
        let! restore = cut leadsToOtherRelay context
        let! isPulling = waitForLeaves context "through the preferred relay"
        do! restore ()

        if isPulling then
            // Otherwise the measured time would include the backoff of the mended links.
            do! Task.Delay(TimeSpan.FromSeconds 2.0, TimeProvider.System)
            let startedAt = journal.Clock.Seconds
            let! fault = nemesis.Inject context
            let! hasMoved = waitForLeaves context $"during {nemesis.Name}"
            let seconds = journal.Clock.Seconds - startedAt
            let note = if hasMoved then $"the leaf sites had a new revision through another relay after {seconds:F1} s" else ""
            let! _ = fault.Heal()
            journal.RecordFault(nemesis.Name, "link between sites", startedAt, fault.Target, Injected note)
    }

/// Injects each fault of `all` alone, while the leaf sites cannot reach the leader site. Only one way is open at each step, so the proof
/// does not depend on what nodes say about their upstream. Needs clients that write, and must run before any promotion.
let testFailover (context: FaultContext) =
    task {
        let! restore = cut (fun link -> link.From = OtherSites) context

        for nemesis in all do
            if context.Journal.Findings.IsEmpty then do! failOver context nemesis

        do! restore ()
    }
