----------------------------- MODULE SiteEpochs -----------------------------
(* Which site leads. An epoch is the time of one leader site. It begins at a revision of the catalogue and of each table, and is replicated like any
   other change; sites also tell each other the latest epoch that they know. A leader site hands over by beginning its successor's epoch. After a
   disaster an operator makes a site begin its own one. A site whose table lacks the beginning of the epoch that it follows, and has other changes,
   gives them up: its surplus, which stays readable there. docs/design/decisions/0027-a-new-leader-site.md. *)
EXTENDS Naturals, Sequences, FiniteSets

CONSTANTS
    Sites,      \* 0 .. n - 1; site 0 has founded the history
    MaxEpoch,   \* the largest number of an epoch
    MaxJump,    \* the most that a forced promotion adds to the number; nodes take it from their clock
    MaxWrites,
    Disasters,  \* how often an operator may promote a site without the leader site
    Broken      \* the injected bug; "nothing" is the correct system

VARIABLES
    catalogue,  \* site -> its changes, of which only the beginnings of epochs matter here
    table,      \* site -> the changes of one table: writes and beginnings of epochs
    heard,      \* site -> the latest epoch that it has heard of; may be lost, although nodes try to store it
    surplus,    \* site -> the writes that it had to give up
    answered,   \* the writes that clients were told of
    disasters

vars == <<catalogue, table, heard, surplus, answered, disasters>>

N == Cardinality(Sites)
First == [number |-> 0, site |-> 0, by |-> 0]
Epochs == [number : 0..MaxEpoch, site : Sites, by : Sites]
IsForced(e) == e.number > 0 /\ e.site = e.by
Rank(e) == ((e.number * N + e.site) * 2 + (IF IsForced(e) THEN 1 ELSE 0)) * N + e.by
Later(a, b) == IF Rank(a) > Rank(b) THEN a ELSE b

IsWrite(change) == "writer" \in DOMAIN change
Writes(changes) == {changes[i] : i \in {j \in 1..Len(changes) : IsWrite(changes[j])}}
IsPrefix(a, b) == Len(a) <= Len(b) /\ SubSeq(b, 1, Len(a)) = a

(* The epoch that a history is in. *)
EpochOf(changes) ==
    LET begun == {i \in 1..Len(changes) : ~IsWrite(changes[i])} IN
    IF begun = {} THEN First ELSE changes[CHOOSE i \in begun : \A j \in begun : j <= i]

Own(s) == EpochOf(catalogue[s])
Latest(s) == Later(Own(s), heard[s])
Leads(s) == Rank(heard[s]) <= Rank(Own(s)) /\ Own(s).site = s
HasBegun(s) == EpochOf(table[s]) = Own(s)
Accepts(s) == EpochOf(table[s]).site = s

Init ==
    /\ catalogue = [s \in Sites |-> <<>>]
    /\ table = [s \in Sites |-> <<>>]
    /\ heard = [s \in Sites |-> First]
    /\ surplus = [s \in Sites |-> {}]
    /\ answered = {}
    /\ disasters = 0

(* What decides is the epoch of the table when the write is applied. It may have been admitted long before. *)
Write(s) ==
    /\ Accepts(s) \/ (Broken = "writes-before-the-table-has-the-epoch" /\ Leads(s))
    /\ Cardinality(answered) < MaxWrites
    /\ LET write == [writer |-> s, number |-> Cardinality(answered)] IN
        /\ table' = [table EXCEPT ![s] = Append(@, write)]
        /\ answered' = answered \union {write}
    /\ UNCHANGED <<catalogue, heard, surplus, disasters>>

(* Planned, at the leader site: a change of the catalogue, which comes first. *)
Appoint(s, successor) ==
    /\ s # successor
    /\ Leads(s)
    /\ HasBegun(s) \/ Broken = "hands-over-what-it-has-not-received"
    /\ Own(s).number < MaxEpoch
    /\ catalogue' = [catalogue EXCEPT ![s] = Append(@, [number |-> Own(s).number + 1, site |-> successor, by |-> s])]
    /\ UNCHANGED <<table, heard, surplus, answered, disasters>>

(* After a disaster: an operator's word, whatever the leader site does. *)
Promote(s, number) ==
    /\ ~(Leads(s) /\ HasBegun(s))
    /\ disasters < Disasters
    /\ Latest(s).number < number /\ number <= Latest(s).number + MaxJump
    /\ disasters' = disasters + 1
    /\ catalogue' = [catalogue EXCEPT ![s] = Append(@, [number |-> number, site |-> s, by |-> s])]
    /\ UNCHANGED <<table, heard, surplus, answered>>

(* The site that has begun an epoch in the catalogue does so in each table. *)
Begin(s) ==
    /\ Own(s).by = s
    /\ Rank(Own(s)) > Rank(EpochOf(table[s]))
    /\ IsForced(Own(s)) \/ Accepts(s) \/ Broken = "hands-over-what-it-has-not-received"
    /\ table' = [table EXCEPT ![s] = Append(@, Own(s))]
    /\ UNCHANGED <<catalogue, heard, surplus, answered, disasters>>

Hear(s, from) ==
    /\ Rank(Latest(from)) > Rank(Latest(s))
    /\ heard' = [heard EXCEPT ![s] = Latest(from)]
    /\ UNCHANGED <<catalogue, table, surplus, answered, disasters>>

Restart(s) ==
    /\ heard[s] # First
    /\ heard' = [heard EXCEPT ![s] = First]
    /\ UNCHANGED <<catalogue, table, surplus, answered, disasters>>

(* A successor gets the last changes from the site that has appointed it. *)
Follows(s, other) == s # other /\ other = (IF Latest(s).site = s THEN Latest(s).by ELSE Latest(s).site)

(* A site's history after it has asked the site that it follows: one change more, or that site's state. *)
Pulled(s, ours, theirs) ==
    IF IsPrefix(ours, theirs)
    THEN SubSeq(theirs, 1, IF Len(ours) < Len(theirs) THEN Len(ours) + 1 ELSE Len(ours))
    ELSE IF /\ Rank(EpochOf(ours)) < Rank(Latest(s))
            /\ \/ Rank(EpochOf(theirs)) > Rank(EpochOf(ours))
               \/ EpochOf(theirs) = EpochOf(ours) /\ Len(theirs) > Len(ours)
         THEN theirs
         ELSE ours

PullCatalogue(s, other) ==
    /\ Follows(s, other)
    /\ Pulled(s, catalogue[s], catalogue[other]) # catalogue[s]
    /\ catalogue' = [catalogue EXCEPT ![s] = Pulled(s, @, catalogue[other])]
    /\ UNCHANGED <<table, heard, surplus, answered, disasters>>

PullTable(s, other) ==
    /\ Follows(s, other)
    /\ LET next == Pulled(s, table[s], table[other]) IN
        /\ next # table[s]
        /\ table' = [table EXCEPT ![s] = next]
        /\ surplus' = IF Broken = "forgets-its-surplus" THEN surplus ELSE [surplus EXCEPT ![s] = @ \union (Writes(table[s]) \ Writes(next))]
    /\ UNCHANGED <<catalogue, heard, answered, disasters>>

Step ==
    \/ \E s \in Sites : Write(s) \/ Begin(s) \/ Restart(s)
    \/ \E s \in Sites : \E number \in 1..MaxEpoch : Promote(s, number)
    \/ \E s, other \in Sites : Appoint(s, other) \/ Hear(s, other) \/ PullCatalogue(s, other) \/ PullTable(s, other)

Spec == Init /\ [][Step]_vars

TypeOK == heard \in [Sites -> Epochs]

(* No acknowledged write is missing from the account: a site has it in its table or in its surplus. *)
Account == \A write \in answered : \E s \in Sites : write \in Writes(table[s]) \union surplus[s]

(* Without a disaster no site gives up a write, and the one that accepts writes has all. *)
NothingLost == Disasters = 0 => \A s \in Sites : surplus[s] = {} /\ (Leads(s) /\ HasBegun(s) => answered \subseteq Writes(table[s]))

(* In each history, the writes of an epoch come from the site that leads in it. *)
OneWriter == \A s \in Sites : \A i \in 1..Len(table[s]) : IsWrite(table[s][i]) => table[s][i].writer = EpochOf(SubSeq(table[s], 1, i)).site

(* Sites in the same epoch have one history, some more of it than others. *)
OneHistory == \A s, other \in Sites : EpochOf(table[s]) = EpochOf(table[other]) => IsPrefix(table[s], table[other]) \/ IsPrefix(table[other], table[s])
=============================================================================
