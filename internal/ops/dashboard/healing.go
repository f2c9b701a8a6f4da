package dashboard

import "fmt"

// Healing is what the healer does, as far as a node knows.
type Healing struct {
	Leader string `json:"leader,omitempty"`
	// Waiting says why the healer does not act. Off means that the cluster's format level is the
	// reason, which is no fault.
	Waiting string `json:"waiting,omitempty"`
	Off     bool   `json:"off,omitempty"`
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

func (h *Healing) troubled() bool { return h.Waiting != "" && !h.Off || h.Blocked > 0 }

// notes returns the healer's sentences for the headline. An idle healer has none.
func (h *Healing) notes() (notes []string) {
	if h.Waiting != "" {
		notes = append(notes, "The healer waits: "+h.Waiting+".")
	}
	logs := func(n int, one, many string) string {
		if n == 1 {
			return "1 log " + one
		}
		return grouped(n) + " logs " + many
	}
	if h.Logs > 0 {
		notes = append(notes, logs(h.Logs, "has", "have")+" yet to move.")
	}
	if h.Blocked > 0 {
		notes = append(notes, fmt.Sprintf("%s blocked (%s).", logs(h.Blocked, "is", "are"), h.Blocker))
	}
	return notes
}
