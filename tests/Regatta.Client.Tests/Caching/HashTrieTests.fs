/// Compares the cache's map with F#'s.
module Regatta.Client.Tests.HashTrieTests

open System
open System.Collections.Generic
open Expecto
open FsCheck.FSharp
open Regatta.Client.Caching
open Regatta.Testing

let private keys = [ for number in 0..199 -> string number ]

/// A mask with few bits makes hashes collide, or differ only at the deepest level.
let private masks = Gen.elements [ -1; 0; 0x3; 0xFF; 0x80000001; 0xF8000000 ]

let private batches =
    Gen.zip (Gen.elements keys) (Gen.optionOf (Gen.choose (0, 9)))
    |> Gen.listOf
    |> Gen.listOf
    |> Gen.scaleSize (fun size -> size / 2)

let private comparerWith (mask: int) =
    { new IEqualityComparer<string> with
        member _.Equals(left, right) = (left = right)
        member _.GetHashCode key = (int key * 0x9E3779B1) &&& mask }

let private apply (trie: HashTrie<int>, model: Map<string, int>) (batch: (string * int option) list) =
    let changes = Dictionary<string, Nullable<int>>()

    for key, value in batch do
        changes[key] <- Option.toNullable value

    trie.With changes, batch |> List.fold (fun model (key, value) -> Map.change key (fun _ -> value) model) model

let private find (trie: HashTrie<int>) (key: string) =
    match trie.TryGetValue key with
    | true, value -> Some value
    | false, _ -> None

let private agreesWithModel (mask: int, batches: (string * int option) list list) =
    let removeAll = [ for key in keys -> key, None ]

    // All versions exist before the first is checked, so a change of a shared node would show.
    for trie, model in List.scan apply (HashTrie<int>(comparerWith mask), Map.empty) (batches @ [ removeAll ]) do
        Expect.equal trie.Count model.Count "the count"
        Expect.equal (List.sort [ for pair in trie -> pair.Key, pair.Value ]) (Map.toList model) "the enumeration"
        Expect.equal (List.map (find trie) keys) (List.map model.TryFind keys) "the lookups"

let tests =
    testList
        "hash trie"
        [ Property.test
              "every version equals a map with the same changes, even if hashes collide"
              (Scale.pick 200 20_000)
              (Gen.zip masks batches)
              (fun _ -> Seq.empty)
              agreesWithModel ]
