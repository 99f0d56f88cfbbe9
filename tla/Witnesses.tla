------------------------------ MODULE Witnesses ------------------------------
(* A design that is NOT IMPLEMENTED: the leader site holds a lease from a majority of the trusted sites, so that there are never two.

   Every site here is a witness, and may lead. Each attempt to lead has its own ballot. A witness grants no lease below the ballot that it
   has promised. A candidate waits for one lease after its promises, unless they show that nobody has led since a predecessor that has
   stopped by itself. That covers a planned handover, and a leader site that goes on after a candidate has died.

   Assumed: clocks run at the same rate. Not modelled: changing the set of witnesses. *)
EXTENDS Naturals, FiniteSets

CONSTANTS
    Sites,      \* numbered from 1; site 1 leads at first, with ballot 1
    Lease,      \* in ticks
    MaxBallot,
    MaxCrashes, \* of a witness, with or without its disks
    Broken      \* the injected bug; "nothing" is the correct system

VARIABLES
    site,     \* site -> its attempt to lead; see Idle
    promised, \* witness -> the highest ballot that it has promised; durable
    granted,  \* witness -> the highest ballot for which it has granted a lease; durable
    wiped,    \* the witnesses that have lost their disks, and do not answer
    ballots,  \* the highest one that was used
    crashes,
    newest    \* history: the highest ballot that has held a lease

vars == <<site, promised, granted, wiped, ballots, crashes, newest>>

(* after: the ballot of the predecessor that has stopped, or 0. votes: who has promised, or has granted the request that is under way.
   timer: what is left of the wait, or of that request's lease. lease: what is left of the lease that it holds. *)
Idle == [phase |-> "idle", ballot |-> 0, after |-> 0, votes |-> {}, timer |-> 0, lease |-> 0]

IsMajority(some) == 2 * Cardinality(some) > Cardinality(Sites)
Max(numbers) == CHOOSE n \in numbers : \A other \in numbers : n >= other
Less(ticks) == IF ticks > 0 THEN ticks - 1 ELSE 0
Acknowledges(s) == site[s].phase = "leading" /\ site[s].lease > 0

Init ==
    /\ site = [s \in Sites |-> IF s = 1 THEN [Idle EXCEPT !.phase = "leading", !.ballot = 1, !.lease = Lease] ELSE Idle]
    /\ promised = [w \in Sites |-> 1] /\ granted = [w \in Sites |-> 1]
    /\ wiped = {} /\ ballots = 1 /\ crashes = 0 /\ newest = 1

Tick ==
    /\ site' = [s \in Sites |-> [site[s] EXCEPT !.timer = Less(@), !.lease = Less(@)]]
    /\ UNCHANGED <<promised, granted, wiped, ballots, crashes, newest>>

(* A site asks itself first. So a witness that has lost its disks finds every vote that it has given at some other site. *)
MayVote(w, s) == w \notin wiped /\ w \notin site[s].votes /\ (w = s \/ s \in site[s].votes)

Candidate(after) == [Idle EXCEPT !.phase = "candidate", !.ballot = ballots + 1, !.after = after]

Force(s) ==
    /\ site[s].phase = "idle" /\ ballots < MaxBallot
    /\ site' = [site EXCEPT ![s] = Candidate(0)] /\ ballots' = ballots + 1
    /\ UNCHANGED <<promised, granted, wiped, crashes, newest>>

(* With to = s, a leader site that gets no more leases tries to go on. *)
HandOver(s, to) ==
    /\ site[s].phase = "leading" /\ (to = s \/ site[to].phase = "idle") /\ ballots < MaxBallot
    /\ site' = [[site EXCEPT ![s] = Idle] EXCEPT ![to] = Candidate(site[s].ballot)] /\ ballots' = ballots + 1
    /\ UNCHANGED <<promised, granted, wiped, crashes, newest>>

Promise(w, s) ==
    /\ site[s].phase = "candidate" /\ MayVote(w, s) /\ promised[w] < site[s].ballot
    /\ promised' = [promised EXCEPT ![w] = site[s].ballot]
    /\ LET isNext == granted[w] <= site[s].after \/ Broken = "trusts-a-handover"
       IN site' = [site EXCEPT ![s].votes = @ \union {w}, ![s].after = IF isNext THEN @ ELSE 0]
    /\ UNCHANGED <<granted, wiped, ballots, crashes, newest>>

Elect(s) ==
    /\ site[s].phase = "candidate" /\ IsMajority(site[s].votes)
    /\ LET wait == IF site[s].after > 0 \/ Broken = "does-not-wait" THEN 0 ELSE Lease
       IN site' = [site EXCEPT ![s].phase = "waiting", ![s].votes = {}, ![s].timer = wait]
    /\ UNCHANGED <<promised, granted, wiped, ballots, crashes, newest>>

Begin(s) ==
    /\ site[s].phase = "waiting" /\ site[s].timer = 0
    /\ site' = [site EXCEPT ![s].phase = "leading"]
    /\ UNCHANGED <<promised, granted, wiped, ballots, crashes, newest>>

(* The site's own grant begins a request, and ends the one before. *)
Grant(w, s) ==
    /\ site[s].phase = "leading" /\ w \notin wiped /\ (w = s \/ MayVote(w, s)) /\ promised[w] <= site[s].ballot
    /\ promised' = [promised EXCEPT ![w] = site[s].ballot] /\ granted' = [granted EXCEPT ![w] = site[s].ballot]
    /\ site' = IF w = s THEN [site EXCEPT ![s].votes = {s}, ![s].timer = Lease] ELSE [site EXCEPT ![s].votes = @ \union {w}]
    /\ UNCHANGED <<wiped, ballots, crashes, newest>>

(* The answers can take any time. *)
Renew(s) ==
    /\ site[s].phase = "leading" /\ IsMajority(site[s].votes)
    /\ LET left == IF Broken = "counts-from-the-answer" THEN Lease ELSE site[s].timer
       IN /\ left > 0
          /\ site' = [site EXCEPT ![s].lease = left, ![s].votes = {}, ![s].timer = 0, ![s].after = 0]
    /\ newest' = Max({newest, site[s].ballot})
    /\ UNCHANGED <<promised, granted, wiped, ballots, crashes>>

Restart(w) ==
    /\ crashes < MaxCrashes /\ crashes' = crashes + 1
    /\ site' = [site EXCEPT ![w] = IF @.phase = "leading" THEN [@ EXCEPT !.votes = {}, !.timer = 0, !.lease = 0] ELSE Idle]
    /\ promised' = IF Broken = "forgets-its-promise" THEN [promised EXCEPT ![w] = 1] ELSE promised
    /\ UNCHANGED <<granted, wiped, ballots, newest>>

Wipe(w) ==
    /\ crashes < MaxCrashes /\ crashes' = crashes + 1 /\ wiped = {}
    /\ site' = [site EXCEPT ![w] = Idle] /\ wiped' = {w}
    /\ promised' = [promised EXCEPT ![w] = 0] /\ granted' = [granted EXCEPT ![w] = 0]
    /\ UNCHANGED <<ballots, newest>>

(* It needs the answers of all others. *)
Recover(w) ==
    /\ w \in wiped /\ wiped' = {}
    /\ \E asked \in (IF Broken = "recovers-from-one-site" THEN {{other} : other \in Sites \ {w}} ELSE {Sites}) :
          /\ promised' = [promised EXCEPT ![w] = Max({promised[other] : other \in asked})]
          /\ granted' = [granted EXCEPT ![w] = Max({granted[other] : other \in asked})]
    /\ UNCHANGED <<site, ballots, crashes, newest>>

Next ==
    \/ Tick
    \/ \E s \in Sites :
          \/ Force(s) \/ Elect(s) \/ Begin(s) \/ Renew(s) \/ Restart(s) \/ Wipe(s) \/ Recover(s)
          \/ \E other \in Sites : HandOver(s, other) \/ Promise(other, s) \/ Grant(other, s)

Spec == Init /\ [][Next]_vars

(* Once a leader site could acknowledge a write, no former one can. *)
OneLeaderSite == \A s \in Sites : Acknowledges(s) => site[s].ballot = newest

(* A site that has skipped the wait needs no history break either: nobody has led since its predecessor. *)
NobodyBetween == \A s \in Sites : site[s].phase = "waiting" /\ site[s].after > 0 => newest <= site[s].after \/ newest > site[s].ballot
=============================================================================
