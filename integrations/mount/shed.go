package mount

import (
	"context"
	"errors"
	"math"
	"strconv"
	"strings"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/own"
)

// Shed destroys all that the forks of a log do not need. It is for a log whose deletion has
// returned [ErrHasForks], and is refused by whatever else would refuse that deletion. The log can
// then neither be mounted nor forked, and [DeleteLog] removes the rest after its last fork.
//
// It is safe to repeat, and frees more after each fork's deletion. Without the keys of an encrypted
// log, it keeps all objects from before the newest fork.
func Shed(ctx context.Context, client *btrlog.Client, log btrlog.LogInfo) error {
	client = asMount(client)
	if err := client.DeleteLog(ctx, log, btrlog.Terms{DryRun: true}); err != nil {
		return err
	}
	reader, err := client.OpenReader(ctx, log.Name)
	if err != nil {
		return err
	}
	if reader.ID() != log.ID {
		return btrlog.ErrReplaced
	}

	// The records go first. The gate decides on that, and no state is left that lacks its chunks.
	if err := trimAll(ctx, client, log); err != nil {
		return err
	}

	// A pin that has come before the new floor shows in the result.
	o := objectsOf(client, log, reader)
	o.OutlastRefusals = false
	x, err := o.updateIndex(ctx, func(x *index) error {
		if x.Version == 0 {
			return errNoIndex
		}
		x.Floor = math.MaxInt64
		x.dropDeadPins(ctx, client)
		return nil
	})
	if errors.Is(err, errNoIndex) { // nobody can tell what the forks need
		return nil
	}
	if err != nil {
		return err
	}

	live := map[string]bool{}
	for _, p := range x.Pins {
		if err := o.usedBy(ctx, p.Manifest, live); own.IsOutage(err) {
			return err
		} else if err != nil {
			x.Spare = max(x.Spare, p.Manifest.Cut)
		}
	}
	_, err = o.sweep(ctx, func(name string) bool {
		prefix, _, _ := strings.Cut(name, "-")
		cut, err := strconv.ParseUint(prefix, 16, 64)
		return err == nil && cut > x.Spare && !live[name]
	})
	return err
}

var errNoIndex = errors.New("the mount's index is missing or damaged")

// trimAll fences the log's mount, if it has one, and removes all records.
func trimAll(ctx context.Context, client *btrlog.Client, log btrlog.LogInfo) error {
	w, err := client.OpenWriter(ctx, log.Name, btrlog.WriterOptions{NoAppends: true, Log: log.ID})
	if err != nil {
		return err
	}
	return errors.Join(w.Trim(ctx, w.Committed()+1), w.Close(ctx))
}
