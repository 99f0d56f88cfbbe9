/// Faults that create and delete tables.
module Regatta.Chaos.Tables

open System
open System.Threading.Tasks
open Google.Protobuf
open Grpc.Core
open Regatta.Protocol.V1

let private shortDeadline () = Nullable(DateTime.UtcNow.AddSeconds 3.0)

/// The data of the table's first and second incarnation must not be mixed. Errors caused by other faults are ignored.
let private recreateTable (context: FaultContext) =
    task {
        let name = context.TemporaryTables.NextName()
        let node = Nemesis.pick context.Rng (context.Fleet.Topology.NodesOf 0)
        let tables = Regatta.Protocol.V1.Tables.TablesClient(context.NodeConnections.Invoker node)
        let kv = KV.KVClient(context.NodeConnections.Invoker node)
        let bytes (text: string) = ByteString.CopyFromUtf8 text
        let zero = ByteString.CopyFrom 0uy
        let mutable outcome = Injected "created, deleted, created again"

        let create () =
            task {
                context.TemporaryTables.Expect(name, Indeterminate)
                let! _ = tables.CreateAsync(CreateTableRequest(Name = name), deadline = shortDeadline ()).ResponseAsync
                context.TemporaryTables.Expect(name, Present 0L)
            }

        let delete () =
            task {
                context.TemporaryTables.Expect(name, Indeterminate)
                let! _ = tables.DeleteAsync(DeleteTableRequest(Name = name), deadline = shortDeadline ()).ResponseAsync
                context.TemporaryTables.Expect(name, Absent)
            }

        try
            do! create ()

            let mutable last = 0UL

            for count in 1..5 do
                let! put =
                    kv
                        .PutAsync(
                            PutRequest(Table = bytes name, Key = bytes $"old/{count}", Value = bytes "old"),
                            deadline = shortDeadline ()
                        )
                        .ResponseAsync

                last <- put.Header.Revision
                context.TemporaryTables.Expect(name, Present(int64 count))

            do! delete ()
            do! create ()

            let! first =
                kv
                    .PutAsync(PutRequest(Table = bytes name, Key = bytes "new", Value = bytes "new"), deadline = shortDeadline ())
                    .ResponseAsync

            context.TemporaryTables.Expect(name, Present 1L)

            let! all =
                kv
                    .RangeAsync(
                        RangeRequest(Table = bytes name, Key = zero, RangeEnd = zero, Linearizable = true),
                        deadline = shortDeadline ()
                    )
                    .ResponseAsync

            if first.Header.Revision <= last || all.Kvs.Count <> 1 then
                context.Journal.AddFinding
                    $"table {name} was deleted at revision {last} and created again; one put gave it revision {first.Header.Revision} and {all.Kvs.Count} keys"

            if context.Rng.Next 2 = 0 then
                do! delete ()
                outcome <- Injected "created, deleted, created again, deleted"
        with :? RpcException as e ->
            outcome <- NotInjected $"left as it was when a call failed: {e.StatusCode}"

        return
            { Target = $"{name}, at {NodeId.name node}"
              HoldTime = TimeSpan.Zero
              Heal = Nemesis.noHeal outcome }
    }

let all =
    [ { Name = "table-incarnations"
        Description = "a table is created, written to, deleted and created again with the same name"
        Lane = Other
        SkipReason = Nemesis.needsNothing
        Inject = recreateTable } ]
