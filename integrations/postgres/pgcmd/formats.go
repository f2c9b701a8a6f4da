//go:build !nopg

package pgcmd

import (
	"github.com/btrlog/btrlog/integrations/postgres"
	"github.com/btrlog/btrlog/own"
)

// Formats says how to copy and verify the log of a PostgreSQL server.
func Formats() []own.Format { return []own.Format{postgres.Format()} }
