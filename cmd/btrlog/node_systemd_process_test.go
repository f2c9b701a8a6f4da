package main_test

import (
	"context"
	"fmt"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"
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
	cmd := command(context.Background(), "node", "--id", "n1", "--dir", t.TempDir(), "--store", storeURL(t),
		"--listen", "127.0.0.1:0", "--segment-file", "20MiB")
	cmd.Env = append(cmd.Env, "NOTIFY_SOCKET="+socket, "WATCHDOG_USEC=1000000", "WATCHDOG_PID=")
	p, address := nodeProcessOf(t, "n1", cmd)
	if got := next(); got != "READY=1\nSTATUS=serving at "+address {
		t.Fatalf("the first report is %q", got)
	}
	for !strings.HasPrefix(next(), "WATCHDOG=1\n") {
	}
	if err := cmd.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	for !strings.HasPrefix(next(), "STOPPING=1\n") {
	}
	if <-p.ended; p.res.code != 0 {
		t.Errorf("the node ended with %+v", p.res)
	}
}
