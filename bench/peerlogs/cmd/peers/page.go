package main

import (
	"errors"
	"fmt"

	page "github.com/btrlog/btrlog/internal/testkit/result"
	"github.com/btrlog/btrlog/internal/testkit/stats"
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
		"floods": r.floods().Markdown(),
	}
	return page.Result{Tables: tables, Rows: r.Targets}.Save()
}

// floods compares the rates of logs that append as fast as they may.
func (r *report) floods() *stats.Table {
	t := stats.NewTable("system\tits MB/s\tBtrLog's MB/s in the turns between\tBtrLog's relative rate")
	for _, s := range r.Results {
		if s.Flood != nil {
			t.Add("%s\t%.0f\t%.0f\t%s", s.Name, s.Flood.B, s.Flood.A, s.Flood)
		}
	}
	return t
}
