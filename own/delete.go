package own

import (
	"context"
	"errors"
	"fmt"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/objstore"
)

// Delete deletes a log, and then its [Objects]. The function remove deletes the log itself, as
// [btrlog.Client.Delete] and [btrlog.Client.DeleteHeld] do. If only the objects remain, the error
// says where they are.
func Delete(
	ctx context.Context, client *btrlog.Client, name string, remove func(context.Context, string) error,
) error {
	s, err := openSite(ctx, client, name)
	if Passes(err) {
		return err
	}
	if err != nil { // remove has the better error, and may need fewer rights
		return remove(ctx, name)
	}
	// The log goes first, or a refusal would leave a log without its objects.
	if err := remove(ctx, name); err != nil {
		return err
	}
	// A mount deletes its own folder, which a fork may share. Proofs outlast their log, as
	// evidence.
	for _, objects := range append(s.otherFolders(), s.Objects("kafka"), s.Objects("mirror"), s.Objects("pg")) {
		listed, err := objects.Sweep(ctx, "", nil)
		// The right to delete a log does not include the right to look for its objects.
		if err != nil && (listed > 0 || !errors.Is(err, objstore.ErrDenied)) {
			return fmt.Errorf("log %s is deleted, but its objects may remain under %s: %w", name, objects.Key(""), err)
		}
	}
	return nil
}
