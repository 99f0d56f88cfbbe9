/// Recoveries that the simulator rarely or never reaches, on tables in memory.
module internal Regatta.Server.Tests.RecoveryStepTests

open System
open Expecto
open Regatta.Core
open Regatta.Core.Apply
open Regatta.Core.Codecs
open Regatta.Protocol
open Regatta.Server.Features.Releases.Records
open Regatta.Server.Features.Releases.Steps
open Regatta.Testing.Tables

let private bytes (text: string) = Google.Protobuf.ByteString.CopyFromUtf8 text

let private twoRings () =
    let plan = V1Ext.ReleasePlan()
    plan.Rings.AddRange [ for name in [ "canary"; "world" ] -> V1Ext.RingPlan(Name = name, BakeMs = 3_600_000UL) ]
    plan.Rings[0].Sites.Add "lab"
    plan.HotfixKeys.Add(bytes "kill/")
    plan

let private incarnation = Incarnation(Guid.AllBitsSet, 1L)
let private view (store: MemoryTableStore) = new StagedView(store, incarnation)

let private apply (store: ITableStore) (command: TableCommand) =
    let writer = EntryWriter()
    writer.Append command

    TableStateMachine(store, Guid.AllBitsSet)
        .Apply(ReadOnlySpan [| CommittedEntry(store.Applied.Index + 1L, 1L, writer.ToPayload(), null) |])

let private decide table (step: ReleaseStateMachine -> unit) =
    let next = ReleaseStateMachine(view table, ReleaseStepAuthor("alice", "", DateTimeOffset.UnixEpoch))
    step next
    apply table (next.ToCommand())

/// A staged table and its first ring.
let private staged () =
    let table = MemoryTableStore incarnation
    decide table _.SetPlan("t", twoRings (), 0L)
    let ring = MemoryTableStore(incarnation, State = table.State)
    apply ring (RingCommands.InitializeRing(view ring, 1))
    table, ring

let private update table ring =
    let decision = nonNull ((view table).ReadDecision())
    let command = RingCommands.Update(view table, decision, decision.Rings[0], view ring, DateTimeOffset.UnixEpoch)
    Expect.wantSome (Option.ofObj command) "a command for the ring"

let private recoverAt revision (table: MemoryTableStore) ring =
    apply table (BreakCommand(revision, SiteEpoch(), incarnation))

    while (nonNull ((view table).ReadDecision())).HistoryBreak < revision do
        decide table _.Recover(readOnlyDict [ ("canary", view ring) ], [], 0L)

let private lowerBreak =
    testCase "rings follow a staged table that loses a history break and gets a lower one" (fun () ->
        let table, ring = staged ()
        let initial = table.State

        for revision in [ 2_000_000L; 1_000_000L ] do
            table.State <- initial
            recoverAt revision table ring
            decide table _.ApplyHotfix([ V1Ext.Hotfix(Key = bytes "k", Value = bytes (string revision)) ], 0L)
            apply ring (update table ring)

        Expect.equal ((view ring).Get(bytes "k")) (bytes "1000000") "the hotfix in the ring")

let private lateRelease =
    testCase "a release that reaches a ring after a recovery is retracted, so that no watch replays it" (fun () ->
        let table, ring = staged ()
        decide table _.Start(V1Ext.Release(), [| V1Ext.ValueChange(Key = bytes "k", After = bytes "new") |], Peer.KeptEvidence())
        let late = update table ring
        recoverAt 1_000_000L table ring
        apply ring late
        apply ring (update table ring)
        Expect.isNull ((view ring).Get(bytes "k")) "the released key"
        Expect.equal ring.State.Position.Compacted ring.State.Position.Revision "the compacted revision")

let tests = testList "recovery steps" [ lowerBreak; lateRelease ]
