package main

import (
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/streams/order"
	"github.com/btrlog/btrlog/lab/rig/process"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

// writers is eight logs. Their group is nil if they are plain.
type writers struct {
	*bench
	logs  []*btrlog.Writer
	group *order.Group
}

var record = make([]byte, 128)

// order runs the merger as a process of its own.
func (b *bench) order() {
	fmt.Println("measuring the order")
	plain := writers{bench: b}
	ordered := writers{bench: b, group: must(order.Create(b.ctx, b.client, "group", btrlog.LogOptions{}))}
	for i := range 8 {
		plain.logs = append(plain.logs, b.newLog(fmt.Sprint("plain", i)))
		ordered.logs = append(ordered.logs, b.newLog(fmt.Sprint(i)))
		check(ordered.group.Join(b.ctx, fmt.Sprint(i)))
	}
	defer must(process.Start(b.command("group merge group"))).Kill()
	r := inTurn(ordered.latency, plain.latency)
	b.rows.AtMost(fmt.Sprintf("from append to place, over a lone append: %.0f and %.0f µs", r.A, r.B), r, 10, 4)
	for _, depth := range []int{1, 256} {
		r = inTurn(func() float64 { return ordered.rate(depth) }, func() float64 { return plain.rate(depth) })
		b.rows.AtLeast(fmt.Sprintf("8 ordered writers over 8 plain, %d in flight: %.0f and %.0f a second", depth, r.A,
			r.B), r, 0.9, 0)
	}
}

func (ws writers) finish(w *btrlog.Writer, lsn btrlog.LSN) {
	check(w.Sync(ws.ctx, lsn))
	if ws.group != nil {
		must(ws.group.Place(ws.ctx, w.Info().ID, lsn))
	}
}

func (ws writers) latency() float64 {
	var times []float64
	for w := ws.logs[0]; len(times) < 300; {
		began := time.Now()
		ws.finish(w, must(w.Append(ws.ctx, record)))
		times = append(times, time.Since(began).Seconds()*1e6)
	}
	return stats.Median(times)
}

// rate includes the wait for the last places.
func (ws writers) rate(depth int) float64 {
	var all sync.WaitGroup
	var count atomic.Int64
	began := time.Now()
	for _, w := range ws.logs {
		all.Go(func() {
			var lsn btrlog.LSN
			for ; time.Since(began) < *roundTime; count.Add(int64(depth)) {
				for range depth {
					lsn = must(w.Append(ws.ctx, record))
				}
				check(w.Sync(ws.ctx, lsn))
			}
			ws.finish(w, lsn)
		})
	}
	all.Wait()
	return float64(count.Load()) / time.Since(began).Seconds()
}
