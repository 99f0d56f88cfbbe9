namespace Regatta.EndToEnd.Tests

open System
open System.Diagnostics
open System.Net.Sockets
open System.Threading
open System.Threading.Tasks
open Google.Protobuf
open Regatta.Protocol.Mvcc
open Regatta.Protocol.V1
open Regatta.Testing

/// Attacks of a client on a node. Each ends by itself or when it is cancelled, without closing its connection properly.
type HostileClient(port: int, restPort: int, table: string, largeKeys: string array) =
    let httpAttacks = HostileHttp.attacks restPort table largeKeys
    let table = ByteString.CopyFromUtf8 table
    let text (value: string) = ByteString.CopyFromUtf8 value
    let bytes (message: IMessage) = message.ToByteArray()
    let value length = ByteString.CopyFrom(Array.create<byte> length 120uy)
    let range = "/regatta.v1.KV/Range"
    let put = "/regatta.v1.KV/Put"
    let txn = "/regatta.v1.KV/Txn"
    let watch = "/regatta.v1.KV/Watch"
    let largeKey (random: Random) = largeKeys[random.Next largeKeys.Length]
    let get key = bytes (RangeRequest(Table = table, Key = text key))
    let rangeAll = bytes (RangeRequest(Table = table, Key = ByteString.CopyFrom 0uy, RangeEnd = ByteString.CopyFrom 0uy))
    let wait (time: int) (stop: CancellationToken) = Task.Delay(TimeSpan.FromMilliseconds(float time), TimeProvider.System, stop)

    /// Of one connection.
    let maxConnectionTime = TimeSpan.FromSeconds 3.0

    /// The node may close the connection at any moment, and an attack may be over in the middle of anything.
    let ignoreDisconnects (attack: Task) =
        task {
            try
                do! attack
            with
            | :? SocketException
            | :? OperationCanceledException -> ()
        }

    /// Runs the same attack on this many connections concurrently, each with its own random numbers.
    let connections
        count
        (window: int)
        (random: Random)
        (stop: CancellationToken)
        (attack: Random -> RawClient -> CancellationToken -> Task)
        : Task =
        task {
            let runConnection seed =
                ignoreDisconnects (
                    task {
                        use client = new RawClient(port)
                        use over = CancellationTokenSource.CreateLinkedTokenSource stop
                        over.CancelAfter maxConnectionTime
                        do! client.Start(window, over.Token)
                        do! attack (Random seed) client over.Token
                    }
                )

            let! _ = Array.init count (fun _ -> random.Next()) |> Array.map runConnection |> Task.WhenAll
            ()
        }

    let leaveUnread (random: Random) stop =
        connections (random.Next(1, 8)) 65535 random stop (fun random client stop ->
            task {
                for _ in 1..400 do
                    do! client.Call(range, get (largeKey random), stop)

                do! wait 2000 stop
            })

    let readSlowly (random: Random) stop =
        connections (random.Next(1, 20)) Int32.MaxValue random stop (fun _ client stop ->
            task {
                do! client.SendWindowUpdate(0, 1 <<< 30, stop)

                for _ in 1..20 do
                    do! client.Call(range, rangeAll, stop)

                for _ in 1..20 do
                    let! _ = client.Read(1000, stop)
                    do! wait 100 stop
            })

    /// The first 900 KB of requests that would be longer. The node's notices are read, so that it lets more come.
    let sendPartialRequests (random: Random) stop =
        connections (random.Next(1, 8)) 65535 random stop (fun _ client stop ->
            task {
                let reading = ignoreDisconnects (client.ReadAll stop)
                let part = Array.zeroCreate 900_000
                part[2] <- 0x3Buy

                // Just short of what is counted as large.
                for _ in 1..200 do
                    let! call = client.Open(put, stop)
                    do! client.SendData(call, part[..15000], false, stop)

                for _ in 1..50 do
                    let! call = client.Open(put, stop)
                    do! client.SendData(call, part, false, stop)

                do! Task.WhenAny(reading, wait 2000 stop) :> Task
            })

    let stayIdle (random: Random) (stop: CancellationToken) : Task =
        task {
            let clients = Array.init (random.Next(500, 3000)) (fun _ -> new RawClient(port))

            try
                for client in clients do
                    do! ignoreDisconnects (if random.Next 2 = 0 then client.Connect stop else client.Start(65535, stop))

                do! wait 2000 stop
            finally
                for client in clients do
                    (client :> IDisposable).Dispose()
        }

    let churnConnections (random: Random) stop : Task =
        task {
            for _ in 1 .. random.Next(20, 60) do
                do! connections 20 65535 random stop (fun _ client stop -> client.Call(range, get "small", stop))
        }

    let sendNoise (random: Random) stop =
        connections 50 65535 random stop (fun random client stop ->
            task {
                let noise = Array.zeroCreate (random.Next 5000)
                random.NextBytes noise

                match random.Next 4 with
                | 0 -> do! client.Send(noise, stop)
                | 1 -> do! client.Call(random.GetItems([| range; put; txn; watch; "/none" |], 1)[0], noise, stop)
                | 2 ->
                    let! call = client.Open(put, stop)
                    do! client.SendData(call, noise, true, stop)
                | _ ->
                    // A message of 4 GB is announced.
                    let! call = client.Open(watch, stop)
                    do! client.SendData(call, Array.append [| 0uy; 255uy; 255uy; 255uy; 255uy |] noise, false, stop)

                do! wait 100 stop
            })

    let floodWrites (random: Random) stop =
        connections (random.Next(1, 6)) Int32.MaxValue random stop (fun random client stop ->
            task {
                let reading = ignoreDisconnects (client.ReadAll stop)

                for number in 1..30 do
                    let request =
                        PutRequest(
                            Table = table,
                            Key = text $"much{number % 10}",
                            Value = value (random.Next 1_000_000),
                            PrevKv = (random.Next 2 = 0)
                        )

                    do! client.Call(put, bytes request, stop)

                do! Task.WhenAny(reading, wait 2000 stop) :> Task
            })

    let transact (random: Random) stop =
        connections (random.Next(1, 6)) 65535 random stop (fun _ client stop ->
            task {
                let reading = ignoreDisconnects (client.ReadAll stop)
                let request = TxnRequest(Table = table)

                for number in 1..1000 do
                    request.Success.Add(
                        RequestOp(RequestPut = RequestOp.Types.Put(Key = text $"txn{number}", Value = value 500, PrevKv = true))
                    )

                for _ in 1..20 do
                    do! client.Call(txn, bytes request, stop)

                do! Task.WhenAny(reading, wait 2000 stop) :> Task
            })

    let reset (random: Random) stop =
        connections 5 65535 random stop (fun _ client stop ->
            task {
                for _ in 1..5000 do
                    let! call = client.Open(range, stop)
                    do! client.Reset(call, stop)
            })

    let watchUnread (random: Random) stop =
        connections (random.Next(1, 6)) 65535 random stop (fun _ client stop ->
            task {
                let create =
                    CreateWatch(
                        Table = table,
                        Key = ByteString.CopyFrom 0uy,
                        RangeEnd = ByteString.CopyFrom 0uy,
                        WatchId = 1L,
                        StartRevision = 1UL,
                        PrevKv = true
                    )

                let request = bytes (WatchRequest(Create = create))

                for _ in 1..200 do
                    let! call = client.Open(watch, stop)
                    do! client.SendData(call, RawClient.Message request, false, stop)

                do! wait 2000 stop
            })

    let openOnly (random: Random) stop =
        connections (random.Next(5, 30)) 65535 random stop (fun random client stop ->
            task {
                for _ in 1..1000 do
                    let! _ = client.Open(random.GetItems([| watch; put; range |], 1)[0], stop)
                    ()

                do! wait 2000 stop
            })

    /// By their names.
    member _.Attacks: (string * (Random -> CancellationToken -> Task)) list =
        [ "unread replies", leaveUnread
          "slow readers", readSlowly
          "partial messages", sendPartialRequests
          "idle connections", stayIdle
          "connection churn", churnConnections
          "malformed frames", sendNoise
          "large writes", floodWrites
          "large transactions", transact
          "resets", reset
          "unread watches", watchUnread
          "unused streams", openOnly
          yield! httpAttacks ]

    /// Each attack once, and then at random until the time is over; how many there were.
    member client.Run(random: Random, time: TimeSpan, stop: CancellationToken) =
        task {
            let stopwatch = Stopwatch.StartNew()
            let attacks = Array.ofList client.Attacks
            let mutable count = 0

            while count < attacks.Length || stopwatch.Elapsed < time do
                let name, attack = if count < attacks.Length then attacks[count] else attacks[random.Next attacks.Length]
                count <- count + 1
                let startedAt = stopwatch.Elapsed
                do! ignoreDisconnects (attack random stop)
                Console.WriteLine $"{startedAt.TotalSeconds:f1} s: {name}"

            return count
        }
