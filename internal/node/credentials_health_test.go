package node

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/auth/authtest"
	"github.com/btrlog/btrlog/internal/cluster/survey"
)

func TestANodeWithInvalidCredentialsIsNotReady(t *testing.T) {
	t.Parallel()
	cfg := testConfig(t, "a", newStore())
	cfg.Credentials, cfg.Transitional = authtest.New().Node(t.TempDir(), "a"), true
	cfg.PolicyEvery = 20 * time.Millisecond
	n := startNode(t, cfg)
	for _, e := range n.security.files.Current().Expiries() {
		if err := n.security.invalid(e.Until.Add(time.Second)); err == nil || !strings.Contains(err.Error(),
			"expired") {
			t.Errorf("after the end of the %s: %v", e.What, err)
		}
	}
	id, err := auth.IdentityOf(n.security.files.Current().Certificate.Leaf)
	if err != nil {
		t.Fatal(err)
	}
	if _, err = n.catalog.UpdatePolicy(t.Context(), func(p *auth.Policy) error {
		p.Revoked(auth.Certificate)[id.ID] = auth.Revocation{At: time.Now()}
		return nil
	}); err != nil {
		t.Fatal(err)
	}
	eventually(t, "the node is not ready", func() bool {
		code, text := httpGet(t, n, ReadyPath)
		return code == http.StatusServiceUnavailable && strings.Contains(text, "credentials_revoked")
	})
	if s := n.Status(); s.Answer().Unfit != survey.Revoked {
		t.Errorf("the node's copies count: %+v", s.Problems)
	}
}
