namespace Regatta.Simulator

open System.Collections.Generic
open System.Text
open System.Text.RegularExpressions
open System.Threading.Tasks
open Regatta.Chaos.Operators
open Regatta.Core
open Regatta.Core.Changes
open Regatta.Testing.Simulation
open Regatta.Testing.Simulation.Groups

/// One state of Layout.kept. All states of a run form a tree.
[<ReferenceEquality>]
type private KeptVersion =
    {
        Parent: KeptVersion option
        State: AppliedState
        /// It begins a forced epoch, a restored table, or the history of disks that were put back.
        IsRecovery: bool
    }

/// A forced promotion that a command or a recovered site tries.
[<ReferenceEquality>]
type private Recovery =
    {
        Site: Site
        Began: float
        mutable Ended: float
        /// What trusted nodes had at the beginning. A node is removed when it cannot be asked, or has given that up.
        Copies: List<Node * KeptVersion>
    }

/// Checks that a write vanishes only if no trusted, reachable site had it when a recovery asked, or if the operator discarded it.
/// It knows only what nodes apply, which links work, and what the operator types. See docs/design/decisions/0073.
type LostWrites(fleet: Fleet, oracle: Oracle) =
    let journal = fleet.Journal
    let versions = Dictionary<ChainHash, KeptVersion>()

    /// By value. Clients write no value twice.
    let writes = Dictionary<string, KeptVersion>()

    let recoveries = List<Recovery>()
    let owed = Dictionary<SiteEpoch, (Node * KeptVersion) list>()
    let distrusted = HashSet<Site>()
    let rolledBack = HashSet<Site>()

    let find chain = if versions.ContainsKey chain then Some versions[chain] else None

    /// From the version back to the table's creation.
    let ancestry (last: KeptVersion option) = last |> Seq.unfold (Option.map (fun version -> version, version.Parent))

    /// A damaged table counts as missing.
    let copyAt (node: Node) = fleet.GoodTable(node, Layout.kept) |> Option.bind (fun store -> find store.Applied.Chain)

    let canAsk (site: Site) (node: Node) =
        let other = node.Site
        let isTrusted = fleet.PlanOf(other).MayLead || not other.UsesTls
        not node.IsPaused && other.HasAddress && isTrusted && not (distrusted.Contains other) && oracle.IsLinked(site, other)

    let review () =
        for recovery in recoveries.FindAll(fun recovery -> recovery.Ended = infinity) do
            recovery.Copies.RemoveAll(fun (node, copy) -> not (canAsk recovery.Site node && Seq.contains copy (ancestry (copyAt node))))
            |> ignore

    let beginRecovery (site: Site) (sources: Site list) =
        let copies =
            [ for node in sources |> Seq.collect _.Nodes do
                  for copy in Option.toList (copyAt node) -> node, copy ]

        let recovery = { Site = site; Began = journal.Seconds; Ended = infinity; Copies = List copies }
        recoveries.Add recovery
        review ()
        recovery

    let commanded (site: Site, line: string, running: Task) =
        if line.StartsWith "site promote --force --yes" then
            let skipped = Regex.Match(line, @"--skip-sites (\S+)").Groups[1].Value.Split ','
            let isDiscarded (other: Site) = Array.contains other.Name skipped || line.Contains "--bump-revision"
            let recovery = beginRecovery site (List.filter (not << isDiscarded) fleet.Sites)
            running.GetAwaiter().OnCompleted(fun () -> recovery.Ended <- journal.Seconds)

    /// If several attempts overlap, any of them may have begun the epoch.
    let recordEpoch (site: Site) (epoch: SiteEpoch) (proposed: float) =
        review ()

        let attempts =
            recoveries.FindAll(fun attempt -> attempt.Site = site && attempt.Began <= proposed && proposed <= attempt.Ended + 1.0)

        let isInAll (node, _) = attempts.TrueForAll(fun attempt -> attempt.Copies.Exists(fst >> (=) node))
        owed[epoch] <- attempts |> Seq.truncate 1 |> Seq.collect _.Copies |> Seq.filter isInAll |> List.ofSeq

    /// A copy of an earlier epoch or incarnation was given up before, and judged then.
    let checkCatchUp (site: Site) (epoch: SiteEpoch) (before: AppliedState) =
        for node, { State = copy } in owed.GetValueOrDefault(epoch, []) do
            let isNewer = (copy.Epoch.CompareTo before.Epoch, copy.Revision) > (0, before.Revision)

            if isNewer && copy.Incarnation.Number >= before.Incarnation.Number then
                let text = $"{site.Name} was promoted at revision {before.Revision}, but could ask {node.Name}, which had {copy.Revision}"
                journal.Finds("lost write", text)

    let recordVersion (site: Site) (entry: AppliedEntry) =
        let now, parent = entry.Store.Applied, find entry.Before.Chain
        let isRestored = parent |> Option.exists (fun parent -> parent.State.Incarnation <> now.Incarnation)
        let isForced = now.Epoch.IsForced && now.Epoch <> entry.Before.Epoch
        if isForced && not isRestored then checkCatchUp site now.Epoch entry.Before

        versions[now.Chain] <-
            { Parent = parent
              State = now
              IsRecovery = rolledBack.Remove site || isRestored || isForced }

        match entry.Store.OpenChanges(now.Revision, ChangeParts.Effects).Read 1 with
        | :? ChangelogRead.Records as records ->
            for change in ChangeCodec.Read(records.Items[0].Record).Changes do
                match change with
                | :? Change.Put as put -> writes[Encoding.UTF8.GetString put.Value.Span] <- versions[now.Chain]
                | _ -> ()
        | _ -> ()

    let applied (site: Site) (entry: AppliedEntry) =
        let now = entry.Store.Applied

        if entry.Table.GroupId = 1L then
            if now.Epoch.IsForced && not (owed.ContainsKey now.Epoch) then recordEpoch site now.Epoch entry.Proposed.TotalSeconds
        elif entry.Table.Name = Layout.kept && now.Revision > entry.Before.Revision && not (versions.ContainsKey now.Chain) then
            recordVersion site entry

    do
        fleet.World.Applied.Add(fun (struct (node, entry)) -> if List.contains node.Site fleet.Sites then applied node.Site entry)
        fleet.Commands.Add commanded
        oracle.Looked.Add review

    /// After `site recover`, a leader site promotes itself.
    member _.RecordRecovery(site: Site) = if List.contains site oracle.Leaders then beginRecovery site fleet.Sites |> ignore

    /// The operator puts older disks back, and so discards what they lack.
    member _.RecordRollback(site: Site) = rolledBack.Add site |> ignore

    /// The operator takes rights or tables from the site. Any later catalogue may still say so.
    member _.Distrust(site: Site) = distrusted.Add site |> ignore

    /// Each acknowledged write must be in the final table, or on a branch that a recovery has split from it.
    member _.Check(table: ITableStore) =
        let final = List.ofSeq (ancestry (find table.Applied.Chain))
        let kept = HashSet final

        let isGivenUp (write: KeptVersion) =
            let first = ancestry (Some write) |> Seq.takeWhile (kept.Contains >> not) |> Seq.last
            first.IsRecovery || final |> List.exists (fun rival -> rival.IsRecovery && rival.Parent = first.Parent)

        for entry in journal.History.Entries do
            match entry.Event with
            | Written(name, revision, key, value) when name = Layout.kept ->
                match writes.TryGetValue value with
                | true, write when kept.Contains write && table.Get(Calls.bytes(key).Span, false).Header.ModRevision >= revision -> ()
                | true, write when not (kept.Contains write) && isGivenUp write -> journal.Reaches "write given up"
                | _ -> journal.Finds("lost write", $"the table lacks revision {revision}, of {HistoryChecks.who entry}")
            | _ -> ()
