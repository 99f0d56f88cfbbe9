/// The attacks of `HostileClient` on the HTTP API.
module Regatta.EndToEnd.Tests.HostileHttp

open System
open System.Net.Sockets
open System.Text
open System.Threading
open System.Threading.Tasks
open Regatta.Testing

let private duration = TimeSpan.FromSeconds 1.5

/// Sends a request on each of many connections, reads nothing, and then drops them.
let private flood port count (request: Random -> byte array list) (random: Random) (stop: CancellationToken) : Task =
    let sendOnConnection (parts: byte array list) : Task =
        task {
            use client = new RawClient(port)
            use over = CancellationTokenSource.CreateLinkedTokenSource stop
            over.CancelAfter duration

            try
                do! client.Connect over.Token

                for part in parts do
                    do! client.Send(part, over.Token)

                do! Task.Delay(Timeout.Infinite, over.Token)
            with
            | :? SocketException
            | :? OperationCanceledException -> ()
        }

    Task.WhenAll(Array.init count (fun _ -> sendOnConnection (request random)))

let private head (start: string) (headers: string list) =
    Encoding.Latin1.GetBytes(String.concat "\r\n" [ $"{start} HTTP/1.1"; "Host: localhost"; yield! headers; ""; "" ])

let private pick (random: Random) (choices: string) = Array.randomChoiceWith random (choices.Split ' ')

/// A request from parts that are almost valid.
let private malformed (table: string) (random: Random) =
    let id =
        String('0', 32)
        + pick random "-1--1-0 -1-f-9223372036854775807-2147483647 -0--0-0 -1--1-0.A -1--1-0.AB -1--1-0.YQ -1--1-0."

    let oddValue () = pick random (id + " " + id + "  % %0 %00 %ff %0d%0a .. // * \" W/ \"x\" , -1 0 1ms 99999999999999999999 999999999d ÿ")
    let query = pick random "prefix key cursor after limit wait ttl min_revision max_staleness %ff" + "=" + oddValue ()
    let path = pick random $"kv/{table} watch/{table} kv/{table}/odd{oddValue ()} kv/{oddValue ()}/odd"

    let header =
        pick random "If-Match If-None-Match Last-Event-ID regatta-session regatta-message Authorization Accept"
        + ": "
        + oddValue ()

    head (pick random "GET GET HEAD PUT DELETE" + $" /v1/{path}" + pick random $" ?{query}") [ header; "Content-Length: 0" ]

let attacks (port: int) (table: string) (largeKeys: string array) =
    let kv = $"/v1/kv/{table}"
    let body = Array.create 1_900_000 '"'B
    let large (random: Random) = pick random $"{kv}/{Array.randomChoiceWith random largeKeys} {kv}?prefix=large"

    let partial (random: Random) =
        match random.Next 3 with
        | 0 -> [ head $"PUT {kv}/part" [ "Content-Length: " + pick random "2000000 4000000000" ]; body ]
        | 1 -> [ head $"PUT {kv}/part" [ "Transfer-Encoding: chunked" ]; "7fffffff\r\n"B; body; body; body ]
        | _ ->
            [ head $"PUT {kv}/part" [ "Transfer-Encoding: chunked" ]
              Encoding.ASCII.GetBytes(pick random "x fffffffff 5" + "\r\n") ]

    let streamOrWrite (random: Random) =
        if random.Next 20 = 0 then
            [ head $"PUT {kv}/much" [ $"Content-Length: {body.Length}" ]; body ]
        else
            [ head $"GET /v1/watch/{table}" [] ]

    [ "HTTP: unread responses", flood port 200 (fun random -> List.replicate 5 (head $"GET {large random}" []))
      "HTTP: partial bodies", flood port 200 partial
      "HTTP: unread streams", flood port 200 streamOrWrite
      "HTTP: abandoned waits", flood port 600 (fun _ -> [ head $"GET {kv}/{largeKeys[0]}?wait=10m" [ "If-None-Match: *" ] ])
      "HTTP: malformed requests", flood port 200 (fun random -> List.init 20 (fun _ -> malformed table random)) ]
