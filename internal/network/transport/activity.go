package transport

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"

	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
)

// maxActivityBytes bounds a reply. It has room for a node's whole journal.
const maxActivityBytes = 32 << 20

// AskActivity asks a node which logs were used after a cursor.
func (t *Transport) AskActivity(ctx context.Context, id protocol.NodeID, cursor string) (a wire.Activity, _ error) {
	n := t.Locate(ctx, id)
	at := n.location.Load()
	if at == nil {
		return a, fmt.Errorf("the address of node %s is not known", id)
	}
	address := "http://" + at.http + wire.ActivityPath + "?after=" + url.QueryEscape(cursor)
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, address, nil)
	if err != nil {
		return a, err
	}
	resp, err := t.do(n, at, req)
	if err != nil {
		t.suspect(n)
		return a, err
	}
	defer func() { _ = resp.Body.Close() }() // the decoder has seen any error
	if err := json.NewDecoder(io.LimitReader(resp.Body, maxActivityBytes)).Decode(&a); err != nil {
		return a, err
	}
	if a.Node != id {
		t.suspect(n)
		return wire.Activity{}, fmt.Errorf("node %.80q answers at the address of node %s", a.Node, id)
	}
	return a, nil
}
