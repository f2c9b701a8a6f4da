package test

import (
	"bytes"
	"crypto/rand"
	"fmt"
	"strings"
	"testing"
	"time"

	"golang.org/x/mod/sumdb/note"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/streams/export"
	"github.com/btrlog/btrlog/integrations/streams/proof"
	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/memory"
)

func newSigner(t *testing.T, client *btrlog.Client) (*proof.Signer, string) {
	secret, public, err := note.GenerateKey(rand.Reader, "test")
	return must(&proof.Signer{Client: client, Key: secret}, err)(t), public
}

func sign(t *testing.T, s *proof.Signer) error {
	return export.Run(t.Context(), s.Client, "log", s, export.Options{Stored: true, BatchBytes: 150_000})
}

// addNumbers appends records that are their LSNs.
func addNumbers(t *testing.T, client *btrlog.Client, first, last int) {
	var records []string
	for i := first; i <= last; i++ {
		records = append(records, fmt.Sprint(i))
	}
	add(t, client, "log", records...)
}

// archiveNumbers is like addNumbers, and returns when every node knows them to be archived.
func archiveNumbers(t *testing.T, c *cluster.Cluster, client *btrlog.Client, first, last int) {
	if first == 1 {
		c.Create(client, "log", btrlog.LogOptions{})
	}
	w := c.Writer(client, "log")
	for i := first; i <= last; i++ {
		must(w.Append(t.Context(), fmt.Append(nil, i)))(t)
	}
	c.CloseArchived(w)
}

func TestProofsOutlastTrimsAndKeys(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, cluster.Three...)
	ctx := cluster.Patient(t)
	client := c.Client()
	addNumbers(t, client, 1, 4098)
	cluster.Must(t, client.Trim(ctx, "log", 3))
	first, oldKey := newSigner(t, client)
	cluster.Must(t, sign(t, first))
	addNumbers(t, client, 4099, 9000)
	second, newKey := newSigner(t, client)
	fails(t, sign(t, second), proof.ErrMismatch, "another key")
	second.OldKeys = []string{oldKey}
	second.Kept = first.Kept
	cluster.Must(t, sign(t, second))
	_, err := proof.Open(second.Kept, oldKey)
	fails(t, err, proof.ErrMismatch)
	_, err = proof.Open(bytes.Replace(second.Kept, []byte("\n8998\n"), []byte("\n8997\n"), 1), newKey)
	fails(t, err, proof.ErrMismatch)
	equal(t, len(keys(t, c.Store, "proofs/")), 5) // two full tiles, two at the edge, and the checkpoint

	cluster.Must(t, client.Trim(ctx, "log", 100))
	for _, point := range []proof.Checkpoint{must(proof.Open(first.Kept, oldKey))(t),
		must(proof.Open(second.Kept, newKey))(t)} {
		fails(t, proof.Audit(ctx, client, point, proof.AuditOptions{}), proof.ErrMismatch, "LSNs 3 to 99 are missing")
		cluster.Must(t, proof.Audit(ctx, client, point, proof.AuditOptions{From: 100}))
		for _, lsn := range []btrlog.LSN{3, 4098, point.Last} {
			p := must(proof.Prove(ctx, client, point, btrlog.Record{LSN: lsn, Data: fmt.Append(nil, lsn)}))(t)
			cluster.Must(t, p.Verify(point))
			forged := [4]proof.Inclusion{p, p, p, p}
			forged[0].LSN = lsn - 1
			forged[1].Position = 1
			forged[2].Data = nil
			forged[3].Path = p.Path[1:]
			for _, f := range forged {
				fails(t, f.Verify(point), proof.ErrMismatch)
			}
		}
	}
}

func copyStore(t *testing.T, from objstore.Store) objstore.Store {
	to := memory.New(memory.Options{})
	for _, key := range keys(t, from, "") {
		if body, info, err := objstore.ReadAll(t.Context(), from, key, 1<<30); err == nil {
			must(to.Put(t.Context(), key, body, info.Metadata, objstore.Always()))(t)
		}
	}
	return to
}

func erase(t *testing.T, store objstore.Store, prefix string) {
	for _, key := range keys(t, store, prefix) {
		cluster.Must(t, store.Delete(t.Context(), key))
	}
}

// forge replaces the archive by one that BtrLog itself finds flawless. A record "-" is left out.
func forge(t *testing.T, store objstore.Store, log btrlog.LogID, records string) {
	erase(t, store, "arch/")
	plant(t, store, log, records)
}

// plant adds an object for each record.
func plant(t *testing.T, store objstore.Store, log btrlog.LogID, records string) {
	for i, data := range strings.Fields(records) {
		r := archive.Record{LSN: protocol.LSN(i + 1), Label: protocol.Epoch(1 + i/3), Data: []byte(data)}
		plan := protocol.Segment{Log: protocol.LogID(log), Label: r.Label, SegStart: r.LSN, First: r.LSN, Last: r.LSN,
			CLSN: r.LSN, Complete: true}
		if data != "-" {
			must(must(archive.New(store, archive.Options{}))(t).Flush(t.Context(), plan,
				func(yield func(archive.Record, error) bool) { yield(r, nil) }))(t)
		}
	}
}

func TestWhoeverWritesTheBucketCannotHide(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, cluster.Three...)
	ctx := cluster.Patient(t)
	s, key := newSigner(t, c.Client())
	var stores []objstore.Store
	for _, last := range []int{3, 6} {
		archiveNumbers(t, c, s.Client, last-2, last)
		cluster.Must(t, sign(t, s))
		stores = append(stores, copyStore(t, c.Store))
	}
	point := must(proof.Open(s.Kept, key))(t)
	on := func(store objstore.Store) *btrlog.Client {
		return c.Client(func(cfg *btrlog.Config) { cfg.Store = store })
	}
	audit := func(store objstore.Store) error {
		return proof.Audit(ctx, on(store), point, proof.AuditOptions{ArchiveOnly: true})
	}
	store := stores[1]
	forge(t, store, point.ID, "1 2 3 4 5 6")
	cluster.Must(t, audit(store))
	forge(t, store, point.ID, "x 5 - 4 2")
	fails(t, audit(store), proof.ErrMismatch, "LSN 1 is changed", "LSN 2 is swapped: it has the record of LSN 5",
		"LSNs 3 to 3 are missing", "LSN 5 is swapped", "LSNs 6 to 6 are missing")

	tile := keys(t, store, "proofs/")[0]
	must(store.Put(ctx, tile, make([]byte, len(object(t, store, tile))), nil, objstore.Always()))(t)
	s.Client = on(store)
	fails(t, audit(store), proof.ErrMismatch, "the tree under")
	fails(t, sign(t, s), proof.ErrMismatch, "the tree under")

	erase(t, store, "proofs/")
	for _, rolledBack := range stores {
		s.Client = on(rolledBack)
		fails(t, audit(rolledBack), proof.ErrMismatch, "rolled back")
		fails(t, sign(t, s), proof.ErrMismatch, "rolled back")
	}

	// The forger also builds a matching tree, under a second key.
	forger, _ := newSigner(t, s.Client)
	forge(t, store, point.ID, "x x x x x x")
	batch := export.Batch{First: must(forger.Resume(ctx, must(s.Client.Info(ctx, "log"))(t)))(t), Last: 6}
	for lsn := range batch.Last {
		batch.Records = append(batch.Records, btrlog.Record{LSN: lsn + 1, Data: []byte("x")})
	}
	cluster.Must(t, forger.Write(ctx, batch))
	fails(t, audit(store), proof.ErrMismatch, "another history")
	fails(t, sign(t, s), proof.ErrMismatch, "another key")
}

func TestAnAuditChecksEveryCopy(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, cluster.Three...)
	ctx := cluster.Patient(t)
	s, key := newSigner(t, c.Client())
	archiveNumbers(t, c, s.Client, 1, 3)
	c.NodeStore.ArchiveDown.Store(true)
	cluster.Fill(t, c.Writer(s.Client, "log"), 3)
	cluster.Must(t, sign(t, s))
	point := must(proof.Open(s.Kept, key))(t)
	cluster.Must(t, proof.Audit(ctx, s.Client, point, proof.AuditOptions{}))
	for records, finding := range map[string]string{"- x": "LSN 2 is changed", "- - - - x": "LSN 5 is changed"} {
		for _, cold := range []bool{false, true} {
			t.Run(fmt.Sprint(finding, cold), func(t *testing.T) {
				store := copyStore(t, c.Store)
				plant(t, store, point.ID, records)
				client := c.Client(func(cfg *btrlog.Config) { cfg.Store = store })
				fails(t, proof.Audit(ctx, client, point, proof.AuditOptions{ArchiveOnly: cold}), proof.ErrMismatch,
					finding, "arch/")
			})
		}
	}
	erase(t, c.Store, "arch/")
	fails(t, proof.Audit(ctx, s.Client, point, proof.AuditOptions{}), proof.ErrMismatch, "LSNs 1 to 3 are missing")
}

// The signer goes through a node, with no more rights than the manual names.
func TestSigningRestartsBehindAGap(t *testing.T) {
	t.Parallel()
	c := cluster.NewSecure(t)
	ctx := cluster.Patient(t)
	admin := c.Client()
	s, key := newSigner(t, c.Client(func(cfg *btrlog.Config) {
		cfg.Store = nil
		cfg.Nodes = []string{c.Address("n1")}
		cfg.Credentials.Dir = c.CA.Token(t.TempDir(), "test", auth.Grant{Tenant: "a", Ops: auth.Read | auth.Append},
			time.Hour)
	}))
	sign := func(gap btrlog.LSN) error {
		s.RestartAtGap = gap
		return export.Run(ctx, s.Client, "a.log", s, export.Options{Stored: true})
	}
	add(t, admin, "a.log", "1", "2")
	cluster.Must(t, sign(1)) // there is no gap
	before := copyStore(t, c.Store)
	early := s.Kept
	add(t, admin, "a.log", "3", "4", "5", "6")
	cluster.Must(t, admin.Trim(ctx, "a.log", 5))
	fails(t, sign(0), btrlog.ErrTrimmed)
	fails(t, sign(4), btrlog.ErrTrimmed)
	cluster.Must(t, sign(3))
	s.Kept = early // as after a crash before Keep
	cluster.Must(t, sign(0))
	old := must(proof.Open(early, key))(t)
	point := must(proof.Open(s.Kept, key))(t)
	if old.First != 1 || old.Last != 2 || point.First != 5 || point.Last != 6 {
		t.Fatalf("want checkpoints of LSNs 1 to 2 before the gap and 5 to 6 behind it, got %d to %d and %d to %d",
			old.First, old.Last, point.First, point.Last)
	}
	cluster.Must(t, proof.Audit(ctx, s.Client, point, proof.AuditOptions{}))
	must(proof.Prove(ctx, s.Client, old, btrlog.Record{LSN: 2, Data: []byte("2")}))(t)

	add(t, admin, "a.log", "7")
	cluster.Must(t, admin.Trim(ctx, "a.log", 8))
	fails(t, sign(3), btrlog.ErrTrimmed)
	cluster.Must(t, sign(7))
	s.Client = c.Client(func(cfg *btrlog.Config) { cfg.Store = before })
	fails(t, sign(3), proof.ErrMismatch)
	fails(t, proof.Audit(ctx, s.Client, point, proof.AuditOptions{}), proof.ErrMismatch, "rolled back")
}
