/// How applications test code that uses a table.
module Regatta.Client.Tests.FakeTableTests

open System
open System.Collections.Generic
open System.Threading.Tasks
open Expecto
open Grpc.Core
open Regatta.Client

/// What an application has: it sells one of a product, unless there is none left.
let private sell (stock: IKeyValueTable) (product: string) =
    task {
        let mutable sold = None

        while sold.IsNone do
            let! remaining = stock.GetAsync product

            match remaining with
            | null -> sold <- Some false
            | remaining when remaining.Text = "0" -> sold <- Some false
            | remaining ->
                let! result = stock.TryPutAsync(product, string (int remaining.Text - 1), remaining)
                if result.Succeeded then sold <- Some true

        return sold.Value
    }

/// A table in memory. `interfere` runs before each write.
type private FakeTable(interfere: FakeTable -> unit) =
    let entries = Dictionary<string, TableEntry>()
    let mutable revision = 0L

    member _.Set(key: string, value: string) =
        revision <- revision + 1L
        entries[key] <- TableEntry(key, ReadOnlyMemory(Text.Encoding.UTF8.GetBytes(value: string)), revision)

    member _.Text key = entries[key].Text

    interface IKeyValueTable with
        member _.Name = "fake"
        member _.GetAsync(key, _) = Task.FromResult<TableEntry | null>(entries.GetValueOrDefault key)

        member table.TryPutAsync(key, value, before, _) =
            interfere table
            let isUnchanged = Object.Equals(entries.GetValueOrDefault key, before)
            if isUnchanged then table.Set(key, Text.Encoding.UTF8.GetString(value.Span))
            Task.FromResult(WriteResult(isUnchanged, revision))

        member _.PutAsync(_, _, _, _) = raise (NotSupportedException())
        member _.TryDeleteAsync(_, _) = raise (NotSupportedException())
        member _.TryCommitAsync(_, _) = raise (NotSupportedException())
        member _.DeleteAsync(_, _) = raise (NotSupportedException())
        member _.ListAsync(_, _) = raise (NotSupportedException())
        member _.WatchAsync(_, _, _) = raise (NotSupportedException())

let private sells =
    taskCase "code that uses a table is tested with a fake one, in which others write, and which fails" (fun () ->
        task {
            // Somebody else sells the first one.
            let others = Queue [ "1" ]

            let stock =
                FakeTable(fun table ->
                    match others.TryDequeue() with
                    | true, remaining -> table.Set("tea", remaining)
                    | _ -> ())

            stock.Set("tea", "2")
            let! first = sell stock "tea"
            let! second = sell stock "tea"

            Expect.equal
                (first, second, stock.Text "tea")
                (true, false, "0")
                "the last one was sold once, although somebody else has sold one meanwhile"

            let lost = RegattaException(FailureKind.OutcomeUnknown, StatusCode.Unavailable, "the connection broke")
            let broken = FakeTable(fun _ -> raise lost)
            broken.Set("tea", "2")

            let! error =
                task {
                    try
                        let! _ = sell broken "tea"
                        return None
                    with :? RegattaException as error ->
                        return Some error.Kind
                }

            Expect.equal error (Some FailureKind.OutcomeUnknown) "it is not sold again"
        })

let tests = testList "fakes" [ sells ]
