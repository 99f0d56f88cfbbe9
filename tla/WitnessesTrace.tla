--------------------------- MODULE WitnessesTrace ---------------------------
(* What the nodes of simulated runs did is a behaviour of Witnesses. `tests/run sim --traces` writes the module that defines Trace. TLC
   reports a deadlock at the first event that is not allowed, and checks the invariants after each.

   An event that has the name of an action is that action of the specification. A vote must also leave on the voter's disk what the
   specification says, and a node's lease must not be longer than the one that Renew gives. A tick is a millisecond of the true time. With
   the drift that G11 allows, a node counts at most LeaseDuration, and a voter at least as long. The quorums are those of the code.

   These steps are looser than the specification, so its proof does not cover them:

   * A voter may refuse what the specification grants, because it counts longer. Refusals that change nothing are left out.
   * LateReserve, LatePromise: a request is delayed, or comes from a node that lags its site. The voter's rules are the same. A site may
     ask for the promise of only an epoch and a set that it has had in the specification.
   * LateRenew: such a node gets a lease. It needs a quorum of the grants for that very epoch and set.
   * A candidate's reservation lasts for as long as a quorum renews it without a gap.
   * The first set is stored twice, to let all sites learn of it. Both count as one version.
   * Resume: a site takes up a role that it has had before, with the grants and the lease that it has for that role. Its nodes can lead
     and be candidates at the same time, a leader site goes on if its own promotion fails, and older disks have an earlier role.
   * The voters change any number of times. Before each step of a change, Renumber shifts all versions into the specification's range.
   * A site's nodes keep their leases when it hands over or promotes itself, and use them for the tables that are still in the former
     epoch. So Acknowledge asks for any lease of a node, and two more invariants are about all of these leases.

   A trace begins when witnesses are named. It ends where G11 does: at `--without-witnesses`, or at disks from before the witnesses. *)
EXTENDS Witnesses, Integers, Sequences, TLC

CONSTANT Trace
VARIABLES
    line, first, \* the next event, and the Init event of its run
    now,
    shift,       \* what Renumber has subtracted from the versions
    roles,       \* each phase, epoch and set that a site has had
    polls,       \* request -> when each voter's grant ends, and since when it has given a lease
    leaseEnd     \* epoch -> when the last lease of any node ends

observed == <<first, now, shift, roles, polls, leaseEnd>>

Min(a, b) == IF a < b THEN a ELSE b
Highest(numbers) == CHOOSE n \in numbers : \A other \in numbers : other <= n

\* TLC evaluates these definitions once, but what replaces a constant at every use.
Events == Trace
Inits == SelectSeq(Trace, LAMBDA e : e.action = "Init")
SiteCount == Highest({1} \union {Inits[i].sites : i \in DOMAIN Inits})
VoterCount == Highest({1} \union {Len(Inits[i].promised) : i \in DOMAIN Inits})

TraceSites == 1..SiteCount
TraceVoters == 1..VoterCount

(* An event names an epoch by its number and site, and a set by its epoch and its place in the run's lists of witnesses. *)
EpochOf(pair) == Base * pair[1] + pair[2]
ListOf(name) == Events[first].lists[name[3]]
NoSet == [epoch |-> 0, version |-> 0]
SetOf(name) == IF name = <<>> THEN NoSet ELSE [epoch |-> EpochOf(name), version |-> ListOf(name).version - shift]

(* This replaces IsQuorum. A site's set is always that of the event, which also knows its voters. *)
IsQuorumOfEvent(voters, set) ==
    LET list == ListOf(Events[line].set)
    IN IsMajorityOfWitnesses(voters, list.sites) /\ (list.former # {} => IsMajorityOfWitnesses(voters, list.former))

Left(end) == Max(end - now, 0)
Role(s, phase, epoch, name) == [site |-> s, phase |-> phase, epoch |-> epoch, set |-> name]
Has(s, epoch, name) == site[s].epoch = epoch /\ site[s].set = SetOf(name)

(* A request for a reservation has the epoch 0. *)
NoPoll == [ends |-> NoGrants, leasedAt |-> -1]
PollOf(s, epoch, name) == IF <<s, epoch, name>> \in DOMAIN polls THEN polls[<<s, epoch, name>>] ELSE NoPoll
GrantsOf(poll) == [v \in Voters |-> Left(poll.ends[v])]
LeaseOf(epoch) == IF epoch \in DOMAIN leaseEnd THEN Left(leaseEnd[epoch]) ELSE 0

(* For how long the grants have a quorum. *)
QuorumTicks(grants, set) ==
    Highest({0} \union {ticks \in {grants[v] : v \in Voters} : IsQuorum({v \in Voters : grants[v] >= ticks}, set)})

HasHandedOver(epoch) == \E r \in roles : r.site = SiteOf(epoch) /\ r.phase = "handedOver" /\ r.epoch > epoch

-----------------------------------------------------------------------------
(* So many ticks at once. A single one must be the specification's. *)
Elapse(ticks) ==
    LET Less(left) == IF left > ticks THEN left - ticks ELSE 0
        Older(age) == IF age = 0 THEN 0 ELSE Min(age + ticks, LeaseDuration + 1)
    IN /\ site' = [s \in Sites |-> IF site[s].phase = "idle" THEN site[s] ELSE
             [site[s] EXCEPT !.grants = [v \in Voters |-> Less(@[v])], !.lease = Less(@), !.age = Older(@)]]
       /\ voter' = [v \in Voters |-> IF voter[v].held + voter[v].reserved = 0 THEN voter[v] ELSE [voter[v] EXCEPT
             !.held = Less(@), !.holder = IF voter[v].held > ticks THEN @ ELSE 0,
             !.reserved = Less(@), !.candidate = IF voter[v].reserved > ticks THEN @ ELSE 0]]
       /\ now' = now + ticks /\ UNCHANGED <<used, maxLeasedEpoch, first, shift, roles, polls, leaseEnd>>
       /\ ticks = 1 => Tick

-----------------------------------------------------------------------------
(* The voter. *)

HasStored(e) == voter'[e.voter].promised = EpochOf(e.promised) /\ voter'[e.voter].set = SetOf(e.stored)

(* A reservation that has had a gap counts from its end. *)
NoteVote(e, epoch) ==
    LET poll == PollOf(e.site, epoch, e.set)
        hasGap == epoch = 0 /\ QuorumTicks(GrantsOf(poll), SetOf(e.set)) = 0
        next == [poll EXCEPT !.ends[e.voter] = now + LeaseDuration, !.leasedAt = IF hasGap THEN now ELSE @]
    IN /\ e.kind = "granted" => IsFreeFor(e.voter, e.site)
       /\ polls' = IF e.kind = "granted" THEN (<<e.site, epoch, e.set>> :> next) @@ polls ELSE polls
       /\ UNCHANGED <<first, now, shift, roles, leaseEnd>>

(* The voter's part of Reserve and Promise. *)
Answer(e, next, holder) ==
    /\ Admits(e.voter, e.site, SetOf(e.set))
    /\ voter' = [voter EXCEPT ![e.voter] = IF e.kind = "granted" THEN [next EXCEPT !.holder = holder, !.held = LeaseDuration] ELSE next]
    /\ UNCHANGED <<used, maxLeasedEpoch>>

AnswerReserve(e) == Answer(e, AfterReserve(e.voter, e.site), e.site)
AnswerPromise(e, epoch) == epoch >= voter[e.voter].promised /\ Answer(e, AfterPromise(e.voter, epoch, SetOf(e.set)), SiteOf(epoch))
CountsLonger(e) == e.kind = "refused" /\ IsFreeFor(e.voter, e.site)

ReplayReserve(e) ==
    /\ site[e.site].phase = "reserving" /\ site[e.site].set = SetOf(e.set)
    /\ IF CountsLonger(e) THEN AnswerReserve(e) /\ UNCHANGED site ELSE Reserve(e.voter, e.site)
    /\ NoteVote(e, 0) /\ HasStored(e)

ReplayPromise(e, epoch) ==
    /\ Has(e.site, epoch, e.set)
    /\ IF CountsLonger(e) THEN AnswerPromise(e, epoch) /\ UNCHANGED site ELSE Promise(e.voter, e.site)
    /\ NoteVote(e, epoch) /\ HasStored(e)

LateReserve(e) ==
    /\ AnswerReserve(e) /\ NoteVote(e, 0) /\ HasStored(e)
    /\ LET candidate == site[e.site]
           prolongs == e.kind = "granted" /\ candidate.phase = "promising" /\ candidate.set = SetOf(e.set) /\ candidate.lease > 0
           grants == [GrantsOf(PollOf(e.site, 0, e.set)) EXCEPT ![e.voter] = LeaseDuration]
       IN site' = IF prolongs THEN [site EXCEPT ![e.site].lease = Max(@, QuorumTicks(grants, candidate.set))] ELSE site

(* A site that has handed over can pull its successor's next set while it still passes the lease on. *)
LatePromise(e, epoch) ==
    /\ (\E r \in roles : r.epoch = epoch /\ r.site = e.site) = TRUE
    /\ (\E r \in roles : r.epoch = epoch /\ r.set = e.set) = TRUE
    /\ AnswerPromise(e, epoch) /\ UNCHANGED site /\ NoteVote(e, epoch) /\ HasStored(e)

-----------------------------------------------------------------------------
(* The sites. *)

NoteRoles(sites, name) ==
    /\ \A s \in sites : site'[s].set = SetOf(name)
    /\ roles' = roles \union {Role(s, site'[s].phase, site'[s].epoch, name) : s \in sites}
    /\ UNCHANGED <<first, now, shift, polls, leaseEnd>>

(* The epoch is the one that the candidate asks for later. If it never does, the lowest will do. *)
ReplayCatchUp(e, s) ==
    LET ticks == QuorumTicks(site[s].grants, site[s].set)
        steps == IF e.epoch = <<>> THEN 2 ELSE e.epoch[1] - NumberOf(Max(site[s].epoch, site[s].set.epoch))
    IN site[s].phase = "reserving" /\ ticks > 0 /\ steps \in EpochSteps /\ CatchUpWith(s, ticks, steps) /\ NoteRoles({s}, e.set)

NoteLease(e, epoch) ==
    LET poll == PollOf(e.site, epoch, e.set)
    IN /\ leaseEnd' = (epoch :> now + Max(LeaseOf(epoch), e.ticks)) @@ leaseEnd
       /\ polls' = IF poll.leasedAt >= 0 THEN polls ELSE (<<e.site, epoch, e.set>> :> [poll EXCEPT !.leasedAt = now]) @@ polls
       /\ UNCHANGED <<first, now, shift, roles>>

ReplayRenew(e, epoch) == site[e.site].phase = "leading" /\ Has(e.site, epoch, e.set) /\ RenewFor(e.site, e.ticks) /\ NoteLease(e, epoch)

LateRenew(e, epoch) ==
    /\ Role(e.site, "leading", epoch, e.set) \in roles
    /\ QuorumTicks(GrantsOf(PollOf(e.site, epoch, e.set)), SetOf(e.set)) >= e.ticks
    /\ site' = [s \in Sites |->
          CASE s = e.site /\ site[s].phase = "leading" /\ site[s].epoch = epoch -> [site[s] EXCEPT !.lease = Max(@, e.ticks)]
            [] s # e.site /\ site[s].phase \in {"promising", "leading"} /\ ~HasHandedOver(epoch) -> [site[s] EXCEPT !.missed = TRUE]
            [] OTHER -> site[s]]
    /\ maxLeasedEpoch' = Max(maxLeasedEpoch, epoch) /\ UNCHANGED <<voter, used>> /\ NoteLease(e, epoch)

(* A candidate has the reservation that it has had without a gap since it caught up, at the time `since`. *)
Resume(e, epoch) ==
    LET poll == PollOf(e.site, epoch, e.set)
        reservation == PollOf(e.site, 0, e.set)
        lease == CASE e.kind = "leading" -> LeaseOf(epoch)
                   [] e.kind = "promising" /\ reservation.leasedAt <= e.since -> QuorumTicks(GrantsOf(reservation), SetOf(e.set))
                   [] OTHER -> 0
        age == IF e.kind = "leading" /\ poll.leasedAt >= 0 THEN Min(now - poll.leasedAt, LeaseDuration) + 1 ELSE 0
    IN /\ Role(e.site, e.kind, epoch, e.set) \in roles
       /\ site' = [site EXCEPT ![e.site] =
             [Idle EXCEPT !.phase = e.kind, !.epoch = epoch, !.set = SetOf(e.set), !.grants = GrantsOf(poll), !.lease = lease, !.age = age]]
       /\ UNCHANGED <<voter, used, maxLeasedEpoch, observed>>

(* The site's set gets the version 1, or 2 if it is joint. *)
Renumber(s) ==
    LET by == 2 * ((site[s].set.version - 1) \div 2)
    IN /\ site' = [t \in Sites |-> IF site[t].phase = "idle" THEN site[t] ELSE [site[t] EXCEPT !.set.version = @ - by]]
       /\ voter' = [v \in Voters |-> IF voter[v].set = NoSet THEN voter[v] ELSE [voter[v] EXCEPT !.set.version = @ - by]]
       /\ shift' = shift + by /\ UNCHANGED <<used, maxLeasedEpoch, first, now, roles, polls, leaseEnd>>

(* A joint set has the voters of the set before it as its former ones, and the set after it has the others. *)
ReplayChange(e) ==
    LET old == ListOf(e.from)
        new == ListOf(e.set)
    IN /\ site[e.site].set = SetOf(e.from) /\ ChangeVoters(e.site) /\ NoteRoles({e.site}, e.set)
       /\ IF old.former = {} THEN new.former = old.sites ELSE new.former = {} /\ new.sites = old.sites

(* At the time `since`, a node's write gate was open in this epoch. Or a global read began, or a write committed, that is answered now. *)
Acknowledge(e) ==
    \E epoch \in DOMAIN leaseEnd : leaseEnd[epoch] >= e.since /\ SiteOf(epoch) = e.site /\ (e.kind = "gate" => epoch = EpochOf(e.epoch))

Start(e) ==
    LET set == [epoch |-> EpochOf(e.set), version |-> 1]
        PromisedBy(v) == IF v \in DOMAIN e.promised THEN EpochOf(e.promised[v]) ELSE 0
    IN /\ site' = [s \in Sites |-> IF s = e.site THEN [Idle EXCEPT !.phase = "leading", !.epoch = set.epoch, !.set = set] ELSE Idle]
       /\ voter' = [v \in Voters |-> [InitialVoter EXCEPT !.promised = PromisedBy(v), !.set = NoSet]]
       /\ used' = [kind \in DOMAIN used |-> 0] /\ maxLeasedEpoch' = set.epoch
       /\ first' = line /\ now' = 0 /\ shift' = 0 /\ roles' = {Role(e.site, "leading", set.epoch, e.set)}
       /\ polls' = <<>> /\ leaseEnd' = <<>>

Check(condition) == condition = TRUE /\ UNCHANGED <<vars, observed>>

Replay(e) ==
    CASE e.action = "Tick" -> Elapse(e.ticks)
      [] e.action = "Promise" -> ReplayPromise(e, EpochOf(e.epoch))
      [] e.action = "Renew" -> ReplayRenew(e, EpochOf(e.epoch))
      [] e.action = "Acknowledge" -> Check(Acknowledge(e))
      [] e.action = "Reserve" -> ReplayReserve(e)
      [] e.action = "Restart" -> Restart(e.voter) /\ HasStored(e) /\ UNCHANGED observed
      [] e.action = "BeginPromotion" -> BeginPromotion(e.site) /\ NoteRoles({e.site}, e.set)
      [] e.action = "CatchUp" -> ReplayCatchUp(e, e.site)
      [] e.action = "CommitEpoch" -> CommitEpoch(e.site) /\ NoteRoles({e.site}, e.set)
      [] e.action = "StoreEpoch" -> Check(Role(e.site, "leading", EpochOf(e.epoch), e.set) \in roles)
      [] e.action = "HandOver" ->
            HandOver(e.site, e.epoch[2]) /\ site'[e.site].epoch = EpochOf(e.epoch) /\ NoteRoles({e.site, e.epoch[2]}, e.set)
      [] e.action = "ChangeVoters" -> ReplayChange(e)
      [] e.action = "StepDown" -> StepDown(e.site) /\ UNCHANGED observed
      [] e.action = "LateReserve" -> LateReserve(e)
      [] e.action = "LatePromise" -> LatePromise(e, EpochOf(e.epoch))
      [] e.action = "LateRenew" -> LateRenew(e, EpochOf(e.epoch))
      [] e.action = "Resume" -> Resume(e, IF e.kind = "reserving" THEN 0 ELSE EpochOf(e.epoch))
      [] e.action = "Renumber" -> Renumber(e.site)
      [] e.action = "Init" -> Start(e)
      [] e.action = "End" -> Check(TRUE)

TraceInit == Init /\ line = 1 /\ first = 1 /\ now = 0 /\ shift = 0 /\ roles = {} /\ polls = <<>> /\ leaseEnd = <<>>
TraceNext == IF line <= Len(Events) THEN Replay(Events[line]) /\ line' = line + 1 ELSE UNCHANGED <<vars, observed, line>>

-----------------------------------------------------------------------------
LeasedEpochs == {epoch \in DOMAIN leaseEnd : leaseEnd[epoch] > now}

(* While a candidate catches up, no node of another site has a lease, not even for the last writes of a handover. *)
NoLeaseDuringCatchUp ==
    \A s \in Sites : site[s].phase = "promising" /\ site[s].lease > 0 => \A epoch \in LeasedEpochs : SiteOf(epoch) = s

(* Only a handover lets nodes of two sites have leases. *)
OnlyHandoversOverlap == \A epoch \in LeasedEpochs : SiteOf(epoch) = SiteOf(maxLeasedEpoch) \/ HasHandedOver(epoch)
=============================================================================
