/// The keys with the most calls.
module Regatta.Server.Tests.HotKeysTests

open System
open Expecto
open Microsoft.Extensions.Time.Testing
open Regatta.Core
open Regatta.Server.Calls
open Regatta.Server.Kv
open Regatta.Testing

let private bytes (text: string) = Google.Protobuf.ByteString.CopyFromUtf8 text

let private read (hot: HotKeyTracker) table key =
    hot.Record(bytes table, Query.Paged(RangeQuery(KeyRange.Single (bytes key).Memory, 0L, false, false), 0L)) |> ignore

let private write (hot: HotKeyTracker) table key =
    hot.Record(bytes table, PutCommand((bytes key).Memory, ReadOnlyMemory.Empty, false)) |> ignore

let tests =
    testList
        "hot keys"
        [ testCase "of many keys the busy ones are found, with their rates, and are forgotten when they are quiet" (fun () ->
              let time = FakeTimeProvider()
              let hot = HotKeyTracker time
              let draw = Random Seed.current

              // Ten seconds with 10,000 calls each: a fifth reads one key, a tenth writes another.
              for _ in 1..10 do
                  for _ in 1..10_000 do
                      match draw.Next 10 with
                      | 0
                      | 1 -> read hot "t" "busy"
                      | 2 -> write hot "other" "written"
                      | _ -> read hot "t" $"{draw.Next 100_000}"

                  time.Advance(TimeSpan.FromSeconds 1.0)

              let latest = hot.GetReport()
              let first, second = latest.Keys[0], latest.Keys[1]
              Expect.equal (first.Table, first.Key.ToStringUtf8()) ("t", "busy") "the busiest"
              Expect.equal (second.Table, second.Key.ToStringUtf8()) ("other", "written") "the next"
              let near (expected: float) actual what = Expect.isTrue (abs (actual - expected) < expected / 3.0) $"%s{what}: {actual}"
              near 2_000.0 first.ReadsPerSecond "reads a second"
              near 1_000.0 second.WritesPerSecond "writes a second"
              Expect.equal (first.WritesPerSecond, second.ReadsPerSecond) (0.0, 0.0) "nothing else"
              near 9_000.0 latest.Tables[0].ReadsPerSecond "of the whole table"
              Expect.isLessThanOrEqual latest.Keys.Count 100 "those that are told"
              time.Advance(TimeSpan.FromSeconds 11.0)
              Expect.isEmpty (hot.GetReport().Keys) "nobody has called for long")

          testCase "requests that no table can have are not kept in memory" (fun () ->
              let hot = HotKeyTracker(FakeTimeProvider())

              for _ in 1..1_000 do
                  read hot "t" (String('k', 2_000))
                  read hot (String('t', 2_000)) "k"

              let latest = hot.GetReport()
              Expect.equal (latest.Keys.Count, latest.Tables.Count) (0, 0) "nothing")

          testCase "a table is still counted after calls for very many other names" (fun () ->
              let hot = HotKeyTracker(FakeTimeProvider())

              let calls () =
                  for _ in 1..6_400 do
                      read hot "t" "k"

              calls ()
              let before = hot.GetReport().Tables[0].ReadsPerSecond

              for number in 1..1_000_000 do
                  read hot $"other-{number}" "k"

              calls ()
              Expect.equal (hot.GetReport().Tables[0].ReadsPerSecond) (2.0 * before) "reads a second")

          testCase "several nodes are added up" (fun () ->
              let of' (rates: (string * float) list) =
                  let part = Regatta.Protocol.V1Ext.HotKeysResponse()

                  for key, rate in rates do
                      part.Keys.Add(Regatta.Protocol.V1Ext.HotKey(Table = "t", Key = bytes key, ReadsPerSecond = rate))

                  part

              let sum = HotKeyTracker.Merge [| of' [ "a", 5.0; "b", 4.0 ]; of' [ "b", 3.0 ] |]
              let found = [ for key in sum.Keys -> key.Key.ToStringUtf8(), key.ReadsPerSecond ]
              Expect.equal found [ "b", 7.0; "a", 5.0 ] "by their sum") ]
