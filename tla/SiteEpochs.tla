----------------------------- MODULE SiteEpochs -----------------------------
(* Which site leads. An epoch is the time of one leader site. It begins at a revision of the catalogue and of each table, and is replicated like any
   other change; sites also tell each other the latest epoch that they know. A leader site hands over by beginning its successor's epoch. After a
   disaster an operator makes a site begin its own one. A site whose table lacks the beginning of the epoch that it follows, and has other changes,
   gives them up: its surplus, which stays readable there. See docs/design/failover.md#epochs.

   Here a forced promotion is one step, and no disk loses data. SiteRecovery extends this module to the whole recovery machine. *)
EXTENDS Naturals, Sequences, FiniteSets

CONSTANTS
    Sites,         \* 0 .. n - 1; site 0 has founded the history
    MaxEpoch,      \* the largest number of an epoch
    MaxJump,       \* the most that a forced promotion adds to the number; nodes take it from their clock
    MaxWrites,
    MaxPromotions, \* how often an operator may promote a site without the leader site
    Broken         \* the injected bug; "nothing" is the correct system

VARIABLES
    catalogue,    \* site -> its changes, of which only the beginnings of epochs matter here
    table,        \* site -> the changes of one table: writes and beginnings of epochs
    announced,    \* site -> the latest epoch that it has heard of; may be lost, although nodes try to store it
    surplus,      \* site -> the writes that it had to give up
    acknowledged, \* the writes that clients were told of
    promotions

vars == <<catalogue, table, announced, surplus, acknowledged, promotions>>

N == Cardinality(Sites)
FirstEpoch == [number |-> 0, site |-> 0, by |-> 0]
Epochs == [number : 0..MaxEpoch, site : Sites, by : Sites]
IsForced(e) == e.number > 0 /\ e.site = e.by
Rank(e) == ((e.number * N + e.site) * 2 + (IF IsForced(e) THEN 1 ELSE 0)) * N + e.by
LaterEpoch(a, b) == IF Rank(a) > Rank(b) THEN a ELSE b

IsWrite(change) == "writer" \in DOMAIN change
IsEpoch(change) == "by" \in DOMAIN change
Writes(changes) == {changes[i] : i \in {j \in 1..Len(changes) : IsWrite(changes[j])}}
IsPrefix(a, b) == Len(a) <= Len(b) /\ SubSeq(b, 1, Len(a)) = a

(* The epoch that a history is in. *)
EpochOf(changes) ==
    LET markers == {i \in 1..Len(changes) : IsEpoch(changes[i])} IN
    IF markers = {} THEN FirstEpoch
    ELSE LET last == changes[CHOOSE i \in markers : \A j \in markers : j <= i]
         IN [number |-> last.number, site |-> last.site, by |-> last.by]

AppliedEpoch(s) == EpochOf(catalogue[s])
LatestEpoch(s) == LaterEpoch(AppliedEpoch(s), announced[s])
IsLeaderSite(s) == Rank(announced[s]) <= Rank(AppliedEpoch(s)) /\ AppliedEpoch(s).site = s
HasEnteredEpoch(s) == EpochOf(table[s]) = AppliedEpoch(s)
AcceptsWrites(s) == EpochOf(table[s]).site = s

Init ==
    /\ catalogue = [s \in Sites |-> <<>>]
    /\ table = [s \in Sites |-> <<>>]
    /\ announced = [s \in Sites |-> FirstEpoch]
    /\ surplus = [s \in Sites |-> {}]
    /\ acknowledged = {}
    /\ promotions = 0

(* What decides is the epoch of the table when the write is applied. It may have been admitted long before. *)
Write(s) ==
    /\ AcceptsWrites(s) \/ (Broken = "writes-before-the-table-has-the-epoch" /\ IsLeaderSite(s))
    /\ Cardinality(acknowledged) < MaxWrites
    /\ LET write == [writer |-> s, number |-> Cardinality(acknowledged)] IN
        /\ table' = [table EXCEPT ![s] = Append(@, write)]
        /\ acknowledged' = acknowledged \union {write}
    /\ UNCHANGED <<catalogue, announced, surplus, promotions>>

(* Planned, at the leader site: a change of the catalogue, which comes first. *)
Appoint(s, successor) ==
    /\ s # successor
    /\ IsLeaderSite(s)
    /\ HasEnteredEpoch(s) \/ Broken = "hands-over-what-it-has-not-received"
    /\ AppliedEpoch(s).number < MaxEpoch
    /\ catalogue' = [catalogue EXCEPT ![s] = Append(@, [number |-> AppliedEpoch(s).number + 1, site |-> successor, by |-> s])]
    /\ UNCHANGED <<table, announced, surplus, acknowledged, promotions>>

(* After a disaster: an operator's word, whatever the leader site does. *)
ForceEpoch(s, number) ==
    /\ promotions < MaxPromotions
    /\ LatestEpoch(s).number < number /\ number <= LatestEpoch(s).number + MaxJump
    /\ promotions' = promotions + 1
    /\ catalogue' = [catalogue EXCEPT ![s] = Append(@, [number |-> number, site |-> s, by |-> s])]
    /\ UNCHANGED <<table, announced, surplus, acknowledged>>

(* SiteRecovery also has promotions at a site that leads already. *)
Promote(s, number) == ~(IsLeaderSite(s) /\ HasEnteredEpoch(s)) /\ ForceEpoch(s, number)

(* The site that has begun an epoch in the catalogue does so in each table. *)
EnterEpoch(s) ==
    /\ AppliedEpoch(s).by = s
    /\ Rank(AppliedEpoch(s)) > Rank(EpochOf(table[s]))
    /\ IsForced(AppliedEpoch(s)) \/ AcceptsWrites(s) \/ Broken = "hands-over-what-it-has-not-received"
    /\ table' = [table EXCEPT ![s] = Append(@, AppliedEpoch(s))]
    /\ UNCHANGED <<catalogue, announced, surplus, acknowledged, promotions>>

EpochAnnounced(s, from) ==
    /\ Rank(LatestEpoch(from)) > Rank(LatestEpoch(s))
    /\ announced' = [announced EXCEPT ![s] = LatestEpoch(from)]
    /\ UNCHANGED <<catalogue, table, surplus, acknowledged, promotions>>

Restart(s) ==
    /\ announced[s] # FirstEpoch
    /\ announced' = [announced EXCEPT ![s] = FirstEpoch]
    /\ UNCHANGED <<catalogue, table, surplus, acknowledged, promotions>>

(* A successor gets the last changes from the site that has appointed it. *)
Follows(s, other) == s # other /\ other = (IF LatestEpoch(s).site = s THEN LatestEpoch(s).by ELSE LatestEpoch(s).site)

(* A site's history after it has asked the site that it follows: one change more, or that site's state. *)
AfterPull(s, local, remote) ==
    IF IsPrefix(local, remote)
    THEN SubSeq(remote, 1, IF Len(local) < Len(remote) THEN Len(local) + 1 ELSE Len(local))
    ELSE IF /\ Rank(EpochOf(local)) < Rank(LatestEpoch(s))
            /\ \/ Rank(EpochOf(remote)) > Rank(EpochOf(local))
               \/ EpochOf(remote) = EpochOf(local) /\ Len(remote) > Len(local)
         THEN remote
         ELSE local

PullCatalogue(s, other) ==
    /\ Follows(s, other)
    /\ AfterPull(s, catalogue[s], catalogue[other]) # catalogue[s]
    /\ catalogue' = [catalogue EXCEPT ![s] = AfterPull(s, @, catalogue[other])]
    /\ UNCHANGED <<table, announced, surplus, acknowledged, promotions>>

PullTable(s, other) ==
    /\ Follows(s, other)
    /\ LET next == AfterPull(s, table[s], table[other]) IN
        /\ next # table[s]
        /\ table' = [table EXCEPT ![s] = next]
        /\ surplus' = IF Broken = "forgets-its-surplus" THEN surplus ELSE [surplus EXCEPT ![s] = @ \union (Writes(table[s]) \ Writes(next))]
    /\ UNCHANGED <<catalogue, announced, acknowledged, promotions>>

Next ==
    \/ \E s \in Sites : Write(s) \/ EnterEpoch(s) \/ Restart(s)
    \/ \E s \in Sites : \E number \in 1..MaxEpoch : Promote(s, number)
    \/ \E s, other \in Sites : Appoint(s, other) \/ EpochAnnounced(s, other) \/ PullCatalogue(s, other) \/ PullTable(s, other)

Spec == Init /\ [][Next]_vars

TypeOK == announced \in [Sites -> Epochs]

(* No acknowledged write is missing from the account: a site has it in its table or in its surplus. *)
NoSilentLoss == \A write \in acknowledged : \E s \in Sites : write \in Writes(table[s]) \union surplus[s]

(* Without a disaster no site gives up a write, and the one that accepts writes has all. *)
NothingLost ==
    MaxPromotions = 0 => \A s \in Sites :
        surplus[s] = {} /\ (IsLeaderSite(s) /\ HasEnteredEpoch(s) => acknowledged \subseteq Writes(table[s]))

(* In each history, the writes of an epoch come from the site that leads in it. *)
OneWriter == \A s \in Sites : \A i \in 1..Len(table[s]) : IsWrite(table[s][i]) => table[s][i].writer = EpochOf(SubSeq(table[s], 1, i)).site

(* Sites in the same epoch have one history, some more of it than others. *)
OneHistory == \A s, other \in Sites : EpochOf(table[s]) = EpochOf(table[other]) => IsPrefix(table[s], table[other]) \/ IsPrefix(table[other], table[s])
=============================================================================
