--------------------------- MODULE TableRaftTrace ---------------------------
(* Checks that a trace of three nodes is a behaviour of TableRaft. The module TraceData has the trace as a sequence of actions. It is
   written by a test (tests/Regatta.Tables.Tests/Groups/TlcTraceTests.fs); the translation is spec/Regatta.Spec/TlaTrace.fs. The trace is a
   behaviour if TLC refutes Unfinished. *)
EXTENDS TableRaft, TraceData

VARIABLE position

(* A vote may arrive after the candidate has won. A node that learns of a term from its leader votes for that leader, which changes nothing any more. *)
VoteOrUpdateTerm(candidate, voter) ==
    \/ Vote(candidate, voter)
    \/ role[candidate] # "candidate" /\ UpdateTerm(voter, candidate)
    \/ role[candidate] = "leader" /\ term[voter] = term[candidate] /\ vote[voter] = None /\ UNCHANGED vars

(* The leader may know it already. *)
EnsureAcknowledged(n, leader, index) ==
    \/ matchIndex[leader][n] >= index /\ UNCHANGED vars
    \/ Acknowledge(n, leader) /\ matchIndex'[leader][n] >= index

Replay(action) ==
    CASE action[1] = "Stand" -> Campaign(action[2])
      [] action[1] = "Vote" -> VoteOrUpdateTerm(action[2], action[3])
      [] action[1] = "HearTerm" -> \E m \in Nodes : term[m] = action[3] /\ UpdateTerm(action[2], m)
      [] action[1] = "Win" -> BecomeLeader(action[2])
      [] action[1] = "Propose" -> Propose(action[2])
      [] action[1] = "Receive" -> Receive(action[2], action[3], action[4], action[5])
      [] action[1] = "Sync" -> Sync(action[2])
      [] action[1] = "Acknowledge" -> EnsureAcknowledged(action[2], action[3], action[4])
      [] action[1] = "Commit" -> Commit(action[2], action[3])
      [] action[1] = "Crash" -> Crash(action[2])

TraceSpec ==
    /\ Init /\ position = 1
    /\ [][position <= Len(Trace) /\ Replay(Trace[position]) /\ position' = position + 1]_<<vars, position>>

Unfinished == position <= Len(Trace)
=============================================================================
