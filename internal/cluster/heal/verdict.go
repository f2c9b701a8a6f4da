package heal

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/placement"
)

// verdict is what the state of the nodes calls for.
type verdict struct {
	overdue  []Peer // silent for too long, and not yet marked as failed
	returned []Peer // marked as failed, but they answer
	majority bool   // most of the nodes that should be running are not silent
	waiting  string // why the healer must not act; empty if it may
}

// silent reports whether a node has missed enough heartbeats to count as a failure. The threshold
// is well below ReplaceAfter, so that nodes which fail together are all counted before the first
// one is due.
func (c *Config) silent(p *Peer) bool {
	threshold := 5 * time.Second
	if c.ReplaceAfter > 0 {
		threshold = min(threshold, c.ReplaceAfter/2)
	}
	return !p.Answers && p.Silence >= threshold
}

// limit returns how long a node may be silent. A negative result means for ever.
func (c *Config) limit(stopped bool) time.Duration {
	if stopped && c.ReplaceAfter >= 0 {
		return c.ReplaceStoppedAfter
	}
	return c.ReplaceAfter
}

func (c *Config) overdue(silence time.Duration, stopped bool) bool {
	return c.limit(stopped) >= 0 && silence >= c.limit(stopped)
}

// stalledTooLong reports whether a node's stalled logs are due to move.
func (c *Config) stalledTooLong(p *Peer) bool {
	return p.Stalled != nil && c.overdue(p.StalledFor, false)
}

// judge decides which nodes to give up. Many silent nodes more likely mean a partition or a bad
// deployment than as many dead machines. Moving their logs would then pile all data on the few
// nodes that are left, just before the others return.
func (c *Config) judge(peers []Peer) (v verdict) {
	var expected, silent, stalled []Peer
	for _, p := range peers {
		due := !p.Answers && c.overdue(min(p.Silence, p.Unrenewed), p.Stopped)
		switch {
		case p.State == meta.Retired:
			continue
		case p.Failed && p.Answers:
			v.returned = append(v.returned, p)
		case due && !p.Failed:
			v.overdue = append(v.overdue, p)
		}
		// Nobody counts on a node that was given up, is being emptied, or was stopped on purpose.
		if !p.Answers && (p.Failed || p.State == meta.Draining || p.Stopped && !due) {
			continue
		}
		if expected = append(expected, p); c.silent(&p) {
			silent = append(silent, p)
		} else if p.Stalled != nil {
			stalled = append(stalled, p)
		}
	}
	v.majority = 2*len(silent) < len(expected)
	// Many disks that hang at once suggest an outage of the volumes, which will pass.
	switch failed := failures(expected, slices.Concat(silent, stalled)); {
	case len(failed) > c.MaxFailed:
		v.waiting = fmt.Sprintf("%d failures at once (%s) are more than --max-failed %d",
			len(failed), strings.Join(failed, ", "), c.MaxFailed)
	case !v.majority && len(silent) > 0:
		v.waiting = fmt.Sprintf("only %d of %d nodes answer, so the healer may be the one that is cut off (silent: %s)",
			len(expected)-len(silent), len(expected), strings.Join(failed, ", "))
	}
	if v.waiting != "" {
		v.overdue = nil
	}
	return v
}

// failures names the independent failures that would explain the silent nodes.
func failures(expected, silent []Peer) (names []string) {
	// A zone or a host explains its nodes' silence only if none of its nodes is still running.
	dark := func(of func(*Peer) string, p *Peer) bool {
		return of(p) != "" && !slices.ContainsFunc(expected, func(o Peer) bool {
			return of(&o) == of(p) && !slices.ContainsFunc(silent, func(s Peer) bool { return s.ID == o.ID })
		})
	}
	for _, p := range silent {
		name := "node " + string(p.ID)
		if dark(func(p *Peer) string { return p.Zone }, &p) {
			name = "zone " + p.Zone
		} else if dark(func(p *Peer) string { return p.Host }, &p) {
			name = "host " + p.Host
		}
		if !slices.Contains(names, name) {
			names = append(names, name)
		}
	}
	return names
}

// describe returns a node as package placement should see it. A node that answers is never dead,
// whatever its record says. A node that is silent or full takes no new logs.
func describe(p Peer) placement.Node {
	p.Failed, p.Stopped = p.Failed && !p.Answers, !p.Answers || p.Full
	return p.Placement()
}
