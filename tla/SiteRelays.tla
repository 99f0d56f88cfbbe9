----------------------------- MODULE SiteRelays -----------------------------
(* One table at sites that pull from each other: rules 1 to 3 of docs/design/replication.md#relays. In each step a site may ask any other
   site, so this covers every tree, every cycle and a change of upstream at every revision. A site is one copy of the table: SiteReplication
   shows that its nodes behave like one. Site e leads in epoch e. Revisions do not jump here; see HistoryBreaks for that. *)
EXTENDS Naturals, Sequences

CONSTANTS
    Sites,     \* numbered from 0
    MaxWrites, \* after the first revision
    MaxEpoch,  \* how often another site may be promoted
    MaxForks,  \* how often the leader site may be restored from an image
    Broken     \* the injected bug; "nothing" is the correct system

VARIABLES
    data,          \* site -> its changes, by revision; a change is the epoch and the fork that it was written in
    knownEpoch,    \* site -> the latest epoch that it knows
    arrived,       \* the sites that consider their table complete
    fenced,        \* the sites whose upstream has another history
    planned,       \* the epochs that began with a handover
    leaderHistory, \* epoch + 1 -> the history of that epoch's leader site
    oldHistories,  \* the history before each restore
    writes,        \* how many there were
    violations     \* the names of the invariants that a step has violated

vars == <<data, knownEpoch, arrived, fenced, planned, leaderHistory, oldHistories, writes, violations>>

IsPrefix(a, b) == Len(a) <= Len(b) /\ SubSeq(b, 1, Len(a)) = a
EpochOf(changes) == IF Len(changes) = 0 THEN 0 ELSE changes[Len(changes)].epoch
Extended(s, e) == Append(data[s], [epoch |-> e, fork |-> Len(oldHistories)])
LatestEpoch == Len(leaderHistory) - 1
IsLeaderSite(s) == knownEpoch[s] = s
AcceptsWrites(s) == IsLeaderSite(s) /\ EpochOf(data[s]) = s
HasHandedOver(s) == knownEpoch[s] = s + 1 /\ knownEpoch[s] \in planned
InitialHistory == <<[epoch |-> 0, fork |-> 0]>>

Init ==
    /\ data = [s \in Sites |-> IF s = 0 THEN InitialHistory ELSE <<>>]
    /\ knownEpoch = [s \in Sites |-> 0]
    /\ arrived = {0}
    /\ fenced = {}
    /\ planned = {}
    /\ leaderHistory = <<InitialHistory>>
    /\ oldHistories = <<>>
    /\ writes = 0
    /\ violations = {}

-----------------------------------------------------------------------------
(* Leader sites. One that was replaced by force writes until it hears of that. *)

Rewrite(s, changes) ==
    /\ data' = [data EXCEPT ![s] = changes]
    /\ leaderHistory' = [leaderHistory EXCEPT ![s + 1] = changes]

Write(s) ==
    /\ AcceptsWrites(s) /\ writes < MaxWrites
    /\ Rewrite(s, Extended(s, s))
    /\ writes' = writes + 1
    /\ UNCHANGED <<knownEpoch, arrived, fenced, planned, oldHistories, violations>>

Restore ==
    /\ AcceptsWrites(0) /\ Len(oldHistories) < MaxForks /\ data[0] # InitialHistory
    /\ Rewrite(0, InitialHistory)
    /\ oldHistories' = Append(oldHistories, data[0])
    /\ UNCHANGED <<knownEpoch, arrived, fenced, planned, writes, violations>>

(* The leader site begins the next epoch for its successor, or the successor begins it by force. *)
Promote(s) ==
    /\ LatestEpoch < MaxEpoch
    /\ (s = LatestEpoch /\ AcceptsWrites(s)) \/ (s = LatestEpoch + 1 /\ s \in arrived)
    /\ data' = [data EXCEPT ![s] = Extended(s, LatestEpoch + 1)]
    /\ leaderHistory' = Append(leaderHistory, Extended(s, LatestEpoch + 1))
    /\ knownEpoch' = [knownEpoch EXCEPT ![s] = LatestEpoch + 1]
    /\ planned' = IF s = LatestEpoch THEN planned \union {LatestEpoch + 1} ELSE planned
    /\ UNCHANGED <<arrived, fenced, oldHistories, writes, violations>>

EpochAnnounced(s, e) ==
    /\ e > knownEpoch[s]
    /\ knownEpoch' = [knownEpoch EXCEPT ![s] = e]
    /\ UNCHANGED <<data, arrived, fenced, planned, leaderHistory, oldHistories, writes, violations>>

-----------------------------------------------------------------------------
(* Site s asks its upstream u. *)

MayRequest(s, u) == s # u /\ ~AcceptsWrites(s) /\ (IsLeaderSite(s) => u + 1 = s)

Relays(u, s) ==
    /\ u \in arrived \/ Broken = "relays-what-has-not-arrived"
    /\ u \notin fenced \/ Broken = "relays-a-fenced-table"
    /\ \/ HasHandedOver(u)
       \/ knownEpoch[s] >= knownEpoch[u] /\ (EpochOf(data[u]) = knownEpoch[u] \/ Broken = "relays-a-table-of-an-older-epoch")

Serves(u, s) ==
    /\ knownEpoch[s] <= knownEpoch[u] \/ Broken = "serves-a-caller-of-a-later-epoch"
    /\ IF IsLeaderSite(u) THEN AcceptsWrites(u) ELSE Relays(u, s)

(* The changes belong to the epoch that the site follows, or to a later one. *)
IsValid(s, changes) == \E e \in knownEpoch[s]..LatestEpoch : IsPrefix(changes, leaderHistory[e + 1])

(* A relay cannot know of a restore before its upstream has contradicted it. *)
IsRestoreUnnoticed ==
    /\ Broken # "promises-that-relays-notice-a-restore"
    /\ Len(oldHistories) > 0
    /\ \E s \in Sites \ fenced : ~IsValid(s, data[s])

ViolationIf(name, isWrong) == IF isWrong /\ ~IsRestoreUnnoticed THEN {name} ELSE {}

Store(s, u, changes, violated) ==
    /\ data' = [data EXCEPT ![s] = changes]
    /\ arrived' = IF Len(changes) = Len(data[u]) THEN arrived \union {s} ELSE arrived
    /\ fenced' = fenced \ {s}
    /\ violations' = violations \union violated \union ViolationIf("NothingAbandonedSpreads", ~IsValid(s, changes))
    /\ UNCHANGED <<knownEpoch, planned, leaderHistory, oldHistories, writes>>

(* The next change, or the message that there is none. *)
Pull(s, u) ==
    LET length == Len(data[s]) IN
    /\ IsPrefix(data[s], data[u]) \/ (Broken = "trusts-the-next-upstream" /\ length <= Len(data[u]))
    /\ Store(s, u, IF length < Len(data[u]) THEN Append(data[s], data[u][length + 1]) ELSE data[s], {})

(* The upstream's changelog may be compacted at any time. Then no chain hash is compared. *)
Install(s, u) ==
    /\ Len(data[u]) > Len(data[s]) /\ EpochOf(data[u]) >= EpochOf(data[s])
    /\ Store(s, u, data[u], {})

MayOnlyLag(u, s) == ~IsLeaderSite(u) /\ Len(data[u]) < Len(data[s]) /\ EpochOf(data[u]) <= EpochOf(data[s])

(* DIVERGED or LEADER_BEHIND. A table that lacks the epoch's beginning is given up; any other is fenced. *)
ReportDivergence(s, u) ==
    LET violated == ViolationIf("NoFalseAlarm", \A e \in knownEpoch[s]..LatestEpoch : IsPrefix(data[s], leaderHistory[e + 1])) IN
    /\ ~IsPrefix(data[s], data[u])
    /\ ~MayOnlyLag(u, s) \/ Broken = "reports-its-lag-as-a-difference"
    /\ IF EpochOf(data[s]) < knownEpoch[s] THEN Store(s, u, data[u], violated)
       ELSE /\ fenced' = fenced \union {s}
            /\ violations' = violations \union violated
            /\ UNCHANGED <<data, knownEpoch, arrived, planned, leaderHistory, oldHistories, writes>>

Respond(s, u) == MayRequest(s, u) /\ Serves(u, s) /\ (Pull(s, u) \/ Install(s, u) \/ ReportDivergence(s, u))

Next ==
    \/ Restore
    \/ \E s \in Sites : Write(s) \/ Promote(s)
    \/ \E s \in Sites : \E e \in 1..LatestEpoch : EpochAnnounced(s, e)
    \/ \E s \in Sites : \E u \in Sites : Respond(s, u)

Spec == Init /\ [][Next]_vars

-----------------------------------------------------------------------------
(* G0: each site has a prefix of a history that a leader site has or had. No revision is missed or repeated. *)
Prefix_G0 == LET all == leaderHistory \o oldHistories IN \A s \in Sites : \E i \in 1..Len(all) : IsPrefix(data[s], all[i])

(* G9: the table was not empty when the sites began to fetch it. *)
NeverEmpty == \A s \in arrived : Len(data[s]) > 0

(* A site that knows of a promotion gets no write that it has lost. Nor does a write that a restore has lost spread, once all sites that
   have it are fenced. *)
NothingAbandonedSpreads == "NothingAbandonedSpreads" \notin violations

(* A site that has only the leader site's writes is not fenced, and does not give up its table. *)
NoFalseAlarm == "NoFalseAlarm" \notin violations
=============================================================================
