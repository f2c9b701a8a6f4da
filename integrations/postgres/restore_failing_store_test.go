package postgres

import (
	"net/http/httptest"
	"testing"

	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
	"github.com/btrlog/btrlog/objstore/faulty"
	"github.com/btrlog/btrlog/objstore/httpstore"
)

// A hole near the end of the archive ends a restore from the archive alone. An object that the
// store refuses to deliver is no hole.
func TestRestoreFromTheArchiveAloneStopsAtAFailingStore(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	v.backup()
	v.archived(v.insert(1))
	v.archived(v.insert(2))
	v.unfollow()
	for i := range v.Nodes {
		v.StopNode(i)
	}
	store := faulty.New(v.Store, faulty.Config{})
	server := httptest.NewServer(httpstore.Handler(store, "", httpstore.HandlerOptions{}))
	defer server.Close()
	flags := []string{"--store", server.URL, "--root", vaultRoot, "--archive-only"}

	reply := faulty.Reply{Cloud: "s3", Status: 400, Code: "KMS.DisabledException"}
	objects := v.keys("/arch/")
	if len(objects) < 4 {
		t.Fatalf("the archive has only %q", objects)
	}
	fail := func(ops faulty.Op, prefix string) {
		store.Heal()
		store.Add(faulty.Rule{Ops: ops, Prefix: prefix, Fault: faulty.Replied, Reply: reply})
	}
	// The restore looks for holes in the last segments, and this log has no others.
	for _, key := range objects[1:] {
		fail(faulty.Get|faulty.Head, key)
		v.refuses(8, reply.Code, flags...)
	}
	fail(faulty.List, vaultRoot+"/arch/")
	v.refuses(8, reply.Code, flags...)

	// If the store fails later, recovery stops, and goes on once the store is back.
	store.Heal()
	db, _ := v.unpack(flags...)
	fail(faulty.Get|faulty.Head, objects[len(objects)/2])
	v.aborts(db)
	store.Heal()
	v.recovers(db, "1 2")
}
