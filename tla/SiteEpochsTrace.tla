-------------------------- MODULE SiteEpochsTrace --------------------------
(* What the sites of simulated runs did is a behaviour of SiteEpochs. `tests/run sim --traces` writes the module that defines Trace. TLC reports a
   deadlock at the first event that the specification does not allow.

   Write, Appoint, ForceEpoch and EnterEpoch are the specification's own actions. As in SiteRecovery, a leader site may force an epoch too.
   Two things are looser here. Changes also come through relays, and may still
   be under way when their source is replaced, so a pull names the history that it got instead of a site. And each node hears by itself, so the
   trace says before an action which of the epochs that the site's nodes have heard it relies on. *)
EXTENDS SiteEpochs, Integers

CONSTANT Trace
VARIABLE line

\* The founder is 0. The others are numbered in the order of their ids, which breaks ties between epochs.
TraceSites == -4..4

MayPull(s, local, remote) == IsPrefix(local, remote) \/ AfterPull(s, local, remote) = remote

Replay(e) ==
    CASE e.action = "Write" -> Write(e.site) /\ table'[e.site] = e.history
      [] e.action = "Begin" -> EnterEpoch(e.site) /\ table'[e.site] = e.history
      [] e.action = "Promote" -> ForceEpoch(e.site, EpochOf(e.history).number) /\ catalogue'[e.site] = e.history
      [] e.action = "Appoint" -> Appoint(e.site, EpochOf(e.history).site) /\ catalogue'[e.site] = e.history
      [] e.action = "Hear" ->
            /\ announced' = [announced EXCEPT ![e.site] = EpochOf(e.history)]
            /\ UNCHANGED <<catalogue, table, surplus, acknowledged, promotions>>
      [] e.action = "PullCatalogue" ->
            /\ MayPull(e.site, catalogue[e.site], e.history)
            /\ catalogue' = [catalogue EXCEPT ![e.site] = e.history]
            /\ UNCHANGED <<table, announced, surplus, acknowledged, promotions>>
      [] e.action = "PullTable" ->
            /\ MayPull(e.site, table[e.site], e.history)
            /\ table' = [table EXCEPT ![e.site] = e.history]
            /\ surplus' = [surplus EXCEPT ![e.site] = @ \union (Writes(table[e.site]) \ Writes(e.history))]
            /\ UNCHANGED <<catalogue, announced, acknowledged, promotions>>
      [] e.action = "Init" ->
            /\ catalogue' = [s \in Sites |-> <<>>] /\ table' = catalogue'
            /\ announced' = [s \in Sites |-> FirstEpoch] /\ surplus' = [s \in Sites |-> {}]
            /\ acknowledged' = {} /\ promotions' = 0

\* TLC evaluates this definition once, but the constant at every use.
Events == Trace

TraceInit == Init /\ line = 1
TraceNext == IF line <= Len(Events) THEN Replay(Events[line]) /\ line' = line + 1 ELSE UNCHANGED <<vars, line>>

NothingLostByHandover ==
    promotions = 0 => \A s \in Sites :
        surplus[s] = {} /\ (IsLeaderSite(s) /\ HasEnteredEpoch(s) => acknowledged \subseteq Writes(table[s]))
=============================================================================
