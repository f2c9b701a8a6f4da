package sim

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/placement"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/testkit/violation"
	"github.com/btrlog/btrlog/lab/sim/simkit"
	"github.com/btrlog/btrlog/objstore"
)

const cluster wire.ClusterID = 0x51b

// world is the complete state of one run. The seed determines all of it.
type world struct {
	*scheduler
	params   *params
	mutant   Mutant
	counters counters

	net     *network
	shared  *sharedSocket // nil until a writer uses it
	store   *store
	catalog *meta.Catalog
	nodes   []*node
	byID    map[protocol.NodeID]*node
	// byAddress maps each address to its node. The entry of an abandoned address is nil.
	byAddress []*node
	logs      []*simLog
	check     *checker
	status    statusCheck

	load      *rand.Rand // workload
	faultRand *rand.Rand // faults
	ids       *rand.Rand // ids, nonces, salts
	clients   endpoint   // the last endpoint assigned to a client
	actors    []*client  // live clients that the nemesis may kill or pause
	over      bool       // a world with its own faults is ready to heal
	healed    bool
	opening   map[protocol.LogID]int // number of unfinished opens that hold a token
	targets   map[*client]protocol.Ensemble
	wipeAt    protocol.Stage // the next open to reach this stage loses a disk; StageFence: none
	killAt    protocol.Stage // the next opener to reach this stage dies; StageFence: none
	cutAt     moment         // the power of all nodes fails at the next such moment

	uploads          uploads
	deletedObjects   map[string]bool // objects that were deleted
	copies           copies
	skew             time.Duration               // error of the wall clocks of the store and the nodes
	damageRand       *rand.Rand                  // chooses the archived copies to damage
	held             map[protocol.LogID]*promise // see holder
	leaveRand        *rand.Rand                  // delays what nodes learn about moves
	killAfterRepairs int                         // the next opener dies after this many repair messages; 0: never
	repairSource     *node                       // becomes unreachable when that opener dies

	failure *Failure
	trace   *bytes.Buffer // nil unless asked for
	sum     simkit.Digest // covers every packet and its time; two runs of a seed must agree
}

// simLog is one log of the world.
type simLog struct {
	name string
	id   protocol.LogID
	// deleted is set once the log's tombstone is stored. Another log may then reuse the name.
	deleted bool
	users   []userOpen
	saved   protocol.Epoch // the last epoch of a writer that has ended, from which others resume

	// Only a night sets these (night.go).
	commits []protocol.Time // when a writer was told of a commit
	held    bool            // a writer keeps the log open
	former  []*node         // the members that the latest move has left behind
}

func newWorld(seed uint64, m Mutant, verbose bool) *world {
	p := draw(seed)
	if m.focus != nil {
		p = m.focus.draw(seed)
	}
	w := &world{
		scheduler:      newScheduler(),
		params:         p,
		mutant:         m,
		byID:           map[protocol.NodeID]*node{},
		clients:        1000,
		load:           derive(seed, "load"),
		faultRand:      derive(seed, "faults"),
		ids:            derive(seed, "ids"),
		opening:        map[protocol.LogID]int{},
		targets:        map[*client]protocol.Ensemble{},
		deletedObjects: map[string]bool{},
		copies: copies{
			of:   map[protocol.LogID][]*archivedCopy{},
			born: map[string]time.Time{},
		},
		damageRand: derive(seed, "rot"),
		held:       map[protocol.LogID]*promise{},
		leaveRand:  derive(seed, "leave"),
	}
	if verbose {
		w.trace = &bytes.Buffer{}
	}
	w.now = 1 // zero means "never" to the protocol
	w.net = newNetwork(w.scheduler, derive(seed, "net"), p, &w.counters)
	w.net.trace = w.tracePacket
	w.store = newStore(w.scheduler, derive(seed, "store"), seed, p, &w.counters)
	w.store.killNode = func(p *proc) {
		for _, n := range w.nodes {
			if n.runs(p) && n.state == nodeUp {
				w.counters.add(&w.counters.KillsAtStore)
				n.kill()
				n.restartIn(between(w.store.kills, millisecond, 2*second))
			}
		}
	}
	w.store.cutOff = func(p *proc) bool {
		return slices.ContainsFunc(w.nodes, func(n *node) bool { return w.now < n.noStore && n.runs(p) })
	}
	w.store.refused = func(p *proc) {
		for _, n := range w.nodes {
			if n.refusedAt == 0 && n.runs(p) {
				n.refusedAt = w.now
			}
		}
	}
	w.store.clock = w.storeClock
	w.check = newChecker(&w.counters, w.fail)
	w.catalog = w.newCatalog()
	w.store.puts.stored, w.store.puts.wrote, w.store.puts.removed = w.stored, w.wrote, w.removed
	w.check.record = w.onRecord
	if p.maintainers > 0 || p.night || p.holds || p.disks { // they check the cluster's format level
		if _, err := w.newBareCatalog().Cluster(context.Background()); err != nil {
			panic(fmt.Sprintf("founding a cluster on a healthy store: %v", err))
		}
	}
	for i := range p.nodes {
		n := newNode(w, i)
		w.nodes = append(w.nodes, n)
		w.byID[n.id] = n
		w.byAddress = append(w.byAddress, n)
		n.register()
		n.boot()
	}
	for i := range p.logs {
		name := fmt.Sprintf("log%d", i)
		rec, err := w.newBareCatalog().Create(context.Background(), name, w.logOptions())
		if err != nil {
			panic(fmt.Sprintf("create of a log on a healthy store: %v", err))
		}
		w.addLog(rec.Record.ID, name)
	}
	return w
}

func (w *world) logOptions() meta.Options {
	p, o := w.params, meta.DefaultOptions()
	o.N, o.Qw, o.Window, o.SegmentBytes = p.n, p.qw, p.window, p.segment
	o.Survive, o.Zones = p.survive, placement.GoalOf(p.survive).Zones
	o.FlushAge = time.Duration(p.flushAge / millisecond * millisecond)
	o.Retention = meta.Retention{Age: time.Duration(p.keepFor), Bytes: p.keepBytes}
	return o
}

// addLog adds a log that was created.
func (w *world) addLog(id protocol.LogID, name string) *simLog {
	l := &simLog{name: name, id: id}
	w.logs = append(w.logs, l)
	w.check.log(id).name = name
	return l
}

// startClients starts the writers and readers of a log, and its trimmer if the seed has trims.
func (w *world) startClients(l *simLog) {
	for range w.params.writers {
		w.startWriter(l)
	}
	for range w.params.maintainers {
		w.startMaintainer(l)
	}
	if w.params.discards {
		w.startDiscarder(l)
	}
	if w.params.holds {
		w.holder(l)
	}
	if w.params.trims {
		w.trimmer(l)
	}
	for range w.params.readers {
		w.hotReader(l, false)
		w.hotReader(l, true)
		w.coldReader(l)
		w.mergeReader(l)
		if w.params.followers {
			w.follower(l, nil)
		}
	}
}

// onRecord returns the trim point and the lost ranges from a log's metadata, bypassing all faults.
func (w *world) onRecord(id protocol.LogID) (trimBefore protocol.LSN, lost protocol.LostRanges) {
	rec, err := w.newBareCatalog().LoadByID(context.Background(), id)
	if err != nil {
		return 1, nil
	}
	return rec.Record.TrimBefore, rec.Record.LostRanges()
}

// newCatalog returns a catalog for one process. Its requests are subject to delays and faults.
func (w *world) newCatalog() *meta.Catalog { return w.catalogOn(w.store) }

func (w *world) catalogOn(s objstore.Store) *meta.Catalog {
	cat, err := meta.New(s, meta.Config{Root: "sim", Random: w.ids.Uint64, Now: w.wall, Sleep: sleepSeam})
	if err != nil {
		panic(err)
	}
	return cat
}

// newBareCatalog returns a catalog that bypasses delays and faults, for checkers and the nemesis.
func (w *world) newBareCatalog() *meta.Catalog {
	cat, err := meta.New(w.store.inner, meta.Config{Root: "sim", Random: w.ids.Uint64, Now: w.wall, Sleep: sleepSeam})
	if err != nil {
		panic(err)
	}
	return cat
}

func (w *world) newArchive(bare bool, r *rand.Rand) *archive.Archive {
	o := archive.Options{Root: "sim", Sleep: sleepSeam, Rand: r.Float64, Attempts: 4}
	o.Rules.TrustExisting = w.mutant.Archive.TrustExisting
	a, err := archive.New(w.store, o)
	if bare {
		a, err = archive.New(w.store.inner, o)
	}
	if err != nil {
		panic(err)
	}
	return a
}

// wall is the wall clock of the simulation.
func (w *world) wall() time.Time { return wallAt(w.now) }

func wallAt(t protocol.Time) time.Time {
	return time.Unix(1_700_000_000, 0).Add(time.Duration(t)).UTC()
}

func (w *world) random(p []byte) {
	for i := range p {
		p[i] = byte(w.ids.Uint32())
	}
}

// fail records the first violation; the run stops there.
func (w *world) fail(rule, format string, args ...any) {
	if w.failure == nil {
		w.failure = &Failure{
			Seed:    w.params.seed,
			Rule:    rule,
			Message: fmt.Sprintf(format, args...),
			At:      time.Duration(w.now),
			Params:  w.params.String(),
		}
		w.tracef("%v", violation.Errorf("%s: %s", rule, w.failure.Message))
	}
}

func (w *world) tracef(format string, args ...any) {
	if w.trace != nil {
		fmt.Fprintf(w.trace, "%12.6f ", float64(w.now)/1e9)
		fmt.Fprintf(w.trace, format, args...)
		w.trace.WriteByte('\n')
	}
}

// tracePacket adds a packet to the run's checksum. If tracing is on, it also traces the messages.
func (w *world) tracePacket(from, to endpoint, what string, packet []byte) {
	w.sum.Word(uint64(w.now))
	w.sum.Word(uint64(from))
	w.sum.Word(uint64(to))
	w.sum.Bytes(packet)
	if w.trace == nil {
		return
	}
	var r wire.Reader
	if err := r.Reset(packet, cluster); err != nil {
		w.tracef("%s → %s: %v", w.hostName(from), w.hostName(to), err)
		return
	}
	for r.Next() {
		m, err := r.Message()
		if err != nil {
			w.tracef("%s → %s: %v", w.hostName(from), w.hostName(to), err)
			return
		}
		w.tracef("%s → %s: %s", w.hostName(from), w.hostName(to), simkit.Describe(m))
	}
}

func (w *world) hostName(e endpoint) string {
	if int(e) < len(w.nodes) {
		return string(w.nodes[e].id)
	}
	return fmt.Sprintf("client%d", e)
}
