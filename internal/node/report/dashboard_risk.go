package report

import (
	"slices"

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

// addCounts adds the counts of o to those of s. It leaves the margins alone.
func addCounts(s, o *protection.Summary) {
	s.Logs, s.Unarchived, s.Below = s.Logs+o.Logs, s.Unarchived+o.Unarchived, s.Below+o.Below
	s.WithoutQuorum, s.BlockedByZoneLoss = s.WithoutQuorum+o.WithoutQuorum, s.BlockedByZoneLoss+o.BlockedByZoneLoss
	s.AtRiskBytes += o.AtRiskBytes
}

// protectionReport condenses the node's view of its logs to a size that does not depend on them.
func (rep *Reporter) protectionReport() (dashboard.NodeProtection, verdicts) {
	var p Protection
	// A new sample is cheap if one slice of a walk covers all logs. Otherwise watchProtection's
	// samples must do.
	if rep.mostLogs() > WalkSlice {
		p = rep.sampledProtection()
	} else {
		p = rep.Protection()
	}
	out := dashboard.NodeProtection{All: p.Summary, Partial: p.partial}
	for i := range p.Ensembles {
		e := &p.Ensembles[i]
		living := slices.DeleteFunc(e.Nodes, func(name string) bool { return slices.Contains(e.Down, name) })
		if len(living) > 0 && living[0] == string(rep.cfg.ID) {
			addCounts(&out.Led, &e.Summary)
		}
		out.Relied, out.BelowForMS = append(out.Relied, living...), max(out.BelowForMS, e.BelowForMS)
	}
	slices.Sort(out.Relied)
	out.Relied = slices.Compact(out.Relied)
	return out, p.verdicts
}
