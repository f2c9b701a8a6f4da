package catalog

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"golang.org/x/sync/errgroup"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/table"
	"github.com/btrlog/btrlog/internal/tenancy"
	"github.com/btrlog/btrlog/own"
)

// MaxPartitions and MaxReplicas limit a topic.
const MaxPartitions, MaxReplicas = 10_000, 15

// partitionLabel is the format of the label in the mark of a partition's log.
const partitionLabel = "topic %s, partition %d"

// Topic is a topic whose logs exist.
type Topic struct {
	Name       string   `json:"name"`
	ID         [16]byte `json:"id"`
	Logs       string   `json:"logs"` // the prefix of their names
	Partitions int32    `json:"partitions"`
	Settings   Settings `json:"settings,omitempty"`
	// Replicas is the replication factor that was asked for, or 0 for one.
	Replicas int16 `json:"replicas,omitempty"`
}

// Log names a partition's log.
func (t *Topic) Log(partition int) string { return fmt.Sprint(t.Logs, partition) }

// Slot returns a partition's slot. The ID is random, so not all topics begin at one gateway.
func (t *Topic) Slot(partition int32) int { return (int(t.ID[15]) + int(partition)) % Slots }

// orphan is an entry for logs that no topic has: those of a deleted topic, or of one whose creation
// is under way in a session. They are deleted once that session has ended.
type orphan struct {
	Session int32 `json:"session"`
}

// CheckName applies Kafka's rules for the name of a topic.
func CheckName(name string) error {
	const allowed = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-"
	if name == "" || name == "." || name == ".." || len(name) > 249 || strings.Trim(name, allowed) != "" {
		return fmt.Errorf("%w A name has 1 to 249 letters, digits, '.', '_' and '-'", kerr.InvalidTopicException)
	}
	return nil
}

func createAll(ctx context.Context, from, to int, create func(context.Context, int) error) error {
	all, ctx := errgroup.WithContext(ctx)
	all.SetLimit(16)
	for i := from; i < to; i++ {
		all.Go(func() error { return create(ctx, i) })
	}
	return all.Wait()
}

func (c *Catalog) createPartitions(ctx context.Context, t *Topic, from, to int32) error {
	o, err := c.OptionsFor(ctx, t)
	if err != nil {
		return err
	}
	return createAll(ctx, int(from), int(to), func(ctx context.Context, i int) error {
		return c.create(ctx, t.Log(i), fmt.Sprintf(partitionLabel, t.Name, i), o)
	})
}

// Admit may refuse further partitions, given the true state.
type Admit func(v *View, more int32) error

// CreateTopic sets the topic's ID, creates its logs, and only then announces it.
func (s *Session) CreateTopic(ctx context.Context, t *Topic, admit Admit) error {
	c := s.catalog
	_, _ = rand.Read(t.ID[:]) // it never fails
	t.ID[0] &= 0x7f           // Kafka's tools would take an ID that begins with '-' for a flag
	t.Logs = fmt.Sprintf("%s-%x-", c.Name, t.ID)
	if tenant := tenancy.TenantOf(t.Name); tenancy.CheckLabel("tenant", tenant) == nil {
		// With a dot, the tenant's tokens would reach these logs past the gateway's checks.
		t.Logs = fmt.Sprintf("%s-%s-%x-", c.Name, tenant, t.ID)
	}

	// step commits changes, unless the topic can no longer be created.
	step := func(changes table.Changes, needsOrphan bool) error {
		return c.change(ctx, func(v *View) (table.Changes, error) {
			o := v.orphans[t.Logs]
			switch {
			case v.ByID[t.ID] != nil: // an earlier attempt took effect
				return nil, nil
			case v.Topics[t.Name] != nil:
				return nil, kerr.TopicAlreadyExists
			case v.session(s.Session).ID < 0, needsOrphan && (o == nil || o.Session != s.Session):
				return nil, kerr.NotController // Sweep may be deleting the logs
			}
			return changes, admit(v, t.Partitions)
		})
	}

	// The logs are listed as orphans before they exist, or a crash would leave them for ever.
	if err := step(table.Changes{orphanKey + t.Logs: orphan{Session: s.Session}}, false); err != nil {
		return err
	}

	err := c.createPartitions(ctx, t, 0, t.Partitions)
	if err == nil {
		// One record ends the orphan and adds the topic, so Sweep never finds both.
		err = step(table.Changes{orphanKey + t.Logs: nil, topicKey + t.Name: t}, true)
	}

	if err != nil {
		// An orphan without a session is swept at once. If this fails too, the logs go when the
		// session ends.
		_ = c.change(ctx, func(v *View) (table.Changes, error) {
			if v.orphans[t.Logs] == nil {
				return nil, nil
			}
			return table.Changes{orphanKey + t.Logs: orphan{}}, nil
		})
	}
	return err
}

// Edit changes a topic. The function may run again after its change took effect.
func (c *Catalog) Edit(ctx context.Context, id [16]byte, edit func(*View, *Topic) error) error {
	return c.change(ctx, func(v *View) (table.Changes, error) {
		if v.ByID[id] == nil {
			return nil, kerr.UnknownTopicOrPartition
		}
		t := *v.ByID[id]
		t.Settings = Settings{}
		maps.Copy(t.Settings, v.ByID[id].Settings)
		return table.Changes{topicKey + t.Name: &t}, edit(v, &t)
	})
}

// Delete removes a topic. Sweep deletes its logs.
func (c *Catalog) Delete(ctx context.Context, t *Topic) error {
	return c.change(ctx, func(v *View) (table.Changes, error) {
		if v.ByID[t.ID] == nil {
			return nil, nil
		}
		return table.Changes{topicKey + t.Name: nil, orphanKey + t.Logs: orphan{}}, nil
	})
}

// Sweep deletes the logs that no topic has, or ever will. A log with a hold stays until that ends.
func (c *Catalog) Sweep(ctx context.Context) (errs error) {
	v := c.View()
	if v.owesRecovery() { // an orphan may have become a topic in the lost records
		return nil
	}
	for prefix, o := range v.orphans {
		if v.session(o.Session).ID >= 0 {
			continue
		}

		var failure error
		if logs, isGrowth := growthOf(prefix); isGrowth {
			failure = c.sweepGrowth(ctx, logs)
		} else {
			failure = c.deleteLogs(ctx, prefix)
		}

		// The entry goes last, because nothing else leads a later sweep to the logs that remain.
		if failure == nil {
			failure = c.change(ctx, func(*View) (table.Changes, error) {
				return table.Changes{orphanKey + prefix: nil}, nil
			})
		}
		errs = errors.Join(errs, failure)
	}
	return errs
}

// deleteLogs tries each log with the prefix, and returns the first failure.
func (c *Catalog) deleteLogs(ctx context.Context, prefix string) error {
	var failure error
	for log, err := range c.Client.Logs(ctx, prefix) {
		if err == nil {
			err = c.deleteLog(ctx, log)
		}
		if !errors.Is(err, btrlog.ErrNotFound) && failure == nil {
			failure = err
		}
	}
	return failure
}

// deleteLog deletes a partition's log, and then its chunks. The nodes remove those that it leaves.
func (c *Catalog) deleteLog(ctx context.Context, log btrlog.LogInfo) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	isPartition := func(now btrlog.LogInfo) error {
		if !mayBeOurs(now) {
			return errForeign
		}
		return nil
	}
	_, err := own.DeleteLog(ctx, c.Client, log, btrlog.Terms{Reason: isPartition})
	if errors.Is(err, errForeign) {
		return nil
	}
	return err
}

// errForeign means that a log only happens to have the prefix of a topic.
var errForeign = errors.New("the log belongs to another program")
