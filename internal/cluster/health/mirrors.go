package health

import (
	"fmt"
	"time"

	"github.com/btrlog/btrlog/internal/cluster/protection"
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
	}
}
