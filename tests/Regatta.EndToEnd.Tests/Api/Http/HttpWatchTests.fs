/// Waiting reads and server-sent events of the HTTP API.
module Regatta.EndToEnd.Tests.HttpWatchTests

open Expecto
open Regatta.EndToEnd.Tests.Http

let private summary (event: Event) = event.Type, string event.Data?item?key, event.Data?more.GetBoolean()

let private waits =
    [ Shared.case "a waiting read returns when its key is created, changed or deleted, and otherwise with 304" (fun table ->
          let after (change: unit -> Response) tag =
              let waiting = table.With("If-None-Match", tag).StartWaitingGet "/k?wait=10m"
              table.Put("other", "v") |> expectStatus 200
              change () |> expectStatus 200
              await waiting

          let created = after (fun () -> table.Put("k", "1")) ""
          table.With("If-None-Match", created.ETag).Get "k?wait=20ms" |> expectStatus 304
          let changed = after (fun () -> table.Put("k", "2")) created.ETag
          Expect.equal (created.Text, changed.Text) ("1", "2") "the values"
          after (fun () -> table.Delete "k") changed.ETag |> expectProblem 404 "key_not_found")

      Shared.case "a read waits if the header Prefer says so, and Open Policy Agent gets its content type" (fun table ->
          let preferring text = table.With("If-None-Match", table.Put("k", "old").ETag).With("Prefer", text)

          for text, contentType in
              [ "wait=600", "text/plain; charset=utf-8"
                "respond-async, WAIT = \"99999999999999\"", "text/plain; charset=utf-8"
                "modes=snapshot,delta;wait=600", "application/vnd.openpolicyagent.bundles" ] do
              let waiting = (preferring text).StartWaitingGet "/k"
              table.Put("k", "new") |> expectStatus 200
              let changed = await waiting
              Expect.equal (changed.Text, changed.Header "content-type") ("new", contentType) text

          for text in [ "wait=0"; "wait=-1"; "wait=10m"; "wait"; "await=600" ] do
              (preferring text).Get "k" |> expectStatus 304

          (preferring "wait=600").Get "k?wait=1ms" |> expectStatus 304)

      Shared.case "a waiting listing ignores other prefixes, notices a delete, and needs a single page" (fun table ->
          List.iter (expectStatus 200) [ table.Put("p/a", "v"); table.Put("p/b", "v") ]
          table.With("If-None-Match", table.List("limit=1").ETag).List "limit=1&wait=10m" |> expectStatus 400
          let waiting = table.With("If-None-Match", table.List("prefix=p/").ETag).StartWaitingGet "?prefix=p/&wait=10m"
          List.iter (expectStatus 200) [ table.Put("q", "v"); table.Delete "p/a" ]
          Expect.hasLength (await waiting).Items 1 "the keys") ]

let private streams =
    [ Shared.case "a stream starts with progress, and a value cannot forge an event" (fun table ->
          table.Put("k", "earlier") |> expectStatus 200
          use stream = table.Watch "key=k"
          Expect.equal (stream.Header "content-type", stream.Next().Type) ("text/event-stream", "progress") "the start"
          let forged = "x\r\n\nevent: delete\ndata: {}\n\n"
          List.iter (expectStatus 200) [ table.Put("k2", "v"); table.Put("k", forged); table.Delete "k" ]
          Expect.equal (string (stream.NextChange()).Data?item?value) forged "the value"
          Expect.equal (summary (stream.NextChange())) ("delete", "k", false) "the delete")

      Shared.case "a stream that resumes inside large revisions has each event once" (fun table ->
          let start = table.List("").EventId
          let keys = [ for number in 1000..3999 -> $"p/{number}".PadRight(60, 'k') ]
          use grpc = table.Grpc()
          await (grpc.PutAll [ for key in "other" :: keys -> key, String.replicate 500 "v" ]) |> ignore
          await (grpc.DeleteAll()) |> ignore

          let resume id count =
              use stream = table.With("Last-Event-ID", id).Watch $"prefix=p/&after={start}"
              let events = List.init count (fun _ -> stream.NextChange())
              List.map summary events, (List.last events).Id

          let received, _ = List.mapFold resume "" [ 1; 1; 2500; 497; 1; 2000; 1000 ]
          let last = List.last keys
          let expected = [ for kind, key in List.allPairs [ "put"; "delete" ] keys -> kind, key, key <> last ]
          Expect.sequenceEqual (List.concat received) expected "the events")

      Shared.case "a watch after the last page has the changes that were made between pages" (fun table ->
          List.iter (expectStatus 200) [ table.Put("a", "v"); table.Put("b", "v") ]
          let cursor = string (table.List "limit=1").Json?next_cursor
          table.Delete "a" |> expectStatus 200
          table.List $"prefix=b&cursor={cursor}" |> expectStatus 400
          use stream = table.Watch("after=" + table.List($"cursor={cursor}").EventId)
          Expect.equal (summary (stream.NextChange())) ("delete", "a", false) "the change")

      Shared.case "event ids and cursors of another or a recreated table get 410" (fun table ->
          let other = Shared.newTable ()
          List.iter (expectStatus 200) [ table.Put("a", "v"); table.Put("b", "v"); other.Put("a", "w"); other.Put("b", "w") ]
          let page = table.List "limit=1"
          use stream = table.Watch ""
          let id = stream.Next().Id
          let waiting = table.StartWaitingGet "/missing?wait=10m"
          table.Recreate()
          Expect.equal (stream.NextChange().Type) "error" "the open stream ends"
          Expect.contains [ 404; 503 ] (await waiting).Status "the waiting read ends"

          for target in [ other; table ] do
              [ target.Watch $"after={id}"; target.Watch $"after={page.EventId}"; target.List $"cursor={page.Json?next_cursor}" ]
              |> List.iter (expectProblem 410 "history_gone")) ]

let tests = testList "changes" (waits @ streams)
