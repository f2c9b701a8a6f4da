//go:build !nomount && linux

package mountcmd

import (
	"github.com/btrlog/btrlog/integrations/mount"
	"github.com/btrlog/btrlog/own"
)

// Formats says how to copy and verify a mount's log.
func Formats() []own.Format { return []own.Format{mount.Format()} }
