/// Tests of the cache of recently written headers.
module Regatta.Core.Tests.RecentTests

open System
open System.Collections.Generic
open System.Text
open Expecto
open Regatta.Core
open Regatta.Core.Apply
open Regatta.Core.Tests.Build
open Regatta.Testing

let private header number = RecordHeader(number, number, 1L)
let private utf8 (key: string) = Encoding.UTF8.GetBytes key

let private find (recent: RecordHeaderCache) (key: string) =
    let mutable found = RecordHeader()
    if recent.TryGet(ReadOnlySpan(utf8 key), &found) then Some found else None

let private put (recent: RecordHeaderCache) (key: string) (number: int64) =
    let written = header number
    recent.Put(ReadOnlySpan(utf8 key), &written)

/// All tables of a process share the cache, so a test that runs at the same time could push out a header that was just put.
let tests =
    testSequenced
    <| testList
        "Recent headers"
        [ testCase "contain the last put, and never an older one"
          <| fun () ->
              let random = Random Seed.current
              let recent = RecordHeaderCache()
              let stored = Dictionary<string, int64>()

              for step in 1L .. int64 (Scale.pick 100_000 100_000) do
                  // Few keys and many: growing, full, and pushing out.
                  let key = $"key{random.Next(1 <<< random.Next 14)}"

                  match random.Next 10 with
                  | 0 ->
                      recent.Remove(ReadOnlySpan(utf8 key))
                      stored.Remove key |> ignore
                      Expect.isNone (find recent key) $"step {step}, seed {Seed.current}: {key} was removed"
                  | 1 when random.Next 5_000 = 0 ->
                      recent.Clear()
                      stored.Clear()
                  | 1
                  | 2 ->
                      match find recent key, stored.TryGetValue key with
                      | Some found, (true, number) -> Expect.equal found (header number) $"step {step}, seed {Seed.current}: {key}"
                      | Some found, _ -> failtest $"step {step}, seed {Seed.current}: {key} does not exist, and is remembered as {found}"
                      | None, _ -> ()
                  | _ ->
                      put recent key step
                      stored[key] <- step
                      Expect.equal (find recent key) (Some(header step)) $"step {step}, seed {Seed.current}: {key} was put"

          testCase "do not contain a key that was removed after two puts, whatever its slot"
          <| fun () ->
              for number in 1..1_000 do
                  let recent = RecordHeaderCache()
                  put recent $"key{number}" 1L
                  put recent $"key{number}" 2L
                  recent.Remove(ReadOnlySpan(utf8 $"key{number}"))
                  Expect.isNone (find recent $"key{number}") $"key{number}"

          testCase "contain nearly all of a thousand keys that are written repeatedly"
          <| fun () ->
              let recent = RecordHeaderCache()

              for _ in 1..3 do
                  for key in 1..1000 do
                      put recent $"key{key}" (int64 key)

              let cachedCount = List.sumBy (fun key -> if (find recent $"key{key}").IsSome then 1 else 0) [ 1..1000 ]
              Expect.isGreaterThan cachedCount 850 "of 1000"

          testCase "survive the growth of the cache"
          <| fun () ->
              let recent = RecordHeaderCache()
              let keys = [ for key in 1..30_000 -> $"key{key}" ]
              keys |> List.iteri (fun index key -> put recent key (int64 index))
              let cachedCount = keys |> List.sumBy (fun key -> if (find recent key).IsSome then 1 else 0)
              Expect.isGreaterThan cachedCount 24_000 "of 30,000 that were put once"

          testCase "long keys are not kept"
          <| fun () ->
              let recent = RecordHeaderCache()
              put recent (String('k', 63)) 1L
              put recent (String('k', 64)) 1L
              Expect.isSome (find recent (String('k', 63))) "63 bytes"
              Expect.isNone (find recent (String('k', 64))) "64 bytes"

          testCase "of tables that are written at the same time are never mixed up"
          <| fun () ->
              // More keys than there is room for, so that the tables push each other out.
              let write (table: int) =
                  let recent = RecordHeaderCache()
                  let last = Array.zeroCreate<int64> 60_000
                  let random = Random(Seed.current + table)
                  let mutable found = 0

                  for step in 1L .. 200_000L do
                      let key = random.Next last.Length

                      match find recent $"key{key}" with
                      | Some header' ->
                          found <- found + 1
                          Expect.equal header' (header last[key]) $"table {table}, step {step}, seed {Seed.current}: key{key}"
                      | None -> ()

                      last[key] <- step * 10L + int64 table
                      put recent $"key{key}" last[key]

                  found

              let found = Array.Parallel.map write [| 1..4 |]
              Expect.all found (fun found -> found > 10_000) $"each table finds headers: %A{found}"

          testCase "treat a key as new after it was deleted, alone or with a range"
          <| fun () ->
              for range in [ single "b"; interval "a" "c"; allKeys ] do
                  let table = TableUnderTest()
                  table.Apply [ Build.put "a" "value"; Build.put "b" "value" ] |> ignore
                  table.ApplyOne(Build.put "b" "value") |> ignore
                  table.ApplyOne(delete range) |> ignore
                  table.ApplyOne(Build.put "b" "value") |> ignore
                  let _, numbers, _ = table.Content |> List.find (fun (key, _, _) -> key = "b")
                  Expect.equal numbers (5L, 5L, 1L) $"after {range}" ]
