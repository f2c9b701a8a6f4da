package nodecmd

import (
	"context"
	"log/slog"
	"os"
	"time"

	"github.com/coreos/go-systemd/v22/daemon"

	"github.com/btrlog/btrlog/internal/cli"
)

// supervise reports to systemd, as sd_notify(3) describes, until ctx ends. It says that the node
// is ready, feeds the watchdog, and finally says that the node is stopping. It returns at once if
// systemd does not ask for reports.
func supervise(ctx context.Context, address string, healthy func() error, logger *slog.Logger) {
	socket := os.Getenv("NOTIFY_SOCKET")
	if socket == "" {
		return
	}
	timeout, err := daemon.SdWatchdogEnabled(false)
	if err != nil {
		logger.Warn("cannot feed systemd's watchdog, which may restart the node", "error", err)
	}
	feedWatchdog(ctx, timeout, "STATUS=serving at "+address, healthy, func(state string) {
		if _, err := daemon.SdNotify(false, state); err != nil {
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
