package client_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/auth/authtest"
	"github.com/btrlog/btrlog/internal/base/release"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

func wantLevel(c *cluster.Cluster, id uint64, level release.Level) {
	c.T.Helper()
	r, err := c.Catalog().LoadCluster(cluster.Patient(c.T))
	if err != nil || r.ID != id || r.Level != level {
		c.T.Fatalf("the cluster is %+v, %v; want the id %d and level %d", r, err, id, level)
	}
}

// Up to release 0.6.0, a cluster's record says at most 2. test/upgrade has the real old nodes.
func TestAStartingNodeRaisesTheLevel(t *testing.T) {
	for _, level := range []release.Level{1, 2, 5} {
		t.Run(fmt.Sprint("from ", level), func(t *testing.T) {
			t.Parallel()
			c := cluster.New(t, "n1", "n2", "n3")
			client := c.Client()
			c.Create(client, "orders", btrlog.LogOptions{})
			w := c.Writer(client, "orders")
			cluster.Fill(t, w, 3)
			c.Stop("n1")
			c.Stop("n2") // one node answers, and one is silent
			id := c.SetLevel(level)

			c.Start("n1")
			wantLevel(c, id, release.Oldest)
			cluster.Fill(t, w, 3)
		})
	}
}

func TestANodeThatCannotAskItsPeersRaisesNoLevel(t *testing.T) {
	t.Parallel()
	c := cluster.NewPlain(t, nil)
	ca := authtest.New()
	c.Configure = func(cfg *node.Config) { cfg.Credentials = ca.Node(t.TempDir(), string(cfg.ID)) }
	c.Start("n1")
	id := c.SetLevel(2)

	c.Configure = func(cfg *node.Config) { cfg.Insecure = true }
	err := c.TryStart("n2")
	if err == nil || !strings.Contains(err.Error(), "n1 at "+c.Address("n1")+" does not tell its release") {
		t.Fatalf("a start without credentials: %v", err)
	}
	wantLevel(c, id, 2)
}

func TestSecuredNodeThatLostItsCredentialsRefuses(t *testing.T) {
	t.Parallel()
	c := cluster.NewPlain(t, nil, "n1")
	c.Stop("n1")
	// Until 0.6.0, this file let a node of 0.1.0 go on without credentials.
	cluster.Must(t, os.WriteFile(filepath.Join(c.Dirs["n1"], "insecure-address"), []byte(c.Address("n1")), 0o600))
	startExposed := func(credentials string, insecure bool) error {
		cfg := c.NodeConfig("n1")
		cfg.Listen, cfg.Advertise = fmt.Sprint("0.0.0.0:", c.Ports["n1"]), "127.0.0.1"
		cfg.Credentials, cfg.Insecure = credentials, insecure
		n, err := node.Start(t.Context(), cfg)
		if err != nil {
			return err
		}
		return n.Close()
	}
	wantRefusal := func(when string) {
		if err := startExposed("", false); !errors.Is(err, node.ErrNoCredentials) {
			t.Fatalf("a start without credentials, %s: %v", when, err)
		}
	}

	wantRefusal("with the old file")
	cluster.Must(t, startExposed(authtest.New().Node(t.TempDir(), "n1"), false))
	wantRefusal("after a start with them")
	cluster.Must(t, startExposed("", true))
	wantRefusal("after an insecure start")
}

// Release 0.1.0 creates a log with two zones even if only one node has a zone.
func TestLogOnNodesWithoutZonesOpens(t *testing.T) {
	t.Parallel()
	c := cluster.New(t)
	c.Zones["n1"] = "a"
	c.Zones["n2"] = "b"
	c.Zones["n3"] = "b"
	for name := range c.Zones {
		c.Start(name)
	}
	c.Create(c.Client(), "two", btrlog.LogOptions{Zones: 2})
	for _, name := range []string{"n2", "n3"} {
		c.Stop(name)
		c.Zones[name] = ""
		c.Start(name)
	}
	client := c.Client()
	c.Create(client, "one", btrlog.LogOptions{Zones: 1})
	cluster.Fill(t, c.Writer(client, "one"), 1)
	cluster.Fill(t, c.Writer(client, "two"), 1)
}
