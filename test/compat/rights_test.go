package compat

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/btrlog/btrlog/internal/auth/authtest"
	"github.com/btrlog/btrlog/internal/testkit/testport"
	"github.com/btrlog/btrlog/internal/testkit/violation"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/objstore"
	_ "github.com/btrlog/btrlog/objstore/localdir" // the nodes' store
)

// secured is a cluster that requires credentials, and a release. Each of that release's
// programs gets only the rights that its manual names.
type secured struct {
	*logs
	old    *tree
	store  objstore.Store
	broker string // the gateway's address
}

const (
	everyRight      = "read,append,create,trim,delete"
	withCredentials = "--credentials btrlog-ca/nodes/NODE"
)

func newSecured(t *testing.T) *secured { return newSecuredBy(t, last) }

func newSecuredBy(t *testing.T, old *tree) *secured {
	s := &secured{logs: newLogs(t), old: old}
	s.run(s.old.btrlog, "cert init")
	s.run(s.old.btrlog, "cert issue --node n1 --node n2 --node n3")
	return s
}

// serve lets the release found the cluster, because its programs refuse the level of a new one.
func (s *secured) serve(nodes *tree) *secured {
	s.up(s.old, withCredentials)
	if nodes != s.old {
		s.down(syscall.SIGTERM)
		s.up(nodes, withCredentials)
	}
	var err error
	s.store, err = objstore.Open(s.t.Context(), s.nodes.StoreURL())
	check(s.t, err)
	s.t.Cleanup(func() { check(s.t, s.store.Close()) })
	return s
}

// holder returns a credentials directory with these rights on all logs.
func (s *secured) holder(ops string) string {
	dir := s.path("holder-" + strings.ReplaceAll(ops, ",", "-"))
	if _, err := os.Stat(dir); err != nil {
		s.run(s.old.btrlog, "cert issue --client app --ops "+ops+" --out "+dir)
	}
	return dir
}

// with gives the following commands these rights.
func (s *secured) with(ops string) *secured {
	s.env = append(s.env, "BTRLOG_CREDENTIALS="+s.holder(ops))
	return s
}

// keys returns those of the store that have a prefix and contain a text.
func (s *secured) keys(prefix, text string) (keys []string) {
	for o, err := range objstore.All(s.t.Context(), s.store, prefix) {
		check(s.t, err)
		if strings.Contains(o.Key, text) {
			keys = append(keys, o.Key)
		}
	}
	return keys
}

// awaitRemoval repeats some work until one of the objects that a folder has now is gone.
func (s *secured) awaitRemoval(folder, text string, work func()) {
	first := s.keys(folder, text)
	atLeast(s.t, 1, len(first), "objects in "+folder)
	wait.For(s.t, "the removal of an object in "+folder, func() bool {
		work()
		now := s.keys(folder, text)
		return slices.ContainsFunc(first, func(key string) bool { return !slices.Contains(now, key) })
	})
}

func TestRightsOfClientsAndSigners(t *testing.T) {
	t.Parallel()
	s := newSecured(t).serve(head)
	old := s.old
	s.with("create").create(old, "", "orders")
	s.run(old.btrlog, "proof key audit.key")
	sign := func() {
		s.add(old, 300, "orders")
		s.run(old.btrlog, "proof sign --key audit.key orders")
	}
	s.with("read,append")
	sign()
	s.awaitRemoval("proofs/", ".p/", sign)
	s.with("read").run(old.btrlog, "proof verify --public-key audit.key.pub --checkpoint orders.checkpoint")

	s.with("trim").run(old.btrlog, "export --to lake --format jsonl --hold lake orders")
	s.trim(old, 100, "orders")
	s.with(everyRight).run(old.btrlog, "log copy orders twin")
	s.want["twin"] = s.want["orders"]
	s.with("read").readAll(old)
	s.with("delete").run(old.btrlog, "log delete --yes twin")
}

func TestRightsOfReceiversAndBackups(t *testing.T) {
	t.Parallel()
	s := newSecured(t).serve(head)
	old := s.old
	pg := newPostgres(s.shell)
	dsn, receiver := pg.protect(s.with("append,create").cluster, old)
	s.run(old.btrlog, "log set --flush-age 1s postgres") // retention waits for the archive
	pg.query("CREATE TABLE t AS SELECT generate_series(1, 5000) i")
	s.with("append").run(old.btrlog, "pg backup --fast "+dsn)
	first := s.keys("pg/", "Z-")

	// Without a receiver, a backup waits. It is interrupted there, with a part that is of no use.
	const resumable = "pg backup --fast --compress --resume "
	receiver.stop(syscall.SIGTERM)
	interrupted := s.start(old.btrlog, resumable+dsn)
	wait.For(t, "the backup to begin", func() bool { return len(s.keys("pg/", "salt.json")) > 0 })
	interrupted.stop(syscall.SIGTERM)
	unused := strings.Replace(s.keys("pg/", "salt.json")[0], "salt.json", strings.Repeat("0", 64), 1)
	_, err := s.store.Put(t.Context(), unused, []byte("part"), nil, objstore.Always())
	check(t, err)
	s.start(old.btrlog, "pg run "+dsn)
	s.run(old.btrlog, resumable+dsn)
	if len(s.keys(unused, "")) > 0 {
		t.Error("the resumed backup has not cleaned up")
	}

	// A job that may only append removes neither a backup nor its entry.
	before := s.keys("pg/", "Z-")
	refused := s.try("", old.btrlog, "pg backup --fast --keep 1 "+dsn)
	if refused.code == 0 || !strings.Contains(refused.stderr, "the operation trim") {
		t.Errorf("retention without the right to trim: exit code %d: %s", refused.code, refused.stderr)
	}
	listed := s.run(old.btrlog, "pg backup --list")
	for _, key := range before {
		if len(s.keys(key, "")) == 0 || !strings.Contains(listed, strings.Split(first[0], "/")[2]) {
			t.Fatalf("%s is gone, or the first backup is not among: %s", key, listed)
		}
	}

	s.with("append,trim").run(old.btrlog, "pg backup --fast --keep 1 "+dsn)
	if len(s.keys(first[0], "")) > 0 {
		t.Error("retention with the right to trim has kept the first backup")
	}
	s.with("read").run(old.btrlog, "pg restore copy --copy --no-start")
}

// This test needs root and FUSE. Its name lets .ci/compat leave it out.
func TestStoredMountWithItsRights(t *testing.T) {
	t.Parallel()
	s := newSecured(t).serve(head)
	old, mounted := s.old, s.path("mounted")
	t.Cleanup(func() { _ = syscall.Unmount(mounted, syscall.MNT_DETACH) }) // needed only after a failure
	session := func(log string, work func()) {
		d := s.start(old.btrlog, "mount --checkpoints --keep-for 1s --cache "+s.dir+" "+log+" "+mounted)
		check(t, d.Await(t.Context(), "the mount", func() bool {
			return strings.Contains(readFile(t, "/proc/self/mounts"), " "+mounted+" ")
		}))
		work()
		if code := d.stop(syscall.SIGTERM); code != 0 {
			t.Fatalf("the mount of %s: exit code %d", log, code)
		}
	}
	var want string
	rewrite := func() {
		s.turns++
		want = lines(fmt.Sprint("turn ", s.turns), 3000)
		check(t, os.WriteFile(mounted+"/file", []byte(want), 0o600))
		s.run(old.btrlog, "mount --checkpoint-now --wait "+mounted)
	}
	s.with("append,trim,create").run(old.btrlog, "log create --kind mount files")
	session("files", func() {
		rewrite()
		s.awaitRemoval("mount/", "-c", rewrite)
	})
	s.with("append,create").run(old.btrlog, "mount fork files fork")
	s.with("append,trim")
	session("fork", func() {
		if got := readFile(t, mounted, "file"); got != want {
			t.Error(violation.Errorf("the fork's file has %d bytes, want %d", len(got), len(want)))
		}
	})
	// The manual named no right to trim for this.
	s.with("append,delete").run(old.btrlog, "log delete --yes fork")
	s.run(old.btrlog, "log delete --yes files")
	if left := s.keys("mount/", ""); len(left) > 0 {
		t.Errorf("the deleted logs have left %q", left)
	}
}

// gateway starts one with a gateway's certificate, and waits until it listens.
func (s *secured) gateway(tr *tree) *daemon {
	port, release := testport.Reserve(s.t)
	s.t.Cleanup(release)
	s.broker = fmt.Sprint("127.0.0.1:", port)
	s.env = append(s.env, "BROKER="+s.broker)
	s.run(s.old.btrlog, "cert issue --gateway k1=127.0.0.1 --out k1")
	return s.restartGateway(tr)
}

// restartGateway starts it again, after it was stopped.
func (s *secured) restartGateway(tr *tree) *daemon {
	d := s.start(tr.btrlog, "kafka --credentials k1 --maintain-every 100ms --listen "+s.broker)
	check(s.t, d.Await(s.t.Context(), "the gateway", func() bool { return strings.Contains(d.Output(), "serves") }))
	return d
}

func TestRightsOfGateways(t *testing.T) {
	t.Parallel()
	s := newSecured(t).serve(head)
	s.gateway(s.old)
	s.with("admin").run(s.old.btrlog, "kafka user add billing --tenant acme")
	client := head.program(t, "integrations/kafka", "kafka")
	want := s.with("append,create").run(client, "write 0")
	wait.For(t, "a compacted part of the topic", func() bool { return len(s.keys("kafka/", "")) > 0 })
	s.awaitRemoval("kafka/", "", func() {
		s.turns++
		want += s.run(client, fmt.Sprint("write ", s.turns))
	})
	s.prints(want, client, "read")
}

func TestRightsOfMirrors(t *testing.T) {
	t.Parallel()
	home, far := newSecured(t).serve(head), newSecured(t).serve(head)
	old := home.old
	to := " --to-nodes " + strings.Join(far.nodes.Addresses(), ",") + " --to-credentials " + far.holder(everyRight)
	home.with(everyRight).create(old, "", "orders")
	home.run(old.btrlog, "proof key audit.key")
	sign := func() {
		home.add(old, 300, "orders")
		home.run(old.btrlog, "proof sign --key audit.key orders")
	}
	sign()
	mirror := home.with("read").start(old.btrlog, "mirror run --delay 100ms --scan-every 1s"+to)
	wait.For(t, "the copy's objects", func() bool { return len(far.keys("proofs/", "checkpoint")) > 0 })
	home.with(everyRight)
	far.awaitRemoval("proofs/", ".p/", sign)
	home.trim(old, 100, "orders")
	far.with("read")
	wait.For(t, "the trim of the copy", func() bool {
		return far.try("", old.btrlog, "log cat --lines orders").stdout == home.want["orders"]
	})
	mirror.stop(syscall.SIGTERM)

	home.with("read,append,trim,delete").run(old.btrlog, "mirror switch orders"+to)
	far.want = home.want
	far.with("append").add(old, 10, "orders")
	far.readAll(old)
}

func TestThisCheckoutWithSecureNodesOfTheLastRelease(t *testing.T) {
	t.Parallel()
	const issuer, key = "https://issuer.example", authtest.IssuerKey("key")
	s := newSecured(t)
	for _, node := range []string{"n1", "n2", "n3"} {
		dir := s.path("btrlog-ca/nodes/" + node)
		authtest.Write(dir, "keys.jwks", authtest.KeySet(key))
		authtest.Write(dir, "issuers.json", fmt.Appendf(nil, `[{"issuer": %q, "algorithm": "EdDSA",
			"keys": "keys.jwks", "rules": [{"subject": "app", "ops": "admin"}]}]`, issuer))
	}
	s.serve(s.old).gateway(head)
	authtest.Write(s.holder("read"), "token", []byte(key.Token(issuer))) // it takes precedence
	s.with("read").create(head, "", "orders")
	s.add(head, 10, "orders")
	s.trim(head, 5, "orders")
	s.readAll(head)
	s.run(head.btrlog, "log discard --from 9 --yes orders")
	s.run(head.btrlog, "log delete --yes orders")
	s.with("admin").run(head.btrlog, "kafka user add billing --tenant acme")
	users := s.run(s.old.btrlog, "kafka user list")
	if !strings.Contains(users, "billing") {
		t.Errorf("the release finds the users %s", users)
	}
}
