------------------------------- MODULE Proof -------------------------------
(***************************************************************************)
(* The note that proves a copy (MR16 in docs/INVARIANTS.md). The source    *)
(* may lose its last records, and reuse their LSNs in a later epoch. It    *)
(* stays the home throughout: Roles.tla has the terms.                     *)
(*                                                                         *)
(* A process is a mirror, a switch or a rejoin. It may stop between any    *)
(* two actions, or wait there for as long as it likes.                     *)
(***************************************************************************)
EXTENDS Integers, Sequences, FiniteSets, TLC

CONSTANTS
  Process,     \* the processes that run at the same time, interchangeable
  MaxLSN, MaxEpoch,
  Rejoins,     \* whether a process may be a rejoin
  CopyLoses,   \* whether the copy may lose its last records too
  Guarded,     \* whether a new note shuts out the copy's other writers; see README.md
  Mutant       \* the name of the rule to break, or "none"

VARIABLES
  source,    \* the values of the source's records
  history,   \* the source's epochs, each with the LSN at which it starts
  copy,      \* the values of the copy's records, or Gone
  note,      \* the last entry of the history that the copy has followed, and the LSNs in doubt
  holder,    \* who opened the copy last, and can therefore append
  file,      \* the records that rejoin has saved
  proc,      \* [Process -> its next step, and what it has read]
  pasts,     \* history variable: what the source had before each loss
  dropped    \* history variable: the records that rejoin has taken from the copy

vars == <<source, history, copy, note, holder, file, proc, pasts, dropped>>

M(m)     == Mutant = m
Last(s)  == s[Len(s)]
Least(S) == CHOOSE n \in S : \A k \in S : n <= k
Most(S)  == CHOOSE n \in S : \A k \in S : n >= k
Symmetry == Permutations(Process)

Gone      == -1
FirstOpen == [epoch |-> 1, start |-> 1]
FirstNote == [last |-> FirstOpen, doubt |-> {}]

\* `current` stands for the ETag: nobody else has stored the note since the process has read it.
Idle == [step |-> "idle", history |-> <<>>, note |-> FirstNote, current |-> FALSE, end |-> 0, value |-> 0]

Init ==
  /\ source = <<>>
  /\ history = <<FirstOpen>>
  /\ copy = <<>>
  /\ note = FirstNote
  /\ holder = "nobody"
  /\ file = {}
  /\ proc = [p \in Process |-> Idle]
  /\ pasts = {}
  /\ dropped = {}

-----------------------------------------------------------------------------
(* The two logs. *)

\* A later epoch may write the very bytes that were lost, or others.
SourceAppend ==
  /\ Len(source) < MaxLSN
  /\ \E value \in IF Last(history).epoch = 1 THEN {0} ELSE {0, 1} : source' = Append(source, value)
  /\ UNCHANGED <<history, copy, note, holder, file, proc, pasts, dropped>>

\* An open finds any of the last epoch's records lost. As in History.Add, its entry replaces one
\* with the same start.
SourceOpen ==
  /\ Last(history).epoch < MaxEpoch
  /\ \E start \in Last(history).start..Len(source) + 1 :
       /\ history' = Append(SelectSeq(history, LAMBDA e : e.start < start),
                            [epoch |-> Last(history).epoch + 1, start |-> start])
       /\ source' = SubSeq(source, 1, start - 1)
       /\ pasts' = IF start > Len(source) THEN pasts ELSE pasts \cup {source}
  /\ UNCHANGED <<copy, note, holder, file, proc, dropped>>

CopyLose ==
  /\ CopyLoses /\ copy # <<>> /\ Last(copy) # Gone
  /\ copy' = SubSeq(copy, 1, Len(copy) - 1)
  /\ holder' = "nobody"
  /\ UNCHANGED <<source, history, note, file, proc, pasts, dropped>>

EpochAt(n) == Last(SelectSeq(history, LAMBDA e : e.start <= n)).epoch

-----------------------------------------------------------------------------
(* The computations of pairs.Prove and link.prove. *)

\* The first LSN that may have changed since `was` was the last entry.
UnchangedBelow(was, now) ==
  LET later == SelectSeq(now, LAMBDA e : e.epoch > was.epoch)
  IN IF later = <<>> THEN MaxLSN + 1
     ELSE IF M("MR16later") THEN Last(later).start
     ELSE IF \E i \in DOMAIN now : now[i] = was THEN later[1].start
     ELSE IF later[1].start = was.start THEN was.start
     ELSE 1

Held(lsns)    == {n \in lsns \cap DOMAIN copy : copy[n] # Gone}
Differs(n)    == n > Len(source) \/ copy[n] # source[n]
Records(lsns) == {<<n, copy[n]>> : n \in Held(lsns)}

Vouches(n, h) == n.last = Last(h) /\ n.doubt = {}

InDoubt(state) ==
  IF M("MR16compare") THEN {} ELSE state.note.doubt \cup UnchangedBelow(state.note.last, state.history)..MaxLSN

\* The LSNs from the first record that differs. The last record is always compared, and if only
\* that shows a difference, the note is not believed.
Compared(state) ==
  LET held    == Held(1..state.end)
      all     == {n \in held : Differs(n)}
      doubted == all \cap InDoubt(state)
  IN IF doubted # {} THEN Least(doubted)..state.end
     ELSE IF all = {} \/ Most(held) \notin all THEN {}
     ELSE IF Most(held) > Len(source) THEN Len(source) + 1..state.end
     ELSE Least(all)..state.end

-----------------------------------------------------------------------------
(* A mirror or a switch. *)

Step(p, step) == proc[p].step = step
Goto(p, step) == proc' = [proc EXCEPT ![p].step = step]
Guards        == Guarded /\ ~M("MR16guard")

Stop(p) ==
  /\ ~Step(p, "idle")
  /\ proc' = [proc EXCEPT ![p] = Idle]
  /\ holder' = IF holder = p THEN "nobody" ELSE holder
  /\ UNCHANGED <<source, history, copy, note, file, pasts, dropped>>

\* link.view reads the source's record, and then the note.
ReadHistory(p) ==
  /\ Step(p, "idle")
  /\ proc' = [proc EXCEPT ![p].step = "note", ![p].history = history]
  /\ UNCHANGED <<source, history, copy, note, holder, file, pasts, dropped>>

ReadNote(p) ==
  /\ Step(p, "note")
  /\ proc' = [proc EXCEPT ![p].step = "end", ![p].note = note, ![p].current = TRUE]
  /\ UNCHANGED <<source, history, copy, note, holder, file, pasts, dropped>>

\* openPair reads the copy's end, and fences nobody.
ReadEnd(p) ==
  /\ Step(p, "end")
  /\ proc' = [proc EXCEPT ![p].end = Len(copy),
                          ![p].step = IF Guards /\ ~Vouches(proc[p].note, proc[p].history) THEN "warn" ELSE "compare"]
  /\ UNCHANGED <<source, history, copy, note, holder, file, pasts, dropped>>

\* A compare-and-swap.
Store(p, new, step) ==
  /\ proc[p].current
  /\ note' = new
  /\ proc' = [q \in Process |-> IF q = p THEN [proc[p] EXCEPT !.step = step, !.note = new]
                                         ELSE [proc[q] EXCEPT !.current = FALSE]]

\* The guard, first part: the note doubts also the records that another writer may still append.
Warn(p) ==
  LET doubt == Least(InDoubt(proc[p]) \cup {MaxLSN + 1})..MaxLSN + 1
  IN /\ Step(p, "warn")
     /\ Store(p, [last |-> Last(proc[p].history), doubt |-> doubt], "fence")
     /\ UNCHANGED <<source, history, copy, holder, file, pasts, dropped>>

\* The guard, second part: only a fence tells where the copy ends.
Fence(p) ==
  /\ Step(p, "fence")
  /\ holder' = IF M("MR16fence") THEN holder ELSE "nobody"
  /\ proc' = [proc EXCEPT ![p].step = "compare", ![p].end = Len(copy)]
  /\ UNCHANGED <<source, history, copy, note, file, pasts, dropped>>

\* The source may be in a later epoch by now.
Compare(p) ==
  LET new == [last |-> Last(proc[p].history), doubt |-> Compared(proc[p])]
  IN /\ Step(p, "compare")
     /\ proc' = [proc EXCEPT ![p].step = IF new = proc[p].note THEN "ready" ELSE "store",
                             ![p].note = new, ![p].history = <<>>]
     /\ UNCHANGED <<source, history, copy, note, holder, file, pasts, dropped>>

StoreNote(p) ==
  /\ Step(p, "store")
  /\ Store(p, proc[p].note, "ready")
  /\ UNCHANGED <<source, history, copy, holder, file, pasts, dropped>>

\* pair.refresh reads the source's record again, and sometimes the note, but not the copy's end.
RefreshHistory(p) ==
  /\ Step(p, "ready")
  /\ proc[p].note.doubt = {}
  /\ proc' = [proc EXCEPT ![p].step = "refresh", ![p].history = history]
  /\ UNCHANGED <<source, history, copy, note, holder, file, pasts, dropped>>

RefreshNote(p) ==
  /\ Step(p, "refresh")
  /\ \E state \in {proc[p], [proc[p] EXCEPT !.note = note, !.current = TRUE]} :
       proc' = [proc EXCEPT ![p] = IF state.note.last = Last(state.history)
                                     THEN [state EXCEPT !.step = "ready", !.history = <<>>]
                                     ELSE [state EXCEPT !.step = IF Guards THEN "warn" ELSE "compare"]]
  /\ UNCHANGED <<source, history, copy, note, holder, file, pasts, dropped>>

\* A switch takes note of what a running mirror has copied.
Adopt(p) ==
  /\ Step(p, "ready")
  /\ proc[p].end < Len(copy)
  /\ proc' = [proc EXCEPT ![p].end = Len(copy)]
  /\ UNCHANGED <<source, history, copy, note, holder, file, pasts, dropped>>

\* MR16: no record flows while any is in doubt, and none of an epoch that the note lacks.
Fetch(p) ==
  LET n == proc[p].end + 1
  IN /\ Step(p, "ready")
     /\ n <= Len(source)
     /\ proc[p].note.doubt = {} \/ M("MR16stop")
     /\ EpochAt(n) <= proc[p].note.last.epoch \/ M("MR16")
     /\ proc' = [proc EXCEPT ![p].step = IF holder = p THEN "append" ELSE "open", ![p].value = source[n]]
     /\ UNCHANGED <<source, history, copy, note, holder, file, pasts, dropped>>

\* A Transcript opens the copy when it gets its first record.
OpenCopy(p) ==
  /\ Step(p, "open")
  /\ holder' = p
  /\ Goto(p, IF Guards /\ ~M("MR16writer") THEN "check" ELSE "append")
  /\ UNCHANGED <<source, history, copy, note, file, pasts, dropped>>

\* The guard, third part: a writer reads the note again after its open.
CheckNote(p) ==
  /\ Step(p, "check")
  /\ note = proc[p].note
  /\ Goto(p, "append")
  /\ UNCHANGED <<source, history, copy, note, holder, file, pasts, dropped>>

AppendCopy(p) ==
  /\ Step(p, "append")
  /\ holder = p
  /\ Len(copy) = proc[p].end
  /\ copy' = Append(copy, proc[p].value)
  /\ proc' = [proc EXCEPT ![p].step = "ready", ![p].end = @ + 1, ![p].value = 0]
  /\ UNCHANGED <<source, history, note, holder, file, pasts, dropped>>

-----------------------------------------------------------------------------
(* A rejoin. It begins like a mirror, but stores no note. *)

RejoinFence(p) ==
  /\ Rejoins
  /\ Step(p, "end")
  /\ holder' = "nobody"
  /\ proc' = [proc EXCEPT ![p].step = "rejoin compare", ![p].end = Len(copy), ![p].current = FALSE]
  /\ UNCHANGED <<source, history, copy, note, file, pasts, dropped>>

RejoinCompare(p) ==
  /\ Step(p, "rejoin compare")
  /\ Compared(proc[p]) # {}
  /\ proc' = [proc EXCEPT ![p] = [Idle EXCEPT !.step = "rejoin save", !.note.doubt = Compared(proc[p])]]
  /\ UNCHANGED <<source, history, copy, note, holder, file, pasts, dropped>>

RejoinSave(p) ==
  /\ Step(p, "rejoin save")
  /\ file' = IF M("MR16save") THEN file ELSE file \cup Records(proc[p].note.doubt)
  /\ Goto(p, "rejoin drop")
  /\ UNCHANGED <<source, history, copy, note, holder, pasts, dropped>>

\* The LSNs become a lost range, so the copy is not whole until the source has trimmed them.
RejoinDrop(p) ==
  /\ Step(p, "rejoin drop")
  /\ copy' = [n \in DOMAIN copy |-> IF n \in proc[p].note.doubt THEN Gone ELSE copy[n]]
  /\ dropped' = dropped \cup Records(proc[p].note.doubt)
  /\ holder' = "nobody"
  /\ proc' = [proc EXCEPT ![p] = Idle]
  /\ UNCHANGED <<source, history, note, file, pasts>>

-----------------------------------------------------------------------------

Next ==
  \/ SourceAppend \/ SourceOpen \/ CopyLose
  \/ \E p \in Process :
       \/ Stop(p) \/ ReadHistory(p) \/ ReadNote(p) \/ ReadEnd(p)
       \/ Warn(p) \/ Fence(p) \/ Compare(p) \/ StoreNote(p)
       \/ RefreshHistory(p) \/ RefreshNote(p) \/ Adopt(p)
       \/ Fetch(p) \/ OpenCopy(p) \/ CheckNote(p) \/ AppendCopy(p)
       \/ RejoinFence(p) \/ RejoinCompare(p) \/ RejoinSave(p) \/ RejoinDrop(p)

Spec == Init /\ [][Next]_vars

-----------------------------------------------------------------------------
(* The invariants. *)

Whole         == \A n \in DOMAIN copy : copy[n] # Gone
IsPrefixOf(s) == Len(copy) <= Len(s) /\ copy = SubSeq(s, 1, Len(copy))

\* What pairs.Prove relies on: the records outside the doubt are the source's.
NoteIsTrue == \A n \in Held(1..UnchangedBelow(note.last, history) - 1) \ note.doubt : ~Differs(n)

\* pairs.Classify, once the note has the source's present history.
Following == Vouches(note, history) /\ Whole /\ Len(copy) <= Len(source)

FollowingIsPrefix == Following => IsPrefixOf(source)

\* A promotion reads nothing from the source, so the copy must at any time be a log that once existed.
NeverSpliced == Whole => \E s \in pasts \cup {source} : IsPrefixOf(s)

\* move.takeOver. The seal is an open of the source that no record follows.
MayTakeOver(p) ==
  /\ Step(p, "ready")
  /\ proc[p].note.last = Last(history)
  /\ proc[p].note.doubt = {} \/ M("MR16switch")
  /\ Whole /\ Len(copy) = Len(source)

SwitchKeepsAll == \A p \in Process : MayTakeOver(p) => copy = source

NothingLost == dropped \subseteq file

=============================================================================
