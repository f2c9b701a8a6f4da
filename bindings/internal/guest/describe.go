package guest

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/btrlog/btrlog"
)

// lines returns the fields as "name=value", sorted.
func (f fields) lines() (r Result) {
	for _, name := range f.names() {
		r.Bytes = fmt.Appendf(r.Bytes, "%s=%v\n", name, reflect.Indirect(reflect.ValueOf(f[name])).Interface())
	}
	return r
}

func join[T any](list []T, text func(T) string) string {
	texts := make([]string, len(list))
	for i, item := range list {
		texts[i] = text(item)
	}
	return strings.Join(texts, ",")
}

func nodeName(n btrlog.NodeInfo) string { return n.Name }

func describeLog(l btrlog.LogInfo) Result {
	return logOptions(&l.Options).with(markOptions(&l.Mark)).with(fields{
		"name": l.Name, "id": l.ID, "epoch": l.Epoch, "opener": l.Opener, "nodes": join(l.Nodes, nodeName),
		"trim_before": l.TrimBefore, "key_ring": l.KeyRing, "resizing": l.Resizing != nil,
		"created": l.Created.UTC().Format(time.RFC3339), "updated": l.Updated.UTC().Format(time.RFC3339),
		"history": join(l.History, func(e btrlog.EpochStart) string { return fmt.Sprintf("%d:%d", e.Epoch, e.Start) }),
		"holds":   join(l.Holds, func(h btrlog.Hold) string { return fmt.Sprintf("%s:%d", h.Name, h.From) }),
		"lost":    join(l.Lost, rangeText),

		"lost_ends":  join(lostEnds(l.Lost), rangeText),
		"lost_holes": join(lostHoles(l.Lost), rangeText),
		"lost_tails": join(lostTails(l.Lost), rangeText),
	}).lines()
}

func rangeText(r btrlog.LostRange) string { return fmt.Sprintf("%d-%d", r.From, r.To) }

// lostEnds returns the losses that took the end of the log, each with those that directly precede
// it. Unlike after a hole, no later record depends on them.
func lostEnds(lost []btrlog.LostRange) (ends []btrlog.LostRange) {
	for _, r := range slices.Backward(lost) {
		if len(ends) > 0 && ends[0].From == r.To+1 {
			ends[0].From = r.From
		} else if r.Skipped {
			ends = slices.Insert(ends, 0, r)
		}
	}
	return ends
}

// lostHoles returns the other losses that have a lost end behind them. Nodes upload segments in any
// order, so a bucket may lack one and have the next.
func lostHoles(lost []btrlog.LostRange) (holes []btrlog.LostRange) {
	ends := lostEnds(lost)
	for _, r := range lost {
		next := slices.IndexFunc(ends, func(end btrlog.LostRange) bool { return end.To >= r.To })
		if next >= 0 && r.To < ends[next].From {
			holes = append(holes, r)
		}
	}
	return holes
}

// lostTails returns the lost ends, each from the first hole since the end before it.
func lostTails(lost []btrlog.LostRange) []btrlog.LostRange {
	tails := lostEnds(lost)
	for _, hole := range lostHoles(lost) {
		next := slices.IndexFunc(tails, func(end btrlog.LostRange) bool { return end.To >= hole.To })
		tails[next].From = min(tails[next].From, hole.From)
	}
	return tails
}

func describeWriter(w btrlog.WriterInfo) Result {
	return fields{
		"name": w.Log, "id": w.ID, "epoch": w.Epoch, "start": w.Start, "recovered": w.Recovered, "next": w.Next,
		"committed": w.Committed, "nodes": join(w.Nodes, nodeName), "write_quorum": w.WriteQuorum, "window": w.Window,
		"durability": w.Durability, "opened": w.Opened.Total(), "repaired": w.Repaired, "copied": w.Copied,
	}.lines()
}

func describeReader(r *btrlog.Reader) Result {
	return fields{
		"name": r.Name(), "id": r.ID(), "committed": r.Committed(), "hot_records": r.Stats().HotRecords,
		"cold_records": r.Stats().ColdRecords,
	}.lines()
}

func describeClient(s btrlog.Stats) Result {
	return fields{
		"writers": s.Writers, "window": s.Window, "window_in_use": s.WindowInUse, "connections": s.Connections,
		"waiting_for_space": s.WaitingForSpace, "waiting_for_commit": s.WaitingForCommit,
		"queued_messages": s.QueuedMessages, "queued_bytes": s.QueuedBytes, "watermark_lag": s.WatermarkLag,
		"retained_records": s.RetainedRecords, "retained_bytes": s.RetainedBytes,
	}.lines()
}

func describeNodes(nodes []btrlog.NodeInfo) Result {
	text := []byte{}
	for _, n := range nodes {
		text = fmt.Appendf(text, "%s\n", fields{
			"name": n.Name, "incarnation": n.Incarnation, "zone": n.Zone, "host": n.Host, "udp": n.UDP, "http": n.HTTP,
			"shards": n.Shards, "state": n.State, "stopped": n.Stopped, "failed": n.Failed,
		}.lines().Bytes)
	}
	return Result{Bytes: text}
}
