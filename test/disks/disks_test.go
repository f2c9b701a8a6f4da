//go:build disks

package disks

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

var full = flag.Bool("full", false, "try every fault on either shard, for longer than a renewal of node.json takes "+
	"to come, and check the times; this needs an idle machine")

// The times that -full checks.
const (
	goOnWithin = 15 * time.Second
	trueWithin = 30 * time.Second
	// fullLength includes the renewal of node.json, which is due every minute.
	fullLength = 75 * time.Second
)

// onlyN1 are the options of a log whose commits and uploads nobody else can make.
var onlyN1 = btrlog.LogOptions{Replicas: 1, Nodes: []string{"n1"}, SegmentBytes: 128 << 10}

func TestOtherDiskGoesOn(t *testing.T) {
	t.Parallel()
	faults := []struct {
		name, status string
		inflict      func(*site)
	}{
		{"hung", "has not answered", func(s *site) { s.freeze() }},
		{"full", "is full", (*site).fill},
		{"gone", "is lost", func(s *site) { run(s.t, "umount", "--lazy", s.mount) }},
	}
	count := 0
	for _, fault := range faults {
		for _, state := range []string{"idle", "busy"} {
			for badShard := range 2 {
				count++
				if !*full && count%3 != 1 { // four of the twelve, with each fault, state and shard
					continue
				}
				t.Run(fmt.Sprintf("%s %s shard %d", fault.name, state, badShard), func(t *testing.T) {
					s := newSite(t, badShard)
					sound := s.logOn(1-badShard, "sound", onlyN1)
					bad := s.logOn(badShard, "bad", btrlog.LogOptions{})
					if state == "busy" {
						s.load(bad)
					}
					stop := s.load(sound)
					fault.inflict(s)
					began := time.Now()
					s.awaitStatus(s.badDir, fault.status)
					told := time.Since(began)

					before := s.uploads()
					wait.Within(t, fullLength+wait.Patience, "n1 goes on archiving", func() bool {
						pause(t.Context())
						return s.uploads() > before+2 && (!*full || time.Since(began) > fullLength)
					})
					commits, uploads := stop()
					t.Logf("longest wait for a commit %.1f s, for an upload %.1f s; the status was true after %.1f s",
						commits.Seconds(), uploads.Seconds(), told.Seconds())
					if *full && (max(commits, uploads) > goOnWithin || told > trueWithin) {
						t.Errorf("the limits are %v and %v", goOnWithin, trueWithin)
					}
					w, err := s.connect().OpenWriter(cluster.Patient(t), sound.Info().Log, btrlog.WriterOptions{})
					cluster.Must(t, err)
					cluster.Fill(t, w, 1)
				})
			}
		}
	}
}

// Disks fill together, so a full one must keep its records through any number of restarts. Release
// 0.3.0 left no ballast in a directory.
func TestRestartWithAFullDisk(t *testing.T) {
	t.Parallel()
	for _, ballast := range []bool{true, false} {
		t.Run(fmt.Sprint("ballast ", ballast), func(t *testing.T) {
			s := newSite(t, 1)
			log := s.logOn(1, "only", onlyN1).Info().Log
			if !ballast {
				cluster.Must(t, os.Remove(filepath.Join(s.badDir, "ballast")))
			}
			for range 2 {
				cluster.Must(t, s.n1.Stop())
				s.fill()
				s.n1.MustStart(t)
			}
			r, err := s.client.OpenReader(cluster.Patient(t), log)
			cluster.Must(t, err)
			cluster.Check(t, r, 1, 10)
			s.awaitStatus(s.badDir, "is full")

			cluster.Must(t, os.Remove(filepath.Join(s.mount, "junk")))
			cluster.Must(t, s.n1.Restart(cluster.Patient(t)))
			s.awaitGreen()
			if strings.Contains(s.n1.Stderr(), "damaged disk") {
				t.Errorf("the full disk has counted as lost:\n%s", s.n1.Stderr())
			}
		})
	}
}

// A node with one directory needs the ballast, because no other disk can take node.json.
func TestRestartWithTheOnlyDiskFull(t *testing.T) {
	s := newSite(t, 0)
	n4, err := s.nodes.Add()
	cluster.Must(t, err)
	n4.Dir = filepath.Join(s.mount, "n4")
	n4.MustStart(t)
	for range 3 {
		cluster.Must(t, n4.Stop())
		s.fill()
		n4.MustStart(t)
	}
	if out, ok := s.btrlog("cluster", "ok-to-stop", "n4"); !ok {
		t.Errorf("n4 can start again, but may not be stopped:\n%s", out)
	}

	cluster.Must(t, os.Remove(filepath.Join(n4.Dir, "ballast")))
	s.fill()
	if out, ok := s.btrlog("cluster", "ok-to-stop", "n4"); ok || !strings.Contains(out, "no space left") {
		t.Errorf("n4 could not start again for lack of space, but ok-to-stop says:\n%s", out)
	}
}

// The kernel keeps a process for as long as one of its threads waits for a frozen file system. Its
// successor must be able to start beside it.
func TestRestartBesideAFrozenDisk(t *testing.T) {
	s := newSite(t, 1)
	sound := s.logOn(0, "sound", onlyN1)
	bad := s.logOn(1, "bad", btrlog.LogOptions{})
	thaw := s.freeze()
	tail := cluster.Fill(t, bad, 1)
	s.awaitStatus(s.badDir, "has not answered")

	old := s.n1.Process
	old.Signal(syscall.SIGTERM)
	wait.For(t, "n1 says which store it has not closed", func() bool {
		return strings.Contains(old.Stderr(), "shard-1 was not closed")
	})
	s.n1.Process = nil
	s.n1.MustStart(t)
	cluster.Fill(t, sound, 1)
	s.awaitStatus(s.badDir, "hangs")

	thaw()
	old.Kill()
	cluster.Must(t, s.n1.Restart(cluster.Patient(t)))
	s.awaitGreen()
	r, err := s.client.OpenReader(cluster.Patient(t), bad.Info().Log)
	cluster.Must(t, err)
	cluster.Check(t, r, 1, tail)
}

// After a node gets a new disk, its idle logs must become whole without anyone writing to them.
func TestIdleLogsOutliveANewDiskAndADeadNode(t *testing.T) {
	s := newSite(t, 1)
	var logs []string
	for i := range 4 {
		w := s.logOn(1, fmt.Sprintf("idle%d-", i), btrlog.LogOptions{Survive: btrlog.SurviveNode})
		logs = append(logs, w.Info().Log)
	}
	cluster.Must(t, s.client.Close()) // the application crashes
	cluster.Must(t, s.n1.Stop())
	cluster.Must(t, os.RemoveAll(s.badDir))
	s.n1.MustStart(t)
	s.awaitGreen()

	s.nodes.Nodes[1].Kill()
	client := s.connect()
	for _, log := range logs {
		w, err := client.OpenWriter(cluster.Patient(t), log, btrlog.WriterOptions{})
		if err != nil {
			t.Fatalf("the status promised that a node may fail, but %s cannot be opened: %v", log, err)
		}
		if next := w.Info().Next; next != 11 {
			t.Errorf("%s goes on at LSN %d, want 11", log, next)
		}
	}
}
