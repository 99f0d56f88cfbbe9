/// Accept-Encoding on the HTTP port.
module Regatta.Scenario.Tests.HttpCompressionTests

open System
open System.IO
open System.IO.Compression
open System.Net.Http
open System.Threading.Tasks
open Expecto
open Regatta.Testing
open Regatta.Testing.Sites

let private largeValue = String.replicate 3000 "\"ä€<\n"
let private gzip = "Accept-Encoding", "gzip"
let private key = "/v1/kv/default/large"

let private send (node: Node) (verb: string, path: string, body: string) (headers: (string * string) list) =
    let request = new HttpRequestMessage(HttpMethod verb, node.Rest + path)
    if body <> "" then request.Content <- new StringContent(body, Headers.MediaTypeHeaderValue "application/json")

    for name, value in headers do
        request.Headers.TryAddWithoutValidation(name, value) |> ignore

    http.SendAsync(request, HttpCompletionOption.ResponseHeadersRead)

let private get path = "GET", path, ""
let private isCompressed (response: HttpResponseMessage) = response.Content.Headers.ContentEncoding.Contains "gzip"

let private textOf (response: HttpResponseMessage) =
    task {
        let! body = response.EnsureSuccessStatusCode().Content.ReadAsStreamAsync()

        use reader =
            new StreamReader(if isCompressed response then new GZipStream(body, CompressionMode.Decompress) :> Stream else body)

        return! reader.ReadToEndAsync()
    }

let private withValue name (body: Node -> Task<unit>) =
    onRealNodes name (fun fleet ->
        task {
            let! node = fleet.Leader()
            let! _ = node.Put("large", largeValue)
            do! body node
        })

let private answers =
    withValue "large answers are compressed as the q-values say, and have the same content" (fun node ->
        task {
            let! _ = node.Put("binary", String('\000', 50_000))
            let range = "POST", "/regatta.v1.KV/Range", """{"table":"ZGVmYXVsdA==","key":"bGFyZ2U="}"""

            for request in [ get key; get "/v1/kv/default"; range; get "/openapi.json"; get "/console/vendor/codemirror.js" ] do
                use! plain = send node request []
                use! compressed = send node request [ gzip ]
                let! texts = Task.WhenAll [ textOf plain; textOf compressed ]
                Expect.equal (isCompressed plain, isCompressed compressed, texts[0] = texts[1]) (false, true, true) $"{request}"
                Expect.all [ plain; compressed ] _.Headers.Vary.Contains("Accept-Encoding") $"Vary of {request}"

            for accepted, expected in
                [ "br, GZIP;q=0.5", true; "*", true; "br", false; "*, gzip;q=0", false; "gzip;q=0.5, identity", false; ";;=", false ] do
                use! response = send node (get "/metrics") [ "Accept-Encoding", accepted ]
                Expect.equal (int response.StatusCode, isCompressed response) (200, expected) accepted
        })

let private untouched =
    withValue "small and binary values, HEAD, watches and other calls are not compressed" (fun node ->
        task {
            let! _ = node.Put("small", String('x', 4000))
            let! _ = node.Put("binary", String('\000', 5000))
            let unlisted = "POST", "/regatta.v1.KV/Put", """{"table":"ZGVmYXVsdA==","key":"YmluYXJ5","prevKv":true}"""

            for request in [ get "/v1/kv/default/small"; get "/v1/kv/default/binary"; "HEAD", key, ""; unlisted ] do
                use! response = send node request [ gzip ]
                Expect.isGreaterThanOrEqual (response.Content.Headers.ContentLength.GetValueOrDefault()) 4000L $"{request}"

            use! watch = send node (get "/v1/watch/default?key=large") [ gzip ]
            use events = new StreamReader(watch.Content.ReadAsStream())
            let! _ = node.Put("large", largeValue + "changed")
            let mutable line = ""

            while not (line.Contains "changed") do
                let! next = events.ReadLineAsync().WaitAsync testTimeout
                line <- nonNull next
        })

let private conditions =
    withValue "the ETag of a compressed value is weak, and serves conditional reads and writes" (fun node ->
        task {
            use! plain = send node (get key) []
            use! compressed = send node (get key) [ gzip; "Range", "bytes=0-9" ]
            let strong, weak = string plain.Headers.ETag, string compressed.Headers.ETag
            Expect.equal (int compressed.StatusCode, weak) (200, "W/" + strong) "the whole value"

            for tag in [ strong; weak ] do
                use! revalidated = send node (get key) [ gzip; "If-None-Match", tag ]
                Expect.equal (int revalidated.StatusCode, string revalidated.Headers.ETag) (304, tag) "an unchanged value"
                Expect.sequenceEqual revalidated.Headers.Vary [ "Prefer"; "Accept-Encoding" ] "Vary"

            for expected in [ 200; 412 ] do
                use! written = send node ("PUT", key, "new") [ "If-Match", weak ]
                Expect.equal (int written.StatusCode) expected "a write"
        })

let tests = Tier.medium (testList "HTTP compression" [ answers; untouched; conditions ])
