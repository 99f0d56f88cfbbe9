namespace Regatta.Spec

open System.Collections.Generic

/// The result of a search through all states of a transition system.
type ExplorationResult<'State> =
    {
        /// Number of distinct states until an invariant was violated.
        States: int
        /// The violated invariant, and the shortest path to it from an initial state.
        Violation: (string * 'State list) option
    }

module Explorer =
    /// Breadth-first search of all reachable states. `key` identifies states; `invariants` are the invariants.
    let explore (initial: 'State seq) (next: 'State -> 'State seq) (key: 'State -> 'Key) (invariants: (string * ('State -> bool)) list) =
        let parents = Dictionary<'Key, 'State voption>()
        let queue = Queue<'State>()

        let rec pathTo (state: 'State) path =
            match parents[key state] with
            | ValueSome parent -> pathTo parent (state :: path)
            | ValueNone -> state :: path

        let findViolation state = invariants |> List.tryFind (fun (_, holds) -> not (holds state))

        let visit origin state = if parents.TryAdd(key state, origin) then queue.Enqueue state

        Seq.iter (visit ValueNone) initial
        let mutable violation = None

        while Option.isNone violation && queue.Count > 0 do
            let state = queue.Dequeue()

            match findViolation state with
            | Some(name, _) -> violation <- Some(name, pathTo state [])
            | None -> next state |> Seq.iter (visit (ValueSome state))

        { States = parents.Count; Violation = violation }
