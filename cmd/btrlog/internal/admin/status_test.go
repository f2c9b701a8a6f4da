package admin

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/cmd/btrlog/internal/cli"
)

// The replies are those of the two builds of release 0.1.0, cut down to what tells them apart.
func TestStatusNamesNodeOfWireVersion1(t *testing.T) {
	var nodes []btrlog.NodeInfo
	for i, more := range []string{"", `"listing_lag_ms": 0,`} {
		name := fmt.Sprint("wire", i+1)
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			_, _ = fmt.Fprintf(w, `{"node": %q, "incarnation": "0000000000000001", %s "ready": "ready"}`, name, more)
		}))
		defer server.Close()
		nodes = append(nodes, btrlog.NodeInfo{Name: name, Incarnation: 1, HTTP: server.Listener.Addr().String()})
	}
	var rep Report
	var out strings.Builder
	if err := rep.Ask(t.Context(), new(cli.Login), nodes, time.Minute); err != nil || rep.Print(&out, false) != nil {
		t.Fatal(err)
	}
	if !strings.Contains(out.String(), "wire1: it speaks wire version 1") || rep.Nodes[0].status != nil ||
		rep.Nodes[1].status == nil || rep.Wrong() != "1 of 2 nodes unhealthy" {
		t.Errorf("%s\n%s", rep.Wrong(), &out)
	}
}
