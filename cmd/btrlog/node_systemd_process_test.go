package main_test

import (
	"fmt"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/btrlog/btrlog/lab/rig/process"
)

func TestNodeReportsToSystemd(t *testing.T) {
	t.Parallel()
	socket := fmt.Sprintf("@btrlog-test-%d-%d", os.Getpid(), time.Now().UnixNano())
	systemd, err := net.ListenPacket("unixgram", socket)
	if err != nil {
		t.Fatal(err)
	}
	defer systemd.Close()
	if err := systemd.SetReadDeadline(time.Now().Add(3 * time.Minute)); err != nil {
		t.Fatal(err)
	}
	next := func() string {
		t.Helper()
		b := make([]byte, 1024)
		n, _, err := systemd.ReadFrom(b)
		if err != nil {
			t.Fatalf("waiting for a report of the node: %v", err)
		}
		return string(b[:n])
	}
	n := &process.Node{ID: "n1", Dir: t.TempDir(), Store: storeURL(t), Flags: []string{"--segment-file", "20MiB"},
		Env: []string{"NOTIFY_SOCKET=" + socket, "WATCHDOG_USEC=1000000", "WATCHDOG_PID="}}
	p := mustServe(t, n)
	if got := next(); got != "READY=1\nSTATUS=serving at "+n.Address {
		t.Fatalf("the first report is %q", got)
	}
	for !strings.HasPrefix(next(), "WATCHDOG=1\n") {
	}
	p.Signal(syscall.SIGTERM)
	for !strings.HasPrefix(next(), "STOPPING=1\n") {
	}
	if res := p.wait(); res.code != 0 {
		t.Errorf("the node ended with %+v", res)
	}
}
