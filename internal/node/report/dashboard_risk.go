package report

import (
	"github.com/btrlog/btrlog/internal/cluster/protection"
	"github.com/btrlog/btrlog/internal/ops/dashboard"
	"github.com/btrlog/btrlog/internal/protocol"
)

// verdict is the protection of the logs with one exposureKey, if they are below their profile.
type verdict struct {
	why       string
	grave     bool // appends have stopped, or records may be lost
	answering int
}

// verdicts is immutable once it is returned.
type verdicts map[exposureKey]verdict

func (v verdicts) note(k exposureKey, r *protection.Result) {
	if r.Below != "" {
		v[k] = verdict{r.Below, r.Data.Nodes == protection.Gone || r.Appends.Nodes == protection.Gone, r.Answering}
	}
}

// riskOf returns the risk of a log. It returns false if the log meets its profile.
func (t *Shard) riskOf(log protocol.LogID, v verdicts) (dashboard.Risk, bool) {
	if len(v) == 0 {
		return dashboard.Risk{}, false
	}
	k, x, _ := exposureOf(t.core.Machine(), log, t.metrics.Full.Load())
	found, ok := v[k]
	risk := dashboard.Risk{Level: dashboard.Warning, Why: found.why, Bytes: x.atRisk(found.answering, int(k.qw))}
	if found.grave {
		risk.Level = dashboard.Bad
	}
	return risk, ok
}

// currentVerdicts judges the node's logs by its own view.
func (rep *Reporter) currentVerdicts() verdicts {
	// A new sample is cheap if one slice of a walk covers all logs. Otherwise watchProtection's
	// samples must do.
	if rep.mostLogs() > WalkSlice {
		return rep.sampledProtection().verdicts
	}
	return rep.Protection().verdicts
}
