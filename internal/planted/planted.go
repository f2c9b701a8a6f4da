// Package planted has the deliberate bugs that the world must notice; see docs/TESTING.md. Unlike
// protocol.Rules, they apply to the whole process, because they must reach into command lines.
package planted

import (
	"sync/atomic"

	"github.com/btrlog/btrlog/internal/protocol"
)

// Fault is one such bug.
type Fault string

// The faults. The first five each take one check from the gate.
const (
	GateIgnoresID     Fault = "gate-ignores-id"
	GateIgnoresReason Fault = "gate-ignores-reason"
	GateIgnoresRole   Fault = "gate-ignores-role"
	GateIgnoresMark   Fault = "gate-ignores-mark"
	GateIgnoresHolds  Fault = "gate-ignores-holds"

	CollectorTakesTooMuch Fault = "collector-takes-too-much"
	DeletionEndsWriter    Fault = "deletion-ends-writer"
	EveryStopIsOK         Fault = "every-stop-is-ok"
	CollectorKeepsDeleted Fault = "collector-keeps-deleted"
	ConfirmAsksNobody     Fault = "confirm-asks-nobody"
	DenialStopsScans      Fault = "denial-stops-scans"
)

// The faults of the Kafka gateway's transactions. Other brokers have had most of them.
const (
	EndKeepsEpoch           Fault = "end-keeps-epoch"
	TimeoutKeepsEpoch       Fault = "timeout-keeps-epoch"
	RolloverForgetsProducer Fault = "rollover-forgets-producer"
	LateBatchBegins         Fault = "late-batch-begins"
	PartsStayInMemory       Fault = "parts-stay-in-memory"
	DoubtPassesForAbort     Fault = "doubt-passes-for-abort"
	RefusalPassesForSuccess Fault = "refusal-passes-for-success"
	SuccessorFinishesNone   Fault = "successor-finishes-none"
	ReplaySkipsMarkers      Fault = "replay-skips-markers"
	StableOffsetIsInclusive Fault = "stable-offset-is-inclusive"
	ShortReplyLosesAborts   Fault = "short-reply-loses-aborts"
	OldAbortsAreForgotten   Fault = "old-aborts-are-forgotten"
	CompactionKeepsAborted  Fault = "compaction-keeps-aborted"
	DecisionOvertakes       Fault = "decision-overtakes"
	TornCommitStays         Fault = "torn-commit-stays"
)

var present atomic.Value

// Plant puts one fault into effect, or none with "".
func Plant(f Fault) { present.Store(f) }

// Has reports whether a fault is in effect. Without the build tag btrlog_mutants none ever is, and
// the compiler removes its code.
func Has(f Fault) bool { return protocol.Mutations && present.Load() == f }
