package btrlog

import (
	"context"
	"net/netip"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
)

// ReadAhead is how many records a listing reads at the same time.
const ReadAhead = readAhead

// LimitHistory bounds how many takeovers a log's record lists, for tests that have no time for
// thousands.
func (c *Client) LimitHistory(shorten, refuse int) { c.history = historyLimits{shorten, refuse} }

// ResolveTo makes the host of every node resolve to the given addresses.
func (c *Config) ResolveTo(all ...netip.Addr) {
	c.lookupIP = func(context.Context, string, string) ([]netip.Addr, error) { return slices.Clone(all), nil }
}

// Waiting returns the number of goroutines that wait for replies.
func (c *Client) Waiting() int { return c.transport.Stats().Waiting }

// ReadOptionsAfter sets how long writers rely on the options of their logs.
func (c *Client) ReadOptionsAfter(d time.Duration) { c.optionsTTL = d }

// MarkOverloaded makes the reader act as if the latest reply came from an overloaded node.
func (r *Reader) MarkOverloaded() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.busy = true
}

// TraceAt traces an append that begins, is sent, is acknowledged and commits at the given clock
// readings. It returns the times that the trace has for these stages.
func TraceAt(begun, sent, acked, committed protocol.Time) [4]protocol.Time {
	t := tracer{every: 1}
	t.begin(1, 1, 1, 1, begun, 0)
	t.send(1, 1, sent)
	t.ack(&protocol.Ack{Kind: protocol.AckAppend, Status: protocol.StatusOK, Epoch: 1, First: 1, Last: 1}, 1, acked)
	t.commit(1, committed)
	x := t.ring.All()[0]
	return [4]protocol.Time{x.begun, x.sent, x.at[0], x.committed}
}

// Obey hands the client an order of the healer, and reports whether a writer claims it.
func (c *Client) Obey(o wire.Order) bool { return c.obey(o) }
