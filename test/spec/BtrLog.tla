------------------------------- MODULE BtrLog -------------------------------
(***************************************************************************)
(* The replication protocol of BtrLog as implemented: rules P1 to P19 of   *)
(* docs/PROTOCOL.md for one log. The model covers record contents,         *)
(* ensemble changes, restarts, wiped and damaged disks, the archive and    *)
(* takeovers. README.md maps each action to its rule and its Go function,  *)
(* and lists the omissions.                                                *)
(*                                                                         *)
(* The network loses, delays, duplicates and reorders messages, but there  *)
(* is no message variable. A request's arrival is an action that stays     *)
(* enabled once the request can be sent. A lost request is an action that  *)
(* is never taken. Replies are stored with the requesting epoch            *)
(* (op[e].rep, .ack, .aack), and a decision may use any subset of them. A  *)
(* dead client simply takes no further action.                             *)
(*                                                                         *)
(* A record's value is the epoch of the writer that assigned its LSN, so   *)
(* competing records always differ. Zero means no record.                  *)
(***************************************************************************)
EXTENDS Integers, Sequences, FiniteSets

CONSTANTS
  Node,       \* the nodes, interchangeable
  N, Qw,      \* size of an ensemble, and its write quorum
  MaxEpoch, MaxLSN,
  MaxGeneration,  \* the highest generation that an open may carry (P19)
  MaxCrash, MaxWipe, MaxDamage, MaxLose,  \* how often each may happen in a behaviour
  Change,     \* may an open install other nodes or incarnations (P11)?
  Live,       \* may a live writer re-open its own log (P10)?
  Maintain,   \* may an open be maintenance (P16)?
  Leave,      \* may a node drop a log that has moved to other nodes (P17)?
  Archive,    \* may nodes flush, list the archive and drop records?
  Snapshot,   \* may they archive records above their watermark (P12)?
  Split,      \* does time pass between the plan of a flush and its PUT?
  Shorten,    \* may an open drop old entries of the history?
  Mutant      \* the name of the rule to break, or "none"

VARIABLES
  tok,   \* the epoch in the log's metadata (P1); op[e].tgt and op[e].B give ensemble and history
  op,    \* [Epoch -> the state of that epoch's opener and writer]
  nd,    \* [Node -> the node's durable state]
  obj,   \* the objects of the archive
  com,   \* history variable: the committed records, LSN by LSN
  used   \* crashes, wipes and damages so far

vars == <<tok, op, nd, obj, com, used>>

Qr    == N - Qw + 1
LSN   == 1..MaxLSN
Epoch == 1..MaxEpoch
Inc   == Node \X (0..MaxWipe)          \* incarnations of nodes
M(m)  == Mutant = m

ASSUME /\ N <= Cardinality(Node) /\ Qw \in 1..N
       /\ MaxEpoch \in Nat \ {0} /\ MaxLSN \in Nat \ {0}

Max(S)    == CHOOSE m \in S : \A k \in S : k <= m
Min(a, b) == IF a < b THEN a ELSE b
Nodes(E)  == {i[1] : i \in E}

-----------------------------------------------------------------------------
(* The log's metadata record. *)

Installed(e) == op[e].ph \in {"inst", "open"}
RecHist      == {e \in Epoch : Installed(e)}
Last         == Max(RecHist)
\* The epochs installed when the opener of e acquired its token. No older epoch can be installed
\* after that (P7).
ReadHist(e)  == {h \in 1..(e - 1) : Installed(h)}
RecEns(e)    == op[Max(ReadHist(e))].tgt
Start(e)     == op[e].B + 1
\* The history in Activate(e) and in the metadata. It omits epochs older than op[e].cut. The start
\* of its first entry is the floor. All records below the floor are archived and proven.
Hist(e)      == IF e = 0 THEN {} ELSE {h \in ReadHist(e) \cup {e} : h >= op[e].cut}
HistFloor(e) == IF e = 0 \/ op[e].cut = 0 THEN 0 ELSE op[op[e].cut].B
\* The history that the opener of e read.
Old(e)       == Hist(Max(ReadHist(e)))
OldFloor(e)  == HistFloor(Max(ReadHist(e)))

\* P8. History.Void
Void(H, l, x) ==
  IF M("H6") THEN LET o == {h \in H : Start(h) <= x} IN o /= {} /\ l /= Max(o)
             ELSE \E h \in H : h > l /\ Start(h) <= x

-----------------------------------------------------------------------------
(* Nodes. A copy is <<LSN, label, value>>. *)

Me(n)         == <<n, nd[n].inc>>
Gone(i)       == nd[i[1]].inc /= i[2]
At(C, x)      == {c \in C : c[1] = x}
Best(C, x)    == CHOOSE c \in At(C, x) : \A d \in At(C, x) : d[2] <= c[2]
InTarget(n, e) == IF M("X9") THEN n \in Nodes(op[e].tgt) ELSE Me(n) \in op[e].tgt

\* The field lost is the metadata's epoch at the time the node lost its latest writes, or 0. The
\* node is in doubt until it activates a later epoch.
Blank(k) == [inc |-> k, prom |-> 0, act |-> 0, clsn |-> 0, arch |-> 0, cop |-> {}, dmg |-> {}, plan |-> {}, lost |-> 0,
             cut |-> 0, hid |-> {}]

NoOp == [ph |-> "none", cut |-> 0, tgt |-> {}, mt |-> FALSE, lv |-> 0, gv |-> 0, B |-> 0, T |-> 0, fl |-> 0, tail |-> [x \in LSN |-> 0], cp |-> {},
         rep |-> {}, ack |-> [x \in LSN |-> {}], aack |-> {}, wcl |-> 0, short |-> FALSE,
         own |-> 0,   \* the generation of the epoch's owner, or 0 if it has none
         gen |-> 0]   \* the generation in the metadata while that has this epoch

\* Initially the writer of epoch 1 has opened the log, and at least Qw nodes have activated it.
Init ==
  /\ tok = 1
  /\ obj = {}
  /\ com = <<>>
  /\ used = [c |-> 0, w |-> 0, d |-> 0, l |-> 0]
  /\ \E E \in {F \in SUBSET Node : Cardinality(F) = N} : \E A \in SUBSET E : \E g \in 0..MaxGeneration :
       /\ Cardinality(A) >= Qw
       /\ nd = [n \in Node |-> IF n \in A THEN [Blank(0) EXCEPT !.prom = 1, !.act = 1] ELSE Blank(0)]
       /\ op = [e \in Epoch |-> IF e = 1 THEN [NoOp EXCEPT !.ph = "open", !.tgt = E \X {0}, !.gv = 1, !.own = g, !.gen = g]
                                        ELSE NoOp]

-----------------------------------------------------------------------------
(* Takeover: the client's side. *)

\* P16: the user epoch in the metadata when the token of e is acquired. Maintenance (op[h].mt) leaves
\* it alone.
User(e) == Max({h \in 1..(e - 1) : ~op[h].mt})

\* P10, P16: the epochs whose LSNs a live writer may carry into e. The user epoch must be the last
\* epoch that this writer acquired. That may be a reopen that has failed.
LiveBases(e) ==
  IF M("TokenGap") \/ (M("AfterMaintenance") /\ op[e - 1].mt)
    THEN {b \in 1..(e - 1) : op[b].ph = "open" /\ ~op[b].mt}
  ELSE IF op[User(e)].ph = "open" THEN {User(e)}
  ELSE {op[User(e)].lv} \ {0}

\* P19: the generations that the compare-and-swap admits. An open with 0 is forced, or appends nothing.
Admitted ==
  LET seen == IF M("GenEarly") THEN 1..tok ELSE {tok}
  IN {0} \cup {g \in 1..MaxGeneration : \E h \in seen : g >= op[h].gen}

\* P19: the generation that an open leaves in the metadata, if it carries g.
Stored(g, maintenance) ==
  IF (M("GenMaintenance") /\ maintenance) \/ (M("GenForced") /\ ~maintenance) THEN g ELSE Max({g, op[tok].gen})

\* P1, P11, P16, P19: acquire the token by compare-and-swap, and choose the target ensemble. Maintenance
\* and a live reopen carry no generation.
TakeToken ==
  /\ tok < MaxEpoch
  /\ LET e == tok + 1 IN
     \E t \in {RecEns(e)} \cup (IF Change THEN {{Me(n) : n \in F} : F \in {G \in SUBSET Node : Cardinality(G) = N}} ELSE {}) :
     \E b \in {0} \cup (IF Live THEN LiveBases(e) ELSE {}) :
     \E m \in {FALSE, Maintain /\ b = 0} :
     \E g \in IF m \/ b /= 0 THEN {0} ELSE Admitted :
       /\ tok' = e
       /\ op' = [op EXCEPT ![e] = [NoOp EXCEPT !.ph = "fence", !.tgt = t, !.lv = b, !.mt = m,
                                     !.own = IF b = 0 THEN g ELSE op[b].own, !.gen = Stored(g, m),
                                     !.gv = IF b = 0 THEN e ELSE IF M("P10") THEN 10 + e ELSE op[b].gv],
                           \* Forget the replies to an epoch that can no longer be installed.
                           ![tok].rep = IF op[tok].ph = "rep" THEN {} ELSE @,
                           ![tok].ack = IF op[tok].ph = "rep" THEN NoOp.ack ELSE @]
  /\ UNCHANGED <<nd, obj, com, used>>

Knowing(e) == {r \in op[e].rep : IF M("P4") THEN r.n \in Nodes(RecEns(e)) ELSE <<r.n, r.k>> \in RecEns(e)}

\* P5: decide the tail from the replies S. This includes fetching the bytes, since copies with the
\* same LSN and label are equal (LabelUnique).
Decision(e, S) ==
  LET H       == Old(e)
      b       == Max({r.b : r \in S} \cup {0} \cup (IF M("H2") THEN {} ELSE {op[h].B : h \in H}))
      held(x) == {c \in UNION {r.held : r \in S} : c[1] = x /\ ~Void(H, c[2], x)}
      no(x)   == Cardinality({r \in S : (x \notin r.dmg \/ M("P3")) /\ ~\E c \in r.held : c[1] = x /\ ~Void(H, c[2], x)})
      in(x)   == held(x) /= {} /\ ~(M("X1") /\ no(x) >= Qr)
      ends    == {t \in b..MaxLSN : (\A x \in (b + 1)..t : in(x)) /\ (t = MaxLSN \/ ~in(t + 1))}
      t       == Max(ends)
      \* D7: the "absent" of a node that has cut off a write counts only once all nodes have replied.
      \* The code waits two seconds for them. The model assumes that they reply in that time.
      heard   == \/ M("D7")
                 \/ Cardinality({r \in S : ~r.cut /\ t + 1 \notin r.dmg}) >= Min(Qr, Cardinality(S))
                 \/ \A r \in S : ~r.cut
                 \/ Cardinality(S) = N
  IN [b |-> b, t |-> t, fl |-> Max({r.arch : r \in S} \cup {OldFloor(e)}),
      ok |-> t >= MaxLSN \/ (no(t + 1) >= Min(Qr, Cardinality(S)) /\ heard),
      tail |-> [x \in LSN |-> IF x \in (b + 1)..t THEN Best(held(x), x)[3] ELSE 0]]

\* The candidates for the second half of P6: the best copy of each LSN in each reply.
Copies(e, S, fl, b) ==
  LET good(r) == {c \in r.held : c[1] \in (fl + 1)..b /\ ~Void(Old(e), c[2], c[1])}
  IN UNION {{c \in good(r) : c = Best(good(r), c[1])} : r \in S}

\* The part of a reply that is still needed once the tail is decided.
Slim(e, r, copying, fl, b) ==
  [r EXCEPT !.b = 0, !.dmg = {}, !.cut = FALSE, !.arch = IF copying THEN Min(r.arch, b) ELSE 0,
            !.held = IF copying THEN {c \in r.held : c[1] \in (fl + 1)..b /\ ~Void(Old(e), c[2], c[1])} ELSE {}]

MustCopy(e) == op[e].tgt /= RecEns(e) /\ ~M("H3")

Decide(e) ==
  /\ op[e].ph = "fence"
  /\ \E S \in SUBSET Knowing(e) :
       /\ Cardinality(S) >= (IF M("X2") THEN Qr - 1 ELSE Qr)
       /\ LET d == Decision(e, S)
              all == op[e].rep
          IN /\ d.ok
             /\ op' = [op EXCEPT ![e].ph = "rep", ![e].B = d.b, ![e].T = d.t, ![e].tail = d.tail, ![e].fl = d.fl,
                                 ![e].cp = IF MustCopy(e) THEN Copies(e, all, d.fl, d.b) ELSE {},
                                 ![e].rep = IF tok = e THEN {Slim(e, r, MustCopy(e), d.fl, d.b) : r \in all} ELSE {}]
  /\ UNCHANGED <<tok, nd, obj, com, used>>

\* Replies that arrive after the decision may report a higher archived-through.
Floor(e) ==
  IF M("H7") /\ obj /= {} THEN op[e].B
  ELSE Max({op[e].fl} \cup {Min(r.arch, op[e].B) : r \in Knowing(e)})

\* P6: the node has promised and stores all repaired and copied records.
Full(e, i) ==
  \E r \in op[e].rep :
    /\ <<r.n, r.k>> = i
    /\ M("P6") \/ \A x \in (op[e].B + 1)..op[e].T : i \in op[e].ack[x]
    /\ MustCopy(e) => \A x \in (Floor(e) + 1)..op[e].B : i \in op[e].ack[x] \/ At(r.held, x) /= {}

Extend(c, e, upto) == IF op[e].B > Len(c) THEN c ELSE [x \in 1..Max({upto, Len(c)}) |-> IF x <= Len(c) THEN c[x] ELSE op[e].tail[x]]

\* Old history entries may be dropped if every LSN that they could void is archived and lies below
\* the start of the first remaining entry.
Cuts(e) ==
  {op[Max(ReadHist(e))].cut} \cup
    (IF Shorten THEN {c \in Old(e) \cup {e} : op[c].B <= Floor(e)} ELSE {})

\* P7: the compare-and-swap that installs the epoch. It commits [R, T].
Install(e) ==
  /\ tok = e /\ op[e].ph = "rep"
  /\ Cardinality({i \in op[e].tgt : Full(e, i)}) >= Qw
  /\ \E cut \in Cuts(e) : op' = [op EXCEPT ![e].ph = "inst", ![e].cut = cut, ![e].rep = {}, ![e].short = op[e].T < Len(com),
                      ![e].ack = [x \in LSN |-> IF x \in (op[e].B + 1)..op[e].T THEN Inc ELSE {}]]
  /\ com' = Extend(com, e, op[e].T)
  /\ UNCHANGED <<tok, nd, obj, used>>

\* P7: the open completes when Qw nodes have activated the epoch.
OpenDone(e) ==
  /\ op[e].ph = "inst"
  /\ Cardinality(op[e].aack) >= Qw
  /\ op' = [op EXCEPT ![e].ph = "open", ![e].wcl = op[e].T, ![e].aack = {}]
  /\ UNCHANGED <<tok, nd, obj, com, used>>

\* P9: records commit in order, once Qw recorded incarnations have acknowledged them.
Commit(e) ==
  /\ op[e].ph = "open"
  /\ \E x \in LSN : /\ IF M("P9") THEN x > op[e].wcl ELSE x = op[e].wcl + 1
                    /\ op[e].ack[x] = Inc
                    /\ op' = [op EXCEPT ![e].wcl = x]
  /\ UNCHANGED <<tok, nd, obj, com, used>>

-----------------------------------------------------------------------------
(* Nodes: requests. Each step is durable before its reply exists (P14). *)

Answer(n) ==
  LET s == nd[n] IN
  [n |-> n, k |-> s.inc, arch |-> s.arch,
   b    |-> Max({s.clsn, s.arch, IF s.act = 0 \/ M("H2") THEN 0 ELSE op[s.act].B}),
   held |-> {c \in s.cop : c[1] > s.arch},
   cut  |-> s.cut /= 0 /\ s.cut >= s.act,
   dmg  |-> {x \in IF s.lost = 0 \/ M("LossAbsent") THEN s.dmg ELSE LSN : x > s.arch}]

\* A node that may have forgotten a promise reads the epoch from the log's metadata and refuses
\* older epochs. That epoch is at least as high as any promise that the node made.
OnRecord(n, e) == e >= nd[n].lost \/ M("LossUnread")

\* P2: promise and reply. A repeated Open gets a new reply. The opener keeps one reply per
\* incarnation.
NodeOpen(n, e) ==
  /\ op[e].ph \in {"fence", "rep"}
  /\ n \in Nodes(RecEns(e) \cup op[e].tgt)
  /\ nd[n].prom <= e /\ OnRecord(n, e)
  /\ LET mine   == {r \in op[e].rep : r.n = n /\ r.k = nd[n].inc}
         counts == Me(n) \in RecEns(e) \cup op[e].tgt \/ M("P4")
         a      == Answer(n)
         fence  == op[e].ph = "fence"
         rep    == CASE ~counts -> op[e].rep
                     [] fence -> (op[e].rep \ mine) \cup {a}
                     [] ~fence /\ tok = e /\ mine = {} -> op[e].rep \cup {Slim(e, a, MustCopy(e), op[e].fl, op[e].B)}
                     [] OTHER -> op[e].rep
         cp     == IF counts /\ ~fence /\ mine = {} /\ MustCopy(e)
                     THEN op[e].cp \cup Copies(e, {a}, op[e].fl, op[e].B) ELSE op[e].cp
     IN /\ nd[n].prom < e \/ rep /= op[e].rep \/ cp /= op[e].cp
        /\ op' = [op EXCEPT ![e].rep = rep, ![e].cp = cp]
        /\ nd' = [nd EXCEPT ![n].prom = IF M("P2read") THEN @ ELSE e]
  /\ UNCHANGED <<tok, obj, com, used>>

\* If committed LSNs are missing, the opener asks a node for its archived-through again.
NoteArchived(n, e) ==
  /\ op[e].ph = "rep" /\ tok = e /\ MustCopy(e)
  /\ nd[n].prom = e
  /\ \E r \in op[e].rep :
       /\ r.n = n /\ r.k = nd[n].inc /\ r.arch < Min(nd[n].arch, op[e].B)
       /\ op' = [op EXCEPT ![e].rep = (@ \ {r}) \cup {[r EXCEPT !.arch = Min(nd[n].arch, op[e].B)]}]
  /\ UNCHANGED <<tok, nd, obj, com, used>>

Promised(n, e) == nd[n].prom = e \/ (M("P2read") /\ nd[n].prom < e)

Acked(e, x, n) == IF op[e].ph = "rep" /\ tok = e THEN op[e].ack[x] \cup {Me(n)} ELSE op[e].ack[x]

\* P6, first half: rewrite [R, T] under the new epoch.
NodeRepair(n, e) ==
  /\ op[e].ph \in {"rep", "inst", "open"}
  /\ InTarget(n, e) /\ Promised(n, e)
  /\ \E x \in (op[e].B + 1)..op[e].T :
       LET c   == <<x, IF M("NoLabel") THEN op[e].tail[x] ELSE e, op[e].tail[x]>>
           ack == Acked(e, x, n)
       IN /\ c \notin nd[n].cop \/ ack /= op[e].ack[x]
          /\ nd' = [nd EXCEPT ![n].cop = @ \cup {c}, ![n].clsn = IF M("H12") THEN Max({@, op[e].T}) ELSE @]
          /\ op' = [op EXCEPT ![e].ack[x] = ack]
  /\ UNCHANGED <<tok, obj, com, used>>

\* P6, second half: copy committed records below R, keeping their labels.
NodeCopy(n, e) ==
  /\ op[e].ph \in {"rep", "inst", "open"}
  /\ InTarget(n, e) /\ Promised(n, e)
  /\ \E c \in op[e].cp :
       LET ack == Acked(e, c[1], n)
       IN /\ ~Void(Hist(nd[n].act), c[2], c[1])
          /\ c \notin nd[n].cop \/ ack /= op[e].ack[c[1]]
          /\ nd' = [nd EXCEPT ![n].cop = @ \cup {c}]
          /\ op' = [op EXCEPT ![e].ack[c[1]] = ack]
  /\ UNCHANGED <<tok, obj, com, used>>

\* P7: in one step, persist the epoch, drop void copies (P8) and raise the watermark to B.
NodeActivate(n, e) ==
  /\ IF M("H1") THEN op[e].ph \in {"rep", "inst", "open"} ELSE Installed(e)
  /\ InTarget(n, e)
  /\ nd[n].prom <= e /\ OnRecord(n, e)
  /\ LET dead(c) == IF M("H8") THEN c[2] < e /\ c[1] >= Start(e)
                    ELSE Void(Hist(e), c[2], c[1]) \/ (c[1] <= HistFloor(e) /\ ~M("KeepBelowFloor"))
         sure    == nd[n].lost /= 0 /\ nd[n].act < e /\ (e > nd[n].lost \/ M("LossEnds"))
         keep == {c \in nd[n].cop : IF nd[n].act < e THEN ~dead(c) ELSE ~(M("X10") /\ c[1] >= Start(e))}
         aack == IF op[e].ph = "inst" THEN op[e].aack \cup {Me(n)} ELSE op[e].aack
     IN /\ nd[n].act < e \/ aack /= op[e].aack \/ keep /= nd[n].cop
        /\ nd' = [nd EXCEPT ![n].prom = e, ![n].act = e, ![n].cop = keep, ![n].clsn = Max({@, op[e].B}),
                            \* All acknowledgements in e came after the loss. All LSNs below the
                            \* start of e are committed.
                            ![n].lost = IF sure THEN 0 ELSE @,
                            ![n].dmg = IF sure THEN @ \cup {x \in 1..op[e].B : At(keep, x) = {}} ELSE @]
        /\ op' = [op EXCEPT ![e].aack = aack]
  /\ UNCHANGED <<tok, obj, com, used>>

\* P2, P7: whether node n accepts messages from the writer of e.
Takes(n, e) == /\ InTarget(n, e) /\ nd[n].act = e /\ (nd[n].prom = e \/ M("P2"))
               /\ e >= nd[n].lost \/ M("LossUnread")

\* P9: store and acknowledge an append. An archived record is not stored again. The record is
\* committed once Qw nodes store it. Maintenance appends nothing (P16).
NodeAppend(n, e) ==
  /\ op[e].ph = "open"
  /\ ~op[e].mt \/ M("MaintenanceAppends")
  /\ Takes(n, e)
  /\ \E x \in (op[e].T + 1)..MaxLSN :
       \E v \in {op[e].gv} \cup (IF M("P10reuse") THEN {op[e].gv + 10} ELSE {}) :
       LET c    == <<x, e, v>>
           ack  == IF op[e].ack[x] = Inc THEN Inc ELSE op[e].ack[x] \cup (IF M("P9peer") THEN op[e].tgt ELSE {Me(n)})
           full == IF Cardinality(ack) >= Qw THEN Inc ELSE ack
           op1  == [op EXCEPT ![e].ack[x] = full]
           done == {y \in Len(com)..MaxLSN : \A z \in (Len(com) + 1)..y : z > op[e].T /\ op1[e].ack[z] = Inc}
           held == M("Stranger") /\ \E d \in nd[n].cop : d[1] = x /\ d[2] = e   \* bytes are not compared
           cop  == IF x <= nd[n].arch \/ held THEN nd[n].cop ELSE nd[n].cop \cup {c}
       IN /\ M("P10reuse") => ~\E d \in nd[n].cop : d[1] = x /\ d[2] = e
          /\ cop /= nd[n].cop \/ op1 /= op
          /\ op' = op1
          /\ nd' = [nd EXCEPT ![n].cop = cop]
          /\ com' = IF e = Last THEN [y \in 1..Max(done) |-> IF y <= Len(com) THEN com[y] ELSE op[e].gv] ELSE com
  /\ UNCHANGED <<tok, obj, used>>

\* P2: a node promises only the epoch and nonce that it has read from its own object store. A writer
\* on a copy of the bucket can win the same epoch number. Without the rule, the nodes would accept
\* that writer's records.
StrangerAppend(n, e) ==
  /\ M("Stranger")
  /\ op[e].ph = "open" /\ Takes(n, e)
  /\ \E x \in (op[e].T + 1)..MaxLSN :
       /\ ~\E d \in nd[n].cop : d[1] = x /\ d[2] = e
       /\ nd' = [nd EXCEPT ![n].cop = @ \cup {<<x, e, 20>>}]
  /\ UNCHANGED <<tok, op, obj, com, used>>

\* P7, P9: a node accepts a watermark, alone or with an append, only in its activated epoch.
NodeWatermark(n, e) ==
  /\ op[e].ph = "open"
  /\ Takes(n, e) \/ (M("H9") /\ InTarget(n, e) /\ nd[n].prom = e)
  /\ \E c \in LSN : c > nd[n].clsn /\ c <= op[e].wcl /\ nd' = [nd EXCEPT ![n].clsn = c]
  /\ UNCHANGED <<tok, op, obj, com, used>>

\* P17: a node reads that the ensemble of h excludes it. It activates h and drops all its copies. The
\* read may be of any age, so h is any installed epoch. A node that lost its latest writes has first
\* restored its promise (OnRecord).
NodeLeave(n, h) ==
  /\ Leave /\ Installed(h) /\ Me(n) \notin op[h].tgt
  /\ nd[n].prom > 0 /\ OnRecord(n, h)
  /\ nd[n].prom <= h \/ M("LeaveDespitePromise")
  /\ nd[n].act < h \/ nd[n].cop /= {}
  /\ nd' = [nd EXCEPT ![n].prom = Max({@, h}), ![n].act = Max({@, h}), ![n].clsn = Max({@, op[h].B}),
                      ![n].cop = {}, ![n].dmg = {}, ![n].lost = 0]
  /\ UNCHANGED <<tok, op, obj, com, used>>

\* P18: a node reads metadata with the epoch t, which it has not promised yet, and the last installed
\* epoch i. The read may be of any age. It drops a copy that it has not activated, if the copy is void or
\* has a substitute that stays valid as long. The code drops only whole labels.
NodeSpare(n, t) ==
  /\ t <= tok /\ nd[n].prom < t
  /\ \E i \in IF M("H25") THEN {nd[n].act} \ {0} ELSE {Max(ReadHist(t) \cup {1})} \cup (RecHist \cap {t}) :
     \E c \in nd[n].cop :
       /\ c[2] > nd[n].act /\ c[2] /= i
       /\ \/ c[2] < i /\ c[1] >= Start(i)
          \/ \E d \in At(nd[n].cop, c[1]) \ {c} : d[2] >= Min(c[2], i)
       /\ nd' = [nd EXCEPT ![n].cop = @ \ {c}]
  /\ UNCHANGED <<tok, op, obj, com, used>>

-----------------------------------------------------------------------------
(* Nodes: the archive. *)

\* One object for each range of equal labels in from..lim. An object's records and its cLSN are
\* captured at the same instant (A3).
Stretches(n, from, lim) ==
  LET s      == nd[n]
      has(x) == At(s.cop, x) /= {}
      lab(x) == Best(s.cop, x)[2]
      first  == {x \in from..lim : has(x) /\ (x = from \/ ~has(x - 1) \/ lab(x - 1) /= lab(x))}
      end(f) == Max({t \in f..lim : \A x \in f..t : has(x) /\ lab(x) = lab(f)})
  IN {[l |-> lab(f), f |-> f, t |-> end(f), c |-> Max({f - 1, Min(s.clsn, end(f))}), r |-> [x \in f..end(f) |-> Best(s.cop, x)[3]]]
        : f \in first}

\* A2: an object's name covers all its fields, except for a cLSN below its last record. The first
\* object with a given name stays. An object that proves all its records replaces one that proves
\* only some of them.
Put(o) ==
  LET same == {p \in obj : p.l = o.l /\ p.f = o.f /\ p.t = o.t /\ p.r = o.r}
  IN IF same = {} THEN obj \cup {o} ELSE IF o.c = o.t THEN (obj \ same) \cup {o} ELSE obj

Plan(n, from, lim) ==
  \E o \in Stretches(n, from, lim) :
    IF Split THEN /\ nd[n].plan /= {o} /\ o \notin obj
                  /\ nd' = [nd EXCEPT ![n].plan = {o}]
                  /\ UNCHANGED obj
             ELSE /\ Put(o) /= obj
                  /\ obj' = Put(o)
                  /\ UNCHANGED nd

\* A2: a normal flush archives committed records.
NodeFlush(n) ==
  /\ Archive /\ Plan(n, nd[n].arch + 1, nd[n].clsn)
  /\ UNCHANGED <<tok, op, com, used>>

\* P12: a failure snapshot archives the records that are not known to be committed, in separate
\* objects.
NodeSnapshot(n) ==
  /\ Archive /\ Snapshot /\ Plan(n, Max({nd[n].arch, nd[n].clsn}) + 1, MaxLSN)
  /\ UNCHANGED <<tok, op, com, used>>

NodePut(n) ==
  /\ \E o \in nd[n].plan :
       LET late == Max({o.f - 1, Min(nd[n].clsn, o.t)})
       IN obj' = Put(IF M("H11") THEN [o EXCEPT !.c = late] ELSE o)
  /\ nd' = [nd EXCEPT ![n].plan = {}]
  /\ UNCHANGED <<tok, op, com, used>>

\* P3: an object advances archived-through up to its own cLSN, but never across a gap. The watermark
\* follows only if the node has not missed the object's epoch.
NodeLearn(n) ==
  /\ \E o \in obj :
       LET end == IF M("H4") THEN o.t ELSE Min(o.t, o.c)
       IN /\ o.f <= nd[n].arch + 1 \/ M("H4hole")
          /\ end > nd[n].arch
          /\ nd' = [nd EXCEPT ![n].arch = end, ![n].dmg = {x \in @ : x > end},
                              ![n].clsn = IF o.l <= nd[n].act \/ M("ArchClsn") THEN Max({@, end}) ELSE @]
  /\ UNCHANGED <<tok, op, obj, com, used>>

\* P13: drop archived records. In the code, the window delays this until the log is idle.
NodeDrop(n) ==
  /\ Archive
  /\ LET unproven(x) == \E o \in obj : x \in o.f..o.t
         goes(c) == c[1] <= nd[n].arch \/ (M("P13") /\ c[1] <= nd[n].clsn) \/ (M("H13") /\ unproven(c[1]))
         keep == {c \in nd[n].cop : ~goes(c)}
     IN keep /= nd[n].cop /\ nd' = [nd EXCEPT ![n].cop = keep]
  /\ UNCHANGED <<tok, op, obj, com, used>>

-----------------------------------------------------------------------------
(* Faults. *)

\* A restart keeps all acknowledged data. The watermark may fall to start - 1 (P9, P14).
Crash(n) ==
  /\ used.c < MaxCrash
  /\ LET floor == IF nd[n].act = 0 THEN 0 ELSE op[nd[n].act].B
     IN \E lost \in IF M("P14") THEN SUBSET nd[n].cop ELSE {{}} :
          LET s == [nd[n] EXCEPT !.clsn = floor, !.cop = @ \ lost, !.plan = {},
                                 !.arch = IF M("H5") THEN 0 ELSE @, !.prom = IF M("P14promise") THEN nd[n].act ELSE @]
          IN s /= nd[n] /\ nd' = [nd EXCEPT ![n] = s]
  /\ used' = [used EXCEPT !.c = @ + 1]
  /\ UNCHANGED <<tok, op, obj, com>>

\* The failure model of S6: an ensemble that is installed, or about to be, has at most Qw - 1 lost
\* disks at once.
Ensembles == {op[Last].tgt} \cup (IF Installed(tok) THEN {} ELSE {op[tok].tgt})
Lost(E, x) == {i \in E : Gone(i) \/ x \in nd[i[1]].dmg \cup nd[i[1]].hid \/ (nd[i[1]].lost /= 0 /\ ~\E c \in At(nd[i[1]].cop, x) : ~Void(Hist(Last), c[2], x))}

Wipe(n) ==
  /\ used.w < MaxWipe
  /\ nd[n] /= Blank(nd[n].inc)
  /\ \A E \in Ensembles, x \in LSN : Cardinality(Lost(E, x) \cup (E \cap {Me(n)})) <= Qw - 1
  /\ nd' = [nd EXCEPT ![n] = Blank(nd[n].inc + 1)]
  /\ used' = [used EXCEPT !.w = @ + 1]
  /\ UNCHANGED <<tok, op, obj, com>>

\* P3: the copies of an LSN cannot be read any more, and the node knows that. It does so in its last
\* write too, unless a sector of zeros overlaps the bad frame (FR7).
Damage(n) ==
  /\ used.d < MaxDamage
  /\ \E x \in LSN :
       /\ At(nd[n].cop, x) /= {}
       /\ \A E \in Ensembles : Cardinality(Lost(E, x) \cup (E \cap {Me(n)})) <= Qw - 1
       /\ nd' = [nd EXCEPT ![n].cop = @ \ At(@, x), ![n].dmg = @ \cup {x}]
  /\ used' = [used EXCEPT !.d = @ + 1]
  /\ UNCHANGED <<tok, op, obj, com>>

\* D7: damage to an acknowledged write looks like a tear. The node cuts the write off, and knows only
\* that it has cut something. No rule reads hid, which counts the loss in the failure model. A real
\* tear is a step that was never taken, because no reply has left the node.
Cut(n) ==
  /\ used.d < MaxDamage
  /\ \E x \in LSN :
       /\ At(nd[n].cop, x) /= {}
       /\ \A E \in Ensembles : Cardinality(Lost(E, x) \cup (E \cap {Me(n)})) <= Qw - 1
       /\ nd' = [nd EXCEPT ![n].cop = @ \ At(@, x), ![n].hid = @ \cup {x}, ![n].cut = nd[n].prom]
  /\ used' = [used EXCEPT !.d = @ + 1]
  /\ UNCHANGED <<tok, op, obj, com>>

\* A node loses its newest segment file. It loses copies, and possibly its last promise or all its
\* state for the log.
Lose(n) ==
  /\ used.l < MaxLose
  /\ \A E \in Ensembles, x \in LSN : Cardinality(Lost(E, x) \cup (E \cap {Me(n)})) <= Qw - 1
  /\ \E kept \in SUBSET nd[n].cop :
     \E s \in {nd[n], [nd[n] EXCEPT !.prom = nd[n].act], [Blank(nd[n].inc) EXCEPT !.dmg = nd[n].dmg, !.hid = nd[n].hid]} :
       /\ s /= nd[n] \/ kept /= nd[n].cop
       /\ nd' = [nd EXCEPT ![n] = [s EXCEPT !.cop = kept, !.plan = {}, !.lost = IF M("LossAbsent") THEN 0 ELSE tok]]
  /\ used' = [used EXCEPT !.l = @ + 1]
  /\ UNCHANGED <<tok, op, obj, com>>

Next ==
  \/ TakeToken
  \/ \E e \in Epoch : \/ Decide(e) \/ Install(e) \/ OpenDone(e) \/ Commit(e)
  \/ \E e \in Epoch, n \in Node :
       \/ NodeOpen(n, e) \/ NoteArchived(n, e) \/ NodeRepair(n, e) \/ NodeCopy(n, e)
       \/ NodeActivate(n, e) \/ NodeAppend(n, e) \/ NodeWatermark(n, e)
       \/ NodeLeave(n, e) \/ NodeSpare(n, e) \/ StrangerAppend(n, e)
  \/ \E n \in Node : \/ NodeFlush(n) \/ NodeSnapshot(n) \/ NodePut(n) \/ NodeLearn(n) \/ NodeDrop(n)
                     \/ Crash(n) \/ Wipe(n) \/ Damage(n) \/ Cut(n) \/ Lose(n)

Spec == Init /\ [][Next]_vars
=============================================================================
