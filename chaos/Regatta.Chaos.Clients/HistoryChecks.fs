/// The checks of a sequence of operators' commands: pure functions from its history to findings.
module Regatta.Chaos.Operators.HistoryChecks

let private seconds (time: int64) = $"%.1f{float time / 1e6} s"
let describe (entry: Entry) = $"{entry.Actor} at {seconds entry.During.Began}"
let overlap (a: Period) (b: Period) = a.Began <= b.Ended && b.Began <= a.Ended

/// The first key in which two contents differ.
let firstDifference (a: Map<string, string>) (b: Map<string, string>) =
    let valueOf key content = Map.tryFind key content |> Option.defaultValue "missing"
    let key = Seq.append a.Keys b.Keys |> Seq.find (fun key -> a.TryFind key <> b.TryFind key)
    $"{key} is {valueOf key a} and {valueOf key b}"

/// The keys in which two contents differ, and that an update does not name.
let unnamedChanges (before: Map<string, string>) (after: Map<string, string>) (changedKeys: Set<string>) =
    Seq.append before.Keys after.Keys
    |> Seq.filter (fun key -> before.TryFind key <> after.TryFind key && not (changedKeys.Contains key))
    |> Seq.distinct
    |> List.ofSeq

/// Whether two sites may have led at once during a period: from a split until the sites meet.
let isSplit (history: Entry list) =
    let convergenceTimes =
        [ for entry in history do
              if entry.Event = Met then entry.During.Ended ]

    let splits =
        [ for entry in history do
              if entry.Event = Split then
                  let later = convergenceTimes |> List.filter (fun time -> time >= entry.During.Began)
                  { Began = entry.During.Began; Ended = List.fold min System.Int64.MaxValue later } ]

    fun (period: Period) -> List.exists (overlap period) splits

/// The first list of each revision of each table.
let private firstLists (history: Entry list) =
    Map
        [ for entry in List.rev history do
              match entry.Event with
              | Listed(table, listing) -> (table, listing.Revision), (entry, listing.Content)
              | _ -> () ]

/// The first write of each revision of each table.
let private firstWrites (history: Entry list) =
    Map
        [ for entry in List.rev history do
              match entry.Event with
              | Written(table, revision, key, value) -> (table, revision), (entry, key, value)
              | _ -> () ]

/// R1: no revision has two contents, at any sites and times.
let revisions (history: Entry list) =
    let lists, writes = firstLists history, firstWrites history

    [ for entry in history do
          match entry.Event with
          | Listed(table, listing) ->
              let first, content = lists[(table, listing.Revision)]

              if content <> listing.Content then
                  $"revision {listing.Revision} of {table} has two contents, for {describe first} and {describe entry}: "
                  + firstDifference content listing.Content
          | Written(table, revision, key, value) ->
              let first, _, firstValue = writes[(table, revision)]

              if firstValue <> value then
                  $"revision {revision} of {table} was given to two writes: {describe first} and {describe entry}"

              match lists.TryFind(table, revision) with
              | Some(list, content) when content.TryFind key <> Some value ->
                  $"revision {revision} of {table} is the write of {key} by {describe entry}, but {describe list} lacks it"
              | _ -> ()
          | _ -> () ]

/// R1: a cache has the content of its revision, and in the end that of the table.
let caches (history: Entry list) =
    let lists, writes = firstLists history, firstWrites history

    [ for entry in history do
          match entry.Event with
          | Cached(table, cache)
          | Published(table, cache, _) ->
              match writes.TryFind(table, cache.Revision) with
              | Some(write, key, value) when cache.Content.TryFind key <> Some value ->
                  $"revision {cache.Revision} of {table} is the write of {key} by {describe write}, but {describe entry} lacks it"
              | _ -> ()

              match lists.TryFind(table, cache.Revision) with
              | Some(list, content) when content <> cache.Content ->
                  $"{describe entry} and {describe list} differ at revision {cache.Revision} of {table}: {firstDifference cache.Content content}"
              | _ -> ()
          | NotCurrentAtEnd problem -> $"{entry.Actor} does not follow its table in the end: {problem}"
          | CacheAtEnd(table, None, _) -> $"{entry.Actor} could not list {table} in the end"
          | CacheAtEnd(table, Some cache, actual) when cache.Content <> actual.Content ->
              $"{entry.Actor} at revision {cache.Revision} and {table} at {actual.Revision} differ in the end: "
              + firstDifference cache.Content actual.Content
          | _ -> () ]

/// Each update of a library cache names the keys that differ from its previous one.
let cacheUpdates (history: Entry list) =
    let previous = System.Collections.Generic.Dictionary<string, Map<string, string>>()

    [ for entry in history do
          match entry.Event with
          | Published(table, cache, changedKeys) ->
              previous.TryAdd(entry.Actor, Map.empty) |> ignore

              for key in unnamedChanges previous[entry.Actor] cache.Content changedKeys do
                  $"{describe entry} does not name {key} as changed at revision {cache.Revision} of {table}"

              previous[entry.Actor] <- cache.Content
          | _ -> () ]

/// R1: a lock has a higher fencing number than all that were granted before it was asked for. Locks that are taken while two sites lead
/// are exempt, but those after the sites have met must be above them, too. Each write counts as a lock: its revision could be a fence.
let fences (history: Entry list) =
    let isSplit = isSplit history

    let locks =
        [ for entry in history do
              match entry.Event with
              | Written(table, fence, _, _)
              | Locked(table, fence) -> entry, table, fence
              | _ -> () ]

    [ for entry, table, fence in locks do
          let isHigher (earlier: Entry, other, higher) = other = table && earlier.During.Ended < entry.During.Began && higher >= fence

          match List.tryFindBack isHigher locks with
          | Some(earlier, _, higher) when not (isSplit entry.During) ->
              $"the fencing number of {table} fell from {higher} ({describe earlier}) to {fence} ({describe entry})"
          | _ -> () ]

/// R1: a session reads its own write, or is told that it has ended. A revert is an ordinary change, which may delete the key. Writes
/// while two sites lead are exempt: a token has one revision for a table, and cannot name both histories.
let sessions (history: Entry list) =
    let isSplit = isSplit history

    [ for entry in history do
          match entry.Event with
          | SessionRead(table, written, false) when not (isSplit { Began = written; Ended = written }) ->
              let since = { entry.During with Began = written }

              if not (history |> List.exists (fun other -> other.Event = Reverted table && overlap other.During since)) then
                  $"{describe entry} missed its own write to {table} from {seconds written}, and was not told"
          | _ -> () ]

/// R2: no answer lacks the key that the table always had.
let emptyResponses (history: Entry list) =
    [ for entry in history do
          match entry.Event with
          | Listed(table, listing)
          | Published(table, listing, _)
          | Cached(table, listing) when table = Layout.permanentTable && not (listing.Content.ContainsKey Layout.anchorKey) ->
              $"{describe entry} got {listing.Content.Count} keys of {table} at revision {listing.Revision}, without {Layout.anchorKey}"
          | _ -> () ]

/// R4: a site that has refused a revoked token never accepts it again, unless it loses its disk. In the end no site accepts it.
let tokens (history: Entry list) =
    let firstAfter (time: int64) event = history |> List.tryFind (fun entry -> entry.Event = event && entry.During.Began >= time)

    let lastWipe site (time: int64) =
        List.max (
            0L
            :: [ for entry in history do
                     if entry.Event = Wiped site && entry.During.Ended <= time then entry.During.Ended ]
        )

    [ for entry in history do
          match entry.Event with
          | TokenUsed(site, owner, true) ->
              let refusal =
                  firstAfter 0L (Revoked owner)
                  |> Option.bind (fun revoked ->
                      firstAfter (max revoked.During.Began (lastWipe site entry.During.Ended)) (TokenUsed(site, owner, false)))

              match refusal with
              | Some refusal when refusal.During.Ended < entry.During.Began ->
                  $"the revoked token of {owner} was refused ({describe refusal}), and then accepted ({describe entry})"
              | _ -> ()
          | TokenAtEnd(_, owner, true) ->
              for revoked in Option.toList (firstAfter 0L (Revoked owner)) do
                  $"{entry.Actor} accepts the token of {owner} in the end, after {describe revoked}"
          | _ -> () ]

/// R3: a command that ends with exit code 0 did what it printed. The tables of a site that was replaced as the leader site may be replaced
/// at any moment, so they prove nothing.
let commands (history: Entry list) =
    let isSplit = isSplit history

    let survivingWrites table since (command: Entry) (after: Listing) =
        [ for entry in history do
              match entry.Event with
              | Written(other, _, key, value) when other = table && after.Content.TryFind key = Some value ->
                  if entry.During.Began > since && entry.During.Ended < command.During.Began then $"{key} from {describe entry}"
              | _ -> () ]

    [ for entry in history do
          let violation what = $"`{entry.Actor}` at {seconds entry.During.Began} ended with exit code 0, but %s{what}"

          match entry.Event with
          | Verified(Leads false) -> violation "the site accepts no writes"
          | Verified(Restores None) -> violation $"{Layout.permanentTable} cannot be restored from the backup"
          | Verified(Restores(Some listing)) when not (listing.Content.ContainsKey Layout.anchorKey) ->
              violation $"the backup lacks {Layout.anchorKey}"
          | Verified _ when isSplit entry.During -> ()
          | Verified(IsGone false) -> violation "the table is still there"
          | Verified(Undid(table, _, None)) -> violation $"{table} does not answer"
          | Verified(Undid(table, since, Some after)) ->
              for survivor in List.truncate 1 (survivingWrites table since entry after) do
                  violation $"{table} still has {survivor}"
          | _ -> () ]

/// With witnesses: once a leader site has acknowledged a write, no former one answers a write or a global read that began later.
/// `rankOf`: for a table's revision, a value that grows from each leader site to the next; None: unknown.
let oneLeaderSite (rankOf: string -> int64 -> 'rank option when 'rank :> System.IComparable<'rank>) (history: Entry list) =
    let responses =
        [ for entry in history do
              match entry.Event with
              | Written(table, revision, _, _)
              | ReadGlobally(table, revision) -> for rank in Option.toList (rankOf table revision) -> entry, table, rank
              | _ -> () ]

    [ for entry, table, rank in responses do
          let isSuccessor (earlier: Entry, other, higher: 'rank) =
              earlier.During.Ended < entry.During.Began && earlier.Event.IsWritten && other = table && higher.CompareTo rank > 0

          for earlier, _, _ in Option.toList (List.tryFind isSuccessor responses) do
              $"a former leader site has answered {describe entry} with %0A{entry.Event}, after {describe earlier} got %0A{earlier.Event}" ]

let private all =
    [ "revisions", revisions
      "caches", caches
      "cache updates", cacheUpdates
      "fences", fences
      "sessions", sessions
      "empty answers", emptyResponses
      "tokens", tokens
      "commands", commands ]

/// The checks that fail, each with its findings.
let findings (history: Entry list) = [ for name, check in all -> name, check history ] |> List.filter (snd >> List.isEmpty >> not)

/// What happened too rarely for the checks to mean something.
let coverageGaps (history: Entry list) =
    let requirements: (string * int * (Event -> bool)) list =
        [ "acknowledged writes", 20, _.IsWritten
          "lists", 20, _.IsListed
          "messages of watches", 20, _.IsCached
          "updates of library caches", 20, _.IsPublished
          "caches compared in the end", 1, _.IsCacheAtEnd
          "locks", 4, _.IsLocked
          "reads of sessions", 4, _.IsSessionRead
          "calls with tokens", 4, _.IsTokenUsed
          "commands with exit code 0",
          1,
          (function
          | Ran(0, _) -> true
          | _ -> false) ]

    [ for what, minCount, matches in requirements do
          let count = history |> List.filter (fun entry -> matches entry.Event) |> List.length
          if count < minCount then $"{count} {what}, not {minCount}" ]
