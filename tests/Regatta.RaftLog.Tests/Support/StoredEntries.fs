/// Writes entries to a log store and reads them again.
module Regatta.RaftLog.Tests.StoredEntries

open System
open Regatta.RaftLog.Log
open Regatta.Testing.TaskFixtures
open Regatta.RaftLog.Tests.Fixtures

let payload (number: int) (size: int) =
    let bytes = Array.zeroCreate<byte> size
    Random(number).NextBytes bytes
    bytes

let scan (store: RaftLogStore) group =
    let found = ResizeArray()

    store.Scan(
        group,
        1L,
        Int64.MaxValue - 1L,
        (fun index record ->
            found.Add(index, LogRecord.ReadTerm(ReadOnlySpan record), LogRecord.GetPayload(record).ToArray())
            true)
    )

    List.ofSeq found

let withStore directory body =
    task {
        use failStop = new FailStop()
        use store = openStore directory failStop None
        return! body store
    }

/// Writes entries 1..count of a group, each in its own group commit, after a hard state.
let fill (store: RaftLogStore) group count size =
    task {
        do! await (enqueue store [ LogOp.Put(group, HardState(3L, 0L, 0L, 0L)) ])

        for index in 1L .. int64 count do
            do! await (enqueue store [ LogOp.Put(group, index, sealedRecord group index 3L (payload (int index) size)) ])
    }
