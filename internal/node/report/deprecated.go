package report

import ours "github.com/btrlog/btrlog/metrics"

// These metrics and status keys describe an io_uring for the sockets, which use none. They stay,
// with the values of plain system calls, so that queries and scripts find them.

const plainEngine = "plain"

var mSubmitted = counter("btrlog_node_ring_submissions_total", "submissions",
	"Deprecated. Always 0, because sockets use no io_uring.", "shard")

func addDeprecatedMetrics(l *ours.List, shard string) {
	l.Add(mCalls, 0, shard, "enter")
	l.Add(mSubmitted, 0, shard)
}

// DeprecatedCalls is part of SocketStatus. Each count is 0, because the socket makes no such call.
type DeprecatedCalls struct{ Enters, Submissions, WriteCalls uint64 }
