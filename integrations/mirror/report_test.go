package mirror

import (
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
)

// The reporter edits its report without the lock, while a scrape of the metrics makes another.
func TestLimitingAReportLeavesTheRecalledOneAlone(t *testing.T) {
	covered := time.Now()
	known := newTable()
	known.earlier = &meta.MirrorReport{Behind: []meta.MirroredLog{{Name: "log", Covered: covered}}}

	var limited meta.MirrorReport
	known.addEarlier(&limited)
	limit := covered.Add(-time.Minute)
	limitClaims(&limited, limit)

	if got := limited.Behind[0].Covered; !got.Equal(limit) {
		t.Errorf("the limited report claims %v, want %v", got, limit)
	}
	if got := known.earlier.Behind[0].Covered; !got.Equal(covered) {
		t.Errorf("the recalled report has changed from %v to %v", covered, got)
	}
}
