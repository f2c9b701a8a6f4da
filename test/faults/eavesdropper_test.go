package faults_test

import (
	"bytes"
	"errors"
	"maps"
	"slices"
	"sync"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/auth/authtest"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

// marker fills every record. It repeats, so the search finds it wherever a record is split.
var marker = []byte("plain-text-marker/")

// eavesdropper searches all that crosses the paths to the nodes, in both directions.
type eavesdropper struct {
	mu       sync.Mutex
	readable map[string]bool // by protocol
}

func (e *eavesdropper) see(protocol string, data []byte) {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.readable[protocol] = e.readable[protocol] || bytes.Contains(data, marker)
}

// overhear sends records in datagrams and on streams, and reads them from the nodes, in a takeover
// and from the archive. For each protocol that was used, it reports whether a record was readable.
func overhear(t *testing.T, ca *authtest.CA) (readable map[string]bool) {
	e := &eavesdropper{readable: map[string]bool{}}
	c, faults := cluster.New(t), &pathFaults{watch: e.see}
	c.CA = ca
	addresses := startBehindFaultyPaths(c, faults)
	// These clients have no store, so the archive and the metadata cross the paths too.
	connect := func() *btrlog.Client {
		return c.Client(func(cfg *btrlog.Config) { cfg.Store, cfg.Nodes = nil, addresses })
	}
	client, ctx := connect(), cluster.Patient(t)
	c.Create(client, "log", btrlog.LogOptions{})
	w := c.Writer(client, "log")

	// The first records may go by HTTP, until the sessions and the streams are ready.
	for byHTTP := true; byHTTP; {
		before := c.ByHTTP()
		for _, size := range []int{128, 2000, 8 << 10, 128 << 10} {
			lsn, err := w.Append(ctx, bytes.Repeat(marker, size/len(marker)))
			cluster.Must(t, errors.Join(err, w.Sync(ctx, lsn)))
		}
		byHTTP = c.ByHTTP() > before
	}

	last := w.Committed()
	readAll := func(r *btrlog.Reader) {
		for record, err := range r.Scan(ctx, 1, last) {
			if err != nil || !bytes.HasPrefix(record.Data, marker) {
				t.Fatalf("LSN %d is %.40q: %v", record.LSN, record.Data, err)
			}
		}
	}
	successor := connect()
	readAll(c.Reader(successor, "log"))
	cluster.Must(t, c.Writer(successor, "log").Archive(ctx, last))
	cold, err := successor.OpenArchiveReader(ctx, "log")
	cluster.Must(t, err)
	readAll(cold)

	e.mu.Lock()
	defer e.mu.Unlock()
	return maps.Clone(e.readable)
}

func TestAnEavesdropperReadsRecordsOnlyWithoutCredentials(t *testing.T) {
	t.Parallel()
	if got := overhear(t, nil); !got["udp"] || !got["tcp"] {
		t.Fatalf("the control should be readable in both protocols: %v", got)
	}
	got := overhear(t, authtest.New())
	if len(got) != 2 || slices.Contains(slices.Collect(maps.Values(got)), true) {
		t.Errorf("both protocols should be used, and neither should be readable: %v", got)
	}
}
