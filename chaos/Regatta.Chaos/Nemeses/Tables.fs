/// Faults that create and delete tables.
module Regatta.Chaos.Tables

open System
open System.Threading.Tasks
open Google.Protobuf
open Grpc.Core
open Regatta.Protocol.V1

let private soon () = Nullable(DateTime.UtcNow.AddSeconds 3.0)

/// The data of the table's first and second incarnation must not be mixed. Errors caused by other faults are ignored.
let private temporary (context: FaultContext) =
    task {
        let name = context.TemporaryTables.Next()
        let place = Nemesis.one context.Draw (context.Fleet.Shape.Of 0)
        let tables = Regatta.Protocol.V1.Tables.TablesClient(context.NodeConnections.To place)
        let kv = KV.KVClient(context.NodeConnections.To place)
        let bytes (text: string) = ByteString.CopyFromUtf8 text
        let zero = ByteString.CopyFrom 0uy
        let mutable came = Inflicted "created, deleted, created again"

        let create () =
            task {
                context.TemporaryTables.Note(name, Unsure)
                let! _ = tables.CreateAsync(CreateTableRequest(Name = name), deadline = soon ()).ResponseAsync
                context.TemporaryTables.Note(name, There 0L)
            }

        let delete () =
            task {
                context.TemporaryTables.Note(name, Unsure)
                let! _ = tables.DeleteAsync(DeleteTableRequest(Name = name), deadline = soon ()).ResponseAsync
                context.TemporaryTables.Note(name, Gone)
            }

        try
            do! create ()

            let mutable last = 0UL

            for count in 1..5 do
                let! put =
                    kv
                        .PutAsync(PutRequest(Table = bytes name, Key = bytes $"old/{count}", Value = bytes "old"), deadline = soon ())
                        .ResponseAsync

                last <- put.Header.Revision
                context.TemporaryTables.Note(name, There(int64 count))

            do! delete ()
            do! create ()

            let! first =
                kv.PutAsync(PutRequest(Table = bytes name, Key = bytes "new", Value = bytes "new"), deadline = soon ()).ResponseAsync

            context.TemporaryTables.Note(name, There 1L)

            let! all =
                kv
                    .RangeAsync(RangeRequest(Table = bytes name, Key = zero, RangeEnd = zero, Linearizable = true), deadline = soon ())
                    .ResponseAsync

            if first.Header.Revision <= last || all.Kvs.Count <> 1 then
                context.Journal.Finds
                    $"table {name} was deleted at revision {last} and created again; one put gave it revision {first.Header.Revision} and {all.Kvs.Count} keys"

            if context.Draw.Next 2 = 0 then
                do! delete ()
                came <- Inflicted "created, deleted, created again, deleted"
        with :? RpcException as e ->
            came <- NotInflicted $"left as it was when a call failed: {e.StatusCode}"

        return
            { Target = $"{name}, at {Place.name place}"
              Lasts = TimeSpan.Zero
              Heal = Nemesis.over came }
    }

let all =
    [ { Name = "table-incarnations"
        What = "a table is created, written to, deleted and created again with the same name"
        Lane = Other
        Obstacle = Nemesis.always
        Inflict = temporary } ]
