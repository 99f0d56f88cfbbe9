/// Keys that last as long as somebody renews their leases, and locks.
module Regatta.Chaos.Leases

open System
open System.Threading.Tasks
open Google.Protobuf
open Grpc.Core
open Regatta.Protocol.V1Ext
open Regatta.Spec

let private leaseKeys = KeyRange.prefix (Client.key "lease/")
let private lockKeys = KeyRange.prefix (Client.key "lock/")

/// What is guarded by locks; the readable part of a value is the number of the lock that its writer had.
let guardedKeys = KeyRange.prefix (Client.key "guarded/")

/// The site deletes the key by itself.
let isLeaseKey key = KeyRange.contains leaseKeys key

/// The site writes and deletes the key by itself.
let isLockKey key = KeyRange.contains lockKeys key

let private pause (seconds: float) = Task.Delay(TimeSpan.FromSeconds seconds, TimeProvider.System)

/// How long a revocation may still fail once the faults have ended and the clients have been told to stop.
let private revokeTimeoutMicroseconds = 120_000_000L

/// Ends a lease. Only the client knows it, so nobody else would, and its key must not change any more when the clients have ended.
let private revoke (client: Client) table (lease: int64) =
    task {
        let mutable isRevoked = false
        let mutable lastRunningAt = client.Caller.Now

        while not isRevoked do
            match!
                client.Caller.CallLeases(
                    client.NodeId,
                    (fun leases options -> leases.RevokeAsync(LeaseRequest(Table = table, Id = lease), options))
                )
            with
            | Ok _ -> isRevoked <- true
            | Error status when status.StatusCode = StatusCode.NotFound -> isRevoked <- true
            | Error status ->
                if not client.Stop.IsCancellationRequested then lastRunningAt <- client.Caller.Now

                if client.Caller.Now - lastRunningAt > revokeTimeoutMicroseconds then
                    failwith $"lease {lease} could not be revoked within two minutes after the faults had ended: {status}"

                client.NodeId <- Client.anyNode client (Client.anySite client)
                do! pause 0.1
    }

/// Runs something with a new lease, if it gets one, and ends the lease. It gets the lease, and when that will end at the earliest.
let private withLease (client: Client) ttl (body: ByteString -> int64 -> int64 -> Task<unit>) =
    task {
        client.NodeId <- Client.anyNode client (Client.anySite client)
        let table = client.Caller.Table
        let startedAt = client.Caller.Now

        match!
            client.Caller.CallLeases(
                client.NodeId,
                (fun leases options -> leases.GrantAsync(GrantLeaseRequest(Table = table, TtlSeconds = ttl), options))
            )
        with
        | Error _ -> do! pause 0.1
        | Ok granted ->
            do! body table granted.Id (startedAt + granted.LeftSeconds * 1_000_000L)
            do! revoke client table granted.Id
    }

let private exists (client: Client) mode key =
    task {
        match! Client.call client mode (Client.read (KeyRange.single key)) with
        | Some reply -> return not (Client.kvs reply).IsEmpty
        | None -> return true
    }

let keys =
    { Name = "lease"
      Description = "keys with leases, which stay as long as their client was told, and end when it does not renew them any more"
      Clients = 3
      Run =
        fun number client ->
            let key = Client.key $"lease/{number}"
            // The client goes to any site.
            let mode = { CallMode.plain "lease" with Consistency = Regatta.Protocol.V1.Consistency.Global }

            Client.repeat client (fun () ->
                withLease client 3L (fun table lease expiresAt ->
                    task {
                        let value = Client.value client ""
                        let put = Request.Write(Command.Put { Key = key; Value = value; PrevKv = false })
                        let! written = Client.call client { mode with Lease = lease } put

                        if written.IsSome then
                            client.Caller.RecordPromise(value, expiresAt)

                            for _ in 1 .. client.Rng.Next 6 do
                                do! pause 0.7
                                let startedAt = client.Caller.Now
                                let request = LeaseRequest(Table = table, Id = lease)

                                match!
                                    client.Caller.CallLeases(client.NodeId, (fun leases options -> leases.RenewAsync(request, options)))
                                with
                                | Ok renewed -> client.Caller.RecordPromise(value, startedAt + renewed.LeftSeconds * 1_000_000L)
                                | Error _ -> client.NodeId <- Client.anyNode client (Client.anySite client)

                            // Half of them are left to end by themselves.
                            let mutable isWaiting = client.Rng.Next 2 = 0

                            while isWaiting && not client.Stop.IsCancellationRequested do
                                let! exists = exists client mode key
                                isWaiting <- exists

                        client.Caller.RecordRelease value
                    })
                :> Task) }

let locks =
    { Name = "lock"
      Description = "transactions of clients that have a lock, and compare its create revision: no earlier holder writes after a later one"
      Clients = 3
      Run =
        fun _ client ->
            let mode = CallMode.plain "lock"

            Client.repeat client (fun () ->
                withLease client 6L (fun table lease _ ->
                    task {
                        let name = $"lock/{client.Rng.Next 2}"
                        let request = LockRequest(Table = table, Name = ByteString.CopyFromUtf8 name, Lease = lease)

                        match! client.Caller.CallLeases(client.NodeId, (fun leases options -> leases.LockAsync(request, options))) with
                        | Error _ -> ()
                        | Ok acquired ->
                            let ownsLock: Compare =
                                { Range = KeyRange.single (Bytes.OfSpan acquired.Key.Span)
                                  Relation = Relation.Equal
                                  Operand = Operand.CreateRevision acquired.CreateRevision }

                            for _ in 1 .. client.Rng.Next(1, 5) do
                                let value = Client.value client (string acquired.CreateRevision)

                                let write =
                                    { Compares = [ ownsLock ]
                                      Success = [ Client.put (Client.key $"guarded/{name}") value ]
                                      Failure = [] }

                                let! _ = Client.call client mode (Request.Write(Command.Txn write))
                                ()
                    })
                :> Task) }
