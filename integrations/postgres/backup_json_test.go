package postgres

import (
	"fmt"
	"testing"

	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
)

func TestBackupReportsInJSON(t *testing.T) {
	v := newVault(t, pgtest.Options{})
	v.insert(1)
	taken := v.exits(0, "/", "pg", "backup", "--json", "--fast", v.db.DSN())
	id := v.hasBackups(1)[0].ID
	start := fmt.Sprintf(`{"backup":{"id":%q,`, id)
	v.says(taken, start)
	v.says(taken, `"deleted":[]}`)
	v.says(v.exits(0, "/", "pg", "backup", "--json", "--list"), start)
	v.says(v.exits(0, "/", "pg", "backup", "--json", "--dry-run", v.db.DSN()), `"would_delete":[]`)
}
