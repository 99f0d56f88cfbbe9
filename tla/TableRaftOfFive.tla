--------------------------- MODULE TableRaftOfFive ---------------------------
(* TableRaft with five nodes has too many states to check all of them. So node 1 leads and proposes one entry, nodes 2 and 4 may become
   candidates, and node 3 may lose its disk: a candidate may then still have the vote of the former disk. For TLC only. *)
EXTENDS TableRaft

RestrictedNext ==
    \/ Propose(1) \/ Sync(1) \/ Sync(2) \/ Acknowledge(2, 1)
    \/ \E n \in {4, 5} : Receive(n, 1, 0, Len(leaderLog[1])) \/ Sync(n) \/ Acknowledge(n, 1)
    \/ Receive(2, 1, 0, Len(leaderLog[1]))
    \/ Len(log[1]) > 0 /\ Commit(1, Len(log[1]))
    \/ \E candidate \in {2, 4} : Campaign(candidate) \/ BecomeLeader(candidate) \/ \E n \in Nodes : Vote(candidate, n)
    \/ Wipe(3) \/ Rejoin(3, 1)
    \/ \E others \in SUBSET (Nodes \ {3}) : QueryTerms(3, others)

RestrictedSpec == Init /\ [][RestrictedNext]_vars
=============================================================================
