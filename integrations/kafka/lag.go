package kafka

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"
	"unicode"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/catalog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/group"
	"github.com/btrlog/btrlog/metrics"
)

const (
	// looksAtOnce is high, because a look mostly waits for the object store.
	looksAtOnce = 128
	// lookPatience is how long a scrape waits for a round of looks, if it has older values for all
	// partitions. Otherwise it waits as long as it may.
	lookPatience = 3 * time.Second
	// commitSlack is how long after its append a record may become visible.
	commitSlack = 2 * time.Second
)

// addLag adds how far the groups of this gateway's shards are behind each partition's end.
func (g *gateway) addLag(ctx context.Context, l *metrics.List) {
	committed := g.committedOffsets(ctx)
	v := g.catalog.View()
	ends := map[group.Partition]int64{}
	elsewhere := map[group.Partition]string{} // the logs that are not open here
	for p := range committed {
		t := v.ByID[p.Topic]
		if t == nil {
			continue
		}
		if leader := g.partitions.peek(p); leader != nil && leader.serves() {
			ends[p] = leader.value.End()
		} else {
			elsewhere[p] = t.Log(int(p.Index))
		}
	}
	maps.Copy(ends, g.ends.find(ctx, g, elsewhere))
	for p, end := range ends {
		for name, offset := range committed[p] {
			if offset >= 0 {
				l.Add(mLag, float64(max(0, end-offset)), name, v.ByID[p.Topic].Name, fmt.Sprint(p.Index))
			}
		}
	}
}

// committedOffsets returns each group's offset for each partition.
func (g *gateway) committedOffsets(ctx context.Context) map[group.Partition]map[string]int64 {
	var leaders []*shardLeader // all first, so that their logs open at the same time
	for i := range catalog.GroupShards {
		if l := g.leadShard(i); l != nil {
			leaders = append(leaders, l)
		}
	}
	committed := map[group.Partition]map[string]int64{}
	for _, l := range leaders {
		shard, err := l.await(ctx)
		if err != nil {
			continue
		}
		for _, listed := range shard.List() {
			for p, o := range shard.Offsets(listed.Group) {
				if committed[p] == nil {
					committed[p] = map[string]int64{}
				}
				committed[p][groupLabel(listed.Group)] = o.Offset
			}
		}
	}
	return committed
}

// groupLabel spells out the control characters that the name of an old group may have.
func groupLabel(name string) string {
	if !strings.ContainsFunc(name, unicode.IsControl) {
		return name
	}
	quoted := strconv.Quote(name)
	return quoted[1 : len(quoted)-1]
}

// ends finds the high watermarks of partitions by reading their logs, which fences nobody. A round
// of looks goes on if its scrape does not wait for it. The zero value is ready.
type ends struct {
	mu      sync.Mutex
	watched map[group.Partition]*watch
	round   chan struct{} // closed when the present round ends; nil between rounds
}

// watch is what is known of one log. Only the present round uses it, except for the field end.
type watch struct {
	log    string
	end    atomic.Int64 // −1 until it is known
	reader *btrlog.Reader
	tail   btrlog.LSN
	looked time.Time // when the last look began that succeeded
}

// find returns the latest known ends of the partitions that are mapped to their logs.
func (e *ends) find(ctx context.Context, g *gateway, logs map[group.Partition]string) map[group.Partition]int64 {
	watched, round := e.begin(g, logs)
	impatient := time.After(lookPatience)
	for _, w := range watched {
		if w.end.Load() < 0 {
			impatient = nil
		}
	}
	select {
	case <-round:
	case <-impatient:
	case <-ctx.Done():
	}
	found := map[group.Partition]int64{}
	for p, w := range watched {
		if end := w.end.Load(); end >= 0 {
			found[p] = end
		}
	}
	return found
}

// begin forgets all other logs, and starts a round unless one is under way.
func (e *ends) begin(g *gateway, logs map[group.Partition]string) (map[group.Partition]*watch, chan struct{}) {
	e.mu.Lock()
	defer e.mu.Unlock()
	watched := map[group.Partition]*watch{}
	for p, log := range logs {
		if watched[p] = e.watched[p]; watched[p] == nil {
			watched[p] = &watch{log: log}
			watched[p].end.Store(-1)
		}
	}
	e.watched = watched
	if e.round == nil {
		e.round = make(chan struct{})
		go e.lookAtAll(g, slices.Collect(maps.Values(watched)))
	}
	return watched, e.round
}

func (e *ends) lookAtAll(g *gateway, all []*watch) {
	ctx, cancel := context.WithTimeout(g.ctx, 2*patience)
	defer cancel()
	atOnce(looksAtOnce, len(all), func(i int) {
		g.warn("cannot find the end of a partition, so its lag is outdated or missing", all[i].look(ctx, g.client))
	})
	e.mu.Lock()
	defer e.mu.Unlock()
	close(e.round)
	e.round = nil
}

// look updates the end, which is the position of the last record. For an idle log, it asks only
// the nodes.
func (w *watch) look(ctx context.Context, client *btrlog.Client) (err error) {
	began := time.Now()
	if w.reader == nil {
		if w.reader, err = client.OpenReader(ctx, w.log); err != nil {
			return err
		}
	} else if !w.looked.IsZero() {
		if silence, err := w.reader.WriterSilence(ctx); err == nil && silence > time.Since(w.looked)+commitSlack {
			w.looked = began
			return nil
		}
	}
	tail, err := w.reader.AcceptingLag().Tail(ctx)
	if err != nil {
		return err
	}
	end := max(w.end.Load(), 0)
	if tail != w.tail {
		for last, err := range w.reader.ScanStored(ctx, tail, tail) {
			if err != nil {
				return err
			}
			end = int64(last.Position)
		}
	}
	w.end.Store(end)
	w.tail = tail
	w.looked = began
	return nil
}
