package own

import (
	"context"
	"time"

	"github.com/btrlog/btrlog"
)

// clockTolerance is how far two clocks may differ and still agree. The nodes tell only whole
// seconds.
const clockTolerance = 5 * time.Second

// Present returns the time from which a program may count ages when it deletes what is old. That is
// the given reading of its own clock, unless that is ahead of the nodes' clocks, and then theirs.
// After an error, delete nothing by age.
func Present(ctx context.Context, client *btrlog.Client, local time.Time) (time.Time, error) {
	theirs, err := client.ClusterTime(ctx)
	if err != nil {
		return time.Time{}, err
	}
	if local.Sub(theirs) > clockTolerance {
		return theirs, nil
	}
	return local, nil
}
