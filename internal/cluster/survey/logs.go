package survey

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/base/timelimit"
	"github.com/btrlog/btrlog/internal/cluster/health"
	"github.com/btrlog/btrlog/internal/cluster/protection"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/index"
	"github.com/btrlog/btrlog/internal/protocol"
)

// A survey begins with the list of logs, so that a log counts even if all its nodes are silent. In
// a large cluster, a listing takes much longer than asking the nodes. But no log is opened, moved
// or deleted without some of its nodes. So while every node tells all that it has ever been told,
// an earlier listing is good enough, once the records that contradict a node are read again.

const (
	// alwaysListed is the number of names up to which a listing is so quick that a survey always
	// makes one.
	alwaysListed = 10 * meta.PageNames
	// readsPerPage is how many concurrent reads take as long as one page of a listing.
	readsPerPage = 100
)

// readLogs sets s.Logs. The nodes must have answered.
func (s *Survey) readLogs(ctx context.Context, cfg *Config) error {
	if cfg.Only != "" {
		if s.overtaken(s.index.Find(cfg.Only)) {
			ctx = meta.Again(ctx)
		}
		log, err := s.readOnly(ctx, cfg.Only)
		if err == nil {
			s.add(log)
		}
		return err
	}
	trusted, err := s.trustsIndex(ctx, cfg)
	if err != nil {
		return err
	}
	if trusted {
		s.ListedAt = s.index.Listing().At
		err = s.catchUp(ctx, cfg)
	} else {
		err = s.list(ctx)
	}
	if err == nil {
		err = s.index.ReadRoles(ctx)
	}
	if err != nil {
		return err
	}
	logs := s.index.Logs()
	slices.SortFunc(logs, func(a, b *index.Log) int { return cmp.Compare(a.Name, b.Name) })
	for _, log := range logs {
		s.add(log)
	}
	return nil
}

// overtaken reports whether a node knows of an open that the log's history lacks.
func (s *Survey) overtaken(log *index.Log) bool {
	for _, a := range s.Answers {
		if c := a.Logs[log.ID]; max(c.Activated, c.Promised) > log.History.Last().Epoch {
			return true
		}
	}
	return false
}

// readOnly reads one log, which must exist.
func (s *Survey) readOnly(ctx context.Context, name string) (*index.Log, error) {
	log, err := s.index.Read(ctx, name)
	switch {
	case err != nil:
		return nil, err
	case log == nil:
		return nil, &meta.Error{Op: "load", Object: "log " + name, Kind: meta.ErrNotFound}
	}
	return log, log.Err()
}

func (s *Survey) add(log *index.Log) {
	if log.Source != "" {
		s.Copies = append(s.Copies, health.Copy{Name: log.Name, Source: log.Source})
	}
	s.widest = max(s.widest, log.Goal.N)
	switch {
	case log.Err() != nil:
		s.Unreadable[log.Name] = log.Err()
	case log.Ensemble == "":
		s.Unopened++
	default:
		s.Logs = append(s.Logs, logOf(log))
	}
}

func (s *Survey) listing() index.Listing {
	var now time.Time
	if s.now != nil {
		now = s.now()
	}
	return index.NewListing(now, s.Nodes)
}

func (s *Survey) list(ctx context.Context) error {
	s.ListedAt = time.Time{}
	return s.index.Refresh(ctx, s.listing())
}

// trustsIndex reports whether the survey may do without a listing.
func (s *Survey) trustsIndex(ctx context.Context, cfg *Config) (bool, error) {
	if cfg.ListedWithin == 0 || slices.ContainsFunc(s.Nodes, s.mayHideLogs) {
		return false, nil
	}
	if err := s.index.Recall(ctx); err != nil {
		return false, err
	}
	now, then := s.listing(), s.index.Listing()
	// A log that came after the listing may have been only on a disk that has gone since.
	sameDisks := now.Disks == then.Disks
	return s.index.Names() > alwaysListed && sameDisks && now.At.Sub(then.At).Abs() < cfg.ListedWithin, nil
}

// mayHideLogs reports whether a node may have been told of a log that its answer lacks.
func (s *Survey) mayHideLogs(n meta.NodeRecord) bool {
	a := s.Answers[n.ID]
	return n.State != meta.Retired && (a == nil || a.Incomplete || a.Other.DoubtFrom != 0)
}

// catchUp reads the records that the nodes' answers contradict.
func (s *Survey) catchUp(ctx context.Context, cfg *Config) error {
	names, nameless := s.contradicted()
	if len(nameless) > readsPerPage {
		return s.list(ctx)
	}
	for id := range nameless {
		name, err := cfg.Catalog.NameOf(ctx, id)
		if errors.Is(err, meta.ErrUnavailable) {
			return err
		}
		timelimit.Progress(ctx)
		if err == nil {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return s.reread(ctx, slices.Compact(names))
}

// contradicted names the logs of which a node knows better than the index, and those whose entry
// would cause a finding that the nodes cannot confirm. A node learns a log's name only when an
// open ends, so logs whose open is stuck may be nameless.
func (s *Survey) contradicted() (names []string, nameless map[protocol.LogID]bool) {
	nameless = map[protocol.LogID]bool{}
	logs := s.index.Logs()
	epochs := make(map[protocol.LogID]protocol.Epoch, len(logs))
	for _, log := range logs {
		epochs[log.ID] = log.History.Last().Epoch
		if log.Err() != nil || slices.ContainsFunc(log.Holds, s.overdue) || !s.confirmed(log) {
			names = append(names, log.Name)
		}
	}
	for _, a := range s.Answers {
		for id, c := range a.Logs {
			switch {
			case max(c.Activated, c.Promised) <= epochs[id]:
			case c.Name != "":
				names = append(names, c.Name)
			case c.FencedFor >= OpenGrace:
				nameless[id] = true
			}
		}
	}
	return names, nameless
}

// confirmed reports whether each member has activated the log's last epoch.
func (s *Survey) confirmed(log *index.Log) bool {
	return !slices.ContainsFunc(log.Members(), func(m protocol.Member) bool {
		a := s.Answers[m.Node]
		return a == nil || a.Logs[log.ID].Activated != log.History.Last().Epoch
	})
}

// reread brings the named entries of the index up to date, by a listing if that is quicker.
func (s *Survey) reread(ctx context.Context, names []string) error {
	if len(names) > s.index.Names()/meta.PageNames*readsPerPage {
		return s.list(ctx)
	}
	return s.index.ReadAll(ctx, names, nil)
}

// rereadOutdated replaces the logs whose metadata may have changed. One that was deleted meanwhile,
// or has become unreadable, gets no members.
func (s *Survey) rereadOutdated(ctx context.Context, cfg *Config) (err error) {
	var outdated []*Log
	var names []string
	for _, l := range s.Logs {
		if s.outdated(l) {
			outdated = append(outdated, l)
			names = append(names, l.Name)
		}
	}
	if cfg.Only != "" {
		err = s.index.ReadAll(meta.Again(ctx), names, nil)
	} else {
		err = s.reread(ctx, names)
	}
	for _, l := range outdated {
		switch log := s.index.Find(l.Name); {
		case log == nil:
			l.N = 0
		case log.Err() != nil && cfg.Only != "":
			err = errors.Join(err, log.Err())
		case log.Err() != nil:
			s.Unreadable[l.Name] = log.Err()
			l.N = 0
		default:
			top := l.Top
			*l = *logOf(log)
			l.Top = top
		}
	}
	return err
}

// outdated reports whether l's metadata may have changed. That is so if a member has activated a
// newer epoch, or may have dropped the log.
func (s *Survey) outdated(l *Log) bool {
	return slices.ContainsFunc(l.ensemble, func(m protocol.Member) bool {
		a := s.Answers[m.Node]
		if a == nil {
			return false
		}
		c, ok := a.Logs[l.id]
		return !ok || c.Activated > l.input.History.Last().Epoch
	})
}

// logOf returns a Log with the facts of the metadata.
func logOf(log *index.Log) *Log {
	return &Log{
		Name:      log.Name,
		ID:        log.ID.String(),
		N:         len(log.Members()),
		Qw:        log.Qw,
		Profile:   log.Goal.Survive,
		Goal:      log.Goal,
		Mark:      log.Mark,
		Takeovers: len(log.History),
		id:        log.ID,
		ensemble:  log.Members(),
		input:     inputOf(log),
		holds:     log.Holds,
		moving:    log.Moving,
	}
}

// Input returns the part of the input of protection.Assess that comes from a log's metadata record.
// The caller adds the members.
func Input(log *meta.Log) protection.Log { return inputOf(index.Summarize(log)) }

func inputOf(log *index.Log) protection.Log {
	return protection.Log{
		Goal: log.Goal, Qw: log.Qw, History: log.History, TrimBefore: log.TrimBefore, Lost: log.Lost,
		Memory: log.Memory,
	}
}
