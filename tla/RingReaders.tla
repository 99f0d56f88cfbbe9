----------------------------- MODULE RingReaders -----------------------------
(* G10 for readers: two ring tables under one name, a follower site of the first ring that lags, and a client that keeps a cache by list
   and watch, moves between all three, and knows nothing but revisions. See docs/design/releases.md#revisions-of-rings; StagedRelease covers
   how the rings get their commands. Assumed, and checked in HistoryBreaks: a history break is above all earlier revisions. *)
EXTENDS Naturals, Sequences, FiniteSets

CONSTANTS
    MaxWrites,    \* releases and hotfixes, in both rings together
    HasPromotion, \* whether an operator may promote another site by force, once
    HasSite,      \* FALSE: the follower site never pulls
    HasClient,    \* FALSE: the client never watches
    Broken        \* the injected bug; "nothing" is the correct system

VARIABLES
    history,   \* ring -> the states of its table at the leader site; a content is a set of writes
    site,      \* the follower site's copy of history[1]
    inbox,     \* what that copy will be after the batch or snapshot in transit; empty if there is none
    announced, \* what the follower site's puller last heard about retractions
    cache,     \* the client's copy, and the revision up to which it has seen changes
    served,    \* each revision that a ring has had, with its content
    replayed   \* for invariants: a site has begun to show a write, or sent it to a watch, knowing that it was retracted

vars == <<history, site, inbox, announced, cache, served, replayed>>

Rings == 1..2
Max(numbers) == CHOOSE n \in numbers : \A other \in numbers : other <= n
Last(states) == states[Len(states)]
IsPrefix(a, b) == Len(a) <= Len(b) /\ SubSeq(b, 1, Len(a)) = a
Listed(state) == [revision |-> state.revision, content |-> state.content]
CompactionOf(state) == [compacted |-> state.compacted, retracted |-> state.retracted]

(* Every revision of ring r leaves the remainder Offset(r) when divided by Stride. *)
Stride == 4
Offset(r) == IF Broken = "numbers-rings-one-apart" THEN r - 1 ELSE 2 * (r - 1)
Owns(r, revision) == (revision % Stride) = Offset(r)
RoundUp(r, revision) == CHOOSE n \in revision..(revision + Stride - 1) : Owns(r, n)

InitialState(r) == [revision |-> Stride + Offset(r), content |-> {}, compacted |-> 0, break |-> 0, retracted |-> {}]

Init ==
    /\ history = [r \in Rings |-> <<InitialState(r)>>]
    /\ site = <<InitialState(1)>>
    /\ inbox = <<>>
    /\ announced = CompactionOf(InitialState(1))
    /\ cache = Listed(InitialState(1))
    /\ served = {Listed(InitialState(r)) : r \in Rings}
    /\ replayed = FALSE

SetHistories(tables) ==
    /\ history' = tables
    /\ served' = served \union {Listed(Last(tables[r])) : r \in Rings}
    /\ UNCHANGED <<site, inbox, announced, cache, replayed>>

Extend(r, state) == SetHistories([history EXCEPT ![r] = Append(history[r], state)])

Write(r) ==
    LET current == Last(history[r])
        writes == Cardinality(UNION {entry.content : entry \in served})
    IN /\ writes < MaxWrites
       /\ Extend(r, [current EXCEPT !.revision = current.revision + Stride, !.content = current.content \union {writes + 1}])

(* An abort takes a write back and compacts the table, in one command. A later write, such as a hotfix, stays. *)
Retract(write) ==
    LET current == Last(history[1])
        revision == current.revision + Stride
    IN /\ current.retracted = {}
       /\ Extend(1, [current EXCEPT !.revision = revision, !.content = current.content \ {write}, !.compacted = revision,
               !.retracted = {write}])

(* A prefix of a ring's history, followed by a break at the lowest revision that docs/design/failover.md#history-breaks allows. *)
Recovered(r, kept) ==
    LET time == Max({entry.revision : entry \in served}) + 2
        revision == IF Broken = "breaks-at-any-revision" THEN time ELSE RoundUp(r, time)
        last == history[r][kept]
    IN Append(SubSeq(history[r], 1, kept), [last EXCEPT !.revision = revision, !.compacted = revision, !.break = revision])

Promote ==
    /\ HasPromotion /\ Last(history[1]).break = 0
    /\ \E a \in 1..Len(history[1]) : \E b \in 1..Len(history[2]) : SetHistories([r \in Rings |-> Recovered(r, IF r = 1 THEN a ELSE b)])

(* The puller receives changes up to any revision, or a snapshot of the newest one. Every answer carries the compacted revision. *)
Fetch(upTo) ==
    /\ HasSite
    /\ history[1][upTo].revision > Last(site).revision
    /\ IsPrefix(site, history[1]) \/ upTo = Len(history[1])
    /\ Broken = "installs-an-old-snapshot" => upTo = Len(history[1])
    /\ inbox' = SubSeq(history[1], 1, upTo)
    /\ announced' = CompactionOf(Last(history[1]))
    /\ UNCHANGED <<history, site, cache, served, replayed>>

(* The puller reconnects and still has what it fetched earlier. *)
Reconnect ==
    /\ Len(inbox) > 0
    /\ announced' = CompactionOf(Last(history[1]))
    /\ UNCHANGED <<history, site, inbox, cache, served, replayed>>

Gains(old, new, writes) == \E write \in writes : write \in new.content /\ write \notin old.content

Apply ==
    /\ Len(inbox) > 0
    /\ Last(inbox).revision >= announced.compacted \/ Broken \in {"ends-a-batch-anywhere", "installs-an-old-snapshot"}
    /\ site' = inbox
    /\ inbox' = <<>>
    /\ LET known == IF Broken = "promises-to-recall-what-was-sent" THEN Last(history[1]).retracted ELSE announced.retracted
       IN replayed' = (replayed \/ Gains(Last(site), Last(inbox), known))
    /\ UNCHANGED <<history, announced, cache, served>>

(* A watch that lacks only the retraction continues. One that lacks only the break must not: its revision may have been lost. *)
IsCompacted(r, current, from) ==
    \/ ~Owns(r, from) /\ ~Owns(r, from - 1) /\ Broken # "watches-from-another-ring"
    \/ from < current.break /\ Broken # "treats-a-break-as-a-retraction"
    \/ RoundUp(r, from) < current.compacted /\ Broken # "watches-ignore-compaction"

Patched(old, new) ==
    [revision |-> new.revision, content |-> (cache.content \ (old.content \ new.content)) \union (new.content \ old.content)]

(* The client's watch at a copy of ring r: the next change, or "compacted", after which the client lists the table there. *)
Watch(r, table) ==
    LET next == {i \in 2..Len(table) : table[i - 1].revision <= cache.revision /\ cache.revision < table[i].revision}
        results == IF IsCompacted(r, Last(table), cache.revision + 1) THEN {Listed(Last(table))}
                   ELSE {Patched(table[i - 1], table[i]) : i \in next}
    IN /\ HasClient
       /\ \E result \in results :
           /\ cache' = result
           /\ replayed' = (replayed \/ Gains(cache, result, Last(table).retracted))
       /\ UNCHANGED <<history, site, inbox, announced, served>>

Next ==
    \/ Promote \/ Reconnect \/ Apply \/ Watch(1, site)
    \/ \E r \in Rings : Write(r) \/ Watch(r, history[r])
    \/ \E write \in Last(history[1]).content : Retract(write)
    \/ \E upTo \in 1..Len(history[1]) : Fetch(upTo)

Spec == Init /\ [][Next]_vars

(* No revision has two contents, in any rings and at any times. *)
NoRevisionReuse == \A a, b \in served : a.revision = b.revision => a.content = b.content

(* The cache has the content that its revision stands for. *)
CacheConsistency == cache \in served

(* The readers' part of Contained. *)
NeverReplayed == ~replayed
=============================================================================
