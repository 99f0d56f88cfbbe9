---------------------------- MODULE HistoryBreaks ----------------------------
(* A revision number never gets a second meaning. One table name at several sites, through restores and forced promotions, and one client
   that keeps a cache by list and watch and knows nothing but revisions. A break is a change that says: this is revision N, and what lies
   before is compacted. N is the time of day. Assumed: clocks differ by less than the time between two breaks, and a table takes fewer
   revisions than the clock has ticks, which RevisionThrottle enforces. See docs/design/failover.md#history-breaks. *)
EXTENDS Naturals, Sequences, FiniteSets

CONSTANTS
    Sites,         \* site 0 leads at first
    MaxWrites,
    MaxRestores,   \* how often a leader site may restore the table, or delete and create it
    MaxPromotions, \* how often an operator may promote a site by force
    HasClient,     \* FALSE: a smaller model without the cache
    Broken         \* the injected bug; "nothing" is the correct system

VARIABLES
    history,     \* site -> the changes of its table; the content after a change is the set of the writes that it has
    epoch,       \* site -> the latest epoch that it knows
    leaders,     \* epoch -> its leader site
    clock,       \* the time of the latest break
    cache,       \* the client's copy, and the revision up to which it has seen changes
    writes,
    restores,
    served,      \* for invariants: each revision that a site has had, with its content
    maxRevision, \* for invariants: site -> the highest revision that it has had
    fence        \* for invariants: the highest revision of a site in the latest epoch, at any time

vars == <<history, epoch, leaders, clock, cache, writes, restores, served, maxRevision, fence>>

Tick == 10
Margin == 100
Max(a, b) == IF a > b THEN a ELSE b
Last(changes) == changes[Len(changes)]
IsPrefix(a, b) == Len(a) <= Len(b) /\ SubSeq(b, 1, Len(a)) = a
State(change) == [revision |-> change.revision, content |-> change.content]

Revision(s) == Last(history[s]).revision
Content(s) == Last(history[s]).content
IsLeaderSite(s) == leaders[epoch[s]] = s
Follows(s, leader) == s # leader /\ epoch[s] = epoch[leader] /\ IsLeaderSite(leader)

(* The revision of the latest break; 0 if there is none. *)
LastBreak(s) ==
    LET breaks == {0} \union {history[s][i].revision : i \in {j \in 1..Len(history[s]) : history[s][j].isBreak}} IN
    CHOOSE n \in breaks : \A other \in breaks : other <= n

(* A break that is made now, by a site that knows this revision. With a margin, a break soon after another one is ahead of the clock. *)
BreakAbove(known, content) ==
    [revision |-> IF Broken = "adds-a-margin-to-what-it-knows" THEN Max(clock + Tick, known + Margin) ELSE clock + Tick,
     content |-> content, isBreak |-> TRUE]

PlainChange(revision, content) == [revision |-> revision, content |-> content, isBreak |-> FALSE]

Init ==
    /\ history = [s \in Sites |-> <<PlainChange(1, {})>>]
    /\ epoch = [s \in Sites |-> 1]
    /\ leaders = <<0>>
    /\ clock = 1000
    /\ cache = [revision |-> 1, content |-> {}]
    /\ writes = 0
    /\ restores = 0
    /\ served = {[revision |-> 1, content |-> {}]}
    /\ maxRevision = [s \in Sites |-> 1]
    /\ fence = 1

(* The table of a site gets this history. A site that leads although a later epoch exists is exempt from the fence until it has given up
   its revisions. *)
SetHistory(s, changes, raisesFence) ==
    /\ history' = [history EXCEPT ![s] = changes]
    /\ served' = served \union {State(Last(changes))}
    /\ maxRevision' = [maxRevision EXCEPT ![s] = Max(@, Last(changes).revision)]
    /\ fence' = IF raisesFence THEN Max(fence, Max(maxRevision[s], Last(changes).revision)) ELSE fence

IsLatest(s) == epoch[s] = Len(leaders)

Write(s) ==
    /\ IsLeaderSite(s)
    /\ writes < MaxWrites
    /\ writes' = writes + 1
    /\ SetHistory(s, Append(history[s], PlainChange(Revision(s) + 1, Content(s) \union {writes + 1})), IsLatest(s))
    /\ UNCHANGED <<epoch, leaders, clock, cache, restores>>

(* A new incarnation, with the content from before all writes. *)
Restore(s) ==
    /\ IsLeaderSite(s)
    /\ restores < MaxRestores
    /\ restores' = restores + 1
    /\ clock' = clock + Tick
    /\ LET first == IF Broken = "restores-without-a-break" THEN PlainChange(1, {})
                    ELSE IF Broken = "breaks-at-the-next-revision" THEN [revision |-> Revision(s) + 1, content |-> {}, isBreak |-> TRUE]
                    ELSE BreakAbove(Revision(s), {})
       IN SetHistory(s, <<first>>, IsLatest(s))
    /\ UNCHANGED <<epoch, leaders, cache, writes>>

(* The former leader site may be lost, or go on. *)
Promote(s) ==
    /\ ~IsLeaderSite(s)
    /\ Len(leaders) <= MaxPromotions
    /\ leaders' = Append(leaders, s)
    /\ epoch' = [epoch EXCEPT ![s] = Len(leaders) + 1]
    /\ clock' = clock + Tick
    /\ LET first == IF Broken = "promotes-without-a-break" THEN PlainChange(Revision(s) + 1, Content(s))
                    ELSE BreakAbove(Revision(s), Content(s))
       IN SetHistory(s, Append(history[s], first), TRUE)
    /\ UNCHANGED <<cache, writes, restores>>

EpochAnnounced(s, from) ==
    /\ epoch[from] > epoch[s]
    /\ epoch' = [epoch EXCEPT ![s] = epoch[from]]
    /\ UNCHANGED <<history, leaders, clock, cache, writes, restores, served, maxRevision, fence>>

(* A table that continues the history passes a break like any other change. *)
Pull(s, leader) ==
    /\ Follows(s, leader)
    /\ IsPrefix(history[s], history[leader]) /\ history[s] # history[leader]
    /\ SetHistory(s, SubSeq(history[leader], 1, Len(history[s]) + 1), IsLatest(s))
    /\ UNCHANGED <<epoch, leaders, clock, cache, writes, restores>>

HasDiverged(s, leader) == Follows(s, leader) /\ ~IsPrefix(history[s], history[leader])

(* A watch that has seen Revision(s) continues at the next revision, and one that starts exactly at a break is allowed. *)
IsCovered(s, leader) ==
    \/ LastBreak(leader) > Revision(s) + 1
    \/ Broken = "gives-up-revisions-without-asking"
    \/ Broken = "asks-only-within-an-incarnation" /\ history[s][1] # history[leader][1]

(* Before a site gives up revisions, it asks the leader site for a break above them. *)
RequestBreak(s, leader) ==
    /\ HasDiverged(s, leader) /\ ~IsCovered(s, leader)
    /\ clock' = clock + Tick
    /\ SetHistory(leader, Append(history[leader], BreakAbove(Max(Revision(s), Revision(leader)), Content(leader))), IsLatest(leader))
    /\ UNCHANGED <<epoch, leaders, cache, writes, restores>>

Install(s, leader) ==
    /\ HasDiverged(s, leader) /\ IsCovered(s, leader)
    /\ SetHistory(s, history[leader], IsLatest(s))
    /\ UNCHANGED <<epoch, leaders, clock, cache, writes, restores>>

(* The client's watch, at any site: the next change, or "compacted", after which the client lists the table there. *)
Watch(s) ==
    /\ HasClient
    /\ Revision(s) > cache.revision
    /\ LET later == {i \in 1..Len(history[s]) : history[s][i].revision > cache.revision}
           at == CHOOSE i \in later : \A j \in later : i <= j
           events == IF at = 1 THEN {} ELSE history[s][at].content \ history[s][at - 1].content
       IN cache' = IF cache.revision + 1 < LastBreak(s) /\ Broken # "watches-pass-a-break"
                   THEN State(Last(history[s]))
                   ELSE [revision |-> history[s][at].revision, content |-> cache.content \union events]
    /\ UNCHANGED <<history, epoch, leaders, clock, writes, restores, served, maxRevision, fence>>

Next ==
    \/ \E s \in Sites : Write(s) \/ Restore(s) \/ Promote(s) \/ Watch(s)
    \/ \E s, other \in Sites : EpochAnnounced(s, other) \/ Pull(s, other) \/ RequestBreak(s, other) \/ Install(s, other)

Spec == Init /\ [][Next]_vars

(* No revision has two contents, at any sites and times. *)
NoRevisionReuse == \A a, b \in served : a.revision = b.revision => a.content = b.content

(* The revision of a site never falls. *)
MonotonicRevisions == \A s \in Sites : Revision(s) = maxRevision[s]

(* The next lock of the latest leader site has a higher fencing number than all before. *)
FenceHolds == Revision(Last(leaders)) >= fence

(* The cache has the content that its revision stands for. *)
CacheConsistency == cache \in served
=============================================================================
