--------------------------- MODULE TableLifecycle ---------------------------
(* Tables that are created, deleted and created again under one name, at the leader site and at a follower site whose configuration may be
   changed to another leader site. The module ignores the tables' content and only tracks which incarnation data belongs to. tla/README.md
   maps the actions to the code, and lists what is left out. *)
EXTENDS Naturals, Sequences, FiniteSets

CONSTANTS
    Nodes,      \* of the follower site
    MaxRecords, \* maximum length of a catalogue
    MaxMoves,   \* how often the follower site may be pointed to another leader site
    Broken      \* the injected bug; "nothing" is the correct system

VARIABLES
    catalogue, \* leader site -> its catalogue, records [kind, incarnation] of the one name. An incarnation's number is the revision of the record that created it
    upstream,  \* the leader site in the follower site's configuration
    moves,     \* how often that has changed
    copy,      \* the follower site's own catalogue
    applied,   \* node -> how many of its records the node has applied
    tables,    \* node -> the incarnations that it has a table of
    origins,   \* node -> the [incarnation, site, source] of all data in its tables: the table's incarnation, and the site and incarnation
               \* that the data comes from
    dropped    \* node -> the incarnations whose data it has deleted

vars == <<catalogue, upstream, moves, copy, applied, tables, origins, dropped>>

Leaders == {1, 2}
HomeLeader == 1 \* the leader site whose history the follower site adopted at its first start

Prefix(records, length) == SubSeq(records, 1, length)
Created(records) == {records[i].incarnation : i \in {j \in 1..Len(records) : records[j].kind = "created"}}
Deleted(records) == {records[i].incarnation : i \in {j \in 1..Len(records) : records[j].kind = "deleted"}}
Alive(records) == Created(records) \ Deleted(records)

Init ==
    /\ catalogue = [l \in Leaders |-> <<>>]
    /\ upstream = HomeLeader
    /\ moves = 0
    /\ copy = <<>>
    /\ applied = [n \in Nodes |-> 0]
    /\ tables = [n \in Nodes |-> {}]
    /\ origins = [n \in Nodes |-> {}]
    /\ dropped = [n \in Nodes |-> {}]

(* A leader site. *)
Create(l) ==
    /\ Len(catalogue[l]) < MaxRecords
    /\ Alive(catalogue[l]) = {}
    /\ catalogue' = [catalogue EXCEPT ![l] = Append(catalogue[l],
            [kind |-> "created", incarnation |-> IF Broken = "uses-a-number-again" THEN 1 ELSE Len(catalogue[l]) + 1])]
    /\ UNCHANGED <<upstream, moves, copy, applied, tables, origins, dropped>>

Delete(l, incarnation) ==
    /\ Len(catalogue[l]) < MaxRecords
    /\ incarnation \in Alive(catalogue[l])
    /\ catalogue' = [catalogue EXCEPT ![l] = Append(catalogue[l], [kind |-> "deleted", incarnation |-> incarnation])]
    /\ UNCHANGED <<upstream, moves, copy, applied, tables, origins, dropped>>

(* The follower site. *)
SetUpstream(l) ==
    /\ l # upstream
    /\ moves < MaxMoves
    /\ moves' = moves + 1
    /\ upstream' = l
    /\ UNCHANGED <<catalogue, copy, applied, tables, origins, dropped>>

IsSameHistory == upstream = HomeLeader \/ Broken = "ignores-the-history"

(* The catalogue is replicated like a table, record by record. *)
PullCatalogue ==
    /\ IsSameHistory
    /\ Len(copy) < Len(catalogue[upstream])
    /\ copy' = Append(copy, catalogue[upstream][Len(copy) + 1])
    /\ UNCHANGED <<catalogue, upstream, moves, applied, tables, origins, dropped>>

ApplyRecord(n) ==
    /\ applied[n] < Len(copy)
    /\ applied' = [applied EXCEPT ![n] = applied[n] + 1]
    /\ UNCHANGED <<catalogue, upstream, moves, copy, tables, origins, dropped>>

Start(n, incarnation) ==
    /\ incarnation \in Alive(Prefix(copy, applied[n])) \ tables[n]
    /\ tables' = [tables EXCEPT ![n] = tables[n] \union {incarnation}]
    /\ UNCHANGED <<catalogue, upstream, moves, copy, applied, origins, dropped>>

(* Data is only deleted by a tombstone of its own incarnation. *)
Drop(n, incarnation) ==
    /\ incarnation \in tables[n]
    /\ \/ incarnation \in Deleted(Prefix(copy, applied[n]))
       \/ Broken = "deletes-what-is-not-listed" /\ \E seen \in 0..Len(catalogue[upstream]) :
               incarnation \notin Alive(Prefix(catalogue[upstream], seen))
    /\ tables' = [tables EXCEPT ![n] = tables[n] \ {incarnation}]
    /\ origins' = [origins EXCEPT ![n] = {d \in origins[n] : d.incarnation # incarnation}]
    /\ dropped' = [dropped EXCEPT ![n] = dropped[n] \union {incarnation}]
    /\ UNCHANGED <<catalogue, upstream, moves, copy, applied>>

(* Requests and answers have history and incarnation. *)
Pull(n, incarnation, source) ==
    /\ incarnation \in tables[n]
    /\ source \in Alive(catalogue[upstream])
    /\ IsSameHistory
    /\ source = incarnation \/ Broken = "goes-by-the-name"
    /\ origins' = [origins EXCEPT ![n] = origins[n] \union {[incarnation |-> incarnation, site |-> upstream, source |-> source]}]
    /\ UNCHANGED <<catalogue, upstream, moves, copy, applied, tables, dropped>>

Next ==
    \/ PullCatalogue
    \/ \E l \in Leaders : Create(l) \/ SetUpstream(l) \/ \E incarnation \in 1..MaxRecords : Delete(l, incarnation)
    \/ \E n \in Nodes : ApplyRecord(n)
    \/ \E n \in Nodes, incarnation \in 1..MaxRecords :
        Start(n, incarnation) \/ Drop(n, incarnation) \/ \E source \in 1..MaxRecords : Pull(n, incarnation, source)

Spec == Init /\ [][Next]_vars

------------------------------------------------------------------------------
TypeOK ==
    /\ \A n \in Nodes : applied[n] \in 0..Len(copy)
    /\ \A n \in Nodes : tables[n] \subseteq 1..MaxRecords

(* G7: a table only has data of its own incarnation. *)
OneIncarnation == \A n \in Nodes : \A d \in origins[n] : d.site = HomeLeader /\ d.source = d.incarnation

(* Only tables that were deleted at its own leader site are deleted. *)
DroppedOnlyIfDeleted == \A n \in Nodes : dropped[n] \subseteq Deleted(catalogue[HomeLeader])

(* Incarnation numbers are unique, so a record belongs to one incarnation. *)
UniqueIncarnations ==
    \A l \in Leaders : \A i, j \in 1..Len(catalogue[l]) :
        (i # j /\ catalogue[l][i].kind = "created" /\ catalogue[l][j].kind = "created")
                => catalogue[l][i].incarnation # catalogue[l][j].incarnation

(* The follower site's catalogue is a prefix of its leader site's. *)
CatalogueIsPrefix == Len(copy) <= Len(catalogue[HomeLeader]) /\ copy = Prefix(catalogue[HomeLeader], Len(copy))
=============================================================================
