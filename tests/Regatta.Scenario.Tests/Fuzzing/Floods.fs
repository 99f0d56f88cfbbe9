/// Many calls at once, whose replies are never read.
module Regatta.Scenario.Tests.Fuzzing.Floods

open System
open Google.Protobuf
open Regatta.Scenario.Tests.Fuzzing.Draw
open Regatta.Scenario.Tests.Fuzzing.MethodAttacks
open Regatta.Scenario.Tests.Fuzzing.Requests
open Regatta.Protocol
open Regatta.Testing.Sites

let private callsPerConnection = 64

/// An HTTP/2 connection that repeats a call, and gives the node a flow-control window of zero (RFC 9113, section 6).
let private stalled (path: string) (headers: (string * string) list) (body: byte array) =
    let data, head, settings, endStream, endHeaders, initialWindowSize = 0, 1, 4, 1, 4, 4uy
    let literal (text: string) = byte text.Length :: List.ofArray (utf8 text)

    let block =
        [| for name, value in [ ":method", "POST"; ":scheme", "https"; ":authority", "localhost"; ":path", path ] @ headers do
               yield! 0uy :: literal name @ literal value |]

    Array.concat
        [ http2Preface
          http2Frame settings 0 0 [| 0uy; initialWindowSize; 0uy; 0uy; 0uy; 0uy |]
          for stream in 1..2 .. 2 * callsPerConnection do
              http2Frame head endHeaders stream block
              http2Frame data endStream stream body ]

/// Writes large values first, so that the replies are large too.
let attack (knows: string -> string -> Messages.Knowledge) (draw: Random) =
    let method = draw.Of(if draw.Percent 75 then methods |> List.filter _.IsServerStreaming else methods)
    let port = draw.Of(portsOf method)
    let caller, onBehalf = if port = Replication then "relay", [ forWriter ] else "writer", []
    let message = Messages.plausible draw (knows caller (tableOf method)) 5 method.InputType
    let value = ByteString.CopyFrom(draw.Noise 300_000)
    let put = V1.PutRequest(Table = bytes "default", Key = bytes (draw.Word "key key k k1 k2"), Value = value)

    let requests repetition =
        [ grpc "writer" Clients (V1.KV.Descriptor.FindMethodByName "Put") [] (frame 0uy (put.ToByteArray()))
          { Caller = caller
            Port = port
            Protocol = Stalled
            Body = stalled (pathOf method) (grpcHeaders @ onBehalf) (frame 0uy (Fields.toProtobuf repetition message))
            Patience = 2. * shortPatience } ]

    { Name = $"{caller} at {port}: flood of {method.FullName}"; Requests = requests }
