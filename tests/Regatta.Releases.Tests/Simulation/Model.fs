/// The expected outcome of each step of a release. It shares no code with the server, and keeps whole contents instead of differences.
module internal Regatta.Releases.Tests.Simulation.Model

type Content = Map<string, string>

/// A value of None deletes the key.
type Fix = { Id: int64; Value: string option }

/// A release that is neither completed nor aborted, and the keys that it changes on purpose.
type Candidate = { Proposed: Content; Changed: Set<string> }

type Phase =
    | Idle
    | Baking of ring: int
    | AwaitingApproval of ring: int
    | Paused of ring: int
    | Interrupted

type Disruption =
    | Handover
    | Broken

/// The expected state of the staged table.
type Staged =
    {
        /// The stable release with all hotfixes.
        Keys: Content
        /// The last ten completed releases, newest first.
        Completed: (int64 * Content) list
        Candidates: Map<int64, Candidate>
        Phase: Phase
        Rings: string list
        Targets: Map<string, int64>
        Aborted: Set<int64>
        Fixes: Map<string, Fix>
        /// Why a recovery has to come next.
        Disruption: Disruption option
    }

    member this.Stable = fst this.Completed.Head

    /// The release in progress, or 0.
    member this.Current = Seq.fold max 0L this.Candidates.Keys

/// The expected state of a ring that has applied the decision with this mark.
type Held =
    { Mark: int64
      Release: int64
      Content: Content
      Fenced: Set<int64>
      Fixed: Map<string, Fix> }

/// The ring that needs approval, if the plan has it.
let guarded = "c"

let keys = [| "k1"; "k2"; "k3"; "k4"; "k5"; "k6" |]

let write key value (content: Content) = Map.change key (fun _ -> value) content

let private candidate (content: Content) state =
    { Proposed = content
      Changed = set keys |> Set.filter (fun key -> content.TryFind key <> state.Keys.TryFind key) }

let holding mark release (state: Staged) =
    let content = if release = state.Stable then state.Keys else state.Candidates[release].Proposed

    { Mark = mark
      Release = release
      Content = content
      Fenced = state.Aborted
      Fixed = state.Fixes }

let private settle (state: Staged) =
    { state with
        Phase = Idle
        Candidates = Map.empty
        Targets = Map [ for ring in state.Rings -> ring, state.Stable ] }

let private enter ring (state: Staged) =
    { state with
        Phase = Baking ring
        Targets = state.Targets.Add(state.Rings[ring], state.Current) }

let private complete (state: Staged) =
    let release = state.Candidates[state.Current]
    let completed = List.truncate 10 ((state.Current, release.Proposed) :: state.Completed)
    let fixes = state.Fixes |> Map.filter (fun key _ -> not (release.Changed.Contains key))
    settle { state with Keys = release.Proposed; Completed = completed; Fixes = fixes }

let init id rings content =
    settle
        { Keys = content
          Completed = [ id, content ]
          Candidates = Map.empty
          Phase = Idle
          Rings = rings
          Targets = Map.empty
          Aborted = Set.empty
          Fixes = Map.empty
          Disruption = None }

let hotfix state key fix =
    let patch id release =
        if id > fix.Id && release.Changed.Contains key then
            release
        else
            { Proposed = write key fix.Value release.Proposed; Changed = release.Changed.Remove key }

    { state with
        Keys = write key fix.Value state.Keys
        Candidates = Map.map patch state.Candidates
        Fixes = state.Fixes.Add(key, fix) }

// The following steps return None if they must be refused.

let plan rings state = if state.Phase = Idle then Some(settle { state with Rings = rings }) else None

let start id content state =
    if state.Phase = Idle then Some(enter 0 { state with Candidates = Map [ id, candidate content state ] }) else None

/// A person also gives the approval that the next ring needs.
let pass isPerson state =
    match state.Phase with
    | Idle
    | Interrupted -> None
    | AwaitingApproval _
    | Paused _ when not isPerson -> None
    | Baking ring
    | AwaitingApproval ring
    | Paused ring ->
        match List.tryItem (ring + 1) state.Rings with
        | None -> Some(complete state)
        | Some next when next = guarded && not isPerson -> Some { state with Phase = AwaitingApproval ring }
        | Some _ -> Some(enter (ring + 1) state)

let pause state =
    match state.Phase with
    | Baking ring
    | AwaitingApproval ring
    | Paused ring -> Some { state with Phase = Paused ring }
    | Idle
    | Interrupted -> None

let resume state =
    match state.Phase with
    | Paused ring -> Some(enter ring state)
    | Interrupted -> Some(enter 0 state)
    | _ -> None

let abort state = if state.Phase = Idle then None else Some(settle { state with Aborted = state.Aborted + set state.Candidates.Keys })

/// The first half of a recovery: completes the aborts and hotfixes that only rings know.
let merge (planned: Held seq) (all: Held seq) (state: Staged) =
    let aborted = all |> Seq.map _.Fenced |> Set.unionMany |> Set.filter (fun id -> id > state.Stable)

    let learn (state: Staged) key fix =
        let isKnown = state.Fixes.TryFind key |> Option.exists (fun known -> known.Id >= fix.Id)
        if isKnown || fix.Id < state.Stable then state else hotfix state key fix

    let merged = planned |> Seq.fold (fun state ring -> Map.fold learn state ring.Fixed) state

    { merged with
        Aborted = merged.Aborted + aborted
        Candidates = merged.Candidates |> Map.filter (fun id _ -> not (aborted.Contains id))
        Targets = merged.Targets |> Map.map (fun _ id -> if aborted.Contains id then state.Stable else id) }

/// The second half: each ring keeps its unfinished release, which waits for a person.
let interrupt (planned: (string * Held) list) (state: Staged) =
    let adopt (state: Staged) (name, ring) =
        if ring.Release <= state.Stable || state.Aborted.Contains ring.Release then
            { state with Targets = state.Targets.Add(name, state.Stable) }
        else
            let later = state.Fixes |> Map.filter (fun _ fix -> fix.Id > ring.Release)
            let found = candidate (Map.fold (fun content key fix -> write key fix.Value content) ring.Content later) state

            { state with
                Targets = state.Targets.Add(name, ring.Release)
                Candidates = state.Candidates |> Map.change ring.Release (Option.orElse (Some found)) }

    let adopted = if state.Disruption = Some Broken then List.fold adopt state planned else state

    { adopted with
        Disruption = None
        Phase = if adopted.Candidates.IsEmpty then Idle else Interrupted }
