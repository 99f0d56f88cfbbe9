----------------------------- MODULE SiteHistory -----------------------------
(* The property that SiteReplication implements: each node of a follower site shows a prefix of a history of its leader site, and only
   advances. *)
EXTENDS Naturals, Sequences

CONSTANTS Nodes

VARIABLES history, forks, oldHistories, served

Prefix(changes, length) == SubSeq(changes, 1, length)

Init ==
    /\ history = <<>>
    /\ forks = 0
    /\ oldHistories = {}
    /\ served = [n \in Nodes |-> <<>>]

Write ==
    /\ history' = Append(history, forks)
    /\ UNCHANGED <<forks, oldHistories, served>>

Restore ==
    /\ \E length \in 0..(Len(history) - 1) : history' = Prefix(history, length)
    /\ forks' = forks + 1
    /\ oldHistories' = oldHistories \union {history}
    /\ UNCHANGED served

(* Advances to a later revision of the same history or another one; this module does not say when the history may change. *)
Advance(n) ==
    /\ \E source \in oldHistories \union {history} : \E length \in (Len(served[n]) + 1)..Len(source) :
            served' = [served EXCEPT ![n] = Prefix(source, length)]
    /\ UNCHANGED <<history, forks, oldHistories>>

Next == Write \/ Restore \/ \E n \in Nodes : Advance(n)

Spec == Init /\ [][Next]_<<history, forks, oldHistories, served>>
=============================================================================
