// Package group coordinates consumer groups by both of Kafka's protocols, and keeps their offsets.
//
// A shard appends each change to its log as it makes it. Its caller must call Settle before it
// passes any result on, so no client sees a generation or an offset that a takeover could undo.
package group

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/table"
)

// groupKey and offsetKey begin the keys "group/NAME" and "offset/TOPIC ID/PARTITION/NAME".
const groupKey, offsetKey = "group/", "offset/"

// Shard has some of the groups. It is safe for concurrent use.
type Shard struct {
	client  *btrlog.Client
	writer  *btrlog.Writer
	reader  *btrlog.Reader
	trimmer table.Trimmer
	// isReachable reports whether the gateway accepts clients.
	isReachable func() bool

	// mu guards the fields below, and all groups and members. Unexported methods of the three types
	// expect it to be held, except for lock and tick.
	mu       sync.Mutex
	table    table.Table // what the log will have once the queue is appended
	groups   map[string]*group
	txns     transactions
	started  bool // see lock
	bytes    int  // see room.go
	byTenant map[string]int
	queue    [][]byte   // records that the table has, and the writer has yet to get
	trimTo   btrlog.LSN // the beginning of a snapshot in the queue, or 0
	// awaited is a record that a Settle has begun to wait for at awaitedSince; see stalled.
	awaited      btrlog.LSN
	awaitedSince time.Time

	// appending keeps the queue's order, so that mu is never held across I/O. It is taken before
	// mu.
	appending sync.Mutex
}

// Open reads a log whose writer was just opened. It writes nothing.
func Open(
	ctx context.Context, client *btrlog.Client, w *btrlog.Writer, r *btrlog.Reader, isReachable func() bool,
) (s *Shard, err error) {
	s = &Shard{
		client:      client,
		writer:      w,
		reader:      r,
		isReachable: isReachable,
		groups:      map[string]*group{},
		byTenant:    map[string]int{},
	}
	s.txns = transactions{pending: map[int64]*pending{}, ended: [2]map[int64]int64{{}, {}}}
	if s.table, err = table.Load(ctx, r); err != nil {
		return nil, err
	}
	if s.table.LSN != w.Committed() {
		return nil, fmt.Errorf("log %s was taken over, or trimmed by hand", r.Name())
	}
	for key, value := range s.table.Values {
		if err := s.load(key, value); err != nil {
			return nil, fmt.Errorf("log %s, entry %q: %w", r.Name(), key, err)
		}
	}
	return s, nil
}

func (s *Shard) load(key string, value []byte) error {
	switch {
	case strings.HasPrefix(key, groupKey):
		return json.Unmarshal(value, s.make(key[len(groupKey):]))
	case strings.HasPrefix(key, consumerKey):
		return s.loadConsumer(key, value)
	case strings.HasPrefix(key, pendingKey):
		return s.loadPending(value)
	case key == markersKey:
		return json.Unmarshal(value, &s.txns.markers)
	}
	return s.loadOffset(key, value)
}

// lock also starts the groups' clocks at the first use, when the caller is sure to own the shard.
func (s *Shard) lock() (unlock func()) {
	s.mu.Lock()
	if !s.started {
		s.started = true
		for _, g := range s.groups {
			g.resume()
		}
	}
	return s.mu.Unlock
}

// Has reports whether a group exists.
func (s *Shard) Has(name string) bool {
	defer s.lock()()
	return s.groups[name] != nil
}

// make returns a group, which it adds in memory if there is none.
func (s *Shard) make(name string) *group {
	if s.groups[name] == nil {
		s.groups[name] = &group{shard: s, name: name, State: empty, Changed: time.Now().UnixMilli(),
			offsets: map[Partition]Offset{}, invited: map[string]time.Time{},
			consumers: map[string]*consumer{}, plan: plan{taken: map[Partition]bool{}}}
		s.groups[name].recount()
	}
	return s.groups[name]
}

// put applies changes to the table, and queues their records, behind a snapshot if one is due.
func (s *Shard) put(changes table.Changes) { s.enqueue(table.Encode(changes)...) }

// putAtOnce is like put, for changes that no takeover may divide.
func (s *Shard) putAtOnce(changes table.Changes) {
	record, err := table.EncodeOne(changes)
	if err != nil {
		panic(err) // a type that JSON lacks
	}
	s.enqueue(record)
}

func (s *Shard) enqueue(records ...[]byte) {
	// The snapshot has the values from before these records, so it must precede them in the log.
	snapshot := s.table.Snapshot()
	if snapshot != nil {
		s.trimTo = s.table.LSN + 1
	}
	for _, record := range append(snapshot, records...) {
		_, _ = s.table.Apply(s.table.LSN+1, record) // it has just been encoded
		s.queue = append(s.queue, record)
	}
}

// stallAfter is less than the shortest session of a member.
const stallAfter = 3 * time.Second

// stalled reports whether the log has stopped committing, as it does when the nodes are full.
func (s *Shard) stalled() bool {
	return s.writer.Committed() < s.awaited && time.Since(s.awaitedSince) > stallAfter
}

// Stalled reports whether a change would wait in vain. Changes should then be refused, or they
// would fill the writer's window and end the shard.
func (s *Shard) Stalled() bool {
	defer s.lock()()
	return s.stalled()
}

// MembersSettled reports whether the last change of a group's state and members is committed.
func (s *Shard) MembersSettled(name string) bool {
	defer s.lock()()
	g := s.groups[name]
	return g != nil && g.savedAt <= s.writer.Committed()
}

// Settle waits until all changes so far are committed.
func (s *Shard) Settle(ctx context.Context) error {
	// The table has already given each record its LSN. So no other call may take the queue until
	// this part of it is appended.
	s.appending.Lock()
	s.mu.Lock()
	queue := s.queue
	last := s.table.LSN
	trimTo := s.trimTo
	s.queue = nil
	s.trimTo = 0
	if s.writer.Committed() >= s.awaited {
		s.awaited = last
		s.awaitedSince = time.Now()
	}
	s.mu.Unlock()

	var err error
	for i := 0; i < len(queue) && err == nil; i++ {
		// The queue has other requests' changes too, so this one's end must not drop them.
		_, err = s.writer.Append(context.WithoutCancel(ctx), queue[i])
		if err != nil {
			_ = s.writer.Close(ctx) // memory is ahead of the log, so the shard must be opened again
		}
	}
	s.appending.Unlock()

	// The wait holds no lock, so that the commits of many requests overlap.
	if err == nil {
		err = s.writer.Sync(ctx, last)
	}
	if err == nil && trimTo != 0 {
		s.trimmer.Schedule(s.client, table.Written{First: trimTo, Last: last, Writer: s.writer})
	}
	return err
}

// await returns the reply to a request that has waited for other members, or nil if the shard or
// ctx has ended.
func await[T any](ctx context.Context, s *Shard, reply <-chan *T) *T {
	select {
	case r := <-reply:
		return r
	case <-ctx.Done():
	case <-s.writer.Done():
	}
	return nil
}
