module Regatta.Chaos.Tests.Toxiproxy.ToxicApiTests

open Expecto

/// A test with a proxy `p` that does not listen.
let private test name (body: Subject -> System.Threading.Tasks.Task<unit>) =
    Subject.test name (fun subject ->
        task {
            let! created = subject.SendAsync("POST", "/proxies", ProxyApiTests.downProxy)
            Raw.expectJson created 201
            do! body subject
        })

let private toxics = "/proxies/p/toxics"
let private field (reply: RawReply) (name: string) = Raw.json(reply)[name] |> string

let private names (reply: RawReply) = [ for toxic in Raw.json(reply).AsArray() -> string (Option.ofObj toxic |> Option.get).["name"] ]

let tests =
    testList
        "toxics"
        [ test "an added one is returned with 200, shown, and in its proxy" (fun subject ->
              task {
                  let expected =
                      """{"attributes":{"latency":100,"jitter":0},"name":"latency_downstream","type":"latency","stream":"downstream","toxicity":1}"""

                  let! added = subject.SendAsync("POST", toxics, """{"type":"latency","attributes":{"latency":100}}""")
                  Raw.expectJson added 200
                  Raw.expectSame (Raw.json added) expected "added"
                  let! fetched = subject.SendAsync("GET", toxics + "/latency_downstream")
                  Raw.expectJson fetched 200
                  Raw.expectSame (Raw.json fetched) expected "shown"
                  let! listed = subject.SendAsync("GET", toxics)
                  Raw.expectJson listed 200
                  Raw.expectSame (Raw.json listed) $"[{expected}]" "listed"
                  let! proxy = subject.SendAsync("GET", "/proxies/p")
                  let inside = Raw.json(proxy)["toxics"] |> Option.ofObj |> Option.get
                  Raw.expectSame inside $"[{expected}]" "in the proxy"
              })

          test "none exist at first" (fun subject ->
              task {
                  let! listed = subject.SendAsync("GET", toxics)
                  Raw.expectJson listed 200
                  Raw.expectSame (Raw.json listed) "[]" "toxics"
              })

          test "upstream ones are listed first, each direction in the order of adding" (fun subject ->
              task {
                  for name, stream in [ "d1", "downstream"; "u1", "upstream"; "d2", "downstream"; "u2", "upstream" ] do
                      let! added = subject.SendAsync("POST", toxics, $$"""{"name":"{{name}}","type":"noop","stream":"{{stream}}"}""")
                      Raw.expectJson added 200

                  let! listed = subject.SendAsync("GET", toxics)
                  Expect.equal (names listed) [ "u1"; "u2"; "d1"; "d2" ] "toxics"
              })

          test "name, stream and toxicity have defaults, for null, too" (fun subject ->
              task {
                  let body = """{"type":"noop","name":null,"stream":null,"toxicity":null,"attributes":null}"""
                  let! added = subject.SendAsync("POST", toxics, body)

                  Raw.expectSame
                      (Raw.json added)
                      """{"attributes":{},"name":"noop_downstream","type":"noop","stream":"downstream","toxicity":1}"""
                      "added"
              })

          test "the stream is case-insensitive, and returned as it was written" (fun subject ->
              task {
                  let! added = subject.SendAsync("POST", toxics, """{"type":"noop","stream":"UpStream"}""")
                  Raw.expectJson added 200
                  Expect.equal (field added "stream") "UpStream" "stream"
                  Expect.equal (field added "name") "noop_UpStream" "name"
                  let! _ = subject.SendAsync("POST", toxics, """{"type":"noop"}""")
                  let! listed = subject.SendAsync("GET", toxics)
                  Expect.equal (names listed) [ "noop_UpStream"; "noop_downstream" ] "it is an upstream one"
              })

          test "keys are case-insensitive, and unknown ones are ignored" (fun subject ->
              task {
                  let body =
                      """{"NAME":"t","Type":"latency","STREAM":"upstream","Toxicity":0.5,"Attributes":{"LATENCY":7,"other":"x"},"x":1}"""

                  let! added = subject.SendAsync("POST", toxics, body)

                  Raw.expectSame
                      (Raw.json added)
                      """{"attributes":{"latency":7,"jitter":0},"name":"t","type":"latency","stream":"upstream","toxicity":0.5}"""
                      "added"
              })

          test "an unknown type is 400, and types are case-sensitive" (fun subject ->
              task {
                  for kind in [ "\"nonsense\""; "\"\""; "\"Latency\""; "null" ] do
                      let! reply = subject.SendAsync("POST", toxics, $$"""{"type":{{kind}}}""")
                      Raw.expectError reply 400 "invalid toxic type"
              })

          test "an unknown stream is 400, before the type is checked" (fun subject ->
              task {
                  for stream in [ "sideways"; "" ] do
                      let! reply = subject.SendAsync("POST", toxics, $$"""{"type":"nonsense","stream":"{{stream}}"}""")
                      Raw.expectError reply 400 "stream was invalid, can be either upstream or downstream"
              })

          test "an existing name is 409, in the other stream, too, and before attributes are checked" (fun subject ->
              task {
                  let! _ = subject.SendAsync("POST", toxics, """{"name":"t","type":"noop","stream":"upstream"}""")
                  let! reply = subject.SendAsync("POST", toxics, """{"name":"t","type":"latency","attributes":{"latency":"x"}}""")
                  Raw.expectError reply 409 "toxic already exists"
              })

          test "a body that is not valid JSON is 400, and nothing is added" (fun subject ->
              task {
                  for body in
                      [ ""
                        "[]"
                        "{"
                        """{"type":1}"""
                        """{"type":"noop","name":{}}"""
                        """{"type":"noop","stream":true}"""
                        """{"type":"noop","toxicity":"1"}"""
                        """{"type":"noop","toxicity":1e39}"""
                        """{"type":"noop","attributes":[]}"""
                        """{"type":"noop","attributes":1}""" ] do
                      let! reply = subject.SendAsync("POST", toxics, body)
                      Raw.expectBadBody reply

                  let! listed = subject.SendAsync("GET", toxics)
                  Expect.equal (names listed) [] "toxics"
              })

          test "a missing one is 404" (fun subject ->
              task {
                  for method in [ "GET"; "DELETE"; "PATCH"; "POST" ] do
                      let! reply = subject.SendAsync(method, toxics + "/none", "{}")
                      Raw.expectError reply 404 "toxic not found"
              })

          test "a deleted one does not exist, and the others keep their order" (fun subject ->
              task {
                  for name in [ "a"; "b"; "c" ] do
                      let! _ = subject.SendAsync("POST", toxics, $$"""{"name":"{{name}}","type":"noop"}""")
                      ()

                  let! deleted = subject.SendAsync("DELETE", toxics + "/b")
                  Expect.equal deleted.Status 204 "status"
                  Expect.equal deleted.Body "" "body"
                  let! listed = subject.SendAsync("GET", toxics)
                  Expect.equal (names listed) [ "a"; "c" ] "toxics"
              })

          test "an update changes only its fields, by PATCH and by POST" (fun subject ->
              task {
                  let! _ = subject.SendAsync("POST", toxics, """{"name":"t","type":"latency","attributes":{"latency":1,"jitter":2}}""")

                  for method, body, latency, jitter, toxicity in
                      [ "PATCH", """{"attributes":{"latency":10}}""", 10, 2, "1"
                        "POST", """{"toxicity":0.25}""", 10, 2, "0.25"
                        "PATCH", """{"ATTRIBUTES":{"Jitter":3},"toxicity":null}""", 10, 3, "0.25"
                        "PATCH", """{"attributes":null}""", 10, 3, "0.25"
                        "POST", "{}", 10, 3, "0.25"
                        "PATCH", "null", 10, 3, "0.25"
                        "PATCH", """{"attributes":{"latency":0,"jitter":null},"toxicity":1}""", 0, 3, "1" ] do
                      let! reply = subject.SendAsync(method, toxics + "/t", body)
                      Raw.expectJson reply 200

                      Raw.expectSame
                          (Raw.json reply)
                          $$"""{"attributes":{"latency":{{latency}},"jitter":{{jitter}}},"name":"t","type":"latency","stream":"downstream","toxicity":{{toxicity}}}"""
                          body
              })

          test "an update does not change name, type and stream" (fun subject ->
              task {
                  let! _ = subject.SendAsync("POST", toxics, """{"name":"t","type":"timeout"}""")
                  let! reply = subject.SendAsync("PATCH", toxics + "/t", """{"name":"u","type":"latency","stream":"upstream"}""")
                  Expect.equal (field reply "name") "t" "name"
                  Expect.equal (field reply "type") "timeout" "type"
                  Expect.equal (field reply "stream") "downstream" "stream"
              })

          test "an update that is not valid JSON is 400" (fun subject ->
              task {
                  let! _ = subject.SendAsync("POST", toxics, """{"name":"t","type":"latency","attributes":{"latency":5}}""")

                  for body in
                      [ ""
                        "[]"
                        "{"
                        """{"attributes":{"latency":"5"}}"""
                        """{"attributes":{"latency":1.5}}"""
                        """{"attributes":[1]}"""
                        """{"toxicity":"x","attributes":{}}""" ] do
                      let! reply = subject.SendAsync("PATCH", toxics + "/t", body)
                      Raw.expectBadBody reply

                  let! fetched = subject.SendAsync("GET", toxics + "/t")
                  let attributes = Raw.json(fetched)["attributes"] |> Option.ofObj |> Option.get
                  Raw.expectSame attributes """{"latency":5,"jitter":0}""" "attributes"
              }) ]
