package main

import (
	"errors"
	"fmt"

	page "github.com/btrlog/btrlog/lab/rig/result"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

// save hands the results to the page, unless a system is missing: it may have been the best.
func (r *report) save(o *options) error {
	var failures []error
	for _, s := range r.Results {
		if s.Error != "" {
			failures = append(failures, fmt.Errorf("%s: %s", s.Name, s.Error))
		}
	}
	if len(failures) > 0 {
		return errors.Join(failures...)
	}
	tables := map[string]string{
		"peers":  r.latencies(goalsOf(o.bytes)).Markdown(),
		"floods": r.floods(o).Markdown(),
	}
	return page.Result{Tables: tables, Rows: r.Targets}.Save()
}

// floods compares the rates of logs that append as fast as they may.
func (r *report) floods(o *options) *stats.Table {
	t := stats.NewTable("system\tbytes\tits MB/s\tBtrLog's MB/s in the turns between\tBtrLog's records/s\t" +
		"BtrLog's relative rate")
	add := func(s *result, bytes int, rate *stats.Ratio) {
		if rate != nil {
			t.Add("%s\t%d\t%.0f\t%.0f\t%.0f\t%s", s.Name, bytes, rate.B, rate.A, rate.A*1e6/float64(bytes), rate)
		}
	}
	for _, s := range r.Results {
		add(s, o.floodBytes, s.Flood)
	}
	for _, s := range r.Results {
		add(s, smallBytes, s.SmallFlood)
	}
	return t
}
