package admin

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/cmd/btrlog/internal/cli"
	"github.com/btrlog/btrlog/internal/cluster/health"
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
	rep := Report{Health: new(health.Assessment)}
	var out strings.Builder
	if err := rep.Ask(t.Context(), new(cli.Login), nodes, time.Minute); err != nil || rep.Print(&out, false) != nil {
		t.Fatal(err)
	}
	if !strings.Contains(out.String(), "wire1: it speaks wire version 1") || rep.Nodes[0].status != nil ||
		rep.Nodes[1].status == nil || rep.Wrong() != "1 of 2 nodes unhealthy" {
		t.Errorf("%s\n%s", rep.Wrong(), &out)
	}
}

func TestStatusShowsAnArchivingErrorOnOneLineWhileRecordsWait(t *testing.T) {
	for _, waiting := range []uint64{0, 1} {
		rep := Report{Health: new(health.Assessment),
			Nodes: []*NodeReport{{Name: "n1", FlushError: "first\nsecond", Unarchived: waiting}}}
		var out strings.Builder
		if err := rep.Print(&out, false); err != nil || strings.Contains(out.String(),
			"first; second") != (waiting > 0) ||
			strings.Contains(out.String(), "\nsecond") {
			t.Errorf("with %d bytes waiting: %v\n%s", waiting, err, &out)
		}
	}
}

func TestEveryFindingHasANextStep(t *testing.T) {
	for _, k := range health.Kinds {
		fix := fixOf(k, new(health.Assessment))
		if fix == "" {
			t.Errorf("%s has no fix", k)
		}
		for _, runbook := range regexp.MustCompile(`docs/\S+\.md`).FindAllString(fix, -1) {
			if _, err := os.Stat("../../../../" + runbook); err != nil {
				t.Error(err)
			}
		}
	}
}
