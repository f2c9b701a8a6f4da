package dashboard

import "github.com/btrlog/btrlog/internal/cluster/protection"

// Healing is what the healer does, as far as a node knows.
type Healing struct {
	Leader string `json:"leader,omitempty"`
	// Waiting says why the healer does not act.
	Waiting string `json:"waiting,omitempty"`
	// Logs counts the logs that have yet to move. Blocked counts those whose last move has failed.
	Logs    int `json:"logs"`
	Blocked int `json:"blocked"`
	// Blocker names the first blocked log and says why it cannot move.
	Blocker string `json:"blocker,omitempty"`
}

// healingOf returns the leader's own status, or failing that, what another node knows.
func healingOf(reports []*Report) (h Healing) {
	for _, r := range reports {
		if r.Healing.Leader == r.Node {
			return r.Healing
		}
		if h == (Healing{}) {
			h = r.Healing
		}
	}
	return h
}

// notes returns the healer's sentences that are no findings. An idle healer has none.
func (h *Healing) notes() (notes []string) {
	if h.Logs == 1 {
		notes = append(notes, "1 log has yet to move.")
	} else if h.Logs > 1 {
		notes = append(notes, protection.Grouped(h.Logs)+" logs have yet to move.")
	}
	return notes
}
