module Proxies

open System
open System.Net
open System.Net.Sockets
open System.Threading
open Expecto
open Regatta.Security.Connections
open Regatta.Testing
open Listeners

let private read (url: string) (exclusions: string) =
    let variables = Map [ "HTTPS_PROXY", url; "no_proxy", exclusions ]
    nonNull (HttpsProxy.Read(fun name -> variables.TryFind name |> Option.toObj))

let private urlOf proxy = $"http://me:s%%33c/r@t@127.0.0.1:{portOf proxy}/"
let private dialer (clock: Clock) url = Dialer(phaseTimeout, clock, Proxy = read url "", Resolver = resolvingTo [ IPAddress.Loopback ])
let private established = "HTTP/1.0 200 Connection established\r\nVia: test\r\n\r\n"

/// A multicast address, to which TCP fails without sending a packet.
let private unreachable = "224.0.0.1:8444"

let private exclusions =
    testCase "is not used for loopback, nor for the names, addresses and networks in NO_PROXY" (fun () ->
        let proxy =
            read
                "proxy:3128"
                "a.test, .B.test,*.c.test,d.test:443,e.test:1,10.0.0.0/8,192.0.2.1,192.0.2.2:1,192.0.2.3:443,fd00::/8,2001:db8::1"

        let proxied (proxy: HttpsProxy) = List.filter (fun host -> proxy.AppliesTo(DnsEndPoint(host, 443)))
        Expect.isEmpty (proxied proxy [ "localhost"; "eu.localhost"; "127.0.0.9"; "[::1]" ]) "loopback"
        Expect.isEmpty (proxied proxy [ "a.test"; "x.a.test."; "b.test"; "x.c.test"; "d.test" ]) "names"
        Expect.isEmpty (proxied proxy [ "10.1.2.3"; "192.0.2.1"; "192.0.2.3"; "[fd00::5]"; "[2001:db8::1]" ]) "addresses"
        let others = [ "nota.test"; "a.test.evil"; "e.test"; "11.0.0.1"; "192.0.2.2"; "[2001:db8::2]" ]
        Expect.equal (proxied proxy others) others "other hosts"
        Expect.isEmpty (proxied (read "proxy:3128" "*") others) "a star")

let private tunnel =
    case "gets the target and the credentials, and then carries the TLS handshake of a call" (fun () ->
        task {
            use proxy = listen ()
            let clock = Clock()
            let calling = callFailure clock (read (urlOf proxy) "") $"https://{unreachable}"
            use! socket = proxy.AcceptSocketAsync()
            let! request = receive socket
            Expect.stringStarts request $"CONNECT {unreachable} HTTP/1.1\r\n" "the target"
            Expect.stringContains request ("Proxy-Authorization: Basic " + Convert.ToBase64String "me:s3c/r@t"B) "the credentials"
            send socket established
            let! hello = receive socket
            Expect.equal hello[0] '\x16' "a TLS record"
            socket.Close()
            let! failure = calling
            Expect.stringStarts failure "through HTTPS_PROXY: TLS handshake failed" "the error"
        })

let private plaintext =
    case "is not used without TLS" (fun () ->
        task {
            let! failure = callFailure (Clock()) (read "socks5://proxy" "") $"http://{unreachable}"
            Expect.stringStarts failure "TCP connection failed" "the error"
        })

let private requests =
    case "is used for HTTP requests to https:// URLs only" (fun () ->
        task {
            use client = new Http.HttpClient(HttpHandlers.Create(read "socks5://proxy" ""))

            for scheme, expected in [ "https", "through HTTPS_PROXY"; "http", "TCP connection failed" ] do
                let! request = Tasks.Task.WhenAny [| client.GetAsync $"{scheme}://{unreachable}" |]
                Expect.stringStarts (ConnectException.Describe((nonNull request.Exception).InnerExceptions[0])) expected scheme
        })

let private fallbacks =
    [ for fault, reply in [ "refuses", "HTTP/1.1 403 Forbidden\r\n\r\n"; "hangs", ""; "intercepts TLS", established ] ->
          case $"that {fault} is bypassed" (fun () ->
              task {
                  use proxy = listen ()
                  use server = listen ()
                  let clock = Clock()

                  let handshake (socket: Socket) (_: CancellationToken) =
                      task {
                          if proxy.LocalEndpoint.Equals socket.RemoteEndPoint then raise (ConnectException(ConnectPhase.Tls, "unknown CA"))
                          return socket
                      }

                  let connecting =
                      (dialer clock (urlOf proxy)).ConnectAsync<Socket>(DnsEndPoint("eu.test", portOf server), handshake, noCancel)

                  use! accepted = proxy.AcceptSocketAsync()
                  let! _ = receive accepted
                  if reply = "" then do! clock.Expire(phaseTimeout / 3.) else send accepted reply
                  use! socket = connecting
                  Expect.equal socket.RemoteEndPoint server.LocalEndpoint "the address"
              }) ]

let private errors =
    case "and the direct route are both named in an error, but the password is not" (fun () ->
        task {
            use proxy = listen ()
            use closed = Ports.Take()
            let connect url = failureOf ((dialer (Clock()) url).ConnectAsync(DnsEndPoint("eu.test", closed.Base), noCancel))
            let expected reason = $"through HTTPS_PROXY: {reason}; directly: connection refused"

            for reply, reason in
                [ "HTTP/1.1 407 s3c/r@t is wrong\r\n\r\n", "the proxy returned 407, so check the user and password"
                  "SSH-2.0\r\n\r\n", "the proxy does not speak HTTP"
                  String('x', 16 <<< 10), "the proxy's reply is too long"
                  "HTTP/1.1 200", "connection closed" ] do
                let connecting = connect (urlOf proxy)
                use! accepted = proxy.AcceptSocketAsync()
                let! _ = receive accepted
                send accepted reply
                accepted.Close()
                let! failure = connecting
                Expect.equal failure (expected $"CONNECT request failed: {reason}") "the error"

            for url in [ "socks5://me:secret@proxy:1080"; "http://me:secret" ] do
                let! failure = connect url
                Expect.equal failure (expected "it must have the form http://[USER:PASSWORD@]HOST:PORT") url
        })

let tests = testList "the proxy" ([ exclusions; tunnel; plaintext; requests; errors ] @ fallbacks)
