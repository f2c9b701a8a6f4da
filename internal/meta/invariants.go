package meta

import (
	"fmt"
	"slices"

	"github.com/btrlog/btrlog/internal/meta/placement"
	"github.com/btrlog/btrlog/internal/protocol"
)

// This file defines the valid states (validate) and transitions (follows) of a log's metadata
// record. Both are checked before each write, where a violation indicates a bug. The state is also
// checked after each read, where a violation indicates corruption.

func (r *LogRecord) validate() error {
	if err := CheckName(r.Name); err != nil {
		return err
	}
	if err := r.Options.Check(); err != nil {
		return err
	}
	if err := r.History.Validate(); err != nil {
		return err
	}
	if err := r.LostRanges().Validate(); err != nil {
		return err
	}
	if err := r.validateHolds(); err != nil {
		return err
	}
	if err := r.Mark.Check(); err != nil {
		return err
	}
	if err := r.Declared.Check(r.Name); err != nil {
		return err
	}
	if err := r.Role.validate(); err != nil {
		return err
	}
	last := r.History.Last()
	switch {
	case r.ID == 0:
		return fmt.Errorf("log id is zero")
	case r.State != Live && r.State != Deleted:
		return fmt.Errorf("state is %q", r.State)
	case (r.Epoch == 0) != (r.OpenNonce == ""):
		return fmt.Errorf("epoch %d with open nonce %q", r.Epoch, r.OpenNonce)
	case len(r.OpenNonce) > 128 || len(r.Opener) > 256:
		return fmt.Errorf("open nonce of %d or opener of %d bytes; 128 and 256 are allowed",
			len(r.OpenNonce), len(r.Opener))
	case last.Epoch > r.Epoch:
		return fmt.Errorf("history ends with epoch %d, above the record's epoch %d", last.Epoch, r.Epoch)
	case (len(r.History) == 0) != (r.Ensemble == ""):
		return fmt.Errorf("ensemble %q with a history of %d entries: they are written together",
			r.Ensemble, len(r.History))
	case len(r.History) > protocol.MaxHistory:
		return fmt.Errorf("history has %d entries, the limit is %d: trim the log", len(r.History), protocol.MaxHistory)
	case len(r.Lost) > 0 && r.Lost[len(r.Lost)-1].To >= last.Start:
		return fmt.Errorf("LSN %d is lost, but the latest epoch starts at %d", r.Lost[len(r.Lost)-1].To, last.Start)
	case slices.ContainsFunc(r.Lost, func(l LostRange) bool { return l.Epoch > last.Epoch }):
		return fmt.Errorf("a loss was accepted at an epoch above %d, which was opened last", last.Epoch)
	case r.TrimBefore < 1 || r.TrimBefore > protocol.MaxLSN:
		return fmt.Errorf("trim point is %d", r.TrimBefore)
	case r.TrimMark.LSN >= r.TrimBefore || !r.Options.Positions && r.TrimMark != protocol.Mark{}:
		return fmt.Errorf("trim mark %+v with trim point %d and positions %t",
			r.TrimMark, r.TrimBefore, r.Options.Positions)
	case r.Revision < 1 || r.Write == "":
		return fmt.Errorf("revision %d with write nonce %q", r.Revision, r.Write)
	}
	return r.validateMaintenance()
}

func (r *LogRecord) follows(old *LogRecord) error {
	if err := r.validate(); err != nil {
		return err
	}
	if old == nil {
		if r.Revision != 1 {
			return fmt.Errorf("the first record of a name has the revision %d", r.Revision)
		}
		return r.isNew()
	}
	if r.Name != old.Name {
		return fmt.Errorf("name changes from %q to %q", old.Name, r.Name)
	}
	if r.Revision != old.Revision+1 || r.Write == old.Write {
		return fmt.Errorf("revision %d with write nonce %q after revision %d with %q",
			r.Revision, r.Write, old.Revision, old.Write)
	}
	if old.State == Deleted {
		if r.ID == old.ID {
			return fmt.Errorf("log id %v would return from deletion", r.ID)
		}
		return r.isNew()
	}
	if r.ID != old.ID {
		return fmt.Errorf("log id changes from %v to %v", old.ID, r.ID)
	}
	if !r.Created.Equal(old.Created) {
		return fmt.Errorf("time of creation changes")
	}
	if r.State == Deleted {
		return r.onlyStateChanges(old)
	}
	if err := r.followsEpoch(old); err != nil {
		return err
	}
	if err := r.followsUser(old); err != nil {
		return err
	}
	if err := r.followsLost(old); err != nil {
		return err
	}
	if err := r.followsGeneration(old); err != nil {
		return err
	}
	if r.Role.Term < old.Role.Term {
		return fmt.Errorf("term falls from %d to %d", old.Role.Term, r.Role.Term)
	}
	if r.TrimBefore < old.TrimBefore {
		return fmt.Errorf("trim point falls from %d to %d", old.TrimBefore, r.TrimBefore)
	}
	return nil
}

func (r *LogRecord) isNew() error {
	if r.State != Live || r.Epoch != 0 || r.Ensemble != "" || len(r.History) != 0 || r.TrimBefore != 1 ||
		len(r.Lost) != 0 || len(r.Holds) != 0 || r.Wanted != (placement.Goal{}) {
		return fmt.Errorf("a new log has a state %q, epoch %d, ensemble %q, history of %d entries, trim point %d",
			r.State, r.Epoch, r.Ensemble, len(r.History), r.TrimBefore)
	}
	if r.Opener != "" || r.TrimMark != (protocol.Mark{}) || r.Generation != 0 {
		return fmt.Errorf("a new log has the opener %.80q, the trim mark %+v and the generation %d",
			r.Opener, r.TrimMark, r.Generation)
	}
	if !r.Declared.IsZero() {
		return fmt.Errorf("a new log has a declaration")
	}
	return nil
}

func (r *LogRecord) onlyStateChanges(old *LogRecord) error {
	if r.Epoch != old.Epoch || r.OpenNonce != old.OpenNonce || r.Ensemble != old.Ensemble ||
		!slices.Equal(r.History, old.History) ||
		r.TrimBefore != old.TrimBefore || r.TrimMark != old.TrimMark ||
		!sameLost(r.Lost, old.Lost) || r.Options != old.Options || r.Displaced != old.Displaced ||
		r.Opener != old.Opener || r.Wanted != old.Wanted {
		return fmt.Errorf("a deletion changes more than the state")
	}
	// Each would keep the releases that do not know it from reusing the name.
	if r.Mark != (ProgramMark{}) || r.Role != (Role{}) || r.Generation != 0 || !r.Declared.IsZero() {
		return fmt.Errorf("a deletion leaves a mark, a role, a generation or a declaration")
	}
	return nil
}

// followsEpoch checks the epoch, history, ensemble and options together, because P7 links them.
func (r *LogRecord) followsEpoch(old *LogRecord) error {
	switch {
	case r.Epoch < old.Epoch:
		return fmt.Errorf("epoch falls from %d to %d", old.Epoch, r.Epoch)
	case r.Epoch == old.Epoch && (r.OpenNonce != old.OpenNonce || r.Opener != old.Opener):
		return fmt.Errorf("epoch %d changes its owner", r.Epoch)
	case r.Epoch > old.Epoch && r.OpenNonce == old.OpenNonce:
		return fmt.Errorf("epoch rises from %d to %d without a new nonce", old.Epoch, r.Epoch)
	}
	installs := r.History.Last() != old.History.Last()
	if installs {
		last := r.History.Last()
		want, err := old.History.Add(last.Epoch, last.Start)
		switch {
		case err != nil:
			return err
		case !isSuffix(r.History, want): // the owner may drop the oldest entries
			return fmt.Errorf("history is rewritten")
		case last.Epoch != old.Epoch || r.Epoch != old.Epoch && !r.passesToHeir(old):
			// Only the owner of the current epoch may install that epoch. A single write must not
			// raise an epoch and install the same, because no node could have promised it yet.
			return fmt.Errorf("history gains epoch %d while the epoch goes from %d to %d",
				last.Epoch, old.Epoch, r.Epoch)
		}
	} else if !slices.Equal(r.History, old.History) &&
		!slices.Equal(r.History, prunedHistory(old.History, r.TrimBefore)) {
		return fmt.Errorf("history is rewritten")
	}
	o, p := r.Options, old.Options
	if !installs {
		if r.Ensemble != old.Ensemble {
			return fmt.Errorf("ensemble changes from %q to %q without a history entry", old.Ensemble, r.Ensemble)
		}
		if o.N != p.N || o.Qw != p.Qw || o.Zones != p.Zones || o.Survive != p.Survive {
			return fmt.Errorf("N, Qw, zones or the profile change without a new ensemble")
		}
	}
	p.N, p.Qw, p.Zones, p.FlushAge, p.Retention = o.N, o.Qw, o.Zones, o.FlushAge, o.Retention
	if p.Survive = o.Survive; o != p {
		return fmt.Errorf("an option that is fixed when a log is created changes: %+v, was %+v", o, p)
	}
	return nil
}

// isSuffix reports whether h is a suffix of the second history.
func isSuffix(h, of protocol.History) bool {
	return len(h) <= len(of) && slices.Equal(h, of[len(of)-len(h):])
}

// prunedHistory drops the entries that do not affect LSNs at or above the trim point. Of the
// entries that start at or below the trim point, only the newest is needed. From the trim point
// upward, that entry voids everything that the older entries void.
func prunedHistory(h protocol.History, trim protocol.LSN) protocol.History {
	keep := 0
	for i := range h {
		if h[i].Start <= trim {
			keep = i
		}
	}
	return h[keep:]
}

// followsLost checks that lost ranges remain until they are trimmed. Only an install may add a
// range, and the range must carry the installed epoch.
func (r *LogRecord) followsLost(old *LogRecord) error {
	installed := protocol.Epoch(0)
	if last := r.History.Last(); last != old.History.Last() {
		installed = last.Epoch
	}
	rest := slices.DeleteFunc(slices.Clone(r.Lost), func(l LostRange) bool {
		return installed != 0 && l.Epoch == installed
	})
	if !sameLost(rest, old.Lost) && (installed != 0 || !sameLost(rest, prunedLost(old.Lost, r.TrimBefore))) {
		return fmt.Errorf("lost ranges changed, but not through an install or a trim")
	}
	return nil
}

func sameLost(a, b []LostRange) bool {
	return slices.EqualFunc(a, b, func(x, y LostRange) bool { return x.Lost == y.Lost && x.At.Equal(y.At) })
}

// prunedLost drops the lost ranges below the trim point, which already explains their absence.
func prunedLost(l []LostRange, trim protocol.LSN) []LostRange {
	return slices.DeleteFunc(slices.Clone(l), func(l LostRange) bool { return l.To < trim })
}
