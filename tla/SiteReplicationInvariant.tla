---------------------- MODULE SiteReplicationInvariant ----------------------
(* The assumption and the inductive invariant of SiteReplicationProof, as plain definitions that TLC checks.

   The log determines a table for each index: tables[i] is the result of applying the first i entries. Every node has one of these tables,
   and each of them is a prefix of a history. The puller keeps that true for the entry that it appends next. *)
EXTENDS SiteReplication

(* The proof needs nothing else: Nodes is any set, and the maximums are any values. *)
Assumptions == Broken = "nothing"

Changes == Seq(Nat)
Batch == [from : Nat, changes : Changes]
Entry == [kind : {"changes", "state"}, from : Nat, changes : Changes]

Histories == oldHistories \union {history}
IsKnown(table, histories) == \E source \in histories : IsPrefix(table, source)

Fits(from, table) == from = Len(table) + 1
WithBatch(table, batch) == table \o batch.changes

(* What Apply does to a table. *)
After(table, entry) ==
    IF entry.kind = "changes" /\ Fits(entry.from, table) THEN WithBatch(table, entry)
    ELSE IF entry.kind = "state" /\ entry.from > Len(table) THEN entry.changes
    ELSE table

(* A snapshot can replace a table with another history, but a table never changes without getting a higher revision. *)
Precedes(earlier, later) == earlier = later \/ Len(earlier) < Len(later)

IsWellFormed(entry) == entry.kind = "state" => entry.from = Len(entry.changes)

------------------------------------------------------------------------------
Types ==
    /\ history \in Changes
    /\ forks \in Nat
    /\ oldHistories \subseteq Changes
    /\ entries \in Seq(Entry)
    /\ applied \in [Nodes -> Nat]
    /\ data \in [Nodes -> Changes]
    /\ revision \in [Nodes -> Nat]
    /\ puller \in Nodes
    /\ stream \in Nat
    /\ inbox \in Batch
    /\ pendingIndex \in {0, Len(entries)}
    /\ staged \in Changes

Replays(tables, log) ==
    /\ \A i \in 0..Len(log) : tables[i] \in Changes /\ Precedes(tables[i], tables[Len(log)])
    /\ \A i \in 1..Len(log) : IsWellFormed(log[i]) /\ tables[i] = After(tables[i - 1], log[i])

NodesFollowLog(tables) ==
    \A n \in Nodes :
        /\ applied[n] <= Len(entries)
        /\ data[n] = tables[applied[n]]
        /\ revision[n] = Len(data[n])

TablesAreKnown(tables) ==
    /\ \A i \in 0..Len(entries) : IsKnown(tables[i], Histories)
    /\ IsKnown(staged, Histories)

(* If what the puller has received, or receives next, fits the table at the end of the log, then it continues that table's history. This
   need not hold while the pending entry is going to be skipped, because the puller then drops its stream and its inbox. *)
PullerContinuesLog(tables) ==
    LET last == tables[Len(entries)]
    IN  (pendingIndex > 0 => Fits(entries[Len(entries)].from, tables[Len(entries) - 1])) =>
            /\ inbox # NoBatch /\ Fits(inbox.from, last) =>
                   /\ IsKnown(WithBatch(last, inbox), Histories)
                   /\ stream > 0 => IsPrefix(WithBatch(last, inbox), history)
            /\ inbox = NoBatch /\ stream > 0 /\ Fits(stream, last) => IsPrefix(last, history)

InvariantWith(tables) ==
    /\ Types
    /\ Replays(tables, entries)
    /\ NodesFollowLog(tables)
    /\ TablesAreKnown(tables)
    /\ PullerContinuesLog(tables)

(* The proof shows that \E tables : InvariantWith(tables) is inductive. TLC cannot search for the tables, so it computes them. *)
Replayed[i \in 0..Len(entries)] == IF i = 0 THEN <<>> ELSE After(Replayed[i - 1], entries[i])
Invariant == InvariantWith(Replayed)
=============================================================================
