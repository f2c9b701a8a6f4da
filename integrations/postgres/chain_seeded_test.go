package postgres

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"testing"

	"github.com/btrlog/btrlog/integrations/postgres/internal/pgtest"
)

var (
	chainSeeds   = flag.Int("chain-seeds", 2, "servers in TestChainsOfSeededChanges, each with its own seed")
	chainSeed    = flag.Int("chain-seed", 4, "the first of those seeds; release 0.4.0 fails with 4 and 5")
	chainBackups = flag.Int("chain-backups", 3, "backups that each of those servers restores")
)

// churn draws changes of a few tables.
type churn struct {
	*vault
	random *rand.Rand
	tables []string
	lastID int
}

// ids returns a range of new keys.
func (c *churn) ids(most int) (from, to int) {
	from = c.lastID + 1
	c.lastID += 1 + c.random.IntN(most)
	return from, c.lastID
}

func (c *churn) insert(table string, most int) string {
	from, to := c.ids(most)
	return insertRows(table, from, to)
}

func (c *churn) copy(table string) string {
	from, to := c.ids(8000)
	return copyRows(table, from, to)
}

// change runs one change. Those that touch few pages are the most common, because the server sends
// a file whole if most of it has changed.
func (c *churn) change() {
	table := c.tables[c.random.IntN(len(c.tables))]
	some := fmt.Sprintf(" WHERE id %% %d = 0", 300+c.random.IntN(3000))
	page := fmt.Sprintf("pg_relation_size('%s') / 8192 * %d / 10", table, 5+c.random.IntN(4))
	cut := "DELETE FROM " + table + " WHERE ctid > (SELECT format('(%s,0)', " + page + ")::tid)"
	common := [][]string{
		{"DELETE FROM " + table + some},
		{"DELETE FROM " + table + some},
		{"UPDATE " + table + " SET s = md5(s)" + some},
		{"UPDATE " + table + " SET id = -id" + some},
		{"SELECT FROM " + table + some + " FOR UPDATE"},
		{c.insert(table, 2000)},
		{c.copy(table)},
		{"BEGIN", c.insert(table, 500), "ROLLBACK"},
		{"VACUUM " + table},
		{"VACUUM FREEZE " + table},
		{cut, "VACUUM " + table},
		{cut, "VACUUM " + table, c.copy(table)},
		{"CHECKPOINT"},
	}
	rare := [][]string{
		{"TRUNCATE " + table, c.insert(table, 20000)},
		{"DROP TABLE " + table, createIndexed(table), c.insert(table, 20000)},
		{"VACUUM FULL " + table},
		{"REINDEX TABLE " + table},
		{"ALTER TABLE " + table + " SET TABLESPACE far"},
		{"ALTER TABLE " + table + " SET TABLESPACE pg_default"},
	}
	kinds := common
	if c.random.IntN(10) == 0 {
		kinds = rare
	}
	c.db.SQL(kinds[c.random.IntN(len(kinds))]...)
}

func (c *churn) changes(n int) {
	for range n {
		c.change()
	}
}

// backUp changes the tables during the copy too.
func (c *churn) backUp() Backup {
	incremental := c.random.IntN(8) > 0 && c.hasChains()
	compress := c.random.IntN(2) == 0
	during := sync.OnceFunc(func() { c.changes(c.random.IntN(3)) })
	return c.mustBackUp(func(config *BackupConfig) {
		config.Incremental = incremental
		config.Compress = compress
		config.Progress = func(_, _ int64) { during() }
	})
}

func TestChainsOfSeededChanges(t *testing.T) {
	t.Parallel()
	for seed := *chainSeed; seed < *chainSeed+*chainSeeds; seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) { churnAndCompare(t, seed) })
	}
}

func churnAndCompare(t *testing.T, seed int) {
	random := rand.New(rand.NewPCG(uint64(seed), 0))
	flip := func() bool { return random.IntN(2) == 0 }
	v := newChainVault(t, fmt.Sprint("full_page_writes = ", flip()), fmt.Sprint("wal_log_hints = ", flip()),
		"wal_keep_size = 16MB", "max_wal_size = 64MB")
	v.setChecksums(flip())
	c := churn{vault: v, random: random, tables: []string{"a", "b", "c"}}
	space := pgtest.TempDir(t)
	v.db.SQL("CREATE TABLESPACE far LOCATION '" + space + "'")
	for _, table := range c.tables {
		v.db.SQL(createIndexed(table), insertRows(table, 1, 25000), "VACUUM FREEZE "+table)
	}
	c.lastID = 25000
	v.backup()

	var incremental int
	for range *chainBackups {
		c.changes(10)
		if c.backUp().Parent != "" {
			incremental++
		}
		c.changes(random.IntN(3))
		v.insert(0) // A vacuum does not wait for the log.

		moved := pgtest.TempDir(t)
		v.restoresEqual(c.tables, "--tablespace", space+"="+moved)
		v.check(os.RemoveAll(moved))
	}
	v.verifies(0, "", "intact")
	t.Logf("equal: restores=%d incremental=%d tables=%d", *chainBackups, incremental, len(c.tables))
}
