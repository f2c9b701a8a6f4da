package faulty

import (
	"context"
	"errors"
	"io"
	"slices"
	"sync"

	"github.com/btrlog/btrlog/objstore"
)

// Refusals returns the replies of a policy, a quota or a gateway that turns requests away, one for
// each status. Unlike [Replies], they include those that look like a statement about the object.
func Refusals() []Reply { return slices.Clone(refusals) }

var refusals = []Reply{
	{Cloud: "s3", Status: 400, Code: "XMinioAdminBucketQuotaExceeded"},
	{Cloud: "s3", Status: 403, Code: "AccessDenied"},
	{Cloud: "gateway", Status: 404},
	{Cloud: "gcs", Status: 409, Code: "conflict"},
	{Cloud: "gcs", Status: 412, Code: "conditionNotMet"},
	{Cloud: "gcs", Status: 429, Code: "rateLimitExceeded"},
	{Cloud: "gateway", Status: 503},
}

// Refusal returns the one of [Refusals] that has this status. For any other status, it returns a
// gateway's reply.
func Refusal(status int) Reply {
	for _, r := range refusals {
		if r.Status == status {
			return r
		}
	}
	return Reply{Cloud: "gateway", Status: status}
}

// Presence limits a Rule to the requests whose object is in a certain state.
type Presence uint8

// The states of an object. A List has no object, and matches only AbsentOrPresent.
const (
	AbsentOrPresent Presence = iota
	Absent
	Present
)

// presence returns the state of a request's object. It asks the inner store only if a rule cares.
func (s *Store) presence(ctx context.Context, op Op, key string) Presence {
	s.mu.Lock()
	cares := slices.ContainsFunc(s.rules, func(r *Rule) bool { return r.While != AbsentOrPresent && r.covers(op, key) })
	s.mu.Unlock()
	if !cares || op == List {
		return AbsentOrPresent
	}
	if _, err := s.inner.Head(ctx, key); errors.Is(err, objstore.ErrNotFound) {
		return Absent
	}
	return Present
}

// stalled waits for the rest of a reply that never comes, and returns an error of the given kind.
func (s *Store) stalled(ctx context.Context, op Op, name, key string, kind error, closed <-chan struct{}) error {
	cause := errInjected
	if s.stall != nil {
		s.stall(ctx, op, key)
	} else {
		select {
		case <-ctx.Done():
			cause = errors.Join(errInjected, ctx.Err())
		case <-closed:
		}
	}
	return &objstore.Error{Store: s.String(), Op: name, Key: key, Kind: kind, Err: cause}
}

// stalledReader delivers some bytes of a body, and then stalls.
type stalledReader struct {
	io.ReadCloser
	left   int64
	stall  func(closed <-chan struct{}) error
	closed chan struct{}
	once   sync.Once
}

func (r *stalledReader) Read(p []byte) (int, error) {
	if r.left <= 0 {
		return 0, r.stall(r.closed)
	}
	n, err := r.ReadCloser.Read(p[:min(int64(len(p)), r.left)])
	r.left -= int64(n)
	return n, err
}

func (r *stalledReader) Close() error {
	r.once.Do(func() { close(r.closed) })
	return r.ReadCloser.Close()
}
