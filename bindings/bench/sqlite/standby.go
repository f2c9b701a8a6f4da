package main

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/btrlog/btrlog/lab/rig/stats"
)

const silence = time.Second

var standbyParameters = fmt.Sprint("&standby=true&takeover_after=", silence)

// takeover is the result of one failover.
type takeover struct {
	took time.Duration // from the end of the silence until the first commit
	lost int64
}

// measureStandby kills the busy writer of a large database again and again. Each standby is the
// next round's writer.
func measureStandby(s *site, rows *stats.Rows) error {
	writer, err := createOnLog(s, "guarded", standbyParameters)
	if err != nil {
		return err
	}
	if _, err = writer.grow(); err != nil {
		return err
	}
	var seconds []float64
	var lost int64
	for range *rounds {
		standby, err := openOnLog(s, "guarded", standbyParameters)
		if err != nil {
			return err
		}
		t, err := failOver(writer, standby)
		if err != nil {
			return err
		}
		seconds = append(seconds, t.took.Seconds())
		lost += t.lost
		writer = standby
	}
	what := fmt.Sprintf("takeover of %d MB, seconds from the end of the silence to a commit", *megabytes)
	rows.AtMost(what+", median", spread(seconds), 0, 0)
	rows.AtMost(fmt.Sprintf("%s, longest of %d", what, *rounds), stats.Ratio{Ratio: slices.Max(seconds)}, 2, 0)
	rows.None("commits lost in all takeovers", lost)
	return writer.lose()
}

func failOver(writer, standby *host) (t takeover, _ error) {
	if err := errors.Join(standby.wantRole("standby"), writer.wantRole("writer")); err != nil {
		return t, err
	}
	if err := standby.catchUp(writer); err != nil {
		return t, err
	}
	if err := writer.flood(); err != nil {
		return t, err
	}
	time.Sleep(shortestRun + rand.N(silence)) // The kill must not keep step with the standby's timers.

	// The writer commits until it is killed, so its silence begins here.
	killed := time.Now()
	if err := writer.kill(); err != nil {
		return t, err
	}
	first, err := standby.numbers(1, "promote")
	if err != nil {
		return t, err
	}
	t.took = time.Since(killed) - silence
	// SQLite gives a new row the number after the highest, and lastRow finds any gap below it.
	t.lost = max(0, writer.acknowledged()-(first[0]-1))
	_, err = standby.lastRow()
	return t, errors.Join(err, writer.lose())
}
