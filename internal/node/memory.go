package node

import "github.com/btrlog/btrlog/internal/protocol"

// The parts of ExpectedMemory, in bytes. docs/OPERATIONS.md lists them for the operator.
const (
	baseMemory = 160 << 20 // the program, its buffers, and garbage that is not collected yet
	logMemory  = 8 << 10   // an idle log
)

// ExpectedMemory returns the expected upper bound on the process's resident memory, in bytes. It
// adds up the memory budget, the segments being archived, a fixed base, and an amount per log and
// per session. It excludes large requests and requests queued during overload. These two kinds of
// request have separate limits. ExpectedMemory may be called at any time.
func (n *Node) ExpectedMemory() int64 {
	logs := int64(0)
	for _, t := range n.threads {
		logs += t.metrics.Logs.Load()
	}
	sessions := int64(n.security.sessions.count() * len(n.threads))
	archiving := int64(n.cfg.FlushWorkers) * protocol.DefaultSegmentBytes
	return n.cfg.MemoryBudgetBytes + archiving + baseMemory + logs*logMemory + sessions*sessionMemory
}
