//go:build linux

package history

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"
)

// Forever is the return time of an operation that never returned.
const Forever = math.MaxInt64

// Operation is a call with its return.
type Operation struct {
	Client     int // which history file
	Op         Op
	Call, Ret  int64 // ns; Ret is Forever for an open operation
	LSN, Val   uint64
	Epoch      uint64 // of a successful Open
	Out        Outcome
	Err        string
	Bad        string
	hasReturn  bool
	deadBy     int64 // ns; when the client's process was gone at the latest
	resolution resolution
}

// lastEventWithin bounds the time for which a process may run on after its last event.
const lastEventWithin = int64(time.Second)

// Ending is the end of a writer that nobody had closed.
type Ending struct {
	Writer Operation // the Open that returned the writer
	At     int64     // ns
	Err    string
}

// Log is everything that happened to one log.
type Log struct {
	Name string
	Ops  []Operation // sorted by call time
	// Follows lists the records that each follower saw, in order. Finals lists the final scans.
	Follows map[string][]Event
	Finals  map[string][]Event
	Ends    []*Ending
	// Problems are contradictions within the history files.
	Problems []string
}

// Merge combines the events of all clients and groups them by log.
func Merge(clients [][]Event) []*Log {
	logs := make(map[string]*Log)
	trimmed := make(map[string][]Event)
	for client, events := range clients {
		open := make(map[uint64]*Operation)
		order := []*Operation{}
		names := make(map[*Operation]string)
		last := int64(0)
		for _, e := range events {
			last = max(last, e.T)
			l := logs[e.Log]
			if l == nil {
				l = &Log{Name: e.Log, Follows: make(map[string][]Event), Finals: make(map[string][]Event)}
				logs[e.Log] = l
			}
			switch {
			case e.Op == Follow:
				l.Follows[fmt.Sprintf("%s of client %d", e.Reader, client)] = append(
					l.Follows[fmt.Sprintf("%s of client %d", e.Reader, client)], e)
			case e.Op == Trimmed:
				trimmed[e.Log] = append(trimmed[e.Log], e)
			case e.Op == Final:
				l.Finals[e.Reader] = append(l.Finals[e.Reader], e)
			case e.Op == End && open[e.ID] != nil:
				l.Ends = append(l.Ends, &Ending{*open[e.ID], e.T, e.Err})
			case e.Out == "":
				o := &Operation{Client: client, Op: e.Op, Call: e.T, Ret: Forever, LSN: e.LSN, Val: e.Val, Out: Unknown}
				open[e.ID] = o
				order = append(order, o)
				names[o] = e.Log
			default:
				o := open[e.ID]
				if o == nil || o.hasReturn {
					l.Problems = append(l.Problems,
						fmt.Sprintf("client %d: a return of %s, number %d, without its call", client, e.Op, e.ID))
					continue
				}
				o.hasReturn = true
				if o.Op == Append && e.LSN != 0 {
					o.LSN = e.LSN
				}
				if o.Op == Tail || o.Op == Open {
					o.LSN, o.Epoch = e.LSN, e.Epoch
				}
				if o.Op == Read {
					o.Val = e.Val
				}
				o.Out, o.Err, o.Bad = e.Out, e.Err, e.Bad
				if e.Out != Unknown {
					o.Ret = e.T
				}
			}
		}
		for _, o := range order {
			l := logs[names[o]]
			o.deadBy = last + lastEventWithin
			l.Ops = append(l.Ops, *o)
		}
	}
	var out []*Log
	for _, l := range logs {
		slices.SortStableFunc(l.Ops, func(a, b Operation) int { return cmp.Compare(a.Call, b.Call) })
		l.completeFinals(trimmed[l.Name])
		out = append(out, l)
	}
	slices.SortFunc(out, func(a, b *Log) int { return cmp.Compare(a.Name, b.Name) })
	return out
}

// completeFinals puts the trimmed records before each final scan. If the log has lost a record that
// no writer meant to trim, a gap remains.
func (l *Log) completeFinals(trimmed []Event) {
	slices.SortStableFunc(trimmed, func(a, b Event) int { return cmp.Compare(a.LSN, b.LSN) })
	// Two readings of one LSN both stay if they differ, and then fail the check of the order.
	trimmed = slices.CompactFunc(trimmed, func(a, b Event) bool {
		return a.LSN == b.LSN && a.Val == b.Val && a.Bad == b.Bad
	})
	for name, scan := range l.Finals {
		n := 0
		for n < len(trimmed) && trimmed[n].LSN < scan[0].LSN {
			n++
		}
		l.Finals[name] = slices.Concat(trimmed[:n], scan)
	}
}
