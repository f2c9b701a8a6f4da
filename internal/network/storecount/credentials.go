package storecount

import (
	"context"
	"fmt"
	"time"

	"github.com/btrlog/btrlog/objstore"
)

const waiting = "the object store's file of credentials has changed, but does not work yet; " +
	"the old credentials stay in use"

// WaitingCredentials returns why a store's changed credentials are not in use, or nil.
func WaitingCredentials(store objstore.Store) error {
	renewer, ok := store.(objstore.CredentialRenewer)
	if !ok {
		return nil
	}
	if why := renewer.WaitingCredentials(); why != nil {
		return fmt.Errorf("%s: %w", waiting, why)
	}
	return nil
}

// WatchCredentials calls warn when a store's new credentials begin to wait, and again when they no
// longer do. It returns when ctx ends, or at once if the store never reads them again.
func WatchCredentials(ctx context.Context, store objstore.Store, warn func(message string, args ...any)) {
	renewer, ok := store.(objstore.CredentialRenewer)
	if !ok {
		return
	}

	looks := time.NewTicker(2 * time.Second)
	defer looks.Stop()
	wasWaiting := false
	for {
		select {
		case <-ctx.Done():
			return
		case <-looks.C:
		}

		why := renewer.WaitingCredentials()
		switch {
		case why != nil && !wasWaiting:
			warn(waiting, "store", store.String(), "error", why)
		case why == nil && wasWaiting:
			warn("the credentials in the object store's file are in use now", "store", store.String())
		}
		wasWaiting = why != nil
	}
}
