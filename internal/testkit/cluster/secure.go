package cluster

import (
	"context"
	"math/rand/v2"
	"net/http"
	"path/filepath"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/auth/authtest"
	"github.com/btrlog/btrlog/internal/client/encrypt"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/node"
)

// Three names the nodes of a usual cluster.
var Three = []string{"n1", "n2", "n3"}

// NewSecure starts three nodes that require credentials and follow the policy promptly.
func NewSecure(t *testing.T, change ...func(*node.Config)) *Cluster {
	c := New(t)
	c.CA = authtest.New()
	c.Configure = func(cfg *node.Config) {
		cfg.PolicyEvery = 200 * time.Millisecond
		for _, f := range change {
			f(cfg)
		}
	}
	for _, name := range Three {
		c.Start(name)
	}
	return c
}

// Catalog opens the cluster's metadata, as the clients see it.
func (c *Cluster) Catalog() *meta.Catalog {
	catalog, err := meta.New(c.Store, meta.Config{Root: c.Root, Random: rand.Uint64, Now: time.Now,
		Sleep: func(context.Context, time.Duration) error { return nil }})
	if err != nil {
		c.T.Fatal(err)
	}
	return catalog
}

// HTTPClient speaks plain HTTP if dir is empty.
func HTTPClient(t *testing.T, dir string) *http.Client {
	client := &http.Client{Transport: &http.Transport{}, Timeout: time.Minute}
	if dir != "" {
		files, err := auth.OpenFiles(dir, "")
		if err != nil {
			t.Fatal(err)
		}
		client.Transport = auth.NewTransport(files, &http.Transport{})
	}
	t.Cleanup(client.CloseIdleConnections)
	return client
}

// NewKeys returns a new key ring.
func NewKeys(t *testing.T) *btrlog.KeyRing {
	t.Helper()
	keys, err := btrlog.LoadKeyRing(NewKeyFile(t))
	Must(t, err)
	return keys
}

// NewKeyFile returns the path of a new key ring.
func NewKeyFile(t *testing.T) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "keys")
	_, err := encrypt.CreateFile(path, time.Now())
	Must(t, err)
	return path
}
