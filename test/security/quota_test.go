package security_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// These tests check what holds on a machine of any speed: the quota is never exceeded, and an
// excess is refused. Package quota tests the exact rates on its own clock.

func limit(c *cluster.Cluster, t auth.Tenant) {
	setPolicy(c, func(p *auth.Policy) { p.Tenants["acme"] = t })
}

func wantOverloaded(t *testing.T, what string, err error) {
	t.Helper()
	var e *btrlog.Error
	if !errors.As(err, &e) || e.Kind != btrlog.ErrOverloaded || e.RetryAfter <= 0 || !e.Retryable || e.Unknown ||
		!strings.Contains(err.Error(), "quota") {
		t.Errorf("%s: got %v, want ErrOverloaded with the time to wait", what, err)
	}
}

// untilRefused repeats a call with a short deadline until a quota refuses it.
func untilRefused(t *testing.T, what string, call func(context.Context) error) {
	t.Helper()
	var err error
	wait.For(t, what+" is refused", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), 400*time.Millisecond)
		defer cancel()
		err = call(ctx)
		return errors.Is(err, btrlog.ErrOverloaded)
	})
	wantOverloaded(t, what, err)
}

func TestAppendQuotas(t *testing.T) {
	t.Parallel()
	const perSecond, size = 50, 1000
	for name, rates := range map[string]auth.Rates{"appends": {Appends: perSecond},
		"bytes": {Bytes: perSecond * size}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			c := cluster.NewSecure(t)
			limit(c, auth.Tenant{Rates: rates, Classes: map[string]auth.Rates{"free": {}}})
			dir := token(c, "billing", tenant("acme"))
			_, a := tenantWriter(c, dir, "acme.a")
			_, b := tenantWriter(c, dir, "acme.b") // the quota is the tenant's, not each log's or client's
			began, rec := time.Now(), make([]byte, size)
			for range perSecond * 3 / 2 {
				for _, w := range []*btrlog.Writer{a, b} {
					if lsn, err := w.Append(cluster.Patient(t), rec); err != nil || w.Sync(cluster.Patient(t),
						lsn) != nil {
						t.Fatalf("a patient append failed: %v", err)
					}
				}
			}
			if took := time.Since(began); took < 1900*time.Millisecond { // burst and overdraft cover one second
				t.Errorf("the quota of three seconds was used in %v", took)
			}

			free := tenant("acme")
			free.Class = "free"
			_, class := tenantWriter(c, token(c, "batch", free), "acme.c")
			_, neighbour := tenantWriter(c, token(c, "shop", tenant("other")), "other.a")
			untilRefused(t, "an append", func(context.Context) (err error) {
				for range 10 * perSecond {
					if _, err = a.TryAppend(rec); err != nil {
						break
					}
				}
				return err
			})
			for _, w := range []*btrlog.Writer{class, neighbour} {
				for range 2 * perSecond {
					if lsn, err := w.TryAppend(rec); err != nil || w.Sync(cluster.Patient(t), lsn) != nil {
						t.Fatalf("%s is throttled too: %v", w.Info().Log, err)
					}
				}
			}
			limit(c, auth.Tenant{})
			if err := a.Sync(cluster.Patient(t), a.Info().Next-1); err != nil {
				t.Errorf("the records that the nodes refused never committed: %v", err)
			}
		})
	}
}

func TestOpenQuota(t *testing.T) {
	t.Parallel()
	c := cluster.NewSecure(t)
	client, _ := tenantWriter(c, token(c, "billing", tenant("acme")), "acme.a")
	limit(c, auth.Tenant{Rates: auth.Rates{Opens: 1}})
	untilRefused(t, "an open", func(ctx context.Context) error {
		_, err := client.OpenWriter(ctx, "acme.a", btrlog.WriterOptions{})
		return err
	})
	cluster.Fill(t, c.Writer(client, "acme.a"), 1) // with time, it waits and succeeds
}

func TestReadQuota(t *testing.T) {
	t.Parallel()
	c := cluster.NewSecure(t)
	client := c.Client(through(c, token(c, "billing", tenant("acme"))))
	c.Create(client, "acme.a", btrlog.LogOptions{SegmentBytes: 64 << 10})
	w := c.Writer(client, "acme.a")
	last := cluster.AppendSizes(cluster.Patient(t), t, w, 60_000, 60_000)
	wait.For(t, "the first record is archived", func() bool { return c.ArchivedThrough("n1") >= 1 })
	// The writer's client would serve a read from its cache, and so would a reader its second one.
	client = c.Client(through(c, token(c, "billing", tenant("acme"))))
	var cold, hot []*btrlog.Reader
	for range 30 {
		r, err := client.OpenArchiveReader(cluster.Patient(t), "acme.a")
		cluster.Must(t, err)
		cold, hot = append(cold, r), append(hot, c.Reader(client, "acme.a"))
	}
	for _, read := range []struct {
		what    string
		readers []*btrlog.Reader
		lsn     btrlog.LSN
	}{{"a cold read", cold, 1}, {"a hot read", hot, last}} {
		turn := 0
		// The rate is so low that the reads exceed it on a busy machine too.
		limit(c, auth.Tenant{Rates: auth.Rates{ReadBytes: 10_000 + int64(read.lsn)}})
		untilRefused(t, read.what, func(ctx context.Context) error {
			turn = (turn + 1) % len(read.readers)
			_, err := read.readers[turn].Read(ctx, read.lsn, nil)
			return err
		})
		if _, err := read.readers[turn].Read(cluster.Patient(t), read.lsn, nil); err != nil {
			t.Errorf("%s with time to wait: %v", read.what, err)
		}
	}
}

// While nothing can be archived, a tenant fills only its own part of the disks.
func TestUnarchivedQuota(t *testing.T) {
	t.Parallel()
	c := cluster.NewSecure(t)
	c.NodeStore.ArchiveDown.Store(true)
	limit(c, auth.Tenant{UnarchivedBytes: 200_000})
	client := c.Client(through(c, token(c, "billing", tenant("acme"))))
	c.Create(client, "acme.a", btrlog.LogOptions{SegmentBytes: 64 << 10})
	w := c.Writer(client, "acme.a")
	cluster.AppendSizes(cluster.Patient(t), t, w, 60_000, 60_000, 60_000, 60_000)
	untilRefused(t, "an append", func(context.Context) error {
		_, err := w.TryAppend(nil)
		return err
	})
	_, neighbour := tenantWriter(c, token(c, "shop", tenant("other")), "other.a")
	cluster.AppendSizes(cluster.Patient(t), t, neighbour, 300_000, 300_000)
	w = c.Writer(client, "acme.a") // a takeover still works
	c.NodeStore.ArchiveDown.Store(false)
	cluster.AppendSizes(cluster.Patient(t), t, w, 60_000)

	monitor := cluster.HTTPClient(t, token(c, "prometheus", auth.Grant{Ops: auth.Monitor}))
	var metrics string
	for _, name := range cluster.Three {
		_, text := requestOf(c, monitor, name, "GET", node.MetricsPath, nil)
		metrics += text
	}
	if !strings.Contains(metrics, `btrlog_node_over_quota_total{tenant="acme",limit="unarchived_bytes"}`) {
		t.Error("the refusals are not counted")
	}
}

// One large batch leaves a long debt. The error gives its true length, and a raised quota ends it.
func TestLongPause(t *testing.T) {
	t.Parallel()
	c := cluster.NewSecure(t)
	limit(c, auth.Tenant{Rates: auth.Rates{Appends: 1}})
	_, w := tenantWriter(c, token(c, "billing", tenant("acme")), "acme.a")
	if _, last, err := w.AppendBatch(cluster.Patient(t), make([][]byte, 1000)); err != nil || w.Sync(cluster.Patient(t),
		last) != nil {
		t.Fatal(err)
	}
	_, err := w.Append(cluster.Patient(t), nil)
	if e := (*btrlog.Error)(nil); !errors.As(err, &e) || e.RetryAfter < 10*time.Minute || w.Info().Next != 1001 {
		t.Fatalf("got %v with the next LSN at %d, want a wait of about 1000 s", err, w.Info().Next)
	}
	limit(c, auth.Tenant{})
	wait.For(t, "the writer notices the new quota", func() bool { _, err := w.TryAppend(nil); return err == nil })
}

// Uncommitted records are never archived. If they exceed the limit, only a takeover can free them.
func TestTakeoverOfATailAboveTheQuota(t *testing.T) {
	t.Parallel()
	c := cluster.NewSecure(t)
	dir := token(c, "billing", tenant("acme"))
	send := handMade(c, dir, "acme.a")
	send(1, 300_000)
	limit(c, auth.Tenant{UnarchivedBytes: 100_000})
	untilFull(c, send)
	if next := c.Writer(c.Client(through(c, dir)), "acme.a").Info().Next; next != 2 {
		t.Errorf("the log continues at %d", next)
	}
}

// Records behind a lost one cannot commit, so they are not archived until it is sent again.
func TestRetransmissionAboveTheQuota(t *testing.T) {
	t.Parallel()
	c := cluster.NewSecure(t)
	send := handMade(c, token(c, "billing", tenant("acme")), "acme.a")
	send(2, 300_000)
	limit(c, auth.Tenant{UnarchivedBytes: 100_000})
	untilFull(c, send)
	if status := send(1, 10); status != protocol.StatusOK {
		t.Errorf("the missing record: %v", status)
	}
}

// A client that ignores the pauses gains nothing by it, and costs other tenants no append.
func TestAFloodStaysWithinItsQuota(t *testing.T) {
	t.Parallel()
	const perSecond = 20
	c := cluster.NewSecure(t)
	send := handMade(c, token(c, "billing", tenant("acme")), "acme.a")
	_, neighbour := tenantWriter(c, token(c, "shop", tenant("other")), "other.a")
	began := time.Now()
	limit(c, auth.Tenant{Rates: auth.Rates{Appends: perSecond}})

	stored := 0
	for range 10 * perSecond {
		if send(protocol.LSN(stored+1), 10) == protocol.StatusOK {
			stored++
		}
		lsn, err := neighbour.TryAppend(nil)
		cluster.Must(t, errors.Join(err, neighbour.Sync(cluster.Patient(t), lsn)))
	}

	// Burst and overdraft cover one second.
	if most := 1 + int(perSecond*(time.Since(began)+time.Second).Seconds()); stored == 0 || stored > most {
		t.Errorf("the node has stored %d appends, want at most %d", stored, most)
	}
}

// handMade opens a new log on node n1, and returns a function that appends a record at any LSN. It
// sends no watermark.
func handMade(c *cluster.Cluster, credentials, log string) func(lsn protocol.LSN, size int) protocol.Status {
	client := c.Client()
	id := protocol.LogID(c.Create(client, log, btrlog.LogOptions{Nodes: cluster.Three[:1]}).ID)
	epoch := protocol.Epoch(c.Writer(client, log).Info().Epoch)
	client.Close()
	c.Stop("n1") // it forgets which client has the epoch
	c.Start("n1")
	web, n1 := cluster.HTTPClient(c.T, credentials), c.Nodes["n1"]
	return func(lsn protocol.LSN, size int) protocol.Status {
		_, text := requestOf(c, web, "n1", "POST", node.MessagePath, frame(c, &protocol.Append{
			Log: id, Epoch: epoch, Label: epoch, Incarnation: n1.Incarnation(), First: lsn, SegStart: lsn, Count: 1,
			Block: protocol.AppendRecord(nil, make([]byte, size), false)}))
		_, ack, err := wire.ReadMessage(strings.NewReader(text), n1.Cluster(), wire.MaxFrameBytes)
		if err != nil {
			c.T.Fatalf("%q: %v", text, err)
		}
		return ack.(*protocol.Ack).Status
	}
}

// untilFull appends empty records from LSN 3 on, until the node refuses one.
func untilFull(c *cluster.Cluster, send func(protocol.LSN, int) protocol.Status) {
	lsn := protocol.LSN(2)
	wait.For(c.T, "the tenant is full", func() bool { lsn++; return send(lsn, 0) == protocol.StatusOverloaded })
}
