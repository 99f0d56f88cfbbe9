--------------------------- MODULE RelayWatermarks ---------------------------
(* Freshness watermarks as deltas on one stream (docs/design/replication.md#one-stream-per-node). The upstream may have any true watermark
   of the table, or none that it may send. The claim is that the follower then gets only true watermarks. By induction that holds at any
   depth of a tree, and in a cycle. Guarantees shows that true watermarks give true bounds (G5). Other tables only affect the common time,
   which is arbitrary here. *)
EXTENDS Naturals, Sequences

CONSTANTS
    MaxTime,   \* the last tick of the clock
    MaxProbes, \* how many probes may wait for an answer
    Broken     \* the injected bug; "nothing" is the correct system

VARIABLES
    revisions, \* time -> the leader site's revision; the last one is the present
    probes,    \* when each waiting probe was sent
    response,  \* the delta that is under way
    sent,      \* the table's row, as the upstream believes that the follower has it
    row,       \* the table's row at the follower
    isTooFresh \* the follower has got a false watermark

vars == <<revisions, probes, response, sent, row, isTooFresh>>

Now == Len(revisions)

(* A row with time 0 is covered by the common time. As a change, NoRow withdraws the table. *)
NoRow == [revision |-> 0, time |-> 0]
NoResponse == [probe |-> 0, received |-> 0, common |-> 0, changes |-> <<>>]

Init ==
    /\ revisions = <<1>>
    /\ probes = <<>>
    /\ response = NoResponse
    /\ sent = NoRow
    /\ row = NoRow
    /\ isTooFresh = FALSE

Tick(written) ==
    /\ Now < MaxTime
    /\ revisions' = Append(revisions, revisions[Now] + written)
    /\ UNCHANGED <<probes, response, sent, row, isTooFresh>>

Probe ==
    /\ Len(probes) < MaxProbes
    /\ probes' = Append(probes, Now)
    /\ UNCHANGED <<revisions, response, sent, row, isTooFresh>>

(* The row for a watermark of that time; 0: the upstream has none, or the table is fenced or of an older epoch. *)
RowOf(time, common) ==
    IF time = 0 THEN (IF Broken = "does-not-withdraw-a-table" THEN sent ELSE NoRow)
    ELSE [revision |-> revisions[time],
          time |-> IF Broken = "makes-its-own-watermarks" THEN Now
                   ELSE IF time >= common \/ Broken = "covers-a-stuck-table" THEN 0 ELSE time]

Respond(probe, time, common) ==
    LET next == RowOf(time, common)
        isSame == next = sent \/ (Broken = "names-only-new-revisions" /\ next.revision = sent.revision)
    IN
    /\ response = NoResponse
    /\ response' = [probe |-> probe, received |-> Now, common |-> common, changes |-> IF isSame THEN <<>> ELSE <<next>>]
    /\ sent' = next
    /\ UNCHANGED <<revisions, probes, row, isTooFresh>>

(* The follower subtracts an age on the upstream's clock from a time on its own. *)
Receive ==
    /\ response # NoResponse
    /\ LET next == IF Len(response.changes) = 0 THEN row ELSE response.changes[1]
           age == response.received - (IF next.time = 0 THEN response.common ELSE next.time)
           probedAt == IF Broken = "counts-from-the-arrival" THEN Now
                       ELSE IF Broken = "counts-from-the-latest-probe" THEN probes[Len(probes)] ELSE probes[response.probe]
       IN /\ row' = next
          /\ isTooFresh' = IF next # NoRow /\ probedAt > age THEN revisions[probedAt - age] > next.revision ELSE FALSE
    /\ probes' = SubSeq(probes, response.probe + 1, Len(probes))
    /\ response' = NoResponse
    /\ UNCHANGED <<revisions, sent>>

(* The stream ends, and another one begins at any upstream. *)
Move ==
    /\ probes' = <<>>
    /\ response' = NoResponse
    /\ sent' = NoRow
    /\ row' = IF Broken = "keeps-the-rows-of-the-last-stream" THEN row ELSE NoRow
    /\ UNCHANGED <<revisions, isTooFresh>>

Next ==
    \/ Tick(0) \/ Tick(1) \/ Probe \/ Receive \/ Move
    \/ \E probe \in 1..Len(probes) : \E time \in 0..Now : \E common \in 1..Now : Respond(probe, time, common)

Spec == Init /\ [][Next]_vars

------------------------------------------------------------------------------
(* The revision of each watermark includes all writes up to its time. *)
WatermarksAreTrue == ~isTooFresh

(* The deltas add up. *)
RowsAgree == response = NoResponse => row = sent
=============================================================================
