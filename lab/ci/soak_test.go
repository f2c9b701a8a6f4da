package main

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/wait"
)

func TestASoakKeepsWhatFailsAndGoesOnUntilItIsStopped(t *testing.T) {
	r, out := newTestRunner(t)
	fakeGo(t)
	jobs := []stage{
		{name: "good", command: "echo $SEED >>seeds"},
		{name: "bad", command: "echo broken by $SEED; false"},
	}
	targets := fuzzedTree(t).fuzzTargets()
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() { ended <- r.soak(ctx, jobs, targets) }()
	var seeds []string
	wait.For(t, "more rounds than the bad job gets", func() bool {
		text, _ := os.ReadFile("seeds") // the first round makes it
		seeds = strings.Fields(string(text))
		return len(seeds) > mostFailures+len(targets)
	})
	stop()
	mustFail(t, <-ended, "the output of the failures is in logs")

	mustContain(t, out.text.String(), "FuzzStore: ok", "FuzzDeep: ok", "FuzzBad: FAILED")
	if len(slices.Compact(slices.Sorted(slices.Values(seeds)))) != len(seeds) {
		t.Errorf("the seeds are not fresh: %v", seeds)
	}
	kept, err := filepath.Glob("logs/*")
	if err != nil || len(kept) != mostFailures+1 {
		t.Fatalf("the soak has kept %v, %v", kept, err)
	}
	text, err := os.ReadFile(kept[0])
	if err != nil {
		t.Fatal(err)
	}
	seed := strings.TrimSuffix(strings.TrimPrefix(kept[0], "logs/bad-"), ".failed")
	mustContain(t, string(text), "SEED="+seed+"; "+jobs[1].command, "broken by "+seed)
}

func TestAJobThatIsStoppedHasNotFailed(t *testing.T) {
	r, _ := newTestRunner(t)
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error)
	go func() { ended <- r.soak(ctx, []stage{{name: "endless", command: "mkfifo pipe; cat pipe"}}, nil) }()
	wait.For(t, "the start of the job", func() bool {
		_, err := os.Stat("pipe")
		return err == nil
	})
	stop()

	err := <-ended
	kept, _ := filepath.Glob("logs/*") // the pattern is valid
	if err != nil || len(kept) > 0 {
		t.Errorf("the soak ends with %v, and keeps %v", err, kept)
	}
}
