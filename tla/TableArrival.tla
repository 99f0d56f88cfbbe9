---------------------------- MODULE TableArrival ----------------------------
(* Missing data is never shown as no data. A follower site fetches a table that was never empty: at first, and again when the leader site
   has restored it. A state is complete when it has the revision that the leader site had when the fetch began. Reads, backups and a forced
   promotion use complete states only. See docs/design/replication.md#when-a-table-has-arrived. *)
EXTENDS Naturals

CONSTANTS
    MaxRevision,
    MaxRestores,
    Broken \* the injected bug; "nothing" is the correct system

VARIABLES
    leader,         \* the table at the leader site: incarnation and revision
    table,          \* the incarnation that the follower's catalogue names, and the revision that has arrived; 0: no data yet
    flushed,        \* the revision of it that survives a crash
    targetRevision, \* the leader site's revision when the fetch began, durable; 0: it has not begun
    previous,       \* the last complete state of an earlier incarnation, or None
    wasMarked,      \* only with a bug: a durable mark beside the table says that it has arrived
    used,           \* for invariants: the states that reads, backups and promotions have taken
    revisionAtStart \* for invariants: incarnation -> the leader site's revision when the follower learned of it

vars == <<leader, table, flushed, targetRevision, previous, wasMarked, used, revisionAtStart>>

None == [incarnation |-> 0, revision |-> 0]

Init ==
    /\ leader = [incarnation |-> 1, revision |-> 2]
    /\ table = None
    /\ flushed = 0
    /\ targetRevision = 0
    /\ previous = None
    /\ wasMarked = FALSE
    /\ used = None
    /\ revisionAtStart = [i \in 1..(MaxRestores + 1) |-> 0]

HasArrived ==
    IF Broken = "serves-what-the-catalogue-names" THEN table # None
    ELSE IF Broken = "serves-after-the-first-change" THEN table.revision > 0
    ELSE IF Broken = "marks-the-arrival-beside-the-table" THEN wasMarked
    ELSE targetRevision > 0 /\ table.revision >= targetRevision

(* What the node answers from. None: UNAVAILABLE. *)
Served == IF HasArrived THEN table ELSE previous

Write ==
    /\ leader.revision < MaxRevision
    /\ leader' = [leader EXCEPT !.revision = @ + 1]
    /\ UNCHANGED <<table, flushed, targetRevision, previous, wasMarked, used, revisionAtStart>>

(* Revisions count from the beginning of each incarnation here; HistoryBreaks has the real numbers. *)
Restore ==
    /\ leader.incarnation <= MaxRestores
    /\ leader' = [incarnation |-> leader.incarnation + 1, revision |-> 1]
    /\ UNCHANGED <<table, flushed, targetRevision, previous, wasMarked, used, revisionAtStart>>

(* The catalogue arrives before the table. *)
PullCatalogue ==
    /\ table.incarnation < leader.incarnation
    /\ table' = [incarnation |-> leader.incarnation, revision |-> 0]
    /\ previous' = Served
    /\ flushed' = 0
    /\ targetRevision' = IF Broken = "keeps-the-arrival-of-the-former-table" THEN targetRevision ELSE 0
    /\ wasMarked' = FALSE
    /\ revisionAtStart' = [revisionAtStart EXCEPT ![leader.incarnation] = leader.revision]
    /\ UNCHANGED <<leader, used>>

BeginFetch ==
    /\ table.incarnation = leader.incarnation /\ targetRevision = 0
    /\ targetRevision' = leader.revision
    /\ UNCHANGED <<leader, table, flushed, previous, wasMarked, used, revisionAtStart>>

(* One change from the changelog, or a snapshot. *)
Fetch ==
    /\ table.incarnation = leader.incarnation /\ targetRevision > 0 /\ table.revision < leader.revision
    /\ \E next \in {table.revision + 1, leader.revision} :
        /\ table' = [table EXCEPT !.revision = next]
        /\ wasMarked' = (Broken = "marks-the-arrival-beside-the-table" /\ (wasMarked \/ next >= targetRevision))
    /\ UNCHANGED <<leader, flushed, targetRevision, previous, used, revisionAtStart>>

Flush ==
    /\ flushed' = table.revision
    /\ UNCHANGED <<leader, table, targetRevision, previous, wasMarked, used, revisionAtStart>>

(* A table has no write-ahead log. The former state is not kept over a restart. *)
Crash ==
    /\ table' = [table EXCEPT !.revision = flushed]
    /\ previous' = None
    /\ UNCHANGED <<leader, flushed, targetRevision, wasMarked, used, revisionAtStart>>

Read ==
    /\ Served # None
    /\ used' = Served
    /\ UNCHANGED <<leader, table, flushed, targetRevision, previous, wasMarked, revisionAtStart>>

(* A backup, or a forced promotion: both take the table that the catalogue names. *)
BackUpOrPromote ==
    /\ HasArrived \/ (Broken = "backs-up-what-has-not-arrived" /\ table # None)
    /\ used' = table
    /\ UNCHANGED <<leader, table, flushed, targetRevision, previous, wasMarked, revisionAtStart>>

Next == Write \/ Restore \/ PullCatalogue \/ BeginFetch \/ Fetch \/ Flush \/ Crash \/ Read \/ BackUpOrPromote

Spec == Init /\ [][Next]_vars

(* The leader site's table was never empty, so nobody gets an empty one. *)
NeverEmpty == used # None => used.revision > 0

(* Nobody gets less than the leader site had when this site learned of the table. *)
OnlyComplete == used # None => used.revision >= revisionAtStart[used.incarnation]
=============================================================================
