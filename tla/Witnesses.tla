------------------------------ MODULE Witnesses ------------------------------
(* The leader site holds a lease from a quorum of the witnesses, so that there are never two (docs/design/failover.md#witnesses).

   A voter lends its one lease to one site at a time, and never to an epoch below the one that it has promised. A candidate first reserves
   the lease, which is not durable, and catches up. Only then does it ask for promises. The set of voters changes through a joint set.

   An answer that is delayed only shortens a lease, so here it arrives at once. Clocks run at the same rate; the code adds a margin.
   A voter that has lost its disk is another voter, so the former one is just silent. The voter's rules are in `VoterState.cs`. *)
EXTENDS Naturals, FiniteSets

CONSTANTS
    Sites,            \* numbered from 1; site 1 leads at first
    OldVoters,        \* the voters at first
    NewVoters,        \* the voters that a leader site may change to
    IsQuorumOf(_, _), \* whether some voters are a quorum of OldVoters, or of NewVoters: any rule under which two quorums share a voter
    LeaseDuration,    \* in ticks
    MaxJump,          \* how many more numbers a forced epoch may skip; in the code it jumps to the clock
    MaxForced, MaxHandovers, MaxCrashes, MaxStepDowns,
    Broken            \* the injected bug; "nothing" is the correct system

VARIABLES
    site,          \* site -> see Idle
    voter,         \* voter -> see InitialVoter
    used,          \* how many promotions, handovers, crashes and step-downs there were
    maxLeasedEpoch \* history: the highest epoch that has held a lease

vars == <<site, voter, used, maxLeasedEpoch>>
Voters == OldVoters \union NewVoters

Max(a, b) == IF a > b THEN a ELSE b
Decrement(ticks) == IF ticks > 0 THEN ticks - 1 ELSE 0

(* An epoch is a number and a site, and compares in that order. In this base, its last digit is the site. *)
Base == Cardinality(Sites) + 1
NumberOf(epoch) == epoch \div Base
SiteOf(epoch) == epoch % Base
NextEpoch(epoch, steps, s) == Base * (NumberOf(epoch) + steps) + s

(* Version 1 is OldVoters, 2 is the joint set, and 3 is NewVoters. *)
FirstSet == [epoch |-> 1, version |-> 1]
IsOlder(a, b) == a.epoch < b.epoch \/ (a.epoch = b.epoch /\ a.version < b.version)
IsQuorum(voters, set) == (set.version < 3 => IsQuorumOf(voters, OldVoters)) /\ (set.version > 1 => IsQuorumOf(voters, NewVoters))

(* Two rules for quorums. The models use the first, and the code uses the second, in which a witness is the set of its voters. *)
IsMajority(voters, all) == 2 * Cardinality(voters \intersect all) > Cardinality(all)
IsMajorityOfWitnesses(voters, witnesses) == IsMajority({w \in witnesses : IsMajority(voters, w)}, witnesses)

(* grants: what is left of each voter's answer to the present request. lease: what is left of its lease, or of its reservation.
   age: ticks since it first held the lease with its set, plus 1. missed (history): another site had the lease after its catch-up. *)
NoGrants == [v \in Voters |-> 0]
Idle == [phase |-> "idle", epoch |-> 0, set |-> FirstSet, grants |-> NoGrants, lease |-> 0, age |-> 0, missed |-> FALSE]

(* promised and set are durable. held and reserved: the ticks for which holder and candidate count. *)
InitialVoter == [promised |-> 1, set |-> FirstSet, holder |-> 0, held |-> 0, candidate |-> 0, reserved |-> 0]

Acknowledges(s) == site[s].phase = "leading" /\ site[s].lease > 0
HasQuorum(s, ticks) == IsQuorum({v \in Voters : site[s].grants[v] >= ticks}, site[s].set)
Count(kind, limit) == used[kind] < limit /\ used' = [used EXCEPT ![kind] = @ + 1]

Init ==
    /\ site = [s \in Sites |-> IF s = 1 THEN [Idle EXCEPT !.phase = "leading", !.epoch = 1] ELSE Idle]
    /\ voter = [v \in Voters |-> InitialVoter]
    /\ used = [forced |-> 0, handovers |-> 0, crashes |-> 0, stepDowns |-> 0] /\ maxLeasedEpoch = 1

Tick ==
    /\ site' = [s \in Sites |-> [site[s] EXCEPT
          !.grants = IF Broken = "counts-from-the-answer" THEN @ ELSE [v \in Voters |-> Decrement(@[v])],
          !.lease = Decrement(@),
          !.age = IF @ \in 1..LeaseDuration THEN @ + 1 ELSE @]]
    /\ voter' = [v \in Voters |-> [voter[v] EXCEPT
          !.held = Decrement(@), !.holder = IF voter[v].held > 1 THEN @ ELSE 0,
          !.reserved = Decrement(@), !.candidate = IF voter[v].reserved > 1 THEN @ ELSE 0]]
    /\ UNCHANGED <<used, maxLeasedEpoch>>

-----------------------------------------------------------------------------
(* The voter. *)

Admits(v, s, set) == voter[v].candidate \in {0, s} /\ (~IsOlder(set, voter[v].set) \/ Broken = "answers-an-old-set")
IsFreeFor(v, s) == voter[v].held = 0 \/ voter[v].holder = s \/ Broken = "does-not-wait"

(* What a voter notes even if its lease is not free. *)
AfterReserve(v, s) == [voter[v] EXCEPT !.candidate = s, !.reserved = LeaseDuration]
AfterPromise(v, epoch, set) ==
    LET next == [voter[v] EXCEPT !.promised = epoch, !.set = set]
        hasEpochBegun == next.set.epoch = next.promised /\ next.set # voter[v].set
    IN IF hasEpochBegun THEN [next EXCEPT !.candidate = 0, !.reserved = 0] ELSE next

Respond(v, s, next, holder) ==
    IF IsFreeFor(v, s)
    THEN /\ voter' = [voter EXCEPT ![v] = [next EXCEPT !.holder = holder, !.held = LeaseDuration]]
         /\ site' = IF holder # s THEN site
                    ELSE [site EXCEPT ![s] = [site[s] EXCEPT !.grants[v] = LeaseDuration,
                                                        !.epoch = Max(site[s].epoch, voter[v].promised)]]
    ELSE voter' = [voter EXCEPT ![v] = next] /\ UNCHANGED site

Reserve(v, s) ==
    /\ site[s].phase = "reserving" /\ Admits(v, s, site[s].set)
    /\ Respond(v, s, AfterReserve(v, s), s)
    /\ UNCHANGED <<used, maxLeasedEpoch>>

(* A site that has handed over asks for its successor's epoch, and so passes the lease on. *)
Promise(v, s) ==
    /\ site[s].phase \in {"promising", "leading", "handedOver"} /\ Admits(v, s, site[s].set) /\ site[s].epoch >= voter[v].promised
    /\ Respond(v, s, AfterPromise(v, site[s].epoch, site[s].set), SiteOf(site[s].epoch))
    /\ UNCHANGED <<used, maxLeasedEpoch>>

(* It does not know who holds its lease, so it waits for one. *)
Restart(v) ==
    /\ Count("crashes", MaxCrashes)
    /\ voter' = [voter EXCEPT ![v] = [InitialVoter EXCEPT
          !.promised = IF Broken = "forgets-its-promise" THEN @ ELSE voter[v].promised,
          !.set = IF Broken = "forgets-its-promise" THEN @ ELSE voter[v].set,
          !.held = IF Broken = "grants-right-after-a-start" THEN 0 ELSE LeaseDuration]]
    /\ UNCHANGED <<site, maxLeasedEpoch>>

-----------------------------------------------------------------------------
(* The candidate. It may die, or pause, between any two steps. Its set is as old as can be, or comes from any site or voter. *)

BeginPromotion(s) ==
    /\ site[s].phase = "idle" /\ Count("forced", MaxForced)
    /\ \E set \in {FirstSet} \union {site[other].set : other \in Sites} \union {voter[v].set : v \in Voters} :
          site' = [site EXCEPT ![s] = [site[s] EXCEPT !.phase = "reserving", !.set = set]]
    /\ UNCHANGED <<voter, maxLeasedEpoch>>

CatchUpWith(s, ticks, steps) ==
    /\ HasQuorum(s, ticks)
    /\ site' = [site EXCEPT ![s] = [site[s] EXCEPT !.phase = "promising", !.grants = NoGrants, !.lease = ticks,
                                                   !.epoch = NextEpoch(Max(site[s].epoch, site[s].set.epoch), steps, s)]]
    /\ UNCHANGED <<voter, used, maxLeasedEpoch>>

(* The epoch skips at least one number, which a handover that no voter has heard of may have. *)
EpochSteps == 2..(2 + MaxJump)
CatchUp(s) == site[s].phase = "reserving" /\ \E ticks \in 1..LeaseDuration, steps \in EpochSteps : CatchUpWith(s, ticks, steps)

CommitEpoch(s) ==
    /\ site[s].phase = "promising" /\ HasQuorum(s, 1) /\ (site[s].lease > 0 \/ Broken = "outlasts-its-reservation")
    /\ site' = [site EXCEPT ![s] = [site[s] EXCEPT !.phase = "leading", !.grants = NoGrants, !.lease = 0, !.set.epoch = site[s].epoch]]
    /\ UNCHANGED <<voter, used, maxLeasedEpoch>>

-----------------------------------------------------------------------------
(* The leader site. *)

RenewFor(s, ticks) ==
    /\ HasQuorum(s, ticks)
    /\ site' = [other \in Sites |->
          IF other = s THEN [site[s] EXCEPT !.lease = Max(@, ticks), !.age = IF OldVoters = NewVoters THEN 0 ELSE Max(@, 1)]
          ELSE [site[other] EXCEPT !.missed = @ \/ site[other].phase \in {"promising", "leading"}]]
    /\ maxLeasedEpoch' = Max(maxLeasedEpoch, site[s].epoch)
    /\ UNCHANGED <<voter, used>>

Renew(s) == site[s].phase = "leading" /\ \E ticks \in 1..LeaseDuration : RenewFor(s, ticks)

HandOver(s, to) ==
    /\ Acknowledges(s) /\ site[to].phase = "idle" /\ Count("handovers", MaxHandovers)
    /\ LET next == [Idle EXCEPT !.epoch = NextEpoch(site[s].epoch, 1, to), !.set = site[s].set]
       IN site' = [site EXCEPT ![s] = [next EXCEPT !.phase = "handedOver"], ![to] = [next EXCEPT !.phase = "leading"]]
    /\ UNCHANGED <<voter, maxLeasedEpoch>>

(* The set stays joint until the leases from the former voters alone have ended. *)
ChangeVoters(s) ==
    /\ site[s].phase = "leading" /\ site[s].set.version < 3 /\ site[s].age > (IF site[s].set.version = 2 THEN LeaseDuration ELSE 0)
    /\ LET version == IF Broken = "changes-in-one-step" THEN 3 ELSE site[s].set.version + 1
       IN site' = [site EXCEPT ![s] = [site[s] EXCEPT !.set = [epoch |-> site[s].epoch, version |-> version],
                                                      !.grants = NoGrants, !.age = 0]]
    /\ UNCHANGED <<voter, used, maxLeasedEpoch>>

(* A candidate gives up, or a former leader site follows another. Either may then be promoted again, or get a handover. *)
StepDown(s) ==
    /\ site[s].phase # "idle" /\ Count("stepDowns", MaxStepDowns)
    /\ site' = [site EXCEPT ![s] = Idle]
    /\ UNCHANGED <<voter, maxLeasedEpoch>>

Next ==
    \/ Tick
    \/ \E v \in Voters : Restart(v) \/ \E s \in Sites : Reserve(v, s) \/ Promise(v, s)
    \/ \E s \in Sites :
        BeginPromotion(s) \/ CatchUp(s) \/ CommitEpoch(s) \/ Renew(s) \/ ChangeVoters(s) \/ StepDown(s) \/ \E to \in Sites : HandOver(s, to)

Spec == Init /\ [][Next]_vars

NeverTwoLeaderSites == \A s, t \in Sites : Acknowledges(s) /\ Acknowledges(t) => s = t

(* Once a leader site could acknowledge a write, no former one can. *)
OneLeaderSite == \A s \in Sites : Acknowledges(s) => site[s].epoch = maxLeasedEpoch

(* No other site has acknowledged or confirmed a write since the leader site caught up. *)
NothingAfterCatchUp == \A s \in Sites : Acknowledges(s) => ~site[s].missed

(* Wanted to be refuted: the first leader site goes on in its epoch, after a candidate has had a majority and has died. *)
NeverResumes == Broken = "goes-on-after-a-dead-candidate" => ~(Acknowledges(1) /\ \E s \in Sites : site[s].phase = "promising")
=============================================================================
