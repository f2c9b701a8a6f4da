package manylogs

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"time"
)

// listResult is how long 'btrlog log list' takes with an object store that delays each request.
type listResult struct {
	Logs    int     `json:"logs"`
	DelayMS float64 `json:"store_delay_ms"` // of each request of the command
	// FirstSeconds and LastSeconds are the times from the start of the command until it prints the
	// first log and the last log.
	FirstSeconds float64 `json:"first_line_seconds"`
	LastSeconds  float64 `json:"last_line_seconds"`
	// ProcessorSeconds is the CPU time of the command. If the elapsed time is much longer, the
	// command spent the difference waiting.
	ProcessorSeconds float64 `json:"processor_seconds"`
	Lines            int     `json:"lines"` // without the head of the table
	Missing          int     `json:"missing"`
	Twice            int     `json:"twice"`
	// Requests counts the command's requests that arrived at the object store, by method, condition
	// and kind of key.
	Requests map[string]int `json:"requests"`
	Passed   bool           `json:"passed"` // the first line within a second, all within 20, and each log once
}

const (
	firstLineBound = 1  // seconds
	lastLineBound  = 20 // seconds
)

// list runs the built command against a delayed store.
func (o *options) list(ctx context.Context) (any, error) {
	set(&o.logs, 100_000)
	set(&o.shards, 1)
	o.storeDelay = 20 * time.Millisecond
	c, err := o.start(ctx, 3, o.shards)
	if err != nil {
		return nil, err
	}
	defer c.stop()
	began := time.Now()
	if err := c.populate(ctx, o.logs, false); err != nil {
		return nil, err
	}
	fmt.Fprintf(os.Stderr, "%d logs exist after %.0f s\n", o.logs, time.Since(began).Seconds())
	before, err := c.requests()
	if err != nil {
		return nil, err
	}
	res := listResult{Logs: o.logs, DelayMS: o.storeDelay.Seconds() * 1000, Requests: map[string]int{}}
	if err := res.run(apart(exec.CommandContext(ctx, o.binary, "log", "list", "--store", c.clientURL))); err != nil {
		return nil, err
	}
	after, err := c.requests()
	if err != nil {
		return nil, err
	}
	for what, n := range after.since(before).Total {
		if request, ok := strings.CutPrefix(what, "client "); ok {
			res.Requests[request] = n
		}
	}
	res.Passed = res.FirstSeconds <= firstLineBound && res.LastSeconds <= lastLineBound &&
		res.Missing == 0 && res.Twice == 0 && res.Lines == res.Logs
	return res, nil
}

func (res *listResult) run(list *exec.Cmd) error {
	list.Stderr = os.Stderr
	out, err := list.StdoutPipe()
	if err != nil {
		return err
	}
	began := time.Now()
	if err := list.Start(); err != nil {
		return err
	}
	seen := make(map[string]bool, res.Logs)
	lines := bufio.NewScanner(out)
	for lines.Scan() {
		name, _, _ := strings.Cut(lines.Text(), " ")
		if name == "NAME" {
			continue
		}
		res.LastSeconds = time.Since(began).Seconds()
		if res.Lines++; res.Lines == 1 {
			res.FirstSeconds = res.LastSeconds
		}
		if seen[name] {
			res.Twice++
		}
		seen[name] = true
	}
	for i := range res.Logs {
		if !seen[logName(i)] {
			res.Missing++
		}
	}
	err = errors.Join(lines.Err(), list.Wait())
	res.ProcessorSeconds = (list.ProcessState.UserTime() + list.ProcessState.SystemTime()).Seconds()
	return err
}
