----------------------------- MODULE KeyHistory -----------------------------
(* Earlier revisions of one key at one node. The changelog has what each revision wrote, and loses its older part; the history says which record each change has replaced. A value that the
   changelog will lose is saved with the change that replaces it. tla/README.md maps the actions to the code. *)
EXTENDS Naturals, FiniteSets

CONSTANTS
    MaxRevision,
    MayLowerLimit,
    MaxGap, \* most writes between two passes of maintenance; at least 2
    Limits, \* numbers of revisions that the changelog may be told to keep, even ones; it is told at each start
    Broken  \* the injected bug; "nothing" is the correct system

VARIABLES
    record,      \* revision -> the revision that wrote the key's record at that time; 0: there is none
    replaced,    \* [replacedAt, modRevision] of records: the revision that replaced or deleted it, and the one that made it
    saved,       \* revisions that have saved the value that they replaced
    floor,       \* the oldest revision in the changelog
    saveBelow,   \* values of records from before this revision are saved when they are replaced
    compacted,   \* revisions before this one can never be read again
    limit,       \* what the changelog is told to keep
    maintainedAt \* the revision at the last pass of maintenance

vars == <<record, replaced, saved, floor, saveBelow, compacted, limit, maintainedAt>>

Max(a, b) == IF a > b THEN a ELSE b
Revision == Cardinality(DOMAIN record) - 1
Newest == record[Revision]
FloorFor(count) == Max(floor, (Revision + 1) - (IF count > Revision + 1 THEN Revision + 1 ELSE count))
Oldest == Max(compacted, IF floor <= 1 THEN 0 ELSE saveBelow)

Init ==
    /\ record = [r \in {0} |-> 0]
    /\ replaced = {}
    /\ saved = {}
    /\ floor = 1
    /\ saveBelow = 0
    /\ compacted = 0
    /\ limit \in Limits
    /\ maintainedAt = 0

(* The next revision. *)
Write(modRevision) ==
    /\ Revision < MaxRevision
    /\ Revision - maintainedAt < MaxGap \/ Broken = "comes-too-rarely"
    /\ record' = [r \in 0..Revision + 1 |-> IF r = Revision + 1 THEN modRevision ELSE record[r]]
    /\ IF Newest = 0 \/ modRevision = Newest
       THEN UNCHANGED <<replaced, saved>>
       ELSE /\ replaced' = replaced \union {[replacedAt |-> Revision + 1, modRevision |-> Newest]}
            /\ saved' = IF Newest < saveBelow /\ Broken # "saves-nothing" THEN saved \union {Revision + 1} ELSE saved
    /\ UNCHANGED <<floor, saveBelow, compacted, limit, maintainedAt>>

(* First it is planned what will be lost, and then what was planned earlier is deleted. *)
Maintain ==
    /\ maintainedAt' = Revision
    /\ saveBelow' = Max(saveBelow, FloorFor(limit \div 2))
    /\ floor' = FloorFor(limit)
    /\ compacted' = IF floor' > floor /\ Broken # "forgets-what-is-gone" THEN Max(compacted, saveBelow') ELSE compacted
    /\ UNCHANGED <<record, replaced, saved, limit>>

(* Of records that nobody can ask for any more. *)
Sweep ==
    /\ replaced' = {r \in replaced : r.replacedAt > (IF Broken = "sweeps-what-is-needed" THEN Oldest + 1 ELSE compacted)}
    /\ UNCHANGED <<record, saved, floor, saveBelow, compacted, limit, maintainedAt>>

(* The operator may have changed the limit. *)
Restart(newLimit) ==
    /\ newLimit >= limit \/ MayLowerLimit
    /\ limit' = newLimit
    /\ saveBelow' = FloorFor(newLimit \div 2)
    /\ maintainedAt' = Revision
    /\ UNCHANGED <<record, replaced, saved, floor, compacted>>

Next ==
    \/ \E modRevision \in {0, Newest, Revision + 1} : Write(modRevision)
    \/ Maintain
    \/ Sweep
    \/ \E newLimit \in Limits : Restart(newLimit)

Spec == Init /\ [][Next]_vars

------------------------------------------------------------------------------
ReplacedAfter(q) == {r \in replaced : r.replacedAt > q}
FirstReplacedAfter(q) == CHOOSE r \in ReplacedAfter(q) : \A other \in ReplacedAfter(q) : r.replacedAt <= other.replacedAt

(* What a read at a revision finds, by the history or the present record. *)
ReadAt(q) ==
    IF ReplacedAfter(q) # {} THEN (IF FirstReplacedAfter(q).modRevision <= q THEN FirstReplacedAfter(q).modRevision ELSE 0)
    ELSE IF Newest <= q THEN Newest ELSE 0
HasValue(q) ==
    \/ ReplacedAfter(q) = {}
    \/ FirstReplacedAfter(q).modRevision > q
    \/ FirstReplacedAfter(q).modRevision >= floor
    \/ FirstReplacedAfter(q).replacedAt \in saved

Readable == {q \in 0..Revision : q >= Oldest}

TypeOK == floor \in 0..MaxRevision + 1 /\ compacted <= MaxRevision + 1

(* An earlier revision is refused or shown as it was. *)
ReadsMatchHistory == \A q \in Readable : ReadAt(q) = record[q]

(* A read that lacks a value is refused. That happens after the limit was lowered, and at the oldest revisions, because saveBelow
   lags by up to MaxGap writes. *)
Margin == IF Broken = "promises-every-readable-revision" THEN 0 ELSE MaxGap - 2
NothingMissing ==
    (~MayLowerLimit \/ Broken = "promises-to-survive-a-lower-limit") => \A q \in Readable : q >= Oldest + Margin => HasValue(q)
=============================================================================
