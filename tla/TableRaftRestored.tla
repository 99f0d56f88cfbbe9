-------------------------- MODULE TableRaftRestored --------------------------
(* The Raft group of one table when an older copy of a node's disk is put back. The node has then forgotten votes and entries that it
   acknowledged, which Raft does not allow. There are three cases (docs/design/failover.md#a-disk-that-went-back):

   - The node notices the copy. It drops its data and recovers as after the loss of its disk, and nothing is lost.
   - The copy is a snapshot of the whole volume, and peers remember how far the disk had come. The node asks each peer before it talks to
     that peer. As long as it meets no peer that does not know, it is the first case.
   - The copy is an image that no peer knows of. Then committed entries can be lost and histories can differ. So each follower compares
     what it has applied with its leader. If it differs, it quarantines its state and takes the leader's. It stores its commit index, so
     this holds after a crash, too.

   Coarser than TableRaft: logs are synced at once, an election is one step, and each leader proposes one entry, in that step. *)
EXTENDS Naturals, Sequences, FiniteSets

CONSTANTS
    Nodes,           \* the members, numbers from 1 on
    MaxTerm,         \* no election after this term
    RestorableNodes, \* the nodes on which a copy is put back, once on each
    MaxRestoreTerm,  \* no copy is put back when a later term has begun
    Copies,          \* "directories": the node notices that its disk is a copy, and the others have theirs; "snapshots": peers may
                     \* remember a later state; "images": nobody notices
    HasCrashes,      \* TRUE: a node that has applied entries can crash
    HasWrites,       \* FALSE: no entry contains a write. The chain hash covers writes only
    Broken           \* what is done wrong; "nothing" is the system

VARIABLES
    term,        \* node -> its term
    vote,        \* node -> the node that it has voted for in this term, 0: none
    log,         \* node -> its entries, [term, write]
    applied,     \* node -> the index up to which it has committed and applied its log
    leader,      \* node -> the leader that it knows, itself if it leads, 0: none
    acked,       \* node -> whether it has acknowledged that leader's own entry, which is the last one of the leader's log
    verdict,     \* node -> result of its comparison with that leader: "unknown", "same" or "differs"; "empty": it has dropped its data
    restored,    \* the nodes on which a copy was put back
    acknowledged, \* the entries that must not be lost
    remembers,   \* the pairs <<p, n>> of a peer that remembers a later state of n than its copy
    unasked,     \* the pairs <<n, p>> of a restored node and a peer that it has not asked yet
    unnoticed,   \* the nodes that have gone on with a copy
    served       \* node -> what it had applied when it crashed, until it gives that state up

memory == <<remembers, unasked, unnoticed>>
vars == <<term, vote, log, applied, leader, acked, verdict, restored, acknowledged, memory, served>>

Terms == 1..MaxTerm
None == 0
Min(a, b) == IF a < b THEN a ELSE b
Max(a, b) == IF a > b THEN a ELSE b
IsMajority(nodes) == 2 * Cardinality(nodes) > Cardinality(Nodes)
(* More votes than these change nothing for the candidate. *)
Quorums == {nodes \in SUBSET Nodes : IsMajority(nodes) /\ \A n \in nodes : ~IsMajority(nodes \ {n})}
Prefix(entries, length) == SubSeq(entries, 1, length)
LastTerm(entries) == IF entries = <<>> THEN 0 ELSE entries[Len(entries)].term
IsPrefix(a, b) == Len(a) <= Len(b) /\ Prefix(b, Len(a)) = a

(* A write is unique: who proposed it, and how many copies had been put back by then. *)
NoWrite == <<0, 0>>
NewWrite(n) == IF HasWrites THEN <<n, Cardinality(restored)>> ELSE NoWrite
Writes(entries) == SelectSeq([i \in 1..Len(entries) |-> entries[i].write], LAMBDA write : write # NoWrite)

History(n) == Prefix(log[n], applied[n])
IsLeader(n) == leader[n] = n
Follows(n, l) == n # l /\ leader[n] = l /\ IsLeader(l) /\ term[n] = term[l]
Followers(l) == {n \in Nodes : Follows(n, l)}
CanTalk(a, b) == Broken = "votes-before-it-asks" \/ {<<a, b>>, <<b, a>>} \intersect unasked = {}

(* Node 1 leads term 1 with the votes of all and has proposed an entry. The copies are of this moment. *)
FirstLog(n) == IF n = 1 THEN <<[term |-> 1, write |-> IF HasWrites THEN <<1, 0>> ELSE NoWrite]>> ELSE <<>>

Init ==
    /\ term = [n \in Nodes |-> 1]
    /\ vote = [n \in Nodes |-> 1]
    /\ log = [n \in Nodes |-> FirstLog(n)]
    /\ applied = [n \in Nodes |-> 0]
    /\ leader = [n \in Nodes |-> 1]
    /\ acked = [n \in Nodes |-> FALSE]
    /\ verdict = [n \in Nodes |-> "unknown"]
    /\ restored = {}
    /\ acknowledged = <<>>
    /\ remembers = {} /\ unasked = {} /\ unnoticed = {}
    /\ served = [n \in Nodes |-> <<>>]

------------------------------------------------------------------------------
(* Raft. *)

IsUpToDate(candidate, voter) ==
    \/ LastTerm(log[candidate]) > LastTerm(log[voter])
    \/ LastTerm(log[candidate]) = LastTerm(log[voter]) /\ Len(log[candidate]) >= Len(log[voter])

Elect(n, t, voters) ==
    /\ n \in voters
    /\ t > term[n] /\ \E m \in Nodes : t <= term[m] + 1
    /\ \A v \in voters : verdict[v] # "empty" /\ CanTalk(n, v)
    /\ \A v \in voters \ {n} : IsUpToDate(n, v) /\ (term[v] < t \/ (term[v] = t /\ vote[v] \in {None, n}))
    /\ term' = [v \in Nodes |-> IF v \in voters THEN t ELSE term[v]]
    /\ vote' = [v \in Nodes |-> IF v \in voters THEN n ELSE vote[v]]
    /\ leader' = [v \in Nodes |-> IF v \in voters THEN n ELSE leader[v]]
    /\ acked' = [v \in Nodes |-> IF v \in voters THEN FALSE ELSE acked[v]]
    /\ verdict' = [v \in Nodes |-> IF v \in voters THEN "unknown" ELSE verdict[v]]
    /\ log' = [log EXCEPT ![n] = Append(log[n], [term |-> t, write |-> NewWrite(n)])]
    /\ UNCHANGED <<applied, restored, acknowledged, memory, served>>

(* Every leader has all committed entries. So if a message has another entry where this node has applied one, the histories differ. *)
Contradicts(n, l, from, upTo) ==
    /\ Broken # "does-not-compare"
    /\ \/ from \in 1..applied[n] /\ log[n][from].term # log[l][from].term
       \/ \E i \in (from + 1)..Min(upTo, applied[n]) : log[n][i] # log[l][i]
       \/ Broken = "takes-a-late-message-for-a-short-log" /\ upTo < applied[n]

(* AppendEntries: the leader's entries from + 1 to upTo, and the term of the entry before them. They can be any part of its log, and come
   repeatedly or never. *)
Receive(n, l, from, upTo) ==
    LET local == log[n]
        remote == log[l]
        isNewTerm == term[n] # term[l]
        isNewLeader == isNewTerm \/ leader[n] # l
        known == IF isNewTerm \/ (isNewLeader /\ Broken # "compares-once-a-term") THEN "unknown" ELSE verdict[n]
        differs == known = "differs" \/ Contradicts(n, l, from, upTo)
        matches == from <= Len(local) /\ (from = 0 \/ local[from].term = remote[from].term)
        accepts == matches /\ (~differs \/ Broken = "acknowledges-while-it-differs")
        (* As in EntryLog: where terms match nothing is replaced. *)
        new == {i \in (from + 1)..upTo : i > Len(local) \/ (i > applied[n] /\ local[i].term # remote[i].term)}
        first == CHOOSE i \in new : \A j \in new : i <= j
        committed == IF accepts THEN Max(applied[n], Min(applied[l], upTo)) ELSE applied[n]
        isStale == committed > applied[n] /\ Broken # "trusts-an-old-comparison"
    IN
    /\ IsLeader(l) /\ n # l /\ CanTalk(n, l)
    /\ verdict[n] # "empty"
    /\ term[l] >= term[n]
    /\ term' = [term EXCEPT ![n] = term[l]]
    /\ vote' = [vote EXCEPT ![n] = IF isNewTerm THEN None ELSE vote[n]]
    /\ leader' = [leader EXCEPT ![n] = l]
    /\ log' = [log EXCEPT ![n] = IF accepts /\ new # {} THEN Prefix(local, first - 1) \o SubSeq(remote, first, upTo) ELSE local]
    /\ applied' = [applied EXCEPT ![n] = committed]
    /\ acked' = [acked EXCEPT ![n] = (~isNewLeader /\ acked[n]) \/ (accepts /\ upTo = Len(remote))]
    /\ verdict' = [verdict EXCEPT ![n] = IF differs THEN "differs" ELSE IF isStale THEN "unknown" ELSE known]
    /\ UNCHANGED <<restored, acknowledged, memory, served>>

(* After an image was put back, committed entries are safe again when each other node has a prefix of the leader's log, or knows that it
   differs and has no entry of this term. *)
HasRecovered(l) ==
    \A n \in Nodes \ {l} : Follows(n, l) /\ (IsPrefix(log[n], log[l]) \/ (verdict[n] = "differs" /\ LastTerm(log[n]) < term[l]))

Commit(l) ==
    LET isSafe == unnoticed = {} \/ HasRecovered(l) IN
    /\ IsLeader(l)
    /\ applied[l] < Len(log[l])
    /\ IsMajority({l} \union {n \in Followers(l) : acked[n]})
    /\ applied' = [applied EXCEPT ![l] = Len(log[l])]
    /\ acknowledged' = IF isSafe /\ Len(log[l]) > Len(acknowledged) THEN log[l] ELSE acknowledged
    /\ UNCHANGED <<term, vote, log, leader, acked, verdict, restored, memory, served>>

(* The table's files lack what was applied last. The stored commit index says how much of the log to apply again. *)
Crash(n) ==
    /\ HasCrashes /\ applied[n] > 0
    /\ \A m \in Nodes : served[m] = <<>>
    /\ served' = [served EXCEPT ![n] = History(n)]
    /\ applied' = [applied EXCEPT ![n] = IF Broken = "forgets-its-commit-index" THEN 0 ELSE applied[n]]
    /\ leader' = [m \in Nodes |-> IF m = n \/ leader[m] = n THEN None ELSE leader[m]]
    /\ acked' = [acked EXCEPT ![n] = FALSE]
    /\ verdict' = [verdict EXCEPT ![n] = "unknown"]
    /\ UNCHANGED <<term, vote, log, restored, acknowledged, memory>>

(* The leader has applied its own entry, so all that was committed before, and a majority follows it. *)
HasBarrier(l) == applied[l] = Len(log[l]) /\ IsMajority({l} \union Followers(l))

------------------------------------------------------------------------------
(* A copy is put back. *)

(* A node tells a peer how far its disk has come. A start counts, so it can be later than the copy at any time. *)
Tell(n, p) ==
    /\ Copies = "snapshots" /\ n \in RestorableNodes \ restored /\ p # n
    /\ remembers' = remembers \union {<<p, n>>}
    /\ UNCHANGED <<term, vote, log, applied, leader, acked, verdict, restored, acknowledged, unasked, unnoticed, served>>

(* The node is stopped, and started with the copy. Its followers lose their leader. *)
Restore(n) ==
    LET drops == Copies = "directories" /\ Broken # "does-not-notice-a-copy" IN
    /\ n \in RestorableNodes \ restored
    /\ \A m \in Nodes : term[m] <= MaxRestoreTerm
    /\ term' = [term EXCEPT ![n] = IF drops THEN 0 ELSE 1]
    /\ vote' = [vote EXCEPT ![n] = IF drops THEN None ELSE 1]
    /\ log' = [log EXCEPT ![n] = IF drops THEN <<>> ELSE FirstLog(n)]
    /\ applied' = [applied EXCEPT ![n] = 0]
    /\ leader' = [m \in Nodes |-> IF m = n \/ leader[m] = n THEN None ELSE leader[m]]
    /\ acked' = [acked EXCEPT ![n] = FALSE]
    /\ verdict' = [verdict EXCEPT ![n] = IF drops THEN "empty" ELSE "unknown"]
    /\ restored' = restored \union {n}
    /\ acknowledged' = IF Copies = "images" THEN <<>> ELSE acknowledged
    /\ remembers' = {pair \in remembers : pair[1] # n}
    /\ unasked' = IF Copies = "snapshots" THEN unasked \union {<<n, p>> : p \in Nodes \ {n}} ELSE unasked
    /\ unnoticed' = IF Copies = "images" THEN unnoticed \union {n} ELSE unnoticed
    /\ served' = [served EXCEPT ![n] = <<>>]

(* The node asks a peer that remembers a later state, and drops its data. It does so only while the others have theirs. *)
Notice(n, p) ==
    /\ <<n, p>> \in unasked /\ <<p, n>> \in remembers
    /\ leader[n] = None /\ \A m \in Nodes : verdict[m] # "empty"
    /\ term' = [term EXCEPT ![n] = 0]
    /\ vote' = [vote EXCEPT ![n] = None]
    /\ log' = [log EXCEPT ![n] = <<>>]
    /\ applied' = [applied EXCEPT ![n] = 0]
    /\ verdict' = [verdict EXCEPT ![n] = "empty"]
    /\ remembers' = {pair \in remembers : pair[2] # n}
    /\ unasked' = {pair \in unasked : pair[1] # n}
    /\ served' = [served EXCEPT ![n] = <<>>]
    /\ UNCHANGED <<leader, acked, restored, acknowledged, unnoticed>>

(* The node asks a peer that does not know, or it is too late: the node has gone on with another such peer. From the first such answer on,
   the copy is like an image. *)
GoOn(n, p) ==
    /\ <<n, p>> \in unasked
    /\ <<p, n>> \notin remembers \/ n \in unnoticed
    /\ remembers' = remembers \ {<<p, n>>}
    /\ unasked' = unasked \ {<<n, p>>}
    /\ unnoticed' = unnoticed \union {n}
    /\ acknowledged' = IF n \in unnoticed THEN acknowledged ELSE <<>>
    /\ UNCHANGED <<term, vote, log, applied, leader, acked, verdict, restored, served>>

(* A node that has dropped its data does not vote until it has the state of a leader whose term is the latest. TableRaft has the details:
   QueryTerms and Rejoin. *)
Recover(n, l) ==
    /\ verdict[n] = "empty"
    /\ IsLeader(l) /\ HasBarrier(l)
    /\ \A m \in Nodes : term[m] <= term[l]
    /\ term' = [term EXCEPT ![n] = term[l]]
    /\ vote' = [vote EXCEPT ![n] = l]
    /\ log' = [log EXCEPT ![n] = log[l]]
    /\ applied' = [applied EXCEPT ![n] = applied[l]]
    /\ leader' = [leader EXCEPT ![n] = l]
    /\ verdict' = [verdict EXCEPT ![n] = "unknown"]
    /\ UNCHANGED <<acked, restored, acknowledged, memory, served>>

IsSame(n, l) ==
    /\ applied[n] <= applied[l]
    /\ IF Broken = "compares-index-and-term-only"
       THEN LastTerm(History(n)) = LastTerm(Prefix(log[l], applied[n]))
       ELSE IsPrefix(Writes(History(n)), Writes(log[l]))

(* A follower sends its applied index and chain hash. A leader that has applied less needs a barrier before it can answer. "differs" ends
   only when the node gets the leader's state, or another leader. *)
Compare(n, l) ==
    /\ Broken # "does-not-compare"
    /\ Follows(n, l)
    /\ verdict[n] = "unknown" \/ (verdict[n] = "differs" /\ Broken = "forgets-that-it-differs")
    /\ applied[n] <= applied[l] \/ HasBarrier(l) \/ Broken = "judges-without-a-barrier"
    /\ verdict' = [verdict EXCEPT ![n] = IF IsSame(n, l) THEN "same" ELSE "differs"]
    /\ UNCHANGED <<term, vote, log, applied, leader, acked, restored, acknowledged, memory, served>>

(* The leader's state replaces state and log of a node that differs, which quarantines and reports its own. Term and vote stay. The leader
   may count an entry that the node has acknowledged, so the state must contain it. *)
Replace(n, l) ==
    /\ verdict[n] = "differs"
    /\ Follows(n, l)
    /\ acked[n] => applied[l] = Len(log[l])
    /\ log' = [log EXCEPT ![n] = History(l)]
    /\ applied' = [applied EXCEPT ![n] = applied[l]]
    /\ vote' = [vote EXCEPT ![n] = IF Broken = "forgets-its-vote-with-its-state" THEN None ELSE vote[n]]
    /\ verdict' = [verdict EXCEPT ![n] = "unknown"]
    /\ served' = [served EXCEPT ![n] = <<>>]
    /\ UNCHANGED <<term, leader, acked, restored, acknowledged, memory>>

------------------------------------------------------------------------------
Next ==
    \/ \E n \in Nodes : Restore(n) \/ Crash(n)
    \/ \E n, p \in Nodes : Tell(n, p) \/ Notice(n, p) \/ GoOn(n, p)
    \/ \E n \in Nodes, t \in Terms, voters \in Quorums : Elect(n, t, voters)
    \/ \E l \in {n \in Nodes : IsLeader(n)} :
        \/ Commit(l)
        \/ \E n \in Nodes : Compare(n, l) \/ Replace(n, l) \/ Recover(n, l)
        \/ \E n \in Nodes : \E upTo \in 0..Len(log[l]) : \E from \in 0..upTo : Receive(n, l, from, upTo)

Spec == Init /\ [][Next]_vars

(* For TLC: what a node remembers of a former leader makes no difference. *)
Role(n) ==
    IF verdict[n] = "empty" THEN <<"empty">>
    ELSE IF IsLeader(n) THEN <<"leads">>
    ELSE IF leader[n] # None /\ Follows(n, leader[n]) THEN <<"follows", leader[n], acked[n], verdict[n]>>
    ELSE <<"has no leader">>
View == <<term, vote, log, applied, restored, acknowledged, memory, served, [n \in Nodes |-> Role(n)]>>

------------------------------------------------------------------------------
(* No committed entry is lost: the leader of the latest term has all. *)
NothingLost == \A l \in Nodes : (IsLeader(l) /\ \A n \in Nodes : term[n] <= term[l]) => IsPrefix(acknowledged, log[l])

(* A follower whose comparison said "same" has applied a part of its leader's history. *)
NoSilentDivergence ==
    \A n, l \in Nodes :
        (Follows(n, l) /\ (verdict[n] = "same" \/ Broken = "does-not-compare")) => IsPrefix(Writes(History(n)), Writes(log[l]))

(* A crash makes no node drop what it had served, unless it quarantines that. *)
NoSilentLoss == \A n \in Nodes : IsPrefix(served[n], log[n])

(* Two nodes lead one term only if a copy was put back between their elections. *)
ElectionSafety ==
    \A a, b \in Nodes :
        (a # b /\ IsLeader(a) /\ IsLeader(b) /\ term[a] = term[b]) => log[a][Len(log[a])].write[2] # log[b][Len(log[b])].write[2]

(* Only a copy that has gone unnoticed makes nodes differ. *)
NoFalseAlarm == unnoticed = {} => \A n \in Nodes : verdict[n] # "differs"

TypeOK ==
    \A n \in Nodes :
        /\ term[n] \in 0..MaxTerm /\ vote[n] \in {None} \union Nodes /\ leader[n] \in {None} \union Nodes
        /\ applied[n] <= Len(log[n]) /\ Len(log[n]) <= MaxTerm
        /\ verdict[n] \in {"unknown", "same", "differs", "empty"}
=============================================================================
