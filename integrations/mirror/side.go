package mirror

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/httpstore"
	"github.com/btrlog/btrlog/own"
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
	formats []own.Format

	id   string
	home string // tells a writer in the other cluster where to go

	cache memberCache
	clock storeClock
}

func openSide(ctx context.Context, client *btrlog.Client, formats []own.Format) (*side, error) {
	c := &side{client: client.As(btrlog.Mark{}).AcceptingLag(), formats: formats}
	c.cache.turn = make(slots, 1)
	c.clock.turn = make(slots, 1)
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
	c.catalog = c.catalog.ForScans()

	if c.id, err = c.loadID(ctx); err != nil {
		return nil, err
	}
	name, err := limited(ctx, c.catalog.ClusterName)
	if err != nil {
		return nil, err
	}
	nodes, err := client.Nodes(ctx)
	if err != nil {
		return nil, err
	}
	c.home = describe(c.id, name, nodes)
	return c, nil
}

func (c *side) loadID(ctx context.Context) (string, error) {
	record, err := limited(ctx, c.catalog.LoadCluster)
	return fmt.Sprintf("%016x", uint64(record.ID)), err
}

// verifyID returns ErrOtherCluster if the bucket is no longer the one that the side was opened on.
func (c *side) verifyID(ctx context.Context) error {
	id, err := c.loadID(ctx)
	if errors.Is(err, httpstore.ErrOtherCluster) {
		return fmt.Errorf("%w: %w", ErrOtherCluster, err)
	}
	if err == nil && id != c.id {
		return fmt.Errorf("%w: the cluster %s has taken the place of %s", ErrOtherCluster, id, c.home)
	}
	return err
}

// describe returns a cluster in words. Roles and reports store those, and isCalled reads them.
func describe(id, name string, nodes []btrlog.NodeInfo) string {
	var addresses []string
	for _, n := range nodes {
		// A role has room for few addresses, and a host's name may be long.
		usable := n.State == string(meta.Active) && !n.Failed && len(n.UDP) <= 128
		if usable && len(addresses) < homeNodes {
			addresses = append(addresses, n.UDP)
		}
	}
	if name == "" {
		return fmt.Sprintf("the cluster %s (nodes %s)", id, strings.Join(addresses, ","))
	}
	return fmt.Sprintf("the cluster %s (id %s, nodes %s)", name, id, strings.Join(addresses, ","))
}

// descriptions has all the words in which roles and reports describe clusters, by their ids. Those
// differ for one cluster if it has got a name or other nodes.
type descriptions map[string][]string

func (d descriptions) add(id, description string) {
	if id != "" && !slices.Contains(d[id], description) {
		d[id] = append(d[id], description)
	}
}

// called returns the ids of the clusters that any of the words stands for.
func (d descriptions) called(words []string) (ids []string) {
	for id, all := range d {
		if slices.ContainsFunc(all, func(description string) bool { return isCalled(description, words) }) {
			ids = append(ids, id)
		}
	}
	return ids
}

// isCalled reports whether any of the words is the id, the name or an address in a description.
func isCalled(description string, words []string) bool {
	name, rest, _ := strings.Cut(strings.TrimPrefix(description, "the cluster "), " (")
	id, _, _ := strings.Cut(rest, "nodes ")
	id = strings.TrimSuffix(strings.TrimPrefix(id, "id "), ", ")
	known := append(addressesIn(description), id, name)
	return slices.ContainsFunc(words, func(word string) bool { return word != "" && slices.Contains(known, word) })
}

// addressesIn returns those of the nodes in a description.
func addressesIn(description string) []string {
	_, details, _ := strings.Cut(strings.TrimSuffix(description, ")"), " (")
	_, addresses, _ := strings.Cut(details, "nodes ")
	return strings.FieldsFunc(addresses, func(r rune) bool { return r == ',' })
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

// limitedStep is limited for a call without a result.
func limitedStep(ctx context.Context, call func(context.Context) error) error {
	_, err := limited(ctx, func(ctx context.Context) (struct{}, error) { return struct{}{}, call(ctx) })
	return err
}

// asClientError gives an error of a catalog or a store the kind that a client's error would have.
func asClientError(err error) error {
	var kind error
	switch {
	case err == nil, errors.As(err, new(*btrlog.Error)):
		return err
	case errors.Is(err, meta.ErrUnreadable): // neither an outage nor the fault of the credentials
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

func (c *side) deletionOf(ctx context.Context, id protocol.LogID) (meta.Deletion, error) {
	return limited(ctx, func(ctx context.Context) (meta.Deletion, error) { return c.catalog.DeletionOf(ctx, id) })
}

// isGone reports whether a log was deleted since it was listed.
func isGone(err error) bool { return errors.Is(err, btrlog.ErrNotFound) }

// openReader returns a reader of the very log that the caller has seen.
func (c *side) openReader(ctx context.Context, seen *meta.LogRecord) (*btrlog.Reader, error) {
	reader, err := c.client.OpenReader(ctx, seen.Name)
	if isGone(err) || err == nil && reader.ID() != btrlog.LogID(seen.ID) {
		return nil, fmt.Errorf("%w: log %s was deleted meanwhile", btrlog.ErrFenced, seen.Name)
	}
	return reader, err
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
	o := btrlog.WriterOptions{NoAppends: true, Log: btrlog.LogID(seen.ID)}
	w, err := c.asMirror(seen).OpenWriter(ctx, seen.Name, o)
	if errors.Is(err, btrlog.ErrReplaced) {
		err = fmt.Errorf("%w: log %s was deleted, and %w", btrlog.ErrFenced, seen.Name, btrlog.ErrReplaced)
	}
	if err != nil {
		return meta.Log{}, 0, err
	}

	opened := w.Info()
	_ = w.Close(ctx) // it has no records

	// The end is still the log's only if nobody has opened it since, which the epoch shows.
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

// sealDeleted is seal for a log that the other cluster has deleted as its newer home. The log is
// marked as an orphan, so that no client or promotion takes it for a living one.
func (c *side) sealDeleted(
	ctx context.Context, seen *meta.LogRecord, home *side, deletion meta.Deletion,
) (meta.Log, error) {
	role := seen.Role
	role.Kind = meta.Sealed
	role.Orphan = true
	role.Term = max(role.Term, deletion.Term())
	role.Cluster = home.id
	role.Home = home.home

	// A promotion may yet take the log back, and must skip the LSNs of the deleted one (MR10).
	if deletion.Tombstone != nil {
		role.Next = max(role.Next, deletion.Tombstone.History.Last().Start)
	} else {
		role.Next = max(role.Next, 1) + protocol.LSN(role.Term-seen.Role.Term)*promotionSkip
	}
	return c.setRole(ctx, seen, role)
}

// copyRole returns the role of a copy whose original is in this cluster.
func (c *side) copyRole(original *meta.LogRecord) meta.Role {
	return meta.Role{Kind: meta.Copy, Term: original.Role.Term, Next: original.Role.Next, Cluster: c.id, Home: c.home}
}

// trim moves the trim point of a read-only log behind the given record, unless a hold forbids it.
func (c *side) trim(ctx context.Context, log *meta.LogRecord, last protocol.Mark) (meta.Log, error) {
	return c.trimDespite(ctx, log, last, 0)
}

func (c *side) trimDespite(
	ctx context.Context, log *meta.LogRecord, last protocol.Mark, lifted meta.Checks,
) (meta.Log, error) {
	saved := last
	if !log.Options.Positions {
		saved = protocol.Mark{}
	}
	d := meta.Destruction{Name: log.Name, ID: log.ID, Kind: meta.MirrorKind(log.Role.Term), Through: last.LSN,
		Despite: lifted}
	return limited(ctx, func(ctx context.Context) (meta.Log, error) { return c.catalog.TrimAsDecided(ctx, d, saved) })
}

// discard records a range of a read-only log as lost.
func (c *side) discard(ctx context.Context, log *meta.LogRecord, lost protocol.Lost) error {
	from := max(lost.From, log.TrimBefore)
	r := btrlog.LostRange{From: btrlog.LSN(from), To: btrlog.LSN(lost.To), Skipped: lost.Skipped}
	if r.From > r.To {
		return nil
	}
	return c.asMirror(log).DiscardLog(ctx, btrlog.LogInfo{Name: log.Name, ID: btrlog.LogID(log.ID)}, r, btrlog.Terms{})
}

func (c *side) checkRights(ctx context.Context, name string, rights btrlog.Rights) error {
	if err := c.client.CheckRights(ctx, name, rights); err != nil {
		return fmt.Errorf("%s: %w", c.home, err)
	}
	return nil
}

// holdsThrough names the holds that keep any record up to the given one.
func holdsThrough(log *meta.LogRecord, last protocol.LSN) string {
	var names []string
	for _, h := range log.Holds {
		if h.From <= last {
			names = append(names, h.Name)
		}
	}
	return strings.Join(names, ",")
}

// endOf returns where fence would find the end of a log at the earliest and at the latest. The two
// differ if its writer has died during an append. It fences nobody.
func (c *side) endOf(ctx context.Context, log *meta.LogRecord) (least, most protocol.LSN, _ error) {
	reader, err := c.openReader(ctx, log)
	if err != nil {
		return 0, 0, err
	}
	tail, err := own.Tail(ctx, reader)
	var undecided *btrlog.Error
	if errors.Is(err, btrlog.ErrUndecided) && errors.As(err, &undecided) {
		return protocol.LSN(max(undecided.From, 1) - 1), protocol.LSN(undecided.To), nil
	}
	end := max(protocol.LSN(tail), log.TrimBefore-1)
	return end, end, err
}
