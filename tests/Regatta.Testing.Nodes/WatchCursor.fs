namespace Regatta.Testing.Nodes

open Google.Protobuf
open Regatta.Protocol.V1

/// The position of a watch of a whole table, so that another one can continue at any node. Not thread-safe.
type WatchCursor() =
    static let zero = ByteString.CopyFrom 0uy
    let mutable next = 1L
    let mutable skip = 0
    let mutable chain = ByteString.Empty

    /// The revision from which on there is more, or may be.
    member _.NextRevision = next

    /// A request for all changes after this position.
    member _.ToRequest(table: string) =
        CreateWatch(
            WatchId = 1L,
            Table = ByteString.CopyFromUtf8 table,
            Key = zero,
            RangeEnd = zero,
            StartRevision = uint64 next,
            SkipEvents = uint64 skip,
            ChainHash = chain
        )

    member _.Advance(message: WatchResponse) =
        let revision = int64 message.Header.Revision

        if message.Created then
            if chain.IsEmpty then chain <- message.ChainHash
        elif message.More then
            if revision <> next then chain <- message.ChainHash
            let more = message.Events |> Seq.filter (fun change -> change.Kv.ModRevision = revision) |> Seq.length
            skip <- (if revision = next then skip else 0) + more
            next <- revision
        elif revision >= next then
            chain <- message.ChainHash
            next <- revision + 1L
            skip <- 0

    /// Earlier revisions were compacted: start again there.
    member _.ResetTo(oldest: int64) =
        next <- oldest
        skip <- 0
        chain <- ByteString.Empty
