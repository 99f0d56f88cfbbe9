-------------------------- MODULE WitnessesEffects --------------------------
(* Part of WitnessesProof: the arithmetic of epochs, and the effect of each action on the named fields. *)
EXTENDS WitnessesInvariant, TLAPS

ASSUME Assumed == Assumptions

LEMMA Constants ==
    LeaseDuration \in Nat /\ Broken = "nothing" /\ Base \in Nat /\ Base > 0 /\ \A s \in Sites : s \in Nat /\ 0 < s /\ s < Base
<1>1. Cardinality(Sites) \in Nat /\ LeaseDuration \in Nat /\ Broken = "nothing" /\ \A s \in Sites : s \in 1..Cardinality(Sites)
  BY Assumed, Zenon DEF Assumptions
<1> QED BY <1>1 DEF Base

-----------------------------------------------------------------------------
(* Epochs. *)

LEMMA Division ==
    ASSUME NEW e \in Nat PROVE NumberOf(e) \in Nat /\ SiteOf(e) \in Nat /\ SiteOf(e) < Base /\ e = Base * NumberOf(e) + SiteOf(e)
<1>1. Base \in Nat /\ Base > 0 BY Constants
<1> QED BY <1>1 DEF NumberOf, SiteOf

LEMMA Digits == ASSUME NEW b \in Nat, NEW m \in Nat, NEW n \in Nat, NEW x \in Nat, NEW y \in Nat, y < b, b * m + x <= b * n + y PROVE m <= n
OBVIOUS

LEMMA NumbersGrow == (\A e \in Nat : NumberOf(e) \in Nat) /\ \A d, e \in Nat : d <= e => NumberOf(d) <= NumberOf(e)
<1>1. \A e \in Nat : NumberOf(e) \in Nat BY Division, Zenon
<1>2. ASSUME NEW d \in Nat, NEW e \in Nat, d <= e PROVE NumberOf(d) <= NumberOf(e)
  <2>1. Base * NumberOf(d) + SiteOf(d) <= Base * NumberOf(e) + SiteOf(e) BY <1>2, Division, Zenon
  <2>2. Base \in Nat /\ SiteOf(d) \in Nat /\ SiteOf(e) \in Nat /\ SiteOf(e) < Base BY Constants, Division, Zenon
  <2> QED BY <1>1, <2>1, <2>2, Digits, Zenon
<1> QED BY <1>1, <1>2, Zenon

LEMMA Encoding == ASSUME NEW n \in Nat, NEW s \in Sites, NEW e, e = Base * n + s PROVE e \in Nat /\ NumberOf(e) = n /\ SiteOf(e) = s
<1>1. Base \in Nat /\ s \in Nat /\ s < Base BY Constants, Zenon
<1>2. e \in Nat BY <1>1
<1>3. PICK m \in Nat, x \in Nat : m = NumberOf(e) /\ x = SiteOf(e) /\ x < Base /\ e = Base * m + x BY <1>2, Division, Zenon
<1>4. Base * n + s = Base * m + x /\ x < Base BY <1>3, Zenon
<1>5. m = n /\ x = s BY ONLY <1>1, <1>4, m \in Nat, n \in Nat, x \in Nat
<1> QED BY <1>2, <1>3, <1>5, Zenon

LEMMA NextEpochs ==
    ASSUME NEW e \in Nat, NEW steps \in Nat, NEW s \in Sites
    PROVE NextEpoch(e, steps, s) \in Nat /\ NumberOf(NextEpoch(e, steps, s)) = NumberOf(e) + steps /\ SiteOf(NextEpoch(e, steps, s)) = s
<1>1. PICK n \in Nat : n = NumberOf(e) + steps BY NumbersGrow
<1>2. NextEpoch(e, steps, s) = Base * n + s BY <1>1, Zenon DEF NextEpoch
<1>3. NextEpoch(e, steps, s) \in Nat /\ NumberOf(NextEpoch(e, steps, s)) = n /\ SiteOf(NextEpoch(e, steps, s)) = s BY <1>2, Encoding
<1> QED BY <1>1, <1>3

-----------------------------------------------------------------------------
(* The effects of the actions. *)

Types ==
    /\ LeaseDuration \in Nat /\ 0 \notin Sites /\ maxLeasedEpoch \in Nat
    /\ \A s \in Sites : Epoch(s) \in Nat /\ SetEpoch(s) \in Nat /\ Version(s) \in 1..3 /\ Lease(s) \in 0..LeaseDuration /\ Age(s) \in Nat
    /\ \A s \in Sites, v \in Voters : Grant(s, v) \in 0..LeaseDuration
    /\ \A v \in Voters : Promised(v) \in Nat /\ VoterSetEpoch(v) \in Nat /\ VoterVersion(v) \in 1..3 /\ Held(v) \in 0..LeaseDuration

SameRole(s) == Phase(s)' = Phase(s) /\ Epoch(s)' = Epoch(s) /\ SetEpoch(s)' = SetEpoch(s) /\ Version(s)' = Version(s)
SameGrants(s) == \A v \in Voters : Grant(s, v)' = Grant(s, v)
NoGrantsLeft(s) == \A v \in Voters : Grant(s, v)' = 0
SameSite(s) == SameRole(s) /\ SameGrants(s) /\ Lease(s)' = Lease(s) /\ Age(s)' = Age(s) /\ (Missed(s)' <=> Missed(s))
SameDisk(v) == Promised(v)' = Promised(v) /\ VoterSetEpoch(v)' = VoterSetEpoch(v) /\ VoterVersion(v)' = VoterVersion(v)
SameVoter(v) == SameDisk(v) /\ Holder(v)' = Holder(v) /\ Held(v)' = Held(v)
SameVoters == \A v \in Voters : SameVoter(v)
OtherSitesSame(s) == \A t \in Sites : t # s => SameSite(t)
OtherVotersSame(v) == \A w \in Voters : w # v => SameVoter(w)
OnlySite(s) == OtherSitesSame(s) /\ SameVoters /\ maxLeasedEpoch' = maxLeasedEpoch

Granted(all, s, ticks) == \E voters \in Quorums(all) : \A v \in voters : Grant(s, v) >= ticks
Quorate(s, ticks) == (Version(s) < 3 => Granted(OldVoters, s, ticks)) /\ (Version(s) > 1 => Granted(NewVoters, s, ticks))

Stuttered == (\A s \in Sites : SameSite(s)) /\ SameVoters /\ maxLeasedEpoch' = maxLeasedEpoch

Ticked ==
    /\ \A s \in Sites : SameRole(s) /\ Lease(s)' = Decrement(Lease(s)) /\ (Age(s) = 0 => Age(s)' = 0) /\ (Missed(s)' <=> Missed(s))
    /\ \A s \in Sites, v \in Voters : Grant(s, v)' = Decrement(Grant(s, v))
    /\ \A v \in Voters : SameDisk(v) /\ Held(v)' = Decrement(Held(v)) /\ (Holder(v)' = Holder(v) \/ Holder(v)' = 0)
    /\ maxLeasedEpoch' = maxLeasedEpoch

Restarted(v) ==
    /\ SameDisk(v) /\ Holder(v)' = 0 /\ Held(v)' = LeaseDuration
    /\ (\A s \in Sites : SameSite(s)) /\ OtherVotersSame(v) /\ maxLeasedEpoch' = maxLeasedEpoch

Responded(v, s, holder) ==
    /\ Phase(s)' = Phase(s) /\ SetEpoch(s)' = SetEpoch(s) /\ Version(s)' = Version(s)
    /\ Lease(s)' = Lease(s) /\ Age(s)' = Age(s) /\ (Missed(s)' <=> Missed(s))
    /\ \A w \in Voters : w # v => Grant(s, w)' = Grant(s, w)
    /\ IF Held(v) = 0 \/ Holder(v) = s
       THEN Holder(v)' = holder /\ Held(v)' = LeaseDuration
       ELSE Holder(v)' = Holder(v) /\ Held(v)' = Held(v)
    /\ IF (Held(v) = 0 \/ Holder(v) = s) /\ holder = s
       THEN Grant(s, v)' = LeaseDuration /\ Epoch(s)' = Max(Epoch(s), Promised(v))
       ELSE Grant(s, v)' = Grant(s, v) /\ Epoch(s)' = Epoch(s)
    /\ OtherSitesSame(s) /\ OtherVotersSame(v)

(* Reserve and Promise. *)
Voted(v, s, holder) ==
    /\ Responded(v, s, holder) /\ maxLeasedEpoch' = maxLeasedEpoch
    /\ SetEpoch(s) > VoterSetEpoch(v) \/ (SetEpoch(s) = VoterSetEpoch(v) /\ Version(s) >= VoterVersion(v))
    /\ \/ Phase(s) = "reserving" /\ holder = s /\ SameDisk(v)
       \/ /\ Phase(s) = "promising" \/ Phase(s) = "leading" \/ Phase(s) = "handedOver"
          /\ holder = SiteOf(Epoch(s)) /\ Epoch(s) >= Promised(v)
          /\ Promised(v)' = Epoch(s) /\ VoterSetEpoch(v)' = SetEpoch(s) /\ VoterVersion(v)' = Version(s)

Began(s) ==
    /\ Phase(s) = "idle" /\ Phase(s)' = "reserving" /\ Epoch(s)' = Epoch(s)
    /\ \/ SetEpoch(s)' = 1 /\ Version(s)' = 1
       \/ \E t \in Sites : SetEpoch(s)' = SetEpoch(t) /\ Version(s)' = Version(t)
       \/ \E v \in Voters : SetEpoch(s)' = VoterSetEpoch(v) /\ Version(s)' = VoterVersion(v)
    /\ SameGrants(s) /\ Lease(s)' = Lease(s) /\ Age(s)' = Age(s) /\ (Missed(s)' <=> Missed(s)) /\ OnlySite(s)

CaughtUp(s, ticks, epoch) ==
    /\ Phase(s) = "reserving" /\ Phase(s)' = "promising"
    /\ Epoch(s)' = epoch /\ SiteOf(epoch) = s /\ NumberOf(epoch) >= NumberOf(Epoch(s)) + 2
    /\ SetEpoch(s)' = SetEpoch(s) /\ Version(s)' = Version(s)
    /\ NoGrantsLeft(s) /\ Lease(s)' = ticks /\ Age(s)' = Age(s) /\ (Missed(s)' <=> Missed(s)) /\ OnlySite(s)

Committed(s) ==
    /\ Phase(s) = "promising" /\ Lease(s) > 0 /\ Phase(s)' = "leading"
    /\ Epoch(s)' = Epoch(s) /\ SetEpoch(s)' = Epoch(s) /\ Version(s)' = Version(s)
    /\ NoGrantsLeft(s) /\ Lease(s)' = 0 /\ Age(s)' = Age(s) /\ (Missed(s)' <=> Missed(s)) /\ OnlySite(s)

Renewed(s, ticks) ==
    /\ Phase(s) = "leading" /\ Lease(s)' = Max(Lease(s), ticks) /\ (Missed(s)' <=> Missed(s))
    /\ \A t \in Sites : SameRole(t) /\ SameGrants(t)
    /\ \A t \in Sites : t # s =>
          Lease(t)' = Lease(t) /\ Age(t)' = Age(t) /\ (Missed(t)' => Missed(t) \/ Phase(t) = "promising" \/ Phase(t) = "leading")
    /\ SameVoters /\ maxLeasedEpoch' = Max(maxLeasedEpoch, Epoch(s))

Cleared(s) == NoGrantsLeft(s) /\ Lease(s)' = 0 /\ Age(s)' = 0 /\ ~Missed(s)'

HandedOver(s, to, epoch) ==
    /\ Phase(s) = "leading" /\ Lease(s) > 0 /\ Phase(to) = "idle" /\ Phase(s)' = "handedOver" /\ Phase(to)' = "leading"
    /\ SiteOf(epoch) = to /\ NumberOf(epoch) = NumberOf(Epoch(s)) + 1
    /\ Epoch(s)' = epoch /\ SetEpoch(s)' = SetEpoch(s) /\ Version(s)' = Version(s) /\ Cleared(s)
    /\ Epoch(to)' = epoch /\ SetEpoch(to)' = SetEpoch(s) /\ Version(to)' = Version(s) /\ Cleared(to)
    /\ (\A t \in Sites : t # s /\ t # to => SameSite(t)) /\ SameVoters /\ maxLeasedEpoch' = maxLeasedEpoch

ChangedVoters(s) ==
    /\ Phase(s) = "leading" /\ Age(s) > 0 /\ Phase(s)' = Phase(s)
    /\ Epoch(s)' = Epoch(s) /\ SetEpoch(s)' = Epoch(s) /\ Version(s)' = Version(s) + 1
    /\ NoGrantsLeft(s) /\ Lease(s)' = Lease(s) /\ Age(s)' = 0 /\ (Missed(s)' <=> Missed(s)) /\ OnlySite(s)

SteppedDown(s) == Phase(s)' = "idle" /\ SetEpoch(s)' = 1 /\ Version(s)' = 1 /\ Cleared(s) /\ OnlySite(s)
=============================================================================
