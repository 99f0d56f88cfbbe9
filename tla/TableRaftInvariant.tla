------------------------- MODULE TableRaftInvariant -------------------------
(* The assumptions, the claim and the inductive invariant of TableRaftProof, as plain definitions that TLC can check. There are no history
   variables beyond those of TableRaft. An entry is named by its term t and its index i. *)
EXTENDS TableRaft

(* No disk is lost. The bounds are arbitrary. *)
Assumptions ==
    /\ IsFiniteSet(Nodes)
    /\ None \notin Nodes
    /\ MaxTerm \in Nat \ {0}
    /\ MaxLog \in Nat
    /\ FirstLeader \in Nodes \union {None}
    /\ MaxWipes = 0
    /\ Broken = "nothing"

Safety == ElectionSafety /\ LogMatching /\ LeaderCompleteness /\ StateMachineSafety

AcknowledgedOnlyGrows == [][IsPrefix(acknowledged, acknowledged')]_vars

------------------------------------------------------------------------------
(* Elections. This part is inductive by itself. *)

Quorums == {Q \in SUBSET Nodes : IsMajority(Q, Nodes)}

ElectionTypes ==
    /\ term \in [Nodes -> 0..MaxTerm]
    /\ vote \in [Nodes -> Nodes \union {None}]
    /\ role \in [Nodes -> {"follower", "candidate", "leader"}]
    /\ votes \in [Nodes -> SUBSET Nodes]
    /\ leadersOf \in [Terms -> SUBSET Nodes]
    /\ wipes = 0

Roles ==
    \A n \in Nodes :
        /\ role[n] # "follower" => term[n] \in Terms
        /\ role[n] # "candidate" => votes[n] = {}
        /\ role[n] = "leader" => n \in leadersOf[term[n]]
        /\ \A t \in Terms : n \in leadersOf[t] => t <= term[n] /\ (t = term[n] => role[n] # "candidate")

(* A voter remembers its vote until its term ends, and no two candidates of one term count it. *)
OneVote ==
    \A c, v \in Nodes : v \in votes[c] =>
        /\ term[v] > term[c] \/ (term[v] = term[c] /\ vote[v] = c)
        /\ \A d \in Nodes : v \in votes[d] /\ term[d] = term[c] => d = c

(* No candidate of term t has the vote of v, or can get it. *)
Spent(v, t) ==
    /\ term[v] > t \/ (term[v] = t /\ vote[v] \in leadersOf[t])
    /\ \A c \in Nodes : term[c] = t => v \notin votes[c]

Elected == \A t \in Terms : leadersOf[t] # {} => \E Q \in Quorums : \A v \in Q : Spent(v, t)

OneLeader == \A t \in Terms : \A a, b \in leadersOf[t] : a = b

ElectionInvariant == ElectionTypes /\ Roles /\ OneVote /\ Elected /\ OneLeader

------------------------------------------------------------------------------
(* Logs. *)

Indexes == 1..MaxLog
Entries == [term : Terms, by : Nodes]
AnyLog == {s \in Seq(Entries) : Len(s) <= MaxLog}

LogTypes ==
    /\ log \in [Nodes -> AnyLog]
    /\ disk \in [Nodes -> AnyLog]
    /\ leaderLog \in [Terms -> AnyLog]
    /\ acknowledged \in AnyLog
    /\ commit \in [Nodes -> Nat]
    /\ verifiedIndex \in [Nodes -> Nat]
    /\ matchIndex \in [Nodes -> [Nodes -> Nat]]
    /\ leaderCommit \in [Terms -> 0..MaxLog]

LeaderLogs ==
    /\ \A t \in Terms : leadersOf[t] = {} => Len(leaderLog[t]) = 0
    /\ \A n \in Nodes : role[n] = "leader" => log[n] = leaderLog[term[n]]

OnlyLeadersCount == \A n, m \in Nodes : role[n] # "leader" => matchIndex[n][m] = 0

(* No entry of s has a term after t. Up to each entry, s equals the log in L of that entry's term. *)
Fits(s, L, t) == \A i \in 1..Len(s) : s[i].term <= t /\ Agree(s, L[s[i].term], i)

LogsFit ==
    /\ \A n \in Nodes : Fits(log[n], leaderLog, term[n]) /\ Fits(disk[n], leaderLog, term[n])
    /\ \A t \in Terms : Fits(leaderLog[t], leaderLog, t)

Verified == \A n \in Nodes, t \in Terms : term[n] = t => Agree(log[n], leaderLog[t], verifiedIndex[n])

------------------------------------------------------------------------------
(* Commits. *)

Has(s, t, i) == i <= Len(s) /\ s[i].term = t

(* Every leader of a later term has the entry. *)
Complete(t, i) == \A w \in Terms : w > t /\ leadersOf[w] # {} => Has(leaderLog[w], t, i)

(* Node v has the entry in memory and on disk, so a crash changes nothing. Each later candidate with its vote has the entry, too. *)
Holds(v, t, i) ==
    /\ term[v] >= t
    /\ Has(log[v], t, i)
    /\ Has(disk[v], t, i)
    /\ \A c \in Nodes : v \in votes[c] /\ term[c] > t => Has(log[c], t, i)

(* Leader l can still commit the entry with quorum Q: each member has acknowledged it, or has not left the term. The entry may be one that
   l has yet to propose. While l leads, this can only turn from true to false. *)
CanCommit(l, t, i, Q) ==
    /\ role[l] = "leader"
    /\ term[l] = t
    /\ i <= Len(log[l]) => Has(log[l], t, i)
    /\ \A v \in Q : term[v] <= t \/ matchIndex[l][v] >= i

Pending ==
    \A l \in Nodes, t \in Terms, i \in Indexes, Q \in Quorums :
        CanCommit(l, t, i, Q) => Complete(t, i) /\ \A v \in Q : matchIndex[l][v] >= i => Holds(v, t, i)

Chosen(t, i) == Complete(t, i) /\ \E Q \in Quorums : \A v \in Q : Holds(v, t, i)

Committed == \A t \in Terms, i \in Indexes : leaderCommit[t] = i => Chosen(t, i)

(* By the commit indexes C, a leader of term t or earlier has committed index k. *)
Covered(k, t, C) == k = 0 \/ \E u \in Terms : u <= t /\ k <= C[u]

Answered ==
    /\ \A t \in Terms : Agree(leaderLog[t], acknowledged, leaderCommit[t])
    /\ Covered(Len(acknowledged), MaxTerm, leaderCommit)

Applied == \A n \in Nodes : Agree(log[n], acknowledged, commit[n]) /\ Covered(commit[n], term[n], leaderCommit)

LogInvariant == LogTypes /\ LeaderLogs /\ OnlyLeadersCount /\ LogsFit /\ Verified /\ Pending /\ Committed /\ Answered /\ Applied

Invariant == ElectionInvariant /\ LogInvariant
=============================================================================
