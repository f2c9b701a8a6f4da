package test

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/integrations/kafka/internal/lab"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/process"
)

// results returns a topic's committed values, as librdkafka reads them. That sees the end only in
// an empty reply, so its fetches must not wait.
func (f *fleet) results(topic string) []string {
	return strings.Fields(f.kcat("-C -e -E -q -X fetch.wait.max.ms=1 -X isolation.level=read_committed -t "+topic, ""))
}

// expectOnce waits until a topic has all values, and fails if it has any more.
func (f *fleet) expectOnce(topic string, want []string) {
	f.t.Helper()
	var got []string
	wait.Until(f.t, 2*wait.Patience, func() string {
		if got = f.results(topic); len(got) < len(want) {
			return fmt.Sprintf("%s has %d of %d records", topic, len(got), len(want))
		}
		return ""
	})
	slices.Sort(got)
	slices.Sort(want)
	equal(f.t, "the records of "+topic, got, want)
	f.t.Log(len(got), "results, each once")
}

// disturb runs a job from the topic "in" to another, while the job and each gateway are killed in
// turn. It returns the input, and leaves the job running.
func (f *fleet) disturb(out string, command func() *exec.Cmd) []string {
	t := f.t
	f.dial(0).create("in", 2)
	f.dial(0).create(out, 2)
	load := f.startLoad("in")
	job := process.MustStart(t, command())
	advance := func() {
		before := load.count.Load()
		wait.Until(t, 3*wait.Patience, func() string {
			if int64(len(f.results(out))) <= before {
				return "the job does not get on: " + job.Tail()
			}
			return ""
		})
	}
	for round := range 2 * *scale {
		advance()
		victim := f.gateways[round%2]
		victim.Kill()
		if round%4 == 1 || round%4 == 2 {
			job.Kill()
			job = process.MustStart(t, command())
		}
		cluster.Must(t, victim.Start(t.Context()))
	}
	advance()
	return load.stop()
}

func classes(jars string) string { return os.Getenv("KAFKA_CLASSES") + ":" + os.Getenv(jars) + "/*" }

func TestStreamsCountsExactlyOnce(t *testing.T) {
	f := startFleet(t, 2, "--takeover=2s", "--maintain-every=2s")
	input := f.disturb("out", func() *exec.Cmd {
		return lab.Java("-cp", classes("KAFKA_JARS"), "CountOnce", f.seeds(), t.TempDir())
	})
	var want []string
	for i := range input {
		want = append(want, fmt.Sprint(i%10, ":", i/10+1))
	}
	f.expectOnce("out", want)
}
