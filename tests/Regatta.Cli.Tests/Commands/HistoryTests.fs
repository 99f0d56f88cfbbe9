/// `regatta table revert` and `regatta kv history`, with a real node.
module HistoryTests

open System
open System.IO
open System.Threading
open System.Threading.Tasks
open Expecto
open Google.Protobuf
open Regatta.Cli.Running
open Regatta.Protocol.Mvcc
open Regatta.Protocol.V1
open ClientCalls
open FakeSite
open Launched

let private reverting =
    taskCase "a reverted table has its earlier content in one new revision" (fun () ->
        withNode (fun regatta ->
            task {
                let run arguments = regatta [] arguments

                for arguments in
                    [ [ "kv"; "put"; "a"; "1" ]
                      [ "kv"; "put"; "b"; "1" ]
                      [ "kv"; "put"; "a"; "2" ]
                      [ "kv"; "del"; "b" ]
                      [ "kv"; "put"; "c"; "3" ] ] do
                    let! _ = outputOf (run arguments)
                    ()

                let dryRun = [ "table"; "revert"; "default"; "--to"; "2"; "--dry-run"; "-o"; "simple" ]
                let! plan = rows (run dryRun)
                Expect.equal plan [ [ "update"; "a" ]; [ "create"; "b" ]; [ "delete"; "c" ] ] "no values in a pipe"
                let! output = rows (run (dryRun @ [ "--show-values" ]))
                Expect.equal output [ [ "a"; "2"; "1" ]; [ "b"; "-"; "1" ]; [ "c"; "3"; "-" ] ] "key, now and then"
                let! reverted = outputOf (run [ "table"; "revert"; "default"; "--to"; "2"; "--yes" ])
                Expect.equal reverted "revision 6\nchanged 3\nskipped 0\nas_of_revision 2\n" "one revision"
                let! content = rows (run [ "kv"; "get"; "--all"; "-o"; "simple" ])
                Expect.equal content [ [ "a"; "1" ]; [ "b"; "1" ] ] "the content of revision 2"
                let! again = outputOf (run [ "table"; "revert"; "default"; "--to"; "2"; "--yes" ])
                Expect.equal again "revision 6\nchanged 0\nskipped 0\nas_of_revision 2\n" "nothing to do"

                let! _ = outputOf (run [ "table"; "create"; "other" ])
                let! _ = outputOf (run [ "kv"; "put"; "d"; "4"; "-t"; "other" ])
                let! like = outputOf (run [ "table"; "revert"; "default"; "--like"; "other"; "--yes" ])
                Expect.equal like "revision 7\nchanged 3\nskipped 0\nas_of_revision -\n" "two deleted, one written"
                let! copied = rows (run [ "kv"; "get"; "--all"; "-o"; "simple" ])
                Expect.equal copied [ [ "d"; "4" ] ] "the content of the other table"
                let! log = rows (run [ "table"; "log"; "default"; "-o"; "simple" ])
                Expect.equal [ for row in log[..1] -> row[3] ] [ "Revert to match table other"; "Revert to revision 2" ] "the labels"

                for arguments, code, reason in
                    [ [ "--to"; "8" ], ExitCode.Failed, "the table is at revision 7, and has no revision 8 yet"
                      [ "--to"; "1h" ], ExitCode.Failed, "the changelog "
                      [ "--to"; "2999-01-01T00:00:00Z" ], ExitCode.Failed, "the requested time is in the future"
                      [ "--to"; "soon" ], ExitCode.Usage, "--to must be a revision, a time or a duration"
                      [], ExitCode.Usage, "specify either --to or --like"
                      [ "--to"; "1"; "--like"; "other" ], ExitCode.Usage, "specify either --to or --like"
                      [ "--like"; "none" ], ExitCode.Failed, "table not found" ] do
                    let! result = run ([ "table"; "revert"; "default" ] @ arguments)
                    Expect.equal result.Code code $"%A{arguments}"
                    Expect.stringContains result.Errors reason $"%A{arguments}"
            }))

let private history =
    taskCase "the history of a key says who changed it and when" (fun () ->
        withNode (fun regatta ->
            task {
                let! _ = outputOf (regatta [] [ "kv"; "put"; "a"; "1" ])
                let! token = outputOf (regatta [] [ "access"; "token"; "create"; "alice" ])
                let alice = regatta [ "REGATTA_TOKEN", token.Trim() ]
                let! _ = outputOf (alice [ "access"; "grant"; "alice"; "*"; "admin" ])
                let! _ = outputOf (alice [ "kv"; "put"; "a"; "2" ])
                let! _ = outputOf (alice [ "kv"; "put"; "aa"; "no" ])
                let! _ = outputOf (alice [ "kv"; "del"; "--prefix"; "a"; "--yes" ])
                let! output = rows (alice [ "kv"; "history"; "a"; "-o"; "simple" ])
                let strip (row: string list) = [ row[0]; row[2]; row[3]; row[4] ]

                Expect.equal
                    (List.map strip output)
                    [ [ "1"; "-"; "put"; "1" ]; [ "2"; "alice"; "put"; "2" ]; [ "4"; "alice"; "delete"; "-" ] ]
                    "revision, author, change and value"

                for row in List.tail output do
                    let written = DateTimeOffset.Parse(row[1], Globalization.CultureInfo.InvariantCulture)
                    Expect.isTrue (abs (DateTimeOffset.UtcNow - written).TotalMinutes < 10.0) $"time {row[1]}"

                let! none = alice [ "kv"; "history"; "b" ]
                Expect.equal none.Code ExitCode.NotFound "it was never written"
            }))

let private largeRevision =
    taskCase "a watch gets a large revision in several messages" (fun () ->
        withTempDirectory (fun directory ->
            task {
                let! node = dev (Path.Combine(directory, "data"))
                use client = connect timeout [ node.Site.Endpoint ]
                let request = TxnRequest(Table = table)

                for number in 1..30 do
                    let put =
                        RequestOp.Types.Put(Key = bytes $"key {number}", Value = ByteString.CopyFrom(Array.zeroCreate<byte> 100_000))

                    request.Success.Add(RequestOp(RequestPut = put))

                let! _ = client.Kv.TxnAsync(request, CancellationToken.None)
                let everything = ByteString.CopyFrom 0uy
                let watch = CreateWatch(Table = table, Key = everything, RangeEnd = everything, StartRevision = 1UL)
                let messages = client.Kv.WatchAsync(watch, CancellationToken.None).GetAsyncEnumerator()
                let mutable events = 0

                while events < 30 do
                    let! _ = messages.MoveNextAsync()
                    events <- events + messages.Current.Events.Count
                    Expect.isLessThan (messages.Current.CalculateSize()) 1_200_000 "bytes of a message"

                Expect.equal events 30 "events"
                do! messages.DisposeAsync()
                let! _ = node.Stop()
                ()
            }))

let all = testList "history" [ reverting; history; largeRevision ]
