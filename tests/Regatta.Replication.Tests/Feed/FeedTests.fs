/// Tests of the stream of changes that a leader site sends.
module Regatta.Replication.Tests.FeedTests

open System
open System.Text
open System.Threading
open Expecto
open Regatta.Core
open Regatta.Tables
open Regatta.Replication.Feed

let private incarnation = Incarnation(Guid.Parse "6c1f7a52-39a5-4b7e-9d5c-0d2b8d3f9a11", 7L)

/// A table with so many puts of one value.
let private tableWith (value: string) count =
    let group = ScriptedGroup(incarnation, AppliesAtOnce = true)

    for number in 1..count do
        let bytes (text: string) = ReadOnlyMemory(Encoding.UTF8.GetBytes text)

        (group :> ITableGroup).ProposeAsync(PutCommand(bytes $"key{number}", bytes value, false), CancellationToken.None)
        |> ignore

    group

let private next (items: Collections.Generic.IAsyncEnumerator<FeedItem>) =
    Expect.isTrue (items.MoveNextAsync().AsTask().GetAwaiter().GetResult()) "there is an item"
    items.Current

let tests =
    testList
        "feed"
        [ testCase "ends if the table's state is replaced by one of another history, whatever its length" (fun () ->
              for replacement, isSame in [ tableWith "other" 5, false; tableWith "value" 5, true ] do
                  let table = tableWith "value" 3
                  let feed = ChangeFeed(table, incarnation, 1 <<< 20, TimeProvider.System)
                  let position = FeedPosition(1L, Nullable incarnation, Nullable())
                  let items = feed.ReadAsync(position, false, CancellationToken.None).GetAsyncEnumerator CancellationToken.None

                  match next items with
                  | :? FeedItem.Commands as commands -> Expect.equal commands.Items.Length 3 "the first revisions"
                  | other -> failtest $"{other}"

                  table.Store.State <- replacement.Store.State

                  match next items with
                  | :? FeedItem.Commands as commands when isSame -> Expect.equal commands.Items.Length 2 "it goes on"
                  | :? FeedItem.Diverged when not isSame -> ()
                  | other -> failtest $"same history: {isSame}; {other}") ]
