package read

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/btrlog/btrlog/internal/client/failure"
	"github.com/btrlog/btrlog/internal/meta"
	"github.com/btrlog/btrlog/internal/meta/pairs"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
)

// A copy reads like its original, so its end would pass for the end of the log. This file lets it
// do so only while a mirror vouches for it, by the same rules as the mirror's status.

// Lag says what a read does that relies on the end of a copy.
type Lag bool

// The choices of Lag.
const (
	RefuseLag Lag = false // fail unless the copy is following, and not far behind
	AcceptLag Lag = true
)

// vouchedFor is how long a reader goes by one verdict, which costs several requests.
const vouchedFor = time.Second

// verdict says that a copy with a role was in order at a time.
type verdict struct {
	role meta.Role
	at   time.Time
}

// End implements btrlog.Reader.Tail.
func (r *Reader) End(ctx context.Context, lag Lag) (protocol.LSN, error) {
	tail, err := r.Tail(ctx)
	if lag == AcceptLag || err != nil && !errors.Is(err, failure.ErrUndecided) {
		return tail, err
	}
	// A caller may make do with the records before an undecided end, so that is checked too.
	if stale := r.checkCopy(ctx, "tail", err); stale != nil {
		return 0, stale
	}
	if err == nil && r.vouched.Load() != nil { // the verdict is about the end that the check has found
		tail = max(tail, r.Committed())
	}
	return tail, err
}

// checkCopy returns nil if the log is at home here, or is a copy that may stand in for it. The
// caller has just asked for the tail, with the given result.
func (r *Reader) checkCopy(ctx context.Context, op string, undecided error) error {
	log, _ := r.Metadata()
	if log.Role.Kind == meta.Writable {
		return nil
	}
	if v := r.vouched.Load(); v != nil && v.role == log.Role && time.Since(v.at) < vouchedFor {
		return nil
	}
	if undecided != nil { // the wait for a decision has used up the caller's time
		ctx = context.WithoutCancel(ctx)
	}
	ctx, done := r.client.CallContext(ctx)
	defer done()

	pair := &pairs.Pair{Copy: pairs.Side{Cluster: r.client.ClusterID(), Log: log}}
	if err := r.readClaim(ctx, pair); err != nil {
		return r.client.Finish(op, r.name, err)
	}
	if err := r.readEnd(ctx, op, pair, undecided); err != nil {
		return r.client.Finish(op, r.name, err)
	}
	if why := whyStale(pair); why != "" {
		// SQLite cuts a message short, so the way on comes before the details.
		way := "accept the lag with --accept-lag, accept_lag or Config.AcceptLag"
		if !log.Role.Orphan {
			way = "read the log in its home, or " + way
		}
		return &failure.Error{Kind: failure.ErrUnavailable, Op: op, Log: r.name, Retryable: log.Role.Kind != meta.Copy,
			Err: fmt.Errorf("%w; %s; %s", failure.ErrStaleCopy, way, why)}
	}
	r.vouched.Store(&verdict{role: log.Role, at: pair.Now})
	return nil
}

// readClaim fills in the copy's note, and what the mirrors say about it.
func (r *Reader) readClaim(ctx context.Context, pair *pairs.Pair) error {
	note, err := r.client.Catalog.LoadCopyNote(ctx, r.id)
	if err != nil {
		return err
	}
	reports, err := r.readReports(ctx)
	hidden := errors.Is(err, objstore.ErrDenied)
	if err != nil && !hidden {
		return err
	}
	reports = slices.DeleteFunc(reports, func(m meta.MirrorReport) bool { return !pairs.IsFor(&m, pair.Copy.Cluster) })

	clock, undated := r.client.StoreClock(ctx)
	note.ToLocal(clock)
	for i := range reports {
		reports[i].ToLocal(clock)
	}
	pair.Note = &note
	pair.Now = time.Now()
	pair.Claim = pairs.BestClaim(reports, pair.Copy.Log, pair.Now)
	pair.Claim.Hidden = hidden
	pair.Claim.Undated = undated != nil
	return nil
}

// readReports needs only the right to read the copy, if the nodes make excerpts.
func (r *Reader) readReports(ctx context.Context) ([]meta.MirrorReport, error) {
	if r.client.Credentials != nil && len(r.client.Config.Nodes) > 0 {
		reports, err := r.client.Catalog.LoadExcerpts(ctx, r.id)
		if !errors.Is(err, meta.ErrNotFound) {
			return reports, err
		}
	}
	return r.client.Catalog.MirrorReports(ctx)
}

// readEnd comes after readClaim, so that a true claim cannot be ahead of the end.
func (r *Reader) readEnd(ctx context.Context, op string, pair *pairs.Pair, undecided error) (err error) {
	var doubt *failure.Error
	switch {
	case r.archiveOnly: // its user knows that the archive ends early
		pair.Copy.End = protocol.MaxLSN
	case errors.As(undecided, &doubt):
		pair.Copy.End = doubt.To
	default:
		pair.Copy.End, err = r.tail(ctx, op)
	}
	pair.Copy.End = max(pair.Copy.End, pair.Copy.Log.TrimBefore-1)
	pair.Copy.HasEnd = err == nil
	return err
}

// whyStale returns "" for a copy that may stand in for its original.
func whyStale(pair *pairs.Pair) string {
	log := pair.Copy.Log
	home := cmp.Or(log.Role.Home, "another cluster")
	cause := pairs.Classify(pair)
	switch {
	case log.Role.Orphan:
		return "it was deleted in its home, " + home
	case cause.State() != pairs.Following:
		places := pairs.Places{Source: home, Target: "this cluster", Home: "another cluster", Kind: log.Mark.Kind}
		return fmt.Sprintf("it is %s: %s; its home is %s", cause.State(), cause.Advice(places), home)
	}
	covered, _ := pair.Covered()
	if lag := pairs.Lag(pair.Claim.Report, covered, pair.Now); lag > pairs.TolerableLag {
		return fmt.Sprintf("it is %v behind its home, %s", lag.Round(time.Second), home)
	}
	return ""
}
