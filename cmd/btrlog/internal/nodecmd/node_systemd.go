package nodecmd

import (
	"context"
	"log/slog"
	"net"
	"os"
	"strconv"
	"time"

	"github.com/btrlog/btrlog/cmd/btrlog/internal/cli"
)

// supervise reports to systemd, as sd_notify(3) describes, until ctx ends. It says that the node
// is ready, feeds the watchdog, and finally says that the node is stopping. It returns at once if
// systemd does not ask for reports.
func supervise(ctx context.Context, address string, healthy func() error, logger *slog.Logger) {
	socket := os.Getenv("NOTIFY_SOCKET")
	if socket == "" {
		return
	}
	feedWatchdog(ctx, watchdogTimeout(), "STATUS=serving at "+address, healthy, func(state string) {
		if err := notify(socket, state); err != nil {
			logger.Warn("cannot report to systemd, which may restart the node", "socket", socket, "error", err)
		}
	})
}

// feedWatchdog sends the reports of supervise. A timeout of zero means that there is no watchdog.
//
// The watchdog is fed only while healthy returns nil. A plain timer would keep a node alive whose
// shards hang. The object store and the other nodes play no part: a restart would not cure them.
func feedWatchdog(ctx context.Context, timeout time.Duration, status string, healthy func() error, send func(string)) {
	send("READY=1\n" + status)
	var tick <-chan time.Time
	if timeout > 0 {
		tick = time.Tick(timeout / 4)
	}
	for {
		select {
		case <-ctx.Done():
			send("STOPPING=1\nSTATUS=stopping")
			return
		case <-tick:
			if err := healthy(); err != nil {
				send("STATUS=" + cli.Printable(err.Error()))
			} else {
				send("WATCHDOG=1\n" + status)
			}
		}
	}
}

// watchdogTimeout returns the unit's WatchdogSec, or zero if no watchdog watches this process.
func watchdogTimeout() time.Duration {
	if pid := os.Getenv("WATCHDOG_PID"); pid != "" && pid != strconv.Itoa(os.Getpid()) {
		return 0
	}
	micros, err := strconv.ParseUint(os.Getenv("WATCHDOG_USEC"), 10, 48)
	if err != nil {
		return 0
	}
	return time.Duration(micros) * time.Microsecond
}

// notify sends one report. It connects each time, because systemd may have replaced the socket.
func notify(socket, state string) error {
	conn, err := net.Dial("unixgram", socket)
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := conn.SetWriteDeadline(time.Now().Add(5 * time.Second)); err != nil {
		return err
	}
	_, err = conn.Write([]byte(state))
	return err
}
