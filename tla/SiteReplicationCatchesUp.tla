---------------------- MODULE SiteReplicationCatchesUp ----------------------
(* A follower site that stays connected catches up, however the changelog is compacted and whichever node pulls. For TLC only. *)
EXTENDS SiteReplication

(* The changelog was compacted past the stream's position: the stream ends. *)
StreamCompacted == stream < oldest /\ CloseStream

Pull == StreamCompacted \/ OpenStream \/ Propose \/ Stage \/ Install \/ \E upTo \in 0..Len(history) : ReceiveBatch(upTo)

(* The leader site is not restored, streams do not break, and the outcome of proposals is known; everything else may happen. *)
Connected == Write \/ Compact \/ Pull \/ \E n \in Nodes : MovePuller(n) \/ Apply(n)

FairSpec == Init /\ [][Connected]_vars /\ WF_vars(Pull) /\ \A n \in Nodes : WF_vars(Apply(n))

CatchesUp == <>[](\A n \in Nodes : data[n] = history)
=============================================================================
