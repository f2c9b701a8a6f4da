// Package sparselog keeps an import path alive. The module integrations/postgres of release 0.2.0
// imports it, and a program may upgrade the client without upgrading that module.
//
// Deprecated: use internal/base/sparselog.
package sparselog

import (
	"log/slog"

	"github.com/btrlog/btrlog/internal/base/sparselog"
)

// Logger is [sparselog.Logger].
type Logger = sparselog.Logger

// New is [sparselog.New].
func New(l *slog.Logger) *Logger { return sparselog.New(l) }
