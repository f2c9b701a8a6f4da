package catalog

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/integrations/kafka/internal/table"
)

// An operator may give up the catalog's last changes. Clients may have seen them, and the logs of
// the partitions may have outlasted them. So before any other change, one gateway lets the sessions
// and the terms jump, and gives each log of a partition its topic back.

const (
	// leastJump exceeds the joins and the changes of owner that the lost records can have had.
	leastJump = 100_000
	// jumpOrigin, the start of 2026 in Unix time, lets a count of seconds fit in 31 bits.
	jumpOrigin = 1_767_225_600
)

func (v *View) owesRecovery() bool { return v.lostTo > v.Crossed }

// jumped returns a roster whose numbers no client can know. Sessions are the upper half of the
// producer ids. The numbers follow the clock too, because the log may have lost an earlier jump.
func (r Roster) jumped(lostTo btrlog.LSN, now time.Time) Roster {
	least := int32(now.Unix() - jumpOrigin)
	r.Crossed = lostTo
	// After an earlier jump, the sessions are ahead of the clock, so it must vary the step too.
	r.Sessions = max(r.Sessions+leastJump+int32(now.Unix()%leastJump), least)
	for slot, term := range r.Terms {
		r.Terms[slot] = max(term+leastJump, least)
	}
	return r
}

// recoverLoss commits the recovery, and returns the view after it. Callers have the turn.
func (c *Catalog) recoverLoss(ctx context.Context, v *View) (*View, error) {
	found, err := c.findTopics(ctx)
	if err != nil {
		return nil, err
	}
	shared, err := c.sharesNames(ctx)
	if err != nil {
		return nil, err
	}
	if shared {
		maps.DeleteFunc(found, func(logs string, t *Topic) bool {
			return v.ByID[t.ID] == nil && v.orphans[logs] == nil
		})
	}

	extension, err := c.findTransactions(ctx)
	if err != nil {
		return nil, err
	}

	// The roster goes last, because it says that the recovery is complete.
	roster := table.Changes{rosterKey: v.jumped(v.lostTo, time.Now())}
	records := slices.Concat(table.Encode(c.readopt(v, found)), table.Encode(extension), table.Encode(roster))
	c.Logger.Warn("an operator has given up the catalog's last changes; check the topics, their settings, " +
		"the users and the ACLs")
	return c.commit(ctx, v.lsn, records)
}

// partitionLog matches the name of a partition's log, after the gateways' name: the tenant, the ID
// of the topic, and the number.
var partitionLog = regexp.MustCompile(`^-(?:([\w-]+)-)?([0-9a-f]{32})-(\d+)$`)

// findTopics returns the topics that the names and labels of the logs describe, by Topic.Logs.
func (c *Catalog) findTopics(ctx context.Context) (map[string]*Topic, error) {
	found := map[string]*Topic{}
	exists := map[string]bool{}
	var others []string // the names of other clusters of gateways that begin like this one's
	for log, err := range c.Client.Logs(ctx, c.Name+"-") {
		if err != nil {
			return nil, err
		}
		if name, ok := strings.CutSuffix(log.Name, suffix); ok && name != c.Name {
			others = append(others, name+"-")
		}
		parts := partitionLog.FindStringSubmatch(strings.TrimPrefix(log.Name, c.Name))
		if parts == nil || log.Role != btrlog.Writable { // a mirror keeps deleted logs for a while
			continue
		}
		exists[log.Name] = true
		if parts[3] == "0" {
			t := topicOf(log, parts[1], parts[2])
			found[t.Logs] = t
		}
	}
	maps.DeleteFunc(found, func(logs string, _ *Topic) bool {
		return slices.ContainsFunc(others, func(name string) bool { return strings.HasPrefix(logs, name) })
	})
	for _, t := range found {
		for exists[t.Log(int(t.Partitions))] {
			t.Partitions++
		}
	}
	return found, nil
}

// sharesNames reports whether other gateways may have logs that are named like those of these. The
// tenant "eu" of the gateways "kafka" has the same prefix as the gateways "kafka-eu".
func (c *Catalog) sharesNames(ctx context.Context) (bool, error) {
	for i, char := range c.Name {
		if char != '-' {
			continue
		}
		if _, err := c.Client.Info(ctx, c.Name[:i]+suffix); !errors.Is(err, btrlog.ErrNotFound) {
			return true, err
		}
	}
	return false, nil
}

// topicOf describes the topic of a first partition. Its settings are lost, so it keeps all records.
func topicOf(log btrlog.LogInfo, tenant, id string) *Topic {
	t := &Topic{Logs: strings.TrimSuffix(log.Name, "0"), Settings: Settings{"retention.ms": "-1"}}
	_, _ = hex.Decode(t.ID[:], []byte(id)) // partitionLog has checked it
	t.Name = strings.TrimPrefix(tenant+".recovered-"+id, ".")
	if words := strings.Fields(log.Mark.Label); len(words) > 1 {
		if name := strings.TrimSuffix(words[1], ","); log.Mark.Label == fmt.Sprintf(partitionLabel, name, 0) {
			t.Name = name
		}
	}
	return t
}

// readopt returns the changes that make the catalog agree with the logs that were found.
func (c *Catalog) readopt(v *View, found map[string]*Topic) table.Changes {
	changes := table.Changes{}
	for _, logs := range slices.Sorted(maps.Keys(found)) {
		t := found[logs]
		if known := v.ByID[t.ID]; known != nil {
			if known.Partitions < t.Partitions {
				grown := *known
				grown.Partitions = t.Partitions
				changes[topicKey+known.Name] = &grown
			}
			continue
		}
		if o := v.orphans[logs]; o != nil && o.Session == 0 { // the topic was deleted
			continue
		}
		// A topic of that name whose logs are gone was deleted in the lost records.
		if other := v.Topics[t.Name]; other != nil && found[other.Logs] != nil || changes[topicKey+t.Name] != nil {
			t.Name += "-recovered-" + strconv.Itoa(len(changes))
		}
		changes[orphanKey+logs] = nil
		changes[topicKey+t.Name] = t
		c.Logger.Warn("a topic has lost its settings, and keeps all records until you set them again", "topic", t.Name)
	}
	return changes
}

// outlastLoss recovers the catalog if it has a new gap. It ends the session and returns false if
// the session's join was in the gap.
func (s *Session) outlastLoss(ctx context.Context) bool {
	c := s.catalog
	if c.View().owesRecovery() {
		// Every change begins with the recovery.
		if err := c.Refresh(ctx); err != nil {
			c.Logger.Warn("cannot recover the catalog; trying again", "error", err)
		}
	}
	if v := c.View(); v.lostTo == 0 || v.session(s.Session).ID >= 0 {
		return true
	}
	_ = s.log.Close(ctx) // whatever the result, nothing is confirmed any more
	return false
}
