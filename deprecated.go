package btrlog

import (
	"cmp"
	"context"
	"errors"
	"strings"
	"time"
	"unicode"

	"github.com/btrlog/btrlog/internal/base/retry"
)

// This file keeps deprecated names working. Deprecated fields stand in their structs, and are
// converted here.

// Reign is another name for [EpochStart].
//
// Deprecated: Use EpochStart.
type Reign = EpochStart

// SetRetention replaces a log's retention and flush age. Here, a flush age of zero means never.
//
// Deprecated: Use [Client.UpdateLog].
func (c *Client) SetRetention(
	ctx context.Context, name string, retainAge time.Duration, retainBytes int64, flushAge time.Duration,
) error {
	ctx = retry.HideCause(ctx)
	flushAge = cmp.Or(flushAge, -1) // UpdateLog would take zero as the default
	_, err := c.UpdateLog(ctx, name, LogUpdate{RetainAge: &retainAge, RetainBytes: &retainBytes, FlushAge: &flushAge})
	if e := (*Error)(nil); errors.As(err, &e) {
		named := *e
		named.Op = "set retention"
		return &named
	}
	return err
}

// takeDeprecated applies Name. Unlike Opener, it may contain control characters.
func (cfg *Config) takeDeprecated() {
	cfg.Opener = cmp.Or(cfg.Opener, strings.Map(func(r rune) rune {
		if unicode.IsControl(r) {
			return ' '
		}
		return r
	}, cfg.Name))
}

// shape is the size and the write quorum of a log.
type shape struct{ replicas, writeQuorum int }

// fillDeprecated reports each option under both names, and remembers what it has reported.
func (o *LogOptions) fillDeprecated() {
	o.N = o.Replicas
	o.Qw = o.WriteQuorum
	o.reported = shape{o.Replicas, o.WriteQuorum}
}

// takeDeprecated applies N and Qw. A caller may edit LogInfo.Options under either name and pass it
// on, so the name that was changed counts. If both were, the current name wins.
func (o *LogOptions) takeDeprecated() {
	if o.Replicas == o.reported.replicas {
		o.Replicas = o.N
	}
	if o.WriteQuorum == o.reported.writeQuorum {
		o.WriteQuorum = o.Qw
	}
}

func (o *WriterOptions) takeDeprecated() { o.WriteQuorum = cmp.Or(o.WriteQuorum, o.Qw) }
