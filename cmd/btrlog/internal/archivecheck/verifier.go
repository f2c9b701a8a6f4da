// Package archivecheck compares a log's archive with what the nodes report, and checks the objects
// beside the log. It knows nothing of flags or output; those belong to 'btrlog archive verify'.
package archivecheck

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/archive"
	"github.com/btrlog/btrlog/internal/base/timelimit"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/own"
)

// Verdict is the result of the check of one log.
type Verdict struct {
	Log            string     `json:"log"`
	ID             string     `json:"log_id"`
	Sound          bool       `json:"sound"`
	Copies         int        `json:"copies"`
	Bytes          int64      `json:"bytes"`                 // stored size
	Plain          int64      `json:"plain_bytes,omitempty"` // uncompressed size; only with --deep
	First          btrlog.LSN `json:"first"`                 // first LSN that must be archived
	Through        btrlog.LSN `json:"through"`               // last LSN that must be archived
	Missing        []LSNs     `json:"missing"`
	Pending        []LSNs     `json:"not_archived_yet"` // stored on a node and waiting to be archived
	Unknown        []LSNs     `json:"unknown"`          // missing or pending; the silent nodes would know
	Silent         []string   `json:"silent"`           // nodes that cause Unknown, each with the reason
	Damaged        []string   `json:"damaged"`
	Foreign        []string   `json:"foreign"` // unrecognized keys under the log's prefix
	Duplicates     int        `json:"doubles"`
	DuplicateBytes int64      `json:"doubled_bytes"`
	Replaced       int        `json:"replaced"`        // in packs that were merged and will be deleted
	Read           bool       `json:"read"`            // every byte was read
	Error          string     `json:"error,omitempty"` // why the check could not run; Sound is then false
	// Objects is the state of the objects beside the log, if it has any.
	Objects string `json:"objects,omitempty"`
	// ObjectsSkipped means that those objects were not checked. Objects then says why.
	ObjectsSkipped bool `json:"-"`
}

// LSNs is an inclusive range of LSNs.
type LSNs struct {
	From btrlog.LSN `json:"from"`
	To   btrlog.LSN `json:"to"`
}

// Archives returns the archive in which to look at one log.
type Archives func(protocol.LogID) (*archive.Archive, error)

// Config configures a Verifier.
type Config struct {
	Client *btrlog.Client
	// Open opens the archives in the given store, which wraps that of Client.
	Open func(objstore.Store) Archives
	// Ask queries the nodes. It is nil if the credentials do not allow that.
	Ask func(context.Context) (Nodes, error)
	// Formats are those of the objects beside logs.
	Formats []own.Format
	// Deep makes the check read every byte.
	Deep bool
	// Progress is told of each range that a deep check has read.
	Progress func(records, bytes int64)
	// ListTimeout limits each listing that finds out whether a folder of objects is in use.
	ListTimeout time.Duration
}

// Verifier checks the archive against the nodes' reports. It can check several logs at once.
type Verifier struct {
	cfg     Config
	open    Archives
	doubts  doubts
	objects objectChecker

	cluster  atomic.Pointer[Nodes] // the latest report; never modified
	begun    atomic.Int64          // number of queries begun
	asking   sync.Mutex            // held during a query, because replies can be large
	answered int64                 // number of the query that produced cluster; guarded by asking
}

// New returns a Verifier. It needs a first result of cfg.Ask, so that every record that the nodes
// report as archived predates the listings.
func New(cfg Config, first Nodes) *Verifier {
	x := &Verifier{cfg: cfg}
	x.objects = objectChecker{client: cfg.Client, deep: cfg.Deep, formats: cfg.Formats, listTimeout: cfg.ListTimeout}
	x.doubts.Store, _ = cfg.Client.ObjectStore()
	x.open = cfg.Open(&x.doubts)
	x.cluster.Store(&first)
	return x
}

// Check checks a log's records and the objects beside it. It may replace *info with newer metadata.
func (x *Verifier) Check(ctx context.Context, info *btrlog.LogInfo) (*Verdict, error) {
	v, err := x.log(ctx, info)
	if err != nil {
		return nil, err
	}
	return v, x.objects.check(ctx, *info, v)
}

// refresh ensures that x.cluster comes from a query that began after the call. With an older
// report, records committed in between would count as missing. Concurrent calls share a query.
func (x *Verifier) refresh(ctx context.Context) error {
	if x.cfg.Ask == nil {
		return nil
	}
	defer timelimit.Pause(ctx)() // these requests have their own timeouts
	before := x.begun.Load()
	x.asking.Lock()
	defer x.asking.Unlock()
	if x.answered > before {
		return nil
	}
	query := x.begun.Add(1)
	nodes, err := x.cfg.Ask(ctx)
	if err != nil {
		return err
	}
	x.cluster.Store(&nodes)
	x.answered = query
	return nil
}

// verifyTries limits how often a log is listed again because a listed object has disappeared.
const verifyTries = 5

// log checks one log. It retries to rule out two races with a running cluster.
//
// First, an object may be merged, trimmed or replaced after the listing. A vanished object counts
// as damage only if a new listing still shows it.
//
// Second, records may be committed and archived out of order after the nodes were queried. A gap
// among those records counts as missing only if a second query does not find them either.
func (x *Verifier) log(ctx context.Context, info *btrlog.LogInfo) (*Verdict, error) {
	read := make(map[string]readResult)
	through := protocol.LSN(0)
	for try := 1; ; try++ {
		v, l, err := x.listed(ctx, info, through, read)
		if err != nil || try == verifyTries {
			return v, err
		}
		switch {
		case l.young && through == 0:
			// All LSNs up to here are committed before the second query, so its replies cover them.
			through = protocol.LSN(v.Through)
			if err := x.refresh(ctx); err != nil {
				return nil, err
			}
		case !l.gone:
			return v, nil
		}
	}
}

// readResult caches the result of reading one archived range.
type readResult struct {
	found error
	plain int64
}

// staleness holds the reasons why a verdict may be out of date.
type staleness struct {
	gone  bool // a listed object was gone when it was read
	young bool // a gap is newer than the nodes' reports
}

// listed checks one listing of the archive up to the LSN through. If through is 0, the check
// extends to the highest LSN known to be archived.
func (x *Verifier) listed(
	ctx context.Context, info *btrlog.LogInfo, through protocol.LSN, read map[string]readResult,
) (v *Verdict, l staleness, err error) {
	// Take the report before the listing. A later one could name records that the listing lacks.
	cluster := *x.cluster.Load()
	a, err := x.open(protocol.LogID(info.ID))
	if err != nil {
		return nil, l, err
	}
	c, err := a.Contents(ctx, protocol.LogID(info.ID))
	if err != nil {
		return nil, l, err
	}
	if err := x.doubts.checkReadable(ctx, c, protocol.LSN(info.TrimBefore)); err != nil {
		return nil, l, err
	}
	if through == 0 {
		through = max(c.Through(), archivedThrough(cluster, info))
	}
	var h holes
	if gaps := Gaps(c, info, through); len(gaps) > 0 {
		// Read the metadata again, because a recent trim may explain the gaps. Detecting void
		// copies also requires every epoch that began before the nodes were queried.
		now, err := x.cfg.Client.Info(ctx, info.Name)
		if err != nil {
			return nil, l, err
		}
		if now.ID != info.ID {
			return nil, l, errors.New("it was deleted and created again during the check; run the command again")
		}
		*info = now
		h = explain(cluster, info, Gaps(c, info, through))
		l.young = h.young
		if x.cfg.Ask == nil {
			h.silent = []string{"asking the nodes needs the monitor operation"}
		}
	}
	v = &Verdict{
		Log:     info.Name,
		ID:      protocol.LogID(info.ID).String(),
		Copies:  len(c.Stored),
		First:   max(info.TrimBefore, 1),
		Through: btrlog.LSN(through),
		Missing: lsnsOf(h.missing),
		Pending: lsnsOf(h.pending),
		Unknown: lsnsOf(h.unknown),
		Silent:  []string{},
		Damaged: slices.Clone(c.Broken),
		Foreign: c.Foreign,
		Read:    x.cfg.Deep,
	}
	if len(h.unknown) > 0 {
		v.Silent = h.silent
	}
	for i := range c.Stored {
		s := &c.Stored[i]
		v.Bytes += s.Size
		if s.Duplicate {
			v.Duplicates++
			v.DuplicateBytes += s.Size
		}
		if s.Replaced {
			v.Replaced++
		}
		if !x.cfg.Deep {
			continue
		}
		at := fmt.Sprintf("%s at %d", s.Name, s.Offset)
		r, ok := read[at]
		if !ok || errors.Is(r.found, objstore.ErrNotFound) {
			r.found = a.Verify(ctx, s)
			r.plain = s.Content
			read[at] = r
			x.cfg.Progress(int64(s.Key.Last-s.Key.First)+1, s.Size)
		}
		found := r.found
		v.Plain += r.plain
		l.gone = l.gone || errors.Is(found, objstore.ErrNotFound)
		switch {
		case errors.Is(found, archive.ErrDamaged), errors.Is(found, archive.ErrTooNew):
			v.Damaged = append(v.Damaged, found.Error())
		case found != nil:
			return nil, l, found
		}
	}
	v.Sound = len(v.Missing)+len(v.Unknown)+len(v.Damaged) == 0
	return v, l, nil
}

func lsnsOf(ranges []protocol.Range) []LSNs {
	out := make([]LSNs, 0, len(ranges))
	for _, r := range ranges {
		out = append(out, LSNs{btrlog.LSN(r.From), btrlog.LSN(r.To)})
	}
	return out
}

// Gaps returns the ranges up to through that the archive lacks, and that are neither trimmed nor
// declared lost.
func Gaps(c *archive.Contents, info *btrlog.LogInfo, through protocol.LSN) []protocol.Range {
	var lost protocol.LostRanges
	for _, l := range info.Lost {
		lost = append(lost,
			protocol.Lost{From: protocol.LSN(l.From), To: protocol.LSN(l.To), Epoch: protocol.Epoch(l.Epoch)})
	}
	return c.Missing(max(protocol.LSN(info.TrimBefore), 1), through, lost)
}
