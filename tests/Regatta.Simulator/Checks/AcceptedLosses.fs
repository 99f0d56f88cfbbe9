/// Checks that a forced promotion without `--accept-loss` goes on only if it has accounted for every site. No exemption applies.
module Regatta.Simulator.AcceptedLosses

open System.Collections.Generic
open Regatta.Chaos.Operators
open Regatta.Protocol.Replication
open Regatta.Testing.Simulation

/// So many seconds after the loss of the leader site, a site without an address has told the standbys what it has.
let private pushTime = 9.0

/// A site that the promotion must hear from. One that has led may count as the old leader site.
let private isStandby (fleet: Fleet) (oracle: Oracle) (site: Site) =
    site.HasAddress && fleet.IsTrusted site && not (List.contains site oracle.Leaders)

/// Whether the site has commits that continue what the promoted site had before it began.
let private isAhead (oracle: Oracle) (promoted: Site) (began: float) (copy: Commit) =
    oracle.Lineage.At(promoted, copy.Table)
    |> Option.bind (_.Ancestry >> Seq.tryFind (fun commit -> commit.At < began))
    |> Option.exists (fun last -> last <> copy && last.State.Incarnation = copy.State.Incarnation && copy.Contains last)

let monitor (fleet: Fleet) (oracle: Oracle) =
    let journal = fleet.Journal
    let answeredAt, ranAt, forcedAt = Dictionary<Site * Site, float>(), Dictionary<Site, float>(), List<float ref>()

    oracle.Sampled.Add(fun () ->
        for node in fleet.Nodes |> Seq.filter _.IsRunning do
            ranAt[node.Site] <- journal.Seconds)

    fleet.Answered.Add(fun (asking, node, call) ->
        if call.Reply :? InventoryResponse then answeredAt[(asking, node.Site)] <- journal.Seconds)

    let check ({ Site = site } as command: Invocation) (isAlone: unit -> bool) =
        let began, others = journal.Seconds, fleet.Sites |> List.filter ((<>) site)
        let standbys = others |> List.filter (isStandby fleet oracle)
        let isLeaderLost = oracle.Leaders |> List.forall (fun leader -> ranAt.GetValueOrDefault(leader, 0.0) + pushTime < began)

        let unaskable =
            [ for other in others do
                  if isLeaderLost && not other.HasAddress && fleet.IsTrusted other && oracle.IsNear(other, site) then
                      for copy in Option.toList (oracle.Lineage.At(other, Layout.permanentTable)) -> other, copy ]

        command.OnExit(fun outcome ->
            let hasReplaced = outcome.Code = 0 && outcome.Errors.Contains "all other sites follow it" && oracle.Leader = site
            if outcome.Errors.Contains "needs --accept-loss" then journal.Reach "loss refused"

            // After these incidents, the site's catalogue may lack other sites or their rights.
            if hasReplaced && isAlone () && not (oracle.HasIncident [ RightsRevoked; SiteRebuilt; SiteRecovered; DisksRestored ]) then
                for other in standbys |> List.filter (fun other -> answeredAt.GetValueOrDefault((site, other), 0.0) < began) do
                    journal.Fail("silent standby", $"{site.Name} is promoted without an answer from {other.Name}")

                for other, copy in unaskable do
                    if oracle.CouldReach(other, site, began - pushTime) && isAhead oracle site began copy then
                        journal.Fail("known loss", $"{site.Name} is promoted, although {other.Name} has revision {copy.Revision}"))

    fleet.Commands
    |> Event.filter _.IsForcedPromotion
    |> Event.add (fun command ->
        // When each forced promotion has ended. Another one may have done this one's work.
        let began, ended = journal.Seconds, ref infinity
        forcedAt.Add ended
        let isAlone () = forcedAt |> Seq.filter (fun other -> other.Value >= began) |> Seq.length = 1
        if not (command.Line.Contains "--accept-loss" || command.Line.Contains "--skip-sites") then check command isAlone
        command.OnExit(fun _ -> ended.Value <- journal.Seconds))
