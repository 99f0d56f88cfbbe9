/// A transition system of sites that pull from each other: a second implementation of tla/SiteRelays.tla with the same actions. Both must
/// have the same number of states. See the comments there.
module Regatta.Spec.SiteRelays

type Change = { Epoch: int; Fork: int }

type Site = { Id: int; Data: Change list; Known: int; HasArrived: bool; IsFenced: bool }

type State =
    { Sites: Site list
      Planned: Set<int>
      Truth: Change list list
      Pasts: Change list list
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
let private leads (site: Site) = site.Known = site.Id
let private accepts (site: Site) = leads site && epochOf site = site.Id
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
        Truth = [ first ]
        Pasts = []
        Writes = 0
        HasSpread = false
        HasFalseAlarm = false } ]

/// Write, Restore, Promote and Hear.
let private lead (bounds: Bounds) (state: State) (site: Site) =
    let latest = state.Truth.Length - 1
    let extended epoch = site.Data @ [ { Epoch = epoch; Fork = state.Pasts.Length } ]
    let rewrite data = update { site with Data = data } { state with Truth = List.updateAt site.Id data state.Truth }

    let promote planned =
        let data = extended (latest + 1)
        update { site with Data = data; Known = latest + 1 } { state with Truth = state.Truth @ [ data ]; Planned = planned }

    [ if accepts site && state.Writes < bounds.MaxWrites then { rewrite (extended site.Id) with Writes = state.Writes + 1 }

      if site.Id = 0 && accepts site && state.Pasts.Length < bounds.MaxForks && site.Data <> first then
          { rewrite first with Pasts = site.Data :: state.Pasts }

      if latest < bounds.MaxEpoch then
          if site.Id = latest && accepts site then promote (state.Planned.Add(latest + 1))
          if site.Id = latest + 1 && site.HasArrived then promote state.Planned

      for epoch in site.Known + 1 .. latest do
          update { site with Known = epoch } state ]

let private asks (site: Site) (upstream: Site) =
    site.Id <> upstream.Id && not (accepts site) && (not (leads site) || upstream.Id + 1 = site.Id)

let private serves fault (state: State) (upstream: Site) (site: Site) =
    let hasHandedOver = upstream.Known = upstream.Id + 1 && state.Planned.Contains upstream.Known
    let isCurrent = epochOf upstream = upstream.Known || fault = RelaysATableOfAnOlderEpoch

    let relays =
        (upstream.HasArrived || fault = RelaysWhatHasNotArrived)
        && (not upstream.IsFenced || fault = RelaysAFencedTable)
        && (hasHandedOver || (site.Known >= upstream.Known && isCurrent))

    (site.Known <= upstream.Known || fault = ServesACallerOfALaterEpoch)
    && (if leads upstream then accepts upstream else relays)

/// Pull, Install and Contradict.
let private answer fault (state: State) (site: Site) (upstream: Site) =
    let isValid (site: Site) = List.exists (isPrefix site.Data) state.Truth[site.Known ..]

    let isRestoreUnnoticed =
        fault <> PromisesThatRelaysNoticeARestore
        && not state.Pasts.IsEmpty
        && state.Sites |> List.exists (fun other -> not (other.IsFenced || isValid other))

    let at, theirs = site.Data.Length, upstream.Data.Length

    let take (data: Change list) =
        let next =
            { site with
                Data = data
                HasArrived = site.HasArrived || data.Length = theirs
                IsFenced = false }

        update next { state with HasSpread = state.HasSpread || not (isValid next || isRestoreUnnoticed) }

    let agrees = isPrefix site.Data upstream.Data
    let mayOnlyLag = not (leads upstream) && theirs < at && epochOf upstream <= epochOf site

    [ if agrees || (fault = TrustsTheNextUpstream && at <= theirs) then take (site.Data @ upstream.Data[at..at])
      if theirs > at && epochOf upstream >= epochOf site then take upstream.Data

      if not agrees && (not mayOnlyLag || fault = ReportsItsLagAsADifference) then
          let next = if epochOf site < site.Known then take upstream.Data else update { site with IsFenced = true } state
          let isFalse = List.forall (isPrefix site.Data) state.Truth[site.Known ..] && not isRestoreUnnoticed
          { next with HasFalseAlarm = state.HasFalseAlarm || isFalse } ]

let next (bounds: Bounds) (fault: Fault) (state: State) : State seq =
    seq {
        for site in state.Sites do
            yield! lead bounds state site

            for upstream in state.Sites do
                if asks site upstream && serves fault state upstream site then yield! answer fault state site upstream
    }

/// The invariants with their names in TLA+.
let rules: (string * (State -> bool)) list =
    [ "Prefix_G0", (fun state -> state.Sites |> List.forall (fun site -> List.exists (isPrefix site.Data) (state.Truth @ state.Pasts)))
      "NeverEmpty", (fun state -> state.Sites |> List.forall (fun site -> not (site.HasArrived && site.Data.IsEmpty)))
      "NothingAbandonedSpreads", (fun state -> not state.HasSpread)
      "NoFalseAlarm", (fun state -> not state.HasFalseAlarm) ]
