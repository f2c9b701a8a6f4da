package archive

import (
	"context"
	"errors"
	"io"
	"iter"
	"testing"

	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/objstore/faulty"
	"github.com/btrlog/btrlog/objstore/memory"
)

// readers returns the reads on whose result records are given up, trimmed or reported as damaged.
// Each says whether it found the records 1 to 10 of testLog.
func readers(ctx context.Context, a *Archive) map[string]func() (bool, error) {
	return map[string]func() (bool, error){
		"read": func() (bool, error) {
			_, err := a.Reader(testLog).Read(ctx, 10, Watermark{}, nil)
			return err == nil, err
		},
		"list": func() (bool, error) {
			objects, err := a.ListGenuine(ctx, testLog, 0)
			return len(objects) == 1, err
		},
		"verify": func() (bool, error) {
			c, err := a.Contents(ctx, testLog)
			if err != nil || len(c.Stored) != 1 {
				return false, err
			}
			err = a.Verify(ctx, &c.Stored[0])
			return err == nil, err
		},
		"answer": func() (bool, error) {
			var reply protocol.FetchReply
			ask := &protocol.ArchiveRead{Fetch: protocol.Fetch{Label: 1, From: 1, To: 10, MaxBytes: 1 << 20}}
			err := Answer(ctx, a.Reader(testLog).Scan, ask, &reply)
			return len(reply.Records) == 10, err
		},
	}
}

func TestNoErrorReplyProvesALoss(t *testing.T) {
	for layout, write := range map[string]func(*Archive){
		"committed": func(a *Archive) { flush(t, a, plan(1, 1, 1, 10, 10, 0)) },
		"partly":    func(a *Archive) { flush(t, a, plan(1, 1, 1, 12, 10, 0)) },
		"packed":    func(a *Archive) { flushPack(t, a, packPlan(testLog, 1, 1, 10)) },
	} {
		store := newFaulty()
		write(newArchive(t, store, Options{}))
		for _, reply := range faulty.Replies() {
			for _, op := range []faulty.Op{faulty.Get, faulty.Head, faulty.List} {
				store.Heal()
				store.Add(faulty.Rule{Ops: op, Fault: faulty.Replied, Reply: reply})
				for name, read := range readers(t.Context(), newArchive(t, store, Options{})) {
					found, err := read()
					if !found && (err == nil || Lost(err) || errors.As(err, new(*NotFoundError))) {
						t.Errorf("%s, %v answered with %v: %s takes the records for lost: %v",
							layout, op, reply, name, err)
					}
				}
			}
		}
	}
}

// invalidReads calls every read invalid.
type invalidReads struct{ objstore.Store }

func (invalidReads) Get(context.Context, string, objstore.Range) (io.ReadCloser, objstore.Info, error) {
	return nil, objstore.Info{}, &objstore.Error{Op: "get", Kind: objstore.ErrInvalid}
}

func TestOnlyTheSizeProvesATruncation(t *testing.T) {
	store := memory.New(memory.Options{})
	a := newArchive(t, invalidReads{store}, Options{})
	flush(t, a, plan(1, 1, 1, 10, 10, 0))
	c, err := a.Contents(t.Context(), testLog)
	if err != nil {
		t.Fatal(err)
	}
	if err := a.Verify(t.Context(), &c.Stored[0]); err == nil || Lost(err) {
		t.Errorf("an intact object: %v", err)
	}
	if _, err := store.Put(t.Context(), c.Stored[0].Name, []byte("cut"), nil, objstore.Always()); err != nil {
		t.Fatal(err)
	}
	if err := a.Verify(t.Context(), &c.Stored[0]); !Lost(err) {
		t.Errorf("a truncated object: %v", err)
	}
}

func TestAnswerGivesUpOnlyWhatIsDamaged(t *testing.T) {
	for cause, damaged := range map[error]bool{ErrDamaged: true, &CodecError{Zstd}: false, objstore.ErrDenied: false} {
		var reply protocol.FetchReply
		scan := func(context.Context, protocol.LSN, protocol.LSN, Watermark) iter.Seq2[Record, error] {
			return func(yield func(Record, error) bool) { yield(Record{}, cause) }
		}
		err := Answer(t.Context(), scan, &protocol.ArchiveRead{Fetch: protocol.Fetch{Label: 1, From: 1, To: 1}}, &reply)
		if (err == nil) != damaged || (len(reply.Damaged) > 0) != damaged {
			t.Errorf("after %v: damaged %v, %v", cause, reply.Damaged, err)
		}
	}
}

func TestNoRefusalArchivesARecord(t *testing.T) {
	for layout, write := range map[string]func(*Archive) error{
		"committed": func(a *Archive) error {
			p := packPlan(testLog, 1, 1, 10)
			_, err := a.Flush(t.Context(), p.Plan, p.Source)
			return err
		},
		"packed": func(a *Archive) error {
			return a.FlushPack(t.Context(), []PackPlan{packPlan(testLog, 1, 1, 10)})[0].Err
		},
	} {
		for _, reply := range faulty.Refusals() {
			store := newFaulty()
			a := newArchive(t, store, Options{})
			store.Add(faulty.Rule{Ops: faulty.Puts, Fault: faulty.Refused, Reply: reply})
			if write(a) == nil {
				t.Errorf("%s, %v: the records count as archived, but no object exists", layout, reply)
			}
			store.Heal()
			if err := write(a); err != nil {
				t.Errorf("%s, after %v: %v", layout, reply, err)
			}
			store.Add(faulty.Rule{Ops: faulty.Puts, Fault: faulty.Refused, Reply: faulty.Refusal(412)})
			if err := write(a); err != nil {
				t.Errorf("%s: the object exists, but a 412 gives %v", layout, err)
			}
		}
	}
}
