package world

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
)

// daemonPatience is how long the steps wait for a daemon's moment. The collector needs several
// rounds to learn of a change and to have its turn.
const daemonPatience = 5 * collectEvery

// daemon is a kind of process that makes requests of its own accord.
type daemon string

const (
	nodeDaemon    daemon = "node" // with its collector, packer and healer
	mirrorDaemon  daemon = "mirror"
	gatewayDaemon daemon = "gateway"
	mountDaemon   daemon = "mount"
	mergerDaemon  daemon = "merger"
	setDaemon     daemon = "set-host"
)

var daemons = []daemon{nodeDaemon, mirrorDaemon, gatewayDaemon, mountDaemon, mergerDaemon, setDaemon}

// mishap is what happens to a process at a moment. Each is also the name of a step.
type mishap string

const (
	pausing mishap = "pause"
	killing mishap = "kill"
	// failing lets one request end with an error, as a lost packet or a throttled store does.
	failing mishap = "fail"
	// refusing denies one request. Nobody repeats that, so the error reaches the code that has
	// asked.
	refusing mishap = "refuse"
)

// snag waits for one moment among some requests to the buckets. Each request has two moments,
// before and after its effect, and they are counted from 1.
type snag struct {
	mishap  mishap
	moment  int
	selects func(p *process, op, key string) bool
	reached chan struct{}

	requests int // that it has selected; the lock of snags guards it
}

// snags has those that are waiting. It may be used from any goroutine.
type snags struct {
	mu    sync.Mutex
	armed []*snag
	last  *snag
}

func (all *snags) arm(m mishap, moment int, selects func(p *process, op, key string) bool) *snag {
	all.mu.Lock()
	defer all.mu.Unlock()
	all.last = &snag{mishap: m, moment: moment, selects: selects, reached: make(chan struct{})}
	all.armed = append(all.armed, all.last)
	return all.last
}

func (all *snags) disarm() {
	all.mu.Lock()
	defer all.mu.Unlock()
	all.armed = nil
}

// lastMoments returns the number of moments that the newest snag has counted.
func (all *snags) lastMoments() int {
	all.mu.Lock()
	defer all.mu.Unlock()
	if all.last == nil {
		return 0
	}
	return 2 * all.last.requests
}

// catch counts a request, and returns the snag that waits for one of its moments, or nil.
func (all *snags) catch(p *process, op, key string) (caught *snag) {
	all.mu.Lock()
	defer all.mu.Unlock()
	for _, s := range all.armed {
		if !s.selects(p, op, key) {
			continue
		}
		s.requests++
		if s.requests == (s.moment+1)/2 {
			caught = s
		}
	}
	return caught
}

// strike lets the mishap happen, if this is its side of the request's effect. It returns an error
// if the request must fail. The snag may be nil.
func (s *snag) strike(ctx context.Context, l *link, afterEffect bool) error {
	// A store that refuses a request does so before its effect.
	if s == nil || afterEffect != (s.moment%2 == 0 && s.mishap != refusing) {
		return nil
	}
	w, p := l.process.world, l.process
	w.note("  %s has reached moment %d: %s", p.name, s.moment, s.mishap)
	fault := trouble{kind: stalled, region: l.bucket.region, machine: p.machine}
	resumed := w.nextResume()

	if s.mishap != pausing {
		w.troubles.pass(fault)
		if s.mishap == killing {
			p.kill()
		}
		close(s.reached)
		if s.mishap == refusing {
			return errRefused
		}
		return errOutage
	}

	w.troubles.begin(fault)
	close(s.reached)
	if p.daemon == mirrorDaemon {
		// Its request is on the way, and arrives even if the mirror has given it up or has died.
		ctx = w.ctx
	}
	select {
	case <-resumed:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// snagDaemon is "MISHAP N DAEMON REQUEST [PREFIX]". It counts the moments of such requests among
// all daemons of the kind, because luck decides which of them does a piece of work. The steps wait
// for the moment, unless the line has --aside.
func snagDaemon(w *world, m mishap, l line) {
	kind, request, prefix := daemon(l.word(1)), l.word(2), strings.Join(l.words[3:], "")
	if !slices.Contains(daemons, kind) {
		panic(malformed(fmt.Sprintf("%q is neither btrlog nor one of the daemons %v", kind, daemons)))
	}
	if requests := []string{"get", "head", "list", "put", "delete"}; !slices.Contains(requests, request) {
		panic(malformed(fmt.Sprintf("%q is none of the requests %v", request, requests)))
	}

	s := w.snags.arm(m, parsed(strconv.Atoi(l.word(0))), func(p *process, op, key string) bool {
		return p.daemon == kind && op == request && strings.HasPrefix(key, prefix)
	})
	if !l.has("aside") {
		awaits(s.reached, daemonPatience)
	}
}

// snagStep returns a step in which something happens to a daemon at one of some requests.
func (d *dice) snagStep(kind daemon, requests ...string) string {
	what := d.pick(string(pausing), string(killing), string(failing), string(refusing))
	return words(what, 1+d.IntN(2<<d.IntN(4)), kind, d.pick(requests...), "--aside")
}
