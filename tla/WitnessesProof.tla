--------------------------- MODULE WitnessesProof ---------------------------
(* There are never two leader sites (G11). This holds for all actions of Witnesses: for any numbers of sites, voters, promotions,
   handovers, restarts and step-downs, for any lease duration, and through one change from any old voters to any new voters. It holds for
   any rule under which two quorums share a voter, and all voters are a quorum. The last two theorems show that for the code's rule.

   The parts are WitnessesEffects, WitnessesActions, WitnessesSteps and WitnessesInduction. They are separate modules, because each
   lemma in scope slows down tlapm. *)
EXTENDS WitnessesInduction, FiniteSetTheorems

THEOREM Spec => []Safety
<1>1. QuorumsMeet /\ OldVoters \in Quorums(OldVoters) BY Assumed, Zenon DEF Assumptions
<1>2. Init => Invariant BY <1>1, Initiation, Zenon
<1>3. Invariant /\ [Next]_vars => Invariant' BY <1>1, Consecution, Zenon
<1>4. Invariant => Safety BY Sufficiency, Zenon
<1> QED BY <1>2, <1>3, <1>4, PTL DEF Spec

-----------------------------------------------------------------------------
(* The rules for quorums. *)

LEMMA MajoritiesMeet ==
    ASSUME NEW all, IsFiniteSet(all), NEW some, NEW others, IsMajority(some, all), IsMajority(others, all)
    PROVE \E v \in all : v \in some /\ v \in others
<1> DEFINE a == some \intersect all
           b == others \intersect all
<1>1. a \in SUBSET all /\ b \in SUBSET all BY Zenon
<1>2. 2 * Cardinality(a) > Cardinality(all) /\ 2 * Cardinality(b) > Cardinality(all) BY Zenon DEF IsMajority
<1>3. a \intersect b # {} => \E v \in all : v \in some /\ v \in others BY Zenon
<1> HIDE DEF a, b
<1>4. IsFiniteSet(a) /\ IsFiniteSet(b) BY <1>1, FS_Subset, Zenon
<1>5. Cardinality(a) \in Nat /\ Cardinality(b) \in Nat /\ Cardinality(all) \in Nat BY <1>4, FS_CardinalityType, Zenon
<1>6. Cardinality(a) + Cardinality(b) > Cardinality(all) BY <1>2, <1>5
<1> QED BY <1>1, <1>3, <1>6, FS_MajoritiesIntersect, Zenon

LEMMA AllAreAMajority == ASSUME NEW all, IsFiniteSet(all), all # {}, NEW some, all \subseteq some PROVE IsMajority(some, all)
<1>1. Cardinality(all) \in Nat /\ Cardinality(all) # 0 BY FS_CardinalityType, FS_EmptySet, Zenon
<1>2. 2 * Cardinality(all) > Cardinality(all) BY <1>1
<1>3. some \intersect all = all BY Zenon
<1> QED BY <1>2, <1>3, Zenon DEF IsMajority

THEOREM MajoritiesOfWitnessesMeet ==
    ASSUME NEW witnesses, IsFiniteSet(witnesses), \A w \in witnesses : IsFiniteSet(w),
           NEW some, NEW others, IsMajorityOfWitnesses(some, witnesses), IsMajorityOfWitnesses(others, witnesses)
    PROVE \E v \in UNION witnesses : v \in some /\ v \in others
<1> DEFINE a == {w \in witnesses : IsMajority(some, w)}
           b == {w \in witnesses : IsMajority(others, w)}
<1>1. IsMajority(a, witnesses) /\ IsMajority(b, witnesses) BY Zenon DEF IsMajorityOfWitnesses
<1>2. \A w \in witnesses : w \in a /\ w \in b => IsMajority(some, w) /\ IsMajority(others, w) BY Zenon
<1> HIDE DEF a, b
<1>3. PICK w \in witnesses : w \in a /\ w \in b BY <1>1, MajoritiesMeet, Zenon
<1>4. \E v \in w : v \in some /\ v \in others BY <1>2, <1>3, MajoritiesMeet, Zenon
<1> QED BY <1>4, Zenon

THEOREM AllAreAMajorityOfWitnesses ==
    ASSUME NEW witnesses, IsFiniteSet(witnesses), witnesses # {}, \A w \in witnesses : IsFiniteSet(w) /\ w # {}
    PROVE IsMajorityOfWitnesses(UNION witnesses, witnesses)
<1> DEFINE all == UNION witnesses
<1>1. \A w \in witnesses : w \subseteq all BY Zenon
<1> HIDE DEF all
<1>2. \A w \in witnesses : IsMajority(all, w) BY <1>1, AllAreAMajority, Zenon
<1> DEFINE agreeing == {w \in witnesses : IsMajority(all, w)}
<1>3. witnesses \subseteq agreeing BY <1>2, Zenon
<1> HIDE DEF agreeing
<1>4. IsMajority(agreeing, witnesses) BY <1>3, AllAreAMajority, Zenon
<1> QED BY <1>4, Zenon DEF IsMajorityOfWitnesses, agreeing, all
=============================================================================
