/// The HTTP APIs through nginx. ConsoleTests uses it with a browser.
module ProxyTests

open System
open System.Net.Http
open System.Net.Http.Headers
open Expecto
open Regatta.Cli.Running
open Regatta.Testing.Nodes
open Workspace

let private proxyTest name (body: Shell -> Proxy.Nginx -> unit) =
    oneSiteWith "--rest.allowed-hosts Config.example.com,regatta" name (fun shell ->
        use nginx = new Proxy.Nginx(shell.Rest)
        body shell nginx)

let private content (mediaType: string) (text: string) = new StringContent(text, MediaTypeHeaderValue mediaType)

let private hosts =
    proxyTest "both APIs accept only the allowed host names" (fun shell nginx ->
        for url in [ shell.Rest; nginx.GuideUrl ] do
            for host, status in [ "config.example.com:81", 200; "localhost", 200; "evil.test", 403; "config.example.com.evil.test", 403 ] do
                let headers = [ "Host", host; "X-Forwarded-Host", "localhost" ]
                let call = Web.send HttpMethod.Post $"{url}/regatta.v1.Tables/List" headers (content "application/json" "{}")
                Expect.equal (Web.status $"{url}/v1/kv/default" headers, call.Status) (status, status) $"{host} at {url}"

        shell.ExpectFailure(ExitCode.Usage, "leader --data-dir ~/other --rest.allowed-hosts *.example.com", "is not a host name"))

let private conditions =
    proxyTest "the ETag of a compressed value serves conditional writes and waiting reads" (fun _ nginx ->
        for url in [ nginx.GuideUrl; nginx.UntunedUrl ] do
            let key = $"{url}/v1/kv/default/k"
            Web.put key [] (String('x', 1000)) |> ignore
            let tag = (Web.get key []).ETag
            let waiting = $"{key}?wait=20ms&etag={Uri.EscapeDataString tag}"
            Expect.stringStarts tag "W/" "nginx has compressed the value"
            Expect.equal (Web.status waiting []) 304 "the ETag in the query"
            Expect.equal (Web.status $"{nginx.GuideUrl}/v1/kv/default/k?wait=20ms" [ "If-None-Match", tag ]) 304 "the ETag in the header"
            Expect.equal [ for value in [ "1"; "2" ] -> (Web.put key [ "If-Match", tag ] value).Status ] [ 200; 412 ] "two writes"
            Expect.equal ((Web.get key []).Text, (Web.get waiting []).Text) ("1", "1") "nothing comes from the cache")

let private streams =
    proxyTest "watches of both APIs deliver a change while they are open" (fun shell nginx ->
        for url in [ nginx.GuideUrl; nginx.UntunedUrl ] do
            let create = """{"create":{"watchId":1,"table":"ZGVmYXVsdA==","key":"aw=="}}"""
            let frame = content "application/connect+json" ("\000\000\000\000" + string (char create.Length) + create)
            use frames = Web.start HttpMethod.Post $"{url}/regatta.v1.KV/Watch" [] frame
            use events = Web.start HttpMethod.Get $"{url}/v1/watch/default?key=k" [] null
            shell.Do "kv put k purple"

            for response, value in [ frames, "cHVycGxl"; events, "purple" ] do
                let body, buffer = response.Content.ReadAsStream(), Array.zeroCreate<byte> 4096
                let mutable received = ""

                while not (received.Contains value) do
                    let count = wait (body.ReadAtLeastAsync(Memory buffer, 1).AsTask())
                    received <- received + Text.Encoding.Latin1.GetString(buffer, 0, count))

let private keys =
    proxyTest "the guide's configuration passes unusual keys and the largest value unchanged" (fun shell nginx ->
        for path in [ "a//b"; "c%2F..%2Fd"; "e%252F%3F+" ] do
            Web.put $"{nginx.GuideUrl}/v1/kv/default/{path}" [] "1" |> ignore

        Expect.equal shell.Keys "a//b=1 c/../d=1 e%2F?+=1" "the keys"
        Expect.equal (Web.put $"{nginx.GuideUrl}/v1/kv/default/large" [] (String('x', 2 <<< 20))).Status 200 "2 MiB")

let all = testList "through nginx" [ hosts; conditions; streams; keys ]
