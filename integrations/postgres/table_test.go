package postgres

import (
	"testing"

	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
	"github.com/btrlog/btrlog/lab/rig/table"
)

func TestPostgreSQLWithEveryTool(t *testing.T) {
	t.Parallel()
	command, err := pgtest.Binary()
	pgtest.Check(t, err)
	table.RunEngine(t, command, table.Program{Kind: "postgres", Main: "db", Refusals: table.OfObjects}, ownerHosts)
}
