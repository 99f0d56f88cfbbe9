/// Compares the caches of the .NET client library with the table's history.
module Regatta.Chaos.CacheChecks

open System.Collections.Generic
open Regatta.Spec

let name = "caches"

let private changesOf (effect: Effect) : (Key * CachedValue option) list =
    match effect with
    | Effect.Put(key, entry) -> [ key, Some(entry.Value, entry.ModRevision) ]
    | Effect.Delete(_, removed) -> [ for key in removed -> key, None ]

let private apply (content: Dictionary<Key, CachedValue>) (changes: (Key * CachedValue option) list) =
    for key, value in changes do
        match value with
        | Some value -> content[key] <- value
        | None -> content.Remove key |> ignore

let private valueIn (content: IReadOnlyDictionary<Key, CachedValue>) (key: Key) =
    if content.ContainsKey key then Some content[key] else None

/// Replays the table and the cache's updates side by side. They were equal before an update, so only changed keys can differ after it.
let private problemsOf (observations: Observations) (cache: CacheHistory) =
    let prefix = (Bytes.OfText cache.Prefix).ToArray()
    let isCached (key: Key, _) = System.MemoryExtensions.StartsWith(key.Memory.Span, System.ReadOnlySpan prefix)
    let table, copy = Dictionary<Key, CachedValue>(), Dictionary<Key, CachedValue>()
    let records = Queue observations.Records

    let takeChangesUpTo (revision: Revision) =
        [ while records.Count > 0 && fst (records.Peek()) <= revision do
              yield! snd (records.Dequeue()) |> List.collect changesOf |> List.filter isCached ]

    let compare (revision: Revision) (shown: IReadOnlyDictionary<Key, CachedValue>) (keys: Key seq) =
        [ for key in keys do
              if valueIn shown key <> valueIn table key then
                  $"has %0A{valueIn shown key} for {key} at revision {revision}, but the table has %0A{valueIn table key}" ]

    // Leases may still expire after the final revision.
    let updates = cache.Updates |> List.takeWhile (fun update -> update.Revision <= observations.FinalState.Revision)

    [ for before, after in List.pairwise updates do
          if after.Revision <= before.Revision then $"has an update of revision {after.Revision} after one of {before.Revision}"

      for update in updates do
          let changes = takeChangesUpTo update.Revision
          apply table changes
          apply copy update.Changed
          yield! compare update.Revision copy (Seq.map fst (changes @ update.Changed))

          if update.KeyCount <> table.Count then
              $"has {update.KeyCount} keys at revision {update.Revision}, but the table has {table.Count}"

      if updates.Length = cache.Updates.Length then
          apply table (takeChangesUpTo observations.FinalState.Revision)
          yield! compare observations.FinalState.Revision cache.Last (Seq.append cache.Last.Keys table.Keys) ]

/// Each snapshot equals the table at its revision, each update names the keys that have changed, and the last one has the final content.
let check (observations: Observations) (caches: CacheHistory list) : Finding list =
    [ for cache in caches do
          for problem in List.truncate 1 (problemsOf observations cache) do
              { Check = name; Why = $"{cache.Name} {problem}"; Core = [] } ]
