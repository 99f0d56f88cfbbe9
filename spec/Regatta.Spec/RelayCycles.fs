/// A transition system of sites that change their upstreams: a second implementation of tla/RelayCycles.tla with the same actions. Both
/// must have the same number of states. See the comments there.
module Regatta.Spec.RelayCycles

/// A site without a relay follows the leader site. A trace is the site that moves and the path from there, the latest site first.
type State = { Relay: Map<int, int>; Intent: Map<int, int>; Traces: Set<int * int list> }

type Bounds = { Sites: int list; MaxMoving: int }

/// The injectable bugs.
type Fault =
    | Nothing
    | PublishesNoIntent
    | AsksOnlyTheCandidate
    | PromisesNoCycleIfATraceIsLost

let initial = [ { Relay = Map.empty; Intent = Map.empty; Traces = Set.empty } ]

let private visit fault (state: State) (site, path: int list) =
    let links = if fault = PublishesNoIntent then [ state.Relay ] else [ state.Relay; state.Intent ]
    let above = List.choose (Map.tryFind path.Head) links
    let onward = if fault = AsksOnlyTheCandidate then [] else List.except path above

    if List.contains site above then
        { state with
            Intent = state.Intent.Remove site
            Traces = state.Traces |> Set.filter (fst >> (<>) site) }
    else
        { state with
            Traces = Set.remove (site, path) state.Traces + set [ for next in onward -> site, next :: path ] }

let next (bounds: Bounds) (fault: Fault) (state: State) : State seq =
    seq {
        for site in bounds.Sites do
            let intent = state.Intent.TryFind site

            if state.Traces |> Set.forall (fst >> (<>) site) then
                { state with
                    Relay = Map.change site (fun _ -> intent) state.Relay
                    Intent = state.Intent.Remove site }

            for relay in bounds.Sites do
                if intent.IsNone && state.Intent.Count < bounds.MaxMoving && relay <> site && state.Relay.TryFind site <> Some relay then
                    { state with
                        Intent = state.Intent.Add(site, relay)
                        Traces = Set.add (site, [ relay ]) state.Traces }

        for trace in state.Traces do
            visit fault state trace
            if fault = PromisesNoCycleIfATraceIsLost then { state with Traces = state.Traces.Remove trace }
    }

let rec private reachesLeaderSite (state: State) passed site =
    not (List.contains site passed) && state.Relay.TryFind site |> Option.forall (reachesLeaderSite state (site :: passed))

/// The invariants with their names in TLA+.
let invariants: (string * (State -> bool)) list =
    [ "NoCycle", (fun state -> Seq.forall (reachesLeaderSite state []) state.Relay.Keys) ]
