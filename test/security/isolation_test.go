package security_test

import (
	"bytes"
	"net/http"
	"testing"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/node"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// A node that has lost files restores a log's promise from the metadata. An Activate that repeats
// this promise needs no lookup, so the node must not take the log's name from it.
func TestDamagedNodeGivesNoLogAway(t *testing.T) {
	t.Parallel()
	c := cluster.NewSecure(t)
	c.RestartWithoutFiles("n1")
	c.Create(c.Client(), "acme.orders", btrlog.LogOptions{})
	l, err := c.Catalog().RaiseEpoch(cluster.Patient(t), "acme.orders", meta.Raise{Nonce: "n"})
	if err != nil {
		t.Fatal(err)
	}
	id, nonce, inc := l.Record.ID, l.Record.Owner().Short(), c.Nodes["n1"].Incarnation()
	thief, owner := cluster.HTTPClient(t, token(c, "shop", tenant("other"))), cluster.HTTPClient(t, token(c, "billing",
		tenant("acme")))
	for _, step := range []struct {
		by   *http.Client
		m    protocol.Request
		want int
	}{
		{thief, &protocol.Open{Log: id, Epoch: 1, Nonce: nonce, Name: "other.mine"}, http.StatusForbidden},
		{thief, &protocol.Activate{Log: id, Epoch: 1, Nonce: nonce, Incarnation: inc, Start: 1,
			History: protocol.History{{Epoch: 1, Start: 1}}, Settings: protocol.Settings{Name: "other.mine"}},
			http.StatusForbidden},
		{owner, &protocol.Open{Log: id, Epoch: 1, Nonce: nonce, Name: "acme.orders"}, http.StatusOK},
		{owner, &protocol.Fetch{Log: id, Epoch: 1, Incarnation: inc, From: 1, To: 2}, http.StatusOK},
	} {
		if code, text := requestOf(c, step.by, "n1", "POST", node.MessagePath, frame(c, step.m)); code != step.want {
			t.Errorf("%+v: status %d, want %d: %.200q", step.m, code, step.want, text)
		}
	}
	if name := stateOf(c, "n1").Name; name != "acme.orders" {
		t.Errorf("the node calls the log %q", name)
	}
}

// A reply has at least one record, whatever its limit. If the node counted only the limit, a client
// could make it hold thousands of large records by never reading them.
func TestUnreadReplyCountsInFull(t *testing.T) {
	t.Parallel()
	const size = 800_000
	c := cluster.NewSecure(t)
	dir := token(c, "billing", tenant("acme"))
	_, w := tenantWriter(c, dir, "acme.orders")
	lsn := cluster.AppendSizes(cluster.Patient(t), t, w, size)
	wait.For(t, "n1 has the record", func() bool { return c.Holds("n1", lsn) })
	files, err := auth.OpenFiles(dir, "")
	if err != nil {
		t.Fatal(err)
	}
	slow := &http.Client{Transport: auth.NewTransport(files,
		&http.Transport{HTTP2: &http.HTTP2Config{MaxReceiveBufferPerStream: 64 << 10}})}
	defer slow.CloseIdleConnections()
	read := &protocol.Read{Log: protocol.LogID(w.Info().ID), From: 1, To: 1, MaxBytes: 1, Raw: true}
	resp, err := slow.Post("http://"+c.Address("n1")+node.MessagePath, "", bytes.NewReader(frame(c, read)))
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if counted := c.Nodes["n1"].Status().HTTP.Bytes; resp.ContentLength < size || counted < 2*size {
		t.Errorf("a reply of %d bytes counts as %d", resp.ContentLength, counted)
	}
}
