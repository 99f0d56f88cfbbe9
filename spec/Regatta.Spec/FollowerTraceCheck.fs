/// Checks SiteReplication from outside (`SiteHistory`): every state that a node of a follower site shows is one of the leader site's, and
/// within one run of the node states do not get older. After a restart they may, because applied entries are not synced and are applied
/// again from the log. Times are not compared: between the event on a leader's node and its line in the trace other nodes may have
/// advanced.
module Regatta.Spec.FollowerTraceCheck

open System.Collections.Generic
open Regatta.Spec.RaftTrace

type Reason =
    | ShowsWhatItsLeaderSiteHasNot
    | GoesBack

/// The first invalid event of the follower site with its reason, or the number of states it has shown. A follower site that adopted another
/// history may go back.
let check (leader: Event seq) (follower: Event seq) : Result<int, Event * Reason> =
    let leaderStates = HashSet<RevisionHash>()
    let latest = Dictionary<struct (int64 * int64), int64>()

    for event in leader do
        match event.Act with
        | Applied(_, _, now, passed) ->
            for state in now :: passed do
                leaderStates.Add state |> ignore
        | _ -> ()

    let mutable count = 0

    let findViolation event =
        match event.Act with
        | Applied(group, _, now, _) ->
            count <- count + 1
            let key = struct (event.Node, group)

            let before =
                match latest.TryGetValue key with
                | true, revision -> revision
                | _ -> 0L

            latest[key] <- now.Revision

            if now.Revision > 0L && not (leaderStates.Contains now) then Some(event, ShowsWhatItsLeaderSiteHasNot)
            elif now.Revision < before then Some(event, GoesBack)
            else None
        | Began _ ->
            for key in List.ofSeq latest.Keys do
                if (let struct (node, _) = key in node = event.Node) then latest.Remove key |> ignore

            None
        | _ -> None

    match Seq.tryPick findViolation follower with
    | Some violation -> Error violation
    | None -> Ok count
