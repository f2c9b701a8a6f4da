package cli

import (
	"context"
	"os"
	"os/signal"
	"syscall"
)

type ownProcessKey struct{}

// InOwnProcess returns the context of a command that has the process and its signals to itself.
func InOwnProcess(ctx context.Context) context.Context {
	return context.WithValue(ctx, ownProcessKey{}, true)
}

// OutlastTerminal lets a command clean up when its terminal or its reader is gone. Until release is
// called, SIGHUP only ends the context, and a write to a closed pipe only fails.
func OutlastTerminal(ctx context.Context) (_ context.Context, release func()) {
	if ctx.Value(ownProcessKey{}) == nil {
		return ctx, func() {}
	}
	brokenPipe := make(chan os.Signal, 1)
	signal.Notify(brokenPipe, syscall.SIGPIPE)
	stop := func() {}
	if !signal.Ignored(syscall.SIGHUP) { // nohup asks the command to go on
		ctx, stop = signal.NotifyContext(ctx, syscall.SIGHUP)
	}
	return ctx, func() {
		stop()
		signal.Stop(brokenPipe)
	}
}
