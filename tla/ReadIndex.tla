------------------------------ MODULE ReadIndex ------------------------------
(* Linearizable reads in a site (G2): ReadIndex over numbered frames, as in docs/design/architecture.md#one-loop-for-all-groups. Groups have
   no heartbeats. A leader counts a peer for a read if the peer follows it in that group, and has acknowledged any frame that was sent after
   the read began.

   The model shows one node, the server, and the frames between it and its peers. The other links matter to the server only through their
   results, so a peer may vote and another leader may commit at any time. Frames are lost, delayed, reordered and repeated.

   Assumed, from TableRaft: a term has one leader, a leader has all committed entries, and a node keeps its term on disk. One entry stands
   for all the writes of a term, so a log index is a term here. *)
EXTENDS Naturals, FiniteSets

CONSTANTS
    Peers,          \* the other voters, numbered from 1; 0 is the server
    ConnectedPeers, \* those that exchange frames with the server; the others vote for every rival
    Groups,         \* numbered from 1; clients read group 1
    ElectingGroups, \* those that have elections
    MaxTerm,
    MaxProbes,      \* how many frames the server sends to each peer
    MaxFrames,      \* how many frames each peer sends to the server
    Faults,         \* some of "reconnect", "server-restart", "peer-restart" and "group-restart"
    MaxFaults,
    Broken          \* the injected bug; "nothing" is the correct system

VARIABLES
    committed,  \* group -> the last committed entry, at any leader
    ledTerms,   \* group -> the terms in which the server was elected
    session,    \* the server's session, which changes when it restarts
    replica,    \* group -> the server's term, role and commit index, and the peers that follow it
    link,       \* peer -> the server's end of the link
    peer,       \* peer -> its replicas, and its end of the link
    probes,     \* peer -> the frames that the server has sent to it
    frames,     \* peer -> the frames that it has sent to the server
    read,       \* the read of a client
    faultCount

vars == <<committed, ledTerms, session, replica, link, peer, probes, frames, read, faultCount>>

Server == 0
ReadGroup == 1
IsMajority(nodes) == 2 * Cardinality(nodes) > Cardinality(Peers) + 1

(* A frame has one item for each group: the last one, which overrides the earlier ones. *)
Item(kind, term) == [kind |-> kind, term |-> term]
NoItems == [g \in Groups |-> Item("none", 0)]

NoFrame == [session |-> 0, number |-> 0]

(* The code compares the time at which a frame was sent with the time at which the check began. Here a frame is "fresh" if it is later. *)
NewLink == [sent |-> 0, unacked |-> {}, fresh |-> {}, hasFreshAck |-> FALSE, received |-> NoFrame]

(* required: what was committed when the read began. index: what the node waits for, and at last what it shows. *)
NoRead == [phase |-> "none", required |-> 0, index |-> 0]

(* The server leads all groups, and all peers follow it. *)
Init ==
    /\ committed = [g \in Groups |-> 1]
    /\ ledTerms = [g \in Groups |-> {1}]
    /\ session = 1
    /\ replica = [g \in Groups |-> [term |-> 1, isLeader |-> TRUE, commit |-> 1, followers |-> ConnectedPeers]]
    /\ link = [p \in ConnectedPeers |-> [NewLink EXCEPT !.received = [session |-> 1, number |-> 0]]]
    /\ peer = [p \in ConnectedPeers |->
                  [term |-> [g \in Groups |-> 1], follows |-> Groups, items |-> NoItems, session |-> 1, sent |-> 0, received |-> NoFrame]]
    /\ probes = [p \in ConnectedPeers |-> {}]
    /\ frames = [p \in ConnectedPeers |-> {}]
    /\ read = NoRead
    /\ faultCount = 0

------------------------------------------------------------------------------
(* Elections and commits *)

AsFollower(old, term) == [old EXCEPT !.term = term, !.isLeader = FALSE, !.followers = {}]

(* A pending check fails when the server loses the leadership. *)
ReadAfter(replicas) == IF replicas[ReadGroup].isLeader THEN read ELSE NoRead

BeginTerm(g) ==
    /\ replica[g].term < MaxTerm
    /\ replica' = [replica EXCEPT ![g] = AsFollower(@, @.term + 1)]
    /\ read' = ReadAfter(replica')
    /\ UNCHANGED <<committed, ledTerms, session, link, peer, probes, frames, faultCount>>

BecomeLeader(g) ==
    /\ replica[g].term \notin ledTerms[g]
    /\ replica[g].term > committed[g]
    /\ replica' = [replica EXCEPT ![g].isLeader = TRUE]
    /\ ledTerms' = [ledTerms EXCEPT ![g] = @ \union {replica[g].term}]
    /\ UNCHANGED <<committed, session, link, peer, probes, frames, read, faultCount>>

Commit(g) ==
    /\ replica[g].isLeader
    /\ replica[g].term > committed[g]
    /\ committed' = [committed EXCEPT ![g] = replica[g].term]
    /\ replica' = [replica EXCEPT ![g].commit = replica[g].term]
    /\ UNCHANGED <<ledTerms, session, link, peer, probes, frames, read, faultCount>>

MayHaveVoted(node, g, term) ==
    CASE node = Server -> replica[g].term >= term
      [] node \in ConnectedPeers -> peer[node].term[g] >= term
      [] OTHER -> TRUE

CommitAtRival(g, term) ==
    /\ term \notin ledTerms[g]
    /\ term > committed[g]
    /\ IsMajority({node \in Peers \union {Server} : MayHaveVoted(node, g, term)})
    /\ committed' = [committed EXCEPT ![g] = term]
    /\ UNCHANGED <<ledTerms, session, replica, link, peer, probes, frames, read, faultCount>>

(* The step is the sync of the new term. Until then the peer acknowledges frames, but holds back both its vote and its notice. *)
Vote(p, g) ==
    LET term == peer[p].term[g] + 1
        tellsServer == g \in peer[p].follows /\ Broken # "leaves-its-leader-silently"
    IN
    /\ term <= MaxTerm
    /\ peer' = [peer EXCEPT ![p].term[g] = term,
                            ![p].follows = @ \ {g},
                            ![p].items[g] = IF tellsServer THEN Item("new-term", term) ELSE @]
    /\ UNCHANGED <<committed, ledTerms, session, replica, link, probes, frames, read, faultCount>>

(* The peer answers an AppendEntries of its term, which can arrive at any time. *)
Follow(p, g) ==
    /\ peer[p].term[g] \in ledTerms[g]
    /\ peer' = [peer EXCEPT ![p].follows = @ \union {g}, ![p].items[g] = Item("reply", peer[p].term[g])]
    /\ UNCHANGED <<committed, ledTerms, session, replica, link, probes, frames, read, faultCount>>

------------------------------------------------------------------------------
(* Frames. They stay in the network, so each can arrive at any later time, or never. *)

IsRepeatedOrOvertaken(frame, received) == frame.session = received.session /\ frame.number <= received.number

SendProbe(p) ==
    LET number == link[p].sent + 1
        isFresh == read.phase = "checking"
    IN
    /\ Cardinality(probes[p]) < MaxProbes
    /\ probes' = [probes EXCEPT ![p] = @ \union {[session |-> session, number |-> number]}]
    /\ link' = [link EXCEPT ![p].sent = number,
                            ![p].unacked = @ \union {number},
                            ![p].fresh = IF isFresh THEN @ \union {number} ELSE @]
    /\ UNCHANGED <<committed, ledTerms, session, replica, peer, frames, read, faultCount>>

ReceiveProbe(p, probe) ==
    /\ ~IsRepeatedOrOvertaken(probe, peer[p].received)
    /\ peer' = [peer EXCEPT ![p].received = probe]
    /\ UNCHANGED <<committed, ledTerms, session, replica, link, probes, frames, read, faultCount>>

SendFrame(p) ==
    LET frame == [session |-> peer[p].session, number |-> peer[p].sent + 1, ack |-> peer[p].received, items |-> peer[p].items]
    IN
    /\ Cardinality(frames[p]) < MaxFrames
    /\ frames' = [frames EXCEPT ![p] = @ \union {frame}]
    /\ peer' = [peer EXCEPT ![p].sent = frame.number, ![p].items = NoItems]
    /\ UNCHANGED <<committed, ledTerms, session, replica, link, probes, read, faultCount>>

IsGap(frame, received) ==
    IF frame.session = received.session
    THEN frame.number # received.number + 1 /\ Broken # "ignores-a-gap"
    ELSE Broken # "ignores-a-restart"

(* Sessions are random numbers: the server cannot tell which of two is later. So an acknowledgement counts only in its own session. *)
LinkAfter(old, frame) ==
    LET isNewSession == frame.session # old.received.session
        acked == IF frame.ack.session = session THEN {number \in old.unacked : number <= frame.ack.number} ELSE {}
        keepsAck == ~isNewSession \/ Broken = "keeps-the-ack-of-another-session"
    IN [old EXCEPT !.received = [session |-> frame.session, number |-> frame.number],
                   !.unacked = @ \ acked,
                   !.fresh = @ \ acked,
                   !.hasFreshAck = (@ /\ keepsAck) \/ acked \intersect old.fresh # {}]

ReplicaAfter(old, p, item, isGap) ==
    CASE item.term > old.term -> AsFollower(old, item.term)
      [] item = Item("reply", old.term) /\ old.isLeader -> [old EXCEPT !.followers = @ \union {p}]
      [] OTHER -> IF isGap \/ item.kind = "started" THEN [old EXCEPT !.followers = @ \ {p}] ELSE old

(* The code also ignores most frames of earlier sessions. Reads do not depend on that. *)
ReceiveFrame(p, frame) ==
    /\ ~IsRepeatedOrOvertaken(frame, link[p].received) \/ Broken = "accepts-an-overtaken-frame"
    /\ link' = [link EXCEPT ![p] = LinkAfter(@, frame)]
    /\ replica' = [g \in Groups |-> ReplicaAfter(replica[g], p, frame.items[g], IsGap(frame, link[p].received))]
    /\ read' = ReadAfter(replica')
    /\ UNCHANGED <<committed, ledTerms, session, peer, probes, frames, faultCount>>

------------------------------------------------------------------------------
(* Faults *)

Inject(fault) == fault \in Faults /\ faultCount < MaxFaults /\ faultCount' = faultCount + 1

(* Sessions and numbers outlive a connection. A new one only loses or delays frames, which the network does anyway. *)
Reconnect(p) ==
    /\ Inject("reconnect")
    /\ link' = IF Broken = "reuses-numbers-after-a-reconnect"
               THEN [link EXCEPT ![p].sent = 0, ![p].unacked = {}, ![p].fresh = {}]
               ELSE link
    /\ UNCHANGED <<committed, ledTerms, session, replica, peer, probes, frames, read>>

(* The commit index is not on disk. *)
RestartServer ==
    /\ Inject("server-restart")
    /\ session' = session + 1
    /\ replica' = [g \in Groups |-> [AsFollower(replica[g], replica[g].term) EXCEPT !.commit = 0]]
    /\ link' = [p \in ConnectedPeers |-> NewLink]
    /\ read' = NoRead
    /\ UNCHANGED <<committed, ledTerms, peer, probes, frames>>

(* The peer forgets its leaders, so it tells no one when it votes. *)
RestartPeer(p) ==
    /\ Inject("peer-restart")
    /\ peer' = [peer EXCEPT ![p].session = @ + 1, ![p].sent = 0, ![p].received = NoFrame, ![p].follows = {}, ![p].items = NoItems]
    /\ UNCHANGED <<committed, ledTerms, session, replica, link, probes, frames, read>>

RestartGroup(p, g) ==
    /\ Inject("group-restart")
    /\ peer' = [peer EXCEPT ![p].follows = @ \ {g},
                            ![p].items[g] = IF Broken = "restarts-a-group-silently" THEN @ ELSE Item("started", 0)]
    /\ UNCHANGED <<committed, ledTerms, session, replica, link, probes, frames, read>>

------------------------------------------------------------------------------
(* Reads *)

IsReady(g) == replica[g].isLeader /\ (replica[g].commit = replica[g].term \/ Broken = "reads-before-its-first-commit")

(* The read begins with its check. A read that began earlier, at a follower or in a barrier's queue, has to see no more than this one. *)
BeginRead ==
    /\ read.phase = "none"
    /\ IsReady(ReadGroup)
    /\ read' = [NoRead EXCEPT !.phase = "checking", !.required = committed[ReadGroup]]
    /\ link' = [p \in ConnectedPeers |->
                   [link[p] EXCEPT !.hasFreshAck = FALSE,
                                   !.fresh = IF Broken = "counts-a-frame-sent-before-the-read" THEN link[p].unacked ELSE {}]]
    /\ UNCHANGED <<committed, ledTerms, session, replica, peer, probes, frames, faultCount>>

Followers ==
    IF Broken = "takes-one-group-for-all" THEN UNION {replica[g].followers : g \in Groups} ELSE replica[ReadGroup].followers

Confirm ==
    /\ read.phase = "checking"
    /\ IsMajority({Server} \union {p \in Followers : link[p].hasFreshAck})
    /\ read' = [read EXCEPT !.phase = "confirmed", !.index = replica[ReadGroup].commit]
    /\ UNCHANGED <<committed, ledTerms, session, replica, link, peer, probes, frames, faultCount>>

(* A node may have applied any prefix of the committed entries. The server answers its client, or the follower that asked. *)
AnswerAtServer(applied) ==
    /\ read.phase = "confirmed"
    /\ applied >= read.index
    /\ read' = [read EXCEPT !.phase = "answered", !.index = applied]
    /\ UNCHANGED <<committed, ledTerms, session, replica, link, peer, probes, frames, faultCount>>

AnswerAtFollower(applied) ==
    /\ read.phase = "answered"
    /\ applied >= read.index \/ Broken = "a-follower-does-not-wait"
    /\ read' = [read EXCEPT !.phase = "answered-at-follower", !.index = applied]
    /\ UNCHANGED <<committed, ledTerms, session, replica, link, peer, probes, frames, faultCount>>

------------------------------------------------------------------------------
(* Once a read has its index, no later event can make it stale. So the rest of the system stops there. *)
IsOpen == read.phase \in {"none", "checking"}

Next ==
    \/ IsOpen /\ \E g \in ElectingGroups : BeginTerm(g) \/ BecomeLeader(g) \/ Commit(g)
    \/ IsOpen /\ \E g \in ElectingGroups, term \in 2..MaxTerm : CommitAtRival(g, term)
    \/ IsOpen /\ \E p \in ConnectedPeers, g \in ElectingGroups : Vote(p, g)
    \/ IsOpen /\ \E p \in ConnectedPeers, g \in Groups : Follow(p, g)
    \/ IsOpen /\ \E p \in ConnectedPeers : SendProbe(p)
    \/ IsOpen /\ \E p \in ConnectedPeers : \E probe \in probes[p] : ReceiveProbe(p, probe)
    \/ IsOpen /\ \E p \in ConnectedPeers : SendFrame(p)
    \/ IsOpen /\ \E p \in ConnectedPeers : \E frame \in frames[p] : ReceiveFrame(p, frame)
    \/ IsOpen /\ RestartServer
    \/ IsOpen /\ \E p \in ConnectedPeers : Reconnect(p) \/ RestartPeer(p) \/ \E g \in Groups : RestartGroup(p, g)
    \/ BeginRead
    \/ Confirm
    \/ \E applied \in 0..committed[ReadGroup] : AnswerAtServer(applied) \/ AnswerAtFollower(applied)

Spec == Init /\ [][Next]_vars

------------------------------------------------------------------------------
(* G2: an answer shows every entry that was committed when the read began. *)
NoStaleRead == read.phase \in {"answered", "answered-at-follower"} => read.index >= read.required
=============================================================================
