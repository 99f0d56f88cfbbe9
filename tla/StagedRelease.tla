---------------------------- MODULE StagedRelease ----------------------------
(* G10 at the leader site: a release moves through the rings in order, and an abort stops it. See docs/design/releases.md; RingReaders
   covers follower sites and watches.

   Every step of a release is first committed in the draft table, as a decision that says what each ring should hold. A controller reads a
   decision and a ring, and sends the difference as a Release command. Controllers have no variables here: a command computed from any
   decision and any earlier state of the ring can arrive at any time, repeatedly or never. That covers crashed and overlapping controllers.

   A release is identified by the position of the decision that started it. Release n consists of the single key n, so a difference that
   is applied to the wrong state leaves a mixture.

   Any release may pass or be aborted at any time. ReleaseProof and ReleaseCourse say when, and which content a rollback has. *)
EXTENDS Naturals, Sequences, FiniteSets

CONSTANTS
    LastRing,
    MaxReleases,
    MaxHotfixes,
    HasRollback,
    HasPromotion, \* whether an operator may promote another site by force, once
    Broken        \* the injected bug; "nothing" is the correct system

VARIABLES
    decisions,    \* all decisions ever committed, including those that the promotion lost
    draft,        \* the position of the decision that the draft table holds
    rings,        \* ring -> the states of its table since the last history break, one per revision
    breaks,       \* the number of history breaks in each table
    passed,       \* for invariants: <<release, ring>> if the ring held the release when it passed, or a rollback skipped it
    acknowledged, \* for invariants: the releases whose abort was acknowledged
    unattended    \* for invariants: nobody has started or resumed a release since the promotion

vars == <<decisions, draft, rings, breaks, passed, acknowledged, unattended>>

Rings == 1..LastRing
Unreleased == 0     \* a key that a client has written to the draft
Original == 1       \* the content at "release init"
Max(numbers) == CHOOSE n \in numbers : \A other \in numbers : other <= n

Current == decisions[draft]
Ring(r) == rings[r][Len(rings[r])]
IsRecovered == Current.breaks = breaks
InProgress(d) == d.release # d.stable
HasHeld(r, n) == \E at \in 1..Len(rings[r]) : rings[r][at].release = n
Agrees(state, d, r) == state.release = d.target[r] /\ state.aborted = d.aborted /\ state.hotfix = d.hotfix

Init ==
    /\ decisions = <<[mark |-> 1, breaks |-> 0, release |-> Original, stable |-> Original, baking |-> 0,
                      target |-> [r \in Rings |-> Original], aborted |-> {}, hotfix |-> 0]>>
    /\ draft = 1
    /\ rings = [r \in Rings |-> <<[mark |-> 1, keys |-> {Original}, release |-> Original, aborted |-> {}, hotfix |-> 0]>>]
    /\ breaks = 0
    /\ passed = {}
    /\ acknowledged = {}
    /\ unattended = FALSE

(* The mark is the decision's revision in the draft table. A history break lifts it above all lost ones. *)
Commit(d) ==
    /\ LET mark == IF Broken = "takes-marks-from-a-counter" THEN Current.mark + 1 ELSE Len(decisions) + 1
       IN decisions' = Append(decisions, [d EXCEPT !.mark = mark])
    /\ draft' = Len(decisions) + 1
    /\ UNCHANGED <<rings, breaks, acknowledged>>

Enter(d, r) == [d EXCEPT !.baking = r, !.target = [d.target EXCEPT ![r] = d.release]]

MayStart == IsRecovered /\ Cardinality({i \in 2..Len(decisions) : decisions[i].release = i}) < MaxReleases

Start ==
    /\ MayStart /\ ~InProgress(Current)
    /\ Commit(Enter([Current EXCEPT !.release = Len(decisions) + 1], 1))
    /\ unattended' = FALSE
    /\ UNCHANGED passed

(* The bake time ends with the verdict "pass", or a person promotes the release. The controller has read decision i, and its transaction
   checks that the draft still holds it. *)
Pass(i) ==
    LET d == decisions[i] IN
    /\ i = draft \/ (Broken = "decides-without-comparing" /\ i + 1 = draft)
    /\ d.breaks = breaks /\ d.baking > 0
    /\ HasHeld(d.baking, d.release) \/ Broken = "bakes-before-the-ring-has-it"
    /\ passed' = IF HasHeld(d.baking, d.release) THEN passed \union {<<d.release, d.baking>>} ELSE passed
    /\ Commit(IF d.baking < LastRing THEN Enter(d, d.baking + 1) ELSE [d EXCEPT !.stable = d.release, !.baking = 0])
    /\ UNCHANGED unattended

Abort ==
    /\ IsRecovered /\ InProgress(Current)
    /\ Commit([Current EXCEPT
           !.release = Current.stable,
           !.baking = 0,
           !.target = [r \in Rings |-> IF Current.target[r] = Current.release THEN Current.stable ELSE Current.target[r]],
           !.aborted = Current.aborted \union {Current.release},
           !.hotfix = IF Broken = "aborts-to-a-saved-copy" THEN decisions[Current.release].hotfix ELSE Current.hotfix])
    /\ UNCHANGED <<passed, unattended>>

(* One decision aborts the release in progress, if any, and starts another in all rings up to "reach". With --now, that is the last. *)
RollBack(reach) ==
    LET n == Len(decisions) + 1 IN
    /\ HasRollback /\ MayStart
    /\ Commit([Current EXCEPT
           !.release = n,
           !.baking = reach,
           !.target = [r \in Rings |-> IF r <= reach THEN n
                                       ELSE IF Current.target[r] = Current.release THEN Current.stable ELSE Current.target[r]],
           !.aborted = Current.aborted \union ({Current.release} \ {Current.stable})])
    /\ passed' = passed \union {<<n, r>> : r \in 1..(reach - 1)}
    /\ unattended' = FALSE

(* Every ring must record the abort, even one that never had the release. That command is the fence. *)
Acknowledge(n) ==
    /\ IsRecovered
    /\ \A r \in Rings : IF Broken = "aborts-without-a-fence" THEN Ring(r).release # n ELSE n \in Ring(r).aborted
    /\ acknowledged' = acknowledged \union {n}
    /\ UNCHANGED <<decisions, draft, rings, breaks, passed, unattended>>

Hotfix ==
    LET latest == Max({decisions[i].hotfix : i \in 1..Len(decisions)}) IN
    /\ IsRecovered /\ latest < MaxHotfixes
    /\ Commit([Current EXCEPT !.hotfix = latest + 1])
    /\ UNCHANGED <<passed, unattended>>

(* Ring r gets the command that a controller has computed from decision i and the ring's revision "before". The table checks the first
   condition, and the controller the other three. *)
Release(r, i, before) ==
    LET d == decisions[i]
        seen == rings[r][before]
        targetKeys == IF Broken = "releases-the-live-draft" THEN {d.target[r], Unreleased}
                      ELSE IF Broken = "hotfixes-the-newest-release" /\ d.hotfix > seen.hotfix THEN {d.release}
                      ELSE {d.target[r]}
        keys == (Ring(r).keys \ (seen.keys \ targetKeys)) \union (targetKeys \ seen.keys)
        state == [mark |-> d.mark, keys |-> keys, release |-> d.target[r], aborted |-> d.aborted, hotfix |-> d.hotfix]
    IN /\ IF Broken = "compares-only-marks" THEN d.mark > Ring(r).mark ELSE before = Len(rings[r])
       /\ d.mark > seen.mark \/ Broken = "sends-an-older-decision"
       /\ d.breaks = breaks \/ Broken = "sends-across-a-break"
       /\ ~Agrees(seen, d, r)
       /\ rings' = [rings EXCEPT ![r] = Append(rings[r], state)]
       /\ UNCHANGED <<decisions, draft, breaks, passed, acknowledged, unattended>>

(* The new leader site has a different prefix of each table. An abort that none of them records is lost, like any other write. *)
Promote(i, kept) ==
    LET recorded == decisions[i].aborted \union UNION {rings[r][kept[r]].aborted : r \in Rings} IN
    /\ draft' = i
    /\ rings' = [r \in Rings |-> <<rings[r][kept[r]]>>]
    /\ breaks' = 1
    /\ acknowledged' = IF Broken = "promises-that-no-abort-is-lost" THEN acknowledged ELSE acknowledged \cap recorded
    /\ unattended' = TRUE
    /\ UNCHANGED <<decisions, passed>>

Prefixes == {kept \in [Rings -> 1..Max({Len(rings[r]) : r \in Rings})] : \A r \in Rings : kept[r] <= Len(rings[r])}
ForcedPromotion == HasPromotion /\ breaks = 0 /\ \E i \in 1..draft : \E kept \in Prefixes : Promote(i, kept)

(* The first decision after a break merges what the tables know. It pauses a release that is in progress. *)
Recover ==
    LET aborted == IF Broken = "ignores-the-aborts-in-rings" THEN Current.aborted
                   ELSE Current.aborted \union UNION {Ring(r).aborted : r \in Rings}
        hotfix == IF Broken = "ignores-the-hotfixes-in-rings" THEN Current.hotfix
                  ELSE Max({Current.hotfix} \union {Ring(r).hotfix : r \in Rings})
        d == [Current EXCEPT
                 !.breaks = breaks,
                 !.release = Max(({Current.stable, Current.release} \union {Ring(r).release : r \in Rings}) \ aborted),
                 !.baking = 0,
                 !.target = [r \in Rings |-> Max({Current.stable, Ring(r).release} \ aborted)],
                 !.aborted = aborted,
                 !.hotfix = hotfix]
    IN /\ ~IsRecovered
       /\ Commit(IF Broken = "resumes-by-itself" /\ InProgress(d) THEN Enter(d, 1) ELSE d)
       /\ UNCHANGED <<passed, unattended>>

Resume ==
    /\ IsRecovered /\ InProgress(Current) /\ Current.baking = 0
    /\ Commit(Enter(Current, 1))
    /\ unattended' = FALSE
    /\ UNCHANGED passed

Next ==
    \/ Start \/ Abort \/ Hotfix \/ ForcedPromotion \/ Recover \/ Resume
    \/ \E i \in 1..Len(decisions) : Pass(i)
    \/ \E reach \in Rings : RollBack(reach)
    \/ \E n \in Current.aborted : Acknowledge(n)
    \/ \E r \in Rings : \E i \in 1..Len(decisions) : \E before \in 1..Len(rings[r]) : Release(r, i, before)

Spec == Init /\ [][Next]_vars

(* A ring holds exactly one release, which a decision has admitted to it. *)
Confined == \A r \in Rings : \E i \in 1..Len(decisions) : Ring(r).keys = {decisions[i].target[r]}

(* A ring holds a release only if the previous ring has passed it, or a person's rollback has skipped that ring. *)
InOrder == \A r \in 2..LastRing : \A n \in Ring(r).keys \ {Original} : <<n, r - 1>> \in passed

(* No ring holds a release whose abort was acknowledged. A promotion can bring it back, but only until the ring's next command. *)
Contained == \A r \in Rings : Len(rings[r]) > 1 => (Ring(r).keys \cap acknowledged) = {}

(* After a promotion, no ring gets an unfinished release until a person says so: its abort may have been lost. *)
WaitsForOperator == unattended => \A r \in Rings : Ring(r).release \in {rings[r][1].release, Current.stable}

(* No command undoes a hotfix. *)
HotfixStays == \A r \in Rings : \A at \in 1..Len(rings[r]) : rings[r][at].hotfix <= Ring(r).hotfix

(* A ring that differs from the current decision accepts the command for it. *)
NeverStuck == IsRecovered => \A r \in Rings : Agrees(Ring(r), Current, r) \/ Ring(r).mark < Current.mark
=============================================================================
