package report

import (
	"encoding/json"
	"math/rand/v2"
	"net/http/httptest"
	"slices"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/ops/doctor"
	"github.com/btrlog/btrlog/objstore/memory"
)

// A run with a short limit blames a sound disk. A caller who allows more time must not get that
// result.
func TestExaminationWithShorterLimitIsNotShared(t *testing.T) {
	catalog, err := meta.New(memory.New(memory.Options{}), meta.Config{Random: rand.Uint64, Now: time.Now})
	if err != nil {
		t.Fatal(err)
	}
	n := &Reporter{cfg: Config{ID: "a", Dir: t.TempDir()}, host: idleNode{}, catalog: catalog}
	hasty := doctor.Found(doctor.Problem, "hasty", "the limit was too short")
	run := &examinationRun{limit: 1, done: make(chan struct{}),
		report: doctor.Report{Findings: []doctor.Finding{hasty}}}
	n.examination.running = run
	go func() {
		run.done <- struct{}{} // returns once the request waits for this run
		n.examination.mu.Lock()
		defer n.examination.mu.Unlock()
		if n.examination.running == run {
			n.examination.running = nil
		}
		close(run.done)
	}()
	w := httptest.NewRecorder()
	n.ServeExamination(w, httptest.NewRequest("GET", doctor.ReportPath+"?limit=20s", nil))
	var report doctor.Report
	if err := json.Unmarshal(w.Body.Bytes(), &report); err != nil || len(report.Findings) == 0 ||
		slices.ContainsFunc(report.Findings, func(f doctor.Finding) bool { return f.Check == hasty.Check }) {
		t.Errorf("error %v, report %s", err, w.Body)
	}
}
