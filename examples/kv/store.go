package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"sync"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/own"
)

var errStandby = errors.New("this process is a standby")

// record is a record of the log, as JSON. A change adds its values, and a checkpoint replaces all.
type record struct {
	Type   string            `json:"type"`
	Values map[string]string `json:"values"`
}

// store is the database. It keeps all values in memory, and makes one change at a time. While log
// is nil, no request touches the values, so the methods of own.State need no lock.
type store struct {
	mu     sync.Mutex
	values map[string]string
	broken bool     // records were lost since the last checkpoint
	log    *own.Log // nil while the store stands by
}

// Reset implements own.State. The checkpoints are in the log, so the replay begins at its start.
func (s *store) Reset(context.Context) (btrlog.LSN, error) {
	s.values = map[string]string{}
	s.broken = false
	return 0, nil
}

// Apply implements own.State.
func (s *store) Apply(rec btrlog.Record) error {
	var r record
	if err := json.Unmarshal(rec.Data, &r); err != nil {
		return err
	}
	switch r.Type {
	case "checkpoint":
		clear(s.values)
		s.broken = false
	case "change":
	default:
		return fmt.Errorf("the type %q is unknown", r.Type)
	}
	if !s.broken {
		maps.Copy(s.values, r.Values)
	}
	return nil
}

// Gap implements own.State. The changes behind a gap may build on lost ones, so Apply skips them.
func (s *store) Gap(btrlog.LostRange) error {
	s.broken = true
	return nil
}

// run stands by and serves in turn, until ctx ends.
func (s *store) run(ctx context.Context, client *btrlog.Client, name string, takeoverAfter time.Duration) error {
	cfg := own.Config{
		Log:           name,
		Mark:          btrlog.Mark{Kind: "kv-tutorial"},
		Create:        &btrlog.LogOptions{},
		State:         s,
		TakeoverAfter: takeoverAfter,
		Healthy:       s.healthy,
	}
	return own.Run(ctx, client, cfg, s.serve)
}

// healthy blocks while the store is stuck, which stops the heartbeats.
func (s *store) healthy() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return true
}

// serve lets requests use the log until it is lost.
func (s *store) serve(ctx context.Context, log *own.Log) error {
	if s.broken { // without a new checkpoint, the next replay would skip all further changes
		if _, err := commit(ctx, log, record{Type: "checkpoint", Values: s.values}); err != nil {
			return err
		}
	}
	s.setLog(log)
	defer s.setLog(nil)
	slog.Info("serving")
	defer slog.Info("no longer serving")
	<-ctx.Done()
	return ctx.Err()
}

func (s *store) setLog(log *own.Log) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.log = log
}

func commit(ctx context.Context, log *own.Log, r record) (btrlog.LSN, error) {
	data, err := json.Marshal(r)
	if err != nil {
		return 0, err
	}
	return log.Commit(ctx, data)
}

// put returns nil only when the value is durable.
func (s *store) put(ctx context.Context, key, value string) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.log == nil {
		return errStandby
	}
	if _, err := commit(ctx, s.log, record{Type: "change", Values: map[string]string{key: value}}); err != nil {
		return err
	}
	s.values[key] = value
	return nil
}

// all returns a copy of the values.
func (s *store) all() (map[string]string, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.log == nil {
		return nil, errStandby
	}
	return maps.Clone(s.values), nil
}

// checkpoint appends all values, and removes the records before them.
func (s *store) checkpoint(ctx context.Context) error {
	s.mu.Lock()
	log := s.log
	if log == nil {
		s.mu.Unlock()
		return errStandby
	}
	lsn, err := commit(ctx, log, record{Type: "checkpoint", Values: s.values})
	s.mu.Unlock()
	if err != nil {
		return err
	}
	// Until the checkpoint is archived, the loss of all nodes would need the old records.
	if err := log.Archive(ctx, lsn); err != nil {
		return err
	}
	_, err = own.Trim(ctx, log.Writer, lsn, nil)
	return err
}
