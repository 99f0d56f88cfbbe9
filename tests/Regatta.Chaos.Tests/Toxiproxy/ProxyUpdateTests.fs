module Regatta.Chaos.Tests.Toxiproxy.ProxyUpdateTests

open System.Net
open System.Net.Sockets
open Expecto

let private field (reply: RawReply) (name: string) = Raw.json(reply)[name] |> string

let private create (subject: Subject) =
    task {
        let! created =
            subject.SendAsync("POST", "/proxies", $$"""{"name":"p","listen":"{{subject.Reserve()}}","upstream":"127.0.0.1:9"}""")

        Raw.expectJson created 201
        return field created "listen"
    }

let private listens (address: string) =
    task {
        try
            use! socket = Wire.connect address
            return socket.Connected
        with :? SocketException ->
            return false
    }

let tests =
    testList
        "proxy updates"
        [ Subject.test "POST equals PATCH, and missing fields are unchanged" (fun subject ->
              task {
                  let! listen = create subject

                  for method in [ "PATCH"; "POST" ] do
                      for body in [ "{}"; "null"; """{"other":1}"""; """{"listen":null,"enabled":null}""" ] do
                          let! reply = subject.SendAsync(method, "/proxies/p", body)
                          Raw.expectJson reply 200
                          Expect.equal (field reply "listen") listen "listen"
                          Expect.equal (field reply "upstream") "127.0.0.1:9" "upstream"
                          Expect.equal (field reply "enabled") "true" "enabled"
              })

          Subject.test "the name is ignored" (fun subject ->
              task {
                  let! _ = create subject
                  let! reply = subject.SendAsync("PATCH", "/proxies/p", """{"name":"q"}""")
                  Raw.expectJson reply 200
                  Expect.equal (field reply "name") "p" "name"
                  let! other = subject.SendAsync("GET", "/proxies/q")
                  Raw.expectError other 404 "proxy not found"
              })

          Subject.test "a disabled one does not listen, and has the same port when enabled again" (fun subject ->
              task {
                  let! listen = create subject
                  let! disabled = subject.SendAsync("PATCH", "/proxies/p", """{"enabled":false}""")
                  Expect.equal (field disabled "enabled") "false" "disabled"
                  let! isListening = listens listen
                  Expect.isFalse isListening "disabled"
                  let! enabled = subject.SendAsync("PATCH", "/proxies/p", """{"enabled":true}""")
                  Expect.equal (field enabled "enabled") "true" "enabled"
                  Expect.equal (field enabled "listen") listen "the same port"
                  let! isListening = listens listen
                  Expect.isTrue isListening "enabled"
              })

          Subject.test "a new listen address replaces the old one" (fun subject ->
              task {
                  let! listen = create subject
                  let! reply = subject.SendAsync("PATCH", "/proxies/p", """{"listen":"127.0.0.1:0"}""")
                  Raw.expectJson reply 200
                  let moved = field reply "listen"
                  Expect.equal (field reply "enabled") "true" "enabled"
                  Expect.notEqual moved listen "listen"
                  let! old = listens listen
                  Expect.isFalse old "the old one"
                  let! isListening = listens moved
                  Expect.isTrue isListening "the new one"
              })

          Subject.test "a new address for one that is disabled is kept until it is enabled" (fun subject ->
              task {
                  let! _ = create subject
                  let! _ = subject.SendAsync("PATCH", "/proxies/p", """{"enabled":false}""")
                  let! reply = subject.SendAsync("PATCH", "/proxies/p", """{"listen":"127.0.0.1:0","upstream":"127.0.0.1:10"}""")
                  Expect.equal (field reply "listen") "127.0.0.1:0" "listen"
                  Expect.equal (field reply "upstream") "127.0.0.1:10" "upstream"
                  let! enabled = subject.SendAsync("PATCH", "/proxies/p", """{"enabled":true}""")
                  Expect.notEqual (field enabled "listen") "127.0.0.1:0" "resolved"
              })

          Subject.test "one that cannot listen at its new address is 500, and is then disabled with that address" (fun subject ->
              task {
                  use occupied = new TcpListener(IPAddress.Loopback, 0)
                  occupied.Start()
                  let! _ = create subject
                  let! reply = subject.SendAsync("PATCH", "/proxies/p", $$"""{"listen":"{{occupied.LocalEndpoint}}"}""")
                  Expect.equal reply.Status 500 "status"
                  let! fetched = subject.SendAsync("GET", "/proxies/p")
                  Expect.equal (field fetched "enabled") "false" "enabled"
                  Expect.equal (field fetched "listen") (string occupied.LocalEndpoint) "listen"
              })

          Subject.test "an invalid address is 500 and changes nothing" (fun subject ->
              task {
                  let! listen = create subject
                  let! reply = subject.SendAsync("PATCH", "/proxies/p", """{"listen":"nonsense","enabled":false}""")
                  Expect.equal reply.Status 500 "status"
                  let! fetched = subject.SendAsync("GET", "/proxies/p")
                  Expect.equal (field fetched "listen") listen "listen"
                  Expect.equal (field fetched "enabled") "true" "enabled"
              })

          Subject.test "a body that is not valid JSON is 400 and changes nothing" (fun subject ->
              task {
                  let! listen = create subject

                  for body in [ ""; "[]"; "{"; """{"enabled":"false"}"""; """{"enabled":false,"upstream":7}"""; """{"name":1}""" ] do
                      let! reply = subject.SendAsync("PATCH", "/proxies/p", body)
                      Raw.expectBadBody reply

                  let! fetched = subject.SendAsync("GET", "/proxies/p")
                  Expect.equal (field fetched "enabled") "true" "enabled"
                  Expect.equal (field fetched "listen") listen "listen"
              })

          Subject.test "toxics are kept when a proxy is moved or disabled" (fun subject ->
              task {
                  let! _ = create subject
                  let! _ = subject.SendAsync("POST", "/proxies/p/toxics", """{"type":"noop"}""")
                  let! _ = subject.SendAsync("PATCH", "/proxies/p", """{"listen":"127.0.0.1:0","enabled":false}""")
                  let! toxic = subject.SendAsync("GET", "/proxies/p/toxics/noop_downstream")
                  Raw.expectJson toxic 200
              }) ]
