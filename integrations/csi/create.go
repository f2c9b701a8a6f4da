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

// create makes the log, and then its descriptor. A log without one is the work of an earlier call.
func (s *session) create(ctx context.Context, o order) (v volume, err error) {
	v.log, err = s.client.Info(ctx, o.name)
	if err == nil {
		v.descriptor, err = readDescriptor(ctx, s.client, v.log.ID)
	}
	if err != nil && !errors.Is(err, btrlog.ErrNotFound) {
		return v, err
	}
	if v.Version != 0 {
		return v, o.matches(&v)
	}

	// The source is looked up only now, so that the repeat of a finished call succeeds even if the
	// source has been deleted since.
	var source volume
	if o.source != "" {
		if source, err = s.find(ctx, o.source, o.sourceKind); err != nil {
			return v, errors.Join(err, s.dropUnfinished(ctx, v.log, err))
		}
	}
	wanted, err := s.describe(ctx, o, &source)
	if err != nil {
		return v, err
	}

	if v.log, err = s.makeLog(ctx, o.name, v.log, &source, wanted); err != nil {
		return v, err
	}

	// The descriptor declares the log complete. If it came earlier, the call after a crash would
	// hand out an unfinished fork. One that another controller has written meanwhile stays.
	v.descriptor, err = updateDescriptor(ctx, s.client, v.log.ID, func(d *descriptor) bool {
		isNew := d.Version == 0
		if isNew {
			*d = wanted
		}
		return isNew
	})
	if err != nil {
		return v, err
	}

	s.Logger.Info("created", "id", v.handle().String(), "bytes", v.Capacity, "source", o.source)
	return v, o.matches(&v)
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

// makeLog returns a complete log. The given one is what an earlier call has left, if it has an id.
func (s *session) makeLog(
	ctx context.Context, name string, left btrlog.LogInfo, source *volume, d descriptor,
) (btrlog.LogInfo, error) {
	if kind := left.Mark.Kind; kind != "" && kind != mount.Kind {
		return left, status.Errorf(codes.AlreadyExists, "log %s belongs to a program of kind %s", name, kind)
	}

	client, err := s.connect(ctx, d.Class.Encrypted)
	if err != nil {
		return left, err
	}
	defer func() { _ = client.Close() }() // a fork has closed its writer
	client = client.As(btrlog.Mark{Kind: mount.Kind})

	// An interrupted fork is not continued. It has the name, so it must go before the next begins.
	if left.ID != 0 && source.log.ID != 0 {
		if left, err = s.keepIfUsable(ctx, left); err != nil {
			return left, err
		}
	}
	if left.ID == 0 {
		if left, err = s.startLog(ctx, client, name, source, d); err != nil {
			return left, err
		}
	}

	// A fork begins with the profile of its source.
	if want := d.Class.Survive; want != "" && want != left.Options.Survive && left.Resizing == nil {
		return client.UpdateLog(ctx, name, btrlog.LogUpdate{Log: left.ID, Resize: &btrlog.Resize{Survive: want}})
	}
	return left, nil
}

func (s *session) startLog(
	ctx context.Context, client *btrlog.Client, name string, source *volume, d descriptor,
) (btrlog.LogInfo, error) {
	var end btrlog.LSN
	var err error
	if source.log.ID != 0 {
		if end, err = s.endOf(ctx, source.log); err != nil {
			return btrlog.LogInfo{}, err
		}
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
		return btrlog.LogInfo{}, err
	}
	return client.Info(ctx, name)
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

// keepIfUsable deletes an unfinished fork, and then returns the zero LogInfo. A fork has its files
// with its second record, so this never deletes data.
func (s *session) keepIfUsable(ctx context.Context, log btrlog.LogInfo) (btrlog.LogInfo, error) {
	end, err := s.endOf(ctx, log)
	if err != nil || end >= 2 {
		return log, err
	}
	return btrlog.LogInfo{}, s.deleteLog(ctx, log)
}

// dropUnfinished deletes what an earlier call has left of a fork whose source is gone. Kubernetes
// takes that error to mean that nothing was created.
func (s *session) dropUnfinished(ctx context.Context, left btrlog.LogInfo, why error) error {
	if left.ID == 0 || status.Code(why) != codes.NotFound {
		return nil
	}
	_, err := s.keepIfUsable(ctx, left)
	return err
}
