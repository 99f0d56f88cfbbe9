/// Tests of the log's stored formats.
module Regatta.RaftLog.Tests.LogFormatTests

open System
open Expecto
open Regatta.Raft.Core
open Regatta.RaftLog.Log
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures
open Regatta.RaftLog.Tests.StoredEntries

let private hex (bytes: byte array) = Convert.ToHexStringLower bytes

let private membership = Membership(NodeSet 3UL, NodeSet 4UL)
let private changeOfMembers () = LogRecord.Create(7L, GroupMembers(membership, ReadOnlyMemory.Empty))

let private formats =
    testList
        "stored formats"
        [ testCase "a record of an entry has the expected bytes"
          <| fun () ->
              let record = sealedRecord 10001L 42L 7L [| 1uy; 2uy; 3uy |]
              Expect.equal (hex record) "23aeb6b6c61c926701000700000000000000010203" "the bytes of an entry's record"

          testCase "a hard state with a vote has the expected bytes, and can be read"
          <| fun () ->
              let state = HardState(9L, 5L, 41L, 7L, TableCopyId = UInt128(1UL, 2UL))
              let bytes = state.Encode 10001L

              Expect.equal
                  (hex bytes)
                  "2dde6495d39586ba02090000000000000029000000000000000700000000000000020000000000000001000000000000000500000000000000"
                  "the bytes of a hard state"

              let mutable decoded = HardState()
              Expect.isNull (HardState.Decode(ReadOnlySpan bytes, 10001L, &decoded)) "sound"
              Expect.equal decoded state "the same state"

          testCase "a record under the key of another one is refused"
          <| fun () ->
              let record = sealedRecord 10001L 42L 7L [| 1uy; 2uy; 3uy |]
              Expect.isNull (LogRecord.FindDamage(ReadOnlySpan record, 10001L, 42L)) "its own group and index"
              Expect.isNotNull (LogRecord.FindDamage(ReadOnlySpan record, 10001L, 43L)) "another index"
              Expect.isNotNull (LogRecord.FindDamage(ReadOnlySpan record, 10002L, 42L)) "another group"

          testCase "every flipped bit of a record and of a hard state is detected"
          <| fun () ->
              let record = sealedRecord 10001L 42L 7L (payload 1 40)
              let hardState = HardState(9L, 5L, 41L, 7L).Encode 10001L

              for bit in 0 .. record.Length * 8 - 1 do
                  let copy = Array.copy record
                  copy[bit / 8] <- copy[bit / 8] ^^^ (1uy <<< bit % 8)
                  Expect.isNotNull (LogRecord.FindDamage(ReadOnlySpan copy, 10001L, 42L)) $"bit {bit} of the record"

              for bit in 0 .. hardState.Length * 8 - 1 do
                  let copy = Array.copy hardState
                  copy[bit / 8] <- copy[bit / 8] ^^^ (1uy <<< bit % 8)
                  let mutable decoded = HardState()
                  Expect.isNotNull (HardState.Decode(ReadOnlySpan copy, 10001L, &decoded)) $"bit {bit} of the hard state"

          testCase "a key has the expected bytes, and can be read"
          <| fun () ->
              let key = LogKey.Of(10001L, 42L)
              Expect.equal (hex key) "0000000000002711000000000000002a" "group and index, so that they are sorted"
              Expect.equal (LogKey.ReadGroup(ReadOnlySpan key), LogKey.ReadIndex(ReadOnlySpan key)) (10001L, 42L) "what it says"

          testCase "errors name the damaged record"
          <| fun () ->
              let record = sealedRecord 10001L 42L 7L [| 1uy; 2uy; 3uy |]
              let fault (bytes: byte array) = string (LogRecord.FindDamage(ReadOnlySpan bytes, 10001L, 42L))

              for length in [ 0; 7; 8; 17; record.Length - 1 ] do
                  Expect.equal (fault record[.. length - 1]) "its checksum does not match" $"{length} bytes of a record"

              for length in [ 8; 17 ] do
                  let short = Array.zeroCreate<byte> length
                  LogRecord.WriteChecksum(Span short, 10001L, 42L)
                  Expect.equal (fault short) "it is too short" $"a sealed record of {length} bytes"

              let state (bytes: byte array) =
                  let mutable decoded = HardState()
                  string (HardState.Decode(ReadOnlySpan bytes, 10001L, &decoded))

              let hardState = HardState(9L, 5L, 41L, 7L).Encode 10001L

              let reseal (bytes: byte array) =
                  BitConverter.TryWriteBytes(Span bytes, LogRecord.ComputeChecksum(ReadOnlySpan bytes, 10001L, LogKey.HardStateIndex))
                  |> ignore

                  bytes

              for length in [ 0; 8; 11 ] do
                  Expect.equal (state hardState[.. length - 1]) "its checksum does not match" $"{length} bytes of a hard state"

              Expect.equal (state (reseal hardState[..7])) "its checksum does not match" "a hard state that is only a checksum"
              Expect.equal (state (reseal hardState[.. hardState.Length - 2])) "its length is wrong" "a sealed hard state that is cut"
              let later = Array.copy hardState
              later[8] <- 4uy
              Expect.equal (state (reseal later)) "its format 4 is not known to this version" "a hard state of a later format"

          testCase "a hard state with members can be read"
          <| fun () ->
              for members in [ [| 1uy |]; [| 1uy; 2uy; 3uy |] ] do
                  let bytes = HardState(9L, 5L, 41L, 7L, Members = members).Encode 10001L
                  let mutable decoded = HardState()
                  Expect.isNull (HardState.Decode(ReadOnlySpan bytes, 10001L, &decoded)) "sound"
                  Expect.equal (decoded.Term, decoded.SnapshotIndex, decoded.Members) (9L, 41L, members) "the same state"

          testCase "a hard state without a vote has the expected bytes, and can be read"
          <| fun () ->
              let none = HardState(9L, 0L, 41L, 7L)
              let bytes = none.Encode 10001L

              Expect.equal
                  (hex bytes[8..])
                  "02090000000000000029000000000000000700000000000000000000000000000000000000000000000000000000000000"
                  "the bytes behind the checksum"

              let mutable decoded = HardState(1L, 5L, 1L, 1L)
              Expect.isNull (HardState.Decode(ReadOnlySpan bytes, 10001L, &decoded)) "sound"
              Expect.equal decoded none "the same state"

          testCase "an entry of the configuration is marked as such, with and without its checksum"
          <| fun () ->
              for isConfiguration in [ true; false ] do
                  let record = LogRecord.Create(7L, isConfiguration, ReadOnlySpan [| 1uy |])
                  Expect.equal (LogRecord.IsConfiguration(ReadOnlySpan record)) isConfiguration "a record"
                  let sent = Array.zeroCreate<byte>(LogRecord.ContentBytes 1)
                  LogRecord.WriteContent(Span sent, 7L, isConfiguration, ReadOnlySpan [| 1uy |])
                  Expect.equal sent record[8..] "what is sent is the record without its checksum"
                  Expect.equal (LogRecord.IsConfigurationContent(ReadOnlySpan sent)) isConfiguration "what is sent"
                  Expect.equal (LogRecord.ReadTermFromContent(ReadOnlySpan sent)) 7L "its term"

          testCase "a change of members has the expected bytes, and no other entry has members"
          <| fun () ->
              let record = changeOfMembers ()
              Expect.equal (hex record[8..]) ("0103" + "0700000000000000" + "01" + "0300000000000000" + "0400000000000000") "its bytes"
              Expect.equal (nonNull (LogRecord.ReadMembers record)).Membership membership "its members"

              for isConfiguration in [ true; false ] do
                  let other = LogRecord.Create(7L, isConfiguration, ReadOnlySpan(record[LogRecord.HeaderBytes ..]))
                  Expect.isTrue (isNull (LogRecord.ReadMembers other)) "another entry with the same payload"

          testCase "a record that is sent to another node arrives unchanged"
          <| fun () ->
              for record in [ sealedRecord 1L 1L 7L [||]; sealedRecord 1L 1L 7L [| 1uy; 2uy; 3uy |]; changeOfMembers () ] do
                  let received = nonNull (LogRecord.FromWireContent(7L, (LogRecord.GetWireContent record).Span))
                  Expect.equal received[8..] record[8..] "the bytes after the checksum"

          testCase "a received record is refused if it is truncated, or has another term or an unknown format"
          <| fun () ->
              let isRefused term (content: byte array) = isNull (LogRecord.FromWireContent(term, ReadOnlySpan content))
              let entry, change = (sealedRecord 1L 1L 7L [||])[8..], (changeOfMembers ())[8..]
              Expect.isTrue (isRefused 8L entry) "another term"
              Expect.isTrue (isRefused 7L (Array.updateAt 0 2uy entry)) "a later format of the record"
              Expect.isTrue (isRefused 7L (Array.updateAt entry.Length 2uy change)) "a later format of the members"

              for content in [ entry; change ] do
                  for length in 0 .. content.Length - 1 do
                      Expect.isTrue (isRefused 7L (Array.truncate length content)) $"{length} of {content.Length} bytes"

          testCase "a record of a later format is refused with its number"
          <| fun () ->
              let record = sealedRecord 1L 1L 1L [||]
              record[8] <- 2uy
              LogRecord.WriteChecksum(Span record, 1L, 1L)
              Expect.stringContains (string (LogRecord.FindDamage(ReadOnlySpan record, 1L, 1L))) "format 2" "says which format" ]

let tests = testList "RaftLogStore" [ formats ]
