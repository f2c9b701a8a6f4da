package survey

import (
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/base/release"
	"github.com/btrlog/btrlog/internal/meta/placement"
	"github.com/btrlog/btrlog/internal/protocol"
)

func TestANodeCountsOnlyForTheLogsThatItsReleaseCanRead(t *testing.T) {
	for needs, want := range map[release.Level]bool{release.Level3: true, release.Level4: false} {
		s := surveyOf(t, placement.Goal{N: 3, Qw: 2}, []int{10, 10, 10})
		s.byID["a"].Start = "start-marks-holds"
		s.byID["b"].Start = "start-marks-holds"
		s.byID["c"].Start = "start-holds" // release 0.3.0
		l := s.Logs[0]
		l.needs = needs
		s.assess(l)
		v, err := s.OKToStop([]protocol.NodeID{"a"})
		if err != nil || v.OK != want || strings.Contains(l.Why(), "c runs a release") == want {
			t.Errorf("a log of level %d has the problems %q, and the verdict %+v, %v", needs, l.Why(), v, err)
		}
	}
}
