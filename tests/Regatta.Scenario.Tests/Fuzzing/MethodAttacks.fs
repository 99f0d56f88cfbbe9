/// Mutated calls of all methods, over gRPC and as JSON.
module Regatta.Scenario.Tests.Fuzzing.MethodAttacks

open System
open System.IO
open System.IO.Compression
open System.Net
open Google.Protobuf.Reflection
open Grpc.Core
open Grpc.Net.Compression
open Regatta.Scenario.Tests.Fuzzing.Draw
open Regatta.Scenario.Tests.Fuzzing.Fields
open Regatta.Scenario.Tests.Fuzzing.Messages
open Regatta.Scenario.Tests.Fuzzing.Requests
open Regatta.Protocol.Compression

let methods =
    [ yield! Regatta.Scenario.Tests.HostileCalls.methods
      yield! Grpc.Health.V1.Health.Descriptor.Methods
      yield! Grpc.Reflection.V1Alpha.ServerReflection.Descriptor.Methods ]
    |> List.sortBy _.FullName

/// A method with more fields is attacked more often.
let private weighted =
    methods |> List.collect (fun method -> List.replicate (2 + min 100 (complexity 4 method.InputType)) method)

let portsOf (method: MethodDescriptor) =
    match method.Service.FullName with
    | "regatta.v1.KV"
    | "regatta.v1.Tables"
    | "regatta.v1ext.Releases" -> [ Clients; Clients; Replication ]
    | "regatta.v1ext.Etcd" -> [ Replication ]
    | _ when method.File.Package = "replication.v1" -> [ Replication ]
    | _ when method.File.Name.Contains "etcd" -> [ Etcd ]
    | _ -> [ Clients ]

let tableOf (method: MethodDescriptor) = if method.Service.Name = "Releases" then "staged" else "default"

let callerAt (draw: Random) port =
    draw.Of(
        stranger
        :: "reader"
        :: "edge"
        :: (if port = Replication then [ "edge"; "edge"; "relay"; "relay" ] else [ "reader"; "writer"; "writer" ])
    )

/// The header with which a site forwards a call of the client `writer`.
let forWriter = "regatta-caller-bin", Convert.ToBase64String "writer"B

/// For a header or a parameter.
let oddArgument (draw: Random) =
    let part () =
        match draw.Next 5 with
        | 0 -> string (draw.Boundary()) + draw.Word "  ms S H d"
        | 1 -> Convert.ToBase64String(draw.Noise(draw.UpTo 3000))
        | 2 -> Uri.EscapeDataString(draw.OddText())
        | 3 -> String('0', 32)
        | _ -> draw.Word "0 1 true * % key gzip"

    String.concat (draw.Word ". - ,") (List.init (draw.Of [ 1; 1; 3; 5 ]) (fun _ -> part ()))

let oddHeaders (draw: Random) =
    [ if draw.Percent 4 then "authorization", "Bearer " + oddArgument draw
      if draw.Percent 4 then
          draw.Word "token hasleader grpc-timeout grpc-accept-encoding connect-timeout-ms content-encoding traceparent", oddArgument draw
      if draw.Percent 10 then
          "regatta-" + draw.Word "application caller-bin expected-site followed-state forward message relay session sites-bin",
          oddArgument draw ]

let private compress (encoding: ICompressionProvider) (message: byte array) =
    use output = new MemoryStream()
    using (encoding.CreateCompressionStream(output, CompressionLevel.Fastest)) (fun stream -> stream.Write(message, 0, message.Length))
    output.ToArray()

let private gatewayPath (method: MethodDescriptor) =
    let raw = Marshallers.Create<byte array>(id, id)

    Regatta.Api.Http.EtcdGatewayProtocol().PathsOf(Method(MethodType.Unary, method.Service.FullName, method.Name, raw, raw))
    |> Seq.tryHead

/// Chooses a protocol. Returns its name, a request without a body, and the encoding of one message.
let private transport (draw: Random) caller port (method: MethodDescriptor) headers =
    let plain = grpc caller port method headers [||]

    let json port path contentType =
        { plain with
            Port = port
            Protocol = post HttpVersion.Version11 path (("content-type", contentType) :: headers) }

    match draw.Next 4, port, gatewayPath method with
    | 0, Etcd, Some path -> "JSON", json Etcd path "application/json", toJson
    | 0, Clients, _ when method.IsClientStreaming || method.IsServerStreaming ->
        "JSON", json Rest (pathOf method) "application/connect+json", (fun repetition -> toJson repetition >> frame 0uy)
    | 0, Clients, _ -> "JSON", json Rest (pathOf method) "application/json", toJson
    | 1, _, _ -> "protobuf", plain, (fun repetition -> toProtobuf repetition >> frame 0uy)
    | _ ->
        let encoding = draw.Of(List.ofSeq MessageEncodings.All)
        let request = grpc caller port method (("grpc-encoding", encoding.EncodingName) :: headers) [||]
        encoding.EncodingName, request, (fun repetition -> toProtobuf repetition >> compress encoding >> frame 1uy)

let attack (knows: string -> string -> Knowledge) (draw: Random) =
    let method = draw.Of weighted
    let port = draw.Of(if draw.Percent 3 then [ Clients; Etcd; Replication ] else portsOf method)
    let caller = callerAt draw port
    let knowledge = knows caller (tableOf method)
    let original = plausible draw knowledge 5 method.InputType
    let mutation, mutated = Mutations.mutate draw knowledge method.InputType original
    let odd = oddHeaders draw
    let onBehalf = [ if caller = "relay" then forWriter ]
    let protocol, request, encode = transport draw caller port method (List.distinctBy fst (odd @ onBehalf))
    let messages = if method.IsClientStreaming then List.replicate (draw.UpTo 300 - 1) original @ [ mutated ] else [ mutated ]
    let damage = if draw.Percent 8 then Some(draw.Next()) else None

    let requests repetition =
        let body = messages |> List.mapi (fun index -> encode (repetition * messages.Length + index)) |> Array.concat

        [ { request with
              Body = damage |> Option.fold (fun body seed -> Random(seed).Damage body) body } ]

    let details = String.concat ", " [ protocol; mutation; yield! List.map fst odd; if damage.IsSome then "damaged" ]

    { Name = $"{caller} at {request.Port}: {method.FullName} ({details})"
      Requests = requests }
