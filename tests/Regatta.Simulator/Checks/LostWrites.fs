namespace Regatta.Simulator

open System.Collections.Generic
open System.Text.RegularExpressions
open Regatta.Chaos.Operators
open Regatta.Core
open Regatta.Protocol.Replication
open Regatta.Testing.Simulation
open Regatta.Testing.Simulation.Groups

/// A forced promotion that a command or a recovered site tries.
[<ReferenceEquality>]
type private Recovery =
    {
        Site: Site
        Began: float
        mutable Ended: float
        /// Its plan has told the operator that the other sites' writes are discarded.
        mutable IsDiscarding: bool
        mutable HasReserved: bool
        /// What trusted nodes had at the beginning. A copy is removed when its node cannot be asked, or has given it up.
        Copies: List<Node * Commit>
    }

/// Checks that a write vanishes only if no trusted, reachable site had it when a recovery asked, or if the operator discarded it.
/// It knows only what nodes apply, which links work, and what the operator types. See
/// docs/design/failover.md#how-the-simulator-judges-a-failover.
type LostWrites(fleet: Fleet, oracle: Oracle) =
    let journal, lineage = fleet.Journal, oracle.Lineage
    let recoveries = List<Recovery>()

    /// The copies that each forced epoch must continue.
    let required = Dictionary<SiteEpoch, (Node * Commit) list>()

    /// Commits that a promotion with witnesses could have fetched after it had stopped their site.
    let fetchable = HashSet<Commit>()

    let canAsk (site: Site) (node: Node) =
        let other = node.Site

        not node.IsPaused
        && other.HasAddress
        && fleet.IsTrusted other
        && not (oracle.IsRefused other)
        && oracle.LinkedSince(site, other) < infinity

    let dropUnreachable () =
        for recovery in recoveries.FindAll(fun recovery -> recovery.Ended = infinity) do
            let isAvailable (node: Node, copy: Commit) =
                canAsk recovery.Site node && lineage.At(node, copy.Table) |> Option.exists (_.Ancestry >> Seq.contains copy)

            recovery.Copies.RemoveAll(isAvailable >> not) |> ignore

    let beginRecovery (site: Site) (sources: Site list) =
        let copies =
            [ for node, table in Seq.allPairs (sources |> Seq.collect _.Nodes) (Catalogue.name :: fleet.Tables) do
                  for copy in Option.toList (lineage.At(node, table)) -> node, copy ]

        let recovery =
            { Site = site
              Began = journal.Seconds
              Ended = infinity
              IsDiscarding = false
              HasReserved = false
              Copies = List copies }

        recoveries.Add recovery
        dropUnreachable ()
        recovery

    let commanded ({ Site = site } as command: Invocation) =
        let skipped = Regex.Match(command.Line, @"--skip-sites (\S+)").Groups[1].Value.Split ','
        let sources = fleet.Sites |> List.filter (fun other -> not (Array.contains other.Name skipped))
        let recovery = beginRecovery site sources

        command.OnExit(fun outcome ->
            recovery.Ended <- journal.Seconds
            recovery.IsDiscarding <- outcome.Errors.Contains "follower sites give up the writes"

            for other in fleet.Sites do
                let isTrusted = List.contains other sources && (fleet.IsTrusted other || List.contains other (fleet.UpstreamsOf site))

                if not isTrusted && Regex.IsMatch(outcome.Errors, $@"fetches up to \d+ from site {other.Name}") then
                    journal.Fail("trust", $"a promotion at {site.Name} takes data from {other.Name}"))

    /// A candidate must ask again once the witnesses have stopped the leader site.
    let answered (candidate: Site, _, call: Networking.AnsweredCall) =
        match call.Request, call.Reply with
        | (:? VoteRequest as request), (:? VoteResponse as vote) when request.Kind = VoteRequest.Types.Kind.Reserve && vote.Refusal = "" ->
            dropUnreachable ()

            for recovery in
                recoveries.FindAll(fun recovery -> recovery.Site = candidate && recovery.Ended = infinity && not recovery.HasReserved) do
                let latest = [ for node, copy in recovery.Copies -> node, lineage.At(node, copy.Table).Value ]
                recovery.HasReserved <- true
                recovery.Copies.Clear()
                recovery.Copies.AddRange latest
        | _ -> ()

    /// If several attempts overlap, any of them may have begun the epoch.
    let attemptsAt (site: Site) (proposed: float) =
        recoveries.FindAll(fun attempt -> attempt.Site = site && attempt.Began <= proposed && proposed <= attempt.Ended + 1.0)

    let recordEpoch (promotion: Commit) (proposed: float) =
        dropUnreachable ()
        let attempts = attemptsAt promotion.Origin proposed
        let isInAll (node, _) = attempts.TrueForAll(fun attempt -> attempt.Copies.Exists(fst >> (=) node))
        required[promotion.Epoch] <- attempts |> Seq.truncate 1 |> Seq.collect _.Copies |> Seq.filter isInAll |> List.ofSeq

        for site, copies in
            required[promotion.Epoch] |> List.filter (snd >> _.Table >> (=) Layout.permanentTable) |> List.groupBy (fst >> _.Site) do
            if oracle.HadWitnesses attempts[0].Began && oracle.HadWitnesses promotion.At && copies.Length = site.Nodes.Count then
                let isRecent (commit: Commit) = commit.At > attempts[0].Began && commit.Origin = site
                lineage.At(site, Layout.permanentTable) |> Option.iter (_.Ancestry >> Seq.takeWhile isRecent >> fetchable.UnionWith)

        journal.Defer(fun () -> if attempts.Exists(fun attempt -> attempt.IsDiscarding) then required.Remove promotion.Epoch |> ignore)

    /// A copy of an earlier epoch or incarnation was given up before, and judged then.
    let checkCatchUp (commit: Commit) (before: AppliedState) () =
        for node, copy in required.GetValueOrDefault(commit.Epoch, []) do
            let isNewer = (copy.Epoch.CompareTo before.Epoch, copy.Revision) > (0, before.Revision)

            if copy.Table = commit.Table && isNewer && copy.State.Incarnation.Number >= before.Incarnation.Number then
                let promoted = $"{commit.Origin.Name} was promoted at revision {before.Revision} of {commit.Table}"
                journal.Fail("lost write", $"{promoted}, but could ask {node.Name}, which had {copy.Revision}")

    let committed (_, entry: AppliedEntry, commit: Commit) =
        let isRestored = commit.Parent |> Option.exists (fun parent -> parent.State.Incarnation <> commit.State.Incarnation)

        if commit.Epoch.IsForced && commit.Epoch <> entry.Before.Epoch && not isRestored then
            if commit.Table = Catalogue.name then recordEpoch commit entry.Proposed.TotalSeconds
            if commit.Table = Layout.permanentTable then fetchable.ExceptWith commit.Ancestry
            journal.Defer(checkCatchUp commit entry.Before)

    do
        lineage.Committed.Add committed
        fleet.Commands |> Event.filter _.IsForcedPromotion |> Event.add commanded
        fleet.Answered.Add answered
        oracle.Sampled.Add dropUnreachable

    /// After `site recover`, a leader site promotes itself.
    member _.RecordRecovery(site: Site) =
        if List.contains site oracle.Leaders then
            let recovery = beginRecovery site fleet.Sites
            oracle.Sampled.Add(fun () -> if oracle.Incidents.Count = 0 then recovery.Ended <- min recovery.Ended journal.Seconds)

    /// Exempts the branches that a forced epoch has split from the final history. The sites must agree.
    member _.GrantExemptions() =
        let isForced (commit: Commit) = commit.Epoch.IsForced && commit.Epoch <> commit.ParentEpoch

        for final in [ Catalogue.name; Layout.permanentTable ] |> List.choose (fun table -> lineage.At(oracle.Leader, table)) do
            let kept = HashSet final.Ancestry

            for { First = first; Last = last } in lineage.SegmentsOf final.Table do
                let lost = last.Ancestry |> Seq.takeWhile (kept.Contains >> not) |> List.ofSeq

                for root in Option.toList (List.tryLast lost) do
                    // A branch that began on older disks can fork before the epoch that replaces it.
                    let isRestart = lineage.Segments |> Seq.exists (fun segment -> segment.First = root)
                    let replaces (rival: Commit) = rival.Parent = root.Parent || (isRestart && rival.Epoch.CompareTo last.Epoch > 0)

                    let isReplaced = kept |> Seq.exists (fun rival -> isForced rival && replaces rival)

                    // A forced epoch that has lost to another one need not begin at the fork, if the winner has started from older disks.
                    for start in Option.toList (if isReplaced then Some root else List.tryFindBack isForced lost) do
                        let from = if start.At > first.At then start else first
                        journal.Exemptions.Grant(AsynchronousReplication, final.Table, (from.Revision, last.Revision), (from.At, last.At))

    /// Each acknowledged write must be in the final table, unless the operator has restored that from a backup afterwards.
    /// `Replacements` checks the writes during a restore. The sites must agree.
    member _.Check(writes: Answer list) =
        let final = lineage.At(oracle.Leader, Layout.permanentTable).Value
        let kept = HashSet final.Ancestry

        for write in writes |> List.filter (fun write -> write.Table = Layout.permanentTable) do
            let limitsFor commit = [ OlderDisks; if not (fetchable.Contains commit) then AsynchronousReplication ]

            match lineage.Find(write.Table, write.Revision) with
            | Some commit when kept.Contains commit || commit.State.Incarnation <> final.State.Incarnation -> ()
            | Some commit when journal.Exemptions.Covers(limitsFor commit, write) -> journal.Reach "write given up"
            | _ -> journal.Fail("lost write", $"the table lacks revision {write.Revision}, of {write.Source} at %.3f{write.Began} s")
