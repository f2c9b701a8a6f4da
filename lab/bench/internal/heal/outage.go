package heal

import (
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/lab/bench/zones"
	"github.com/btrlog/btrlog/lab/drills/torture/fabric"
)

// The writers are in zone a. Zone c is cut off first, and then node b1.
const (
	darkZone = "c"
	lostNode = "b1"
)

// placed is a kind of log in the outage.
type placed struct {
	name    string
	profile btrlog.Profile
	nodes   string
	// first and second say whether the profile promises to get through the two failures.
	first, second bool
}

var outageLogs = []placed{
	{"node", btrlog.SurviveNode, "b1 b2 b3", true, true},
	{"node-in-dark-zone", btrlog.SurviveNode, "c1 c2 c3", false, false},
	{"zone", btrlog.SurviveZone, "a1 b1 c1", true, false},
	{"zone-node", btrlog.SurviveZoneAndNode, "a1 a2 b1 b2 c1 c2", true, true},
	{"zone-node-cheap", btrlog.SurviveZoneAndNodeCheap, "b1 b2 c1 c2", true, true},
}

// Each kind has two logs. One writer goes on after the second failure. The other writer dies with
// the node, so its successor finds the log as the failures have left it.
const (
	goesOn = ".on"
	dies   = ".dies"
)

func (b *bench) outageJobs(suffix string) (jobs []job) {
	for _, p := range outageLogs {
		jobs = append(jobs, job{p.name + suffix,
			btrlog.LogOptions{Survive: p.profile, Nodes: strings.Fields(p.nodes)}, 16, b.every})
	}
	return jobs
}

// outage cuts off a zone, and then one more node. The nodes keep the default --replace-after, so
// the healer gives up no node in between.
func (b *bench) outage() (err error) {
	fmt.Printf("outage: 9 nodes in 3 zones, 2ms apart; zone %s is cut off, then node %s; both also lose the store\n",
		darkZone, lostNode)
	paths, err := newStorePaths(b.dir)
	if err != nil {
		return err
	}
	defer os.RemoveAll(string(paths))
	c, err := zones.Start(zones.Config{Binary: b.binary, Dir: b.dir, Zones: 3, NodesPerZone: 3,
		Between: 2 * time.Millisecond, Flags: func(h *fabric.Host) []string {
			return []string{"--host-id", h.Name, "--store", paths.url(h.Name)}
		}})
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, c.Stop()) }()
	var workers [3]worker
	for i := range workers {
		if workers[i], err = startWorker(c.Clients["a"].Launch, paths.url("clients"), "a"); err != nil {
			return err
		}
		defer workers[i].Kill()
	}
	first, second, err := b.failTwice(c, paths, workers[0], workers[1])
	if err != nil {
		return err
	}
	successor := workers[2]
	taken, err := successor.do(takeOver, second.acked())
	if err != nil {
		return err
	}
	b.judgeOutage(first, second, taken)

	// No disk was lost, so every profile must have all its records when the network is back.
	c.Heal()
	for _, h := range c.Hosts {
		if err := paths.point(h.Name, "."); err != nil {
			return err
		}
	}
	fmt.Print("after the outage: ")
	read, err := successor.do(takeOver, second.acked())
	if err == nil {
		b.requireRead(second, read)
	}
	return err
}

// failTwice runs the load through both failures, and returns the tallies of each half. It kills the
// writers in the end.
func (b *bench) failTwice(c *zones.Cluster, paths storePaths, on, doomed worker) (first, second tallies, err error) {
	onJobs, doomedJobs := b.outageJobs(goesOn), b.outageJobs(dies)
	both := func(v verb) tallies {
		all := tallies{}
		for w, jobs := range map[worker][]job{on: onJobs, doomed: doomedJobs} {
			if err == nil {
				var t tallies
				t, err = w.do(v, jobs)
				maps.Copy(all, t)
			}
		}
		return all
	}
	both(create)
	if both(keepBusy); err != nil {
		return nil, nil, err
	}
	time.Sleep(baseline)
	b.requireUnharmed("before the outage", both(report))
	c.CutZone(darkZone)
	for _, h := range c.Hosts {
		if h.Zone == darkZone {
			err = errors.Join(err, paths.cut(h.Name))
		}
	}
	time.Sleep(b.phase)
	if first = both(report); err != nil {
		return nil, nil, err
	}
	c.CutHost(c.Host(lostNode))
	err1 := paths.cut(lostNode)
	second, err2 := doomed.do(report, doomedJobs)
	doomed.Kill()
	time.Sleep(b.phase)
	rest, err3 := on.do(halt, onJobs)
	on.Kill()
	if err := errors.Join(err1, err2, err3); err != nil {
		return nil, nil, err
	}
	maps.Copy(second, rest)
	return first, second, nil
}

func (b *bench) judgeOutage(first, second, taken tallies) {
	const row = "%-16s %-18s %9v %7v %11v %7v  %-20s %s\n"
	fmt.Printf("%-35s %17s %19s  %s\n", "", "zone cut off", "one more node", "takeover, if the old writer")
	fmt.Printf(row, "profile", "nodes", "pause", "failed", "pause", "failed", "went on", "died with the node")
	for _, p := range outageLogs {
		half := tallies{goesOn: first[p.name+goesOn], dies: first[p.name+dies]}.sum()
		b.require(!p.first || half.Appends > 0 && half.Failed+half.Ended == 0 && half.Pause < b.phase,
			"%s: without the zone, %d of %d appends failed, and the longest pause was %v: %s",
			p.profile, half.Failed, half.Appends, ms(half.Pause), half.Error)
		var outcomes []string
		for _, log := range []string{p.name + goesOn, p.name + dies} {
			t := taken[log]
			outcome := fmt.Sprintf("%v, %d lost", ms(t.Opened), second[log].Acked-t.Read)
			if t.Opened == 0 {
				outcome = "unavailable"
			} else if t.Error != "" {
				outcome = "opened, then failed"
			}
			outcomes = append(outcomes, outcome)
			b.require(!p.second || t.Error == "" && t.Read == second[log].Acked,
				"the takeover of %s read back %d of %d records: %s", log, t.Read, second[log].Acked, t.Error)
		}
		on := second[p.name+goesOn]
		fmt.Printf(row, p.profile, p.nodes, ms(half.Pause), half.Failed, ms(on.Pause), on.Failed,
			outcomes[0], outcomes[1])
	}
	fmt.Println("Nothing is promised for the log in the dark zone, nor for the profile zone after the second failure.")
}

// storePaths is a directory with the object store, and one symbolic link for each of its users. A
// user loses the store when its link becomes a loop. Its requests then fail at once.
type storePaths string

func newStorePaths(parent string) (storePaths, error) {
	dir, err := os.MkdirTemp(parent, "btrlog-heal-")
	if err == nil {
		dir, err = filepath.Abs(dir) // it becomes part of a URL
	}
	return storePaths(dir), err
}

// url returns a user's URL of the store.
func (p storePaths) url(user string) string {
	_ = p.point(user, ".") // a failure shows when the link is cut
	return "file://" + filepath.Join(string(p), user, "store")
}

func (p storePaths) cut(user string) error { return p.point(user, user) }

// point changes a link atomically, so the store never appears to be empty.
func (p storePaths) point(user, target string) error {
	link := filepath.Join(string(p), user)
	if err := os.Symlink(target, link+".new"); err != nil {
		return err
	}
	return os.Rename(link+".new", link)
}
