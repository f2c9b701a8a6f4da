//go:build !nostreams

package main

import (
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/streams/order"
	rig "github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

var (
	everyMoment = flag.Bool("every-moment", false, "kill each command at all of its requests, not at a sample")
	killSeed    = flag.Uint64("kill-seed", 1, "chooses that sample")
)

// killed is a command that is ready to run, and the check of what its death leaves.
type killed struct {
	line  string
	check func()
}

// killAtEachMoment prepares and kills a command again and again, one moment later each time, until
// that no longer kills it. The checks follow an 'archive gc'.
//
// The world's sweeps kill every command. These tests add what the world lacks, such as the objects
// that programs keep beside a log.
func (s *site) killAtEachMoment(prepare func(name string) killed) {
	const sampled = 5 // one moment in so many
	random := rand.New(rand.NewPCG(*killSeed, 0))
	kills := 0
	for moment := 1; ; moment++ {
		if !*everyMoment && random.IntN(sampled) != 0 {
			continue
		}
		k := prepare(fmt.Sprint("log-", moment))
		wasKilled := s.kill(moment, k.line)
		s.do("archive gc --yes")
		k.check()
		if !wasKilled {
			break
		}
		kills++
	}
	if kills == 0 {
		s.T.Fatal("the command was never killed")
	}
	s.T.Logf("%d kills", kills)
}

// wantWholeOrGone returns true if the log is gone.
func (s *site) wantWholeOrGone(log *filled) bool {
	s.T.Helper()
	if s.info(log.name).ID != 0 {
		s.wantWhole(log.name, 1, logRecords, log.objects)
		return false
	}
	if _, beside := s.keysOf(log.id); beside != nil {
		s.T.Fatalf("log %s is deleted, and has left %v", log.name, beside)
	}
	// A node may have been uploading a segment.
	wait.For(s.T, "the archive of a deleted log is empty", func() bool {
		s.do("archive gc --yes")
		archived, _ := s.keysOf(log.id)
		return archived == nil
	})
	return true
}

func TestAKilledDeletionLeavesAllOrNothing(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.killAtEachMoment(func(name string) killed {
		log := s.fill(name, "pg", "kafka", "mount", "shop")
		rig.Must(t, log.Archive(t.Context(), logRecords))
		return killed{line: "log delete --yes " + name, check: func() {
			if !s.wantWholeOrGone(log) {
				rig.Fill(t, log.Writer, 1)
			}
		}}
	})
}

func TestAKilledCollectionIsFinishedByTheNext(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	live := s.fill("live", "pg", "mount")
	s.killAtEachMoment(func(name string) killed {
		log := s.fill(name, "pg", "mount")
		rig.Must(t, s.client.Delete(t.Context(), name))
		return killed{line: "archive gc --yes", check: func() {
			if !s.wantWholeOrGone(log) || s.wantWholeOrGone(live) {
				t.Fatal("the wrong log is gone")
			}
		}}
	})
}

func TestAKilledMoveLeavesOneWholeLog(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	s.killAtEachMoment(func(name string) killed {
		log := s.fill(name, "shop")
		copied := name + "-copy"
		return killed{line: fmt.Sprint("log copy --delete-source ", name, " ", copied), check: func() {
			gone := s.wantWholeOrGone(log)
			target := s.info(copied)
			if gone || target.ID != 0 && target.Mark.Kind != "unfinished-copy" {
				s.wantWhole(copied, 1, logRecords, log.objects)
			}
			if target.ID != 0 {
				s.do("log delete --yes " + copied)
				s.wantWholeOrGone(&filled{name: copied, id: target.ID})
			}
		}}
	})
}

// loseTwoDisks archives all logs, and restarts n2 and n3 with empty disks.
func (s *site) loseTwoDisks() {
	s.ArchiveAll()
	s.LoseDisks("n2", "n3")
	s.Wipe("n2")
	s.Wipe("n3")
	s.Start("n2")
	s.Start("n3")
	s.client = s.Client()
}

func TestAKilledRecoveryKeepsWhatIsArchived(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	// All logs must exist before the disks are lost.
	prepared := 40
	if *everyMoment {
		prepared = 150
	}
	for i := range prepared {
		log := s.fill(fmt.Sprint("lost-", i), "pg")
		rig.Must(t, log.Close(t.Context()))
	}
	s.loseTwoDisks()

	used := 0
	s.killAtEachMoment(func(string) killed {
		name := fmt.Sprint("lost-", used)
		used++
		line := "log recover --accept-loss --gone n2,n3 --wait 50ms " + name
		return killed{line: line, check: func() {
			if info := s.info(name); info.Nodes[1].Replaced {
				s.do(line)
			}
			s.wantWhole(name, 1, logRecords, 2)
			rig.Fill(t, s.Writer(s.client, name), 1)
		}}
	})
}

// group returns a group with one member, whose records have places in two cuts or more.
func (s *site) group(name string) (*order.Group, *filled) {
	t := s.T
	ctx := rig.Patient(t)
	member := s.fill(name + "-member")
	g, err := order.Create(ctx, s.client, name, btrlog.LogOptions{FlushAge: time.Second})
	rig.Must(t, err)
	rig.Must(t, g.Join(ctx, member.name))

	merging, stop := context.WithCancel(ctx)
	ended := make(chan error)
	options := order.MergeOptions{Takeover: 100 * time.Millisecond, Logger: rig.Logger(t)}
	go func() { ended <- g.Merge(merging, options) }()
	for _, last := range []order.Place{logRecords, logRecords + 1} {
		wait.For(t, "the places", func() bool {
			info, err := g.Info(ctx)
			return err == nil && info.Last == last
		})
		if last == logRecords {
			rig.Fill(t, member.Writer, 1)
		}
	}
	stop()
	<-ended
	return g, member
}

func TestAKilledCommandLeavesAGroupWithItsHolds(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	wantPlacesHeld := func(g *order.Group, member *filled) {
		info, err := g.Info(t.Context())
		rig.Must(t, err)
		holds := s.info(member.name).Holds
		if len(holds) != 1 || order.Place(holds[0].From) > info.First {
			t.Fatalf("the group begins at place %d, and its member has the holds %v", info.First, holds)
		}
	}

	s.killAtEachMoment(func(name string) killed {
		g, member := s.group(name)
		line := "group delete --yes " + name
		return killed{line: line, check: func() {
			if s.info(name).ID != 0 {
				wantPlacesHeld(g, member)
			}
			if s.info(member.name).Holds != nil {
				s.do(line)
			}
			if s.info(name).ID != 0 || s.info(member.name).Holds != nil {
				t.Fatalf("after a second deletion, the member has the holds %v", s.info(member.name).Holds)
			}
			s.wantWhole(member.name, 1, logRecords+1, 0)
		}}
	})
	s.killAtEachMoment(func(name string) killed {
		g, member := s.group(name + "-trimmed")
		line := fmt.Sprint("group trim --before ", logRecords+1, " ", name, "-trimmed")
		return killed{line: line, check: func() {
			wantPlacesHeld(g, member)
			s.do(line)
			if holds := s.info(member.name).Holds; holds[0].From != logRecords+1 {
				t.Fatalf("after a second trim, the member has the holds %v", holds)
			}
		}}
	})
}
