package catalog

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"strconv"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/btrlog/btrlog/integrations/kafka/internal/table"
	"github.com/btrlog/btrlog/internal/tenancy"
)

// The settings of a group of the newer protocol. They are in the catalog, because clients ask any
// gateway for them.
const (
	SessionTimeout    = "consumer.session.timeout.ms"
	HeartbeatInterval = "consumer.heartbeat.interval.ms"
)

const (
	groupKey = "group/" // and a group's name
	// maxGroupSettings limits the groups of one tenant that have some.
	maxGroupSettings = 1000
)

// KnownOfGroups has Kafka's defaults, and wider bounds than it.
var KnownOfGroups = map[string]Setting{
	SessionTimeout:    integer("45000", 6000, 1_800_000),
	HeartbeatInterval: integer("5000", 100, 600_000),
}

// GroupSettings holds what was set for a group.
type GroupSettings map[string]string

// SettingsOf returns those of a group.
func (v *View) SettingsOf(group string) GroupSettings {
	return *cmp.Or(v.Groups[group], new(GroupSettings))
}

// Millis returns a setting or its default.
func (s GroupSettings) Millis(name string) int32 {
	n, _ := strconv.Atoi(cmp.Or(s[name], KnownOfGroups[name].Default)) // With has checked it
	return int32(n)
}

// With returns a changed copy. A value of nil restores the default.
func (s GroupSettings) With(changes map[string]*string) (GroupSettings, error) {
	next := GroupSettings{}
	maps.Copy(next, s)
	for name, value := range changes {
		known, isKnown := KnownOfGroups[name]
		if !isKnown {
			return nil, fmt.Errorf("%w A group has only %s and %s", kerr.InvalidConfig, SessionTimeout,
				HeartbeatInterval)
		}
		delete(next, name)
		if value == nil {
			continue
		}
		n, err := strconv.ParseInt(*value, 10, 32)
		if err != nil || n < known.least || n > known.most {
			return nil, fmt.Errorf("%w %s is a number from %d to %d", kerr.InvalidConfig, name, known.least, known.most)
		}
		next[name] = fmt.Sprint(n)
	}
	if next.Millis(HeartbeatInterval) >= next.Millis(SessionTimeout) {
		return nil, fmt.Errorf("%w %s must be less than %s", kerr.InvalidConfig, HeartbeatInterval, SessionTimeout)
	}
	return next, nil
}

// EditGroup changes the settings of a group, which need not exist.
func (c *Catalog) EditGroup(ctx context.Context, group string, changes map[string]*string) error {
	if err := c.Extend(ctx); err != nil {
		return err
	}
	return c.change(ctx, func(v *View) (table.Changes, error) {
		next, err := v.SettingsOf(group).With(changes)
		if len(next) == 0 {
			return table.Changes{groupKey + group: nil}, err
		}
		others := 0
		for name := range v.Groups {
			if name != group && tenancy.TenantOf(name) == tenancy.TenantOf(group) {
				others++
			}
		}
		if others >= maxGroupSettings {
			return nil, fmt.Errorf("%w At most %d groups can have settings", kerr.PolicyViolation, maxGroupSettings)
		}
		return table.Changes{groupKey + group: next}, nil
	})
}
