package test

import (
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/btrlog/btrlog/bindings/internal/rig"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/recipe"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/process"
)

var mishaps = flag.Int("mishaps", 5, "faults that each framework meets; five include every kind")

// framework starts the recipe of a README, with more parameters.
type framework struct {
	journal string
	// The parameters are in the recipe's own notation.
	writer, standby, replica string
	command                  func(t *testing.T, nodes, parameters string) []string
}

func pythonFramework(journal, marker string) framework {
	return framework{
		journal: journal,
		writer:  "log_timeout=60",
		standby: `standby=True, takeover_after=3, history="1h", log_timeout=2`,
		replica: "follow=True, log_timeout=2",
		command: func(t *testing.T, nodes, parameters string) []string {
			text := recipe.Take(t, "bindings/python/README.md", marker,
				`"127.0.0.1:4460"`, fmt.Sprintf("%q, %s", nodes, parameters))
			return []string{rig.Built("tools/bin/python"), rig.Built("programs/framework_host.py"), saved(t, text)}
		},
	}
}

var nodeFramework = framework{
	journal: "WAL",
	writer:  "timeout=1m",
	standby: "standby=true&takeover_after=3s&history=1h&timeout=2s",
	replica: "mode=ro&follow=true&timeout=2s",
	command: func(t *testing.T, nodes, parameters string) []string {
		text := recipe.Take(t, "bindings/sqlite/README.md", "SQLITE_USE_URI", "127.0.0.1:4460", nodes+"&"+parameters,
			"libbtrlog/lib/btrlog_sqlite", rig.Library("btrlog_sqlite"))
		start, _, _ := strings.Cut(text, "db.exec(")
		return []string{"node", saved(t, start+source(t, "test/programs/framework_host.js"))}
	},
}

var frameworks = map[string]framework{
	"SQLAlchemy":     pythonFramework("WAL", "create_engine"),
	"Django":         pythonFramework("DELETE", "DATABASES"),
	"better-sqlite3": nodeFramework,
}

func saved(t *testing.T, text string) string {
	file := t.TempDir() + "/recipe"
	cluster.Must(t, os.WriteFile(file, []byte(text), 0o644))
	return file
}

// webHost is a process with a small disk and a clock of its own.
type webHost struct {
	sqlDriver
	clock skewedClock
}

func (f framework) start(t *testing.T, n nodes, parameters string) webHost {
	const onOwnDisk = `mount -t tmpfs -o size=24m none . && cd "$PWD" && exec "$@"`
	cmd := exec.Command("unshare", "--map-root-user", "--mount", "sh", "-c", onOwnDisk, "sh")
	cmd.Args = append(cmd.Args, f.command(t, n.list, parameters)...)
	cmd.Dir = t.TempDir()
	cmd.Env = process.Environ("NODE_PATH=" + rig.Built("node/node_modules"))
	h := webHost{clock: giveOwnClock(t, cmd)}
	h.sqlDriver = sqlDriver{Process: process.Options{Pipes: true}.MustStart(t, cmd), t: t}
	h.persist("0 SELECT btrlog_role()")
	return h
}

func (h webHost) fillDisk() (empty func()) {
	filler := fmt.Sprintf("/proc/%d/cwd/filler", h.Cmd.Process.Pid)
	if err := os.WriteFile(filler, make([]byte, 24<<20), 0o644); !errors.Is(err, syscall.ENOSPC) {
		h.t.Fatalf("the disk is not full: %v", err)
	}
	return func() { cluster.Must(h.t, os.Remove(filler)) }
}

// shop is a writer, a standby and a replica, with a ledger of what they have acknowledged.
type shop struct {
	t      *testing.T
	nodes  nodes
	random *rand.Rand
	hosts  []webHost // the replica is the last
	orders int       // that were tried
	acked  []order
}

type order struct {
	number         int
	began, ackedAt time.Time
}

// sell offers an order to each host that may write, and returns the one that has taken it.
func (s *shop) sell() (writer int, sold bool) {
	for i, h := range s.hosts[:2] {
		s.orders++
		began := time.Now()
		// The orders fill new pages, and the ballast makes the log ready for trims.
		if h.try(fmt.Sprintf("0 INSERT INTO orders VALUES(%d, randomblob(9000))", s.orders)) == "ok " {
			s.acked = append(s.acked, order{number: s.orders, began: began, ackedAt: time.Now()})
			h.try("0 " + ballast)
			return i, true
		}
	}
	return 0, false
}

func (s *shop) ledger(orders []order) (query, want string) {
	numbers := []string{"0"}
	for _, o := range orders {
		numbers = append(numbers, fmt.Sprint(o.number))
	}
	return "SELECT count(*) FROM orders WHERE n IN (" + strings.Join(numbers, ",") + ")", fmt.Sprint(len(orders))
}

// awaitService returns the writer, once it has taken an order and all hosts show the whole ledger.
func (s *shop) awaitService() webHost {
	var writer int
	wait.For(s.t, "an order to be taken", func() (sold bool) {
		writer, sold = s.sell()
		return sold
	})
	query, want := s.ledger(s.acked)
	for _, h := range s.hosts {
		h.await(want, "0 "+query)
	}
	return s.hosts[writer]
}

// mishap returns when the fault has ended. Requests go on during it.
type mishap struct {
	name  string
	cause func(s *shop, writer webHost)
}

func (s *shop) sellSome() {
	for range 2 + s.random.IntN(4) {
		s.sell()
	}
}

var allMishaps = []mishap{
	{"the nodes stall", func(s *shop, _ webHost) {
		s.nodes.Signal(syscall.SIGSTOP)
		s.sellSome()
		s.nodes.Signal(syscall.SIGCONT)
	}},
	{"two nodes restart", func(s *shop, _ webHost) {
		first := s.random.IntN(2)
		for _, node := range s.nodes.Nodes[first : first+2] {
			node.Kill()
		}
		s.sellSome()
		for _, node := range s.nodes.Nodes[first : first+2] {
			node.MustStart(s.t)
		}
	}},
	{"the writer stalls", func(s *shop, writer webHost) {
		other := s.hosts[0]
		if other.Process == writer.Process {
			other = s.hosts[1]
		}
		writer.Pause()
		other.await("writer", "0 SELECT btrlog_role()")
		writer.Resume()
	}},
	{"disks are full", func(s *shop, writer webHost) {
		for _, h := range s.hosts {
			if h.Process != writer.Process || s.random.IntN(2) == 0 {
				defer h.fillDisk()()
			}
		}
		s.sellSome()
	}},
	{"clocks jump", func(s *shop, _ webHost) {
		for _, h := range s.hosts {
			h.clock.set(time.Duration(1-2*s.random.IntN(2)) * month)
			defer h.clock.set(0)
		}
		for range 4 {
			s.sellSome()
		}
	}},
}

func TestSQLiteFrameworksOutlastMishaps(t *testing.T) {
	t.Parallel()
	for name, f := range frameworks {
		t.Run(name, func(t *testing.T) {
			s := &shop{t: t, nodes: startNodes(t, nil), random: rand.New(rand.NewPCG(*seed, uint64(len(name))))}
			s.nodes.createHurried(t, "shop")
			first := f.start(t, s.nodes, f.standby)
			first.persist("0 PRAGMA journal_mode = "+f.journal, "0 CREATE TABLE IF NOT EXISTS ballast(b)",
				"0 CREATE TABLE IF NOT EXISTS orders(n PRIMARY KEY, b)")
			s.hosts = []webHost{first, f.start(t, s.nodes, f.standby), f.start(t, s.nodes, f.replica)}

			writer := s.awaitService()
			var kinds []int
			longest := map[string]time.Duration{}
			for i := range *mishaps {
				if i%len(allMishaps) == 0 {
					kinds = s.random.Perm(len(allMishaps))
				}
				m := allMishaps[kinds[i%len(kinds)]]
				m.cause(s, writer)
				ended := time.Now()
				writer = s.awaitService()
				longest[m.name] = max(longest[m.name], time.Since(ended).Round(100*time.Millisecond))
			}
			t.Logf("seed %d: %d orders; the longest times until all served again: %v", *seed, len(s.acked), longest)
			s.checkHistory()
		})
	}
}

// A host that has lost the log must neither acknowledge a commit nor take the log back.
func TestSQLiteFrameworksStayFenced(t *testing.T) {
	t.Parallel()
	for name, f := range frameworks {
		t.Run(name, func(t *testing.T) {
			n := startNodes(t, nil)
			n.createSQLite(t, "shop")
			old := f.start(t, n, f.writer)
			old.do("0 CREATE TABLE t(x)")
			next := f.start(t, n, f.writer)
			for range 3 {
				old.refuses("", "0 INSERT INTO t VALUES(1) RETURNING x")
				equal(t, next.do("0 INSERT INTO t VALUES(2) RETURNING x"), "2")
			}
			equal(t, next.do("0 "+sumOfT), "6")
		})
	}
}

// checkHistory restores some past states by their times. Those of commits under a wrong clock come
// from the nodes, and may be a second early.
func (s *shop) checkHistory() {
	equal(s.t, s.nodes.info(s.t, "shop").TrimBefore, 1)
	for i := 0; i < len(s.acked); i += 1 + len(s.acked)/5 {
		at := s.acked[i].ackedAt
		var later []order
		for _, o := range s.acked[i:] {
			if o.began.Sub(at) > 5*time.Second {
				later = append(later, o)
			}
		}
		had, want := s.ledger(s.acked[:i+1])
		lacked, _ := s.ledger(later)
		equal(s.t, s.nodes.restored(s.t, "shop", had+";"+lacked, "--at", rfc3339(at)), want+"\n0")
	}
	query, want := s.ledger(s.acked)
	equal(s.t, s.nodes.restored(s.t, "shop", query), want)
}
