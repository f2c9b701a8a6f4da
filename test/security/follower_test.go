package security_test

import (
	"context"
	"errors"
	"iter"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/auth"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// subscribed returns a log's writer, and a tenant's follower once its records come without HTTP.
func subscribed(ctx context.Context, c *cluster.Cluster) (*btrlog.Writer, func() (btrlog.Record, error, bool)) {
	admin := c.Client()
	c.Create(admin, "acme.orders", btrlog.LogOptions{})
	w := c.Writer(admin, "acme.orders")
	client := c.Client(through(c, token(c, "replica", tenant("acme"))))
	next, stop := iter.Pull2(c.Reader(client, "acme.orders").Follow(ctx, 1))
	c.T.Cleanup(stop)
	wait.For(c.T, "records to be pushed", func() bool {
		before := c.ByHTTP()
		for range 3 {
			want := cluster.Fill(c.T, w, 1)
			if rec, err, _ := next(); err != nil || rec.LSN != want {
				c.T.Fatalf("followed to LSN %d, want %d: %v", rec.LSN, want, err)
			}
		}
		return c.ByHTTP() == before
	})
	return w, next
}

func TestRevocationEndsASubscription(t *testing.T) {
	t.Parallel()
	c := cluster.NewSecure(t)
	w, next := subscribed(cluster.Patient(t), c)
	limit(c, auth.Tenant{Disabled: true})
	cluster.Fill(t, w, 1)
	if rec, err, _ := next(); !errors.Is(err, btrlog.ErrDenied) {
		t.Errorf("after the revocation, the follower gets LSN %d: %v", rec.LSN, err)
	}
}

// Each record takes most of a minute of a node's quota, so each node serves one.
func TestPushesCountAgainstTheQuota(t *testing.T) {
	t.Parallel()
	c := cluster.NewSecure(t)
	ctx, cancel := context.WithCancel(cluster.Patient(t))
	defer cancel()
	w, next := subscribed(ctx, c)
	limit(c, auth.Tenant{Rates: auth.Rates{ReadBytes: 1000}})
	for delivered := 0; delivered <= len(c.Nodes); delivered++ {
		cluster.AppendSizes(cluster.Patient(t), t, w, 50_000)
		late := time.AfterFunc(time.Second, cancel)
		if _, err, _ := next(); errors.Is(err, context.Canceled) {
			return
		}
		late.Stop()
	}
	t.Error("the follower has got more than its quota allows")
}

// A session must not open the logs of another tenant, by a small read or by a subscription.
func TestFastReadsNeedTheRightToRead(t *testing.T) {
	t.Parallel()
	c := cluster.NewSecure(t)
	admin := c.Client()
	tr := cluster.Inner(c.Client(through(c, token(c, "replica", tenant("acme"))))).Transport
	ctx := cluster.Patient(t)
	tr.Locate(ctx, "n1")
	n1 := protocol.Member{Node: "n1", Incarnation: c.Nodes["n1"].Incarnation()}
	ids := map[string]protocol.LogID{}
	for _, name := range []string{"acme.orders", "other.orders"} {
		ids[name] = protocol.LogID(c.Create(admin, name, btrlog.LogOptions{WriteQuorum: 3}).ID)
		cluster.Fill(t, c.Writer(admin, name), 1)
	}
	own, foreign := tr.NewSource(ids["acme.orders"], n1), tr.NewSource(ids["other.orders"], n1)

	wait.For(t, "a small read of the tenant's log", func() bool {
		reply := own.Read(ctx, 1, time.Second)
		return reply != nil && len(reply.Records) == 1
	})
	wait.For(t, "a stream", func() bool {
		s := own.Subscribe(0)
		if s != nil {
			s.Close()
		}
		return s != nil
	})
	denied := func() float64 { return c.Total("btrlog_node_denied_total", auth.Forbidden.String()) }
	s := foreign.Subscribe(0)
	defer s.Close()
	if reply := foreign.Read(ctx, 1, 100*time.Millisecond); reply != nil {
		t.Errorf("a read of another tenant's log gets %+v", reply)
	}
	wait.For(t, "both requests to be refused", func() bool { return denied() == 2 })
	if pushes, _ := s.Take(nil); len(pushes) > 0 {
		t.Errorf("a subscription to another tenant's log gets %+v", pushes[0])
	}
}
