package own

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/retry"
	"github.com/btrlog/btrlog/objstore"
)

// Format tells [Copy] and [Verify] how the records and objects of one kind of program refer to each
// other. A program needs none unless they name the log's ID, or it encrypts objects itself.
type Format struct {
	// Kind is that of the program's mark, and Folder that of its [PlainObjects]. Either may be
	// empty. The format applies to a log that has the mark, or has objects in the folder.
	Kind, Folder string
	// Recognize, if not nil, reports whether any other log without a mark is the program's.
	Recognize func(context.Context, Site) bool
	// NoCopy, if not empty, says why such a log cannot be copied, and what to do instead.
	NoCopy string
	// CheckCopy, if not nil, returns an error if the copy of a log must not have the given name. It
	// is asked before anything is created or fenced, so Copy itself should refuse no arguments.
	CheckCopy func(source btrlog.LogInfo, name string) error
	// Copy, if not nil, copies the objects that the records need. It may return a Rewrite.
	Copy func(context.Context, *Copying) (Rewrite, error)
	// Verify, if not nil, checks that those objects exist. With deep, it reads them. Its error for
	// a missing or damaged one matches [objstore.ErrNotFound] or [objstore.ErrDamaged].
	Verify func(ctx context.Context, s Site, deep bool) error
	// Deletable, if not nil, returns an error if other logs need the objects of a log. [DeleteLog]
	// asks it about every log.
	Deletable func(context.Context, *btrlog.Client, btrlog.LogInfo) error
	// Needs, if not nil, tells a mirror to which other logs the records of a log refer. It is asked
	// about every log, has no keys, and returns nil for a log that stands alone. It is asked again
	// when the log's metadata changes or it gets new objects.
	Needs func(context.Context, Site) (*Need, error)
}

// Need describes the logs to which the records of another log refer. A mirror copies a record only
// after all that those logs had when the record was committed.
type Need struct {
	// Prefix begins the names of the logs.
	Prefix string
	// Match chooses among them. Its argument has only the name, the ID, the kind of the mark and
	// the names of the holds. Logs must not need each other.
	Match func(btrlog.LogInfo) bool
	// Unopened means that a record may refer to a log that no writer has opened. Only a listing
	// finds such a log, so this suits logs that are seldom written.
	Unopened bool
	// Indexes means that the log also relies on objects of those logs that change, as a fork does
	// on its pin. They are copied each time that Needs has returned this.
	Indexes bool
	// Partial means that the program works without one of those logs. A mirror then does not wait
	// for a log that its cluster can never take.
	Partial bool
}

// Rewrite returns the data that a record has in the copy.
type Rewrite func(btrlog.Record) ([]byte, error)

// Site is a log up to one LSN.
type Site struct {
	Client *btrlog.Client
	Info   btrlog.LogInfo
	Reader *btrlog.Reader
	Tail   btrlog.LSN
	// Parts has the log's parts as they were copied. Only the result of [Copy] has them.
	Parts []btrlog.LogInfo
}

// openSite leaves the tail to its caller.
func openSite(ctx context.Context, client *btrlog.Client, name string) (s Site, err error) {
	s.Client = client
	if s.Reader, err = client.OpenReader(ctx, name); err != nil {
		return s, err
	}
	s.Info = s.Reader.Info()
	return s, s.reload(ctx)
}

// reload reads Info again, and fails if the name belongs to another log by now.
func (s *Site) reload(ctx context.Context) error {
	info, err := s.Client.Info(ctx, s.Info.Name)
	if err != nil {
		return err
	}
	if info.ID != s.Info.ID {
		return errReplaced(info.Name)
	}
	s.Info = info
	return nil
}

func errReplaced(name string) error {
	return fmt.Errorf("%w: log %s was deleted, and %w", btrlog.ErrFenced, name, btrlog.ErrReplaced)
}

// Objects returns a folder of the log.
func (s Site) Objects(folder string) Objects { return ObjectsOf(s.Client, s.Reader, folder) }

// otherFolders returns the encrypted and the plain objects of all programs but BtrLog's own.
func (s Site) otherFolders() []Objects { return []Objects{s.Objects(""), s.Objects("").Plain()} }

// HasObjects reports whether a program has stored objects beside the log. Proofs and the notes of a
// mirror do not count. It does not use s.Tail, and needs no keys.
func (s Site) HasObjects(ctx context.Context) (bool, error) {
	folders := s.otherFolders()
	for _, folder := range ownersFolders {
		folders = append(folders, s.Objects(folder))
	}
	for _, folder := range folders {
		if empty, err := folder.Empty(ctx); err != nil || !empty {
			return err == nil, err
		}
	}
	return false, nil
}

// Records yields all records, and passes the accepted losses between them to gap.
func (s Site) Records(ctx context.Context, gap func(btrlog.LostRange) error) iter.Seq2[btrlog.Record, error] {
	if s.Tail < s.Info.TrimBefore {
		return func(func(btrlog.Record, error) bool) {}
	}
	return s.Reader.CrossingGaps(gap).Scan(ctx, s.Info.TrimBefore, s.Tail)
}

// lastRecord returns the highest LSN that is neither lost nor trimmed, or 0.
func (s Site) lastRecord() btrlog.LSN {
	if last := Surviving(s.Info, s.Tail); last >= s.Info.TrimBefore {
		return last
	}
	return 0
}

// Surviving returns the highest LSN at or below the given one that no operator has given up, or 0.
func Surviving(log btrlog.LogInfo, lsn btrlog.LSN) btrlog.LSN {
	for _, lost := range slices.Backward(log.Lost) {
		if lost.From <= lsn && lsn <= lost.To {
			lsn = lost.From - 1
		}
	}
	return lsn
}

// FormatsOf returns those of the formats that apply to a log. It does not use s.Tail.
func FormatsOf(ctx context.Context, s Site, formats []Format) (found []Format, _ error) {
	kind := s.Info.Mark.Kind
	for _, f := range formats {
		applies := kind != "" && kind == f.Kind
		if !applies && f.Folder != "" {
			empty, err := PlainObjects(s.Client, s.Info.ID, f.Folder).Empty(ctx)
			if err != nil {
				return nil, err
			}
			applies = !empty
		}
		if applies || kind == "" && f.Recognize != nil && f.Recognize(ctx, s) {
			found = append(found, f)
		}
	}
	return found, nil
}

// Verify checks the objects of a log, by the formats that [FormatsOf] has returned. With deep, it
// also reads those of all other programs. See [IsDamage] for its errors. A program that runs may
// delete an object during the check, so believe a missing one only after a second check.
func Verify(ctx context.Context, s Site, formats []Format, deep bool) error {
	ctx = retry.HideCause(ctx)
	for _, f := range formats {
		if f.Verify == nil {
			continue
		}
		if err := f.Verify(ctx, s, deep); err != nil {
			return err
		}
	}
	if !deep {
		return nil
	}
	for _, folder := range s.otherFolders() {
		for object, err := range folder.List(ctx, "") {
			if err == nil {
				_, _, err = folder.Get(ctx, object.Name, objstore.MaxBodyBytes)
			}
			isGone := errors.Is(err, objstore.ErrNotFound) // only its program knows if it is needed
			if err != nil && !isGone && !folder.isForeign(ctx, object.Name, err) {
				return err
			}
		}
	}
	return nil
}

// IsDamage reports whether an error of [Verify] means that an object is missing or damaged. After
// any other error, the check could not be made.
func IsDamage(err error) bool {
	lost := errors.Is(err, objstore.ErrNotFound) || errors.Is(err, objstore.ErrDamaged)
	return (lost || errors.Is(err, btrlog.ErrTampered)) && !IsOutage(err)
}
