package world

import (
	"strings"

	"github.com/btrlog/btrlog/internal/meta"
)

// judgeRefusal is the oracle Refusal. A failure counts as a refusal if no fault can explain it.
func (w *world) judgeRefusal(c *call) {
	refused := c.code != 0 && w.calmSince(c.began) && (!c.inSteps || c.wasAlone() && !c.again)
	invalid := c.code == exitUsage
	saysSo := c.again && strings.Contains(c.stderr.String(), "nothing was changed:")
	if !refused && !invalid && !saysSo && !c.line.has("dry-run") {
		return
	}
	w.ledger.mu.Lock()
	defer w.ledger.mu.Unlock()
	for _, made := range c.process.changes {
		if effect := lasting(c.process, made); effect != "" {
			w.fail(Refusal, "%s was refused or a dry run, but has changed the log %s: it has %s",
				c.process.name, made.name, effect)
		}
	}
}

// lasting describes what a user can still see of a change, or returns "".
func lasting(p *process, made change) string {
	now := made.region.bucket.record(made.name)
	isThere := func(r *meta.LogRecord) bool { return r != nil && now != nil && now.ID == r.ID }
	switch {
	case made.deletes() && p.created(made.before.ID):
		return ""
	case !made.deletes() && !isThere(made.after):
		return ""
	case made.visible() != "":
		return made.visible()
	case made.after.UserEpoch() != made.before.UserEpoch() && made.after.UserEpoch() == now.UserEpoch():
		return "ended its writer"
	}
	return ""
}
