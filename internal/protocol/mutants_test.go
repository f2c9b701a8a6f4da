//go:build btrlog_mutants

package protocol

import (
	"flag"
	"reflect"
	"testing"
)

var mutantSeeds = flag.Int("mutant-seeds", 4000, "how many seeds the search for a mutant's violation tries")

// simKills lists the mutants that the simulation must find by searching over seeds. The others need
// targeted tests:
//
//   - FreeByAnyQuorum loses no data and only stalls a move: TestMoveUnderLoss, lab/sim.
//   - RefusalIsGone needs nodes that change address: TestNodesTradeAddresses, lab/sim.
//   - FetchWithoutPromise needs a request that an Opener never sends: TestFetchNeedsPromise.
//   - WatermarkBeforeActivate shows in about one seed of 30,000: script h09.
//   - KeepBelowFloor needs a node that misses a fully archived epoch: script h08_shortened_history.
//   - QuorumOfAbsents drops only uncommitted records: script x01, TestPaperOneCopyIsEnough.
//   - CountAnyIncarnation needs an ack that a Shard never sends: TestAckOfForeignIncarnation.
//   - DamagedIsAbsent, KeepPartialBatch, LabelIsOwner, ArchivedNotDurable, FlushUncommitted,
//     NeverSealCut and WatermarkFalls need the real readers, disks and flushers: lab/sim.
//   - PromiseByNumber and AckUncompared need a second metadata store: lab/sim,
//     TestPromiseNeedsRecord, TestAppendIsCompared.
//   - KeepForgottenPromise needs a fenced writer to coincide with a loss: script h18.
//   - DoubtWithoutWindow needs a late append to coincide with a loss and a repair: script h19.
//   - NoLossSkip, KeepLostCopies and LoseUnasked: TestLossSimulationKillsMutants.
//   - AckForPeers needs zones: script forward_own_ack, lab/sim, lab/sim/explore.
//   - The rules against a lying node need one: TestLiarKillsMutants.
//   - The rules about maintenance and leaving a log: the scripts h20 to h23, lab/sim.
//   - LoseUnlisted needs a lagging listing: script loss_unlisted, lab/sim.
//   - AnnounceBeforeActivate needs a driver with subscriptions: lab/sim.
//   - NoCarry needs a real store that is full: lab/sim.
//   - KeepEarlierCopy and HandOverPart need a node with several shards: lab/sim.
//   - KeepSpareCopies and SpareByOwnHistory need a driver that reads the metadata: lab/sim.
var simKills = map[string]bool{
	"RefusalIsGone": false, "AckForPeers": false,
	"ReadWithoutFence": true, "PromiseNotDurable": true, "DecideEarly": true, "DamagedIsAbsent": false,
	"DoubtIsAbsent": true, "DoubtEndsAtOnce": true, "DoubtWithoutWindow": false,
	"KeepForgottenPromise": false, "RepairKeepsLabel": true, "KeepPartialBatch": false,
	"LabelIsOwner": false, "CommitBelowQuorum": true, "WrongIncarnationAnswers": true, "ArchivedNotDurable": false,
	"ArchivedIsWatermark": true,
	"FlushUncommitted":    false, "NeverSealCut": false, "WatermarkFalls": false, "NoLossSkip": false,
	"KeepLostCopies": false, "LoseUnasked": false, "LoseUnlisted": false,
	"TakeAppendsBelowPromise": true, "FetchWithoutPromise": false, "VoidFromStartOnly": true,
	"WatermarkBeforeActivate": false, "AnnounceBeforeActivate": false,
	"BlankNodesVote": true, "IgnoreRecordedStart": true, "ActivateBeforeRecord": true,
	"NoCopyToNewcomers": true,
	"NoRepair":          true,
	"ShortenUnarchived": true, "FreeByAnyQuorum": false, "KeepBelowFloor": false, "JudgeBelowFloor": true,
	"PromiseByNumber": false, "AckUncompared": false, "QuorumOfAbsents": false, "TailOfAnyLabel": true,
	"CommitOutOfOrder": true, "CountAnyIncarnation": false, "TrustForeignArchive": true, "DropBeforeArchived": true,
	"BelieveRefusals": false, "BelieveWatermarks": false, "BelieveLoneCopies": false, "AwaitAnySource": false,
	"BelieveLoneArchived": false, "AckUnstored": false,
	"AfterMaintenance": false, "MaintenanceAppends": false, "MaintenanceFences": false,
	"LeaveDespitePromise": false, "LeaveSilently": false, "NoCarry": false,
	"KeepEarlierCopy": false, "HandOverPart": false, "KeepSpareCopies": false, "SpareByOwnHistory": false,
}

// lateKills gives a starting seed for mutants that only a high seed detects. This keeps the search
// short as long as the random draws do not change.
var lateKills = map[string]int{
	"PromiseNotDurable": 1866, "DoubtEndsAtOnce": 1508, "TailOfAnyLabel": 1084, "NoCopyToNewcomers": 586,
	"JudgeBelowFloor":   517,
	"VoidFromStartOnly": 381, "IgnoreRecordedStart": 336, "ArchivedIsWatermark": 291,
}

// seedsFrom returns the seeds 1 to n, those from first on before the others.
func seedsFrom(first, n int) []uint64 {
	seeds := make([]uint64, n)
	for i := range seeds {
		seeds[i] = uint64((max(first, 1)-1+i)%n + 1)
	}
	return seeds
}

// TestSimulationKillsMutants: a check that cannot fail is no check.
func TestSimulationKillsMutants(t *testing.T) {
	rt := reflect.TypeOf(Rules{})
	for i := range rt.NumField() {
		name := rt.Field(i).Name
		kill, known := simKills[name]
		if !known {
			t.Errorf("rule %s is not in simKills: is it found by the simulation?", name)
		}
		if !kill {
			continue
		}
		t.Run(name, func(t *testing.T) {
			var rules Rules
			reflect.ValueOf(&rules).Elem().Field(i).SetBool(true)
			for _, seed := range seedsFrom(lateKills[name], *mutantSeeds) {
				if s := runSim(seed, rules, false); len(s.oracle.bad) > 0 {
					t.Logf("seed %d: %s", seed, s.oracle.bad[0])
					return
				}
			}
			t.Errorf("no violation in %d seeds", *mutantSeeds)
		})
	}
}

// The same for accepted losses.
func TestLossSimulationKillsMutants(t *testing.T) {
	for name, rules := range map[string]Rules{
		"NoLossSkip": {NoLossSkip: true}, "KeepLostCopies": {KeepLostCopies: true}, "LoseUnasked": {LoseUnasked: true},
	} {
		t.Run(name, func(t *testing.T) {
			for seed := uint64(1); seed <= uint64(*mutantSeeds); seed++ {
				if s := runLossSim(seed, rules, false); len(s.oracle.bad) > 0 {
					t.Logf("seed %d: %s", seed, s.oracle.bad[0])
					return
				}
			}
			t.Errorf("no violation in %d seeds", *mutantSeeds)
		})
	}
}

// TestScriptsWithMutants gives TestScripts a name that "make check-sim" selects in this build.
func TestScriptsWithMutants(t *testing.T) { TestScripts(t) }

func TestMutantAckUncompared(t *testing.T) { testAppendIsCompared(t, true) }

func TestMutantCountAnyIncarnation(t *testing.T) {
	if got := commitWithForeignAcks(t, Rules{CountAnyIncarnation: true}); got != 1 {
		t.Errorf("the mutant commits %d: TestAckOfForeignIncarnation would not notice it", got)
	}
}

func TestMutantFetchWithoutPromise(t *testing.T) {
	if got := fetchStatus(Rules{FetchWithoutPromise: true}, 3); got != StatusOK {
		t.Errorf("the mutant replies %s: TestFetchNeedsPromise would not notice it", got)
	}
}

// Each rule against a lying node is needed: without it, an attack succeeds.
func TestLiarKillsMutants(t *testing.T) {
	for _, c := range []struct {
		rules   Rules
		attacks []string
		random  bool // TestRandomLiar finds it too
	}{
		{Rules{BelieveRefusals: true}, []string{"ack deleted", "ack conflict", "open fenced", "open deleted"}, true},
		{Rules{BelieveWatermarks: true}, []string{"open watermark", "read watermark", "mend watermark"}, true},
		{Rules{BelieveLoneCopies: true}, []string{"open endless"}, false}, // random lies would exhaust the memory
		{Rules{AwaitAnySource: true}, []string{"open phantom", "move label"}, true},
		{Rules{BelieveLoneArchived: true}, []string{"move archived", "history archived"}, true},
		{Rules{AckUnstored: true}, []string{"planted object"}, false},
	} {
		for _, name := range c.attacks {
			if attacks[name](c.rules) == nil {
				t.Errorf("the attack %q does no harm to its mutant", name)
			}
		}
		seed := uint64(1)
		for c.random && runLiar(seed, c.rules).harm == nil {
			if seed++; seed > uint64(*mutantSeeds) {
				t.Fatalf("no random liar harms the mutant of %q", c.attacks[0])
			}
		}
	}
}
