------------------------------ MODULE SiteStart ------------------------------
(* A leader site starts, and asks the sites that may be promoted whether it still leads (decision 0062). Those can be promoted, stop,
   become unreachable, and take the leader site's rights away, at any time.

   Assumed: a site that can be reached all the time answers before replication.start-wait is over. *)
EXTENDS Naturals

CONSTANTS
    Others, \* the sites that may be promoted
    Broken  \* the injected bug; "nothing" is the correct system

VARIABLES
    phase,     \* of the leader site: "down", "asking", "leading" or "following"
    isStored,  \* its epoch.json has a later epoch
    answer,    \* site -> what it has said since the start: "none", "fine" or "refused". A refusal is stored.
    knows,     \* the sites that know a later epoch
    refusing,  \* the sites that do not admit the leader site
    reachable, \* the sites that it can call
    steady,    \* those that it could call all the time since its start
    informed,  \* history: the sites that knew a later epoch at its start
    wasTold,   \* history: it has heard of a later epoch
    objecting  \* history: the sites whose last answer was a refusal that the operator has not overridden

own == <<phase, isStored, answer, informed, wasTold, objecting>>
vars == <<own, knows, refusing, reachable, steady>>
Silence == [s \in Others |-> "none"]

Init ==
    /\ phase = "leading" /\ isStored = FALSE /\ answer = Silence
    /\ knows = {} /\ refusing = {} /\ reachable = Others /\ steady = {}
    /\ informed = {} /\ wasTold = FALSE /\ objecting = {}

Learn(s) == knows' = knows \union {s} /\ UNCHANGED <<own, refusing, reachable, steady>>

ChangeRights(s) ==
    /\ refusing' = IF s \in refusing THEN refusing \ {s} ELSE refusing \union {s}
    /\ UNCHANGED <<own, knows, reachable, steady>>

ChangeLink(s) ==
    /\ reachable' = IF s \in reachable THEN reachable \ {s} ELSE reachable \union {s}
    /\ steady' = steady \ {s}
    /\ UNCHANGED <<own, knows, refusing>>

Stop ==
    /\ phase' = "down" /\ steady' = {} /\ informed' = {}
    /\ answer' = [s \in Others |-> IF answer[s] = "refused" /\ Broken # "forgets-a-refusal" THEN "refused" ELSE "none"]
    /\ UNCHANGED <<isStored, wasTold, objecting, knows, refusing, reachable>>

Start ==
    /\ phase = "down"
    /\ phase' = IF isStored THEN "following" ELSE IF Broken = "writes-before-it-asks" THEN "leading" ELSE "asking"
    /\ steady' = reachable /\ informed' = knows
    /\ UNCHANGED <<isStored, answer, wasTold, objecting, knows, refusing, reachable>>

(* Also a site that is refused is told, if it can verify the announcement. *)
Hear(s) ==
    /\ phase \in {"asking", "leading"} /\ s \in reachable \intersect knows
    /\ phase' = "following" /\ wasTold' = TRUE /\ isStored' = (Broken # "forgets-what-it-heard")
    /\ UNCHANGED <<answer, informed, objecting, knows, refusing, reachable, steady>>

(* An announcement that cannot be verified counts as a refusal. *)
Ask(s) ==
    /\ phase = "asking" /\ s \in reachable /\ answer[s] # "fine"
    /\ LET refuses == s \in refusing \union knows
       IN /\ answer' = [answer EXCEPT ![s] = IF refuses THEN "refused" ELSE "fine"]
          /\ objecting' = IF refuses THEN objecting \union {s} ELSE objecting \ {s}
    /\ UNCHANGED <<phase, isStored, informed, wasTold, knows, refusing, reachable, steady>>

(* site promote --force --skip-sites *)
Override(s) ==
    /\ phase = "asking" /\ answer[s] = "refused"
    /\ answer' = [answer EXCEPT ![s] = "fine"] /\ objecting' = objecting \ {s} /\ informed' = informed \ {s}
    /\ UNCHANGED <<phase, isStored, wasTold, knows, refusing, reachable, steady>>

MayGoOnWithout(s) ==
    \/ answer[s] = "fine"
    \/ answer[s] = "none" /\ s \notin steady
    \/ Broken = "takes-a-refusal-for-silence" /\ answer[s] = "refused"
    \/ Broken = "lets-a-refusal-expire" /\ s \notin reachable

Lead ==
    /\ phase = "asking" /\ \A s \in Others : MayGoOnWithout(s)
    /\ phase' = "leading"
    /\ UNCHANGED <<isStored, answer, informed, wasTold, objecting, knows, refusing, reachable, steady>>

Next ==
    \/ Stop \/ Start \/ Lead
    \/ \E s \in Others : Learn(s) \/ ChangeRights(s) \/ ChangeLink(s) \/ Hear(s) \/ Ask(s) \/ Override(s)

Spec == Init /\ [][Next]_vars

NeverLeadsAgain == phase = "leading" => ~wasTold

RefusalHolds == phase = "leading" => objecting = {}

(* Only a cut or an operator lets a replaced site lead after a start. *)
AsksFirst == phase = "leading" => informed \intersect steady = {}
=============================================================================
