//go:build linux

package history

import "slices"

// Plant returns a copy of the history with one deliberate error, which the checker must detect. The
// error is a tail query that reports an empty log after an acknowledged append. Plant inserts that
// query as late as possible, and returns false if there is no suitable position.
func (l *Log) Plant() (*Log, bool) {
	acked := int64(Forever)
	for _, o := range l.Ops {
		if o.Op == Append && o.Out == OK {
			acked = min(acked, o.Ret)
		}
	}
	for i := len(l.Ops) - 1; i >= 0; i-- {
		if o := l.Ops[i]; o.Op == Tail && o.Out == OK && o.Call > acked {
			lie := *l
			lie.Ops = slices.Clone(l.Ops)
			lie.Ops[i].LSN = 0
			return &lie, true
		}
	}
	return nil, false
}
