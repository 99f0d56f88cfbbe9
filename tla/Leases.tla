------------------------------- MODULE Leases -------------------------------
(* A lease of a table with one key. The node that leads the table ends it, by its own clock; a holder renews it. Leaders change at any time, and a former one notices that late. Commands go
   through the table's log, which a former leader can still reach. A checkpoint stores the remaining time, and the next leader continues from it. A planned promotion is an election, too.
   tla/README.md maps the actions to the code. *)
EXTENDS Naturals, FiniteSets

CONSTANTS
    Nodes,
    Ttl,       \* how long the lease lasts
    Reconnect, \* how long it lasts at least after an election; 0 < Reconnect <= Ttl
    MaxTime,   \* the clocks run that far; all at one speed
    MaxTerm,
    Broken     \* the injected bug; "nothing" is the correct system

VARIABLES
    now,
    exists,        \* the lease and its key, after the last command of the log
    stored,        \* the remaining time in the log: the stored deadline minus the stored clock. Ttl: there is no deadline
    term,          \* of the present leader
    leaderTerm,    \* node -> the term in which it believes to lead; 0: it does not
    deadline,      \* node -> when the lease ends, in that term
    isSaved,       \* node -> the log might hold a deadline
    isRevoking,    \* node -> it has proposed to end the lease, and renews it no more
    proposed,      \* terms of the leaders that have proposed to end the lease
    checkpoints,   \* proposed, and not yet in the log: <<term, remaining time>>
    responses,     \* renewals that are on their way back to the holder: when it has asked
    holderDeadline \* until when the holder relies on the lease

leaderVars == <<leaderTerm, deadline, isSaved, isRevoking>>
holderVars == <<responses, holderDeadline>>
vars == <<now, exists, stored, term, leaderVars, proposed, checkpoints, holderVars>>

Max(a, b) == IF a > b THEN a ELSE b

Init ==
    /\ now = 0
    /\ exists = TRUE
    /\ stored = Ttl
    /\ term = 1
    /\ leaderTerm = [n \in Nodes |-> IF n = 1 THEN 1 ELSE 0]
    /\ deadline = [n \in Nodes |-> Ttl]
    /\ isSaved = [n \in Nodes |-> FALSE]
    /\ isRevoking = [n \in Nodes |-> FALSE]
    /\ proposed = {}
    /\ checkpoints = {}
    /\ responses = {}
    /\ holderDeadline = Ttl

Tick ==
    /\ exists
    /\ now < MaxTime
    /\ now' = now + 1
    /\ UNCHANGED <<exists, stored, term, leaderTerm, deadline, isSaved, isRevoking, proposed, checkpoints, responses, holderDeadline>>

(* A new leader gives the lease its stored time. Without a checkpoint, that is its full time. *)
DeadlineAfterElection ==
    IF Broken = "counts-from-the-beginning" THEN Ttl
    ELSE IF Broken = "starts-the-ttl-again" THEN now + Ttl
    ELSE IF Broken = "gives-no-time-to-reconnect" THEN now + stored
    ELSE now + Max(stored, Reconnect)

Elect(n) ==
    /\ exists
    /\ term < MaxTerm
    /\ leaderTerm[n] # term
    /\ term' = term + 1
    /\ leaderTerm' = [leaderTerm EXCEPT ![n] = term + 1]
    /\ deadline' = [deadline EXCEPT ![n] = DeadlineAfterElection]
    /\ isSaved' = [isSaved EXCEPT ![n] = stored < Ttl]
    /\ isRevoking' = [isRevoking EXCEPT ![n] = FALSE]
    /\ UNCHANGED <<now, exists, stored, proposed, checkpoints, responses, holderDeadline>>

StepDown(n) ==
    /\ leaderTerm[n] # 0
    /\ leaderTerm[n] # term
    /\ leaderTerm' = [leaderTerm EXCEPT ![n] = 0]
    /\ deadline' = [deadline EXCEPT ![n] = Ttl]
    /\ isSaved' = [isSaved EXCEPT ![n] = FALSE]
    /\ isRevoking' = [isRevoking EXCEPT ![n] = FALSE]
    /\ UNCHANGED <<now, exists, stored, term, proposed, checkpoints, responses, holderDeadline>>

HasCheckpointInFlight(n) == \E checkpoint \in checkpoints : checkpoint[1] = leaderTerm[n]

(* The lease counts as saved from the proposal on. *)
ProposeCheckpoint(n) ==
    /\ exists
    /\ leaderTerm[n] # 0
    /\ ~HasCheckpointInFlight(n)
    /\ deadline[n] < now + Ttl
    /\ checkpoints' = checkpoints \union {<<leaderTerm[n], IF deadline[n] > now THEN deadline[n] - now ELSE 0>>}
    /\ isSaved' = [isSaved EXCEPT ![n] = TRUE]
    /\ UNCHANGED <<now, exists, stored, term, leaderTerm, deadline, isRevoking, proposed, responses, holderDeadline>>

ApplyCheckpoint(checkpoint) ==
    /\ checkpoints' = checkpoints \ {checkpoint}
    /\ stored' = IF checkpoint[1] = term \/ Broken = "applies-checkpoints-of-earlier-terms" THEN checkpoint[2] ELSE stored
    /\ UNCHANGED <<now, exists, term, leaderTerm, deadline, isSaved, isRevoking, proposed, responses, holderDeadline>>

(* A checkpoint that clears the deadline. It follows the leader's earlier checkpoints in the log. *)
Clear(n) ==
    /\ exists
    /\ leaderTerm[n] = term
    /\ isSaved[n]
    /\ ~HasCheckpointInFlight(n) \/ Broken = "overtakes-its-checkpoint"
    /\ stored' = Ttl
    /\ isSaved' = [isSaved EXCEPT ![n] = FALSE]
    /\ UNCHANGED <<now, exists, term, leaderTerm, deadline, isRevoking, proposed, checkpoints, responses, holderDeadline>>

(* The node asks a majority whether it still leads, and clears a stored deadline, before it answers. *)
Renew(n) ==
    /\ exists
    /\ leaderTerm[n] # 0
    /\ leaderTerm[n] = term \/ Broken = "does-not-ask-a-majority"
    /\ ~isRevoking[n] \/ Broken = "renews-what-it-ends"
    /\ ~isSaved[n] \/ Broken = "renews-after-a-checkpoint-in-memory"
    /\ deadline' = [deadline EXCEPT ![n] = now + Ttl]
    /\ responses' = responses \union {now}
    /\ UNCHANGED <<now, exists, stored, term, leaderTerm, isSaved, isRevoking, proposed, checkpoints, holderDeadline>>

Receive(sentAt) ==
    /\ sentAt \in responses
    /\ responses' = responses \ {sentAt}
    /\ holderDeadline' = Max(sentAt + Ttl, holderDeadline)
    /\ UNCHANGED <<now, exists, stored, term, leaderTerm, deadline, isSaved, isRevoking, proposed, checkpoints>>

ProposeRevoke(n) ==
    /\ exists
    /\ leaderTerm[n] # 0
    /\ ~isRevoking[n]
    /\ now >= deadline[n]
    /\ isRevoking' = [isRevoking EXCEPT ![n] = TRUE]
    /\ proposed' = proposed \union {leaderTerm[n]}
    /\ UNCHANGED <<now, exists, stored, term, leaderTerm, deadline, isSaved, checkpoints, responses, holderDeadline>>

(* The command has an effect only in the term of the leader that has counted the time. *)
ApplyRevoke(t) ==
    /\ t \in proposed
    /\ proposed' = proposed \ {t}
    /\ exists' = (exists /\ t # term /\ Broken # "ends-leases-of-later-terms")
    /\ UNCHANGED <<now, stored, term, leaderTerm, deadline, isSaved, isRevoking, checkpoints, responses, holderDeadline>>

Next ==
    \/ Tick
    \/ \E n \in Nodes : Elect(n) \/ StepDown(n) \/ Renew(n) \/ ProposeCheckpoint(n) \/ Clear(n) \/ ProposeRevoke(n)
    \/ \E checkpoint \in checkpoints : ApplyCheckpoint(checkpoint)
    \/ \E sentAt \in responses : Receive(sentAt)
    \/ \E t \in proposed : ApplyRevoke(t)

Spec == Init /\ [][Next]_vars

------------------------------------------------------------------------------
TypeOK ==
    /\ now \in 0..MaxTime
    /\ stored \in 0..Ttl
    /\ proposed \subseteq 1..MaxTerm
    /\ \A n \in Nodes : leaderTerm[n] \in 0..term

(* No lease ends before its holder could know. *)
NoEarlyExpiry == exists \/ now >= holderDeadline

(* An election adds no time to a stored deadline, except for the time to reconnect. *)
KeepsRemainingTime == DeadlineAfterElection <= now + Max(stored, Reconnect)

LeavesTimeToReconnect == DeadlineAfterElection >= now + Reconnect
=============================================================================
