package mirror

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/own"
	"github.com/btrlog/btrlog/retry"
)

const (
	// requestTimeout limits one call of a catalog.
	requestTimeout = 15 * time.Second
	// homeNodes is how many addresses describe a cluster.
	homeNodes = 3
)

// side is one of the two clusters.
type side struct {
	client  *btrlog.Client
	catalog *meta.Catalog
	store   objstore.Store
	root    string
	id      string
	home    string // tells a writer in the other cluster where to go
}

func openSide(ctx context.Context, client *btrlog.Client) (*side, error) {
	c := &side{client: client.As(btrlog.Mark{})}
	c.store, c.root = client.ObjectStore()
	var err error
	c.catalog, err = meta.New(c.store, meta.Config{
		Root:   strings.TrimSuffix(c.root, "/"),
		Now:    time.Now,
		Random: random64,
		Sleep:  retry.Sleep,
		Ahead:  logsAtOnce,
	})
	if err != nil {
		return nil, err
	}
	record, err := limited(ctx, c.catalog.LoadCluster)
	if err != nil {
		return nil, err
	}
	nodes, err := client.Nodes(ctx)
	if err != nil {
		return nil, err
	}
	c.id = fmt.Sprintf("%016x", uint64(record.ID))
	c.home = describe(c.id, nodes)
	return c, nil
}

func describe(id string, nodes []btrlog.NodeInfo) string {
	var addresses []string
	for _, n := range nodes {
		// A role has room for few addresses, and a host's name may be long.
		usable := n.State == string(meta.Active) && !n.Failed && len(n.UDP) <= 128
		if usable && len(addresses) < homeNodes {
			addresses = append(addresses, n.UDP)
		}
	}
	return fmt.Sprintf("the cluster %s (nodes %s)", id, strings.Join(addresses, ","))
}

func random64() uint64 {
	var b [8]byte
	_, _ = rand.Read(b[:]) // It never fails.
	return binary.LittleEndian.Uint64(b[:])
}

// limited gives a call of a catalog its deadline.
func limited[T any](ctx context.Context, call func(context.Context) (T, error)) (T, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	result, err := call(ctx)
	return result, asClientError(err)
}

// asClientError gives an error of a catalog or a store the kind that a client's error would have.
func asClientError(err error) error {
	var kind error
	switch {
	case err == nil, errors.As(err, new(*btrlog.Error)):
		return err
	case errors.Is(err, objstore.ErrDenied):
		kind = btrlog.ErrDenied
		if refusal := (*objstore.Error)(nil); errors.As(err, &refusal) && refusal.Err != nil {
			err = refusal.Err // the layers above it call the store unavailable
		}
	case errors.Is(err, meta.ErrFenced):
		kind = btrlog.ErrFenced
	case errors.Is(err, meta.ErrHeld):
		kind = btrlog.ErrHeld
	case errors.Is(err, meta.ErrInvalid):
		kind = btrlog.ErrInvalid
	case errors.Is(err, meta.ErrUnavailable), errors.Is(err, meta.ErrUnknown), objstore.Retryable(err):
		kind = btrlog.ErrUnavailable
	default:
		return err
	}
	return &btrlog.Error{Kind: kind, Op: "mirror", Retryable: own.IsOutage(kind), Err: err}
}

// load returns the record of a log. If there is no such log, its id is zero.
func (c *side) load(ctx context.Context, name string) (meta.Log, error) {
	log, err := limited(ctx, func(ctx context.Context) (meta.Log, error) { return c.catalog.Load(ctx, name) })
	if errors.Is(err, meta.ErrNotFound) {
		return log, nil
	}
	return log, err
}

// reload is like load, for a log that must still exist.
func (c *side) reload(ctx context.Context, seen *meta.LogRecord) (meta.Log, error) {
	log, err := c.load(ctx, seen.Name)
	if err == nil && (log.Record.ID != seen.ID || log.Record.Role.Kind != seen.Role.Kind ||
		log.Record.Role.Term != seen.Role.Term) {
		err = fmt.Errorf("%w: log %s was deleted, or has got another role", btrlog.ErrFenced, seen.Name)
	}
	return log, err
}

// hasDeleted reports whether the deletion of a log is on record. A missing log proves nothing,
// because the bucket may be incomplete.
func (c *side) hasDeleted(ctx context.Context, id protocol.LogID) (bool, error) {
	_, err := limited(ctx, func(ctx context.Context) (meta.Log, error) { return c.catalog.LoadByID(ctx, id) })
	if errors.Is(err, meta.ErrDeleted) {
		return true, nil
	}
	if errors.Is(err, meta.ErrNotFound) {
		return false, nil
	}
	return false, err
}

func (c *side) admitRoles(ctx context.Context) error {
	_, err := limited(ctx, func(ctx context.Context) (struct{}, error) {
		return struct{}{}, c.catalog.AdmitRoles(ctx)
	})
	if err != nil {
		return fmt.Errorf("%s: %w", c.home, err)
	}
	return nil
}

// setRole replaces the role that the caller has seen.
func (c *side) setRole(ctx context.Context, seen *meta.LogRecord, role meta.Role) (meta.Log, error) {
	return limited(ctx, func(ctx context.Context) (meta.Log, error) {
		return c.catalog.SetRole(ctx, seen, role, false)
	})
}

// amendRole changes what a copy's role notes. A log's rounds and its upkeep both do that.
func (c *side) amendRole(ctx context.Context, seen *meta.LogRecord, change func(*meta.Role)) (meta.Log, error) {
	log, err := c.reload(ctx, seen)
	if err != nil {
		return log, err
	}
	role := log.Record.Role
	change(&role)
	if role == log.Record.Role {
		return log, nil
	}
	return c.setRole(ctx, &log.Record, role)
}

// asMirror returns the client that may change a read-only log, for as long as that has its term.
func (c *side) asMirror(log *meta.LogRecord) *btrlog.Client {
	return c.client.As(btrlog.Mark{Kind: meta.MirrorKind(log.Role.Term)})
}

// fence ends the writer of a read-only log. It returns the log's end, and its record as of then.
func (c *side) fence(ctx context.Context, seen *meta.LogRecord) (meta.Log, protocol.LSN, error) {
	w, err := c.asMirror(seen).OpenWriter(ctx, seen.Name, btrlog.WriterOptions{NoAppends: true})
	if err != nil {
		return meta.Log{}, 0, err
	}
	opened := w.Info()
	_ = w.Close(ctx) // it has no records
	log, err := c.reload(ctx, seen)
	if err == nil && btrlog.Epoch(log.Record.UserEpoch()) != opened.Epoch {
		err = fmt.Errorf("%w: %s has opened log %s meanwhile", btrlog.ErrFenced, log.Record.Opener, seen.Name)
	}
	return log, protocol.LSN(opened.Recovered), err
}

// seal keeps new writers from a log whose home is, or will be, the other cluster. The log takes
// over the Term and Next of the given role. Its present writer goes on until the log is fenced.
func (c *side) seal(ctx context.Context, seen *meta.LogRecord, home *side, of meta.Role) (meta.Log, error) {
	role := seen.Role
	role.Kind = meta.Sealed
	role.Term = of.Term
	role.Next = max(role.Next, of.Next)
	role.Cluster = home.id
	role.Home = home.home
	return c.setRole(ctx, seen, role)
}

// copyRole returns the role of a copy whose original is in this cluster.
func (c *side) copyRole(original *meta.LogRecord) meta.Role {
	return meta.Role{Kind: meta.Copy, Term: original.Role.Term, Next: original.Role.Next, Cluster: c.id, Home: c.home}
}

// trim moves the trim point of a read-only log behind the given record.
func (c *side) trim(ctx context.Context, log *meta.LogRecord, last protocol.Mark) (meta.Log, error) {
	saved := last
	if !log.Options.Positions {
		saved = protocol.Mark{}
	}
	admit := func(now *meta.LogRecord) error { return now.AdmitTrim(meta.MirrorKind(log.Role.Term)) }
	return limited(ctx, func(ctx context.Context) (meta.Log, error) {
		return c.catalog.TrimOwned(ctx, log.Name, log.ID, last.LSN+1, saved, nil, admit)
	})
}

// lastTrimmed returns the LSN and the position of the last record that a log has trimmed.
func lastTrimmed(log *meta.LogRecord) protocol.Mark {
	return protocol.Mark{LSN: log.TrimBefore - 1, Position: log.TrimMark.Position}
}

// discard records a range of a read-only log as lost.
func (c *side) discard(ctx context.Context, log *meta.LogRecord, lost protocol.Lost) error {
	from := max(lost.From, log.TrimBefore)
	r := btrlog.LostRange{From: btrlog.LSN(from), To: btrlog.LSN(lost.To), Skipped: lost.Skipped}
	if r.From > r.To {
		return nil
	}
	return c.asMirror(log).Discard(ctx, log.Name, btrlog.LogID(log.ID), r)
}

// link is the way from one cluster to another.
type link struct {
	from, to *side
	formats  []own.Format
	memory   *budget // for the objects on their way
	counters *counters
}

func openLink(ctx context.Context, from, to *btrlog.Client, formats []own.Format) (*link, error) {
	l := &link{formats: formats, memory: newBudget(), counters: new(counters)}
	var err error
	if l.from, err = openSide(ctx, from); err != nil {
		return nil, fmt.Errorf("the logs' home: %w", err)
	}
	if l.to, err = openSide(ctx, to); err != nil {
		return nil, fmt.Errorf("the cluster of the copies: %w", err)
	}
	if l.from.id == l.to.id {
		return nil, fmt.Errorf("%w: both sides are the cluster %s; copies need a cluster that began with an empty "+
			"bucket of its own", btrlog.ErrInvalid, l.from.id)
	}
	return l, nil
}
