module Regatta.Core.Tests.ViewComparisonTests

open Expecto
open FsCheck.FSharp
open Regatta.Core
open Regatta.Core.Queries
open Regatta.Core.Tests.Build
open Regatta.Testing

let private keys = [ "a"; "aa"; "ab"; "b"; "c"; "d" ]

let private contents =
    Gen.zip (Gen.elements keys) (Gen.elements [ ""; "1"; "22" ]) |> Gen.listOf |> Gen.resize 8 |> Gen.map Map.ofList

let private viewOf content =
    let table = TableUnderTest()
    content |> Map.iter (fun key value -> table.ApplyOne(put key value) |> ignore)
    table.Store.OpenView()

let private compares (first: Map<string, string>, second: Map<string, string>, stepBytes: int) =
    use before = viewOf first
    use after = viewOf second
    let found = ResizeArray()
    use comparison = new ViewComparison(before, after, fun old now -> found.Add(Option.ofObj old, Option.ofObj now))
    let steps = stepsUntil (fun () -> comparison.Advance(int64 stepBytes))
    let pair = Option.map (fun (record: KeyRecord) -> text record.Key, text record.Value)
    let entry key content = Map.tryFind key content |> Option.map (fun value -> key, value)
    let expected = [ for key in keys -> entry key first, entry key second ] |> List.filter (fun (old, now) -> old <> now)
    Expect.equal [ for old, now in found -> pair old, pair now ] expected "the differences"
    Expect.equal (int comparison.FirstViewKeyCount) first.Count "keys of the first view"

    Expect.equal
        (int comparison.FirstViewBytes)
        (first |> Seq.sumBy (fun pair -> pair.Key.Length + pair.Value.Length))
        "bytes of the first view"

    if stepBytes = 1 then Expect.equal steps ((set first.Keys + set second.Keys).Count + 1) "one key per step"

let tests =
    Property.test
        "a comparison of two views finds exactly the differing values, in steps of any size"
        (Scale.pick 500 20_000)
        (Gen.zip3 contents contents (Gen.elements [ 1; 5; 1000 ]))
        (fun _ -> Seq.empty)
        compares
