package meta

import (
	"reflect"
	"testing"

	"github.com/btrlog/btrlog/internal/base/release"
	"github.com/btrlog/btrlog/internal/protocol"
	"github.com/btrlog/btrlog/objstore"
)

// The review refuses a write in which it sees no step, so a forgotten field cannot change alone.
// The danger is that it changes beside something else, with only the rights for that.

// allowedWrite is a write that the review accepts.
type allowedWrite struct {
	name string
	// records returns the stored record, which is nil for a creation, and its successor.
	records func() (old, next *LogRecord)
	// covers names the fields that the rights for this write allow it to choose.
	covers []string
	// remedy says where a forgotten field belongs.
	remedy string
}

const addStep = "let reviewer.steps in review.go return a step with the right that this needs"

// setByEveryWrite have no meaning beyond telling one write from another.
var setByEveryWrite = []string{"Updated", "Write"}

var allowedWrites = []allowedWrite{
	{
		name:    "a creation",
		records: func() (old, next *LogRecord) { return nil, newRecord() },
		covers:  []string{"Options", "Mark", "Role", "Created"},
		remedy:  "let isNew in invariants.go refuse it",
	},
	{
		name:    "a deletion",
		records: changing(func(next *LogRecord) { *next = *next.asTombstone() }),
		remedy:  "let onlyStateChanges in invariants.go refuse it",
	},
	{
		name:    "a new flush age",
		records: changing(func(next *LogRecord) { next.Options.FlushAge *= 2 }),
		remedy:  addStep,
	},
	{
		name:    "a trim",
		records: changing(func(next *LogRecord) { next.TrimBefore++ }),
		covers:  []string{"TrimMark"},
		remedy:  addStep,
	},
	{
		name: "an open",
		records: changing(func(next *LogRecord) {
			next.Epoch++
			next.OpenNonce = "n9"
			next.Displaced = User{}
		}),
		covers: []string{"OpenNonce"},
		remedy: addStep,
	},
	{
		name: "an install",
		records: changing(func(next *LogRecord) {
			next.History = append(next.History, protocol.History{{Epoch: next.Epoch, Start: 30}}...)
		}),
		// A writer chooses its log's nodes and quorum.
		covers: []string{"Options.Qw", "Options.Zones", "Wanted"},
		remedy: addStep,
	},
}

func TestEveryFieldIsReviewed(t *testing.T) {
	eachField(t, func(t *testing.T, f field) {
		for _, write := range allowedWrites {
			if f.isAmong(write.covers...) || f.isAmong(setByEveryWrite...) {
				continue
			}
			old, next := write.records()
			plain, err := review(t, release.Newest, old, next)
			if err != nil {
				t.Fatalf("%s is refused: %v", write.name, err)
			}

			for _, change := range []func(*testing.T, *LogRecord){f.change, f.changeWithParts} {
				_, more := write.records()
				change(t, more)
				got, err := review(t, release.Newest, old, more)
				isUnnoticed := err == nil && reflect.DeepEqual(got, plain)
				if isUnnoticed && !reflect.DeepEqual(more, next) { // the write itself may make the change
					t.Errorf("%s can change %s unchecked; %s. If the rights for %[1]s are enough, add the field "+
						"to its covers in fields_review_test.go", write.name, f.path, write.remedy)
					break
				}
			}
		}
	})
}

// A field that a tombstone must not have would otherwise make its log impossible to delete.
func TestEveryFieldLetsItsLogBeDeleted(t *testing.T) {
	eachField(t, func(t *testing.T, f field) {
		if f.path == "State" {
			return // that change is the deletion
		}
		old := f.changed(t)
		if err := successor(old).asTombstone().follows(old); err != nil {
			t.Errorf("clear %s in asTombstone in gate.go: %v", f.path, err)
		}
	})
}

// changeWithParts is like change. If the record lacks the parts around the field, it adds them.
func (f field) changeWithParts(t *testing.T, r *LogRecord) {
	if outer := f.outermost(r); outer.IsZero() {
		outer.Set(f.outermost(f.changed(t)))
		return
	}
	f.change(t, r)
}

// changing returns the records of a write that changes a fullRecord.
func changing(change func(next *LogRecord)) func() (old, next *LogRecord) {
	return func() (old, next *LogRecord) {
		old = fullRecord()
		next = successor(old)
		change(next)
		return old, next
	}
}

func successor(old *LogRecord) *LogRecord {
	next := old.clone()
	next.Revision++
	next.Write = "next"
	return next
}

// newRecord returns the first record of the log of fullRecord.
func newRecord() *LogRecord {
	full := fullRecord()
	return &LogRecord{
		Name: full.Name, ID: full.ID, State: Live, Options: full.Options, TrimBefore: 1,
		Created: full.Created, Revision: 1, Write: "first",
	}
}

// review asks a node of a new cluster with the given level what replacing old with next would do.
func review(t *testing.T, level release.Level, old, next *LogRecord) (Review, error) {
	ctx := t.Context()
	w := newWorld(t, 1)
	c := w.catalog(1)
	if _, err := c.cluster(ctx, 7, level); err != nil {
		t.Fatal(err)
	}

	// Creations and installs refer to these two objects.
	full := fullRecord()
	claim := claimJSON{Format: firstVersion, ID: hex64(full.ID), Name: full.Name, Nonce: "claim"}
	if _, err := c.createOnce(ctx, logOperation("claim", full.Name), c.idKey(full.ID), claim); err != nil {
		t.Fatal(err)
	}
	mustEnsemble(t, c, fullEnsemble())

	condition := objstore.IfAbsent()
	if old != nil {
		stored, err := w.store.Put(ctx, c.logKey(full.Name), mustEncode(t, old), nil, condition)
		if err != nil {
			t.Fatal(err)
		}
		condition = objstore.IfMatch(stored.ETag)
	}

	coversAll := func(string) error { return nil }
	return c.Review(ctx, logDir+full.Name+jsonSuffix, mustEncode(t, next), condition, coversAll)
}
