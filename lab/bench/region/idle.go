package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/mirror"
	"github.com/btrlog/btrlog/internal/base/retry"
	benchload "github.com/btrlog/btrlog/lab/bench/load"
	"github.com/btrlog/btrlog/lab/drills/region"
	"github.com/btrlog/btrlog/lab/rig/stats"
)

const (
	// settleFor lets the mirror look at each log's objects once more, and then collect its garbage.
	settleFor = 3 * mirror.DefaultScanEvery
	// countFor has the same number of scans wherever it begins.
	countFor       = 2 * mirror.DefaultScanEvery
	creatorsAtOnce = 16
)

// idleCost is what a mirror needs in the steady state.
type idleCost struct {
	// The nodes count the requests that they pass on to their stores, and those about logs. They do
	// not count the polls for activity, so the frames on the link stand in for those.
	storeRequests, nodeRequests, frames float64
	memory                              float64
}

// measureIdleLogs has no other client than the mirror in the west, so all requests are its own.
func measureIdleLogs(ctx context.Context, rig *region.Rig, rows *stats.Rows) error {
	if err := rig.West.RestartMirror(); err != nil {
		return err
	}
	few, err := idleCostAfterAdding(ctx, rig, 0, *idleLogs/10)
	if err != nil {
		return err
	}
	many, err := idleCostAfterAdding(ctx, rig, *idleLogs/10, *idleLogs)
	if err != nil {
		return err
	}
	add := func(what string, a, b, must float64) {
		what = fmt.Sprintf("%s with %d idle logs, over %d", what, *idleLogs, *idleLogs/10)
		rows.AtMost(what, stats.Ratio{Ratio: a / b}, must, 0)
	}
	add("requests to both stores", many.storeRequests, few.storeRequests, 3)
	add("requests to all nodes", many.nodeRequests, few.nodeRequests, 3)
	add("frames on the link", many.frames, few.frames, 3)
	add("the mirror's memory", many.memory, few.memory, 10)
	return nil
}

func idleCostAfterAdding(ctx context.Context, rig *region.Rig, from, to int) (idleCost, error) {
	if err := addIdleLogs(ctx, rig, from, to); err != nil {
		return idleCost{}, err
	}
	rig.Say("the west has copies of %d logs", to)
	if err := retry.Sleep(ctx, settleFor); err != nil {
		return idleCost{}, err
	}
	before, errBefore := countRequests(rig)
	errSleep := retry.Sleep(ctx, countFor)
	after, errAfter := countRequests(rig)
	memory, peak, err := benchload.Memory(rig.West.Mirror.Pid)
	cost := idleCost{
		storeRequests: (after.storeRequests - before.storeRequests) / countFor.Minutes(),
		nodeRequests:  (after.nodeRequests - before.nodeRequests) / countFor.Minutes(),
		frames:        (after.frames - before.frames) / countFor.Minutes(),
		memory:        float64(memory),
	}
	rig.Say("each minute, %.0f requests to stores, %.0f to nodes and %.0f frames; %d MiB, and %d MiB at the peak",
		cost.storeRequests, cost.nodeRequests, cost.frames, memory>>20, peak>>20)
	return cost, errors.Join(errBefore, errSleep, errAfter, err)
}

func idleName(i int) string { return fmt.Sprintf("idle-%06d", i) }

// addIdleLogs creates logs with a record each, and waits for their copies.
func addIdleLogs(ctx context.Context, rig *region.Rig, from, to int) error {
	var firsts []int
	for i := range creatorsAtOnce {
		firsts = append(firsts, from+i)
	}
	return region.Together(ctx, firsts, func(ctx context.Context, first int) error {
		tails := map[string]btrlog.LSN{}
		for i := first; i < to; i += creatorsAtOnce {
			if err := addIdleLog(ctx, rig.East, idleName(i)); err != nil {
				return err
			}
			tails[idleName(i)] = 1
		}
		patient, cancel := context.WithTimeout(ctx, time.Hour)
		defer cancel()
		return rig.West.AwaitTails(patient, tails)
	})
}

func addIdleLog(ctx context.Context, r *region.Region, name string) error {
	if _, err := r.Client.Create(ctx, name, btrlog.LogOptions{}); err != nil {
		return err
	}
	writer, err := r.Client.OpenWriter(ctx, name, btrlog.WriterOptions{})
	if err != nil {
		return err
	}
	return errors.Join(region.Commit(ctx, writer, []byte(name)), writer.Close(ctx))
}

func countRequests(rig *region.Rig) (idleCost, error) {
	total := idleCost{frames: float64(rig.Network.Counts().Sent)}
	for _, address := range append(rig.East.Nodes.Addresses(), rig.West.Nodes.Addresses()...) {
		response, err := http.Get("http://" + address + "/metrics")
		if err != nil {
			return total, err
		}
		text, err := io.ReadAll(response.Body)
		if err := errors.Join(err, response.Body.Close()); err != nil {
			return total, err
		}
		for line := range strings.Lines(string(text)) {
			words := strings.Fields(line)
			value, _ := strconv.ParseFloat(words[len(words)-1], 64) // comments have none
			switch {
			case strings.HasPrefix(line, "btrlog_node_requests_total"):
				total.nodeRequests += value
			case strings.HasPrefix(line, "btrlog_object_store_requests_total") && strings.Contains(line, `"proxy"`):
				total.storeRequests += value
			}
		}
	}
	return total, nil
}
