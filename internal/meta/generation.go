package meta

import (
	"errors"
	"fmt"
)

// Epochs order the opens of one log, and whoever opens last wins. A generation orders the owners
// of any number of logs, because the owner brings it along. It is part of the log's record, so the
// compare-and-swap that would give a replaced owner its epoch refuses that owner instead.

// Causes of an ErrInvalid.
var (
	// ErrNoGeneration is for a writer without a generation, on a log that has one.
	ErrNoGeneration = errors.New("the writer has no generation")
	// ErrNotFinalized is for a format that the cluster's level does not allow yet.
	ErrNotFinalized = errors.New("upgrade all programs, and then run 'btrlog cluster finalize'")
)

// AdmitGeneration refuses a replaced owner with ErrFenced. Unless force is set, it refuses a writer
// without a generation with ErrInvalid if the log has one.
func (r *LogRecord) AdmitGeneration(generation uint64, force bool) error {
	w := logOperation("open", r.Name)
	switch {
	case generation >= r.Generation:
		return nil
	case generation != 0:
		replaced := w.err(ErrFenced, fmt.Errorf("generation %d was replaced by generation %d; nobody was fenced",
			generation, r.Generation))
		replaced.Epoch = r.Epoch
		return replaced
	case force:
		return nil
	}
	return w.err(ErrInvalid, fmt.Errorf("%w, and the log belongs to an owner of generation %d: nobody was fenced; "+
		"open it with that generation or a higher one, or force the open", ErrNoGeneration, r.Generation))
}

// followsGeneration lets a generation rise only with a user's open, which ends the writer of the
// lower one. A read-only log has no such writer, and takes the generation of its original.
func (r *LogRecord) followsGeneration(old *LogRecord) error {
	switch {
	case r.Generation < old.Generation:
		return fmt.Errorf("generation falls from %d to %d", old.Generation, r.Generation)
	case r.Generation > old.Generation && r.UserEpoch() == old.UserEpoch() && old.Role.Kind == Writable:
		return fmt.Errorf("generation rises from %d to %d without an open by its owner", old.Generation, r.Generation)
	}
	return nil
}
