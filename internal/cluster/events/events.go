// Package events keeps a node's recent events, such as takeovers and drains, and merges the events
// of several nodes into one history.
//
// Events are for people. No decision depends on them, so nothing waits until they are on disk. A
// power cut may lose the latest ones.
package events

import (
	"cmp"
	"log/slog"
	"slices"
	"strings"
	"time"
)

// Kind says what happened. Readers must accept kinds that they do not know.
type Kind string

// These are the kinds of events.
const (
	Takeover    Kind = "takeover"     // a new writer opened a log
	Move        Kind = "move"         // maintenance, or the logs' own writers, opened logs in new epochs
	Replacement Kind = "replacement"  // a node was declared failed, or logs moved to other nodes
	Drain       Kind = "drain"        // a drain began, ended or was cancelled
	Snapshot    Kind = "snapshot"     // a node wrote failure snapshots
	Refusal     Kind = "refusal"      // a node refused requests
	NodeStarted Kind = "node-started" // a node began to serve
	NodeStopped Kind = "node-stopped" // a node shut down
	NodeDown    Kind = "node-down"    // a node stopped replying to heartbeats
	NodeBack    Kind = "node-back"    // a node replies to heartbeats again
	HealWaiting Kind = "heal-waiting" // the healer refuses to act
	HealLeading Kind = "heal-leading" // a node became the healer
)

// Kinds lists the kinds that this release records.
var Kinds = []Kind{Takeover, Move, Replacement, Drain, Snapshot, Refusal, NodeStarted, NodeStopped, NodeDown,
	NodeBack, HealWaiting, HealLeading}

// Event is one thing that happened. A caller sets Kind and Reason, and whichever of Node, Log,
// Count and Key apply. The journal sets the rest.
type Event struct {
	Time time.Time `json:"time"` // by the reporter's clock
	Kind Kind      `json:"kind"`
	Node string    `json:"node,omitempty"` // the node that the event is about
	Log  string    `json:"log,omitempty"`  // the name of the log that the event is about
	// Whole names the log of which Log is a part. Only the dashboard sets it.
	Whole string `json:"whole,omitempty"`
	// Reason says in one short sentence what happened and why.
	Reason string `json:"reason"`
	// Count is the number of occurrences, if the event stands for several.
	Count uint64 `json:"count,omitempty"`
	// Key names an occurrence that several nodes may report. Events of different reporters are the
	// same occurrence if they have the same kind and key, and are at most SameWithin apart.
	Key string `json:"key,omitempty"`
	// Reporter is the node that recorded the event. Seq orders the events of one reporter. It keeps
	// rising across restarts.
	Reporter string `json:"reporter"`
	Seq      uint64 `json:"seq"`
}

// SameWithin is the longest time between two reports of one occurrence.
const SameWithin = time.Minute

// maxText bounds each text of an event, in bytes.
const maxText = 300

// clean bounds a text and replaces its control characters, which could command a terminal.
func clean(s string) string {
	if len(s) > maxText {
		s = s[:maxText-len("...")] + "..."
	}
	return strings.Map(func(r rune) rune {
		if r < ' ' || r >= 0x7f && r < 0xa0 {
			return ' '
		}
		return r
	}, strings.ToValidUTF8(s, "?"))
}

// LevelNotice is the level of events that are no warnings, but belong in a node's default output.
const LevelNotice = slog.LevelInfo + 2

// Level returns the level of the event's log line.
func (e *Event) Level() slog.Level {
	switch e.Kind {
	case HealWaiting:
		return slog.LevelWarn
	case Takeover, Move, Replacement, Drain, Snapshot, Refusal:
		return LevelNotice
	}
	return slog.LevelInfo
}

// Attrs returns the attributes of the event's log line.
func (e *Event) Attrs() []slog.Attr {
	attrs := []slog.Attr{slog.String("kind", string(e.Kind))}
	if e.Node != "" {
		attrs = append(attrs, slog.String("about", e.Node))
	}
	if e.Log != "" {
		attrs = append(attrs, slog.String("name", e.Log))
	}
	if e.Count != 0 {
		attrs = append(attrs, slog.Uint64("count", e.Count))
	}
	return append(attrs, slog.String("reason", e.Reason))
}

// Latest returns at most n events of a list, which must be oldest first, in the same order. The
// kinds take turns at keeping their latest event, so that no kind pushes out the others.
func Latest(list []Event, n int) []Event {
	age, counts := make([]int, len(list)), make(map[Kind]int) // age counts the later events of the kind
	var order []int
	for i, e := range slices.Backward(list) {
		age[i], order = counts[e.Kind], append(order, i)
		counts[e.Kind]++
	}
	slices.SortStableFunc(order, func(a, b int) int { return cmp.Compare(age[a], age[b]) })
	order = order[:min(n, len(order))]
	slices.Sort(order)
	kept := make([]Event, len(order))
	for i, at := range order {
		kept[i] = list[at]
	}
	return kept
}

// FoldParts leaves out the takeovers of parts that belong to a takeover of their whole.
func FoldParts(list []Event) []Event {
	return slices.DeleteFunc(slices.Clone(list), func(part Event) bool {
		return part.Kind == Takeover && part.Whole != "" && slices.ContainsFunc(list, func(e Event) bool {
			return e.Kind == Takeover && e.Log == part.Whole && e.Time.Sub(part.Time).Abs() <= SameWithin
		})
	})
}

// Merge returns the given events in order of time, with each occurrence once. It keeps the earliest
// report of an occurrence, with the highest count that any node reported.
func Merge(lists ...[]Event) []Event { return new(Seen).Merge(lists...) }

// Seen recognizes further reports of an occurrence in a stream of events. The zero value is ready
// to use. It is not safe for concurrent use.
type Seen struct {
	latest map[name]*occurrence
	limit  int // the size of latest at which old occurrences are forgotten
	before int // the number of events that earlier calls returned
}

// Merge is like the function Merge, but also leaves out what recent calls have returned.
func (s *Seen) Merge(lists ...[]Event) []Event {
	all := slices.Concat(lists...)
	slices.SortFunc(all, func(a, b Event) int {
		return cmp.Or(a.Time.Compare(b.Time), cmp.Compare(a.Reporter, b.Reporter), cmp.Compare(a.Seq, b.Seq))
	})
	out := all[:0]
	for _, e := range all {
		if i, dup := s.add(&e, s.before+len(out)); !dup {
			out = append(out, e)
		} else if i -= s.before; i >= 0 {
			out[i].Count = max(out[i].Count, e.Count)
		}
	}
	s.before += len(out)
	return out
}

type name struct {
	kind Kind
	key  string
}

type occurrence struct {
	first     time.Time
	index     int
	reporters []string
}

// add notes an event under an index. For a duplicate, it returns the index of the first report. A
// second report by the same node is a new occurrence, as when a node goes down twice in a minute.
func (s *Seen) add(e *Event, index int) (int, bool) {
	if e.Key == "" {
		return index, false
	}
	k := name{e.Kind, e.Key}
	if o := s.latest[k]; o != nil && e.Time.Sub(o.first).Abs() <= SameWithin &&
		!slices.Contains(o.reporters, e.Reporter) {
		o.reporters = append(o.reporters, e.Reporter)
		return o.index, true
	}
	if len(s.latest) >= s.limit {
		kept := make(map[name]*occurrence)
		for k, o := range s.latest {
			if e.Time.Sub(o.first) <= 2*SameWithin {
				kept[k] = o
			}
		}
		s.latest, s.limit = kept, 2*len(kept)+1024
	}
	s.latest[k] = &occurrence{e.Time, index, []string{e.Reporter}}
	return index, false
}
