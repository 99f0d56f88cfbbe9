-------------------------- MODULE SiteRecoveryEnds --------------------------
(* A recovery that is committed, or has begun by itself, ends despite crashes and failed phases. No operator has to repeat a command, and
   no other site has to replicate. Without handovers: after one, a table also waits for the former leader site. *)
EXTENDS SiteRecovery

NodeStep(s) == s \in RegattaSites /\ (StartupChecked(s) \/ PerformPhase(s) \/ ApplyMarker(s) \/ \E other \in Peers(s) : Survey(s, other))

FairSpec == RecoverySpec /\ \A s \in Sites : WF_allVars(NodeStep(s))

IsRecovering(s) == s \in running /\ (RecordIndex(s) > 0 \/ node[s].startupBlock = "Recovering") /\ ClaimsLeadership(s)

(* Another site objects, or a later promotion has reached the witnesses or the table. *)
NeedsOperator(s) ==
    \/ node[s].startupBlock \in {"RefusedBySite", "NewerDataElsewhere"}
    \/ Outranks(HighestEpoch(s), AppliedEpoch(s)) /\ ~(IsRecovered(s) /\ HighestEpoch(s).site = s)

RecoveryEnds == <>[]\A s \in Sites : IsRecovering(s) => CanWrite(s) \/ NeedsOperator(s)
=============================================================================
