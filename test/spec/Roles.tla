------------------------------- MODULE Roles -------------------------------
(***************************************************************************)
(* The roles of one log in two regions: the mirror, switch, cancel,        *)
(* promote and rejoin. docs/INVARIANTS.md defines the rules MR1 to MR15    *)
(* and MR20, and README.md lists the omissions.                            *)
(*                                                                         *)
(* Each action reads or changes one side only. A process may stop between  *)
(* any two actions, or wait there for as long as it likes, which also      *)
(* covers a region that it cannot reach. A command whose condition fails   *)
(* has no next action but to stop.                                         *)
(*                                                                         *)
(* Epochs have no numbers here, so a command can be repeated without end.  *)
(* A side only remembers who raised the epoch last, and whose open the     *)
(* nodes obey. BtrLog.tla shows that an open behaves like that.            *)
(***************************************************************************)
EXTENDS Integers, Sequences, FiniteSets, TLC

CONSTANTS
  Process,        \* the processes that run at the same time, interchangeable
  Commands,       \* what they may run: "mirror", "switch", "cancel", "promote" and "rejoin"
  MaxTerm, MaxRecords, MaxPromotions,
  SealedStep,     \* by how much a promotion raises the term of a sealed log; see README.md
  Mutant          \* the name of the rule to break, or "none"

VARIABLES
  role,      \* [Side -> the role in the log's record]
  opener,    \* [Side -> who raised the epoch last]
  holder,    \* [Side -> who fenced the nodes last, and can therefore commit]
  log,       \* [Side -> the tail and the records]; an LSN up to the tail without a record is lost
  file,      \* the records that rejoin has saved
  proc,      \* [Process -> its next step, and what it has read]
  acked,     \* history variable: the records that users were told are committed
  promoted   \* history variable: the promotions, in their order

vars == <<role, opener, holder, log, file, proc, acked, promoted>>

Side      == {"A", "B"}
Other(s)  == IF s = "A" THEN "B" ELSE "A"
Skip      == MaxRecords + 1
M(m)      == Mutant = m
Max(a, b) == IF a > b THEN a ELSE b
Min(a, b) == IF a < b THEN a ELSE b
Symmetry  == Permutations(Process)

NoRole   == [kind |-> "none", term |-> 0, shared |-> 0, next |-> 0]
EmptyLog == [tail |-> 0, records |-> {}]

\* A command changes the side `at`. It has read `mine` there, and `theirs` at the other side.
Idle == [step |-> "idle", at |-> "A", mine |-> NoRole, theirs |-> NoRole, tail |-> 0, lost |-> {}]

LSNs(l)          == {r.lsn : r \in l.records}
Lost(l)          == (1..l.tail) \ LSNs(l)
Through(l, last) == {r \in l.records : r.lsn <= last}

\* A log once it has skipped the LSNs between a role's `shared` and `next`.
AfterSkip(l, r) == [tail |-> r.next - 1, records |-> Through(l, r.shared)]

\* The role of a side that takes over the term of another. MR9: it takes over `next` too.
Under(kind, leader, old) ==
  [kind |-> kind, term |-> leader.term, shared |-> 0, next |-> IF M("MR9") THEN old.next ELSE leader.next]

\* The first step of a cancellation is done, and the second is not.
Closed(old, new) == old.kind = "sealed" /\ new.kind = "copy" /\ new.term = old.term + 1

Init ==
  /\ role = [s \in Side |-> [kind |-> IF s = "A" THEN "writable" ELSE "copy", term |-> 1, shared |-> 0, next |-> 1]]
  /\ opener = [s \in Side |-> "nobody"]
  /\ holder = [s \in Side |-> "nobody"]
  /\ log = [s \in Side |-> EmptyLog]
  /\ file = {}
  /\ proc = [p \in Process |-> Idle]
  /\ acked = {}
  /\ promoted = <<>>

-----------------------------------------------------------------------------
(* Ordinary writers. They share one name, because it does not matter here which of them commits. *)

\* MR1: a writer opens only a writable log.
UserRaise(s) ==
  /\ role[s].kind = "writable" \/ (M("MR1") /\ role[s].kind = "sealed")
  /\ opener' = [opener EXCEPT ![s] = "user"]
  /\ UNCHANGED <<role, holder, log, file, proc, acked, promoted>>

UserFence(s) ==
  /\ opener[s] = "user"
  /\ holder' = [holder EXCEPT ![s] = "user"]
  /\ UNCHANGED <<role, opener, log, file, proc, acked, promoted>>

\* The nodes know nothing of roles, so a writer commits until it is fenced.
UserCommit(s) ==
  LET record == [lsn |-> log[s].tail + 1, value |-> Cardinality(acked) + 1]
  IN /\ holder[s] = "user"
     /\ Cardinality(acked) < MaxRecords
     /\ log' = [log EXCEPT ![s] = [tail |-> record.lsn, records |-> @.records \cup {record}]]
     /\ acked' = acked \cup {record}
     /\ UNCHANGED <<role, opener, holder, file, proc, promoted>>

-----------------------------------------------------------------------------
(* The steps that the commands share. *)

At(p)         == proc[p].at
Far(p)        == Other(At(p))
Step(p, step) == proc[p].step = step
Goto(p, step) == proc' = [proc EXCEPT ![p].step = step]
Unchanged(p)  == role[At(p)] = proc[p].mine   \* MR15: the condition of a compare-and-swap
SetRole(p, r) == role' = [role EXCEPT ![At(p)] = r]
Starts(p, c)  == Step(p, "idle") /\ c \in Commands
Forget(f, p)  == [s \in Side |-> IF f[s] = p THEN "nobody" ELSE f[s]]

\* Ends a command. Its epochs stay in force, but nobody uses them any more.
End(p) ==
  /\ proc' = [proc EXCEPT ![p] = Idle]
  /\ opener' = Forget(opener, p)
  /\ holder' = Forget(holder, p)

\* A command crashes, or gives up because a condition does not hold.
Stop(p) ==
  /\ ~Step(p, "idle")
  /\ End(p)
  /\ UNCHANGED <<role, log, file, acked, promoted>>

\* The first half of a command's open. MR2: it names a term, and never takes a writable log.
Raise(p, s, term) ==
  /\ M("MR2") \/ (role[s].term = term /\ role[s].kind # "writable")
  /\ opener' = [opener EXCEPT ![s] = p]
  /\ UNCHANGED <<role, holder, log, file, acked, promoted>>

\* The second half. An open that a later one has overtaken fails.
Fence(p, s) ==
  /\ opener[s] = p
  /\ holder' = [holder EXCEPT ![s] = p]
  /\ UNCHANGED <<role, opener, log, file, acked, promoted>>

\* The open that records a loss or replaces a log fences everybody else.
FenceAll(s) ==
  /\ opener' = [opener EXCEPT ![s] = "nobody"]
  /\ holder' = [holder EXCEPT ![s] = "nobody"]

\* Appends the source's next record to the copy, or repeats its next lost range, up to `last`.
CopyNext(p, last) ==
  LET source == log[Far(p)]
      first  == log[At(p)].tail + 1
      limit  == Min(last, source.tail)
      ends   == {n \in first..limit : n = limit \/ n \in LSNs(source) \/ n + 1 \in LSNs(source)}
      end    == CHOOSE n \in ends : \A k \in ends : n <= k
      record == {r \in source.records : r.lsn = first}
  IN /\ holder[At(p)] = p
     /\ first <= limit
     /\ log' = [log EXCEPT ![At(p)] = [tail |-> end, records |-> @.records \cup record]]
     /\ UNCHANGED <<role, opener, holder, file, proc, acked, promoted>>

-----------------------------------------------------------------------------
(* A round of the mirror into the side `at`. *)

\* The role and the lost ranges are in one record, so one read returns both.
MirrorReadRole(p, s) ==
  /\ Starts(p, "mirror")
  /\ role[Other(s)].kind = "writable"
  /\ proc' = [proc EXCEPT ![p].step = "mirror tail", ![p].at = s, ![p].theirs = role[Other(s)],
                          ![p].lost = Lost(log[Other(s)])]
  /\ UNCHANGED <<role, opener, holder, log, file, acked, promoted>>

MirrorReadTail(p) ==
  /\ Step(p, "mirror tail")
  /\ proc' = [proc EXCEPT ![p].step = "mirror target", ![p].tail = log[Far(p)].tail]
  /\ UNCHANGED <<role, opener, holder, log, file, acked, promoted>>

\* MR4: the mirror appends only to a copy, and only in its source's term. A copy that has that term
\* keeps its role.
MirrorAdoptTerm(p) ==
  /\ Step(p, "mirror target")
  /\ role[At(p)].kind = "copy" \/ (M("MR4") /\ role[At(p)].kind = "sealed")
  /\ role[At(p)].term <= proc[p].theirs.term
  /\ role[At(p)].term < proc[p].theirs.term => log[At(p)].tail <= proc[p].theirs.shared
  /\ IF role[At(p)].kind = "copy" /\ role[At(p)].term = proc[p].theirs.term
       THEN UNCHANGED role
       ELSE SetRole(p, Under("copy", proc[p].theirs, role[At(p)]))
  /\ Goto(p, "mirror raise")
  /\ UNCHANGED <<opener, holder, log, file, acked, promoted>>

MirrorRaise(p) ==
  /\ Step(p, "mirror raise")
  /\ Raise(p, At(p), proc[p].theirs.term)
  /\ proc' = [proc EXCEPT ![p].step = "mirror fence", ![p].theirs = NoRole]

MirrorFence(p) ==
  /\ Step(p, "mirror fence")
  /\ Fence(p, At(p))
  /\ Goto(p, "mirror append")

\* MR3: a lost range that was not there when the role was read may belong to a later term.
MirrorAppend(p) ==
  /\ Step(p, "mirror append")
  /\ log[At(p)].tail + 1 \notin Lost(log[Far(p)]) \ proc[p].lost \/ M("MR3")
  /\ CopyNext(p, proc[p].tail)

\* MR5: of two writable sides, the one with the lower term is sealed.
MirrorSeal(p) ==
  /\ Step(p, "mirror target")
  /\ role[At(p)].kind = "writable"
  /\ role[At(p)].term < proc[p].theirs.term \/ M("MR5")
  /\ SetRole(p, Under("sealed", proc[p].theirs, role[At(p)]))
  /\ proc' = [proc EXCEPT ![p].step = "mirror raise", ![p].tail = 0]   \* the open appends nothing
  /\ UNCHANGED <<opener, holder, log, file, acked, promoted>>

-----------------------------------------------------------------------------
(* A switch. It works at the old home, then at the new one, and then at the old one again. *)

SwitchReadTarget(p, s) ==
  /\ Starts(p, "switch")
  /\ role[Other(s)].kind # "sealed"
  /\ proc' = [proc EXCEPT ![p].step = "switch source", ![p].at = s, ![p].theirs = role[Other(s)]]
  /\ UNCHANGED <<role, opener, holder, log, file, acked, promoted>>

SwitchSeal(p) ==
  LET old    == role[At(p)]
      sealed == [old EXCEPT !.kind = "sealed", !.term = @ + 1, !.shared = 0]
  IN /\ Step(p, "switch source")
     /\ old.kind = "writable"
     /\ old.term < MaxTerm
     /\ proc[p].theirs.kind = "copy"
     /\ proc[p].theirs.term = old.term
     /\ SetRole(p, sealed)
     /\ proc' = [proc EXCEPT ![p].step = "switch raise", ![p].mine = sealed]
     /\ UNCHANGED <<opener, holder, log, file, acked, promoted>>

\* A repeated switch finds its place from the two records.
SwitchResume(p) ==
  LET old    == role[At(p)]
      target == proc[p].theirs
  IN /\ Step(p, "switch source")
     /\ old.kind = "sealed"
     /\ IF target.kind = "copy" THEN target.term < old.term ELSE target.term = old.term
     /\ proc' = [proc EXCEPT ![p].step = "switch raise", ![p].mine = old]
     /\ UNCHANGED <<role, opener, holder, log, file, acked, promoted>>

\* MR20: a repeated switch seals again above a closed copy, so that a cancellation which is only
\* frozen cannot open the old home.
SwitchOverrule(p) ==
  LET old    == role[At(p)]
      sealed == [old EXCEPT !.term = proc[p].theirs.term + 1]
  IN /\ Step(p, "switch source")
     /\ Closed(old, proc[p].theirs)
     /\ sealed.term <= MaxTerm
     /\ IF M("MR20overrule")
          THEN UNCHANGED role /\ proc' = [proc EXCEPT ![p].step = "switch raise", ![p].mine = old]
          ELSE SetRole(p, sealed) /\ proc' = [proc EXCEPT ![p].step = "switch raise", ![p].mine = sealed]
     /\ UNCHANGED <<opener, holder, log, file, acked, promoted>>

SwitchRaiseSource(p) ==
  /\ Step(p, "switch raise")
  /\ Raise(p, At(p), proc[p].mine.term)
  /\ Goto(p, "switch fence")

\* Goes on at the other side.
Turn(state, step) == [state EXCEPT !.step = step, !.at = Other(@), !.mine = state.theirs, !.theirs = state.mine]

\* MR6: the final tail is the one that the fence settles.
SwitchFenceSource(p) ==
  LET settled == [proc[p] EXCEPT !.step = "switch demote", !.tail = log[At(p)].tail]
  IN /\ Step(p, "switch fence")
     /\ IF M("MR6") THEN UNCHANGED <<role, opener, holder, log, file, acked, promoted>> ELSE Fence(p, At(p))
     /\ proc' = [proc EXCEPT ![p] = CASE @.theirs.kind = "copy"      -> Turn(settled, "drain raise")
                                       [] @.theirs.kind = "promoting" -> Turn(settled, "switch open")
                                       [] OTHER                       -> settled]

SwitchRaiseTarget(p) ==
  /\ Step(p, "drain raise")
  /\ Raise(p, At(p), proc[p].mine.term)
  /\ Goto(p, "drain fence")

SwitchFenceTarget(p) ==
  /\ Step(p, "drain fence")
  /\ Fence(p, At(p))
  /\ Goto(p, "drain")

SwitchAppend(p) ==
  /\ Step(p, "drain")
  /\ CopyNext(p, proc[p].tail)

\* MR7: the copy gets the new term only when it has the final tail. That is a promotion which skips
\* nothing, so either command can finish it.
SwitchDecide(p) ==
  LET new == [kind |-> "promoting", term |-> proc[p].theirs.term, shared |-> proc[p].tail, next |-> proc[p].tail + 1]
  IN /\ Step(p, "drain")
     /\ log[At(p)].tail >= proc[p].tail \/ M("MR7")
     /\ Unchanged(p)
     /\ opener[At(p)] = p
     /\ SetRole(p, new)
     /\ proc' = [proc EXCEPT ![p].step = "switch open", ![p].mine = new]
     /\ UNCHANGED <<opener, holder, log, file, acked, promoted>>

SwitchOpenTarget(p) ==
  LET writable == [proc[p].mine EXCEPT !.kind = "writable"]
  IN /\ Step(p, "switch open")
     /\ Unchanged(p)
     /\ SetRole(p, writable)
     /\ log' = [log EXCEPT ![At(p)] = AfterSkip(@, writable)]
     /\ FenceAll(At(p))
     /\ proc' = [proc EXCEPT ![p] = Turn([@ EXCEPT !.mine = writable], "switch demote")]
     /\ UNCHANGED <<file, acked, promoted>>

\* MR8: the old home becomes a copy only if the new one has taken over its whole tail.
SwitchDemote(p) ==
  /\ Step(p, "switch demote")
  /\ proc[p].tail <= proc[p].theirs.shared \/ M("MR8")
  /\ Unchanged(p) \/ M("MR15switch")
  /\ SetRole(p, Under("copy", proc[p].theirs, role[At(p)]))
  /\ End(p)
  /\ UNCHANGED <<log, file, acked, promoted>>

-----------------------------------------------------------------------------
(* A cancellation. It closes the new home, and then promotes the old one without a skip. *)

CancelReadSource(p, s) ==
  /\ Starts(p, "cancel")
  /\ role[s].kind = "sealed"
  /\ role[s].term < MaxTerm
  /\ proc' = [proc EXCEPT ![p].step = "cancel close", ![p].at = Other(s), ![p].theirs = role[s]]
  /\ UNCHANGED <<role, opener, holder, log, file, acked, promoted>>

SkipsNothing(r) == r.kind = "promoting" /\ r.next = r.shared + 1

\* MR20: a new home that has never admitted a writer becomes a copy in a term above the seal's. This
\* fences nobody.
CancelClose(p) ==
  LET old    == role[At(p)]
      seal   == proc[p].theirs
      copy   == IF old.kind = "copy" THEN old ELSE Under("copy", seal, old)
      closed == [copy EXCEPT !.term = IF M("MR20term") THEN seal.term - 1 ELSE seal.term + 1]
  IN /\ Step(p, "cancel close")
     /\ \/ old.kind = "copy" /\ old.term < seal.term
        \/ Closed(seal, old)
        \/ SkipsNothing(old) /\ old.term = seal.term
        \/ M("MR20open") /\ old.kind = "writable" /\ old.term = seal.term
     /\ IF M("MR20") THEN UNCHANGED role ELSE SetRole(p, closed)
     /\ proc' = [proc EXCEPT ![p] = Turn(@, "cancel raise")]
     /\ UNCHANGED <<opener, holder, log, file, acked, promoted>>

CancelRaise(p) ==
  /\ Step(p, "cancel raise")
  /\ Raise(p, At(p), proc[p].mine.term)
  /\ Goto(p, "cancel fence")

CancelFence(p) ==
  /\ Step(p, "cancel fence")
  /\ Fence(p, At(p))
  /\ proc' = [proc EXCEPT ![p].step = "cancel decide", ![p].tail = log[At(p)].tail]

\* MR20: the old home takes the closed copy's term. PromoteSkip and PromoteOpen do the rest.
CancelDecide(p) ==
  LET new == [kind |-> "promoting", term |-> proc[p].mine.term + 1, shared |-> proc[p].tail, next |-> proc[p].tail + 1]
  IN /\ Step(p, "cancel decide")
     /\ Unchanged(p)
     /\ opener[At(p)] = p
     /\ SetRole(p, new)
     /\ proc' = [proc EXCEPT ![p].step = "promote skip", ![p].mine = new, ![p].tail = 0]
     /\ UNCHANGED <<opener, holder, log, file, acked, promoted>>

\* The code also wants the other side to be a copy in this term.
CancelResume(p, s) ==
  /\ Starts(p, "cancel")
  /\ SkipsNothing(role[s])
  /\ proc' = [proc EXCEPT ![p].step = "promote skip", ![p].at = s, ![p].mine = role[s]]
  /\ UNCHANGED <<role, opener, holder, log, file, acked, promoted>>

-----------------------------------------------------------------------------
(* A promotion of the side `at`. It reads nothing from the other side. *)

PromoteRaise(p, s) ==
  /\ Starts(p, "promote")
  /\ role[s].kind \in {"copy", "sealed"} \/ (M("MR12") /\ role[s].kind = "promoting")
  /\ role[s].term < MaxTerm
  /\ Len(promoted) < MaxPromotions \/ role[s].kind = "promoting"
  /\ Raise(p, s, role[s].term)
  /\ proc' = [proc EXCEPT ![p].step = "promote fence", ![p].at = s, ![p].mine = role[s]]

PromoteFence(p) ==
  /\ Step(p, "promote fence")
  /\ Fence(p, At(p))
  /\ proc' = [proc EXCEPT ![p].step = "promote decide", ![p].tail = log[At(p)].tail]

\* A sealed log skips twice as far, because its copy may be promoted at the same time.
SkipOf(kind) == IF kind = "sealed" THEN 2 * Skip ELSE Skip

StepOf(kind) ==
  CASE kind # "sealed"  -> 1
    [] M("MR10term")    -> 0
    [] M("MR20promote") -> 1
    [] OTHER            -> SealedStep

\* MR10 chooses the term and the next LSN. MR11: nobody has opened the log since the fence.
PromoteDecide(p) ==
  LET old  == proc[p].mine
      skip == IF M("MR10") THEN Skip ELSE SkipOf(old.kind)
      new  == [kind   |-> "promoting",
               term   |-> old.term + StepOf(old.kind),
               shared |-> proc[p].tail,
               next   |-> Max(proc[p].tail + 1, old.next) + skip]
      note == [side |-> At(p), from |-> old.kind, term |-> new.term, records |-> log[At(p)].records]
  IN /\ Step(p, "promote decide")
     /\ Len(promoted) < MaxPromotions \/ old.kind = "promoting"
     /\ Unchanged(p)
     /\ opener[At(p)] = p \/ M("MR11")
     /\ SetRole(p, new)
     /\ promoted' = IF old.kind = "promoting" THEN promoted ELSE Append(promoted, note)
     /\ proc' = [proc EXCEPT ![p].step = "promote skip", ![p].mine = new, ![p].tail = 0]
     /\ UNCHANGED <<opener, holder, log, file, acked>>

\* MR12: a repeated promotion goes on with the range that the first one chose.
PromoteResume(p, s) ==
  /\ Starts(p, "promote")
  /\ role[s].kind = "promoting"
  /\ proc' = [proc EXCEPT ![p].step = "promote skip", ![p].at = s, ![p].mine = role[s]]
  /\ UNCHANGED <<role, opener, holder, log, file, acked, promoted>>

PromoteSkip(p) ==
  /\ Step(p, "promote skip")
  /\ Unchanged(p)
  /\ log' = [log EXCEPT ![At(p)] = AfterSkip(@, proc[p].mine)]
  /\ FenceAll(At(p))
  /\ Goto(p, "promote open")
  /\ UNCHANGED <<role, file, acked, promoted>>

PromoteOpen(p) ==
  /\ Step(p, "promote open")
  /\ Unchanged(p)
  /\ SetRole(p, [proc[p].mine EXCEPT !.kind = "writable"])
  /\ End(p)
  /\ UNCHANGED <<log, file, acked, promoted>>

-----------------------------------------------------------------------------
(* The side `at` rejoins under the other one, its leader. *)

\* The role and the lost ranges are in one record, so one read returns both.
RejoinReadLeader(p, s) ==
  LET leader == Other(s)
      lost   == IF M("MR13all") THEN {n \in Lost(log[leader]) : n > role[leader].shared} ELSE Lost(log[leader])
  IN /\ Starts(p, "rejoin")
     /\ role[leader].kind = "writable"
     /\ proc' = [proc EXCEPT ![p].step = "rejoin seal", ![p].at = s, ![p].theirs = role[leader], ![p].lost = lost]
     /\ UNCHANGED <<role, opener, holder, log, file, acked, promoted>>

\* MR9: the side takes over the leader's term first, because it will repeat that term's lost range.
RejoinSeal(p) ==
  LET old  == role[At(p)]
      keep == old.term = proc[p].theirs.term \/ (M("MR9rejoin") /\ old.kind \in {"sealed", "copy"})
      new  == IF keep THEN old ELSE Under("sealed", proc[p].theirs, old)
  IN /\ Step(p, "rejoin seal")
     /\ \/ old.term < proc[p].theirs.term
        \/ old.term = proc[p].theirs.term /\ old.kind \in {"sealed", "copy"}
     /\ SetRole(p, new)
     /\ proc' = [proc EXCEPT ![p].step = "rejoin raise", ![p].mine = new]
     /\ UNCHANGED <<opener, holder, log, file, acked, promoted>>

RejoinRaise(p) ==
  /\ Step(p, "rejoin raise")
  /\ Raise(p, At(p), proc[p].mine.term)
  /\ Goto(p, "rejoin fence")

RejoinFence(p) ==
  /\ Step(p, "rejoin fence")
  /\ IF M("MR13fence") THEN UNCHANGED <<role, opener, holder, log, file, acked, promoted>> ELSE Fence(p, At(p))
  /\ Goto(p, "rejoin save")

\* MR13: after the fence, every record in a lost range of the leader is saved.
RejoinSave(p) ==
  /\ Step(p, "rejoin save")
  /\ file' = IF M("MR13") THEN file ELSE file \cup {r \in log[At(p)].records : r.lsn \in proc[p].lost}
  /\ Goto(p, "rejoin drop")
  /\ UNCHANGED <<role, opener, holder, log, acked, promoted>>

\* A loss cannot be undone, so a side that has lost more than its leader can never equal it.
Diverged(p) == ~(Lost(log[At(p)]) \subseteq proc[p].lost) /\ ~M("MR14")

\* MR14: the side repeats the leader's lost ranges that begin at or below its own tail.
RejoinDrop(p) ==
  LET old  == log[At(p)]
      lost == proc[p].lost
      ends == {n \in lost : n >= old.tail /\ (M("MR14hole") \/ old.tail..n \subseteq lost)}
      tail == IF ends = {} THEN old.tail ELSE CHOOSE n \in ends : \A k \in ends : k <= n
  IN /\ Step(p, "rejoin drop")
     /\ ~Diverged(p)
     /\ Unchanged(p) \/ M("MR15drop")
     /\ log' = [log EXCEPT ![At(p)] = [tail |-> tail, records |-> {r \in old.records : r.lsn \notin lost}]]
     /\ FenceAll(At(p))
     /\ proc' = [proc EXCEPT ![p].step = "rejoin demote", ![p].lost = {}]
     /\ UNCHANGED <<role, file, acked, promoted>>

\* MR14: a side that has diverged is replaced by an empty copy.
RejoinSeedAnew(p) ==
  /\ Step(p, "rejoin drop")
  /\ Diverged(p)
  /\ Unchanged(p)
  /\ log' = [log EXCEPT ![At(p)] = EmptyLog]
  /\ SetRole(p, Under("copy", proc[p].theirs, role[At(p)]))
  /\ FenceAll(At(p))
  /\ proc' = [proc EXCEPT ![p] = Idle]
  /\ UNCHANGED <<file, acked, promoted>>

RejoinDemote(p) ==
  /\ Step(p, "rejoin demote")
  /\ Unchanged(p) \/ M("MR15")
  /\ SetRole(p, Under("copy", proc[p].theirs, role[At(p)]))
  /\ End(p)
  /\ UNCHANGED <<log, file, acked, promoted>>

-----------------------------------------------------------------------------

Next ==
  \/ \E s \in Side : UserRaise(s) \/ UserFence(s) \/ UserCommit(s)
  \/ \E p \in Process, s \in Side :
       \/ MirrorReadRole(p, s) \/ SwitchReadTarget(p, s) \/ RejoinReadLeader(p, s)
       \/ PromoteRaise(p, s) \/ PromoteResume(p, s) \/ CancelReadSource(p, s) \/ CancelResume(p, s)
  \/ \E p \in Process :
       \/ Stop(p)
       \/ MirrorReadTail(p) \/ MirrorAdoptTerm(p) \/ MirrorRaise(p) \/ MirrorFence(p) \/ MirrorAppend(p)
       \/ MirrorSeal(p)
       \/ SwitchSeal(p) \/ SwitchResume(p) \/ SwitchOverrule(p) \/ SwitchRaiseSource(p) \/ SwitchFenceSource(p)
       \/ SwitchRaiseTarget(p) \/ SwitchFenceTarget(p) \/ SwitchAppend(p)
       \/ SwitchDecide(p) \/ SwitchOpenTarget(p) \/ SwitchDemote(p)
       \/ CancelClose(p) \/ CancelRaise(p) \/ CancelFence(p) \/ CancelDecide(p)
       \/ PromoteFence(p) \/ PromoteDecide(p) \/ PromoteSkip(p) \/ PromoteOpen(p)
       \/ RejoinSeal(p) \/ RejoinRaise(p) \/ RejoinFence(p) \/ RejoinSave(p)
       \/ RejoinDrop(p) \/ RejoinSeedAnew(p) \/ RejoinDemote(p)

Spec == Init /\ [][Next]_vars

-----------------------------------------------------------------------------
(* The state of a pair, as pairs.Classify names it when it has both records and both ends. It     *)
(* sees which LSNs have records, but not their values. Proof.tla has the note, which can only     *)
(* turn "following" into "seeding" or "diverged".                                                 *)

\* pairs.Surplus, for a copy.
HasSurplus(s) ==
  \E n \in LSNs(log[s]) :
    \/ role[s].term < role[Other(s)].term /\ n > role[Other(s)].shared
    \/ n \in Lost(log[Other(s)])

\* The side s is the one to which records would flow.
Cause(s) ==
  LET from == role[Other(s)]
      to   == role[s]
  IN IF from.kind # "writable" THEN
       IF to.kind = "writable" THEN "unrelated"
       ELSE IF from.kind # "copy" THEN "unfinished"
       ELSE IF to.kind # "copy" THEN "unrelated"
       ELSE "homeless"
     ELSE IF to.kind = "writable" THEN (IF to.term = from.term THEN "two-equal-homes" ELSE "two-homes")
     ELSE IF to.kind = "promoting" THEN "unfinished"
     ELSE IF to.term > from.term THEN "newer-home"
     ELSE IF to.kind = "sealed" THEN (IF M("Classify") THEN "proved" ELSE "left-behind")
     ELSE IF HasSurplus(s) THEN "given-up"
     ELSE IF \E n \in LSNs(log[s]) : n > log[Other(s)].tail THEN "differs"
     ELSE IF ~(Lost(log[s]) \subseteq Lost(log[Other(s)])) THEN "incomplete"
     ELSE "proved"

State(s) ==
  LET cause == Cause(s)
  IN CASE cause = "unrelated"                                       -> "home"
       [] cause = "proved"                                          -> "following"
       [] cause = "incomplete"                                      -> "seeding"
       [] cause \in {"unfinished", "left-behind"}                   -> "moving"
       [] cause \in {"two-homes", "two-equal-homes", "newer-home"}  -> "split"
       [] cause \in {"given-up", "differs"}                         -> "diverged"
       [] cause = "homeless"                                        -> "stray"

-----------------------------------------------------------------------------
(* The invariants. *)

Writable(s)  == role[s].kind = "writable"
CanCommit(s) == Writable(s) \/ opener[s] = "user" \/ holder[s] = "user"

OneWriter == promoted = <<>> => ~(CanCommit("A") /\ CanCommit("B"))

SwitchKeepsAll ==
  promoted = <<>> => \A s \in Side : Writable(s) => log[s] = [tail |-> Cardinality(acked), records |-> acked]

IsPrefix(s) == log[s].tail <= log[Other(s)].tail /\ log[s].records = Through(log[Other(s)], log[s].tail)

CopyIsPrefix == \A s \in Side : role[s].kind = "copy" => IsPrefix(s)

FollowingIsPrefix == \A s \in Side : State(s) = "following" => IsPrefix(s) /\ ~CanCommit(s)

\* Commands alone, however they race and die, never lead to these states.
NoFalseAlarm ==
  \A s \in Side : State(s) \notin {"diverged", "stray", "seeding"} /\ (State(s) = "split" => promoted # <<>>)

UniqueLSN == \A q, r \in acked : q.lsn = r.lsn => q = r

NothingLost == acked \subseteq file \cup UNION {log[s].records : s \in {t \in Side : role[t].kind # "copy"}}

TermsDiffer == Writable("A") /\ Writable("B") => role["A"].term # role["B"].term

\* A copy that has not heard of the promotion of its sealed source cannot outrank it. Both orders of
\* those two promotions leave the same records, so no rule could tell which was later.
Unheard(earlier, later) ==
  /\ earlier.from = "sealed" /\ later.from = "copy"
  /\ later.term \in {earlier.term - SealedStep, earlier.term - 1}   \* the second is a closed copy

LaterWins ==
  \A i, k \in DOMAIN promoted : i < k => promoted[i].term < promoted[k].term \/ Unheard(promoted[i], promoted[k])

\* What the mirror and rejoin rely on when they seal the lower term and drop its records.
HigherTermIsAhead ==
  \A s \in Side : Writable(s) /\ Writable(Other(s)) /\ role[s].term > role[Other(s)].term =>
    log[Other(s)].tail < role[s].next

\* A promoted side keeps what it had for as long as its term lasts, and skips no record.
PromotionKeepsAll ==
  /\ \A i \in DOMAIN promoted :
       role[promoted[i].side].term = promoted[i].term => promoted[i].records \subseteq log[promoted[i].side].records
  /\ \A s \in Side : role[s].kind = "promoting" => log[s].records = Through(log[s], role[s].shared)

RECURSIVE Skipped(_)
Skipped(promotions) == IF promotions = <<>> THEN 0 ELSE SkipOf(Head(promotions).from) + Skipped(Tail(promotions))

SkipsOnce == \A s \in Side : log[s].tail <= Cardinality(acked) + Skipped(promoted)

\* A side never falls back behind a promotion of its own, and only a closed copy is ahead of its source.
TermsRise ==
  /\ \A i \in DOMAIN promoted : role[promoted[i].side].term >= promoted[i].term
  /\ \A s \in Side : role[s].kind = "copy" =>
       /\ role[Other(s)].kind # "copy"
       /\ role[Other(s)].term >= role[s].term \/ Closed(role[Other(s)], role[s])

=============================================================================
