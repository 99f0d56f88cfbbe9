/// Attacks without descriptors: on the HTTP routes, and on the framing of each port. `HostileClient` has the floods of connections.
module Regatta.Scenario.Tests.Fuzzing.PortAttacks

open System
open System.Net
open System.Net.Security
open System.Text.Json
open Regatta.Scenario.Tests.Fuzzing.Draw
open Regatta.Scenario.Tests.Fuzzing.MethodAttacks
open Regatta.Scenario.Tests.Fuzzing.Requests

/// Calls an operation of the OpenAPI document with odd parameters.
let route (document: JsonElement) (draw: Random) =
    let path = draw.Of [ for path in document.GetProperty("paths").EnumerateObject() -> path ]
    let operation = draw.Of [ for operation in path.Value.EnumerateObject() -> operation ]

    let arguments (place: string) =
        [ for parameter in operation.Value.GetProperty("parameters").EnumerateArray() do
              if parameter.GetProperty("in").ValueEquals place then
                  let name = string (parameter.GetProperty "name")

                  if draw.Percent 10 then name, oddArgument draw
                  elif name = "prefix" then name, "k"
                  elif parameter.GetProperty("required").GetBoolean() then name, "1" ]

    let usually text = if draw.Percent 85 then text else oddArgument draw
    let query = String.concat "&" [ for name, value in arguments "query" -> $"{name}={value}" ]
    let verb = operation.Name.ToUpperInvariant()

    let head =
        { Version = HttpVersion.Version11
          Verb = verb
          Target = path.Name.Replace("{table}", usually "default").Replace("{key}", usually "key") + "?" + query
          Headers = arguments "header" @ oddHeaders draw }

    let body = Array.create (if verb = "PUT" then draw.Size() else 0) (byte (draw.Next 256))

    let request =
        { Caller = callerAt draw Rest
          Port = Rest
          Protocol = Http head
          Body = body
          Patience = shortPatience }

    { Name = $"{request.Caller} at Rest: {verb} {path.Name}"
      Requests = fun _ -> [ request ] }

/// A handshake between nodes, and further frames. See `Frame` and `Hello` in Regatta.Transport.
let private raftFrames (draw: Random) =
    let frame (kind: int) (body: byte array) =
        Array.concat [ BitConverter.GetBytes body.Length; Array.zeroCreate 12; [| byte kind; 0uy |]; body ]

    let names = "home\000"B

    let hello =
        [ "RGTA"B
          BitConverter.GetBytes(uint16 Regatta.Core.WireVersion.Current)
          BitConverter.GetBytes(uint16 names.Length)
          names
          BitConverter.GetBytes(draw.Of [ 2UL; draw.Boundary() ])
          BitConverter.GetBytes 1L
          Array.zeroCreate 49 ]

    frame 1 (Array.concat hello), frame (draw.Next 12 + draw.Of [ 0; 128 ]) (draw.Noise(draw.UpTo 1000))

let private http2Frames (draw: Random) =
    Array.append http2Preface (http2Frame 4 0 0 [||]),
    http2Frame (draw.Next 11) (draw.Of [ 0; 0; 1; 4 ]) (draw.Next 2) (draw.Noise(draw.Of [ 0; 4; 5; 6; 8; 200 ]))

let private http1Chunks (draw: Random) =
    let start =
        draw.Of [ "PUT /v1/kv/default/key"; "POST /v3/kv/range"; "POST /regatta.v1.KV/Range"; "GET /" + oddArgument draw ]

    utf8 $"{start} HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nTransfer-Encoding: chunked\r\n\r\n", "1\r\n[\r\n"B

/// Sends the opening of a protocol, and then many copies of one frame.
let framing (draw: Random) =
    let port = draw.Of [ Clients; Etcd; Replication; Rest; Raft; Raft ]

    let name, protocol, (opening, frame) =
        if port = Raft then "Raft frames", SslApplicationProtocol.Http2, raftFrames draw
        elif draw.Percent 50 then "HTTP/2 frames", SslApplicationProtocol.Http2, http2Frames draw
        else "HTTP/1.1 chunks", SslApplicationProtocol.Http11, http1Chunks draw

    let body = Array.concat (opening :: List.replicate (draw.UpTo(500_000 / frame.Length)) frame)

    let request =
        { Caller = callerAt draw port
          Port = port
          Protocol = if draw.Percent 85 then Tls protocol else Tcp
          Body = if draw.Percent 50 then draw.Damage body else body
          Patience = shortPatience }

    { Name = $"{request.Caller} at {port}: {name}"; Requests = fun _ -> [ request ] }
