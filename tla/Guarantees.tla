------------------------------ MODULE Guarantees ------------------------------
(* What a client observes of one table at nodes of any site: sessions, staleness bounds, GLOBAL reads, watches. SiteReplication shows that
   each node has a prefix of one history, so here a node's state is just a revision. Time is measured by each node's own clock; clocks are
   never compared. tla/README.md maps the actions to the code, and lists what is left out. *)
EXTENDS Naturals, Sequences

CONSTANTS
    Nodes,       \* of any site, numbered from 1
    MaxRevision, \* maximum number of writes
    MaxTime,     \* maximum time
    Observed,    \* the observed feature: "sessions", "staleness", "global-reads" or "watches". They are independent
    Broken       \* the injected bug; "nothing" is the correct system

VARIABLES
    now,
    committed,   \* the leader site's revision
    committedAt, \* revision -> time of its acknowledgement
    applied,     \* node -> its revision
    probe,       \* node -> its probe of the leader site, [sentAt, response]; response is the revision, or Unknown
    watermark,   \* node -> its freshness watermark: it has everything acknowledged before this time; 0: unknown
    session,     \* the session's revision: the greatest that the client has seen or written
    read,        \* its last read, [seen, result]: the session's revision at the start, and the revision of the result
    global,      \* its last GLOBAL read, [before, result]: the committed revision at the start, and the revision of the result
    next,        \* the next revision that its watch must deliver
    events       \* the revisions that its watch has delivered

vars == <<now, committed, committedAt, applied, probe, watermark, session, read, global, next, events>>

Unknown == MaxRevision + 1
NoProbe == [sentAt |-> 0, response |-> Unknown]
Max(a, b) == IF a > b THEN a ELSE b

Init ==
    /\ now = 1
    /\ committed = 0
    /\ committedAt = <<>>
    /\ applied = [n \in Nodes |-> 0]
    /\ probe = [n \in Nodes |-> NoProbe]
    /\ watermark = [n \in Nodes |-> 0]
    /\ session = 0
    /\ read = [seen |-> 0, result |-> 0]
    /\ global = [before |-> 0, result |-> 0]
    /\ next = 1
    /\ events = <<>>

Tick ==
    /\ "staleness" \in Observed
    /\ now < MaxTime
    /\ now' = now + 1
    /\ UNCHANGED <<committed, committedAt, applied, probe, watermark, session, read, global, next, events>>

(* Any client writes, at any site; our client has the reply's revision in its session. *)
Write(isOwnSession) ==
    /\ committed < MaxRevision
    /\ committed' = committed + 1
    /\ committedAt' = Append(committedAt, now)
    /\ isOwnSession => "sessions" \in Observed
    /\ session' = IF isOwnSession THEN committed + 1 ELSE session
    /\ UNCHANGED <<now, applied, probe, watermark, read, global, next, events>>

Apply(n) ==
    /\ applied[n] < committed
    /\ applied' = [applied EXCEPT ![n] = applied[n] + 1]
    /\ UNCHANGED <<now, committed, committedAt, probe, watermark, session, read, global, next, events>>

(* A crash may restore a node's last flushed state. Its watermark is lost; the session's token belongs to the client. *)
Restart(n) ==
    /\ applied[n] > 0
    /\ applied' = [applied EXCEPT ![n] = applied[n] - 1]
    /\ watermark' = [watermark EXCEPT ![n] = IF Broken = "keeps-its-watermark-over-a-restart" THEN watermark[n] ELSE 0]
    /\ probe' = [probe EXCEPT ![n] = NoProbe]
    /\ UNCHANGED <<now, committed, committedAt, session, read, global, next, events>>

------------------------------------------------------------------------------
(* Staleness: a node probes the leader site, which answers after a read barrier. So the answer contains everything acknowledged before the
   probe. *)

SendProbe(n) ==
    /\ "staleness" \in Observed
    /\ probe[n] = NoProbe
    /\ probe' = [probe EXCEPT ![n] = [sentAt |-> now, response |-> Unknown]]
    /\ UNCHANGED <<now, committed, committedAt, applied, watermark, session, read, global, next, events>>

RespondToProbe(n, revision) ==
    /\ probe[n].sentAt > 0
    /\ probe[n].response = Unknown
    /\ revision = committed \/ Broken = "answers-without-a-barrier"
    /\ probe' = [probe EXCEPT ![n].response = revision]
    /\ UNCHANGED <<now, committed, committedAt, applied, watermark, session, read, global, next, events>>

(* The watermark is valid when the node has applied that revision. Its time is that of the request, not of the answer. *)
Confirm(n) ==
    /\ probe[n].response # Unknown
    /\ applied[n] >= probe[n].response \/ Broken = "does-not-wait-for-what-it-was-told"
    /\ watermark' = [watermark EXCEPT ![n] = Max(watermark[n], IF Broken = "counts-from-the-answer" THEN now ELSE probe[n].sentAt)]
    /\ probe' = [probe EXCEPT ![n] = NoProbe]
    /\ UNCHANGED <<now, committed, committedAt, applied, session, read, global, next, events>>

------------------------------------------------------------------------------
(* The client. A node that lags behind the session waits, which equals a later read. *)

Read(n) ==
    /\ "sessions" \in Observed
    /\ applied[n] >= session \/ Broken = "ignores-sessions"
    /\ read' = [seen |-> session, result |-> applied[n]]
    /\ session' = Max(session, applied[n])
    /\ UNCHANGED <<now, committed, committedAt, applied, probe, watermark, global, next, events>>

(* The leader site answers after a read barrier, so the result contains everything committed before the read started. *)
BeginGlobal ==
    /\ "global-reads" \in Observed
    /\ global.result = Unknown \/ global.before < committed
    /\ global' = [before |-> committed, result |-> Unknown]
    /\ UNCHANGED <<now, committed, committedAt, applied, probe, watermark, session, read, next, events>>

EndGlobal(n) ==
    /\ global.result = Unknown
    /\ global' = [global EXCEPT !.result = IF Broken = "answers-global-reads-itself" THEN applied[n] ELSE committed]
    /\ UNCHANGED <<now, committed, committedAt, applied, probe, watermark, session, read, next, events>>

(* A watch is a position; a node can serve it after it has applied that revision. *)
DeliverEvent(n) ==
    /\ "watches" \in Observed
    /\ applied[n] >= next
    /\ Len(events) < MaxRevision
    /\ events' = Append(events, next)
    /\ next' = next + 1
    /\ UNCHANGED <<now, committed, committedAt, applied, probe, watermark, session, read, global>>

(* The watch continues at another node. *)
MoveWatch(n) ==
    /\ Broken = "watches-go-on-with-what-is-new"
    /\ next' = applied[n] + 1
    /\ UNCHANGED <<now, committed, committedAt, applied, probe, watermark, session, read, global, events>>

Next ==
    \/ Tick \/ Write(TRUE) \/ Write(FALSE) \/ BeginGlobal
    \/ \E n \in Nodes : Apply(n) \/ Restart(n) \/ SendProbe(n) \/ Confirm(n) \/ Read(n) \/ EndGlobal(n) \/ DeliverEvent(n) \/ MoveWatch(n)
    \/ \E n \in Nodes, revision \in 0..committed : RespondToProbe(n, revision)

Spec == Init /\ [][Next]_vars

------------------------------------------------------------------------------
TypeOK ==
    /\ \A n \in Nodes : applied[n] <= committed
    /\ committed = Len(committedAt)

(* G3 *)
SessionsNeverGoBack == read.result >= read.seen

(* G5: a read reports the staleness now - watermark, and contains everything acknowledged before that time. *)
BoundHolds == \A n \in Nodes : watermark[n] > 0 => \A revision \in (applied[n] + 1)..committed : committedAt[revision] >= watermark[n]

(* G6 *)
GlobalReadsMissNothing == global.result >= global.before

(* G8 *)
EveryChangeOnceInOrder == \A i \in 1..Len(events) : events[i] = i
=============================================================================
