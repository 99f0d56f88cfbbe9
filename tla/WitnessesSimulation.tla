------------------------- MODULE WitnessesSimulation -------------------------
(* Witnesses with weights for TLC's simulation; see "Simulations" in tla/README.md. A request can be repeated at any time, so only those
   that change the state are frequent. *)
EXTENDS WitnessesInvariant

Frequent(s) ==
    \/ CatchUp(s) \/ CommitEpoch(s) \/ Renew(s) \/ ChangeVoters(s)

WeightedNext ==
    \/ Next
    \/ \E copy \in 1..12 : Tick
    \/ \E s \in Sites : \E copy \in 1..40 : <<Frequent(s)>>_vars
    \/ \E s \in Sites, v \in Voters : \E copy \in 1..10 : <<Reserve(v, s) \/ Promise(v, s)>>_vars

WeightedSpec == Init /\ [][WeightedNext]_vars
=============================================================================
