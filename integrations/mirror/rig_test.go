package mirror

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/violation"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/own"
)

// region is a cluster with a client that has all rights and no keys.
type region struct {
	*cluster.Cluster
	client *btrlog.Client
}

func newRegion(t *testing.T) *region {
	c := cluster.NewPlain(t, cluster.OneShard, cluster.Three...)
	return &region{Cluster: c, client: c.Client().AcceptingLag()}
}

// twoRegions runs its test in parallel with the others.
func twoRegions(t *testing.T) (east, west *region) {
	t.Parallel()
	return newRegion(t), newRegion(t)
}

func must[T any](t *testing.T) func(T, error) T {
	return func(v T, err error) T {
		t.Helper()
		cluster.Must(t, err)
		return v
	}
}

func (r *region) record(name string) meta.LogRecord {
	log, _ := r.Catalog().Load(r.T.Context(), name) // a missing log has the id zero
	return log.Record
}

func (r *region) tail(name string) btrlog.LSN {
	reader, err := r.client.OpenReader(cluster.Patient(r.T), name)
	if err != nil {
		return 0
	}
	tail, _ := reader.Tail(cluster.Patient(r.T)) // the callers wait or compare
	return tail
}

// fill creates a log with records, and returns its open writer.
func (r *region) fill(name string, records int) *btrlog.Writer {
	r.Create(r.client, name, btrlog.LogOptions{})
	w := r.Writer(r.client, name)
	cluster.Fill(r.T, w, records)
	return w
}

// stored returns all that a reader sees of a log from an LSN on, one line for each record or gap.
func (r *region) stored(name string, from btrlog.LSN) (lines []string) {
	r.T.Helper()
	reader := r.Reader(r.client, name).CrossingGaps(func(gap btrlog.LostRange) error {
		lines = append(lines, fmt.Sprint("gap through ", gap.To))
		return nil
	})
	for rec, err := range reader.ScanStored(cluster.Patient(r.T), from, 0) {
		cluster.Must(r.T, err)
		sum := crc32.ChecksumIEEE(rec.Data)
		lines = append(lines, fmt.Sprintf("%d at %d, more %t: %x", rec.LSN, rec.Position, rec.More, sum))
	}
	return lines
}

// awaitCopy waits until a copy is whole and ends where its original does, and compares the two.
func awaitCopy(t *testing.T, home, other *region, name string) {
	t.Helper()
	wait.For(t, "the copy of "+name, func() bool {
		role := other.record(name).Role
		return role.Kind == meta.Copy && role.Broken == "" && other.tail(name) == home.tail(name)
	})
	wantSame(t, home, other, name)
}

func wantSame(t *testing.T, home, other *region, name string) {
	t.Helper()
	original := home.record(name)
	if id := other.record(name).ID; id != original.ID {
		t.Fatalf("log %s has the ids %v and %v", name, original.ID, id)
	}
	from := btrlog.LSN(max(original.TrimBefore, original.Role.Trimmed))
	if want, got := home.stored(name, from), other.stored(name, from); !slices.Equal(want, got) {
		t.Fatal(violation.Errorf("log %s has\n%s\nand its copy\n%s",
			name, strings.Join(want, "\n"), strings.Join(got, "\n")))
	}
}

// status returns what an operator is told about a log, or the zero value.
func (r *region) status(name string) LogStatus {
	s, _ := ReadStatus(cluster.Patient(r.T), r.client, []string{name}) // the callers wait or compare
	if len(s.Logs) == 0 {
		return LogStatus{}
	}
	return s.Logs[0]
}

func (r *region) awaitState(name string, want State) (s LogStatus) {
	r.T.Helper()
	wait.Until(r.T, wait.Patience, func() string {
		if s = r.status(name); s.State == want {
			return ""
		}
		return fmt.Sprintf("log %s to be %s; it is %+v", name, want, s)
	})
	return s
}

// running is a mirror that ends with its test.
type running struct {
	*Mirror
	stop func()
}

func startMirror(t *testing.T, from, to *btrlog.Client, change ...func(*Config)) running {
	t.Helper()
	cfg := Config{
		From:          from,
		To:            to,
		Interval:      20 * time.Millisecond,
		ScanEvery:     300 * time.Millisecond,
		TakeoverAfter: time.Second,
		Logger:        cluster.Logger(t),
	}
	for _, f := range change {
		f(&cfg)
	}
	m := must[*Mirror](t)(New(cluster.Patient(t), cfg))
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error)
	go func() { ended <- m.Run(ctx) }()
	stop := sync.OnceFunc(func() {
		cancel()
		if err := <-ended; err != nil {
			t.Errorf("the mirror has ended: %v", err)
		}
	})
	t.Cleanup(stop)
	return running{Mirror: m, stop: stop}
}

// awaitReport waits until the active mirror's report passes a test.
func (m running) awaitReport(t *testing.T, what string, holds func(meta.MirrorReport) bool) (r meta.MirrorReport) {
	t.Helper()
	wait.Until(t, wait.Patience, func() string {
		if l := m.active.Load(); l != nil {
			if r = l.report(); holds(r) {
				return ""
			}
		}
		return fmt.Sprintf("%s; the report is %+v", what, r)
	})
	return r
}

func (m running) awaitProblem(t *testing.T, log, text string) meta.MirrorReport {
	t.Helper()
	return m.awaitReport(t, "a problem with "+text, func(r meta.MirrorReport) bool {
		behind, _ := r.Find(log)
		return strings.Contains(behind.Problem, text)
	})
}

// awaitCovered waits until the mirror vouches for all that was committed before the call.
func (m running) awaitCovered(t *testing.T) {
	t.Helper()
	now := time.Now()
	m.awaitReport(t, "no lag", func(r meta.MirrorReport) bool { return r.Others.After(now) && len(r.Behind) == 0 })
}

// hooked is a store that asks before each request. An error of the hook fails the request.
type hooked struct {
	objstore.Store
	before func(ctx context.Context, op, key string) error
	after  func(op, key string) // follows each write; may be nil
}

func (h hooked) ListsPromptly() {}

func (h hooked) ask(ctx context.Context, op, key string) error {
	if err := h.before(ctx, op, key); err != nil {
		return &objstore.Error{Store: "hooked", Op: op, Key: key, Kind: objstore.ErrUnavailable, Err: err}
	}
	return nil
}

func (h hooked) Put(
	ctx context.Context, key string, body []byte, metadata map[string]string, cond objstore.Condition,
) (objstore.Info, error) {
	if err := h.ask(ctx, "put", key); err != nil {
		return objstore.Info{}, err
	}
	if h.after != nil {
		defer h.after("put", key)
	}
	return h.Store.Put(ctx, key, body, metadata, cond)
}

func (h hooked) Get(ctx context.Context, key string, r objstore.Range) (io.ReadCloser, objstore.Info, error) {
	if err := h.ask(ctx, "get", key); err != nil {
		return nil, objstore.Info{}, err
	}
	return h.Store.Get(ctx, key, r)
}

func (h hooked) List(ctx context.Context, prefix, after string, limit int) (objstore.Page, error) {
	if err := h.ask(ctx, "list", prefix); err != nil {
		return objstore.Page{}, err
	}
	return h.Store.List(ctx, prefix, after, limit)
}

func (h hooked) Delete(ctx context.Context, key string) error {
	if err := h.ask(ctx, "delete", key); err != nil {
		return err
	}
	return h.Store.Delete(ctx, key)
}

// through returns a client whose requests to the store pass a hook.
func (r *region) through(before func(ctx context.Context, op, key string) error) *btrlog.Client {
	return r.Client(func(cfg *btrlog.Config) { cfg.Store = hooked{Store: r.Store, before: before} })
}

// valve stops the requests that it matches while it is shut.
type valve struct {
	matches func(op, key string) bool
	shut    atomic.Bool
	stopped atomic.Int64
}

func shutValve(matches func(op, key string) bool) *valve {
	v := &valve{matches: matches}
	v.shut.Store(true)
	return v
}

func (v *valve) hook(_ context.Context, op, key string) error {
	if !v.shut.Load() || !v.matches(op, key) {
		return nil
	}
	v.stopped.Add(1)
	return errors.New("the valve is shut")
}

// awaitRetries returns when the mirror has run into the valve several more times.
func (v *valve) awaitRetries(t *testing.T) {
	t.Helper()
	before := v.stopped.Load()
	wait.For(t, "requests at the valve", func() bool { return v.stopped.Load() >= before+3 })
}

func (r *region) put(log, folder, name, body string) {
	r.T.Helper()
	objects := own.PlainObjects(r.client, btrlog.LogID(r.record(log).ID), folder)
	cluster.Must(r.T, objects.Put(r.T.Context(), name, []byte(body)))
}

// object returns "" for a missing one.
func (r *region) object(id btrlog.LogID, folder, name string) string {
	body, _, _ := own.PlainObjects(r.client, id, folder).Get(r.T.Context(), name, 1<<20)
	return string(body)
}

func wantReadOnly(t *testing.T, err error, home *region) {
	t.Helper()
	if !errors.Is(err, btrlog.ErrReadOnly) || !strings.Contains(err.Error(), home.Address("n1")) {
		t.Fatalf("got %v, want ErrReadOnly with the address %s", err, home.Address("n1"))
	}
}

// kept collects what Rejoin saves.
type kept struct {
	mu   sync.Mutex
	lsns map[btrlog.LSN]bool
}

func (k *kept) save(_ context.Context, s Surplus) error {
	var lsns []btrlog.LSN
	for r, err := range s.Records {
		if err != nil {
			return err
		}
		if !bytes.Equal(r.Data, cluster.Payload(r.LSN)) {
			return violation.Errorf("LSN %d has other data", r.LSN)
		}
		lsns = append(lsns, r.LSN)
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.lsns == nil {
		k.lsns = map[btrlog.LSN]bool{}
	}
	for _, lsn := range lsns {
		k.lsns[lsn] = true
	}
	return nil
}

func (k *kept) want(t *testing.T, from, to btrlog.LSN) {
	t.Helper()
	for lsn := from; lsn <= to; lsn++ {
		if !k.lsns[lsn] {
			t.Fatal(violation.Errorf("LSN %d was not saved", lsn))
		}
	}
	if len(k.lsns) != int(to-from+1) {
		t.Fatalf("%d records were saved, want LSNs %d to %d", len(k.lsns), from, to)
	}
}

func wantError(t *testing.T, err error, texts ...string) {
	t.Helper()
	for _, text := range texts {
		if err == nil || !strings.Contains(err.Error(), text) {
			t.Fatalf("got %v, want an error with %q", err, text)
		}
	}
}
