package guest

import (
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/own"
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

func describeLog(l btrlog.LogInfo) Result { return logFields(l).lines() }

func logFields(l btrlog.LogInfo) fields {
	return logOptions(&l.Options).with(markOptions(&l.Mark)).with(fields{
		"name": l.Name, "id": l.ID, "epoch": l.Epoch, "opener": l.Opener, "nodes": join(l.Nodes, nodeName),
		"trim_before": l.TrimBefore, "key_ring": l.KeyRing, "resizing": l.Resizing != nil,
		"created": l.Created.UTC().Format(time.RFC3339), "updated": l.Updated.UTC().Format(time.RFC3339),
		"history": join(l.History, func(e btrlog.EpochStart) string { return fmt.Sprintf("%d:%d", e.Epoch, e.Start) }),
		"holds":   join(l.Holds, func(h btrlog.Hold) string { return fmt.Sprintf("%s:%d", h.Name, h.From) }),
		"lost":    join(l.Lost, rangeText),

		"generation": l.Generation,
		"role":       l.Role,
		"lost_ends":  join(own.LostEnds(l), rangeText),
		"lost_holes": join(own.LostHoles(l), rangeText),
		"lost_tails": join(lostTails(l), rangeText),

		"retention_refusal": retentionRefusal(l),
	})
}

func retentionRefusal(l btrlog.LogInfo) string {
	if err := own.CheckRetention(l); err != nil {
		return err.Error()
	}
	return ""
}

func rangeText(r btrlog.LostRange) string { return fmt.Sprintf("%d-%d", r.From, r.To) }

// lostTails returns the lost ends, each from the first hole since the end before it.
func lostTails(l btrlog.LogInfo) []btrlog.LostRange {
	tails := own.LostEnds(l)
	for _, hole := range own.LostHoles(l) {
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
	return logFields(r.Info()).with(fields{
		"committed": r.Committed(), "hot_records": r.Stats().HotRecords, "cold_records": r.Stats().ColdRecords,
	}).lines()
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
