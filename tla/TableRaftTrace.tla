--------------------------- MODULE TableRaftTrace ---------------------------
(* Checks that a trace of three nodes is a behaviour of TableRaft. The module TraceData has the trace as a sequence of actions. It is
   written by a test (tests/Regatta.Tables.Tests/Groups/TlcTraceTests.fs); the translation is spec/Regatta.Spec/TlaTrace.fs. The trace is a
   behaviour if TLC refutes Unfinished. *)
EXTENDS TableRaft, TraceData

VARIABLE at

(* A vote may arrive after the candidate has won. A node that learns of a term from its leader votes for that leader, which changes nothing any more. *)
VoteOrHear(candidate, voter) ==
    \/ Vote(candidate, voter)
    \/ role[candidate] # "candidate" /\ HearTerm(voter, candidate)
    \/ role[candidate] = "leader" /\ term[voter] = term[candidate] /\ vote[voter] = Nobody /\ UNCHANGED vars

(* The leader may know it already. *)
Learns(n, leader, index) ==
    \/ acked[leader][n] >= index /\ UNCHANGED vars
    \/ Acknowledge(n, leader) /\ acked'[leader][n] >= index

Do(action) ==
    CASE action[1] = "Stand" -> Stand(action[2])
      [] action[1] = "Vote" -> VoteOrHear(action[2], action[3])
      [] action[1] = "HearTerm" -> \E m \in Nodes : term[m] = action[3] /\ HearTerm(action[2], m)
      [] action[1] = "Win" -> Win(action[2])
      [] action[1] = "Propose" -> Propose(action[2])
      [] action[1] = "Receive" -> Receive(action[2], action[3], action[4], action[5])
      [] action[1] = "Sync" -> Sync(action[2])
      [] action[1] = "Acknowledge" -> Learns(action[2], action[3], action[4])
      [] action[1] = "Commit" -> Commit(action[2], action[3])
      [] action[1] = "Crash" -> Crash(action[2])

TraceSpec ==
    /\ Init /\ at = 1
    /\ [][at <= Len(Trace) /\ Do(Trace[at]) /\ at' = at + 1]_<<vars, at>>

Unfinished == at <= Len(Trace)
=============================================================================
