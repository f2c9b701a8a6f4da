package mount

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/objstore"
	"github.com/btrlog/btrlog/own"
)

// ErrHasForks means that a log was not deleted, because other logs share its chunks.
var ErrHasForks = errors.New("it has forks")

// DeleteLog is like [btrlog.Client.Delete], and also deletes the log's checkpoints, if it has any.
// It returns [ErrHasForks] and changes nothing while a fork needs them. For a log that you have
// read already, pass [Format] to [own.DeleteLog].
func DeleteLog(ctx context.Context, client *btrlog.Client, name string) error {
	log, err := client.Info(ctx, name)
	if err != nil {
		return err
	}
	remains, err := own.DeleteLog(ctx, client, log, btrlog.Terms{}, Format())
	if err != nil {
		return err
	}
	return checkpointsRemain(ctx, client, log, remains)
}

// DeleteCheckpoints completes a [DeleteLog] that has ended after it deleted the log itself. It
// deletes nothing unless the deletion of the log with this ID is on record. It is safe to repeat.
func DeleteCheckpoints(ctx context.Context, client *btrlog.Client, id btrlog.LogID) error {
	remains, err := client.Sweep(ctx, id)
	if err != nil {
		return err
	}
	return checkpointsRemain(ctx, client, btrlog.LogInfo{Name: id.String(), ID: id}, remains)
}

// checkpointsRemain returns an error if a sweep has spared a log's checkpoints, and its index.
func checkpointsRemain(ctx context.Context, client *btrlog.Client, log btrlog.LogInfo, remains btrlog.Remains) error {
	if len(remains.Spared) == 0 {
		return nil
	}
	x, err := indexIfAllowed(ctx, client, log)
	if err != nil || x.Version == 0 {
		return err
	}
	return fmt.Errorf("log %s is deleted, but its checkpoints remain, and a fork may need them: %s", log.Name,
		strings.Join(remains.Spared, "; "))
}

// checkForks only spares the operator a surprise. A fork that comes later loses nothing either,
// because no sweep takes the chunks that it has pinned.
func checkForks(ctx context.Context, client *btrlog.Client, log btrlog.LogInfo) error {
	x, err := indexIfAllowed(ctx, client, log)
	if err != nil {
		return err
	}
	x.dropDeadPins(ctx, client)
	// A log from another region has the pins of forks that no mirror has brought here. Their chunks
	// outlast the log, because no deletion of those forks is on record.
	x.Pins = slices.DeleteFunc(x.Pins, func(p pin) bool {
		fork, err := client.Info(ctx, p.Fork)
		return errors.Is(err, btrlog.ErrNotFound) || err == nil && fork.ID != btrlog.LogID(p.ID)
	})
	if len(x.Pins) == 0 {
		return nil
	}
	var names []string
	for _, p := range x.Pins {
		names = append(names, p.Fork)
	}
	return fmt.Errorf("log %s was not deleted: %w, which share its data: %s; keep it for as long as you need one of "+
		"them, or replace each with a copy: see 'btrlog log copy'", log.Name, ErrHasForks, strings.Join(names, ", "))
}

// indexIfAllowed returns no index to a client that may not read it. The right to delete does not
// include the right to read.
func indexIfAllowed(ctx context.Context, client *btrlog.Client, log btrlog.LogInfo) (index, error) {
	o := objectsOf(client, log, nil)
	o.OutlastRefusals = false
	x, err := o.readIndex(ctx)
	if errors.Is(err, objstore.ErrDenied) {
		return index{}, nil
	}
	return x, err
}
