package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/btrlog/btrlog/bench/load"
	"github.com/btrlog/btrlog/internal/testkit/stats"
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
	// Sustained holds, for each round, the highest rate with a p99 below the limit.
	Sustained []float64       `json:"sustained_per_s,omitempty"`
	Sweeps    [][]*load.Point `json:"sweeps,omitempty"`
}

func (o *options) begin(ctx context.Context, s *system) (*running, string, error) {
	dir, err := os.MkdirTemp(o.dir, "peers-"+s.name+"-")
	if err != nil {
		return nil, "", err
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, "", err
	}
	abs, err := filepath.Abs(dir)
	if err != nil {
		return nil, "", err
	}
	r, err := s.start(ctx, o, abs)
	if err != nil {
		return nil, "", errors.Join(fmt.Errorf("%s: %w%s", s.name, err, lastWords(abs)), o.remove(abs))
	}
	return r, abs, nil
}

// lastWords returns the first error from each stderr file under dir.
func lastWords(dir string) (words string) {
	files, _ := filepath.Glob(filepath.Join(dir, "stderr*"))
	for _, f := range files {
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

func (o *options) remove(dir string) error {
	if o.keep {
		return nil
	}
	return os.RemoveAll(dir)
}

// pair checks a peer's durability and then compares its latency with BtrLog's in alternating
// blocks.
func (o *options) pair(ctx context.Context, ours, s *system, out *result) (err error) {
	peer, peerDir, err := o.begin(ctx, s)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, peer.stop(), o.remove(peerDir)) }()
	if out.Class, err = prove(peer, o.traced, o.bytes, peerDir); err != nil {
		return err
	}
	if s == ours {
		return nil
	}
	own, ownDir, err := o.begin(ctx, ours)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, own.stop(), o.remove(ownDir)) }()
	a, err1 := own.client("all")
	b, err2 := peer.client("all")
	if err := errors.Join(err1, err2); err != nil {
		return err
	}
	var p50, p99 [2][]float64
	for _, c := range []*load.Client{a, b} {
		if _, err := c.Closed(o.warm, o.bytes); err != nil {
			return err
		}
	}
	for range o.blocks {
		for i, c := range []*load.Client{a, b} {
			took, err := c.Closed(o.appends, o.bytes)
			if err != nil {
				return err
			}
			p50[i] = append(p50[i], stats.Median(took).Seconds()*1e6)
			p99[i] = append(p99[i], stats.At(took, 0.99).Seconds()*1e6)
		}
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
	}
	r50, r99 := stats.Compare(p50[0], p50[1]), stats.Compare(p99[0], p99[1])
	out.P50, out.P99 = &r50, &r99
	return nil
}

// sweep raises the rate until the p99 reaches the limit or less than 99 % of the appends complete.
// It then searches between the last two rates.
func (o *options) sweep(ctx context.Context, s *system, seed uint64) (points []*load.Point, best float64, err error) {
	r, dir, err := o.begin(ctx, s)
	if err != nil {
		return nil, 0, err
	}
	defer func() { err = errors.Join(err, r.stop(), o.remove(dir)) }()
	c, err := r.client(o.cpus)
	if err != nil {
		return nil, 0, err
	}
	if _, err := c.Closed(o.warm, o.bytes); err != nil {
		return nil, 0, err
	}
	search := load.Search{First: o.first, Factor: o.factor, Failures: 3, Refine: o.refine, Limit: o.limit}
	best, err = search.Run(func(rate float64) (*load.Point, error) {
		before := r.processor()
		pt, err := c.Run(load.Plan{
			Rate: rate, Logs: o.logs, RecordBytes: o.bytes, Warmup: o.length / 4, Length: o.length, Seed: seed,
		})
		if err != nil {
			return nil, err
		}
		pt.NodeCPU = float64(r.processor()-before) / 1e3 / float64(max(1, pt.Completed))
		points = append(points, pt)
		return pt, ctx.Err()
	})
	return points, best, err
}

// limitOf describes the pass criterion of a sweep.
func (o *options) limitOf() string { return fmt.Sprintf("p99 < %v, 99 %% achieved", o.limit) }
