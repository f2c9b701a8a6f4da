package security_test

import (
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
)

func TestARestartDoesNotReplaceAVanishedPolicy(t *testing.T) {
	t.Parallel()
	c := cluster.NewSecure(t)
	setPolicy(c, func(p *auth.Policy) { p.Tenants["gone"] = auth.Tenant{Disabled: true} })
	c.Stop("n1")
	if err := c.Store.Delete(t.Context(), "access.json"); err != nil {
		t.Fatal(err)
	}
	if err := c.TryStart("n1"); err == nil || !strings.Contains(err.Error(), "access.json has vanished") {
		t.Fatalf("the start without the policy: %v", err)
	}
}
