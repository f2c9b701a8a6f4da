package nodecmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestWatchdogStarvesWhileUnhealthy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), 35*time.Second)
		defer cancel()
		began := time.Now()
		var got []string
		feedWatchdog(ctx, 40*time.Second, "STATUS=fine", func() error {
			if time.Since(began) == 20*time.Second {
				return errors.New("shard 0 hangs")
			}
			return nil
		}, func(state string) { got = append(got, fmt.Sprint(time.Since(began), " ", state)) })
		want := []string{
			"0s READY=1\nSTATUS=fine", "10s WATCHDOG=1\nSTATUS=fine", "20s STATUS=shard 0 hangs",
			"30s WATCHDOG=1\nSTATUS=fine", "35s STOPPING=1\nSTATUS=stopping",
		}
		if !slices.Equal(got, want) {
			t.Errorf("systemd got %q, want %q", got, want)
		}
	})
}
