----------------------------- MODULE SiteRelays -----------------------------
(* One table at sites that pull from each other: rules 1 to 3 of decision 0054. In each step a site may ask any other site, so this covers
   every tree, every cycle and a change of upstream at every revision. A site is one copy of the table: SiteReplication shows that its nodes
   behave like one. Site e leads in epoch e. Revisions do not jump here; see HistoryBreaks for that. *)
EXTENDS Naturals, Sequences

CONSTANTS
    Sites,     \* numbered from 0
    MaxWrites, \* after the first revision
    MaxEpoch,  \* how often another site may be promoted
    MaxForks,  \* how often the leader site may be restored from an image
    Broken     \* the injected bug; "nothing" is the correct system

VARIABLES
    data,    \* site -> its changes, by revision; a change is the epoch and the fork that it was written in
    known,   \* site -> the latest epoch that it knows
    arrived, \* the sites that consider their table complete
    fenced,  \* the sites whose upstream has another history
    planned, \* the epochs that began with a handover
    truth,   \* epoch + 1 -> the history of that epoch's leader site
    pasts,   \* the history before each restore
    writes,  \* how many there were
    harm     \* the names of the invariants that a step has violated

vars == <<data, known, arrived, fenced, planned, truth, pasts, writes, harm>>

IsPrefix(a, b) == Len(a) <= Len(b) /\ SubSeq(b, 1, Len(a)) = a
EpochOf(changes) == IF Len(changes) = 0 THEN 0 ELSE changes[Len(changes)].epoch
Extended(s, e) == Append(data[s], [epoch |-> e, fork |-> Len(pasts)])
Latest == Len(truth) - 1
Leads(s) == known[s] = s
Accepts(s) == Leads(s) /\ EpochOf(data[s]) = s
HasHandedOver(s) == known[s] = s + 1 /\ known[s] \in planned
First == <<[epoch |-> 0, fork |-> 0]>>

Init ==
    /\ data = [s \in Sites |-> IF s = 0 THEN First ELSE <<>>]
    /\ known = [s \in Sites |-> 0]
    /\ arrived = {0}
    /\ fenced = {}
    /\ planned = {}
    /\ truth = <<First>>
    /\ pasts = <<>>
    /\ writes = 0
    /\ harm = {}

-----------------------------------------------------------------------------
(* Leader sites. One that was replaced by force writes until it hears of that. *)

Rewrite(s, changes) ==
    /\ data' = [data EXCEPT ![s] = changes]
    /\ truth' = [truth EXCEPT ![s + 1] = changes]

Write(s) ==
    /\ Accepts(s) /\ writes < MaxWrites
    /\ Rewrite(s, Extended(s, s))
    /\ writes' = writes + 1
    /\ UNCHANGED <<known, arrived, fenced, planned, pasts, harm>>

Restore ==
    /\ Accepts(0) /\ Len(pasts) < MaxForks /\ data[0] # First
    /\ Rewrite(0, First)
    /\ pasts' = Append(pasts, data[0])
    /\ UNCHANGED <<known, arrived, fenced, planned, writes, harm>>

(* The leader site begins the next epoch for its successor, or the successor begins it by force. *)
Promote(s) ==
    /\ Latest < MaxEpoch
    /\ (s = Latest /\ Accepts(s)) \/ (s = Latest + 1 /\ s \in arrived)
    /\ data' = [data EXCEPT ![s] = Extended(s, Latest + 1)]
    /\ truth' = Append(truth, Extended(s, Latest + 1))
    /\ known' = [known EXCEPT ![s] = Latest + 1]
    /\ planned' = IF s = Latest THEN planned \union {Latest + 1} ELSE planned
    /\ UNCHANGED <<arrived, fenced, pasts, writes, harm>>

Hear(s, e) ==
    /\ e > known[s]
    /\ known' = [known EXCEPT ![s] = e]
    /\ UNCHANGED <<data, arrived, fenced, planned, truth, pasts, writes, harm>>

-----------------------------------------------------------------------------
(* Site s asks its upstream u. *)

Asks(s, u) == s # u /\ ~Accepts(s) /\ (Leads(s) => u + 1 = s)

Relays(u, s) ==
    /\ u \in arrived \/ Broken = "relays-what-has-not-arrived"
    /\ u \notin fenced \/ Broken = "relays-a-fenced-table"
    /\ \/ HasHandedOver(u)
       \/ known[s] >= known[u] /\ (EpochOf(data[u]) = known[u] \/ Broken = "relays-a-table-of-an-older-epoch")

Serves(u, s) ==
    /\ known[s] <= known[u] \/ Broken = "serves-a-caller-of-a-later-epoch"
    /\ IF Leads(u) THEN Accepts(u) ELSE Relays(u, s)

(* The changes belong to the epoch that the site follows, or to a later one. *)
IsValid(s, changes) == \E e \in known[s]..Latest : IsPrefix(changes, truth[e + 1])

(* A relay cannot know of a restore before its upstream has contradicted it. *)
IsRestoreUnnoticed ==
    /\ Broken # "promises-that-relays-notice-a-restore"
    /\ Len(pasts) > 0
    /\ \E s \in Sites \ fenced : ~IsValid(s, data[s])

Blame(name, isWrong) == IF isWrong /\ ~IsRestoreUnnoticed THEN {name} ELSE {}

Take(s, u, changes, blamed) ==
    /\ data' = [data EXCEPT ![s] = changes]
    /\ arrived' = IF Len(changes) = Len(data[u]) THEN arrived \union {s} ELSE arrived
    /\ fenced' = fenced \ {s}
    /\ harm' = harm \union blamed \union Blame("NothingAbandonedSpreads", ~IsValid(s, changes))
    /\ UNCHANGED <<known, planned, truth, pasts, writes>>

(* The next change, or the message that there is none. *)
Pull(s, u) ==
    LET at == Len(data[s]) IN
    /\ IsPrefix(data[s], data[u]) \/ (Broken = "trusts-the-next-upstream" /\ at <= Len(data[u]))
    /\ Take(s, u, IF at < Len(data[u]) THEN Append(data[s], data[u][at + 1]) ELSE data[s], {})

(* The upstream's changelog may be compacted at any time. Then no chain hash is compared. *)
Install(s, u) ==
    /\ Len(data[u]) > Len(data[s]) /\ EpochOf(data[u]) >= EpochOf(data[s])
    /\ Take(s, u, data[u], {})

MayOnlyLag(u, s) == ~Leads(u) /\ Len(data[u]) < Len(data[s]) /\ EpochOf(data[u]) <= EpochOf(data[s])

(* DIVERGED or LEADER_BEHIND. A table that lacks the epoch's beginning is given up; any other is fenced. *)
Contradict(s, u) ==
    LET blamed == Blame("NoFalseAlarm", \A e \in known[s]..Latest : IsPrefix(data[s], truth[e + 1])) IN
    /\ ~IsPrefix(data[s], data[u])
    /\ ~MayOnlyLag(u, s) \/ Broken = "reports-its-lag-as-a-difference"
    /\ IF EpochOf(data[s]) < known[s] THEN Take(s, u, data[u], blamed)
       ELSE /\ fenced' = fenced \union {s}
            /\ harm' = harm \union blamed
            /\ UNCHANGED <<data, known, arrived, planned, truth, pasts, writes>>

Answer(s, u) == Asks(s, u) /\ Serves(u, s) /\ (Pull(s, u) \/ Install(s, u) \/ Contradict(s, u))

Next ==
    \/ Restore
    \/ \E s \in Sites : Write(s) \/ Promote(s)
    \/ \E s \in Sites : \E e \in 1..Latest : Hear(s, e)
    \/ \E s \in Sites : \E u \in Sites : Answer(s, u)

Spec == Init /\ [][Next]_vars

-----------------------------------------------------------------------------
(* G0: each site has a prefix of a history that a leader site has or had. No revision is missed or repeated. *)
Prefix_G0 == LET all == truth \o pasts IN \A s \in Sites : \E i \in 1..Len(all) : IsPrefix(data[s], all[i])

(* G9: the table was not empty when the sites began to fetch it. *)
NeverEmpty == \A s \in arrived : Len(data[s]) > 0

(* A site that knows of a promotion gets no write that it has lost. Nor does a write that a restore has lost spread, once all sites that
   have it are fenced. *)
NothingAbandonedSpreads == "NothingAbandonedSpreads" \notin harm

(* A site that has only the leader site's writes is not fenced, and does not give up its table. *)
NoFalseAlarm == "NoFalseAlarm" \notin harm
=============================================================================
