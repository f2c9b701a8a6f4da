------------------------------- MODULE Safety -------------------------------
(***************************************************************************)
(* The invariants of every reachable state: S1 to S6 of docs/PROTOCOL.md,  *)
(* stated on record contents, and three facts that the model relies on.    *)
(***************************************************************************)
EXTENDS BtrLog, TLC

Symmetry == Permutations(Node)

Committed(x, v) == x <= Len(com) /\ com[x] = v
Proven(x)       == \E o \in obj : x \in o.f..o.c /\ o.r[x] = com[x]
\* Incarnation i returns the committed record x, and the installed history does not void its copy.
Holds(i, x)     == LET C == nd[i[1]].cop
                   IN ~Gone(i) /\ At(C, x) /= {} /\ Best(C, x)[3] = com[x] /\ ~Void(Hist(Last), Best(C, x)[2], x)

\* S1: a committed record keeps its bytes and its LSN.
S1 == \A x \in 1..Len(com) : Proven(x) \/ \E i \in op[Last].tgt : Holds(i, x)

\* S2: no epoch ever had a quorum for another record under a committed LSN.
S2 == \A e \in RecHist : \A x \in (op[e].T + 1)..MaxLSN :
        (\A y \in (op[e].T + 1)..x : op[e].ack[y] = Inc) /\ x <= Len(com) => com[x] = op[e].gv

\* S3: an installed open has found exactly the committed records. No record of an older epoch
\* appears after its tail.
S3 == \A e \in RecHist :
        /\ ~op[e].short
        /\ op[e].B <= Len(com)
        /\ \A x \in (op[e].B + 1)..op[e].T : Committed(x, op[e].tail[x])
        /\ \A x \in (op[e].T + 1)..Len(com) : \E f \in RecHist : f >= e /\ x > op[f].T /\ com[x] = op[f].gv

\* S4: no reader returns an uncommitted or void record.
Told(h) == Max({0} \cup {op[e].wcl : e \in RecHist \cap 1..h} \cup {op[e].B : e \in RecHist \cap 1..h}
                   \cup {nd[n].clsn : n \in {m \in Node : nd[m].act <= h}})
\* A reader returns a single node's reply unchanged.
S4hot == \A n \in Node : \A x \in 1..nd[n].clsn : At(nd[n].cop, x) /= {} => Committed(x, Best(nd[n].cop, x)[3])
\* A reader may combine any node's copy with a watermark from another source, if its history
\* includes the watermark's epoch. A shortened history cannot validate copies below its floor, so
\* those records come from the archive.
Judged(h, x) == x > HistFloor(h) \/ M("RawBelowFloor")
S4raw == \A h \in RecHist : \A i \in op[h].tgt : ~Gone(i) =>
           \A c \in nd[i[1]].cop : c[1] <= Told(h) /\ Judged(h, c[1]) /\ ~Void(Hist(h), c[2], c[1]) => Committed(c[1], c[3])
\* A reader may prove a commit by counting equal copies at the recorded incarnations (X11).
S4tail == \A h \in RecHist : \A x \in 1..Min(Len(com) + 1, MaxLSN), l \in 1..h :
            LET have == {i \in op[h].tgt : ~Gone(i) /\ nd[i[1]].act <= h /\ At(nd[i[1]].cop, x) /= {} /\ Best(nd[i[1]].cop, x)[2] = l}
            IN Cardinality(have) >= Qw /\ Judged(h, x) /\ ~Void(Hist(h), l, x) => \A i \in have : Committed(x, Best(nd[i[1]].cop, x)[3])
\* An object proves its records up to its own cLSN. Higher records need a watermark and the log's
\* history (A3).
S4cold == \A o \in obj : \A x \in o.f..o.t :
            /\ x <= o.c => Committed(x, o.r[x])
            /\ \A h \in RecHist :
                 LET known == IF M("H10") THEN {e \in Hist(h) : \E p \in obj : p.l = e} ELSE Hist(h)
                 IN o.l <= h /\ x <= Told(h) /\ Judged(h, x) /\ ~Void(known, o.l, x) => Committed(x, o.r[x])
S4 == S4hot /\ S4raw /\ S4tail /\ S4cold

\* S5: every acknowledged record is in the log, including records that a live writer appended before
\* it reopened.
S5 == \A e \in RecHist : op[e].ph = "open" => \A x \in 1..op[e].wcl :
        /\ x <= Len(com)
        /\ x > op[e].T => com[x] = op[e].gv
        /\ op[e].lv /= 0 /\ x > op[op[e].lv].T => com[x] = op[op[e].lv].gv

\* S6: every committed, unarchived record is on Qw disks, counting lost disks.
S6 == \A x \in 1..Len(com) : Proven(x) \/ Cardinality({i \in op[Last].tgt : i \in Lost(op[Last].tgt, x) \/ Holds(i, x)}) >= Qw

\* P19: an owner never gets an epoch after one of a higher generation, so it never fences that one. This
\* includes a live reopen, which no generation is checked for.
NoUsurper == \A e, f \in 1..tok : e < f /\ op[f].own /= 0 => op[f].own >= op[e].own
\* P19: maintenance, reopens and forced opens keep the highest generation in the metadata.
GenerationKept == op[tok].gen = Max({op[e].own : e \in 1..tok})

\* Copies of one LSN under one label are equal, wherever they are.
LabelUnique ==
  LET all == (UNION {nd[n].cop : n \in Node}) \cup (UNION {{<<x, o.l, o.r[x]>> : x \in o.f..o.t} : o \in obj})
  IN \A c, d \in all : c[1] = d[1] /\ c[2] = d[2] => c[3] = d[3]
\* A node keeps nothing that its own history voids.
NoVoidKept == \A n \in Node : \A c \in nd[n].cop : ~Void(Hist(nd[n].act), c[2], c[1])
\* A node's watermark and archived-through never exceed the last committed LSN.
Modest == \A n \in Node : nd[n].clsn <= Len(com) /\ nd[n].arch <= Len(com)

(***************************************************************************)
(* Later initial states, for worlds with three epochs that would otherwise *)
(* take too long. A .cfg file selects them with Init <- Archived. All are  *)
(* reachable from Init. Epoch 2's record is committed and archived. One    *)
(* node missed that epoch and stores a different record at the same LSN.   *)
(***************************************************************************)
Archived ==
  /\ tok = 2
  /\ com = <<2>>
  /\ obj = {[l |-> 2, f |-> 1, t |-> 1, c |-> 1, r |-> [x \in 1..1 |-> 2]]}
  /\ used = [c |-> 0, w |-> 0, d |-> 0, l |-> 0]
  /\ \E behind \in Node : \E knows \in SUBSET (Node \ {behind}) :
       /\ op = [e \in Epoch |->
                  CASE e = 1 -> [NoOp EXCEPT !.ph = "open", !.tgt = Node \X {0}, !.gv = 1, !.ack[1] = {<<behind, 0>>}]
                    [] e = 2 -> [NoOp EXCEPT !.ph = "open", !.tgt = Node \X {0}, !.gv = 2, !.ack[1] = Inc, !.wcl = 1]
                    [] OTHER -> NoOp]
       /\ nd = [n \in Node |->
                  IF n = behind THEN [Blank(0) EXCEPT !.prom = 1, !.act = 1, !.cop = {<<1, 1, 1>>}]
                  ELSE [Blank(0) EXCEPT !.prom = 2, !.act = 2, !.clsn = 1, !.cop = {<<1, 2, 2>>},
                                        !.arch = IF n \in knows THEN 1 ELSE 0]]

TypeOK ==
  /\ tok \in Epoch /\ Len(com) <= MaxLSN
  /\ \A n \in Node : nd[n].act <= nd[n].prom /\ nd[n].prom <= tok /\ nd[n].cop \subseteq LSN \X Epoch \X (1..20)
=============================================================================
