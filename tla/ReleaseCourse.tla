---------------------------- MODULE ReleaseCourse ----------------------------
(* The course of releases through all rings (docs/design/releases.md#judging-a-release): what failed does not return, going back works, and
   a good change completes or is reported as stuck. No person overrides anything.

   A tick is one bake time, in which at most one ring has trouble. The controller learns of it within the tick, and rings follow a decision
   at once. ReleaseProof has the evidence in detail, and StagedRelease the commands to rings.

   A content is a number. 1 and then 2 have been released, and 3 is new. *)
EXTENDS Naturals, Sequences

CONSTANTS
    LastRing,
    Deadline, \* in ticks
    Broken    \* the injected bug; "nothing" is the correct system

VARIABLES
    completed,       \* the completed releases, oldest first
    release,         \* the release in progress: a "change", a "rollback", a rollback "now", or "none"
    rings,           \* ring -> its content
    blocked,         \* the contents that Start refuses
    bad,             \* for invariants: the contents that were aborted or rolled back
    hasReturned,     \* for invariants: a ring has changed to such a content
    rollbackTargets, \* for invariants: the targets of all rollbacks since the latest start
    waited,          \* for invariants: the ticks that the release has really spent in its ring, up to Deadline
    last             \* for invariants: if the latest step was a tick, what happened in it

vars == <<completed, release, rings, blocked, bad, hasReturned, rollbackTargets, waited, last>>

Incidents == {
    "rejection",        \* by an application that accepted the previous content
    "old-rejection",    \* by one that did not
    "failed-check",
    "readers-leave",
    "silence",          \* a site or a check stops answering
    "one-site-down",    \* since before the start; the ring has others
    "all-sites-down"}   \* since before the start
Failures == {"rejection", "old-rejection", "failed-check"}

Rings == 1..LastRing
Max(numbers) == CHOOSE n \in numbers : \A other \in numbers : other <= n
Increment(ticks) == IF ticks < Deadline THEN ticks + 1 ELSE ticks
Entering(kind, content, ring) == [kind |-> kind, content |-> content, ring |-> ring, age |-> 0]
Completed(content) == [content |-> content, isRolledBack |-> FALSE]
Idle == Entering("none", 0, 0)
NoTick == [kind |-> "none", ring |-> 0, incident |-> "none", incidentRing |-> 0, step |-> "none"]
Stable == completed[Len(completed)].content
IsReportedAsStuck == release.age = Deadline

Init ==
    /\ completed = <<Completed(1), Completed(2)>>
    /\ release = Idle
    /\ rings = [r \in Rings |-> 2]
    /\ blocked = {}
    /\ bad = {}
    /\ hasReturned = FALSE
    /\ rollbackTargets = {}
    /\ waited = 0
    /\ last = NoTick

(* The rings up to that of the next release get its content, and the others the stable one. *)
Decide(next, stable, failed) ==
    LET targets == [r \in Rings |-> IF r <= next.ring THEN next.content ELSE stable] IN
    /\ release' = next
    /\ rings' = targets
    /\ bad' = bad \union failed
    /\ hasReturned' = (hasReturned \/ \E r \in Rings : targets[r] # rings[r] /\ targets[r] \in (bad \union failed))
    /\ waited' = 0

(* CI releases the new content, or retries a job. *)
Start(content) ==
    /\ release = Idle /\ content # Stable /\ content \notin blocked
    /\ Decide(Entering("change", content, 1), Stable, {})
    /\ rollbackTargets' = {}
    /\ last' = NoTick
    /\ UNCHANGED <<completed, blocked>>

(* A rollback takes over every ring of the release that it replaces. A plain abort would give them the bad stable content again. *)
RollBack(kind) ==
    LET earlier == {i \in 1..(Len(completed) - 1) :
                       /\ ~completed[i].isRolledBack \/ Broken = "returns-to-a-rolled-back-release"
                       /\ completed[i].content # Stable \/ Broken # "goes-further-back-each-time"}
        target == completed[Max(earlier \union {1})].content
        undone == ({Stable} \union (IF release.kind = "change" THEN {release.content} ELSE {})) \ {target}
        ring == IF kind = "now" THEN LastRing ELSE IF Broken = "replaces-by-a-plain-abort" THEN 1 ELSE Max({1, release.ring})
    IN /\ target # Stable \/ release # Idle
       /\ Decide(Entering(kind, target, ring), Stable, undone)
       /\ completed' = [completed EXCEPT ![Len(completed)] = [content |-> Stable, isRolledBack |-> (target # Stable)]]
       /\ blocked' = IF Broken = "forgets-what-was-rolled-back" THEN blocked ELSE blocked \union undone
       /\ rollbackTargets' = rollbackTargets \union {target}
       /\ last' = NoTick

StepOfChange(incident, incidentRing) ==
    IF incident \in Failures THEN "abort"
    ELSE IF incident = "readers-leave" /\ (incidentRing = release.ring \/ Broken = "aborts-when-readers-leave-later") THEN "abort"
    ELSE IF IsReportedAsStuck /\ Broken = "aborts-at-the-deadline" THEN "abort"
    ELSE IF incident = "none" \/ (incidentRing < release.ring /\ Broken = "ignores-an-unknown-earlier-ring") THEN "pass"
    ELSE IF incident = "one-site-down" /\ Broken # "waits-for-a-dead-site" THEN "pass"
    ELSE IF incident = "all-sites-down" /\ (incidentRing = LastRing \/ Broken = "passes-a-ring-without-sites") THEN "pass"
    ELSE "hold"

StepOfRollback(incident, incidentRing) ==
    IF incident \in Failures /\ Broken = "aborts-a-rollback" THEN "abort"
    ELSE IF release.ring = LastRing \/ incidentRing < release.ring THEN "pass"
    ELSE IF incident = "rejection" \/ (incident # "none" /\ Broken = "wants-proof-for-a-rollback") THEN "hold"
    ELSE "pass"

Abort ==
    /\ Decide(Idle, Stable, {release.content})
    /\ blocked' = IF Broken = "forgets-what-failed" THEN blocked ELSE blocked \union {release.content}
    /\ UNCHANGED completed

Pass ==
    /\ Decide(IF release.ring < LastRing THEN Entering(release.kind, release.content, release.ring + 1) ELSE Idle,
              IF release.ring < LastRing THEN Stable ELSE release.content, {})
    /\ completed' = IF release.ring < LastRing THEN completed ELSE Append(completed, Completed(release.content))
    /\ UNCHANGED blocked

(* The decision says when the release entered its ring, so a new controller keeps the deadline. *)
Hold(incident) ==
    /\ release' = [release EXCEPT
            !.age = IF incident = "new-controller" /\ Broken = "restarts-the-deadline" THEN 0 ELSE Increment(release.age)]
    /\ waited' = Increment(waited)
    /\ UNCHANGED <<completed, rings, blocked, bad, hasReturned>>

Tick(incident, incidentRing) ==
    LET step == IF release.kind = "change" THEN StepOfChange(incident, incidentRing) ELSE StepOfRollback(incident, incidentRing) IN
    /\ release # Idle
    /\ (step = "abort" /\ Abort) \/ (step = "pass" /\ Pass) \/ (step = "hold" /\ Hold(incident))
    /\ last' = [kind |-> release.kind, ring |-> release.ring, incident |-> incident, incidentRing |-> incidentRing, step |-> step]
    /\ UNCHANGED rollbackTargets

Next ==
    \/ \E content \in (bad \union {3}) : Start(content)
    \/ RollBack("rollback") \/ RollBack("now")
    \/ Tick("none", release.ring) \/ Tick("new-controller", release.ring)
    \/ \E incident \in Incidents : \E incidentRing \in 1..release.ring : Tick(incident, incidentRing)

Spec == Init /\ [][Next]_vars

WasHealthy == last.incident \in {"none", "one-site-down"} \/ (last.incident = "all-sites-down" /\ last.incidentRing = LastRing)

(* A change moves on only while every ring that has it is known to be well. *)
EveryRingCounts == (last.kind = "change" /\ last.step = "pass") => WasHealthy

(* Neither a retry, nor evidence against a rollback, nor a second rollback gives a ring a bad content again. *)
BadNeverReturns == ~hasReturned

IdempotentRollback == \A target \in rollbackTargets : \A other \in rollbackTargets : target = other

(* Only a rejection by an application that was well holds a rollback, and nothing holds a rollback "now". *)
RollbackProceeds ==
    /\ (last.kind \in {"rollback", "now"} /\ last.step # "pass") =>
           (last.kind = "rollback" /\ last.step = "hold" /\ last.incident = "rejection")
    /\ release.kind = "now" => \A r \in Rings : rings[r] \in rollbackTargets

(* A good change is never aborted, moves on whenever all is well, and is reported by the deadline otherwise. So it has completed or has been
   reported as stuck after LastRing * Deadline ticks. *)
CompletesOrIsStuck ==
    /\ last.step = "abort" => (last.incident \in Failures \/ (last.incident = "readers-leave" /\ last.incidentRing = last.ring))
    /\ last.step = "hold" => ~WasHealthy
    /\ waited = Deadline => IsReportedAsStuck
=============================================================================
