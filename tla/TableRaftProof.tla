--------------------------- MODULE TableRaftProof ---------------------------
(* TableRaft is safe for any number of nodes, terms and entries, with crashes and snapshots, if no disk is lost (MaxWipes = 0). Wipe,
   QueryTerms and Rejoin are then never enabled; only TLC checks them. TableRaftInvariant has the assumptions and the invariant. *)
EXTENDS TableRaftInvariant, FiniteSetTheorems, TLAPS

ASSUME Assumed == Assumptions

LEMMA Constants == MaxTerm \in Nat /\ MaxLog \in Nat /\ 0 \notin Nodes /\ \A Q \in Quorums : \A v \in Q : v \in Nodes
  BY Assumed, Zenon DEF Assumptions, None, Quorums

LEMMA Correct == Broken = "nothing"
  BY Assumed, Zenon DEF Assumptions

USE Constants DEF Terms, Indexes, None

LEMMA QuorumsMeet == ASSUME NEW Q \in Quorums, NEW R \in Quorums PROVE \E v \in Nodes : v \in Q /\ v \in R
<1>1. IsFiniteSet(Nodes) /\ Q \in SUBSET Nodes /\ R \in SUBSET Nodes  BY Assumed, Zenon DEF Assumptions, Quorums
<1>2. Cardinality(Nodes) \in Nat /\ Cardinality(Q) \in Nat /\ Cardinality(R) \in Nat  BY <1>1, FS_Subset, FS_CardinalityType, Zenon
<1>3. Cardinality(Q) + Cardinality(R) > Cardinality(Nodes)  BY <1>2 DEF Quorums, IsMajority
<1>4. Q \cap R # {}  BY <1>1, <1>3, FS_MajoritiesIntersect
<1> QED BY <1>4

(* The steps that are possible under the assumptions. *)
Steps ==
    \/ \E n \in Nodes : Campaign(n) \/ BecomeLeader(n) \/ Sync(n) \/ Crash(n) \/ Propose(n)
    \/ \E n, m \in Nodes : Vote(m, n) \/ UpdateTerm(n, m) \/ Acknowledge(n, m) \/ Install(n, m)
    \/ \E n \in Nodes, t \in Terms : \E from \in 0..Min(Len(leaderLog[t]), Len(log[n])) : \E k \in from..Len(leaderLog[t]) :
            Receive(n, t, from, k)
    \/ \E n \in Nodes : \E k \in (commit[n] + 1)..Len(log[n]) : Commit(n, k)

LEMMA NextSteps == ASSUME ElectionTypes, Next PROVE Steps
<1>1. \A n \in Nodes : role[n] # "empty"  BY DEF ElectionTypes
<1>2. \A n : n \notin Empty  BY <1>1, Zenon DEF Empty
<1>3. ~(wipes < MaxWipes)  BY Assumed DEF Assumptions, ElectionTypes
<1>4. \A n : ~Wipe(n)  BY <1>3, Zenon DEF Wipe
<1>5. \A n, m : ~SkipStepDown(n, m)  BY Correct, Zenon DEF SkipStepDown
<1> QED BY <1>2, <1>4, <1>5, Zenon DEF Next, Steps, Leaders

------------------------------------------------------------------------------
(* One leader a term. *)

(* What UpdateTerm, Receive, Install and Crash do to elections. *)
StepDown(n, t) ==
    /\ t >= term[n]
    /\ term' = [term EXCEPT ![n] = t]
    /\ role' = [role EXCEPT ![n] = "follower"]
    /\ votes' = [votes EXCEPT ![n] = {}]
    /\ vote' = [vote EXCEPT ![n] = IF term[n] = t THEN vote[n] ELSE None]
    /\ UNCHANGED <<leadersOf, wipes>>

LEMMA ElectionInit == Init => ElectionInvariant
<1> HAVE Init
<1>0. MaxTerm >= 1 /\ FirstLeader \in Nodes \union {0}  BY Assumed DEF Assumptions
<1>1. ElectionTypes  BY <1>0 DEF Init, ElectionTypes
<1>2. Roles /\ OneVote /\ OneLeader  BY <1>0 DEF Init, Roles, OneVote, OneLeader
<1>3. ASSUME NEW t \in Terms, leadersOf[t] # {} PROVE \E Q \in Quorums : \A v \in Q : Spent(v, t)
  <2>1. t = 1 /\ FirstLeader \in Nodes  BY <1>0, <1>3 DEF Init
  <2>2. Cardinality(Nodes) \in Nat /\ Cardinality(Nodes) # 0  BY <2>1, Assumed, FS_CardinalityType, FS_EmptySet, Zenon DEF Assumptions
  <2>3. Nodes \in Quorums  BY <2>2 DEF Quorums, IsMajority
  <2>4. \A v \in Nodes : Spent(v, t)  BY <2>1 DEF Init, Spent
  <2> QED BY <2>3, <2>4, Zenon
<1> QED BY <1>1, <1>2, <1>3, Zenon DEF ElectionInvariant, Elected

LEMMA FirstOfItsTerm ==
  ASSUME ElectionInvariant, NEW n \in Nodes, BecomeLeader(n)
  PROVE  term[n] \in Terms /\ votes[n] \in Quorums /\ leadersOf[term[n]] = {}
<1> USE DEF ElectionInvariant
<1>1. role[n] = "candidate" /\ IsMajority(votes[n], Nodes)  BY Zenon DEF BecomeLeader
<1>2. term[n] \in Terms /\ votes[n] \in Quorums  BY <1>1 DEF ElectionTypes, Roles, Quorums
<1>3. ASSUME NEW Q \in Quorums, \A v \in Q : Spent(v, term[n]) PROVE FALSE
  <2>1. PICK v \in Nodes : v \in Q /\ v \in votes[n]  BY <1>2, QuorumsMeet, Zenon
  <2> QED BY <2>1, <1>3, Zenon DEF Spent
<1> QED BY <1>2, <1>3, Zenon DEF Elected

LEMMA ElectionStep == ElectionInvariant /\ [Next]_vars => ElectionInvariant'
<1> SUFFICES ASSUME ElectionInvariant, [Next]_vars PROVE ElectionInvariant'  OBVIOUS
<1> DEFINE StaysSpent == \A v \in Nodes, t \in Terms : Spent(v, t) => Spent(v, t)'
<1> USE DEF ElectionInvariant
<1>0. ASSUME StaysSpent, UNCHANGED leadersOf PROVE Elected' /\ OneLeader'
  BY <1>0 DEF Elected, OneLeader
<1>1. ASSUME NEW n \in Nodes, Campaign(n) PROVE ElectionInvariant'
  <2> USE <1>1 DEF Campaign, ElectionTypes
  <2>1. ElectionTypes'  OBVIOUS
  <2>2. Roles'  BY DEF Roles
  <2>3. OneVote'  BY DEF OneVote
  <2>4. StaysSpent  BY DEF Spent
  <2> QED BY <1>0, <2>1, <2>2, <2>3, <2>4, Zenon
<1>2. ASSUME NEW n \in Nodes, NEW m \in Nodes, Vote(m, n) PROVE ElectionInvariant'
  <2> USE <1>2 DEF Vote, ElectionTypes
  <2>1. ElectionTypes'  OBVIOUS
  <2>2. Roles'  BY DEF Roles
  <2>3. OneVote'  BY DEF OneVote
  <2>4. StaysSpent  BY DEF Spent, Roles
  <2> QED BY <1>0, <2>1, <2>2, <2>3, <2>4, Zenon
<1>3. ASSUME NEW n \in Nodes, NEW t \in 0..MaxTerm, StepDown(n, t) PROVE ElectionInvariant'
  <2> USE <1>3 DEF StepDown, ElectionTypes
  <2>1. ElectionTypes'  OBVIOUS
  <2>2. Roles'  BY DEF Roles
  <2>3. OneVote'  BY DEF OneVote
  <2>4. StaysSpent  BY DEF Spent
  <2> QED BY <1>0, <2>1, <2>2, <2>3, <2>4, Zenon
<1>4. ASSUME NEW n \in Nodes, BecomeLeader(n) PROVE ElectionInvariant'
  <2>0. term[n] \in Terms /\ votes[n] \in Quorums /\ leadersOf[term[n]] = {}  BY <1>4, FirstOfItsTerm, Zenon
  <2> USE <1>4, <2>0 DEF BecomeLeader, ElectionTypes
  <2>1. ElectionTypes'  OBVIOUS
  <2>2. Roles'  BY DEF Roles
  <2>3. OneVote'  BY DEF OneVote
  <2>4. StaysSpent  BY DEF Spent
  <2>5. OneLeader'  BY DEF OneLeader
  <2>6. \A v \in Nodes, t \in Terms : t = term[n] /\ v \in votes[n] => Spent(v, t)'  BY DEF Spent, OneVote
  <2>7. \A t \in Terms : leadersOf'[t] # {} => leadersOf[t] # {} \/ t = term[n]  OBVIOUS
  <2> HIDE DEF BecomeLeader, ElectionTypes
  <2>8. Elected'  BY <2>4, <2>6, <2>7 DEF Elected
  <2> QED BY <2>1, <2>2, <2>3, <2>5, <2>8, Zenon
<1>5. CASE UNCHANGED <<term, vote, role, votes, leadersOf, wipes>>
  <2>1. ElectionTypes' /\ Roles' /\ OneVote' /\ StaysSpent  BY <1>5 DEF ElectionTypes, Roles, OneVote, Spent
  <2> QED BY <1>0, <1>5, <2>1, Zenon
<1>6. ASSUME NEW n \in Nodes, NEW m \in Nodes, UpdateTerm(n, m) PROVE ElectionInvariant'
  <2>1. term[n] < term[m]  BY <1>6, Zenon DEF UpdateTerm
  <2>2. term[m] \in 0..MaxTerm /\ term[m] >= term[n] /\ (IF term[n] = term[m] THEN vote[n] ELSE None) = None  BY <2>1 DEF ElectionTypes
  <2>3. StepDown(n, term[m])  BY <1>6, <2>2, Zenon DEF UpdateTerm, BecomeFollower, StepDown
  <2> QED BY <2>2, <2>3, <1>3, Zenon
<1>7. ASSUME NEW n \in Nodes, NEW m \in Nodes, Install(n, m) PROVE ElectionInvariant'
  <2>1. term[m] \in 0..MaxTerm  BY DEF ElectionTypes
  <2>2. StepDown(n, term[m])  BY <1>7, Zenon DEF Install, BecomeFollower, StepDown
  <2> QED BY <2>1, <2>2, <1>3, Zenon
<1>8. ASSUME NEW n \in Nodes, NEW t \in Terms, NEW from, NEW k, Receive(n, t, from, k) PROVE ElectionInvariant'
  <2>1. t \in 0..MaxTerm  OBVIOUS
  <2>2. StepDown(n, t)  BY <1>8, Zenon DEF Receive, BecomeFollower, StepDown
  <2> QED BY <2>1, <2>2, <1>3, Zenon
<1>9. ASSUME NEW n \in Nodes, Crash(n) PROVE ElectionInvariant'
  <2>1. term[n] \in 0..MaxTerm /\ StepDown(n, term[n])  BY <1>9, Correct DEF Crash, StepDown, ElectionTypes
  <2> QED BY <2>1, <1>3, Zenon
<1>10. ASSUME NEW n, NEW m, Sync(n) \/ Propose(n) \/ Acknowledge(n, m) \/ Commit(n, m) \/ UNCHANGED vars PROVE ElectionInvariant'
  <2>1. UNCHANGED <<term, vote, role, votes, leadersOf, wipes>>  BY <1>10, Zenon DEF Sync, Propose, Acknowledge, Commit, vars
  <2> QED BY <2>1, <1>5, Zenon
<1>11. Steps \/ UNCHANGED vars  BY NextSteps, Zenon
<1> HIDE DEF ElectionInvariant
<1> QED BY <1>1, <1>2, <1>4, <1>6, <1>7, <1>8, <1>9, <1>10, <1>11, Zenon DEF Steps

LEMMA ElectionsAreSafe == ElectionInvariant => ElectionSafety
<1> SUFFICES ASSUME ElectionInvariant, NEW t \in Terms PROVE Cardinality(leadersOf[t]) <= 1  BY Zenon DEF ElectionSafety
<1>1. leadersOf[t] = {} \/ \E n : leadersOf[t] = {n}
  <2> SUFFICES ASSUME NEW n \in leadersOf[t] PROVE leadersOf[t] = {n}  BY Zenon
  <2> QED BY DEF ElectionInvariant, OneLeader
<1>2. Cardinality(leadersOf[t]) = 0 \/ Cardinality(leadersOf[t]) = 1  BY <1>1, FS_EmptySet, FS_Singleton, Zenon
<1> QED BY <1>2

THEOREM OneLeaderATermWithoutLostDisks == Spec => []ElectionSafety
  BY ElectionInit, ElectionStep, ElectionsAreSafe, PTL DEF Spec

------------------------------------------------------------------------------
(* Facts about logs. *)

LEMMA LenType == \A s \in AnyLog : Len(s) \in 0..MaxLog
  BY DEF AnyLog

LEMMA EntryType == \A s \in AnyLog : \A i \in 1..Len(s) : s[i] \in Entries
  BY DEF AnyLog

LEMMA TermType == \A s \in AnyLog : \A i \in 1..Len(s) : s[i].term \in Terms
  BY EntryType DEF Entries

LEMMA EmptyLog == <<>> \in AnyLog /\ Len(<<>>) = 0
  BY DEF AnyLog

LEMMA AgreeLen == ASSUME NEW a \in AnyLog, NEW b \in AnyLog, NEW k \in Nat, Agree(a, b, k) PROVE k <= Len(a) /\ k <= Len(b)
  BY LenType DEF Agree

LEMMA AgreeZero == \A a, b : Agree(a, b, 0)
  BY DEF Agree

LEMMA LogsEqual == ASSUME NEW a \in AnyLog, NEW b \in AnyLog, Len(a) = Len(b), \A i \in 1..Len(a) : a[i] = b[i] PROVE a = b
  BY DEF AnyLog

LEMMA FunctionIsLog == ASSUME NEW k \in 0..MaxLog, NEW s \in [1..k -> Entries] PROVE s \in AnyLog /\ Len(s) = k
<1>1. k \in Nat  OBVIOUS
<1>2. s \in Seq(Entries)  BY <1>1
<1>3. Len(s) \in Nat /\ 1..Len(s) = 1..k  BY <1>2
<1>4. Len(s) = k  BY <1>3
<1> QED BY <1>2, <1>4 DEF AnyLog

LEMMA PrefixFacts ==
  ASSUME NEW b \in AnyLog, NEW k \in Nat, k <= Len(b)
  PROVE  Prefix(b, k) \in AnyLog /\ Len(Prefix(b, k)) = k /\ \A i \in 1..k : Prefix(b, k)[i] = b[i]
<1>1. k <= MaxLog /\ \A i \in 1..k : b[i] \in Entries  BY EntryType, LenType
<1> QED BY <1>1 DEF Prefix, AnyLog

LEMMA AgreeIsPrefix == ASSUME NEW a \in AnyLog, NEW b \in AnyLog, Agree(a, b, Len(a)) PROVE IsPrefix(a, b)
<1>1. Len(a) \in Nat /\ Len(a) <= Len(b)  BY LenType, AgreeLen
<1>2. PICK p \in AnyLog : p = Prefix(b, Len(a)) /\ Len(p) = Len(a) /\ \A i \in 1..Len(a) : p[i] = b[i]  BY <1>1, PrefixFacts, Zenon
<1>3. \A i \in 1..Len(a) : a[i] = p[i]  BY <1>2, Zenon DEF Agree
<1>4. a = p  BY <1>2, <1>3, LogsEqual
<1> QED BY <1>1, <1>2, <1>4, Zenon DEF IsPrefix

LEMMA LastTermFacts == \A s \in AnyLog : (Len(s) = 0 => LastTerm(s) = 0) /\ (Len(s) # 0 => LastTerm(s) = s[Len(s)].term)
  BY DEF LastTerm, AnyLog

(* The CHOOSE in Durable has a witness: the number of lengths up to which both logs agree. *)
LEMMA LastAgreement ==
  ASSUME NEW a \in AnyLog, NEW b \in AnyLog
  PROVE  \E i \in 0..Len(a) : Agree(a, b, i) /\ ~Agree(a, b, i + 1)
<1>0. Len(a) \in Nat  BY LenType
<1> DEFINE D == {i \in 1..Len(a) : Agree(a, b, i)}
<1>1. D \in SUBSET (1..Len(a)) /\ \A i \in 1..Len(a) : i \in D <=> Agree(a, b, i)  BY Zenon
<1> HIDE DEF D
<1>2. \A k \in Nat : IsFiniteSet(1..k) /\ Cardinality(1..k) = k  BY FS_Interval
<1>3. IsFiniteSet(D) /\ Cardinality(D) <= Len(a)
  <2>1. IsFiniteSet(1..Len(a)) /\ Cardinality(1..Len(a)) = Len(a)  BY <1>0, <1>2, Zenon
  <2>2. IsFiniteSet(D) /\ Cardinality(D) <= Cardinality(1..Len(a))  BY <1>1, <2>1, FS_Subset, Zenon
  <2> QED BY <2>1, <2>2, Zenon
<1>4. PICK c \in Nat : c = Cardinality(D)  BY <1>3, FS_CardinalityType, Zenon
<1>5. ASSUME ~Agree(a, b, c) PROVE FALSE
  <2>1. c - 1 \in Nat  BY <1>5, AgreeZero
  <2>2. D \in SUBSET (1..(c - 1))  BY <1>0, <1>1, <1>5 DEF Agree
  <2>3. IsFiniteSet(1..(c - 1)) /\ Cardinality(1..(c - 1)) = c - 1  BY <2>1, <1>2, Zenon
  <2>4. Cardinality(D) <= Cardinality(1..(c - 1))  BY <2>2, <2>3, FS_Subset, Zenon
  <2> QED BY <1>4, <2>3, <2>4
<1>6. ASSUME Agree(a, b, c + 1) PROVE FALSE
  <2>1. c + 1 \in Nat  OBVIOUS
  <2>2. 1..(c + 1) \in SUBSET D  BY <1>0, <1>1, <1>6 DEF Agree
  <2>3. Cardinality(1..(c + 1)) = c + 1  BY <2>1, <1>2, Zenon
  <2>4. Cardinality(1..(c + 1)) <= Cardinality(D)  BY <2>2, <1>3, FS_Subset, Zenon
  <2> QED BY <1>4, <2>3, <2>4
<1>7. c \in 0..Len(a)  BY <1>0, <1>3, <1>4
<1> QED BY <1>5, <1>6, <1>7, Zenon

LEMMA DurableFacts == ASSUME LogTypes, NEW n \in Nodes PROVE Durable(n) \in Nat /\ Agree(log[n], disk[n], Durable(n))
<1>1. log[n] \in AnyLog /\ disk[n] \in AnyLog  BY DEF LogTypes
<1>2. Len(log[n]) \in Nat /\ \A i \in 0..Len(log[n]) : i \in Nat  BY <1>1, LenType
<1>3. \E i \in 0..Len(log[n]) : Agree(log[n], disk[n], i) /\ ~Agree(log[n], disk[n], i + 1)  BY <1>1, LastAgreement, Zenon
<1> QED BY <1>2, <1>3, Zenon DEF Durable

Matches(a, b) == \A i \in 1..Len(a) : i <= Len(b) /\ a[i].term = b[i].term => Agree(a, b, i)

LEMMA FitsMatches == ASSUME NEW a \in AnyLog, NEW b \in AnyLog, NEW L, NEW t, NEW u, Fits(a, L, t), Fits(b, L, u) PROVE Matches(a, b)
<1> SUFFICES ASSUME NEW i \in 1..Len(a), i <= Len(b), a[i].term = b[i].term PROVE Agree(a, b, i)  BY Zenon DEF Matches
<1>1. i \in 1..Len(b)  BY LenType
<1>2. Agree(a, L[a[i].term], i) /\ Agree(b, L[a[i].term], i)  BY <1>1, Zenon DEF Fits
<1> QED BY <1>2, Zenon DEF Agree

LEMMA FitsLater == \A s \in AnyLog : \A L : \A t, u \in 0..MaxTerm : Fits(s, L, t) /\ t <= u => Fits(s, L, u)
  BY TermType, LenType DEF Fits

LEMMA FitsPrefix ==
  ASSUME NEW s \in AnyLog, NEW b \in AnyLog, NEW L, NEW t, Fits(b, L, t), Agree(s, b, Len(s))
  PROVE  Fits(s, L, t)
<1> SUFFICES ASSUME NEW i \in 1..Len(s) PROVE s[i].term <= t /\ Agree(s, L[s[i].term], i)  BY Zenon DEF Fits
<1>1. i \in 1..Len(b) /\ s[i] = b[i] /\ Agree(s, b, i)  BY LenType DEF Agree
<1>2. s[i].term <= t /\ Agree(b, L[s[i].term], i)  BY <1>1, Zenon DEF Fits
<1> QED BY <1>1, <1>2, Zenon DEF Agree

(* Log b continues log a. *)
Continues(b, a) ==
    /\ \A s, k : Agree(s, a, k) => Agree(s, b, k)
    /\ \A s, k : Agree(a, s, k) => Agree(b, s, k)
    /\ \A t : \A i \in Indexes : Has(a, t, i) => Has(b, t, i)

LEMMA PrefixContinues == ASSUME NEW a \in AnyLog, NEW b \in AnyLog, Agree(a, b, Len(a)) PROVE Continues(b, a)
<1>1. \A i \in Nat \ {0} : i <= Len(a) => i <= Len(b) /\ a[i] = b[i]  BY LenType DEF Agree
<1>2. \A k : \A i \in 1..k : i \in Nat \ {0}  OBVIOUS
<1>3. \A s, k : Agree(s, a, k) => Agree(s, b, k)  BY <1>1, <1>2, Zenon DEF Agree
<1>4. \A s, k : Agree(a, s, k) => Agree(b, s, k)  BY <1>1, <1>2, Zenon DEF Agree
<1>5. \A t : \A i \in Indexes : Has(a, t, i) => Has(b, t, i)  BY <1>1 DEF Has
<1> QED BY <1>3, <1>4, <1>5, Zenon DEF Continues

LEMMA FitsGrown ==
  ASSUME NEW L, NEW M, \A w \in Terms : M[w] = L[w] \/ Continues(M[w], L[w])
  PROVE  \A s \in AnyLog : \A t : Fits(s, L, t) => Fits(s, M, t)
<1>1. \A w \in Terms : \A s, k : Agree(s, L[w], k) => Agree(s, M[w], k)  BY DEF Continues
<1> QED BY <1>1, TermType, Zenon DEF Fits

(* Log s is log a after it has taken the first k entries of log b. It is only truncated at a conflict. *)
Merges(s, a, b, k) == s \in AnyLog /\ Agree(s, b, k) /\ (Agree(a, b, k) => s = a) /\ (~Agree(a, b, k) => Len(s) = k)

LEMMA MergeKeeps == ASSUME NEW s, NEW a, NEW b, NEW k \in Nat, Merges(s, a, b, k), NEW j \in Nat, Agree(a, b, j) PROVE Agree(s, b, j)
<1>1. CASE k <= j
  <2>1. Agree(a, b, k)  BY <1>1 DEF Agree
  <2> QED BY <2>1, Zenon DEF Merges
<1>2. CASE j < k
  <2>1. Agree(s, b, k)  BY Zenon DEF Merges
  <2> QED BY <2>1, <1>2 DEF Agree
<1> QED BY <1>1, <1>2

(* The new log in Receive. *)
Received(a, b, from, k) ==
    LET differs == \E i \in (from + 1)..k : i <= Len(a) /\ a[i].term # b[i].term
        last == IF differs \/ Broken = "truncates-where-terms-match" THEN k ELSE Max(k, Len(a))
    IN  [i \in 1..last |-> IF i > from /\ i <= k THEN b[i] ELSE a[i]]

LEMMA ReceivedMerges ==
  ASSUME NEW a \in AnyLog, NEW b \in AnyLog, Matches(a, b), NEW from \in Nat, NEW k \in Nat,
         from <= k, k <= Len(b), from <= Len(a), from > 0 => a[from].term = b[from].term
  PROVE  Merges(Received(a, b, from, k), a, b, k)
<1> DEFINE differs == \E i \in (from + 1)..k : i <= Len(a) /\ a[i].term # b[i].term
           last == IF differs \/ Broken = "truncates-where-terms-match" THEN k ELSE Max(k, Len(a))
           s == [i \in 1..last |-> IF i > from /\ i <= k THEN b[i] ELSE a[i]]
<1>0. Len(a) \in 0..MaxLog /\ Len(b) \in 0..MaxLog  BY LenType, Zenon
<1>1. Received(a, b, from, k) = s  BY Zenon DEF Received
<1> HIDE DEF differs, last, s
<1>2. Agree(a, b, from)  BY <1>0, AgreeZero DEF Matches
<1>3. Agree(a, b, k) => ~differs /\ k <= Len(a)  BY <1>0 DEF Agree, differs
<1>4. ~differs /\ k <= Len(a) => Agree(a, b, k)  BY <1>0, <1>2 DEF Matches, differs
<1>5. last \in 0..MaxLog /\ (Agree(a, b, k) => last = Len(a) /\ k <= last) /\ (~Agree(a, b, k) => last = k)
  BY <1>0, <1>3, <1>4, Correct DEF last, Max
<1>6. \A i \in 1..last : (IF i > from /\ i <= k THEN b[i] ELSE a[i]) \in Entries  BY <1>0, <1>5, EntryType
<1>7. s \in [1..last -> Entries]  BY <1>6, Zenon DEF s
<1>8. s \in AnyLog /\ Len(s) = last  BY <1>5, <1>7, FunctionIsLog, Zenon
<1>9. \A i \in 1..last : s[i] = IF i > from /\ i <= k THEN b[i] ELSE a[i]  BY Zenon DEF s
<1>10. Agree(s, b, k)  BY <1>0, <1>2, <1>5, <1>8, <1>9 DEF Agree
<1>11. ASSUME Agree(a, b, k) PROVE s = a
  <2>1. Len(s) = Len(a) /\ \A i \in 1..Len(s) : s[i] = a[i]  BY <1>0, <1>5, <1>8, <1>9, <1>11 DEF Agree
  <2> QED BY <2>1, <1>8, LogsEqual, Zenon
<1> QED BY <1>1, <1>5, <1>8, <1>10, <1>11, Zenon DEF Merges

(* The new log in Install. *)
Installed(a, b, k) ==
    LET keepsTail == (k <= Len(a) /\ a[k].term = Prefix(b, k)[k].term) \/ Broken = "keeps-a-stale-tail-under-a-snapshot"
    IN  Prefix(b, k) \o (IF keepsTail THEN SubSeq(a, k + 1, Len(a)) ELSE <<>>)

LEMMA InstalledMerges ==
  ASSUME NEW a \in AnyLog, NEW b \in AnyLog, Matches(a, b), NEW k \in Nat, k > 0, k <= Len(b)
  PROVE  Merges(Installed(a, b, k), a, b, k)
<1>0. Len(a) \in 0..MaxLog /\ Len(b) \in 0..MaxLog  BY LenType, Zenon
<1>1. PICK p \in AnyLog : p = Prefix(b, k) /\ Len(p) = k /\ \A i \in 1..k : p[i] = b[i]  BY PrefixFacts, Zenon
<1>2. (k <= Len(a) /\ a[k].term = Prefix(b, k)[k].term) <=> Agree(a, b, k)
  <2>1. Prefix(b, k)[k] = b[k]  BY <1>1
  <2>2. Agree(a, b, k) => k <= Len(a) /\ a[k] = b[k]  BY DEF Agree
  <2> QED BY <1>0, <2>1, <2>2 DEF Matches
<1>3. CASE Agree(a, b, k)
  <2> DEFINE tail == SubSeq(a, k + 1, Len(a))
  <2>1. Installed(a, b, k) = p \o tail  BY <1>1, <1>2, <1>3, Zenon DEF Installed
  <2>2. k <= Len(a) /\ a \in Seq(Entries) /\ p \in Seq(Entries)  BY <1>2, <1>3, Zenon DEF AnyLog
  <2>3. tail \in Seq(Entries) /\ Len(tail) = Len(a) - k /\ \A i \in (k + 1)..Len(a) : tail[i - k] = a[i]  BY <2>2
  <2> HIDE DEF tail
  <2>4. \A i \in 1..k : p[i] = a[i]  BY <1>1, <1>3, Zenon DEF Agree
  <2>5. p \o tail = a
    <3> DEFINE s == p \o tail
    <3>1. p \in Seq(Entries) /\ tail \in Seq(Entries)  BY <2>2, <2>3, Zenon
    <3>2. /\ s \in Seq(Entries)
          /\ Len(s) = Len(p) + Len(tail)
          /\ \A i \in 1..(Len(p) + Len(tail)) : s[i] = IF i <= Len(p) THEN p[i] ELSE tail[i - Len(p)]
      BY ONLY <3>1
    <3> HIDE DEF s
    <3>3. Len(p) = k /\ Len(tail) = Len(a) - k /\ k <= Len(a)  BY <1>1, <2>2, <2>3, Zenon
    <3>4. s \in AnyLog /\ Len(s) = Len(a)  BY <1>0, <3>2, <3>3 DEF AnyLog
    <3>5. ASSUME NEW i \in 1..Len(s) PROVE s[i] = a[i]
      <4>1. i \in 1..(Len(p) + Len(tail))  BY <3>2, Zenon
      <4>2. s[i] = IF i <= Len(p) THEN p[i] ELSE tail[i - Len(p)]  BY <4>1, <3>2, Zenon
      <4>3. (i <= k => i \in 1..k) /\ (~(i <= k) => i \in (k + 1)..Len(a))  BY <1>0, <3>4
      <4>4. (i <= k => p[i] = a[i]) /\ (~(i <= k) => tail[i - k] = a[i])  BY <2>3, <2>4, <4>3, Zenon
      <4> QED BY <3>3, <4>2, <4>4
    <3>6. s = a  BY <3>4, <3>5, LogsEqual, Zenon
    <3> QED BY <3>6, Zenon DEF s
  <2> QED BY <1>3, <2>1, <2>5, Zenon DEF Merges
<1>4. CASE ~Agree(a, b, k)
  <2>1. Installed(a, b, k) = p \o <<>>  BY <1>1, <1>2, <1>4, Correct, Zenon DEF Installed
  <2>2. p \o <<>> = p  BY DEF AnyLog
  <2>3. Agree(p, b, k)  BY <1>0, <1>1 DEF Agree
  <2> QED BY <1>1, <1>4, <2>1, <2>2, <2>3, Zenon DEF Merges
<1> QED BY <1>3, <1>4, Zenon

------------------------------------------------------------------------------
(* What the invariant says about one state. *)

LEMMA LeaderFacts ==
  ASSUME Invariant, NEW n \in Nodes, role[n] = "leader"
  PROVE  term[n] \in Terms /\ leadersOf[term[n]] = {n} /\ log[n] = leaderLog[term[n]] /\ votes[n] = {}
  BY DEF Invariant, ElectionInvariant, LogInvariant, Roles, OneLeader, LeaderLogs

LEMMA StateTypes ==
  ASSUME Invariant
  PROVE  /\ \A n \in Nodes : log[n] \in AnyLog /\ disk[n] \in AnyLog /\ term[n] \in 0..MaxTerm /\ commit[n] \in Nat
         /\ \A t \in Terms : leaderLog[t] \in AnyLog /\ leaderCommit[t] \in 0..MaxLog
         /\ acknowledged \in AnyLog
  BY DEF Invariant, ElectionInvariant, LogInvariant, ElectionTypes, LogTypes

LEMMA Fitting ==
  ASSUME Invariant
  PROVE  /\ \A n \in Nodes : Fits(log[n], leaderLog, term[n]) /\ Fits(disk[n], leaderLog, term[n])
         /\ \A t \in Terms : Fits(leaderLog[t], leaderLog, t)
  BY Zenon DEF Invariant, LogInvariant, LogsFit

LEMMA HasAgrees ==
  ASSUME NEW a \in AnyLog, NEW b \in AnyLog, Matches(a, b), NEW t, NEW i \in Indexes, Has(a, t, i), Has(b, t, i)
  PROVE  Agree(a, b, i)
  BY LenType DEF Matches, Has

LEMMA AgreeHas == \A a, b, t : \A i \in Indexes : Agree(a, b, i) => (Has(a, t, i) <=> Has(b, t, i))
  BY DEF Agree, Has

LEMMA LaterLeaderHas ==
  ASSUME Invariant, NEW v \in Nodes, NEW t \in Terms, NEW i \in Indexes, Complete(t, i), Has(log[v], t, i),
         NEW w \in Terms, w >= t, leadersOf[w] # {}
  PROVE  Has(leaderLog[w], t, i) /\ Agree(log[v], leaderLog[w], i)
<1>1. log[v] \in AnyLog /\ leaderLog[w] \in AnyLog  BY StateTypes, Zenon
<1>2. Fits(log[v], leaderLog, term[v]) /\ Fits(leaderLog[w], leaderLog, w)  BY Fitting, Zenon
<1>3. Agree(log[v], leaderLog[t], i)  BY <1>1, <1>2, LenType DEF Fits, Has
<1>4. Has(leaderLog[w], t, i)  BY <1>3, AgreeHas DEF Complete
<1>5. Matches(log[v], leaderLog[w])  BY <1>1, <1>2, FitsMatches, Zenon
<1> QED BY <1>1, <1>4, <1>5, HasAgrees, Zenon

LEMMA TermsAscend ==
  ASSUME Invariant, NEW s \in AnyLog, NEW t, Fits(s, leaderLog, t), NEW i \in 1..Len(s), NEW j \in 1..Len(s), i <= j
  PROVE  s[i].term <= s[j].term
<1>1. PICK u \in Terms : u = s[j].term  BY TermType, Zenon
<1>2. Agree(s, leaderLog[u], j)  BY <1>1, Zenon DEF Fits
<1>3. leaderLog[u] \in AnyLog /\ Fits(leaderLog[u], leaderLog, u)  BY StateTypes, Fitting, Zenon
<1>4. i \in 1..Len(leaderLog[u]) /\ s[i] = leaderLog[u][i]  BY <1>2, <1>3, LenType DEF Agree
<1> QED BY <1>1, <1>3, <1>4, Zenon DEF Fits

(* The election restriction (Raft paper, section 5.4.1). *)
LEMMA UpToDateHas ==
  ASSUME Invariant, NEW c \in Nodes, NEW v \in Nodes, NEW t \in Terms, NEW i \in Indexes,
         Complete(t, i), Has(log[v], t, i), IsUpToDate(c, v)
  PROVE  Has(log[c], t, i)
<1>1. PICK a \in AnyLog, b \in AnyLog : a = log[c] /\ b = log[v]  BY StateTypes, Zenon
<1>2. Fits(a, leaderLog, term[c]) /\ Fits(b, leaderLog, term[v])  BY <1>1, Fitting, Zenon
<1>3. Len(a) \in Nat /\ Len(b) \in Nat /\ i \in 1..Len(b) /\ Len(b) \in 1..Len(b) /\ i <= Len(b) /\ b[i].term = t  BY <1>1, LenType DEF Has
<1>4. b[i].term <= b[Len(b)].term /\ b[Len(b)].term \in Terms  BY <1>2, <1>3, TermsAscend, TermType, Zenon
<1>5. Len(a) \in 1..Len(a)  BY <1>1, <1>3, <1>4, LastTermFacts DEF IsUpToDate
<1>6. PICK u \in Terms : u = a[Len(a)].term  BY <1>5, TermType, Zenon
<1>7. u >= t /\ (u = t => i <= Len(a))  BY <1>1, <1>3, <1>4, <1>5, <1>6, LastTermFacts DEF IsUpToDate
<1>8. Agree(a, leaderLog[u], Len(a))  BY <1>2, <1>5, <1>6, Zenon DEF Fits
<1>9. leaderLog[u] \in AnyLog /\ Fits(leaderLog[u], leaderLog, u)  BY StateTypes, Fitting, Zenon
<1>10. Len(a) \in 1..Len(leaderLog[u]) /\ leaderLog[u][Len(a)].term = u  BY <1>5, <1>6, <1>8, <1>9, LenType DEF Agree
<1>11. leadersOf[u] # {}  BY <1>10 DEF Invariant, LogInvariant, LeaderLogs
<1>12. Has(leaderLog[u], t, i)  BY <1>7, <1>11, LaterLeaderHas, Zenon
<1>13. i \in 1..Len(leaderLog[u]) /\ leaderLog[u][i].term = t  BY <1>9, <1>12, LenType DEF Has
<1>14. Len(a) <= i => u <= t  BY <1>9, <1>10, <1>13, TermsAscend, Zenon
<1>15. i \in 1..Len(a)  BY <1>3, <1>7, <1>14
<1> QED BY <1>1, <1>8, <1>13, <1>15, Zenon DEF Agree, Has

(* A leader has everything that was committed in its term or earlier. *)
LEMMA LeaderHasCovered ==
  ASSUME Invariant, NEW k \in Nat, NEW t \in 0..MaxTerm, Covered(k, t, leaderCommit), NEW w \in Terms, t <= w, leadersOf[w] # {}
  PROVE  Agree(leaderLog[w], acknowledged, k)
<1> SUFFICES ASSUME k # 0 PROVE Agree(leaderLog[w], acknowledged, k)  BY AgreeZero, Zenon
<1>1. PICK u \in Terms : w >= u /\ k <= leaderCommit[u]  BY DEF Covered
<1>2. PICK i \in Indexes : i = leaderCommit[u]  BY <1>1, StateTypes
<1>3. Chosen(u, i) /\ Agree(leaderLog[u], acknowledged, i)  BY <1>2, Zenon DEF Invariant, LogInvariant, Committed, Answered
<1>4. PICK v \in Nodes : Holds(v, u, i)  BY <1>3, QuorumsMeet, Zenon DEF Chosen
<1>5. Complete(u, i) /\ Has(log[v], u, i)  BY <1>3, <1>4, Zenon DEF Chosen, Holds
<1>6. Agree(log[v], leaderLog[w], i)  BY <1>1, <1>5, LaterLeaderHas, Zenon
<1>7. Agree(log[v], leaderLog[u], i)  BY <1>5, Fitting, StateTypes, LenType DEF Fits, Has
<1> QED BY <1>1, <1>2, <1>3, <1>6, <1>7 DEF Agree

LEMMA LastCommit ==
  ASSUME Invariant, Len(acknowledged) # 0
  PROVE  \E u \in Terms : /\ leadersOf[u] # {}
                          /\ Covered(Len(acknowledged), u, leaderCommit)
                          /\ Agree(leaderLog[u], acknowledged, Len(acknowledged))
<1>1. PICK u \in Terms : Len(acknowledged) <= leaderCommit[u] /\ Agree(leaderLog[u], acknowledged, leaderCommit[u])
  BY Zenon DEF Invariant, LogInvariant, Answered, Covered
<1>2. Len(acknowledged) \in Nat /\ leaderCommit[u] \in Nat /\ Len(leaderLog[u]) \in Nat  BY StateTypes, LenType
<1>3. Agree(leaderLog[u], acknowledged, Len(acknowledged)) /\ Len(leaderLog[u]) # 0  BY <1>1, <1>2 DEF Agree
<1>4. leadersOf[u] # {}  BY <1>3, Zenon DEF Invariant, LogInvariant, LeaderLogs
<1>5. Covered(Len(acknowledged), u, leaderCommit)  BY <1>1 DEF Covered
<1> QED BY <1>3, <1>4, <1>5, Zenon

LEMMA InvariantIsSafe == Invariant => Safety
<1> HAVE Invariant
<1>1. ElectionSafety  BY ElectionsAreSafe, Zenon DEF Invariant
<1>2. LogMatching
  <2>1. \A a \in Logs : a \in AnyLog /\ \E t : Fits(a, leaderLog, t)  BY StateTypes, Fitting, Zenon DEF Logs
  <2>2. \A a, b \in Logs : a \in AnyLog /\ Matches(a, b)  BY <2>1, FitsMatches, Zenon
  <2> QED BY <2>2, LenType DEF LogMatching, Matches, Min
<1>3. ASSUME NEW n \in Nodes, role[n] = "leader", \A t \in Terms : leadersOf[t] # {} => t <= term[n] PROVE IsPrefix(acknowledged, log[n])
  <2>1. term[n] \in Terms /\ leadersOf[term[n]] # {} /\ log[n] = leaderLog[term[n]]  BY <1>3, LeaderFacts
  <2>2. Len(acknowledged) \in Nat /\ \A u \in Terms : u \in 0..MaxTerm  BY StateTypes, LenType
  <2>3. Len(acknowledged) # 0 => Agree(leaderLog[term[n]], acknowledged, Len(acknowledged))
    BY <1>3, <2>1, <2>2, LastCommit, LeaderHasCovered, Zenon
  <2>4. Agree(acknowledged, log[n], Len(acknowledged))  BY <2>1, <2>2, <2>3 DEF Agree
  <2> QED BY <2>4, StateTypes, AgreeIsPrefix, Zenon
<1>4. StateMachineSafety
  <2>1. \A n \in Nodes : Agree(log[n], acknowledged, commit[n])  BY Zenon DEF Invariant, LogInvariant, Applied
  <2>2. \A n \in Nodes : commit[n] <= Len(log[n]) /\ commit[n] <= Len(acknowledged)  BY <2>1, StateTypes, AgreeLen, Zenon
  <2> QED BY <2>1, <2>2, StateTypes, LenType DEF StateMachineSafety, Min
<1> QED BY <1>1, <1>2, <1>3, <1>4, Zenon DEF Safety, LeaderCompleteness

------------------------------------------------------------------------------
(* Each step preserves the invariant. Pending and Committed follow from four effects that all steps share. *)

KeepsHolding == \A v \in Nodes, t \in Terms, i \in Indexes : Complete(t, i) /\ Holds(v, t, i) => Holds(v, t, i)'

StaysComplete ==
    \A t \in Terms, i \in Indexes, Q \in Quorums : Complete(t, i) /\ (\A v \in Q : term[v] <= t \/ Holds(v, t, i)) => Complete(t, i)'

CountsHolders ==
    \A l \in Nodes, t \in Terms, i \in Indexes, Q \in Quorums : CanCommit(l, t, i, Q)' =>
        \/ CanCommit(l, t, i, Q) /\ \A v \in Q : matchIndex'[l][v] >= i => matchIndex[l][v] >= i \/ Holds(v, t, i)'
        \/ Complete(t, i)' /\ \A v \in Q : ~(matchIndex'[l][v] >= i)

CommitsChosen == \A t \in Terms, i \in Indexes : leaderCommit'[t] = i => leaderCommit[t] = i \/ Chosen(t, i)

Effects ==
    /\ LogTypes' /\ LeaderLogs' /\ OnlyLeadersCount' /\ LogsFit' /\ Verified' /\ Answered' /\ Applied'
    /\ KeepsHolding /\ StaysComplete /\ CountsHolders /\ CommitsChosen
    /\ acknowledged' = acknowledged \/ Agree(acknowledged, acknowledged', Len(acknowledged))

LEMMA EffectsSuffice == ASSUME LogInvariant, Effects PROVE LogInvariant'
<1> USE DEF LogInvariant, Effects
<1>1. ASSUME NEW l \in Nodes, NEW t \in Terms, NEW i \in Indexes, NEW Q \in Quorums, CanCommit(l, t, i, Q)'
      PROVE  Complete(t, i)' /\ \A v \in Q : matchIndex'[l][v] >= i => Holds(v, t, i)'
  <2>1. CASE CanCommit(l, t, i, Q) /\ \A v \in Q : matchIndex'[l][v] >= i => matchIndex[l][v] >= i \/ Holds(v, t, i)'
    <3>1. Complete(t, i) /\ \A v \in Q : matchIndex[l][v] >= i => Holds(v, t, i)  BY <2>1, Zenon DEF Pending
    <3>2. \A v \in Q : term[v] <= t \/ Holds(v, t, i)  BY <2>1, <3>1, Zenon DEF CanCommit
    <3>3. Complete(t, i)'  BY <3>1, <3>2, Zenon DEF StaysComplete
    <3> QED BY <2>1, <3>1, <3>3, Zenon DEF KeepsHolding
  <2> QED BY <1>1, <2>1, Zenon DEF CountsHolders
<1>2. ASSUME NEW t \in Terms, NEW i \in Indexes, Chosen(t, i) PROVE Chosen(t, i)'
  <2>1. PICK Q \in Quorums : Complete(t, i) /\ \A v \in Q : Holds(v, t, i)  BY <1>2, Zenon DEF Chosen
  <2>2. Complete(t, i)'  BY <2>1, Zenon DEF StaysComplete
  <2>3. \A v \in Q : Holds(v, t, i)'  BY <2>1, Zenon DEF KeepsHolding
  <2> QED BY <2>2, <2>3, Zenon DEF Chosen
<1>3. Pending'  BY <1>1, Zenon DEF Pending
<1>4. Committed'  BY <1>2, Zenon DEF Committed, CommitsChosen
<1> QED BY <1>3, <1>4, Zenon

LEMMA SameLeaders == ASSUME UNCHANGED <<leaderLog, leadersOf>> PROVE StaysComplete
  BY DEF StaysComplete, Complete

LEMMA SameCommits == ASSUME UNCHANGED leaderCommit PROVE CommitsChosen
  BY DEF CommitsChosen

(* What Campaign, Vote, UpdateTerm and a stuttering step do to the invariant of logs. *)
Polls ==
    /\ UNCHANGED <<log, disk, commit, leaderLog, leaderCommit, leadersOf, acknowledged>>
    /\ verifiedIndex' \in [Nodes -> Nat]
    /\ matchIndex' \in [Nodes -> [Nodes -> Nat]]
    /\ \A n \in Nodes :
        /\ term'[n] \in 0..MaxTerm /\ term'[n] >= term[n]
        /\ verifiedIndex'[n] = 0 \/ (verifiedIndex'[n] = verifiedIndex[n] /\ term'[n] = term[n])
        /\ role'[n] = "leader" => role[n] = "leader" /\ term'[n] = term[n]
    /\ \A n, m \in Nodes :
        /\ matchIndex'[n][m] = IF role'[n] = "leader" THEN matchIndex[n][m] ELSE 0
        /\ m \in votes'[n] => m = n \/ (m \in votes[n] /\ term'[n] = term[n]) \/ IsUpToDate(n, m)

LEMMA PollsEffects == ASSUME Invariant, Polls PROVE Effects
<1>0. \A c, v \in Nodes, t \in Terms, i \in Indexes : Complete(t, i) /\ Has(log[v], t, i) /\ IsUpToDate(c, v) => Has(log[c], t, i)
  BY UpToDateHas, Zenon
<1>1. StaysComplete /\ CommitsChosen /\ UNCHANGED acknowledged  BY SameLeaders, SameCommits, Zenon DEF Polls
<1>2. UNCHANGED <<log, disk, commit, leaderLog, leaderCommit, leadersOf, acknowledged>>  BY Zenon DEF Polls
<1>3. \A n \in Nodes : term[n] \in 0..MaxTerm /\ term'[n] \in 0..MaxTerm /\ term'[n] >= term[n]  BY StateTypes, Zenon DEF Polls
<1>4. LogTypes' /\ LeaderLogs' /\ OnlyLeadersCount' /\ Answered' /\ LogsFit'
  <2> USE DEF Invariant, ElectionInvariant, LogInvariant, ElectionTypes, LogTypes, Polls
  <2>1. LogTypes' /\ LeaderLogs' /\ OnlyLeadersCount' /\ Answered'  BY DEF LeaderLogs, OnlyLeadersCount, Answered
  <2>2. LogsFit'  BY FitsLater DEF LogsFit
  <2> QED BY <2>1, <2>2, Zenon
<1>5. ASSUME NEW n \in Nodes, NEW t \in Terms, term'[n] = t PROVE Agree(log[n], leaderLog[t], verifiedIndex'[n])
  <2>1. verifiedIndex'[n] = 0 \/ (verifiedIndex'[n] = verifiedIndex[n] /\ term'[n] = term[n])  BY Zenon DEF Polls
  <2>2. term[n] = t => Agree(log[n], leaderLog[t], verifiedIndex[n])  BY Zenon DEF Invariant, LogInvariant, Verified
  <2> QED BY <1>5, <2>1, <2>2, AgreeZero, Zenon
<1>6. Applied'
  <2>1. \A k, C : \A t, u \in 0..MaxTerm : u >= t /\ Covered(k, t, C) => Covered(k, u, C)  BY DEF Covered
  <2>2. \A n \in Nodes : Agree(log[n], acknowledged, commit[n]) /\ Covered(commit[n], term'[n], leaderCommit)
    BY <1>3, <2>1, Zenon DEF Invariant, LogInvariant, Applied
  <2> QED BY <1>2, <2>2 DEF Applied
<1>7. ASSUME NEW v \in Nodes, NEW t \in Terms, NEW i \in Indexes, Complete(t, i), Holds(v, t, i) PROVE Holds(v, t, i)'
  <2>1. term[v] >= t /\ Has(log[v], t, i) /\ Has(disk[v], t, i)  BY <1>7, Zenon DEF Holds
  <2>2. term'[v] >= t  BY <1>3, <2>1
  <2>3. ASSUME NEW c \in Nodes, v \in votes'[c], term'[c] > t PROVE Has(log[c], t, i)
    <3>1. v = c \/ (v \in votes[c] /\ term'[c] = term[c]) \/ IsUpToDate(c, v)  BY <2>3, Zenon DEF Polls
    <3> QED BY <1>0, <1>7, <2>3, <3>1, Zenon DEF Holds
  <2> QED BY <1>2, <2>1, <2>2, <2>3, Zenon DEF Holds
<1>8. ASSUME NEW l \in Nodes, NEW t \in Terms, NEW i \in Indexes, NEW Q \in Quorums, CanCommit(l, t, i, Q)'
      PROVE  CanCommit(l, t, i, Q) /\ \A v \in Q : matchIndex'[l][v] >= i => matchIndex[l][v] >= i
  <2>1. role'[l] = "leader"  BY <1>8, Zenon DEF CanCommit
  <2>2. role[l] = "leader" /\ term'[l] = term[l] /\ \A v \in Nodes : matchIndex'[l][v] = matchIndex[l][v]  BY <2>1, Zenon DEF Polls
  <2>3. \A v \in Nodes : term'[v] <= t => term[v] <= t  BY <1>3
  <2>4. \A v \in Q : matchIndex'[l][v] >= i => matchIndex[l][v] >= i  BY <2>2, Zenon
  <2>5. \A v \in Q : term[v] <= t \/ matchIndex[l][v] >= i  BY <1>8, <2>3, <2>4, Zenon DEF CanCommit
  <2> QED BY <1>2, <1>8, <2>2, <2>4, <2>5, Zenon DEF CanCommit
<1>9. Verified'  BY <1>2, <1>5, Zenon DEF Verified
<1>10. KeepsHolding  BY <1>7 DEF KeepsHolding
<1>11. CountsHolders  BY <1>8 DEF CountsHolders
<1> QED BY <1>1, <1>4, <1>6, <1>9, <1>10, <1>11, Zenon DEF Effects

LEMMA SyncEffects == ASSUME Invariant, NEW n \in Nodes, Sync(n) PROVE Effects
<1>1. StaysComplete /\ CommitsChosen /\ UNCHANGED acknowledged  BY SameLeaders, SameCommits, Zenon DEF Sync
<1> USE DEF Invariant, ElectionInvariant, LogInvariant, LogTypes, Sync
<1>2. LogTypes' /\ LeaderLogs' /\ OnlyLeadersCount' /\ Answered'
  <2>1. LogTypes'  BY Zenon
  <2>2. LeaderLogs' /\ Answered'  BY DEF LeaderLogs, Answered, ElectionTypes
  <2>3. OnlyLeadersCount'  BY Zenon DEF OnlyLeadersCount
  <2> QED BY <2>1, <2>2, <2>3, Zenon
<1>3. LogsFit' /\ Verified' /\ Applied'  BY DEF LogsFit, Verified, Applied
<1>4. KeepsHolding  BY DEF KeepsHolding, Holds
<1>5. CountsHolders  BY DEF CountsHolders, CanCommit
<1> HIDE DEF Invariant, LogTypes, Sync
<1> QED BY <1>1, <1>2, <1>3, <1>4, <1>5, Zenon DEF Effects

LEMMA CrashEffects == ASSUME Invariant, NEW n \in Nodes, Crash(n) PROVE Effects
<1>1. StaysComplete /\ CommitsChosen /\ UNCHANGED acknowledged  BY SameLeaders, SameCommits, Zenon DEF Crash
<1> USE DEF Invariant, ElectionInvariant, LogInvariant, ElectionTypes, LogTypes, Crash
<1>2. LogTypes' /\ OnlyLeadersCount'  BY DEF OnlyLeadersCount, NoAcks
<1>3. LeaderLogs' /\ LogsFit' /\ Answered'  BY DEF LeaderLogs, LogsFit, Answered
<1>4. Verified'  BY AgreeZero DEF Verified
<1>5. Applied'  BY AgreeZero DEF Applied, Covered
<1>6. KeepsHolding  BY DEF KeepsHolding, Holds
<1>7. CountsHolders  BY DEF CountsHolders, CanCommit
<1> HIDE DEF Invariant, LogTypes, Crash
<1> QED BY <1>1, <1>2, <1>3, <1>4, <1>5, <1>6, <1>7, Zenon DEF Effects

LEMMA BecomeLeaderEffects == ASSUME Invariant, NEW n \in Nodes, BecomeLeader(n) PROVE Effects
<1>1. CommitsChosen /\ UNCHANGED acknowledged  BY SameCommits, Zenon DEF BecomeLeader
<1>2. term[n] \in Terms /\ votes[n] \in Quorums /\ leadersOf[term[n]] = {}  BY FirstOfItsTerm, Zenon DEF Invariant
<1>3. Continues(log[n], leaderLog[term[n]])
  <2>1. Len(leaderLog[term[n]]) = 0  BY <1>2, Zenon DEF Invariant, LogInvariant, LeaderLogs
  <2> QED BY <1>2, <2>1, AgreeZero, PrefixContinues, StateTypes, Zenon
<1>4. \A Q \in Quorums : \E v \in Q : v \in votes[n] /\ term[v] >= term[n]
  <2>1. \A v \in Nodes : v \in votes[n] => term[v] >= term[n]  BY StateTypes DEF Invariant, ElectionInvariant, OneVote
  <2> QED BY <1>2, <2>1, QuorumsMeet, Zenon
<1>5. \A w \in Terms, Q \in Quorums : leadersOf[w] # {} => \E v \in Q : term[v] >= w
  <2>1. \A v \in Nodes, w \in Terms : Spent(v, w) => term[v] >= w  BY StateTypes DEF Spent
  <2> QED BY <2>1, QuorumsMeet, Zenon DEF Invariant, ElectionInvariant, Elected
<1> USE <1>2 DEF Invariant, ElectionInvariant, LogInvariant, ElectionTypes, LogTypes, BecomeLeader
<1>6. \A w \in Terms : leaderLog'[w] = leaderLog[w] \/ Continues(leaderLog'[w], leaderLog[w])  BY <1>3
<1>7. \A s \in AnyLog : \A t : Fits(s, leaderLog, t) => Fits(s, leaderLog', t)  BY ONLY <1>6, FitsGrown, Zenon
<1>8. LogTypes' /\ OnlyLeadersCount' /\ Applied'  BY DEF OnlyLeadersCount, Applied
<1>9. LeaderLogs'  BY DEF LeaderLogs, Roles
<1>10. LogsFit'
  <2>1. \A w \in Terms : leaderLog'[w] = leaderLog[w] \/ (leaderLog'[w] = log[n] /\ w = term[n])  OBVIOUS
  <2>2. UNCHANGED <<log, disk, term>>  BY Zenon
  <2> HIDE DEF Invariant, BecomeLeader
  <2>3. \A m \in Nodes : Fits(log[m], leaderLog', term[m]) /\ Fits(disk[m], leaderLog', term[m])  BY <1>7, StateTypes, Fitting, Zenon
  <2>4. \A w \in Terms : Fits(leaderLog[w], leaderLog', w)  BY <1>7, StateTypes, Fitting, Zenon
  <2> QED BY <2>1, <2>2, <2>3, <2>4 DEF LogsFit
<1>11. Verified' /\ Answered'  BY <1>3 DEF Verified, Answered, Continues
<1>12. KeepsHolding  BY DEF KeepsHolding, Holds
<1>13. StaysComplete
  <2> SUFFICES ASSUME NEW t \in Terms, NEW i \in Indexes, NEW Q \in Quorums, Complete(t, i), \A v \in Q : term[v] <= t \/ Holds(v, t, i)
               PROVE  Complete(t, i)'
    BY Zenon DEF StaysComplete
  <2>1. PICK v \in Q : v \in votes[n] /\ term[v] >= term[n]  BY ONLY <1>4, Zenon
  <2>2. term[n] > t => Has(log[n], t, i)  BY <2>1 DEF Holds
  <2> QED BY <2>2 DEF Complete
<1>14. ASSUME NEW l \in Nodes, NEW t \in Terms, NEW i \in Indexes, NEW Q \in Quorums, CanCommit(l, t, i, Q)', l = n
       PROVE  Complete(t, i)' /\ \A v \in Q : ~(matchIndex'[l][v] >= i)
  <2>1. role[n] # "leader" /\ UNCHANGED <<term, matchIndex>>  BY Zenon
  <2>2. \A w \in Terms : leadersOf'[w] # {} => leadersOf[w] # {} \/ w = term[n]  OBVIOUS
  <2>3. \A v \in Nodes : matchIndex[l][v] = 0  BY <1>14, <2>1, Zenon DEF OnlyLeadersCount
  <2> HIDE DEF Invariant, BecomeLeader
  <2>4. \A v \in Q : matchIndex'[l][v] = 0  BY <2>1, <2>3, Zenon
  <2>5. ~(0 >= i)  OBVIOUS
  <2>6. \A v \in Q : ~(matchIndex'[l][v] >= i)  BY <2>4, <2>5, Zenon
  <2>7. t = term[n] /\ \A v \in Q : term[v] <= t  BY <1>14, <2>1, <2>6, Zenon DEF CanCommit
  <2>8. ASSUME NEW w \in Terms, w > t, leadersOf'[w] # {} PROVE FALSE
    <3>1. w # t  BY <2>8
    <3>2. PICK v \in Nodes : term[v] >= w /\ term[v] <= t  BY <1>5, <2>2, <2>7, <2>8, <3>1, Zenon
    <3>3. term[v] \in 0..MaxTerm  BY StateTypes, Zenon
    <3> QED BY <2>8, <3>2, <3>3
  <2> QED BY <2>6, <2>8, Zenon DEF Complete
<1>15. \A l \in Nodes, t \in Terms, i \in Indexes, Q \in Quorums : CanCommit(l, t, i, Q)' /\ l # n => CanCommit(l, t, i, Q)
  BY DEF CanCommit
<1>16. UNCHANGED matchIndex  BY Zenon
<1> HIDE DEF Invariant, LogTypes, BecomeLeader
<1>17. CountsHolders  BY <1>14, <1>15, <1>16 DEF CountsHolders
<1> QED BY <1>1, <1>8, <1>9, <1>10, <1>11, <1>12, <1>13, <1>17, Zenon DEF Effects

LEMMA ProposeEffects == ASSUME Invariant, NEW n \in Nodes, Propose(n) PROVE Effects
<1> DEFINE s == Append(log[n], [term |-> term[n], by |-> n])
<1>0. role[n] = "leader" /\ Len(log[n]) < MaxLog /\ log[n] \in AnyLog  BY StateTypes, Zenon DEF Propose
<1>1. CommitsChosen /\ UNCHANGED acknowledged  BY SameCommits, Zenon DEF Propose
<1>2. term[n] \in Terms /\ leadersOf[term[n]] = {n} /\ log[n] = leaderLog[term[n]] /\ votes[n] = {}  BY <1>0, LeaderFacts, Zenon
<1>3. s \in AnyLog /\ Len(s) = Len(log[n]) + 1 /\ s[Len(log[n]) + 1].term = term[n] /\ \A i \in 1..Len(log[n]) : s[i] = log[n][i]
  <2>1. term[n] \in Terms  BY <1>2, Zenon
  <2> QED BY <1>0, <2>1 DEF AnyLog, Entries
<1>4. /\ log' = [log EXCEPT ![n] = s]
      /\ leaderLog' = [leaderLog EXCEPT ![term[n]] = s]
      /\ UNCHANGED <<term, disk, role, votes, commit, matchIndex, verifiedIndex, leaderCommit, leadersOf, acknowledged>>
  <2>1. log'[n] = s  BY Zenon DEF Propose, Invariant, LogInvariant, LogTypes
  <2> QED BY <1>2, <2>1, Zenon DEF Propose
<1> HIDE DEF s
<1>5. Continues(s, log[n])
  <2>1. Agree(log[n], s, Len(log[n]))  BY <1>0, <1>3, LenType DEF Agree
  <2> QED BY <1>0, <1>3, <2>1, PrefixContinues, Zenon
<1>6. leaderLog'[term[n]] = s /\ \A w \in Terms : leaderLog'[w] = leaderLog[w] \/ Continues(leaderLog'[w], leaderLog[w])
  BY <1>2, <1>4, <1>5 DEF Invariant, LogInvariant, LogTypes
<1>7. \A a \in AnyLog : \A t : Fits(a, leaderLog, t) => Fits(a, leaderLog', t)  BY <1>6, FitsGrown, Zenon
<1>8. Fits(s, leaderLog', term[n])
  <2> SUFFICES ASSUME NEW i \in 1..Len(s) PROVE s[i].term <= term[n] /\ Agree(s, leaderLog'[s[i].term], i)  BY Zenon DEF Fits
  <2>1. CASE i \in 1..Len(log[n])
    <3>1. Fits(log[n], leaderLog', term[n])  BY <1>0, <1>7, Fitting, Zenon
    <3>2. s[i].term <= term[n] /\ Agree(log[n], leaderLog'[s[i].term], i)  BY <1>3, <2>1, <3>1, Zenon DEF Fits
    <3> QED BY <1>5, <3>2, Zenon DEF Continues
  <2>2. CASE i = Len(log[n]) + 1
    <3>1. s[i].term = term[n] /\ leaderLog'[s[i].term] = s /\ term[n] \in Terms /\ s \in AnyLog  BY <1>2, <1>3, <1>6, <2>2, Zenon
    <3> QED BY <3>1, LenType DEF Agree
  <2> QED BY <1>0, <1>3, <2>1, <2>2, LenType
<1>9. \A t : \A i \in Indexes : i <= Len(log[n]) => i <= Len(s) /\ (Has(s, t, i) => Has(log[n], t, i))  BY <1>0, <1>3, LenType DEF Has
<1>10. s \in AnyLog  BY <1>3, Zenon
<1> USE <1>2, <1>4, <1>10 DEF Invariant, ElectionInvariant, LogInvariant, ElectionTypes, LogTypes
<1>11. LogTypes' /\ OnlyLeadersCount'  BY DEF OnlyLeadersCount
<1>12. LeaderLogs'  BY DEF LeaderLogs, Roles
<1>13. LogsFit'
  <2>1. \A w \in Terms : leaderLog'[w] = leaderLog[w] \/ (leaderLog'[w] = s /\ w = term[n])  OBVIOUS
  <2>2. \A m \in Nodes : log'[m] = log[m] \/ (log'[m] = s /\ m = n)  OBVIOUS
  <2>3. UNCHANGED <<disk, term>>  BY Zenon
  <2> HIDE <1>2, <1>4 DEF Invariant
  <2>4. \A m \in Nodes : Fits(log[m], leaderLog', term[m]) /\ Fits(disk[m], leaderLog', term[m])  BY <1>7, StateTypes, Fitting, Zenon
  <2>5. \A w \in Terms : Fits(leaderLog[w], leaderLog', w)  BY <1>7, StateTypes, Fitting, Zenon
  <2> QED BY <1>8, <2>1, <2>2, <2>3, <2>4, <2>5 DEF LogsFit
<1>14. Verified'  BY <1>5 DEF Verified, Continues
<1>15. Answered' /\ Applied'  BY <1>5 DEF Answered, Applied, Continues
<1>16. KeepsHolding  BY <1>5 DEF KeepsHolding, Holds, Continues
<1>17. StaysComplete  BY <1>5 DEF StaysComplete, Complete, Continues
<1>18. CountsHolders  BY <1>9 DEF CountsHolders, CanCommit
<1> HIDE DEF Invariant, LogTypes
<1> QED BY <1>1, <1>11, <1>12, <1>13, <1>14, <1>15, <1>16, <1>17, <1>18, Zenon DEF Effects

(* What Receive and Install do: n takes the first k entries of the leader of term t. Its new log is s, and its new commit index is c. *)
Follows(n, t, k, s, c) ==
    /\ leadersOf[t] # {}
    /\ t >= term[n]
    /\ BecomeFollower(n, t)
    /\ log' = [log EXCEPT ![n] = s]
    /\ disk' = disk \/ disk' = [disk EXCEPT ![n] = s]
    /\ verifiedIndex' = [verifiedIndex EXCEPT ![n] = IF term[n] = t THEN Max(verifiedIndex[n], k) ELSE k]
    /\ commit' = [commit EXCEPT ![n] = c]
    /\ UNCHANGED <<leaderLog, leaderCommit, leadersOf, acknowledged>>

LEMMA FollowsEffects ==
  ASSUME Invariant, NEW n \in Nodes, NEW t \in Terms, NEW k \in Nat, NEW s, NEW c \in Nat, Follows(n, t, k, s, c),
         Merges(s, log[n], leaderLog[t], k), c = commit[n] \/ (c <= k /\ Covered(c, t, leaderCommit))
  PROVE  Effects
<1>0. leadersOf[t] # {} /\ t >= term[n] /\ s \in AnyLog /\ Agree(s, leaderLog[t], k)  BY Zenon DEF Follows, Merges
<1>1. StaysComplete /\ CommitsChosen /\ UNCHANGED acknowledged  BY SameLeaders, SameCommits, Zenon DEF Follows
<1>2. \A j \in Nat : Agree(log[n], leaderLog[t], j) => Agree(s, leaderLog[t], j)  BY MergeKeeps, Zenon
<1>3. t \in 0..MaxTerm /\ t <= t /\ term[n] \in 0..MaxTerm /\ term[n] <= t  BY <1>0, StateTypes
<1>4. Fits(s, leaderLog, t) /\ Fits(disk[n], leaderLog, t)
  <2>1. Fits(log[n], leaderLog, t) /\ Fits(disk[n], leaderLog, t)  BY <1>3, StateTypes, Fitting, FitsLater, Zenon
  <2>2. s = log[n] \/ Agree(s, leaderLog[t], Len(s))  BY Zenon DEF Merges
  <2>3. leaderLog[t] \in AnyLog /\ Fits(leaderLog[t], leaderLog, t)  BY StateTypes, Fitting, Zenon
  <2> QED BY <1>0, <2>1, <2>2, <2>3, FitsPrefix, Zenon
<1>5. Agree(s, acknowledged, c) /\ Covered(c, t, leaderCommit)
  <2>1. Agree(log[n], acknowledged, commit[n]) /\ Covered(commit[n], term[n], leaderCommit)  BY Zenon DEF Invariant, LogInvariant, Applied
  <2>2. Covered(c, t, leaderCommit)  BY <1>3, <2>1 DEF Covered
  <2>3. Agree(leaderLog[t], acknowledged, c)  BY <1>0, <1>3, <2>2, LeaderHasCovered, Zenon
  <2>4. c = commit[n] => Agree(log[n], leaderLog[t], c)  BY <2>1, <2>3 DEF Agree
  <2>5. c <= k => Agree(s, leaderLog[t], c)  BY <1>0 DEF Agree
  <2>6. Agree(s, leaderLog[t], c)  BY <1>2, <2>4, <2>5, Zenon
  <2> QED BY <2>2, <2>3, <2>6 DEF Agree
<1>6. ASSUME NEW u \in Terms, NEW i \in Indexes, Complete(u, i), Has(log[n], u, i), term[n] >= u PROVE Has(s, u, i)
  <2>1. t >= u /\ i \in Nat  BY <1>3, <1>6
  <2>2. Has(leaderLog[t], u, i) /\ Agree(log[n], leaderLog[t], i)  BY <1>0, <1>6, <2>1, LaterLeaderHas, Zenon
  <2> QED BY <1>2, <2>1, <2>2, AgreeHas
<1> USE <1>0 DEF Invariant, ElectionInvariant, LogInvariant, ElectionTypes, LogTypes, Follows, BecomeFollower
<1>7. LogTypes' /\ OnlyLeadersCount'
  <2>1. NoAcks \in [Nodes -> Nat] /\ \A m \in Nodes : NoAcks[m] = 0  BY ONLY DEF NoAcks
  <2>2. verifiedIndex[n] \in Nat  BY Zenon
  <2>3. (IF term[n] = t THEN Max(verifiedIndex[n], k) ELSE k) \in Nat  BY ONLY <2>2 DEF Max
  <2>4. verifiedIndex' \in [Nodes -> Nat]  BY <2>3, Zenon
  <2>5. matchIndex' \in [Nodes -> [Nodes -> Nat]]  BY <2>1, Zenon
  <2>6. log' \in [Nodes -> AnyLog] /\ disk' \in [Nodes -> AnyLog] /\ commit' \in [Nodes -> Nat]
    <3>1. s \in AnyLog /\ log \in [Nodes -> AnyLog] /\ disk \in [Nodes -> AnyLog] /\ commit \in [Nodes -> Nat]  BY Zenon
    <3>2. [log EXCEPT ![n] = s] \in [Nodes -> AnyLog] /\ [disk EXCEPT ![n] = s] \in [Nodes -> AnyLog]  BY ONLY <3>1
    <3>3. [commit EXCEPT ![n] = c] \in [Nodes -> Nat]  BY ONLY <3>1
    <3>4. log' = [log EXCEPT ![n] = s] /\ commit' = [commit EXCEPT ![n] = c]  BY Zenon
    <3>5. disk' = disk \/ disk' = [disk EXCEPT ![n] = s]  BY Zenon
    <3> QED BY ONLY <3>1, <3>2, <3>3, <3>4, <3>5, Zenon
  <2>7. OnlyLeadersCount'  BY <2>1, Zenon DEF OnlyLeadersCount
  <2> QED BY <2>4, <2>5, <2>6, <2>7, Zenon
<1>8. LeaderLogs' /\ Answered'  BY DEF LeaderLogs, Answered
<1>9. LogsFit'  BY <1>4 DEF LogsFit
<1>10. Verified'  BY <1>2 DEF Verified, Max
<1>11. Applied'  BY <1>5 DEF Applied
<1>12. KeepsHolding  BY <1>6 DEF KeepsHolding, Holds
<1>13. CountsHolders  BY DEF CountsHolders, CanCommit
<1> HIDE DEF Invariant, LogTypes, Follows
<1> QED BY <1>1, <1>7, <1>8, <1>9, <1>10, <1>11, <1>12, <1>13, Zenon DEF Effects

LEMMA MatchesLeader == ASSUME Invariant, NEW n \in Nodes, NEW t \in Terms PROVE Matches(log[n], leaderLog[t])
<1>1. log[n] \in AnyLog /\ leaderLog[t] \in AnyLog  BY StateTypes, Zenon
<1>2. Fits(log[n], leaderLog, term[n]) /\ Fits(leaderLog[t], leaderLog, t)  BY Fitting, Zenon
<1> QED BY <1>1, <1>2, FitsMatches, Zenon

LEMMA ReceiveEffects ==
  ASSUME Invariant, NEW n \in Nodes, NEW t \in Terms, NEW from \in 0..Min(Len(leaderLog[t]), Len(log[n])),
         NEW k \in from..Len(leaderLog[t]), Receive(n, t, from, k)
  PROVE  Effects
<1> DEFINE s == Received(log[n], leaderLog[t], from, k)
           c == Max(commit[n], Min(leaderCommit[t], k))
<1>1. log[n] \in AnyLog /\ leaderLog[t] \in AnyLog /\ commit[n] \in Nat /\ leaderCommit[t] \in 0..MaxLog  BY StateTypes, Zenon
<1>2. from \in Nat /\ k \in Nat /\ from <= k  BY <1>1, LenType DEF Min
<1>3. k <= Len(leaderLog[t]) /\ from <= Len(log[n]) /\ (from > 0 => log[n][from].term = leaderLog[t][from].term)  BY Zenon DEF Receive
<1>4. Matches(log[n], leaderLog[t])  BY MatchesLeader, Zenon
<1>5. Merges(s, log[n], leaderLog[t], k)  BY <1>1, <1>2, <1>3, <1>4, ReceivedMerges, Zenon
<1>6. Follows(n, t, k, s, c)  BY Zenon DEF Receive, Follows, Received
<1>7. c \in Nat /\ (c = commit[n] \/ (c <= k /\ Covered(c, t, leaderCommit)))  BY <1>1, <1>2 DEF Min, Max, Covered
<1> HIDE DEF s, c
<1> QED BY <1>2, <1>5, <1>6, <1>7, FollowsEffects, Zenon

LEMMA InstallEffects == ASSUME Invariant, NEW n \in Nodes, NEW l \in Nodes, Install(n, l) PROVE Effects
<1> DEFINE s == Installed(log[n], log[l], commit[l])
<1>1. role[l] = "leader" /\ commit[l] > commit[n]  BY Zenon DEF Install
<1>2. term[l] \in Terms /\ leadersOf[term[l]] # {} /\ log[l] = leaderLog[term[l]]  BY <1>1, LeaderFacts
<1>3. log[n] \in AnyLog /\ log[l] \in AnyLog /\ commit[l] \in Nat /\ commit[l] > 0 /\ commit[l] <= commit[l]  BY <1>1, StateTypes
<1>4. Agree(log[l], acknowledged, commit[l]) /\ Covered(commit[l], term[l], leaderCommit)  BY Zenon DEF Invariant, LogInvariant, Applied
<1>5. commit[l] <= Len(log[l])  BY <1>3, <1>4, AgreeLen, StateTypes, Zenon
<1>6. Matches(log[n], log[l])  BY <1>2, MatchesLeader, Zenon
<1>7. Merges(s, log[n], log[l], commit[l])  BY <1>3, <1>5, <1>6, InstalledMerges, Zenon
<1>8. Follows(n, term[l], commit[l], s, commit[l])  BY <1>2, Zenon DEF Install, Follows, Installed
<1> HIDE DEF s
<1>9. Merges(s, log[n], leaderLog[term[l]], commit[l]) /\ term[l] \in Terms  BY <1>2, <1>7, Zenon
<1> QED BY <1>3, <1>4, <1>8, <1>9, FollowsEffects, Zenon

(* A node in term t that has synced an entry of that term holds it. *)
LEMMA SyncedHolds ==
  ASSUME Invariant, NEW n \in Nodes, NEW t \in Terms, NEW i \in Indexes, term[n] = t, Has(log[n], t, i), Durable(n) >= i
  PROVE  Holds(n, t, i)
<1>1. Durable(n) \in Nat /\ Agree(log[n], disk[n], Durable(n))  BY DurableFacts, Zenon DEF Invariant, LogInvariant
<1>2. Has(disk[n], t, i)  BY <1>1 DEF Agree, Has
<1> QED BY <1>2, StateTypes DEF Holds, Invariant, ElectionInvariant, OneVote

LEMMA AcknowledgeEffects == ASSUME Invariant, NEW n \in Nodes, NEW l \in Nodes, Acknowledge(n, l) PROVE Effects
<1> DEFINE k == IF Broken = "acknowledges-before-the-sync" THEN verifiedIndex[n] ELSE Min(verifiedIndex[n], Durable(n))
<1>1. StaysComplete /\ CommitsChosen /\ UNCHANGED acknowledged  BY SameLeaders, SameCommits, Zenon DEF Acknowledge
<1>2. /\ role[l] = "leader" /\ term[n] = term[l]
      /\ matchIndex' = [matchIndex EXCEPT ![l][n] = k]
      /\ UNCHANGED <<term, log, disk, role, votes, commit, verifiedIndex, leaderLog, leaderCommit, leadersOf, acknowledged>>
  BY Zenon DEF Acknowledge
<1>3. Durable(n) \in Nat /\ verifiedIndex[n] \in Nat  BY DurableFacts, Zenon DEF Invariant, LogInvariant, LogTypes
<1>4. k \in Nat /\ k <= Durable(n) /\ k <= verifiedIndex[n]  BY <1>3, Correct DEF Min
<1> HIDE DEF k
<1>5. ASSUME NEW t \in Terms, NEW i \in Indexes, term[l] = t, k >= i, i <= Len(log[l]) => Has(log[l], t, i) PROVE Holds(n, t, i)
  <2>1. term[n] = t /\ log[l] = leaderLog[t]  BY <1>2, <1>5, LeaderFacts, Zenon
  <2>2. Agree(log[n], log[l], verifiedIndex[n])  BY <2>1, Zenon DEF Invariant, LogInvariant, Verified
  <2>3. Has(log[n], t, i) /\ Durable(n) >= i  BY <1>3, <1>4, <1>5, <2>2 DEF Agree, Has
  <2> QED BY <2>1, <2>3, SyncedHolds, Zenon
<1> USE <1>2, <1>4 DEF Invariant, ElectionInvariant, LogInvariant, ElectionTypes, LogTypes
<1>6. LogTypes' /\ OnlyLeadersCount'  BY DEF OnlyLeadersCount
<1>7. LeaderLogs' /\ LogsFit' /\ Verified' /\ Answered' /\ Applied'  BY DEF LeaderLogs, LogsFit, Verified, Answered, Applied
<1>8. \A v \in Nodes, t \in Terms, i \in Indexes : Holds(v, t, i) => Holds(v, t, i)'  BY DEF Holds
<1>9. CountsHolders  BY <1>5, <1>8 DEF CountsHolders, CanCommit
<1> HIDE DEF Invariant, LogTypes
<1> QED BY <1>1, <1>6, <1>7, <1>8, <1>9, Zenon DEF Effects, KeepsHolding

LEMMA CommitEffects == ASSUME Invariant, NEW l \in Nodes, NEW k \in (commit[l] + 1)..Len(log[l]), Commit(l, k) PROVE Effects
<1>0. role[l] = "leader" /\ log[l][k].term = term[l] /\ HasQuorum(l, k)  BY Correct, Zenon DEF Commit
<1>1. PICK t \in Terms : t = term[l] /\ leadersOf[t] = {l} /\ log[l] = leaderLog[t]  BY <1>0, LeaderFacts, Zenon
<1>2. k \in Indexes /\ k \in Nat /\ k <= Len(log[l]) /\ log[l] \in AnyLog /\ acknowledged \in AnyLog /\ Len(acknowledged) \in Nat
  BY StateTypes, LenType
<1>3. Has(log[l], t, k)  BY <1>0, <1>1, <1>2, Zenon DEF Has
<1>4. Chosen(t, k)
  <2> DEFINE Q == {v \in Nodes : MatchIndexOf(l, v) >= k}
  <2>1. Q \in Quorums  BY <1>0, Correct, Zenon DEF HasQuorum, Quorums
  <2>2. \A v \in Q : (v = l /\ Durable(l) >= k) \/ matchIndex[l][v] >= k  BY Correct, Zenon DEF MatchIndexOf
  <2> HIDE DEF Q
  <2>3. CanCommit(l, t, k, Q)  BY <1>0, <1>1, <1>3, <2>2 DEF CanCommit
  <2>4. Complete(t, k) /\ \A v \in Q : matchIndex[l][v] >= k => Holds(v, t, k)
    BY <1>2, <2>1, <2>3, Zenon DEF Invariant, LogInvariant, Pending
  <2>5. Durable(l) >= k => Holds(l, t, k)  BY <1>1, <1>2, <1>3, SyncedHolds, Zenon
  <2> QED BY <2>1, <2>2, <2>4, <2>5, Zenon DEF Chosen
<1>5. \A i \in 1..k : i <= Len(acknowledged) => log[l][i] = acknowledged[i]
  <2> SUFFICES ASSUME Len(acknowledged) # 0 PROVE \A i \in 1..k : i <= Len(acknowledged) => log[l][i] = acknowledged[i]  BY <1>2
  <2>1. PICK u \in Terms : /\ leadersOf[u] # {}
                           /\ Covered(Len(acknowledged), u, leaderCommit)
                           /\ Agree(leaderLog[u], acknowledged, Len(acknowledged))
    BY LastCommit, Zenon
  <2>2. CASE u <= t
    <3>1. u \in 0..MaxTerm /\ leadersOf[t] # {}  BY <1>1
    <3>2. Agree(leaderLog[t], acknowledged, Len(acknowledged))  BY <1>2, <2>1, <2>2, <3>1, LeaderHasCovered, Zenon
    <3> QED BY <1>1, <1>2, <3>2 DEF Agree
  <2>3. CASE u >= t
    <3>1. Agree(log[l], leaderLog[u], k)  BY <1>2, <1>3, <1>4, <2>1, <2>3, LaterLeaderHas, Zenon DEF Chosen
    <3> QED BY <1>2, <2>1, <3>1 DEF Agree
  <2> QED BY <2>2, <2>3
<1>6. /\ acknowledged' \in AnyLog
      /\ Len(acknowledged') = k \/ Len(acknowledged') = Len(acknowledged)
      /\ Agree(acknowledged, acknowledged', Len(acknowledged))
      /\ Agree(log[l], acknowledged', k)
  <2> DEFINE p == Prefix(log[l], k)
  <2>1. p \in AnyLog /\ Len(p) = k /\ \A i \in 1..k : p[i] = log[l][i]  BY <1>2, PrefixFacts
  <2>2. acknowledged' = IF k > Len(acknowledged) THEN p ELSE acknowledged  BY Zenon DEF Commit
  <2> HIDE DEF p
  <2>3. CASE k > Len(acknowledged)
    <3>1. acknowledged' = p  BY <2>2, <2>3, Zenon
    <3> QED BY <1>2, <1>5, <2>1, <2>3, <3>1, LenType DEF Agree
  <2>4. CASE ~(k > Len(acknowledged))
    <3>1. acknowledged' = acknowledged  BY <2>2, <2>4, Zenon
    <3> QED BY <1>2, <1>5, <2>4, <3>1, LenType DEF Agree
  <2> QED BY <2>3, <2>4, Zenon
<1>7. \A s, j : Agree(s, acknowledged, j) => Agree(s, acknowledged', j)  BY <1>2, <1>6, PrefixContinues, Zenon DEF Continues
<1>8. /\ commit' = [commit EXCEPT ![l] = k]
      /\ leaderCommit' = [leaderCommit EXCEPT ![term[l]] = Max(leaderCommit[term[l]], k)]
      /\ UNCHANGED <<term, log, disk, role, votes, matchIndex, verifiedIndex, leaderLog, leadersOf>>
  BY Zenon DEF Commit
<1>9. StaysComplete  BY <1>8, SameLeaders, Zenon
<1> USE <1>1, <1>2, <1>6, <1>8 DEF Invariant, ElectionInvariant, LogInvariant, ElectionTypes, LogTypes, Max
<1>10. LogTypes' /\ OnlyLeadersCount' /\ LeaderLogs' /\ LogsFit' /\ Verified'  BY DEF OnlyLeadersCount, LeaderLogs, LogsFit, Verified
<1>11. Covered(k, t, leaderCommit') /\ Covered(k, MaxTerm, leaderCommit')  BY DEF Covered
<1>12. \A j \in Nat : \A u : Covered(j, u, leaderCommit) => Covered(j, u, leaderCommit')  BY DEF Covered
<1>13. Answered'
  <2>1. \A u \in Terms : leaderCommit'[u] = leaderCommit[u] \/ (leaderCommit'[u] = k /\ u = t)  OBVIOUS
  <2>2. (\A u \in Terms : Agree(leaderLog[u], acknowledged, leaderCommit[u])) /\ Covered(Len(acknowledged), MaxTerm, leaderCommit)
    BY Zenon DEF Answered
  <2>3. UNCHANGED leaderLog /\ Agree(leaderLog[t], acknowledged', k)  BY Zenon
  <2>4. \A u \in Terms : Agree(leaderLog[u], acknowledged', leaderCommit'[u])  BY ONLY <1>7, <2>1, <2>2, <2>3
  <2>5. Covered(Len(acknowledged'), MaxTerm, leaderCommit')  BY ONLY <1>2, <1>6, <1>11, <1>12, <2>2, Zenon
  <2> QED BY ONLY <2>3, <2>4, <2>5, Zenon DEF Answered
<1>14. Applied'
  <2>1. \A n \in Nodes : commit[n] \in Nat /\ (commit'[n] = commit[n] \/ (commit'[n] = k /\ n = l))  OBVIOUS
  <2>2. \A n \in Nodes : Agree(log[n], acknowledged, commit[n]) /\ Covered(commit[n], term[n], leaderCommit)  BY Zenon DEF Applied
  <2>3. UNCHANGED <<log, term>> /\ Agree(log[l], acknowledged', k) /\ t = term[l]  BY Zenon
  <2> QED BY ONLY <1>7, <1>11, <1>12, <2>1, <2>2, <2>3 DEF Applied
<1>15. KeepsHolding /\ CountsHolders  BY DEF KeepsHolding, Holds, CountsHolders, CanCommit
<1>16. CommitsChosen  BY <1>4 DEF CommitsChosen
<1> HIDE DEF Invariant, LogTypes, Max
<1> QED BY <1>9, <1>10, <1>13, <1>14, <1>15, <1>16, Zenon DEF Effects

LEMMA StepEffects == ASSUME Invariant, [Next]_vars PROVE Effects
<1>0. ElectionTypes /\ LogTypes /\ OnlyLeadersCount  BY Zenon DEF Invariant, ElectionInvariant, LogInvariant
<1>1. ASSUME NEW n \in Nodes, Campaign(n) PROVE Polls
  BY <1>0, <1>1 DEF Campaign, Polls, ElectionTypes, LogTypes, OnlyLeadersCount
<1>2. ASSUME NEW n \in Nodes, NEW m \in Nodes, Vote(m, n) PROVE Polls
  BY <1>0, <1>2 DEF Vote, Polls, ElectionTypes, LogTypes, OnlyLeadersCount, NoAcks
<1>3. ASSUME NEW n \in Nodes, NEW m \in Nodes, UpdateTerm(n, m) PROVE Polls
  BY <1>0, <1>3 DEF UpdateTerm, BecomeFollower, Polls, ElectionTypes, LogTypes, OnlyLeadersCount, NoAcks
<1>4. ASSUME UNCHANGED vars PROVE Polls
  BY <1>0, <1>4 DEF vars, Polls, ElectionTypes, LogTypes, OnlyLeadersCount
<1>5. Steps \/ UNCHANGED vars  BY <1>0, NextSteps, Zenon
<1> QED BY <1>1, <1>2, <1>3, <1>4, <1>5, PollsEffects, SyncEffects, CrashEffects, BecomeLeaderEffects, ProposeEffects, ReceiveEffects,
           InstallEffects, AcknowledgeEffects, CommitEffects, Zenon DEF Steps

LEMMA InvariantStep == Invariant /\ [Next]_vars => Invariant'
  BY ElectionStep, StepEffects, EffectsSuffice, Zenon DEF Invariant

LEMMA InvariantInit == Init => Invariant
<1> HAVE Init
<1>0. MaxTerm >= 1 /\ FirstLeader \in Nodes \union {0}  BY Assumed DEF Assumptions
<1>1. \A L, t : Fits(<<>>, L, t)  BY EmptyLog DEF Fits
<1>2. LogTypes /\ OnlyLeadersCount  BY EmptyLog DEF Init, LogTypes, OnlyLeadersCount, NoAcks
<1>3. LeaderLogs  BY <1>0, EmptyLog DEF Init, LeaderLogs
<1>4. LogsFit  BY <1>1 DEF Init, LogsFit
<1>5. Verified /\ Answered /\ Applied /\ Committed  BY AgreeZero, EmptyLog DEF Init, Verified, Answered, Applied, Committed, Covered
<1>6. Pending  BY DEF Init, Pending, Complete, NoAcks
<1> QED BY <1>2, <1>3, <1>4, <1>5, <1>6, ElectionInit, Zenon DEF Invariant, LogInvariant

LEMMA AcknowledgedStep == Invariant /\ [Next]_vars => [IsPrefix(acknowledged, acknowledged')]_vars
<1> HAVE Invariant /\ [Next]_vars
<1>1. Effects  BY StepEffects, Zenon
<1>2. acknowledged \in AnyLog /\ acknowledged' \in AnyLog  BY <1>1, StateTypes, Zenon DEF Effects, LogTypes
<1>3. Agree(acknowledged, acknowledged, Len(acknowledged))  BY <1>2, LenType DEF Agree
<1> QED BY <1>1, <1>2, <1>3, AgreeIsPrefix, Zenon DEF Effects

THEOREM SafeWithoutLostDisks == Spec => []Safety /\ AcknowledgedOnlyGrows
<1>1. Spec => []Invariant  BY InvariantInit, InvariantStep, PTL DEF Spec
<1> QED BY <1>1, InvariantIsSafe, AcknowledgedStep, PTL DEF Spec, AcknowledgedOnlyGrows
=============================================================================
