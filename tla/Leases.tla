------------------------------- MODULE Leases -------------------------------
(* A lease of a table with one key. The node that leads the table ends it, by its own clock; a holder renews it. Leaders change at any time, and a former one notices that late. Commands go
   through the table's log, which a former leader can still reach. tla/README.md maps the actions to the code. *)
EXTENDS Naturals, FiniteSets

CONSTANTS
    Nodes,
    Ttl,     \* how long the lease lasts
    MaxTime, \* the clocks run that far; all at one speed
    MaxTerm,
    Broken   \* the injected bug; "nothing" is the correct system

VARIABLES
    now,
    exists,        \* the lease and its key, after the last command of the log
    term,          \* of the present leader
    leaderTerm,    \* node -> the term in which it believes to lead; 0: it does not
    renewedAt,     \* node -> when it last gave the lease its full time, in that term
    isRevoking,    \* node -> it has proposed to end the lease, and renews it no more
    proposed,      \* terms of the leaders that have proposed to end the lease
    responses,     \* renewals that are on their way back to the holder: when it has asked
    holderDeadline \* until when the holder relies on the lease

vars == <<now, exists, term, leaderTerm, renewedAt, isRevoking, proposed, responses, holderDeadline>>

Init ==
    /\ now = 0
    /\ exists = TRUE
    /\ term = 1
    /\ leaderTerm = [n \in Nodes |-> IF n = 1 THEN 1 ELSE 0]
    /\ renewedAt = [n \in Nodes |-> 0]
    /\ isRevoking = [n \in Nodes |-> FALSE]
    /\ proposed = {}
    /\ responses = {}
    /\ holderDeadline = Ttl

Tick ==
    /\ now < MaxTime
    /\ now' = now + 1
    /\ UNCHANGED <<exists, term, leaderTerm, renewedAt, isRevoking, proposed, responses, holderDeadline>>

(* A new leader gives every lease its full time, because it does not know when it was renewed. *)
Elect(n) ==
    /\ term < MaxTerm
    /\ leaderTerm[n] # term
    /\ term' = term + 1
    /\ leaderTerm' = [leaderTerm EXCEPT ![n] = term + 1]
    /\ renewedAt' = [renewedAt EXCEPT ![n] = IF Broken = "counts-from-the-beginning" THEN 0 ELSE now]
    /\ isRevoking' = [isRevoking EXCEPT ![n] = FALSE]
    /\ UNCHANGED <<now, exists, proposed, responses, holderDeadline>>

StepDown(n) ==
    /\ leaderTerm[n] # 0
    /\ leaderTerm[n] # term
    /\ leaderTerm' = [leaderTerm EXCEPT ![n] = 0]
    /\ UNCHANGED <<now, exists, term, renewedAt, isRevoking, proposed, responses, holderDeadline>>

(* The node asks a majority whether it still leads before it answers. *)
Renew(n) ==
    /\ exists
    /\ leaderTerm[n] # 0
    /\ leaderTerm[n] = term \/ Broken = "does-not-ask-a-majority"
    /\ ~isRevoking[n] \/ Broken = "renews-what-it-ends"
    /\ renewedAt' = [renewedAt EXCEPT ![n] = now]
    /\ responses' = responses \union {now}
    /\ UNCHANGED <<now, exists, term, leaderTerm, isRevoking, proposed, holderDeadline>>

Receive(sentAt) ==
    /\ sentAt \in responses
    /\ responses' = responses \ {sentAt}
    /\ holderDeadline' = IF sentAt + Ttl > holderDeadline THEN sentAt + Ttl ELSE holderDeadline
    /\ UNCHANGED <<now, exists, term, leaderTerm, renewedAt, isRevoking, proposed>>

ProposeRevoke(n) ==
    /\ exists
    /\ leaderTerm[n] # 0
    /\ ~isRevoking[n]
    /\ now >= renewedAt[n] + Ttl
    /\ isRevoking' = [isRevoking EXCEPT ![n] = TRUE]
    /\ proposed' = proposed \union {leaderTerm[n]}
    /\ UNCHANGED <<now, exists, term, leaderTerm, renewedAt, responses, holderDeadline>>

(* The command has an effect only in the term of the leader that has counted the time. *)
ApplyRevoke(t) ==
    /\ t \in proposed
    /\ proposed' = proposed \ {t}
    /\ exists' = (exists /\ t # term /\ Broken # "ends-leases-of-later-terms")
    /\ UNCHANGED <<now, term, leaderTerm, renewedAt, isRevoking, responses, holderDeadline>>

Next ==
    \/ Tick
    \/ \E n \in Nodes : Elect(n) \/ StepDown(n) \/ Renew(n) \/ ProposeRevoke(n)
    \/ \E sentAt \in responses : Receive(sentAt)
    \/ \E t \in proposed : ApplyRevoke(t)

Spec == Init /\ [][Next]_vars

------------------------------------------------------------------------------
TypeOK ==
    /\ now \in 0..MaxTime
    /\ proposed \subseteq 1..MaxTerm
    /\ \A n \in Nodes : leaderTerm[n] \in 0..term

(* No lease ends before its holder could know. *)
NoEarlyExpiry == exists \/ now >= holderDeadline
=============================================================================
