namespace Regatta.Releases.Tests.Simulation

open System
open Google.Protobuf
open Regatta.Core
open Regatta.Protocol.Peer
open Regatta.Testing.Tables

/// Each bug disables one rule, by changing what the production code gets or returns.
type internal PlantedBug =
    | NoBug
    | DecidesWithoutComparing
    | RingDoesNotCompare
    | AbortsWithoutFence
    | SendsOlderDecision
    | PassesBeforeRingHasRelease
    | LaterStepLosesHotfix
    | RecoveryIgnoresAborts
    | RecoveryIgnoresHotfixes
    | RetractionDoesNotCompact
    | PullerDoesNotHoldBack
    | WatchContinuesInOtherRing

module internal PlantedBug =
    /// Rewrites a command so that the state machine acts as if it had the bug.
    let tamper bug (table: Replica) (command: TableCommand) : TableCommand =
        let rewrite (release: ReleaseCommand) before revision retracts =
            ReleaseCommand(
                release.Incarnation,
                before,
                revision,
                release.Staging,
                Records = release.Records,
                Operations = release.Operations,
                Retracts = retracts
            )

        match command with
        | :? ReleaseCommand as release when bug = (if release.Staging.IsRing then RingDoesNotCompare else DecidesWithoutComparing) ->
            rewrite release table.Revision (max release.Revision (release.Staging.After table.Revision)) release.Retracts
        | :? ReleaseCommand as release when bug = RetractionDoesNotCompact -> rewrite release release.Before release.Revision false
        | _ -> command

    /// Changes the hidden record in a node's own copy of a ring.
    let misread (copy: MemoryTableStore) (change: RingState -> unit) =
        let store = copy :> ITableStore
        use view = store.OpenView()
        use batch = store.NewBatch()
        let state = RingState.Parser.ParseFrom(view.GetHidden(0L).ToArray())
        change state
        batch.SetHidden(0L, ReadOnlySpan(state.ToByteArray()))
        let applied = store.Applied
        // A write must advance the index.
        copy.Install(copy.State, 0L, 0L)
        store.Write(batch, &applied)
