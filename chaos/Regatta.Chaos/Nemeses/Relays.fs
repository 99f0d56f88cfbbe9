/// Faults of the relay that the leaf sites of a tree prefer, and the drill that proves that they leave it.
module Regatta.Chaos.Relays

open System
open System.Threading.Tasks
open Regatta.Toxiproxy

let private preferred = 1

let private links (context: FaultContext) wanted = List.filter wanted context.Fleet.Links.All

/// A relay uses its configured links until the first promotion, and the leader site's advertised addresses from then on.
let private isUplink (link: Link) =
    match link.From with
    | Follower place -> place.Site = preferred
    | from -> from = OtherSites

let private forEach (all: 'a list) (work: 'a -> Task<unit>) = Nemesis.inOrder [ for one in all -> fun () -> work one ]

// Each of these returns its cure.
let private cut wanted (context: FaultContext) =
    task {
        do! forEach (links context wanted) context.Fleet.Links.Cut ()
        return forEach (links context wanted) context.Fleet.Links.Mend
    }

let private stall (context: FaultContext) =
    task {
        let hold link = context.Fleet.Links.Poison(link, Downstream, Toxic.Bandwidth 0L, 1.0)
        let! cures = links context isUplink |> List.map hold |> Task.WhenAll
        return Nemesis.inOrder (List.ofArray cures)
    }

let private stop (halt: Host -> Task<unit>) (revive: Host -> unit) (context: FaultContext) =
    task {
        let hosts = context.Fleet.Site preferred
        do! forEach hosts halt ()
        return forEach hosts (revive >> Task.FromResult)
    }

let private pause = stop (fun host -> task { host.Pause() }) (fun host -> host.Resume())

let private kill = stop (fun host -> host.Kill()) (fun host -> host.Start())

let private fault name what lane (inflict: FaultContext -> Task<unit -> Task<unit>>) =
    { Name = name
      What = what
      Lane = lane
      Obstacle = fun fleet -> if fleet.Shape.Relays > 0 then None else Some "it needs relays"
      Inflict =
        fun context ->
            task {
                let! cure = inflict context

                return
                    { Target = $"the {Place.siteName preferred} site"
                      Lasts = Nemesis.between context.Draw 2.0 10.0
                      Heal = Nemesis.healed cure }
            } }

let all =
    [ fault "relay-cut" "the preferred relay is disconnected from the leader site, but not from its sites" Network (cut isUplink)
      fault "relay-stall" "data for the preferred relay is held back on open connections, and arrives late" Network stall
      fault "relay-pause" "SIGSTOP of all nodes of the preferred relay" Nodes pause
      fault "relay-kill" "kill -9 of all nodes of the preferred relay" Nodes kill ]

/// Waits until all nodes of the leaf sites have a revision that is written after this call. False, and a finding, if they do not.
let private leavesAdvance (context: FaultContext) (how: string) =
    let shape = context.Fleet.Shape

    let revisions what (sites: int list) (suffice: uint64 -> bool) =
        Patience.until context.Journal what (fun () ->
            task {
                let! all = sites |> List.collect shape.Of |> List.map (Leaders.status context) |> Task.WhenAll
                let reached = all |> Array.choose id |> Array.map _.Revision |> Array.filter suffice
                return if reached.Length = all.Length then Some(Array.max reached) else None
            })

    task {
        match! revisions "the leader site's revision" [ 0 ] (fun _ -> true) with
        | None -> return false
        | Some head ->
            let! reached = revisions $"a new revision at the leaf sites {how}" shape.Leaves (fun revision -> revision > head)
            return reached.IsSome
    }

let private failOver (context: FaultContext) (nemesis: Nemesis) =
    task {
        let journal = context.Journal
        let leadsToOtherRelay (link: Link) = link.From.IsFollower && link.To.Site > preferred
        let! mend = cut leadsToOtherRelay context
        let! isPulling = leavesAdvance context "through the preferred relay"
        do! mend ()

        if isPulling then
            // Otherwise the measured time would include the backoff of the mended links.
            do! Task.Delay(TimeSpan.FromSeconds 2.0, TimeProvider.System)
            let from = journal.Clock.Seconds
            let! fault = nemesis.Inflict context
            let! hasMoved = leavesAdvance context $"during {nemesis.Name}"
            let seconds = journal.Clock.Seconds - from
            let note = if hasMoved then $"the leaf sites had a new revision through another relay after {seconds:F1} s" else ""
            let! _ = fault.Heal()
            journal.Fault(nemesis.Name, "link between sites", from, fault.Target, Inflicted note)
    }

/// Injects each fault of `all` alone, while the leaf sites cannot reach the leader site. Only one way is open at each step, so the proof
/// does not depend on what nodes say about their upstream. Needs clients that write, and must run before any promotion.
let drill (context: FaultContext) =
    task {
        let! mend = cut (fun link -> link.From = OtherSites) context

        for nemesis in all do
            if context.Journal.Findings.IsEmpty then do! failOver context nemesis

        do! mend ()
    }
