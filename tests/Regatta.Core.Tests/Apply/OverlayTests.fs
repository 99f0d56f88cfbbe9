/// Tests of the overlay's parts, compared with the simplest implementation.
module Regatta.Core.Tests.OverlayTests

open Expecto
open FsCheck.FSharp
open Regatta.Core.Apply
open Regatta.Core.Tests.Build
open Regatta.Testing
open Regatta.Testing.Tables


let private cases = Scale.pick 1_000 50_000

let private wideRanges =
    Regatta.Spec.Generate.range
    |> Gen.map Translation.range
    |> Gen.filter (fun range -> not range.IsSingle && not range.IsEmpty)

let private rangeLists = Gen.choose (0, 12) |> Gen.bind (fun length -> Gen.listOfLength length wideRanges)

let private deletedRanges =
    Property.test
        "a key is covered if one of the deleted ranges contains it"
        cases
        rangeLists
        (Regatta.Spec.Shrink.list (fun _ -> Seq.empty))
        (fun ranges ->
            let deleted = PendingRangeDeletes()

            for count, range in List.indexed ranges do
                deleted.Add range

                for key in Regatta.Spec.Generate.keys do
                    let expected = ranges |> List.take (count + 1) |> List.exists (fun range -> range.Contains key.Memory.Span)
                    Expect.equal (deleted.Covers key.Memory.Span) expected $"{key} after {count + 1} ranges"

            deleted.Clear()
            Expect.isTrue deleted.IsEmpty "empty when cleared"

            Expect.isFalse
                (Regatta.Spec.Generate.keys |> List.exists (fun key -> deleted.Covers key.Memory.Span))
                "covers nothing when cleared")

let private order =
    Property.test
        "touched keys are returned in key order at any time"
        cases
        (Gen.choose (0, 5) |> Gen.bind (fun length -> Gen.listOfLength length (Gen.listOf Regatta.Spec.Generate.key)))
        (Regatta.Spec.Shrink.list (Regatta.Spec.Shrink.list Regatta.Spec.Shrink.key))
        (fun rounds ->
            let pending = PendingWrites()
            let mutable touched = Set.empty

            for round in rounds do
                for key in round do
                    let slot, exists = pending.GetOrAddSlot key.Memory
                    Expect.equal exists (Set.contains key touched) $"{key} is known"
                    Expect.equal (Translation.bytes pending[slot].Key) key "the slot's key"
                    touched <- Set.add key touched

                for key in Regatta.Spec.Generate.keys do
                    let first = pending.LowerBound key.Memory.Span
                    let following = Seq.initInfinite (fun i -> pending.SlotAt(first + i)) |> Seq.takeWhile (fun slot -> slot >= 0)
                    let expected = touched |> Set.filter (fun other -> other >= key) |> Set.toList
                    Expect.equal [ for slot in following -> Translation.bytes pending[slot].Key ] expected $"from {key} on")

let private forgotten =
    testCase "the touched keys of a deleted range are not visited again until they are written again" (fun () ->
        let pending = PendingWrites()

        let touched () =
            let first = pending.LowerBound(System.ReadOnlySpan())
            let slots = Seq.initInfinite (fun i -> pending.SlotAt(first + i)) |> Seq.takeWhile (fun slot -> slot >= 0)
            [ for slot in slots -> text pending[slot].Key ]

        let touch keys = [ for key in keys -> (let _, exists = pending.GetOrAddSlot(bytes key) in exists) ]
        touch [ "d"; "b"; "c"; "a" ] |> ignore
        pending.MarkPendingKeysDeleted(interval "b" "d")
        Expect.equal (touched ()) [ "a"; "d" ] "the others"
        Expect.equal (touch [ "c"; "e"; "a" ]) [ false; false; true ] "known"
        Expect.equal (touched ()) [ "a"; "c"; "d"; "e" ] "in order")

let tests = testList "the overlay" [ deletedRanges; order; forgotten ]
