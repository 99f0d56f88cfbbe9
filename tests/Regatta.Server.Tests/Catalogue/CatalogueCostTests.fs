/// Work for one table must not read the others. See docs/performance.md#what-a-call-costs.
module Regatta.Server.Tests.CatalogueCostTests

open System
open Expecto
open Regatta.Core
open Regatta.Core.Apply
open Regatta.Server
open Regatta.Server.Catalogue
open Regatta.Server.Features.Releases.Records
open Regatta.Server.Kv
open Regatta.Server.Tests.FakeGroups
open Regatta.Testing.Tables

let private tableRecord (name: string) number =
    CatalogueKeys.TableKey name, CatalogueTable(name, number, 0L, DateTimeOffset.UnixEpoch).Encode()

/// Of the second run.
let private allocatedBy (work: unit -> unit) =
    work ()
    let before = GC.GetAllocatedBytesForCurrentThread()
    work ()
    GC.GetAllocatedBytesForCurrentThread() - before

/// Returns the check that follows a write to the table "t", which has incarnation 1. An interrupted deletion has left it marked.
let private checkAfterWrite (records: (byte array * byte array) list) =
    let incarnation, groupId = Incarnation(Guid.Empty, 1L), CatalogueKeys.ToGroupId 1L
    let store = MemoryTableStore incarnation
    let writer = Codecs.EntryWriter()

    for key, value in (CatalogueKeys.RetiringKey groupId, [||]) :: records do
        writer.Append(PutCommand(ReadOnlyMemory key, ReadOnlyMemory value, false))

    TableStateMachine(store, Guid.Empty).Apply(ReadOnlySpan [| CommittedEntry(1L, 1L, writer.ToPayload(), null) |])
    let catalogue = TableCatalogue(groupOf CatalogueKeys.CatalogueGroupId store, Guid.Empty, TimeProvider.System)
    catalogue.Retirements.Load groupId
    let table = ServedTable("t", incarnation, groupOf groupId (MemoryTableStore incarnation), 1L)
    let check = ReadOnlyCheck(catalogue, Unchecked.defaultof<_>, NoWriteGuard())
    fun () -> check.ThrowIfMayBeDiscardedAsync(table, Unchecked.defaultof<_>).GetAwaiter().GetResult()

let private cost =
    testCase "a write to a marked table costs the same among 500 other tables" (fun () ->
        let bytesAmong count =
            let others = [ for number in 1L .. count -> tableRecord $"t{number}" (number + 1L) ]
            allocatedBy (checkAfterWrite (tableRecord "t" 1L :: others))

        Expect.isLessThan (bytesAmong 500L) (2L * bytesAmong 1L) "bytes")

let private refusals =
    testCase "a write to a marked table is not acknowledged if the table is deleted, replaced, or about to be imported" (fun () ->
        let import = RestoreRecord(1, "t", 1L, DateTimeOffset.UnixEpoch, Import = TableImport("etcd", 0L))
        let importing = CatalogueKeys.RestoreKey "t", CatalogueRecordCodec.Encode import

        for records in [ []; [ tableRecord "t" 2L ]; [ tableRecord "t" 1L; importing ] ] do
            Expect.throwsT<ServerException> (checkAfterWrite records) $"with {records.Length} records")

let private rings =
    testCase "finding the ring tables of a table costs the same among those of 500 others" (fun () ->
        let serve (name: string) =
            let incarnation = Incarnation(Guid.Empty, 1L)
            ServedTable(name, incarnation, groupOf 1L (MemoryTableStore incarnation), 1L)

        let bytesAmong count =
            let names = [ "t"; "t@all"; "t@canary"; "t@draft" ] @ [ for number in 1..count -> $"t{number}@all" ]
            let tables, served = List.map serve names, ServedTables()
            served.Publish(ServedTableSet(tables, ServedTableSet.Empty.Faults))
            let find () = [ for ring in StagedTables(served).GetRingTables tables.Head -> ring.Name ]
            Expect.equal (find ()) [ "t@all"; "t@canary" ] "the rings"
            allocatedBy (find >> ignore)

        Expect.isLessThan (bytesAmong 500) (2L * bytesAmong 1) "bytes")

let tests = testList "cost among many tables" [ cost; refusals; rings ]
