package catalog

import (
	"context"
	"regexp"
	"strings"

	"github.com/btrlog/btrlog"
	"github.com/btrlog/btrlog/own"
)

// groupLog matches the name of a log of consumer groups, and captures the gateways' name.
var groupLog = regexp.MustCompile(`^(.+)-groups-\d+$`)

// Needs tells a mirror the order of the gateways' logs. An offset must not arrive before its topic
// and its records, and a topic not before the logs of its partitions.
func Needs(_ context.Context, s own.Site) (*own.Need, error) {
	if !mayBeOurs(s.Info) {
		return nil, nil
	}
	if name, ok := strings.CutSuffix(s.Info.Name, suffix); ok {
		return &own.Need{Prefix: name + "-", Match: isNoTable, Unopened: true}, nil
	}
	if parts := groupLog.FindStringSubmatch(s.Info.Name); parts != nil {
		return &own.Need{Prefix: parts[1] + "-", Match: isNoGroupLog}, nil
	}
	return nil, nil
}

func mayBeOurs(log btrlog.LogInfo) bool { return log.Mark.Kind == Kind || log.Mark.Kind == "" }

func isNoGroupLog(log btrlog.LogInfo) bool { return mayBeOurs(log) && !groupLog.MatchString(log.Name) }

func isNoTable(log btrlog.LogInfo) bool {
	return isNoGroupLog(log) && !strings.HasSuffix(log.Name, suffix)
}
