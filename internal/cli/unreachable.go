package cli

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"time"

	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/node/report"
	"github.com/btrlog/btrlog/objstore"
)

// Advice for a command that cannot use its nodes.
const (
	// AdviceOnNoServer fits if nothing listens at the nodes' addresses.
	AdviceOnNoServer = "is the cluster running? 'btrlog dev' starts one for trials; " +
		"--nodes or --store selects another"
	// AdviceOnSilence fits if the requests time out.
	AdviceOnSilence = "the node does not answer, so it hangs or is cut off; " +
		"'btrlog cluster status --store URL' works without it"
	// AdviceOnStore fits while the object store fails.
	AdviceOnStore = "do not restart nodes or writers, which cannot start without the store; " +
		"follow docs/runbooks/object-store-down.md"
)

// listener is what a probe finds at a node's address. A higher value explains more.
type listener int

const (
	nobody listener = iota
	otherServer
	silentServer
	runningNode
)

// probeTimeout caps the wait for a reply that needs no object store.
const probeTimeout = 2 * time.Second

// adviceOnNodes explains why the metadata could not be read through the given nodes. The error does
// not tell, because a node that hangs and a node whose store hangs both let the request time out.
func (c *Connection) adviceOnNodes(ctx context.Context, addresses []string, err error) string {
	ctx, cancel := context.WithTimeout(ctx, min(c.Timeout, probeTimeout))
	defer cancel()
	found := make(chan listener, len(addresses))
	for _, address := range addresses {
		go func() { found <- c.probe(ctx, address) }()
	}
	best := nobody
	for range addresses {
		if best = max(best, <-found); best == runningNode {
			break
		}
	}
	switch {
	case best == nobody:
		return AdviceOnNoServer
	case best == otherServer:
		return "the server at that address is not a log node; --nodes or --store selects the cluster"
	case best == silentServer:
		return AdviceOnSilence
	case errors.Is(err, objstore.ErrUnavailable), errors.Is(err, context.DeadlineExceeded):
		return "a node answers, so the object store is down or slow; " + AdviceOnStore
	}
	return "" // the store has answered, and the error says what is wrong
}

// probe asks for a node's health. Unlike its readiness, that does not wait for the object store.
func (l *Login) probe(ctx context.Context, address string) listener {
	var got report.HealthReport
	var reply *ReplyError
	switch err := l.GetJSON(ctx, address, node.HealthPath, &got); {
	case err == nil && got.Status == "ok":
		return runningNode
	case errors.As(err, &reply) && reply.Status == http.StatusServiceUnavailable:
		if strings.Contains(reply.Text, `"problems"`) { // a key of HealthReport; Text may be too short to decode
			return runningNode
		}
		return nobody // a proxy without a node behind it
	case err == nil, reply != nil, errors.Is(err, errInvalidReply):
		return otherServer
	case strings.Contains(err.Error(), "malformed HTTP"): // net/http has no type for this error
		return otherServer
	case ctx.Err() != nil:
		return silentServer
	}
	return nobody
}
