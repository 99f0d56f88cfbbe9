namespace Regatta.Simulator

open System
open System.Collections.Generic
open Regatta.Core
open Regatta.Testing.Simulation.Scheduling

/// Writes sites, epochs and histories as tla/SiteRecovery has them. A history has all markers and records, but only the writes that
/// were chosen. Choose them, and name all sites, before writing anything.
type RecoveryHistories(founder: Guid) =
    /// Without the time before this, revisions and epochs that come from a clock fit into TLC's integers.
    static let origin = RevisionClock.RevisionAt(Machine.Start.AddMinutes -10.0)

    let sites = SortedSet [ founder ]
    let floors = Dictionary<Commit, int64>()
    let chosen = HashSet<Commit>()
    let numbers = Dictionary<Commit, int>()
    let origins = Dictionary<Commit, Guid>()
    let histories = Dictionary<Commit, Commit list>()

    let shift (number: int64) (by: int64) = if number >= by then number - by else number

    member _.AddSite(id: Guid) = sites.Add id |> ignore

    member _.AddCommit(commit: Commit, site: Guid) = origins[commit] <- site

    /// A change of the catalogue that has a recovery record.
    member _.AddRecord(commit: Commit, floor: int64) = floors[commit] <- floor

    member _.IsRecord(commit: Commit) = floors.ContainsKey commit

    /// Whether it is an epoch, a break or a record.
    member all.IsMarker(commit: Commit) = commit.Epoch <> commit.ParentEpoch || commit.IsBreak || all.IsRecord commit

    member _.Choose(write: Commit) = chosen.Add write |> ignore

    member all.IsIncluded(commit: Commit) = all.IsMarker commit || chosen.Contains commit

    /// The founder is 0. The others are numbered in the order of their ids, which breaks ties between epochs.
    member _.Site(id: Guid) = if id = Guid.Empty then 0 else Seq.findIndex ((=) id) sites - Seq.findIndex ((=) founder) sites

    member all.Sites(ids: Guid seq) = "{" + String.Join(", ", Seq.map all.Site ids) + "}"

    member _.Revision(revision: int64) = shift revision origin

    member _.EpochNumber(epoch: SiteEpoch) = shift epoch.Number (origin / RevisionClock.RevisionsPerSecond)

    member private all.FieldsOf(epoch: SiteEpoch) =
        $"number |-> {all.EpochNumber epoch}, site |-> {all.Site epoch.Site}, by |-> {all.Site epoch.PromotedBy}"

    member all.Epoch(epoch: SiteEpoch) = $"[{all.FieldsOf epoch}]"

    /// Writes are numbered in the order of their first use.
    member all.Change(commit: Commit) =
        let fields =
            [ if commit.Epoch <> commit.ParentEpoch then all.FieldsOf commit.Epoch
              if commit.IsBreak then $"break |-> {all.Revision commit.Revision}"
              if all.IsRecord commit then $"floor |-> {all.Revision floors[commit]}"

              if not (all.IsMarker commit) then
                  numbers.TryAdd(commit, numbers.Count) |> ignore
                  $"writer |-> {all.Site origins[commit]}, number |-> {numbers[commit]}" ]

        "[" + String.concat ", " fields + "]"

    member all.Changes(history: Commit list) = "<<" + String.Join(", ", Seq.map all.Change history) + ">>"

    /// Oldest first.
    member all.HistoryOf(last: Commit option) =
        let unknown = last |> Option.toList |> Seq.collect _.Ancestry |> Seq.takeWhile (histories.ContainsKey >> not)

        for commit in Seq.rev unknown do
            let before = commit.Parent |> Option.fold (fun _ parent -> histories[parent]) []
            histories[commit] <- if all.IsIncluded commit then before @ [ commit ] else before

        last |> Option.fold (fun _ commit -> histories[commit]) []

    /// How to get from one history to another: how many changes to keep, and which to add.
    member all.Edit(before: Commit list, after: Commit list) =
        let kept = Seq.zip before after |> Seq.takeWhile (fun (a, b) -> a = b) |> Seq.length
        $"[keep |-> {kept}, add |-> {all.Changes(List.skip kept after)}]"
