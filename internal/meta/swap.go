package meta

import (
	"context"
	"errors"

	"github.com/btrlog/btrlog/objstore"
)

// Versioned is a record as it was read or written, with the ETag that a compare-and-swap needs.
type Versioned[T any] struct {
	Record T
	ETag   string
}

// recordOf is the interface that swap requires of each record type.
type recordOf[T any] interface {
	*T
	// stamp sets the fields that change with every write.
	stamp(nonce string, c *Catalog, old *T)
	// follows returns an error if the record must not replace the old record. The old argument is
	// nil if the record is being created.
	follows(old *T) error
	encode() ([]byte, error)
	decode(body []byte) error
	limit() int64
}

// operation describes a Catalog call for error messages.
type operation struct {
	op, object string
	// replaces is set if the call almost always replaces the version that it reads first.
	replaces bool
	// urgent is set if appends or the healer wait for the call; see pace.
	urgent bool
}

func (w operation) err(kind, cause error) *Error {
	return &Error{Op: w.op, Object: w.object, Kind: kind, Err: cause}
}

// errGivenUp is the cause when a call without a deadline reaches maxAttempts.
var errGivenUp = errors.New("gave up after too many tries")

// load reads a record, retrying while the store is unavailable. ok is false if the record does not
// exist.
func load[T any, P recordOf[T]](
	ctx context.Context, c *Catalog, w operation, key string,
) (v Versioned[T], ok bool, err error) {
	var failure error
	for try := 1; ; try++ {
		read, err := c.readObject(ctx, key, P(&v.Record).limit())
		if err == nil {
			v.ETag = read.etag
			if err := P(&v.Record).decode(read.body); err != nil {
				kind := ErrCorrupt
				if errors.Is(err, ErrNewer) {
					kind = ErrNewer
				}
				return v, false, w.err(kind, keyed(key, err))
			}
			return v, true, nil
		}
		failure = lastFailure(ctx, failure, err)
		switch {
		case errors.Is(err, objstore.ErrNotFound):
			return v, false, nil
		case errors.Is(err, objstore.ErrDamaged), errors.Is(err, objstore.ErrTooLarge):
			return v, false, w.err(ErrCorrupt, err)
		case c.scans && isDenial(err):
			return v, false, c.explainDenial(ctx, w, err)
		case !objstore.Retryable(err) || ctx.Err() != nil || try == maxAttempts:
			return v, false, w.err(ErrUnavailable, failure)
		}
		if c.pause(ctx, try) != nil {
			return v, false, w.err(ErrUnavailable, err)
		}
	}
}

// swap is the only function that changes a record (ME1). It reads the record, calls the change
// function, and writes the result conditionally. After a conflict or an unknown outcome, it starts
// over. If cur is not nil, swap starts from that version and skips the first read. Without an
// ETag, cur says that there was no record.
//
// The change function receives the current record, or nil if there is none, and may be called many
// times. It returns nil if no write is needed. An earlier attempt may have succeeded unnoticed, so
// the function must recognise its own result.
func swap[T any, P recordOf[T]](ctx context.Context, c *Catalog, w operation, key string, cur *Versioned[T],
	change func(old *T) (*T, error)) (Versioned[T], error) {

	unknown := false // an earlier attempt may have been applied, or may still be
	refused := false // the last attempt got a 412, and the record has not been reread yet
	fail := func(cause error) (Versioned[T], error) {
		kind := ErrUnavailable
		if unknown || refused {
			kind = ErrUnknown
		}
		return Versioned[T]{}, w.err(kind, cause)
	}
	var old Versioned[T]
	have, exists, given := cur != nil, cur != nil && cur.ETag != "", cur != nil
	if have {
		old = *cur
	}
	peek := w.replaces && !given
	for attempts := (pace{urgent: w.urgent && c.cfg.Polls}); ; {
		if !have {
			var err error
			read := ctx
			if peek {
				read = objstore.Replacing(ctx)
			}
			if old, exists, err = load[T, P](read, c, w, key); err != nil {
				if errors.Is(err, ErrUnavailable) {
					return fail(err)
				}
				return Versioned[T]{}, err
			}
			have, given = true, false
		}
		var base *T
		if exists {
			base = &old.Record
		}
		next, err := change(base)
		if err != nil && given || peek && exists && (err != nil || next == nil) {
			// The caller's cached version may be stale, and a version read with objstore.Replacing
			// may not be durable. Reread the record before returning a result based on either.
			have, given, peek = false, false, false
			continue
		}
		peek = false
		if err != nil {
			return Versioned[T]{}, err
		}
		if next == nil {
			return old, nil
		}
		refused = false // the reread showed that the change is still needed
		put, err := writeOnce[T, P](ctx, c, w, key, base, old.ETag, next)
		switch {
		case err == nil:
			return put, nil
		case errors.Is(err, objstore.ErrPrecondition):
			have, refused = false, true // reread (ME3): the conflict may be with our own earlier attempt
		case errors.Is(err, objstore.ErrUnknown):
			have, unknown = false, true
		case objstore.Retryable(err):
			// The write was not applied, and the error implies nothing about the record (R14).
			// Retry against the same version.
		case errors.Is(err, objstore.ErrDamaged):
			return Versioned[T]{}, w.err(ErrCorrupt, err)
		default:
			var mine *Error
			if errors.As(err, &mine) {
				return Versioned[T]{}, err
			}
			return fail(err)
		}
		if ctx.Err() != nil {
			return fail(err)
		}
		step := attempts.failed(err)
		if attempts.tries == maxAttempts {
			return fail(errors.Join(errGivenUp, err))
		}
		if step > 0 && c.pause(ctx, step) != nil {
			return fail(err)
		}
	}
}

// writeOnce makes one conditional write. It returns an *Error if the record is invalid, and passes
// the store's errors through.
func writeOnce[T any, P recordOf[T]](
	ctx context.Context, c *Catalog, w operation, key string, base *T, etag string, next *T,
) (Versioned[T], error) {
	p := P(next)
	p.stamp(c.Nonce(), c, base) // ME2
	if err := p.follows(base); err != nil {
		return Versioned[T]{}, w.err(ErrInvalid, err)
	}
	body, err := p.encode()
	if err != nil {
		return Versioned[T]{}, w.err(ErrInvalid, err)
	}
	if int64(len(body)) > p.limit() {
		return Versioned[T]{}, w.err(ErrInvalid, errTooLong(len(body), p.limit()))
	}
	cond := objstore.IfAbsent()
	if base != nil {
		cond = objstore.IfMatch(etag)
		c.swaps.Add(1)
	} else {
		c.creates.Add(1)
	}
	info, err := objstore.Write(ctx, c.store, key, body, nil, cond)
	if err != nil {
		return Versioned[T]{}, err
	}
	return Versioned[T]{*next, info.ETag}, nil
}
