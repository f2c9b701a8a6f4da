package client_test

import (
	"errors"
	"io"
	"net"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/objstore/httpstore"
)

// relay is an address that leads to whichever node it is given, after a delay.
type relay struct {
	address string
	to      atomic.Pointer[string]
}

func newRelay(t *testing.T, to string, delay time.Duration) *relay {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	cluster.Must(t, err)
	t.Cleanup(func() { _ = listener.Close() })
	r := &relay{address: listener.Addr().String()}
	r.to.Store(&to)
	go func() {
		for {
			near, err := listener.Accept()
			if err != nil {
				return
			}
			time.AfterFunc(delay, func() { r.pass(near) })
		}
	}()
	return r
}

func (r *relay) pass(near net.Conn) {
	defer func() { _ = near.Close() }()
	far, err := net.Dial("tcp", *r.to.Load())
	if err != nil {
		return
	}
	go func() {
		_, _ = io.Copy(far, near)
		_ = far.Close()
	}()
	_, _ = io.Copy(near, far)
}

func TestAListOfTwoClustersIsRefused(t *testing.T) {
	t.Parallel()
	east := plainAt(t, "wal", "e1")
	for _, root := range []string{"wal", "other"} {
		west := plainAt(t, root, "w1")
		distant := newRelay(t, west.Address("w1"), 300*time.Millisecond).address
		for _, cfg := range []btrlog.Config{
			{Nodes: []string{east.Address("e1"), west.Address("w1")}},
			{Nodes: []string{west.Address("w1"), east.Address("e1")}, Root: "wal"},
			{Nodes: []string{distant, east.Address("e1")}},
		} {
			cfg.Timeout = time.Minute
			_, err := btrlog.Connect(cluster.Patient(t), cfg)
			if !errors.Is(err, btrlog.ErrInvalid) || !strings.Contains(err.Error(), "names two clusters") {
				t.Errorf("%v at root %q: %v", cfg.Nodes, cfg.Root, err)
			}
		}
	}
}

// The other cluster is out of reach while the client connects, and is all that answers afterwards.
func TestAClientStaysWithItsCluster(t *testing.T) {
	t.Parallel()
	east, west := plainAt(t, "", "e1"), plainAt(t, "", "w1")
	second := newRelay(t, "127.0.0.1:1", 0)
	ctx := cluster.Patient(t)
	client, err := btrlog.Connect(ctx, btrlog.Config{
		Nodes: []string{east.Address("e1"), second.address}, Timeout: time.Second, Logger: cluster.Logger(t),
	})
	cluster.Must(t, err)
	defer func() { cluster.Must(t, client.Close()) }()
	west.Create(west.Client(), "orders", btrlog.LogOptions{Replicas: 1})

	east.Stop("e1")
	stranger := west.Address("w1")
	second.to.Store(&stranger)
	if info, err := client.Info(t.Context(), "orders"); !errors.Is(err, httpstore.ErrOtherCluster) {
		t.Errorf("the client finds %+v: %v", info, err)
	}
	_, err = client.Create(t.Context(), "payments", btrlog.LogOptions{Replicas: 1})
	if _, there := west.Client().Info(ctx, "payments"); err == nil || !errors.Is(there, btrlog.ErrNotFound) {
		t.Errorf("the creation returns %v, and the other cluster then says %v", err, there)
	}

	east.Start("e1")
	_, err = client.Create(ctx, "payments", btrlog.LogOptions{Replicas: 1})
	cluster.Must(t, err)
}

// plainAt starts one node without credentials, even with BTRLOG_TEST_SECURE.
func plainAt(t *testing.T, root, name string) *cluster.Cluster {
	c := cluster.NewAt(t, root)
	c.CA = nil
	c.Start(name)
	return c
}
