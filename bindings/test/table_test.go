package test

import (
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/build"
	cross "github.com/btrlog/btrlog/lab/rig/table"
	"github.com/btrlog/btrlog/own/owntest"
)

func TestEnginesWithEveryTool(t *testing.T) {
	t.Parallel()
	command := build.Must(t, build.Options{Tags: build.NoClouds})
	cross.RunEngine(t, command, cross.Program{Kind: "sqlite", Main: "db", Refusals: cross.OfOneLog}, sqliteHosts)
	cross.RunEngine(t, command, cross.Program{Kind: "rocksdb", Main: "db", Refusals: cross.OfOneLog}, rocksHosts)
	cross.RunEngine(t, command, cross.Program{Kind: "slatedb", Main: "slate.db", Refusals: cross.OfOneLog},
		func(t *testing.T) func(owntest.Host) owntest.Engine {
			newHost := slateHosts(t)
			return func(h owntest.Host) owntest.Engine {
				h.Log = strings.TrimSuffix(h.Log, ".db") // the host adds the database's path
				return newHost(h)
			}
		})
}
