package main

import (
	"context"
	"errors"
	"syscall"
	"time"

	"github.com/btrlog/btrlog/lab/bench/load"
	"github.com/btrlog/btrlog/lab/loadgen"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

// pageBytes is the default size of a record in the flood test: a database's page.
const pageBytes = 8 << 10

// smallWindow is the number of appends in flight in the flood of small records, over all logs.
const smallWindow = 16384

// followerCounts are the numbers of followers in the delivery test.
var followerCounts = []int{1, 10}

// side is a running system with its client.
type side struct {
	*running
	*load.Client
}

// pair checks a peer's durability and then compares it with BtrLog in alternating blocks.
func (o *options) pair(ctx context.Context, ours, s *system, out *result) (err error) {
	traced := *s
	if s == ours {
		traced.start = startTraceable
	}
	peer, err := o.begin(ctx, &traced)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, o.end(peer)) }()
	b, err := peer.client()
	if err != nil {
		return err
	}
	if out.Class, err = prove(peer, b, o.traced, o.bytes); err != nil || s == ours {
		return err
	}
	peer.freeze()
	own, err := o.begin(ctx, ours)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, o.end(own)) }()
	a, err := own.client()
	if err != nil {
		return err
	}
	sides := [2]side{{own, a}, {peer, b}}
	if err := o.lone(ctx, sides, out); err != nil {
		return err
	}
	if o.deliveries > 0 && hasFollowers(s.peer) {
		if err := o.deliver(ctx, sides, out); err != nil {
			return err
		}
	}
	if o.floods > 0 && !peer.own {
		f := loadgen.Flood{Logs: o.logs, RecordBytes: o.floodBytes, Window: o.window, Length: o.floodLength}
		if out.Flood, err = flood(ctx, sides, f, o.floods); err != nil {
			return err
		}
	}
	if o.smallFloods > 0 && s.peer == kafkaPeer {
		f := loadgen.Flood{Logs: o.logs, RecordBytes: smallBytes, Window: smallWindow, Length: o.floodLength / 2}
		if out.SmallFlood, err = flood(ctx, sides, f, o.smallFloods); err != nil {
			return err
		}
	}
	peer.thaw()
	out.ReadBack, err = b.ReadBack()
	return err
}

// alternate gives each side so many turns.
func alternate(ctx context.Context, sides [2]side, turns int, turn func(i int, s side) error) error {
	for range turns {
		for i, s := range sides {
			s.thaw()
			err := turn(i, s)
			s.freeze()
			if err != nil || ctx.Err() != nil {
				return errors.Join(err, context.Cause(ctx))
			}
		}
	}
	return nil
}

// lone compares the latencies with one append in flight.
func (o *options) lone(ctx context.Context, sides [2]side, out *result) error {
	if err := alternate(ctx, sides, 1, func(_ int, s side) error { return o.warmUp(s) }); err != nil {
		return err
	}
	var p50, p99 [2][]float64
	err := alternate(ctx, sides, o.blocks, func(i int, s side) error {
		took, err := s.Closed(o.appends, o.bytes)
		p50[i] = append(p50[i], stats.Median(took).Seconds()*1e6)
		p99[i] = append(p99[i], stats.At(took, 0.99).Seconds()*1e6)
		return err
	})
	if err == nil {
		out.P50 = new(stats.Compare(p50[0], p50[1]))
		out.P99 = new(stats.Compare(p99[0], p99[1]))
	}
	return err
}

// deliver compares the times from an append until a follower has its record.
func (o *options) deliver(ctx context.Context, sides [2]side, out *result) error {
	out.Delivery = map[int]*stats.Ratio{}
	for _, followers := range followerCounts {
		d := load.Delivery{Followers: followers, Records: o.appends, Sizes: o.deliveryBytes}
		err := alternate(ctx, sides, 1, func(_ int, s side) error {
			return s.repeat(o.warm/4, func() ([]time.Duration, error) { return s.Deliver(d) })
		})
		if err != nil {
			return err
		}
		var p50 [2][]float64
		err = alternate(ctx, sides, o.deliveries, func(i int, s side) error {
			took, err := s.Deliver(d)
			p50[i] = append(p50[i], stats.Median(took).Seconds()*1e6)
			return err
		})
		if err != nil {
			return err
		}
		out.Delivery[followers] = new(stats.Compare(p50[0], p50[1]))
	}
	return nil
}

// warmUp appends for long enough that a JVM compiles the path of an append.
func (o *options) warmUp(s side) error {
	return s.repeat(o.warm, func() ([]time.Duration, error) { return s.Closed(50, o.bytes) })
}

// repeat warms a system in Java up for the given time. Other systems need much less.
func (s side) repeat(length time.Duration, block func() ([]time.Duration, error)) (err error) {
	if s.kind != javaKind {
		length /= 30
	}
	for began := time.Now(); err == nil && time.Since(began) < length; {
		_, err = block()
	}
	s.settle()
	return err
}

// flood compares the rates of logs that append as fast as they may. The first turn warms up.
func flood(ctx context.Context, sides [2]side, f loadgen.Flood, turns int) (*stats.Ratio, error) {
	var rates [2][]float64
	err := alternate(ctx, sides, 1+turns, func(i int, s side) error {
		rate, err := s.Flood(f)
		rates[i] = append(rates[i], rate*float64(f.RecordBytes)/1e6)
		s.settle()
		return err
	})
	if err != nil {
		return nil, err
	}
	return new(stats.Compare(rates[0][1:], rates[1][1:])), nil
}

// settle lets a system finish the work that it has put off, such as archiving, compiling and
// writing dirty pages, which would otherwise slow down the other side's turn.
func (r *running) settle() {
	const step, steps = 100 * time.Millisecond, 20
	for i, before := 0, r.processor(); i < steps && !r.spins; i++ {
		time.Sleep(step)
		now := r.processor()
		if now-before < step/5 {
			break
		}
		before = now
	}
	syscall.Sync()
}

// freeze stops the nodes of a system that would use the CPUs during the other side's turn.
func (r *running) freeze() {
	if r.spins {
		for _, n := range r.nodes {
			n.Pause()
		}
	}
}

// thaw undoes freeze.
func (r *running) thaw() {
	if r.spins {
		for _, n := range r.nodes {
			n.Resume()
		}
	}
}
