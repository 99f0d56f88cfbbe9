/// Reads, writes and listings of the HTTP API.
module Regatta.EndToEnd.Tests.HttpKeyTests

open Expecto
open Regatta.EndToEnd.Tests.Http

let private keys (page: Response) = [ for item in page.Items -> string item?key ]

let private values =
    [ Shared.case "a value comes back byte for byte, until it is deleted" (fun table ->
          for value in [ [||]; "text"B; Array.init (2 <<< 20) byte ] do
              let put = table.Put("k", value)
              let getResponse, head = table.Get "k", table.Send("HEAD", $"/v1/kv/{table.Name}/k")
              Expect.isTrue (getResponse.Bytes = value) "the value"
              Expect.equal (getResponse.Header "regatta-revision") (string put.Json?revision) "the revision"

              Expect.equal
                  (getResponse.ETag, head.ETag, head.Header "content-length")
                  (put.ETag, put.ETag, string value.Length)
                  "the headers"

          table.Delete "k" |> expectStatus 200
          table.Get "k" |> expectProblem 404 "key_not_found")

      Shared.case "a key is the raw path, decoded once" (fun table ->
          let literal = [ for key in [ "a//b"; "/a"; "a/"; "a+b"; "a/../c"; ".."; "../../../healthz" ] -> key, key ]
          let paths = literal @ [ "a%2Fb", "a/b"; "a%252Fb", "a%2Fb"; "%C3%A4%20%3F%0A", "ä ?\n" ]

          for path, _ in paths do
              table.Put(path, path) |> expectStatus 200
              Expect.equal (table.Get path).Text path "the value"

          use grpc = table.Grpc()
          Expect.equal (Map [ for pair in (await (grpc.Dump())).Keys -> pair.Value.Value, pair.Key ]) (Map paths) "the keys through gRPC")

      Shared.case "a key with a ttl expires, also if its write was conditional" (fun table ->
          for writer in [ table; table.With("If-None-Match", "*") ] do
              let put = writer.Put("k?ttl=1s", "v")
              expectStatus 200 put
              table.With("If-None-Match", put.ETag).Get "k?wait=1m" |> expectStatus 404) ]

let private conditions =
    [ Shared.case "If-Match and If-None-Match guard reads, puts and deletes" (fun table ->
          let ifMatch tag = table.With("If-Match", tag)
          let absent = table.With("If-None-Match", "*")
          let expectFailure = expectProblem 412 "condition_failed"
          ifMatch("*").Put("k", "v") |> expectFailure
          let first = absent.Put("k", "v").ETag
          absent.Put("k", "other") |> expectFailure
          absent.Put("k?ttl=1h", "other") |> expectFailure
          table.With("If-None-Match", $"\"x\", W/{first}").Get "k" |> expectStatus 304
          ifMatch($"W/{first}").Get "k" |> expectStatus 200
          let second = ifMatch($"\"x\", {first}").Put("k", "v").ETag
          table.With("If-None-Match", first).Get "k" |> expectStatus 200
          List.iter expectFailure [ ifMatch(first).Get "k"; ifMatch(first).Put("k", "other"); ifMatch(first).Delete "k" ]
          ifMatch(second).Delete "k" |> expectStatus 200
          ifMatch(second).Put("k", "other") |> expectFailure)

      Shared.case "of concurrent writes with one ETag exactly one succeeds" (fun table ->
          let writer = table.With("If-Match", table.Put("k", "v").ETag)
          let writes = List.init 20 (fun _ -> writer.Start("PUT", $"/v1/kv/{table.Name}/k", "v"B))
          Expect.equal (List.sort [ for write in writes -> (await write).Status ]) (200 :: List.replicate 19 412) "the statuses")

      Shared.case "an ETag matches neither another value at the same revision, nor a recreated table" (fun table ->
          let tag, other = table.Put("k", "v").ETag, Shared.newTable ()
          table.Recreate()

          for target, value in [ other, "w"; table, "v" ] do
              target.Put("k", value) |> expectStatus 200
              target.With("If-None-Match", tag).Get "k" |> expectStatus 200
              target.With("If-Match", tag).Put("k", "x") |> expectStatus 412) ]

let private listings =
    [ Shared.case "a listing has text as text, and other bytes in base64" (fun table ->
          let text = String.replicate 3000 "\"ä€😀\r\n"
          let tag = table.Put("a", text).ETag
          table.Put("%FF%FE", [| 0uy |]) |> expectStatus 200
          let plain, binary = table.List("").Items.Head, List.exactlyOne (table.List "prefix=%FF").Items
          Expect.equal (string plain?value, string plain?etag) (text, tag) "text"
          Expect.equal (string binary?key_base64, string binary?value_base64) ("//4=", "AA==") "bytes"
          Expect.equal (string (table.List "keys_only").Items.Head) """{"key":"a","mod_revision":1}""" "only keys")

      Shared.case "pages return each key of a prefix once, and a delete removes only these keys" (fun table ->
          let inside = [ "p/"; "p/a"; "p/".PadRight(1024, 'a'); "p/b" ]

          for key in "p" :: "p0" :: inside do
              table.Put(key, "v") |> expectStatus 200

          let rec from (cursor: string) =
              let page = table.List $"prefix=p/&limit=1&cursor={cursor}"

              match page.Json.TryGetProperty "next_cursor" with
              | true, next -> keys page @ from (string next)
              | _ -> keys page

          Expect.equal (from "") inside "the pages"
          table.Send("DELETE", $"/v1/kv/{table.Name}?prefix=p/") |> expectStatus 200
          Expect.equal (keys (table.List "")) [ "p"; "p0" ] "the rest") ]

let private refusals =
    [ Shared.case "malformed requests get problem details, and write nothing" (fun table ->
          let tag = table.Put("k", "v").ETag
          let deleteAll (client: Table) (rest: string) = client.Send("DELETE", $"/v1/kv/{table.Name}{rest}")

          [ yield! List.map table.Get [ ""; "100%"; "k?recurse"; "k?wait=5"; "k?wait=11m"; "k?consistency=all"; "k?min_revision=-1" ]
            yield! List.map table.List [ "limit=0"; "cursor=x"; "prefix=a&prefix=b"; "keys_only=2" ]
            yield! List.map table.Watch [ "after=1"; "after="; "key="; "key=a&prefix=a" ]
            yield! List.map (deleteAll table) [ ""; "/"; "?prefix="; "?prefx=k"; "/k?cas=7" ]
            deleteAll (table.With("If-Match", tag)) "?prefix=k"
            for header in [ "If-Match", tag.Trim '"'; "If-Match", ""; "If-None-Match", tag; "regatta-session", "x" ] do
                table.With(header).Put("k", "w") ]
          |> List.iter (expectProblem 400 "invalid_argument")

          table.Send("GET", "/v1/kv/none/k") |> expectProblem 404 "table_not_found"
          Expect.isMatch (table.Send("GET", "/v1/kv/none/k").Text) "none.* not found.*/v1/kv/{table}/{key}" "the table and the pattern"
          Expect.stringContains (table.Get("k?raw").Text) "always returned raw" "Consul's parameter"
          table.Send("GET", "/v1/watch/none") |> expectProblem 404 "table_not_found"
          table.Send("POST", "/v1/kv") |> expectProblem 404 "not_found"

          for size in [ 3 <<< 20; 5 <<< 20 ] do
              table.With("Expect", "100-continue").Put("k", Array.zeroCreate<byte> size) |> expectProblem 413 "too_large"

          Expect.equal (table.Get("k").Header "regatta-revision") "1" "the revision")

      Shared.case "a web page can neither run a value nor call from another origin" (fun table ->
          table.Put("page.html", "<script>alert(1)</script>") |> expectStatus 200
          let page = table.With("Accept", "text/html").Get "page.html"
          Expect.equal (page.Header "content-type", page.Header "x-content-type-options") ("text/plain; charset=utf-8", "nosniff") "type"
          Expect.stringContains (page.Header "content-security-policy") "sandbox" "the policy"
          table.With("Host", "evil.example").Get "page.html" |> expectProblem 403 "permission_denied"

          for verb in [ "POST"; "OPTIONS" ] do
              let refused = table.With("Origin", "http://evil.example").Send(verb, $"/v1/kv/{table.Name}/k")
              expectProblem 405 "method_not_allowed" refused
              Expect.equal (refused.Header "allow", refused.Header "access-control-allow-origin") ("GET, HEAD, PUT, DELETE", "") verb) ]

let tests = testList "keys" (values @ conditions @ listings @ refusals)
