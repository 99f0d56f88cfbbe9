----------------------- MODULE SiteRecoverySimulation -----------------------
(* SiteRecovery with weights for TLC's simulation; see "Simulations" in tla/README.md. Without them, all crashes and losses happen in the
   first steps, when there is little to lose. *)
EXTENDS SiteRecovery

Frequent(s) ==
    \/ MayCheckStartup(s) /\ StartupChecked(s)
    \/ HandoverChecked(s) \/ ForgetCopy(s) \/ PerformPhase(s) \/ ApplyMarker(s)
    \/ \E other \in Peers(s) : Survey(s, other) \/ CatchUp(s, other) \/ Gossip(s, other)
    \/ \E other \in running \ {s} : Replicate(s, other)

WeightedNext ==
    \/ RecoveryNext
    \/ \E copy \in 1..2 : \E s \in running : ClientWrite(s) \/ (s \in RegattaSites /\ \E other \in Peers(s) : HandOver(s, other))
    \/ \E s \in Sites : \E copy \in 1..3 : s \in RegattaSites /\ Frequent(s) /\ allVars' # allVars

WeightedSpec == RecoveryInit /\ [][WeightedNext]_allVars
=============================================================================
