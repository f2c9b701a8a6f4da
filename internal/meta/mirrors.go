package meta

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
)

const (
	// MirrorDir has a directory for each mirror that writes to this cluster. It is named by the id
	// of the log with which the mirror's processes elect their leader.
	MirrorDir = "mirror/"
	// MirrorMark is the kind of that log's mark.
	MirrorMark = "mirror"
	// MirrorReportEvery is how often a mirror stores its report.
	MirrorReportEvery = 5 * time.Second

	mirrorReportName     = "/report.json"
	maxMirrorReportBytes = 4 << 20
	// mirrorSilence is the age of a report from which its mirror counts as stopped.
	mirrorSilence = 4 * MirrorReportEvery
)

// MirrorReport says how far the copies of one mirror are behind. It lies in the bucket of the
// copies, so it outlasts the source and the mirror. Its times are on that bucket's clock; see
// StoreClock. Releases before 0.6.0 write the mirror's own.
type MirrorReport struct {
	Format  int       `json:"format"`
	Name    string    `json:"name"`    // of the mirror's own log
	Holder  string    `json:"holder"`  // the active process
	Source  string    `json:"source"`  // the id of the cluster that it reads
	Home    string    `json:"home"`    // the same in words
	Logs    []string  `json:"logs"`    // the patterns that choose the logs; none chooses all
	Written time.Time `json:"written"` // when the report was made

	// Target is the id of the cluster that has the copies. It is empty in a report of release
	// 0.4.0, whose mirror proves nothing, and which lacks the other fields of this paragraph too.
	Target string `json:"target,omitempty"`
	// RanMS is how long mirrors of this name have worked in all. It is the clock of their delays.
	RanMS int64 `json:"ran_ms,omitempty"`
	// Records counts the records that the mirror has seen at the source, and has not copied yet.
	Records uint64 `json:"records,omitempty"`
	// Ends has, by id, the last LSN that the copy of each busy log has. The copy's note has it for
	// an idle one. No time in this report counts for a copy that ends below.
	Ends map[string]protocol.LSN `json:"ends,omitempty"`

	// Unmatched has the patterns that choose no log. Releases before 0.6.0 lack it.
	Unmatched []string `json:"unmatched,omitempty"`
	// TakesParts means that the mirror copies what belongs to the logs of its list. One of release
	// 0.7.0 does not.
	TakesParts bool `json:"takes_parts,omitempty"`
	// Taken has those of Logs that the mirror was not given. Each maps to the log that it belongs
	// to.
	Taken map[string]string `json:"taken,omitempty"`
	// Unrevoked, if not empty, says why this cluster may admit credentials that the source refuses.
	Unrevoked string `json:"unrevoked,omitempty"`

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

	ID      string `json:"id,omitempty"`      // of the original; empty if it was not read
	Cause   string `json:"cause,omitempty"`   // see package pairs
	Records uint64 `json:"records,omitempty"` // as in the report
}

// Find returns the report's entry for a log, and whether it has one.
func (r *MirrorReport) Find(name string) (MirroredLog, bool) {
	i := slices.IndexFunc(r.Behind, func(log MirroredLog) bool { return log.Name == name })
	if i < 0 {
		return MirroredLog{}, false
	}
	return r.Behind[i], true
}

// Given returns the patterns that the mirror was started with.
func (r *MirrorReport) Given() []string {
	return slices.DeleteFunc(append([]string{}, r.Logs...), func(pattern string) bool { return r.Taken[pattern] != "" })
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
func (c *Catalog) LoadMirrorReport(ctx context.Context, id protocol.LogID) (r MirrorReport, _ error) {
	key := c.mirrorKey(id)
	w := operation{op: "load", object: "the report " + key}
	body, info, err := objstore.ReadAll(ctx, c.store, key, maxMirrorReportBytes)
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
	r.turnBack(aheadOfStore(r.Written, info))
	return r, nil
}

// aheadOfStore returns how far the clock of an object's writer was ahead of the store's, or zero if
// that does not matter. An older release's report from the future would keep a dead mirror alive.
func aheadOfStore(written time.Time, stored objstore.Info) time.Duration {
	ahead := written.Sub(stored.Modified)
	if stored.Modified.IsZero() || ahead < MirrorReportEvery {
		return 0
	}
	return ahead
}

func turnBack(by time.Duration, times ...*time.Time) {
	for _, t := range times {
		if !t.IsZero() {
			*t = t.Add(-by)
		}
	}
}

func (r *MirrorReport) turnBack(by time.Duration) {
	turnBack(by, &r.Written, &r.Covered, &r.Others)
	for i := range r.Behind {
		turnBack(by, &r.Behind[i].Covered)
	}
}

// validate keeps control characters from an operator's terminal. Below level 7, any client that
// may append to a log can write an object in this place.
func (r *MirrorReport) validate() error {
	texts := slices.Concat([]string{r.Holder, r.Source, r.Home, r.Unrevoked}, r.Logs, r.Unmatched)
	for _, log := range r.Behind {
		texts = append(texts, log.Name, log.Problem, log.Cause)
	}
	return errors.Join(CheckName(r.Name), CheckOpener(strings.Join(texts, "")))
}

// MirrorReports returns the reports of all mirrors that write to this cluster. It leaves out those
// that are unreadable, or that do not lie beside the log of the mirror which they name. It lists a
// directory, so through a node it needs the right "admin". Errors: ErrUnavailable.
func (c *Catalog) MirrorReports(ctx context.Context) (reports []MirrorReport, _ error) {
	prefix := c.cfg.Root + MirrorDir
	for after, more := "", true; more; {
		page, err := c.listPage(ctx, operation{op: "list", object: "mirrors"}, prefix, after, 0)
		if err != nil {
			return nil, err
		}
		for _, object := range page.Objects {
			after = object.Key
			directory, isReport := strings.CutSuffix(strings.TrimPrefix(object.Key, prefix), mirrorReportName)
			id, err := strconv.ParseUint(directory, 16, 64)
			if !isReport || err != nil {
				continue
			}
			report, err := c.LoadOwnReport(ctx, protocol.LogID(id))
			if errors.Is(err, ErrUnavailable) {
				return nil, err
			}
			if err == nil {
				reports = append(reports, report)
			}
		}
		more = page.More && len(page.Objects) > 0
	}
	return reports, nil
}

// LoadOwnReport is LoadMirrorReport for a log that may be anybody's. It returns ErrNotFound unless
// that log is a mirror's, and has the name which the report gives.
func (c *Catalog) LoadOwnReport(ctx context.Context, id protocol.LogID) (MirrorReport, error) {
	report, err := c.LoadMirrorReport(ctx, id)
	if err != nil {
		return report, err
	}
	log, err := c.Load(ctx, report.Name)
	if err != nil {
		return MirrorReport{}, err
	}
	if log.Record.ID != id || log.Record.Mark.Kind != MirrorMark {
		w := operation{op: "load", object: "the report " + c.mirrorKey(id)}
		return MirrorReport{}, w.err(ErrNotFound, errors.New("it does not lie beside its mirror's log"))
	}
	return report, nil
}
