package node

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/btrlog/btrlog/internal/cluster/events"
	"github.com/btrlog/btrlog/internal/node/datadir"
)

// closeTimeout bounds how long Close waits for HTTP clients.
const closeTimeout = 5 * time.Second

// Close stops receiving, finishes the batches in progress and closes the stores. Queued requests
// get an error or no reply. Acknowledged records are preserved.
//
// Close does not wait for a disk that hangs, and returns an error that names it. The kernel keeps
// the process until that disk answers, so Close releases all ports and the other directories. A new
// process can then take over.
func (n *Node) Close() error {
	n.closing.Do(func() { n.closed = n.close() })
	return n.closed
}

func (n *Node) close() error {
	close(n.done)
	n.balancing.stop()
	for _, t := range n.threads {
		t.stop()
	}
	for _, t := range n.threads {
		n.disks.awaitUnlessHung(t.ended, t.store.Load().Disk)
	}
	n.stop()
	ctx, cancel := context.WithTimeout(context.Background(), closeTimeout)
	defer cancel()
	serverErr := n.server.Shutdown(ctx)
	if errors.Is(serverErr, context.DeadlineExceeded) {
		serverErr = n.server.Close() // clients that read slowly are cut off
	}
	isQuiet := n.disks.finishUnlessHung(n.background.Wait)
	n.relay.Close()
	n.Record(events.Event{Kind: events.NodeStopped, Node: string(n.cfg.ID), Reason: "it was shut down"})
	return errors.Join(serverErr, n.closeFiles(isQuiet))
}

// closeFiles closes the stores and the node's own files, and releases the directories. The flag
// says that all background work has ended.
func (n *Node) closeFiles(isQuiet bool) error {
	errs := make([]error, len(n.threads))
	closed := make([]chan struct{}, len(n.threads))
	for i, t := range n.threads {
		closed[i] = make(chan struct{})
		go func() {
			defer close(closed[i])
			<-t.ended
			errs[i] = t.core.Close()
		}()
	}
	var failures []error
	var ownErr error
	closeOwn := func() {
		n.reporter.SaveEvents()
		ownErr = n.security.close()
	}
	if n.disks.finishUnlessHung(closeOwn) {
		failures = append(failures, ownErr)
	}
	var busy []*datadir.Disk
	for i, t := range n.threads {
		store := t.store.Load()
		switch {
		case store.Disk.Lost() != nil: // its errors are known, and it may hang unnoticed
		case n.disks.awaitUnlessHung(closed[i], store.Disk):
			failures = append(failures, errs[i])
		default:
			_ = t.socket.Close() // only to free its port; the thread may have done so already
			busy = append(busy, store.Disk)
			failures = append(failures, fmt.Errorf("node: %s was not closed, because its disk hangs. Nothing is "+
				"lost; the next start recovers it", store.Dir))
		}
	}
	if isQuiet && len(busy) == 0 {
		n.rollback.outdateCopies()
	}
	n.disks.stop()
	if len(busy) > 0 {
		go func() {
			for _, c := range closed {
				<-c
			}
			_ = n.dir.Close() // nobody is left to tell
		}()
	}
	return errors.Join(append(failures, n.dir.Close(busy...))...)
}
