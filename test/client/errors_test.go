package client_test

import (
	"cmp"
	"context"
	"errors"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/objstore/faulty"
)

// TestMessages checks the full text of common errors. No layer may repeat another layer's words.
func TestMessages(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3")
	store := faulty.New(c.Store, faulty.Config{})
	client := c.Client(func(cfg *btrlog.Config) { cfg.Store = store })
	ctx := t.Context()
	expect := func(want string, err error) {
		t.Helper()
		if err == nil || err.Error() != want {
			t.Errorf("\n got %v\nwant %s", err, want)
		}
	}
	c.Create(client, "orders", btrlog.LogOptions{Window: 2})
	_, err := client.Create(ctx, "orders", btrlog.LogOptions{})
	expect(`btrlog: create of log "orders": exists already`, err)
	_, err = client.OpenWriter(ctx, "order", btrlog.WriterOptions{})
	expect(`btrlog: open writer of log "order": not found`, err)
	_, err = client.Create(ctx, "wide", btrlog.LogOptions{Replicas: 5})
	expect(`btrlog: create of log "wide": unavailable: `+
		`5 nodes are needed, 3 are registered and active [n1 n2 n3]: start more nodes, or ask for fewer replicas`, err)
	_, err = client.Create(ctx, "a b", btrlog.LogOptions{})
	expect(`btrlog: create of log "a b": invalid: name "a b" contains ' '; `+
		`letters, digits, '.', '_' and '-' are allowed`,
		err)

	w := c.Writer(client, "orders")
	last := cluster.Fill(t, w, 2)
	expect(`btrlog: reopen of log "orders": invalid: set Nodes or Replace, not both`,
		w.Reopen(ctx, btrlog.ReopenOptions{Nodes: []string{"n1"}, Replace: map[string]string{"n1": "n1"}}))
	_, err = w.Append(ctx, make([]byte, btrlog.MaxRecordBytes+1))
	expect(`btrlog: append of log "orders": too large: 1 records of 8388609 bytes in all (limits: `+
		`4096 records, window 2, 8388608 bytes)`, err)
	_, _, err = w.AppendBatch(ctx, make([][]byte, 3))
	expect(`btrlog: append batch of log "orders": too large: 3 records of 0 bytes in all (limits: `+
		`4096 records, window 2, 8388608 bytes)`, err)
	expect(`btrlog: sync of log "orders": invalid: LSN 3 has not been assigned; the next one is 3`, w.Sync(ctx, last+1))
	r := c.Reader(client, "orders")
	_, err = r.Read(ctx, last+1, nil)
	expect(`btrlog: read of log "orders": not found (LSN 3): not committed; the log is committed up to 2`, err)
	if err := w.Trim(ctx, 2); err != nil {
		t.Fatal(err)
	}
	_, err = r.Read(ctx, 1, nil)
	expect(`btrlog: read of log "orders": trimmed (LSN 1)`, err)

	c.Stop("n1")
	c.Stop("n2")
	for range 2 {
		if _, err := w.TryAppend([]byte("x")); err != nil {
			t.Fatal(err)
		}
	}
	_, err = w.TryAppend(nil)
	expect(`btrlog: append of log "orders": append window is full`, err)
	calls, tries := 0, 0
	expectTimeout := func(limit time.Duration, want string, call func(context.Context) error) {
		t.Helper()
		calls++
		matches := func(err error) bool {
			if tries > calls { // a repeated open or delete uses up another epoch
				epoch := regexp.MustCompile(`\(epoch \d+\)`)
				want = epoch.ReplaceAllString(want, cmp.Or(epoch.FindString(err.Error()), "$0"))
			}
			return err.Error() == want
		}
		err := cluster.TimesOut(t, limit, matches, func(ctx context.Context) error { tries++; return call(ctx) })
		expect(want, err)
	}
	open := func(ctx context.Context) error {
		_, err := client.OpenWriter(ctx, "orders", btrlog.WriterOptions{})
		return err
	}
	expectTimeout(time.Second, `btrlog: append of log "orders": unavailable: waiting for space in the append window: `+
		`context deadline exceeded; no answer from n1, n2`,
		func(ctx context.Context) error { _, err := w.Append(ctx, nil); return err })
	expectTimeout(time.Second, `btrlog: sync of log "orders": unavailable (LSNs 3 to 4, epoch 1); `+
		`the outcome is unknown: waiting for 2 of the log's nodes to have LSN 4 on disk: context deadline exceeded; `+
		`no answer from n1, n2`, func(ctx context.Context) error { return w.Sync(ctx, last+2) })
	expectTimeout(time.Second, `btrlog: tail of log "orders": unavailable: too few of the log's nodes answer; `+
		`no answer from n1, n2`, func(ctx context.Context) error { _, err := r.Tail(ctx); return err })
	expectTimeout(time.Second, `btrlog: open writer of log "orders": unavailable: `+
		`1 of 3 recorded nodes answered, need 2, in stage "fence"; no answer from n1, n2`, open)
	expectTimeout(time.Second, `btrlog: delete of log "orders": unavailable (epoch 3): `+
		`1 of 3 nodes promised, 2 are needed; no answer from n1, n2`,
		func(ctx context.Context) error { return client.Delete(ctx, "orders") })

	store.Add(faulty.Rule{Ops: faulty.AllOps, Prefix: "logs/", Fault: faulty.Unavailable})
	const fault = `unavailable: objstore mem://: get "logs/orders.json": store unavailable, not applied: injected fault`
	expectTimeout(100*time.Millisecond, `btrlog: info of log "orders": `+fault,
		func(ctx context.Context) error { _, err := client.Info(ctx, "orders"); return err })
	expectTimeout(100*time.Millisecond, `btrlog: open writer of log "orders": `+fault, open)
	store.Heal()

	c.Start("n1")
	c.Start("n2")
	w, lsn := appendAfterTakeover(t, c, client, "other")
	<-w.Done()
	_, err = w.Append(ctx, nil)
	// The rest depends on what it hears first: two refusals, or one and then the record.
	fenced := func(begin string, err error) {
		t.Helper()
		if rest, ok := strings.CutPrefix(err.Error(), begin+": "); !ok || strings.Contains(rest, "fenced by") {
			t.Errorf("\n got %v\nwant %s and why", err, begin)
		}
	}
	fenced(`btrlog: append of log "other": fenced by a newer writer (epoch 1)`, err)
	fenced(`btrlog: sync of log "other": fenced by a newer writer (LSN 1, epoch 1); the outcome is unknown`,
		w.Sync(ctx, lsn))
	w = c.Writer(client, "other")
	if err := w.Close(ctx); err != nil {
		t.Fatal(err)
	}
	if err := client.Close(); err != nil {
		t.Fatal(err)
	}
	_, err = w.Append(ctx, nil)
	expect(`btrlog: append of log "other": closed (epoch 3)`, err)
	_, err = client.Info(ctx, "orders")
	expect(`btrlog: info of log "orders": closed`, err)
}

// appendAfterTakeover creates a log, and returns its first writer with a record that it has
// accepted after a takeover. A writer whose own open is still on its way to the last node can hear
// of the takeover before it appends. The log is then made anew.
func appendAfterTakeover(
	t *testing.T, c *cluster.Cluster, client *btrlog.Client, log string,
) (*btrlog.Writer, btrlog.LSN) {
	t.Helper()
	ctx := cluster.Patient(t)
	for {
		c.Create(client, log, btrlog.LogOptions{})
		replaced := c.Writer(client, log)
		c.Writer(client, log)

		lsn, err := replaced.Append(ctx, nil)
		if !errors.Is(err, btrlog.ErrFenced) {
			cluster.Must(t, err)
			return replaced, lsn
		}
		cluster.Must(t, client.Delete(ctx, log))
	}
}
