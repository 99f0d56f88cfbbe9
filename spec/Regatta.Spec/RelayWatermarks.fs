/// A transition system of freshness watermarks as deltas: a second implementation of tla/RelayWatermarks.tla with the same actions. Both
/// must have the same number of states. See the comments there.
module Regatta.Spec.RelayWatermarks

/// Without a time of its own, the common time covers the table.
type Row = { Revision: int; Time: int option }

type Change =
    | Same
    | Replaced of Row option

type Delta = { Probe: int; Received: int; Common: int; Change: Change }

/// Times and probes start at 0.
type State =
    { Revisions: int list
      Probes: int list
      Response: Delta option
      Sent: Row option
      Row: Row option
      IsTooFresh: bool }

type Bounds = { MaxTime: int; MaxProbes: int }

/// The injectable bugs.
type Fault =
    | Nothing
    | MakesItsOwnWatermarks
    | CoversAStuckTable
    | NamesOnlyNewRevisions
    | DoesNotWithdrawATable
    | CountsFromTheArrival
    | CountsFromTheLatestProbe
    | KeepsTheRowsOfTheLastStream

let initial =
    [ { Revisions = [ 1 ]
        Probes = []
        Response = None
        Sent = None
        Row = None
        IsTooFresh = false } ]

let private answers fault now (state: State) probe common =
    let ownTime time =
        if fault = MakesItsOwnWatermarks then Some now
        elif time >= common || fault = CoversAStuckTable then None
        else Some time

    let revision (row: Row option) = row |> Option.map _.Revision

    let send row =
        let isSame = row = state.Sent || (fault = NamesOnlyNewRevisions && revision row = revision state.Sent)
        let change = if isSame then Same else Replaced row

        { state with
            Response = Some { Probe = probe; Received = now; Common = common; Change = change }
            Sent = row }

    [ send (if fault = DoesNotWithdrawATable then state.Sent else None)
      for time in 0..now do
          send (Some { Revision = state.Revisions[time]; Time = ownTime time }) ]

let private receive fault now (state: State) (delta: Delta) =
    let row =
        match delta.Change with
        | Same -> state.Row
        | Replaced row -> row

    let probedAt =
        match fault with
        | CountsFromTheArrival -> now
        | CountsFromTheLatestProbe -> List.last state.Probes
        | _ -> state.Probes[delta.Probe]

    let isTooFresh (row: Row) =
        let time = probedAt - (delta.Received - defaultArg row.Time delta.Common)
        time >= 0 && state.Revisions[time] > row.Revision

    { state with
        Probes = List.skip (delta.Probe + 1) state.Probes
        Response = None
        Row = row
        IsTooFresh = Option.exists isTooFresh row }

let next (bounds: Bounds) (fault: Fault) (state: State) : State seq =
    let now = state.Revisions.Length - 1

    seq {
        if state.Revisions.Length < bounds.MaxTime then
            for written in 0..1 -> { state with Revisions = state.Revisions @ [ state.Revisions[now] + written ] }

        if state.Probes.Length < bounds.MaxProbes then yield { state with Probes = state.Probes @ [ now ] }

        match state.Response with
        | Some delta -> yield receive fault now state delta
        | None ->
            for probe, common in List.allPairs [ 0 .. state.Probes.Length - 1 ] [ 0..now ] do
                yield! answers fault now state probe common

        let kept = if fault = KeepsTheRowsOfTheLastStream then state.Row else None
        yield { state with Probes = []; Response = None; Sent = None; Row = kept }
    }

/// The invariants with their names in TLA+.
let invariants: (string * (State -> bool)) list =
    [ "WatermarksAreTrue", (fun state -> not state.IsTooFresh)
      "RowsAgree", (fun state -> state.Response.IsSome || state.Row = state.Sent) ]
