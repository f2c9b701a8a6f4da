//go:build disks

package disks

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/build"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/lab/rig/process"
)

var binary string

func TestMain(m *testing.M) {
	defer build.Cleanup()
	var err error
	if binary, err = build.Program(build.Small); err != nil {
		_, _ = fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	m.Run()
}

// site is three nodes. The first has two directories, and one of them is on a file system of its
// own, the bad disk.
type site struct {
	t      *testing.T
	nodes  *process.Group
	n1     *process.Node
	client *btrlog.Client

	mount    string // of the bad disk
	badDir   string
	badShard int
}

func run(t *testing.T, program string, args ...string) {
	t.Helper()
	if out, err := exec.Command(program, args...).CombinedOutput(); err != nil {
		t.Fatalf("%s %s: %v\n%s", program, strings.Join(args, " "), err, out)
	}
}

// newSite starts a site in which the given shard of n1 is on the bad disk. Shard 0 shares its
// directory with the node's own files, and its port with new clients.
func newSite(t *testing.T, badShard int) *site {
	t.Parallel()
	root := t.TempDir()
	s := &site{t: t, mount: filepath.Join(root, "disk"), badShard: badShard}
	s.badDir = filepath.Join(s.mount, "data")
	image := filepath.Join(root, "disk.img")
	cluster.Must(t, os.Mkdir(s.mount, 0o755))
	run(t, "mkfs.ext4", "-q", "-m0", image, "150M")
	run(t, "mount", "-o", "loop", image, s.mount)
	t.Cleanup(func() { _ = exec.Command("umount", "--lazy", s.mount).Run() }) // a test may have done so

	dirs := []string{filepath.Join(root, "sound"), filepath.Join(root, "sound")}
	dirs[badShard] = s.badDir
	s.nodes = &process.Group{Program: binary, Dir: root, Flags: []string{"--segment-file", "20MiB"}}
	s.nodes.Configure = func(i int, n *process.Node) {
		n.Flags = append(n.Flags, "--host-id", n.ID)
		if i == 0 {
			n.Dir = dirs[0]
			n.Flags = append(n.Flags, "--extra-dir", dirs[1], "--balance-every=-1s")
		}
	}
	s.nodes.MustStart(t, 3)
	s.n1 = s.nodes.Nodes[0]
	s.client = s.connect()
	return s
}

func (s *site) connect() *btrlog.Client {
	client, err := btrlog.Connect(cluster.Patient(s.t), btrlog.Config{Nodes: s.nodes.Addresses(), Timeout: time.Minute})
	cluster.Must(s.t, err)
	s.t.Cleanup(func() { _ = client.Close() }) // the nodes may be gone
	return client
}

// freeze makes every write to the bad disk wait, until the returned function is called or the test
// ends.
func (s *site) freeze() (thaw func()) {
	run(s.t, "fsfreeze", "--freeze", s.mount)
	thaw = sync.OnceFunc(func() { run(s.t, "fsfreeze", "--unfreeze", s.mount) })
	s.t.Cleanup(thaw)
	return thaw
}

// fill takes every free block of the bad disk, as another program might.
func (s *site) fill() {
	junk, err := os.OpenFile(filepath.Join(s.mount, "junk"), os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600)
	cluster.Must(s.t, err)
	defer func() { _ = junk.Close() }() // its content does not matter
	for _, size := range []int{1 << 20, 1 << 10, 1 << 10} {
		for block := make([]byte, size); ; {
			if _, err := junk.Write(block); err != nil {
				break
			}
		}
		_ = junk.Sync() // this may free blocks that were only reserved
	}
}

// logOn creates a log that n1 keeps in the given shard, and commits ten records to it.
func (s *site) logOn(shard int, prefix string, options btrlog.LogOptions) *btrlog.Writer {
	for i := 0; ; i++ {
		name := fmt.Sprint(prefix, i)
		_, err := s.client.Create(cluster.Patient(s.t), name, options)
		cluster.Must(s.t, err)
		w, err := s.client.OpenWriter(cluster.Patient(s.t), name, btrlog.WriterOptions{})
		cluster.Must(s.t, err)
		at := -1
		wait.For(s.t, "n1 knows "+name, func() bool {
			at = s.shardOf(name)
			return at >= 0
		})
		if at == shard {
			cluster.Fill(s.t, w, 10)
			return w
		}
		cluster.Must(s.t, s.client.Delete(cluster.Patient(s.t), name))
	}
}

func (s *site) get(path string) []byte {
	resp, err := http.Get("http://" + s.n1.Address + path)
	cluster.Must(s.t, err)
	defer func() { _ = resp.Body.Close() }() // it was only read
	var body bytes.Buffer
	_, err = body.ReadFrom(resp.Body)
	cluster.Must(s.t, err)
	return body.Bytes()
}

// shardOf returns the shard in which n1 keeps a log, or -1.
func (s *site) shardOf(log string) int {
	var status struct {
		Shards []struct{ Logs []struct{ Name string } } `json:"shard_status"`
	}
	cluster.Must(s.t, json.Unmarshal(s.get("/btrlog/v1/status"), &status))
	for i, shard := range status.Shards {
		for _, l := range shard.Logs {
			if l.Name == log {
				return i
			}
		}
	}
	return -1
}

// uploads returns how many segments n1 has written to the object store.
func (s *site) uploads() float64 {
	const series = `btrlog_node_flushes_total{outcome="written"} `
	for lines := bufio.NewScanner(bytes.NewReader(s.get("/metrics"))); lines.Scan(); {
		if text, ok := strings.CutPrefix(lines.Text(), series); ok {
			n, err := strconv.ParseFloat(text, 64)
			cluster.Must(s.t, err)
			return n
		}
	}
	return 0
}

// btrlog runs a command against the site, and returns its output and whether it has succeeded.
func (s *site) btrlog(args ...string) (string, bool) {
	cmd := exec.Command(binary, args...)
	cmd.Env = process.Environ("BTRLOG_NODES=" + strings.Join(s.nodes.Addresses(), ","))
	out, err := cmd.CombinedOutput()
	return string(out), err == nil
}

// awaitStatus waits until 'cluster status --check' fails, and its output has all the given texts.
func (s *site) awaitStatus(texts ...string) {
	s.t.Helper()
	wait.Until(s.t, wait.Patience, func() string {
		out, ok := s.btrlog("cluster", "status", "--check")
		for _, text := range texts {
			if ok || !strings.Contains(out, text) {
				pause(s.t.Context())
				return fmt.Sprintf("a failing status that says %q:\n%s", text, out)
			}
		}
		return ""
	})
}

// awaitGreen waits until 'cluster status --check' succeeds.
func (s *site) awaitGreen() {
	s.t.Helper()
	wait.Until(s.t, wait.Patience, func() string {
		out, ok := s.btrlog("cluster", "status", "--check")
		if ok {
			return ""
		}
		pause(s.t.Context())
		return "a status without findings:\n" + out
	})
}

// pause keeps a loop that starts processes or appends from taking a whole CPU.
func pause(ctx context.Context) {
	select {
	case <-ctx.Done():
	case <-time.After(250 * time.Millisecond):
	}
}

// load appends a record of 32 KiB every quarter of a second, until the returned function is called.
// That function returns the longest time in which no commit, and no upload of n1, was made.
func (s *site) load(w *btrlog.Writer) (stop func() (commits, uploads time.Duration)) {
	ctx, cancel := context.WithCancel(s.t.Context())
	var commitGap, uploadGap time.Duration
	done := make(chan struct{})
	go func() {
		defer close(done)
		committedAt := time.Now()
		uploadedAt := time.Now()
		uploaded := s.uploads()
		for ; ctx.Err() == nil; pause(ctx) {
			lsn, err := w.Append(ctx, make([]byte, 32<<10))
			if err == nil {
				err = w.Sync(ctx, lsn)
			}
			if err != nil && ctx.Err() == nil {
				s.t.Errorf("an append to %s has failed: %v", w.Info().Log, err)
				return
			}
			commitGap = max(commitGap, time.Since(committedAt))
			committedAt = time.Now()
			uploadGap = max(uploadGap, time.Since(uploadedAt))
			if now := s.uploads(); now > uploaded {
				uploaded = now
				uploadedAt = time.Now()
			}
		}
	}()
	stop = func() (time.Duration, time.Duration) {
		cancel()
		<-done
		return commitGap, uploadGap
	}
	s.t.Cleanup(func() { stop() })
	return stop
}
