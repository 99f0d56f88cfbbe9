module Regatta.Server.Tests.IntervalTreeTests

open System
open System.Collections.Generic
open Expecto
open Regatta.Core
open Regatta.Server.Kv.Watches
open Regatta.Testing

let tests =
    testCase "an interval tree finds the same ranges as a search through all of them" (fun () ->
        let random = Random Seed.current
        // Few and short keys, so that ranges often share their bounds.
        let key () = Array.init (random.Next(1, 4)) (fun _ -> byte (random.Next 3))

        for _ in 1 .. Scale.pick 50 5000 do
            let tree, all = IntervalTree<string>(), Dictionary<string, KeyRange>()

            for _ in 1..200 do
                let range =
                    match random.Next 20 with
                    | 0 -> KeyRange.From(key ())
                    | kind when kind < 6 -> KeyRange.Single(key ())
                    | kind when kind < 13 || all.Count = 0 -> KeyRange.Interval(key (), key ())
                    | _ -> Seq.item (random.Next all.Count) all.Values

                let name = $"{range.Kind} {Convert.ToHexString range.Start.Span} {Convert.ToHexString range.End.Span}"
                Expect.equal (tree.Find &range = name) (all.ContainsKey name) $"{name} is found, seed {Seed.current}"

                if all.Remove name then
                    tree.Remove &range
                else
                    all.Add(name, range)
                    tree.Add(&range, name)

                let searchKey, found = key (), ResizeArray()
                tree.FindContaining(ReadOnlySpan searchKey, found)
                let expected = all.Keys |> Seq.filter (fun name -> all[name].Contains(ReadOnlySpan searchKey))

                Expect.sequenceEqual
                    (Seq.sort found)
                    (Seq.sort expected)
                    $"the ranges with {Convert.ToHexString searchKey}, seed {Seed.current}"

            Expect.sequenceEqual (Seq.sort tree.Values) (Seq.sort all.Keys) $"all values, seed {Seed.current}")
