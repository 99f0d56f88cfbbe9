/// What the fuzzer sends, and how. It uses no gRPC client, because that would refuse to send most of it.
module Regatta.Scenario.Tests.Fuzzing.Requests

open System
open System.IO
open System.Net
open System.Net.Http
open System.Net.Security
open System.Net.Sockets
open System.Security.Authentication
open System.Threading
open Google.Protobuf.Reflection

type Port =
    | Clients
    | Etcd
    | Replication
    | Rest
    | Raft

type Head = { Version: Version; Verb: string; Target: string; Headers: (string * string) list }

[<NoComparison>]
type Protocol =
    | Http of Head
    | Tls of SslApplicationProtocol
    | Tcp
    /// HTTP/2 over TLS, kept open for the whole of `Patience`.
    | Stalled

/// `Caller` is the name of a certificate, or `stranger`. After `Patience`, the fuzzer cancels the request.
[<NoComparison>]
type Request = { Caller: string; Port: Port; Protocol: Protocol; Body: byte array; Patience: TimeSpan }

type Status =
    | Accepted
    | Refused of string
    | InternalError of string
    /// The connection broke, or the request was cancelled.
    | Unanswered

/// `Bytes` counts the request and the reply, as they were on the wire.
type Reply = { Status: Status; Bytes: int64 }

let stranger = "stranger"

/// For requests that may wait for a change.
let shortPatience = TimeSpan.FromSeconds 1.

/// How long a stream or a socket is read. They need not end by themselves.
let private briefly = TimeSpan.FromMilliseconds 150.

let post version target headers = Http { Version = version; Verb = "POST"; Target = target; Headers = headers }
let pathOf (method: MethodDescriptor) = $"/{method.Service.FullName}/{method.Name}"
let frame (flags: byte) (message: byte array) = Array.concat [ [| flags |]; Array.rev (BitConverter.GetBytes message.Length); message ]

let grpcHeaders = [ "content-type", "application/grpc"; "regatta-format-version", string Regatta.Core.WireVersion.Current ]

let http2Preface = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"B

let http2Frame (kind: int) (flags: int) (stream: int) (body: byte array) =
    Array.append (Array.map byte [| 0; body.Length >>> 8; body.Length; kind; flags; 0; 0; 0; stream |]) body

let grpc caller port (method: MethodDescriptor) headers body =
    { Caller = caller
      Port = port
      Protocol = post HttpVersion.Version20 (pathOf method) (grpcHeaders @ headers)
      Body = body
      Patience = if method.IsServerStreaming then shortPatience else TimeSpan.FromSeconds 20. }

let private judge (response: HttpResponseMessage) =
    let header name =
        Seq.append response.Headers.NonValidated response.TrailingHeaders.NonValidated
        |> Seq.tryPick (fun one -> if one.Key.Equals(name, StringComparison.OrdinalIgnoreCase) then Some(one.Value.ToString()) else None)

    let detail = defaultArg (header "grpc-message") (string response.StatusCode)

    // The gRPC specification demands INTERNAL for a damaged frame, so only the log tells whether that status means a bug.
    match header "grpc-status" with
    | Some "0" -> Accepted
    | Some "2" when detail.Contains "Exception" -> InternalError detail
    | None when response.IsSuccessStatusCode -> Accepted
    | None when int response.StatusCode = 500 && isNull response.Content.Headers.ContentType -> InternalError detail
    | _ -> Refused detail

let private messageOf (port: int) (head: Head) (body: byte array) =
    let options = UriCreationOptions(DangerousDisablePathAndQueryCanonicalization = true)
    let content = new ByteArrayContent(body)

    let message =
        new HttpRequestMessage(HttpMethod head.Verb, Uri($"https://127.0.0.1:{port}{head.Target}", &options), Content = content)

    message.Version <- head.Version

    for name, value in head.Headers do
        (message.Headers.TryAddWithoutValidation(name, value) || content.Headers.TryAddWithoutValidation(name, value)) |> ignore

    message

let send (http: HttpClient) (tls: unit -> SslClientAuthenticationOptions) (port: int) (request: Request) =
    task {
        use limit = new CancellationTokenSource(request.Patience)
        use received = new MemoryStream()
        let mutable status = Unanswered

        try
            match request.Protocol with
            | Http head ->
                use message = messageOf port head request.Body
                use! response = http.SendAsync(message, HttpCompletionOption.ResponseHeadersRead, limit.Token)
                status <- judge response
                limit.CancelAfter briefly
                do! response.Content.CopyToAsync(received, limit.Token)
                status <- judge response
            | raw ->
                use socket = new TcpClient()
                do! socket.ConnectAsync(IPAddress.Loopback, port, limit.Token)
                let stream: Stream = if raw.IsTcp then socket.GetStream() else new SslStream(socket.GetStream())

                match (if raw.IsStalled then Tls SslApplicationProtocol.Http2 else raw), stream with
                | Tls protocol, (:? SslStream as secured) ->
                    let options = tls ()
                    options.ApplicationProtocols <- ResizeArray [ protocol ]
                    do! secured.AuthenticateAsClientAsync(options, limit.Token)
                | _ -> ()

                do! stream.WriteAsync(ReadOnlyMemory request.Body, limit.Token)
                if not raw.IsStalled then limit.CancelAfter briefly
                do! stream.CopyToAsync(received, limit.Token)
                status <- Refused "closed"
        with
        | :? HttpRequestException
        | :? IOException
        | :? SocketException
        | :? AuthenticationException
        | :? OperationCanceledException -> ()

        return { Status = status; Bytes = request.Body.LongLength + received.Length }
    }
