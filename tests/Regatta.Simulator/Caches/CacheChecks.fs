namespace Regatta.Simulator.Caches

open Regatta.Chaos.Operators
open Regatta.Client.Caching
open Regatta.Core
open Regatta.Simulator
open Regatta.Testing.Simulation

/// What one cache follows. It has the endpoints of all nodes of its sites.
[<NoComparison; NoEquality>]
type CachePlan = { Name: string; Table: string; Prefix: string; Sites: Site list }

/// Checks what one cache shows against the states that its table has had.
type CacheChecks(fleet: Fleet, oracle: Oracle, states: TableStates, ledger: Releases.Ledger option, plan: CachePlan) =
    let journal = fleet.Journal
    let fail check (text: string) = journal.Fail(check, $"at %.3f{journal.Seconds} s {plan.Name} {text}")
    let find revision = states.Find(plan.Table, revision)
    let contentAt revision = find revision |> Option.fold (fun _ state -> state.Within plan.Prefix) Map.empty

    let versionOf (state: TableState) =
        ledger |> Option.filter (fun _ -> plan.Table = Releases.Flags.table) |> Option.bind _.Find(state.Commit.Revision)

    let checkRing (ledger: Releases.Ledger) (version: Releases.TableVersion) =
        let isOwnRing (decision: Regatta.Protocol.Peer.Decision) =
            plan.Sites |> List.exists (fun site -> Releases.Rings.ofSite decision.Plan site.Name = version.Ring)

        if version.Ring <> "" && not (ledger.Versions |> Seq.choose _.Decision |> Seq.exists isOwnRing) then
            fail "cache content" $"shows ring {version.Ring}, which none of its sites is in"

    let isCompacted (state: TableState) =
        plan.Sites
        |> Seq.collect _.Nodes
        |> Seq.choose (fun node -> fleet.IntactTable(node, state.Commit.Table))
        |> Seq.exists (fun store ->
            store.OpenChanges(state.Commit.Revision + 1L, ChangeParts.ChangesAndOrigin).Read 1 :? ChangelogRead.Compacted)

    /// What lies between two snapshots that a list has separated.
    let obstacleBetween (before: TableState) (after: TableState) =
        match versionOf before, versionOf after with
        | Some first, Some second when first.Ring = "" && second.Ring <> "" -> Some "the start of staging"
        | Some first, Some second when first.Ring <> second.Ring -> Some "a ring move"
        | Some first, Some second when second.Retracts first -> Some "a release abort"
        | _ when not (before.LeadsTo after) -> Some(states.CauseOf after)
        | _ when isCompacted before -> Some "a compaction"
        | _ -> None

    /// A snapshot equals the table at its revision. Returns its content.
    member _.Content(snapshot: CacheSnapshot<string>) =
        let actual, expected = (Snapshots.toListing snapshot).Content, contentAt snapshot.Revision

        if (find snapshot.Revision).IsNone && snapshot.Revision > 0L then
            fail "cache content" $"shows revision {snapshot.Revision}, which the table never had"

        if actual <> expected then
            fail "cache content" $"and the table differ at revision {snapshot.Revision}: {HistoryChecks.firstDifference actual expected}"

        Option.map2 checkRing ledger (find snapshot.Revision |> Option.bind versionOf) |> ignore
        actual

    /// An update names each key that differs from the subscriber's previous update.
    member _.ChangedKeys(before: Map<string, string>, after: Map<string, string>, update: CacheUpdate<string>) =
        for key in HistoryChecks.unnamedChanges before after (set update.ChangedKeys) do
            fail "cache updates" $"does not name {key} as changed at revision {update.Snapshot.Revision}"

    /// Without a list, a subscriber that keeps up gets one update for each revision that changes a key.
    member _.NextUpdate(before: int64, after: int64) =
        match find before, find after with
        | Some first, Some second when not (first.PrecedesRings || first.LeadsTo second) ->
            fail "cache updates" $"continues revision {before} with {after} of another history, and has not listed the keys"
        | _, Some { Commit = { Parent = Some parent } } when contentAt parent.Revision <> contentAt before ->
            fail "cache updates" $"skips a change between revisions {before} and {after}"
        | _ when contentAt before = contentAt after -> fail "cache updates" $"has an update at revision {after}, which changes no key"
        | Some first, Some second when first.LeadsTo second && first.Commit.State.Break <> second.Commit.State.Break ->
            journal.Reach "cache continued across a forced promotion"
        | _ -> ()

    /// A reader sees these revisions one after the other. Only a break or another ring lets them go back.
    member _.Order(before: int64, after: int64) =
        match find before, find after with
        | Some first, _ when first.PrecedesRings -> ()
        | Some first, Some second when after < before && second.LeadsTo first && not (states.HasLaterBreak first) ->
            fail "cache order" $"goes back from revision {before} to {after}"
        | _ -> ()

    /// Counts why the cache had to list its keys again.
    member _.Listed(before: int64, after: int64) =
        for obstacle in Option.map2 obstacleBetween (find before) (find after) |> Option.flatten |> Option.toList do
            journal.Reach $"cache crossed {obstacle}"

    /// G5, as Replicas checks it for nodes.
    member _.Staleness(status: CacheStatus) =
        match find status.Revision, Option.ofNullable status.Staleness with
        | Some state, _ when state.PrecedesRings -> ()
        | Some { Commit = commit }, Some bound when oracle.OutdatedFor commit.State * fleet.MinClockRate > bound.TotalSeconds ->
            let age = oracle.OutdatedFor commit.State
            let text = $"{plan.Name} says that it is %.3f{bound.TotalSeconds} s stale, but lacks a write of %.3f{age} s ago"

            journal.Judge(
                "cache staleness",
                [ OlderDisks ],
                journal.Answer(plan.Name, commit.Table, commit.Revision, journal.Seconds),
                Some text
            )
        | _ -> ()

    /// WaitForRevisionAsync has returned this snapshot for the revision of an own write.
    member checks.OwnWrite(written: int64, snapshot: CacheSnapshot<string>) =
        checks.Content snapshot |> ignore
        journal.Reach "cache showed an own write"

        match find written, find snapshot.Revision with
        | Some write, Some shown when shown.Commit.Contains write.Commit -> ()
        | _ -> fail "cache wait" $"has waited for revision {written}, but its snapshot of revision {snapshot.Revision} lacks that write"

    /// Whether a snapshot has the content of a revision.
    member _.HasContentOf(snapshot: CacheSnapshot<string>, revision: int64) = (Snapshots.toListing snapshot).Content = contentAt revision
