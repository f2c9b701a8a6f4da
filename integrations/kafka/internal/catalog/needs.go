package catalog

import (
	"context"
	"errors"
	"regexp"
	"strings"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/own"
)

// groupLog matches the name of a log of consumer groups, and captures the gateways' name.
var groupLog = regexp.MustCompile(`^(.+)-groups-\d+$`)

// partitionSuffix matches the end of the name of a partition's log.
var partitionSuffix = regexp.MustCompile(`-[0-9a-f]{32}-\d+$`)

// declare tells the tools that the catalog needs the gateways' other logs. They are no parts of it,
// because a topic is deleted and copied by itself.
func (c *Catalog) declare(ctx context.Context) error {
	if c.writer == nil { // the gateway that has fenced this one does it
		return nil
	}
	const number = "-[0-9]*"
	partition := strings.Repeat("[0-9a-f]", 32) + number
	var needs []btrlog.Ref // all are patterns, because no such log need exist
	for _, rest := range []string{"groups" + number, "gateway" + number, "transaction[s]", partition,
		"*-" + partition} {
		needs = append(needs, btrlog.Ref{Name: c.Name + "-" + rest})
	}
	err := c.writer.Declare(ctx, btrlog.Declaration{Needs: needs})
	if errors.Is(err, btrlog.ErrNotFinalized) || errors.Is(err, btrlog.ErrFenced) {
		return nil
	}
	return err
}

// Needs tells a mirror the order of the gateways' logs. An offset must not arrive before its topic,
// its records and its transaction's decision. A decision must not arrive before its records, and a
// topic not before the logs of its partitions. A topic without its logs stops no other.
func Needs(_ context.Context, s own.Site) (*own.Need, error) {
	if !mayBeOurs(s.Info) {
		return nil, nil
	}
	if name, ok := strings.CutSuffix(s.Info.Name, suffix); ok {
		return &own.Need{Prefix: name + "-", Match: isNoTable, Unopened: true, Partial: true}, nil
	}
	if name, ok := strings.CutSuffix(s.Info.Name, transactionsSuffix); ok {
		return &own.Need{Prefix: name + "-", Match: isPartitionLog, Partial: true}, nil
	}
	if parts := groupLog.FindStringSubmatch(s.Info.Name); parts != nil {
		return &own.Need{Prefix: parts[1] + "-", Match: isNoGroupLog, Partial: true}, nil
	}
	return nil, nil
}

func mayBeOurs(log btrlog.LogInfo) bool { return log.Mark.Kind == Kind || log.Mark.Kind == "" }

func isNoGroupLog(log btrlog.LogInfo) bool { return mayBeOurs(log) && !groupLog.MatchString(log.Name) }

func isPartitionLog(log btrlog.LogInfo) bool {
	return mayBeOurs(log) && partitionSuffix.MatchString(log.Name)
}

func isNoTable(log btrlog.LogInfo) bool {
	return isNoGroupLog(log) && !strings.HasSuffix(log.Name, suffix)
}
