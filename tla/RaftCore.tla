------------------------------ MODULE RaftCore ------------------------------
(* The steps of src/Regatta.Raft/Core/RaftCore.cs, one for one, with messages that are lost, repeated and reordered, and disks that lose what was not synced. The explorer in
   tests/Regatta.Spec.Tests/CoreExplorer.fs drives three real cores through the same steps and must count the same number of states. *)
EXTENDS Naturals, Sequences, FiniteSets

CONSTANTS
    Nodes,       \* numbers from 1 on
    Voters,      \* the members at the beginning; the other nodes have an empty disk and know no members
    MaxChanges,  \* most changes of the membership in a log
    MaxTerm,     \* no election beyond this term
    MaxLog,      \* no entry beyond this index
    FirstLeader, \* who leads term 1 at the beginning; 0: nobody
    MaxInFlight, \* most entries that a follower has been sent and has not acknowledged
    Broken       \* what is done wrong; "nothing" is the system

VARIABLES
    node,         \* id -> what that node's core knows, see NewNode
    disk,         \* id -> the entries that survive a crash
    writing,      \* id -> the write to the log that runs: [entries, isCurrent]; isCurrent: the log was not truncated since it began
    net,          \* messages that may still arrive
    leadersOf,    \* term -> who has led it
    acknowledged, \* the entries that were acknowledged to clients
    alarm         \* a node was told that its committed entries are wrong

vars == <<node, disk, writing, net, leadersOf, acknowledged, alarm>>

Terms == 1..MaxTerm
Min(a, b) == IF a < b THEN a ELSE b
Max(a, b) == IF a > b THEN a ELSE b
Prefix(entries, length) == SubSeq(entries, 1, length)
TermAt(log, index) == IF index = 0 THEN 0 ELSE log[index].term
LastTerm(log) == TermAt(log, Len(log))
IsPrefix(a, b) == Len(a) <= Len(b) /\ Prefix(b, Len(a)) = a
Agree(a, b, length) == \A i \in 1..length : i <= Len(a) /\ i <= Len(b) /\ a[i] = b[i]
HaveSameTerms(a, b, length) == \A i \in 1..length : i <= Len(a) /\ i <= Len(b) /\ a[i].term = b[i].term

------------------------------------------------------------------------------
(* Members. A node uses the newest membership of its log, committed or not. *)

NoMembers == [voters |-> {}, learners |-> {}]
AllMembers(members) == members.voters \union members.learners
Changes(log) == {i \in 1..Len(log) : log[i].members # NoMembers}
MaxIndex(indexes) == IF indexes = {} THEN 0 ELSE CHOOSE i \in indexes : \A j \in indexes : j <= i

MembersAt(n, log, index) ==
    LET change == MaxIndex({i \in Changes(log) : i <= index})
    IN IF change > 0 THEN log[change].members ELSE IF n \in Voters THEN [voters |-> Voters, learners |-> {}] ELSE NoMembers

Members(n, s) == MembersAt(n, s.log, Len(s.log))
(* Before an uncommitted change, which may need the vote of a node that it removes. *)
PreviousMembers(n, s) ==
    LET change == MaxIndex(Changes(s.log)) IN IF change > s.commit THEN MembersAt(n, s.log, change - 1) ELSE Members(n, s)
IsMajorityOf(nodes, voters) == 2 * Cardinality(nodes \intersect voters) > Cardinality(voters)

NoWrite == [entries |-> <<>>, isCurrent |-> FALSE]
NoProgress == [m \in Nodes |-> [match |-> 0, next |-> 0, state |-> "none", sentCommit |-> 0, isMember |-> FALSE]]

(* An entry has the term of the leader that appended it, and the members that it brings. progress: what a leader knows of the others. matched: the log equals that of the leader of this term up to there. *)
NewNode(term, vote, log) ==
    [term |-> term, vote |-> vote, role |-> "follower", leader |-> 0, votes |-> {}, log |-> log, durable |-> Len(log), commit |-> 0, matched |-> 0, progress |-> NoProgress]

Elected(n) ==
    IF n \notin Voters THEN NewNode(0, 0, <<>>)
    ELSE IF n # FirstLeader THEN [NewNode(1, FirstLeader, <<>>) EXCEPT !.leader = FirstLeader]
    ELSE [NewNode(1, FirstLeader, <<>>) EXCEPT !.leader = FirstLeader, !.role = "leader",
          !.progress = [m \in Nodes |-> IF m = n \/ m \notin Voters THEN NoProgress[m] ELSE [NoProgress[m] EXCEPT !.next = 1, !.state = "replicate"]]]

Init ==
    /\ node = [n \in Nodes |-> IF FirstLeader = 0 THEN NewNode(0, 0, <<>>) ELSE Elected(n)]
    /\ disk = [n \in Nodes |-> <<>>]
    /\ writing = [n \in Nodes |-> NoWrite]
    /\ net = {}
    /\ leadersOf = [t \in Terms |-> IF t = 1 THEN {FirstLeader} \ {0} ELSE {}]
    /\ acknowledged = <<>>
    /\ alarm = FALSE

------------------------------------------------------------------------------
(* What a leader sends: RaftCore.Leading.cs, Replicate. One entry a message. *)

CanSend(p) == p.state = "probe" \/ p.next - p.match <= MaxInFlight

IsDue(s, p) ==
    \/ p.state = "probe"
    \/ p.state = "replicate" /\ ((p.next <= Len(s.log) /\ CanSend(p)) \/ p.sentCommit < Min(s.commit, p.next - 1))

RECURSIVE SendAppends(_, _, _, _, _)
SendAppends(s, n, to, p, sent) ==
    IF ~IsDue(s, p) THEN [progress |-> p, sent |-> sent]
    ELSE LET previous == p.next - 1
             last == IF CanSend(p) THEN Min(Len(s.log), previous + 1) ELSE previous
             message == [kind |-> "append", from |-> n, to |-> to, term |-> s.term, index |-> previous, logTerm |-> TermAt(s.log, previous),
                         entries |-> SubSeq(s.log, p.next, last), commit |-> s.commit]
             updated == [p EXCEPT !.sentCommit = Min(s.commit, last)]
         IN SendAppends(s, n, to, IF p.state = "probe" THEN [updated EXCEPT !.state = "probe-sent"] ELSE [updated EXCEPT !.next = last + 1],
                        sent \union {message})

(* What follows from every step: a leader sends what is due. *)
WithAppends(s, n, sent) ==
    IF s.role # "leader" THEN [state |-> s, sent |-> sent]
    ELSE LET flows == [m \in Nodes |-> IF m = n THEN [progress |-> s.progress[m], sent |-> {}] ELSE SendAppends(s, n, m, s.progress[m], {})]
         IN [state |-> [s EXCEPT !.progress = [m \in Nodes |-> flows[m].progress]], sent |-> sent \union UNION {flows[m].sent : m \in Nodes}]

(* A message of a former term says only that the receiver's term is greater, which UpdateTerm covers. A candidate cannot get a
   vote that was given, and a reply to a node that does not ask says nothing. *)
IsRelevant(m, state) ==
    /\ m.term >= state[m.to].term
    /\ m.kind = "vote" => m.term > state[m.to].term \/ state[m.to].vote = 0
    /\ m.kind = "vote-reply" => state[m.to].role = "candidate" /\ m.from \notin state[m.to].votes
    /\ m.kind = "append-reply" => state[m.to].role = "leader"

(* Node n goes over to state s and sends messages. A message that was delivered can come again. *)
Step(n, s, sent) ==
    LET result == WithAppends(s, n, sent) IN
    /\ node' = [node EXCEPT ![n] = result.state]
    /\ net' = {m \in net \union result.sent : IsRelevant(m, node')}
    /\ leadersOf' = IF s.role = "leader" THEN [leadersOf EXCEPT ![s.term] = leadersOf[s.term] \union {n}] ELSE leadersOf
    /\ acknowledged' = IF "leader" \in {node[n].role, s.role} /\ s.commit > Len(acknowledged) THEN Prefix(s.log, s.commit) ELSE acknowledged

------------------------------------------------------------------------------
(* Elections. A pre-vote decides only who stands when, so it is left out: a node stands as if its leader had asked it to. *)

BecomeFollower(s, leader) == [s EXCEPT !.role = "follower", !.leader = leader, !.votes = {}, !.progress = NoProgress]
BeginTerm(s, term, vote) == [BecomeFollower(s, 0) EXCEPT !.term = term, !.vote = vote, !.matched = 0]

(* What a leader knows of members that stay is kept. *)
TrackMembers(n, s) ==
    LET new == [match |-> 0, next |-> Len(s.log) + 1, state |-> "probe", sentCommit |-> 0, isMember |-> FALSE]
    IN [s EXCEPT !.progress = [m \in Nodes |-> IF m = n \/ m \notin AllMembers(Members(n, s)) THEN NoProgress[m]
            ELSE IF s.progress[m].state = "none" THEN new ELSE s.progress[m]]]

TallyVotes(n, s, votes) ==
    IF IsMajorityOf(votes, Members(n, s).voters)
    THEN TrackMembers(n, [s EXCEPT !.role = "leader", !.leader = n, !.votes = {}, !.progress = NoProgress])
    ELSE [s EXCEPT !.votes = votes]

Campaign(n) ==
    /\ node[n].role # "leader"
    /\ node[n].term < MaxTerm
    /\ n \in Members(n, node[n]).voters \union PreviousMembers(n, node[n]).voters
    /\ LET s == [BeginTerm(node[n], node[n].term + 1, n) EXCEPT !.role = "candidate"]
           recipients == Members(n, s).voters \ {n}
       IN Step(n, TallyVotes(n, s, {n}),
            {[kind |-> "vote", from |-> n, to |-> m, term |-> s.term, index |-> Len(s.log), logTerm |-> LastTerm(s.log)] : m \in recipients})
    /\ UNCHANGED <<disk, writing, alarm>>

(* Any message tells its sender's term. *)
UpdateTerm(n, m) ==
    /\ node[n].term < node[m].term
    /\ Step(n, BeginTerm(node[n], node[m].term, 0), {})
    /\ UNCHANGED <<disk, writing, alarm>>

IsUpToDate(m, log) == m.logTerm > LastTerm(log) \/ (m.logTerm = LastTerm(log) /\ m.index >= Len(log))

OnVote(n, s, m) ==
    /\ IF s.vote \in {0, m.from} /\ IsUpToDate(m, s.log) /\ n \in AllMembers(Members(n, s)) \union AllMembers(PreviousMembers(n, s))
       THEN Step(n, [BecomeFollower(s, s.leader) EXCEPT !.vote = m.from],
                 {[kind |-> "vote-reply", from |-> n, to |-> m.from, term |-> s.term]})
       ELSE Step(n, s, {})
    /\ UNCHANGED <<disk, writing, alarm>>

OnVoteReply(n, s, m) ==
    /\ s.role = "candidate"
    /\ Step(n, TallyVotes(n, s, s.votes \union {m.from}), {})
    /\ UNCHANGED <<disk, writing, alarm>>

------------------------------------------------------------------------------
(* Followers: RaftCore.Following.cs. *)

AcceptLeader(s, leader) ==
    LET voted == IF s.vote = 0 THEN [s EXCEPT !.vote = leader] ELSE s
    IN IF s.role # "follower" \/ s.leader # leader THEN BecomeFollower(voted, leader) ELSE voted

Acknowledgement(n, s) ==
    {[kind |-> "append-reply", from |-> n, to |-> s.leader, term |-> s.term, isGranted |-> TRUE,
      isMember |-> n \in AllMembers(Members(n, s)),
      index |-> IF Broken = "acknowledges-before-the-sync" THEN s.matched ELSE Min(s.matched, s.durable), commit |-> 0]}

Rejection(n, s, m, continueAfter) ==
    {[kind |-> "append-reply", from |-> n, to |-> m.from, term |-> s.term, isGranted |-> FALSE, isMember |-> FALSE, index |-> m.index, commit |-> continueAfter]}

Contradicts(s, m) ==
    \E i \in m.index..Min(m.index + Len(m.entries), s.commit) : TermAt(s.log, i) # (IF i = m.index THEN m.logTerm ELSE m.entries[i - m.index].term)

OnAppend(n, former, m) ==
    LET s == AcceptLeader(former, m.from)
        end == Max(m.index + Len(m.entries), s.commit)
        known == Cardinality({i \in 1..Len(m.entries) : m.index + i <= Len(s.log) /\ HaveSameTerms(SubSeq(s.log, m.index + 1, m.index + i), m.entries, i)})
        isKnown == known = Len(m.entries)
        truncates == ~isKnown /\ m.index + known < Len(s.log)
        log == IF isKnown THEN s.log ELSE Prefix(s.log, m.index) \o m.entries
        appended == [s EXCEPT !.log = log,
                              !.durable = IF truncates THEN Min(s.durable, m.index + known) ELSE s.durable,
                              !.matched = Max(s.matched, end),
                              !.commit = Max(s.commit, Min(m.commit, end))]
        isAcknowledged == appended.durable >= appended.matched \/ Broken = "acknowledges-before-the-sync"
    IN
    /\ UNCHANGED disk
    /\ CASE Contradicts(s, m) -> alarm' = TRUE /\ Step(n, s, {}) /\ UNCHANGED writing
         [] m.index > Len(s.log) -> Step(n, s, Rejection(n, s, m, Len(s.log))) /\ UNCHANGED <<writing, alarm>>
         [] m.index > s.commit /\ m.index <= Len(s.log) /\ TermAt(s.log, m.index) # m.logTerm ->
               Step(n, s, Rejection(n, s, m, Max(s.commit, s.matched))) /\ UNCHANGED <<writing, alarm>>
         [] OTHER ->
               /\ Step(n, appended, IF isAcknowledged THEN Acknowledgement(n, appended) ELSE {})
               /\ writing' = IF truncates THEN [writing EXCEPT ![n].isCurrent = FALSE] ELSE writing
               /\ UNCHANGED alarm

------------------------------------------------------------------------------
(* Leaders: RaftCore.Leading.cs. *)

Propose(n) ==
    /\ node[n].role = "leader"
    /\ Len(node[n].log) < MaxLog
    /\ Step(n, [node[n] EXCEPT !.log = Append(node[n].log, [term |-> node[n].term, members |-> NoMembers])], {})
    /\ UNCHANGED <<disk, writing, alarm>>

(* One voter at a time, which was a learner before and has all committed entries; and not before the leader has committed an entry of its own. *)
ProposeMembers(n) ==
    LET s == node[n]
        current == Members(n, s)
        change == MaxIndex(Changes(s.log))
    IN
    /\ s.role = "leader"
    /\ Len(s.log) < MaxLog
    /\ Cardinality(Changes(s.log)) < MaxChanges
    /\ TermAt(s.log, s.commit) = s.term
    /\ change <= s.commit
    /\ \E voters \in (SUBSET Nodes) \ {{}} : \E learners \in SUBSET (Nodes \ voters) :
        LET next == [voters |-> voters, learners |-> learners]
            added == voters \ current.voters
        IN
        /\ next # current
        /\ Cardinality(added) + Cardinality(current.voters \ voters) <= 1
        /\ added \subseteq current.learners
        /\ \A m \in added : m # n /\ s.progress[m].match >= s.commit
        /\ Step(n, TrackMembers(n, [s EXCEPT !.log = Append(s.log, [term |-> s.term, members |-> next])]), {})
    /\ UNCHANGED <<disk, writing, alarm>>

HasReplicated(n, s, m, index) ==
    IF m # n THEN s.progress[m].isMember /\ s.progress[m].match >= index
    ELSE s.durable >= index \/ Broken = "counts-its-own-log-before-the-sync"

(* The leader's next state, and what it says when it has committed its own removal. *)
AdvanceCommit(n, s) ==
    LET replicated == {i \in (s.commit + 1)..Len(s.log) : IsMajorityOf({m \in Nodes : HasReplicated(n, s, m, i)}, Members(n, s).voters)}
        index == MaxIndex(replicated)
        isRemoved == index >= MaxIndex(Changes(s.log)) /\ n \notin Members(n, s).voters
        committed == [s EXCEPT !.commit = index]
    IN IF index = 0 \/ TermAt(s.log, index) # s.term THEN [state |-> s, sent |-> {}]
       ELSE IF ~isRemoved THEN [state |-> committed, sent |-> {}]
       ELSE [state |-> BecomeFollower(committed, 0),
             sent |-> {[kind |-> "not-leading", from |-> n, to |-> m, term |-> s.term] : m \in AllMembers(Members(n, s)) \ {n}}]

Advance(p, index) ==
    IF index < p.match THEN p
    ELSE IF p.state = "replicate" THEN [p EXCEPT !.match = index, !.next = Max(p.next, index + 1)]
    ELSE [p EXCEPT !.match = index, !.next = index + 1, !.state = "replicate"]

DecrementNext(p, m) ==
    IF (p.state = "probe-sent" /\ m.index = p.next - 1) \/ (p.state = "replicate" /\ m.index > p.match)
    THEN [p EXCEPT !.match = Min(p.match, m.commit), !.next = m.commit + 1, !.state = "probe"]
    ELSE p

(* Whether a member that holds nothing is one makes no difference. *)
UpdateProgress(p, m) ==
    LET moved == IF m.isGranted THEN Advance(p, m.index) ELSE DecrementNext(p, m)
    IN [moved EXCEPT !.isMember = moved.match > 0 /\ (IF m.isGranted THEN m.isMember ELSE p.isMember)]

OnAppendReply(n, s, m) ==
    LET result == AdvanceCommit(n, [s EXCEPT !.progress[m.from] = UpdateProgress(s.progress[m.from], m)]) IN
    /\ s.role = "leader"
    /\ s.progress[m.from].state # "none"
    /\ Step(n, result.state, result.sent)
    /\ UNCHANGED <<disk, writing, alarm>>

OnNotLeading(n, s, m) ==
    /\ Step(n, IF s.leader = m.from THEN BecomeFollower(s, 0) ELSE s, {})
    /\ UNCHANGED <<disk, writing, alarm>>

(* Messages may have been lost with the connection. *)
Reconnect(n, m) ==
    /\ node[n].role = "leader"
    /\ node[n].progress[m].state # "none"
    /\ Step(n, [node[n] EXCEPT !.progress[m] = [@ EXCEPT !.next = node[n].progress[m].match + 1, !.state = "probe", !.sentCommit = 0]], {})
    /\ UNCHANGED <<disk, writing, alarm>>

------------------------------------------------------------------------------
(* The disk. One write runs at a time; term and vote are durable before any message leaves. *)

BeginWrite(n) ==
    /\ writing[n] = NoWrite
    /\ node[n].durable < Len(node[n].log)
    /\ writing' = [writing EXCEPT ![n] = [entries |-> node[n].log, isCurrent |-> TRUE]]
    /\ UNCHANGED <<node, disk, net, leadersOf, acknowledged, alarm>>

EndWrite(n) ==
    LET s == node[n]
        length == Len(writing[n].entries)
        advances == writing[n].isCurrent /\ length > s.durable
        synced == [s EXCEPT !.durable = length]
    IN
    /\ writing[n] # NoWrite
    /\ disk' = [disk EXCEPT ![n] = writing[n].entries]
    /\ writing' = [writing EXCEPT ![n] = NoWrite]
    /\ IF ~advances THEN Step(n, s, {})
       ELSE IF s.role = "leader" THEN LET result == AdvanceCommit(n, synced) IN Step(n, result.state, result.sent)
       ELSE Step(n, synced, IF s.leader # 0 /\ s.matched > 0 THEN Acknowledgement(n, synced) ELSE {})
    /\ UNCHANGED alarm

(* The process dies or the machine loses power, and is back. *)
Crash(n) ==
    /\ \E entries \in {disk[n]} \union (IF writing[n] = NoWrite THEN {} ELSE {writing[n].entries}) :
        /\ disk' = [disk EXCEPT ![n] = entries]
        /\ Step(n, NewNode(node[n].term, IF Broken = "forgets-its-vote" THEN 0 ELSE node[n].vote, entries), {})
    /\ writing' = [writing EXCEPT ![n] = NoWrite]
    /\ UNCHANGED alarm

Deliver(m) ==
    LET n == m.to
        s == IF m.term > node[n].term THEN BeginTerm(node[n], m.term, 0) ELSE node[n]
    IN CASE m.kind = "vote" -> OnVote(n, s, m)
         [] m.kind = "vote-reply" -> OnVoteReply(n, s, m)
         [] m.kind = "append" -> OnAppend(n, s, m)
         [] m.kind = "append-reply" -> OnAppendReply(n, s, m)
         [] m.kind = "not-leading" -> OnNotLeading(n, s, m)

Next ==
    \/ \E n \in Nodes : Campaign(n) \/ Propose(n) \/ ProposeMembers(n) \/ BeginWrite(n) \/ EndWrite(n) \/ Crash(n)
    \/ \E n, m \in Nodes : UpdateTerm(n, m) \/ Reconnect(n, m)
    \/ \E m \in net : Deliver(m)

Spec == Init /\ [][Next]_vars

------------------------------------------------------------------------------
(* As in TableRaft. *)

ElectionSafety == \A t \in Terms : Cardinality(leadersOf[t]) <= 1

LogMatching ==
    \A a, b \in {node[n].log : n \in Nodes} : \A i \in 1..Min(Len(a), Len(b)) : a[i].term = b[i].term => Agree(a, b, i)

LeaderCompleteness ==
    \A n \in Nodes :
        (node[n].role = "leader" /\ \A t \in Terms : leadersOf[t] # {} => t <= node[n].term) => IsPrefix(acknowledged, node[n].log)

StateMachineSafety ==
    \A n \in Nodes :
        node[n].commit <= Len(node[n].log) /\ node[n].commit <= Len(acknowledged) /\ Agree(node[n].log, acknowledged, node[n].commit)

NoFalseAlarm == ~alarm
=============================================================================
