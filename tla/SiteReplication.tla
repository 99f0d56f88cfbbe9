--------------------------- MODULE SiteReplication ---------------------------
(* One table that is replicated from a leader site to a follower site: changelog, pulling, snapshots, and a leader site that is restored
   from an older backup. Each site's group behaves as specified in TableRaft: the leader site has one history, and the follower site has
   one log of entries that each node applies in order. tla/README.md maps the actions to the code, and lists what is left out. *)
EXTENDS Naturals, Sequences, FiniteSets

CONSTANTS
    Nodes,        \* of the follower site, numbered from 1
    MaxRevision,  \* maximum length of a history
    MaxForks,     \* how often the leader site may be restored
    MaxEntries,   \* maximum length of the log
    MaxAdoptions, \* how often an operator may run `regatta table adopt`
    MaxMoves,     \* how often the puller may change
    Broken        \* the injected bug; "nothing" is the correct system

VARIABLES
    history,      \* the leader site's changes, by revision; a change is the number of the fork that it was written in, so histories
                  \* differ after a fork
    forks,        \* how often the leader site was restored
    oldHistories, \* its histories before each restore
    oldest,       \* the oldest revision in its changelog
    entries,      \* the log of the follower site's group
    applied,      \* node -> its applied index
    data,         \* node -> the changes in its table
    revision,     \* node -> its table's revision
    puller,       \* the leader of the group
    stream,       \* the next revision of the puller's stream, 0: no stream
    inbox,        \* received and not proposed yet: [from, changes]
    pendingIndex, \* the index of the entry that the puller waits for, 0: none
    staged,       \* the staged snapshot of the follower site's nodes, <<>>: none
    adoptAt,      \* the revision at which the table may be replaced with the leader site's state, 0: it may not
    adoptions,    \* how often adopting was requested
    moves         \* how often the puller has changed

vars == <<history, forks, oldHistories, oldest, entries, applied, data, revision, puller, stream, inbox, pendingIndex, staged, adoptAt,
          adoptions, moves>>

Prefix(changes, length) == SubSeq(changes, 1, length)
IsPrefix(a, b) == Len(a) <= Len(b) /\ Prefix(b, Len(a)) = a
NoBatch == [from |-> 0, changes |-> <<>>]

Init ==
    /\ history = <<>>
    /\ forks = 0
    /\ oldHistories = {}
    /\ oldest = 1
    /\ entries = <<>>
    /\ applied = [n \in Nodes |-> 0]
    /\ data = [n \in Nodes |-> <<>>]
    /\ revision = [n \in Nodes |-> 0]
    /\ puller \in Nodes
    /\ stream = 0
    /\ inbox = NoBatch
    /\ pendingIndex = 0
    /\ staged = <<>>
    /\ adoptAt = 0
    /\ adoptions = 0
    /\ moves = 0

------------------------------------------------------------------------------
(* The leader site. *)

Write ==
    /\ Len(history) < MaxRevision
    /\ history' = Append(history, forks)
    /\ UNCHANGED <<forks, oldHistories, oldest, entries, applied, data, revision, puller, stream, inbox, pendingIndex, staged, adoptAt,
                   adoptions, moves>>

(* The changelog may be compacted up to the current revision, even if followers still need it. *)
Compact ==
    /\ oldest <= Len(history)
    /\ oldest' = oldest + 1
    /\ UNCHANGED <<history, forks, oldHistories, entries, applied, data, revision, puller, stream, inbox, pendingIndex, staged, adoptAt,
                   adoptions, moves>>

(* The leader site is restored from a backup; its streams break. *)
Restore(length) ==
    /\ forks < MaxForks
    /\ length < Len(history)
    /\ forks' = forks + 1
    /\ oldHistories' = oldHistories \union {history}
    /\ history' = Prefix(history, length)
    /\ oldest' = IF oldest > length + 1 THEN length + 1 ELSE oldest
    /\ stream' = 0
    /\ UNCHANGED <<entries, applied, data, revision, puller, inbox, pendingIndex, staged, adoptAt, adoptions, moves>>

------------------------------------------------------------------------------
(* The puller. *)

(* The chain hash of a revision is known while that revision or the next one is in the changelog. *)
HasChain(at) == at >= oldest - 1 /\ at <= Len(history)
HasSameChain(at) == Prefix(data[puller], at) = Prefix(history, at) \/ Broken = "ignores-the-chain-hash"

(* Entries that are not applied yet may still change the table. The code waits for them with a barrier, which avoids batches that would be
   skipped; it is also safe without. *)
OpenStream ==
    /\ stream = 0
    /\ inbox = NoBatch
    /\ pendingIndex = 0
    /\ HasChain(revision[puller])
    /\ HasSameChain(revision[puller])
    /\ stream' = revision[puller] + 1
    /\ adoptAt' = 0
    /\ UNCHANGED <<history, forks, oldHistories, oldest, entries, applied, data, revision, puller, inbox, pendingIndex, staged, adoptions,
                   moves>>

(* The stream may break at any time, also because the changelog was compacted past its position. Received changes are still proposed, and
   the next stream starts after them. *)
CloseStream ==
    /\ stream > 0
    /\ stream' = 0
    /\ UNCHANGED <<history, forks, oldHistories, oldest, entries, applied, data, revision, puller, inbox, pendingIndex, staged, adoptAt,
                   adoptions, moves>>

(* The outcome of the proposed batch is unknown: it may be applied later, or never. *)
ProposalTimeout ==
    /\ pendingIndex > 0
    /\ stream' = 0
    /\ inbox' = NoBatch
    /\ pendingIndex' = 0
    /\ UNCHANGED <<history, forks, oldHistories, oldest, entries, applied, data, revision, puller, staged, adoptAt, adoptions, moves>>

ReceiveBatch(upTo) ==
    /\ stream > 0
    /\ inbox = NoBatch
    /\ stream >= oldest
    /\ upTo >= stream
    /\ inbox' = [from |-> stream, changes |-> SubSeq(history, stream, upTo)]
    /\ stream' = upTo + 1
    /\ UNCHANGED <<history, forks, oldHistories, oldest, entries, applied, data, revision, puller, pendingIndex, staged, adoptAt,
                   adoptions, moves>>

(* One batch at a time: the next one is proposed after this one was applied. A skipped batch ends the stream. *)
Propose ==
    /\ inbox # NoBatch
    /\ Len(entries) < MaxEntries
    /\ pendingIndex = 0 \/ Broken = "does-not-wait-for-its-batch"
    /\ entries' = Append(entries, [kind |-> "changes", from |-> inbox.from, changes |-> inbox.changes])
    /\ inbox' = NoBatch
    /\ pendingIndex' = Len(entries) + 1
    /\ UNCHANGED <<history, forks, oldHistories, oldest, applied, data, revision, puller, stream, staged, adoptAt, adoptions, moves>>

(* The group elects another leader. Changes that the former leader had received are dropped; those that it had proposed are in the log, or
   are lost. *)
MovePuller(n) ==
    /\ n # puller
    /\ moves < MaxMoves
    /\ moves' = moves + 1
    /\ puller' = n
    /\ stream' = 0
    /\ inbox' = NoBatch
    /\ pendingIndex' = 0
    /\ adoptAt' = 0
    /\ UNCHANGED <<history, forks, oldHistories, oldest, entries, applied, data, revision, staged, adoptions>>

(* The next revision was compacted, or the histories differ and adopting was requested: a majority of the nodes stages a snapshot and keeps
   it until one is installed. *)
Stage ==
    /\ Broken # "has-no-snapshots"
    /\ stream = 0 /\ inbox = NoBatch /\ pendingIndex = 0
    /\ staged = <<>>
    /\ Len(history) > revision[puller]
    /\ revision[puller] + 1 < oldest \/ (adoptAt > 0 /\ adoptAt = revision[puller])
    /\ staged' = history
    /\ UNCHANGED <<history, forks, oldHistories, oldest, entries, applied, data, revision, puller, stream, inbox, pendingIndex, adoptAt,
                   adoptions, moves>>

Install ==
    /\ stream = 0 /\ inbox = NoBatch /\ pendingIndex = 0
    /\ staged # <<>>
    /\ Len(entries) < MaxEntries
    /\ entries' = Append(entries, [kind |-> "state", from |-> Len(staged), changes |-> staged])
    /\ pendingIndex' = Len(entries) + 1
    /\ staged' = <<>>
    /\ adoptAt' = 0
    /\ UNCHANGED <<history, forks, oldHistories, oldest, applied, data, revision, puller, stream, inbox, adoptions, moves>>

(* The operator's request applies to the table's current revision. *)
Adopt ==
    /\ adoptions < MaxAdoptions
    /\ stream = 0
    /\ revision[puller] > 0
    /\ HasChain(revision[puller]) /\ ~HasSameChain(revision[puller])
    /\ adoptions' = adoptions + 1
    /\ adoptAt' = revision[puller]
    /\ UNCHANGED <<history, forks, oldHistories, oldest, entries, applied, data, revision, puller, stream, inbox, pendingIndex, staged,
                   moves>>

------------------------------------------------------------------------------
(* Each node of the follower site. *)

(* A batch is applied if the table is at its first revision, and a snapshot if the table has a lower revision; otherwise they are skipped.
   Data and revision are written atomically. A crash restores an earlier state, from which the log is applied again; that equals a slow
   node. *)
Apply(n) ==
    LET entry == entries[applied[n] + 1]
        fits == entry.from = revision[n] + 1 \/ Broken = "applies-without-the-revision-check"
        revisionCount == IF Broken = "shares-a-revision-inside-a-batch" THEN 1 ELSE Len(entry.changes)
    IN
    /\ applied[n] < Len(entries)
    /\ applied' = [applied EXCEPT ![n] = applied[n] + 1]
    /\ IF entry.kind = "changes" /\ fits THEN
            /\ data' = [data EXCEPT ![n] = data[n] \o entry.changes]
            /\ revision' = [revision EXCEPT ![n] = revision[n] + revisionCount]
       ELSE IF entry.kind = "state" /\ entry.from > revision[n] THEN
            /\ data' = [data EXCEPT ![n] = IF Broken = "swap-is-not-atomic" THEN data[n] ELSE entry.changes]
            /\ revision' = [revision EXCEPT ![n] = entry.from]
       ELSE UNCHANGED <<data, revision>>
    /\ IF n = puller /\ pendingIndex = applied[n] + 1 THEN
            /\ pendingIndex' = 0
            /\ IF fits \/ Broken = "continues-after-a-skipped-batch" THEN UNCHANGED <<stream, inbox>> ELSE stream' = 0 /\ inbox' = NoBatch
       ELSE UNCHANGED <<stream, inbox, pendingIndex>>
    /\ UNCHANGED <<history, forks, oldHistories, oldest, entries, puller, staged, adoptAt, adoptions, moves>>

------------------------------------------------------------------------------
Next ==
    \/ Write \/ Compact \/ OpenStream \/ CloseStream \/ ProposalTimeout \/ Propose \/ Stage \/ Install \/ Adopt
    \/ \E length \in 0..Len(history) : Restore(length) \/ ReceiveBatch(length)
    \/ \E n \in Nodes : MovePuller(n) \/ Apply(n)

Spec == Init /\ [][Next]_vars

------------------------------------------------------------------------------
TypeOK ==
    /\ Len(history) <= MaxRevision
    /\ oldest \in 1..(Len(history) + 1)
    /\ \A n \in Nodes : applied[n] \in 0..Len(entries)

(* G0: each node has a complete prefix of a history that the leader site has, or had before a restore. *)
Prefix_G0 ==
    \A n \in Nodes :
        /\ Len(data[n]) = revision[n]
        /\ \E source \in oldHistories \union {history} : IsPrefix(data[n], source)

(* Nodes with equal applied indexes have equal state. *)
ReplicasAgree == \A n, m \in Nodes : applied[n] = applied[m] => data[n] = data[m] /\ revision[n] = revision[m]
=============================================================================
