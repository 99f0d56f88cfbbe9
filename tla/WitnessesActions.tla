-------------------------- MODULE WitnessesActions --------------------------
(* Part of WitnessesProof: each action keeps the types, and has the effect that WitnessesEffects defines. *)
EXTENDS WitnessesEffects

LEMMA FieldTypes == TypeOK => Types
BY Constants DEF TypeOK, SitesOK, VotersOK, Types, AreGrants, IsSite, IsVoter, IsSet, Ticks,
    Epoch, SetEpoch, Version, Lease, Age, Grant, Promised, VoterSetEpoch, VoterVersion, Held

LEMMA QuorumEffect == ASSUME NEW s, NEW ticks, HasQuorum(s, ticks) PROVE Quorate(s, ticks)
<1> DEFINE voters == {v \in Voters : site[s].grants[v] >= ticks}
<1>1. voters \in SUBSET Voters /\ \A v \in voters : Grant(s, v) >= ticks BY Zenon DEF Grant
<1>2. IsQuorum(voters, site[s].set) BY Zenon DEF HasQuorum
<1> HIDE DEF voters
<1> QED BY <1>1, <1>2, Zenon DEF Quorate, Granted, Quorums, IsQuorum, Version

LEMMA IdleType == IsSite(Idle) /\ IsVoter(InitialVoter) /\ AreGrants(NoGrants)
BY Constants DEF Idle, InitialVoter, NoGrants, FirstSet, IsSite, IsVoter, IsSet, AreGrants, Ticks

SiteIs(s, r) ==
    /\ Phase(s) = r.phase /\ Epoch(s) = r.epoch /\ SetEpoch(s) = r.set.epoch /\ Version(s) = r.set.version
    /\ Lease(s) = r.lease /\ Age(s) = r.age /\ (Missed(s) <=> r.missed) /\ \A v \in Voters : Grant(s, v) = r.grants[v]

VoterIs(v, r) ==
    /\ Promised(v) = r.promised /\ VoterSetEpoch(v) = r.set.epoch /\ VoterVersion(v) = r.set.version
    /\ Holder(v) = r.holder /\ Held(v) = r.held

LEMMA Fields ==
    /\ \A s, r : r = site[s] => SiteIs(s, r)
    /\ \A s, r : r = site'[s] => SiteIs(s, r)'
    /\ \A v, r : r = voter[v] => VoterIs(v, r)
    /\ \A v, r : r = voter'[v] => VoterIs(v, r)'
BY Zenon DEF SiteIs, VoterIs, Phase, Epoch, SetEpoch, Version, Lease, Age, Missed, Grant,
    Promised, VoterSetEpoch, VoterVersion, Holder, Held

LEMMA SiteFrame == \A s \in Sites : site'[s] = site[s] => SameSite(s)
BY DEF SameSite, SameRole, SameGrants, Phase, Epoch, SetEpoch, Version, Lease, Age, Missed, Grant

LEMMA VoterFrame == \A v \in Voters : voter'[v] = voter[v] => SameVoter(v)
BY DEF SameVoter, SameDisk, Promised, VoterSetEpoch, VoterVersion, Holder, Held

SiteBecomes(s, r) == site' = [site EXCEPT ![s] = r]
VoterBecomes(v, r) == voter' = [voter EXCEPT ![v] = r]

LEMMA SiteUpdate ==
    ASSUME TypeOK, NEW s \in Sites, NEW r, IsSite(r), SiteBecomes(s, r)
    PROVE SitesOK' /\ SiteIs(s, r)' /\ OtherSitesSame(s)
<1>1. SitesOK' /\ r = site'[s] /\ \A t \in Sites : t # s => site'[t] = site[t] BY DEF TypeOK, SitesOK, SiteBecomes
<1> QED BY <1>1, Fields, SiteFrame DEF OtherSitesSame

LEMMA VoterUpdate ==
    ASSUME TypeOK, NEW v \in Voters, NEW r, IsVoter(r), VoterBecomes(v, r)
    PROVE VotersOK' /\ VoterIs(v, r)' /\ OtherVotersSame(v)
<1>1. VotersOK' /\ r = voter'[v] /\ \A w \in Voters : w # v => voter'[w] = voter[w] BY DEF TypeOK, VotersOK, VoterBecomes
<1> QED BY <1>1, Fields, VoterFrame DEF OtherVotersSame

LEMMA OnlySiteUpdate ==
    ASSUME TypeOK, NEW s \in Sites, NEW r, IsSite(r), SiteBecomes(s, r), voter' = voter, maxLeasedEpoch' = maxLeasedEpoch
    PROVE TypeOK' /\ SiteIs(s, r)' /\ OnlySite(s)
<1> QED BY SiteUpdate, VoterFrame DEF OnlySite, SameVoters, TypeOK, VotersOK

LEMMA StutterEffect == ASSUME TypeOK, UNCHANGED vars PROVE TypeOK' /\ Stuttered
BY SiteFrame, VoterFrame DEF TypeOK, SitesOK, VotersOK, vars, Stuttered, SameVoters

LEMMA TickEffect == ASSUME TypeOK, Tick PROVE TypeOK' /\ Ticked
<1>1. ASSUME NEW s \in Sites
      PROVE /\ IsSite(site'[s])
            /\ SameRole(s) /\ Lease(s)' = Decrement(Lease(s)) /\ (Age(s) = 0 => Age(s)' = 0) /\ (Missed(s)' <=> Missed(s))
            /\ \A v \in Voters : Grant(s, v)' = Decrement(Grant(s, v))
  <2>1. PICK old : old = site[s] BY Zenon
  <2> IsSite(old) BY <2>1, Zenon DEF TypeOK, SitesOK
  <2> DEFINE new == [old EXCEPT !.grants = IF Broken = "counts-from-the-answer" THEN @ ELSE [v \in Voters |-> Decrement(@[v])],
                                !.lease = Decrement(@), !.age = IF @ \in 1..LeaseDuration THEN @ + 1 ELSE @]
  <2>2. new = site'[s] BY <2>1, Zenon DEF Tick
  <2>3. IsSite(new) BY Constants DEF IsSite, AreGrants, Ticks, Decrement
  <2>4. /\ new.phase = old.phase /\ new.epoch = old.epoch /\ new.set = old.set /\ new.missed = old.missed
        /\ new.lease = Decrement(old.lease) /\ (old.age = 0 => new.age = 0) /\ \A v \in Voters : new.grants[v] = Decrement(old.grants[v])
    BY Constants DEF IsSite
  <2> HIDE DEF new
  <2> QED BY <2>1, <2>2, <2>3, <2>4 DEF SameRole, Phase, Epoch, SetEpoch, Version, Lease, Age, Missed, Grant
<1>2. ASSUME NEW v \in Voters
      PROVE IsVoter(voter'[v]) /\ SameDisk(v) /\ Held(v)' = Decrement(Held(v)) /\ (Holder(v)' = Holder(v) \/ Holder(v)' = 0)
  <2>1. PICK old : old = voter[v] BY Zenon
  <2> IsVoter(old) BY <2>1, Zenon DEF TypeOK, VotersOK
  <2> DEFINE new == [old EXCEPT !.held = Decrement(@), !.holder = IF old.held > 1 THEN @ ELSE 0,
                                !.reserved = Decrement(@), !.candidate = IF old.reserved > 1 THEN @ ELSE 0]
  <2>2. new = voter'[v] BY <2>1, Zenon DEF Tick
  <2>3. IsVoter(new) BY Constants DEF IsVoter, Ticks, Decrement
  <2>4. new.promised = old.promised /\ new.set = old.set /\ new.held = Decrement(old.held) /\ (new.holder = old.holder \/ new.holder = 0)
    BY DEF IsVoter
  <2> HIDE DEF new
  <2> QED BY <2>1, <2>2, <2>3, <2>4 DEF SameDisk, Promised, VoterSetEpoch, VoterVersion, Holder, Held
<1>3. DOMAIN site' = Sites /\ DOMAIN voter' = Voters /\ maxLeasedEpoch' = maxLeasedEpoch BY Zenon DEF Tick
<1>4. (\A s \in Sites : IsSite(site'[s])) /\ \A v \in Voters : IsVoter(voter'[v]) BY <1>1, <1>2, Zenon
<1>5. TypeOK' BY <1>3, <1>4 DEF TypeOK, SitesOK, VotersOK
<1>6. maxLeasedEpoch' = maxLeasedEpoch BY <1>3, Zenon
<1> QED BY <1>1, <1>2, <1>5, <1>6 DEF Ticked

LEMMA RestartEffect == ASSUME TypeOK, NEW v \in Voters, Restart(v) PROVE TypeOK' /\ Restarted(v)
<1>1. PICK old : old = voter[v] BY Zenon
<1> IsVoter(old) BY <1>1, Zenon DEF TypeOK, VotersOK
<1> DEFINE new == [InitialVoter EXCEPT !.promised = IF Broken = "forgets-its-promise" THEN @ ELSE old.promised,
                                       !.set = IF Broken = "forgets-its-promise" THEN @ ELSE old.set,
                                       !.held = IF Broken = "grants-right-after-a-start" THEN 0 ELSE LeaseDuration]
<1>2. VoterBecomes(v, new) /\ site' = site /\ maxLeasedEpoch' = maxLeasedEpoch BY <1>1, Zenon DEF Restart, VoterBecomes
<1>3. IsVoter(new) /\ new.promised = old.promised /\ new.set = old.set /\ new.holder = 0 /\ new.held = LeaseDuration
  BY Constants DEF IsVoter, InitialVoter, Ticks
<1> HIDE DEF new
<1>4. PICK r : r = new BY Zenon
<1>5. VotersOK' /\ VoterIs(v, r)' /\ OtherVotersSame(v) BY <1>2, <1>3, <1>4, VoterUpdate
<1>6. VoterIs(v, old) BY <1>1, Fields, Zenon
<1>7. TypeOK' BY <1>2, <1>5 DEF TypeOK, SitesOK, VotersOK
<1> QED BY <1>2, <1>3, <1>4, <1>5, <1>6, <1>7, SiteFrame DEF Restarted, SameDisk, VoterIs

LEMMA RespondEffect ==
    ASSUME TypeOK, NEW v \in Voters, NEW s \in Sites, NEW next, IsVoter(next), NEW holder \in Nat, Respond(v, s, next, holder),
           next.holder = Holder(v), next.held = Held(v), maxLeasedEpoch' = maxLeasedEpoch
    PROVE /\ TypeOK' /\ Responded(v, s, holder)
          /\ Promised(v)' = next.promised /\ VoterSetEpoch(v)' = next.set.epoch /\ VoterVersion(v)' = next.set.version
<1>1. IsFreeFor(v, s) <=> Held(v) = 0 \/ Holder(v) = s BY Constants DEF IsFreeFor, Held, Holder
<1>2. PICK r :
          /\ IsVoter(r) /\ VoterBecomes(v, r) /\ r.promised = next.promised /\ r.set = next.set
          /\ IF IsFreeFor(v, s) THEN r.holder = holder /\ r.held = LeaseDuration ELSE r = next
  <2> DEFINE new == [next EXCEPT !.holder = holder, !.held = LeaseDuration]
  <2>1. IsVoter(new) /\ new.promised = next.promised /\ new.set = next.set /\ new.holder = holder /\ new.held = LeaseDuration
    BY Constants DEF IsVoter, Ticks
  <2>2. IF IsFreeFor(v, s) THEN VoterBecomes(v, new) ELSE VoterBecomes(v, next) BY Zenon DEF Respond, VoterBecomes
  <2> HIDE DEF new
  <2> QED BY <2>1, <2>2, Zenon
<1>3. VotersOK' /\ VoterIs(v, r)' /\ OtherVotersSame(v) BY <1>2, VoterUpdate
<1>4. CASE IsFreeFor(v, s) /\ holder = s
  <2>1. PICK old : old = site[s] BY Zenon
  <2> IsSite(old) BY <2>1, Zenon DEF TypeOK, SitesOK
  <2> DEFINE new == [old EXCEPT !.grants[v] = LeaseDuration, !.epoch = Max(old.epoch, Promised(v))]
  <2>2. SiteBecomes(s, new) BY <1>4, <2>1, Zenon DEF Respond, Promised, SiteBecomes
  <2>3. Promised(v) \in Nat /\ LeaseDuration \in Ticks BY FieldTypes DEF Types, Ticks
  <2>4. IsSite(new) BY <2>3 DEF IsSite, AreGrants, Max
  <2>5. /\ new.phase = old.phase /\ new.set = old.set /\ new.lease = old.lease /\ new.age = old.age /\ new.missed = old.missed
        /\ new.epoch = Max(old.epoch, Promised(v)) /\ \A w \in Voters : new.grants[w] = IF w = v THEN LeaseDuration ELSE old.grants[w]
    BY DEF IsSite, AreGrants
  <2> HIDE DEF new
  <2>6. PICK q : q = new BY Zenon
  <2>7. SitesOK' /\ SiteIs(s, q)' /\ OtherSitesSame(s) BY <2>2, <2>4, <2>6, SiteUpdate
  <2>8. SiteIs(s, old) BY <2>1, Fields, Zenon
  <2>9. TypeOK' BY <1>3, <2>7 DEF TypeOK, SitesOK, VotersOK
  <2> QED BY <1>1, <1>2, <1>3, <1>4, <2>5, <2>6, <2>7, <2>8, <2>9 DEF Responded, SiteIs, VoterIs
<1>5. CASE ~(IsFreeFor(v, s) /\ holder = s)
  <2>1. site' = site BY <1>5, Zenon DEF Respond
  <2>2. TypeOK' BY <1>3, <2>1 DEF TypeOK, SitesOK, VotersOK
  <2> QED BY <1>1, <1>2, <1>3, <1>5, <2>1, <2>2, SiteFrame DEF Responded, OtherSitesSame, SameSite, SameRole, SameGrants, VoterIs
<1> QED BY <1>4, <1>5, Zenon

LEMMA AdmitsEffect ==
    ASSUME TypeOK, NEW v \in Voters, NEW s \in Sites, Admits(v, s, site[s].set)
    PROVE SetEpoch(s) > VoterSetEpoch(v) \/ (SetEpoch(s) = VoterSetEpoch(v) /\ Version(s) >= VoterVersion(v))
<1>1. ~(SetEpoch(s) < VoterSetEpoch(v) \/ (SetEpoch(s) = VoterSetEpoch(v) /\ Version(s) < VoterVersion(v)))
  BY Constants, Zenon DEF Admits, IsOlder, SetEpoch, Version, VoterSetEpoch, VoterVersion
<1> QED BY <1>1, FieldTypes DEF Types

LEMMA ReserveEffect == ASSUME TypeOK, NEW v \in Voters, NEW s \in Sites, Reserve(v, s) PROVE TypeOK' /\ Voted(v, s, s)
<1>1. PICK old : old = voter[v] BY Zenon
<1> IsVoter(old) BY <1>1, Zenon DEF TypeOK, VotersOK
<1> DEFINE new == [old EXCEPT !.candidate = s, !.reserved = LeaseDuration]
<1>2. Respond(v, s, new, s) /\ Phase(s) = "reserving" /\ Admits(v, s, site[s].set) /\ maxLeasedEpoch' = maxLeasedEpoch
  BY <1>1 DEF Reserve, AfterReserve, Phase
<1>3. IsVoter(new) /\ new.promised = old.promised /\ new.set = old.set /\ new.holder = old.holder /\ new.held = old.held
  BY Constants DEF IsVoter, Ticks
<1>4. VoterIs(v, old) /\ s \in Nat BY <1>1, Fields, Constants, Zenon
<1> HIDE DEF new
<1> QED BY <1>2, <1>3, <1>4, RespondEffect, AdmitsEffect DEF Voted, SameDisk, VoterIs

LEMMA PromiseEffect == ASSUME TypeOK, NEW v \in Voters, NEW s \in Sites, Promise(v, s) PROVE TypeOK' /\ \E holder : Voted(v, s, holder)
<1>1. PICK old, asker : old = voter[v] /\ asker = site[s] BY Zenon
<1> IsVoter(old) /\ IsSite(asker) BY <1>1, Zenon DEF TypeOK, SitesOK, VotersOK
<1>2. PICK holder \in Nat : holder = SiteOf(Epoch(s)) BY FieldTypes, Division, Zenon DEF Types
<1> DEFINE next == [old EXCEPT !.promised = asker.epoch, !.set = asker.set]
           freed == [next EXCEPT !.candidate = 0, !.reserved = 0]
           Fits(r) == IsVoter(r) /\ r.promised = asker.epoch /\ r.set = asker.set /\ r.holder = old.holder /\ r.held = old.held
<1>3. Respond(v, s, IF next.set.epoch = next.promised /\ next.set # old.set THEN freed ELSE next, holder)
  BY <1>1, <1>2, Zenon DEF Promise, AfterPromise, Epoch
<1>4. Fits(next) BY DEF IsVoter, IsSite
<1> HIDE DEF next
<1>5. Fits(freed) BY <1>4, Constants DEF IsVoter, Ticks
<1> HIDE DEF freed
<1>6. PICK r : Fits(r) /\ Respond(v, s, r, holder) BY <1>3, <1>4, <1>5
<1>7. /\ Phase(s) = "promising" \/ Phase(s) = "leading" \/ Phase(s) = "handedOver"
      /\ Admits(v, s, site[s].set) /\ Epoch(s) >= Promised(v) /\ maxLeasedEpoch' = maxLeasedEpoch
  BY Zenon DEF Promise, Phase, Epoch, Promised
<1>8. VoterIs(v, old) /\ SiteIs(s, asker) BY <1>1, Fields, Zenon
<1>9. TypeOK' /\ Voted(v, s, holder) BY <1>2, <1>6, <1>7, <1>8, RespondEffect, AdmitsEffect DEF Voted, VoterIs, SiteIs
<1> QED BY <1>9, Zenon

LEMMA BeginEffect == ASSUME TypeOK, NEW s \in Sites, BeginPromotion(s) PROVE TypeOK' /\ Began(s)
<1>1. PICK old : old = site[s] BY Zenon
<1> IsSite(old) BY <1>1, Zenon DEF TypeOK, SitesOK
<1>2. PICK set \in {FirstSet} \union {site[other].set : other \in Sites} \union {voter[v].set : v \in Voters} :
          site' = [site EXCEPT ![s] = [old EXCEPT !.phase = "reserving", !.set = set]]
  BY <1>1, Zenon DEF BeginPromotion
<1> DEFINE new == [old EXCEPT !.phase = "reserving", !.set = set]
<1>3. IsSet(set) BY DEF TypeOK, SitesOK, VotersOK, IsSite, IsVoter, FirstSet, IsSet
<1>4. \/ set.epoch = 1 /\ set.version = 1
      \/ \E t \in Sites : set.epoch = SetEpoch(t) /\ set.version = Version(t)
      \/ \E v \in Voters : set.epoch = VoterSetEpoch(v) /\ set.version = VoterVersion(v)
  BY DEF FirstSet, SetEpoch, Version, VoterSetEpoch, VoterVersion
<1>5. /\ IsSite(new) /\ new.phase = "reserving" /\ new.set = set
      /\ new.epoch = old.epoch /\ new.grants = old.grants /\ new.lease = old.lease /\ new.age = old.age /\ new.missed = old.missed
  BY <1>3 DEF IsSite
<1>6. SiteBecomes(s, new) /\ Phase(s) = "idle" /\ voter' = voter /\ maxLeasedEpoch' = maxLeasedEpoch
  BY <1>2, Zenon DEF BeginPromotion, Phase, SiteBecomes
<1> HIDE DEF new
<1> QED BY <1>1, <1>4, <1>5, <1>6, OnlySiteUpdate, Fields DEF Began, SameGrants, SiteIs

LEMMA CatchUpEffect ==
    ASSUME TypeOK, NEW s \in Sites, CatchUp(s)
    PROVE TypeOK' /\ \E ticks \in 1..LeaseDuration, epoch \in Nat : Quorate(s, ticks) /\ CaughtUp(s, ticks, epoch)
<1>1. PICK old : old = site[s] BY Zenon
<1> IsSite(old) BY <1>1, Zenon DEF TypeOK, SitesOK
<1>2. PICK known \in Nat : known = Max(Epoch(s), SetEpoch(s)) /\ Epoch(s) \in Nat /\ Epoch(s) <= known BY FieldTypes DEF Types, Max
<1>3. PICK ticks \in 1..LeaseDuration, steps \in EpochSteps : CatchUpWith(s, ticks, steps) BY Zenon DEF CatchUp
<1>4. PICK epoch \in Nat : epoch = NextEpoch(known, steps, s) /\ SiteOf(epoch) = s /\ NumberOf(epoch) >= NumberOf(Epoch(s)) + 2
  <2>1. MaxJump \in Nat BY Assumed, Zenon DEF Assumptions
  <2>2. steps \in Nat /\ steps >= 2 BY <2>1 DEF EpochSteps
  <2>3. /\ NextEpoch(known, steps, s) \in Nat /\ SiteOf(NextEpoch(known, steps, s)) = s
        /\ NumberOf(NextEpoch(known, steps, s)) = NumberOf(known) + steps
    BY <2>2, NextEpochs
  <2>4. NumberOf(known) + steps >= NumberOf(Epoch(s)) + 2 BY <1>2, <2>2, NumbersGrow
  <2> QED BY <2>3, <2>4, Zenon
<1>5. /\ HasQuorum(s, ticks)
      /\ site' = [site EXCEPT ![s] = [old EXCEPT !.phase = "promising", !.grants = NoGrants, !.lease = ticks, !.epoch = epoch]]
  BY <1>1, <1>2, <1>4, <1>3, Zenon DEF CatchUpWith, Epoch, SetEpoch
<1> DEFINE new == [old EXCEPT !.phase = "promising", !.grants = NoGrants, !.lease = ticks, !.epoch = epoch]
<1>6. /\ IsSite(new) /\ new.phase = "promising" /\ new.grants = NoGrants /\ new.lease = ticks /\ new.epoch = epoch
      /\ new.set = old.set /\ new.age = old.age /\ new.missed = old.missed
  BY IdleType, Constants DEF IsSite, Ticks
<1>7. SiteBecomes(s, new) /\ Phase(s) = "reserving" /\ voter' = voter /\ maxLeasedEpoch' = maxLeasedEpoch
  BY <1>5, <1>3, Zenon DEF CatchUp, CatchUpWith, Phase, SiteBecomes
<1> HIDE DEF new
<1>8. TypeOK' /\ CaughtUp(s, ticks, epoch) BY <1>1, <1>4, <1>6, <1>7, OnlySiteUpdate, Fields DEF CaughtUp, NoGrantsLeft, SiteIs, NoGrants
<1> QED BY <1>5, <1>8, QuorumEffect, Zenon

LEMMA CommitEffect == ASSUME TypeOK, NEW s \in Sites, CommitEpoch(s) PROVE TypeOK' /\ Quorate(s, 1) /\ Committed(s)
<1>1. PICK old : old = site[s] BY Zenon
<1> IsSite(old) BY <1>1, Zenon DEF TypeOK, SitesOK
<1> DEFINE new == [old EXCEPT !.phase = "leading", !.grants = NoGrants, !.lease = 0, !.set.epoch = old.epoch]
<1>2. /\ IsSite(new) /\ new.phase = "leading" /\ new.grants = NoGrants /\ new.lease = 0 /\ new.set.epoch = old.epoch
      /\ new.epoch = old.epoch /\ new.set.version = old.set.version /\ new.age = old.age /\ new.missed = old.missed
  BY IdleType, Constants DEF IsSite, IsSet, Ticks
<1>3. /\ SiteBecomes(s, new) /\ voter' = voter /\ maxLeasedEpoch' = maxLeasedEpoch
      /\ Phase(s) = "promising" /\ Lease(s) > 0 /\ HasQuorum(s, 1)
  BY <1>1, Constants, Zenon DEF CommitEpoch, Phase, Lease, SiteBecomes
<1> HIDE DEF new
<1>4. PICK r : r = new BY Zenon
<1>5. TypeOK' /\ SiteIs(s, r)' /\ OnlySite(s) BY <1>2, <1>3, <1>4, OnlySiteUpdate
<1>6. SiteIs(s, old) /\ Quorate(s, 1) BY <1>1, <1>3, Fields, QuorumEffect, Zenon
<1> QED BY <1>2, <1>3, <1>4, <1>5, <1>6 DEF Committed, NoGrantsLeft, SiteIs, NoGrants

LEMMA RenewEffect ==
    ASSUME TypeOK, NEW s \in Sites, Renew(s) PROVE TypeOK' /\ \E ticks \in 1..LeaseDuration : Quorate(s, ticks) /\ Renewed(s, ticks)
<1> DEFINE Own(r, ticks) == [r EXCEPT !.lease = Max(@, ticks), !.age = IF OldVoters = NewVoters THEN 0 ELSE Max(@, 1)]
           Other(r) == [r EXCEPT !.missed = @ \/ r.phase \in {"promising", "leading"}]
           Keeps(new, r) == IsSite(new) /\ new.phase = r.phase /\ new.epoch = r.epoch /\ new.set = r.set /\ new.grants = r.grants
<1>1. PICK ticks \in 1..LeaseDuration :
          HasQuorum(s, ticks) /\ site' = [t \in Sites |-> IF t = s THEN Own(site[s], ticks) ELSE Other(site[t])]
  BY Zenon DEF Renew, RenewFor
<1>2. \A r : IsSite(r) => Keeps(Own(r, ticks), r) /\ Own(r, ticks).lease = Max(r.lease, ticks) /\ Own(r, ticks).missed = r.missed
  BY Constants DEF IsSite, Ticks, Max
<1>3. \A r : IsSite(r) => /\ Keeps(Other(r), r) /\ Other(r).lease = r.lease /\ Other(r).age = r.age
                          /\ Other(r).missed => r.missed \/ r.phase = "promising" \/ r.phase = "leading"
  <2> TAKE r
  <2>1. PICK missed : missed = (r.missed \/ r.phase \in {"promising", "leading"}) BY Zenon
  <2>2. Other(r) = [r EXCEPT !.missed = missed] BY <2>1, Zenon
  <2>3. missed => r.missed \/ r.phase = "promising" \/ r.phase = "leading" BY <2>1, Zenon
  <2> HIDE DEF Other
  <2>4. IsSite(r) => Keeps(Other(r), r) /\ Other(r).lease = r.lease /\ Other(r).age = r.age /\ Other(r).missed = missed BY <2>2 DEF IsSite
  <2> QED BY <2>3, <2>4, Zenon
<1>4. Phase(s) = "leading" /\ voter' = voter /\ maxLeasedEpoch' = Max(maxLeasedEpoch, Epoch(s))
  BY Zenon DEF Renew, RenewFor, Phase, Epoch
<1> HIDE DEF Own, Other
<1>5. maxLeasedEpoch' \in Nat BY <1>4, FieldTypes DEF Types, Max
<1>6. TypeOK' BY <1>1, <1>2, <1>3, <1>4, <1>5 DEF TypeOK, SitesOK, VotersOK
<1>7. \A t \in Sites : IsSite(site[t]) /\ site'[t] = IF t = s THEN Own(site[s], ticks) ELSE Other(site[t])
  BY <1>1, Zenon DEF TypeOK, SitesOK
<1>8. Renewed(s, ticks) BY <1>2, <1>3, <1>4, <1>7, VoterFrame
  DEF Renewed, SameRole, SameGrants, SameVoters, Phase, Epoch, SetEpoch, Version, Lease, Age, Missed, Grant
<1> QED BY <1>1, <1>6, <1>8, QuorumEffect, Zenon

LEMMA HandOverEffect ==
    ASSUME TypeOK, NEW s \in Sites, NEW to \in Sites, HandOver(s, to) PROVE TypeOK' /\ \E epoch \in Nat : HandedOver(s, to, epoch)
<1>1. PICK set : set = site[s].set BY Zenon
<1> IsSet(set) BY <1>1, Zenon DEF TypeOK, SitesOK, VotersOK, IsSite
<1>2. PICK epoch \in Nat : epoch = NextEpoch(Epoch(s), 1, to) /\ SiteOf(epoch) = to /\ NumberOf(epoch) = NumberOf(Epoch(s)) + 1
  <2>1. Epoch(s) \in Nat /\ 1 \in Nat BY FieldTypes DEF Types
  <2> QED BY <2>1, NextEpochs, Zenon
<1> DEFINE New(phase) == [[Idle EXCEPT !.epoch = epoch, !.set = set] EXCEPT !.phase = phase]
<1>3. /\ site' = [site EXCEPT ![s] = New("handedOver"), ![to] = New("leading")] /\ voter' = voter /\ maxLeasedEpoch' = maxLeasedEpoch
      /\ Phase(s) = "leading" /\ Lease(s) > 0 /\ Phase(to) = "idle"
  BY <1>1, <1>2, Zenon DEF HandOver, Acknowledges, Phase, Lease, Epoch
<1>4. \A phase \in {"handedOver", "leading"} :
          /\ IsSite(New(phase)) /\ New(phase).phase = phase /\ New(phase).epoch = epoch /\ New(phase).set = set
          /\ New(phase).lease = 0 /\ New(phase).age = 0 /\ ~New(phase).missed /\ \A v \in Voters : New(phase).grants[v] = 0
  BY Constants DEF Idle, IsSite, AreGrants, Ticks, NoGrants
<1> HIDE DEF New
<1>5. TypeOK' BY <1>3, <1>4 DEF TypeOK, SitesOK, VotersOK
<1>6. site'[s] = New("handedOver") /\ site'[to] = New("leading") /\ \A t \in Sites : t # s /\ t # to => site'[t] = site[t]
  BY <1>3 DEF TypeOK, SitesOK, VotersOK
<1>7. voter' = voter /\ maxLeasedEpoch' = maxLeasedEpoch /\ Phase(s) = "leading" /\ Lease(s) > 0 /\ Phase(to) = "idle" BY <1>3, Zenon
<1>8. HandedOver(s, to, epoch)
  BY <1>1, <1>2, <1>4, <1>6, <1>7, VoterFrame
  DEF HandedOver, Cleared, NoGrantsLeft, SameSite, SameRole, SameGrants, SameVoters,
      Phase, Epoch, SetEpoch, Version, Lease, Age, Missed, Grant
<1> QED BY <1>5, <1>8, Zenon

LEMMA ChangeEffect == ASSUME TypeOK, NEW s \in Sites, ChangeVoters(s) PROVE TypeOK' /\ ChangedVoters(s)
<1>1. PICK old : old = site[s] BY Zenon
<1> IsSite(old) BY <1>1, Zenon DEF TypeOK, SitesOK
<1>2. PICK version : version = IF Broken = "changes-in-one-step" THEN 3 ELSE old.set.version + 1 BY Zenon
<1> DEFINE new == [old EXCEPT !.set = [epoch |-> old.epoch, version |-> version], !.grants = NoGrants, !.age = 0]
<1>3. /\ SiteBecomes(s, new) /\ voter' = voter /\ maxLeasedEpoch' = maxLeasedEpoch
      /\ Phase(s) = "leading" /\ old.set.version < 3 /\ Age(s) > (IF old.set.version = 2 THEN LeaseDuration ELSE 0)
  BY <1>1, <1>2, Zenon DEF ChangeVoters, Phase, Age, SiteBecomes
<1>4. old.set.version < 3 BY <1>3, Zenon
<1>5. /\ IsSite(new) /\ new.set.epoch = old.epoch /\ new.set.version = old.set.version + 1 /\ new.grants = NoGrants /\ new.age = 0
      /\ new.phase = old.phase /\ new.epoch = old.epoch /\ new.lease = old.lease /\ new.missed = old.missed
  BY <1>2, <1>4, IdleType, Constants DEF IsSite, IsSet
<1> HIDE DEF new
<1>6. Age(s) > 0 BY <1>3, FieldTypes DEF Types
<1> QED BY <1>1, <1>3, <1>5, <1>6, OnlySiteUpdate, Fields DEF ChangedVoters, NoGrantsLeft, SiteIs, NoGrants

LEMMA StepDownEffect == ASSUME TypeOK, NEW s \in Sites, StepDown(s) PROVE TypeOK' /\ SteppedDown(s)
<1>1. SiteBecomes(s, Idle) /\ voter' = voter /\ maxLeasedEpoch' = maxLeasedEpoch BY Zenon DEF StepDown, SiteBecomes
<1>2. TypeOK' /\ SiteIs(s, Idle)' /\ OnlySite(s) BY <1>1, IdleType, OnlySiteUpdate
<1> QED BY <1>2 DEF SteppedDown, Cleared, NoGrantsLeft, SiteIs, Idle, FirstSet, NoGrants
=============================================================================
