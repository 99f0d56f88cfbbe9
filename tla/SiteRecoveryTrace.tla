------------------------- MODULE SiteRecoveryTrace -------------------------
(* What the nodes of simulated runs did is a behaviour of SiteRecovery. `tests/run sim --traces` writes the module that defines Trace.
   TLC reports a deadlock at the first event that the specification does not allow, or an invariant that the event has broken.

   StartupChecked, ForgetCopy, Requested, CompletePhase, FailPhase and Crash are the specification's own actions, and must lead to the
   block and phase that the node shows. Everything that is looser than SiteRecovery is listed here.

   1. Raft takes time. ClientWrite, ApplyMarker, HandOver and Commit must be enabled when the node proposes the entry. The entry is
      applied in a later step, even after a crash, and the phase ends in a third. RequestVotes is two steps: the choice and the votes.
   2. Messages take time. Survey judges the inventory as it was when the other node answered. Gossip, Replicate and CatchUp name what
      arrived instead of its source, and only the receiver's guards are checked. Another leader site is live if its reports say so.
   3. The trace has one table, and only some of its writes: the first after each marker, the first of each branch, and the last ones
      that a survey compares. It ends when the table is replaced. Other tables, and catalogue entries other than epochs and records,
      can make a response "Ahead", make a request a ForcedPromotion, keep a follower site blocked or free it, and raise a new epoch's
      number up to two above all earlier ones.
   4. A site has several nodes. The variables show the one that acts, and SwitchNode keeps the state of the others. What such a node
      gets from Raft or other sites is not checked (Load), nor is a decision that relies on another node of its site (FollowPeer).
      The recorder merges the responses of a site's nodes. The calls of a site that is ahead or has no address are not recorded: a
      decision that relies on them is FollowPeer too, and any leader site may replace a fork in its catch-up.
   5. A site asks the sites that its catalogue trusts. A rebuilt site may take a refused inventory for consent.
   6. Leases and reservations are left to WitnessesTrace, so OneLeaderSite and CatchUpLosesNothing are not checked, nor is MustAbort in
      the phase ReserveLease. Witnesses come and go. A candidate sees at least the last promise that a majority has given.
   7. The simulator's faults need not meet the assumptions: disks can have any content, and any number of sites can be rebuilt. A node
      times out when it says so. MarkerBeforeWrite is checked only in runs without a wrong clock, and not just before Crash. A break
      or a floor may be higher than the clock, and a break may be lower if it clears the floor and the table's revision.
   8. The specification lacks repairs, erased tables, `table adopt` and the compaction of the changelog (Load), and the breaks that a
      follower site asks for (HistoryBreaks has them; here they need CanWrite).
   9. If a copy id of its site was not registered in time, a node takes a new handover for a replayed one. It also checks a handover
      from its site, so that a diverged table gets no marker and is saved as surplus. *)
EXTENDS SiteRecovery

CONSTANT Trace
VARIABLES
    line,
    parked,        \* the states of the nodes that are not their site's present one
    rebuilt,       \* the rebuilt sites, each with the epoch that it was rebuilt from
    areClocksRight \* assumption 1

traceVars == <<parked, rebuilt, areClocksRight>>

\* TLC evaluates this definition once, but the constant at every use.
Events == Trace
Field(name, default) == IF line <= Len(Events) /\ name \in DOMAIN Events[line] THEN Events[line][name] ELSE default

-----------------------------------------------------------------------------
(* SiteRecoveryTrace.cfg replaces the specification's inputs by these. *)

TraceSites == -9..9
NoSite == 10
TraceNow == Field("now", 0)
TraceEpochClock == TraceNow \div 100000
TraceNeedsVotes == Field("witnesses", FALSE)
TracePeers(s) == Field("peers", {})
TraceMayTimeOut(s) == Field("hasTimedOut", FALSE)
TraceIsRecovered(s) == <<s, LatestEpoch(s)>> \in rebuilt
TraceHasLease(s) == ~(Field("action", "") = "Requested" /\ Field("kind", "") = "ForcedPromotion")
TraceHasLiveLeaderSite(s) ==
    Field("hasLiveLeaderSite", FALSE) \/ (Field("isEnteringOwnEpoch", FALSE) /\ LatestEpoch(s).by = s /\ ~node[s].isCopy)

-----------------------------------------------------------------------------
(* Steps that the specification has in one piece *)

Shows(s, e) == node'[s].startupBlock = e.block /\ node'[s].phase = e.phase
Begins(s, e) == Shows(s, e) /\ (e.phase # "Idle" => node'[s].cause = e.kind)
ChangesOnlyNode == UNCHANGED <<vars, fleetVars, promised, clock, count, ghost>>

CheckStartup(s, e) ==
    IF ~ClaimsLeadership(s) /\ e.block = "AskingSites" /\ e.phase = "Idle"
    THEN IsStarting(s) /\ node' = [node EXCEPT ![s].startupBlock = e.block] /\ ChangesOnlyNode
    ELSE StartupChecked(s) /\ Begins(s, e)

MayRespond(s, answer) ==
    \/ \E remote \in answer.remote : answer.response \in Responses(s, remote)
    \/ answer.response = "Ahead" /\ (answer.hasHigherRevision \/ answer.remote = {})
    \/ answer.response = "Consent" /\ answer.remote # {} /\ ~answer.isListed /\ IsRecovered(s)

Edited(changes, edit) == SubSeq(changes, 1, edit.keep) \o edit.add
MayPull(s, local, remote) == IsPrefix(local, remote) \/ AfterPull(s, local, remote) = remote

MayReplicate(s, newCatalogue, newTable) ==
    /\ newCatalogue # catalogue[s] => ~IsLeaderSite(s) /\ MayPull(s, catalogue[s], newCatalogue)
    /\ newTable # table[s] => ~(IsLeaderSite(s) /\ HasEnteredEpoch(s)) /\ MayPull(s, table[s], newTable)

MayCatchUp(s, newCatalogue, newTable) ==
    /\ IsCatchingUp(s)
    /\ IsPrefix(catalogue[s], newCatalogue) \/ (IsLeaderSite(s) /\ EpochOf(newCatalogue) = AppliedEpoch(s))
    /\ IsPrefix(table[s], newTable) \/ Outranks(EpochOf(newTable), EpochOf(table[s])) \/ (IsLeaderSite(s) /\ IsAhead(newTable, table[s]))

Pull(s, e) ==
    LET newCatalogue == Edited(catalogue[s], e.catalogue)
        newTable == Edited(table[s], e.table)
    IN /\ \/ e.action = "Load"
          \/ e.action = "CatchUp" /\ MayCatchUp(s, newCatalogue, newTable)
          \/ MayReplicate(s, newCatalogue, newTable)
       /\ catalogue' = [catalogue EXCEPT ![s] = newCatalogue]
       /\ table' = [table EXCEPT ![s] = newTable]
       /\ surplus' = IF e.action = "Load" THEN surplus ELSE [surplus EXCEPT ![s] = @ \union (Writes(table[s]) \ Writes(newTable))]
       /\ ghost' = IF EpochOf(newCatalogue) = AppliedEpoch(s) THEN ghost ELSE [ghost EXCEPT !.informed[s] = {}]
       /\ UNCHANGED <<announced, acknowledged, promotions, node, fleetVars, promised, clock, count>>

Hear(s, epoch) ==
    /\ announced' = [announced EXCEPT ![s] = LaterEpoch(@, epoch)]
    /\ ghost' = [ghost EXCEPT !.announced[s] = LaterEpoch(@, epoch)]
    /\ UNCHANGED <<catalogue, table, surplus, acknowledged, promotions, node, fleetVars, promised, clock, count>>

-----------------------------------------------------------------------------
(* Steps that go through a Raft log: the proposal must be enabled, and the entry is applied later *)

MayMark(s, e) ==
    LET change == IF "break" \in DOMAIN e.change THEN [e.change EXCEPT !.break = Now] ELSE e.change IN
    /\ "break" \in DOMAIN e.change => e.change.break >= Max({BreakFloor(s), Revision(table[s]) + 1})
    /\ \/ ENABLED (ApplyMarker(s) /\ table'[s] = Append(table[s], change))
       \/ e.kind = "Break" /\ CanWrite(s)

ChooseNumber(s, e) ==
    /\ node[s].phase = (IF NeedsVotes THEN "RequestVotes" ELSE "CommitEpoch") /\ ~HasVotes(s) /\ ~MustAbort(s)
    /\ e.epoch = [ChooseEpoch(s) EXCEPT !.number = e.epoch.number]
    /\ e.epoch.number \in {ChooseEpoch(s).number} \union ChooseEpoch(s).number..(e.used + 2)
    /\ node' = [node EXCEPT ![s].votedEpoch = e.epoch]
    /\ ChangesOnlyNode

GetVotes(s) ==
    /\ node[s].phase = "RequestVotes" /\ HasVotes(s)
    /\ promised' = LaterEpoch(promised, node[s].votedEpoch)
    /\ node' = [node EXCEPT ![s] = PhaseCompleted(@)]
    /\ UNCHANGED <<vars, fleetVars, clock, count, ghost>>

MayCommit(s, record) ==
    /\ node[s].phase \in {"CommitEpoch", "CommitFloors"} /\ ~MustAbort(s)
    /\ [record EXCEPT !.floor = RecordOf(s).floor] = RecordOf(s)
    /\ record.floor >= RecordOf(s).floor

EndCommit(s, e) ==
    /\ node[s].phase \in {"CommitEpoch", "CommitFloors"}
    /\ \E record \in e.record, i \in DOMAIN catalogue[s] : catalogue[s][i] = record
    /\ node' = [node EXCEPT ![s] = PhaseCompleted(@)]
    /\ ChangesOnlyNode

ApplyToCatalogue(s, e) ==
    IF "floor" \in DOMAIN e.change THEN ApplyRecord(s, e.change, e.cause) /\ UNCHANGED <<node, count>>
    ELSE /\ catalogue' = [catalogue EXCEPT ![s] = Append(@, e.change)]
         /\ count' = [count EXCEPT !.handovers = @ + 1]
         /\ UNCHANGED <<table, announced, surplus, acknowledged, promotions, node, fleetVars, promised, clock, ghost>>

ApplyToTable(s, change) ==
    IF IsWrite(change) THEN ApplyWrite(s) /\ table'[s] = Append(table[s], change)
    ELSE /\ table' = [table EXCEPT ![s] = Append(@, change)]
         /\ clock' = Max({clock, LastBreak(table'[s])})
         /\ UNCHANGED <<catalogue, announced, surplus, acknowledged, promotions, node, fleetVars, promised, count, ghost>>

-----------------------------------------------------------------------------
(* Steps that the specification lacks *)

NewNode == [node |-> StartingNode, announced |-> FirstEpoch, heard |-> FirstEpoch, informed |-> {}, objections |-> {}]

SwitchNode(s, e) ==
    LET own == {objection \in ghost.objections : objection.to = s}
        present == [node |-> node[s], announced |-> announced[s], heard |-> ghost.announced[s], informed |-> ghost.informed[s],
                    objections |-> own]
        next == IF <<s, e.to>> \in DOMAIN parked THEN parked[<<s, e.to>>] ELSE parked[<<s, 0>>]
    IN /\ parked' = (<<s, e.from>> :> present) @@ parked
       /\ node' = [node EXCEPT ![s] = next.node]
       /\ announced' = [announced EXCEPT ![s] = next.announced]
       /\ ghost' = [ghost EXCEPT !.announced[s] = next.heard, !.informed[s] = next.informed,
                                 !.objections = (@ \ own) \union next.objections]
       /\ catalogue' = [catalogue EXCEPT ![s] = Edited(@, e.catalogue)]
       /\ table' = [table EXCEPT ![s] = Edited(@, e.table)]
       /\ UNCHANGED <<surplus, acknowledged, promotions, fleetVars, promised, clock, count, rebuilt, areClocksRight>>

FollowPeer(s, e) ==
    /\ IsStarting(s) /\ ClaimsLeadership(s)
    /\ node' = [node EXCEPT ![s] = CASE e.phase # "Idle" -> BeginAutomatic(@, e.kind)
                                     [] e.block = "None" -> [ReadyNode EXCEPT !.isCopy = node[s].isCopy]
                                     [] OTHER -> [@ EXCEPT !.startupBlock = e.block]]
    /\ e.block = "None" => ~node[s].isCopy
    /\ ghost' = [ghost EXCEPT !.objections = {objection \in @ : objection.to # s}]
    /\ UNCHANGED <<vars, fleetVars, promised, clock, count>>

ReplaceDisks(s, e) ==
    /\ StartWithData(e.was, s, e.kind, e.catalogue, e.table)
    /\ parked' = (<<s, 0>> :> [NewNode EXCEPT !.node = node'[s]]) @@ [key \in {other \in DOMAIN parked : other[1] # s} |-> parked[key]]
    /\ rebuilt' = rebuilt \union {<<s, epoch>> : epoch \in e.recoveredFrom}
    /\ UNCHANGED areClocksRight

Reset(e) ==
    /\ catalogue' = [s \in Sites |-> <<>>] /\ table' = catalogue'
    /\ announced' = [s \in Sites |-> FirstEpoch] /\ surplus' = [s \in Sites |-> {}] /\ acknowledged' = {} /\ promotions' = 0
    /\ node' = [s \in Sites |-> StartingNode]
    /\ running' = e.running /\ recoveredFrom' = FirstEpoch /\ promised' = FirstEpoch /\ clock' = 0
    /\ count' = NoCounts /\ ghost' = NoHistory
    /\ parked' = [key \in e.running \X {0} |-> NewNode] /\ rebuilt' = {} /\ areClocksRight' = e.areClocksRight

-----------------------------------------------------------------------------

Step(s, e) ==
    CASE e.action = "StartupChecked" -> CheckStartup(s, e)
      [] e.action = "Survey" -> (\A i \in DOMAIN e.answers : MayRespond(s, e.answers[i])) /\ Respond(s, e.other, e.kind)
      [] e.action = "HandoverChecked" -> s \in {AppliedEpoch(s).site, AppliedEpoch(s).by} /\ ~IsForced(AppliedEpoch(s)) /\ RestartCheck(s)
      [] e.action = "ForgetCopy" -> IF node[s].isCopy THEN ForgetCopy(s) ELSE UNCHANGED allVars
      [] e.action = "Requested" -> Requested(s) /\ Begins(s, e)
      [] e.action = "CompletePhase" -> CompletePhase(s) /\ Shows(s, e)
      [] e.action = "Abort" -> FailPhase(s) /\ Shows(s, e)
      [] e.action = "Crash" -> Crash(s)
      [] e.action = "Gossip" -> Hear(s, e.epoch)
      [] e.action \in {"Replicate", "CatchUp", "Load"} -> Pull(s, e)
      [] e.action = "ChooseEpoch" -> ChooseNumber(s, e)
      [] e.action = "RequestVotes" -> GetVotes(s) /\ Shows(s, e)
      [] e.action = "ClientWrite" -> ENABLED ClientWrite(s) /\ UNCHANGED allVars
      [] e.action = "HandOver" -> ENABLED (HandOver(s, e.change.site) /\ EpochOf(catalogue'[s]) = e.change) /\ UNCHANGED allVars
      [] e.action = "ApplyMarker" -> MayMark(s, e) /\ UNCHANGED allVars
      [] e.action = "Commit" -> MayCommit(s, e.change) /\ UNCHANGED allVars
      [] e.action = "EndCommit" -> EndCommit(s, e) /\ Shows(s, e)
      [] e.action = "Apply" -> IF e.kind = "catalogue" THEN ApplyToCatalogue(s, e) ELSE ApplyToTable(s, e.change)
      [] e.action = "FollowPeer" -> FollowPeer(s, e)
      [] e.action = "DismissWitnesses" -> promised' = FirstEpoch /\ UNCHANGED <<vars, node, fleetVars, clock, count, ghost>>
      [] e.action = "End" -> UNCHANGED allVars

Replay(e) ==
    CASE e.action = "Init" -> Reset(e)
      [] e.action = "SwitchNode" -> SwitchNode(e.site, e)
      [] e.action = "LoseData" -> ReplaceDisks(e.site, e)
      [] OTHER -> Step(e.site, e) /\ UNCHANGED traceVars

TraceInit == line = 1 /\ RecoveryInit /\ parked = <<>> /\ rebuilt = {} /\ areClocksRight = TRUE
TraceNext == IF line <= Len(Events) THEN Replay(Events[line]) /\ line' = line + 1 ELSE UNCHANGED <<allVars, traceVars, line>>

(* Just before the event Crash, the variables mix the old process with the new one's tables, which can lack entries of the log. *)
MarkerBeforeWriteIfClocksAreRight == areClocksRight /\ Field("action", "") # "Crash" => MarkerBeforeWrite
OldDataAloneDiscardsNothing == rebuilt = {} => OldDataDiscardsNothing
=============================================================================
