------------------------ MODULE TableRaftRestoredEnds ------------------------
(* After a copy was put back: once a leader stays, all nodes get its history, whatever happened before. *)
EXTENDS TableRaftRestored

ReceiveAll(n, l) == \E from \in 0..Len(log[l]) : Receive(n, l, from, Len(log[l]))

(* Elections and copies are bounded, so they end. Everything else goes on. *)
FairSpec ==
    /\ Spec
    /\ \A l \in Nodes : WF_vars(Commit(l))
    /\ \A n, l \in Nodes : WF_vars(ReceiveAll(n, l)) /\ WF_vars(Compare(n, l)) /\ WF_vars(Replace(n, l)) /\ WF_vars(Recover(n, l))

IsLatest(l) == IsLeader(l) /\ \A n \in Nodes : term[n] <= term[l]

IsCaughtUp(n, l) == leader[n] = l /\ log[n] = log[l] /\ applied[n] = Len(log[l]) /\ verdict[n] # "differs"
Converges == <>[](\A l \in Nodes : IsLatest(l) => \A n \in Nodes : IsCaughtUp(n, l))
=============================================================================
