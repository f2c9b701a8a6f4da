package objstore

import (
	"context"
	"errors"
	"fmt"
)

// A store's word that a condition failed is not proof. Google Cloud Storage gives the same status
// and reason when a bucket's policy forbids an upload, and a gateway may do so for causes of its
// own. A caller that took such a reply for "the object exists" would drop its only copy. This file
// is the one place that decides what a refused write means: it looks at the object.

// ErrRefused is the cause of an ErrUnavailable from [Write]. The store said that the condition
// failed, but the object shows that it holds. Retry with backoff, and tell the operator if it
// lasts.
var ErrRefused = errors.New("the store refused the write although its condition holds; " +
	"check the bucket's policies, such as those for encryption and retention")

// Seen is the cause of an ErrPrecondition that a look at the object has confirmed.
type Seen struct {
	Exists bool
	Info   Info // of the object, if it exists
}

func (s *Seen) Error() string {
	if !s.Exists {
		return "the object does not exist"
	}
	return fmt.Sprintf("the object exists with ETag %s", s.Info.ETag)
}

// Write is like s.Put, but believes a failed condition only after it has seen the object. That
// costs one Head for each refused write. Use Write or [Create] for every conditional write.
//
// After a refusal, the error is one of these:
//
//   - ErrPrecondition, caused by a *[Seen]: the condition really does not hold.
//   - ErrUnavailable, caused by [ErrRefused]: it holds, so the refusal had another reason.
//   - ErrDamaged: the object exists but is corrupt, so it replaces no other copy.
//   - ErrUnknown: the object could not be read, so nothing is known about it.
func Write(
	ctx context.Context, s Store, key string, body []byte, meta map[string]string, cond Condition,
) (Info, error) {
	info, err := s.Put(ctx, key, body, meta, cond)
	if kindOf(err) != ErrPrecondition || seenIn(err) != nil {
		return info, err
	}
	return Info{}, explainRefusal(ctx, s, key, cond, err)
}

// Create writes an object unless it exists. If the error is nil, the object is in the store: either
// Create wrote it, or Create has seen it there. The Info describes the stored object in both cases.
// Create does not compare an existing object with body. Its errors are those of [Write], except
// ErrPrecondition.
func Create(
	ctx context.Context, s Store, key string, body []byte, meta map[string]string,
) (info Info, created bool, err error) {
	info, err = Write(ctx, s, key, body, meta, IfAbsent())
	if seen := seenIn(err); seen != nil && seen.Exists {
		return seen.Info, false, nil
	}
	return info, err == nil, err
}

// seenIn returns the confirmation in an error of Write, or nil. A wrapper's Put may use Write, and
// its caller then need not look at the object again.
func seenIn(err error) *Seen {
	var seen *Seen
	if kindOf(err) == ErrPrecondition && errors.As(err, &seen) {
		return seen
	}
	return nil
}

// explainRefusal looks at the object and returns the error for a refused write. The errors of the
// two requests go into the result as text only, so that errors.Is cannot match their kinds.
func explainRefusal(ctx context.Context, s Store, key string, cond Condition, refusal error) error {
	result := &Error{Store: s.String(), Op: "put", Key: key}
	info, err := s.Head(ctx, key)
	exists := err == nil
	switch {
	case kindOf(err) == ErrDamaged:
		return err
	case !exists && kindOf(err) != ErrNotFound:
		// Even "not applied" is uncertain: a hidden retry may have met its own first attempt.
		result.Kind = ErrUnknown
		result.Err = fmt.Errorf("the store refused the write%s, and the object cannot be checked: %v",
			reasonOf(refusal), err)
		if ctx.Err() != nil {
			result.Err = fmt.Errorf("%w: %w", result.Err, ctx.Err())
		}
	case cond.Holds(exists, info.ETag):
		result.Kind = ErrUnavailable
		result.Err = fmt.Errorf("%w%s", ErrRefused, reasonOf(refusal))
	default:
		result.Kind = ErrPrecondition
		result.Err = &Seen{Exists: exists, Info: info}
	}
	return result
}

// reasonOf returns the store's own words for a refusal, in brackets, or "" if it gave none.
func reasonOf(refusal error) string {
	var e *Error
	if !errors.As(refusal, &e) || e.Err == nil {
		return ""
	}
	return fmt.Sprintf(" (%v)", e.Err)
}
