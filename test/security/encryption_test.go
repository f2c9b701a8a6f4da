package btrlog_test

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/client/encrypt"
	"github.com/btrlog/btrlog/objstore"
)

// newKeys returns an option for cluster.client, and the path of the new key file behind it.
func newKeys(t *testing.T) (option func(*btrlog.Config), path string) {
	t.Helper()
	path = filepath.Join(t.TempDir(), "keys")
	_, err := encrypt.CreateFile(path, time.Now())
	must(t, err)
	return func(cfg *btrlog.Config) {
		cfg.Keys, err = btrlog.LoadKeyRing(path)
		must(t, err)
	}, path
}

func firstOf(seq iter.Seq2[btrlog.Record, error]) (btrlog.Record, error) {
	for rec, err := range seq {
		rec.Data = bytes.Clone(rec.Data)
		return rec, err
	}
	return btrlog.Record{}, errors.New("the iteration is empty")
}

func stored(t *testing.T, r *btrlog.Reader, lsn btrlog.LSN) []byte {
	t.Helper()
	rec, err := firstOf(r.ScanStored(t.Context(), lsn, lsn))
	must(t, err)
	return rec.Data
}

// unreadable checks that Read, Scan and Follow all fail at lsn, and return no data.
func unreadable(t *testing.T, r *btrlog.Reader, lsn btrlog.LSN, kind error, text string) {
	t.Helper()
	data, readErr := r.Read(t.Context(), lsn, nil)
	scanned, scanErr := firstOf(r.Scan(t.Context(), lsn, lsn))
	followed, followErr := firstOf(r.Follow(patient(t), lsn))
	for _, err := range []error{readErr, scanErr, followErr} {
		var e *btrlog.Error
		if !errors.As(err, &e) || e.Kind != kind || e.Retryable || e.Op != "read" || !mentions(text)(err) {
			t.Errorf("LSN %d: %v, want %v and %q", lsn, err, kind, text)
		}
	}
	if len(data)+len(scanned.Data)+len(followed.Data) != 0 {
		t.Errorf("failed reads return %q, %q and %q", data, scanned.Data, followed.Data)
	}
}

// placesWith returns the nodes whose files contain the marker, and "store" if any object does.
func (c *cluster) placesWith(marker []byte) map[string]bool {
	c.t.Helper()
	places := map[string]bool{}
	for name, dir := range c.dirs {
		must(c.t, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
			if err != nil || d.IsDir() {
				return err
			}
			content, err := os.ReadFile(path)
			if bytes.Contains(content, marker) {
				places[name] = true
			}
			return err
		}))
	}
	for o, err := range objstore.All(c.t.Context(), c.inner, "") {
		must(c.t, err)
		body, info, err := objstore.ReadAll(c.t.Context(), c.inner, o.Key, objstore.MaxBodyBytes)
		must(c.t, err)
		if bytes.Contains(fmt.Append(body, info.Metadata), marker) {
			places["store"] = true
		}
	}
	return places
}

func TestNodesAndStoreSeeNoPlainText(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "n1", "n2", "n3")
	keys, _ := newKeys(t)
	for name, client := range map[string]*btrlog.Client{"secret": c.client(keys), "control": c.client()} {
		c.create(client, name, btrlog.LogOptions{WriteQuorum: 3, FlushAge: 50 * time.Millisecond})
		w, marker := c.writer(client, name), []byte("marker of "+name)
		_, err := w.Append(t.Context(), bytes.Repeat(marker, 5000)) // travels by TCP
		must(t, err)
		_, err = w.TryAppend(marker)
		must(t, err)
		_, last, err := w.AppendBatch(t.Context(), [][]byte{marker, marker})
		must(t, errors.Join(err, w.Close(t.Context())))
		eventually(t, "the log is archived", func() bool { return c.archivedOf(name) == last })
	}
	for name := range c.dirs {
		c.stop(name)
	}
	if places := c.placesWith([]byte("marker of control")); len(places) != 4 {
		t.Fatalf("the search finds unencrypted records only in %v", places)
	}
	if places := c.placesWith([]byte("marker of secret")); len(places) != 0 {
		t.Errorf("encrypted records are readable in %v", places)
	}
}

func TestEncryptedLogOnEveryPath(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "n1", "n2", "n3")
	keys, _ := newKeys(t)
	client, ctx := c.client(keys), t.Context()
	c.create(client, "wal", btrlog.LogOptions{Positions: true, FlushAge: time.Hour})
	w := c.writer(client, "wal")
	appendAt(t, w, 10, 20)
	_, _, err := w.AppendBatchAt(ctx, 30, [][]byte{payload(3), payload(4)})
	must(t, err)
	ownReads := func(w *btrlog.Writer) {
		t.Helper()
		if got, err := w.Read(ctx, 4, []byte(">")); err != nil || string(got) != ">record 4" {
			t.Fatalf("the writer reads %q, %v", got, err)
		}
	}
	ownReads(w)
	fill(t, w, 1)
	want := []btrlog.Position{10, 20, 30, 30, 30}
	checkPositions(t, c.reader(client, "wal"), want...) // Read uses the writer's memory
	checkPositions(t, c.reader(c.client(keys), "wal"), want...)

	short := 50 * time.Millisecond
	_, err = c.client().UpdateLog(ctx, "wal", btrlog.LogUpdate{FlushAge: &short})
	must(t, err)
	w = c.writer(client, "wal")
	wantPosition(t, w, 30)
	ownReads(w)
	for rec, err := range c.reader(c.client(keys), "wal").Follow(patient(t), 5) {
		if err != nil || !bytes.Equal(rec.Data, payload(rec.LSN)) {
			t.Fatalf("follow: %+v, %v", rec, err)
		}
		if rec.LSN == 6 {
			break
		}
		appendAt(t, w, 40)
	}
	var cold *btrlog.Reader
	eventually(t, "the log is archived", func() bool {
		cold, err = c.client(keys).OpenArchiveReader(ctx, "wal")
		must(t, err)
		n := 0
		for _, err := range cold.ScanStored(ctx, 1, 6) {
			if err == nil {
				n++
			}
		}
		return n == 6
	})
	checkPositions(t, cold, append(want, 40)...)

	keyless := c.client()
	wantSeek(t, c.reader(keyless, "wal"), 25, 3, nil)
	must(t, errors.Join(w.TrimPosition(ctx, 20), keyless.TrimPosition(ctx, "wal", 30), keyless.Trim(ctx, "wal", 4)))
	if rec, err := firstOf(c.reader(client, "wal").Scan(ctx, 0, 0)); err != nil || string(rec.Data) != "record 4" {
		t.Errorf("after the trims: %+v, %v", rec, err)
	}
	must(t, keyless.Delete(ctx, "wal"))
}

func TestEncryptionCountsTowardsTheSizeLimit(t *testing.T) {
	t.Parallel()
	c := newClusterForLargeRecords(t)
	keys, _ := newKeys(t)
	client := c.client(keys)
	c.create(client, "orders", btrlog.LogOptions{})
	w := c.writer(client, "orders")
	const largest = btrlog.MaxRecordBytes - btrlog.EncryptionOverhead
	big := record(1, largest+1)
	_, oneErr := w.Append(t.Context(), big)
	_, _, batchErr := w.AppendBatch(t.Context(), [][]byte{big[:largest], nil})
	for _, err := range []error{oneErr, batchErr} {
		if !errors.Is(err, btrlog.ErrTooLarge) || !mentions("including 41 bytes")(err) {
			t.Errorf("over the limit: %v", err)
		}
	}
	r := c.reader(c.client(keys), "orders")
	for _, want := range [][]byte{big[:largest], nil} {
		lsn, err := w.Append(t.Context(), want)
		must(t, errors.Join(err, w.Sync(t.Context(), lsn)))
		if got, err := r.Read(t.Context(), lsn, nil); err != nil || !bytes.Equal(got, want) {
			t.Errorf("read %d of %d bytes: %v", len(got), len(want), err)
		}
	}
}

func TestWrongKeysChangeNothing(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "n1", "n2", "n3")
	keys, _ := newKeys(t)
	other, _ := newKeys(t)
	owner, keyless := c.client(keys), c.client()
	ring := c.create(owner, "secret", btrlog.LogOptions{}).KeyRing
	c.create(keyless, "plain", btrlog.LogOptions{})
	writers := map[string]*btrlog.Writer{"secret": c.writer(owner, "secret"), "plain": c.writer(keyless, "plain")}
	for _, wrong := range []struct {
		client    *btrlog.Client
		log, text string
	}{
		{keyless, "secret", "key ring " + ring + ", and this client has no keys"},
		{c.client(other), "secret", "key ring " + ring + ", and this client has key ring"},
		{owner, "plain", "not encrypted"},
	} {
		for _, o := range []btrlog.WriterOptions{{}, {IfSilentFor: time.Hour}} {
			_, err := wrong.client.OpenWriter(t.Context(), wrong.log, o)
			if !errors.Is(err, btrlog.ErrKey) || !mentions(wrong.text)(err) || !mentions("open writer")(err) {
				t.Errorf("open of %s: %v", wrong.log, err)
			}
		}
		if info, err := owner.Info(t.Context(), wrong.log); err != nil || info.Epoch != 1 {
			t.Fatalf("after the refused opens: epoch %d, %v", info.Epoch, err)
		}
		r := c.reader(wrong.client, wrong.log)
		unreadable(t, r, fill(t, writers[wrong.log], 1), btrlog.ErrKey, wrong.text)
		if _, err := r.EncryptObject("backup", nil); !errors.Is(err, btrlog.ErrKey) {
			t.Errorf("encrypting an object: %v", err)
		}
	}
}

// A record is encrypted once. Otherwise the copies on the nodes would differ.
func TestResentRecordsKeepTheirBytes(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "n1", "n2", "n3", "n4")
	keys, path := newKeys(t)
	client, keyless, ctx := c.client(keys), c.client(), patient(t)
	c.create(client, "orders", btrlog.LogOptions{Nodes: []string{"n1", "n2", "n3"}, WriteQuorum: 3})
	w := c.writer(client, "orders")
	inFlight := func(down string) (btrlog.LSN, []byte) {
		c.stop(down)
		lsn, err := w.Append(ctx, payload(w.Info().Next))
		must(t, err)
		// With a write quorum of three, an open may go by the reply of either node alone.
		eventually(t, "n1 and n2 have the record", func() bool { return c.holds("n1", lsn) && c.holds("n2", lsn) })
		return lsn, storedBy(w, lsn)
	}
	same := func(lsn btrlog.LSN, sent []byte) {
		t.Helper()
		for node := range 3 {
			r := c.reader(keyless, "orders")
			prefer(r, node)
			if got := stored(t, r, lsn); !bytes.Equal(got, sent) {
				t.Errorf("LSN %d was sent as %x, and is stored as %x", lsn, sent, got)
			}
		}
	}
	lsn, sent := inFlight("n3")
	_, err := encrypt.RotateFile(path, time.Now())
	must(t, err)
	must(t, w.Reopen(ctx, btrlog.ReopenOptions{Replace: map[string]string{"n3": "n4"}}))
	must(t, w.Sync(ctx, lsn))
	same(lsn, sent)

	lsn, sent = inFlight("n4")
	must(t, client.Close())
	c.start("n3")
	w, err = keyless.OpenWriter(ctx, "orders",
		btrlog.WriterOptions{NoAppends: true, Replace: map[string]string{"n4": "n3"}})
	must(t, err)
	if _, err := w.Append(ctx, nil); !errors.Is(err, btrlog.ErrInvalid) || w.Info().Repaired == 0 {
		t.Errorf("append without keys: %v; repaired %d", err, w.Info().Repaired)
	}
	must(t, w.Close(ctx))
	same(lsn, sent)
	check(t, c.reader(c.client(keys), "orders"), 1, lsn)
}

func TestRotationUnderAnOpenWriter(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "n1", "n2", "n3")
	keys, path := newKeys(t)
	before, err := os.ReadFile(path)
	must(t, err)
	copied, err := btrlog.ParseKeyRing(before)
	must(t, err)
	client := c.client(keys)
	c.create(client, "orders", btrlog.LogOptions{})
	w, r := c.writer(client, "orders"), c.reader(c.client(keys), "orders")
	stale := c.reader(c.client(func(cfg *btrlog.Config) { cfg.Keys = copied }), "orders")
	fill(t, w, 3)
	rotated, err := encrypt.RotateFile(path, time.Now())
	must(t, err)
	newID := rotated.In(encrypt.Current).ID.String()
	eventually(t, "the writer uses the new key", func() bool {
		return fmt.Sprintf("%x", storedBy(w, fill(t, w, 1))[1:5]) == newID
	})
	last := w.Committed()
	check(t, r, 1, last)
	check(t, stale, 1, last-1)
	unreadable(t, stale, last, btrlog.ErrKey, "key "+newID+" is not in this copy")
	if err := copied.Update(encrypt.NewKeys(time.Now()).Text()); !errors.Is(err, btrlog.ErrKey) {
		t.Errorf("update with another ring: %v", err)
	}
	must(t, copied.Update(rotated.Text()))
	check(t, stale, 1, last)
}

// Whoever can write to the store can remove the option from the metadata, and append anything.
func TestForgedRecordsAreRefused(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "n1", "n2", "n3")
	keys, _ := newKeys(t)
	owner, forger, ctx := c.client(keys), c.client(), t.Context()
	for name, n := range map[string]int{"orders": 1, "other": 3} {
		c.create(owner, name, btrlog.LogOptions{})
		fill(t, c.writer(owner, name), n)
	}
	r := c.reader(c.client(keys), "orders")
	body, _, err := objstore.ReadAll(ctx, c.inner, "logs/orders.json", 1<<20)
	must(t, err)
	body = regexp.MustCompile(`"key_ring": ?"\w+",`).ReplaceAll(body, nil)
	_, err = c.inner.Put(ctx, "logs/orders.json", body, nil, objstore.Always())
	must(t, err)
	if _, err := owner.OpenWriter(ctx, "orders", btrlog.WriterOptions{}); !errors.Is(err, btrlog.ErrKey) {
		t.Errorf("the owner's open of a log that has lost the option: %v", err)
	}
	w := c.writer(forger, "orders")
	_, last, err := w.AppendBatch(ctx, [][]byte{
		stored(t, r, 1), stored(t, c.reader(forger, "other"), 3), []byte(strings.Repeat("plain text", 9)), nil,
	})
	must(t, errors.Join(err, w.Close(ctx)))
	check(t, r, 1, 1)
	for lsn := btrlog.LSN(2); lsn <= last; lsn++ {
		unreadable(t, r, lsn, btrlog.ErrTampered, fmt.Sprintf("not authentic (LSN %d)", lsn))
	}
}

func TestOneForgedCopyIsSkipped(t *testing.T) {
	t.Parallel()
	c := newCluster(t, "n1", "n2", "n3")
	keys, _ := newKeys(t)
	owner := c.client(keys)
	c.create(owner, "orders", btrlog.LogOptions{})
	w := c.writer(owner, "orders")
	eventually(t, "n1 has activated the epoch", func() bool { return plant(t.Context(), owner, w.Info(), 0, nil) })
	c.stop("n1")
	fill(t, w, 1)
	forged := storedBy(w, 1)
	forged[len(forged)-1]++
	must(t, errors.Join(w.Close(t.Context()), owner.Close()))
	c.start("n1")
	client := c.client(keys)
	eventually(t, "n1 has the forgery", func() bool { return plant(t.Context(), client, w.Info(), 0, forged) })
	asksN1 := func() *btrlog.Reader {
		r := c.reader(client, "orders")
		prefer(r, 0)
		return r
	}
	if got := stored(t, asksN1(), 1); !bytes.Equal(got, forged) {
		t.Fatalf("n1 serves %x, not the forgery", got)
	}
	check(t, asksN1(), 1, 1)
	if got, err := asksN1().Read(t.Context(), 1, []byte(">")); err != nil || string(got) != ">record 1" {
		t.Errorf("read: %q, %v", got, err)
	}
}
