package world_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/cmd/btrlog/internal/world"
	"github.com/btrlog/btrlog/internal/testkit/violation"
	"github.com/btrlog/btrlog/lab/rig/planted"
)

var allFaults = slices.Concat(planted.InTheLog, planted.InThePrograms)

func TestEachPlantedFaultIsCaught(t *testing.T) {
	oracles := map[string]world.Oracle{
		"gate-ignores-id":          world.Durability,
		"gate-ignores-reason":      world.Durability,
		"gate-ignores-role":        world.Durability,
		"gate-ignores-mark":        world.Durability,
		"gate-ignores-holds":       world.Durability,
		"collector-takes-too-much": world.Durability,
		"deletion-ends-writer":     world.Refusal,
		"every-stop-is-ok":         world.Truth,
		"collector-keeps-deleted":  world.Recovery,
		"confirm-asks-nobody":      world.OneWriter,
		"denial-stops-scans":       world.Isolation,

		"end-keeps-epoch":            world.Durability,
		"timeout-keeps-epoch":        world.Durability,
		"rollover-forgets-producer":  world.Truth,
		"late-batch-begins":          world.Recovery,
		"parts-stay-in-memory":       world.Recovery,
		"doubt-passes-for-abort":     world.Durability,
		"refusal-passes-for-success": world.Durability,
		"successor-finishes-none":    world.Recovery,
		"replay-skips-markers":       world.Recovery,
		"stable-offset-is-inclusive": world.Durability,
		"short-reply-loses-aborts":   world.Durability,
		"old-aborts-are-forgotten":   world.Durability,
		"compaction-keeps-aborted":   world.Durability,
		"decision-overtakes":         world.Durability,
		"torn-commit-stays":          world.Durability,
	}
	if len(oracles) != len(allFaults) {
		t.Errorf("%d faults are planted, but %d have an oracle", len(allFaults), len(oracles))
	}
	for _, fault := range allFaults {
		t.Run(fault.Name, func(t *testing.T) {
			oracle := oracles[fault.Name]
			script, result := catch(t, fault.Name, readScript(t, "testdata/planted/"+fault.Name+".txt"))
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
func catch(t *testing.T, fault string, pattern world.Script) (script world.Script, result world.Result) {
	const lastMoment = 60
	remove := planted.Plant(t, fault)
	defer remove()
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
	t.Cleanup(planted.Plant(t, "confirm-asks-nobody"))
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
