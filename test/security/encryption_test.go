package security_test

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
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/objstore"
)

// newKeys returns an option for cluster.client, and the path of the new key file behind it.
func newKeys(t *testing.T) (option func(*btrlog.Config), path string) {
	t.Helper()
	path = filepath.Join(t.TempDir(), "keys")
	_, err := encrypt.CreateFile(path, time.Now())
	cluster.Must(t, err)
	return func(cfg *btrlog.Config) {
		cfg.Keys, err = btrlog.LoadKeyRing(path)
		cluster.Must(t, err)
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
	cluster.Must(t, err)
	return rec.Data
}

// unreadable checks that Read, Scan and Follow all fail at lsn, and return no data.
func unreadable(t *testing.T, r *btrlog.Reader, lsn btrlog.LSN, kind error, text string) {
	t.Helper()
	data, readErr := r.Read(t.Context(), lsn, nil)
	scanned, scanErr := firstOf(r.Scan(t.Context(), lsn, lsn))
	followed, followErr := firstOf(r.Follow(cluster.Patient(t), lsn))
	for _, err := range []error{readErr, scanErr, followErr} {
		var e *btrlog.Error
		if !errors.As(err, &e) || e.Kind != kind || e.Retryable || e.Op != "read" || !cluster.Mentions(text)(err) {
			t.Errorf("LSN %d: %v, want %v and %q", lsn, err, kind, text)
		}
	}
	if len(data)+len(scanned.Data)+len(followed.Data) != 0 {
		t.Errorf("failed reads return %q, %q and %q", data, scanned.Data, followed.Data)
	}
}

// placesWith returns the nodes whose files contain the marker, and "store" if any object does.
func placesWith(c *cluster.Cluster, marker []byte) map[string]bool {
	c.T.Helper()
	places := map[string]bool{}
	for name, dir := range c.Dirs {
		cluster.Must(c.T, filepath.WalkDir(dir, func(path string, d fs.DirEntry, err error) error {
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
	for o, err := range objstore.All(c.T.Context(), c.NodeStore, "") {
		cluster.Must(c.T, err)
		body, info, err := objstore.ReadAll(c.T.Context(), c.NodeStore, o.Key, objstore.MaxBodyBytes)
		cluster.Must(c.T, err)
		if bytes.Contains(fmt.Append(body, info.Metadata), marker) {
			places["store"] = true
		}
	}
	return places
}

func TestNodesAndStoreSeeNoPlainText(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3")
	keys, _ := newKeys(t)
	for name, client := range map[string]*btrlog.Client{"secret": c.Client(keys), "control": c.Client()} {
		c.Create(client, name, btrlog.LogOptions{WriteQuorum: 3, FlushAge: 50 * time.Millisecond})
		w, marker := c.Writer(client, name), []byte("marker of "+name)
		_, err := w.Append(t.Context(), bytes.Repeat(marker, 5000)) // travels by TCP
		cluster.Must(t, err)
		_, err = w.TryAppend(marker)
		cluster.Must(t, err)
		_, _, err = w.AppendBatch(t.Context(), [][]byte{marker, marker})
		cluster.Must(t, err)
		c.CloseArchived(w)
	}
	for name := range c.Dirs {
		c.Stop(name)
	}
	if places := placesWith(c, []byte("marker of control")); len(places) != 4 {
		t.Fatalf("the search finds unencrypted records only in %v", places)
	}
	if places := placesWith(c, []byte("marker of secret")); len(places) != 0 {
		t.Errorf("encrypted records are readable in %v", places)
	}
}

func TestEncryptedLogOnEveryPath(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3")
	keys, _ := newKeys(t)
	client, ctx := c.Client(keys), t.Context()
	c.Create(client, "wal", btrlog.LogOptions{Positions: true, FlushAge: time.Hour})
	w := c.Writer(client, "wal")
	cluster.AppendAt(t, w, 10, 20)
	_, _, err := w.AppendBatchAt(ctx, 30, [][]byte{cluster.Payload(3), cluster.Payload(4)})
	cluster.Must(t, err)
	ownReads := func(w *btrlog.Writer) {
		t.Helper()
		if got, err := w.Read(ctx, 4, []byte(">")); err != nil || string(got) != ">record 4" {
			t.Fatalf("the writer reads %q, %v", got, err)
		}
	}
	ownReads(w)
	cluster.Fill(t, w, 1)
	want := []btrlog.Position{10, 20, 30, 30, 30}
	cluster.CheckPositions(t, c.Reader(client, "wal"), want...) // Read uses the writer's memory
	cluster.CheckPositions(t, c.Reader(c.Client(keys), "wal"), want...)

	short := 50 * time.Millisecond
	_, err = c.Client().UpdateLog(ctx, "wal", btrlog.LogUpdate{FlushAge: &short})
	cluster.Must(t, err)
	w = c.Writer(client, "wal")
	cluster.WantPosition(t, w, 30)
	ownReads(w)
	for rec, err := range c.Reader(c.Client(keys), "wal").Follow(cluster.Patient(t), 5) {
		if err != nil || !bytes.Equal(rec.Data, cluster.Payload(rec.LSN)) {
			t.Fatalf("follow: %+v, %v", rec, err)
		}
		if rec.LSN == 6 {
			break
		}
		cluster.AppendAt(t, w, 40)
	}
	var cold *btrlog.Reader
	wait.For(t, "the log is archived", func() bool {
		cold, err = c.Client(keys).OpenArchiveReader(ctx, "wal")
		cluster.Must(t, err)
		n := 0
		for _, err := range cold.ScanStored(ctx, 1, 6) {
			if err == nil {
				n++
			}
		}
		return n == 6
	})
	cluster.CheckPositions(t, cold, append(want, 40)...)

	keyless := c.Client()
	cluster.WantSeek(t, c.Reader(keyless, "wal"), 25, 3, nil)
	cluster.Must(t, errors.Join(w.TrimPosition(ctx, 20), keyless.TrimPosition(ctx, "wal", 30), keyless.Trim(ctx, "wal",
		4)))
	if rec, err := firstOf(c.Reader(client, "wal").Scan(ctx, 0, 0)); err != nil || string(rec.Data) != "record 4" {
		t.Errorf("after the trims: %+v, %v", rec, err)
	}
	cluster.Must(t, keyless.Delete(ctx, "wal"))
}

func TestEncryptionCountsTowardsTheSizeLimit(t *testing.T) {
	t.Parallel()
	c := cluster.NewForLargeRecords(t)
	keys, _ := newKeys(t)
	client := c.Client(keys)
	c.Create(client, "orders", btrlog.LogOptions{})
	w := c.Writer(client, "orders")
	const largest = btrlog.MaxRecordBytes - btrlog.EncryptionOverhead
	big := cluster.Record(1, largest+1)
	_, oneErr := w.Append(t.Context(), big)
	_, _, batchErr := w.AppendBatch(t.Context(), [][]byte{big[:largest], nil})
	for _, err := range []error{oneErr, batchErr} {
		if !errors.Is(err, btrlog.ErrTooLarge) || !cluster.Mentions("including 41 bytes")(err) {
			t.Errorf("over the limit: %v", err)
		}
	}
	r := c.Reader(c.Client(keys), "orders")
	for _, want := range [][]byte{big[:largest], nil} {
		lsn, err := w.Append(t.Context(), want)
		cluster.Must(t, errors.Join(err, w.Sync(t.Context(), lsn)))
		if got, err := r.Read(t.Context(), lsn, nil); err != nil || !bytes.Equal(got, want) {
			t.Errorf("read %d of %d bytes: %v", len(got), len(want), err)
		}
	}
}

func TestWrongKeysChangeNothing(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3")
	keys, _ := newKeys(t)
	other, _ := newKeys(t)
	owner, keyless := c.Client(keys), c.Client()
	ring := c.Create(owner, "secret", btrlog.LogOptions{}).KeyRing
	c.Create(keyless, "plain", btrlog.LogOptions{})
	writers := map[string]*btrlog.Writer{"secret": c.Writer(owner, "secret"), "plain": c.Writer(keyless, "plain")}
	for _, wrong := range []struct {
		client    *btrlog.Client
		log, text string
	}{
		{keyless, "secret", "key ring " + ring + ", and this client has no keys"},
		{c.Client(other), "secret", "key ring " + ring + ", and this client has key ring"},
		{owner, "plain", "not encrypted"},
	} {
		for _, o := range []btrlog.WriterOptions{{}, {IfSilentFor: time.Hour}} {
			_, err := wrong.client.OpenWriter(t.Context(), wrong.log, o)
			if !errors.Is(err, btrlog.ErrKey) || !cluster.Mentions(wrong.text)(err) ||
				!cluster.Mentions("open writer")(err) {
				t.Errorf("open of %s: %v", wrong.log, err)
			}
		}
		if info, err := owner.Info(t.Context(), wrong.log); err != nil || info.Epoch != 1 {
			t.Fatalf("after the refused opens: epoch %d, %v", info.Epoch, err)
		}
		r := c.Reader(wrong.client, wrong.log)
		unreadable(t, r, cluster.Fill(t, writers[wrong.log], 1), btrlog.ErrKey, wrong.text)
		if _, err := r.EncryptObject("backup", nil); !errors.Is(err, btrlog.ErrKey) {
			t.Errorf("encrypting an object: %v", err)
		}
	}
}

// A record is encrypted once. Otherwise the copies on the nodes would differ.
func TestResentRecordsKeepTheirBytes(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3", "n4")
	keys, path := newKeys(t)
	client, keyless, ctx := c.Client(keys), c.Client(), cluster.Patient(t)
	c.Create(client, "orders", btrlog.LogOptions{Nodes: []string{"n1", "n2", "n3"}, WriteQuorum: 3})
	w := c.Writer(client, "orders")
	inFlight := func(down string) (btrlog.LSN, []byte) {
		c.Stop(down)
		lsn, err := w.Append(ctx, cluster.Payload(w.Info().Next))
		cluster.Must(t, err)
		// With a write quorum of three, an open may go by the reply of either node alone.
		wait.For(t, "n1 and n2 have the record", func() bool { return c.Holds("n1", lsn) && c.Holds("n2", lsn) })
		return lsn, storedBy(w, lsn)
	}
	same := func(lsn btrlog.LSN, sent []byte) {
		t.Helper()
		for node := range 3 {
			r := c.Reader(keyless, "orders")
			prefer(r, node)
			if got := stored(t, r, lsn); !bytes.Equal(got, sent) {
				t.Errorf("LSN %d was sent as %x, and is stored as %x", lsn, sent, got)
			}
		}
	}
	lsn, sent := inFlight("n3")
	_, err := encrypt.PrepareFile(path, time.Now())
	cluster.Must(t, err)
	_, err = encrypt.RotateFile(path, time.Now())
	cluster.Must(t, err)
	cluster.Must(t, w.Reopen(ctx, btrlog.ReopenOptions{Replace: map[string]string{"n3": "n4"}}))
	cluster.Must(t, w.Sync(ctx, lsn))
	same(lsn, sent)

	lsn, sent = inFlight("n4")
	cluster.Must(t, client.Close())
	c.Start("n3")
	w, err = keyless.OpenWriter(ctx, "orders",
		btrlog.WriterOptions{NoAppends: true, Replace: map[string]string{"n4": "n3"}})
	cluster.Must(t, err)
	if _, err := w.Append(ctx, nil); !errors.Is(err, btrlog.ErrInvalid) || w.Info().Repaired == 0 {
		t.Errorf("append without keys: %v; repaired %d", err, w.Info().Repaired)
	}
	cluster.Must(t, w.Close(ctx))
	same(lsn, sent)
	cluster.Check(t, c.Reader(c.Client(keys), "orders"), 1, lsn)
}

func TestRotationUnderAnOpenWriter(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3")
	keys, path := newKeys(t)
	before, err := os.ReadFile(path)
	cluster.Must(t, err)
	copied, err := btrlog.ParseKeyRing(before)
	cluster.Must(t, err)
	client := c.Client(keys)
	c.Create(client, "orders", btrlog.LogOptions{})
	w, r := c.Writer(client, "orders"), c.Reader(c.Client(keys), "orders")
	stale := c.Reader(c.Client(func(cfg *btrlog.Config) { cfg.Keys = copied }), "orders")
	cluster.Fill(t, w, 3)
	_, err = encrypt.PrepareFile(path, time.Now())
	cluster.Must(t, err)
	rotated, err := encrypt.RotateFile(path, time.Now())
	cluster.Must(t, err)
	newID := rotated.In(encrypt.Current).ID.String()
	wait.For(t, "the writer uses the new key", func() bool {
		return fmt.Sprintf("%x", storedBy(w, cluster.Fill(t, w, 1))[1:5]) == newID
	})
	last := w.Committed()
	cluster.Check(t, r, 1, last)
	cluster.Check(t, stale, 1, last-1)
	unreadable(t, stale, last, btrlog.ErrKey, "key "+newID+" is not in this copy")
	if err := copied.Update(encrypt.NewKeys(time.Now()).Text()); !errors.Is(err, btrlog.ErrKey) {
		t.Errorf("update with another ring: %v", err)
	}
	cluster.Must(t, copied.Update(rotated.Text()))
	cluster.Check(t, stale, 1, last)
}

// Whoever can write to the store can remove the option from the metadata, and append anything.
func TestForgedRecordsAreRefused(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3")
	keys, _ := newKeys(t)
	owner, forger, ctx := c.Client(keys), c.Client(), t.Context()
	for name, n := range map[string]int{"orders": 1, "other": 3} {
		c.Create(owner, name, btrlog.LogOptions{})
		cluster.Fill(t, c.Writer(owner, name), n)
	}
	r := c.Reader(c.Client(keys), "orders")
	body, _, err := objstore.ReadAll(ctx, c.NodeStore, "logs/orders.json", 1<<20)
	cluster.Must(t, err)
	body = regexp.MustCompile(`"key_ring": ?"\w+",`).ReplaceAll(body, nil)
	_, err = c.NodeStore.Put(ctx, "logs/orders.json", body, nil, objstore.Always())
	cluster.Must(t, err)
	if _, err := owner.OpenWriter(ctx, "orders", btrlog.WriterOptions{}); !errors.Is(err, btrlog.ErrKey) {
		t.Errorf("the owner's open of a log that has lost the option: %v", err)
	}
	w := c.Writer(forger, "orders")
	_, last, err := w.AppendBatch(ctx, [][]byte{
		stored(t, r, 1), stored(t, c.Reader(forger, "other"), 3), []byte(strings.Repeat("plain text", 9)), nil,
	})
	cluster.Must(t, errors.Join(err, w.Close(ctx)))
	cluster.Check(t, r, 1, 1)
	for lsn := btrlog.LSN(2); lsn <= last; lsn++ {
		unreadable(t, r, lsn, btrlog.ErrTampered, fmt.Sprintf("not authentic (LSN %d)", lsn))
	}
}

func TestOneForgedCopyIsSkipped(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3")
	keys, _ := newKeys(t)
	owner := c.Client(keys)
	c.Create(owner, "orders", btrlog.LogOptions{})
	w := c.Writer(owner, "orders")
	wait.For(t, "n1 has activated the epoch", func() bool { return plant(t.Context(), owner, w.Info(), 0, nil) })
	c.Stop("n1")
	cluster.Fill(t, w, 1)
	forged := storedBy(w, 1)
	forged[len(forged)-1]++
	cluster.Must(t, errors.Join(w.Close(t.Context()), owner.Close()))
	c.Start("n1")
	client := c.Client(keys)
	wait.For(t, "n1 has the forgery", func() bool { return plant(t.Context(), client, w.Info(), 0, forged) })
	asksN1 := func() *btrlog.Reader {
		r := c.Reader(client, "orders")
		prefer(r, 0)
		return r
	}
	// If n1 is slow, the reader asks another node too, and may get the true record.
	wait.For(t, "n1 serves the forgery", func() bool { return bytes.Equal(stored(t, asksN1(), 1), forged) })
	cluster.Check(t, asksN1(), 1, 1)
	if got, err := asksN1().Read(t.Context(), 1, []byte(">")); err != nil || string(got) != ">record 1" {
		t.Errorf("read: %q, %v", got, err)
	}
}
