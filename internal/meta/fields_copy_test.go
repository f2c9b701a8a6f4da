package meta

import (
	"reflect"
	"testing"
)

func TestEveryFieldIsStored(t *testing.T) {
	eachField(t, func(t *testing.T, f field) {
		want := f.changed(t)
		var got LogRecord
		err := got.decode(mustEncode(t, want))
		if err != nil || !reflect.DeepEqual(&got, want) {
			t.Errorf("%s is lost when the record is stored (error: %v); add it to logJSON, encode and decode in "+
				"record.go", f.path, err)
		}
	})
}

func TestEveryFieldIsCloned(t *testing.T) {
	eachField(t, func(t *testing.T, f field) {
		original := f.changed(t)
		clone := original.clone()
		if !reflect.DeepEqual(clone, original) {
			t.Fatalf("a clone lacks %s; copy it in LogRecord.clone", f.path)
		}

		f.in(clone).SetZero()
		if !reflect.DeepEqual(original, f.changed(t)) {
			t.Errorf("a clone shares the memory of %s with its original; copy it in LogRecord.clone", f.path)
		}
	})
}

// notMirrored names what the copy of a log in another cluster does not take from its original.
var notMirrored = []string{
	// The copy has its own writer and its own nodes.
	"Epoch", "OpenNonce", "Opener", "Displaced", "History", "Ensemble", "Wanted", "Role",
	// These destroy records, so the mirror takes them through the gate, each in its own time.
	"State", "TrimBefore", "TrimMark", "Lost",
	// Each write sets these.
	"Updated", "Revision", "Write",
	// The stamp tells the original's holds from the copy's own.
	"Holds.Stamp",
}

func TestEveryFieldReachesAMirroredCopy(t *testing.T) {
	eachField(t, func(t *testing.T, f field) {
		if f.isAmong(notMirrored...) {
			return
		}
		original := f.changed(t)
		has := func(r *LogRecord) bool { return f.in(r).Equal(f.in(original)) }

		created, err := newWorld(t, 1).catalog(1).CreateCopy(t.Context(), original, Role{Kind: Copy})
		if err != nil {
			t.Fatal(err)
		}
		created.Record.imitate(original)
		if !has(&created.Record) {
			t.Fatalf("a new copy lacks %s; add it to CreateCopy or imitate in roles.go, or say in notMirrored why "+
				"each cluster has its own", f.path)
		}

		if isFixed(t, f) {
			return
		}
		existing := fullRecord()
		existing.imitate(fullRecord())
		if isNews := existing.imitate(original); !isNews || !has(existing) {
			t.Errorf("a copy does not follow a change of %s; let imitate in roles.go copy it, and compare it for "+
				"its result", f.path)
		}
	})
}

// isFixed reports whether no write may change the field alone.
func isFixed(t *testing.T, f field) bool {
	old := fullRecord()
	next := successor(old)
	f.change(t, next)
	return next.follows(old) != nil
}
