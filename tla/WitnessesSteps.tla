--------------------------- MODULE WitnessesSteps ---------------------------
(* Part of WitnessesProof: the effect of each action keeps the invariant. *)
EXTENDS WitnessesEffects

LEMMA QuorumsAreVoters == \A all : \A voters \in Quorums(all) : \A v \in voters : v \in Voters
BY Zenon DEF Quorums

-----------------------------------------------------------------------------
(* The steps that need no quorum keep the invariant with the same top, last and quorums. *)

Holds(top, last) ==
    /\ PhasesOK /\ GrantsBind /\ 1 <= last /\ last <= top /\ Ordered(top) /\ OldSetsEnd(last)
    /\ OldVotersDecide(top, last) \/ NewVotersDecide(top, last)

KeepsLeases == \A s \in Sites : Lease(s)' > 0 => Lease(s) > 0 /\ \A v \in Voters : Backs(v, s) => Backs(v, s)'
KeepsFences(top) == \A v \in Voters : Fences(v, top) => Fences(v, top)'
KeepsSeals(last) == \A v \in Voters : Seals(v, last) => Seals(v, last)'

LEMMA LeasesStay == ASSUME NEW all, KeepsLeases, LeasesBacked(all) PROVE LeasesBacked(all)'
BY QuorumsAreVoters DEF KeepsLeases, LeasesBacked

LEMMA FenceStays == ASSUME NEW all, NEW top, KeepsFences(top), Fenced(all, top) PROVE Fenced(all, top)'
BY QuorumsAreVoters DEF KeepsFences, Fenced

LEMMA SealStays == ASSUME NEW last, KeepsSeals(last), Sealed(last) PROVE Sealed(last)'
BY QuorumsAreVoters DEF KeepsSeals, Sealed

LEMMA StillHolds ==
    ASSUME NEW top, NEW last, Holds(top, last), PhasesOK', GrantsBind', Ordered(top)', OldSetsEnd(last)',
           NoJointLease(top, last) => NoJointLease(top, last)', KeepsLeases, KeepsFences(top), KeepsSeals(last)
    PROVE Holds(top, last)'
BY LeasesStay, FenceStays, SealStays DEF Holds, OldVotersDecide, NewVotersDecide

LEMMA StutterStep ==
    ASSUME Types, NEW top \in Nat, NEW last \in Nat, Holds(top, last), Stuttered
    PROVE Holds(top, last)'
<1> USE DEF Types, Holds, Stuttered, SameSite, SameRole, SameGrants, SameVoters, SameVoter, SameDisk
<1>1. PhasesOK' /\ GrantsBind' BY DEF PhasesOK, GrantsBind, Binds
<1>2. Ordered(top)' /\ OldSetsEnd(last)' /\ (NoJointLease(top, last) => NoJointLease(top, last)') BY DEF Ordered, OldSetsEnd, NoJointLease
<1>3. KeepsLeases /\ KeepsFences(top) /\ KeepsSeals(last) BY DEF KeepsLeases, Backs, Binds, KeepsFences, Fences, KeepsSeals, Seals
<1> HIDE DEF Types, Holds, Stuttered, SameSite, SameRole, SameGrants, SameVoters, SameVoter, SameDisk
<1> QED BY <1>1, <1>2, <1>3, StillHolds

LEMMA TickStep ==
    ASSUME Types, NEW top \in Nat, NEW last \in Nat, Holds(top, last), Ticked
    PROVE Holds(top, last)'
<1> USE DEF Types, Holds, Ticked, Decrement, SameRole, SameDisk
<1>1. PhasesOK' /\ GrantsBind' BY DEF PhasesOK, GrantsBind, Binds
<1>2. Ordered(top)' /\ OldSetsEnd(last)' /\ (NoJointLease(top, last) => NoJointLease(top, last)') BY DEF Ordered, OldSetsEnd, NoJointLease
<1>3. KeepsLeases /\ KeepsFences(top) /\ KeepsSeals(last) BY DEF KeepsLeases, Backs, Binds, KeepsFences, Fences, KeepsSeals, Seals
<1> HIDE DEF Types, Holds, Ticked, Decrement, SameRole, SameDisk
<1> QED BY <1>1, <1>2, <1>3, StillHolds

LEMMA RestartStep ==
    ASSUME Types, NEW top \in Nat, NEW last \in Nat, Holds(top, last), NEW v \in Voters, Restarted(v)
    PROVE Holds(top, last)'
<1> USE DEF Types, Holds, Restarted, SameSite, SameRole, SameGrants, OtherVotersSame, SameVoter, SameDisk
<1>1. PhasesOK' /\ GrantsBind' BY DEF PhasesOK, GrantsBind, Binds
<1>2. Ordered(top)' /\ OldSetsEnd(last)' /\ (NoJointLease(top, last) => NoJointLease(top, last)') BY DEF Ordered, OldSetsEnd, NoJointLease
<1>3. KeepsLeases /\ KeepsFences(top) /\ KeepsSeals(last) BY DEF KeepsLeases, Backs, Binds, KeepsFences, Fences, KeepsSeals, Seals
<1> HIDE DEF Types, Holds, Restarted, SameSite, SameRole, SameGrants, OtherVotersSame, SameVoter, SameDisk
<1> QED BY <1>1, <1>2, <1>3, StillHolds

LEMMA VoteStep ==
    ASSUME Types, NEW top \in Nat, NEW last \in Nat, Holds(top, last), NEW v \in Voters, NEW s \in Sites, NEW holder, Voted(v, s, holder)
    PROVE Holds(top, last)'
<1> USE DEF Types, Holds, Voted, Responded, Max, OtherSitesSame, SameSite, SameRole, SameGrants, OtherVotersSame, SameVoter, SameDisk
<1>1. PhasesOK' /\ GrantsBind' BY DEF PhasesOK, GrantsBind, Binds
<1>2. Ordered(top)' /\ OldSetsEnd(last)' /\ (NoJointLease(top, last) => NoJointLease(top, last)') BY DEF Ordered, OldSetsEnd, NoJointLease
<1>3. KeepsLeases /\ KeepsFences(top) /\ KeepsSeals(last)
  BY DEF KeepsLeases, Backs, Binds, PhasesOK, KeepsFences, Fences, KeepsSeals, Seals, OldSetsEnd
<1> HIDE DEF Types, Holds, Voted, Responded, Max, OtherSitesSame, SameSite, SameRole, SameGrants, OtherVotersSame, SameVoter, SameDisk
<1> QED BY <1>1, <1>2, <1>3, StillHolds

LEMMA BeginStep ==
    ASSUME Types, NEW top \in Nat, NEW last \in Nat, Holds(top, last), NEW s \in Sites, Began(s)
    PROVE Holds(top, last)'
<1> USE DEF Types, Holds, Began, OnlySite, OtherSitesSame, SameSite, SameRole, SameGrants, SameVoters, SameVoter, SameDisk
<1>1. PhasesOK' /\ GrantsBind' BY DEF PhasesOK, GrantsBind, Binds
<1>2. Ordered(top)' /\ OldSetsEnd(last)' /\ (NoJointLease(top, last) => NoJointLease(top, last)')
  BY DEF Ordered, OldSetsEnd, NoJointLease, PhasesOK
<1>3. KeepsLeases /\ KeepsFences(top) /\ KeepsSeals(last)
  BY DEF KeepsLeases, Backs, Binds, KeepsFences, Fences, KeepsSeals, Seals, PhasesOK
<1> HIDE DEF Types, Holds, Began, OnlySite, OtherSitesSame, SameSite, SameRole, SameGrants, SameVoters, SameVoter, SameDisk
<1> QED BY <1>1, <1>2, <1>3, StillHolds

LEMMA HandOverStep ==
    ASSUME Types, NEW top \in Nat, NEW last \in Nat, Holds(top, last), NEW s \in Sites, NEW to \in Sites, NEW epoch \in Nat,
           HandedOver(s, to, epoch)
    PROVE Holds(top, last)'
<1> USE DEF Types, Holds, HandedOver, Cleared, NoGrantsLeft, SameSite, SameRole, SameGrants, SameVoters, SameVoter, SameDisk
<1>1. PhasesOK' /\ GrantsBind' BY DEF PhasesOK, GrantsBind, Binds
<1>2. Ordered(top)' /\ OldSetsEnd(last)' /\ (NoJointLease(top, last) => NoJointLease(top, last)')
  <2>1. NumberOf(top) \in Nat BY ONLY NumbersGrow, top \in Nat
  <2>2. Epoch(s) = top BY DEF Ordered
  <2>3. Ordered(top)' BY <2>1, <2>2 DEF Ordered
  <2>4. NoJointLease(top, last) => NoJointLease(top, last)' BY <2>2 DEF NoJointLease
  <2> QED BY <2>3, <2>4 DEF OldSetsEnd
<1>3. KeepsLeases /\ KeepsFences(top) /\ KeepsSeals(last) BY DEF KeepsLeases, Backs, Binds, KeepsFences, Fences, KeepsSeals, Seals
<1> HIDE DEF Types, Holds, HandedOver, Cleared, NoGrantsLeft, SameSite, SameRole, SameGrants, SameVoters, SameVoter, SameDisk
<1> QED BY <1>1, <1>2, <1>3, StillHolds

LEMMA ChangeStep ==
    ASSUME Types, NEW top \in Nat, NEW last \in Nat, Holds(top, last), NEW s \in Sites, ChangedVoters(s)
    PROVE Holds(top, last)'
<1> USE DEF Types, Holds, ChangedVoters,
    NoGrantsLeft, OnlySite, OtherSitesSame, SameSite, SameRole, SameGrants, SameVoters, SameVoter, SameDisk
<1>1. PhasesOK' /\ GrantsBind' BY DEF PhasesOK, GrantsBind, Binds
<1>2. Ordered(top)' /\ OldSetsEnd(last)' /\ (NoJointLease(top, last) => NoJointLease(top, last)') BY DEF Ordered, OldSetsEnd, NoJointLease
<1>3. KeepsLeases /\ KeepsFences(top) /\ KeepsSeals(last) BY DEF KeepsLeases, Backs, Binds, KeepsFences, Fences, KeepsSeals, Seals
<1> HIDE DEF Types, Holds, ChangedVoters,
    NoGrantsLeft, OnlySite, OtherSitesSame, SameSite, SameRole, SameGrants, SameVoters, SameVoter, SameDisk
<1> QED BY <1>1, <1>2, <1>3, StillHolds

LEMMA StepDownStep ==
    ASSUME Types, NEW top \in Nat, NEW last \in Nat, Holds(top, last), NEW s \in Sites, SteppedDown(s)
    PROVE Holds(top, last)'
<1> USE DEF Types, Holds, SteppedDown,
    Cleared, NoGrantsLeft, OnlySite, OtherSitesSame, SameSite, SameRole, SameGrants, SameVoters, SameVoter, SameDisk
<1>1. PhasesOK' /\ GrantsBind' BY DEF PhasesOK, GrantsBind, Binds
<1>2. Ordered(top)' /\ OldSetsEnd(last)' /\ (NoJointLease(top, last) => NoJointLease(top, last)') BY DEF Ordered, OldSetsEnd, NoJointLease
<1>3. KeepsLeases /\ KeepsFences(top) /\ KeepsSeals(last) BY DEF KeepsLeases, Backs, Binds, KeepsFences, Fences, KeepsSeals, Seals
<1> HIDE DEF Types, Holds, SteppedDown,
    Cleared, NoGrantsLeft, OnlySite, OtherSitesSame, SameSite, SameRole, SameGrants, SameVoters, SameVoter, SameDisk
<1> QED BY <1>1, <1>2, <1>3, StillHolds

-----------------------------------------------------------------------------
(* The steps that need a quorum. *)

NoOtherLease(s) == \A t \in Sites : t # s => Lease(t) = 0

LEMMA OneQuorumWins ==
    ASSUME QuorumsMeet,
           Types, GrantsBind, NEW all \in {OldVoters, NewVoters}, NEW top \in Nat, Fenced(all, top), LeasesBacked(all),
           NEW s \in Sites, NEW ticks \in Nat, ticks > 0, Granted(all, s, ticks)
    PROVE NoOtherLease(s) /\ Epoch(s) >= top
<1>1. PICK voters \in Quorums(all) : \A v \in voters : Grant(s, v) >= ticks BY Zenon DEF Granted
<1>2. \A others \in Quorums(all) : \E v \in Voters : v \in others /\ Grant(s, v) >= ticks BY <1>1, Zenon DEF QuorumsMeet
<1>3. NoOtherLease(s) BY <1>2 DEF NoOtherLease, LeasesBacked, Backs, Binds, Types
<1>4. Epoch(s) >= top BY <1>2 DEF Fenced, Fences, Types
<1> QED BY <1>3, <1>4, Zenon

LEMMA QuorumWins ==
    ASSUME QuorumsMeet,
           Types, NEW top \in Nat, NEW last \in Nat, Holds(top, last), NEW s \in Sites, NEW ticks \in Nat, ticks > 0, Quorate(s, ticks)
    PROVE /\ NoOtherLease(s) /\ Epoch(s) >= top
          /\ OldVotersDecide(top, last) => Granted(OldVoters, s, ticks)
          /\ NewVotersDecide(top, last) => Granted(NewVoters, s, ticks) /\ Version(s) > 1
<1>1. OldVotersDecide(top, last) => Granted(OldVoters, s, ticks) BY DEF OldVotersDecide, NoJointLease, Quorate
<1>2. ASSUME Sealed(last), Granted(OldVoters, s, ticks) PROVE Version(s) # 1
  <2>1. PICK v \in Voters : Seals(v, last) /\ Grant(s, v) >= ticks BY <1>2, Zenon DEF QuorumsMeet, Sealed, Granted
  <2> QED BY <2>1 DEF Seals
<1>3. NewVotersDecide(top, last) => Granted(NewVoters, s, ticks) /\ Version(s) > 1 BY <1>2 DEF NewVotersDecide, Quorate, Types
<1>4. PICK all \in {OldVoters, NewVoters} : Fenced(all, top) /\ LeasesBacked(all) /\ Granted(all, s, ticks)
  BY <1>1, <1>3, Zenon DEF Holds, OldVotersDecide, NewVotersDecide
<1> QED BY <1>1, <1>3, <1>4, OneQuorumWins, Zenon DEF Holds

LEMMA NewFence ==
    ASSUME Types, GrantsBind, NEW all, NEW s \in Sites, NEW ticks \in Nat, ticks > 0, Granted(all, s, ticks), Phase(s) # "reserving",
           NEW epoch, epoch = Epoch(s)
    PROVE Fenced(all, epoch)
<1>1. \A v \in Voters : Grant(s, v) >= ticks => Fences(v, epoch) BY DEF Types, GrantsBind, Binds, Fences
<1> QED BY <1>1, QuorumsAreVoters, Zenon DEF Granted, Fenced

LEMMA NewLease ==
    ASSUME NEW all, NEW s \in Sites, NEW ticks, Granted(all, s, ticks), NoOtherLease(s)',
           \A v \in Voters : Grant(s, v) >= ticks => Backs(v, s)'
    PROVE LeasesBacked(all)'
BY QuorumsAreVoters DEF Granted, NoOtherLease, LeasesBacked

LEMMA CatchUpStep ==
    ASSUME QuorumsMeet,
           Types, NEW top \in Nat, NEW last \in Nat, Holds(top, last), NEW s \in Sites, NEW ticks \in 1..LeaseDuration, NEW epoch \in Nat,
           Quorate(s, ticks), CaughtUp(s, ticks, epoch)
    PROVE Holds(top, last)'
<1>1. /\ NoOtherLease(s) /\ Epoch(s) >= top
      /\ OldVotersDecide(top, last) => Granted(OldVoters, s, ticks)
      /\ NewVotersDecide(top, last) => Granted(NewVoters, s, ticks)
  BY QuorumWins, Constants
<1> USE DEF Types, CaughtUp, Holds, NoGrantsLeft, OnlySite, OtherSitesSame, SameSite, SameRole, SameGrants, SameVoters, SameVoter, SameDisk
<1>2. PhasesOK' BY DEF PhasesOK
<1>3. GrantsBind' BY DEF GrantsBind, Binds
<1>4. NumberOf(epoch) >= NumberOf(top) + 2 BY <1>1, NumbersGrow
<1>5. Ordered(top)' BY <1>4 DEF Ordered, PhasesOK
<1>6. OldSetsEnd(last)' BY DEF OldSetsEnd
<1>7. NoJointLease(top, last) => NoJointLease(top, last)' BY DEF NoJointLease
<1>8. KeepsFences(top) BY DEF KeepsFences, Fences
<1>9. KeepsSeals(last) BY DEF KeepsSeals, Seals
<1>10. NoOtherLease(s)' BY <1>1 DEF NoOtherLease
<1>11. \A v \in Voters : Grant(s, v) >= ticks => Backs(v, s)' BY DEF GrantsBind, Backs, Binds
<1> HIDE DEF Types, CaughtUp, NoGrantsLeft, OnlySite, OtherSitesSame, SameSite, SameRole, SameGrants, SameVoters, SameVoter, SameDisk
<1>12. \A all : Granted(all, s, ticks) => LeasesBacked(all)' BY <1>10, <1>11, NewLease, Zenon
<1> QED BY <1>1, <1>2, <1>3, <1>5, <1>6, <1>7, <1>8, <1>9, <1>12, FenceStays, SealStays DEF OldVotersDecide, NewVotersDecide

(* The candidate's epoch is above that of every leader site, and becomes top. *)
LEMMA CommitStep ==
    ASSUME QuorumsMeet,
           Types, NEW top \in Nat, NEW last \in Nat, Holds(top, last), NEW s \in Sites, Quorate(s, 1), Committed(s),
           NEW epoch \in Nat, epoch = Epoch(s)
    PROVE Holds(epoch, epoch)' \/ Holds(epoch, last)'
<1>1. /\ NoOtherLease(s) /\ Epoch(s) >= top
      /\ OldVotersDecide(top, last) => Granted(OldVoters, s, 1)
      /\ NewVotersDecide(top, last) => Granted(NewVoters, s, 1) /\ Version(s) > 1
  BY QuorumWins
<1>2. GrantsBind /\ Phase(s) # "reserving" /\ 1 <= epoch /\ last <= epoch /\ epoch <= epoch BY <1>1 DEF Holds, Committed
<1>3. \A all : Granted(all, s, 1) => Fenced(all, epoch) BY <1>2, NewFence
<1> USE DEF Types, Committed, Holds, NoGrantsLeft, OnlySite, OtherSitesSame, SameSite, SameRole, SameGrants, SameVoters, SameVoter, SameDisk
<1>4. PhasesOK' BY DEF PhasesOK
<1>5. GrantsBind' BY DEF GrantsBind, Binds
<1>6. \A t \in Sites : Phase(t) = "leading" => Epoch(t) < epoch /\ NumberOf(Epoch(t)) <= NumberOf(epoch) + 1 BY NumbersGrow DEF Ordered
<1>7. NumberOf(epoch) \in Nat BY NumbersGrow, Zenon
<1>8. Ordered(epoch)' BY <1>1, <1>6, <1>7 DEF Ordered, NoOtherLease
<1>9. OldSetsEnd(epoch)' /\ (Version(s) > 1 => OldSetsEnd(last)') BY <1>2 DEF OldSetsEnd
<1>10. NoJointLease(top, last) => NoJointLease(epoch, epoch)' BY <1>6 DEF NoJointLease
<1>11. KeepsFences(epoch) BY DEF KeepsFences, Fences
<1>12. KeepsSeals(last) BY DEF KeepsSeals, Seals
<1>13. \A all : LeasesBacked(all)' BY <1>1 DEF LeasesBacked, NoOtherLease
<1> HIDE DEF Types, Committed, NoGrantsLeft, OnlySite, OtherSitesSame, SameSite, SameRole, SameGrants, SameVoters, SameVoter, SameDisk
<1> QED BY <1>1, <1>2, <1>3, <1>4, <1>5, <1>8, <1>9, <1>10, <1>11, <1>12, <1>13, FenceStays, SealStays DEF OldVotersDecide, NewVotersDecide

(* The first renewal with the joint set seals the old voters, and the new voters back all of that lease. *)
LEMMA RenewStep ==
    ASSUME QuorumsMeet,
           Types, NEW top \in Nat, NEW last \in Nat, Holds(top, last), NEW s \in Sites, NEW ticks \in 1..LeaseDuration,
           Quorate(s, ticks), Renewed(s, ticks), NEW epoch \in Nat, epoch = Epoch(s)
    PROVE Holds(epoch, last)'
<1>1. /\ NoOtherLease(s) /\ Epoch(s) >= top
      /\ OldVotersDecide(top, last) => Granted(OldVoters, s, ticks)
      /\ NewVotersDecide(top, last) => Granted(NewVoters, s, ticks)
  BY QuorumWins, Constants
<1>2. GrantsBind /\ Phase(s) # "reserving" /\ last <= epoch /\ ticks \in Nat /\ ticks > 0 BY <1>1, Constants DEF Holds, Renewed
<1>3. \A all : Granted(all, s, ticks) => Fenced(all, epoch) BY <1>2, NewFence, Zenon
<1> USE DEF Types, Renewed, Holds, Max, SameRole, SameGrants, SameVoters, SameVoter, SameDisk
<1>4. PhasesOK' BY DEF PhasesOK
<1>5. GrantsBind' BY DEF GrantsBind, Binds
<1>6. \A t \in Sites : Phase(t) = "leading" => NumberOf(Epoch(t)) <= NumberOf(epoch) + 1 BY <1>1, NumbersGrow DEF Ordered
<1>7. Ordered(epoch)' BY <1>1, <1>6 DEF Ordered, NoOtherLease
<1>8. OldSetsEnd(last)' BY DEF OldSetsEnd
<1>9. KeepsFences(epoch) BY DEF KeepsFences, Fences
<1>10. KeepsSeals(last) BY DEF KeepsSeals, Seals
<1>11. NoOtherLease(s)' BY <1>1 DEF NoOtherLease
<1>12. ticks < Lease(s) => KeepsLeases BY DEF KeepsLeases, Backs, Binds
<1>13. \A v \in Voters : Grant(s, v) >= ticks /\ Grant(s, v) >= Lease(s) => Backs(v, s)' BY DEF GrantsBind, Backs, Binds
<1>14. ~(ticks < Lease(s)) => \A v \in Voters : Grant(s, v) >= ticks => Backs(v, s)' BY <1>13
<1>15. NoJointLease(top, last) /\ ~(Version(s) > 1) => NoJointLease(epoch, last)' BY <1>1 DEF NoJointLease
<1>16. NoJointLease(top, last) /\ Version(s) > 1 => \A v \in Voters : Grant(s, v) >= ticks => Backs(v, s)' BY <1>13 DEF NoJointLease
<1>17. NoJointLease(top, last) /\ Version(s) > 1 => \A v \in Voters : Grant(s, v) >= ticks => Seals(v, last)
  BY <1>1 DEF NoJointLease, GrantsBind, Binds, Seals
<1> HIDE DEF Types, Renewed, Max, SameRole, SameGrants, SameVoters, SameVoter, SameDisk
<1>18. \A all : Granted(all, s, ticks) /\ LeasesBacked(all) => LeasesBacked(all)' BY <1>11, <1>12, <1>14, NewLease, LeasesStay, Zenon
<1>19. ASSUME OldVotersDecide(top, last), Version(s) > 1 PROVE Sealed(last) /\ Granted(NewVoters, s, ticks) /\ LeasesBacked(NewVoters)'
  <2>1. Sealed(last) BY <1>1, <1>17, <1>19, QuorumsAreVoters, Zenon DEF OldVotersDecide, Granted, Sealed
  <2> QED BY <1>11, <1>16, <1>19, <2>1, NewLease, Zenon DEF OldVotersDecide, Quorate
<1> QED BY <1>1, <1>2, <1>3, <1>4, <1>5, <1>7, <1>8, <1>9, <1>10, <1>15, <1>18, <1>19, FenceStays, SealStays
  DEF OldVotersDecide, NewVotersDecide
=============================================================================
