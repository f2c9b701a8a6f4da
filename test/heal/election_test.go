package heal_test

import (
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

// A lease that claims no majority goes to the next node that starts. Both nodes would then lead
// until the first one tries to renew it, which takes a third of a term.
func TestFirstLeaderClaimsItsMajority(t *testing.T) {
	cluster.Simulate(t, func(t *testing.T) {
		for range 3 { // the first election races with the node's first read of the registry
			c := newHealingCluster(t, time.Hour, "n1")
			leader(c)
			lease, err := c.Catalog().LoadLease(cluster.Patient(t))
			if err != nil || !lease.Record.Majority {
				t.Fatalf("the only node has written the lease %+v, %v", lease.Record, err)
			}
		}
	})
}
