package cluster

import (
	"errors"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/testkit/wait"
	"github.com/btrlog/btrlog/objstore"
)

// eachUsedLog calls do for all logs that have nodes, at the same time. It repeats a call that
// fails, with the log's new metadata.
func (c *Cluster) eachUsedLog(what string, do func(*btrlog.Client, btrlog.LogInfo) error) {
	c.T.Helper()
	client := c.Client() // a new one, because an old one remembers trims that an older bucket lacks
	ctx := Patient(c.T)
	var calls sync.WaitGroup
	for log, err := range client.Logs(ctx, "") {
		Must(c.T, err)
		if len(log.Nodes) == 0 {
			continue
		}
		calls.Go(func() {
			var last error
			err := wait.Poll(ctx, what+" of log "+log.Name, func() (bool, error) {
				info, err := client.Info(ctx, log.Name)
				last = err
				if err == nil {
					last = do(client, info)
				}
				return last == nil, nil
			})
			if err != nil {
				c.T.Errorf("%v: %v", err, last)
			}
		})
	}
	calls.Wait()
	if c.T.Failed() {
		c.T.FailNow()
	}
}

// ArchiveAll fences all writers, and returns when all records are in the bucket.
func (c *Cluster) ArchiveAll() {
	c.T.Helper()
	ctx := Patient(c.T)
	c.eachUsedLog("the archiving", func(client *btrlog.Client, log btrlog.LogInfo) error {
		w, err := client.OpenWriter(ctx, log.Name, btrlog.WriterOptions{NoAppends: true})
		if err != nil {
			return err
		}
		if w.Committed() > 0 {
			err = w.Archive(ctx, w.Committed())
		}
		return errors.Join(err, w.Close(ctx))
	})
}

// LoseDisks stops nodes for good. Their names return with empty disks in AcceptLoss.
func (c *Cluster) LoseDisks(nodes ...string) {
	for _, name := range nodes {
		c.Stop(name)
		c.Wipe(name)
	}
}

// AcceptLoss does for all logs what the runbooks for a loss and for a restore do.
func (c *Cluster) AcceptLoss(gone ...string) {
	c.T.Helper()
	c.NodeStore.ArchiveDown.Store(false)
	for _, name := range gone {
		c.Start(name)
	}
	if ByRunbooks() {
		c.acceptLossByRunbook(gone)
		return
	}
	ctx := Patient(c.T)
	c.eachUsedLog("the recovery", func(client *btrlog.Client, log btrlog.LogInfo) error {
		// A standby that tries to take over meanwhile voids the consent.
		consent := &btrlog.AcceptLoss{Log: log.ID, Epoch: log.Epoch, Wait: 500 * time.Millisecond}
		replace := map[string]string{}
		for _, n := range log.Nodes {
			if n.Replaced && slices.Contains(gone, n.Name) {
				consent.Gone = append(consent.Gone, n.Name)
				replace[n.Name] = n.Name
			}
		}
		if len(replace) == 0 {
			return nil
		}
		w, err := client.OpenWriter(ctx, log.Name,
			btrlog.WriterOptions{Replace: replace, AcceptLoss: consent, NoAppends: true})
		if err == nil {
			_ = w.Close(ctx) // the open has recorded the loss, even if a standby fences this writer
		}
		return err
	})
}

// Bucket is a copy of all objects.
type Bucket []storedObject

type storedObject struct {
	key  string
	body []byte
	meta map[string]string
}

// CopyBucket is consistent only while nothing is appended or trimmed.
func (c *Cluster) CopyBucket() (objects Bucket) {
	c.T.Helper()
	ctx := Patient(c.T)
	for listed, err := range objstore.All(ctx, c.Store, "") {
		Must(c.T, err)
		r, info, err := c.Store.Get(ctx, listed.Key, objstore.Range{})
		if errors.Is(err, objstore.ErrNotFound) { // a node has deleted it meanwhile
			continue
		}
		Must(c.T, err)
		body, err := io.ReadAll(r)
		Must(c.T, errors.Join(err, r.Close()))
		objects = append(objects, storedObject{key: listed.Key, body: body, meta: info.Metadata})
	}
	return objects
}

// RestoreBucket replaces the bucket's content. All nodes must be stopped.
func (c *Cluster) RestoreBucket(objects Bucket) {
	c.T.Helper()
	ctx := Patient(c.T)
	for _, o := range c.CopyBucket() {
		Must(c.T, c.Store.Delete(ctx, o.key))
	}
	for _, o := range objects {
		_, err := c.Store.Put(ctx, o.key, o.body, o.meta, objstore.Always())
		Must(c.T, err)
	}
}

// HoldsOf is like Holds, for one log.
func (c *Cluster) HoldsOf(node, log string, x btrlog.LSN) bool {
	for _, s := range c.Nodes[node].Status().Detail {
		for _, l := range s.Logs {
			if l.Name == log && btrlog.LSN(l.Highest) >= x {
				return true
			}
		}
	}
	return false
}
