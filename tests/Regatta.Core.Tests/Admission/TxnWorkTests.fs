/// Tests of the estimated and limited cost of applying transactions.
module Regatta.Core.Tests.TxnWorkTests

open Expecto
open FsCheck.FSharp
open Regatta.Core
open Regatta.Core.Admission
open Regatta.Core.Queries
open Regatta.Core.Tests.Build
open Regatta.Testing
open Regatta.Testing.Tables

let private records = 50
let private parts = 400

/// A scan of all records costs 280 KB of the 64 MiB that a transaction may read.
let private value = String.replicate 1_000 "value"

let private filled () =
    let table = TableUnderTest()
    table.Apply [ for i in 1..records -> put $"k%03d{i}" value ] |> ignore
    table

/// The result of a transaction on a table of 50 records, and how many records it read.
let private run (transaction: TxnCommand) =
    let table = filled ()
    let before = table.Memory.RecordsRead
    let result = resultAs<TxnResult>(table.ApplyOne transaction)
    result, table.Memory.RecordsRead - before

let private readLimitCase maxReads name (transaction: TxnCommand) check =
    testCase name (fun () ->
        let result, read = run transaction
        check result
        Expect.isLessThanOrEqual read (int64 maxReads) "not each record for each part")

let private succeeds (result: TxnResult) = Expect.isTrue result.Succeeded "the compares hold"
let private exists range = compareNumber range CompareOperator.Greater CompareTarget.Version 0L
let private hasKeys number range = compareNumber range CompareOperator.Equal CompareTarget.Count (int64 (number: int))
let private count range = TxnOp.Range(range, 0L, false, true) :> TxnOp

let private isTooLarge (transaction: TxnCommand) =
    let table = filled ()

    let tooLarge =
        use view = table.Store.OpenView()
        use load = new TxnCostEstimator(view, transaction, PageSize.DefaultBytes)
        // In pieces, as a node does it.
        stepsUntil (fun () -> load.Advance 1_000_000L) |> ignore
        load.IsTooLarge

    Expect.equal table.Memory.OpenHandles 0 "nothing stays open"
    tooLarge

let private many n part = List.replicate n part

/// Keys that a table holds, and compares of which most hold for every key that exists.
let private tablesAndCompares =
    let compare =
        gen {
            let! range = Regatta.Spec.Generate.range |> Gen.map Translation.range
            let! target = Gen.elements [ CompareTarget.Version; CompareTarget.ModRevision; CompareTarget.Value; CompareTarget.Count ]
            let! number = Gen.frequency [ 9, Gen.constant 0L; 1, Gen.constant 3L ]
            return Compare(range, CompareOperator.Greater, target, System.ReadOnlyMemory.Empty, number)
        }

    Gen.zip (Gen.listOf Regatta.Spec.Generate.key) (Gen.choose (0, 10) |> Gen.bind (fun count -> Gen.listOfLength count compare))

let private together =
    Property.test
        "compares succeed exactly if each of them does, also when they are evaluated in pieces"
        (Scale.pick 2_000 100_000)
        tablesAndCompares
        (fun _ -> Seq.empty)
        (fun (keys, compares) ->
            let table = TableUnderTest()
            table.Apply [ for key in keys -> PutCommand(key.Memory, bytes "value", false) :> TableCommand ] |> ignore
            use view = table.Store.OpenView()

            let allHold compares =
                use reader = new TxnReader(view, txn compares [] [], PageSize.DefaultBytes)
                stepsUntil (fun () -> reader.Advance 1L) |> ignore
                reader.TakeResult().Succeeded

            let expected = compares |> List.forall (List.singleton >> allHold)
            Expect.equal (allHold compares) expected "in pieces"
            Expect.equal (TableQueries.Evaluate(view, txn compares [] [], PageSize.DefaultBytes).Succeeded) expected "at once")

let tests =
    testList
        "the work of a transaction"
        [ readLimitCase
              records
              "400 compares of overlapping ranges read each record once"
              (txn [ for i in 1..parts -> exists (from $"k%03d{i % records}") ] [] [])
              succeeds

          readLimitCase
              1
              "400 compares of one key's value read it once"
              (txn [ for _ in 1..parts -> compareValue (single "k001") CompareOperator.Equal value ] [] [])
              succeeds

          readLimitCase
              (records + parts)
              "400 deletions of one range read its records once"
              (txn [] [ for _ in 1..parts -> deleteOp allKeys ] [])
              (fun result ->
                  let deleted = [ for response in result.Responses -> (response :?> TxnOpResult.DeleteRange).Deleted ]
                  Expect.equal deleted (int64 records :: List.replicate (parts - 1) 0L) "the first one deletes all")

          readLimitCase
              records
              "counts of overlapping ranges read each record once"
              (txn (hasKeys records allKeys :: [ for i in 1..20 -> hasKeys i (interval $"k%03d{i}" $"k%03d{2 * i}") ]) [] [])
              succeeds

          testCase "a count adds no cost to the previous compare of the same range" (fun () ->
              let pairs first = txn (List.concat (many 150 [ first; hasKeys records allKeys ])) [] []
              Expect.isFalse (isTooLarge (pairs (exists allKeys))) "the same range"
              Expect.isTrue (isTooLarge (pairs (exists (from "k001")))) "another range"
              Expect.isTrue (isTooLarge (pairs (hasKeys records allKeys))) "only counts")

          together

          testCase "a transaction whose compares and ranges read too much is refused before it is in the log" (fun () ->
              Expect.isFalse (isTooLarge (txn (many 10 (exists allKeys)) (many 10 (count allKeys)) [])) "20 times 50 records"
              Expect.isTrue (isTooLarge (txn (many 500 (exists allKeys)) [] [])) "compares"
              Expect.isTrue (isTooLarge (txn [] [] (many 500 (count allKeys)))) "ranges of either branch"
              Expect.isTrue (isTooLarge (etcd [] (many 500 (TxnOp.Select(EtcdRangeQuery(allKeys, 0L, 0L, true)))))) "reads of etcd's API"
              // Each finds the page full, and reads one record.
              let page = TxnOp.Range(allKeys, 0L, false, false) :> TxnOp
              Expect.isFalse (isTooLarge (txn [] (many 500 page) [])) "ranges that one answer has no room for")

          testCase "a transaction that names few keys and no range is not measured" (fun () ->
              let measured transaction = TxnCostEstimator.NeedsEstimate(transaction, Limits.Default)
              Expect.isFalse (measured (txn [ exists (single "a") ] [ putOp "a" "1"; deleteOp allKeys ] [])) "a key"
              Expect.isTrue (measured (txn [ exists allKeys ] [] [])) "a range in a compare"
              Expect.isTrue (measured (txn [] [] [ count allKeys ])) "a range in a branch"
              Expect.isTrue (measured (etcd [] [ TxnOp.Txn(etcd [ exists allKeys ] []) ])) "a nested compare"

              Expect.isTrue
                  (measured (etcd [ exists (single "a") ] [ TxnOp.Txn(etcd [] [ TxnOp.Select(EtcdRangeQuery allKeys) ]) ]))
                  "a nested read"

              Expect.isFalse (measured (txn (many 32 (exists (single "a"))) [] [])) "32 keys"
              Expect.isTrue (measured (txn (many 33 (exists (single "a"))) [] [])) "33 keys, which may hold 2 MiB each")

          testCase "if a table has grown since a transaction was measured, its ranges end early with more set" (fun () ->
              let result, read = run (txn [] (many 1_000 (count allKeys)) [])
              let last = result.Responses[999] :?> TxnOpResult.Range
              Expect.equal (last.More, last.Count < int64 records) (true, true) "there is more"
              let first = result.Responses[0] :?> TxnOpResult.Range
              Expect.equal (first.More, first.Count) (false, int64 records) "the first one has all"
              Expect.isLessThan read 30_000L "of 50,000") ]
