package client_test

import (
	"log/slog"
	"os"
	"strings"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

func TestClientCloseSaysWhatIsUndecided(t *testing.T) {
	t.Parallel()
	c := cluster.New(t, "n1", "n2", "n3")
	messages, err := os.CreateTemp(t.TempDir(), "messages")
	cluster.Must(t, err)
	client := c.Client(func(cfg *btrlog.Config) { cfg.Logger = slog.New(slog.NewTextHandler(messages, nil)) })
	c.Create(client, "orders", btrlog.LogOptions{})
	w := c.Writer(client, "orders")
	cluster.Fill(t, w, 2)
	c.Stop("n1")
	c.Stop("n2")
	for range 3 {
		_, err := w.Append(cluster.Patient(t), []byte("in flight"))
		cluster.Must(t, err)
	}
	cluster.Must(t, client.Close())
	cluster.Must(t, messages.Close())
	said, err := os.ReadFile(messages.Name())
	cluster.Must(t, err)
	if want := "log=orders undecided_records=3 from=3 to=5"; !strings.Contains(string(said), want) {
		t.Fatalf("want a warning with %q, got:\n%s", want, said)
	}
}
