--------------------------- MODULE ClientHistories ---------------------------
(* A client that comes from another history is told so. One table name at several sites, and one client that moves between them. Sites lag,
   hand over and are promoted by force. A replaced leader site goes on writing, replacing the table and making breaks, so two histories can
   use the same revisions. A lost site is one that takes no further step; no invariant counts on a step of such a site. The client's token
   names the latest forced promotion that it has seen. A watch continues across a forced promotion that has kept all that the client has
   seen. See docs/design/failover.md#clients-from-another-history.
   Assumed: a later forced promotion reads a later time from its clock. *)
EXTENDS Naturals, Sequences

CONSTANTS
    Sites,         \* site 0 leads at first
    Clients,       \* the kinds of client to try, one at a time; see `kind`
    MaxWrites,
    MaxBreaks,     \* how often a leader site may replace the table, or make a break in it
    MaxPromotions, \* how often an operator may promote a site by force
    MaxHandovers,  \* the same for planned promotions
    Bumps,         \* the values of --bump-revision to try
    HasForger,     \* whether somebody sends forged tokens
    Broken         \* the injected bug; "nothing" is the correct system

VARIABLES
    history,  \* site -> the changes of its table
    epoch,    \* site -> the latest epoch that it knows: 10 * the time of a forced promotion + the handovers since
    leader,   \* site -> the leader site of that epoch
    conflict, \* site -> whether it has refused a token of an unknown history in that epoch
    clock,    \* the time, as a revision
    used,     \* how often each bounded action has happened
    kind,     \* "session"; or a watcher that resumes with epoch and chain hash ("hash"), with the epoch ("epoch"), or neither ("revision")
    seen      \* the history that the client has seen. Its token is the last change, and the whole sequence stands for the chain hash

vars == <<history, epoch, leader, conflict, clock, used, kind, seen>>

FirstBreak == 10    \* no break is below this revision
Jump == 2           \* a break advances the revision by at least this much
ForgedEpoch == 99

Max(a, b) == IF a > b THEN a ELSE b
Last(changes) == changes[Len(changes)]
IsPrefix(a, b) == Len(a) <= Len(b) /\ SubSeq(b, 1, Len(a)) = a
Highest(numbers) == CHOOSE n \in numbers : \A other \in numbers : other <= n

Newest(s) == Last(history[s])
Token == Last(seen)
ForcedEpoch(change) == change.epoch \div 10
IsLeaderSite(s) == leader[s] = s
Follows(site, upstream) == IsLeaderSite(upstream) /\ epoch[site] = epoch[upstream] /\ leader[site] = upstream

(* The site has asked its leader site, and has all that it has. A leader site is current, even if it has been replaced. *)
IsCurrent(s) == Follows(s, leader[s]) /\ history[s] = history[leader[s]]

(* The position of the site's latest break; 1 if there is none. *)
LastBreakAt(s) == Highest({1} \union {i \in 1..Len(history[s]) : history[s][i].isBreak})
LastBreak(s) == history[s][LastBreakAt(s)].revision

(* The positions of a revision in the site's history: one, or none. *)
Find(s, revision) == {i \in 1..Len(history[s]) : history[s][i].revision = revision}

-----------------------------------------------------------------------------
(* What a site answers the client:
     "serve"    it reads, writes or delivers events
     "restart"  FAILED_PRECONDITION with a new token, or the end of the watch; the client lists again
     "lag"      UNAVAILABLE, because the site has not caught up
     "unknown"  UNAVAILABLE with UNKNOWN_HISTORY, and the site records a conflict
     "wait"     the watch opens, and waits for its revision *)

(* The rules of 1.0.0-rc.2, which knew no epochs in tokens. *)
IsOldRule == Broken \in {"tokens-have-no-epoch", "watches-have-no-epoch", "reports-progress-at-the-start"}

EpochOf(change) == IF IsOldRule THEN 0 ELSE IF Broken = "counts-planned-promotions" THEN change.epoch ELSE ForcedEpoch(change)

IsAhead(s) == Token.revision > Newest(s).revision
IsFarAhead(s) == Token.revision >= FirstBreak /\ Token.revision >= Newest(s).revision + Jump
HasMissedEpoch(s) == EpochOf(Token) > EpochOf(Newest(s))
IsFromEarlierEpoch(s) == EpochOf(Token) < EpochOf(Newest(s))

(* An incarnation's number begins with the epoch of its creation. One of an earlier epoch that is missing now will never arrive. *)
AwaitsIncarnation(s) == Token.incarnation > Newest(s).incarnation /\ Token.incarnation \div 100 >= Newest(s).epoch

(* The old rule took a higher revision of an earlier incarnation for a recovery that had yet to arrive. *)
GuessesRecovery(s) == IsOldRule /\ Token.incarnation < Newest(s).incarnation /\ IsAhead(s)

(* The site has the token's revision, but in another epoch than the token's. *)
IsReused(s) ==
    IF Broken = "compares-with-the-latest-break"
    THEN IsFromEarlierEpoch(s) /\ Token.revision >= LastBreak(s)
    ELSE \E i \in Find(s, Token.revision) : EpochOf(history[s][i]) # EpochOf(Token)

AnswerToLaterEpoch(s) == IF Broken = "restarts-at-an-unknown-epoch" THEN "restart" ELSE IF IsCurrent(s) THEN "unknown" ELSE "lag"

AnswerToSession(s) ==
    IF HasMissedEpoch(s) THEN AnswerToLaterEpoch(s)
    ELSE IF AwaitsIncarnation(s) \/ GuessesRecovery(s) THEN "lag"
    ELSE IF Token.incarnation # Newest(s).incarnation THEN "restart"
    ELSE IF IsAhead(s) THEN (IF IsFromEarlierEpoch(s) \/ Broken = "takes-lag-for-a-lost-history" THEN "restart" ELSE "lag")
    ELSE IF Find(s, Token.revision) = {} \/ IsReused(s) THEN "restart"
    ELSE "serve"

(* A watch starts at the token's revision + 1. It may start exactly at a break. *)
StartsBeforeBreak(s) == Token.revision + 1 < LastBreak(s)

(* Only promotions lie between the token and the site's newest change. Any other break ends a watch. *)
IsPromotion(s, i) == i > 1 /\ ForcedEpoch(history[s][i]) > ForcedEpoch(history[s][i - 1])

OnlyPromotionsFollow(s) ==
    \A i \in 1..Len(history[s]) : (history[s][i].isBreak /\ history[s][i].revision > Token.revision + 1) => IsPromotion(s, i)

(* Two histories can share a revision only after a break. So below FirstBreak, the revision alone says what the client has seen. *)
IsUnambiguous == kind # "revision" \/ Token.revision < FirstBreak \/ Broken = "trusts-every-bare-revision"

(* What the site can check of the token. A watcher with a chain hash also needs IsPrefix. *)
IsPresent(s) ==
    \/ Broken = "continues-after-a-discarded-write"
    \/ Find(s, Token.revision) # {} /\ (kind = "epoch" => ~IsReused(s))

CrossesPromotions(s) ==
    /\ Broken # "ends-watches-at-every-promotion"
    /\ StartsBeforeBreak(s) /\ IsUnambiguous /\ IsPresent(s)
    /\ OnlyPromotionsFollow(s) \/ Broken = "crosses-every-break"

AnswerToHashWatcher(s) ==
    IF HasMissedEpoch(s) THEN AnswerToLaterEpoch(s)
    ELSE IF IsAhead(s) /\ (IsOldRule \/ (Broken = "resumes-in-the-near-future" /\ ~IsFarAhead(s))) THEN "wait"
    ELSE IF IsAhead(s) THEN (IF IsCurrent(s) THEN "restart" ELSE "lag")
    ELSE IF (StartsBeforeBreak(s) /\ ~CrossesPromotions(s)) \/ ~IsPrefix(seen, history[s]) THEN "restart"
    ELSE "serve"

AnswerToRevisionWatcher(s) ==
    IF IsFarAhead(s) /\ ~IsOldRule THEN (IF IsCurrent(s) THEN "restart" ELSE "lag")
    ELSE IF IsAhead(s) THEN "wait"
    ELSE IF StartsBeforeBreak(s) /\ ~CrossesPromotions(s) THEN "restart"
    ELSE "serve"

AnswerToEpochWatcher(s) ==
    IF HasMissedEpoch(s) THEN AnswerToLaterEpoch(s)
    ELSE IF IsFromEarlierEpoch(s) /\ ~CrossesPromotions(s) THEN "restart"
    ELSE AnswerToRevisionWatcher(s)

Answer(s) ==
    CASE kind = "session" -> AnswerToSession(s)
      [] kind = "hash" -> AnswerToHashWatcher(s)
      [] kind = "epoch" -> AnswerToEpochWatcher(s)
      [] kind = "revision" -> AnswerToRevisionWatcher(s)

(* The revisions that the progress messages of an open watch can name. *)
Progress(s) ==
    IF Answer(s) = "serve" THEN {Newest(s).revision}
    ELSE IF Answer(s) = "wait" /\ Broken = "reports-progress-at-the-start" THEN {Token.revision}
    ELSE {}

-----------------------------------------------------------------------------
(* `offset` is the sum of the --bump-revision values in this history. *)
FirstChange == [revision |-> 1, epoch |-> 0, incarnation |-> 1, offset |-> 0, isBreak |-> FALSE]

Init ==
    /\ history = [s \in Sites |-> <<FirstChange>>]
    /\ epoch = [s \in Sites |-> 0]
    /\ leader = [s \in Sites |-> 0]
    /\ conflict = [s \in Sites |-> FALSE]
    /\ clock = FirstBreak
    /\ used = [writes |-> 0, breaks |-> 0, promotions |-> 0, handovers |-> 0]
    /\ kind \in Clients
    /\ seen = <<FirstChange>>

Add(s, change) == history' = [history EXCEPT ![s] = Append(@, change)]
NextChange(s) == [Newest(s) EXCEPT !.revision = @ + 1, !.isBreak = FALSE]

NextBreak(s, bump) ==
    [Newest(s) EXCEPT !.revision = Max(clock + Newest(s).offset, @ + Jump) + bump, !.offset = @ + bump, !.isBreak = TRUE]

CanWrite(s) == IsLeaderSite(s) /\ ~(Broken = "holds-writes-for-a-token" /\ conflict[s])

Write(s) ==
    /\ CanWrite(s)
    /\ used.writes < MaxWrites
    /\ used' = [used EXCEPT !.writes = @ + 1]
    /\ Add(s, NextChange(s))
    /\ UNCHANGED <<epoch, leader, conflict, clock, kind, seen>>

AddBreak(s, change) ==
    /\ IsLeaderSite(s)
    /\ used.breaks < MaxBreaks
    /\ used' = [used EXCEPT !.breaks = @ + 1]
    /\ clock' = clock + Jump
    /\ Add(s, change)
    /\ UNCHANGED <<epoch, leader, conflict, kind, seen>>

Break(s) == AddBreak(s, NextBreak(s, 0))
Replace(s) == AddBreak(s, [NextBreak(s, 0) EXCEPT !.incarnation = 100 * epoch[s] + clock])

(* Follower sites report their conflicts to the leader site. *)
HasConflict(s) == \E other \in Sites : Follows(other, s) /\ conflict[other]

MayPromote(s) == ~IsLeaderSite(s) \/ (HasConflict(s) /\ Broken # "never-promotes-a-leader-site")
NextForcedEpoch(s) == 10 * (IF Broken = "takes-the-epoch-from-a-token" /\ conflict[s] THEN ForgedEpoch + 1 ELSE clock)

(* `site promote --force`. No other site has to hear of it. *)
Promote(s, bump) ==
    /\ MayPromote(s)
    /\ used.promotions < MaxPromotions
    /\ used' = [used EXCEPT !.promotions = @ + 1]
    /\ epoch' = [epoch EXCEPT ![s] = NextForcedEpoch(s)]
    /\ leader' = [leader EXCEPT ![s] = s]
    /\ conflict' = [conflict EXCEPT ![s] = FALSE]
    /\ clock' = clock + Jump
    /\ Add(s, [NextBreak(s, bump) EXCEPT !.epoch = NextForcedEpoch(s)])
    /\ UNCHANGED <<kind, seen>>

HandOver(s, to) ==
    /\ s # to /\ Follows(to, s) /\ IsCurrent(to)
    /\ used.handovers < MaxHandovers
    /\ used' = [used EXCEPT !.handovers = @ + 1]
    /\ epoch' = [epoch EXCEPT ![s] = @ + 1, ![to] = @ + 1]
    /\ leader' = [leader EXCEPT ![s] = to, ![to] = to]
    /\ conflict' = [conflict EXCEPT ![s] = FALSE, ![to] = FALSE]
    /\ Add(to, [NextChange(to) EXCEPT !.epoch = epoch[s] + 1])
    /\ UNCHANGED <<clock, kind, seen>>

EpochAnnounced(s, from) ==
    /\ epoch[from] > epoch[s]
    /\ epoch' = [epoch EXCEPT ![s] = epoch[from]]
    /\ leader' = [leader EXCEPT ![s] = leader[from]]
    /\ conflict' = [conflict EXCEPT ![s] = FALSE]
    /\ UNCHANGED <<history, clock, used, kind, seen>>

(* The next change; or a snapshot, if the site has diverged. *)
Pull(s, from) ==
    /\ Follows(s, from) /\ history[s] # history[from]
    /\ history' = [history EXCEPT ![s] = IF IsPrefix(@, history[from]) THEN SubSeq(history[from], 1, Len(@) + 1) ELSE history[from]]
    /\ UNCHANGED <<epoch, leader, conflict, clock, used, kind, seen>>

RecordConflict(s) ==
    /\ conflict' = [conflict EXCEPT ![s] = TRUE]
    /\ UNCHANGED <<history, epoch, leader, clock, used, kind, seen>>

(* The client calls any site. "lag" and "wait" change nothing. A restarted session gets a token at the latest break. *)
Call(s) ==
    \/ Answer(s) = "unknown" /\ RecordConflict(s)
    \/ /\ Answer(s) \in {"serve", "restart"}
       /\ seen' = IF kind = "session" /\ Answer(s) = "restart" THEN SubSeq(history[s], 1, LastBreakAt(s)) ELSE history[s]
       /\ UNCHANGED <<history, epoch, leader, conflict, clock, used, kind>>

(* Somebody sends a token with ForgedEpoch. *)
Forge(s) == HasForger /\ IsCurrent(s) /\ RecordConflict(s)

Next ==
    \/ \E s \in Sites : Write(s) \/ Break(s) \/ Replace(s) \/ Call(s) \/ Forge(s)
    \/ \E s \in Sites : \E bump \in Bumps : Promote(s, bump)
    \/ \E s, other \in Sites : HandOver(s, other) \/ EpochAnnounced(s, other) \/ Pull(s, other)

Spec == Init /\ [][Next]_vars

-----------------------------------------------------------------------------
(* The client can call any site at any time, so each invariant is about the answers of all sites. *)

IsInHistory(s) == IsPrefix(seen, history[s])

(* The limit of a watcher that has only a revision: the site has that revision too, or it is in the near future, or just before a break. *)
CannotTell(s) ==
    /\ kind = "revision" /\ Broken # "promises-to-tell-every-watcher"
    /\ Find(s, Token.revision) # {} \/ (IsAhead(s) /\ ~IsFarAhead(s)) \/ Token.revision + 1 = LastBreak(s)

(* A site serves a client only if it has all that the client has seen, and a session only in the same incarnation. *)
NoSilentSwitch ==
    \A s \in Sites : Answer(s) = "serve" =>
        \/ IsInHistory(s) /\ (kind = "session" => Token.incarnation = Newest(s).incarnation)
        \/ CannotTell(s)

(* No kind of watcher crosses a break after a discarded write, not even one that has only a revision. None crosses a restore. *)
CrossesOnlyInHistory ==
    \A s \in Sites : (kind # "session" /\ Answer(s) = "serve" /\ StartsBeforeBreak(s)) => IsInHistory(s) /\ OnlyPromotionsFollow(s)

(* A forced promotion that has kept all that a watcher has seen does not end its watch. *)
SurvivorsContinue ==
    \A s \in Sites : (kind # "session" /\ IsUnambiguous /\ IsInHistory(s) /\ OnlyPromotionsFollow(s)) => Answer(s) = "serve"

(* Only a later forced promotion, or a later incarnation in the same history, restarts a session. Only a later break ends a watch. Lag and
   planned promotions do neither. Without an epoch, a watcher can be sent back to a replaced leader site. *)
RestartsOnlyForward ==
    \A s \in Sites : (Answer(s) = "restart" /\ kind # "revision") =>
        \/ ForcedEpoch(Newest(s)) > ForcedEpoch(Token)
        \/ IsInHistory(s) /\ IF kind = "session" THEN Newest(s).incarnation > Token.incarnation ELSE LastBreak(s) > Token.revision

(* A site that has caught up neither waits nor blames lag: it serves the client, restarts it, or names the cause. *)
NoSilentWait == \A s \in Sites : (IsCurrent(s) /\ Answer(s) \in {"lag", "wait"}) => CannotTell(s)

ProgressIsReal == kind # "session" => \A s \in Sites : \A revision \in Progress(s) : Find(s, revision) # {}

(* Whichever sites are lost, a promotion of one that remains frees a refused client. The operator can promote a follower site at any time,
   and a leader site once it has recorded the refusal. The new epoch outranks the token. In such an epoch, every site that has caught up
   serves or restarts the client. *)
ClientsRecover ==
    \A s \in Sites : ~CannotTell(s) =>
        /\ (Answer(s) = "unknown" /\ conflict[s]) => MayPromote(leader[s])
        /\ (IsLeaderSite(s) /\ Answer(s) \notin {"serve", "restart"}) => Answer(s) = "unknown"
        /\ NextForcedEpoch(s) \div 10 > ForcedEpoch(Token)
        /\ (IsCurrent(s) /\ ForcedEpoch(Newest(s)) > ForcedEpoch(Token)) => Answer(s) \in {"serve", "restart"}

(* A token holds no write, and chooses no epoch. *)
TokensAreOnlyClaims == \A s \in Sites : (IsLeaderSite(s) => CanWrite(s)) /\ epoch[s] < 10 * clock
=============================================================================
