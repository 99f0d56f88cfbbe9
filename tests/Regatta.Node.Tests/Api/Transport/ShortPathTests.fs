/// Range and Put have the same answers past the gRPC library as through it.
module Regatta.Node.Tests.ShortPathTests

open System.Net.Http
open System.Threading.Tasks
open Expecto
open Google.Protobuf
open Microsoft.Extensions.Logging
open Regatta.Protocol.V1
open Regatta.Testing

let private framed (message: IMessage) = WireCall.frame false (message.ToByteArray())
let private range table key = framed (RangeRequest(Table = Bytes.text table, Key = Bytes.text key))

let private requests =
    [ "a key", "Range", [], range "t" "small"
      "a large value", "Range", [], range "t" "large"
      "all keys", "Range", [], framed (RangeRequest(Table = Bytes.text "t", Key = Bytes.zero, RangeEnd = Bytes.zero))
      "an unknown table", "Range", [], range "ü%" "small"
      "a session", "Range", [ Regatta.Protocol.Sessions.SessionToken.MetadataName, "" ], range "t" "small"
      "a put without a key", "Put", [], framed (PutRequest(Table = Bytes.text "t"))
      "no message", "Range", [], [||]
      "two messages", "Range", [], Array.append (range "t" "small") (range "t" "small")
      "half a message", "Put", [], (range "t" "small")[..7]
      "a malformed message", "Put", [], WireCall.frame false [| 255uy |]
      for timeout in [ "60S"; "60000m"; "60000000u"; "1H"; "S"; "-1S"; "999999999999S" ] do
          $"the timeout {timeout}", "Range", [ "grpc-timeout", timeout ], range "t" "small" ]

let private send (client: HttpClient) (node: RunningNode) (contentType: string) (method, headers, body) =
    task {
        let request = WireCall.request node.Node.ApiAddress method headers body
        (nonNull request.Content).Headers.ContentType <- Headers.MediaTypeHeaderValue contentType
        use! reply = client.SendAsync request
        let! bytes = reply.Content.ReadAsByteArrayAsync()

        let listed (all: Headers.HttpResponseHeaders) =
            Map
                [ for header in all ->
                      header.Key, (if header.Key = "Date" || header.Key.Contains "staleness" then [] else List.ofSeq header.Value) ]

        return string reply.Content.Headers.ContentType, listed reply.Headers, bytes, listed reply.TrailingHeaders
    }

let tests =
    testList
        "short path"
        [ Nodes.test "replies, errors and trailers are those of the gRPC library" (fun () ->
              Nodes.using [ "tables.names", "t" ] (fun node ->
                  task {
                      use client = new HttpClient(new SocketsHttpHandler(UseProxy = false))

                      for key, length in [ "small", 1; "large", 100_000 ] do
                          let value = ByteString.CopyFrom(Array.create length 7uy)
                          let! _ = node.Clients.Kv.PutAsync(PutRequest(Table = Bytes.text "t", Key = Bytes.text key, Value = value))
                          ()

                      for name, method, headers, body in requests do
                          // Only the library serves this type. It also gets a request whose body is late, so one would not do.
                          let! expected = send client node "application/grpc+proto" (method, headers, body)
                          let! answers = Task.WhenAll [ for _ in 1..30 -> send client node "application/grpc" (method, headers, body) ]
                          answers |> Array.iter (fun answer -> Expect.equal answer expected name)

                      Expect.isEmpty (node.Loggers.AtLeast LogLevel.Warning) "warnings"
                  })) ]
