package own

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/base/parallel"
)

// MaxMembers is the most [SetConfig.Members].
const MaxMembers = 1024

const checkpointsSuffix = ".checkpoints"

// SetConfig describes a program with a set of logs. The set NAME consists of the control log NAME,
// the members NAME.0, NAME.1 and so on, and the log NAME.checkpoints.
type SetConfig struct {
	// Config names the set in Log, and applies to all its logs. The owner's silence is that of the
	// control log, and ID is that log's. State, Replayer and Reader must be nil, and the mark must
	// not be Trimmable. Create makes a new set, and never replaces a member that is missing.
	Config Config
	// Members is the number of logs that take records. It is fixed when the set is created, and a
	// program that gives another number is refused.
	Members int
	// State gets the newest checkpoint and the later records, before the program serves.
	State SetState
}

// SetState is what a program builds from a set. Its methods are called one at a time, and never
// while the program owns the set.
//
// It always gets a prefix of the set's records: if one is missing, the replay leaves out all later
// ones, in every member. Those were never acknowledged, unless an operator has accepted a loss.
type SetState interface {
	// Reset replaces the state with a snapshot that was given to [Set.Checkpoint]. The snapshot is
	// empty if the set has no checkpoint.
	Reset(ctx context.Context, snapshot []byte) error
	// Apply takes the record with the next higher position. Its Data is valid only during the call.
	// Return an error for a record that the program does not know.
	Apply(member int, record btrlog.Record) error
}

// AcquireSet is [Acquire] for a set. The caller must close the Set. It also returns
// [btrlog.ErrNotFound] if a log of the set was deleted or replaced.
func AcquireSet(ctx context.Context, client *btrlog.Client, cfg SetConfig) (*Set, error) {
	control, err := cfg.control()
	if err != nil {
		return nil, err
	}
	log, err := Acquire(ctx, client, control)
	if err != nil {
		return nil, err
	}
	return log.set, nil
}

// RunSet is [Run] for a set. The context of serve ends when any log of the set is lost. The standby
// follows all members, so its takeover replays only their last records.
func RunSet(ctx context.Context, client *btrlog.Client, cfg SetConfig, serve func(context.Context, *Set) error) error {
	control, err := cfg.control()
	if err != nil {
		return err
	}
	return Run(ctx, client, control, func(ctx context.Context, log *Log) error { return serve(ctx, log.set) })
}

// control checks the settings, and returns those of the control log.
func (cfg *SetConfig) control() (Config, error) {
	control := cfg.Config
	switch {
	case cfg.Members < 1 || cfg.Members > MaxMembers:
		return control, fmt.Errorf("%w: SetConfig.Members is %d; a set has 1 to %d members",
			btrlog.ErrInvalid, cfg.Members, MaxMembers)
	case cfg.State == nil || control.State != nil || control.Replayer != nil || control.Reader != nil:
		return control, fmt.Errorf("%w: a set needs SetConfig.State, and takes no Config.State, Replayer or Reader",
			btrlog.ErrInvalid)
	case control.Declares.Parts != nil || control.Declares.Whole != btrlog.Ref{}:
		return control, fmt.Errorf("%w: a set declares its own parts, and is no part of another log", btrlog.ErrInvalid)
	case control.Mark.Trimmable:
		return control, fmt.Errorf("%w: the mark of a set cannot be Trimmable, because only a checkpoint may trim it",
			btrlog.ErrInvalid)
	}
	// Silence decides who gets the control log. Any generation keeps out a writer without one.
	control.Writer.Generation = 1
	control.set = cfg
	return control, nil
}

// Set is a set of logs that this program owns, until any of them ends. It puts the records of all
// members in one order, by giving each a position. It is safe for concurrent use.
type Set struct {
	control     *Log
	checkpoints *Log
	members     []*member
	logs        []*Log // all of those
	roster      roster
	generation  uint64
	began       btrlog.Position // of this owner's first record
	order       order
	ending      atomic.Bool
}

// Client is like [Log.Client].
func (s *Set) Client() *btrlog.Client { return s.control.Client() }

// Generation returns the number of this owner, which is above those of all earlier owners.
func (s *Set) Generation() uint64 { return s.generation }

// Done returns a channel that is closed when the Set ends.
func (s *Set) Done() <-chan struct{} { return s.control.Done() }

// Err returns why the Set has ended, or nil while the program owns it.
func (s *Set) Err() error { return s.control.Err() }

// Close closes all logs of the set, as [btrlog.Writer.Close] does, and returns the first error.
func (s *Set) Close(ctx context.Context) error {
	s.ending.Store(true)
	errs := make([]error, len(s.logs))
	// Every writer must be released, even if another fails or ctx has ended.
	_ = atOnce(context.WithoutCancel(ctx), s.logs, func(_ context.Context, i int) error {
		errs[i] = s.logs[i].Close(ctx)
		return nil
	})
	return cmp.Or(errs...)
}

// end gives all logs up, and returns the first cause for that.
func (s *Set) end(ctx context.Context, cause error) error {
	cause = cmp.Or(s.Err(), cause)
	if !s.ending.Swap(true) {
		s.control.giveUp(ctx, cause)
	}
	return cause
}

// isEnding is true from the moment at which Done is closed, although watch may not have run yet.
func (s *Set) isEnding() bool {
	select {
	case <-s.Done():
		return true
	default:
		return s.ending.Load()
	}
}

// ended returns the cause of an end that has begun. Closing the control log takes a limited time.
func (s *Set) ended() error {
	<-s.Done()
	return s.Err()
}

// watch ends the set with the first of its logs.
func (s *Set) watch(ctx context.Context) {
	for _, log := range s.logs {
		go func() {
			<-log.Done()
			_ = s.end(ctx, log.Err()) // Err reports it
		}()
	}
}

// Checkpoint stores a snapshot of the program's state, and then trims all members as far as their
// holds allow. The snapshot must contain exactly the records through the given position, so read
// [Set.Last] while the program keeps its state still. Appends may go on during the call.
//
// The snapshot must fit into one record. A larger one belongs in the [Objects] of the log
// NAME.checkpoints, with their names as the snapshot.
//
// Checkpoint waits until the snapshot is archived, as [btrlog.Writer.Archive] does. After an error
// or a crash, the set opens with this checkpoint or the previous one, and the next call trims what
// is left.
func (s *Set) Checkpoint(ctx context.Context, through btrlog.Position, snapshot []byte) error {
	if through < s.began {
		return fmt.Errorf("%w: position %d is from before this takeover; use that of Set.Last",
			btrlog.ErrInvalid, through)
	}
	// A snapshot must not bring back records that a takeover would leave out.
	if err := s.Sync(ctx, through); err != nil {
		return err
	}
	lsn, err := commitAt(ctx, s.checkpoints, through, s.roster.encode(checkpointRecord, through, snapshot))
	if errors.Is(err, btrlog.ErrTooLarge) {
		return fmt.Errorf("store this snapshot as objects, and pass their names instead: %w", err)
	}
	if err != nil {
		return err
	}

	// Until the checkpoint is archived, the loss of all nodes would need the old records. An
	// accepted loss also ends the wait, but has fenced the writer.
	if err := s.checkpoints.Archive(ctx, lsn); err != nil {
		return err
	}
	if err := s.checkpoints.Confirm(ctx); err != nil {
		return err
	}

	err = atOnce(ctx, s.members, func(ctx context.Context, i int) error { return s.members[i].trim(ctx, through) })
	if err != nil {
		return err
	}
	_, err = Trim(ctx, s.checkpoints, lsn, nil)
	return err
}

// trim removes the records through a position, as far as the holds allow.
func (m *member) trim(ctx context.Context, through btrlog.Position) error {
	err := m.TrimPosition(ctx, through+1)
	var held *btrlog.Error
	if errors.As(err, &held) && errors.Is(held.Kind, btrlog.ErrHeld) {
		_, err = Trim(ctx, m, held.From, nil)
	}
	return err
}

func commitAt(ctx context.Context, log *Log, position btrlog.Position, record []byte) (btrlog.LSN, error) {
	lsn, err := log.AppendAt(ctx, position, record)
	if err != nil {
		return 0, err
	}
	return lsn, log.Sync(ctx, lsn)
}

// atOnce calls work for all indexes together, so that a set takes about as long as one log.
func atOnce[T any](ctx context.Context, items []T, work func(context.Context, int) error) error {
	return parallel.Each(ctx, len(items), parallel.Indexes(items), work)
}
