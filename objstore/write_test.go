package objstore_test

import (
	"context"
	"errors"
	"testing"

	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/faulty"
	"github.com/btrlog/btrlog/objstore/memory"
)

// storeWith returns a store that holds the object "present", and that object's Info.
func storeWith(t *testing.T) (*faulty.Store, objstore.Info) {
	t.Helper()
	s := faulty.New(memory.New(memory.Options{}), faulty.Config{})
	info, err := s.Put(t.Context(), "present", []byte("old"), nil, objstore.Always())
	if err != nil {
		t.Fatal(err)
	}
	return s, info
}

func TestNoRefusalMakesAnAbsentObjectExist(t *testing.T) {
	for _, reply := range append(faulty.Refusals(), faulty.Replies()...) {
		s, _ := storeWith(t)
		s.Add(faulty.Rule{Ops: faulty.Puts, Fault: faulty.Refused, Reply: reply})
		_, created, err := objstore.Create(t.Context(), s, "absent", []byte("new"), nil)
		if created || err == nil || errors.Is(err, objstore.ErrPrecondition) {
			t.Errorf("%v: created is %v and the error %v; want a failure that is no failed condition",
				reply, created, err)
		}
	}
}

func TestWriteLooksAtTheObject(t *testing.T) {
	_, old := storeWith(t)
	for _, c := range []struct {
		name, key string
		cond      objstore.Condition
		want      error
	}{
		{"create of an absent object", "absent", objstore.IfAbsent(), objstore.ErrRefused},
		{"create of a present object", "present", objstore.IfAbsent(), objstore.ErrPrecondition},
		{"replacement of the current version", "present", objstore.IfMatch(old.ETag), objstore.ErrRefused},
		{"replacement of another version", "present", objstore.IfMatch("other"), objstore.ErrPrecondition},
		{"replacement of an absent object", "absent", objstore.IfMatch(old.ETag), objstore.ErrPrecondition},
		{"write without a condition", "present", objstore.Always(), objstore.ErrRefused},
	} {
		s, _ := storeWith(t)
		s.Add(faulty.Rule{Ops: faulty.Puts, Fault: faulty.Refused, Reply: faulty.Refusal(412)})
		_, err := objstore.Write(t.Context(), s, c.key, []byte("new"), nil, c.cond)
		if !errors.Is(err, c.want) || objstore.Retryable(err) == errors.Is(err, objstore.ErrPrecondition) {
			t.Errorf("%s: %v; want %v, and either a retry or a failed condition", c.name, err, c.want)
		}
		s.Add(faulty.Rule{Ops: faulty.Head, Fault: faulty.Unavailable})
		_, err = objstore.Write(t.Context(), s, c.key, []byte("new"), nil, c.cond)
		if !errors.Is(err, objstore.ErrUnknown) || objstore.Retryable(err) || errors.Is(err, objstore.ErrPrecondition) {
			t.Errorf("%s, while the object cannot be read: %v; want only an unknown outcome", c.name, err)
		}
	}
}

// confirming is a wrapper whose Put uses Write.
type confirming struct{ objstore.Store }

func (c confirming) Put(
	ctx context.Context, key string, body []byte, meta map[string]string, cond objstore.Condition,
) (objstore.Info, error) {
	return objstore.Write(ctx, c.Store, key, body, meta, cond)
}

func TestCreateDescribesTheObjectThatItSawOnce(t *testing.T) {
	s, old := storeWith(t)
	info, created, err := objstore.Create(t.Context(), confirming{s}, "present", []byte("longer"), nil)
	if err != nil || created || info.ETag != old.ETag || info.Size != old.Size {
		t.Errorf("got %+v, created %v, %v; want the existing object %+v", info, created, err, old)
	}
	if n := s.Requests(faulty.Head); n != 1 {
		t.Errorf("two layers looked at the object %d times, want once", n)
	}
}
