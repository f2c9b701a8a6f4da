// Package catalog is what the gateways share: the topics, and who leads what.
//
// All gateways follow the catalog's log. One that wants to change it takes the log over, so there
// is no controller. Each partition and each shard of groups belongs to a slot, and each slot to one
// gateway's session. A session is one open of that gateway's membership log.
//
//  1. A slot changes hands only if its owner has stopped using it, or after its session was fenced.
//  2. So a commit in the membership log proves that the session still had its slots when that
//     began. So does [btrlog.Writer.Confirm].
package catalog

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/access"
	"github.com/btrlog/btrlog/integrations/kafka/internal/table"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/tenancy"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/own"
)

// Kind is the kind in the mark of all logs of a gateway. The mark's label tells them apart.
const Kind = tenancy.GatewayMark

const catalogLabel = "catalog"

// The keys of the catalog's table.
const (
	rosterKey = "gateways"
	topicKey  = "topic/"  // and a topic's name
	userKey   = "user/"   // and a user's name
	orphanKey = "orphan/" // and the prefix of some logs' names
)

// View is the catalog after one LSN. It never changes.
type View struct {
	Roster
	Topics       map[string]*Topic
	ByID         map[[16]byte]*Topic
	Users        map[string]*access.Login
	Restrictions Restrictions
	Groups       map[string]*GroupSettings
	// Extended and HasTransactions say what is allowed; see extend.go.
	Extended, HasTransactions bool

	orphans map[string]*orphan
	lsn     btrlog.LSN
	lostTo  btrlog.LSN // as in table.Table
	// Outdated is closed when there is a newer view.
	Outdated chan struct{}
}

// Catalog is safe for concurrent use.
type Catalog struct {
	Client  *btrlog.Client
	Name    string            // begins the names of the gateways' own logs
	Options btrlog.LogOptions // for all new logs
	Logger  *slog.Logger

	reader *btrlog.Reader
	// After Open, only Follow replaces the view. This gateway's own changes also come back that
	// way.
	view atomic.Pointer[View]

	mu    sync.Mutex // guards table
	table table.Table

	turn    chan struct{}  // is held during a change, and guards writer
	writer  *btrlog.Writer // may be nil, or fenced by another gateway
	trimmer table.Trimmer
}

// create creates a log unless it exists. The label tells operators what it is for.
func (c *Catalog) create(ctx context.Context, log, label string, o btrlog.LogOptions) error {
	mark := btrlog.Mark{Kind: Kind, Label: label, Trimmable: o.RetainBytes != 0}
	if _, err := c.Client.As(mark).Create(ctx, log, o); !errors.Is(err, btrlog.ErrExists) {
		return err
	}
	return nil
}

// Log names the catalog's own log.
func (c *Catalog) Log() string { return c.Name + suffix }

// GroupLog names the log of a shard of groups.
func (c *Catalog) GroupLog(shard int) string { return fmt.Sprint(c.Name, "-groups-", shard) }

// Open reads the catalog, or founds it. The logs of the groups are created only then, so that a
// lost one is an error instead of a fresh start.
func (c *Catalog) Open(ctx context.Context) (err error) {
	c.turn = make(chan struct{}, 1)
	log := c.Log()
	c.reader, err = c.Client.OpenReader(ctx, log)
	if errors.Is(err, btrlog.ErrNotFound) {
		c.reader, err = c.found(ctx, log)
	}
	if err != nil {
		return err
	}

	// Only a writer can always tell where the log ends.
	c.writer, err = c.Client.OpenWriter(ctx, log, btrlog.WriterOptions{})
	if err != nil && !errors.Is(err, btrlog.ErrFenced) {
		return err
	}
	if err := c.mark(ctx); err != nil {
		return err
	}
	if err := c.declare(ctx); err != nil {
		return err
	}
	return c.reload(ctx)
}

// mark marks a catalog from a release without marks. The nodes keep clients from the gateways' logs
// only if it has its mark.
func (c *Catalog) mark(ctx context.Context) error {
	log := c.reader.Info()
	if log.Mark.Kind != "" {
		return nil
	}
	isLimited := log.Options.RetainBytes != 0 || log.Options.RetainAge != 0
	return c.Client.SetMark(ctx, log.Name, log.ID, btrlog.Mark{Kind: Kind, Label: catalogLabel, Trimmable: isLimited})
}

// Read is like Open, for a program that is no gateway. It founds nothing, and fences nobody.
func (c *Catalog) Read(ctx context.Context) (err error) {
	c.turn = make(chan struct{}, 1)
	if c.reader, err = c.Client.OpenReader(ctx, c.Log()); err != nil {
		return err
	}
	return c.reload(ctx)
}

// Close ends the writer that a change has opened. No change may be under way.
func (c *Catalog) Close(ctx context.Context) {
	if c.writer != nil {
		_ = c.writer.Close(ctx) // each change has waited for its commit
	}
}

// found creates the catalog's log last, so that it proves that the logs of the groups were made.
func (c *Catalog) found(ctx context.Context, log string) (*btrlog.Reader, error) {
	if err := c.Client.CheckRights(ctx, log, btrlog.RightCreate|btrlog.RightAppend); err != nil {
		return nil, err
	}

	err := createAll(ctx, 0, GroupShards, func(ctx context.Context, shard int) error {
		return c.create(ctx, c.GroupLog(shard), fmt.Sprint("consumer groups, shard ", shard), c.Options)
	})
	if err != nil {
		return nil, err
	}

	if err := c.create(ctx, log, catalogLabel, c.Options); err != nil {
		return nil, err
	}
	return c.Client.OpenReader(ctx, log)
}

// ID identifies the gateways' cluster.
func (c *Catalog) ID() string { return "btrlog" + c.reader.ID().String() }

// View returns the newest view that this process has.
func (c *Catalog) View() *View { return c.view.Load() }

// reload builds the table and the view anew from all records that the log has.
func (c *Catalog) reload(ctx context.Context) error {
	t, err := table.Load(ctx, c.reader)
	if err != nil {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.table = t
	empty := View{
		Topics:       map[string]*Topic{},
		Users:        map[string]*access.Login{},
		Restrictions: Restrictions{},
		Groups:       map[string]*GroupSettings{},
		orphans:      map[string]*orphan{},
	}
	return c.publish(empty, t.Values)
}

func set[T any](all map[string]*T, name string, value json.RawMessage) error {
	delete(all, name)
	if value == nil {
		return nil
	}
	all[name] = new(T)
	return json.Unmarshal(value, all[name])
}

// take applies one change to a view that is not published yet. It ignores an unknown key.
func (v *View) take(key string, value json.RawMessage) error {
	switch key {
	case rosterKey:
		v.Roster = Roster{}
		return json.Unmarshal(value, &v.Roster)
	case extendedKey:
		return json.Unmarshal(value, &v.Extended)
	case transactionsKey:
		return json.Unmarshal(value, &v.HasTransactions)
	}

	switch kind, name, _ := strings.Cut(key, "/"); kind + "/" {
	case topicKey:
		return set(v.Topics, name, value)
	case orphanKey:
		return set(v.orphans, name, value)
	case userKey:
		return set(v.Users, name, value)
	case aclKey:
		return set(v.Restrictions, name, value)
	case groupKey:
		return set(v.Groups, name, value)
	}
	return nil
}

// publish makes the next view from an earlier one, and wakes those who wait. Callers hold mu.
func (c *Catalog) publish(v View, changes map[string]json.RawMessage) error {
	v.Topics = maps.Clone(v.Topics)
	v.Users = maps.Clone(v.Users)
	v.Restrictions = maps.Clone(v.Restrictions)
	v.Groups = maps.Clone(v.Groups)
	v.orphans = maps.Clone(v.orphans)
	v.ByID = map[[16]byte]*Topic{}

	for key, value := range changes {
		if err := v.take(key, value); err != nil {
			return fmt.Errorf("the catalog's entry %s: %w", key, err)
		}
	}
	for _, t := range v.Topics {
		v.ByID[t.ID] = t
	}

	v.lsn = c.table.LSN
	v.lostTo = c.table.LostTo
	v.Outdated = make(chan struct{})

	// The new view is in place before the signal, so that whoever wakes finds it.
	if old := c.view.Swap(&v); old != nil {
		close(old.Outdated)
	}
	return nil
}

// Follow keeps the view up to date until ctx ends, or the catalog cannot be read any more.
func (c *Catalog) Follow(ctx context.Context) error {
	for {
		err := c.catchUp(ctx)
		// A snapshot has replaced what this gateway missed, or the view may have changes that are
		// lost.
		if errors.Is(err, btrlog.ErrTrimmed) || errors.Is(err, btrlog.ErrDataLoss) {
			err = c.reload(ctx)
		}
		if err != nil && (!Passes(err) || retry.Sleep(ctx, beatEvery) != nil) {
			return err
		}
	}
}

// catchUp uses Await, which also finds the last change of a gateway that has died.
func (c *Catalog) catchUp(ctx context.Context) error {
	next := c.View().lsn + 1
	last, err := c.reader.Await(ctx, next)
	if err != nil {
		return err
	}
	for r, err := range c.reader.Scan(ctx, next, last) {
		if err == nil {
			err = c.apply(r)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (c *Catalog) apply(r btrlog.Record) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	changes, err := c.table.Apply(r.LSN, r.Data)
	if err != nil {
		return err
	}
	return c.publish(*c.View(), changes)
}

// Passes reports whether an error comes from an outage or a race, and so is worth another try.
func Passes(err error) bool {
	return own.Passes(err) || errors.Is(err, btrlog.ErrFenced) || errors.Is(err, btrlog.ErrTrimmed) ||
		errors.Is(err, context.DeadlineExceeded)
}

// await returns the first view that has an LSN. It relies on Follow.
func (c *Catalog) await(ctx context.Context, lsn btrlog.LSN) (*View, error) {
	for {
		v := c.View()
		if v.lsn >= lsn {
			return v, nil
		}
		select {
		case <-v.Outdated:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// change commits what decide returns for the true state, and waits until the view has it. A refusal
// is committed too, as an empty change, so it is never stale. Decide may run again after its
// changes took effect.
func (c *Catalog) change(ctx context.Context, decide func(*View) (table.Changes, error)) error {
	ctx, cancel := objstore.WithStallTimeout(ctx, 30*time.Second)
	defer cancel()
	select {
	case c.turn <- struct{}{}:
		defer func() { <-c.turn }()
	case <-ctx.Done():
		return ctx.Err()
	}

	pauses := retry.Backoff{Longest: 8 * time.Second}
	for {
		var refusal error
		began := time.Now()
		err := c.attempt(ctx, func(v *View) (changes table.Changes) {
			changes, refusal = decide(v)
			if refusal != nil || len(changes) == 0 {
				return table.Changes{"": nil} // deletes a key that never exists
			}
			return changes
		})
		if err == nil {
			return refusal
		}
		if !errors.Is(err, btrlog.ErrFenced) {
			return err
		}

		// A rival needs about as long as this attempt took, which is seconds on some stores.
		pauses.First = 3 * time.Since(began)
		if retry.Sleep(ctx, rand.N(1+pauses.Next())) != nil {
			return err
		}
	}
}

// Refresh returns when the view has every change that was made before the call.
func (c *Catalog) Refresh(ctx context.Context) error {
	return c.change(ctx, func(*View) (table.Changes, error) { return nil, nil })
}

// attempt takes the log over if another gateway has written to it, and commits one change. It
// fails with btrlog.ErrFenced if a rival takes the log meanwhile. Callers have the turn.
func (c *Catalog) attempt(ctx context.Context, decide func(*View) table.Changes) (err error) {
	if c.writer == nil || c.writer.Err() != nil || c.View().lsn >= c.writer.Info().Next {
		if c.writer != nil {
			go func(old *btrlog.Writer) { _ = old.Close(ctx) }(c.writer) // it is fenced
		}
		if c.writer, err = c.Client.OpenWriter(ctx, c.reader.Name(), btrlog.WriterOptions{}); err != nil {
			return err
		}
	}

	// The decision must see all that the log has, so the view first catches up with the writer.
	before := c.writer.Info().Next - 1
	v, err := c.commit(ctx, before, nil)
	if err == nil && v.owesRecovery() {
		v, err = c.recoverLoss(ctx, v)
		before = c.writer.Info().Next - 1
	}
	if err != nil {
		return err
	}

	// The snapshot has the values from before the change, so it must precede the change in the log.
	c.mu.Lock()
	snapshot := c.table.Snapshot()
	c.mu.Unlock()
	records := append(snapshot, table.Encode(decide(v))...)
	if _, err := c.commit(ctx, before, records); err != nil {
		return err
	}

	if snapshot != nil {
		last := before + btrlog.LSN(len(snapshot))
		c.trimmer.Schedule(c.Client, table.Written{First: before + 1, Last: last, Writer: c.writer})
	}
	return nil
}

// commit appends records behind an LSN, and returns a view that has them and that LSN.
func (c *Catalog) commit(ctx context.Context, lsn btrlog.LSN, records [][]byte) (_ *View, err error) {
	for _, r := range records {
		if lsn, err = c.writer.Append(ctx, r); err != nil {
			return nil, err
		}
	}
	if err := c.writer.Sync(ctx, lsn); err != nil {
		return nil, err
	}
	return c.await(ctx, lsn)
}
