package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/btrlog/btrlog/lab/rig/stats"
)

// result holds the measurements of one system.
type result struct {
	Name  string `json:"name"`
	What  string `json:"what"`
	Peer  string `json:"peer"`
	Error string `json:"error,omitempty"` // it could not be run, or not to the end
	Class *class `json:"durability,omitempty"`
	// P50 and P99 divide BtrLog's latency by this system's, with one append in flight.
	P50 *stats.Ratio `json:"p50_product_over_peer,omitempty"`
	P99 *stats.Ratio `json:"p99_product_over_peer,omitempty"`
	// Flood divides BtrLog's MB/s by this system's, when all logs append as fast as they may.
	Flood *stats.Ratio `json:"flood_product_over_peer,omitempty"`
	// SmallFlood is the same with small records. Only Kafka has it.
	SmallFlood *stats.Ratio `json:"small_flood_product_over_peer,omitempty"`
	// Delivery divides BtrLog's p50 from append to delivery by this system's, by the number of
	// followers.
	Delivery map[int]*stats.Ratio `json:"delivery_product_over_peer,omitempty"`
	// ReadBack counts the acknowledged records, which were all read back. It is 0 if the client
	// cannot read.
	ReadBack int64 `json:"records_read_back,omitempty"`
}

// begin starts a system in directories of its own. Pass the result to end.
func (o *options) begin(ctx context.Context, s *system) (*running, error) {
	var p place
	var err error
	if p.dir, err = os.MkdirTemp(o.dir, "peers-"+s.name+"-"); err != nil {
		return nil, err
	}
	if p.memory, err = os.MkdirTemp(o.memory, "peers-"+s.name+"-"); err != nil {
		return nil, errors.Join(err, o.remove(p))
	}
	r, err := s.start(ctx, o, p)
	if err != nil {
		return nil, errors.Join(fmt.Errorf("%s: %w%s", s.name, err, lastWords(p.dir)), o.remove(p))
	}
	r.place, r.spins = p, s.spins
	return r, nil
}

func (o *options) end(r *running) error { return errors.Join(r.stop(), o.remove(r.place)) }

// lastWords returns the first error from each stderr file under dir.
func lastWords(dir string) (words string) {
	files, _ := filepath.Glob(filepath.Join(dir, "stderr*"))
	deeper, _ := filepath.Glob(filepath.Join(dir, "*", "stderr"))
	for _, f := range append(files, deeper...) {
		text, err := os.ReadFile(f)
		if err != nil {
			continue
		}
		for line := range strings.Lines(string(text)) {
			if strings.Contains(line, "Exception:") {
				words += "; " + filepath.Base(f) + ": " + strings.TrimSpace(line)
				break
			}
		}
	}
	return words
}

func (o *options) remove(p place) error {
	if o.keep {
		return os.RemoveAll(p.memory)
	}
	return errors.Join(os.RemoveAll(p.dir), os.RemoveAll(p.memory))
}
