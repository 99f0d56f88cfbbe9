------------------------- MODULE RaftCoreSimulation -------------------------
(* RaftCore with weights for TLC's simulation; see "Simulations" in tla/README.md. Many bugs need a node that lags, so one node is slow:
   its writes, and the requests to it, have no extra weight. *)
EXTENDS RaftCore

VARIABLE slow \* the slow node

(* A change of members needs a leader that stays for a while, and room in its log. *)
Weight == IF MaxChanges = 0 THEN 6 ELSE 40

IsReply(m) == m.kind \in {"vote-reply", "append-reply"}

(* A message can be delivered again and again, so only deliveries that change the state are frequent. *)
Frequent(n) ==
    \/ (MaxChanges = 0 \/ LastTerm(node[n].log) < node[n].term) /\ Propose(n)
    \/ ProposeMembers(n)
    \/ n # slow /\ (BeginWrite(n) \/ EndWrite(n))
    \/ \E m \in net : m.to = n /\ (n # slow \/ IsReply(m)) /\ <<Deliver(m)>>_vars

WeightedNext ==
    \/ Next /\ UNCHANGED slow
    \/ \E n \in Nodes : Campaign(n) /\ UNCHANGED slow
    \/ \E n \in Nodes : Crash(n) /\ UNCHANGED slow
    \/ \E n \in Nodes : \E copy \in 1..Weight : Frequent(n) /\ UNCHANGED slow
    \/ slow' \in Nodes /\ UNCHANGED vars

WeightedSpec == Init /\ slow \in Nodes /\ [][WeightedNext]_<<vars, slow>>
=============================================================================
