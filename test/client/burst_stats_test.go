package client_test

import (
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

// Most appends of a burst are counted later, together.
func TestEveryAppendOfABurstIsCounted(t *testing.T) {
	t.Parallel()
	const records = 50_001
	c := cluster.New(t, "n1", "n2", "n3")
	client := c.Client()
	c.Create(client, "orders", btrlog.LogOptions{})
	w := c.Writer(client, "orders")
	before := cluster.Values(client)

	record := make([]byte, 128)
	for range records {
		if _, err := w.Append(t.Context(), record); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Sync(t.Context(), records); err != nil {
		t.Fatal(err)
	}

	after := cluster.Values(client)
	for _, name := range []string{
		"btrlog_client_appended_records_total disk",
		"btrlog_client_append_seconds total disk",
	} {
		if got := after[name] - before[name]; got != records {
			t.Errorf("%s has moved by %v, want %d", name, got, records)
		}
	}
}
