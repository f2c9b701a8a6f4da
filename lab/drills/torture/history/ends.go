//go:build linux

package history

import "slices"

// ends checks that no writer ended unless another user opened its log. Moves and maintenance raise
// the epoch too, but they are no opens in the history, so they excuse nothing.
func (l *Log) ends(f *found) {
	for _, end := range l.Ends {
		if !slices.ContainsFunc(l.Ops, end.excusedBy) {
			f.add("the writer of client %d in epoch %d ended, although no other user had opened the log: %s",
				end.Writer.Client, end.Writer.Epoch, end.Err)
		}
	}
}

// excusedBy reports whether o may have taken the log from the writer.
func (e *Ending) excusedBy(o Operation) bool {
	switch {
	case o.Op != Open || o.Call > e.At:
		return false
	case o.Out == OK:
		return o.Epoch > e.Writer.Epoch
	}
	// An open that failed may still have acquired an epoch, unless it was over before the writer's
	// open began. The open of a killed process was over soon after that process's last event.
	return min(o.Ret, o.deadBy) >= e.Writer.Call
}
