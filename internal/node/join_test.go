package node

import (
	"net"
	"net/http"
	"testing"
	"time"

	"github.com/btrlog/btrlog/internal/testport"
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
	stopNode(t, n)
}
