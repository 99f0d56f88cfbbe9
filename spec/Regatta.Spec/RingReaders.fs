/// A transition system of the readers of a staged table: a second implementation of tla/RingReaders.tla with the same actions. Both must
/// have the same number of states. See the comments there.
module Regatta.Spec.RingReaders

type Version = { Revision: int; Content: Set<int>; Compacted: int; Break: int; Retracted: Set<int> }

/// Rings start at 0. The versions of a table are listed newest first.
type State =
    { History: Version list list
      Site: Version list
      Inbox: Version list
      AnnouncedCompacted: int
      AnnouncedRetracted: Set<int>
      Cache: int * Set<int>
      Served: Set<int * Set<int>>
      IsReplayed: bool }

type Bounds = { MaxWrites: int; HasPromotion: bool; HasSite: bool; HasClient: bool }

/// The injectable bugs.
type Fault =
    | Nothing
    | EndsABatchAnywhere
    | InstallsAnOldSnapshot
    | PromisesToRecallWhatWasSent
    | WatchesIgnoreCompaction
    | WatchesFromAnotherRing
    | NumbersRingsOneApart
    | BreaksAtAnyRevision
    | TreatsABreakAsARetraction

let private stride = 4
let private offset fault r = if fault = NumbersRingsOneApart then r else 2 * r
let private owns fault r revision = revision % stride = offset fault r
let private roundUp fault r revision = List.find (owns fault r) [ revision .. revision + stride - 1 ]
let private listed (version: Version) = version.Revision, version.Content
let private prefixes (table: Version list) = [ for lost in 0 .. table.Length - 1 -> List.skip lost table ]
let private gains (before: Set<int>) (after: Set<int>) writes = not (Set.intersect (after - before) writes).IsEmpty

let initial (fault: Fault) =
    let first r =
        { Revision = stride + offset fault r
          Content = Set.empty
          Compacted = 0
          Break = 0
          Retracted = Set.empty }

    [ { History = [ [ first 0 ]; [ first 1 ] ]
        Site = [ first 0 ]
        Inbox = []
        AnnouncedCompacted = 0
        AnnouncedRetracted = Set.empty
        Cache = listed (first 0)
        Served = set [ listed (first 0); listed (first 1) ]
        IsReplayed = false } ]

/// Write, Retract and Promote.
let private lead (bounds: Bounds) fault (state: State) =
    let setHistories tables =
        { state with
            History = tables
            Served = state.Served + set (List.map (List.head >> listed) tables) }

    let extend r version = setHistories (List.updateAt r (version :: state.History[r]) state.History)
    let writes = state.Served |> Seq.map snd |> Set.unionMany |> Set.count

    let recovered r (kept: Version list) =
        let time = fst state.Served.MaximumElement + 2
        let revision = if fault = BreaksAtAnyRevision then time else roundUp fault r time
        { kept.Head with Revision = revision; Compacted = revision; Break = revision } :: kept

    [ for r, table in List.indexed state.History do
          let next = { table.Head with Revision = table.Head.Revision + stride }
          if writes < bounds.MaxWrites then extend r { next with Content = next.Content.Add(writes + 1) }

          if r = 0 && next.Retracted.IsEmpty then
              for write in next.Content do
                  extend
                      r
                      { next with
                          Content = next.Content.Remove write
                          Compacted = next.Revision
                          Retracted = set [ write ] }

      if bounds.HasPromotion && state.History[0].Head.Break = 0 then
          for a, b in List.allPairs (prefixes state.History[0]) (prefixes state.History[1]) do
              setHistories [ recovered 0 a; recovered 1 b ] ]

/// Fetch, Hear and Apply.
let private follow fault (state: State) =
    let source = state.History[0]

    let informed =
        { state with
            AnnouncedCompacted = source.Head.Compacted
            AnnouncedRetracted = source.Head.Retracted }

    let takesBatches = List.contains state.Site (prefixes source) && fault <> InstallsAnOldSnapshot
    let known = if fault = PromisesToRecallWhatWasSent then source.Head.Retracted else state.AnnouncedRetracted

    [ for fetched in (if takesBatches then prefixes source else [ source ]) do
          if fetched.Head.Revision > state.Site.Head.Revision then { informed with Inbox = fetched }

      if not state.Inbox.IsEmpty then
          informed

          if state.Inbox.Head.Revision >= state.AnnouncedCompacted || fault = EndsABatchAnywhere || fault = InstallsAnOldSnapshot then
              { state with
                  Site = state.Inbox
                  Inbox = []
                  IsReplayed = state.IsReplayed || gains state.Site.Head.Content state.Inbox.Head.Content known } ]

let private watch fault (state: State) r (table: Version list) =
    let revision, content = state.Cache
    let now, from = table.Head, revision + 1

    let receive cache =
        { state with
            Cache = cache
            IsReplayed = state.IsReplayed || gains content (snd cache) now.Retracted }

    let isCompacted =
        (not (owns fault r from || owns fault r (from - 1)) && fault <> WatchesFromAnotherRing)
        || (from < now.Break && fault <> TreatsABreakAsARetraction)
        || (roundUp fault r from < now.Compacted && fault <> WatchesIgnoreCompaction)

    if isCompacted then
        [ receive (listed now) ]
    else
        [ for after, before in List.pairwise table do
              if before.Revision <= revision && revision < after.Revision then
                  receive (after.Revision, content - (before.Content - after.Content) + (after.Content - before.Content)) ]

let next (bounds: Bounds) (fault: Fault) (state: State) : State seq =
    seq {
        yield! lead bounds fault state
        if bounds.HasSite then yield! follow fault state

        if bounds.HasClient then
            for r, table in (0, state.Site) :: List.indexed state.History do
                yield! watch fault state r table
    }

/// The invariants with their names in TLA+.
let invariants: (string * (State -> bool)) list =
    [ "NoRevisionReuse", (fun state -> (Set.map fst state.Served).Count = state.Served.Count)
      "CacheConsistency", (fun state -> state.Served.Contains state.Cache)
      "NeverReplayed", (fun state -> not state.IsReplayed) ]
