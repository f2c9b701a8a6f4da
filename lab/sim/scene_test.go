package sim

import (
	"context"
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/takeover"
	"github.com/btrlog/btrlog/objstore"
)

// scene is a world without random faults, in which a test moves each client by hand. All clients
// share one process, so one that acts in the middle of another's call pauses that call. The usual
// checks and the audit apply.
type scene struct {
	*world
	t    *testing.T
	log  *simLog
	proc *proc
}

func play(t *testing.T, adjust func(*params), script func(*scene)) {
	t.Helper()
	var ended bool
	stage := &focus{name: "scene", adjust: func(p *params) {
		p.nodes, p.writers, p.readers, p.chaos = 4, 0, 0, 100*second
		if adjust != nil {
			adjust(p)
		}
	}}
	stage.plot = func(a *writerActor) {
		script(&scene{world: a.world, t: t, log: a.log, proc: a.proc})
		ended, a.world.over = true, true
	}
	if o := runSeed(1, Mutant{focus: stage}, false); o.failure != nil || !ended {
		t.Errorf("the script has ended: %v; violation: %v", ended, o.failure)
	}
}

// player is a client of a scene.
type player struct {
	*writerActor
	objstore.Store
	t      *testing.T
	writes int // of the log's record
	cues   map[int]func()
	then   map[int]func()
	// unconfirmed makes the store apply each write of the log's record, and lose its reply.
	unconfirmed bool
	refuses     string // the store refuses writes of keys that contain this
}

func (s *scene) player() *player {
	c := s.newClient("player", func(c *client) { c.proc.sleep(forever) })
	s.proc.sleep(1) // it starts
	c.proc = s.proc
	p := &player{writerActor: &writerActor{client: c, log: s.log}, Store: s.store, t: s.t}
	p.cues, p.then = map[int]func(){}, map[int]func(){}
	c.catalog = s.catalogOn(p)
	return p
}

// writer returns a player that has opened the log and committed a record.
func (s *scene) writer() *player {
	s.t.Helper()
	p := s.player()
	p.mustOpen(openOptions{})
	p.mustGoOn(true)
	return p
}

const (
	raising = 1 + iota // the first write of an open
	installing
)

// before runs a cue before the player's nth write of the log's record, counted from now.
func (p *player) before(n int, cue func()) { p.cues[p.writes+n] = cue }

// after runs a cue when that write has been applied.
func (p *player) after(n int, cue func()) { p.then[p.writes+n] = cue }

func (p *player) Put(
	ctx context.Context, key string, body []byte, metadata map[string]string, cond objstore.Condition,
) (objstore.Info, error) {
	if p.refuses != "" && strings.Contains(key, p.refuses) {
		return objstore.Info{}, &objstore.Error{Op: "put", Key: key, Kind: objstore.ErrUnavailable}
	}
	isRecord := strings.Contains(key, "/logs/")
	if isRecord {
		p.writes++
	}
	if cue := p.cues[p.writes]; isRecord && cue != nil {
		cue()
	}
	info, err := p.Store.Put(ctx, key, body, metadata, cond)
	if cue := p.then[p.writes]; isRecord && cue != nil {
		cue()
	}
	if err == nil && isRecord && p.unconfirmed {
		return objstore.Info{}, &objstore.Error{Op: "put", Key: key, Kind: objstore.ErrUnknown}
	}
	return info, err
}

func (p *player) tryOpen(o openOptions) error {
	o.timeout = max(o.timeout, 10*second)
	return p.openLog(o)
}

func (p *player) mustOpen(o openOptions) {
	p.t.Helper()
	if err := p.tryOpen(o); err != nil {
		p.t.Errorf("%s cannot open the log: %v", p.name, err)
	}
}

// mustGoOn checks whether the player's writer can still commit.
func (p *player) mustGoOn(want bool) {
	p.t.Helper()
	if p.writer == nil {
		p.t.Errorf("%s has no writer", p.name)
		return
	}
	p.appendOne()
	if got := p.sync(5*second) && !p.ended(); got != want {
		p.t.Errorf("%s commits: %v, want %v (%v)", p.name, got, want, p.writer.Err())
	}
}

func (p *player) discardEnd(r protocol.Lost) error {
	return p.pursue(&intent{log: p.log, discards: true}, func(t *takeover.Client) error {
		return t.Discard(p.context(20*second), meta.Destruction{Name: p.log.name, ID: p.log.id}, r)
	})
}

func (p *player) deleteLog(d takeover.Deletion) error {
	d.Name = p.log.name
	return p.pursue(&intent{log: p.log}, func(t *takeover.Client) error { return t.Delete(p.context(20*second), d) })
}

// record returns the log's record, or its tombstone.
func (s *scene) record() *meta.LogRecord {
	log, err := s.newBareCatalog().LoadLast(context.Background(), s.log.name)
	if err != nil {
		s.t.Error(err)
	}
	return &log.Record
}

// raiseUnheard acquires an epoch of which no node learns.
func (s *scene) raiseUnheard() {
	c := s.newBareCatalog()
	if _, err := c.RaiseEpoch(context.Background(), s.log.name, meta.Raise{Nonce: c.Nonce()}); err != nil {
		s.t.Error(err)
	}
}

// move moves the log as the healer does.
func (s *scene) move() {
	s.t.Helper()
	s.player().mustOpen(openOptions{maintenance: true, change: true})
}

func (s *scene) hold() {
	hold := meta.Hold{Name: "backup", From: 1, Holder: "test"}
	if _, err := s.newBareCatalog().SetHold(context.Background(), s.log.name, s.log.id, hold); err != nil {
		s.t.Error(err)
	}
}
