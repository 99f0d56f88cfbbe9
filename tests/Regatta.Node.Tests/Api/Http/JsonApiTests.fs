/// The API as JSON over HTTP, by the Connect protocol.
module Regatta.Node.Tests.JsonApiTests

open System
open System.Buffers.Binary
open System.IO
open System.Net
open System.Net.Http
open System.Text
open System.Text.Json
open System.Threading
open Expecto

let private base64 (text: string) = Convert.ToBase64String(Encoding.UTF8.GetBytes text)

let private client () = new HttpClient(new SocketsHttpHandler(UseProxy = false))

let private request (node: RunningNode) (method: string) (kind: string) (body: byte array) =
    let content = new ByteArrayContent(body)
    content.Headers.ContentType <- Headers.MediaTypeHeaderValue kind
    new HttpRequestMessage(HttpMethod.Post, $"{node.Node.RestAddress}/{method}", Content = content)

let private send (request: HttpRequestMessage) =
    task {
        use http = client ()
        use! reply = http.SendAsync request
        let! body = reply.Content.ReadAsStringAsync()
        return reply.StatusCode, JsonDocument.Parse(body).RootElement
    }

let private call node method (json: string) = send (request node method "application/json" (Encoding.UTF8.GetBytes json))

let private text (element: JsonElement) (name: string) = string (element.GetProperty(name).GetString())

let private refused (expected: HttpStatusCode) code (reason: string) (status: HttpStatusCode, body: JsonElement) =
    Expect.equal (status, text body "code") (expected, code) $"%O{body}"
    let detail = body.GetProperty("details").EnumerateArray() |> Seq.exactlyOne
    Expect.equal (text detail "type", text (detail.GetProperty "debug") "domain") ("google.rpc.ErrorInfo", "regatta") "the details"
    Expect.stringContains (text body "message") reason "the reason"

/// A stream's messages, one after the other.
let private next (stream: Stream) =
    task {
        let header = Array.zeroCreate 5
        do! stream.ReadExactlyAsync(header.AsMemory())
        let body = Array.zeroCreate (int (BinaryPrimitives.ReadUInt32BigEndian(ReadOnlySpan(header, 1, 4))))
        do! stream.ReadExactlyAsync(body.AsMemory())
        return header[0], JsonDocument.Parse(body).RootElement
    }

let private framed (json: string) =
    let body = Encoding.UTF8.GetBytes json
    let frame = Array.zeroCreate (5 + body.Length)
    BinaryPrimitives.WriteUInt32BigEndian(frame.AsSpan 1, uint32 body.Length)
    body.CopyTo(frame, 5)
    frame

let private table = base64 "t"
let private put key = $$"""{"table": "{{table}}", "key": "{{base64 key}}", "value": "{{base64 "v"}}"}"""

let tests =
    testList
        "the API as JSON"
        [ Nodes.test "writes and reads, and says what is wrong" (fun () ->
              Nodes.using [ "tables.names", "t" ] (fun node ->
                  task {
                      let! status, written = call node "regatta.v1.KV/Put" (put "a")
                      Expect.equal (status, text (written.GetProperty "header") "revision") (HttpStatusCode.OK, "1") "written"
                      let! _, read = call node "regatta.v1.KV/Range" $$"""{"table": "{{table}}", "key": "{{base64 "a"}}"}"""
                      Expect.equal (text (read.GetProperty("kvs").[0]) "value") (base64 "v") "read"
                      let! missing = call node "regatta.v1.KV/Range" $$"""{"table": "{{base64 "none"}}", "key": "YQ=="}"""
                      refused HttpStatusCode.NotFound "not_found" "table not found" missing
                      let! unknown = call node "regatta.v1.KV/Range" """{"tabel": "x"}"""
                      refused HttpStatusCode.BadRequest "invalid_argument" "Unknown field: tabel" unknown
                      let! comma = call node "regatta.v1.KV/Range" """{"key": "",}"""
                      refused HttpStatusCode.BadRequest "invalid_argument" "RangeRequest: trailing comma at line 1, column 12" comma
                      let! nowhere = call node "regatta.v1.KV/Rnage" "{}"
                      refused HttpStatusCode.NotImplemented "unimplemented" "/regatta.v1.KV/Rnage" nowhere
                  }))

          Nodes.test "streams changes as they come" (fun () ->
              Nodes.using [ "tables.names", "t" ] (fun node ->
                  task {
                      use http = client ()
                      let watch = $$$"""{"create": {"watchId": "1", "table": "{{{table}}}", "key": "AA==", "rangeEnd": "AA=="}}"""
                      use watchRequest = request node "regatta.v1.KV/Watch" "application/connect+json" (framed watch)
                      use! reply = http.SendAsync(watchRequest, HttpCompletionOption.ResponseHeadersRead)
                      use! stream = reply.Content.ReadAsStreamAsync()
                      let! _, created = next stream
                      Expect.isTrue (created.GetProperty("created").GetBoolean()) "it begins"

                      for key in [ "a"; "b" ] do
                          let! _ = node.Put("t", key, "v")
                          let! flags, message = next stream
                          let changed = message.GetProperty("events").[0].GetProperty "kv"
                          Expect.equal (flags, text changed "key") (0uy, base64 key) "the change"
                  }))

          Nodes.test "a stream that is refused ends with the reason" (fun () ->
              Nodes.using [] (fun node ->
                  task {
                      use http = client ()
                      let history = $$"""{"table": "{{table}}", "key": "YQ=="}"""
                      use! reply = http.SendAsync(request node "regatta.v1ext.History/Key" "application/connect+json" (framed history))
                      use! stream = reply.Content.ReadAsStreamAsync()
                      let! flags, last = next stream
                      Expect.equal (flags, text (last.GetProperty "error") "code") (2uy, "not_found") "the last message"
                  }))

          Nodes.test "web pages of others cannot call it" (fun () ->
              Nodes.using [ "tables.names", "t" ] (fun node ->
                  task {
                      // A browser sends this without asking first.
                      let! simple = send (request node "regatta.v1.KV/Put" "text/plain" (Encoding.UTF8.GetBytes(put "a")))
                      refused HttpStatusCode.BadRequest "invalid_argument" "content-type" simple
                      // A page whose name was resolved to this machine.
                      let rebound = request node "regatta.v1.KV/Put" "application/json" (Encoding.UTF8.GetBytes(put "a"))
                      rebound.Headers.Host <- "pages.example.com"
                      let! answer = send rebound
                      refused HttpStatusCode.Forbidden "permission_denied" "localhost" answer
                      let! found = node.Get("t", "a")
                      Expect.isNone found "nothing was written"
                  }))

          Nodes.test "the same rules apply as to other clients" (fun () ->
              Nodes.using [ "tables.names", "t" ] (fun node ->
                  task {
                      let! _, created = call node "regatta.v1ext.Access/CreateToken" """{"who": "root"}"""

                      let asRoot method (json: string) =
                          let request = request node method "application/json" (Encoding.UTF8.GetBytes json)
                          request.Headers.Authorization <- Headers.AuthenticationHeaderValue("Bearer", text created "token")
                          send request

                      let! status, _ = asRoot "regatta.v1ext.Access/Grant" """{"who": "root", "tables": "*", "admin": true}"""
                      Expect.equal status HttpStatusCode.OK "the first rule"
                      let! anonymous = call node "regatta.v1.KV/Put" (put "a")
                      refused HttpStatusCode.Unauthorized "unauthenticated" "" anonymous
                      let! status, _ = asRoot "regatta.v1.KV/Put" (put "a")
                      Expect.equal status HttpStatusCode.OK "who may"
                  })) ]
