namespace Regatta.Spec

open System.Collections.Generic

/// The result of a search through all states of a transition system.
type Explored<'State> =
    {
        /// Number of distinct states until an invariant was violated.
        States: int
        /// The violated invariant, and the shortest path to it from an initial state.
        Broken: (string * 'State list) option
    }

module Explorer =
    /// Breadth-first search of all reachable states. `key` identifies states; `rules` are the invariants.
    let explore (initial: 'State seq) (next: 'State -> 'State seq) (key: 'State -> 'Key) (rules: (string * ('State -> bool)) list) =
        let before = Dictionary<'Key, 'State voption>()
        let waiting = Queue<'State>()

        let rec way (state: 'State) path =
            match before[key state] with
            | ValueSome earlier -> way earlier (state :: path)
            | ValueNone -> state :: path

        let broken state = rules |> List.tryFind (fun (_, holds) -> not (holds state))

        let see origin state = if before.TryAdd(key state, origin) then waiting.Enqueue state

        Seq.iter (see ValueNone) initial
        let mutable found = None

        while Option.isNone found && waiting.Count > 0 do
            let state = waiting.Dequeue()

            match broken state with
            | Some(name, _) -> found <- Some(name, way state [])
            | None -> next state |> Seq.iter (see (ValueSome state))

        { States = before.Count; Broken = found }
