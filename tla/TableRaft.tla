------------------------------ MODULE TableRaft ------------------------------
(* The Raft group of one table within a site, as implemented: disks that lose unsynced data, acknowledgements after the sync, snapshots
   that replace a log, lost disks, and the rule for recovering a node without its disk. tla/README.md maps the actions to the code, and
   lists what is left out. *)
EXTENDS Naturals, Sequences, FiniteSets

CONSTANTS
    Nodes,       \* the members, numbered from 1
    MaxTerm,     \* no election after this term
    MaxLog,      \* no entry after this index
    MaxWipes,    \* how many disks may be lost
    FirstLeader, \* the leader of term 1 in the initial state, with all votes; 0: the initial state is empty
    Broken       \* the injected bug; "nothing" is the correct system

VARIABLES
    term,            \* node -> its term; durable before it is sent
    vote,            \* node -> the node that it has voted for in this term, 0: none; durable before it is sent
    log,             \* node -> its entries, [term, by]: the leader that proposed it, and the term that this node has stored
    disk,            \* node -> its synced entries, which survive a crash
    role,            \* node -> "follower", "candidate", "leader" or "empty": its disk was lost, and it does not take part yet
    votes,           \* node -> the nodes that have voted for it, while it is a candidate
    commit,          \* node -> its commit index
    matchIndex,      \* leader -> member -> the match index: the member has acknowledged entries up to it
    verifiedIndex,   \* node -> the index up to which its log is known to match that of its term's leader
    minRecoveryTerm, \* node -> the lowest term that it may recover in; 0: it has not asked yet
    leaderLog,       \* term -> the log of its leader so far, which contains all messages of that term
    leaderCommit,    \* term -> the greatest commit index that its leader has sent
    leadersOf,       \* term -> its leaders
    acknowledged,    \* the entries acknowledged to clients, in order
    wipes            \* the number of lost disks

vars == <<term, vote, log, disk, role, votes, commit, matchIndex, verifiedIndex, minRecoveryTerm, leaderLog, leaderCommit, leadersOf,
          acknowledged, wipes>>

Terms == 1..MaxTerm
None == 0
Min(a, b) == IF a < b THEN a ELSE b
Max(a, b) == IF a > b THEN a ELSE b
IsMajority(nodes, all) == 2 * Cardinality(nodes) > Cardinality(all)
Prefix(entries, length) == SubSeq(entries, 1, length)
LastTerm(entries) == IF entries = <<>> THEN 0 ELSE entries[Len(entries)].term
IsPrefix(a, b) == Len(a) <= Len(b) /\ Prefix(b, Len(a)) = a
Agree(a, b, length) == \A i \in 1..length : i <= Len(a) /\ i <= Len(b) /\ a[i] = b[i]

(* The length of a node's log after a crash. *)
Durable(n) == IF Agree(log[n], disk[n], Len(log[n])) THEN Len(log[n])
              ELSE (CHOOSE i \in 0..Len(log[n]) : Agree(log[n], disk[n], i) /\ ~Agree(log[n], disk[n], i + 1))

NoAcks == [m \in Nodes |-> 0]

Init ==
    /\ term = [n \in Nodes |-> IF FirstLeader = 0 THEN 0 ELSE 1]
    /\ vote = [n \in Nodes |-> FirstLeader]
    /\ log = [n \in Nodes |-> <<>>]
    /\ disk = [n \in Nodes |-> <<>>]
    /\ role = [n \in Nodes |-> IF n = FirstLeader THEN "leader" ELSE "follower"]
    /\ votes = [n \in Nodes |-> {}]
    /\ commit = [n \in Nodes |-> 0]
    /\ matchIndex = [n \in Nodes |-> NoAcks]
    /\ verifiedIndex = [n \in Nodes |-> 0]
    /\ minRecoveryTerm = [n \in Nodes |-> 0]
    /\ leaderLog = [t \in Terms |-> <<>>]
    /\ leaderCommit = [t \in Terms |-> 0]
    /\ leadersOf = [t \in Terms |-> IF t = 1 THEN {FirstLeader} \ {0} ELSE {}]
    /\ acknowledged = <<>>
    /\ wipes = 0

------------------------------------------------------------------------------
(* Elections. The pre-vote is left out: it only influences when nodes become candidates. *)

Campaign(n) ==
    /\ role[n] \in {"follower", "candidate"}
    /\ term[n] < MaxTerm
    /\ term' = [term EXCEPT ![n] = term[n] + 1]
    /\ vote' = [vote EXCEPT ![n] = n]
    /\ role' = [role EXCEPT ![n] = "candidate"]
    /\ votes' = [votes EXCEPT ![n] = {n}]
    /\ verifiedIndex' = [verifiedIndex EXCEPT ![n] = 0]
    /\ UNCHANGED <<log, disk, commit, matchIndex, minRecoveryTerm, leaderLog, leaderCommit, leadersOf, acknowledged, wipes>>

IsUpToDate(candidate, voter) ==
    \/ LastTerm(log[candidate]) > LastTerm(log[voter])
    \/ LastTerm(log[candidate]) = LastTerm(log[voter]) /\ Len(log[candidate]) >= Len(log[voter])

(* The role of a node after it has learned of a higher term, or of the leader of its own term. *)
BecomeFollower(n, t) ==
    /\ term' = [term EXCEPT ![n] = t]
    /\ role' = [role EXCEPT ![n] = "follower"]
    /\ votes' = [votes EXCEPT ![n] = {}]
    /\ matchIndex' = [matchIndex EXCEPT ![n] = NoAcks]

Vote(candidate, voter) ==
    /\ candidate # voter
    /\ role[candidate] = "candidate"
    /\ role[voter] # "empty"
    /\ IsUpToDate(candidate, voter)
    /\ \/ term[voter] < term[candidate]
       \/ term[voter] = term[candidate] /\ vote[voter] \in {None, candidate} /\ role[voter] = "follower"
    /\ voter \notin votes[candidate]
    /\ term' = [term EXCEPT ![voter] = term[candidate]]
    /\ vote' = [vote EXCEPT ![voter] = candidate]
    /\ role' = [role EXCEPT ![voter] = "follower"]
    /\ votes' = [votes EXCEPT ![voter] = {}, ![candidate] = votes[candidate] \union {voter}]
    /\ matchIndex' = [matchIndex EXCEPT ![voter] = NoAcks]
    /\ verifiedIndex' = [verifiedIndex EXCEPT ![voter] = IF term[voter] = term[candidate] THEN verifiedIndex[voter] ELSE 0]
    /\ UNCHANGED <<log, disk, commit, minRecoveryTerm, leaderLog, leaderCommit, leadersOf, acknowledged, wipes>>

(* Every request and reply has its sender's term. *)
UpdateTerm(n, m) ==
    /\ role[n] # "empty"
    /\ term[n] < term[m]
    /\ BecomeFollower(n, term[m])
    /\ vote' = [vote EXCEPT ![n] = None]
    /\ verifiedIndex' = [verifiedIndex EXCEPT ![n] = 0]
    /\ UNCHANGED <<log, disk, commit, minRecoveryTerm, leaderLog, leaderCommit, leadersOf, acknowledged, wipes>>

BecomeLeader(n) ==
    /\ role[n] = "candidate"
    /\ IsMajority(votes[n], Nodes)
    /\ role' = [role EXCEPT ![n] = "leader"]
    /\ votes' = [votes EXCEPT ![n] = {}]
    /\ leadersOf' = [leadersOf EXCEPT ![term[n]] = leadersOf[term[n]] \union {n}]
    /\ leaderLog' = [leaderLog EXCEPT ![term[n]] = log[n]]
    /\ UNCHANGED <<term, vote, log, disk, commit, matchIndex, verifiedIndex, minRecoveryTerm, leaderCommit, acknowledged, wipes>>

------------------------------------------------------------------------------
(* Entries. An entry is a batch of commands; their content does not matter here. *)

Propose(n) ==
    /\ role[n] = "leader"
    /\ Len(log[n]) < MaxLog
    /\ log' = [log EXCEPT ![n] = Append(log[n], [term |-> term[n], by |-> n])]
    /\ leaderLog' = [leaderLog EXCEPT ![term[n]] = IF leadersOf[term[n]] = {n} THEN log'[n] ELSE leaderLog[term[n]]]
    /\ UNCHANGED <<term, vote, disk, role, votes, commit, matchIndex, verifiedIndex, minRecoveryTerm, leaderCommit, leadersOf,
                   acknowledged, wipes>>

(* A leader that has stored a higher term, and has not stepped down yet. *)
SkipStepDown(n, m) ==
    /\ Broken = "proposes-in-anothers-term"
    /\ role[n] = "leader"
    /\ term[n] < term[m]
    /\ term' = [term EXCEPT ![n] = term[m]]
    /\ vote' = [vote EXCEPT ![n] = None]
    /\ UNCHANGED <<log, disk, role, votes, commit, matchIndex, verifiedIndex, minRecoveryTerm, leaderLog, leaderCommit, leadersOf,
                   acknowledged, wipes>>

(* AppendEntries of a term's leader: the entries from + 1 to upTo after the previous entry. It may arrive late, repeatedly, in any order,
   or never. Entries with matching terms are not truncated. *)
Receive(n, t, from, upTo) ==
    LET remote == leaderLog[t]
        local == log[n]
        differs == \E i \in (from + 1)..upTo : i <= Len(local) /\ local[i].term # remote[i].term
        truncates == differs \/ Broken = "truncates-where-terms-match"
        last == IF truncates THEN upTo ELSE Max(upTo, Len(local))
        entries == [i \in 1..last |-> IF i > from /\ i <= upTo THEN remote[i] ELSE local[i]]
    IN
    /\ role[n] # "empty"
    /\ leadersOf[t] # {}
    /\ t >= term[n]
    /\ n \notin leadersOf[t]
    /\ upTo <= Len(remote)
    /\ from <= Len(local)
    /\ from > 0 => local[from].term = remote[from].term
    /\ BecomeFollower(n, t)
    /\ vote' = [vote EXCEPT ![n] = IF term[n] = t THEN vote[n] ELSE None]
    /\ log' = [log EXCEPT ![n] = entries]
    /\ verifiedIndex' = [verifiedIndex EXCEPT ![n] = IF term[n] = t THEN Max(verifiedIndex[n], upTo) ELSE upTo]
    /\ commit' = [commit EXCEPT ![n] = Max(commit[n], Min(leaderCommit[t], upTo))]
    /\ UNCHANGED <<disk, minRecoveryTerm, leaderLog, leaderCommit, leadersOf, acknowledged, wipes>>

Sync(n) ==
    /\ disk[n] # log[n]
    /\ disk' = [disk EXCEPT ![n] = log[n]]
    /\ UNCHANGED <<term, vote, log, role, votes, commit, matchIndex, verifiedIndex, minRecoveryTerm, leaderLog, leaderCommit, leadersOf,
                   acknowledged, wipes>>

(* The reply to AppendEntries, after its entries were synced. *)
Acknowledge(n, leader) ==
    LET upTo == IF Broken = "acknowledges-before-the-sync" THEN verifiedIndex[n] ELSE Min(verifiedIndex[n], Durable(n))
    IN
    /\ n # leader
    /\ role[n] = "follower"
    /\ role[leader] = "leader"
    /\ term[n] = term[leader]
    /\ upTo > matchIndex[leader][n]
    /\ matchIndex' = [matchIndex EXCEPT ![leader][n] = upTo]
    /\ UNCHANGED <<term, vote, log, disk, role, votes, commit, verifiedIndex, minRecoveryTerm, leaderLog, leaderCommit, leadersOf,
                   acknowledged, wipes>>

(* The leader's own log counts like any other: after its sync. *)
MatchIndexOf(leader, n) ==
    IF n # leader THEN matchIndex[leader][n] ELSE IF Broken = "counts-its-own-log-before-the-sync" THEN Len(log[n]) ELSE Durable(n)

HasQuorum(leader, index) ==
    IF Broken = "commits-by-the-median-of-replies"
    THEN \E replies \in SUBSET Nodes :
            /\ IsMajority(replies, Nodes)
            /\ leader \in replies
            /\ IsMajority({n \in replies : MatchIndexOf(leader, n) >= index}, replies)
    ELSE IsMajority({n \in Nodes : MatchIndexOf(leader, n) >= index}, Nodes)

(* Clients are answered when the leader has applied the entry, which is after this. *)
Commit(leader, index) ==
    /\ role[leader] = "leader"
    /\ index > commit[leader]
    /\ log[leader][index].term = term[leader] \/ Broken = "commits-an-entry-of-an-older-term"
    /\ HasQuorum(leader, index)
    /\ commit' = [commit EXCEPT ![leader] = index]
    /\ leaderCommit' = [leaderCommit EXCEPT ![term[leader]] = Max(leaderCommit[term[leader]], index)]
    /\ acknowledged' = IF index > Len(acknowledged) THEN Prefix(log[leader], index) ELSE acknowledged
    /\ UNCHANGED <<term, vote, log, disk, role, votes, matchIndex, verifiedIndex, minRecoveryTerm, leaderLog, leadersOf, wipes>>

------------------------------------------------------------------------------
(* Snapshots and failures. *)

(* A member whose next entry was compacted on the leader fetches a snapshot instead, which is synced before it is acknowledged. Later
   entries of the member are only kept if they continue the snapshot. *)
Install(n, leader) ==
    LET index == commit[leader]
        state == Prefix(log[leader], index)
        continues == index <= Len(log[n]) /\ log[n][index].term = state[index].term
        keepsTail == continues \/ Broken = "keeps-a-stale-tail-under-a-snapshot"
        tail == IF keepsTail THEN SubSeq(log[n], index + 1, Len(log[n])) ELSE <<>>
    IN
    /\ n # leader
    /\ role[n] # "empty"
    /\ role[leader] = "leader"
    /\ term[leader] >= term[n]
    /\ index > commit[n]
    /\ BecomeFollower(n, term[leader])
    /\ vote' = [vote EXCEPT ![n] = IF term[n] = term[leader] THEN vote[n] ELSE None]
    /\ log' = [log EXCEPT ![n] = state \o tail]
    /\ disk' = [disk EXCEPT ![n] = state \o tail]
    /\ verifiedIndex' = [verifiedIndex EXCEPT ![n] = IF term[n] = term[leader] THEN Max(verifiedIndex[n], index) ELSE index]
    /\ commit' = [commit EXCEPT ![n] = index]
    /\ UNCHANGED <<minRecoveryTerm, leaderLog, leaderCommit, leadersOf, acknowledged, wipes>>

(* The process crashes or the machine loses power, and restarts. A node that stays down does nothing. *)
Crash(n) ==
    /\ role[n] # "empty"
    /\ log' = [log EXCEPT ![n] = disk[n]]
    /\ role' = [role EXCEPT ![n] = "follower"]
    /\ votes' = [votes EXCEPT ![n] = {}]
    /\ vote' = [vote EXCEPT ![n] = IF Broken = "forgets-its-vote" THEN None ELSE vote[n]]
    /\ commit' = [commit EXCEPT ![n] = 0]
    /\ matchIndex' = [matchIndex EXCEPT ![n] = NoAcks]
    /\ verifiedIndex' = [verifiedIndex EXCEPT ![n] = 0]
    /\ UNCHANGED <<term, disk, minRecoveryTerm, leaderLog, leaderCommit, leadersOf, acknowledged, wipes>>

(* The node loses its disk. *)
Wipe(n) ==
    /\ wipes < MaxWipes
    /\ wipes' = wipes + 1
    /\ term' = [term EXCEPT ![n] = 0]
    /\ vote' = [vote EXCEPT ![n] = None]
    /\ log' = [log EXCEPT ![n] = <<>>]
    /\ disk' = [disk EXCEPT ![n] = <<>>]
    /\ role' = [role EXCEPT ![n] = IF Broken = "votes-without-its-disk" THEN "follower" ELSE "empty"]
    /\ votes' = [votes EXCEPT ![n] = {}]
    /\ commit' = [commit EXCEPT ![n] = 0]
    /\ matchIndex' = [matchIndex EXCEPT ![n] = NoAcks]
    /\ verifiedIndex' = [verifiedIndex EXCEPT ![n] = 0]
    /\ minRecoveryTerm' = [minRecoveryTerm EXCEPT ![n] = 0]
    /\ UNCHANGED <<leaderLog, leaderCommit, leadersOf, acknowledged>>

(* The node asks the others for their terms. All must answer, because a silent one may be a candidate with the vote of the former disk.
   Another node without its disk only answers that it is not a candidate. *)
QueryTerms(n, others) ==
    LET known == {m \in others : role[m] # "empty"}
    IN
    /\ role[n] = "empty"
    /\ minRecoveryTerm[n] = 0
    /\ others = Nodes \ {n} \/ Broken = "asks-a-majority-of-the-others"
    /\ IsMajority(known, Nodes \ {n})
    /\ minRecoveryTerm' = [minRecoveryTerm EXCEPT ![n] =
            1 + (CHOOSE t \in 0..MaxTerm : (\E m \in known : term[m] = t) /\ (\A m \in known : term[m] <= t))]
    /\ UNCHANGED <<term, vote, log, disk, role, votes, commit, matchIndex, verifiedIndex, leaderLog, leaderCommit, leadersOf,
                   acknowledged, wipes>>

(* The node fetches the state of a leader with at least that term, up to a barrier: a broadcast that a majority followed without this node,
   and everything committed before. Acknowledgements of the former disk belong to an earlier broadcast and do not count any more. *)
Rejoin(n, leader) ==
    LET state == Prefix(log[leader], commit[leader])
        followers == {m \in Nodes \ {n} : role[m] # "empty" /\ term[m] = term[leader]}
    IN
    /\ role[n] = "empty"
    /\ minRecoveryTerm[n] > 0 \/ Broken = "comes-back-without-asking-for-terms"
    /\ role[leader] = "leader"
    /\ term[leader] + 1 >= minRecoveryTerm[n]
    /\ IsMajority(followers, Nodes)
    /\ commit[leader] > 0 /\ log[leader][commit[leader]].term = term[leader]
    /\ term' = [term EXCEPT ![n] = term[leader]]
    /\ vote' = [vote EXCEPT ![n] = leader]
    /\ log' = [log EXCEPT ![n] = state]
    /\ disk' = [disk EXCEPT ![n] = state]
    /\ role' = [role EXCEPT ![n] = "follower"]
    /\ commit' = [commit EXCEPT ![n] = commit[leader]]
    /\ verifiedIndex' = [verifiedIndex EXCEPT ![n] = commit[leader]]
    /\ minRecoveryTerm' = [minRecoveryTerm EXCEPT ![n] = 0]
    /\ matchIndex' = IF Broken = "counts-what-a-lost-disk-acknowledged" THEN matchIndex ELSE [matchIndex EXCEPT ![leader][n] = 0]
    /\ UNCHANGED <<votes, leaderLog, leaderCommit, leadersOf, acknowledged, wipes>>

------------------------------------------------------------------------------
Empty == {n \in Nodes : role[n] = "empty"}
Leaders == {n \in Nodes : role[n] = "leader"}

Next ==
    \/ \E n \in Nodes \ Empty : Campaign(n) \/ BecomeLeader(n) \/ Sync(n) \/ Crash(n)
    \/ \E n \in Nodes : Wipe(n)
    \/ \E n \in Nodes \ Empty, m \in Nodes : Vote(m, n) \/ UpdateTerm(n, m)
    \/ \E t \in {u \in Terms : leadersOf[u] # {}} : \E n \in Nodes \ Empty : \E from \in 0..Min(Len(leaderLog[t]), Len(log[n])) :
            \E upTo \in from..Len(leaderLog[t]) : Receive(n, t, from, upTo)
    \/ \E leader \in Leaders :
        \/ Propose(leader)
        \/ \E n \in Nodes : Acknowledge(n, leader) \/ Install(n, leader) \/ SkipStepDown(leader, n)
        \/ \E n \in Empty : Rejoin(n, leader)
        \/ \E index \in (commit[leader] + 1)..Len(log[leader]) : Commit(leader, index)
    \/ \E n \in Empty : \E others \in SUBSET (Nodes \ {n}) : QueryTerms(n, others)

Spec == Init /\ [][Next]_vars

------------------------------------------------------------------------------
ElectionSafety == \A t \in Terms : Cardinality(leadersOf[t]) <= 1

Logs == {log[n] : n \in Nodes} \union {leaderLog[t] : t \in Terms}

LogMatching ==
    \A a, b \in Logs : \A i \in 1..Min(Len(a), Len(b)) : a[i].term = b[i].term => Agree(a, b, i)

(* The leader of the latest term has all acknowledged entries. *)
LeaderCompleteness ==
    \A n \in Nodes : (role[n] = "leader" /\ \A t \in Terms : leadersOf[t] # {} => t <= term[n]) => IsPrefix(acknowledged, log[n])

(* G1: no two nodes apply different entries at the same index, and acknowledged writes are kept. *)
StateMachineSafety ==
    \A n \in Nodes :
        commit[n] <= Len(log[n]) /\ Agree(log[n], acknowledged, Min(commit[n], Len(acknowledged))) /\ commit[n] <= Len(acknowledged)

TypeOK ==
    /\ \A n \in Nodes :
        term[n] \in 0..MaxTerm /\ vote[n] \in {None} \union Nodes /\ role[n] \in {"follower", "candidate", "leader", "empty"}
    /\ \A n \in Nodes : Len(log[n]) <= MaxLog /\ Len(disk[n]) <= MaxLog /\ verifiedIndex[n] <= Len(log[n])
    /\ Len(acknowledged) <= MaxLog
=============================================================================
