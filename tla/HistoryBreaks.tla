---------------------------- MODULE HistoryBreaks ----------------------------
(* A revision number never gets a second meaning. One table name at several sites, through restores and forced promotions, and one client
   that keeps a cache by list and watch and knows nothing but revisions. A break is a change that says: this is revision N, and what lies
   before is compacted. N is the time of day. Assumed: clocks differ by less than the time between two breaks, and a table takes fewer
   revisions than the clock has ticks, which RevisionPace enforces. Decision 0034. *)
EXTENDS Naturals, Sequences, FiniteSets

CONSTANTS
    Sites,      \* site 0 leads at first
    MaxWrites,
    Restores,   \* how often a leader site may restore the table, or delete and create it
    Disasters,  \* how often an operator may promote a site by force
    HasClient,  \* FALSE: a smaller model without the cache
    Broken      \* the injected bug; "nothing" is the correct system

VARIABLES
    history,    \* site -> the changes of its table; the content after a change is the set of the writes that it has
    epoch,      \* site -> the latest epoch that it knows
    leaders,    \* epoch -> its leader site
    clock,      \* the time of the latest break
    cache,      \* the client's copy, and the revision up to which it has seen changes
    writes,
    restores,
    shown,      \* for invariants: each revision that a site has had, with its content
    reached,    \* for invariants: site -> the highest revision that it has had
    fence       \* for invariants: the highest revision of a site in the latest epoch, at any time

vars == <<history, epoch, leaders, clock, cache, writes, restores, shown, reached, fence>>

Tick == 10
Margin == 100
Max(a, b) == IF a > b THEN a ELSE b
Last(changes) == changes[Len(changes)]
IsPrefix(a, b) == Len(a) <= Len(b) /\ SubSeq(b, 1, Len(a)) = a
State(change) == [revision |-> change.revision, content |-> change.content]

Revision(s) == Last(history[s]).revision
Content(s) == Last(history[s]).content
Leads(s) == leaders[epoch[s]] = s
Follows(s, leader) == s # leader /\ epoch[s] = epoch[leader] /\ Leads(leader)

(* The revision of the latest break; 0 if there is none. *)
Break(s) ==
    LET breaks == {0} \union {history[s][i].revision : i \in {j \in 1..Len(history[s]) : history[s][j].isBreak}} IN
    CHOOSE n \in breaks : \A other \in breaks : other <= n

(* A break that is made now, by a site that knows this revision. With a margin, a break soon after another one is ahead of the clock. *)
BreakAbove(known, content) ==
    [revision |-> IF Broken = "adds-a-margin-to-what-it-knows" THEN Max(clock + Tick, known + Margin) ELSE clock + Tick,
     content |-> content, isBreak |-> TRUE]

Plain(revision, content) == [revision |-> revision, content |-> content, isBreak |-> FALSE]

Init ==
    /\ history = [s \in Sites |-> <<Plain(1, {})>>]
    /\ epoch = [s \in Sites |-> 1]
    /\ leaders = <<0>>
    /\ clock = 1000
    /\ cache = [revision |-> 1, content |-> {}]
    /\ writes = 0
    /\ restores = 0
    /\ shown = {[revision |-> 1, content |-> {}]}
    /\ reached = [s \in Sites |-> 1]
    /\ fence = 1

(* The table of a site gets this history. A site that leads although a later epoch exists is exempt from the fence until it has given up
   its revisions. *)
Becomes(s, changes, counts) ==
    /\ history' = [history EXCEPT ![s] = changes]
    /\ shown' = shown \union {State(Last(changes))}
    /\ reached' = [reached EXCEPT ![s] = Max(@, Last(changes).revision)]
    /\ fence' = IF counts THEN Max(fence, Max(reached[s], Last(changes).revision)) ELSE fence

IsLatest(s) == epoch[s] = Len(leaders)

Write(s) ==
    /\ Leads(s)
    /\ writes < MaxWrites
    /\ writes' = writes + 1
    /\ Becomes(s, Append(history[s], Plain(Revision(s) + 1, Content(s) \union {writes + 1})), IsLatest(s))
    /\ UNCHANGED <<epoch, leaders, clock, cache, restores>>

(* A new incarnation, with the content from before all writes. *)
Restore(s) ==
    /\ Leads(s)
    /\ restores < Restores
    /\ restores' = restores + 1
    /\ clock' = clock + Tick
    /\ LET first == IF Broken = "restores-without-a-break" THEN Plain(1, {})
                    ELSE IF Broken = "breaks-at-the-next-revision" THEN [revision |-> Revision(s) + 1, content |-> {}, isBreak |-> TRUE]
                    ELSE BreakAbove(Revision(s), {})
       IN Becomes(s, <<first>>, IsLatest(s))
    /\ UNCHANGED <<epoch, leaders, cache, writes>>

(* The former leader site may be lost, or go on. *)
Promote(s) ==
    /\ ~Leads(s)
    /\ Len(leaders) <= Disasters
    /\ leaders' = Append(leaders, s)
    /\ epoch' = [epoch EXCEPT ![s] = Len(leaders) + 1]
    /\ clock' = clock + Tick
    /\ LET first == IF Broken = "promotes-without-a-break" THEN Plain(Revision(s) + 1, Content(s)) ELSE BreakAbove(Revision(s), Content(s))
       IN Becomes(s, Append(history[s], first), TRUE)
    /\ UNCHANGED <<cache, writes, restores>>

Hear(s, from) ==
    /\ epoch[from] > epoch[s]
    /\ epoch' = [epoch EXCEPT ![s] = epoch[from]]
    /\ UNCHANGED <<history, leaders, clock, cache, writes, restores, shown, reached, fence>>

(* A table that continues the history passes a break like any other change. *)
Pull(s, leader) ==
    /\ Follows(s, leader)
    /\ IsPrefix(history[s], history[leader]) /\ history[s] # history[leader]
    /\ Becomes(s, SubSeq(history[leader], 1, Len(history[s]) + 1), IsLatest(s))
    /\ UNCHANGED <<epoch, leaders, clock, cache, writes, restores>>

Differs(s, leader) == Follows(s, leader) /\ ~IsPrefix(history[s], history[leader])

(* A watch that has seen Revision(s) continues at the next revision, and one that starts exactly at a break is allowed. *)
IsCovered(s, leader) ==
    \/ Break(leader) > Revision(s) + 1
    \/ Broken = "gives-up-revisions-without-asking"
    \/ Broken = "asks-only-within-an-incarnation" /\ history[s][1] # history[leader][1]

(* Before a site gives up revisions, it asks the leader site for a break above them. *)
Ask(s, leader) ==
    /\ Differs(s, leader) /\ ~IsCovered(s, leader)
    /\ clock' = clock + Tick
    /\ Becomes(leader, Append(history[leader], BreakAbove(Max(Revision(s), Revision(leader)), Content(leader))), IsLatest(leader))
    /\ UNCHANGED <<epoch, leaders, cache, writes, restores>>

Install(s, leader) ==
    /\ Differs(s, leader) /\ IsCovered(s, leader)
    /\ Becomes(s, history[leader], IsLatest(s))
    /\ UNCHANGED <<epoch, leaders, clock, cache, writes, restores>>

(* The client's watch, at any site: the next change, or "compacted", after which the client lists the table there. *)
Watch(s) ==
    /\ HasClient
    /\ Revision(s) > cache.revision
    /\ LET later == {i \in 1..Len(history[s]) : history[s][i].revision > cache.revision}
           at == CHOOSE i \in later : \A j \in later : i <= j
           events == IF at = 1 THEN {} ELSE history[s][at].content \ history[s][at - 1].content
       IN cache' = IF cache.revision + 1 < Break(s) /\ Broken # "watches-pass-a-break"
                   THEN State(Last(history[s]))
                   ELSE [revision |-> history[s][at].revision, content |-> cache.content \union events]
    /\ UNCHANGED <<history, epoch, leaders, clock, writes, restores, shown, reached, fence>>

Step ==
    \/ \E s \in Sites : Write(s) \/ Restore(s) \/ Promote(s) \/ Watch(s)
    \/ \E s, other \in Sites : Hear(s, other) \/ Pull(s, other) \/ Ask(s, other) \/ Install(s, other)

Spec == Init /\ [][Step]_vars

(* No revision has two contents, at any sites and times. *)
OneMeaning == \A a, b \in shown : a.revision = b.revision => a.content = b.content

(* The revision of a site never falls. *)
NeverBack == \A s \in Sites : Revision(s) = reached[s]

(* The next lock of the latest leader site has a higher fencing number than all before. *)
FenceHolds == Revision(Last(leaders)) >= fence

(* The cache has the content that its revision stands for. *)
CacheIsRight == cache \in shown
=============================================================================
