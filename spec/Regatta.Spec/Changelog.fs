namespace Regatta.Spec

/// One effect of a command; effects are in order. Two puts of one key are two effects; a delete that removed nothing has none. A range
/// delete is one effect, with the removed keys in order.
[<RequireQualifiedAccess>]
type Effect =
    | Put of Key * Entry
    | Delete of KeyRange * removed: Key list

/// The effects of the retained revisions: a record for each from `Oldest` to `Last`, which is the table's revision. When nothing is
/// retained, `Oldest` is one more than `Last`.
type Changelog = { Oldest: Revision; Last: Revision; Records: Map<Revision, Effect list> }

[<RequireQualifiedAccess>]
type ChangelogError =
    /// The revision was compacted; with the oldest available one.
    | Compacted of oldest: Revision
    /// The revision is in the future and not the next one; with the last available one.
    | Ahead of last: Revision

[<RequireQualifiedAccess>]
type Event =
    | Put of KeyValue
    | Delete of Key

module Effect =
    /// The command that has the same effects on the same state. It is sent to follower sites.
    let toCommand effects =
        let put key (entry: Entry) : PutOp = { Key = key; Value = entry.Value; PrevKv = false }

        let toOp effect =
            match effect with
            | Effect.Put(key, entry) -> Op.Put(put key entry)
            | Effect.Delete(range, _) -> Op.Delete { Range = range; PrevKv = false; Count = false }

        match effects with
        | [] -> Command.Dummy
        | [ Effect.Put(key, entry) ] -> Command.Put(put key entry)
        | several -> Command.Txn { Compares = []; Success = List.map toOp several; Failure = [] }

    /// The events of one revision for a watch of all keys.
    let toEvents effects =
        let events effect =
            match effect with
            | Effect.Put(key, entry) -> [ Event.Put { Key = key; Entry = entry } ]
            | Effect.Delete(_, removed) -> List.map Event.Delete removed

        List.collect events effects

module Changelog =
    let empty = { Oldest = 1L; Last = 0L; Records = Map.empty }

    let add revision effects changelog =
        if revision <> changelog.Last + 1L then
            invalidArg (nameof revision) $"revision {revision} does not follow {changelog.Last}"

        { changelog with Last = revision; Records = Map.add revision effects changelog.Records }

    /// Compacts the revisions below `oldest`. A lower bound than before changes nothing; the highest possible one is the next revision.
    let compact oldest changelog =
        let bound = oldest |> max changelog.Oldest |> min (changelog.Last + 1L)
        let without records revision = Map.remove revision records
        let kept = Seq.fold without changelog.Records (seq { changelog.Oldest .. bound - 1L })
        { changelog with Oldest = bound; Records = kept }

    /// The records from a revision on, in order. Requesting the next future revision returns an empty list, not an error.
    let since from changelog =
        if from < changelog.Oldest then Error(ChangelogError.Compacted changelog.Oldest)
        elif from > changelog.Last + 1L then Error(ChangelogError.Ahead changelog.Last)
        else Ok [ for revision in from .. changelog.Last -> revision, changelog.Records[revision] ]

    /// The events of a watch of a range from a revision on: every change once, in revision order, the changes of a revision together.
    let watch range from changelog =
        let isInRange event =
            match event with
            | Event.Put { Key = key }
            | Event.Delete key -> KeyRange.contains range key

        since from changelog
        |> Result.map (fun records ->
            [ for revision, effects in records do
                  match Effect.toEvents effects |> List.filter isInRange with
                  | [] -> ()
                  | events -> revision, events ])
