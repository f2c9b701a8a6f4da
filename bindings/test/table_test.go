package test

import (
	"strings"
	"testing"

	"github.com/btrlog/btrlog/internal/testkit/build"
	"github.com/btrlog/btrlog/internal/testkit/table"
	"github.com/btrlog/btrlog/own/owntest"
)

func TestEnginesWithEveryTool(t *testing.T) {
	t.Parallel()
	command := build.Must(t, build.Options{Tags: build.NoClouds})
	table.RunEngine(t, command, table.Program{Kind: "sqlite", Main: "db", Refusals: table.OfOneLog}, sqliteHosts)
	table.RunEngine(t, command, table.Program{Kind: "rocksdb", Main: "db", Refusals: table.OfOneLog}, rocksHosts)
	table.RunEngine(t, command, table.Program{Kind: "slatedb", Main: "slate.db", Refusals: table.OfOneLog},
		func(t *testing.T) func(owntest.Host) owntest.Engine {
			newHost := slateHosts(t)
			return func(h owntest.Host) owntest.Engine {
				h.Log = strings.TrimSuffix(h.Log, ".db") // the host adds the database's path
				return newHost(h)
			}
		})
}
