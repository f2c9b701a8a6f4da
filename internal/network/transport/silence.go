package transport

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"time"

	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
)

const (
	// silenceTimeout limits the duration of one query. After a query fails, the node counts as down
	// for the same length of time.
	silenceTimeout  = 2 * time.Second
	maxSilenceBytes = 4 << 10
)

// AskSilence asks a node how long it has gone without hearing from a log's writer. It takes no
// context, because the query must continue even if the caller gives up. The outcome may still
// reveal that the node is down or has moved.
func (t *Transport) AskSilence(m protocol.Member, log protocol.LogID, e protocol.Epoch) (wire.Silence, error) {
	ctx, cancel := context.WithTimeout(t.ctx, silenceTimeout)
	defer cancel()
	n := t.Locate(ctx, m.Node)
	s, err := t.getSilence(ctx, n, log, e)
	if err != nil || s.Incarnation != n.Incarnation() {
		n.downUntil.Store(int64(t.Now()) + int64(silenceTimeout))
		t.suspect(n)
	} else {
		n.downUntil.Store(0)
	}
	if err == nil && s.Incarnation != m.Incarnation {
		err = fmt.Errorf("node %s has another data directory or address", m.Node)
	}
	return s, err
}

// SeemsDown reports whether the latest AskSilence call to a node failed and that failure is still
// recent.
func (t *Transport) SeemsDown(id protocol.NodeID) bool {
	return int64(t.Now()) < t.nodes.get(id).downUntil.Load()
}

func (t *Transport) getSilence(
	ctx context.Context, n *Node, log protocol.LogID, e protocol.Epoch,
) (s wire.Silence, err error) {
	at := n.location.Load()
	if at == nil {
		return s, fmt.Errorf("the address of node %s is not known", n.ID)
	}
	url := fmt.Sprintf("http://%s%s?log=%d&epoch=%d", at.http, wire.SilencePath, log, e)
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return s, err
	}
	resp, err := t.do(n, at, req)
	if err != nil {
		return s, err
	}
	defer resp.Body.Close()
	err = json.NewDecoder(io.LimitReader(resp.Body, maxSilenceBytes)).Decode(&s)
	return s, err
}
