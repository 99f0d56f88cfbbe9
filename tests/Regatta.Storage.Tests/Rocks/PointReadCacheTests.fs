/// A cached result is valid for one key in one state of one table.
module Regatta.Storage.Tests.PointReadCacheTests

open System
open Expecto
open Regatta.Core
open Regatta.Storage.Rocks

let private newState () =
    let state = AppliedState(1L, 1L, 5L, Store.incarnation, ChainHash())
    AppliedStateBox(&state)

/// Caches key "a" at revision 5. Each slot takes 1,024 bytes.
let private filled (slots: int64) =
    let cache, state = PointReadCache(slots * 1024L), newState ()
    let read = PointReadResult(5L, true, RecordHeader(), ReadOnlyMemory "v"B)

    // The cache stores only a sample of the offers.
    for _ in 1..100 do
        cache.Offer(state, ReadOnlySpan "a"B, &read)

    cache, state

let private find (cache: PointReadCache) state (revision: int64) (key: byte array) =
    cache.Find(state, revision, ReadOnlySpan key) |> Option.ofNullable |> Option.map (fun read -> Bytes.toText read.Value)

let tests =
    testList
        "point read cache"
        [ testCase "finds a result only for the same state, revision and key" (fun () ->
              let cache, state = filled 1L
              Expect.equal (find cache state 5L "a"B) (Some "v") "the same"
              Expect.isNone (find cache (newState ()) 5L "a"B) "another state at the same revision"
              Expect.isNone (find cache state 6L "a"B) "a write is in progress"
              Expect.isNone (find cache state 5L "b"B) "another key in the same slot")
          testCase "finds nothing before the first offer, even if it has no room for a slot" (fun () ->
              Expect.isNone (find (PointReadCache 0L) (newState ()) 5L "a"B) "the result")
          testCase "finds nothing in an empty slot" (fun () ->
              let cache, state = filled 1000L
              Expect.equal (List.choose (find cache state 5L) [ "a"B; "b"B; "c"B ]) [ "v" ] "the results") ]
