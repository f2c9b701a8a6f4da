package heal

import (
	"context"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/objstore/memory"
)

func TestVerbIsAuditedEvenIfTheLeaseIsNotWritten(t *testing.T) {
	catalog, err := meta.New(memory.New(memory.Options{}), meta.Config{Random: rand.Uint64, Now: time.Now,
		Sleep: func(ctx context.Context, _ time.Duration) error { return ctx.Err() }})
	if err == nil {
		_, err = catalog.Cluster(t.Context())
	}
	if err != nil {
		t.Fatal(err)
	}
	stopped, stop := context.WithCancel(t.Context())
	stop() // a healer that is stopping does not renew the lease
	h := New(stopped, Config{}, nil, catalog, nil, "n1", "", nil)
	h.leader = newLeader(h)
	audits := 0
	if _, err := h.verb(t.Context(), &Request{Verb: Cancel}, func() { audits++ }); err == nil || audits != 1 {
		t.Errorf("the verb was audited %d times, and returned %v", audits, err)
	}
}
