package catalog

import (
	"context"
	"regexp"
	"strings"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/internal/planted"
	"github.com/btrlog/btrlog/own"
)

// groupLog matches the name of a log of consumer groups, and captures the gateways' name.
var groupLog = regexp.MustCompile(`^(.+)-groups-\d+$`)

// partitionSuffix matches the end of the name of a partition's log.
var partitionSuffix = regexp.MustCompile(`-[0-9a-f]{32}-\d+$`)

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
	return mayBeOurs(log) && partitionSuffix.MatchString(log.Name) && !planted.Has(planted.DecisionOvertakes)
}

func isNoTable(log btrlog.LogInfo) bool {
	return isNoGroupLog(log) && !strings.HasSuffix(log.Name, suffix)
}
