package manylogs

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/bench/load"
	"github.com/btrlog/btrlog/internal/testkit/stats"
)

// dashboardResult is the cost of one viewer of the dashboard. The first node serves the page.
type dashboardResult struct {
	Logs int    `json:"logs"`
	Load string `json:"load"`
	// Rate is the number of appends per second that the client achieved.
	Rate float64 `json:"appends_per_second"`
	// LogsShown is the number of logs in the view's summary of protection.
	LogsShown int `json:"logs_shown"`
	// ViewBytes is the largest whole view. FullViewBytes adds the history of two minutes that a
	// longer block would have collected. UpdateBytes is the largest of the updates.
	ViewBytes     int `json:"view_bytes"`
	FullViewBytes int `json:"view_bytes_with_full_history"`
	UpdateBytes   int `json:"update_bytes"`
	// Loaded and Idle compare each node's CPU time with a viewer (a) and without (b), in ms per
	// second. The idle figures show the viewer's own cost, with less noise.
	Loaded []stats.Ratio `json:"cpu_under_load"`
	Idle   []stats.Ratio `json:"cpu_idle"`
	// The run passes if the view has at most 100 KB, and no ratio under load is above 1.02.
	Passed bool `json:"passed"`
}

const (
	// busyLogs is how many of the logs get the load. Each other log has one unarchived record.
	busyLogs = 100
	// lingering is longer than a node keeps collecting after its last viewer has left.
	lingering = 4200 * time.Millisecond
	// historyPoints is the length of a view's full history.
	historyPoints = 120
)

func (o *options) dashboard(ctx context.Context) (any, error) {
	set(&o.logs, 10_000)
	set(&o.shards, 1)
	set(&o.recordBytes, 128)
	set(&o.blocks, 5)
	// A node ranks 10,000 logs every 10 seconds, so a block of that length has its fair share.
	o.block, o.perSecond = cmp.Or(o.block, 10*time.Second), cmp.Or(o.perSecond, 20_000)
	c, client, err := o.begin(ctx)
	if err != nil {
		return nil, err
	}
	defer c.stop()
	defer client.Close()
	writers := make([]*btrlog.Writer, o.logs)
	if err := each(ctx, o.logs, 64, func(i int) error {
		name := fmt.Sprintf("dashboard-%05d", i)
		_, err := client.Create(ctx, name, btrlog.LogOptions{FlushAge: time.Hour})
		if err == nil {
			writers[i], err = client.OpenWriter(ctx, name, btrlog.WriterOptions{})
		}
		if err != nil {
			return err
		}
		lsn, err := writers[i].Append(ctx, []byte(name))
		if err != nil {
			return err
		}
		return writers[i].Sync(ctx, lsn)
	}); err != nil {
		return nil, err
	}
	busy := writers[:min(busyLogs, o.logs)]
	res := dashboardResult{Logs: o.logs,
		Load: fmt.Sprintf("%.0f appends of %d bytes per second, over %d logs", o.perSecond, o.recordBytes, len(busy))}
	fmt.Fprintf(os.Stderr, "%d logs are open; measuring with %s, then idle\n", o.logs, res.Load)
	loading, stop := context.WithCancel(ctx)
	defer stop()
	var appended atomic.Int64
	failed, began := make(chan error, 1), time.Now()
	go func() { failed <- o.steadyLoad(loading, busy, &appended) }()
	if res.Loaded, err = o.viewBlocks(ctx, c, o.blocks, &res, failed); err != nil {
		return nil, err
	}
	res.Rate = float64(appended.Load()) / time.Since(began).Seconds()
	stop()
	if res.Idle, err = o.viewBlocks(ctx, c, max(1, o.blocks/5), &res, nil); err != nil {
		return nil, err
	}
	res.Passed = res.FullViewBytes <= 100_000 && res.LogsShown == o.logs
	for _, r := range res.Loaded {
		res.Passed = res.Passed && r.Ratio <= 1.02
	}
	return res, nil
}

// steadyLoad appends to the writers in turn, at a fixed rate.
func (o *options) steadyLoad(ctx context.Context, writers []*btrlog.Writer, appended *atomic.Int64) error {
	record := make([]byte, o.recordBytes)
	arrivals, sleep := load.Even(o.perSecond, load.Forever), load.Timers(200*time.Microsecond)
	return load.Offer(ctx, time.Now(), arrivals, sleep, func(_, _ time.Duration) error {
		_, err := writers[int(appended.Add(1))%len(writers)].Append(ctx, record)
		return err
	})
}

// viewBlocks alternates blocks without and with a viewer, and compares each node's CPU time.
func (o *options) viewBlocks(
	ctx context.Context, c *site, blocks int, res *dashboardResult, failed chan error,
) (ratios []stats.Ratio, err error) {
	with, without := make([][]float64, len(c.Nodes)), make([][]float64, len(c.Nodes))
	measure := func(into [][]float64, block func() error) error {
		before, began := make([]time.Duration, len(c.Nodes)), time.Now()
		for i, n := range c.Nodes {
			before[i] = load.CPUTime(n.Pid)
		}
		err := block()
		for i, n := range c.Nodes {
			used := load.CPUTime(n.Pid) - before[i]
			into[i] = append(into[i], 1e3*used.Seconds()/time.Since(began).Seconds())
		}
		return err
	}
	for range blocks {
		if err = pause(ctx, lingering, failed); err == nil {
			err = measure(without, func() error { return pause(ctx, o.block, failed) })
		}
		if err == nil {
			err = measure(with, func() error { return res.watch(ctx, c.Nodes[0].Address, o.block) })
		}
		if err != nil {
			return nil, err
		}
	}
	for i := range c.Nodes {
		ratios = append(ratios, stats.Compare(with[i], without[i]))
	}
	return ratios, nil
}

// watch follows the page's stream for a while, as a browser does, and then fetches the whole view.
func (res *dashboardResult) watch(ctx context.Context, address string, d time.Duration) error {
	get := func(ctx context.Context, path string) (io.ReadCloser, error) {
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, "http://"+address+"/dashboard/"+path, nil)
		if err != nil {
			return nil, err
		}
		resp, err := http.DefaultClient.Do(req)
		if err != nil {
			return nil, err
		}
		return resp.Body, nil
	}
	watching, stop := context.WithTimeout(ctx, d)
	defer stop()
	stream, err := get(watching, "stream")
	if err != nil {
		return err
	}
	defer stream.Close()
	lines := bufio.NewScanner(stream)
	lines.Buffer(nil, 1<<20)
	for previous := ""; lines.Scan(); previous = lines.Text() {
		if previous == "event: delta" {
			res.UpdateBytes = max(res.UpdateBytes, len(lines.Bytes()))
		}
	}
	if watching.Err() == nil {
		return fmt.Errorf("the dashboard's stream ended early (%v)", lines.Err())
	}
	body, err := get(ctx, "view")
	if err != nil {
		return err
	}
	defer body.Close()
	text, err := io.ReadAll(body)
	var view struct {
		Protection struct{ Logs int }
		History    []json.RawMessage
	}
	if err = cmp.Or(err, json.Unmarshal(text, &view)); err != nil || len(view.History) == 0 {
		return err
	}
	missing := (historyPoints - len(view.History)) * (len(view.History[0]) + 1)
	res.ViewBytes, res.FullViewBytes = max(res.ViewBytes, len(text)), max(res.FullViewBytes, len(text)+missing)
	res.LogsShown = view.Protection.Logs
	return nil
}
