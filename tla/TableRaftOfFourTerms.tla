------------------------ MODULE TableRaftOfFourTerms ------------------------
(* Figure 8 of the Raft paper needs four terms, and TableRaft then has too many states to check all of them. So here no node crashes or
   installs a snapshot, logs are synced and acknowledged at once, and there is one candidate at a time, from the latest term. Only a node
   that still leads sends entries, from the start of its log. Any node can win any election, and any follower can lag. For TLC only. *)
EXTENDS TableRaftInvariant

Immediate(n) == Sync(n) \/ BecomeLeader(n) \/ \E leader \in Leaders : Acknowledge(n, leader)

MayCampaign(n) == \A m \in Nodes : role[m] # "candidate" /\ term[m] <= term[n]

RestrictedNext ==
    IF \E n \in Nodes : ENABLED Immediate(n)
    THEN \E n \in Nodes : Immediate(n)
    ELSE \/ \E n \in Nodes : MayCampaign(n) /\ Campaign(n)
         \/ \E n, m \in Nodes : Vote(n, m)
         \/ \E leader \in Leaders :
            \/ Propose(leader)
            \/ \E n \in Nodes : UpdateTerm(n, leader) \/ \E upTo \in 1..Len(log[leader]) : Receive(n, term[leader], 0, upTo)
            \/ \E index \in (commit[leader] + 1)..Len(log[leader]) : Commit(leader, index)

RestrictedSpec == Init /\ [][RestrictedNext]_vars
=============================================================================
