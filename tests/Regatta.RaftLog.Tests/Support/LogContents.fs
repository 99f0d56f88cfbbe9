/// The content of a log at one time, for comparisons.
module Regatta.RaftLog.Tests.LogContents

open System
open System.IO.Hashing
open Regatta.RaftLog.Log

/// An entry without its index.
[<Struct>]
type EntryDigest = { Term: int64; Hash: uint64 }

let hashOf (payload: ReadOnlyMemory<byte>) = XxHash3.HashToUInt64 payload.Span

type LogContents =
    {
        /// Entries up to this one are gone.
        SnapshotIndex: int64
        SnapshotTerm: int64
        Contents: EntryDigest array
    }

    member log.Last = log.SnapshotIndex + int64 log.Contents.Length

    member log.LastTerm = if log.Contents.Length = 0 then log.SnapshotTerm else log.Contents[log.Contents.Length - 1].Term

    /// None: compacted or missing.
    member log.At(index: int64) =
        if index <= log.SnapshotIndex || index > log.Last then None else Some log.Contents[int (index - log.SnapshotIndex - 1L)]

/// Reads a log during appends, compactions and truncations: each entry read existed at some time.
let read (entries: EntryLog) =
    let part first last =
        try
            Some(entries.Read(first, last, false))
        with :? ArgumentOutOfRangeException ->
            // It has just become shorter.
            None

    let contentOf (entry: StoredEntry) = { Term = entry.Term; Hash = hashOf entry.Payload }

    let rec readConsistent () =
        let bounds = entries.Bounds
        let snapshotIndex = bounds.FirstIndex - 1L

        let snapshotTerm =
            if snapshotIndex = 0L then
                Some 0L
            else
                match part snapshotIndex snapshotIndex with
                | Some read when isNull read.Entries && entries.Bounds.FirstIndex = bounds.FirstIndex -> Some read.SnapshotTerm
                | _ -> None

        let rec contents first read =
            if first > bounds.LastIndex then
                Some read
            else
                match part first bounds.LastIndex with
                | Some part when not (isNull part.Entries) ->
                    let more = [| for entry in nonNull part.Entries -> contentOf entry |]
                    if more.Length = 0 then None else contents (first + int64 more.Length) (read @ [ more ])
                | _ -> None

        match snapshotTerm, contents bounds.FirstIndex [] with
        | Some term, Some parts -> { SnapshotIndex = snapshotIndex; SnapshotTerm = term; Contents = Array.concat parts }
        | _ -> readConsistent ()

    readConsistent ()
