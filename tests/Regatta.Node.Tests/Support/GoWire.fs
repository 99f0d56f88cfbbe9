/// What a leader of Go Regatta 0.5.2 does at its replication port. The same checks run against the real program (Regatta.Scenario.Tests)
/// and against our imitation of it (Regatta.Node.Tests), so the imitation cannot drift from what our follower relies on.
module Regatta.Testing.GoWire

open System
open System.Buffers.Binary
open System.IO
open System.IO.Compression
open System.Threading
open System.Threading.Tasks
open Expecto
open Google.Protobuf
open Grpc.Core
open Regatta.Protocol.Mvcc
open Regatta.Protocol.Replication
open Regatta.Protocol.V1
open Snappier

/// The leader under test. `Compact` completes when the first revision of a table has left its log.
[<NoEquality; NoComparison>]
type Leader =
    { Port: CallInvoker
      Create: string -> Task
      Delete: string -> Task
      Compact: string -> Task }

let private text (value: string) = ByteString.CopyFromUtf8 value
let private withDeadline () = CallOptions(deadline = Nullable(DateTime.UtcNow.AddSeconds 60.0))

let readAll (call: AsyncServerStreamingCall<'message>) =
    task {
        use call = call
        let messages = ResizeArray()

        while! call.ResponseStream.MoveNext CancellationToken.None do
            messages.Add call.ResponseStream.Current

        return List.ofSeq messages
    }

/// The records of a snapshot or backup.
let records (chunks: SnapshotChunk list) =
    use compressed = new MemoryStream(chunks |> List.map _.Data.ToByteArray() |> Array.concat)
    use snappy = new SnappyStream(compressed, CompressionMode.Decompress)
    use plain = new MemoryStream()
    snappy.CopyTo plain

    ReadOnlyMemory(plain.ToArray())
    |> List.unfold (fun bytes ->
        if bytes.IsEmpty then
            None
        else
            let length = int (BinaryPrimitives.ReadUInt64LittleEndian bytes.Span)
            Some(Command.Parser.ParseFrom(bytes.Slice(8, length).Span), bytes.Slice(8 + length)))

/// The inverse of `records`.
let encode (commands: Command seq) =
    use compressed = new MemoryStream()

    using (new BinaryWriter(new SnappyStream(compressed, CompressionMode.Compress, leaveOpen = true))) (fun writer ->
        for command in commands do
            writer.Write(uint64 (command.CalculateSize()))
            writer.Write(command.ToByteArray()))

    [ for chunk in compressed.ToArray() |> Array.chunkBySize (1 <<< 20) ->
          SnapshotChunk(Data = ByteString.CopyFrom chunk, Len = uint64 chunk.Length) ]

let replicate (port: CallInvoker) (table: string) (next: uint64) =
    readAll (Log.LogClient(port).Replicate(ReplicateRequest(Table = text table, LeaderIndex = next, Follow = true), withDeadline ()))

let private failure (call: Task) =
    task {
        try
            do! call
            return StatusCode.OK, ""
        with :? RpcException as error ->
            return error.StatusCode, error.Status.Detail
    }

let private put (leader: Leader) table key =
    task {
        let! reply =
            KV.KVClient(leader.Port).PutAsync(PutRequest(Table = text table, Key = text key, Value = text "v"), withDeadline ())

        return reply.Header
    }

let private log (leader: Leader) =
    task {
        do! leader.Create "log"
        let! written = put leader "log" "a"

        let! unlimited =
            failure (readAll (Log.LogClient(leader.Port).Replicate(ReplicateRequest(Table = text "log", LeaderIndex = 1UL))))

        Expect.equal unlimited (StatusCode.FailedPrecondition, "deadline not set") "Replicate without a deadline"
        let! unknown = failure (replicate leader.Port "none" 1UL)
        Expect.equal unknown (StatusCode.NotFound, "table not found") "Replicate of an unknown table"
        let! zero, _ = failure (replicate leader.Port "log" 0UL)
        Expect.equal zero StatusCode.InvalidArgument "Replicate from revision 0"

        let! messages = replicate leader.Port "log" 1UL
        Expect.equal (List.last messages) (ReplicateResponse(LeaderIndex = written.Revision)) "the stream ends with the revision alone"
        Expect.all messages (fun message -> message.LeaderIndex = written.Revision && message.HistoryId.IsEmpty) "no history id"
        let last = Seq.last messages[messages.Length - 2].CommandsResponse.Commands
        Expect.equal (last.LeaderIndex, last.Command.Type) (written.Revision, Command.Types.CommandType.Put) "the write"

        let refusal error = [ ReplicateResponse(ErrorResponse = ReplicateErrResponse(Error = error)) ]
        let! ahead = replicate leader.Port "log" (written.Revision + 2UL)
        Expect.equal ahead (refusal ReplicateError.LeaderBehind) "LEADER_BEHIND has no revision"
        do! leader.Compact "log"
        let! compacted = replicate leader.Port "log" 1UL
        Expect.equal compacted (refusal ReplicateError.UseSnapshot) "USE_SNAPSHOT has no revision"
    }

let private snapshots (leader: Leader) =
    task {
        let snapshot table = readAll (Snapshot.SnapshotClient(leader.Port).Stream(SnapshotRequest(Table = text table), withDeadline ()))
        do! leader.Create "snapshot"
        let! _ = put leader "snapshot" "b"
        let! written = put leader "snapshot" "a"
        let! chunks = snapshot "snapshot"

        let expected =
            [ for key in [ "a"; "b" ] -> Command(Table = text "snapshot", Kv = KeyValue(Key = text key, Value = text "v"))
              yield Command(Table = text "snapshot", Type = Command.Types.CommandType.Dummy, LeaderIndex = written.Revision) ]

        Expect.equal (records chunks) expected "each key once and without revisions, then the table's revision"
        let! unknown, _ = failure (snapshot "none")
        Expect.equal unknown StatusCode.Unavailable "a snapshot of an unknown table"
    }

let private shards (leader: Leader) =
    task {
        let read () =
            KV.KVClient(leader.Port).RangeAsync(RangeRequest(Table = text "again", Key = text "a", CountOnly = true), withDeadline ())

        do! leader.Create "again"
        let! written = put leader "again" "a"
        let! before = read ()
        Expect.equal (before.Header.ShardId, before.Header.Revision) (written.ShardId, 0UL) "a read names the shard, and no revision"
        do! leader.Delete "again"
        let! deleted = failure (read ()).ResponseAsync
        Expect.equal deleted (StatusCode.NotFound, "table not found") "a read of a deleted table"
        do! leader.Create "again"
        let! rewritten = put leader "again" "b"
        Expect.isGreaterThan rewritten.ShardId written.ShardId "a table that is created again has a higher shard"
        Expect.isLessThan rewritten.Revision 10UL "and begins its revisions again"
        let! listed = Metadata.MetadataClient(leader.Port).GetAsync(MetadataRequest(), withDeadline ())
        Expect.contains listed.Tables (Table(Name = "again")) "the list has only names"
        Expect.isTrue listed.HistoryId.IsEmpty "and no history id"
        let! gossip, _ = failure (Metadata.MetadataClient(leader.Port).MeetAsync(Meeting(), withDeadline ())).ResponseAsync
        Expect.equal gossip StatusCode.Unimplemented "our own methods"
    }

let private transactions (leader: Leader) =
    task {
        let ifNew key =
            let request = TxnRequest(Table = text "txn")
            request.Compare.Add(Compare(Key = text key, Target = Compare.Types.CompareTarget.Version, Version = 0L))
            request.Success.Add(RequestOp(RequestPut = RequestOp.Types.Put(Key = text key, Value = text "w")))
            KV.KVClient(leader.Port).TxnAsync(request, withDeadline ())

        do! leader.Create "txn"
        let! _ = put leader "txn" "a"
        let! missing = ifNew "b"
        Expect.equal (missing.Succeeded, missing.Header.Revision) (false, 0UL) "a branch without operations has revision 0"
        let! present = ifNew "a"
        Expect.isTrue present.Succeeded "a compare of the version holds if the key exists"
        let! messages = replicate leader.Port "txn" present.Header.Revision
        let logged = messages.Head.CommandsResponse.Commands[0].Command.Txn.Compare[0]
        Expect.isTrue logged.HasVersion "the log has the request with its unknown fields, not its effects"
    }

let check (leader: Leader) =
    task {
        for part in [ log; snapshots; shards; transactions ] do
            do! part leader
    }
