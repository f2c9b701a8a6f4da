package csi

import (
	"cmp"
	"context"
	"errors"
	"os"
	"time"

	spec "github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/mount"
	"github.com/btrlog/btrlog/own"
)

// order describes a volume or a snapshot that is to be made.
type order struct {
	name       string // of its log
	class      *class // nil for a snapshot, which has that of its source
	capacity   *spec.CapacityRange
	source     string // a handle; empty for an empty volume
	sourceKind kind
}

// create returns the volume or the snapshot of an order, and makes it unless an earlier call has.
func (s *session) create(ctx context.Context, o order) (volume, error) {
	logs := []string{o.name}
	if h, isHandle := parseHandle(o.source); isHandle && !s.secret.isForeign(h) {
		logs = append(logs, h.name) // a fork belongs beside its source
	}
	if err := s.settle(ctx, logs...); err != nil {
		return volume{}, err
	}

	v, err := s.lookUp(ctx, o.name)
	if err != nil {
		return v, err
	}
	if v.isFinished() {
		return v, o.matches(&v)
	}

	// The source is looked up only now, so that the repeat of a finished call succeeds even if the
	// source has been deleted since.
	var source volume
	if o.source != "" {
		source, err = s.find(ctx, o.source, o.sourceKind)
	}
	if err == nil {
		v, err = s.fulfil(ctx, o, &source)
	}
	if err != nil {
		return v, s.giveUp(ctx, o.name, &source, err)
	}
	s.withdraw(ctx, &source, o.name)
	return v, o.matches(&v)
}

// fulfil checks an order, makes the log, and then its descriptor. The source's log has no id if
// there is none.
func (s *session) fulfil(ctx context.Context, o order, source *volume) (v volume, _ error) {
	wanted, err := s.describe(ctx, o, source)
	if err != nil {
		return v, err
	}
	if err := s.checkPossible(ctx, o.name, source, wanted.Class); err != nil {
		return v, err
	}
	maker, err := s.connectAsMaker(ctx, wanted.Class.Encrypted)
	if err != nil {
		return v, err
	}
	defer func() { _ = maker.Close() }() // a fork has closed its writer

	// What an earlier call has left is not continued, because its class or its keys may have been
	// others. It has the name, so it must go first.
	v, err = s.discardLeftover(ctx, o.name)
	switch {
	case err != nil, v.isFinished(): // another controller may have been faster
		return v, err
	case v.log.ID != 0:
		err = s.checkAdoptable(ctx, &v, source)
	default:
		v.log, err = s.makeLog(ctx, maker, o.name, source, wanted)
	}
	if err != nil {
		return v, err
	}

	// A fork begins with the profile of its source.
	if want := wanted.Class.Survive; want != "" && want != v.log.Options.Survive && v.log.Resizing == nil {
		update := btrlog.LogUpdate{Log: v.log.ID, Resize: &btrlog.Resize{Survive: want}}
		if v.log, err = maker.UpdateLog(ctx, o.name, update); err != nil {
			return v, err
		}
	}

	if v.descriptor, err = s.finish(ctx, v.log, wanted); err != nil {
		return v, err
	}
	s.Logger.Info("created", "id", v.handle().String(), "bytes", v.Capacity, "source", o.source)
	return v, nil
}

// checkPossible changes nothing. It finds what would refuse a step after the log's creation.
func (s *session) checkPossible(ctx context.Context, name string, source *volume, c class) error {
	if err := s.client.CheckRights(ctx, name, btrlog.RightCreate|btrlog.RightAppend); err != nil {
		return err
	}
	if source.log.ID == 0 {
		return nil
	}
	if err := source.log.CheckWritable(); err != nil {
		return err
	}
	if c.Survive == "" || c.Survive == source.log.Options.Survive {
		return nil
	}

	// The source stands in for its fork, which does not exist yet.
	trial := btrlog.LogUpdate{Log: source.log.ID, Resize: &btrlog.Resize{Survive: c.Survive}, DryRun: true}
	if _, err := s.client.As(btrlog.Mark{Kind: mount.Kind}).UpdateLog(ctx, source.log.Name, trial); err != nil {
		return status.Errorf(codeOf(err), "the storage class has survive: %q, which a copy of %s cannot get: %s",
			c.Survive, source.log.Name, messageOf(err))
	}
	return nil
}

// finish writes the descriptor, which declares the log complete. If it came earlier, the call after
// a crash would hand out an unfinished fork. One that another controller has written stays.
func (s *session) finish(ctx context.Context, log btrlog.LogInfo, wanted descriptor) (descriptor, error) {
	d, err := describeOnce(ctx, s.client, log.ID, wanted)
	if err != nil {
		return d, err
	}

	// If another controller has discarded the log, its descriptor may have gone with it.
	isDeleted, err := s.client.IsDeleted(ctx, log.ID)
	if isDeleted {
		_, err = s.client.Sweep(ctx, log.ID)
	}
	if err == nil && (isDeleted || d.Abandoned) {
		err = status.Errorf(codes.Aborted, "log %s was deleted before it was complete; try again", log.Name)
	}
	return d, err
}

// matches refuses a name that was used for something else.
func (o order) matches(v *volume) error {
	if v.Hidden || v.Source != o.source || !fits(v.Capacity, o.capacity) || o.class != nil && v.Class != *o.class {
		return status.Errorf(codes.AlreadyExists, "log %s exists with another size, source or class", o.name)
	}
	return nil
}

// describe returns the descriptor of a new log. The source's log has no id if there is none.
func (s *session) describe(ctx context.Context, o order, source *volume) (d descriptor, err error) {
	d = descriptor{Snapshot: o.class == nil, Class: source.Class, Source: o.source, Created: time.Now().UTC()}
	d.Class.Encrypted = source.log.KeyRing != ""
	if o.class != nil {
		if o.source != "" && o.class.Encrypted != d.Class.Encrypted {
			return d, invalid("a clone shares its source's data, so both or neither must be encrypted; " +
				"use the source's storage class")
		}
		d.Class = *o.class
	}
	if d.Capacity, err = capacityFor(o.capacity, source.Capacity); err != nil || o.source == "" {
		return d, err
	}
	if d.Snapshot {
		d.Capacity = source.Capacity // zero, for unknown, if the driver has not created the source
	}
	d.Ancestors = []string{source.handle().String()}
	for _, text := range source.Ancestors {
		h, _ := parseHandle(text) // the driver has written it
		if log, err := s.client.Info(ctx, h.name); !isGone(log, err, h) {
			d.Ancestors = append(d.Ancestors, text)
		}
	}
	return d, nil
}

// makeLog creates an empty log, or a fork of the source.
func (s *session) makeLog(
	ctx context.Context, client *btrlog.Client, name string, source *volume, d descriptor,
) (btrlog.LogInfo, error) {
	var end btrlog.LSN
	var err error
	if source.log.ID != 0 {
		if end, err = s.endOf(ctx, source.log); err != nil {
			return btrlog.LogInfo{}, err
		}
	}
	if err := s.announce(ctx, source, name); err != nil {
		return btrlog.LogInfo{}, err
	}
	if end == 0 { // there is no source, or it was never mounted
		return client.Create(ctx, name, btrlog.LogOptions{Survive: d.Class.Survive})
	}

	cfg := mount.Config{
		Log:      source.log.Name,
		CacheDir: cmp.Or(s.CacheDir, os.TempDir()),
		MaxSize:  d.Capacity,
		Logger:   s.Logger,
	}
	if err := mount.Fork(ctx, client, cfg, name); err != nil {
		return btrlog.LogInfo{}, withoutAdvice(err)
	}
	return client.Info(ctx, name)
}

// withoutAdvice leaves out that somebody must delete an unfinished fork. The driver does that.
func withoutAdvice(err error) error {
	var both interface{ Unwrap() []error }
	if errors.Is(err, mount.ErrUnfinishedFork) && errors.As(err, &both) {
		return both.Unwrap()[0]
	}
	return err
}

// endOf returns the last record of a log. If its writer has died during an append, it settles that.
func (s *session) endOf(ctx context.Context, log btrlog.LogInfo) (btrlog.LSN, error) {
	ctx, cancel := context.WithTimeout(ctx, requestTimeout)
	defer cancel()
	reader, err := s.client.OpenReader(ctx, log.Name)
	if err != nil {
		return 0, err
	}
	tail, err := own.SettledTail(ctx, s.client, reader, mount.TakeoverAfter)
	return own.Surviving(reader.Info(), tail), err
}
