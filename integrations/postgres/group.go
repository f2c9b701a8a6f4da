package postgres

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/metrics"
)

// Group is a set of receivers for different logs. They share a client and fail independently.
type Group struct{ receivers []*Receiver }

// CheckGroup validates the configurations for NewGroup. No two may share a log. Two that use the
// same server may not share a slot or a standby name. Servers are compared by their addresses as
// written.
func CheckGroup(configs []ReceiverConfig) error {
	_, err := NewGroup(nil, configs)
	return err
}

// NewGroup performs the checks of CheckGroup. It sends no request.
func NewGroup(client *btrlog.Client, configs []ReceiverConfig) (*Group, error) {
	g := &Group{}
	taken := map[string]bool{}
	for _, config := range configs {
		r, err := NewReceiver(client, config)
		if err == nil {
			err = Source{DSN: config.DSN, Log: config.Log, Slot: config.Slot, Name: config.Name}.Check()
		}
		if err != nil {
			return nil, fmt.Errorf("log %q: %w", config.Log, err)
		}
		claims := []string{fmt.Sprintf("log %q", config.Log)}
		for _, h := range r.hosts {
			claims = append(claims, fmt.Sprintf("slot %q on %s", r.config.Slot, h.address),
				fmt.Sprintf("standby name %q on %s", strings.ToLower(r.config.Name), h.address))
		}
		for _, claim := range claims {
			if taken[claim] {
				return nil, fmt.Errorf("%s is listed twice; each receiver needs its own", claim)
			}
			taken[claim] = true
		}
		g.receivers = append(g.receivers, r)
	}
	return g, nil
}

// Run runs all receivers until ctx ends, and then returns nil. A receiver that fails is logged and
// stays stopped. If all have failed, Run returns their errors. Call it only once.
func (g *Group) Run(ctx context.Context) error {
	ctx = retry.HideCause(ctx)
	errs := make([]error, len(g.receivers))
	var wg, watches sync.WaitGroup
	defer watches.Wait()
	watching, stop := context.WithCancel(ctx)
	defer stop()
	for i, r := range g.receivers {
		watches.Go(func() { r.watchFreshness(watching) })
		wg.Go(func() {
			if errs[i] = r.Run(ctx); errs[i] != nil && len(g.receivers) > 1 {
				r.logger.Error("this receiver has stopped; fix the cause and restart the process", "error", errs[i])
			}
		})
	}
	wg.Wait()
	if ctx.Err() != nil {
		return nil
	}
	return errors.Join(errs...)
}

// Problems returns a line for each receiver that has stopped, has a ReceiverStats.Problem, or
// streams from a server that is not protected. It may be called concurrently with Run.
func (g *Group) Problems() (lines []string) {
	for _, r := range g.receivers {
		stats := r.Stats()
		if trouble := cmp.Or(stats.trouble(), stats.Unprotected); trouble != "" {
			lines = append(lines, fmt.Sprintf("log %q: %s", r.config.Log, trouble))
		}
	}
	return lines
}

func (s ReceiverStats) trouble() string {
	if s.State == Stopped {
		return "the receiver is not running; its messages say why"
	}
	return s.Problem
}

func receiverDesc(name string, kind metrics.Kind, unit, help string, labels ...string) *metrics.Desc {
	return &metrics.Desc{
		Name: "btrlog_pg_" + name, Kind: kind, Unit: unit, Help: help, Labels: append([]string{"log"}, labels...),
	}
}

var (
	stateDesc = receiverDesc("state", metrics.Gauge, "boolean",
		"1 for the receiver's current state: standby, connecting, streaming or stopped.", "state")
	problemDesc = receiverDesc("problem", metrics.Gauge, "boolean",
		"1 if the receiver has stopped, has not recovered from a failure, or has waited 2 s for the nodes.")
	unprotectedDesc = receiverDesc("unprotected", metrics.Gauge, "boolean",
		"1 if the receiver streams from a server whose settings let commits return without the log.")
	timelineDesc = receiverDesc("timeline", metrics.Gauge, "number", "Timeline of the latest stream.")
	receivedDesc = receiverDesc("received_lsn_bytes", metrics.Gauge, "bytes", "End of the WAL that was received.")
	flushedDesc  = receiverDesc("flushed_lsn_bytes", metrics.Gauge, "bytes",
		"End of the WAL that was confirmed to the server.")
	takeoversDesc = receiverDesc("takeovers_total", metrics.Counter, "takeovers",
		"Times that this receiver opened the log, including the first.")
	streamsDesc = receiverDesc("streams_total", metrics.Counter, "streams", "Streams that this receiver started.")
)

// MetricDescs describes the metrics of a Group.
func MetricDescs() []*metrics.Desc {
	return []*metrics.Desc{stateDesc, problemDesc, unprotectedDesc, timelineDesc, receivedDesc, flushedDesc,
		takeoversDesc, streamsDesc, backupAgeDesc, verificationAgeDesc, verificationFailedDesc}
}

// Metrics returns the statistics of all receivers. It may be called concurrently with Run.
func (g *Group) Metrics() []metrics.Family {
	var list metrics.List
	oneIf := map[bool]float64{true: 1}
	for _, r := range g.receivers {
		stats, log := r.Stats(), r.config.Log
		for _, state := range []ReceiverState{StandingBy, Connecting, Streaming, Stopped} {
			list.Add(stateDesc, oneIf[stats.State == state], log, string(state))
		}
		list.Add(problemDesc, oneIf[stats.trouble() != ""], log)
		list.Add(unprotectedDesc, oneIf[stats.Unprotected != ""], log)
		list.Add(timelineDesc, float64(stats.Timeline), log)
		list.Add(receivedDesc, float64(stats.Received), log)
		list.Add(flushedDesc, float64(stats.Flushed), log)
		list.Add(takeoversDesc, float64(stats.Takeovers), log)
		list.Add(streamsDesc, float64(stats.Streams), log)
		r.fresh.addMetrics(&list, log)
	}
	return list.Families()
}
