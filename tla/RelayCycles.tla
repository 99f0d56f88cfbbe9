----------------------------- MODULE RelayCycles -----------------------------
(* Sites change their upstreams at the same time, and close no cycle: rule 7 of docs/design/replication.md#relays. A site may choose any
   other at any time. Its trace visits one site per step, so the tree can change while the trace is under way. *)
EXTENDS Naturals, Sequences, FiniteSets

CONSTANTS
    Sites,     \* the follower sites, numbered from 1; 0 is the leader site
    MaxMoving, \* how many may trace at the same time
    Broken     \* the injected bug; "nothing" is the correct system

VARIABLES
    upstream, \* site -> the site that it pulls from
    intent,   \* site -> the relay that it is about to use, 0: none
    traces    \* the paths of the traces that are under way, from the site that moves to the site that is asked next

vars == <<upstream, intent, traces>>

Init ==
    /\ upstream = [s \in Sites |-> 0]
    /\ intent = [s \in Sites |-> 0]
    /\ traces = {}

Choose(s, relay) ==
    /\ intent[s] = 0 /\ relay # s /\ relay # upstream[s]
    /\ Cardinality({other \in Sites : intent[other] # 0}) < MaxMoving
    /\ intent' = [intent EXCEPT ![s] = relay]
    /\ traces' = traces \union {<<s, relay>>}
    /\ UNCHANGED upstream

(* A trace that returns to its first site ends the attempt. One that meets another site twice ends only that branch. *)
Visit(path) ==
    LET current == path[Len(path)]
        upstreams == IF Broken = "publishes-no-intent" THEN {upstream[current]} ELSE {upstream[current], intent[current]}
        visited == {path[i] : i \in 2..Len(path)}
        nextHops == IF Broken = "asks-only-the-candidate" THEN {} ELSE (upstreams \ visited) \ {0}
    IN
    /\ IF path[1] \in upstreams
       THEN /\ intent' = [intent EXCEPT ![path[1]] = 0]
            /\ traces' = {other \in traces : other[1] # path[1]}
       ELSE /\ traces' = (traces \ {path}) \union {Append(path, next) : next \in nextHops}
            /\ UNCHANGED intent
    /\ UNCHANGED upstream

(* The code takes no answer for "no cycle". It finds such a cycle later, which the simulation checks. *)
DropTrace(path) ==
    /\ Broken = "promises-no-cycle-if-a-trace-is-lost"
    /\ traces' = traces \ {path}
    /\ UNCHANGED <<upstream, intent>>

(* Without an intent this is a move to the leader site, which needs no trace. *)
Move(s) ==
    /\ \A path \in traces : path[1] # s
    /\ upstream' = [upstream EXCEPT ![s] = intent[s]]
    /\ intent' = [intent EXCEPT ![s] = 0]
    /\ UNCHANGED traces

Next ==
    \/ \E s \in Sites : Move(s)
    \/ \E s \in Sites : \E relay \in Sites : Choose(s, relay)
    \/ \E path \in traces : Visit(path) \/ DropTrace(path)

Spec == Init /\ [][Next]_vars

------------------------------------------------------------------------------
(* Every group of follower sites has an upstream outside itself. *)
NoCycle == \A group \in SUBSET Sites : group = {} \/ \E s \in group : upstream[s] \notin group
=============================================================================
