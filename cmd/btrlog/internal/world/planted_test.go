package world_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/cmd/btrlog/internal/world"
	"github.com/btrlog/btrlog/internal/planted"
	"github.com/btrlog/btrlog/internal/testkit/violation"
)

func TestEachPlantedFaultIsCaught(t *testing.T) {
	for fault, oracle := range map[planted.Fault]world.Oracle{
		planted.GateIgnoresID:         world.Durability,
		planted.GateIgnoresReason:     world.Durability,
		planted.GateIgnoresRole:       world.Durability,
		planted.GateIgnoresMark:       world.Durability,
		planted.GateIgnoresHolds:      world.Durability,
		planted.CollectorTakesTooMuch: world.Durability,
		planted.DeletionEndsWriter:    world.Refusal,
		planted.EveryStopIsOK:         world.Truth,
		planted.CollectorKeepsDeleted: world.Recovery,
		planted.ConfirmAsksNobody:     world.OneWriter,
		planted.DenialStopsScans:      world.Isolation,

		planted.EndKeepsEpoch:           world.Durability,
		planted.TimeoutKeepsEpoch:       world.Durability,
		planted.RolloverForgetsProducer: world.Truth,
		planted.LateBatchBegins:         world.Recovery,
		planted.PartsStayInMemory:       world.Recovery,
		planted.DoubtPassesForAbort:     world.Durability,
		planted.RefusalPassesForSuccess: world.Durability,
		planted.SuccessorFinishesNone:   world.Recovery,
		planted.ReplaySkipsMarkers:      world.Recovery,
		planted.StableOffsetIsInclusive: world.Durability,
		planted.ShortReplyLosesAborts:   world.Durability,
		planted.OldAbortsAreForgotten:   world.Durability,
		planted.CompactionKeepsAborted:  world.Durability,
		planted.DecisionOvertakes:       world.Durability,
		planted.TornCommitStays:         world.Durability,
	} {
		t.Run(string(fault), func(t *testing.T) {
			script, result := catch(t, fault, readScript(t, "testdata/planted/"+string(fault)+".txt"))
			if result.Failure == nil || result.Failure.Oracle != oracle {
				t.Fatalf("the oracle %q should object, and not %v:\n%s", oracle, result.Failure, result.Trace)
			}
			if oracle == world.Durability && !strings.HasPrefix(result.Failure.Error(), violation.Word) {
				t.Errorf("this failure would get a second run: %v", result.Failure)
			}
			check(t, script)
		})
	}
}

// catch runs a script with a fault. With "pause N", it tries one moment after the other, so that
// the script outlives a change in its command's requests.
func catch(t *testing.T, fault planted.Fault, pattern world.Script) (script world.Script, result world.Result) {
	const lastMoment = 60
	planted.Plant(fault)
	defer planted.Plant("")
	for moment := 2; moment <= lastMoment; moment += 2 {
		script = world.Parse(strings.Replace(pattern.String(), "pause N", fmt.Sprint("pause ", moment), 1))
		result = world.Run(t, script)
		if result.Failure != nil || slices.Equal(script, pattern) {
			break
		}
	}
	return script, result
}

func TestAFailureShrinksToItsCause(t *testing.T) {
	planted.Plant(planted.ConfirmAsksNobody)
	defer planted.Plant("")
	script := world.Parse(`
		world --nodes=4
		btrlog log create a --segment=64KiB --store=world://east
		append alice east a --count=20
		stop e4
		pause 3 btrlog log hold a audit --store=world://east
		open bob east a
		confirm a
		resume`)
	failed := world.Run(t, script)
	if failed.Failure == nil {
		t.Fatalf("the script passes:\n%s", failed.Trace)
	}

	want := "world\nbtrlog log create a --store=world://east\nappend alice east a\nopen bob east a\nconfirm a\n"
	if shrunk, _ := world.Shrink(t, script, failed); shrunk.String() != want {
		t.Errorf("the script has shrunk to:\n%s", shrunk)
	}
}
