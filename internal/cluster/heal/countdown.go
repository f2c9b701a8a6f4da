package heal

import (
	"time"

	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
)

// Countdowns returns the time until each silent node is given up, by this node's heartbeats and
// settings. It is empty while the healer waits or is off.
func (h *Healer) Countdowns() map[protocol.NodeID]time.Duration {
	peers := h.host.Peers()
	left := map[protocol.NodeID]time.Duration{}
	if h.cfg.judge(peers).waiting != "" {
		return left
	}
	for _, p := range peers {
		if d := h.cfg.limit(p.Stopped) - min(p.Silence, p.Unrenewed); !p.Answers && !p.Failed &&
			p.State != meta.Retired && d > 0 {
			left[p.ID] = d
		}
	}
	return left
}
