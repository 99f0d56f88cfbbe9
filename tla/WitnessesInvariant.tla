------------------------- MODULE WitnessesInvariant -------------------------
(* The assumptions, the statement and the inductive invariant of WitnessesProof. TLC checks them here.

   All sites that can get a quorum need a quorum of the same voters. Those are the old voters until a leader site has renewed its lease
   with the joint set, and the new voters from then on. Two quorums share a voter, which lends its lease to one site at a time. *)
EXTENDS Witnesses

Quorums(all) == {voters \in SUBSET Voters : IsQuorumOf(voters, all)}
QuorumsMeet == \A all \in {OldVoters, NewVoters} : \A some, others \in Quorums(all) : \E v \in Voters : v \in some /\ v \in others

Assumptions ==
    /\ Cardinality(Sites) \in Nat /\ Sites = 1..Cardinality(Sites)
    /\ QuorumsMeet /\ OldVoters \in Quorums(OldVoters)
    /\ LeaseDuration \in Nat /\ MaxJump \in Nat
    /\ Broken = "nothing"

Safety == NeverTwoLeaderSites /\ OneLeaderSite /\ NothingAfterCatchUp

(* TLC cannot search Nat, so it searches ReachableEpochs. *)
Epochs == Nat
ReachableEpochs == 1..(Base * ((2 + MaxJump) * MaxForced + MaxHandovers + 1))

Ticks == 0..LeaseDuration

(* Types are predicates, because z3 times out on an EXCEPT in a set of records. They state only what the proof needs. *)
IsSet(set) == "epoch" \in DOMAIN set /\ "version" \in DOMAIN set /\ set.epoch \in Nat /\ set.version \in 1..3
AreGrants(grants) == \A v \in Voters : v \in DOMAIN grants /\ grants[v] \in Ticks

IsSite(r) ==
    /\ "phase" \in DOMAIN r /\ "epoch" \in DOMAIN r /\ "set" \in DOMAIN r /\ "grants" \in DOMAIN r
    /\ "lease" \in DOMAIN r /\ "age" \in DOMAIN r /\ "missed" \in DOMAIN r
    /\ r.epoch \in Nat /\ IsSet(r.set) /\ AreGrants(r.grants) /\ r.lease \in Ticks /\ r.age \in Nat

IsVoter(r) ==
    /\ "promised" \in DOMAIN r /\ "set" \in DOMAIN r /\ "holder" \in DOMAIN r /\ "held" \in DOMAIN r
    /\ r.promised \in Nat /\ IsSet(r.set) /\ r.held \in Ticks

SitesOK == \A s \in Sites : s \in DOMAIN site /\ IsSite(site[s])
VotersOK == \A v \in Voters : v \in DOMAIN voter /\ IsVoter(voter[v])
TypeOK == SitesOK /\ VotersOK /\ maxLeasedEpoch \in Nat

(* The fields have names, so that most of the proof needs no records. *)
Phase(s) == site[s].phase
Epoch(s) == site[s].epoch
SetEpoch(s) == site[s].set.epoch
Version(s) == site[s].set.version
Grant(s, v) == site[s].grants[v]
Lease(s) == site[s].lease
Age(s) == site[s].age
Missed(s) == site[s].missed
Promised(v) == voter[v].promised
VoterSetEpoch(v) == voter[v].set.epoch
VoterVersion(v) == voter[v].set.version
Holder(v) == voter[v].holder
Held(v) == voter[v].held

PhasesOK == \A s \in Sites :
    /\ Phase(s) = "promising" \/ Phase(s) = "leading" => SiteOf(Epoch(s)) = s
    /\ Phase(s) = "handedOver" => SiteOf(Epoch(s)) # s
    /\ Phase(s) = "idle" \/ Phase(s) = "handedOver" => \A v \in Voters : Grant(s, v) = 0
    /\ Phase(s) # "promising" /\ Phase(s) # "leading" => Lease(s) = 0 /\ ~Missed(s)
    /\ Phase(s) # "leading" => Age(s) = 0

-----------------------------------------------------------------------------
(* Leases. *)

(* For so many ticks, no other site has or gets a grant of the voter, unless this site passes it on. *)
Binds(v, s, ticks) == Held(v) >= ticks /\ (Holder(v) = 0 \/ Holder(v) = s) /\ \A t \in Sites : t # s => Grant(t, v) = 0

GrantsBind == \A s \in Sites, v \in Voters : Grant(s, v) > 0 =>
    /\ Binds(v, s, Grant(s, v))
    /\ Phase(s) # "reserving" =>
          /\ Promised(v) >= Epoch(s)
          /\ VoterSetEpoch(v) > SetEpoch(s) \/ (VoterSetEpoch(v) = SetEpoch(s) /\ VoterVersion(v) >= Version(s))

Backs(v, s) == Binds(v, s, Lease(s))
LeasesBacked(all) == \A s \in Sites : Lease(s) > 0 => \E voters \in Quorums(all) : \A v \in voters : Backs(v, s)

-----------------------------------------------------------------------------
(* Epochs. `top` is the highest epoch that a candidate has committed, or that has held a lease. *)

Fences(v, top) == Promised(v) >= top /\ \A s \in Sites : Grant(s, v) > 0 => Epoch(s) >= top
Fenced(all, top) == \E voters \in Quorums(all) : \A v \in voters : Fences(v, top)

(* A handover is at most one number above top, and a candidate that can still commit is at least two above. *)
Ordered(top) ==
    /\ maxLeasedEpoch <= top
    /\ \A s \in Sites : Phase(s) = "leading" =>
          /\ NumberOf(Epoch(s)) <= NumberOf(top) + 1
          /\ Lease(s) > 0 => Epoch(s) = top /\ maxLeasedEpoch = top
          /\ Missed(s) => Epoch(s) < top
    /\ \A s \in Sites : Phase(s) = "promising" /\ Lease(s) > 0 => NumberOf(Epoch(s)) >= NumberOf(top) + 2 /\ ~Missed(s)
    /\ \A s, t \in Sites : Phase(s) = "leading" /\ Phase(t) = "leading" /\ Epoch(s) >= top /\ Epoch(t) >= top => s = t

-----------------------------------------------------------------------------
(* The change of the voters. `last` is the highest epoch of a set of version 1, which has only the old voters. *)

OldSetsEnd(last) ==
    /\ \A s \in Sites : Version(s) = 1 => SetEpoch(s) <= last
    /\ \A v \in Voters : VoterVersion(v) = 1 => VoterSetEpoch(v) <= last

(* No site has renewed its lease with the joint set. If one does, that set is newer than all sets of version 1. *)
NoJointLease(top, last) ==
    /\ \A v \in Voters : VoterVersion(v) < 3
    /\ \A s \in Sites :
          /\ Version(s) < 3
          /\ Version(s) = 2 => Age(s) = 0
          /\ Version(s) = 2 /\ Phase(s) = "leading" => \A v \in Voters : Grant(s, v) > 0 => Grant(s, v) >= Lease(s)
          /\ Phase(s) = "leading" /\ Epoch(s) >= top => SetEpoch(s) >= last

(* A quorum of the old voters refuses all sets of version 1 for ever. *)
Seals(v, last) ==
    /\ VoterSetEpoch(v) > last \/ (VoterSetEpoch(v) = last /\ VoterVersion(v) > 1)
    /\ \A s \in Sites : Version(s) = 1 => Grant(s, v) = 0
Sealed(last) == \E voters \in Quorums(OldVoters) : \A v \in voters : Seals(v, last)

OldVotersDecide(top, last) == NoJointLease(top, last) /\ Fenced(OldVoters, top) /\ LeasesBacked(OldVoters)
NewVotersDecide(top, last) == Sealed(last) /\ Fenced(NewVoters, top) /\ LeasesBacked(NewVoters)

Invariant ==
    /\ TypeOK /\ PhasesOK /\ GrantsBind
    /\ \E top \in Epochs :
          /\ Ordered(top)
          /\ \E last \in 1..top : OldSetsEnd(last) /\ (OldVotersDecide(top, last) \/ NewVotersDecide(top, last))
=============================================================================
