package node

import (
	"log/slog"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/testkit/testport"
	"github.com/btrlog/btrlog/objstore/faulty"
)

// If the node's previous address gives no reply, the node waits before it serves (ID5). That wait
// may be longer than StartTimeout.
func TestStartTimeoutExcludesWaitForOldProcess(t *testing.T) {
	cfg := testConfig(t, "a", newStore())
	first := cfg
	first.Listen = testport.Address(t)
	old := startNode(t, first)
	stopNode(t, old)
	listener, err := net.Listen("tcp", old.advertise)
	if err != nil {
		t.Fatal(err)
	}
	hangUp := func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }
	silent := &http.Server{Handler: http.HandlerFunc(hangUp)}
	go silent.Serve(listener)
	defer silent.Close()

	var out lockedBuffer
	cfg.Logger = slog.New(slog.NewTextHandler(&out, &slog.HandlerOptions{Level: slog.LevelWarn}))
	cfg.StartTimeout, cfg.IdentityCheckEvery = 2*time.Second, 700*time.Millisecond
	begin := time.Now()
	n, err := Start(t.Context(), cfg)
	for err != nil && cfg.StartTimeout < 10*time.Second { // a busy machine needs a larger time scale
		t.Log(err)
		cfg.StartTimeout, cfg.IdentityCheckEvery = 2*cfg.StartTimeout, 2*cfg.IdentityCheckEvery
		begin = time.Now()
		n, err = Start(t.Context(), cfg)
	}
	if err != nil {
		t.Fatal(err)
	}
	if took := time.Since(begin); took < cfg.StartTimeout {
		t.Errorf("the node waited only %v for the old process", took)
	}
	if !strings.Contains(out.String(), `still runs there" address=`+old.advertise) {
		t.Errorf("the log does not explain the wait:\n%s", out.String())
	}
	stopNode(t, n)
}

// A new node refuses a store that it cannot list. One that has served may hold the only copy of
// some records, so it starts. No node needs to delete in order to start.
func TestStartOnAStoreThatLacksAProperty(t *testing.T) {
	store := faulty.New(newStore(), faulty.Config{})
	store.Add(faulty.Rule{Ops: faulty.Delete, Fault: faulty.Denied})
	old := testConfig(t, "a", store)
	stopNode(t, startNode(t, old))

	store.Add(faulty.Rule{Ops: faulty.List, Prefix: old.Root + "/probe-", Fault: faulty.Replied,
		Reply: faulty.Reply{Cloud: "s3", Status: 400, Code: "InvalidRequest"}})
	stopNode(t, startNode(t, old))
	n, err := Start(t.Context(), testConfig(t, "b", store))
	if err == nil {
		stopNode(t, n)
	}
	if err == nil || !strings.Contains(err.Error(), "self-test: listing by prefix") {
		t.Errorf("a new node: %v", err)
	}
}
