package health

import (
	"fmt"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/cluster/protection"
	"github.com/btrlog/btrlog/internal/meta/pairs"
)

// MaxMirrorLag is the lag above which a mirror is a warning. The alert has the same limit.
const MaxMirrorLag = time.Minute

// Mirror is the state of a mirror that copies another cluster's logs into this one.
type Mirror struct {
	Name   string `json:"name"`
	Source string `json:"source"` // the other cluster, in words
	Holder string `json:"holder"` // the process that made the last report
	// Stopped means that the mirror has ceased to report. Its lag keeps growing, and the counts are
	// those of its last report.
	Stopped bool  `json:"stopped"`
	LagMS   int64 `json:"lag_ms"`
	Copies  int   `json:"copies"`
	Broken  int   `json:"broken_copies"`
	Split   int   `json:"split_logs"` // those that are writable in both regions

	// The stored report of a mirror of release 0.4.0 has none of these.
	SourceID   string   `json:"source_id,omitempty"`
	Patterns   []string `json:"patterns,omitempty"` // none chooses all logs
	LagRecords uint64   `json:"lag_records"`

	// These are as in meta.MirrorReport.
	Unmatched []string `json:"unmatched,omitempty"`
	Unrevoked string   `json:"unrevoked,omitempty"`
}

// Copy is a log whose original lives in the cluster with the id Source.
type Copy struct{ Name, Source string }

func (m *Mirror) follows(c Copy) bool {
	return (m.SourceID == "" || m.SourceID == c.Source) && pairs.SpeaksFor(m.Name, m.Patterns, c.Name)
}

// Lag returns how far the oldest copy is behind.
func (m *Mirror) Lag() time.Duration { return time.Duration(m.LagMS) * time.Millisecond }

// shownLag rounds the lag, because a report is some seconds old anyway.
func (m *Mirror) shownLag() time.Duration {
	if m.Lag() < 10*time.Second {
		return m.Lag().Round(100 * time.Millisecond)
	}
	return m.Lag().Round(time.Second)
}

// Sentence describes the mirror in one line. What is wrong with it is in the findings.
func (m *Mirror) Sentence() string {
	verb := "copies"
	if m.Stopped {
		verb = "has stopped copying"
	}
	return fmt.Sprintf("Mirror %s %s %s from %s, and is %v behind.", m.Name, verb, logs(m.Copies), Brief(m.Source),
		m.shownLag())
}

func (a *Assessment) addMirrors(mirrors []Mirror) {
	for _, m := range mirrors {
		a.Mirrors = append(a.Mirrors, m)
		if m.Stopped {
			a.add(Warning, MirrorStopped, 1, "Mirror %s has stopped, so it protects no new record.", m.Name)
		}
		if m.Split > 0 {
			a.add(Warning, MirrorSplit, m.Split, "%s of mirror %s %s writable in both regions.", logs(m.Split), m.Name,
				agree(m.Split, "is", "are"))
		}
		if m.Broken > 0 {
			a.add(Warning, MirrorBroken, m.Broken, "Mirror %s has %s broken %s.", m.Name, protection.Grouped(m.Broken),
				agree(m.Broken, "copy", "copies"))
		}
		if m.Lag() > MaxMirrorLag {
			a.add(Warning, MirrorBehind, 1, "Mirror %s is %v behind, and a promotion could lose that much.", m.Name,
				m.shownLag())
		}
		if m.Unrevoked != "" {
			a.add(Warning, RevocationNotCopied, 1, "Mirror %s reports that %s.", m.Name, m.Unrevoked)
		}
		if n := len(m.Unmatched); n > 0 {
			a.add(Warning, MirrorMissesLog, n, "No log matches %s in the list of mirror %s.", some(m.Unmatched, 3),
				m.Name)
		}
	}
}

// addUnfollowed finds the copies of which no mirror speaks. No lag would ever show those.
func (a *Assessment) addUnfollowed(copies []Copy, mirrors []Mirror) {
	var names []string
	for _, c := range copies {
		if !slices.ContainsFunc(mirrors, func(m Mirror) bool { return m.follows(c) }) {
			names = append(names, c.Name)
		}
	}
	if n := len(names); n > 0 {
		a.add(Warning, CopyUnfollowed, n, "No mirror follows %s %s: %s.", protection.Grouped(n),
			agree(n, "copy", "copies"), some(names, 3))
	}
}
