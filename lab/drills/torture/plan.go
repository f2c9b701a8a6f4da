//go:build linux

package main

import (
	"cmp"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/btrlog/btrlog/lab/drills/torture/fabric"
)

// kind is a type of fault.
type kind string

const (
	control          kind = "control"
	nodeKill         kind = "node-kill"
	nodeKillTakeover kind = "node-kill+takeover"
	nodePause        kind = "node-pause"
	nodeCut          kind = "node-cut"
	nodeDeaf         kind = "node-deaf"
	nodeMute         kind = "node-mute"
	roughNetwork     kind = "rough-network"
	clientCut        kind = "client-cut"
	clientPause      kind = "client-pause"
	clientKill       kind = "client-kill"
	takeover         kind = "takeover"
	storeCut         kind = "store-cut"
	wipeAdopt        kind = "wipe+adopt"
	wipeReplace      kind = "wipe+replace"
	wipePause        kind = "wipe+pause"
	diskFull         kind = "disk-full"
	clockJump        kind = "clock-jump"
	quorumPause      kind = "quorum-pause"
	allKill          kind = "all-kill"
	duel             kind = "duel"
	flapping         kind = "flapping"
	storm            kind = "storm"
	addressSwap      kind = "address-swap"
	bitFlip          kind = "bit-flip"
	fileMissing      kind = "file-missing"
	diskLost         kind = "disk-lost"
	renewal          kind = "renewal"
	caRotation       kind = "ca-rotation"
	zoneCut          kind = "zone-cut"
	drain            kind = "drain"
	deadReturn       kind = "dead+return"
	deadWipe         kind = "dead+wipe"
	deadReplace      kind = "dead+replace"
	leaderKill       kind = "leader-kill"
	resize           kind = "resize"
	quorumDead       kind = "quorum-dead"
	quorumHung       kind = "quorum-hung"
	membersDark      kind = "members-dark"
	zonesDark        kind = "zones-dark"
	moveNoStore      kind = "move+store-cut"
	fullAndDead      kind = "full+dead"
)

// kinds lists and describes all faults.
var kinds = []struct {
	kind kind
	does string
}{
	{nodeKill, "kill -9 of one node of three; it starts again on its directory"},
	{nodeKillTakeover, "the same, and the other client host takes the logs over meanwhile"},
	{nodePause, "SIGSTOP of one node"},
	{nodeCut, "one node behind cut links, both ways (switch)"},
	{nodeDeaf, "one node receives nothing, and sends (nft)"},
	{nodeMute, "one node sends nothing, and receives (nft)"},
	{roughNetwork, "loss, delay, reordering, duplication on all links (switch)"},
	{clientCut, "a client host behind cut links; the other takes its logs over"},
	{clientPause, "SIGSTOP of a client that writes; the other takes its logs over, and it comes back"},
	{clientKill, "kill -9 of a client; the other takes its logs over"},
	{takeover, "each log is taken over by the other client host, without any fault"},
	{storeCut, "the object store behind cut links, both ways (switch)"},
	{wipeAdopt, "kill -9 of one node, its directory removed; it starts empty, every log adopts it"},
	{wipeReplace, "the same, and every log takes the spare node instead"},
	{wipePause,
		"one disk wiped and another node paused, and takeovers meanwhile: nobody may decide before that node is back"},
	{diskFull, "the file system of one node (tmpfs) is filled, and large records are appended"},
	{clockJump, "the wall clock of one node jumps, and jumps back"},
	{quorumPause, "SIGSTOP of two nodes of three"},
	{allKill, "kill -9 of all nodes at once; they start again at once"},
	{duel, "the clients take each log from each other, again and again, before the last one is through too"},
	{flapping, "one-way links between any two hosts are cut and joined, several at a time (switch)"},
	{storm, "a rough network with flapping links, kill -9 of one node, and takeovers, all at once"},
	{addressSwap, "kill -9 of two nodes; they start again at each other's address"},
	{bitFlip, "kill -9 of two nodes; one bit flips on each disk, in different records, and they start again"},
	{fileMissing, "kill -9 of one node; its newest segment file is gone when it starts again"},
	{diskLost, "kill -9 of one node; it starts without one of its two disks, which returns after takeovers"},
	{zoneCut, "a zone's nodes and its client are cut off until the logs have left the zone, and come back"},
	{drain, "one node is drained, and then undrained"},
	{deadReturn, "kill -9 of one node; it returns with its disk after the healer has replaced it"},
	{deadWipe, "the same, but it returns with an empty disk"},
	{deadReplace, "kill -9 of one node and 'btrlog cluster replace'; it returns and is undrained"},
	{leaderKill, "kill -9 of the healer's leader during a drain"},
	{resize, "active and idle logs get another profile"},
	{quorumDead, "an outage: kill -9 of two nodes of three"},
	{quorumHung, "an outage: SIGSTOP of two nodes of three"},
	{membersDark, "an outage: all three nodes behind cut links, so that none is left to report their logs"},
	{zonesDark, "an outage: the nodes of all zones but one behind cut links"},
	{moveNoStore, "an outage: the store behind cut links, and kill -9 of a node, so that the cheap log must move"},
	{fullAndDead, "an outage: the store behind cut links, one node of three full, and kill -9 of another"},
	{renewal, "all certificates and tokens are replaced, again and again"},
	{caRotation, "the CA and the token key are replaced, with two of each in between"},
}

// rotates reports whether the fault replaces credentials. It then needs --secure.
func (k kind) rotates() bool { return k == renewal || k == caRotation }

// losesData reports whether the fault makes a node lose data.
func (k kind) losesData() bool {
	return slices.Contains([]kind{wipeAdopt, wipeReplace, wipePause, bitFlip, fileMissing, diskLost, deadWipe}, k)
}

// moves reports whether the fault makes the healer move logs.
func (k kind) moves() bool {
	return k.outlasts() || k.outage() || slices.Contains([]kind{drain, deadReplace, leaderKill, resize}, k)
}

// outage reports whether the fault takes logs down until the assessment must have noticed.
func (k kind) outage() bool {
	return slices.Contains([]kind{quorumDead, quorumHung, membersDark, zonesDark, moveNoStore, fullAndDead}, k)
}

// outlasts reports whether the fault lasts until the healer has replaced nodes.
func (k kind) outlasts() bool { return k == zoneCut || k == deadReturn || k == deadWipe }

// fault is one window of the schedule.
type fault struct {
	Kind kind `json:"kind"`
	// At is the planned start time, and For is the duration.
	At  time.Duration `json:"at_ns"`
	For time.Duration `json:"for_ns"`
	// Nodes, Zone and Client are the targets of the fault. To is the replacement node.
	Nodes  []string          `json:"nodes,omitempty"`
	To     string            `json:"to,omitempty"`
	Zone   string            `json:"zone,omitempty"`
	Client string            `json:"client,omitempty"`
	Rough  fabric.Conditions `json:"rough,omitzero"`
	Jump   time.Duration     `json:"jump_ns,omitempty"`
	Steps  []step            `json:"steps,omitempty"`
	// Rotate makes the workload switch to new logs after this fault.
	Rotate bool `json:"rotate,omitempty"`
}

// cutOff returns the client that the fault separates from healthy nodes or stops, if any.
func (f *fault) cutOff() string {
	if i := slices.IndexFunc(clients, func(c string) bool { return f.Kind == zoneCut && zoneOf(c) == f.Zone }); i >= 0 {
		return clients[i]
	}
	return f.Client
}

// step is one timed action of a compound fault. It either cuts or restores a link, or starts a
// takeover of every log. The takeover comes from the other client, or from both clients at once.
type step struct {
	After time.Duration `json:"after_ns"`
	From  string        `json:"from,omitempty"`
	To    string        `json:"to,omitempty"`
	Cut   bool          `json:"cut,omitempty"`
	Take  bool          `json:"take,omitempty"`
	Both  bool          `json:"both,omitempty"`
}

const (
	controlTime = 4 * time.Second // without a fault, before each window
	settleTime  = 3 * time.Second // after each window, counted with it
	leastWindow = 4 * time.Second
	mostWindow  = 7 * time.Second
	// replaceAfter is the nodes' --replace-after. Only the faults that are meant to outlast it do.
	replaceAfter = 10 * time.Second
	// longRun is the duration from which a plan has every kind of fault.
	longRun = 10 * time.Minute
)

// Each zone has a member, a partner and a spare. New logs are on the members, and the larger
// profiles also use the partners. A member and its spare can change places.
var (
	zones    = []string{"a", "b", "c"}
	allNodes = []string{"n1", "n2", "n3", "n4", "n5", "n6", "n7", "n8", "n9"}
	partners = allNodes[3:6]
	smallFS  = []string{"n3", "n6", "n9"} // nodes on a small tmpfs; one of them is always a member
	clients  = []string{"c1", "c2"}
)

// zoneOf returns the zone of a node or a client. Numbers 1, 4 and 7 are in the first zone.
func zoneOf(name string) string { return zones[int(name[1]-'1')%len(zones)] }

// plan is the schedule of a run: a pure function of its arguments.
type plan struct {
	Seed     uint64        `json:"seed"`
	Duration time.Duration `json:"duration_ns"`
	Kinds    []kind        `json:"kinds"`
	Faults   []fault       `json:"faults"`
}

// kindsOf returns the named kinds of faults, or all if none are named. It omits clock jumps if they
// are unsupported, and rotations unless the run is secure.
func kindsOf(only []string, moveClocks, secure bool) ([]kind, error) {
	var out []kind
	known := 0
	for _, k := range kinds {
		named := slices.Contains(only, string(k.kind))
		if named {
			known++
		}
		if (named || len(only) == 0) && (k.kind != clockJump || moveClocks) && (secure || !k.kind.rotates()) {
			out = append(out, k.kind)
		}
	}
	if known < len(only) || len(out) == 0 {
		return nil, fmt.Errorf("kinds of faults are named that do not exist or cannot be had here: %v", only)
	}
	return out, nil
}

// makePlan generates the schedule. Every kind occurs once before any repeats. A node kill comes
// first and a CA rotation second, if they are enabled, so that short runs have them too.
func makePlan(seed uint64, duration time.Duration, from []kind) plan {
	p := plan{Seed: seed, Duration: duration, Kinds: from}
	r := rand.New(rand.NewPCG(seed, 1))
	members := slices.Clone(allNodes[:3])
	spares := slices.Clone(allNodes[6:])
	var deck []kind
	for at := controlTime; ; {
		if len(deck) == 0 {
			deck = slices.Clone(from)
			r.Shuffle(len(deck), func(i, j int) { deck[i], deck[j] = deck[j], deck[i] })
			rest := deck
			for _, k := range []kind{nodeKill, caRotation} {
				if i := slices.Index(rest, k); i >= 0 && len(p.Faults) == 0 {
					rest[0], rest[i] = rest[i], rest[0]
					rest = rest[1:]
				}
			}
		}
		f := fault{
			Kind: deck[0],
			At:   at,
			For:  (leastWindow + time.Duration(r.Int64N(int64(mostWindow-leastWindow)))).Round(time.Millisecond),
		}
		deck = deck[1:]
		f.aim(r, members, spares)
		if f.Kind.outlasts() {
			f.For += replaceAfter
		} else if f.Kind.outage() {
			f.For = noticeTime
		}
		f.Steps = drawSteps(r, f.Kind, f.For, members)
		f.Rotate = len(p.Faults)%2 == 1
		at += f.For + settleTime
		if at > duration && (duration < longRun || len(p.Faults) >= len(from)) {
			return p
		}
		p.Faults = append(p.Faults, f)
		at += controlTime
	}
}

// aim chooses the targets of a fault. It updates members and spares if the fault swaps them.
func (f *fault) aim(r *rand.Rand, members, spares []string) {
	i := r.IntN(3)
	switch f.Kind {
	case nodeKill, nodeKillTakeover, nodePause, nodeCut, nodeDeaf, nodeMute, wipeAdopt, fileMissing, diskLost,
		drain, deadReturn, deadWipe, leaderKill:
		f.Nodes = []string{members[i]}
	case deadReplace:
		f.Nodes, f.To = []string{members[i]}, spares[i]
	case zoneCut, zonesDark:
		f.Zone = zones[i]
	case clockJump:
		f.Nodes = []string{members[i]}
		f.Jump = time.Duration(1+r.IntN(3600)) * time.Second
		if r.IntN(3) == 0 {
			f.Jump *= 24 * 365
		}
		if r.IntN(2) == 0 {
			f.Jump = -f.Jump
		}
	case quorumPause, wipePause, addressSwap, bitFlip, quorumDead, quorumHung:
		f.Nodes = []string{members[i], members[(i+1)%3]}
	case membersDark:
		f.Nodes = slices.Clone(members)
	case fullAndDead:
		small := slices.IndexFunc(members, func(n string) bool { return slices.Contains(smallFS, n) })
		f.Nodes = []string{members[small], members[(small+1+i%2)%3]}
	case allKill:
		f.Nodes = slices.Clone(allNodes)
	case wipeReplace:
		f.Nodes, f.To = []string{members[i]}, spares[i]
		members[i], spares[i] = spares[i], members[i]
	case diskFull:
		for !slices.Contains(smallFS, members[i]) {
			i = (i + 1) % 3
		}
		f.Nodes = []string{members[i]}
	case clientCut, clientPause, clientKill:
		f.Client = clients[r.IntN(2)]
	case roughNetwork:
		f.Rough = drawRough(r)
	}
	if f.Kind == storm {
		f.Nodes = []string{members[i]}
		f.Rough = drawRough(r)
	}
}

func drawRough(r *rand.Rand) fabric.Conditions {
	part := func(most float64) float64 { return float64(1+r.IntN(100)) / 100 * most }
	return fabric.Conditions{
		Loss:      part(0.08),
		Duplicate: part(0.1),
		Reorder:   part(0.1),
		Delay:     time.Duration(r.IntN(2000)) * time.Microsecond,
		Jitter:    time.Duration(r.IntN(2000)) * time.Microsecond,
		Late:      time.Duration(1+r.IntN(20)) * time.Millisecond,
	}
}

// drawSteps generates the steps of a fault. They all finish before the last tenth of its window.
func drawSteps(r *rand.Rand, k kind, holds time.Duration, members []string) []step {
	var steps []step
	end := holds * 9 / 10
	if k == flapping || k == storm {
		hosts := append(append([]string{"store"}, members...), clients...)
		cut := make(map[[2]string]bool)
		for at := time.Duration(0); at < end; at += time.Duration(20+r.IntN(200)) * time.Millisecond {
			i := r.IntN(len(hosts))
			link := [2]string{hosts[i], hosts[(i+1+r.IntN(len(hosts)-1))%len(hosts)]}
			cut[link] = !cut[link]
			steps = append(steps, step{After: at, From: link[0], To: link[1], Cut: cut[link]})
		}
	}
	if k == duel || k == storm {
		pause := 600
		if k == storm {
			pause = 2000
		}
		for at := time.Duration(0); at < end; at += time.Duration(5+r.IntN(pause)) * time.Millisecond {
			steps = append(steps, step{After: at, Take: true, Both: r.IntN(3) == 0})
		}
		steps = append(steps, step{After: end, Take: true}) // leaves one client as the owner
	}
	slices.SortStableFunc(steps, func(a, b step) int { return cmp.Compare(a.After, b.After) })
	return steps
}

func (f fault) String() string {
	s := fmt.Sprintf("%-18s for %5.1fs", f.Kind, f.For.Seconds())
	for _, n := range f.Nodes {
		s += " " + n
	}
	if f.To != "" {
		s += " by " + f.To
	}
	if f.Zone != "" {
		s += " " + f.Zone
	}
	if f.Client != "" {
		s += " " + f.Client
	}
	if f.Jump != 0 {
		s += fmt.Sprintf(" by %v", f.Jump)
	}
	if n := len(f.Steps); n > 0 {
		s += fmt.Sprintf(" in %d steps", n)
	}
	if f.Kind == roughNetwork || f.Kind == storm {
		s += fmt.Sprintf(" loss %.1f%%, duplicates %.1f%%, reordered %.1f%%, delay %v to %v, late %v",
			f.Rough.Loss*100, f.Rough.Duplicate*100,
			f.Rough.Reorder*100, f.Rough.Delay, f.Rough.Delay+f.Rough.Jitter, f.Rough.Late)
	}
	return s
}

func (p *plan) print(w io.Writer) {
	fmt.Fprintf(w, "seed %d, %v: %d faults\n", p.Seed, p.Duration, len(p.Faults))
	for i, f := range p.Faults {
		fmt.Fprintf(w, "%3d  at %6.1fs  %v\n", i+1, f.At.Seconds(), f)
	}
}
