package node

import (
	"net/http"
	"testing"
)

func TestANodeWithoutCredentialsChecksTheHostName(t *testing.T) {
	loopback := startNode(t, testConfig(t, "a", newStore()))
	cfg := testConfig(t, "b", newStore())
	cfg.Insecure = true
	insecure := startNode(t, cfg)
	const browser, client = "Mozilla/5.0", "Go-http-client/1.1"
	for _, c := range []struct {
		node              *Node
		host, agent, path string
		want              int
	}{
		{loopback, "localhost", browser, StatusPath, http.StatusOK},
		{loopback, "page.example", browser, StatusPath, http.StatusForbidden},
		{loopback, "page.example", client, MetricsPath, http.StatusForbidden},
		{loopback, "balancer.example", browser, HealthPath, http.StatusOK},
		{insecure, "page.example", browser, StatusPath, http.StatusForbidden},
		{insecure, "logs.example", client, StatusPath, http.StatusOK},
	} {
		req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+c.node.Address()+c.path, nil)
		if err != nil {
			t.Fatal(err)
		}
		req.Host = c.host
		req.Header.Set("User-Agent", c.agent)
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		_ = resp.Body.Close()
		if resp.StatusCode != c.want {
			t.Errorf("%s asks %s for %s%s: %s, want %d", c.agent, c.node.cfg.ID, c.host, c.path, resp.Status, c.want)
		}
	}
}
