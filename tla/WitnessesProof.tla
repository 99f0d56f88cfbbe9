--------------------------- MODULE WitnessesProof ---------------------------
(* There are never two leader sites (G11). This holds for all actions of Witnesses: for any numbers of sites, voters, promotions,
   handovers, restarts and step-downs, for any lease duration, and through one change from any old voters to any new voters.

   The parts are WitnessesEffects, WitnessesActions, WitnessesSteps and WitnessesInduction. They are separate modules, because each
   lemma in scope slows down tlapm. *)
EXTENDS WitnessesInduction, FiniteSetTheorems

LEMMA Intersection == MajoritiesMeet
<1> SUFFICES ASSUME NEW all \in {OldVoters, NewVoters}, NEW some \in Majorities(all), NEW others \in Majorities(all)
             PROVE \E v \in Voters : v \in some /\ v \in others
  BY Zenon DEF MajoritiesMeet
<1> DEFINE a == some \intersect all
           b == others \intersect all
<1>1. IsFiniteSet(all) /\ a \in SUBSET all /\ b \in SUBSET all BY Assumed, Zenon DEF Assumptions
<1>2. 2 * Cardinality(a) > Cardinality(all) /\ 2 * Cardinality(b) > Cardinality(all) BY Zenon DEF Majorities, IsMajority
<1>3. a \intersect b # {} => \E v \in Voters : v \in some /\ v \in others BY Zenon DEF Majorities
<1> HIDE DEF a, b
<1>4. IsFiniteSet(a) /\ IsFiniteSet(b) BY <1>1, FS_Subset, Zenon
<1>5. Cardinality(a) \in Nat /\ Cardinality(b) \in Nat /\ Cardinality(all) \in Nat BY <1>1, <1>4, FS_CardinalityType, Zenon
<1>6. Cardinality(a) + Cardinality(b) > Cardinality(all) BY <1>2, <1>5
<1> QED BY <1>1, <1>3, <1>6, FS_MajoritiesIntersect, Zenon

LEMMA AllAreAMajority == OldVoters \in Majorities(OldVoters)
<1>1. Cardinality(OldVoters) \in Nat /\ Cardinality(OldVoters) # 0 BY Assumed, FS_CardinalityType, FS_EmptySet, Zenon DEF Assumptions
<1>2. 2 * Cardinality(OldVoters) > Cardinality(OldVoters) BY <1>1
<1>3. OldVoters \intersect OldVoters = OldVoters BY Zenon
<1> QED BY <1>2, <1>3, Zenon DEF Majorities, IsMajority, Voters

THEOREM Spec => []Safety
<1>1. Init => Invariant BY AllAreAMajority, Initiation, Zenon
<1>2. Invariant /\ [Next]_vars => Invariant' BY Intersection, Consecution, Zenon
<1>3. Invariant => Safety BY Sufficiency, Zenon
<1> QED BY <1>1, <1>2, <1>3, PTL DEF Spec
=============================================================================
