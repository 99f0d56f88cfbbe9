----------------------- MODULE ReleaseProofSimulation -----------------------
(* ReleaseProof with weights for TLC's simulation; see "Simulations" in tla/README.md. Without them, a release with many readers almost
   never passes, and the promise is about those that pass. *)
EXTENDS ReleaseProof

Frequent ==
    \/ \E r \in Readers : Poll(r) \/ Connect(r) \/ Accept(r)
    \/ \E s \in Sites : Report(s)
    \/ Tick("passes", TRUE)

WeightedNext ==
    \/ Next
    \/ \E copy \in 1..4 : outcome = "baking" /\ <<Frequent>>_vars
    \/ \E copy \in 1..8 : outcome = "baking" /\ Pass

WeightedSpec == Init /\ [][WeightedNext]_vars
=============================================================================
