package node

import (
	"fmt"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/node/datadir"
	"github.com/btrlog/btrlog/internal/node/report"
	"github.com/btrlog/btrlog/internal/node/witness"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/shard"
	"github.com/btrlog/btrlog/lst"
)

// startHost is what a storeOpener needs of a node that may still be starting.
type startHost interface {
	enter(phase string)
	serving() bool
	now() protocol.Time
}

// storeOpener places the shards' stores on the disks, and opens them.
type storeOpener struct {
	host   startHost
	cfg    *Config
	dir    *datadir.Set
	crews  map[*datadir.Disk]*crew
	shards int // including those that accept no new logs
}

// arrangeDisks gives each shard its disk.
func (s *storeOpener) arrangeDisks() error {
	stayed, err := s.dir.Arrange(s.cfg.Shards, func(from, to string) {
		s.host.enter("moving " + from + " to " + to)
		s.cfg.Logger.Warn("moving a shard's store, to use all disks", "from", from, "to", to)
	})
	for _, why := range stayed {
		s.cfg.Logger.Warn("the shards are not spread evenly over the disks", "error", why)
	}
	return err
}

// tryDisks opens a shard's store, and tries other disks while they fail. After an error, it returns
// the last store that it tried, if any.
func (s *storeOpener) tryDisks(index int) (*shardStore, error) {
	for {
		place, err := s.dir.Store(index)
		if err != nil {
			return nil, err
		}
		st, err := s.openWatched(place)
		if err == nil {
			return st, nil
		}
		if !s.dir.Lose(place.Disk, err) {
			return st, err
		}
	}
}

// open opens the store at a place. The result is not nil even after an error.
func (s *storeOpener) open(place datadir.Store, opt lst.Options) (*shardStore, error) {
	st := &shardStore{Store: place, crew: s.crews[place.Disk]}
	var err error
	if st.Existed {
		st.core, st.recovery, err = shard.Reopen(st.Dir, opt, s.dir.Inc, st.Loss, protocol.Rules{}, s.host.now())
	} else {
		st.core, st.recovery, err = shard.Open(st.Dir, opt, s.dir.Inc, protocol.Rules{}, s.host.now())
	}
	if err == nil {
		end := st.recovery.End
		st.recovered = witness.Position{Loss: st.core.UnknownLoss(), Segment: end.Segment, Offset: end.Offset}
	}
	return st, err
}

// openWatched opens the store at a place. A recovery may take long, so it has no deadline. But
// while the node starts, it fails if one of several disks stops answering its probes. The next
// start then finds that disk hung, and can go on without it.
func (s *storeOpener) openWatched(place datadir.Store) (*shardStore, error) {
	opt := s.cfg.storeOptions(s.shards)
	if s.host.serving() || len(s.dir.Working()) == 1 {
		return s.open(place, opt)
	}
	type outcome struct {
		store *shardStore
		err   error
	}
	opened := make(chan outcome, 1)
	go func() {
		st, err := s.open(place, opt)
		opened <- outcome{store: st, err: err}
	}()
	probes := time.NewTicker(s.cfg.probeEvery())
	defer probes.Stop()
	for place.Disk.HungFor() < s.cfg.StartTimeout {
		select {
		case o := <-opened:
			return o.store, o.err
		case <-probes.C:
			s.dir.Probe(place.Disk)
		}
	}
	return nil, fmt.Errorf("the disk of %s has begun to hang during the start; start the node again", place.Dir)
}

// logDisks logs what the operator must know about the disks in one condition, or about all.
func (s *storeOpener) logDisks(only datadir.Condition) {
	states := s.dir.States()
	if only != "" {
		states = slices.DeleteFunc(states, func(s datadir.State) bool { return s.Condition != only })
	}
	for _, f := range report.JudgeDisks(states) {
		s.cfg.Logger.Warn(f.Message, "fix", f.Fix)
	}
}
