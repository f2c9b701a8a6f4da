package crowd

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/lab/bench/load"
	"github.com/btrlog/btrlog/lab/rig/realdata"
)

// childRole is the argument that makes this program a client of the crowd.
const childRole = "crowd-client"

// lonePause is the time between two lone commits.
const lonePause = time.Millisecond

// order is a request to a client process. The first has Open, and the second Run.
type order struct {
	Open *role
	Run  schedule
}

// role says what a client appends.
type role struct {
	Node, Name  string
	Logs, Bytes int
	// Control is a node of the idle cluster. Only the client that times lone commits has one.
	Control string
}

// schedule says when a client begins to append, and which period counts.
type schedule struct {
	Start, From, Until time.Time
	// Archived means that all appends count, and that the client waits until they are archived.
	Archived bool
}

// report is a client's reply.
type report struct {
	Committed  int64 // bytes within the period that counts
	Queued     int64 // bytes without a commit at its end
	Failed     int64
	FirstError string
	Lone       timings
}

// timings holds the times of the lone commits to both clusters.
type timings struct{ Crowded, Control []time.Duration }

// Child runs a client process if args asks for one.
func Child(args []string) (mine bool, err error) {
	if len(args) != 1 || args[0] != childRole {
		return false, nil
	}
	ctx := context.Background()
	var c client
	return true, load.Answer(func(o order) (report, error) {
		switch {
		case o.Open != nil:
			return report{}, c.open(ctx, *o.Open)
		case c.control != nil:
			return c.timeCommits(ctx, o.Run), nil
		}
		return c.flood(ctx, o.Run), nil
	})
}

// client is the state of a client process. Its connections end with the process.
type client struct {
	writers []*btrlog.Writer
	control *btrlog.Writer
	record  []byte
}

func (c *client) open(ctx context.Context, r role) (err error) {
	c.record = make([]byte, r.Bytes)
	realdata.Fill(c.record, realdata.Random, 1)
	if c.writers, err = openLogs(ctx, r.Node, r); err != nil || r.Control == "" {
		return err
	}
	control, err := openLogs(ctx, r.Control, r)
	if err != nil {
		return err
	}
	c.control = control[0]
	return nil
}

func openLogs(ctx context.Context, node string, r role) ([]*btrlog.Writer, error) {
	connection, err := btrlog.Connect(ctx, btrlog.Config{Nodes: []string{node}})
	if err != nil {
		return nil, err
	}
	writers := make([]*btrlog.Writer, r.Logs)
	for i := range writers {
		name := fmt.Sprint(r.Name, "-", i)
		if _, err := connection.Create(ctx, name, btrlog.LogOptions{}); err != nil {
			return nil, err
		}
		if writers[i], err = connection.OpenWriter(ctx, name, btrlog.WriterOptions{}); err != nil {
			return nil, err
		}
	}
	return writers, nil
}

// flood appends to all logs as fast as it may. A log stops at its first failure.
func (c *client) flood(ctx context.Context, when schedule) (r report) {
	time.Sleep(time.Until(when.Start))
	var stop atomic.Bool
	var appended atomic.Int64
	errs := make([]error, len(c.writers))
	var all sync.WaitGroup
	for i, w := range c.writers {
		all.Go(func() {
			var last btrlog.LSN
			for !stop.Load() {
				if last, errs[i] = w.Append(ctx, c.record); errs[i] != nil {
					return
				}
				appended.Add(int64(len(c.record)))
			}
			errs[i] = w.Sync(ctx, last)
			if errs[i] == nil && when.Archived {
				errs[i] = archive(ctx, w, last)
			}
		})
	}
	before := c.committedAt(when.From)
	after := c.committedAt(when.Until)
	r.Committed = after - before
	r.Queued = appended.Load() - after
	stop.Store(true)
	all.Wait()
	if when.Archived {
		r.Committed = appended.Load()
	}
	for _, err := range errs {
		r.note(err)
	}
	return r
}

func archive(ctx context.Context, w *btrlog.Writer, last btrlog.LSN) error {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Minute)
	defer cancel()
	return w.Archive(ctx, last)
}

// committedAt waits for a moment, and returns the bytes that all logs have committed by then.
func (c *client) committedAt(moment time.Time) (bytes int64) {
	time.Sleep(time.Until(moment))
	for _, w := range c.writers {
		bytes += int64(w.Committed()) * int64(len(c.record))
	}
	return bytes
}

// timeCommits commits to the crowded and the idle cluster in turns, so both meet the same noise.
func (c *client) timeCommits(ctx context.Context, when schedule) (r report) {
	time.Sleep(time.Until(when.Start))
	for r.Failed == 0 && time.Now().Before(when.Until) {
		counts := time.Now().After(when.From)
		crowded, err := c.commit(ctx, c.writers[0])
		r.note(err)
		control, err := c.commit(ctx, c.control)
		r.note(err)
		if counts && r.Failed == 0 {
			r.Lone.Crowded = append(r.Lone.Crowded, crowded)
			r.Lone.Control = append(r.Lone.Control, control)
		}
	}
	return r
}

func (c *client) commit(ctx context.Context, w *btrlog.Writer) (time.Duration, error) {
	time.Sleep(lonePause)
	began := time.Now()
	lsn, err := w.Append(ctx, c.record)
	if err == nil {
		err = w.Sync(ctx, lsn)
	}
	return time.Since(began), err
}

// note counts a call if it has failed.
func (r *report) note(err error) {
	if err == nil {
		return
	}
	r.Failed++
	if r.FirstError == "" {
		r.FirstError = err.Error()
	}
}
