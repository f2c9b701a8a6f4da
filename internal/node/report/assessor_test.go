package report

import (
	"io"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// darkening is a cluster whose nodes n1 to n3 have gone dark, which the heartbeats show at noticed.
type darkening struct {
	Host
	noticed time.Time
}

func (d *darkening) Snapshot(Depth) *Snapshot {
	v := new(Snapshot)
	for i, id := range []protocol.NodeID{"n1", "n2", "n3", "n4"} {
		v.Peers = append(v.Peers, Peer{Down: id != "n4" && !time.Now().Before(d.noticed),
			NodeRecord: meta.NodeRecord{ID: id, HTTP: string(id), Incarnation: protocol.Incarnation(1 + i)}})
	}
	return v
}

func (*darkening) RoundTrip(r *http.Request) (*http.Response, error) {
	if r.Host == "n4" {
		return &http.Response{StatusCode: http.StatusOK, Body: io.NopCloser(strings.NewReader(`{"by":"n4"}`))}, nil
	}
	<-r.Context().Done()
	return nil, r.Context().Err()
}

func TestDarkNodesDelayAnAssessmentOnlyUntilTheyAreNoticed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := &darkening{noticed: time.Now().Add(2 * time.Second)}
		rep := &Reporter{cfg: Config{ID: "n5", PeerInterval: time.Second}, host: d, client: &http.Client{Transport: d}}
		for _, p := range d.Snapshot(Watch).Peers {
			rep.NoteSigns(p.ID, http.Header{signsHeader: {noSigns}})
		}
		if a := rep.assess(t.Context()); a.By != "n4" || time.Since(d.noticed) > time.Second/2 {
			t.Errorf("the assessment of %s came %v after the dark nodes were noticed", a.By, time.Since(d.noticed))
		}

		d.noticed = time.Now().Add(2 * time.Second)
		_, err := rep.askLiving(t.Context(), []meta.NodeRecord{d.Snapshot(Watch).Peers[0].NodeRecord})
		if err != nil || time.Since(d.noticed) > time.Second/2 {
			t.Errorf("the survey went on %v after the dark node was noticed: %v", time.Since(d.noticed), err)
		}
	})
}
