package balance

import (
	"slices"

	"github.com/btrlog/btrlog/internal/protocol"
)

// Logs is the set of logs that belong to some shards of a node. It names them by the rule that
// places them, so a node can describe a shard without asking it. It is part of a heartbeat.
type Logs struct {
	// The set holds each log whose Home among Active shards is one of Shards.
	Active int   `json:"active"`
	Shards []int `json:"shards"`
	// Except lists the logs for which that rule gives the wrong answer, in ascending order.
	Except []protocol.LogID `json:"except,omitempty"`
}

// LogsOf returns the logs of the given shards. Unless extra is zero, that log is among them too.
func (o *Owners) LogsOf(shards []int, extra protocol.LogID) *Logs {
	byRule := Logs{Active: o.active, Shards: shards}
	logs := byRule
	for log, owner := range *o.elsewhere.Load() {
		if log != extra && slices.Contains(shards, owner) != byRule.Has(log) {
			logs.Except = append(logs.Except, log)
		}
	}
	if extra != 0 && !byRule.Has(extra) {
		logs.Except = append(logs.Except, extra)
	}
	slices.Sort(logs.Except)
	return &logs
}

// Has reports whether a log is in the set.
func (l *Logs) Has(log protocol.LogID) bool {
	byRule := l.Active > 0 && slices.Contains(l.Shards, Home(log, l.Active))
	_, excepted := slices.BinarySearch(l.Except, log)
	return byRule != excepted
}

// Equal reports whether two descriptions are the same.
func (l *Logs) Equal(other *Logs) bool {
	return l.Active == other.Active && slices.Equal(l.Shards, other.Shards) && slices.Equal(l.Except, other.Except)
}
