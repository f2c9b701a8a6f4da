package main

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"syscall"
	"time"

	"github.com/btrlog/btrlog/lab/rig/stats"
)

// Litestream uploads once a second, so a block spans several uploads and ends anywhere between two.
const (
	warmUp      = time.Second
	shortestRun = 3 * time.Second
	uploadEvery = time.Second
)

// block is the life of one host.
type block struct {
	rate float64 // commits a second
	lost int64   // acknowledged commits that a restore lacks
}

// measureCommits gives the rate of one connection, and what is lost with its host at that rate.
func measureCommits(s *site, rows *stats.Rows) error {
	systems := []system{extension, litestreamNormal, litestreamFull, plain}
	rates := make([][]float64, len(systems))
	losses := make([][]float64, len(systems))
	for range *blocks {
		length := shortestRun + rand.N(uploadEvery)
		for i, y := range systems {
			b, err := runBlock(s, y, length)
			if err != nil {
				return fmt.Errorf("%s: %w", y.name, err)
			}
			rates[i] = append(rates[i], b.rate/1000)
			losses[i] = append(losses[i], float64(b.lost))
		}
	}
	for i, y := range systems {
		rows.AtMost("thousand commits a second: "+y.name, spread(rates[i]), 0, 0)
	}
	for i, y := range systems[1:] {
		rows.AtMost("commits a second: BtrLog over "+y.name, stats.Compare(rates[0], rates[i+1]), 0, 0)
	}
	rows.None(fmt.Sprintf("commits lost with the host, most of %d: BtrLog", *blocks), int64(slices.Max(losses[0])))
	for i, y := range systems[1:] {
		lost := losses[i+1]
		what := fmt.Sprintf("commits lost with the host, median of %.0f to %.0f: %s",
			slices.Min(lost), slices.Max(lost), y.name)
		if y.restore == nil {
			what += " (all)"
		}
		rows.Printed(what, stats.Median(lost))
	}
	return nil
}

func runBlock(s *site, y system, length time.Duration) (b block, _ error) {
	syscall.Sync() // The previous block's dirty pages are not this one's cost.
	database := s.newName("commits")
	h, err := y.create(s, database)
	if err != nil {
		return b, err
	}
	if err = h.flood(); err != nil {
		return b, err
	}
	time.Sleep(warmUp)
	began := time.Now()
	before := h.acknowledged()
	time.Sleep(length)
	b.rate = float64(h.acknowledged()-before) / time.Since(began).Seconds()
	if err = h.lose(); err != nil {
		return b, err
	}
	var r restored
	if y.restore != nil {
		r, err = y.restoreAndCheck(s, database)
	}
	b.lost = max(0, h.acknowledged()-r.rows) // The commit in flight may have survived.
	return b, err
}
