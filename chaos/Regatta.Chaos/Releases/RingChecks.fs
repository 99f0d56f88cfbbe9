/// Checks the guarantees that hold within each ring, as they do for any table. Pure.
module Regatta.Chaos.Releases.RingChecks

open Regatta.Chaos.Operators

let precedes (first: Period) (second: Period) = first.Ended < second.Began

/// The forced promotions, with their sites, that may have discarded something before `later` ended. Once the sites converge, it is safe.
let lossyPromotions (run: Timeline) (earlier: Period) (later: Period) =
    let convergesBetween first second =
        run.Actions
        |> List.exists (fun action -> action.Act.IsConverged && precedes first action.Time && precedes action.Time second)

    [ for action in run.Actions do
          match action.Act with
          | SitePromoted(site, true) when not (precedes later action.Time || precedes action.Time earlier) ->
              if not (convergesBetween earlier action.Time) then site, action.Time
          | _ -> () ]

/// Whether two sites may have led: from a forced promotion until the sites converge.
let isSplit (run: Timeline) (period: Period) =
    (false, run.Actions)
    ||> List.fold (fun isSplit action ->
        match action.Act with
        | SitePromoted(_, true) when not (precedes period action.Time) -> true
        | Converged when precedes action.Time period -> false
        | _ -> isSplit)

/// Whether a read must reflect every step that was acknowledged before it began.
let isLinearizable (run: Timeline) (reading: Reading) =
    let isAtLeaderSite =
        (reading.Node.Site = 0, run.Actions)
        ||> List.fold (fun leads action ->
            match action.Act with
            | SitePromoted(site, _) when not (precedes reading.Period action.Time) ->
                site = reading.Node.Site && action.IsAcknowledged && precedes action.Time reading.Period
            | _ -> leads)

    match reading.Source with
    | SiteRead -> isAtLeaderSite
    | GlobalRead -> isAtLeaderSite || not (isSplit run reading.Period)
    | LocalRead
    | Watched _ -> false

/// Only revisions of one slot are ordered; see docs/design/releases.md#revisions-of-rings.
let private slot (listing: Listing) = listing.Revision % 64L

let isAtOrAfter (first: Reading) (second: Reading) =
    slot first.Listing = slot second.Listing && second.Listing.Revision >= first.Listing.Revision

/// A node serves the staged table itself until it has its ring. That is a step back only if the ring has different content.
let private regresses (run: Timeline) (first: Reading) (second: Reading) =
    if
        slot first.Listing = 0L
        && (first.Source.IsLocalRead || first.Source.IsWatched)
        && (first.Session.IsNone || first.Session <> second.Session)
    then
        // It may have a revision from after the copy, which the ring never gets; see docs/design/releases.md#what-readers-see.
        false
    elif slot first.Listing = slot second.Listing then
        second.Listing.Revision < first.Listing.Revision
    else
        slot first.Listing <> 0L
        && first.Version + first.Hotfix > 0
        && first.Listing.Content <> second.Listing.Content
        && not (isSplit run first.Period || isSplit run second.Period)

/// Finds the selected reads that are older than an earlier reading that they must reflect.
let private staleReads (run: Timeline) (selects: Reading -> bool) (mustReflect: Reading -> Reading -> bool) =
    [ for read in List.filter selects run.Readings do
          let isMissed (earlier: Reading) = precedes earlier.Period read.Period && mustReflect read earlier && regresses run earlier read

          for earlier in Option.toList (List.tryFind isMissed run.Readings) do
              $"{read} is older than {earlier}" ]

/// G2.
let siteReads (run: Timeline) =
    staleReads run _.Source.IsSiteRead (fun read earlier ->
        earlier.Ring = read.Ring && earlier.Node.Site = read.Node.Site && not earlier.Source.IsGlobalRead)

/// G3. A session that moves to another ring must be refused rather than shown other content.
let sessions (run: Timeline) = staleReads run _.Session.IsSome (fun read earlier -> earlier.Session = read.Session)

/// G5.
let staleness (run: Timeline) =
    staleReads run (fun read -> read.Staleness.IsSome && not (isSplit run read.Period)) (fun read earlier ->
        earlier.Ring = read.Ring && earlier.Period.Ended < read.Period.Began - read.Staleness.Value)

/// G6.
let globalReads (run: Timeline) = staleReads run (isLinearizable run) (fun read earlier -> earlier.Ring = read.Ring)

/// G8: revisions increase, and a watch skips no change that another client saw.
let watches (run: Timeline) =
    let states = run.Readings |> List.distinctBy _.Listing.Revision

    [ for reading in run.Readings do
          match reading.Source with
          | Watched before ->
              if reading.Listing.Revision <= before.Revision then $"{reading} came after revision {before.Revision}"

              for other in states do
                  let isBetween = before.Revision < other.Listing.Revision && other.Listing.Revision < reading.Listing.Revision
                  if isBetween && isAtOrAfter other reading && other.Listing.Content <> before.Content then $"{reading} skipped {other}"
          | _ -> () ]

let private entries (run: Timeline) : Entry list =
    [ for reading in run.Readings ->
          { Actor = $"{reading.Client} in {Flags.rings[reading.Ring]}"
            During = reading.Period
            Event = (if reading.Source.IsWatched then Cached else Listed) (Flags.table, reading.Listing) } ]

/// G0 and G7: a revision has one content, across all rings, sites and promotions.
let revisions (run: Timeline) = HistoryChecks.revisions (entries run)

let caches (run: Timeline) = HistoryChecks.caches (entries run @ run.Published) @ HistoryChecks.cacheUpdates run.Published
