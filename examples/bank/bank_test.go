package main

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/btrlogtest"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/own"
)

// patient suits a busy machine.
var patient = btrlog.Config{Timeout: time.Minute}

// start runs a host until stop is called.
func start(t *testing.T, c *btrlogtest.Cluster) (b *bank, stop func()) {
	t.Helper()
	b = newBank()
	client := c.Connect(patient)
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		if err := b.run(ctx, client, "bank", 2*time.Second); err != nil {
			t.Error(err)
		}
	})
	stop = func() {
		cancel()
		running.Wait()
	}
	t.Cleanup(stop)
	return b, stop
}

func post(b *bank, query string) *httptest.ResponseRecorder {
	reply := httptest.NewRecorder()
	routes(b).ServeHTTP(reply, httptest.NewRequest(http.MethodPost, "/?"+query, nil))
	return reply
}

func awaitBalance(t *testing.T, b *bank, account, want string) {
	t.Helper()
	var reply *httptest.ResponseRecorder
	wait.For(t, "the host to serve", func() bool {
		reply = post(b, "from=mint&amount=0&to="+account)
		return reply.Code == http.StatusOK
	})
	if got := reply.Body.String(); got != want+"\n" {
		t.Fatalf("%s has %q, want %s", account, got, want)
	}
}

func TestTransfersSurviveATakeoverAndACheckpoint(t *testing.T) {
	c, _ := btrlogtest.Start(t)
	first, stopFirst := start(t, c)
	awaitBalance(t, first, "ann", "0")
	second, stopSecond := start(t, c)

	var customers sync.WaitGroup
	for range 50 {
		customers.Go(func() {
			for _, query := range []string{"from=mint&to=ann&amount=3", "from=ann&to=bob&amount=2"} {
				if reply := post(first, query); reply.Code != http.StatusOK {
					t.Errorf("%s: %s", query, reply.Body)
				}
			}
		})
	}
	customers.Wait()
	for query, want := range map[string]int{
		"from=ann&to=bob&amount=51": http.StatusConflict,
		"from=ann&to=bob&amount=-1": http.StatusBadRequest,
	} {
		if reply := post(first, query); reply.Code != want {
			t.Errorf("%s: got status %d, want %d", query, reply.Code, want)
		}
	}

	stopFirst()
	awaitBalance(t, second, "bob", "100")
	stopSecond()

	third := newBank()
	control := own.Config{Log: "bank", Mark: btrlog.Mark{Kind: "bank-tutorial"}, Force: true}
	ctx, cancel := context.WithTimeout(t.Context(), wait.Patience)
	defer cancel()
	set, err := own.AcquireSet(ctx, c.Connect(patient), own.SetConfig{Config: control, Members: workers, State: third})
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(third.checkpoint(ctx, set), set.Close(ctx)); err != nil {
		t.Fatal(err)
	}

	fourth, _ := start(t, c)
	awaitBalance(t, fourth, "ann", "50")
}
