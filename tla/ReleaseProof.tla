---------------------------- MODULE ReleaseProof ----------------------------
(* The promise of docs/design/releases.md#judging-a-release: a change never leaves the first ring without proof, nor if within the bake time
   its readers reject it, are lost beyond the threshold, or a check fails. The plan waives nothing, and no person overrides it.
   ReleaseCourse covers what follows.

   The invariants read only "outcome" and "actual", which says what the readers and the check really did. The controller never reads that.

   The change has just arrived at all sites of the ring. Each has one node. A tick is one bake time, and other steps take no time. The
   controller may act on a report at any later time, which covers delayed reports. A silent site is one that takes no Report step. *)
EXTENDS Integers, FiniteSets

CONSTANTS
    Readers,     \* some of the names below
    HasCheck,
    MaxLost,     \* max-lost-watchers, in percent
    MaxCrashes,  \* of readers
    MaxRestarts, \* of nodes
    Broken       \* the injected bug; "nothing" is the correct system

(* "watcher"    watches the changed key "pay" at site 1. The others differ from it in one way:
   "remote"     is at site 2
   "web"        reads the changed key "web"
   "bystander"  reads a key that has not changed
   "poller"     polls, and so receives the change later
   "answering"  accepts or rejects
   "denied"     gives answers, but lacks the right to reject
   "late"       is down when the change arrives *)
SiteOf(r) == IF r = "remote" THEN 2 ELSE 1
KeyOf(r) == IF r = "web" THEN "web" ELSE IF r = "bystander" THEN "unchanged" ELSE "pay"
GivesAnswers(r) == r \in {"answering", "denied"}
Affected == {r \in Readers : KeyOf(r) # "unchanged"}

VARIABLES
    readers,  \* reader -> what its node knows about its connection
    tallies,  \* <<site, group>> -> the counts in the node's memory
    reports,  \* <<site, group>> -> the latest counts that the controller has
    decision, \* what the controller has copied from reports
    bake,     \* whether the bake has ended, and the sites that have reported since
    outcome,  \* "baking", "passed" or "aborted"
    actual

vars == <<readers, tallies, reports, decision, bake, outcome, actual>>

Max(a, b) == IF a > b THEN a ELSE b
Min(a, b) == IF a < b THEN a ELSE b

Counted == IF Broken = "counts-readers-of-other-keys" THEN Readers ELSE Affected
GroupOf(r) == IF Broken = "lets-one-service-outvote-another" THEN "pay" ELSE KeyOf(r)
CellOf(r) == <<SiteOf(r), GroupOf(r)>>
Sites == {SiteOf(r) : r \in Readers}
Groups == {GroupOf(r) : r \in Counted}
Cells == {CellOf(r) : r \in Readers}
Members(c) == {r \in Counted : CellOf(r) = c}
Sum(counts, g) == (IF <<1, g>> \in Cells THEN counts[<<1, g>>] ELSE 0) + (IF <<2, g>> \in Cells THEN counts[<<2, g>>] ELSE 0)

Connection(state) == [state |-> state, hasBaked |-> FALSE, answer |-> "none"]
Up == {r \in Readers : readers[r].state \in {"original", "joined"}}
Empty == [before |-> 0, gone |-> 0, joined |-> 0, goneAgain |-> 0, rejected |-> 0,
          present |-> 0, survived |-> 0, awaited |-> 0, proving |-> 0]
NewBake == [hasEnded |-> FALSE, fresh |-> {}]

Init ==
    /\ readers = [r \in Readers |-> Connection(IF r = "late" THEN "down" ELSE IF r = "poller" THEN "awaited" ELSE "original")]
    /\ tallies = [c \in Cells |-> [Empty EXCEPT !.before = Cardinality(Members(c) \ {"late", "poller"})]]
    /\ reports = [c \in Cells |-> Empty]
    /\ decision = [reported |-> {}, expected |-> [c \in Cells |-> 0], isRejected |-> FALSE]
    /\ bake = NewBake
    /\ outcome = "baking"
    /\ actual = [isEarly |-> TRUE,       \* the first bake time has not ended
                 lived |-> {},           \* readers that have run with the change for a whole bake time
                 died |-> {},            \* readers that have crashed, and have never done that
                 accepted |-> {},
                 rejection |-> "none",   \* "timely" if it came early and its node still runs; "acknowledged"
                 check |-> "silent",     \* during the latest bake time
                 hasHarmed |-> FALSE,    \* there was a rejection, or a watcher crashed within its bake time
                 uncounted |-> IF Broken = "promises-to-count-late-readers" THEN {} ELSE Readers \cap {"late"},
                 crashes |-> 0, restarts |-> 0]

(* Readers and nodes *)

Poll(r) ==
    /\ readers[r].state = "awaited"
    /\ readers' = [readers EXCEPT ![r] = Connection("original")]
    /\ tallies' = [tallies EXCEPT ![CellOf(r)].before = tallies[CellOf(r)].before + 1]
    /\ UNCHANGED <<reports, decision, bake, outcome, actual>>

(* The grace period may outlast the bake, so the node may never count the watcher as gone. *)
Crash(r, isGraceOver) ==
    LET t == tallies[CellOf(r)]
        isEarly == r \in Counted /\ r # "poller" /\ ~readers[r].hasBaked
        after == IF readers[r].hasBaked /\ Broken = "counts-survivors-that-have-left" THEN [t EXCEPT !.survived = t.survived + 1]
                 ELSE IF ~(isEarly /\ isGraceOver) THEN t
                 ELSE IF readers[r].state = "original" THEN [t EXCEPT !.gone = t.gone + 1]
                 ELSE [t EXCEPT !.joined = t.joined - 1, !.goneAgain = t.goneAgain + 1]
    IN /\ r \in Up /\ actual.crashes < MaxCrashes
       /\ readers' = [readers EXCEPT ![r] = Connection("down")]
       /\ tallies' = [tallies EXCEPT ![CellOf(r)] = after]
       /\ actual' = [actual EXCEPT !.died = (actual.died \union {r}) \ actual.lived, !.hasHarmed = (actual.hasHarmed \/ isEarly),
                                   !.crashes = actual.crashes + 1]
       /\ UNCHANGED <<reports, decision, bake, outcome>>

(* A supervisor restarts the reader, or it reconnects to its restarted node. *)
Connect(r) ==
    /\ readers[r].state = "down"
    /\ readers' = [readers EXCEPT ![r] = Connection("joined")]
    /\ tallies' = [c \in Cells |-> IF r \in Members(c) THEN [tallies[c] EXCEPT !.joined = tallies[c].joined + 1] ELSE tallies[c]]
    /\ UNCHANGED <<reports, decision, bake, outcome, actual>>

Accept(r) ==
    /\ r \in Up /\ GivesAnswers(r) /\ readers[r].answer = "none"
    /\ readers' = [readers EXCEPT ![r].answer = "accepted"]
    /\ actual' = [actual EXCEPT !.accepted = actual.accepted \union {r}]
    /\ UNCHANGED <<tallies, reports, decision, bake, outcome>>

(* A rejection by "denied" is refused, and the promise does not cover it. *)
Reject(r) ==
    /\ r \in Up /\ r = "answering" /\ readers[r].answer = "none"
    /\ readers' = [readers EXCEPT ![r].answer = "rejected"]
    /\ tallies' = [tallies EXCEPT ![CellOf(r)].rejected = 1]
    /\ actual' = [actual EXCEPT !.hasHarmed = TRUE,
                                !.rejection = IF actual.isEarly /\ actual.rejection = "none" THEN "timely" ELSE actual.rejection]
    /\ UNCHANGED <<reports, decision, bake, outcome>>

Acknowledge(r) ==
    /\ readers[r].answer = "rejected"
    /\ decision.isRejected \/ Broken = "acknowledges-a-rejection-from-memory"
    /\ actual' = [actual EXCEPT !.rejection = "acknowledged"]
    /\ UNCHANGED <<readers, tallies, reports, decision, bake, outcome>>

(* The node loses its memory. That limits the promise: it forgets the rejections that it has not acknowledged, and the
   readers that it has not reported as having the change. *)
Restart(s) ==
    LET members == {r \in Readers : SiteOf(r) = s}
        unreported == {r \in members : /\ reports[CellOf(r)].awaited > 0 \/ s \notin decision.reported
                                       /\ Broken # "promises-to-count-unreported-readers"}
        losesRejection == "answering" \in members /\ actual.rejection = "timely" /\ Broken # "promises-that-no-rejection-is-lost"
    IN /\ actual.restarts < MaxRestarts
       /\ readers' = [r \in Readers |-> IF r \in members THEN Connection("down") ELSE readers[r]]
       /\ tallies' = [c \in Cells |-> IF c[1] = s THEN Empty ELSE tallies[c]]
       /\ actual' = [actual EXCEPT !.uncounted = actual.uncounted \union unreported, !.restarts = actual.restarts + 1,
                                   !.rejection = IF losesRejection THEN "none" ELSE actual.rejection]
       /\ UNCHANGED <<reports, decision, bake, outcome>>

Counts(c) ==
    LET present == Members(c) \cap Up
        survived == {r \in present : /\ readers[r].hasBaked \/ Broken = "counts-a-restarted-reader-at-once"
                                     /\ ~GivesAnswers(r) \/ readers[r].answer = "accepted" \/ Broken = "does-not-wait-for-answers"}
        proving == {r \in survived : r # "denied" \/ Broken = "counts-a-reader-that-may-not-reject"}
        awaited == {r \in Members(c) : readers[r].state = "awaited"}
    IN [tallies[c] EXCEPT !.present = Cardinality(present), !.survived = tallies[c].survived + Cardinality(survived),
                          !.awaited = Cardinality(awaited), !.proving = Cardinality(proving)]

(* The controller *)

Report(s) ==
    LET latest == [c \in Cells |-> IF c[1] = s THEN Counts(c) ELSE reports[c]]
        before == [c \in Cells |-> latest[c].before]
        expected == [c \in Cells |->
            IF Broken = "forgets-how-many-readers-there-were" THEN before[c]
            ELSE IF Broken = "keeps-one-maximum-for-the-ring"
                 THEN (IF Sum(before, c[2]) > Sum(decision.expected, c[2]) THEN before[c] ELSE decision.expected[c])
            ELSE Max(before[c], decision.expected[c])]
    IN /\ reports' = latest
       /\ decision' = [reported |-> decision.reported \union {s}, expected |-> expected,
                       isRejected |-> (decision.isRejected \/ \E c \in Cells : latest[c].rejected > 0)]
       /\ bake' = IF bake.hasEnded THEN [bake EXCEPT !.fresh = bake.fresh \union {s}] ELSE bake
       /\ UNCHANGED <<readers, tallies, outcome, actual>>

Expected(g) == Sum(decision.expected, g)
Lost(g) ==
    LET gone == Sum([c \in Cells |-> reports[c].gone], g)
    IN Min(gone, Max(gone - Sum([c \in Cells |-> reports[c].joined], g), Sum([c \in Cells |-> reports[c].goneAgain], g)))
Missing(g) == Expected(g) - Sum([c \in Cells |-> reports[c].present], g)
Awaited(g) == IF Broken = "does-not-wait-for-pollers" THEN 0 ELSE Sum([c \in Cells |-> reports[c].awaited], g)
Unproven(g) == Expected(g) + Awaited(g) - Sum([c \in Cells |-> reports[c].survived], g)
TooMany(count, g) == count * 100 > MaxLost * Expected(g)

Fails == decision.isRejected \/ \E g \in Groups : TooMany(IF Broken = "aborts-for-missing-readers" THEN Missing(g) ELSE Lost(g), g)
IsKnown == decision.reported = Sites /\ \A g \in Groups : ~TooMany(Missing(g), g)

(* One bake time passes, with this result of the check. If no controller runs throughout, nobody sees the result. *)
Tick(check, hasController) ==
    LET isHealthy == ~HasCheck \/ check = "passes" \/ (check = "silent" /\ Broken = "takes-a-silent-check-for-a-pass")
        continues == IsKnown /\ (IF hasController THEN isHealthy ELSE Broken = "bakes-without-a-controller")
    IN /\ readers' = [r \in Readers |-> [readers[r] EXCEPT !.hasBaked = (r \in Up)]]
       /\ bake' = IF continues THEN [bake EXCEPT !.hasEnded = TRUE] ELSE NewBake
       /\ outcome' = IF hasController /\ check = "fails" THEN "aborted" ELSE outcome
       /\ actual' = [actual EXCEPT !.isEarly = FALSE, !.lived = actual.lived \union Up, !.died = actual.died \ Up, !.check = check]
       /\ UNCHANGED <<tallies, reports, decision>>

End(result) == outcome' = result /\ UNCHANGED <<readers, tallies, reports, decision, bake, actual>>

Pass ==
    /\ bake.hasEnded /\ IsKnown /\ ~Fails
    /\ bake.fresh = Sites \/ Broken = "passes-on-an-old-report"
    /\ \A g \in Groups : Unproven(g) * 100 <= MaxLost * (Expected(g) + Awaited(g))
    /\ HasCheck \/ (\E c \in Cells : reports[c].proving > 0) \/ Broken = "passes-without-readers"
    /\ End("passed")

Abort == Fails /\ End("aborted")

Next ==
    /\ outcome = "baking"
    /\ \/ Pass \/ Abort
       \/ \E r \in Readers : Poll(r) \/ Crash(r, TRUE) \/ Crash(r, FALSE) \/ Connect(r) \/ Accept(r) \/ Reject(r) \/ Acknowledge(r)
       \/ \E s \in Sites : Restart(s) \/ Report(s)
       \/ \E check \in (IF HasCheck THEN {"passes", "fails", "silent"} ELSE {"silent"}) : Tick(check, TRUE) \/ Tick(check, FALSE)

Spec == Init /\ [][Next]_vars

(* The promise *)

HasPassed == outcome = "passed"

(* The check has passed, or a reader of a changed key has lived with the change. If it gives answers, it was free to reject and
   has accepted. *)
Proves(r) == r \in Affected /\ r # "denied" /\ (GivesAnswers(r) => r \in actual.accepted)
Proven == HasPassed => (actual.check = "passes" \/ \E r \in actual.lived : Proves(r))

NotRejected == HasPassed => actual.rejection = "none"

(* No changed key has lost too many readers. Excepted is a key with a reader that connected late, or that its node never reported. *)
NotLost == HasPassed => \A key \in {KeyOf(r) : r \in Affected} :
    LET members == {r \in Affected : KeyOf(r) = key}
    IN (members \cap actual.uncounted) # {} \/ Cardinality(members \cap actual.died) * 100 <= MaxLost * Cardinality(members)

NoFailedCheck == HasPassed => actual.check # "fails"

(* Dead nodes, silence, pollers that stop and watchers that leave after their bake time abort nothing. *)
NoFalseAlarm == outcome = "aborted" => (actual.hasHarmed \/ actual.check = "fails")
=============================================================================
