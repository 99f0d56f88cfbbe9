------------------------- MODULE TableRaftSimulation -------------------------
(* TableRaft with weights for TLC's simulation; see "Simulations" in tla/README.md. Without them, crashes and campaigns are so frequent
   that a behaviour seldom commits an entry. *)
EXTENDS TableRaftInvariant

Frequent(n) ==
    \/ BecomeLeader(n) \/ Propose(n) \/ Sync(n) \/ QueryTerms(n, Nodes \ {n})
    \/ \E voter \in Nodes \ Empty : Vote(n, voter)
    \/ \E leader \in Leaders : Acknowledge(n, leader) \/ Rejoin(n, leader)
    \/ \E index \in (commit[n] + 1)..Len(log[n]) : Commit(n, index)

Occasional(n) ==
    \/ Campaign(n)
    \/ \E leader \in Leaders : \E upTo \in 1..Len(log[leader]) : Receive(n, term[leader], 0, upTo) /\ verifiedIndex'[n] # verifiedIndex[n]

WeightedNext ==
    \/ Next
    \/ \E n \in Nodes : Occasional(n) \/ \E copy \in 1..8 : Frequent(n)

WeightedSpec == Init /\ [][WeightedNext]_vars
=============================================================================
