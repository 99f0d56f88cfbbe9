namespace Regatta.Simulator

open System.Collections.Generic
open Regatta.Core

/// Grants the exemptions for the times at which a table had two histories. Each covers only the revisions of one segment.
type Forks(fleet: Fleet, oracle: Oracle) =
    let journal, lineage = fleet.Journal, oracle.Lineage

    /// Until when a running node may have taken each epoch for the latest one.
    let followedUntil = Dictionary<SiteEpoch, float>()

    /// Until when a running node may have taken its own site for the leader site of each epoch.
    let ledUntil = Dictionary<SiteEpoch, float>()

    /// Since when an operator may have vouched that the old leader site is stopped: by a flag, or by starting a site from other disks.
    let mutable vouchedAt = infinity

    /// The promotions of sites that the others have forgotten or distrust.
    let unrecognized = HashSet<Commit>()

    /// When each break's revision was chosen, and the errors of its site's clocks, in seconds. A crash can delay the commit.
    let choices = Dictionary<Commit, float * float list>()

    let sampled () =
        for node in fleet.Nodes do
            if node.Epoch.HasValue then followedUntil[node.Epoch.Value] <- journal.Seconds + 0.5

            for epoch in Option.toList (Option.ofNullable node.Epoch) do
                let leads = if epoch.Number = 0L then node.Site = fleet.Sites.Head else epoch.Site = node.Site.Id
                if leads then ledUntil[epoch] <- journal.Seconds + 0.5

        if oracle.HasIncident [ SiteRecovered; DisksRestored ] then vouchedAt <- min vouchedAt journal.Seconds

    let commanded (command: Invocation) =
        if command.Line.Contains "--old-leader-stopped" || command.Line.Contains "--without-witnesses" then
            vouchedAt <- min vouchedAt journal.Seconds

    /// Whether a site has led in an earlier epoch after a promotion, although the operator had ruled that out. The nodes of a leader site
    /// that promotes itself again need no such word.
    let wasVouchedFalsely (promotion: Commit) =
        let hasRival = ledUntil |> Seq.exists (fun led -> led.Key.CompareTo promotion.Epoch < 0 && led.Value >= promotion.At)

        let isAgain =
            if promotion.ParentEpoch.Number = 0L then
                promotion.Origin = fleet.Sites.Head
            else
                promotion.ParentEpoch.Site = promotion.Epoch.Site

        hasRival && (vouchedAt <= promotion.At || isAgain)

    let committed (_, entry: Regatta.Testing.Simulation.Groups.AppliedEntry, commit: Commit) =
        if commit.Epoch <> commit.ParentEpoch && oracle.IsRefused commit.Origin then unrecognized.Add commit |> ignore

        if commit.IsBreak then
            choices[commit] <- entry.Proposed.TotalSeconds, [ for node in commit.Origin.Nodes -> node.Machine.Skew.TotalSeconds ]

    /// Until when a node may have served an epoch's revisions without knowing of a promotion. A handover in between does not end that:
    /// the node keeps those revisions, and what it knows about their age.
    let unheardUntil (epoch: SiteEpoch) (promotion: Commit) =
        let isBetween (other: SiteEpoch) = epoch.CompareTo other < 0 && other.CompareTo promotion.Epoch < 0
        let handovers = followedUntil.Keys |> Seq.filter (fun other -> isBetween other && not other.IsForced)
        Seq.append [ epoch ] handovers |> Seq.map (fun one -> followedUntil.GetValueOrDefault(one, 0.0)) |> Seq.max

    /// A leader site that is replaced without a handover continues its history until it hears of that.
    let exemptReplaced ({ First = first; Last = last }: Segment) =
        let replaces (promotion: Commit) =
            promotion.Epoch.CompareTo first.Epoch > 0
            && (promotion.Epoch.IsForced || promotion.Ancestry |> Seq.forall (fun earlier -> earlier.Epoch <> first.Epoch))

        for promotion in Seq.filter replaces lineage.Promotions do
            let from = max promotion.At first.At
            let successor = lineage.SegmentsOf first.Table |> Seq.tryFind (fun other -> other.First.Epoch = promotion.Epoch)
            let fork = successor |> Option.bind (fun other -> other.First.Ancestry |> Seq.tryFind (HashSet last.Ancestry).Contains)
            let revisions = fork |> Option.fold (fun lowest shared -> max lowest shared.Revision) first.Revision, last.Revision

            let grant limit = journal.Exemptions.Grant(limit, first.Table, revisions, (from, unheardUntil first.Epoch promotion))

            if not (oracle.HadWitnesses from) then
                if wasVouchedFalsely promotion then grant TwoLeaderSites
                if unrecognized.Contains promotion then grant UnrecognizedLeaderSite

    /// A break jumps to the time of day. So the history that loses has the higher revisions if its break was later by the clocks.
    let exemptOvertaken (winner: Segment) (loser: Segment) =
        let breakOf (segment: Segment) = segment.First.Ancestry |> Seq.tryFind _.IsBreak
        let revisions, from = (winner.First.Revision, winner.Last.Revision), max winner.First.At loser.First.At

        match breakOf winner, breakOf loser with
        | Some lower, Some higher when lower.Revision < higher.Revision ->
            let (lowerAt, lowerSkews), (higherAt, higherSkews) = choices[lower], choices[higher]

            if higherAt + 1.0 > lowerAt && higher.Epoch <> lower.Epoch && not (oracle.HadWitnesses from) then
                journal.Exemptions.Grant(TwoLeaderSites, lower.Table, revisions, (from, oracle.AgreementAfter from))
            elif higherAt + List.max higherSkews > lowerAt + List.min lowerSkews then
                journal.Exemptions.Grant(ClockBehind, lower.Table, revisions, (from, oracle.AgreementAfter winner.Last.At))
        | _ -> ()

    do
        oracle.Sampled.Add sampled
        lineage.Committed.Add committed
        fleet.Commands.Add commanded

    /// Call this at the end of the run.
    member _.GrantExemptions() =
        for segment in lineage.Segments do
            exemptReplaced segment

            for other in lineage.SegmentsOf segment.First.Table do
                if (other.First.Epoch.CompareTo segment.First.Epoch, other.First.At) < (0, segment.First.At) then
                    exemptOvertaken segment other
