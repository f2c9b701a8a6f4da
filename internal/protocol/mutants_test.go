//go:build btrlog_mutants

package protocol

import (
	"flag"
	"reflect"
	"testing"
)

var mutantSeeds = flag.Int("mutant-seeds", 4000, "how many seeds the search for a mutant's violation tries")

// simKills lists the mutants that the simulation must find by search over seeds. The others need a
// test that aims:
//
//	FreeByAnyQuorum          loses nothing: a move of the nodes stands still     TestMoveUnderLoss, internal/sim
//	RefusalIsGone            nodes do not move here                              TestNodesTradeAddresses, internal/sim
//	FetchWithoutPromise      an Opener never asks a node that did not promise   TestFetchNeedsPromise
//	WatermarkBeforeActivate  one seed in some 30,000                            script h09
//	KeepBelowFloor           a node must miss an epoch of which all is archived script h08_shortened_history
//	QuorumOfAbsents          drops only what was not committed                  script x01, TestPaperOneCopyIsEnough
//	CountAnyIncarnation      a Shard never acknowledges for another             TestAckOfForeignIncarnation
//	DamagedIsAbsent, KeepPartialBatch, LabelIsOwner, ArchivedNotDurable,        internal/sim, whose readers, disks and flushers are
//	FlushUncommitted, NeverSealCut, WatermarkFalls                              those of the product
//	PromiseByNumber, AckUncompared, which need a second metadata store          internal/sim, TestPromiseNeedsRecord, TestAppendIsCompared
//	KeepForgottenPromise     a fenced writer must meet a loss, rarely            script h18
//	DoubtWithoutWindow       a late append must meet a loss and a repair         script h19
//	NoLossSkip, KeepLostCopies, LoseUnasked                                     TestLossSimulationKillsMutants
//	LoseUnlisted             no listing lags here                               script loss_unlisted, internal/sim
var simKills = map[string]bool{
	"RefusalIsGone":    false,
	"ReadWithoutFence": true, "PromiseNotDurable": true, "DecideEarly": true, "DamagedIsAbsent": false,
	"DoubtIsAbsent": true, "DoubtEndsAtOnce": true, "DoubtWithoutWindow": false,
	"KeepForgottenPromise": false, "RepairKeepsLabel": true, "KeepPartialBatch": false,
	"LabelIsOwner": false, "CommitBelowQuorum": true, "WrongIncarnationAnswers": true, "ArchivedNotDurable": false,
	"ArchivedIsWatermark": true,
	"FlushUncommitted":    false, "NeverSealCut": false, "WatermarkFalls": false, "NoLossSkip": false,
	"KeepLostCopies": false, "LoseUnasked": false, "LoseUnlisted": false,
	"TakeAppendsBelowPromise": true, "FetchWithoutPromise": false, "VoidFromStartOnly": true,
	"WatermarkBeforeActivate": false,
	"BlankNodesVote":          true, "IgnoreRecordedStart": true, "ActivateBeforeRecord": true,
	"NoCopyToNewcomers": true,
	"NoRepair":          true,
	"ShortenUnarchived": true, "FreeByAnyQuorum": false, "KeepBelowFloor": false, "JudgeBelowFloor": true,
	"PromiseByNumber": false, "AckUncompared": false, "QuorumOfAbsents": false, "TailOfAnyLabel": true,
	"CommitOutOfOrder": true, "CountAnyIncarnation": false, "TrustForeignArchive": true, "DropBeforeArchived": true,
}

// lateKills are the seeds of violations that lie far behind the first seed. The search begins
// there, so that it is short as long as the draws stay what they are.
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
		t.Run(name, func(t *testing.T) {
			var rules Rules
			reflect.ValueOf(&rules).Elem().Field(i).SetBool(true)
			seeds := *mutantSeeds
			if !kill {
				seeds /= 20
			}
			for _, seed := range seedsFrom(lateKills[name], seeds) {
				if s := runSim(seed, rules, false); len(s.oracle.bad) > 0 {
					t.Logf("seed %d: %s", seed, s.oracle.bad[0])
					return
				}
			}
			if kill {
				t.Errorf("no violation in %d seeds", *mutantSeeds)
			}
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
