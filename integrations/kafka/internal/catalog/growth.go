package catalog

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"regexp"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/table"
)

// A topic may be deleted and swept while it grows, and then nothing would lead to its new logs. So
// a growth lists an orphan before it creates them. That orphan's prefix is the topic's with a
// further word. It matches no log, so an older gateway's sweep cannot harm the topic.

var growthPrefix = regexp.MustCompile(`^(.+-)growth-\w+$`)

// growthOf returns the prefix of the topic's logs, if an orphan stands for a growth.
func growthOf(prefix string) (logs string, isGrowth bool) {
	parts := growthPrefix.FindStringSubmatch(prefix)
	if parts == nil {
		return "", false
	}
	return parts[1], true
}

// Grow gives a topic at least so many partitions.
func (s *Session) Grow(ctx context.Context, t *Topic, partitions int32, admit Admit) error {
	c := s.catalog
	key := fmt.Sprint(orphanKey, t.Logs, "growth-", rand.Text())

	// step commits changes, unless the topic can no longer grow.
	step := func(changes func(grown *Topic) table.Changes) error {
		return c.change(ctx, func(v *View) (table.Changes, error) {
			if v.ByID[t.ID] == nil {
				return nil, kerr.UnknownTopicOrPartition
			}
			grown := *v.ByID[t.ID]
			if !t.Needs().Covers(grown.Needs()) {
				return nil, errChanged
			}
			more := max(0, partitions-grown.Partitions)
			grown.Partitions += more
			return changes(&grown), admit(v, more)
		})
	}
	if err := step(func(*Topic) table.Changes { return table.Changes{key: orphan{Session: s.Session}} }); err != nil {
		return err
	}

	// The logs come first, because a leader opens a partition's log and never creates it.
	err := c.createPartitions(ctx, t, t.Partitions, partitions)
	if err == nil { // a growth that has failed may have left weaker logs
		err = c.strengthen(ctx, t, t.Partitions, partitions, t.Needs(), false)
	}
	if err == nil {
		err = step(func(grown *Topic) table.Changes { return table.Changes{key: nil, topicKey + grown.Name: grown} })
	}

	if err != nil {
		// An orphan without a session is swept at once. If this fails too, that happens when the
		// session ends.
		_ = c.change(context.WithoutCancel(ctx), func(*View) (table.Changes, error) {
			return table.Changes{key: orphan{}}, nil
		})
	}
	return err
}

// sweepGrowth deletes a topic's logs if it was deleted. Otherwise the logs of a failed growth wait
// for the next, or go with their topic.
func (c *Catalog) sweepGrowth(ctx context.Context, logs string) error {
	v := c.View()
	for _, t := range v.Topics {
		if t.Logs == logs {
			return nil
		}
	}
	if o := v.orphans[logs]; o != nil && o.Session == 0 {
		return c.deleteLogs(ctx, logs)
	}

	// The first partition tells a deleted topic from one that the catalog has lost in a restore.
	_, err := c.Client.Info(ctx, logs+"0")
	switch {
	case errors.Is(err, btrlog.ErrDeleted):
		return c.deleteLogs(ctx, logs)
	case errors.Is(err, btrlog.ErrNotFound):
		return nil
	}
	return err
}
