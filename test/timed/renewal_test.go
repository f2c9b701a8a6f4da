//go:build btrlog_synctest

package timed_test

import (
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/auth/authtest"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

const shortLife = time.Minute

// expiringNode returns a cluster in which only n1's certificate has a short life, and a function
// that renews it. The other nodes' files never change, so they have no reason of their own to
// connect again.
func expiringNode(t *testing.T) (_ *cluster.Cluster, renew func()) {
	t.Helper()
	c := cluster.New(t)
	c.CA = authtest.New()
	c.CA.Life = shortLife
	c.Start("n1")

	// These start later, so they know n1 at once, and connect while it has its first certificate.
	c.CA.Life = time.Hour
	c.Start("n2")
	c.Start("n3")
	return c, func() { c.CA.Node(c.Dirs["n1"]+"-credentials", "n1") }
}

// complaints returns why the nodes' last heartbeats have failed.
func complaints(c *cluster.Cluster) (all []string) {
	for name, n := range c.Nodes {
		for _, peer := range n.Status().Peers {
			if peer.Problem != "" {
				all = append(all, name+": "+peer.Problem)
			}
		}
	}
	return all
}

func TestARenewedNodeOutlivesItsOldCertificate(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c, renew := expiringNode(t)
		<-time.After(shortLife / 2)
		renew()

		for began := time.Now(); time.Since(began) < shortLife; {
			<-time.After(100 * time.Millisecond)
			if all := complaints(c); len(all) > 0 {
				t.Fatalf("%v after the renewal: %q", time.Since(began), all)
			}
		}
	})
}

func TestAnExpiredNodeReturnsWithItsNewCertificate(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		c, renew := expiringNode(t)
		<-time.After(shortLife + 10*time.Second)
		if len(complaints(c)) == 0 {
			t.Fatal("the nodes accept an expired certificate")
		}

		renew()
		<-time.After(10 * time.Second)
		if all := complaints(c); len(all) > 0 {
			t.Errorf("after the renewal: %q", all)
		}
	})
}
