package main

import (
	"errors"
	"fmt"
	"time"

	"github.com/btrlog/btrlog/bindings/internal/rig"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

// leastShare is how much of the baseline's rate each load must keep.
const leastShare = 0.9

// loads begins with the reads, while the table has the same size on both hosts.
var loads = []struct{ name, before, statement, after string }{
	{name: "warm reads", statement: "SELECT body FROM items WHERE id = 500"},
	{name: "warm reads in a transaction", before: "BEGIN", statement: "SELECT body FROM items WHERE id = 500",
		after: "COMMIT"},
	{name: "warm scans", statement: "SELECT id FROM items"},
	{name: "commits", statement: "INSERT INTO items(body) VALUES(randomblob(100))"},
}

// measureBaseline compares the extension with another build of it, without and with a lease.
func measureBaseline(s *site, rows *stats.Rows) error {
	for _, parameters := range []string{"", "&takeover_after=5s"} {
		var hosts [2]*host
		for i, library := range []string{rig.Library("btrlog_sqlite.so"), *baseline} {
			h, err := createWith(s, library, s.newName("baseline"), parameters)
			if err != nil {
				return err
			}
			hosts[i] = h
			if _, err = h.Do("sql WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 1000) " +
				"INSERT INTO items(body) SELECT randomblob(100) FROM n"); err != nil {
				return err
			}
		}
		for _, load := range loads {
			var rates [2][]float64
			for block := range 2 * *blocks {
				i := (block + block/2) % 2 // each build goes first in every other pair
				rate, err := hosts[i].rate(load.before, load.statement, load.after)
				if err != nil {
					return err
				}
				rates[i] = append(rates[i], rate)
			}
			rows.AtLeast(load.name+" a second, over the baseline "+parameters,
				stats.Compare(rates[0], rates[1]), leastShare, leastShare)
		}
		if err := errors.Join(hosts[0].lose(), hosts[1].lose()); err != nil {
			return err
		}
	}
	return nil
}

// rate returns how often a second the host can run a statement.
func (h *host) rate(before, statement, after string) (float64, error) {
	const length = 400 * time.Millisecond
	if _, err := h.Do("sql " + before); err != nil {
		return 0, err
	}
	n, err := h.numbers(2, fmt.Sprintf("repeat %d %s", length.Nanoseconds(), statement))
	if err != nil {
		return 0, err
	}
	_, err = h.Do("sql " + after)
	return float64(n[0]) / time.Duration(n[1]).Seconds(), err
}
