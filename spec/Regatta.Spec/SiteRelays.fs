/// A transition system of sites that pull from each other: a second implementation of tla/SiteRelays.tla with the same actions. Both must
/// have the same number of states. See the comments there.
module Regatta.Spec.SiteRelays

type Change = { Epoch: int; Fork: int }

type Site = { Id: int; Data: Change list; Known: int; HasArrived: bool; IsFenced: bool }

type State =
    { Sites: Site list
      Planned: Set<int>
      LeaderHistory: Change list list
      OldHistories: Change list list
      Writes: int
      HasSpread: bool
      HasFalseAlarm: bool }

type Bounds = { MaxWrites: int; MaxEpoch: int; MaxForks: int }

/// The injectable bugs.
type Fault =
    | Nothing
    | TrustsTheNextUpstream
    | RelaysWhatHasNotArrived
    | RelaysAFencedTable
    | RelaysATableOfAnOlderEpoch
    | ServesACallerOfALaterEpoch
    | ReportsItsLagAsADifference
    | PromisesThatRelaysNoticeARestore

let private first = [ { Epoch = 0; Fork = 0 } ]
let private isPrefix (part: Change list) whole = List.truncate part.Length whole = part
let private epochOf (site: Site) = if site.Data.IsEmpty then 0 else (List.last site.Data).Epoch
let private isLeaderSite (site: Site) = site.Known = site.Id
let private acceptsWrites (site: Site) = isLeaderSite site && epochOf site = site.Id
let private update (site: Site) (state: State) = { state with Sites = List.updateAt site.Id site state.Sites }

let initial (sites: int) =
    let site id =
        { Id = id
          Data = (if id = 0 then first else [])
          Known = 0
          HasArrived = (id = 0)
          IsFenced = false }

    [ { Sites = List.init sites site
        Planned = Set.empty
        LeaderHistory = [ first ]
        OldHistories = []
        Writes = 0
        HasSpread = false
        HasFalseAlarm = false } ]

/// Write, Restore, Promote and Hear.
let private lead (bounds: Bounds) (state: State) (site: Site) =
    let latest = state.LeaderHistory.Length - 1
    let extended epoch = site.Data @ [ { Epoch = epoch; Fork = state.OldHistories.Length } ]
    let rewrite data = update { site with Data = data } { state with LeaderHistory = List.updateAt site.Id data state.LeaderHistory }

    let promote planned =
        let data = extended (latest + 1)

        update
            { site with Data = data; Known = latest + 1 }
            { state with LeaderHistory = state.LeaderHistory @ [ data ]; Planned = planned }

    [ if acceptsWrites site && state.Writes < bounds.MaxWrites then
          { rewrite (extended site.Id) with Writes = state.Writes + 1 }

      if site.Id = 0 && acceptsWrites site && state.OldHistories.Length < bounds.MaxForks && site.Data <> first then
          { rewrite first with OldHistories = site.Data :: state.OldHistories }

      if latest < bounds.MaxEpoch then
          if site.Id = latest && acceptsWrites site then promote (state.Planned.Add(latest + 1))
          if site.Id = latest + 1 && site.HasArrived then promote state.Planned

      for epoch in site.Known + 1 .. latest do
          update { site with Known = epoch } state ]

let private mayRequest (site: Site) (upstream: Site) =
    site.Id <> upstream.Id && not (acceptsWrites site) && (not (isLeaderSite site) || upstream.Id + 1 = site.Id)

let private serves fault (state: State) (upstream: Site) (site: Site) =
    let hasHandedOver = upstream.Known = upstream.Id + 1 && state.Planned.Contains upstream.Known
    let isCurrent = epochOf upstream = upstream.Known || fault = RelaysATableOfAnOlderEpoch

    let relays =
        (upstream.HasArrived || fault = RelaysWhatHasNotArrived)
        && (not upstream.IsFenced || fault = RelaysAFencedTable)
        && (hasHandedOver || (site.Known >= upstream.Known && isCurrent))

    (site.Known <= upstream.Known || fault = ServesACallerOfALaterEpoch)
    && (if isLeaderSite upstream then acceptsWrites upstream else relays)

/// Pull, Install and Contradict.
let private respond fault (state: State) (site: Site) (upstream: Site) =
    let isValid (site: Site) = List.exists (isPrefix site.Data) state.LeaderHistory[site.Known ..]

    let isRestoreUnnoticed =
        fault <> PromisesThatRelaysNoticeARestore
        && not state.OldHistories.IsEmpty
        && state.Sites |> List.exists (fun other -> not (other.IsFenced || isValid other))

    let length, upstreamLength = site.Data.Length, upstream.Data.Length

    let store (data: Change list) =
        let next =
            { site with
                Data = data
                HasArrived = site.HasArrived || data.Length = upstreamLength
                IsFenced = false }

        update next { state with HasSpread = state.HasSpread || not (isValid next || isRestoreUnnoticed) }

    let agrees = isPrefix site.Data upstream.Data
    let mayOnlyLag = not (isLeaderSite upstream) && upstreamLength < length && epochOf upstream <= epochOf site

    [ if agrees || (fault = TrustsTheNextUpstream && length <= upstreamLength) then
          store (site.Data @ upstream.Data[length..length])
      if upstreamLength > length && epochOf upstream >= epochOf site then store upstream.Data

      if not agrees && (not mayOnlyLag || fault = ReportsItsLagAsADifference) then
          let next = if epochOf site < site.Known then store upstream.Data else update { site with IsFenced = true } state
          let isFalse = List.forall (isPrefix site.Data) state.LeaderHistory[site.Known ..] && not isRestoreUnnoticed
          { next with HasFalseAlarm = state.HasFalseAlarm || isFalse } ]

let next (bounds: Bounds) (fault: Fault) (state: State) : State seq =
    seq {
        for site in state.Sites do
            yield! lead bounds state site

            for upstream in state.Sites do
                if mayRequest site upstream && serves fault state upstream site then yield! respond fault state site upstream
    }

/// The invariants with their names in TLA+.
let invariants: (string * (State -> bool)) list =
    [ "Prefix_G0",
      (fun state -> state.Sites |> List.forall (fun site -> List.exists (isPrefix site.Data) (state.LeaderHistory @ state.OldHistories)))
      "NeverEmpty", (fun state -> state.Sites |> List.forall (fun site -> not (site.HasArrived && site.Data.IsEmpty)))
      "NothingAbandonedSpreads", (fun state -> not state.HasSpread)
      "NoFalseAlarm", (fun state -> not state.HasFalseAlarm) ]
