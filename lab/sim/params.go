package sim

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/lst"
	"github.com/btrlog/btrlog/objstore/faulty"
)

const (
	millisecond = protocol.Millisecond
	second      = 1000 * protocol.Millisecond
)

// params holds the values that a seed draws before the run begins. A failure report starts with
// them.
type params struct {
	holds bool // each log has a holder
	seed  uint64

	nodes, n, qw int
	logs         int
	writers      int // competing writers per log
	readers      int // per log and kind
	chaos        protocol.Time

	netDelay, netJitter       protocol.Time
	netLoss, netDup, netStall float64
	netStallMax               protocol.Time
	diskWrite                 protocol.Time
	direct, overlap           bool
	lstSegment                int64
	snapshotRecords           int
	storeDelay                protocol.Time
	storeUnavailable          float64
	storeConflict             float64
	storeReplies              float64       // the chance that a request gets one of the clouds' error replies
	storeSpells               []faulty.Rule // runs of one such reply, as while an encryption key is disabled
	storeLost, storeLate      float64
	storeStale                float64 // probability that a listing lags
	storeKill                 float64 // probability that a node dies during a request
	window                    int
	segment                   int64
	flushAge                  protocol.Time
	segmentAge                protocol.Time
	maxRecord                 int
	blockBytes                int
	flights                   int           // limit on a writer's sends in flight
	bursts                    bool          // writers spend half of their records in bursts (FL7)
	think                     protocol.Time // a writer's pause between actions
	life                      protocol.Time // typical time for which a writer keeps a log
	faultEvery                protocol.Time
	flushEvery                protocol.Time // how often a node looks for something to archive
	retain, retainBytes       int
	budget, reserve           int64
	trims                     bool
	packs                     float64 // 0: no packs; 1: pack all segments; otherwise only short ones
	packEvery                 protocol.Time
	faults                    []weighted
	powerCutAtEnd             bool

	trimAll      bool // trims may include records that are not yet archived
	deletes      bool // logs are deleted and created again under the same name
	keepBytes    int64
	keepFor      protocol.Time
	collectEvery protocol.Time
	releaseIdle  protocol.Time // idle time after which a node also drops a log's window
	calm         bool          // there are no faults (calm.go)
	flooded      bool          // many clients append as fast as they may (credit.go)
	crowded      bool          // many logs share small disks (crowd.go)
	eagerMoves   bool          // a writer appends while it moves its log
	night        bool          // faults last, and the health assessment is judged (night.go)
	disks        bool          // nodes have two disks, which hang, fill up and vanish (disks.go)
	slowStore    bool          // the object store of a calm world is slow
	disasters    int           // how often a log may lose more disks than it tolerates
	entries      int           // length above which an epoch history is shortened
	addresses    bool          // nodes move to other addresses, and clients look for them
	moveLoss     float64       // packet loss while the auditor moves each log; 0: no move
	listLag      protocol.Time // how long listings may lag behind writes; 0: no lag

	clocks      bool    // the wall clocks of the store and the nodes jump
	rot         float64 // probability that a redundant copy in a new pack is damaged
	operators   int     // number of processes that run 'archive gc'
	storeStalls float64 // probability that a garbage collector's request stalls for seconds

	maintainers   int              // processes per log that open it for maintenance
	maintainEvery protocol.Time    // the mean pause of each
	survive       protocol.Profile // of all logs
	resizes       bool             // maintenance also changes N and Qw

	// shareEvery is how often writers send together; see sharedSocket. 0 means that they never do.
	shareEvery protocol.Time
	// zones is the number of zones that have nodes; see forward.go. 0 means that there are no
	// zones.
	zones int
	// discards means that each log has a process that discards its end; see discard.go.
	discards bool
	// followers makes readers subscribe, and writers announce their commits (feeds.go).
	followers bool

	// Only a focus sets these (focus.go).
	handovers    bool // nodes have two shards, and keep handing logs from one to the other
	steady       bool // writers neither pause for long nor reopen their logs unasked
	listedCovers bool // check that every listing shows the records of a deleted object elsewhere
	failedOpens  int  // how many opens in a row fail (failed_opens.go)
}

type weighted struct {
	name   string
	weight int
}

// derive returns the random stream for the given seed and salt. Each part of the simulator has its
// own stream, so an extra draw in one part does not affect the others.
func derive(seed uint64, salt string) *rand.Rand {
	h := uint64(14695981039346656037)
	for _, b := range []byte(salt) {
		h = (h ^ uint64(b)) * 1099511628211
	}
	return rand.New(rand.NewPCG(seed, h))
}

func pick[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }

func between(r *rand.Rand, lo, hi protocol.Time) protocol.Time {
	if hi <= lo {
		return lo
	}
	return lo + protocol.Time(r.Int64N(int64(hi-lo)))
}

// faultNames lists the basic kinds of fault. Each seed gives each kind a weight, often zero, so
// that different seeds stress different parts of the system.
var faultNames = []string{
	"power", "tear", "kill", "partition", "isolate", "powerAll", "wipe", "damage", "slowDisk", "storeDown", "storeSlow",
	"killClient", "pauseClient",
	"killOpener", "noStore", "restart", "starve", "starve", "wipeOpening", "cutOff",
}

// plainSeeds is the last of the first seeds, whose writes never overlap. Tests rely on their runs.
const plainSeeds = 60

// draw derives the parameters of a seed. Changing the order of the draws changes every seed.
func draw(seed uint64) *params {
	if seed%37 == 34 && seed > 60 {
		return crowdedWorld.draw(seed)
	}
	if seed%17 == 13 && seed > 60 {
		return nightWorld.draw(seed)
	}
	if seed%29 == 7 && seed > plainSeeds {
		return diskWorld.draw(seed)
	}
	r := derive(seed, "params")
	p := &params{seed: seed, eagerMoves: seed%2 == 0 && seed > 60}
	shape := pick(r, [2]int{3, 2}, [2]int{3, 2}, [2]int{3, 2}, [2]int{5, 3}, [2]int{4, 3}, [2]int{3, 3}, [2]int{2, 2})
	p.n, p.qw = shape[0], shape[1]
	p.nodes = p.n + r.IntN(3)
	p.logs = 1 + r.IntN(3)
	p.writers = 1 + r.IntN(3)
	p.readers = 1 + r.IntN(2)
	p.chaos = between(r, 5*second, 20*second)
	if r.IntN(12) == 0 {
		// This world has many logs on the same nodes, and little other activity.
		p.logs, p.writers, p.readers, p.chaos = 8+r.IntN(17), 1+r.IntN(2), 1, between(r, 3*second, 6*second)
	}
	p.netDelay = between(r, 20*1000, 500*1000)
	p.netJitter = between(r, 10*1000, 2*millisecond)
	if r.IntN(4) > 0 {
		p.netLoss = r.Float64() * pick(r, 0.01, 0.05, 0.2)
		p.netDup = r.Float64() * pick(r, 0.01, 0.1)
		p.netStall = r.Float64() * pick(r, 0.0, 0.01, 0.05)
		p.netStallMax = between(r, 5*millisecond, 3*second)
	}
	p.diskWrite = between(r, 30*1000, 3*millisecond)
	p.direct = r.IntN(2) == 0
	p.overlap = p.direct && seed%3 != 0 && seed > plainSeeds
	p.lstSegment = pick(r, int64(128<<10), int64(256<<10), int64(512<<10))
	p.snapshotRecords = pick(r, 10, 40, 200, 1000)
	p.storeDelay = between(r, 200*1000, 20*millisecond)
	if r.IntN(4) > 0 {
		p.storeUnavailable = r.Float64() * pick(r, 0.0, 0.05, 0.2)
		p.storeConflict = r.Float64() * pick(r, 0.0, 0.05, 0.2)
		p.storeLost = r.Float64() * pick(r, 0.0, 0.05, 0.2)
		p.storeLate = r.Float64() * pick(r, 0.0, 0.0, 0.1)
		p.storeStale = r.Float64() * pick(r, 0.0, 0.2, 1)
	}
	p.window = pick(r, 4, 16, 64)
	p.segment = protocol.MinSegmentBytes
	p.flushAge = pick(r, 0, 100*millisecond, 500*millisecond, 2*second)
	p.segmentAge = pick(r, 0, 200*millisecond, second)
	p.maxRecord = pick(r, 40, 400, 4000)
	p.blockBytes = pick(r, 1200, 8000)
	p.think = pick(r, between(r, 300*1000, 3*millisecond), between(r, millisecond, 30*millisecond))
	p.life = between(r, 200*millisecond, 4*second)
	p.faultEvery = between(r, 100*millisecond, 1500*millisecond)
	p.flushEvery = pick(r, 40*millisecond, 40*millisecond, 500*millisecond, 5*second, 60*second)
	p.retain = pick(r, 0, 0, 4)
	p.retainBytes = pick(r, 0, 0, 1500)
	if r.IntN(5) == 0 {
		p.lstSegment = max(p.lstSegment, 256<<10)
		p.budget, p.reserve = 3*p.lstSegment, 2*p.lstSegment // a node's reserve of two segment files per shard
	}
	p.trims = r.IntN(3) == 0
	p.packs = pick(r, 0, 0, 0.5, 1)
	p.packEvery = 400 * millisecond
	for _, f := range faultNames {
		if w := r.IntN(4); w > 0 && r.IntN(3) > 0 {
			p.faults = append(p.faults, weighted{f, w})
		}
	}
	if len(p.faults) == 0 {
		p.faults = []weighted{{"power", 1}}
	}
	if r.IntN(4) == 0 {
		// Lose one disk after another, each after the last was replaced. Only repair keeps the
		// records alive.
		p.faults = append(p.faults, weighted{"wipe", 12})
		p.faultEvery = between(r, 100*millisecond, 400*millisecond)
	}
	if r.IntN(4) == 0 {
		// Replace disks during takeovers, while each client is cut off from different nodes.
		p.faults = append(p.faults, weighted{"wipeOpening", 6}, weighted{"cutOff", 6}, weighted{"killOpener", 3})
		p.writers, p.life = max(p.writers, 2), between(r, 200*millisecond, second)
	}
	p.powerCutAtEnd = r.IntN(2) == 0
	if p.storeStale > 0 {
		p.listLag = pick(derive(seed, "lists"), 500*millisecond, 500*millisecond, 2*second)
	}
	p.drawMore(derive(seed, "more"))
	p.flights = pick(derive(seed, "flights"), 1, 2, 4, 8)
	p.bursts = seed%5 == 1 && seed > plainSeeds
	p.entries = pick(derive(seed, "history"), 1, 4, protocol.DefaultHistoryLimit)
	if r := derive(seed, "addresses"); r.IntN(6) == 0 {
		p.addresses = true
		p.faults = append(p.faults, weighted{"trade", 3 + r.IntN(4)})
	}
	if r := derive(seed, "moves"); p.nodes >= p.n+2 && p.logs <= 3 && p.budget == 0 && r.IntN(3) == 0 {
		p.moveLoss = pick(r, 0.01, 0.05, 0.1)
	}
	// About one seed in eight kills nodes during store requests. The remainders are chosen to avoid
	// the seeds that tests and mutants rely on. The draw has its own stream so that it disturbs no
	// other draw.
	if r := seed % 31; r == 0 || r == 26 || r == 28 || r == 30 {
		p.storeKill = derive(seed, "kills at the store, how many").Float64() * 0.05
		p.packs = max(p.packs, 0.5) // so that rounds of packing are cut short, too
	}
	if seed%23 == 19 {
		p.calmDown()
	}
	if !p.calm && slices.Contains([]uint64{5, 10, 14, 18, 21, 24}, seed%31) {
		p.drawArchive(derive(seed, "archive"))
	}
	// These remainders are chosen to avoid the seeds that tests and documents refer to.
	if p.logs > 1 && slices.Contains([]uint64{9, 13, 16, 17, 19, 20, 21, 22, 24, 30}, seed%53) {
		p.shareEvery = between(derive(seed, "sharing"), millisecond/2, 3*millisecond)
	}
	p.drawZones()
	if r := derive(seed, "maintenance"); !p.calm && p.logs <= 3 && r.IntN(3) == 0 {
		p.drawMaintenance(r)
		p.discards = seed > seedsWithoutDiscards && r.IntN(2) == 0
	}
	if r := derive(seed, "replies of the store"); !p.calm && r.IntN(3) == 0 {
		p.drawReplies(r)
	}
	// These remainders avoid the seeds that once found a bug, so that those keep their worlds.
	if !p.calm && seed > plainSeeds && slices.Contains([]uint64{0, 2, 5, 9, 14, 18, 30, 37}, seed%41) {
		p.faults = append(p.faults, policyFaults...)
	}
	p.followers = !p.calm && derive(seed, "followers").IntN(3) == 0
	p.holds = (p.trims || p.keepFor > 0 || p.keepBytes > 0) && p.logs <= 3 && derive(seed, "holds").IntN(4) == 0
	return p
}

// drawReplies sets up a store that sends the error replies of real clouds.
func (p *params) drawReplies(r *rand.Rand) {
	p.storeReplies = r.Float64() * pick(r, 0.01, 0.05, 0.1)
	for range r.IntN(4) {
		p.storeSpells = append(p.storeSpells, faulty.Rule{
			Ops:    pick(r, faulty.Get, faulty.Get, faulty.Get|faulty.Head, faulty.List, faulty.Puts, faulty.AllOps),
			Prefix: "sim/" + pick(r, "", archive.SegmentDir, archive.SegmentDir, archive.PackDir),
			Fault:  faulty.Replied,
			Reply:  pick(r, faulty.Replies()...),
			Skip:   r.IntN(200),
			Count:  1 + r.IntN(100),
		})
	}
}

// drawArchive sets up a world with heavy packing and merging. Archived copies get damaged, clocks
// jump, and garbage collectors stall.
func (p *params) drawArchive(r *rand.Rand) {
	p.packs, p.packEvery = 1, pick(r, 40*millisecond, 100*millisecond)
	p.flushEvery = 40 * millisecond
	p.flushAge, p.segmentAge = 100*millisecond, 200*millisecond
	p.collectEvery = pick(r, 100*millisecond, 300*millisecond)
	p.rot = pick(r, 0, 0.2, 0.4)
	p.trims = p.trims && r.IntN(3) == 0 // trimmed records would not be merged
	p.operators = pick(r, 0, 2, 4)
	if r.IntN(3) > 0 {
		p.storeStale = 0 // lets the sources of a merge be deleted immediately
	}
	p.storeStalls = pick(r, 0, 0.05, 0.15)
	if p.clocks = r.IntN(2) == 0; p.clocks && p.logs <= 3 {
		p.keepBytes, p.keepFor = 0, pick(r, 2*second, 5*second)
	} else if p.logs < 8 {
		// Packing needs several logs.
		p.logs, p.writers, p.readers, p.keepBytes, p.keepFor = 4+r.IntN(5), 1, 1, 0, 0
		p.deletes, p.chaos = false, max(p.chaos, 12*second)
	}
}

// drawMore draws the parameters for retention, deletion, disasters and further faults. It uses a
// separate stream, so it does not affect the seed's other parameters.
func (p *params) drawMore(r *rand.Rand) {
	p.collectEvery = pick(r, 100*millisecond, 300*millisecond, second)
	p.trimAll = r.IntN(2) == 0
	p.releaseIdle = pick(r, 400*millisecond, 400*millisecond, 5*second)
	if p.logs <= 3 { // each round of garbage collection queries the store for every log
		switch r.IntN(6) {
		case 0:
			p.keepBytes = pick(r, int64(1000), int64(20_000))
		case 1:
			p.keepFor = pick(r, 500*millisecond, 3*second)
		}
		p.deletes = r.IntN(6) == 0
		if r.IntN(6) == 0 {
			p.disasters = 1 + r.IntN(2)
		}
	}
	for _, f := range []string{"leaveBehind", "killRepairing"} {
		if w := r.IntN(4); w > 0 && r.IntN(2) == 0 {
			p.faults = append(p.faults, weighted{f, w})
			if f == "killRepairing" && r.IntN(2) == 0 {
				p.maxRecord, p.blockBytes = 4000, 1200 // so that a batch is repaired in many messages
			}
		}
	}
	if p.disasters > 0 {
		if p.listLag > 0 {
			p.listLag = 3 * second // still lagging when the owner lists the archive
		}
		p.faults = append(p.faults, weighted{"disaster", 2})
	}
	// A third of the seeds get more kinds of disk damage, drawn from a separate stream.
	if r := derive(p.seed, "damage"); p.seed%3 == 2 {
		for _, f := range []string{"flips", "loseFile", "scar", "flipLastWrite"} {
			if n := r.IntN(5); n > 0 {
				p.faults = append(p.faults, weighted{f, n})
			}
		}
	}
}

func (p *params) mode() lst.Mode {
	if p.direct {
		return lst.Direct
	}
	return lst.Buffered
}

func (p *params) String() string {
	f := ""
	for _, w := range p.faults {
		f += fmt.Sprintf(" %s:%d", w.name, w.weight)
	}
	if p.shareEvery > 0 {
		f += "; logs share packets every " + ms(p.shareEvery)
	}
	if p.zones > 0 {
		f += fmt.Sprintf("; %d zones with forwarders", p.zones)
	}
	if p.maintainers > 0 {
		f += fmt.Sprintf("; %d maintainers, every %s, resizes=%v", p.maintainers, ms(p.maintainEvery), p.resizes)
	}
	if p.discards {
		f += "; discards"
	}
	if p.night {
		f += "; a night of lasting faults"
	}
	if p.disks {
		f += "; two disks that hang, fill up and vanish"
	}
	if p.moveLoss > 0 {
		f += fmt.Sprintf("; logs move under %.0f %% loss", 100*p.moveLoss)
	}
	return fmt.Sprintf("seed=%d nodes=%d ensemble=%d/%d logs=%d writers=%d readers=%d chaos=%s\n"+
		"  net: delay=%s jitter=%s loss=%.3f dup=%.3f stall=%.3f up to %s\n"+
		"  disk: write=%s direct=%v overlap=%v segment=%d snapshot=%d records\n"+
		"  store: delay=%s unavailable=%.3f conflict=%.3f lost=%.3f late=%.3f stale lists=%.3f by %s kills=%.3f\n"+
		"  log: window=%d segment=%d flush age=%s segment age=%s record<=%d block=%d flights=%d\n"+
		"  writers: think=%s life=%s\n  archive: looks every %s, drops idle windows after %s; retain %d, %d bytes; "+
		"disk budget %d; packs=%.1f; trims=%v to the tail=%v; keep %d bytes, %s; deletes=%v; collects every %s; "+
		"disasters=%d; history of %d entries\n  faults: every %s:%s; power cut at end=%v",
		p.seed, p.nodes, p.n, p.qw, p.logs, p.writers, p.readers, ms(p.chaos),
		ms(p.netDelay), ms(p.netJitter), p.netLoss, p.netDup, p.netStall, ms(p.netStallMax),
		ms(p.diskWrite), p.direct, p.overlap, p.lstSegment, p.snapshotRecords,
		ms(p.storeDelay), p.storeUnavailable, p.storeConflict, p.storeLost, p.storeLate, p.storeStale, ms(p.listLag),
		p.storeKill,
		p.window, p.segment, ms(p.flushAge), ms(p.segmentAge), p.maxRecord, p.blockBytes, p.flights,
		ms(p.think), ms(p.life), ms(p.flushEvery), ms(p.releaseIdle), p.retain, p.retainBytes, p.budget, p.packs,
		p.trims, p.trimAll, p.keepBytes, ms(p.keepFor), p.deletes, ms(p.collectEvery), p.disasters, p.entries,
		ms(p.faultEvery), f, p.powerCutAtEnd) +
		fmt.Sprintf("\n  archive gc: clocks jump=%v damaged copies=%.1f operators=%d stalls=%.2f",
			p.clocks, p.rot, p.operators, p.storeStalls) +
		fmt.Sprintf("\n  error replies of the store: %.3f, in %d spells", p.storeReplies, len(p.storeSpells))
}

func ms(t protocol.Time) string { return fmt.Sprintf("%.3fms", float64(t)/1e6) }

// counters count the events of a run. If a required counter stays zero over many seeds, the run
// fails, because that situation was never tested.
type counters struct {
	Packets, Lost, Duplicated, Delayed, Partitioned  int
	SharedPackets                                    int // packets with messages of several logs
	Forwarded, Fallbacks                             int // packets that peers got; see forward.go
	StoreRequests, StoreOutages, StaleLists          int
	OneWayPartitions, Starved, WipesInTakeover       int
	AppliedButUnknown, StoreConflicts, HiddenRetries int
	Batches, Appends, AppendBatches, Commits         int
	Moves, NodesFoundAgain                           int // address changes
	CarriedBytes                                     int // in crowded worlds
	CreditLimits                                     int // in flooded worlds
	Handovers, HandoversAborted, CopiesSettled       int // in worlds with handovers
	Announcements, PushedRecords                     int // in worlds with followers
	WindowFull                                       int
	Opens, OpensDone, OpensFailed, OpensKilled       int
	Takeovers, OverlappingTakeovers                  int
	EnsembleChanges, LiveReopens, Repaired, Copied   int
	PartialActivations, StaleReturners               int
	Fenced, Zombies, ClientCrashes                   int
	PowerCuts, TornWrites, Kills, PowerCutsOfAll     int
	OverlappedWrites, ReorderedWrites                int
	KillsAtStore                                     int // nodes killed during a store request
	KillsInPacking                                   int // nodes killed during a round of packing
	Boots, Replayed, RefusedStarts                   int
	Wipes, Damages, DamagedSeen, LastWritesFlipped   int
	DamagesAtOnce, FilesLost, Scars, Mended          int
	Flushes, FlushErrors, Looks, ArchivedRaised      int
	Snapshots, UnprovenObjects                       int
	Packs, PacksMerged, PacksDeleted                 int
	HoledSegments, Reclaimed                         int
	CalmPuts, CalmDoubles                            int // archive PUTs in calm worlds: all, and redundant
	Doubles                                          int // redundant archived copies at the end
	HotReads, HotRecords, ColdReads, ColdRecords     int
	Polls, FinalRecords, Tails, MergedRecords        int
	StatusChecks, StatusEqual                        int // comparisons with the truth: all, and calm ones
	JudgedDown,
	JudgedWell int // logs whose assessment was compared with the truth; see pager.go
	DownDark, DownHung, DownWiped, DownFull             int // JudgedDown, by what was wrong
	DownMoving, DownUnopened                            int
	WellDegraded, WellMoved, WellStoreless              int // JudgedWell, by what was wrong
	LostThenFound                                       int
	Holds, HoldsExpired, TrimsHeld                      int
	Trims, NoSpace, Restarts, OpenersKilled             int
	RepairsCutShort, LeftBehind                         int
	StoreRefusals                                       int
	StoreDenials                                        int // error replies that a retry does not cure
	Refusing, Stalling, PoliciesForOne                  int // see policies.go
	DisksHung, DisksFilled, DisksVanished, DoubtsMended int // see disks.go
	ManyLogs                                            int // worlds with eight logs or more
	Disasters, CalledGone, LossesAccepted               int
	LostRanges, Skips, LossReads                        int
	Expired, Collected, TrimmedReads, BroughtBack       int
	HistoriesShortened, Unlisted                        int // Unlisted: archived records not yet in a listing
	Rotten, ClockJumps, Stalls, GarbageRemoved          int
	LogsDeleted, LateForDeleted                         int
	Maintained, Reclaims, Resizes                       int // see maintenance.go
	Abstained, Stranded, Rescues, Resumed               int // see open.go
	Discards, DiscardsRefused, DiscardsOvertaken        int // see discard.go
	LogsLeft                                            int // by a node, after a move
	MovesUnderLoss                                      int
	RecordLookups, NotOnRecord                          int
	Strays, StraysRefused                               int
	Clones, TwinsRefused, TwinsEnded, BucketsEmptied    int // see clones.go
	Events                                              int
	VirtualMS                                           int
}

func (c *counters) add(n *int) { *n++ }

// required names the counters that must not stay zero over many seeds. NoSpace is exempt, because
// few seeds fill a disk. The tests of internal/shard and internal/node cover full disks.
var required = []string{"Commits", "Takeovers", "OverlappingTakeovers", "PowerCuts", "TornWrites", "Kills",
	"KillsAtStore", "KillsInPacking", "CalmPuts", "PowerCutsOfAll", "Wipes", "DamagedSeen",
	"Moves", "NodesFoundAgain", "OverlappedWrites", "ReorderedWrites",
	"AppliedButUnknown", "StaleReturners", "PartialActivations", "HoledSegments", "EnsembleChanges", "Zombies",
	"Fenced", "Duplicated", "SharedPackets", "Forwarded", "Fallbacks",
	"Lost", "Delayed", "Partitioned", "OneWayPartitions", "Starved", "WipesInTakeover", "StoreOutages",
	"StoreConflicts", "HiddenRetries", "StaleLists", "HotRecords", "ColdRecords", "MergedRecords", "Tails", "Repaired",
	"Copied", "ArchivedRaised", "Snapshots", "UnprovenObjects", "Packs", "PacksMerged", "PacksDeleted", "Reclaimed",
	"Trims", "Restarts", "OpenersKilled", "RepairsCutShort", "LeftBehind", "StoreRefusals", "StoreDenials", "Polls",
	"LiveReopens", "Resumed", "ManyLogs", "StatusEqual", "JudgedDown", "JudgedWell",
	"Expired", "Collected", "TrimmedReads", "BroughtBack", "LogsDeleted", "Disasters", "LossesAccepted", "Skips",
	"LossReads", "HistoriesShortened", "Unlisted", "MovesUnderLoss", "LogsLeft",
	"Maintained", "Reclaims", "Resizes", "Holds", "HoldsExpired", "TrimsHeld",
	"RecordLookups", "StraysRefused", "Clones", "TwinsRefused", "TwinsEnded", "BucketsEmptied",
	"Rotten", "ClockJumps", "Stalls", "GarbageRemoved", "DamagesAtOnce", "FilesLost", "Scars", "Mended",
	"Announcements", "PushedRecords"}

// table returns the counters by name.
func (c *counters) table() map[string]int {
	b, err := json.Marshal(c)
	if err != nil {
		panic(err)
	}
	m := map[string]int{}
	if err := json.Unmarshal(b, &m); err != nil {
		panic(err)
	}
	return m
}

// merge adds o to c.
func (c *counters) merge(o *counters) {
	m, n := c.table(), o.table()
	for k, v := range n {
		m[k] += v
	}
	b, err := json.Marshal(m)
	if err != nil {
		panic(err)
	}
	if err := json.Unmarshal(b, c); err != nil {
		panic(err)
	}
}
