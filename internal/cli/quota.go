package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/retry"
)

// quotaPatience is how long one call may be refused by a quota. A limit on unarchived bytes can
// last until the next flush, which takes five minutes by default.
const quotaPatience = 10 * time.Minute

// QuotaWait lets a command keep waiting while its tenant's quota is used up. The client waits only
// up to --timeout.
type QuotaWait struct {
	Stderr io.Writer
	since  time.Time // of the current call's first refusal
}

// Again reports whether to repeat a call that returned err. If so, it has waited as the nodes
// asked. Call it after every attempt, including a successful one.
func (q *QuotaWait) Again(ctx context.Context, err error) bool {
	if err == nil { // checked first, so that an append does not allocate e
		q.since = time.Time{}
		return false
	}
	var e *btrlog.Error
	if !errors.As(err, &e) || e.RetryAfter <= 0 && e.Kind != btrlog.ErrOverloaded {
		q.since = time.Time{}
		return false
	}
	if q.since.IsZero() {
		if q.since = time.Now(); IsTerminal(q.Stderr) {
			fmt.Fprintf(q.Stderr, "waiting, because %s …\n", OneLine(Message(err)))
		}
	}
	wait := max(e.RetryAfter, 50*time.Millisecond)
	return time.Since(q.since)+wait < quotaPatience && retry.Sleep(ctx, wait) == nil
}
