package test

import (
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog/bindings/internal/rig"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/auth/authtest"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/process"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

var languages = strings.Fields("c cpp cpp-async rust rust-async python python-async java java-async")

// driver replaces "@" in commands and results by its language, which thus names its log.
type driver struct {
	rig.Driver
	t        *testing.T
	language string
}

func connect(t *testing.T, n nodes, language string, options ...string) driver {
	p, err := rig.Start(language)
	cluster.Must(t, err)
	t.Cleanup(func() {
		if !p.Exited() {
			if err := errors.Join(p.In.Close(), p.Wait()); err != nil || p.Stderr() != "" {
				t.Errorf("%s ended with %v, and printed: %s", language, err, p.Tail())
			}
		}
	})
	d := driver{p, t, language}
	d.do(strings.Join(append([]string{"connect timeout 60000ms nodes", n.list}, options...), " "))
	return d
}

func (d driver) named(text string) string { return strings.ReplaceAll(text, "@", d.language) }

func (d driver) try(command string) (string, rig.Failure) {
	d.t.Helper()
	result, err := d.Do(d.named(command))
	if f, ok := errors.AsType[*rig.Failure](err); ok {
		return result, *f
	}
	cluster.Must(d.t, err)
	return result, rig.Failure{}
}

// do runs steps such as "COMMAND", "COMMAND = RESULT", "COMMAND ~ PART" and "COMMAND ! KIND". It
// returns the last failure without its message.
func (d driver) do(steps ...string) (f rig.Failure) {
	d.t.Helper()
	for _, step := range steps {
		command, kind, _ := strings.Cut(d.named(step), " ! ")
		command, part, _ := strings.Cut(command, " ~ ")
		command, want, exact := strings.Cut(command, " = ")
		var got string
		if got, f = d.try(command); f.Kind != kind || exact && got != want || !strings.Contains(got+f.Message, part) {
			d.t.Fatalf("%s: %s: got %q and %#v", d.language, step, got, f)
		}
	}
	f.Message = ""
	return f
}

func each(t *testing.T, scenario func(t *testing.T, language string)) {
	for _, language := range languages {
		t.Run(language, func(t *testing.T) { scenario(t, language) })
	}
}

func TestRecordsPositionsAndTrims(t *testing.T) {
	n := startNodes(t, nil)
	each(t, func(t *testing.T, language string) {
		d := connect(t, n, language)
		d.do("writer @ ! notfound", "create @ windwo 1 ~ window ! invalid", "create @ flush_age soon ~ unit ! invalid",
			"create @ positions true", "create @ ! exists", "update @ retain_age 7200000ms",
			"info @ ~ retain_age=2h0m0s",
			"list @ = @", "nodes ~ name=n3", "writer @", "reader @", "tail = 0", "scan 0 0 = ",
			"append 0 60000 = 1", "batch 10 0 1400 8192 = 3", "append 8388600 60000 = 4", "batch 20 60000 0 70000 = 6",
			"append 8388609 60000 ! toolarge", "batch 19 60000 1 1 ! invalid", "sync 7 60000 ! invalid", "sync 6 60000",
			"committed = 6 20", "tail = 6", "read 1 = 0", "read 4 = 8388600", "read 7 ! notfound", "seek 11 = 5",
			"scan 0 0 = 1:0:0 2:10:1400 3:10:8192 4:10:8388600 5:20:0 6:20:70000", "scan 6 7 = 6:20:70000 ! notfound",
			"reopen", "state ~ epoch=2", "append 5 60000 = 7", "follow 6 2 = 6:20:70000 7:20:5",
			"metrics ~ # TYPE btrlog_client", "messages", "trim 3", "trim-position @ 20", "reader @")
		equal(t, d.do("scan 1 0 ! trimmed").To, 4)
		d.do("set-hold @ ~ name ! invalid", "set-hold @ name audit from_lsn 2 ! trimmed",
			"set-hold @ name audit from_lsn -1 ! invalid", "set-hold @ name audit log_id ab ! notfound",
			"set-hold @ name audit", "trim 6 ~ audit ! held", "delete @ ! held", "info @ ~ holds=audit:5",
			"set-hold @ name audit from_lsn 6 expiry 7200000ms stuck_after 3600000ms log_id "+
				n.info(t, language).ID.String())
		hold := n.info(t, language).Holds[0]
		equal(t, fmt.Sprint(hold.From, hold.Expiry, hold.StuckAfter), "6 2h0m0s 1h0m0s")
		d.do("release-hold @ name audit", "create @.2", "set-hold @.2 name a", "delete-held @.2", "info @.2 ! notfound")
		d.do("follow 0 1 = 5:20:0", "close", "append 1 0 ! closed", "delete @", "info @ ! notfound")
	})
}

func TestStandbysFencesAndKills(t *testing.T) {
	n := startNodes(t, nil)
	each(t, func(t *testing.T, language string) {
		old := connect(t, n, language, "opener first")
		standby := connect(t, n, language)
		old.do("create @", "writer @", "append 1 60000", "sync 1 60000", "heartbeat")
		standby.do("reader @", "writer @ if_silent_for 3600000ms ~ first ! writeractive")
		wait.For(t, "the writer is silent", func() bool {
			silence, f := standby.try("silence")
			return f.Kind == "" && rig.Numbers(silence)[0] > 4e8
		})
		standby.do("writer @ if_silent_for 1ms", "append 2 60000 = 2", "sync 2 60000")
		if _, f := old.try("append 9 60000"); f.Kind == "" {
			equal(t, old.do("sync 2 60000 ! fenced"),
				rig.Failure{Kind: "fenced", Unknown: true, From: 2, To: 2, Epoch: 1, Op: "sync", Log: language})
		}
		equal(t, old.do("heartbeat ! fenced", "trim 2 ! fenced", "append 9 60000 ! fenced").Unknown, false)
		standby.Kill()
		old.do("close ! fenced", "writer @", "committed = 2 0", "reader @", "scan 0 0 = 1:0:1 2:0:2")
	})
}

func TestUnknownOutcomesAndFullWindows(t *testing.T) {
	n := startNodes(t, nil)
	var all []driver
	for _, language := range languages {
		all = append(all, connect(t, n, language))
		all[len(all)-1].do("create @ window 3 positions true", "writer @", "reader @")
	}
	n.Nodes[2].Kill()
	for _, d := range all {
		d.do("append 1 60000 = 1", "sync 1 60000", "append 100000 60000 = 2", "sync 2 60000")
	}
	n.Nodes[1].Kill()
	for _, d := range all {
		d.do("append 3 60000 = 3", "batch 0 60000 4 5 = 5")
		equal(t, d.do("append 9 0 ! windowfull", "batch 0 0 9 9 ! windowfull", "append 9 120 ! unavailable").Unknown,
			false)
		var f rig.Failure
		wait.For(t, "both nodes are missed", func() bool {
			f = d.do("sync 5 0 ! unavailable", "sync 5 120 ! unavailable")
			return f.Missing == "n2,n3" || f.Missing == "n3,n2"
		})
		equal(t, f, rig.Failure{Kind: "unavailable", Unknown: true, Retryable: true, From: 3, To: 5, Epoch: 1,
			Op:  "sync",
			Log: d.language, Missing: f.Missing})
		if strings.HasPrefix(d.language, "python") {
			d.do("interrupted sync 5 3600000 = KeyboardInterrupt", "interrupted follow 9 1 = KeyboardInterrupt")
		}
	}
	n.Nodes[1].MustStart(t)
	for _, d := range all {
		d.do("append 6 60000 = 6", "sync 6 60000", "scan 3 0 = 3:0:3 4:0:4 5:0:5 6:0:6", "close")
	}
}

func TestCredentialsKeysAndQuotas(t *testing.T) {
	ca := authtest.New()
	keys := t.TempDir() + "/keys"
	n := startNodes(t, func(_ int, n *process.Node) { n.Flags = []string{"--credentials", ca.Node(t.TempDir(), n.ID)} })
	n.btrlog(t, "key", "new", keys)
	n.btrlog(t, "tenant", "set", "slow", "--appends", "20", "--store", n.StoreURL())
	token := func(g auth.Grant) string { return "credentials " + ca.Token(t.TempDir(), "test", g, time.Hour) }
	each(t, func(t *testing.T, language string) {
		own := token(auth.Grant{Prefix: language, Ops: auth.AnyOnLog})
		d := connect(t, n, language, own, "key_file", keys)
		d.do("create @", "writer @", "append 5000 60000", "close", "reader @", "read 1 = 5000", "keys nonsense ! key")
		equal(t, d.do("create other ! denied").Denied, true)
		again := "connect timeout 60000ms nodes " + n.list
		d.do(again+" ! denied", again+" "+own, "writer @ ! key", "reader @", "read 1 ! key")

		d.do(again+" "+token(auth.Grant{Tenant: "slow", Ops: auth.AnyOnLog}), "create slow.@", "writer slow.@")
		var f rig.Failure
		wait.For(t, "the quota is used up", func() bool {
			for i := 0; i < 5 && f.Kind == ""; i++ {
				_, f = d.try("append 1 0")
			}
			return f.Kind != ""
		})
		equal(t, f, rig.Failure{Kind: "overloaded", Retryable: true, RetryAfter: max(f.RetryAfter, 1), Op: "append",
			Log: "slow." + language, Message: f.Message})
		d.do("append 1 60000", "close")
	})
}

func TestHostsWithRuntimes(t *testing.T) {
	n := startNodes(t, nil)
	equal(t, run(t, rig.Command("guest.py", n.list)), "")
	for _, language := range []string{"java", "java-async"} {
		connect(t, n, language).do("create @ window 2", "writer @", "faults = 200 true")
	}
	d := connect(t, n, "rust-async")
	d.do("create @ window 2", "writer @", "abandon 50", "close", "reader @")
	for lsn := 1; lsn <= 50; lsn++ {
		d.do(fmt.Sprintf("read %d = %[1]d", lsn))
	}
}

func TestCtrlCSkipsNoRecord(t *testing.T) {
	n := startNodes(t, nil)
	connect(t, n, "c").do("create log", "writer log", "time 1 3000", "close")
	connect(t, n, "python").do("reader log", "restless-scan = 3000")
}

// The commands that end with "-later" need a new queue, and there is no descriptor for one.
func TestWaitsWithoutAQueue(t *testing.T) {
	n := startNodes(t, nil)
	for _, language := range []string{"rust", "python", "python-async", "java"} {
		t.Run(language, func(t *testing.T) {
			d := connect(t, n, language)
			d.do("create @", "create @ ! exists", "writer @", "append 1 60000")
			wait.For(t, "the record is committed", func() bool {
				progress, _ := d.try("committed")
				return progress == "1 0"
			})
			run(t, exec.Command("prlimit", fmt.Sprint("--pid=", d.Pid), "--nofile=3:"))
			equal(t, d.do("sync-later 1 ~ too many open files ! unavailable"),
				rig.Failure{Kind: "unavailable", Unknown: true, Retryable: true, To: 1, Op: "new queue"})
			equal(t, d.do("close-later ~ too many open files ! unavailable"),
				rig.Failure{Kind: "unavailable", Unknown: true, Op: "new queue"})
			d.do("heartbeat ! closed")
		})
	}
}
