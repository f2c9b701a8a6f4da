package takeover

import (
	"maps"
	"slices"
	"sync"

	"github.com/btrlog/btrlog/internal/protocol"
)

// replacing holds the Replace option of each log whose open or reopen has begun and not succeeded.
// Such a call may have recorded the new nodes. Its repetition then names nodes that have left the
// log, which in any other call is a mistake.
type replacing struct {
	mu sync.Mutex
	of map[protocol.LogID]map[string]string
}

func (r *replacing) begin(log protocol.LogID, swap map[string]string) {
	if len(swap) == 0 {
		return
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.of == nil {
		r.of = make(map[protocol.LogID]map[string]string)
	}
	r.of[log] = maps.Clone(swap)
}

// EndReplace forgets the Replace option of a call that has succeeded.
func (c *Client) EndReplace(log protocol.LogID, swap map[string]string) {
	r := &c.replacing
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(swap) > 0 {
		delete(r.of, log)
	}
}

// rest returns what remains to be done of swap. If an earlier attempt has recorded all the new
// nodes, they only replace themselves.
func (r *replacing) rest(log protocol.LogID, recorded protocol.Ensemble, swap map[string]string) map[string]string {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !maps.Equal(r.of[log], swap) {
		return swap
	}
	has := func(node string) bool {
		return slices.ContainsFunc(recorded, func(m protocol.Member) bool { return string(m.Node) == node })
	}
	rest := make(map[string]string)
	for _, node := range swap {
		rest[node] = node
		if !has(node) {
			return swap
		}
	}
	return rest
}
