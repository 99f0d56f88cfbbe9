namespace Regatta.Testing

open System
open System.Buffers.Binary
open System.IO
open System.Net.Sockets
open System.Text
open System.Threading
open System.Threading.Tasks

/// An HTTP/2 client that can do what gRPC libraries do not: leave replies unread, send messages in parts, send broken frames. It only reads
/// on request.
type RawClient(port: int) =
    static let preface = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"B
    static let headers, data, reset, settings, goAway, windowUpdate = 1uy, 0uy, 3uy, 4uy, 7uy, 8uy
    static let endStream, endHeaders = 1uy, 4uy
    static let maxFrameBytes = 16384

    static let frame (kind: byte) (flags: byte) (stream: int) (payload: byte array) =
        let bytes = Array.zeroCreate (9 + payload.Length)
        BinaryPrimitives.WriteInt32BigEndian(bytes.AsSpan(), payload.Length <<< 8)
        bytes[3] <- kind
        bytes[4] <- flags
        BinaryPrimitives.WriteInt32BigEndian(bytes.AsSpan 5, stream)
        payload.CopyTo(bytes, 9)
        bytes

    // Without compression: a name and a value, each after its length.
    static let header (name: string) (value: string) =
        let text (value: string) = Array.append [| byte value.Length |] (Encoding.ASCII.GetBytes value)
        Array.concat [ [| 0uy |]; text name; text value ]

    static let request (path: string) =
        Array.concat
            [ [| 0x83uy; 0x86uy |] // POST, http
              header ":path" path
              header ":authority" "test"
              header "content-type" "application/grpc"
              header "te" "trailers" ]

    let socket = new Socket(AddressFamily.InterNetwork, SocketType.Stream, ProtocolType.Tcp, NoDelay = true)
    let mutable nextStream = 1
    // Bytes of requests that the server has allowed on this connection, and that were sent.
    let mutable allowed = 65535L
    let mutable sent = 0L
    let mutable isReading = false

    /// The head and the payload of the next frame.
    let receive (stop: CancellationToken) =
        task {
            use stream = new NetworkStream(socket, false)
            let head = Array.zeroCreate<byte> 9
            do! stream.ReadExactlyAsync(Memory head, stop)
            let payload = Array.zeroCreate<byte>(BinaryPrimitives.ReadInt32BigEndian(ReadOnlySpan head) >>> 8)
            do! stream.ReadExactlyAsync(Memory payload, stop)
            return head, payload
        }

    let rec receiveUntil (kind: byte) stop : Task =
        task {
            let! head, _ = receive stop
            if head[3] <> kind then do! receiveUntil kind stop
        }

    /// A gRPC message in its frame.
    static member Message(bytes: byte array) =
        let framed = Array.zeroCreate (5 + bytes.Length)
        BinaryPrimitives.WriteInt32BigEndian(framed.AsSpan 1, bytes.Length)
        bytes.CopyTo(framed, 5)
        framed

    /// Only the connection, without a word.
    member _.Connect(stop: CancellationToken) = socket.ConnectAsync("127.0.0.1", port, stop).AsTask()

    /// As a client begins. `window` is how many bytes of a reply the server may send before the client has taken any.
    member client.Start(window: int, stop: CancellationToken) : Task =
        task {
            do! client.Connect stop
            let initial = Array.zeroCreate 6
            initial[1] <- 4uy
            BinaryPrimitives.WriteInt32BigEndian(initial.AsSpan 2, window)
            do! client.Send(Array.append preface (frame settings 0uy 0 initial), stop)
        }

    member _.Send(bytes: byte array, stop: CancellationToken) : Task =
        task {
            let mutable sent = 0

            while sent < bytes.Length do
                let! count = socket.SendAsync(ReadOnlyMemory(bytes, sent, bytes.Length - sent), stop)
                sent <- sent + count
        }

    /// Begins a call; its number.
    member client.Open(path: string, stop: CancellationToken) =
        task {
            let call = nextStream
            nextStream <- nextStream + 2
            do! client.Send(frame headers endHeaders call (request path), stop)
            return call
        }

    /// Bytes of a call's request, less than a megabyte in all. With `isLast` it is complete. While `ReadAll` runs, no more is sent than
    /// the server allows.
    member client.SendData(call: int, bytes: byte array, isLast: bool, stop: CancellationToken) : Task =
        task {
            for part in Array.chunkBySize maxFrameBytes bytes do
                sent <- sent + int64 part.Length

                while isReading && sent > allowed do
                    do! Task.Delay(TimeSpan.FromMilliseconds 5.0, TimeProvider.System, stop)

                do! client.Send(frame data 0uy call part, stop)

            if isLast then do! client.Send(frame data endStream call [||], stop)
        }

    /// A whole call, whose answer is not waited for.
    member client.Call(path: string, message: byte array, stop: CancellationToken) : Task =
        task {
            let! call = client.Open(path, stop)
            do! client.SendData(call, RawClient.Message message, true, stop)
        }

    member client.Reset(call: int, stop: CancellationToken) = client.Send(frame reset 0uy call (Array.zeroCreate 4), stop)

    /// Lets the server send so many more bytes of a call, or, with 0, of all calls.
    member client.SendWindowUpdate(call: int, bytes: int, stop: CancellationToken) =
        let count = Array.zeroCreate 4
        BinaryPrimitives.WriteInt32BigEndian(count.AsSpan(), bytes)
        client.Send(frame windowUpdate 0uy call count, stop)

    /// Reads up to `maxBytes` available bytes; 0 when the server has closed the connection.
    member _.Read(maxBytes: int, stop: CancellationToken) =
        task {
            try
                return! socket.ReceiveAsync(Memory(Array.zeroCreate<byte> maxBytes), stop)
            with :? SocketException ->
                return 0
        }

    /// Reads until the server has answered the start.
    member _.ReadSettings(stop: CancellationToken) = receiveUntil settings stop

    /// Reads until the server says that it takes no more calls.
    member _.ReadGoAway(stop: CancellationToken) = receiveUntil goAway stop

    /// Reads and drops everything until the server closes the connection.
    member _.ReadAll(stop: CancellationToken) : Task =
        task {
            isReading <- true

            try
                while true do
                    let! head, payload = receive stop

                    if head[3] = windowUpdate && BinaryPrimitives.ReadInt32BigEndian(ReadOnlySpan(head, 5, 4)) = 0 then
                        allowed <- allowed + int64 (BinaryPrimitives.ReadInt32BigEndian(ReadOnlySpan payload))
            with :? IOException ->
                isReading <- false
        }

    interface IDisposable with
        member _.Dispose() = socket.Dispose()
