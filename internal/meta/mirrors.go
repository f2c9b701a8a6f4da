package meta

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
)

const (
	// MirrorDir has a directory for each mirror that writes to this cluster. It is named by the id
	// of the log with which the mirror's processes elect their leader.
	MirrorDir = "mirror/"
	// MirrorReportEvery is how often a mirror stores its report.
	MirrorReportEvery = 5 * time.Second

	mirrorReportName     = "/report.json"
	maxMirrorReportBytes = 4 << 20
	// mirrorSilence is the age of a report from which its mirror counts as stopped.
	mirrorSilence = 4 * MirrorReportEvery
)

// MirrorReport says how far the copies of one mirror are behind. It lies in the bucket of the
// copies, so it outlasts the source and the mirror. All its times are from the mirror's clock.
type MirrorReport struct {
	Format  int       `json:"format"`
	Name    string    `json:"name"`    // of the mirror's own log
	Holder  string    `json:"holder"`  // the active process
	Source  string    `json:"source"`  // the id of the cluster that it reads
	Home    string    `json:"home"`    // the same in words
	Logs    []string  `json:"logs"`    // the patterns that choose the logs; none chooses all
	Written time.Time `json:"written"` // when the report was made

	Copies int `json:"copies"` // the logs that it follows
	Broken int `json:"broken"` // those whose copy is unusable, or has lost its place
	Split  int `json:"split"`  // those that both clusters let a writer open
	// Covered is a time before which the source has committed nothing that the copies lack. If the
	// mirror knows no such time for a log, the mirror's start stands in.
	Covered time.Time `json:"covered"`
	// Behind lists the logs with a problem and those that are furthest behind. Others is like
	// Covered for the rest, and zero if it is unknown.
	Behind []MirroredLog `json:"behind,omitempty"`
	Others time.Time     `json:"others,omitzero"`
}

// MirroredLog is an entry of MirrorReport.Behind.
type MirroredLog struct {
	Name    string    `json:"name"`
	Covered time.Time `json:"covered,omitzero"` // zero if it is unknown
	Problem string    `json:"problem,omitempty"`
}

// Stopped reports whether the mirror has ceased to report.
func (r *MirrorReport) Stopped(now time.Time) bool { return now.Sub(r.Written) > mirrorSilence }

// Lag returns how far the oldest copy is behind. It grows while the mirror is stopped.
func (r *MirrorReport) Lag(now time.Time) time.Duration { return r.LagOf(r.Covered, now) }

// LagOf is like Lag, for any time in the report.
func (r *MirrorReport) LagOf(covered, now time.Time) time.Duration {
	if !r.Stopped(now) {
		now = r.Written
	}
	return max(now.Sub(covered), 0)
}

func (c *Catalog) mirrorKey(id protocol.LogID) string {
	return c.cfg.Root + MirrorDir + id.String() + mirrorReportName
}

// StoreMirrorReport replaces the report of the mirror whose own log has the given id. The write is
// unconditional, because a late one only overstates the lag. Errors: ErrUnavailable.
func (c *Catalog) StoreMirrorReport(ctx context.Context, id protocol.LogID, r MirrorReport) error {
	r.Format = firstVersion
	body, err := json.Marshal(r)
	if err == nil {
		_, err = c.store.Put(ctx, c.mirrorKey(id), body, nil, objstore.Always())
	}
	if err != nil {
		return operation{op: "store", object: "the mirror's report"}.err(ErrUnavailable, err)
	}
	return nil
}

// LoadMirrorReport reads the report of the mirror whose own log has the given id. Errors:
// ErrNotFound, ErrCorrupt, ErrNewer, ErrUnavailable.
func (c *Catalog) LoadMirrorReport(ctx context.Context, id protocol.LogID) (MirrorReport, error) {
	return c.loadMirrorReport(ctx, c.mirrorKey(id))
}

func (c *Catalog) loadMirrorReport(ctx context.Context, key string) (r MirrorReport, _ error) {
	w := operation{op: "load", object: "the report " + key}
	body, _, err := objstore.ReadAll(ctx, c.store, key, maxMirrorReportBytes)
	switch {
	case errors.Is(err, objstore.ErrNotFound):
		return r, w.err(ErrNotFound, nil)
	case objstore.Lost(err):
		return r, w.err(ErrCorrupt, err)
	case err != nil:
		return r, w.err(ErrUnavailable, err)
	}
	if err := json.Unmarshal(body, &r); err != nil {
		return MirrorReport{}, w.err(ErrCorrupt, err)
	}
	if r.Format > firstVersion {
		return MirrorReport{}, w.err(ErrNewer, fmt.Errorf("it has version %d: upgrade this program", r.Format))
	}
	if err := r.validate(); err != nil {
		return MirrorReport{}, w.err(ErrCorrupt, err)
	}
	return r, nil
}

// validate keeps control characters from an operator's terminal. Any client that may append to a
// log can write an object in this place.
func (r *MirrorReport) validate() error {
	texts := append([]string{r.Holder, r.Source, r.Home}, r.Logs...)
	for _, log := range r.Behind {
		texts = append(texts, log.Name, log.Problem)
	}
	return errors.Join(CheckName(r.Name), CheckOpener(strings.Join(texts, "")))
}

// MirrorReports returns the reports of all mirrors that write to this cluster, and leaves out
// unreadable ones. It lists a directory, so through a node it needs the right "admin". Errors:
// ErrUnavailable.
func (c *Catalog) MirrorReports(ctx context.Context) (reports []MirrorReport, _ error) {
	page, err := c.listPage(ctx, operation{op: "list", object: "mirrors"}, c.cfg.Root+MirrorDir, "", 0)
	if err != nil {
		return nil, err
	}
	for _, object := range page.Objects {
		if !strings.HasSuffix(object.Key, mirrorReportName) {
			continue
		}
		report, err := c.loadMirrorReport(ctx, object.Key)
		if errors.Is(err, ErrUnavailable) {
			return nil, err
		}
		if err == nil {
			reports = append(reports, report)
		}
	}
	return reports, nil
}
