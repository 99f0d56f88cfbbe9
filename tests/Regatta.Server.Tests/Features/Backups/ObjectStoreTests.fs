/// An object store whose connections stall or break, or whose ETags are no MD5.
module Regatta.Server.Tests.ObjectStoreTests

open System
open System.IO
open System.Net
open System.Net.Sockets
open System.Text
open System.Threading
open System.Threading.Tasks
open Amazon.Runtime
open Amazon.S3
open Expecto
open Microsoft.Extensions.Time.Testing
open Regatta.Backups
open Regatta.Testing

let private minute = TimeSpan.FromMinutes 1.
let private never = CancellationToken.None
let private firstHalf = "HTTP/1.1 200 OK\r\nContent-Length: 8\r\nConnection: close\r\n\r\n1234"

/// The real S3 client, and a port on which the test writes the replies.
type private Store() =
    let listener = new TcpListener(IPAddress.Loopback, 0)
    let clock = FakeTimeProvider()
    do listener.Start()

    let createClient () =
        new S3Client(
            BasicAWSCredentials("id", "secret"),
            AmazonS3Config(ServiceURL = $"http://{listener.LocalEndpoint}", AuthenticationRegion = "us-east-1", ForcePathStyle = true)
        )

    let storage: IBackupStorage = new S3BackupStorage("bucket", "site", Func<_> createClient, clock)

    member _.Storage = storage
    member _.Clock = clock
    member val Headers: ResizeArray<string> = ResizeArray()

    /// Reads the headers of the next request, and sends this text. The connection stays open.
    member store.Answer(text: string) =
        task {
            let! connection = listener.AcceptTcpClientAsync().WaitAsync minute
            use request = new StreamReader(connection.GetStream(), leaveOpen = true)
            let mutable isHeader = true

            while isHeader do
                let! line = request.ReadLineAsync()
                store.Headers.Add(string line)
                isHeader <- not (String.IsNullOrEmpty line)

            do! connection.GetStream().WriteAsync(ReadOnlyMemory(Encoding.ASCII.GetBytes text))
            return connection
        }

    member store.AnswerAndClose(text: string) =
        task {
            let! connection = store.Answer text
            connection.Dispose()
        }

    interface IDisposable with
        member _.Dispose() =
            storage.Dispose()
            listener.Dispose()

let private errorOf (request: Task) =
    task {
        try
            do! request.WaitAsync minute
            return "no error"
        with :? IOException as e ->
            return e.Message
    }

let private advanceUntilEnd (clock: FakeTimeProvider) (request: Task) =
    task {
        use timeout = new CancellationTokenSource(minute)

        while not request.IsCompleted do
            timeout.Token.ThrowIfCancellationRequested()
            clock.Advance minute
            do! Task.Yield()
    }

let private stalled (name: string, reply: string, start: IBackupStorage -> Task) =
    taskCase $"{name} that stalls fails, and the error names the object" (fun () ->
        task {
            use store = new Store()
            let request = start store.Storage
            use! _connection = store.Answer reply
            do! advanceUntilEnd store.Clock request
            let! error = errorOf request
            Expect.isMatch error "^s3://bucket/site/a/?: the request made no progress" "the error"
        })

let private requests: (string * string * (IBackupStorage -> Task)) list =
    [ "a listing", "", (fun storage -> storage.ListAsync("a", never))
      "a download", firstHalf, (fun storage -> storage.ReadAsync("a", never))
      "an upload", "", (fun storage -> storage.WriteAsync("a", (fun file -> file.WriteAsync([| 1uy |], 0, 1)), never))
      "a deletion", "", (fun storage -> storage.DeleteAsync("a", never)) ]

let private slow =
    taskCase "a request is ended only after its progress has stopped" (fun () ->
        task {
            let clock = FakeTimeProvider()
            let readings = ref 0L
            let getProgress () = min (Interlocked.Increment &readings.contents) 20L
            let endless (token: CancellationToken) = TaskCompletionSource<int>().Task.WaitAsync token
            let request = StallWatchdog.RunAsync(Func<_, _> endless, Func<_> getProgress, clock, never)
            do! advanceUntilEnd clock request
            Expect.throwsT<TimeoutException> (fun () -> request.GetAwaiter().GetResult() |> ignore) "the outcome"
            Expect.isGreaterThan readings.Value 20L "how often the progress was read"
        })

let private brokenTwice =
    taskCase "a download whose connection breaks twice starts over, and is intact" (fun () ->
        task {
            use store = new Store()
            let download = store.Storage.ReadAsync("a", never)

            for reply in [ firstHalf; firstHalf; firstHalf + "5678" ] do
                do! store.AnswerAndClose reply

            let! content = download.WaitAsync minute
            use reader = new StreamReader(content)
            Expect.equal (reader.ReadToEnd()) "12345678" "the content"
        })

let private brokenThrice =
    taskCase "a download whose connection breaks three times fails, and the error names the object" (fun () ->
        task {
            use store = new Store()
            let download = store.Storage.ReadAsync("a", never)

            for _ in 1..3 do
                do! store.AnswerAndClose firstHalf

            let! error = errorOf download
            Expect.stringStarts error "s3://bucket/site/a: " "the error"
        })

let private foreignETag (etag: string) =
    taskCase $"a download with the ETag {etag}, which is not the MD5 of its content, is intact" (fun () ->
        task {
            use store = new Store()
            let download = store.Storage.ReadAsync("a", never)
            do! store.AnswerAndClose $"HTTP/1.1 200 OK\r\nContent-Length: 4\r\nETag: \"{etag}\"\r\n\r\n1234"
            let! content = download.WaitAsync minute
            use reader = new StreamReader(content)
            Expect.equal (reader.ReadToEnd()) "1234" "the content"
        })

let private checksum =
    taskCase "an upload has the MD5 of its content, which a bucket with Object Lock requires" (fun () ->
        task {
            use store = new Store()
            let upload = store.Storage.WriteAsync("a", (fun file -> file.WriteAsync("abc"B, 0, 3)), never)
            use! _connection = store.Answer ""
            Expect.contains store.Headers "Content-MD5: kAFQmDzST7DWlj99KOF/cg==" "the headers"
            do! advanceUntilEnd store.Clock upload
        })

let private expiry =
    taskCase "the date on which a lifecycle rule deletes a file is read from x-amz-expiration" (fun () ->
        task {
            let announced = "x-amz-expiration: expiry-date=\"Sun, 23 Dec 2029 00:00:00 GMT\", rule-id=\"old\"\r\n"

            for header, expected in [ announced, Some(DateTimeOffset(2029, 12, 23, 0, 0, 0, TimeSpan.Zero)); "", None ] do
                use store = new Store()
                let asking = store.Storage.FindExpiryAsync("a", never)
                do! store.AnswerAndClose $"HTTP/1.1 200 OK\r\n{header}Content-Length: 0\r\n\r\n"
                let! found = asking.WaitAsync minute
                Expect.equal (Option.ofNullable found) expected "the date"
        })

let private innerCause =
    taskCase "an error has its innermost cause" (fun () ->
        task {
            let cause = Security.Authentication.AuthenticationException "UntrustedRoot"
            let failure = Http.HttpRequestException("The SSL connection could not be established, see inner exception.", cause)
            use storage = new S3BackupStorage("bucket", "", Func<S3Client>(fun () -> raise failure), TimeProvider.System)
            let! error = errorOf (storage.ListAsync("a", never))
            Expect.equal error "s3://bucket: The SSL connection could not be established: UntrustedRoot" "the error"
        })

let tests =
    testList
        "object store"
        (List.map stalled requests
         @ List.map foreignETag [ "0123456789abcdef0123456789abcdef"; "opaque" ]
         @ [ slow; brokenTwice; brokenThrice; checksum; expiry; innerCause ])
