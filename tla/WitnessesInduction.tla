------------------------- MODULE WitnessesInduction -------------------------
(* Part of WitnessesProof: the invariant holds at first, each step keeps it, and it implies Safety. *)
EXTENDS WitnessesActions, WitnessesSteps

LEMMA Unfolding == Invariant <=> TypeOK /\ \E top, last \in Nat : Holds(top, last)
BY DEF Invariant, Holds, Epochs

LEMMA Consecution == ASSUME QuorumsMeet, Invariant, [Next]_vars PROVE Invariant'
<1>1. PICK top, last \in Nat : TypeOK /\ Types /\ Holds(top, last) BY Unfolding, FieldTypes, Zenon
<1>2. SUFFICES TypeOK' /\ \E newTop, newLast \in Nat : Holds(newTop, newLast)' BY DEF Invariant, Holds, Epochs
<1> USE <1>1
<1>3. \A s \in Sites : \E epoch \in Nat : epoch = Epoch(s) BY Zenon DEF Types
<1>4. CASE UNCHANGED vars BY <1>4, StutterEffect, StutterStep, Zenon
<1>5. CASE Tick BY <1>5, TickEffect, TickStep, Zenon
<1>6. ASSUME NEW v \in Voters, Restart(v) PROVE TypeOK' /\ Holds(top, last)' BY <1>6, RestartEffect, RestartStep, Zenon
<1>7. ASSUME NEW v \in Voters, NEW s \in Sites, Reserve(v, s) \/ Promise(v, s) PROVE TypeOK' /\ Holds(top, last)'
  BY <1>7, ReserveEffect, PromiseEffect, VoteStep
<1>8. ASSUME NEW s \in Sites, BeginPromotion(s) PROVE TypeOK' /\ Holds(top, last)' BY <1>8, BeginEffect, BeginStep, Zenon
<1>9. ASSUME NEW s \in Sites, CatchUp(s) PROVE TypeOK' /\ Holds(top, last)' BY <1>9, CatchUpEffect, CatchUpStep, Zenon
<1>10. ASSUME NEW s \in Sites, CommitEpoch(s) PROVE TypeOK' /\ \E epoch \in Nat : Holds(epoch, epoch)' \/ Holds(epoch, last)'
  BY <1>3, <1>10, CommitEffect, CommitStep
<1>11. ASSUME NEW s \in Sites, Renew(s) PROVE TypeOK' /\ \E epoch \in Nat : Holds(epoch, last)' BY <1>3, <1>11, RenewEffect, RenewStep
<1>12. ASSUME NEW s \in Sites, ChangeVoters(s) PROVE TypeOK' /\ Holds(top, last)' BY <1>12, ChangeEffect, ChangeStep, Zenon
<1>13. ASSUME NEW s \in Sites, StepDown(s) PROVE TypeOK' /\ Holds(top, last)' BY <1>13, StepDownEffect, StepDownStep, Zenon
<1>14. ASSUME NEW s \in Sites, NEW to \in Sites, HandOver(s, to) PROVE TypeOK' /\ Holds(top, last)'
  BY <1>14, HandOverEffect, HandOverStep, Zenon
<1> QED BY <1>4, <1>5, <1>6, <1>7, <1>8, <1>9, <1>10, <1>11, <1>12, <1>13, <1>14 DEF Next

LEMMA Initiation == ASSUME OldVoters \in Quorums(OldVoters), Init PROVE Invariant
<1> DEFINE first == [Idle EXCEPT !.phase = "leading", !.epoch = 1]
<1>1. IsSite(first) BY IdleType DEF IsSite
<1>2. TypeOK BY <1>1, IdleType DEF Init, TypeOK, SitesOK, VotersOK
<1>3. \A s \in Sites : /\ Phase(s) = (IF s = 1 THEN "leading" ELSE "idle") /\ (s = 1 => Epoch(s) = 1) /\ SetEpoch(s) = 1 /\ Version(s) = 1
                       /\ Lease(s) = 0 /\ Age(s) = 0 /\ ~Missed(s) /\ \A v \in Voters : Grant(s, v) = 0
  BY DEF Init, Idle, FirstSet, NoGrants, Phase, Epoch, SetEpoch, Version, Lease, Age, Missed, Grant
<1>4. maxLeasedEpoch = 1 /\ \A v \in Voters : Promised(v) = 1 /\ VoterSetEpoch(v) = 1 /\ VoterVersion(v) = 1
  BY DEF Init, InitialVoter, FirstSet, Promised, VoterSetEpoch, VoterVersion
<1>5. 1 = Base * 0 + 1 /\ 0 \in Nat /\ NumberOf(1) \in Nat BY Constants, NumbersGrow
<1>6. 1 \in Sites => SiteOf(1) = 1 BY <1>5, Encoding, Zenon
<1>7. Fenced(OldVoters, 1) BY <1>3, <1>4, QuorumsAreVoters DEF Fenced, Fences
<1>8. Holds(1, 1)
  BY <1>3, <1>4, <1>5, <1>6, <1>7 DEF Holds, PhasesOK, GrantsBind, Ordered, OldSetsEnd, OldVotersDecide, NoJointLease, LeasesBacked
<1> QED BY <1>2, <1>8, Unfolding

LEMMA Sufficiency == ASSUME Invariant PROVE Safety
<1>1. PICK top \in Nat : Types /\ Ordered(top) BY FieldTypes, Zenon DEF Invariant, Epochs
<1>2. \A s \in Sites : Acknowledges(s) => Phase(s) = "leading" /\ Lease(s) > 0 BY Zenon DEF Acknowledges, Phase, Lease
<1>3. NeverTwoLeaderSites /\ \A s \in Sites : Acknowledges(s) => Epoch(s) = maxLeasedEpoch /\ ~Missed(s)
  BY <1>1, <1>2 DEF NeverTwoLeaderSites, Ordered, Types
<1> QED BY <1>3, Zenon DEF Safety, OneLeaderSite, NothingAfterCatchUp, Epoch, Missed
=============================================================================
