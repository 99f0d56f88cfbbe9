module Regatta.Chaos.Tests.Toxiproxy.ProxyApiTests

open System.Net
open System.Net.Sockets
open Expecto

/// A proxy whose upstream does not listen.
let downProxy = """{"name":"p","listen":"127.0.0.1:0","upstream":"127.0.0.1:9","enabled":false}"""

let private downProxyReply = """{"name":"p","listen":"127.0.0.1:0","upstream":"127.0.0.1:9","enabled":false,"toxics":[]}"""

/// The replies' fields that are promised; a server may have more.
let private check (node: System.Text.Json.Nodes.JsonNode) (expected: string) what =
    let copy = node.DeepClone().AsObject()
    copy.Remove "Logger" |> ignore
    Raw.expectSame copy expected what

let tests =
    testList
        "proxies"
        [ Subject.test "none exist at first" (fun subject ->
              task {
                  let! reply = subject.SendAsync("GET", "/proxies")
                  Raw.expectJson reply 200
                  Raw.expectSame (Raw.json reply) "{}" "proxies"
              })

          Subject.test "a created one is returned with 201, shown, and listed by its name" (fun subject ->
              task {
                  let! created = subject.SendAsync("POST", "/proxies", downProxy)
                  Raw.expectJson created 201
                  check (Raw.json created) downProxyReply "made"
                  let! fetched = subject.SendAsync("GET", "/proxies/p")
                  Raw.expectJson fetched 200
                  check (Raw.json fetched) downProxyReply "shown"
                  let! listed = subject.SendAsync("GET", "/proxies")

                  match Raw.json(listed)["p"] with
                  | null -> failtest "it is not listed"
                  | node -> check node downProxyReply "listed"
              })

          Subject.test "one is enabled by default, and port 0 is resolved" (fun subject ->
              task {
                  let! created = subject.SendAsync("POST", "/proxies", """{"name":"p","listen":"127.0.0.1:0","upstream":"127.0.0.1:9"}""")
                  Raw.expectJson created 201
                  let node = Raw.json created
                  Expect.equal (string node["enabled"]) "true" "enabled"
                  let listen = IPEndPoint.Parse(string node["listen"])
                  Expect.equal listen.Address IPAddress.Loopback "host"
                  Expect.notEqual listen.Port 0 "port"
                  use! socket = Wire.connect (string node["listen"])
                  Expect.isTrue socket.Connected "somebody listens"
              })

          Subject.test "a host name is resolved, too" (fun subject ->
              task {
                  let! created = subject.SendAsync("POST", "/proxies", """{"name":"p","listen":"localhost:0","upstream":"127.0.0.1:9"}""")
                  Raw.expectJson created 201
                  Expect.stringStarts (Raw.json(created)["listen"] |> string) "127.0.0.1:" "listen"
              })

          Subject.testInProcess "an empty host means loopback" (fun subject ->
              task {
                  for name, listen in [ "a", "\"\""; "b", "\":0\""; "c", "null" ] do
                      let! created =
                          subject.SendAsync("POST", "/proxies", $$"""{"name":"{{name}}","listen":{{listen}},"upstream":"127.0.0.1:9"}""")

                      Raw.expectJson created 201
                      Expect.stringStarts (Raw.json(created)["listen"] |> string) "127.0.0.1:" listen
              })

          Subject.test "keys are case-insensitive, and unknown ones are ignored" (fun subject ->
              task {
                  let body = """{"NAME":"p","Listen":"127.0.0.1:0","uPstream":"127.0.0.1:9","ENABLED":false,"other":[{}],"toxics":[1]}"""
                  let! created = subject.SendAsync("POST", "/proxies", body)
                  Raw.expectJson created 201
                  check (Raw.json created) downProxyReply "made"
              })

          Subject.test "of repeated keys the last one counts, and null means missing" (fun subject ->
              task {
                  let body = """{"name":"q","listen":"127.0.0.1:0","upstream":"127.0.0.1:9","enabled":false,"Name":"p","enabled":null}"""

                  let! created = subject.SendAsync("POST", "/proxies", body)
                  Raw.expectJson created 201
                  check (Raw.json created) downProxyReply "made"
              })

          Subject.test "what follows the JSON value is ignored" (fun subject ->
              task {
                  let! created = subject.SendAsync("POST", "/proxies", downProxy + " {]")
                  Raw.expectJson created 201
              })

          Subject.test "names may have any characters" (fun subject ->
              task {
                  let body = downProxy.Replace("\"p\"", "\"a b?ä\"")
                  let! created = subject.SendAsync("POST", "/proxies", body)
                  Raw.expectJson created 201
                  let! fetched = subject.SendAsync("GET", "/proxies/a%20b%3F%C3%A4")
                  Raw.expectJson fetched 200
                  Expect.equal (Raw.json(fetched)["name"] |> string) "a b?ä" "name"
              })

          Subject.test "a missing or empty name or upstream is 400" (fun subject ->
              task {
                  for body, missing in
                      [ """{}""", "name"
                        """null""", "name"
                        """{"name":"","upstream":"a:1"}""", "name"
                        """{"name":"p"}""", "upstream"
                        """{"name":"p","upstream":""}""", "upstream" ] do
                      let! reply = subject.SendAsync("POST", "/proxies", body)
                      Raw.expectError reply 400 $"missing required field: {missing}"
              })

          Subject.test "a body that is not valid JSON is 400" (fun subject ->
              task {
                  for body in
                      [ ""
                        "x"
                        "[]"
                        "5"
                        "\"p\""
                        """{"name":5}"""
                        """{"name":"p","upstream":{}}"""
                        """{"name":"p","upstream":"a:1","listen":1}"""
                        """{"name":"p","upstream":"a:1","enabled":"yes"}"""
                        """{"name":"p","upstream":"a:1","enabled":1}"""
                        """{"name":"p","upstream":"a:1" """ ] do
                      let! reply = subject.SendAsync("POST", "/proxies", body)
                      Raw.expectBadBody reply
              })

          Subject.test "an existing name is 409" (fun subject ->
              task {
                  let! _ = subject.SendAsync("POST", "/proxies", downProxy)
                  let! again = subject.SendAsync("POST", "/proxies", downProxy)
                  Raw.expectError again 409 "proxy already exists"
              })

          Subject.test "a port in use is 500, and the proxy is not created" (fun subject ->
              task {
                  use occupied = new TcpListener(IPAddress.Loopback, 0)
                  occupied.Start()
                  let body = $$"""{"name":"p","listen":"{{occupied.LocalEndpoint}}","upstream":"127.0.0.1:9"}"""
                  let! reply = subject.SendAsync("POST", "/proxies", body)
                  Raw.expectError reply 500 $"listen tcp {occupied.LocalEndpoint}: bind: address already in use"
                  let! fetched = subject.SendAsync("GET", "/proxies/p")
                  Expect.equal fetched.Status 404 "status"
              })

          Subject.test "an invalid address is 500" (fun subject ->
              task {
                  for listen in [ "nonsense"; "127.0.0.1:port"; "127.0.0.1:65536"; "::1:80"; "127.0.0.1" ] do
                      let! reply =
                          subject.SendAsync("POST", "/proxies", $$"""{"name":"p","listen":"{{listen}}","upstream":"127.0.0.1:9"}""")

                      Expect.equal reply.Status 500 listen
                      Expect.stringContains reply.Body "listen tcp" listen
              })

          Subject.test "a deleted one does not exist" (fun subject ->
              task {
                  let! _ = subject.SendAsync("POST", "/proxies", downProxy)
                  let! deleted = subject.SendAsync("DELETE", "/proxies/p")
                  Expect.equal deleted.Status 204 "status"
                  Expect.equal deleted.Body "" "body"
                  let! again = subject.SendAsync("DELETE", "/proxies/p")
                  Raw.expectError again 404 "proxy not found"
              })

          Subject.test "a missing one is 404 for every request" (fun subject ->
              task {
                  for method, path in
                      [ "GET", ""
                        "DELETE", ""
                        "PATCH", ""
                        "POST", ""
                        "GET", "/toxics"
                        "POST", "/toxics"
                        "GET", "/toxics/t"
                        "DELETE", "/toxics/t"
                        "PATCH", "/toxics/t"
                        "POST", "/toxics/t" ] do
                      let! reply = subject.SendAsync(method, "/proxies/none" + path, "{}")
                      Raw.expectError reply 404 "proxy not found"
              }) ]
