package btrlogtest_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/btrlogtest"
	rig "github.com/btrlog/btrlog/internal/testkit/cluster"
	"github.com/btrlog/btrlog/internal/testkit/wait"
)

// shortWait is how long a call gets that must not succeed.
const shortWait = 300 * time.Millisecond

func open(t *testing.T, client *btrlog.Client) *btrlog.Writer {
	t.Helper()
	ctx := rig.Patient(t)
	if _, err := client.Create(ctx, "orders", btrlog.LogOptions{}); !errors.Is(err, btrlog.ErrExists) {
		rig.Must(t, err)
	}
	w, err := client.OpenWriter(ctx, "orders", btrlog.WriterOptions{})
	rig.Must(t, err)
	return w
}

func reader(t *testing.T, client *btrlog.Client) *btrlog.Reader {
	t.Helper()
	r, err := client.OpenReader(rig.Patient(t), "orders")
	rig.Must(t, err)
	return r
}

func wantUnavailable(t *testing.T, what string, call func(context.Context) error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), shortWait)
	defer cancel()
	if err := call(ctx); !errors.Is(err, btrlog.ErrUnavailable) {
		t.Fatalf("%s gives %v, want ErrUnavailable", what, err)
	}
}

// appendInVain appends a record that must not commit.
func appendInVain(t *testing.T, w *btrlog.Writer, size int) btrlog.LSN {
	t.Helper()
	lsn, err := w.Append(rig.Patient(t), rig.Record(w.Info().Next, size))
	rig.Must(t, err)
	wantUnavailable(t, "a sync", func(ctx context.Context) error { return w.Sync(ctx, lsn) })
	return lsn
}

func TestNodesStopAndReturnWithTheirRecords(t *testing.T) {
	t.Parallel()
	cluster, client := btrlogtest.Start(t)
	ctx := rig.Patient(t)
	w := open(t, client)
	cluster.StopNode("n1")
	rig.AppendSizes(ctx, t, w, 10, btrlog.MaxRecordBytes)
	cluster.StopNode("n2")
	last := appendInVain(t, w, 10)
	cluster.StartNode("n2")
	rig.Must(t, w.Sync(ctx, last))

	cluster.StopNode("n2")
	cluster.StopNode("n3")
	cluster.StartNode("n1")
	cluster.StartNode("n2")
	byAddress, err := btrlog.Connect(ctx, btrlog.Config{Nodes: cluster.Addresses(), Logger: rig.Logger(t)})
	rig.Must(t, err)
	defer func() { rig.Must(t, byAddress.Close()) }()
	if got := open(t, byAddress).Info().Recovered; got != last {
		t.Errorf("the log ends at LSN %d, want %d", got, last)
	}
}

func TestANewNameAddsANode(t *testing.T) {
	t.Parallel()
	cluster, client := btrlogtest.Start(t)
	cluster.StartNode("n4")
	_, err := client.Create(rig.Patient(t), "orders", btrlog.LogOptions{Replicas: 4, WriteQuorum: 4})
	rig.Must(t, err)
	rig.AppendSizes(rig.Patient(t), t, open(t, client), 10)
}

// Small records travel as datagrams, and larger ones by a stream or by HTTP.
func TestNothingOfAClientThatIsCutOffArrivesUntilItReconnects(t *testing.T) {
	t.Parallel()
	for _, size := range []int{10, 100 << 10, 4 << 20} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			t.Parallel()
			cluster, client := btrlogtest.Start(t)
			ctx := rig.Patient(t)
			w := open(t, client)
			before := rig.AppendSizes(ctx, t, w, size, size, size)

			cluster.CutOff(client.As(btrlog.Mark{Kind: "shop"}))
			lsn := appendInVain(t, w, size)
			wantUnavailable(t, "an open", func(ctx context.Context) error {
				_, err := client.OpenReader(ctx, "orders")
				return err
			})
			other := reader(t, cluster.Connect(btrlog.Config{}))
			rig.AwaitSilence(t, other, rig.Quiet)
			if tail, err := other.Tail(ctx); err != nil || tail != before {
				t.Fatalf("the log ends at LSN %d, want %d: %v", tail, before, err)
			}

			cluster.Reconnect(client)
			rig.Must(t, w.Sync(ctx, lsn))
			rig.AppendSizes(ctx, t, w, size)
		})
	}
}

func TestAFollowerThatIsCutOffMissesNothing(t *testing.T) {
	t.Parallel()
	cluster, client := btrlogtest.Start(t)
	ctx := rig.Patient(t)
	w := open(t, client)
	follower := cluster.Connect(btrlog.Config{})
	r := reader(t, follower)
	delivered := make(chan btrlog.LSN, 100)
	go func() {
		defer close(delivered)
		for record, err := range r.Follow(ctx, 1) {
			if err == nil {
				delivered <- record.LSN
			}
		}
	}()
	want := func(lsn btrlog.LSN) {
		t.Helper()
		if got := <-delivered; got != lsn {
			t.Fatalf("the follower gets LSN %d, want %d", got, lsn)
		}
	}
	for range 20 { // by then, a node pushes the records
		want(rig.AppendSizes(ctx, t, w, 10))
	}

	cluster.CutOff(follower)
	missed := rig.AppendSizes(ctx, t, w, 10)
	select {
	case lsn := <-delivered:
		t.Fatalf("the follower gets LSN %d while it is cut off", lsn)
	case <-time.After(shortWait):
	}
	cluster.Reconnect(follower)
	want(missed)
	want(rig.AppendSizes(ctx, t, w, 10))
}

func TestAWriterCommitsWhileTheStoreFails(t *testing.T) {
	t.Parallel()
	cluster, client := btrlogtest.Start(t)
	ctx := rig.Patient(t)
	w := open(t, client)
	cluster.FailStore()
	last := rig.AppendSizes(ctx, t, w, 10, 10)
	wantUnavailable(t, "archiving", func(ctx context.Context) error { return w.Archive(ctx, last) })
	wantUnavailable(t, "an open", func(ctx context.Context) error {
		_, err := client.OpenWriter(ctx, "orders", btrlog.WriterOptions{})
		return err
	})

	cluster.RepairStore()
	rig.Must(t, w.Archive(ctx, last))
}

// spy catches the message with which a cluster ends its test.
type spy struct {
	testing.TB
	fatal chan string
}

func (s spy) Fatal(args ...any) {
	s.fatal <- fmt.Sprint(args...)
	runtime.Goexit()
}

func (s spy) Fatalf(format string, args ...any) { s.Fatal(fmt.Sprintf(format, args...)) }

func TestMistakesEndTheTestWithTheirCause(t *testing.T) {
	t.Parallel()
	s := spy{t, make(chan string, 1)}
	cluster, _ := btrlogtest.Start(s)
	foreign, err := btrlog.Connect(rig.Patient(t), btrlog.Config{Nodes: cluster.Addresses(), Logger: rig.Logger(t)})
	rig.Must(t, err)
	defer func() { rig.Must(t, foreign.Close()) }()

	_, neighbour := btrlogtest.Start(t)
	cluster.FailStore()
	defer cluster.RepairStore()

	for want, mistake := range map[string]func(){
		"belongs to another cluster":       func() { cluster.CutOff(neighbour) },
		"call RepairStore first":           func() { cluster.StartNode("n4") },
		"the running nodes are [n1 n2 n3]": func() { cluster.StopNode("node1") },
		`"n1", which is running`:           func() { cluster.StartNode("n1") },
		"only a client from Start":         func() { cluster.CutOff(foreign) },
		"Connect chooses the cluster":      func() { cluster.Connect(btrlog.Config{Nodes: cluster.Addresses()}) },
	} {
		go mistake()
		select {
		case got := <-s.fatal:
			if !strings.Contains(got, want) {
				t.Errorf("the test ends with %q, want %q", got, want)
			}
		case <-time.After(wait.Patience):
			t.Fatalf("the test does not end with %q", want)
		}
	}
}
