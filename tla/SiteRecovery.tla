---------------------------- MODULE SiteRecovery ----------------------------
(* What happens between a disaster and the next write: SiteEpochs, extended by the state machine of Leadership/RecoveryState.cs, whose names
   it uses. A site is one node with one table, and every site may be promoted. The witnesses are one voter; Witnesses has the detail.

   Assumptions. For each, tla/models has a model "promises-..." that shows what fails without it.
   1. Clocks are right: the time of day is above all revisions and epoch numbers so far.
   2. If old disks are not recognized as a copy, a site that knows their epoch answers at the start, and then still has newer data.
      A refusal that is withdrawn is no such answer, because the site that has the data can then time out. The loss "unnoticed-disks"
      drops this assumption. Revisions can then be used twice, but the site still holds writes once another reports that it is ahead.
   3. If such disks lack a handover to their own site, the site hears of that epoch before its startup check ends. *)
EXTENDS SiteEpochs, Integers, TLC

CONSTANTS
    SiteCount,
    Losses,       \* what can happen to a leader site: a subset of {"copy", "old-disks", "unnoticed-disks", "rebuild"}
    MaxLosses,
    MaxFailures,  \* crashes and failed phases
    MaxHandovers,
    HasWitnesses,
    HasRefusals,  \* whether sites can take the leader site's rights away
    HasGoLeader   \* whether site 0 runs Go Regatta, which only writes

VARIABLES
    node,          \* site -> its RecoveryState and StartupFacts
    running,       \* the sites that exist
    recoveredFrom, \* the epoch on the disk from which a site was rebuilt
    promised,      \* the witnesses refuse epochs below this one
    clock,         \* advances whenever it is read
    count,         \* how many losses, failures and handovers there were
    ghost          \* what has happened, for the assumptions and invariants; see NoHistory

fleetVars == <<running, recoveredFrom>>
recoveryVars == <<node, fleetVars, promised, clock, count, ghost>>
allVars == <<vars, recoveryVars>>

RebuiltId == -1 \* a rebuilt site has a new id, which loses every tie of epochs
AllSites == RebuiltId..(SiteCount - 1)
RegattaSites == IF HasGoLeader THEN running \ {0} ELSE running
Peers(s) == RegattaSites \ {s}

Max(numbers) == CHOOSE n \in numbers : \A other \in numbers : other <= n
Prefixes(changes) == {SubSeq(changes, 1, n) : n \in 0..Len(changes)}
EpochsIn(changes) == {changes[i] : i \in {j \in 1..Len(changes) : IsEpoch(changes[j])}}
Outranks(a, b) == Rank(a) > Rank(b)
Now == clock + 10
EpochClock == Now \* the code counts epochs in seconds, and revisions in smaller units

(* A change with the field "break" jumps to that revision. Every other change takes the next one. *)
BreakIndex(changes) == Max({0} \union {i \in 1..Len(changes) : "break" \in DOMAIN changes[i]})
LastBreak(changes) == LET i == BreakIndex(changes) IN IF i = 0 THEN 0 ELSE changes[i].break
Revision(changes) == LastBreak(changes) + Len(changes) - BreakIndex(changes)
IsAhead(remote, local) == Revision(remote) > Revision(local) /\ EpochOf(remote) = EpochOf(local)
IsNewer(remote, local) == remote # local /\ (Outranks(EpochOf(remote), EpochOf(local)) \/ IsAhead(remote, local))

(* The RecoveryRecord is a change of the catalogue with the field "floor". The floor is 0 if the same change begins an epoch. *)
RecordIndex(s) == Max({0} \union {i \in 1..Len(catalogue[s]) : "floor" \in DOMAIN catalogue[s][i]})
BreakFloor(s) == LET i == RecordIndex(s) IN IF i = 0 THEN 0 ELSE catalogue[s][i].floor

IsRecovered(s) == s = RebuiltId /\ LatestEpoch(s) = recoveredFrom
ClaimsLeadership(s) == IsLeaderSite(s) \/ IsRecovered(s)
IsAutomatic(cause) == cause \in {"RebuiltSite", "OldData"}

(* isCopy and the objections among the responses are on disk. The rest is lost in a crash. *)
ReadyNode ==
    [startupBlock |-> "None", phase |-> "Idle", cause |-> "None", votedEpoch |-> FirstEpoch,
     isCopy |-> FALSE, responses |-> [s \in Sites |-> "Silent"], surveyEpoch |-> FirstEpoch]
StartingNode == [ReadyNode EXCEPT !.startupBlock = "AskingSites"]

NoCounts == [losses |-> 0, failures |-> 0, handovers |-> 0]
NoHistory ==
    [revisions |-> {},                            \* of the acknowledged writes
     recoveries |-> {},                           \* the epoch and time of each loss and each committed record
     objections |-> {},                           \* those that were not withdrawn
     automaticEpochs |-> {},
     announced |-> [s \in Sites |-> FirstEpoch],  \* the latest epoch that was announced to the site's present disks
     informed |-> [s \in Sites |-> {}],           \* the sites that knew a later epoch at its start, and did not time out
     needsResponse |-> {},                        \* the sites that must not time out until an objection is final
     olderHandovers |-> [s \in Sites |-> {}],     \* those to the site from before its copy id, until it has recovered in them
     mayFork |-> FALSE,                           \* a site has started from old disks, and need not notice that at its start
     mayDiscard |-> FALSE]                        \* a recovery has skipped newer data, or has no catch-up

RecoveryInit ==
    /\ Init
    /\ node = [s \in Sites |-> ReadyNode]
    /\ running = Sites \ {RebuiltId} /\ recoveredFrom = FirstEpoch /\ promised = FirstEpoch /\ clock = 0
    /\ count = NoCounts /\ ghost = NoHistory

-----------------------------------------------------------------------------
(* WriteGate and TableMarkerProposer *)

IsReservedByOther(s) == \E other \in Peers(s) : node[other].phase \in {"FinalCatchUp", "RequestVotes"}
HasLease(s) == HasWitnesses => ~Outranks(promised, AppliedEpoch(s)) /\ ~IsReservedByOther(s)

(* The code knows such a handover by the copy id of one of the site's nodes, which the catalogue then lacks. *)
MustCheckHandover(s) ==
    /\ IsLeaderSite(s) /\ AppliedEpoch(s) \in ghost.olderHandovers[s]
    /\ ~(node[s].isCopy /\ node[s].startupBlock # "None")
    /\ Broken # "trusts-a-replayed-handover"

SiteBlock(s) ==
    IF ~IsLeaderSite(s) THEN "NotLeaderSite"
    ELSE IF MustCheckHandover(s) THEN "AskingSites"
    ELSE IF node[s].startupBlock # "None" /\ Broken # "writes-before-it-asks" THEN node[s].startupBlock
    ELSE IF HasLease(s) THEN "None" ELSE "NoLease"

TableBlock(s) ==
    IF ~HasEnteredEpoch(s) THEN "AwaitingEpoch" ELSE IF LastBreak(table[s]) < BreakFloor(s) THEN "AwaitingBreak" ELSE "None"

CanWrite(s) == SiteBlock(s) = "None" /\ TableBlock(s) \in {"None", IF Broken = "writes-before-the-break" THEN "AwaitingBreak" ELSE "None"}

ApplyWrite(s) ==
    /\ Write(s)
    /\ ghost' = [ghost EXCEPT !.revisions = @ \union {Revision(table[s]) + 1}]
    /\ UNCHANGED <<node, fleetVars, promised, clock, count>>

ClientWrite(s) == CanWrite(s) /\ ApplyWrite(s)

MustEnterEpoch(s) == AppliedEpoch(s).by = s /\ Outranks(AppliedEpoch(s), EpochOf(table[s]))
IsEnteringOwnEpoch(s) == LatestEpoch(s).by = s /\ (AppliedEpoch(s) # LatestEpoch(s) \/ MustEnterEpoch(s))
MightLackWrites(s) == IsForced(AppliedEpoch(s)) \/ node[s].isCopy
MarkerFor(s) ==
    IF node[s].startupBlock # "None" /\ ~(node[s].phase = "CommitFloors" /\ IsLeaderSite(s))
       /\ Broken # "marks-before-the-startup-check" THEN "None"
    ELSE IF ~IsForced(AppliedEpoch(s)) /\ AppliedEpoch(s) # LatestEpoch(s) THEN "None"
    ELSE IF MustCheckHandover(s) THEN "None"
    ELSE IF MustEnterEpoch(s)
    THEN IF MightLackWrites(s) /\ Broken # "enters-the-epoch-without-a-break" THEN "EpochAndBreak" ELSE "Epoch"
    ELSE IF TableBlock(s) = "AwaitingBreak" /\ IsLeaderSite(s) THEN "Break" ELSE "None"

(* A proposal that fails changes nothing, so it is a stuttering step. *)
ApplyMarker(s) ==
    LET marker == MarkerFor(s)
        jump == [break |-> IF Broken = "promises-to-survive-a-slow-clock" THEN Revision(table[s]) + 1 ELSE Now]
        change == CASE marker = "Epoch" -> AppliedEpoch(s) [] marker = "Break" -> jump [] OTHER -> AppliedEpoch(s) @@ jump
    IN /\ marker # "None"
       /\ marker = "Epoch" /\ ~IsForced(AppliedEpoch(s)) => AcceptsWrites(s)
       /\ Broken = "tries-the-marker-once" => node[s].phase = "Announce"
       /\ table' = [table EXCEPT ![s] = Append(@, change)]
       /\ clock' = IF marker = "Epoch" THEN clock ELSE Now
       /\ UNCHANGED <<catalogue, announced, surplus, acknowledged, promotions, node, fleetVars, promised, count, ghost>>

-----------------------------------------------------------------------------
(* How a recovery begins: StartupSiteSurvey, StartupCheck and the operator *)

IsStarting(s) == node[s].startupBlock # "None" /\ node[s].phase = "Idle"

(* The survey starts again when the epoch changes. Only a refusal still counts. *)
ResponseOf(s, other) == LET r == node[s].responses[other] IN IF r = "Refusal" \/ node[s].surveyEpoch = AppliedEpoch(s) THEN r ELSE "Silent"
SitesWith(s, response) == {other \in Peers(s) : ResponseOf(s, other) = response}
IsNewerTable(remote, s, local) == EpochOf(remote) = AppliedEpoch(s) /\ Revision(remote) > Revision(local)
AwaitsHandover(s) == ~HasEnteredEpoch(s) /\ ~IsForced(AppliedEpoch(s))

InventoryOf(other) == [latest |-> LatestEpoch(other), catalogue |-> catalogue[other], table |-> table[other]]

(* A later epoch that cannot be verified is a refusal. One that can is the step EpochAnnounced. *)
Responses(s, remote) ==
    IF Outranks(remote.latest, LatestEpoch(s)) THEN {"Refusal"}
    ELSE IF ~IsAhead(remote.catalogue, catalogue[s]) /\ IsNewerTable(remote.table, s, table[s]) /\ AwaitsHandover(s)
         THEN (IF Broken = "compares-before-the-handover" THEN {"Consent"} ELSE {})
    ELSE {IF IsAhead(remote.catalogue, catalogue[s]) \/ IsNewerTable(remote.table, s, table[s]) THEN "Ahead" ELSE "Consent"}
         \union (IF HasRefusals THEN {"Refusal"} ELSE {})

HandoversTo(s) == {epoch \in UNION {EpochsIn(catalogue[other]) : other \in running} : epoch.site = s /\ ~IsForced(epoch)}
LacksOwnHandover(s) == \E epoch \in HandoversTo(s) : Outranks(epoch, LatestEpoch(s))

(* Only an objection that cannot be withdrawn meets assumption 2. A later epoch is withdrawn if another loss erases it, or if it leads back
   to this site. *)
IsFinal(s, other, response) ==
    response = "Ahead" \/ (Outranks(LatestEpoch(other), LatestEpoch(s)) /\ count.losses = MaxLosses /\ ~LacksOwnHandover(s))

Respond(s, other, response) ==
    LET objection == [to |-> s, from |-> other, epoch |-> AppliedEpoch(s)]
        objects == response = "Refusal" \/ (response = "Ahead" /\ ~IsRecovered(s))
    IN /\ IsStarting(s) /\ ClaimsLeadership(s)
       /\ node' = [node EXCEPT ![s].responses = [p \in Sites |-> IF p = other THEN response ELSE ResponseOf(s, p)],
                               ![s].surveyEpoch = AppliedEpoch(s)]
       /\ ghost' = [ghost EXCEPT !.objections = IF objects THEN @ \union {objection} ELSE @ \ {objection},
                                 !.informed[s] = IF Outranks(LatestEpoch(other), AppliedEpoch(s)) THEN @ ELSE @ \ {other},
                                 !.needsResponse = IF objects /\ IsFinal(s, other, response) THEN @ \ {s} ELSE @]
       /\ UNCHANGED <<vars, fleetVars, promised, clock, count>>

Survey(s, other) ==
    /\ IsStarting(s) /\ ResponseOf(s, other) \in {"Silent", "Refusal"}
    /\ \E response \in Responses(s, InventoryOf(other)) : Respond(s, other, response)

(* NewerDataReporter: a site that has timed out at the start is ahead. The code keeps this hold apart from the startup block. *)
Report(s, other) ==
    /\ ghost.mayFork /\ IsLeaderSite(s) /\ node[s].startupBlock = "None" /\ node[s].phase = "Idle"
    /\ "Ahead" \in Responses(s, InventoryOf(other))
    /\ node' = IF Broken = "listens-only-at-the-start" THEN node
               ELSE [node EXCEPT ![s].startupBlock = "NewerDataElsewhere", ![s].responses[other] = "Ahead",
                                 ![s].surveyEpoch = AppliedEpoch(s)]
    /\ ghost' = [ghost EXCEPT !.objections = @ \union {[to |-> s, from |-> other, epoch |-> AppliedEpoch(s)]}]
    /\ UNCHANGED <<vars, fleetVars, promised, clock, count>>

Begin(state, cause) ==
    [state EXCEPT !.cause = cause,
                  !.phase = IF cause = "OldData" /\ Broken # "old-data-begins-an-epoch" THEN "CommitFloors" ELSE "Validate"]

BeginAutomatic(state, cause) ==
    [Begin(state, cause) EXCEPT !.startupBlock = IF Broken = "unblocks-before-the-commit" THEN "None" ELSE "Recovering",
                                !.isCopy = @ /\ Broken # "forgets-the-copy-before-the-commit"]

ReasonToWait(s, hasTimedOut) ==
    IF SitesWith(s, "Refusal") # {} /\ ~(Broken = "takes-a-refusal-for-silence" /\ hasTimedOut) THEN "RefusedBySite"
    ELSE IF SitesWith(s, "Silent") # {} /\ ~hasTimedOut THEN "AskingSites"
    ELSE IF SitesWith(s, "Ahead") # {} /\ IsLeaderSite(s) /\ Broken # "overrules-newer-data" THEN "NewerDataElsewhere"
    ELSE "None"

HasLiveLeaderSite(s) == \E other \in running \ {s} : IsLeaderSite(other)

MightWrite(s) ==
    \/ LatestEpoch(s).site = s
    \/ IsEnteringOwnEpoch(s) /\ node[s].isCopy /\ Broken # "hands-over-from-a-copy"
    \/ ~IsEnteringOwnEpoch(s) /\ Broken # "trusts-the-disks-of-a-follower" /\ ~HasLiveLeaderSite(s)

DecideStartup(s, hasTimedOut) ==
    IF ~ClaimsLeadership(s) THEN (IF MightWrite(s) THEN node[s] ELSE ReadyNode)
    ELSE IF Broken = "trusts-its-own-promotion" /\ IsForced(AppliedEpoch(s)) THEN ReadyNode
    ELSE IF ReasonToWait(s, hasTimedOut) # "None" THEN [node[s] EXCEPT !.startupBlock = ReasonToWait(s, hasTimedOut)]
    ELSE IF IsRecovered(s) THEN BeginAutomatic(node[s], "RebuiltSite")
    ELSE IF node[s].isCopy \/ SitesWith(s, "Ahead") # {} THEN BeginAutomatic(node[s], "OldData")
    ELSE ReadyNode

MayTimeOut(s) == s \notin ghost.needsResponse \/ Broken = "promises-to-need-no-response" \* assumption 2

StartupChecked(s) ==
    /\ IsStarting(s)
    /\ Broken = "does-not-retry" => node[s].startupBlock # "Recovering"
    /\ \E hasTimedOut \in {FALSE, MayTimeOut(s)} :
        /\ node' = [node EXCEPT ![s] = DecideStartup(s, hasTimedOut)]
        /\ ghost' = [ghost EXCEPT !.informed[s] = IF hasTimedOut THEN @ \ SitesWith(s, "Silent") ELSE @,
                                  !.mayDiscard = @ \/ (HasWitnesses /\ node'[s].cause = "OldData")]
    /\ UNCHANGED <<vars, fleetVars, promised, clock, count>>

RestartCheck(s) ==
    /\ node[s].phase = "Idle"
    /\ node' = [node EXCEPT ![s].isCopy = TRUE, ![s].startupBlock = IF node[s].startupBlock = "None" THEN "AskingSites" ELSE @]
    /\ UNCHANGED <<vars, fleetVars, promised, clock, count, ghost>>

HandoverChecked(s) == MustCheckHandover(s) /\ RestartCheck(s)

ForgetCopy(s) ==
    /\ node[s].isCopy /\ node[s].startupBlock = "None"
    /\ Broken = "forgets-the-copy-before-the-break" \/ (LastBreak(table[s]) >= BreakFloor(s) /\ ~IsEnteringOwnEpoch(s))
    /\ node' = [node EXCEPT ![s].isCopy = FALSE]
    /\ UNCHANGED <<vars, fleetVars, promised, clock, count, ghost>>

(* regatta site promote, at any site and time. This includes both choices after NewerDataElsewhere: a catch-up from the site that is
   ahead keeps its writes, and one that skips that site discards them. *)
Requested(s) ==
    /\ node[s].phase = "Idle"
    /\ promotions + Cardinality({other \in running : node[other].phase \notin {"Idle", "Announce"} /\ ~IsAutomatic(node[other].cause)})
        < MaxPromotions
    /\ \E cause \in {IF CanWrite(s) THEN "Repromotion" ELSE "ForcedPromotion"}
                    \union (IF HasGoLeader /\ AppliedEpoch(s) = FirstEpoch THEN {"GoTakeover"} ELSE {}) :
        node' = [node EXCEPT ![s] = Begin(@, cause)]
    /\ UNCHANGED <<vars, fleetVars, promised, clock, count, ghost>>

-----------------------------------------------------------------------------
(* The phases: RecoveryDriver and CatalogueEpochWriter *)

NeedsVotes == HasWitnesses \* in the code, an operator can also dismiss them

NextPhase(phase, cause) ==
    LET afterCatchUp == IF NeedsVotes THEN "ReserveLease" ELSE "CommitEpoch" IN
    CASE phase = "Validate" -> IF cause = "GoTakeover" THEN "DrainGoRegatta" ELSE IF cause = "Repromotion" THEN afterCatchUp ELSE "CatchUp"
      [] phase = "CatchUp" -> afterCatchUp
      [] phase = "ReserveLease" -> IF cause = "Repromotion" \/ Broken = "skips-the-final-catch-up" THEN "RequestVotes" ELSE "FinalCatchUp"
      [] phase = "FinalCatchUp" -> IF Broken = "commits-without-votes" THEN "CommitEpoch" ELSE "RequestVotes"
      [] phase \in {"RequestVotes", "DrainGoRegatta"} -> "CommitEpoch"
      [] phase = "CommitEpoch" -> "Announce"
      [] OTHER -> "Idle"

PhaseCompleted(state) ==
    LET next == NextPhase(state.phase, state.cause) IN
    IF state.phase \in {"CommitEpoch", "CommitFloors", "Announce"}
    THEN [ReadyNode EXCEPT !.phase = next, !.isCopy = state.isCopy]
    ELSE [state EXCEPT !.phase = next]
PhaseFailed(state) == [state EXCEPT !.phase = "Idle", !.cause = "None", !.votedEpoch = FirstEpoch]

MustYield(s, rival) ==
    \/ node[s].cause = "Repromotion" /\ ~IsLeaderSite(s)
    \/ node[s].cause = "RebuiltSite" /\ ~IsRecovered(s) /\ Broken # "does-not-yield"
    \/ /\ node[s].cause \in {"RebuiltSite", "Repromotion"} /\ Broken # "ignores-a-rival"
       /\ Outranks(rival, LatestEpoch(s)) /\ rival.site # s

HighestEpoch(s) == LaterEpoch(EpochOf(table[s]), promised)
ChooseEpoch(s) ==
    LET next == Max({LatestEpoch(s).number, EpochOf(table[s]).number, IF NeedsVotes THEN promised.number + 1 ELSE 0}) + 1
        number == CASE node[s].cause = "GoTakeover" -> 1
                    [] node[s].cause = "RebuiltSite" /\ Broken # "a-rebuilt-site-uses-the-clock" -> next
                    [] OTHER -> Max({next, EpochClock})
    IN [number |-> number, site |-> s, by |-> s]

HasVotes(s) == node[s].votedEpoch # FirstEpoch
EpochToCommit(s) == IF HasVotes(s) THEN node[s].votedEpoch ELSE ChooseEpoch(s)

MustAbort(s) ==
    CASE node[s].phase = "ReserveLease" -> MustYield(s, promised)
      [] node[s].phase = "RequestVotes" -> MustYield(s, HighestEpoch(s))
      [] node[s].phase = "CommitEpoch" ->
            MustYield(s, IF HasVotes(s) THEN FirstEpoch ELSE HighestEpoch(s)) \/ ~Outranks(EpochToCommit(s), AppliedEpoch(s))
      [] OTHER -> node[s].phase = "CommitFloors" /\ AppliedEpoch(s).site # s

IsCatchingUp(s) == node[s].phase \in {"CatchUp", "FinalCatchUp"}

(* NewerDataFetcher: a site that holds writes gives up what it has written on its old disks. *)
Prevails(s, other) == ghost.mayFork /\ IsLeaderSite(s) /\ ResponseOf(s, other) = "Ahead"

(* The catalogue comes first. Otherwise only a table of an earlier epoch is replaced; any other conflict needs --skip-sites. *)
CatchUp(s, other) ==
    /\ IsCatchingUp(s)
    /\ IF IsNewer(catalogue[other], catalogue[s])
       THEN /\ IsPrefix(catalogue[s], catalogue[other]) \/ (Prevails(s, other) /\ IsAhead(catalogue[other], catalogue[s]))
            /\ catalogue' = [catalogue EXCEPT ![s] = catalogue[other]]
            /\ UNCHANGED <<table, surplus>>
       ELSE /\ IsNewer(table[other], table[s])
            /\ EpochOf(table[s]) = EpochOf(table[other]) => IsPrefix(table[s], table[other]) \/ Prevails(s, other)
            /\ table' = [table EXCEPT ![s] = table[other]]
            /\ surplus' = [surplus EXCEPT ![s] = @ \union (Writes(table[s]) \ Writes(table[other]))]
            /\ UNCHANGED catalogue
    /\ UNCHANGED <<announced, acknowledged, promotions, recoveryVars>>

(* The phases that store nothing. A catch-up can end at any time, because sites can be silent or skipped. So can the announcement. *)
CompletePhase(s) ==
    /\ node[s].phase \in {"Validate", "DrainGoRegatta", "CatchUp", "ReserveLease", "FinalCatchUp", "Announce"}
    /\ node[s].phase = "DrainGoRegatta" => table[s] = table[0]
    /\ node[s].phase = "ReserveLease" => ~IsReservedByOther(s)
    /\ node' = [node EXCEPT ![s] = PhaseCompleted(@)]
    /\ ghost' = [ghost EXCEPT !.mayDiscard = @ \/ (HasWitnesses /\ IsCatchingUp(s) /\ \E p \in Peers(s) : IsNewer(table[p], table[s]))]
    /\ UNCHANGED <<vars, fleetVars, promised, clock, count>>

RequestVotes(s) ==
    /\ node[s].phase = "RequestVotes"
    /\ promised' = ChooseEpoch(s) /\ clock' = Now
    /\ node' = [node EXCEPT ![s] = [PhaseCompleted(@) EXCEPT !.votedEpoch = promised']]
    /\ UNCHANGED <<vars, fleetVars, count, ghost>>

CountFailure == count.failures < MaxFailures /\ count' = [count EXCEPT !.failures = @ + 1]

RecordOf(s) == IF node[s].phase = "CommitEpoch" THEN EpochToCommit(s) @@ [floor |-> 0] ELSE [floor |-> Now]

ApplyRecord(s, record, cause) ==
    LET epoch == EpochOf(Append(catalogue[s], record)) IN
    /\ catalogue' = [catalogue EXCEPT ![s] = Append(@, record)]
    /\ promotions' = IF IsAutomatic(cause) THEN promotions ELSE promotions + 1
    /\ ghost' = [ghost EXCEPT !.recoveries = @ \union {[epoch |-> epoch, time |-> Now]},
                              !.automaticEpochs = IF IsEpoch(record) /\ IsAutomatic(cause) THEN @ \union {epoch} ELSE @,
                              !.informed[s] = IF IsAutomatic(cause) THEN @ ELSE {},
                              !.needsResponse = @ \ {s},
                              !.olderHandovers[s] = @ \ {AppliedEpoch(s)},
                              !.mayDiscard = @ \/ (HasWitnesses /\ cause = "Repromotion")]
    /\ clock' = Now
    /\ UNCHANGED <<table, announced, surplus, acknowledged, fleetVars, promised>>

(* The phase can fail although its entry is committed. *)
Commit(s) ==
    /\ node[s].phase \in {"CommitEpoch", "CommitFloors"}
    /\ ApplyRecord(s, RecordOf(s), node[s].cause)
    /\ \/ node' = [node EXCEPT ![s] = PhaseCompleted(@)] /\ UNCHANGED count
       \/ node' = [node EXCEPT ![s] = PhaseFailed(@)] /\ CountFailure

Abort(s) == node' = [node EXCEPT ![s] = PhaseFailed(@)] /\ UNCHANGED <<vars, fleetVars, promised, clock, ghost>>

PerformPhase(s) == IF MustAbort(s) THEN Abort(s) /\ UNCHANGED count ELSE CompletePhase(s) \/ RequestVotes(s) \/ Commit(s)

-----------------------------------------------------------------------------
(* Faults *)

FailPhase(s) == node[s].phase # "Idle" /\ CountFailure /\ Abort(s)

InformedSites(s, epoch) == IF epoch.site = s THEN {other \in Peers(s) : Outranks(LatestEpoch(other), epoch)} ELSE {}

IsStored(response) == (response = "Refusal" /\ Broken # "forgets-a-refusal") \/ (response = "Ahead" /\ Broken # "forgets-newer-data")

Crash(s) ==
    /\ CountFailure
    /\ announced' = IF Broken = "forgets-an-announcement" THEN [announced EXCEPT ![s] = FirstEpoch] ELSE announced
    /\ LET stored == [other \in Sites |-> IF IsStored(node[s].responses[other]) THEN node[s].responses[other] ELSE "Silent"] IN
        node' = [node EXCEPT ![s] =
            [StartingNode EXCEPT !.isCopy = node[s].isCopy, !.responses = stored, !.surveyEpoch = node[s].surveyEpoch]]
    /\ ghost' = [ghost EXCEPT !.informed[s] = InformedSites(s, LatestEpoch(s))]
    /\ UNCHANGED <<catalogue, table, surplus, acknowledged, promotions, fleetVars, promised, clock>>

HasOwnWrite(other, s) == IsForced(AppliedEpoch(s)) \/ ~IsEpoch(table[other][Len(table[other])])
IsAssumed(loss, s, oldCatalogue, oldTable) ==
    CASE loss = "rebuild" -> EpochOf(oldCatalogue).site = s /\ RebuiltId \notin running
      [] loss = "copy" -> s \in {AppliedEpoch(s).site, AppliedEpoch(s).by}
      [] loss = "unnoticed-disks" -> IsLeaderSite(s) /\ oldCatalogue = catalogue[s] /\ EpochOf(oldTable) = EpochOf(table[s])
      [] loss = "old-disks" -> \* assumption 2
            /\ IsLeaderSite(s) /\ \E other \in Peers(s) : IsNewerTable(table[other], s, oldTable) /\ HasOwnWrite(other, s)
                                                        /\ AppliedEpoch(other) = AppliedEpoch(s)

StartWithData(s, id, loss, oldCatalogue, oldTable) ==
    LET epoch == EpochOf(oldCatalogue) IN
    /\ count' = [count EXCEPT !.losses = @ + 1]
    /\ running' = (running \ {s}) \union {id}
    /\ recoveredFrom' = IF loss = "rebuild" THEN epoch ELSE recoveredFrom
    /\ catalogue' = [catalogue EXCEPT ![s] = <<>>, ![id] = oldCatalogue]
    /\ table' = [table EXCEPT ![s] = <<>>, ![id] = oldTable]
    /\ announced' = [announced EXCEPT ![s] = FirstEpoch]
    /\ node' = [node EXCEPT ![s] = ReadyNode, ![id] = [StartingNode EXCEPT !.isCopy = (loss = "copy")]]
    /\ ghost' = [ghost EXCEPT
        !.recoveries = IF AppliedEpoch(s).site = s THEN @ \union {[epoch |-> AppliedEpoch(s), time |-> clock]} ELSE @,
        !.objections = {objection \in @ : objection.to # s},
        !.announced[s] = FirstEpoch,
        !.mayFork = @ \/ loss = "unnoticed-disks",
        !.olderHandovers[s] = IF loss = "copy" THEN {handover \in HandoversTo(s) : Outranks(handover, epoch)} ELSE {},
        !.informed = [other \in Sites |-> IF other = id THEN InformedSites(s, epoch) ELSE @[other] \ {s}],
        !.needsResponse = IF loss = "old-disks" THEN @ \union {s} ELSE @ \ {s}]
    /\ UNCHANGED <<surplus, acknowledged, promotions, promised, clock>>

(* The site starts with an earlier state of its catalogue and of its table. *)
LoseData(s) ==
    /\ count.losses < MaxLosses
    /\ \E loss \in Losses, oldCatalogue \in Prefixes(catalogue[s]), oldTable \in Prefixes(table[s]) :
        /\ IsAssumed(loss, s, oldCatalogue, oldTable)
        /\ StartWithData(s, IF loss = "rebuild" THEN RebuiltId ELSE s, loss, oldCatalogue, oldTable)

-----------------------------------------------------------------------------
(* The steps of SiteEpochs between two sites *)

HandOver(s, successor) ==
    /\ count.handovers < MaxHandovers /\ count' = [count EXCEPT !.handovers = @ + 1]
    /\ CanWrite(s) /\ Appoint(s, successor)
    /\ promised' = IF HasWitnesses THEN EpochOf(catalogue'[s]) ELSE promised
    /\ ghost' = [ghost EXCEPT !.informed[successor] = {}]
    /\ UNCHANGED <<node, fleetVars, clock>>

Gossip(s, other) ==
    /\ EpochAnnounced(s, other)
    /\ ghost' = [ghost EXCEPT !.announced[s] = LaterEpoch(@, LatestEpoch(other))]
    /\ UNCHANGED <<node, fleetVars, promised, clock, count>>

Replicate(s, other) ==
    /\ \/ catalogue[s] # catalogue[other] /\ ~IsLeaderSite(s) /\ PullCatalogue(s, other)
       \/ table[s] # table[other] /\ ~(IsLeaderSite(s) /\ HasEnteredEpoch(s)) /\ PullTable(s, other)
          /\ (s \in ghost.needsResponse => table'[s] # table[other]) \* assumption 2
    /\ UNCHANGED recoveryVars

(* Assumption 2: a second loss does not erase the newer data before the first one is noticed. *)
HasAwaitedData(s) ==
    \E waiting \in running : (waiting \in ghost.needsResponse \/ s \in SitesWith(waiting, "Ahead")) /\ IsNewer(table[s], table[waiting])

(* Assumption 2: a site still has newer data, and knows its epoch. A promotion that has failed can have fetched all of it. *)
LacksAwaitedData(s) ==
    /\ s \in ghost.needsResponse
    /\ ~\E other \in Peers(s) : IsNewer(table[other], table[s]) /\ ~Outranks(EpochOf(table[other]), LatestEpoch(other))

(* Assumption 3. In the other cases, the startup check waits anyway. *)
MissesOwnHandover(s) ==
    /\ s \in ghost.needsResponse
    /\ ClaimsLeadership(s) \/ IsEnteringOwnEpoch(s) \/ HasLiveLeaderSite(s)
    /\ LacksOwnHandover(s)
    /\ Broken # "promises-to-notice-a-former-handover"

MayCheckStartup(s) == ~LacksAwaitedData(s) /\ ~MissesOwnHandover(s)

RecoveryNext ==
    \/ \E s \in running : ClientWrite(s)
    \/ \E s \in RegattaSites :
        \/ MayCheckStartup(s) /\ StartupChecked(s)
        \/ HandoverChecked(s) \/ ForgetCopy(s) \/ Requested(s) \/ PerformPhase(s) \/ ApplyMarker(s)
        \/ FailPhase(s) \/ Crash(s) \/ (~HasAwaitedData(s) /\ LoseData(s))
        \/ \E other \in Peers(s) : Survey(s, other) \/ Report(s, other) \/ CatchUp(s, other) \/ HandOver(s, other) \/ Gossip(s, other)
        \/ \E other \in running \ {s} : Replicate(s, other)

RecoverySpec == RecoveryInit /\ [][RecoveryNext]_allVars

-----------------------------------------------------------------------------
(* A table accepts writes only once it has applied its part of the latest recovery: a break after each loss and record of its epoch. *)
MarkerBeforeWrite ==
    ghost.mayFork \/ \A recovery \in ghost.recoveries : LET s == recovery.epoch.site IN
        LastBreak(table[s]) <= recovery.time /\ s \in running /\ AppliedEpoch(s) = recovery.epoch => ~CanWrite(s)

NoRevisionReuse == ghost.mayFork \/ Cardinality(ghost.revisions) = Cardinality(acknowledged)

(* Only a recovery that has committed its record breaks a history. A handover alone never gives up writes. *)
RecordBeforeBreak == \A s \in running : BreakIndex(table[s]) > 0 => \E recovery \in ghost.recoveries : recovery.time > 0

(* An automatic recovery outranks no later promotion of another site: it yields to a known one, and loses to an unknown one. *)
OperatorWins ==
    \A automatic \in ghost.automaticEpochs, s \in running : \A epoch \in EpochsIn(catalogue[s]) :
        Outranks(epoch, recoveredFrom) /\ epoch.site # automatic.site => ~Outranks(automatic, epoch)

OldDataDiscardsNothing ==
    promotions = 0 /\ count.handovers = 0 /\ RebuiltId \notin running /\ ~ghost.mayFork => \A s \in Sites : surplus[s] = {}

(* Until a refusal or a report of newer data is withdrawn, only a promotion by an operator lets writes continue. *)
ObjectionHolds ==
    \A objection \in ghost.objections : LET s == objection.to IN
        AppliedEpoch(s) = objection.epoch /\ objection.from \in running => ~CanWrite(s) /\ ~IsAutomatic(node[s].cause)

NeverLeadsAgain == \A s \in running : Outranks(ghost.announced[s], AppliedEpoch(s)) => ~CanWrite(s)

(* Only a timeout, an operator or a handover back to it lets a replaced leader site write after a start. *)
SurveyBeforeWrite == \A s \in running : ghost.informed[s] # {} => ~CanWrite(s)

OneLeaderSite == HasWitnesses => Cardinality({s \in running : CanWrite(s)}) <= 1

(* With witnesses, a promotion that skips no site keeps every write that a site still has. *)
CatchUpLosesNothing == HasWitnesses /\ ~ghost.mayDiscard => \A s \in Sites : surplus[s] = {}
=============================================================================
