/// The everyday API of a table.
module Regatta.Client.Tests.KeyValueTableTests

open System
open System.Collections.Generic
open System.Threading.Tasks
open Expecto
open FsCheck.FSharp
open Google.Protobuf
open Regatta.Client
open Regatta.Protocol
open Regatta.Testing
open Regatta.Testing.Nodes
open Regatta.Testing.Sites
open Prices

let private withTable name (body: RegattaClient -> IKeyValueTable -> Task<unit>) =
    onRealNodes name (fun fleet ->
        task {
            let! node = fleet.Leader()
            use client = new RegattaClient(LongTimeouts.options node.Endpoint)
            do! body client (client.Table "default")
        })

let private describe (changes: ChangeSet) =
    [ for change in changes.Changes ->
          match change.Entry with
          | null -> $"-{change.Key}"
          | entry -> $"{entry.Key}={entry.Text}" ]

let private next (watch: IAsyncEnumerator<ChangeSet>) =
    task {
        let! _ = watch.MoveNextAsync().AsTask().WaitAsync testTimeout
        return watch.Current
    }

let private conditions =
    withTable "conditional puts, deletes and transactions write only if no key has changed" (fun _ table ->
        task {
            let! _ = table.PutAsync("tea", "3")
            let! read = table.GetAsync "tea"
            let tea = nonNull read
            let! first = table.TryPutAsync("tea", "4", tea)
            let! second = table.TryPutAsync("tea", "5", tea)
            let! outdatedDelete = table.TryDeleteAsync tea

            let! outdatedCommit =
                table.TryCommitAsync(TableTransaction().IfUnchanged("milk", null).IfUnchanged("tea", tea).Put("milk", "1"))

            let results = [ for result in [ first; second; outdatedDelete; outdatedCommit ] -> result.Succeeded ]
            Expect.equal results [ true; false; false; false ] "the results"

            let! current = table.GetAsync "tea"
            let! moved = table.TryCommitAsync(TableTransaction().IfUnchanged("tea", current).Delete("tea").Put("milk", "4"))
            let! listing = table.ListAsync ""
            Expect.equal [ for entry in listing.Entries -> entry.Key, entry.Revision ] [ "milk", moved.Revision ] "one revision"
            let! deleted = table.TryDeleteAsync listing.Entries[0]
            let! again = table.DeleteAsync "milk"
            Expect.equal (deleted.Succeeded, again.Succeeded) (true, false) "deleted once"
            Expect.throwsT<ArgumentException> (fun () -> TableTransaction().IfUnchanged("milk", tea) |> ignore) "another key's entry"
        })

let private updates =
    withTable "concurrent JSON updates lose no write, and a JSON null is an error" (fun _ table ->
        task {
            let raise = Func<Price | null, Price>(fun old -> { Cents = if isNull (box old) then 1 else (nonNull old).Cents + 1 })
            let! _ = Task.WhenAll [ for _ in 1..20 -> table.UpdateJsonAsync<Price>("tea", raise, json) ]
            let! tea = table.GetJsonAsync("tea", json)
            Expect.equal (nonNull tea).Cents 20 "the price"
            let entry (text: string) = TableEntry("tea", ReadOnlyMemory(Text.Encoding.UTF8.GetBytes text), 1L)
            Expect.equal ((entry "\uFEFF{\"cents\": 1}").Json json) { Cents = 1 } "with a byte order mark"
            Expect.throwsT<Text.Json.JsonException> (fun () -> (entry "null").Json json |> ignore) "null"
            Expect.isFalse ($"""{entry "secret"}""".Contains "secret") "ToString omits the value"
        })

let private watches =
    withTable "a watch from a listing delivers each revision whole, even one of several messages, and a key's expiry" (fun _ table ->
        task {
            let! _ = table.PutAsync("p/old", "1")
            let! other = table.PutAsync("other", "1")
            let! listing = table.ListAsync "p/"
            Expect.equal listing.Revision other "the listing has the table's revision"

            let large = TableTransaction()

            for i in 1..30 do
                large.Put($"p/{i}", String('x', 100_000)) |> ignore

            let! committed = table.TryCommitAsync(large.Put("z", "outside"))
            let! _ = table.TryCommitAsync(TableTransaction().Delete("p/old").Put("p/new", "2"))
            let! _ = table.PutAsync("p/brief", "3", TimeSpan.FromSeconds 2.)

            use watch = table.WatchAsync("p/", listing.Position).GetAsyncEnumerator()
            let! first = next watch
            Expect.equal (first.Revision, first.Changes.Count) (committed.Revision, 30) "the large revision"

            for expected in [ [ "-p/old"; "p/new=2" ]; [ "p/brief=3" ]; [ "-p/brief" ] ] do
                let! changes = next watch
                Expect.equal (List.sort (describe changes)) expected "the next revision"

            use resumed = table.WatchAsync("p/", first.Position).GetAsyncEnumerator()
            let! second = next resumed
            Expect.equal second.Changes.Count 2 "a watch continues after a change set"
        })

let private binaryKeys =
    withTable "keys that are not UTF-8 stay distinct, and can be deleted by their strings" (fun client table ->
        task {
            for last in [ 0xFEuy; 0xFFuy ] do
                let request = V1.PutRequest(Table = bytes "default", Key = ByteString.CopyFrom [| byte 'k'; last |])
                do! client.Kv.PutAsync(request, Threading.CancellationToken.None) :> Task

            let! listing = table.ListAsync "k"
            let! _ = table.DeleteAsync listing.Entries[0].Key
            let! rest = table.ListAsync "k"
            Expect.equal [ for entry in rest.Entries -> entry.Key ] [ listing.Entries[1].Key ] "the other key"
        })

let private largeReply =
    onRealNodes "a write whose reply exceeds the client's limit is reported as applied" (fun fleet ->
        task {
            let! node = fleet.Leader()
            let endpoints = (ClientOptions.Of node.Endpoint).Endpoints
            use client = new RegattaClient(ClientOptions(Endpoints = endpoints, Timeout = testTimeout, MaxReceiveBytes = 1))
            let! error = ClientCalls.catchFailure (client.Table("default").PutAsync("a", "1"))
            Expect.equal error.Kind FailureKind.Applied error.Message
        })

/// The context of a UI thread that is blocked never runs what is posted to it.
let private blockedThread =
    withTable "calls finish while the caller blocks its synchronization context" (fun client table ->
        task {
            let blocked =
                { new Threading.SynchronizationContext() with
                    member _.Post(_, _) = () }

            let within (start: unit -> Task<'result>) =
                let previous = Threading.SynchronizationContext.Current
                Threading.SynchronizationContext.SetSynchronizationContext blocked
                let call = start ()
                Threading.SynchronizationContext.SetSynchronizationContext previous
                call.WaitAsync testTimeout

            use! cache = within (fun () -> Caching.CacheExtensions.CacheAsync(client, "default", "", _.Text))
            let! revision = within (fun () -> table.PutAsync("a", "1"))
            let! listing = within (fun () -> table.ListAsync "")
            let! snapshot = within (fun () -> cache.WaitForRevisionAsync revision)
            Expect.equal (listing.Revision, snapshot.Revision) (revision, revision) "the revisions"
        })

let private keyEncoding =
    let keys = Gen.elements [ 0x41uy; 0x80uy; 0xA9uy; 0xB0uy; 0xC3uy; 0xEDuy; 0xF0uy; 0x9Fuy; 0xFFuy ] |> Gen.arrayOf

    Property.test "any bytes survive the conversion of a key to a string and back" 2000 keys (fun _ -> Seq.empty) (fun key ->
        Expect.equal (KeyEncoding.Encode(KeyEncoding.Decode(ReadOnlySpan key)).ToByteArray()) key "the bytes")

/// Each revision as its number of events, and the number of events after which each message ends.
let private assembly =
    let cases = Gen.zip (Gen.nonEmptyListOf (Gen.choose (1, 4))) (Gen.choose (1, 6))

    Property.test
        "a watch's events are regrouped by revision, wherever its messages end"
        500
        cases
        (fun _ -> Seq.empty)
        (fun (sizes, chunk) ->
            let revisions = sizes |> List.mapi (fun index size -> 2L * int64 (index + 1), size)

            let events =
                [ for revision, size in revisions do
                      for i in 1..size -> revision, i = size ]

            let assembler = ChangeSetAssembler()

            let changeSets =
                [ for part in List.chunkBySize chunk events do
                      let revision, isLast = List.last part
                      let message = V1.WatchResponse(Header = V1.ResponseHeader(Revision = uint64 revision), More = not isLast)

                      for revision, _ in part do
                          message.Events.Add(V1.WatchEvent(Kv = Mvcc.KeyValue(Key = bytes "k", ModRevision = revision)))

                      yield! assembler.Add message ]

            Expect.equal [ for changes in changeSets -> changes.Revision, changes.Changes.Count ] revisions "the change sets")

let tests = testList "tables" [ conditions; updates; watches; binaryKeys; largeReply; blockedThread; keyEncoding; assembly ]
