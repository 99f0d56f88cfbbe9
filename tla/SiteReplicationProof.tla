------------------------ MODULE SiteReplicationProof ------------------------
(* G0 for any number of nodes, revisions, restores and entries, and for all actions of SiteReplication. The theorems are at the end.
   SiteReplicationInvariant explains the invariant. tla/prove checks this module. *)
EXTENDS SiteReplicationInvariant, SequenceTheorems, TLAPS

ASSUME Assumed == Assumptions

Inductive == \E tables : InvariantWith(tables)

------------------------------------------------------------------------------
(* Prefixes. *)

LEMMA PrefixElements ==
    ASSUME NEW s \in Changes, NEW k \in 0..Len(s)
    PROVE  /\ Prefix(s, k) \in Changes
           /\ Len(Prefix(s, k)) = k
           /\ \A i \in 1..k : Prefix(s, k)[i] = s[i]
  BY DEF Prefix, Changes

LEMMA PrefixByElements ==
    ASSUME NEW a \in Changes, NEW b \in Changes
    PROVE  IsPrefix(a, b) <=> Len(a) <= Len(b) /\ \A i \in 1..Len(a) : a[i] = b[i]
  <1> SUFFICES ASSUME Len(a) <= Len(b) PROVE Prefix(b, Len(a)) = a <=> \A i \in 1..Len(a) : a[i] = b[i]
    BY DEF IsPrefix
  <1> DEFINE p == Prefix(b, Len(a))
  <1>1. Len(a) \in 0..Len(b) BY DEF Changes
  <1>2. p \in Changes /\ Len(p) = Len(a) /\ \A i \in 1..Len(a) : p[i] = b[i] BY <1>1, PrefixElements, Zenon
  <1>3. (\A i \in 1..Len(a) : a[i] = p[i]) => a = p BY <1>2, SeqEqual, Zenon DEF Changes
  <1> QED BY <1>2, <1>3, Zenon

LEMMA PrefixOfItself == ASSUME NEW s \in Changes PROVE IsPrefix(s, s)
  BY PrefixByElements

LEMMA EmptyPrefix == <<>> \in Changes /\ \A s \in Changes : IsPrefix(<<>>, s)
  <1>1. <<>> \in Changes BY DEF Changes
  <1>2. \A s \in Changes : Len(<<>>) <= Len(s) /\ \A i \in 1..Len(<<>>) : <<>>[i] = s[i] BY DEF Changes
  <1> QED BY <1>1, <1>2, PrefixByElements, Zenon

LEMMA PrefixOfAppend ==
    ASSUME NEW a \in Changes, NEW b \in Changes, NEW change \in Nat, IsPrefix(a, b)
    PROVE  IsPrefix(a, Append(b, change))
  <1> DEFINE c == Append(b, change)
  <1>1. c \in Changes BY DEF Changes
  <1>2. Len(a) <= Len(b) /\ \A i \in 1..Len(a) : a[i] = b[i] BY PrefixByElements, Zenon
  <1>3. Len(a) <= Len(c) /\ \A i \in 1..Len(a) : a[i] = c[i] BY <1>2 DEF Changes
  <1> QED BY <1>1, <1>3, PrefixByElements, Zenon

LEMMA BatchExtendsPrefix ==
    ASSUME NEW a \in Changes, NEW b \in Changes, NEW from \in Nat, NEW upTo \in from..Len(b), Fits(from, a), IsPrefix(a, b)
    PROVE  IsPrefix(a \o SubSeq(b, from, upTo), b)
  <1> DEFINE c == a \o SubSeq(b, from, upTo)
  <1>1. Len(a) <= Len(b) /\ \A i \in 1..Len(a) : a[i] = b[i] BY PrefixByElements, Zenon
  <1>2. c \in Changes BY DEF Changes, Fits
  <1>3. Len(c) <= Len(b) /\ \A i \in 1..Len(c) : c[i] = b[i] BY <1>1 DEF Changes, Fits
  <1> QED BY <1>2, <1>3, PrefixByElements, Zenon

------------------------------------------------------------------------------
(* The tables of a log. *)

LEMMA WithBatchType == ASSUME NEW table \in Changes, NEW batch \in Batch PROVE WithBatch(table, batch) \in Changes
  BY DEF WithBatch, Batch, Changes

LEMMA AfterGrows ==
    ASSUME NEW table \in Changes, NEW entry \in Entry, IsWellFormed(entry)
    PROVE  After(table, entry) \in Changes /\ Precedes(table, After(table, entry))
  <1>1. entry.changes \in Changes /\ entry.from \in Nat BY DEF Entry
  <1>2. WithBatch(table, entry) \in Changes BY <1>1 DEF WithBatch, Changes
  <1>3. Precedes(table, WithBatch(table, entry))
    <2>1. CASE entry.changes = <<>> BY <2>1, ConcatEmptySeq, Zenon DEF Precedes, WithBatch, Changes
    <2>2. CASE entry.changes # <<>>
      <3>1. Len(entry.changes) \in Nat \ {0} BY <1>1, <2>2, EmptySeq, Zenon DEF Changes
      <3>2. Len(table) < Len(WithBatch(table, entry)) BY <3>1 DEF WithBatch, Changes
      <3> QED BY <3>2 DEF Precedes
    <2> QED BY <2>1, <2>2
  <1>4. entry.kind = "state" /\ entry.from > Len(table) => Precedes(table, entry.changes) BY <1>1 DEF Precedes, IsWellFormed
  <1>5. Precedes(table, table) BY DEF Precedes
  <1> QED BY <1>1, <1>2, <1>3, <1>4, <1>5 DEF After

LEMMA ReplaysAppend ==
    ASSUME NEW tables, NEW log \in Seq(Entry), NEW entry \in Entry, IsWellFormed(entry), Replays(tables, log)
    PROVE  \E longer : /\ Replays(longer, Append(log, entry))
                       /\ \A i \in 0..Len(log) : longer[i] = tables[i]
                       /\ longer[Len(log) + 1] = After(tables[Len(log)], entry)
  <1> DEFINE last == After(tables[Len(log)], entry)
             longer == [i \in 0..(Len(log) + 1) |-> IF i <= Len(log) THEN tables[i] ELSE last]
  <1>1. (\A i \in 0..Len(log) : longer[i] = tables[i]) /\ longer[Len(log) + 1] = last OBVIOUS
  <1> HIDE DEF longer
  <1>2. tables[Len(log)] \in Changes BY DEF Replays
  <1>3. last \in Changes /\ Precedes(tables[Len(log)], last) BY <1>2, AfterGrows, Zenon
  <1>4. \A i \in 0..(Len(log) + 1) : longer[i] \in Changes /\ Precedes(longer[i], last)
    BY <1>1, <1>3 DEF Replays, Precedes
  <1>5. \A i \in 1..(Len(log) + 1) : IsWellFormed(Append(log, entry)[i]) /\ longer[i] = After(longer[i - 1], Append(log, entry)[i])
    BY <1>1 DEF Replays
  <1>6. Replays(longer, Append(log, entry)) BY <1>1, <1>4, <1>5 DEF Replays
  <1> QED BY <1>1, <1>6, Zenon

LEMMA LastTable ==
    ASSUME NEW tables, InvariantWith(tables)
    PROVE  tables[Len(entries)] \in Changes
  BY DEF InvariantWith, Replays

------------------------------------------------------------------------------
(* Steps that leave the log as it is. The same tables satisfy the invariant afterwards. *)

LEMMA SameHistories == ASSUME history' = history, oldHistories' = oldHistories PROVE Histories' = Histories
  BY Zenon DEF Histories

LEMMA WriteKeeps == ASSUME NEW tables, InvariantWith(tables), Write PROVE InvariantWith(tables)'
  <1> USE DEF InvariantWith
  <1>1. history \in Changes /\ forks \in Nat /\ history' = Append(history, forks) BY Zenon DEF Types, Write
  <1>2. history' \in Changes BY <1>1 DEF Changes
  <1>3. \A s \in Changes : IsPrefix(s, history) => IsPrefix(s, history') BY <1>1, PrefixOfAppend, Zenon
  <1>4. \A s \in Changes : IsKnown(s, Histories) => IsKnown(s, Histories') BY <1>3, Zenon DEF IsKnown, Histories, Write
  <1>5. tables[Len(entries)] \in Changes /\ WithBatch(tables[Len(entries)], inbox) \in Changes
    BY LastTable, WithBatchType, Zenon DEF Types
  <1>6. Types' /\ Replays(tables, entries') /\ NodesFollowLog(tables)' BY <1>2 DEF Write, Types, NodesFollowLog
  <1>7. TablesAreKnown(tables)' BY <1>4 DEF Write, Types, Replays, TablesAreKnown
  <1>8. PullerContinuesLog(tables)' BY <1>3, <1>4, <1>5 DEF Write, PullerContinuesLog
  <1> QED BY <1>6, <1>7, <1>8

LEMMA RestoreKeeps ==
    ASSUME NEW tables, InvariantWith(tables), NEW length \in 0..Len(history), Restore(length)
    PROVE  InvariantWith(tables)'
  <1> USE DEF InvariantWith
  <1>1. history' \in Changes BY PrefixElements, Zenon DEF Types, Restore
  <1>2. \A s : IsKnown(s, Histories) => IsKnown(s, Histories') BY DEF IsKnown, Histories, Restore
  <1>3. Types' /\ Replays(tables, entries') /\ NodesFollowLog(tables)' BY <1>1 DEF Restore, Types, NodesFollowLog
  <1>4. TablesAreKnown(tables)' /\ PullerContinuesLog(tables)' BY <1>2 DEF Restore, TablesAreKnown, PullerContinuesLog
  <1> QED BY <1>3, <1>4

(* The puller's table can lag the log. If the last table has the same revision, it is the same table, so the chain hash covers it. *)
LEMMA OpenStreamKeeps == ASSUME NEW tables, InvariantWith(tables), OpenStream PROVE InvariantWith(tables)'
  <1> USE DEF InvariantWith
  <1> DEFINE own == data[puller]
             last == tables[Len(entries)]
  <1>1. own \in Changes /\ revision[puller] = Len(own) BY Zenon DEF Types, NodesFollowLog
  <1>2. Precedes(own, last) BY DEF Types, NodesFollowLog, Replays
  <1>3. Prefix(own, Len(own)) = own BY <1>1, PrefixOfItself, Zenon DEF IsPrefix
  <1>4. Prefix(own, Len(own)) = Prefix(history, Len(own)) BY <1>1, Assumed DEF OpenStream, HasSameChain, Assumptions
  <1>5. IsPrefix(own, history) BY <1>1, <1>3, <1>4, Zenon DEF OpenStream, HasChain, IsPrefix
  <1>6. Fits(stream', last) => last = own BY <1>1, <1>2 DEF OpenStream, Fits, Precedes
  <1>7. PullerContinuesLog(tables)' BY <1>5, <1>6 DEF OpenStream, PullerContinuesLog
  <1>8. /\ stream' = revision[puller] + 1
        /\ UNCHANGED <<history, forks, oldHistories, entries, applied, data, revision, puller, inbox, pendingIndex, staged>>
    BY DEF OpenStream
  <1>9. Types' BY <1>8 DEF Types
  <1>10. Replays(tables, entries') /\ NodesFollowLog(tables)' /\ TablesAreKnown(tables)'
    BY <1>8, SameHistories DEF NodesFollowLog, TablesAreKnown
  <1> QED BY <1>7, <1>9, <1>10

LEMMA ReceiveBatchKeeps ==
    ASSUME NEW tables, InvariantWith(tables), NEW upTo \in 0..Len(history), ReceiveBatch(upTo)
    PROVE  InvariantWith(tables)'
  <1> USE DEF InvariantWith
  <1> DEFINE last == tables[Len(entries)]
  <1>1. history \in Changes /\ stream \in Nat /\ stream > 0 /\ upTo \in stream..Len(history) BY DEF Types, ReceiveBatch
  <1>2. inbox' = [from |-> stream, changes |-> SubSeq(history, stream, upTo)] BY Zenon DEF ReceiveBatch
  <1>3. SubSeq(history, stream, upTo) \in Changes BY <1>1 DEF Changes
  <1>4. inbox' \in Batch BY <1>1, <1>2, <1>3, Zenon DEF Batch
  <1>5. inbox'.from = stream /\ WithBatch(last, inbox') = last \o SubSeq(history, stream, upTo) BY <1>2, Zenon DEF WithBatch
  <1>6. inbox' # NoBatch BY <1>1, <1>5 DEF NoBatch
  <1>7. Fits(stream, last) /\ IsPrefix(last, history) => IsPrefix(WithBatch(last, inbox'), history)
    BY <1>1, <1>5, LastTable, BatchExtendsPrefix, Zenon
  <1>8. /\ inbox = NoBatch /\ stream' = upTo + 1
        /\ UNCHANGED <<history, forks, oldHistories, entries, applied, data, revision, puller, pendingIndex, staged>>
    BY DEF ReceiveBatch
  <1>9. \A s : IsPrefix(s, history) => IsKnown(s, Histories') BY <1>8, Zenon DEF IsKnown, Histories
  <1>10. PullerContinuesLog(tables)'
    <2>1. stream > 0 /\ inbox'.from = stream BY <1>1, <1>5, Zenon
    <2> QED BY <2>1, <1>6, <1>7, <1>8, <1>9 DEF PullerContinuesLog
  <1>11. Types' /\ Replays(tables, entries') /\ NodesFollowLog(tables)' /\ TablesAreKnown(tables)'
    BY <1>4, <1>8, SameHistories DEF Types, NodesFollowLog, TablesAreKnown
  <1> QED BY <1>10, <1>11

LEMMA StageKeeps == ASSUME NEW tables, InvariantWith(tables), Stage PROVE InvariantWith(tables)'
  <1>1. IsKnown(history, Histories) BY PrefixOfItself, Zenon DEF InvariantWith, Types, IsKnown, Histories
  <1> QED BY <1>1, SameHistories DEF Stage, InvariantWith, Types, NodesFollowLog, TablesAreKnown, PullerContinuesLog

LEMMA ApplyKeeps == ASSUME NEW tables, InvariantWith(tables), NEW n \in Nodes, Apply(n) PROVE InvariantWith(tables)'
  <1> USE DEF InvariantWith
  <1> DEFINE index == applied[n] + 1
             entry == entries[index]
             table == After(data[n], entry)
             isPending == n = puller /\ pendingIndex = index
  <1>1. /\ applied[n] < Len(entries)
        /\ applied' = [applied EXCEPT ![n] = index]
        /\ UNCHANGED <<history, forks, oldHistories, entries, puller, staged>>
    BY Zenon DEF Apply
  <1>2. index \in 1..Len(entries) /\ data[n] = tables[index - 1] BY <1>1 DEF Types, NodesFollowLog
  <1>3. data[n] \in Changes /\ revision[n] = Len(data[n]) BY Zenon DEF Types, NodesFollowLog
  <1>4. entry \in Entry BY <1>2, ElementOfSeq, Zenon DEF Types
  <1>5. IsWellFormed(entry) /\ table = tables[index] BY <1>2, Zenon DEF Replays
  <1>6. table \in Changes BY <1>3, <1>4, <1>5, AfterGrows, Zenon
  <1>7. /\ Broken # "applies-without-the-revision-check" /\ Broken # "shares-a-revision-inside-a-batch"
        /\ Broken # "swap-is-not-atomic" /\ Broken # "continues-after-a-skipped-batch"
    BY Assumed DEF Assumptions
  <1>8. data' = [data EXCEPT ![n] = table] /\ revision' = [revision EXCEPT ![n] = Len(table)]
    <2>1. CASE entry.kind = "changes" /\ Fits(entry.from, data[n])
      <3>1. /\ data' = [data EXCEPT ![n] = data[n] \o entry.changes]
            /\ revision' = [revision EXCEPT ![n] = Len(data[n]) + Len(entry.changes)]
        BY <2>1, <1>3, <1>7, Zenon DEF Apply, Fits
      <3>2. table = data[n] \o entry.changes BY <2>1, Zenon DEF After, WithBatch
      <3>3. entry.changes \in Changes BY <1>4 DEF Entry
      <3>4. Len(data[n] \o entry.changes) = Len(data[n]) + Len(entry.changes) BY <1>3, <3>3, ConcatProperties, Zenon DEF Changes
      <3> QED BY <3>1, <3>2, <3>4, Zenon
    <2>2. CASE ~(entry.kind = "changes" /\ Fits(entry.from, data[n])) /\ entry.kind = "state" /\ entry.from > Len(data[n])
      <3>1. data' = [data EXCEPT ![n] = entry.changes] /\ revision' = [revision EXCEPT ![n] = entry.from]
        BY <2>2, <1>3, <1>7, Zenon DEF Apply, Fits
      <3>2. table = entry.changes /\ entry.from = Len(entry.changes) BY <2>2, <1>5, Zenon DEF After, IsWellFormed
      <3> QED BY <3>1, <3>2, Zenon
    <2>3. CASE ~(entry.kind = "changes" /\ Fits(entry.from, data[n])) /\ ~(entry.kind = "state" /\ entry.from > Len(data[n]))
      <3>1. UNCHANGED <<data, revision>> BY <2>3, <1>3, <1>7, Zenon DEF Apply, Fits
      <3>2. table = data[n] BY <2>3, Zenon DEF After
      <3>3. data = [data EXCEPT ![n] = data[n]] /\ revision = [revision EXCEPT ![n] = revision[n]] BY DEF Types
      <3> QED BY <3>1, <3>2, <3>3, <1>3, Zenon
    <2> QED BY <2>1, <2>2, <2>3, Zenon
  <1>9. \/ UNCHANGED <<stream, inbox, pendingIndex>>
        \/ isPending /\ Fits(entry.from, data[n]) /\ pendingIndex' = 0 /\ UNCHANGED <<stream, inbox>>
        \/ pendingIndex' = 0 /\ stream' = 0 /\ inbox' = NoBatch
    BY <1>3, <1>7, Zenon DEF Apply, Fits
  <1> HIDE DEF table
  <1>10. NoBatch \in Batch BY DEF NoBatch, Batch, Changes
  <1>11. Types' BY <1>1, <1>6, <1>8, <1>9, <1>10 DEF Types
  <1>12. NodesFollowLog(tables)' BY <1>1, <1>5, <1>8 DEF Types, NodesFollowLog
  <1>13. Replays(tables, entries') /\ TablesAreKnown(tables)' BY <1>1, SameHistories DEF TablesAreKnown
  <1>14. PullerContinuesLog(tables)' BY <1>1, <1>2, <1>9, SameHistories DEF Types, PullerContinuesLog
  <1> QED BY <1>11, <1>12, <1>13, <1>14

LEMMA OtherStepsKeep ==
    ASSUME NEW tables, InvariantWith(tables),
           Compact \/ CloseStream \/ ProposalTimeout \/ Adopt \/ (\E n \in Nodes : MovePuller(n)) \/ UNCHANGED vars
    PROVE  InvariantWith(tables)'
  <1> USE DEF InvariantWith
  <1>1. /\ UNCHANGED <<history, forks, oldHistories, entries, applied, data, revision, staged>>
        /\ puller' = puller \/ puller' \in Nodes
        /\ \/ stream' \in {stream, 0} /\ UNCHANGED <<inbox, pendingIndex>>
           \/ stream' = 0 /\ inbox' = NoBatch /\ pendingIndex' = 0
    BY DEF Compact, CloseStream, ProposalTimeout, Adopt, MovePuller, vars
  <1>2. NoBatch \in Batch BY DEF NoBatch, Batch, Changes
  <1>3. Types' BY <1>1, <1>2 DEF Types
  <1>4. Replays(tables, entries') /\ NodesFollowLog(tables)' /\ TablesAreKnown(tables)'
    BY <1>1, SameHistories DEF NodesFollowLog, TablesAreKnown
  <1>5. PullerContinuesLog(tables)' BY <1>1, SameHistories DEF PullerContinuesLog
  <1> QED BY <1>3, <1>4, <1>5

------------------------------------------------------------------------------
(* Steps that append an entry, and so add a table. *)

LEMMA AppendKeeps ==
    ASSUME NEW tables, InvariantWith(tables), NEW entry \in Entry, IsWellFormed(entry),
           entries' = Append(entries, entry), pendingIndex' = Len(entries) + 1, inbox' = NoBatch, staged' \in {staged, <<>>},
           UNCHANGED <<history, forks, oldHistories, applied, data, revision, puller, stream>>,
           IsKnown(After(tables[Len(entries)], entry), Histories),
           stream > 0 /\ Fits(entry.from, tables[Len(entries)]) => IsPrefix(After(tables[Len(entries)], entry), history)
    PROVE  Inductive'
  <1> USE DEF InvariantWith
  <1>1. entries \in Seq(Entry) /\ history \in Changes BY DEF Types
  <1>2. PICK longer : /\ Replays(longer, Append(entries, entry))
                      /\ \A i \in 0..Len(entries) : longer[i] = tables[i]
                      /\ longer[Len(entries) + 1] = After(tables[Len(entries)], entry)
    BY <1>1, ReplaysAppend, Zenon
  <1>3. NoBatch \in Batch /\ <<>> \in Changes BY DEF NoBatch, Batch, Changes
  <1>4. IsKnown(<<>>, Histories) BY <1>1, EmptyPrefix, Zenon DEF IsKnown, Histories
  <1>5. Types' BY <1>3 DEF Types
  <1>6. Replays(longer, entries') BY <1>2, Zenon
  <1>7. NodesFollowLog(longer)' BY <1>2 DEF Types, NodesFollowLog
  <1>8. TablesAreKnown(longer)' BY <1>2, <1>4, SameHistories DEF TablesAreKnown
  <1>9. PullerContinuesLog(longer)' BY <1>2 DEF PullerContinuesLog
  <1> QED BY <1>5, <1>6, <1>7, <1>8, <1>9, Zenon DEF Inductive

LEMMA ProposeKeeps == ASSUME NEW tables, InvariantWith(tables), Propose PROVE Inductive'
  <1> DEFINE entry == [kind |-> "changes", from |-> inbox.from, changes |-> inbox.changes]
             last == tables[Len(entries)]
  <1>1. inbox # NoBatch /\ pendingIndex = 0 BY Assumed DEF Propose, Assumptions
  <1>2. entry \in Entry /\ IsWellFormed(entry) /\ entry.from = inbox.from BY DEF InvariantWith, Types, Batch, Entry, IsWellFormed
  <1>3. After(last, entry) = IF Fits(inbox.from, last) THEN WithBatch(last, inbox) ELSE last BY DEF After, WithBatch
  <1>4. /\ entries' = Append(entries, entry) /\ pendingIndex' = Len(entries) + 1 /\ inbox' = NoBatch /\ staged' \in {staged, <<>>}
        /\ UNCHANGED <<history, forks, oldHistories, applied, data, revision, puller, stream>>
    BY Zenon DEF Propose
  <1> HIDE DEF entry
  <1>5. IsKnown(After(last, entry), Histories) BY <1>1, <1>3 DEF InvariantWith, TablesAreKnown, PullerContinuesLog
  <1>6. stream > 0 /\ Fits(entry.from, last) => IsPrefix(After(last, entry), history)
    BY <1>1, <1>2, <1>3 DEF InvariantWith, PullerContinuesLog
  <1> QED BY <1>2, <1>4, <1>5, <1>6, AppendKeeps, Zenon

LEMMA InstallKeeps == ASSUME NEW tables, InvariantWith(tables), Install PROVE Inductive'
  <1> DEFINE entry == [kind |-> "state", from |-> Len(staged), changes |-> staged]
             last == tables[Len(entries)]
  <1>1. entry \in Entry BY DEF InvariantWith, Types, Entry
  <1>2. IsWellFormed(entry) BY Zenon DEF IsWellFormed
  <1>3. After(last, entry) \in {staged, last} BY DEF After
  <1>4. /\ entries' = Append(entries, entry) /\ pendingIndex' = Len(entries) + 1 /\ inbox' = NoBatch /\ staged' \in {staged, <<>>}
        /\ UNCHANGED <<history, forks, oldHistories, applied, data, revision, puller, stream>>
    BY Zenon DEF Install
  <1> HIDE DEF entry
  <1>5. IsKnown(After(last, entry), Histories) BY <1>3 DEF InvariantWith, TablesAreKnown
  <1>6. ~(stream > 0) BY DEF Install
  <1> QED BY <1>1, <1>2, <1>4, <1>5, <1>6, AppendKeeps, Zenon

------------------------------------------------------------------------------
LEMMA InitEstablishes == Init => Inductive
  <1> SUFFICES ASSUME Init PROVE Inductive OBVIOUS
  <1> DEFINE tables == [i \in {0} |-> <<>>]
  <1>1. tables[0] = <<>> OBVIOUS
  <1> HIDE DEF tables
  <1>2. Types BY DEF Init, Types, NoBatch, Batch, Changes
  <1>3. Replays(tables, entries)
    <2>1. entries = <<>> BY Zenon DEF Init
    <2>2. tables[0] \in Changes /\ Precedes(tables[0], tables[0]) BY <1>1, EmptyPrefix, Zenon DEF Precedes
    <2> QED BY <2>1, <2>2 DEF Replays
  <1>4. NodesFollowLog(tables) /\ PullerContinuesLog(tables) BY <1>1 DEF Init, NodesFollowLog, PullerContinuesLog
  <1>5. IsKnown(<<>>, Histories) BY <1>2, EmptyPrefix, Zenon DEF Types, IsKnown, Histories
  <1>6. TablesAreKnown(tables) BY <1>1, <1>5 DEF Init, TablesAreKnown
  <1> QED BY <1>2, <1>3, <1>4, <1>6, Zenon DEF Inductive, InvariantWith

LEMMA NextKeeps == Inductive /\ [Next]_vars => Inductive'
  <1> SUFFICES ASSUME NEW tables, InvariantWith(tables), [Next]_vars PROVE Inductive' BY Zenon DEF Inductive
  <1>1. Propose \/ Install => Inductive' BY ProposeKeeps, InstallKeeps, Zenon
  <1>2. Propose \/ Install \/ InvariantWith(tables)'
    BY WriteKeeps, RestoreKeeps, OpenStreamKeeps, ReceiveBatchKeeps, StageKeeps, ApplyKeeps, OtherStepsKeep, Zenon DEF Next
  <1> QED BY <1>1, <1>2, Zenon DEF Inductive

LEMMA InductiveSuffices == Inductive => Prefix_G0 /\ ReplicasAgree
  <1> SUFFICES ASSUME NEW tables, InvariantWith(tables) PROVE Prefix_G0 /\ ReplicasAgree BY Zenon DEF Inductive
  <1> USE DEF InvariantWith
  <1>1. \A n \in Nodes : IsKnown(data[n], Histories) BY DEF Types, NodesFollowLog, TablesAreKnown
  <1>2. Prefix_G0 BY <1>1, Zenon DEF Prefix_G0, NodesFollowLog, IsKnown, Histories
  <1>3. \A n \in Nodes : data[n] = tables[applied[n]] /\ revision[n] = Len(data[n]) BY Zenon DEF NodesFollowLog
  <1>4. ReplicasAgree BY ONLY <1>3 DEF ReplicasAgree
  <1> QED BY <1>2, <1>4

THEOREM NodesShowPrefixes == Spec => []Prefix_G0
  BY InitEstablishes, NextKeeps, InductiveSuffices, PTL DEF Spec

THEOREM NodesAgree == Spec => []ReplicasAgree
  BY InitEstablishes, NextKeeps, InductiveSuffices, PTL DEF Spec
=============================================================================
