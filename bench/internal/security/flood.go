package security

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/bench/load"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/base/sparselog"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/network/transport"
	"github.com/btrlog/btrlog/internal/network/wire"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
)

// FloodKind is the name under which ConnectFlood is registered with load.ServeClient.
const FloodKind = "flood"

// flood is a hostile client with valid credentials. It sends each append to every node in a sealed
// datagram of its own, whatever the nodes reply. The appends count against the quota. They are
// never stored, because no open has assigned their epoch.
type flood struct {
	transport *transport.Transport
	cancel    context.CancelFunc
	peers     []*transport.Peer
	next      protocol.Append
	out       transport.Outbox
}

// ConnectFlood takes the store's URL, the name of a new log, and a credentials directory.
func ConnectFlood(ctx context.Context, words []string) (load.Target, error) {
	url, name, credentials := words[0], words[1], words[2]
	client, err := connect(ctx, btrlog.Config{StoreURL: url}, credentials)
	if err != nil {
		return nil, err
	}
	defer client.Close()
	if _, err := create(ctx, client, name, btrlog.LogOptions{}); err != nil {
		return nil, err
	}
	info, errInfo := client.Info(ctx, name)
	files, errFiles := auth.OpenFiles(credentials, "")
	store, errStore := objstore.Open(ctx, url) // it stays open until the process ends
	if err := errors.Join(errInfo, errFiles, errStore); err != nil {
		return nil, err
	}
	catalog, err := meta.New(store, meta.Config{Random: rand.Uint64, Now: time.Now, Sleep: sleep})
	if err != nil {
		return nil, err
	}
	cluster, err := catalog.LoadCluster(ctx)
	if err != nil {
		return nil, err
	}
	epoch := protocol.Epoch(info.Epoch) + 1
	f := &flood{next: protocol.Append{Log: protocol.LogID(info.ID), Epoch: epoch, Label: epoch, Count: 1, SegStart: 1}}
	ctx, f.cancel = context.WithCancel(ctx)
	f.transport = transport.New(ctx,
		transport.Config{Log: sparselog.New(slog.Default()), Timeout: 10 * time.Second, Credentials: files})
	if err := f.transport.Start(wire.ClusterID(cluster.ID), catalog); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	var members protocol.Ensemble
	for _, n := range info.Nodes {
		members = append(members,
			protocol.Member{Node: protocol.NodeID(n.Name), Incarnation: protocol.Incarnation(n.Incarnation)})
	}
	// The endpoint is not registered, so the transport drops all replies. The transport also does
	// not renew its sessions in advance, but the sessions last longer than the measurement.
	f.peers = f.transport.NewEndpoint(f.next.Log, deaf{}).Connect(ctx, ctx, members)
	return f, nil
}

type deaf struct{ transport.Handler }

func (f *flood) Open(context.Context, int) error { return nil }

func (f *flood) Append(_ int, record []byte, done load.Completion) error {
	m := &f.next
	m.First, m.Block = m.First+1, protocol.AppendRecord(m.Block[:0], record, false)
	sent := true
	for _, p := range f.peers {
		m.Incarnation = p.Incarnation
		sent = p.SendDatagram(&f.out, m, nil) && sent
	}
	if f.transport.Send(&f.out); !sent { // a session is not ready yet
		return load.ErrRefused
	}
	done.Done(nil)
	return nil
}

func (f *flood) Closed(context.Context, int, []byte) ([]time.Duration, error) {
	return nil, errors.ErrUnsupported
}

func (f *flood) Close() error {
	f.cancel()
	f.transport.Close()
	return nil
}
