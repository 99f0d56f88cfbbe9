--------------------- MODULE TableRaftRestoredSimulation ---------------------
(* TableRaftRestored with weights for TLC's simulation; see "Simulations" in tla/README.md. Each candidate, term and quorum is an action of
   its own, so without weights the elections use up all terms before an entry is committed. *)
EXTENDS TableRaftRestored

Frequent(l) ==
    \/ Commit(l)
    \/ \E n \in Nodes : Compare(n, l) \/ Replace(n, l) \/ Recover(n, l) \/ Receive(n, l, 0, Len(log[l]))

WeightedNext ==
    \/ Next
    \/ \E n \in Nodes : \E copy \in 1..3 : Restore(n)
    \/ \E l \in Nodes : \E copy \in 1..30 : IsLeader(l) /\ <<Frequent(l)>>_vars

WeightedSpec == Init /\ [][WeightedNext]_vars
=============================================================================
