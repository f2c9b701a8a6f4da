package test

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/bindings/internal/rig"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/auth/authtest"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/process"
)

var languages = strings.Fields("c cpp cpp-async rust rust-async python python-async " +
	"java java-async java17 java21 java21-async")

func each(t *testing.T, scenario func(t *testing.T, language string)) {
	for _, language := range languages {
		t.Run(language, func(t *testing.T) { scenario(t, language) })
	}
}

func TestRecordsPositionsAndTrims(t *testing.T) {
	n := startNodes(t, nil)
	each(t, func(t *testing.T, language string) {
		d := connect(t, n, language)
		createsAndDescribes(d)
		appendsAndReads(d)
		trimsAndHolds(t, n, d)

		d.yields("follow 0 1", record{lsn: 5, position: 20, size: 0})
		d.do("close")
		d.fails(appendBytes(1, noWait), "closed")
		d.do("delete @")
		d.fails("info @", "notfound")
	})
}

func createsAndDescribes(d driver) {
	d.fails("writer @", "notfound")
	d.fails("create @ windwo 1", "invalid", "window") // the error names the option that was meant
	d.fails("create @ flush_age soon", "invalid", "unit")
	d.do("create @ positions true")
	d.fails("create @", "exists")
	d.do("update @ retain_age 7200000ms")
	if strings.HasPrefix(d.language, "python") {
		d.mentions("info @", "retain_age=7200.0")
	} else {
		d.mentions("info @", "retain_age=2h0m0s")
	}
	d.returns("list @", "the list of logs", "@")
	d.mentions("nodes", "name=n3")
}

// appendsAndReads leaves seven records in the empty log, and a writer and a reader open.
func appendsAndReads(d driver) {
	const largest = btrlog.MaxRecordBytes - 8 // the position takes the rest
	d.do("writer @", "reader @")
	d.returnsLSN("tail", 0)
	d.yields("scan 0 0")

	d.returnsLSN(appendBytes(0, patiently), 1)
	d.returnsLSN(appendBatch(batch{position: 10, sizes: [2]int{1400, 8192}}, noWait), 3)
	d.returnsLSN(appendBytes(largest, patiently), 4)
	d.returnsLSN(appendBatch(batch{position: 20, sizes: [2]int{0, 70000}}, patiently), 6)
	d.fails(appendBytes(btrlog.MaxRecordBytes+1, patiently), "toolarge")
	d.fails(appendBatch(batch{position: 19, sizes: [2]int{1, 1}}, patiently), "invalid") // positions never fall
	d.fails(syncTo(7, patiently), "invalid")                                             // nothing has that LSN yet
	d.do(syncTo(6, patiently))
	d.hasCommitted(6, 20)

	d.returnsLSN("tail", 6)
	d.reads(1, 0)
	d.reads(4, largest)
	d.fails("read 7", "notfound")
	d.returnsLSN("seek 11", 5)
	sixth := record{lsn: 6, position: 20, size: 70000}
	d.yields("scan 0 0",
		record{lsn: 1, position: 0, size: 0},
		record{lsn: 2, position: 10, size: 1400},
		record{lsn: 3, position: 10, size: 8192},
		record{lsn: 4, position: 10, size: largest},
		record{lsn: 5, position: 20, size: 0},
		sixth)
	d.yieldsAndFails("scan 6 7", "notfound", sixth)
	for _, end := range []string{"0", "9223372036854775807"} {
		d.yields("backward 5 "+end, sixth, record{lsn: 5, position: 20, size: 0})
	}

	d.do("reopen")
	d.mentions("state", "epoch=2")
	d.returnsLSN(appendBytes(5, patiently), 7)
	d.yields("follow 6 2", sixth, record{lsn: 7, position: 20, size: 5})
	d.mentions("metrics", "# TYPE btrlog_client")
	d.do("messages")
}

// trimsAndHolds leaves the log with LSN 5 as its first, and without a hold.
func trimsAndHolds(t *testing.T, n nodes, d driver) {
	d.do("trim 3", "trim-position @ 20", "reader @")
	if f := d.fails("scan 1 0", "trimmed"); f.To != 4 {
		t.Fatalf("want the error to say that the records up to LSN 4 are trimmed, got %+v", f)
	}

	d.fails("set-hold @", "invalid", "name")
	d.fails("set-hold @ name audit from_lsn 2", "trimmed")
	d.fails("set-hold @ name audit from_lsn -1", "invalid")
	d.fails("set-hold @ name audit log_id ab", "notfound")
	d.do("set-hold @ name audit")
	d.fails("trim 6", "held", "audit")
	d.fails("delete @", "held")
	d.mentions("info @", "holds=audit:5")

	id := n.info(t, d.language).ID.String()
	d.do("set-hold @ name audit from_lsn 6 expiry 7200000ms stuck_after 3600000ms log_id " + id)
	hold := n.info(t, d.language).Holds[0]
	if hold.From != 6 || hold.Expiry != 2*time.Hour || hold.StuckAfter != time.Hour {
		t.Fatalf("want a hold from LSN 6 that expires after 2h and is stuck after 1h, got %+v", hold)
	}
	d.do("release-hold @ name audit")

	d.do("create @.2", "set-hold @.2 name a", "delete-held @.2")
	d.fails("info @.2", "notfound")
}

func TestStandbysFencesAndKills(t *testing.T) {
	n := startNodes(t, nil)
	each(t, func(t *testing.T, language string) {
		old := connect(t, n, language, "opener first")
		standby := connect(t, n, language)
		old.do("create @", "writer @", appendBytes(1, patiently), syncTo(1, patiently), "heartbeat")
		standby.do("reader @")
		standby.fails("writer @ if_silent_for 3600000ms", "writeractive", "first")
		wait.For(t, "the writer is silent", func() bool {
			silence, f := standby.try("silence")
			return f.Kind == "" && rig.Numbers(silence)[0] > 4e8
		})
		standby.do("writer @ if_silent_for 1ms")
		standby.returnsLSN(appendBytes(2, patiently), 2)
		standby.do(syncTo(2, patiently))

		// The old writer may learn of the fence only through its next record.
		if _, f := old.try(appendBytes(9, patiently)); f.Kind == "" {
			equal(t, old.fails(syncTo(2, patiently), "fenced"),
				rig.Failure{Kind: "fenced", Unknown: true, From: 2, To: 2, Epoch: 1, Op: "sync", Log: language})
		}
		old.fails("heartbeat", "fenced")
		old.fails("trim 2", "fenced")
		if f := old.fails(appendBytes(9, patiently), "fenced"); f.Unknown {
			t.Fatalf("want an append after a known fence to have no effect for certain, got %+v", f)
		}

		standby.Kill()
		old.fails("close", "fenced")
		old.do("writer @")
		old.hasCommitted(2, 0)
		old.do("reader @")
		old.yields("scan 0 0", record{lsn: 1, size: 1}, record{lsn: 2, size: 2})
	})
}

func TestGenerations(t *testing.T) {
	n := startNodes(t, nil)
	each(t, func(t *testing.T, language string) {
		const highest = "18446744073709551615"
		owner := connect(t, n, language)
		other := connect(t, n, language)
		owner.do("create @", "writer @ generation 2")
		other.fails("writer @ generation 1", "fenced", "replaced by generation 2")
		other.fails("writer @", "invalid", "force")
		other.fails("writer @ generation -1", "invalid", "not negative")
		owner.do(appendBytes(1, patiently), syncTo(1, patiently))

		other.do("writer @ force true", appendBytes(2, patiently), syncTo(2, patiently))
		other.mentions("info @", "generation=2")
		other.do("writer @ generation " + highest)
		other.mentions("info @", "generation="+highest)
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
		d.returnsLSN(appendBytes(1, patiently), 1)
		d.do(syncTo(1, patiently))
		d.returnsLSN(appendBytes(100000, patiently), 2)
		d.do(syncTo(2, patiently))
	}
	n.Nodes[1].Kill()
	for _, d := range all {
		// Without a quorum, these three records fill the window.
		d.returnsLSN(appendBytes(3, patiently), 3)
		d.returnsLSN(appendBatch(batch{sizes: [2]int{4, 5}}, patiently), 5)
		d.fails(appendBytes(9, noWait), "windowfull")
		d.fails(appendBatch(batch{sizes: [2]int{9, 9}}, noWait), "windowfull")
		if f := d.fails(appendBytes(9, briefly), "unavailable"); f.Unknown {
			t.Fatalf("%s: want an append that found no room to have no effect for certain, got %+v", d.language, f)
		}
		var f rig.Failure
		wait.For(t, "both nodes are missed", func() bool {
			d.fails(syncTo(5, noWait), "unavailable")
			f = d.fails(syncTo(5, briefly), "unavailable")
			return f.Missing == "n2,n3" || f.Missing == "n3,n2"
		})
		equal(t, f, rig.Failure{Kind: "unavailable", Unknown: true, Retryable: true, From: 3, To: 5, Epoch: 1,
			Op: "sync", Log: d.language, Missing: f.Missing})
		if strings.HasPrefix(d.language, "python") {
			d.returns("interrupted "+syncTo(5, time.Hour), "the exception after Ctrl-C", "KeyboardInterrupt")
			d.returns("interrupted follow 9 1", "the exception after Ctrl-C", "KeyboardInterrupt")
		}
	}
	n.Nodes[1].MustStart(t)
	for _, d := range all {
		d.returnsLSN(appendBytes(6, patiently), 6)
		d.do(syncTo(6, patiently))
		d.yields("scan 3 0",
			record{lsn: 3, size: 3}, record{lsn: 4, size: 4}, record{lsn: 5, size: 5}, record{lsn: 6, size: 6})
		d.do("close")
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
		d.do("create @", "writer @", appendBytes(5000, patiently), "close", "reader @")
		d.reads(1, 5000)
		d.fails("keys nonsense", "key")
		if f := d.fails("create other", "denied"); !f.Denied {
			t.Fatalf("want the error's flag Denied for a log outside the grant, got %+v", f)
		}

		again := "connect timeout 60000ms nodes " + n.list
		d.fails(again, "denied") // without credentials
		d.do(again + " " + own)  // without keys
		d.fails("writer @", "key")
		d.do("reader @")
		d.fails("read 1", "key")

		d.do(again+" "+token(auth.Grant{Tenant: "slow", Ops: auth.AnyOnLog}), "create slow.@", "writer slow.@")
		var f rig.Failure
		wait.For(t, "the quota is used up", func() bool {
			for i := 0; i < 5 && f.Kind == ""; i++ {
				_, f = d.try(appendBytes(1, noWait))
			}
			return f.Kind != ""
		})
		equal(t, f, rig.Failure{Kind: "overloaded", Retryable: true, RetryAfter: max(f.RetryAfter, 1), Op: "append",
			Log: "slow." + language, Message: f.Message})
		d.do(appendBytes(1, patiently), "close")
	})
}

func TestHostsWithRuntimes(t *testing.T) {
	n := startNodes(t, nil)
	equal(t, run(t, rig.Command("guest.py", n.list)), "")
	for _, language := range append([]string{"java-async", "java21-async"}, javas...) {
		d := connect(t, n, language)
		d.do("create @ window 2", "writer @")
		d.returns("faults", "the number of faults that Java has caught, and whether its appends kept their order",
			"200 true")
	}
	d := connect(t, n, "rust-async")
	d.do("create @ window 2", "writer @", "abandon 50", "close", "reader @")
	for lsn := 1; lsn <= 50; lsn++ {
		d.reads(lsn, lsn) // the size of each abandoned append is its number
	}
}

func TestCtrlCSkipsNoRecord(t *testing.T) {
	n := startNodes(t, nil)
	connect(t, n, "c").do("create log", "writer log", "time 1 3000", "close")
	d := connect(t, n, "python")
	d.do("reader log")
	d.returns("restless-scan", "the number of records in every interrupted scan", 3000)
}

// The commands that end with "-later" need a new queue, and there is no descriptor for one.
func TestWaitsWithoutAQueue(t *testing.T) {
	n := startNodes(t, nil)
	for _, language := range append([]string{"rust", "python", "python-async"}, javas...) {
		t.Run(language, func(t *testing.T) {
			d := connect(t, n, language)
			d.do("create @")
			d.fails("create @", "exists")
			d.do("writer @", appendBytes(1, patiently))
			wait.For(t, "the record is committed", func() bool {
				progress, _ := d.try("committed")
				return progress == "1 0"
			})
			run(t, exec.Command("prlimit", fmt.Sprint("--pid=", d.Pid), "--nofile=3:"))
			equal(t, d.fails("sync-later 1", "unavailable", "too many open files"),
				rig.Failure{Kind: "unavailable", Unknown: true, Retryable: true, To: 1, Op: "new queue"})
			equal(t, d.fails("close-later", "unavailable", "too many open files"),
				rig.Failure{Kind: "unavailable", Unknown: true, Op: "new queue"})
			d.fails("heartbeat", "closed")
		})
	}
}
